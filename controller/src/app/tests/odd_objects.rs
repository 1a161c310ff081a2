//! Gives every watched kind, with the extreme values that the API allows, to the real watches and controllers.

use std::collections::BTreeMap;
use std::sync::Arc;

use drydock_client::evictionhook::EvictionHook;
use drydock_client::evictioninterceptor::EvictionInterceptor;
use drydock_client::evictionrequest::{EvictionRequest, IMPERATIVE_EVICTION};
use drydock_client::nodemaintenance::NodeMaintenance;
use drydock_client::noderollout::NodeRollout;
use drydock_connect::objects::is_placeholder;
use drydock_drain::surge::ArgoRollout;
use futures_util::{StreamExt as _, stream};
use http_body_util::StreamBody;
use hyper::body::{Bytes, Frame};
use k8s_openapi::api::admissionregistration::v1::{
    MutatingWebhookConfiguration, ValidatingWebhookConfiguration,
};
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscaler;
use k8s_openapi::api::core::v1::{Namespace, Node, PersistentVolumeClaim, Pod, Service};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::scheduling::v1::PriorityClass;
use k8s_openapi::api::storage::v1::VolumeAttachment;
use serde::de::DeserializeOwned;

use super::*;
use crate::cache::stores::Stores;
use crate::odd_values::{few, one_at_a_time};
use crate::runtime::informer::Watch;
use crate::runtime::sync::lock;

/// The flags that turn on every watch.
const FLAGS: [&str; 7] = [
    "--surge=all",
    "--surge-argo-rollouts",
    "--eviction-bridge",
    "--daemonset-gate",
    "--preemption-bridge",
    "--balance",
    "--descheduling",
];

/// The objects of a cluster, by resource.
type Objects = BTreeMap<&'static str, Vec<Value>>;

struct Kind {
    resource: &'static str,
    is_namespaced: bool,
    /// An object of an application that is being surged, or of its node's drain.
    ordinary: Value,
    one_at_a_time: fn(&Value) -> Vec<Value>,
    few: fn(&Value) -> Vec<Value>,
}

fn kind<K: k8s_openapi::Resource + DeserializeOwned>(is_namespaced: bool, ordinary: Value) -> Kind {
    Kind {
        resource: K::URL_PATH_SEGMENT,
        is_namespaced,
        ordinary,
        one_at_a_time: one_at_a_time::<K>,
        few: few::<K>,
    }
}

fn kinds() -> Vec<Kind> {
    let (labels, time) = (json!({"app": "web"}), "1970-01-01T00:00:00Z");
    let selector = json!({"matchLabels": labels});
    let owned = |kind| {
        let owner =
            json!({"apiVersion": "apps/v1", "kind": kind, "name": "web", "uid": "web", "controller": true});
        json!({"labels": labels, "ownerReferences": [owner]})
    };
    let workload = json!({"replicas": 1, "selector": selector, "template": {"metadata": {"labels": labels}}});
    let ready = json!([{"type": "Ready", "status": "True", "lastTransitionTime": time}]);
    let nodes = json!({"nodeSelectorTerms": [{"matchExpressions": [{"key": "app", "operator": "Exists"}]}]});
    let target = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"});
    let request = json!({
        "spec": {"target": {"pod": {"name": "web", "uid": "web"}}, "requesters": [{"name": "a.example.com"}]},
        "status": {
            "targetInterceptors": [{"name": DEPLOYMENT_INTERCEPTOR}, {"name": IMPERATIVE_EVICTION}],
            "activeInterceptors": [DEPLOYMENT_INTERCEPTOR],
            "interceptors": [{"name": DEPLOYMENT_INTERCEPTOR, "activationTime": time}],
        },
    });
    let webhooks = json!({"webhooks": [{"clientConfig": {"service": {"path": "/admit/evictions/0"}}}]});
    vec![
        kind::<Pod>(
            true,
            json!({"metadata": owned("ReplicaSet"), "spec": {"nodeName": "web"}, "status": {"phase": "Running", "conditions": ready}}),
        ),
        kind::<ReplicaSet>(true, json!({"metadata": owned("Deployment"), "spec": workload})),
        kind::<Deployment>(true, json!({"spec": workload})),
        kind::<StatefulSet>(true, json!({"spec": workload})),
        kind::<ArgoRollout>(true, json!({"spec": workload})),
        kind::<HorizontalPodAutoscaler>(
            true,
            json!({"spec": {"scaleTargetRef": target, "maxReplicas": 3}}),
        ),
        kind::<PodDisruptionBudget>(true, json!({"spec": {"selector": selector, "minAvailable": 1}})),
        kind::<Service>(true, json!({"spec": {"selector": labels}})),
        kind::<PersistentVolumeClaim>(true, json!({})),
        kind::<EvictionHook>(true, json!({"spec": {"podSelector": selector, "wait": {}}})),
        kind::<EvictionRequest>(true, request),
        kind::<Namespace>(false, json!({})),
        kind::<Node>(
            false,
            json!({"metadata": {"labels": labels}, "status": {"conditions": ready}}),
        ),
        kind::<MutatingWebhookConfiguration>(false, webhooks.clone()),
        kind::<ValidatingWebhookConfiguration>(false, webhooks),
        kind::<PriorityClass>(false, json!({})),
        kind::<VolumeAttachment>(false, json!({"spec": {"nodeName": "web"}})),
        kind::<EvictionInterceptor>(false, json!({"spec": {"interceptorName": "a.example.com"}})),
        kind::<NodeMaintenance>(false, json!({"spec": {"nodeSelector": nodes, "stage": "Drain"}})),
        kind::<NodeRollout>(false, json!({"spec": {"nodeSelector": nodes}})),
    ]
}

