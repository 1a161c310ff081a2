//! Tests of balanced scale-down. They run the event handlers and the reconciler together, against an API double.

use std::sync::Arc;

use drydock_drain::surge::balance::{BALANCE_ANNOTATION, OWN_COST};
use drydock_drain::surge::deletion_cost::{COST, FORMER_COST};
use drydock_drain::surge::{DETACHED_KEY, Deployment};
use kube::runtime::watcher::Event;
use serde_json::{Value, json};

use super::reconciler::Reconciler;
use super::register::add_handlers;
use crate::cache::index::Key;
use crate::fixtures::{Received, api_double, failure, merge, pod, registry, typed};
use crate::interceptors::workloads::objects::{ReplicaSet, Slim};
use crate::registry::Registry;
use crate::runtime::work_queue::{Outcome, WorkQueue};

struct World {
    registry: Registry,
    reconciler: Arc<Reconciler>,
    queue: Arc<WorkQueue<Key>>,
    received: Received,
}

fn owner(kind: &str, name: &str) -> Value {
    json!([{"apiVersion": "apps/v1", "kind": kind, "name": name, "uid": name, "controller": true}])
}

fn annotations(annotations: Value) -> Value {
    Value::from_iter([("metadata", Value::from_iter([("annotations", annotations)]))])
}

fn costing(cost: &str) -> Value {
    annotations(json!({COST: cost, OWN_COST: cost}))
}

impl World {
    /// A Deployment whose opt-in annotation is `choice`. Its one ReplicaSet has three replicas, and an old copy of the annotation
    /// with the value `true`. Pods named `denied…` cannot be patched.
    fn new(is_on: bool, choice: Option<&str>) -> Self {
        let (clients, received) = api_double(|request| {
            if request.last_segment().starts_with("denied") {
                return failure(403, "Forbidden", "denied", json!({}));
            }
            (200, json!({"metadata": {"resourceVersion": "patched"}}))
        });
        let mut registry = registry(&clients);
        let (reconciler, queue) = add_handlers(&mut registry, is_on);
        let node = typed(json!({"metadata": {"name": "one"}}));
        registry.informers.nodes.deliver(Event::Apply(node));
        let set: Slim<ReplicaSet> = typed(json!({
            "metadata": {
                "name": "web-1", "namespace": "shop", "ownerReferences": owner("Deployment", "web"),
                "annotations": {BALANCE_ANNOTATION: "true"},
            },
            "spec": {"replicas": 3, "selector": {}},
        }));
        registry.watch().deliver(Event::Apply(set));
        let mut world = Self {
            registry,
            reconciler,
            queue,
            received,
        };
        world.choose(choice);
        world
    }

    fn choose(&mut self, choice: Option<&str>) {
        let mut deployment = json!({
            "metadata": {"name": "web", "namespace": "shop"}, "spec": {"selector": {}, "template": {}},
        });
        merge(&mut deployment, &annotations(json!({BALANCE_ANNOTATION: choice})));
        let deployment: Slim<Deployment> = typed(deployment);
        self.registry.watch().deliver(Event::Apply(deployment));
    }

    /// Adds a ready pod of the ReplicaSet, changed by a merge patch.
    fn add(&mut self, name: &str, patch: &Value) {
        let mut ready = json!({
            "metadata": {"name": name, "uid": name, "resourceVersion": name, "ownerReferences": owner("ReplicaSet", "web-1")},
            "status": {"conditions": [{"type": "Ready", "status": "True"}]},
        });
        merge(&mut ready, patch);
        self.registry.informers.pods.deliver(Event::Apply(pod(&ready)));
    }

    fn request(&mut self, name: &str, processed: &[&str]) {
        let targets = ["guard.example.com", "deployment.apps.k8s.io"].map(|name| json!({"name": name}));
        self.registry
            .informers
            .requests
            .deliver(Event::Apply(typed(json!({
                "metadata": {"name": name, "namespace": "shop"},
                "spec": {"target": {"pod": {"name": name, "uid": name}}},
                "status": {"targetInterceptors": targets, "processedInterceptors": processed},
            }))));
    }

