//! Tests that the last checks before an eviction block it when they must, as when the pod is busy or its PDB cannot spare it.
//! Each case starts from cached API objects, not from a prepared `LastCheckFacts`.

use std::assert_matches;
use std::sync::Arc;

use drydock_client::evictionrequest::{IMPERATIVE_EVICTION, NODE_MAINTENANCE_REQUESTER};
use drydock_client::nodemaintenance::STATUS_ANNOTATION;
use drydock_drain::pods::busy::SAFE_TO_EVICT;
use drydock_drain::surge::DETACHED_KEY;
use jiff::Timestamp;
use serde_json::{Value, json};

use super::{EvictionBlocker, Evictor, LastChecks};
use crate::cache::pod::Pod;
use crate::cache::stores::{Informers, Stores};
use crate::fixtures::obstacles::Obstacle;
use crate::fixtures::{api_double, clock_at, context, empty_stores, failure, merge, pod, typed};

const NOW: i64 = 1000;

fn at(second: i64) -> Timestamp {
    Timestamp::from_second(second).unwrap()
}

fn ready_pod(patch: &Value) -> Pod {
    let mut ready = json!({"status": {"conditions": [{"type": "Ready", "status": "True"}]}});
    merge(&mut ready, patch);
    pod(&ready)
}

/// A test setup with the ready pod `web`, whose interceptors are done.
struct Scene {
    stores: Stores,
    pod: Pod,
    status: Value,
    /// The response to a read of the pod.
    read: (u16, Value),
}

impl Scene {
    fn behind(obstacle: Obstacle) -> Self {
        let stores = empty_stores();
        Self {
            status: obstacle.arrange(&stores, IMPERATIVE_EVICTION, at(NOW)),
            stores,
            pod: ready_pod(&json!({})),
            read: (200, json!({"metadata": {"uid": "uid-1"}})),
        }
    }

    /// A setup in which the pod has passed a `wait` hook with this `until` expression and `onFailure: Retry`.
    fn after_wait(until: &str) -> Self {
        let scene = Self::behind(Obstacle::None);
        scene.stores.hooks.put(typed(json!({
            "metadata": {"name": "db", "namespace": "shop", "uid": "db"},
            "spec": {"podSelector": {}, "wait": {"until": until}, "timeoutSeconds": 60, "onFailure": "Retry"},
        })));
        scene
    }

    /// What blocks the controller's eviction of the pod, if anything. `fields` are merged into the EvictionRequest's only
    /// requester.
    async fn cause(self, fields: &Value) -> Option<EvictionBlocker> {
        let mut requester = json!({"name": "a.example.com"});
        merge(&mut requester, fields);
        let request = typed(json!({
            "metadata": {"name": "uid-1", "namespace": "shop", "uid": "request"},
            "spec": {"requesters": [requester]}, "status": self.status,
        }));
        let (clients, _) = api_double(move |_| self.read.clone());
        let context = context(self.stores, clients, &clock_at(NOW));
        let (checks, pod) = (LastChecks::default(), Arc::new(self.pod));
        let result = Box::pin(checks.check(&context, Evictor::Controller, &request, &pod)).await;
        result.err().map(|blocked| blocked.cause)
    }
}

#[tokio::test]
async fn a_wait_that_has_begun_again_holds_until_the_escalation_is_due() {
    for (until, step) in [
        ("false", "deadline"),
        ("pod.metadata.labels.missing == 'x'", "ignoreBudgetsAfter"),
    ] {
        for (due, stays) in [(NOW + 1, true), (NOW, false)] {
            let cause = Scene::after_wait(until).cause(&json!({step: at(due)})).await;
            assert_eq!(
                matches!(cause, Some(EvictionBlocker::ResumedWait(_))),
                stays,
                "{step} {due}"
            );
        }
    }
}

#[tokio::test]
async fn a_pod_that_cannot_be_read_does_not_count_as_idle() {
    assert_eq!(Scene::after_wait("true").cause(&json!({})).await, None);
    let mut scene = Scene::after_wait("true");
    scene.read = failure(500, "InternalError", "down", json!({}));
    assert_matches!(
        scene.cause(&json!({})).await,
        Some(EvictionBlocker::ResumedWait(_))
    );
}

