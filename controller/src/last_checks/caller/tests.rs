use std::sync::Arc;

use drydock_client::evictionhook::interceptor_name;
use drydock_client::evictionrequest::{
    EVICTION_BRIDGE_ANNOTATION, EVICTION_BRIDGE_REQUESTER, IMPERATIVE_EVICTION,
};
use drydock_drain::node_drain::deadlines::GAVE_UP_ANNOTATION;
use drydock_drain::nodes::BRIDGED_DRAIN_ANNOTATION;
use drydock_drain::phrases::InterceptorOutcome;
use serde_json::{Value, json};

use super::*;
use crate::fixtures::{empty_stores, merge, pod, typed};
use crate::last_checks::called_off::is_called_off;
use crate::last_checks::last_replica::has_become_last;

fn at(second: i64) -> Timestamp {
    Timestamp::from_second(second).unwrap()
}

/// An EvictionRequest that the bridge has made for kubectl. Its only interceptor gave up at second 100 with this message.
fn failed(uid: &str, interceptor: &str, message: &str) -> Value {
    let drain_deadlines = json!({"by": "admin", "until": at(900), "drainer": "kubectl"}).to_string();
    json!({
        "metadata": {
            "name": uid, "namespace": "shop",
            "annotations": {EVICTION_BRIDGE_ANNOTATION: drain_deadlines, GAVE_UP_ANNOTATION: interceptor},
        },
        "spec": {"requesters": [{"name": EVICTION_BRIDGE_REQUESTER}]},
        "status": {
            "targetInterceptors": [{"name": interceptor}, {"name": IMPERATIVE_EVICTION}],
            "activeInterceptors": [IMPERATIVE_EVICTION],
            "interceptors": [
                {"name": interceptor, "activationTime": at(0), "completionTime": at(100), "message": message},
                {"name": IMPERATIVE_EVICTION, "activationTime": at(100)},
            ],
        },
    })
}

/// A pod of the ReplicaSet `web`, changed by a merge patch.
fn replica(name: &str, is_ready: bool, patch: &Value) -> Pod {
    let owner = json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web", "uid": "rs", "controller": true});
    let status = if is_ready { "True" } else { "False" };
    let mut replica = json!({
        "metadata": {"name": name, "uid": name, "ownerReferences": [owner], "creationTimestamp": at(0)},
        "status": {"conditions": [{"type": "Ready", "status": status, "lastTransitionTime": at(0)}]},
    });
    merge(&mut replica, patch);
    pod(&replica)
}

#[test]
fn after_a_failure_a_pod_that_its_hook_has_made_unready_waits_for_no_caller_unless_its_drain_is_over() {
    // Each row says whether the pod is ready, whether it was ready when its hook began, whether the hook makes an HTTP call,
    // whether the node is still cordoned, and whether the pod is expected to wait for its caller.
    for (is_ready, was_ready, calls, is_cordoned, waits) in [
        (false, true, true, true, false),
        (true, true, true, true, true),
        (false, false, true, true, false),
        (false, false, false, true, true),
        (false, true, true, false, true),
    ] {
        let stores = empty_stores();
        let slot = json!({"pod": "a", "uid": "a", "phase": "Evicting", "attempt": 1, "handOverTime": was_ready.then(|| at(0))});
        let spec = json!({"http": calls.then(|| json!({"port": "80"}))});
        stores.hooks.put(typed(
            json!({"metadata": {"name": "db", "namespace": "shop"}, "spec": spec, "status": {"slots": [slot]}}),
        ));
        stores.nodes.put(typed(
            json!({"metadata": {"name": "one"}, "spec": {"unschedulable": is_cordoned}}),
        ));
        let request = typed(failed("a", &interceptor_name("db"), ""));
        let pod = replica("a", is_ready, &json!({}));
        let found = [is_left_to_caller, awaits_caller].map(|rule| rule(&stores, &request, &pod));
        assert_eq!(found, [waits; 2], "{is_ready} {was_ready} {calls} {is_cordoned}");
    }
}

#[test]
fn a_ready_pod_stays_with_its_caller_after_a_deadline_has_skipped_its_hook() {
    let mut request = failed("a", &interceptor_name("db"), "");
    merge(
        &mut request["metadata"]["annotations"],
        &json!({GAVE_UP_ANNOTATION: null}),
    );
    let is_left = |request: &Value| {
        is_left_to_caller(
            &empty_stores(),
            &typed(request.clone()),
            &replica("a", true, &json!({})),
        )
    };
    assert!(!is_left(&request));
    request["spec"]["requesters"][0]["deadline"] = json!(at(90));
    assert!(is_left(&request));
}