    /// Reconciles what is queued. Returns the patches as `pod=cost`, with `null` for a removal.
    async fn patches(&self) -> Vec<String> {
        while let Some(key) = self.queue.try_next() {
            // Drop the delay between two reconciles, which would never end because the clock stands still.
            let outcome = match self.reconciler.reconcile(key.clone()).await {
                Outcome::Batch(next, _) => Outcome::Wait(next),
                outcome => outcome,
            };
            self.queue.done(&key, outcome);
        }
        let received = std::mem::take(&mut *self.received.lock().unwrap());
        let patches = received.iter().map(|call| {
            let metadata = &call.body["metadata"];
            assert!(metadata["uid"].is_string() && metadata["resourceVersion"].is_string());
            let cost = metadata["annotations"][OWN_COST].as_str().unwrap_or("null");
            format!("{}={cost}", call.last_segment())
        });
        patches.collect()
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_valid_choice_of_the_deployment_changes_costs() {
    let mut world = World::new(true, Some("yes"));
    world.add("a", &costing("999999"));
    world.add("b", &json!({"status": {"conditions": []}}));
    assert!(world.patches().await.is_empty());
    world.choose(Some("true"));
    assert_eq!(world.patches().await, ["a=1000000"]);
    world.choose(None);
    assert!(world.patches().await.is_empty(), "the cache lacks the last patch");
    let mut patched = costing("1000000");
    patched["metadata"]["resourceVersion"] = json!("patched-1");
    world.add("a", &patched);
    assert_eq!(world.patches().await, ["a=null"]);
}

#[tokio::test(start_paused = true)]
async fn costs_are_removed_when_the_feature_is_off_or_the_pod_has_no_replica_set() {
    let mut orphan = costing("999999");
    orphan["metadata"]["ownerReferences"] = json!([]);
    for (is_on, expected) in [(false, vec!["a=null", "b=null"]), (true, vec!["b=null"])] {
        let mut world = World::new(is_on, Some("true"));
        world.add("a", &costing("1000000"));
        world.add("b", &orphan);
        assert_eq!(world.patches().await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_foreign_cost_ends_the_balancing_and_a_lowered_one_does_not() {
    let lowered = json!({COST: "-2147483648", FORMER_COST: ""});
    for (other, expected) in [(json!({COST: "5"}), "a=null"), (lowered, "c=999999")] {
        let mut world = World::new(true, Some("true"));
        world.add("a", &costing("1000000"));
        world.add("b", &annotations(other));
        world.add("c", &json!({}));
        assert_eq!(world.patches().await, [expected]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_requested_pod_goes_last_until_its_own_interceptors_are_done() {
    for (processed, expected) in [
        (vec![], "a=2147483647"),
        (vec!["guard.example.com"], "a=-2147483648"),
    ] {
        let mut world = World::new(true, Some("true"));
        world.add("a", &costing("1000000"));
        assert!(world.patches().await.is_empty());
        world.request("a", &processed);
        assert_eq!(world.patches().await, [expected]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_surged_pod_goes_last_and_is_no_replica() {
    let release = json!({
        "replicaSet": "web-1", "replicaSetUid": "web-1", "requestUid": "r", "time": "1970-01-01T00:00:00Z",
    });
    let mut surged = annotations(json!({DETACHED_KEY: release.to_string()}));
    surged["metadata"]["ownerReferences"] = owner("Deployment", "web");
    let mut world = World::new(true, Some("true"));
    world.add("a", &surged);
    for name in ["b", "c", "d"] {
        world.add(name, &json!({}));
    }
    let expected = ["a=2147483647", "b=1000000", "c=999999", "d=999998"];
    assert_eq!(world.patches().await, expected);
}

#[tokio::test(start_paused = true)]
async fn no_number_changes_while_the_replica_set_has_too_many_pods() {
    let mut world = World::new(true, Some("true"));
    for name in ["a", "b", "c", "d"] {
        world.add(name, &json!({}));
    }
    assert!(world.patches().await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_denied_patch_does_not_stop_the_others() {
    let mut world = World::new(true, Some("true"));
    world.add("denied", &json!({}));
    world.add("other", &json!({}));
    assert_eq!(world.patches().await, ["denied=1000000", "other=999999"]);
}
