use drydock_client::evictionrequest::{
    EVICTION_BRIDGE_ANNOTATION, EVICTION_BRIDGE_REQUESTER, IMPERATIVE_EVICTION,
};
use serde_json::{Value, json};

use super::*;
use crate::fixtures::{empty_stores, merge, pod, typed};

const SCOPES: [ReplicaScope; 7] = [
    ReplicaScope::Scheduled,
    ReplicaScope::Ready,
    ReplicaScope::NodesInService,
    ReplicaScope::UndrainedNodes,
    ReplicaScope::UnderNotice,
    ReplicaScope::Unreplaced,
    ReplicaScope::Staying,
];

const FAR_FUTURE: i64 = 1_000_000;

fn at(second: i64) -> Timestamp {
    Timestamp::from_second(second).unwrap()
}

fn ready_since(second: i64) -> Value {
    json!({"status": {"conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": at(second)}]}})
}

fn replica(uid: &str, node: Option<&str>, patch: &Value) -> Pod {
    let mut all = json!({
        "metadata": {"name": uid, "uid": uid, "ownerReferences": [{"kind": "ReplicaSet", "uid": "rs", "controller": true}]},
        "spec": {"nodeName": node}, "status": ready_since(0)["status"],
    });
    merge(&mut all, patch);
    pod(&all)
}

/// An EvictionRequest of the bridge, whose interceptor `name` completed with `ending` at `second`.
fn request(uid: &str, (name, ending, second): (&str, InterceptorOutcome, i64)) -> EvictionRequest {
    let entries = json!([
        {"name": name, "completionTime": at(second), "message": ending.message_prefix()},
        {"name": IMPERATIVE_EVICTION, "activationTime": at(second)},
    ]);
    typed(json!({
        "metadata": {"namespace": "shop", "name": uid, "annotations": {EVICTION_BRIDGE_ANNOTATION: "{}"}},
        "spec": {"requesters": [{"name": EVICTION_BRIDGE_REQUESTER}]},
        "status": {"activeInterceptors": [IMPERATIVE_EVICTION], "interceptors": entries},
    }))
}

#[test]
fn each_scope_counts_its_own_stand_ins() {
    let (own, open, cordoned) = (Some("own"), Some("open"), Some("cordoned"));
    let (available, unready) = (json!({}), json!({"status": {"conditions": []}}));
    let terminating = json!({"metadata": {"deletionTimestamp": at(130)}});
    let not_replaced = |second| Some((DEPLOYMENT_INTERCEPTOR, InterceptorOutcome::NotReplaced, second));
    let replaced = Some((HPA_INTERCEPTOR, InterceptorOutcome::ExtraPodIsReady, 100));
    // Each row describes another replica. Its last column has an x for each of `SCOPES` in which that replica stands in for the
    // pod `m`.
    for (uid, node, state, ending, expected) in [
        ("z", open, &available, None, "xxxxxxx"),
        ("z", open, &ready_since(70), None, "xxxxxxx"),
        ("z", open, &ready_since(71), None, "xx-----"),
        ("z", open, &unready, None, "x------"),
        ("z", None, &unready, None, "-------"),
        ("z", open, &terminating, None, "-------"),
        ("z", cordoned, &available, None, "xx-x-xx"),
        ("a", cordoned, &available, None, "xx-xxxx"),
        ("z", cordoned, &available, replaced, "xx----x"),
        ("z", cordoned, &available, not_replaced(100), "xx---x-"),
        ("z", cordoned, &available, not_replaced(0), "xx---xx"),
        ("z", own, &available, None, "xx---xx"),
        ("z", own, &available, not_replaced(0), "xx---x-"),
        ("a", own, &available, not_replaced(0), "xx--xxx"),
    ] {
        let (stores, pod) = (empty_stores(), replica("m", own, &available));
        for name in [own, open, cordoned] {
            stores.nodes.put(typed(
                json!({"metadata": {"name": name}, "spec": {"unschedulable": name == cordoned}}),
            ));
        }
        stores.min_ready.set("rs", 30);
        stores.pods.put(replica(uid, node, state));
        if let Some(ending) = ending {
            stores.requests.put(request(uid, ending));
        }
        let found = SCOPES.map(|scope| {
            if scope.is_last(&stores, &pod, at(100)) {
                "-"
            } else {
                "x"
            }
        });
        assert_eq!(found.concat(), expected, "{uid} {node:?} {state} {ending:?}");
    }
}

#[test]
fn a_pod_whose_surge_has_run_out_of_time_becomes_last_if_the_other_replica_fails_afterwards() {
    let readiness = |status: &str, second| json!({"status": {"conditions": [{"type": "Ready", "status": status, "lastTransitionTime": at(second)}]}});
    let created = json!({"metadata": {"creationTimestamp": at(101)}, "status": {"conditions": []}});
    for ending in [InterceptorOutcome::TimedOut, InterceptorOutcome::Stopped] {
        for (other, expected) in [
            (&readiness("False", 101), true),
            (&readiness("Unknown", 101), true),
            (&created, true),
            (&readiness("True", 101), false),
            // The surge has already waited for this replica, and a new one would end in the same way.
            (&readiness("False", 100), false),
            // This time would follow the end of every later surge too.
            (&readiness("False", FAR_FUTURE), false),
        ] {
            let (pod, request) = (
                replica("m", Some("own"), &json!({})),
                request("m", (DEPLOYMENT_INTERCEPTOR, ending, 100)),
            );
            let replicas = || Some(vec![Arc::new(replica("z", Some("open"), other))]);
            let found = has_become_last(&empty_stores(), &request, &pod, replicas, at(200));
            assert_eq!(found, expected, "{ending:?} {other}");
        }
    }
}

#[test]
fn a_skipped_surge_is_repeated_if_the_pod_has_become_ready_but_not_for_a_time_in_the_far_future() {
    for (second, expected) in [(99, false), (101, true), (FAR_FUTURE, false)] {
        let pod = replica("m", Some("own"), &ready_since(second));
        let request = request("m", (DEPLOYMENT_INTERCEPTOR, InterceptorOutcome::Skipped, 100));
        let found = has_become_last(&empty_stores(), &request, &pod, || Some(Vec::new()), at(200));
        assert_eq!(found, expected, "{second}");
    }
}