/// Cordons a node, and records that the last eviction attempt on it was at this second.
fn attempted(stores: &Stores, node: &str, second: i64) {
    let record = json!({"admin": {"since": at(0), "until": at(9000), "last": at(second)}}).to_string();
    let metadata = json!({"name": node, "annotations": {BRIDGED_DRAIN_ANNOTATION: record}});
    stores.nodes.put(typed(
        json!({"metadata": metadata, "spec": {"unschedulable": true}}),
    ));
}

fn aborted(uid: &str) -> Value {
    failed(
        uid,
        DEPLOYMENT_INTERCEPTOR,
        &InterceptorOutcome::NotReplaced.message("no room"),
    )
}

fn on_two() -> Value {
    json!({"spec": {"nodeName": "two"}})
}

#[test]
fn a_pod_that_is_left_to_its_caller_is_abandoned_30_seconds_after_the_last_attempt() {
    for (last_attempt, now, expected) in [
        (10, 129, false),
        (10, 130, true),
        (200, 229, false),
        (200, 230, true),
    ] {
        let stores = empty_stores();
        stores.requests.put(typed(aborted("a")));
        attempted(&stores, "one", last_attempt);
        let found = is_abandoned(&stores, &replica("a", true, &json!({})), at(now));
        assert_eq!(found, expected, "{last_attempt} {now}");
    }
}

#[test]
fn an_abandoned_pod_with_a_hook_gives_way_only_to_a_drain_that_goes_on() {
    let hook = interceptor_name("db");
    // Each row has the request of the pod `a`, the times of the last eviction attempts on the nodes of `a` and `b`, since when
    // and why the hook has blocked `b`, and whether `a` is expected to block another eviction.
    for (own, last_attempts, since, reason, expected) in [
        (failed("a", &hook, ""), [10, 490], 470, "HookSlot", true),
        (failed("a", &hook, ""), [490, 490], 470, "HookSlot", false),
        (failed("a", &hook, ""), [10, 10], 470, "HookSlot", false),
        (failed("a", &hook, ""), [10, 490], 471, "HookSlot", false),
        (failed("a", &hook, ""), [10, 490], 470, "HookFailed", false),
        // The Deployment interceptor counts this abandoned pod as staying, so the pod blocks no other.
        (aborted("a"), [10, 490], 470, "HookSlot", false),
    ] {
        let (stores, own) = (empty_stores(), typed::<EvictionRequest>(own));
        let blocked = json!({"type": BLOCKED, "status": "True", "reason": reason, "message": "", "lastTransitionTime": at(since)});
        let mut waiting = failed("b", &hook, "");
        waiting["status"]["conditions"] = json!([blocked]);
        waiting["status"]["activeInterceptors"] = json!([hook]);
        waiting["status"]["interceptors"] = json!([{"name": hook, "activationTime": at(since)}]);
        stores.requests.put(typed(waiting));
        stores.requests.put(own.clone());
        stores.hooks.put(typed(
            json!({"metadata": {"name": "db", "namespace": "shop"}, "spec": {"podSelector": {}}}),
        ));
        stores.pods.put(replica("b", true, &on_two()));
        attempted(&stores, "one", last_attempts[0]);
        attempted(&stores, "two", last_attempts[1]);
        let found = blocks_another_eviction(&stores, &own, &replica("a", true, &json!({})), at(500));
        assert_eq!(found, expected, "{last_attempts:?} {since} {reason}");
    }
}

/// Whether the pod `b`, whose surge ended with `ending` at second 100, needs a new request at the second `now`.
fn needs_new_request(stores: &Stores, ending: InterceptorOutcome, other: &Pod, now: i64) -> bool {
    let request = typed(failed("b", DEPLOYMENT_INTERCEPTOR, &ending.message("a cause")));
    let (pod, replicas) = (replica("b", true, &json!({})), || {
        Some(vec![Arc::new(other.clone())])
    });
    has_become_last(stores, &request, &pod, replicas, at(now))
}