impl Kind {
    /// Adds the object as `web` in the namespace `scope`, or as `scope` if the kind has no namespace. The UIDs in the object
    /// become unique to that scope, and a request gets the name of its pod's UID.
    fn add(&self, objects: &mut Objects, scope: &str, mut object: Value) {
        for pointer in ["/metadata/ownerReferences/0/uid", "/spec/target/pod/uid"] {
            object
                .pointer_mut(pointer)
                .into_iter()
                .for_each(|uid| *uid = json!(scope));
        }
        let has_own_name = self.is_namespaced && self.resource != "evictionrequests";
        let metadata = &mut object["metadata"];
        metadata["name"] = json!(if has_own_name { "web" } else { scope });
        metadata["namespace"] = json!(self.is_namespaced.then_some(scope));
        (metadata["uid"], metadata["resourceVersion"]) = (json!(scope), json!("1"));
        objects.entry(self.resource).or_default().push(object);
    }
}

/// A server that streams these objects to each watch, has no object for other reads, and fails every write.
fn server(objects: &Objects) -> Clients {
    let metadata = json!({"resourceVersion": "1", "annotations": {"k8s.io/initial-events-end": "true"}});
    let end =
        json!({"type": "BOOKMARK", "object": {"apiVersion": "v1", "kind": "Any", "metadata": metadata}});
    let streams = objects.iter().map(|(resource, all)| {
        let added = all
            .iter()
            .map(|object| format!("{{\"type\":\"ADDED\",\"object\":{object}}}\n"));
        (*resource, added.collect::<String>() + &end.to_string() + "\n")
    });
    let streams: BTreeMap<_, _> = streams.collect();
    let service = tower::service_fn(move |request: http::Request<kube::client::Body>| {
        let resource = request.uri().path().rsplit('/').next().unwrap();
        let is_watch = request
            .uri()
            .query()
            .is_some_and(|query| query.contains("watch=true"));
        let (code, body) = match resource {
            _ if is_watch => (200, streams.get(resource).cloned().unwrap_or_default()),
            _ if request.method() != http::Method::GET => (503, String::new()),
            "v1alpha1" => (200, json!({"resources": [{"name": "rollouts"}]}).to_string()),
            _ => (
                200,
                json!({"metadata": {"resourceVersion": "1"}, "items": []}).to_string(),
            ),
        };
        let frame = Ok::<_, std::io::Error>(Frame::data(Bytes::from(body)));
        let frames = stream::iter([frame])
            .chain(stream::pending())
            .take(1 + usize::from(is_watch));
        std::future::ready(
            http::Response::builder()
                .status(code)
                .body(StreamBody::new(frames)),
        )
    });
    let host = kube::Client::new(service, "default");
    Clients {
        drydock: host.clone(),
        host,
    }
}