#[tokio::test]
async fn a_mark_that_is_set_during_a_surge_holds_until_the_timeout_for_busy_pods() {
    for (was_unmarked, began, stays) in [
        (true, NOW - 59, true),
        (true, NOW - 60, false),
        (false, NOW, false),
    ] {
        let mut scene = Scene::behind(Obstacle::None);
        let drains = json!({"maintenances": [{"name": "m", "uid": "m", "stage": "Drain"}]});
        scene.stores.nodes.put(typed(json!({
            "metadata": {"name": "one", "annotations": {STATUS_ANNOTATION: drains.to_string()}},
        })));
        scene.stores.maintenances.put(typed(json!({
            "metadata": {"name": "m", "uid": "m"},
            "spec": {"stage": "Drain", "busyPodTimeoutSeconds": 60},
            "status": {"stageStatuses": [{"name": "Drain", "startTimestamp": at(began)}]},
        })));
        let surge = json!({
            "replicaSet": "web-a", "replicaSetUid": "rs", "requestUid": "request", "time": at(began), "wasUnmarked": was_unmarked,
        });
        scene.pod = ready_pod(&json!({"metadata": {
            "annotations": {DETACHED_KEY: surge.to_string(), SAFE_TO_EVICT: "false"},
            "ownerReferences": [{"apiVersion": "apps/v1", "kind": "Deployment", "name": "web", "uid": "d", "controller": true}],
        }}));
        let cause = scene.cause(&json!({"name": NODE_MAINTENANCE_REQUESTER})).await;
        assert_eq!(
            matches!(cause, Some(EvictionBlocker::NewDoNotEvict(_))),
            stays,
            "{was_unmarked} {began}"
        );
    }
}

#[tokio::test]
async fn a_maintenance_evicts_no_data_once_the_hook_that_saves_it_is_gone_or_may_fail() {
    let maintenance = json!({"name": NODE_MAINTENANCE_REQUESTER});
    for (on_failure, requesters, expected) in [
        (Some("Block"), json!([maintenance]), false),
        (Some("Continue"), json!([maintenance]), true),
        (None, json!([maintenance]), true),
        (None, json!([maintenance, {"name": "admin.example.com"}]), false),
    ] {
        let scene = Scene::behind(Obstacle::None);
        let drains = json!({"maintenances": [{"name": "m", "uid": "m", "stage": "Drain"}]});
        scene.stores.nodes.put(typed(json!({
            "metadata": {"name": "one", "annotations": {STATUS_ANNOTATION: drains.to_string()}},
        })));
        let drain = json!({"metadata": {"name": "m", "uid": "m"}, "spec": {"stage": "Drain", "unmanagedPods": "Evict"}});
        scene.stores.maintenances.put(typed(drain));
        if on_failure.is_some() {
            scene.stores.hooks.put(typed(json!({
                "metadata": {"name": "backup", "namespace": "shop"},
                "spec": {"podSelector": {"matchLabels": {"app": "db"}}, "wait": {}, "onFailure": on_failure},
            })));
        }
        let pod = ready_pod(&json!({"spec": {
            "volumes": [{"name": "data", "emptyDir": {}}], "containers": [{"volumeMounts": [{"name": "data", "mountPath": "/data"}]}],
        }}));
        let hook = drydock_client::evictionhook::interceptor_name("backup");
        let request = typed(
            json!({"spec": {"requesters": requesters}, "status": {"targetInterceptors": [{"name": hook}]}}),
        );
        let is_protected = super::is_protected(&scene.stores, &request, &pod, at(NOW), |_| true);
        assert_eq!(is_protected, expected, "{on_failure:?} {requesters}");
    }
}

#[tokio::test]
async fn a_rolling_update_gets_the_disruption_of_a_pdb_that_has_just_opened() {
    for (revision, expected) in [("old", None), ("new", Some(EvictionBlocker::RollingUpdate))] {
        let scene = Scene::behind(Obstacle::None);
        for (name, revision) in [("db-0", "old"), ("db-1", revision)] {
            let metadata =
                json!({"name": name, "uid": name, "labels": {"controller-revision-hash": revision}});
            scene.stores.pods.put(ready_pod(&json!({"metadata": metadata})));
        }
        scene.stores.budgets.put(typed(json!({
            "metadata": {"name": "db", "namespace": "shop"}, "spec": {"selector": {}},
            "status": {"conditions": [{"type": "DisruptionAllowed", "status": "True", "lastTransitionTime": at(NOW)}]},
        })));
        assert_eq!(scene.cause(&json!({})).await, expected);
    }
}

#[tokio::test]
async fn no_pod_goes_while_hooks_are_listed_again_after_a_restore() {
    let (mut scene, (_, watched)) = (Scene::behind(Obstacle::None), Informers::new());
    watched.hooks.health().listing();
    watched.servers.drydock.expired();
    scene.stores.servers = watched.servers;
    assert_eq!(scene.cause(&json!({})).await, Some(EvictionBlocker::CatchingUp));
}