#[test]
fn a_pod_that_is_asked_for_again_begins_anew_if_it_has_become_the_last_replica() {
    let serving = replica("a", true, &on_two());
    let never_ready = replica("a", false, &on_two());
    let successor = replica("a", false, &json!({"metadata": {"creationTimestamp": at(200)}}));
    for (ending, other, now, expected) in [
        (InterceptorOutcome::NotReplaced, &serving, 500, false),
        (InterceptorOutcome::NotReplaced, &never_ready, 101, true),
        (InterceptorOutcome::TimedOut, &never_ready, 500, false),
        (InterceptorOutcome::TimedOut, &successor, 500, true),
        (InterceptorOutcome::Stopped, &successor, 500, true),
        (InterceptorOutcome::TimedOut, &successor, 129, false),
        (InterceptorOutcome::Skipped, &successor, 500, false),
    ] {
        assert_eq!(
            needs_new_request(&empty_stores(), ending, other, now),
            expected,
            "{ending:?} {now}"
        );
    }
}

#[test]
fn a_pod_that_was_unready_at_its_surge_begins_anew_when_it_serves_alone() {
    let mut request = failed(
        "b",
        DEPLOYMENT_INTERCEPTOR,
        &InterceptorOutcome::Skipped.message("it is not ready"),
    );
    merge(
        &mut request["metadata"]["annotations"],
        &json!({GAVE_UP_ANNOTATION: null}),
    );
    let ready = json!({"status": {"conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": at(103)}]}});
    let (request, pod) = (typed(request), replica("b", true, &ready));
    for (replicas, expected) in [(Some(Vec::new()), true), (None, false)] {
        assert_eq!(
            has_become_last(&empty_stores(), &request, &pod, || replicas, at(105)),
            expected
        );
    }
}

#[test]
fn of_two_pods_that_were_let_go_one_stays_and_one_leaves() {
    for (name, place, last_attempt, expected) in [
        ("a", json!({}), 10, false),
        ("c", json!({}), 10, true),
        ("c", on_two(), 10, false),
        ("a", on_two(), 490, true),
    ] {
        let stores = empty_stores();
        stores.requests.put(typed(aborted(name)));
        attempted(&stores, "two", last_attempt);
        let found = needs_new_request(
            &stores,
            InterceptorOutcome::NotReplaced,
            &replica(name, true, &place),
            500,
        );
        assert_eq!(found, expected, "{name} {place} {last_attempt}");
    }
}

#[test]
fn a_pod_whose_request_was_canceled_stays() {
    let (stores, mut canceled) = (empty_stores(), aborted("c"));
    let condition = json!({"type": "Canceled", "status": "True", "reason": "X", "message": "", "lastTransitionTime": at(200)});
    canceled["status"]["conditions"] = json!([condition]);
    stores.requests.put(typed(canceled));
    assert!(!needs_new_request(
        &stores,
        InterceptorOutcome::NotReplaced,
        &replica("c", true, &on_two()),
        500
    ));
}

#[test]
fn after_an_uncordon_a_pod_that_a_job_has_left_unready_is_evicted() {
    for (is_ready, was_ready, has_completed, goes) in [
        (false, true, true, true),
        (true, true, true, false),
        (false, false, true, false),
        (false, true, false, false),
    ] {
        let (stores, node) = (empty_stores(), json!({"metadata": {"name": "one"}}));
        let slot = json!({"pod": "a", "uid": "a", "phase": "Canceling", "attempt": 1, "handOverTime": was_ready.then(|| at(0))});
        let spec = json!({"job": {"fromCronJob": "db"}});
        stores.hooks.put(typed(json!({"metadata": {"name": "db", "namespace": "shop"}, "spec": spec, "status": {"slots": [slot]}})));
        stores.nodes.put(typed(node.clone()));
        let mut request = failed("a", &interceptor_name("db"), "");
        request["status"]["interceptors"][0]["completionTime"] = json!(has_completed.then(|| at(100)));
        let (request, pod) = (typed(request), replica("a", is_ready, &json!({})));
        let stays = [
            is_left_to_caller(&stores, &request, &pod),
            is_called_off(&stores, &request, &pod, &typed(node), "kubectl"),
        ];
        assert_eq!(stays, [!goes; 2], "{is_ready} {was_ready} {has_completed}");
    }
}

#[test]
fn a_pod_relies_on_another_only_after_its_min_ready_seconds() {
    let (stores, other) = (empty_stores(), replica("c", true, &on_two()));
    stores.min_ready.set("rs", 500);
    assert_eq!(
        [499, 500].map(|now| needs_new_request(&stores, InterceptorOutcome::NotReplaced, &other, now)),
        [true, false]
    );
}