/// Checks that the caches have every object, and that the test has objects for every cache.
fn check_caches(stores: &Stores, objects: &Objects) {
    let registered = lock(&stores.registered);
    let always: [&dyn Watch; 9] = [
        &stores.requests,
        &stores.maintenances,
        &stores.interceptors,
        &stores.hooks,
        &stores.pods,
        &stores.nodes,
        &stores.namespaces,
        &stores.budgets,
        &stores.services,
    ];
    for watch in always.into_iter().chain(registered.iter().map(Arc::as_ref)) {
        for object in &objects[&*watch.resource()] {
            let [namespace, name] = ["namespace", "name"].map(|key| object["metadata"][key].as_str());
            let cached = watch.metadata(namespace.unwrap_or_default(), name.unwrap());
            assert!(
                cached.is_some_and(|cached| !is_placeholder(&cached)),
                "{} {object}",
                watch.kind()
            );
        }
    }
}

/// Fills the caches. With `leads`, also runs the controllers for a while. A panic in any task fails the test.
async fn run(objects: &Objects, leads: bool) {
    let (clients, cancel, mut tasks) = (server(objects), CancellationToken::new(), JoinSet::new());
    let registry = registered(&clients, &FLAGS);
    let stores = registry.context.stores.clone();
    let (_, controllers) = registry.start(&clients, &cancel, &mut tasks);
    timeout(Duration::from_secs(5), stores.wait_until_synced())
        .await
        .unwrap();
    check_caches(&stores, objects);
    for controller in controllers.into_iter().filter(|_| leads) {
        tasks.spawn(controller(cancel.clone()));
    }
    tokio::time::sleep(Duration::from_secs(1)).await;
    cancel.cancel();
    tasks.join_all().await;
}

#[tokio::test(start_paused = true)]
async fn every_watched_kind_is_tested_with_odd_values() {
    let tested: BTreeSet<_> = kinds().iter().map(|kind| kind.resource.to_owned()).collect();
    let watched = watched(&FLAGS).await;
    assert!(watched.is_subset(&tested), "{watched:?}");
}

#[tokio::test(start_paused = true)]
async fn no_extreme_value_keeps_an_object_out_of_its_cache() {
    let mut objects = Objects::new();
    for kind in kinds() {
        kind.add(&mut objects, "web", kind.ordinary.clone());
        for (number, odd) in (kind.one_at_a_time)(&kind.ordinary).into_iter().enumerate() {
            kind.add(&mut objects, &format!("odd-{number}"), odd);
        }
    }
    Box::pin(run(&objects, false)).await;
}

#[tokio::test(start_paused = true)]
async fn no_extreme_value_stops_a_controller() {
    let (kinds, mut objects) = (kinds(), Objects::new());
    for kind in &kinds {
        kind.add(&mut objects, "web", kind.ordinary.clone());
        for (number, odd) in (kind.few)(&kind.ordinary).into_iter().enumerate() {
            let scope = format!("{}-{number}", kind.resource);
            kind.add(&mut objects, &scope, odd);
            let application = kinds
                .iter()
                .filter(|other| kind.is_namespaced && other.is_namespaced);
            for other in application.filter(|other| other.resource != kind.resource) {
                other.add(&mut objects, &scope, other.ordinary.clone());
            }
        }
    }
    Box::pin(run(&objects, true)).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow: make test-all"]
async fn no_single_extreme_value_in_a_drain_stops_a_controller() {
    let kinds = kinds();
    for kind in &kinds {
        for odd in (kind.one_at_a_time)(&kind.ordinary) {
            let mut objects = Objects::new();
            kind.add(&mut objects, "web", odd);
            for other in kinds.iter().filter(|other| other.resource != kind.resource) {
                other.add(&mut objects, "web", other.ordinary.clone());
            }
            Box::pin(run(&objects, true)).await;
        }
    }
}
