//! The whole controller against a mock of kube-apiserver and drydock-apiserver. A test can make one of the watches lag.

mod bound_nodes;
mod data;
mod lagging_watches;
mod load_balancers;
mod lookups;
mod new_nodes;
mod rejected_writes;
mod restores;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use drydock_client::nodemaintenance::{NodeMaintenanceSpec, STATUS_ANNOTATION};
use drydock_drain::plan::DrainRules;
use drydock_machinery::clock::ManualClock;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::api::storage::v1::VolumeAttachment;
use kube::runtime::watcher::Event;
use serde_json::{Value, json};

use super::model::StaticPods;
use super::{Controller, register};
use crate::cache::node_state::NodeRecord;
use crate::fixtures::{self, Received, ReceivedRequest, failure, merge, not_found, typed};
use crate::registry::Registry;
use crate::runtime::informer::{Informer, Object};

const PODS: &str = "pods";
const NODES: &str = "nodes";
const MAINTENANCES: &str = "nodemaintenances";
const REQUESTS: &str = "evictionrequests";
const ATTACHMENTS: &str = "volumeattachments";
const CLAIMS: &str = "persistentvolumeclaims";
const RESOURCES: [&str; 6] = [PODS, NODES, MAINTENANCES, REQUESTS, ATTACHMENTS, CLAIMS];

/// The state of the mock kube-apiserver and drydock-apiserver.
#[derive(Default)]
struct Api {
    /// By resource and name.
    objects: BTreeMap<(&'static str, String), Value>,
    version: u64,
    /// The resource that cannot be read.
    unreadable: Option<&'static str>,
    /// The resource that cannot be written, except for its status, with the code and the message of the response.
    denied: Option<(&'static str, u16, &'static str)>,
}

impl Api {
    /// Creates an object, or applies a merge patch to it.
    fn write(&mut self, resource: &'static str, name: &str, patch: &Value) -> Value {
        self.version += 1;
        let created = json!({"metadata": {
            "name": name, "uid": format!("{name}-{}", self.version), "creationTimestamp": "1970-01-01T00:00:00Z",
        }});
        let object = self.objects.entry((resource, name.to_owned())).or_insert(created);
        merge(object, patch);
        object["metadata"]["resourceVersion"] = json!(self.version.to_string());
        if patch.get("spec").is_some() {
            object["metadata"]["generation"] = json!(self.version);
        }
        object.clone()
    }

    fn list(&self, resource: &str) -> Vec<Value> {
        let of_resource = self.objects.iter().filter(|(key, _)| key.0 == resource);
        of_resource.map(|(_, object)| object.clone()).collect()
    }

    fn respond(&mut self, request: &ReceivedRequest) -> (u16, Value) {
        let mut segments = request.path.split('/');
        let Some(resource) = segments.find_map(|one| RESOURCES.into_iter().find(|known| *known == one))
        else {
            return not_found();
        };
        let name = segments.next();
        let stored = name.and_then(|name| self.objects.get(&(resource, name.to_owned())));
        if let Some((denied, code, message)) = self.denied
            && denied == resource
            && request.method != "GET"
            && request.last_segment() != "status"
        {
            return failure(code, "", message, json!({}));
        }
        let version = &request.body["metadata"]["resourceVersion"];
        match (request.method.as_str(), name, stored) {
            ("GET", ..) if self.unreadable == Some(resource) => {
                failure(500, "InternalError", "down", json!({}))
            }
            ("GET", None, _) => {
                let mut items = self.list(resource);
                let mut parameters = request.query.split('&');
                if let Some(selector) = parameters.find_map(|one| one.strip_prefix("fieldSelector=")) {
                    let (field, value) = selector.split_once("%3D").unwrap();
                    let pointer = format!("/{}", field.replace('.', "/"));
                    items.retain(|item| item.pointer(&pointer).unwrap() == value);
                }
                (200, json!({"metadata": {}, "items": items}))
            }
            // The controller's RBAC role for drains grants `list` on these resources, but not `get`.
            ("GET", ..) if [NODES, MAINTENANCES].contains(&resource) => {
                failure(403, "Forbidden", "no", json!({}))
            }
            ("GET", _, Some(stored)) => (200, stored.clone()),
            // After a conflict on a node, the controller retries with a JSON patch that has `test` operations. Fail it, as if the
            // tested fields had changed.
            ("PATCH", ..) if request.body.is_array() => failure(422, "Invalid", "test failed", json!({})),
            ("PATCH", _, Some(stored))
                if !version.is_null() && *version != stored["metadata"]["resourceVersion"] =>
            {
                failure(409, "Conflict", "modified", json!({}))
            }
            ("PATCH", Some(name), stored) if stored.is_some() || resource == REQUESTS => {
                (200, self.write(resource, name, &request.body))
            }
            _ => not_found(),
        }
    }
}

/// The mock API servers, and a controller that watches them.
struct World {
    api: Arc<Mutex<Api>>,
    received: Received,
    clock: Arc<ManualClock>,
    registry: Registry,
    controller: Controller,
    /// The resource whose watch delivers nothing.
    lagging: Option<&'static str>,
}

impl World {
    /// A cluster with ready nodes of these names, labeled `pool=a`. The controller's caches already have them.
    fn with_nodes(names: &[&str]) -> Self {
        let mut world = Self::start(Arc::default(), fixtures::clock_at(1000));
        for name in names {
            world.add_node(name);
        }
        world.deliver();
        world
    }

