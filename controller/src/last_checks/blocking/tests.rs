//! Tests every way in which a step with `onFailure: Block` can end, against every program that can evict the pod.

use std::sync::Arc;

use drydock_client::evictionrequest::{
    EVICTION_BRIDGE_ANNOTATION, EVICTION_BRIDGE_REQUESTER, IMPERATIVE_EVICTION, NODE_MAINTENANCE_REQUESTER,
};
use drydock_client::nodemaintenance::STATUS_ANNOTATION;
use drydock_drain::phrases::{self, InterceptorOutcome as Outcome};
use drydock_drain::pods::empty_dirs::DISPOSABLE_VOLUMES;
use serde_json::{Value, json};

use super::*;
use crate::fixtures::{api_double, clock_at, context, empty_stores, merge, pod, typed};
use crate::last_checks::{Evictor, LastChecks};

const NOW: i64 = 1000;
const HOOK: &str = "backup.hook.drydock";
const PROGRAM: &str = "backup.example.com";
const PERSON: &str = "person.example.com";

/// The evictors, each with the requester for which it evicts.
const EVICTORS: [(Evictor, &str); 4] = [
    (Evictor::Controller, NODE_MAINTENANCE_REQUESTER),
    (Evictor::DaemonSet, NODE_MAINTENANCE_REQUESTER),
    (Evictor::Controller, PERSON),
    (Evictor::Bridge, EVICTION_BRIDGE_REQUESTER),
];

fn now() -> Timestamp {
    Timestamp::from_second(NOW).unwrap()
}

/// A pod with an undeclared emptyDir on a node under maintenance. Its request has come to the eviction, after this step.
/// `entry` is the step's entry in the request's status.
fn after(step: &str, entry: &Value) -> Value {
    let selector = json!({"matchLabels": {"app": "db"}});
    let mut own = json!({"name": step, "activationTime": now()});
    merge(&mut own, entry);
    json!({
        "hook": (step == HOOK).then(|| json!({"podSelector": selector, "http": {"port": "admin"}, "onFailure": "Block"})),
        "rule": (step == PROGRAM).then(|| json!({"interceptorName": PROGRAM, "podSelector": selector, "onFailure": "Block"})),
        "maintenance": {"stage": "Drain", "unmanagedPods": "Evict"},
        "pod": {
            "metadata": {"labels": {"app": "db"}},
            "spec": {"volumes": [{"name": "data", "emptyDir": {}}], "containers": [{"volumeMounts": [{"name": "data", "mountPath": "/data"}]}]},
        },
        "requester": {},
        "request": {
            "metadata": {"name": "uid-1", "namespace": "shop", "uid": "request"},
            "status": {
                "targetInterceptors": [{"name": step}, {"name": IMPERATIVE_EVICTION}],
                "processedInterceptors": [step],
                "activeInterceptors": [IMPERATIVE_EVICTION],
                "interceptors": [own],
            },
        },
    })
}

fn completed(step: &str, message: &str) -> Value {
    after(step, &json!({"completionTime": now(), "message": message}))
}

fn with(mut scene: Value, patch: &Value) -> Value {
    merge(&mut scene, patch);
    scene
}

async fn stays(scene: &Value, (evictor, requester): (Evictor, &str)) -> bool {
    let stores = empty_stores();
    stores
        .namespaces
        .put(typed(json!({"metadata": {"name": "shop"}})));
    let drains = json!({"maintenances": [{"name": "m", "uid": "m", "stage": "Drain"}]});
    stores.nodes.put(typed(
        json!({"metadata": {"name": "one", "annotations": {STATUS_ANNOTATION: drains.to_string()}}}),
    ));
    stores.maintenances.put(typed(
        json!({"metadata": {"name": "m", "uid": "m"}, "spec": scene["maintenance"]}),
    ));
    if !scene["hook"].is_null() {
        stores.hooks.put(typed(
            json!({"metadata": {"name": "backup", "namespace": "shop"}, "spec": scene["hook"]}),
        ));
    }
    if !scene["rule"].is_null() {
        stores.interceptors.put(typed(
            json!({"metadata": {"name": PROGRAM}, "spec": scene["rule"]}),
        ));
    }
    let entry = with(json!({"name": requester}), &scene["requester"]);
    let mut request = with(
        scene["request"].clone(),
        &json!({"spec": {"requesters": [entry]}}),
    );
    if requester == EVICTION_BRIDGE_REQUESTER && !scene["drain"].is_null() {
        request["metadata"]["annotations"] = json!({EVICTION_BRIDGE_ANNOTATION: scene["drain"].to_string()});
    }
    let (clients, _) = api_double(|_| (200, json!({"metadata": {"uid": "uid-1"}})));
    let context = context(stores, clients, &clock_at(NOW));
    let (checks, request, pod) = (
        LastChecks::default(),
        typed(request),
        Arc::new(pod(&scene["pod"])),
    );
    Box::pin(checks.check(&context, evictor, &request, &pod))
        .await
        .is_err()
}