    /// Starts a controller with empty caches.
    fn start(api: Arc<Mutex<Api>>, clock: Arc<ManualClock>) -> Self {
        let (clients, received) = fixtures::api_double({
            let api = Arc::clone(&api);
            move |request| api.lock().unwrap().respond(request)
        });
        let mut registry = fixtures::registry(&clients);
        registry.context = fixtures::context(registry.context.stores.clone(), clients, &clock);
        let queue = registry.queue("test", |()| false);
        let controller = register::controller(&mut registry, &queue, StaticPods::Reported);
        Self {
            api,
            received,
            clock,
            registry,
            controller,
            lagging: None,
        }
    }

    fn write(&self, resource: &'static str, name: &str, patch: &Value) {
        self.api.lock().unwrap().write(resource, name, patch);
    }

    fn get(&self, resource: &'static str, name: &str) -> Value {
        self.api.lock().unwrap().objects[&(resource, name.to_owned())].clone()
    }

    fn delete(&self, resource: &'static str, name: &str) {
        let mut api = self.api.lock().unwrap();
        api.objects.remove(&(resource, name.to_owned())).unwrap();
    }

    fn add_node(&self, name: &str) {
        let node = json!({
            "metadata": {"labels": {"pool": "a"}}, "spec": {},
            "status": {"conditions": [{"type": "Ready", "status": "True"}]},
        });
        self.write(NODES, name, &node);
    }

    /// Adds a running pod, whose UID is its name.
    fn add_pod(&self, name: &str, node: &str) {
        let pod = json!({
            "metadata": {"namespace": "shop", "uid": name}, "spec": {"nodeName": node},
            "status": {"phase": "Running"},
        });
        self.write(PODS, name, &pod);
    }

    fn add_daemon_set_pod(&self, name: &str, node: &str) {
        self.add_pod(name, node);
        let owner = json!({"apiVersion": "apps/v1", "kind": "DaemonSet", "name": "cni", "uid": "d", "controller": true});
        self.write(PODS, name, &json!({"metadata": {"ownerReferences": [owner]}}));
    }

    /// Adds a maintenance that drains the nodes labeled `pool=a`. `options` is a merge patch of its spec.
    fn drain(&self, name: &str, options: &Value) {
        let pool = json!({"matchExpressions": [{"key": "pool", "operator": "In", "values": ["a"]}]});
        let mut spec = json!({
            "stage": "Drain", "nodeSelector": {"nodeSelectorTerms": [pool]}, "unmanagedPods": "Evict",
            "drainPlan": DrainRules::of(&NodeMaintenanceSpec::default()).spec.drain_plan,
        });
        merge(&mut spec, options);
        self.write(MAINTENANCES, name, &json!({"spec": spec}));
    }

    /// Brings all caches up to date, except the lagging one.
    fn deliver(&mut self) {
        fn relist<K: Object>(informer: &mut Informer<K>, api: &Api, lagging: Option<&str>) {
            let resource = K::plural(&());
            if lagging != Some(&*resource) {
                informer.deliver(Event::Init);
                for object in api.list(&resource) {
                    informer.deliver(Event::InitApply(typed(object)));
                }
                informer.deliver(Event::InitDone);
            }
        }
        let (api, registry) = (self.api.lock().unwrap(), &mut self.registry);
        relist(&mut registry.informers.pods, &api, self.lagging);
        relist(&mut registry.informers.nodes, &api, self.lagging);
        relist(&mut registry.informers.maintenances, &api, self.lagging);
        relist(&mut registry.informers.requests, &api, self.lagging);
        relist(registry.watch::<VolumeAttachment>(), &api, self.lagging);
        relist(registry.watch::<PersistentVolumeClaim>(), &api, self.lagging);
    }

    /// Reconciles once for each simulated second.
    async fn run_for(&mut self, seconds: u32) {
        for _ in 0..seconds {
            self.deliver();
            Box::pin(self.controller.reconcile()).await;
            self.clock.advance(Duration::from_secs(1));
        }
    }

    /// Reconciles for 15 simulated seconds, which is longer than the longest backoff of the reads that confirm the caches.
    async fn settle(&mut self) {
        self.run_for(15).await;
    }

    /// The condition `Drained` of a maintenance.
    fn condition(&self, maintenance: &str) -> Value {
        self.get(MAINTENANCES, maintenance)["status"]["conditions"][0].clone()
    }

    fn is_drained(&self, maintenance: &str) -> bool {
        self.condition(maintenance)["status"] == "True"
    }

    fn record(&self, node: &str) -> NodeRecord {
        let node = self.get(NODES, node);
        serde_json::from_str(
            node["metadata"]["annotations"][STATUS_ANNOTATION]
                .as_str()
                .unwrap(),
        )
        .unwrap()
    }

    /// The names of the pods whose eviction was requested.
    fn requested(&self) -> Vec<String> {
        let api = self.api.lock().unwrap();
        let requests = api.objects.keys().filter(|key| key.0 == REQUESTS);
        requests.map(|key| key.1.clone()).collect()
    }

    /// How often a resource was listed.
    fn lists(&self, resource: &str) -> usize {
        let received = self.received.lock().unwrap();
        let is_list = |one: &&ReceivedRequest| one.method == "GET" && one.last_segment() == resource;
        received.iter().filter(is_list).count()
    }
}