/// Each row has an x for each of the [`EVICTORS`] that must leave the pod alone.
#[rustfmt::skip]
fn table() -> Vec<(&'static str, Value, &'static str)> {
    let hook = |spec: Value| json!({"hook": spec});
    let saved = || completed(HOOK, &phrases::call_success("/backup"));
    let gave_up = || completed(HOOK, "Continuing, since onFailure is Continue. POST /backup failed.");
    let unstarted = || completed(HOOK, &Outcome::Skipped.message("the pod has not started"));
    let pending = |container: Value| json!({"pod": {"status": {"phase": "Pending", "containerStatuses": [container]}}});
    let unselected = || completed(HOOK, Outcome::NotSelected.message_prefix());
    let inapplicable = || completed(HOOK, Outcome::NotApplicable.message_prefix());
    let cut_off = |step| after(step, &json!({"message": "POST /backup failed."}));
    let unlisted = json!({"request": {"status": {
        "targetInterceptors": [{"name": IMPERATIVE_EVICTION}], "processedInterceptors": [], "interceptors": [],
    }}});
    let waited = |until: &str| with(completed(HOOK, Outcome::WaitIsOver.message_prefix()), &hook(json!({"http": null, "wait": {"until": until}})));
    let due = json!({"requester": {"deadline": now()}, "drain": {"drainer": "eks", "deadline": now()}});
    let noticed = json!({"drain": {"drainer": "spot", "deadline": now(), "notice": now()}});
    let silent = || completed(PROGRAM, &Outcome::NoHeartbeat.message("for 20m"));
    vec![
        ("the call has succeeded", saved(), "...."),
        ("the Job has succeeded", with(completed(HOOK, &phrases::job_success("j")), &hook(json!({"http": null, "job": {}}))), "...."),
        ("the wait is over", waited("true"), "...."),
        ("the wait has begun again", waited("false"), "xxxx"),
        ("the same, past the deadlines", with(waited("false"), &due), "...x"),
        ("success, and the hook is deleted", with(saved(), &hook(Value::Null)), "xx.."),
        ("success, with the default policy", with(saved(), &hook(json!({"onFailure": null}))), "xx.."),
        ("success, under Retry", with(saved(), &hook(json!({"onFailure": "Retry"}))), "xx.."),
        ("a failure under Continue, and then Block", gave_up(), "xxxx"),
        ("an escalation under Retry, and then Block", completed(HOOK, "Continuing after an escalation. Job j failed."), "xxxx"),
        ("the same, bypassing PDBs", with(gave_up(), &json!({"requester": {"ignoreBudgetsAfter": now()}})), "xxxx"),
        ("a completion without a message", completed(HOOK, ""), "xxxx"),
        ("a pod that has never started", with(unstarted(), &pending(json!({}))), "xx.."),
        ("a pod that has started since", unstarted(), "xxxx"),
        ("a pod that is Pending after a reboot", with(unstarted(), &pending(json!({"restartCount": 1}))), "xxxx"),
        ("a false when", with(inapplicable(), &hook(json!({"when": "false"}))), "xx.."),
        ("a when that was removed since", inapplicable(), "xxxx"),
        ("a pod that is no longer selected", with(unselected(), &json!({"pod": {"metadata": {"labels": {"app": "x"}}}})), "xx.."),
        ("a pod that is selected again", unselected(), "xxxx"),
        ("a deleted hook", with(completed(HOOK, &Outcome::Skipped.message("the hook was deleted")), &hook(Value::Null)), "xx.."),
        ("a hook that was created again", completed(HOOK, &Outcome::Skipped.message("the hook was deleted")), "xxxx"),
        ("a hook that is newer than the request", with(saved(), &unlisted), "xxxx"),
        ("a step that a withdrawn deadline has cut off", cut_off(HOOK), "xxxx"),
        ("a deadline", with(cut_off(HOOK), &due), "xx.x"),
        ("a deadline, under Retry", with(with(cut_off(HOOK), &due), &hook(json!({"onFailure": "Retry"}))), "xx.."),
        ("a spot notice", with(cut_off(HOOK), &noticed), "xxx."),
        ("a deadline, and the pod's annotation", with(with(cut_off(HOOK), &due), &json!({"pod": {"metadata": {"annotations": {DISPOSABLE_VOLUMES: "data"}}}})), "...x"),
        ("a deadline, and disposableVolumes", with(with(cut_off(HOOK), &due), &json!({"maintenance": {"disposableVolumes": ["shop/d*"]}})), "...x"),
        ("a deadline, and Evict", with(with(cut_off(HOOK), &due), &json!({"maintenance": {"emptyDirPods": "Evict"}})), "...x"),
        ("a deadline, and no controller", with(with(cut_off(HOOK), &due), &json!({"maintenance": {"emptyDirPods": "Evict", "unmanagedPods": null}})), "xx.x"),
        ("the program has completed", completed(PROGRAM, ""), "...."),
        ("the same, whatever it says", completed(PROGRAM, "Skipped: nothing to save."), "...."),
        ("the program has missed its heartbeat", silent(), "xxxx"),
        ("the same, under Continue", with(silent(), &json!({"rule": {"onFailure": "Continue"}})), "xx.."),
        ("the same, and its rule is deleted", with(silent(), &json!({"rule": null})), "xx.."),
        ("the program was passed over", cut_off(PROGRAM), "xxxx"),
        ("the same, at a deadline", with(cut_off(PROGRAM), &due), "xx.x"),
        ("a rule that is newer than the request", with(completed(PROGRAM, ""), &unlisted), "xxxx"),
    ]
}

#[tokio::test]
async fn every_end_of_a_step_against_every_evictor() {
    let mut wrong = Vec::new();
    for (case, scene, expected) in table() {
        let mut found = String::new();
        for evictor in EVICTORS {
            found.push(if stays(&scene, evictor).await { 'x' } else { '.' });
        }
        if found != expected {
            wrong.push(format!("{case}: {found}, not {expected}"));
        }
    }
    assert_eq!(wrong, [""; 0]);
}
