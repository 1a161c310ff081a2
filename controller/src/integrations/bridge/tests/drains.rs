//! Tests of how the drain of a pod's node affects the bridge's answer to the pod's eviction.

use std::assert_matches;

use drydock_drain::node_drain::deadlines::caller_may_time_out;
use drydock_drain::nodes::{AUTOSCALER_TAINT, BRIDGED_DRAIN_ANNOTATION};
use drydock_drain::surge::DEPLOYMENT_INTERCEPTOR;

use super::*;
use crate::fixtures::obstacles::Obstacle;
use crate::runtime::events::EventRecorder;

pub(super) const KARPENTER: &str = "karpenter.sh/disrupted";

pub(super) fn at(second: i64) -> Timestamp {
    Timestamp::from_second(second).unwrap()
}

/// Merges patches.
pub(super) fn all(patches: &[&Value]) -> Value {
    let mut merged = json!({});
    for patch in patches {
        merge(&mut merged, patch);
    }
    merged
}

/// The node `one`, changed by a merge patch.
pub(super) fn node(patch: &Value) -> Value {
    all(&[&json!({"metadata": {"name": "one"}}), patch])
}

pub(super) fn cordoned() -> Value {
    json!({"spec": {"unschedulable": true}})
}

/// A patch for a node that this field manager cordoned at the Unix epoch.
pub(super) fn cordoned_by(manager: &str) -> Value {
    let entry = json!({"manager": manager, "time": at(0), "fieldsV1": {"f:spec": {"f:unschedulable": {}}}});
    all(&[&cordoned(), &json!({"metadata": {"managedFields": [entry]}})])
}

pub(super) fn tainted(key: &str, value: &str) -> Value {
    json!({"spec": {"taints": [{"key": key, "value": value, "effect": "NoSchedule"}]}})
}

/// A patch for a cordoned node whose annotation records eviction attempts by `admin`, from `since` and expiring at `until`.
/// They never pause.
pub(super) fn recorded(since: i64, until: i64) -> Value {
    last_recorded(since, until, until)
}

fn last_recorded(since: i64, last: i64, until: i64) -> Value {
    let record = json!({"admin": {"since": at(since), "last": at(last), "until": at(until)}}).to_string();
    json!({"metadata": {"annotations": {BRIDGED_DRAIN_ANNOTATION: record}}, "spec": {"unschedulable": true}})
}

/// A ready pod whose controller has this kind. Its UID is `uid-NUMBER`, and its name is `web-NUMBER`, or just `web` for number 1.
pub(super) fn replica(kind: &str, number: u8, node: &str) -> Value {
    let name = if number == 1 {
        "web".to_owned()
    } else {
        format!("web-{number}")
    };
    let owner = json!({"apiVersion": "apps/v1", "kind": kind, "name": kind, "uid": kind, "controller": true});
    json!({
        "metadata": {
            "name": name, "uid": format!("uid-{number}"), "labels": {"app": "web"}, "ownerReferences": [owner],
            "creationTimestamp": at(-30),
        },
        "spec": {"nodeName": node},
        "status": {"conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": at(0)}]},
    })
}

/// An EvictionRequest that the bridge has made for the pod with this number. The pod is being surged.
pub(super) fn surging(number: u8) -> Value {
    let order = json!([{"name": DEPLOYMENT_INTERCEPTOR}, {"name": "imperative-eviction.k8s.io"}]);
    let status = json!({"targetInterceptors": order, "activeInterceptors": [DEPLOYMENT_INTERCEPTOR]});
    let patch = json!({"metadata": {"name": format!("uid-{number}")}, "status": status});
    request(&all(&[&asked_until(900), &patch]))
}

/// A bridge in the mode `drains`. kube-apiserver has the node `one` with this patch, while the cache shows the node without it.
pub(super) fn on_node(stores: Stores, patch: &Value) -> (Bridge, Received, Arc<ManualClock>) {
    stores.nodes.put(typed(node(&json!({}))));
    let node = node(patch);
    let (mut bridge, received, clock) = bridge(stores, move |request| match request.last_segment() {
        "nodes" => (200, json!({"metadata": {}, "items": [node]})),
        _ => answers(request),
    });
    bridge.options.mode = Mode::Drains;
    (bridge, received, clock)
}

fn deadline(received: &Received) -> Option<i64> {
    written(received)?.deadlines.deadline.map(Timestamp::as_second)
}

#[tokio::test(start_paused = true)]
async fn only_drains_are_bridged_and_the_cache_of_nodes_is_not_trusted_to_show_none() {
    for (node, expected) in [
        (json!({}), "not_draining"),
        (tainted("dedicated", "gpu"), "not_draining"),
        (tainted(AUTOSCALER_TAINT, "1"), "waiting"),
        (tainted(KARPENTER, ""), "waiting"),
        (cordoned(), "waiting"),
    ] {
        let (bridge, received, _) = on_node(stores(&intercepted(), None), &node);
        assert_eq!(outcome(&bridge, &json!({})).await, expected, "{node}");
        let is_for_drain = written(&received).map(|asked| asked.deadlines.drainer.is_some());
        assert_eq!(is_for_drain, (expected == "waiting").then_some(true), "{node}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_is_read_only_for_a_pod_that_would_wait_and_if_the_cache_shows_no_drain() {
    for (pod, cached) in [(json!({}), json!({})), (intercepted(), cordoned())] {
        let (bridge, received, _) = on_node(stores(&pod, None), &cordoned());
        bridge.context.stores.nodes.put(typed(node(&cached)));
        outcome(&bridge, &json!({})).await;
        assert!(received.lock().unwrap().iter().all(|call| call.method != "GET"));
    }
}

#[tokio::test(start_paused = true)]
async fn names_that_no_pod_can_have_never_reach_a_url() {
    for names in [
        json!({"namespace": "shop/configmaps/settings?"}),
        json!({"name": "web/log"}),
        json!({"name": "?watch=true"}),
        json!({"name": "w".repeat(254)}),
    ] {
        let (bridge, received, _) = on_node(stores(&intercepted(), None), &cordoned());
        assert_eq!(outcome(&bridge, &names).await, "absent");
        assert!(received.lock().unwrap().is_empty(), "{names}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_deadline_counts_from_the_first_attempt_of_this_user_in_this_drain() {
    let mut cordoned_again = recorded(500, 1700);
    cordoned_again["spec"]["taints"] =
        json!([{"key": "node.kubernetes.io/unschedulable", "timeAdded": at(900)}]);
    let mut unreadable = recorded(0, 0);
    unreadable["metadata"]["annotations"][BRIDGED_DRAIN_ANNOTATION] = json!("{");
    for (node, user, since) in [
        (cordoned(), "admin", 1000),
        (last_recorded(500, 985, 1700), "admin", 500),
        (recorded(500, 1700), "upgrade", 1000),
        (recorded(100, 1000), "admin", 1000),
        (cordoned_again, "admin", 1000),
        (unreadable, "admin", 1000),
    ] {
        let (mut bridge, received, clock) = on_node(stores(&intercepted(), None), &node);
        bridge.options.deadline = "15m".parse().ok();
        clock.set(at(1000));
        assert_eq!(outcome(&bridge, &json!({"dryRun": true})).await, "dry_run");
        assert_eq!(patch_of(&received, "one"), None);
        assert_eq!(
            outcome(&bridge, &json!({"userInfo": {"username": user}})).await,
            "waiting"
        );
        assert_eq!(deadline(&received), Some(since + 810), "{node}");
        assert_eq!(
            written(&received).unwrap().deadline,
            None,
            "the controller would evict then"
        );
        let patch = patch_of(&received, "one").unwrap();
        let record = patch["metadata"]["annotations"][BRIDGED_DRAIN_ANNOTATION]
            .as_str()
            .unwrap();
        let record: Value = serde_json::from_str(record).unwrap();
        assert_eq!(record[user]["since"], json!(at(since)));
        assert!(record["admin"].is_object(), "{record}");
    }
}

#[test]
fn the_marks_of_release_0_3_open_as_a_drain_that_has_paused() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/fixtures/0.3.0/marks.json");
    let fixture: Value = serde_json::from_str(&std::fs::read_to_string(path).unwrap()).unwrap();
    let request = typed::<EvictionRequest>(fixture["bridgedRequest"].clone());
    let now = request.spec.deadline().unwrap();
    let all = drydock_drain::node_drain::Attempts::all(&typed(fixture["bridgedNode"].clone()), now);
    assert_eq!(all["admin"].since.to_string(), "2026-12-29T12:26:40Z");
    assert!(all["admin"].has_paused(now));
}

#[tokio::test(start_paused = true)]
async fn the_drains_that_release_0_4_left_go_on_by_their_terms() {
    use drydock_drain::node_drain::deadlines;
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/fixtures/0.4.0/marks.json");
    let fixture: Value = serde_json::from_str(&std::fs::read_to_string(path).unwrap()).unwrap();
    let all = |kind: &str| fixture[kind].as_array().unwrap().iter().cloned();
    let time = |minute: &str| format!("2026-12-30T05:{minute}Z").parse::<Timestamp>().unwrap();
    // Columns: the pod, its deadline, its surge's soft deadline, whether its request awaits the drainer's retry, and the outcomes
    // of two evictions. Those come one second before the pod's deadline or soft deadline, and exactly at it.
    for (name, deadline, hurry, awaits_caller, outcomes) in [
        ("ledger", Some("15:26"), None, false, ["waiting", "deadline"]),
        (
            "search-68b764f87f-bjwcq",
            Some("15:26"),
            None,
            false,
            ["waiting", "deadline"],
        ),
        ("export", Some("15:26"), None, true, ["done", "done"]),
        ("queue", Some("03:11"), None, false, ["waiting", "deadline"]),
        ("batch", None, Some("03:16"), false, ["waiting", "waiting"]),
    ] {
        let request = all("requests").find(|request| request["spec"]["target"]["pod"]["name"] == name);
        let request: EvictionRequest = typed(request.unwrap());
        assert_eq!(
            (
                deadlines::deadline(&request),
                deadlines::hurry_until(&request),
                deadlines::awaits_caller(&request)
            ),
            (deadline.map(time), hurry.map(time), awaits_caller),
            "{name}"
        );
        let stores = empty_stores();
        for node in all("nodes") {
            stores.nodes.put(typed(node));
        }
        for pod in all("pods") {
            stores.pods.put(typed(pod));
        }
        for hook in all("hooks") {
            stores.hooks.put(typed(hook));
        }
        stores.requests.put(request);
        let own = all("pods").find(|pod| pod["metadata"]["name"] == name).unwrap();
        let (mut bridge, _, clock) = bridge(stores, move |request| {
            if request.last_segment() == name {
                (200, own.clone())
            } else {
                answers(request)
            }
        });
        bridge.options.deadline = "auto".parse().ok();
        let end = time(deadline.or(hurry).unwrap()).as_second();
        for (second, expected) in [end - 1, end].into_iter().zip(outcomes) {
            clock.set(at(second));
            assert_eq!(
                outcome(&bridge, &json!({"name": name})).await,
                expected,
                "{name} {second}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn after_the_deadline_nothing_of_drydock_holds_an_eviction() {
    let forbidden = request(&json!({"status": {"evictionRequestCancellationPolicy": "Forbid"}}));
    for request in [None, Some(forbidden), Some(request(&asked_until(1700)))] {
        let (mut bridge, _, clock) = on_node(stores(&intercepted(), request), &recorded(0, 1700));
        bridge.options.deadline = "15m".parse().ok();
        for (second, expected) in [(809, "waiting"), (810, "deadline")] {
            clock.set(at(second));
            assert_eq!(outcome(&bridge, &json!({})).await, expected);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_later_drain_has_its_own_time_and_a_drainer_that_pauses_does_not() {
    // The table's columns: the cordon's field manager, what became of the pod that was evicted first, when the same user evicts
    // `web`, and from when the time limit then counts.
    let (gone, terminating) = (
        json!({"spec": {"nodeName": "two"}}),
        json!({"metadata": {"deletionTimestamp": at(5)}}),
    );
    for (manager, first_pod, second, since) in [
        ("upgrade", &gone, 29, 0),
        ("upgrade", &gone, 30, 30),
        ("upgrade", &terminating, 50, 0),
        ("upgrade", &json!({}), 50, 0),
        ("upgrade", &json!({}), 100, 100),
        ("kubectl", &json!({}), 50, 50),
    ] {
        let (stores, first) = (
            stores(&intercepted(), None),
            json!({"metadata": {"name": "first", "uid": "uid-0"}}),
        );
        stores.pods.put(pod(&first));
        let (mut bridge, received, clock) = on_node(stores, &cordoned_by(manager));
        bridge
            .context
            .stores
            .nodes
            .put(typed(node(&cordoned_by(manager))));
        bridge.options.deadline = "100s".parse().ok();
        assert_eq!(
            outcome(&bridge, &json!({"name": "first"})).await,
            "no_interceptors"
        );
        bridge.context.stores.pods.put(pod(&all(&[&first, first_pod])));
        clock.set(at(second));
        assert_eq!(outcome(&bridge, &json!({})).await, "waiting");
        assert_eq!(
            deadline(&received),
            Some(since + 60),
            "{manager} {first_pod} {second}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn the_turns_of_a_budget_count_on_every_node_whose_drain_is_under_way() {
    for (other_node, expected) in [(json!({}), 160), (cordoned(), 160), (recorded(0, 900), 100)] {
        let stores = stores(&all(&[&replica("StatefulSet", 1, "one"), &intercepted()]), None);
        stores.pods.put(pod(&replica("StatefulSet", 2, "two")));
        stores
            .nodes
            .put(typed(all(&[&other_node, &json!({"metadata": {"name": "two"}})])));
        stores.budgets.put(typed(budget(2, 1)));
        let (mut bridge, received, _) = on_node(stores, &cordoned());
        bridge.options.deadline = "212s".parse().ok();
        outcome(&bridge, &json!({})).await;
        assert_eq!(deadline(&received), Some(expected), "{other_node}");
    }
}

pub(super) fn budget(expected: i32, desired: i32) -> Value {
    json!({
        "metadata": {"name": "web", "namespace": "shop"}, "spec": {"selector": {"matchLabels": {"app": "web"}}},
        "status": {"expectedPods": expected, "desiredHealthy": desired},
    })
}

#[tokio::test(start_paused = true)]
async fn autoscalers_and_the_descheduler_never_get_the_deadline_of_the_flag() {
    let descheduler =
        json!({"object": {"metadata": {"annotations": {"requested-by": "sigs.k8s.io/descheduler"}}}});
    for (node, caller, hurry, asks_once) in [
        (tainted(AUTOSCALER_TAINT, "0"), json!({}), Some(at(108)), false),
        (tainted(KARPENTER, ""), json!({}), None, true),
        (json!({}), descheduler, None, true),
    ] {
        let (mut bridge, received, _) = on_node(stores(&intercepted(), None), &all(&[&node, &cordoned()]));
        bridge.options.deadline = "15m".parse().ok();
        assert_eq!(outcome(&bridge, &caller).await, "waiting");
        let terms = written(&received).unwrap().deadlines;
        assert_eq!(
            (terms.deadline, terms.hurry_until, terms.asks_once),
            (None, hurry, asks_once),
            "{node}"
        );
    }
}

/// A bridge for which `one` is a spot node that Karpenter has been draining since the Unix epoch.
pub(super) fn under_karpenter(
    stores: Stores,
    claim: (u16, Value),
    events: Value,
) -> (Bridge, Received, Arc<ManualClock>) {
    let owner = json!({"apiVersion": "karpenter.sh/v1", "kind": "NodeClaim", "name": "claim", "uid": "c"});
    let metadata = json!({"metadata": {
        "uid": "node-1", "ownerReferences": [owner], "deletionTimestamp": at(0), "labels": {"karpenter.sh/capacity-type": "spot"},
    }});
    stores
        .nodes
        .put(typed(node(&all(&[&metadata, &tainted(KARPENTER, "")]))));
    bridge(stores, move |request| match request.last_segment() {
        "claim" => claim.clone(),
        "events" => (200, json!({"metadata": {}, "items": events})),
        _ => answers(request),
    })
}

pub(super) fn drifted(spec: &Value) -> (u16, Value) {
    let status = json!({"conditions": [{"type": "DisruptionReason", "status": "True"}]});
    (200, json!({"metadata": {}, "spec": spec, "status": status}))
}

pub(super) fn spot_notice(node: &str) -> Value {
    json!([{"metadata": {"creationTimestamp": at(0)}, "involvedObject": {"name": "one", "uid": node}}])
}

#[tokio::test(start_paused = true)]
async fn karpenter_may_not_ask_again_so_the_controller_evicts_at_its_limit_or_before_its_machine_vanishes() {
    let (none, hour) = (json!([]), json!({"terminationGracePeriod": "1h0m0s"}));
    for (claim, events, expected) in [
        (drifted(&json!({})), &none, None),
        (drifted(&hour), &none, Some(3510)),
        (drifted(&hour), &spot_notice("node-1"), Some(68)),
        (drifted(&hour), &spot_notice("an earlier node"), Some(3510)),
        ((200, json!({"metadata": {}, "spec": hour})), &none, Some(68)),
        (
            failure(403, "Forbidden", "an older role", json!({})),
            &none,
            Some(68),
        ),
    ] {
        let stores = stores(&replica("ReplicaSet", 1, "one"), Some(surging(1)));
        let agent = json!({"spec": {"terminationGracePeriodSeconds": 10}});
        stores
            .pods
            .put(pod(&all(&[&replica("DaemonSet", 2, "one"), &agent])));
        let (bridge, received, _) = under_karpenter(stores, claim, events.clone());
        // The review may be forged, so its long grace period must not move the deadline.
        let long_grace = json!({"object": {"deleteOptions": {"gracePeriodSeconds": 3000}}});
        assert_eq!(outcome(&bridge, &long_grace).await, "waiting");
        assert_eq!(written(&received).unwrap().deadline, expected.map(at), "{events}");
    }
}

#[tokio::test(start_paused = true)]
async fn on_a_spot_node_only_the_last_replica_waits_and_it_keeps_its_grace_period() {
    let spot = json!({"metadata": {"labels": {"eks.amazonaws.com/capacityType": "SPOT"}}});
    let notice = tainted("aws-node-termination-handler/spot-itn", "");
    // Columns: the patch for the spot node, the third replica's node, the time, and the outcomes for `web` and `web-2`.
    for (node_patch, third, second, expected) in [
        (
            all(&[&spot, &cordoned_by("handler")]),
            "two",
            0,
            ["deadline", "deadline"],
        ),
        (
            all(&[&spot, &cordoned_by("handler")]),
            "one",
            77,
            ["waiting", "deadline"],
        ),
        (
            all(&[&spot, &cordoned_by("handler")]),
            "one",
            78,
            ["deadline", "deadline"],
        ),
        (
            all(&[&spot, &cordoned_by("handler")]),
            "two",
            120,
            ["waiting", "waiting"],
        ),
        (
            all(&[&spot, &cordoned_by("kubectl")]),
            "two",
            78,
            ["waiting", "waiting"],
        ),
        (
            all(&[&notice, &cordoned_by("kubectl")]),
            "one",
            77,
            ["waiting", "deadline"],
        ),
        (
            all(&[&notice, &cordoned_by("kubectl")]),
            "one",
            120,
            ["deadline", "deadline"],
        ),
    ] {
        let node_patch = all(&[&node_patch, &recorded(0, 900)]);
        let stores = stores(&replica("ReplicaSet", 1, "one"), Some(surging(1)));
        stores.pods.put(pod(&replica("ReplicaSet", 2, "one")));
        stores.requests.put(typed(surging(2)));
        stores.pods.put(pod(&replica("ReplicaSet", 3, third)));
        stores.nodes.put(typed(json!({"metadata": {"name": "two"}})));
        let (bridge, _, clock) = on_node(stores, &node_patch);
        bridge.context.stores.nodes.put(typed(node(&node_patch)));
        clock.set(at(second));
        let first = outcome(&bridge, &json!({})).await;
        let other = outcome(&bridge, &json!({"name": "web-2"})).await;
        assert_eq!([first, other], expected, "{node_patch} {third} {second}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_second_drain_of_a_spot_node_is_a_new_guess_whoever_has_cordoned() {
    let spot = json!({"metadata": {"labels": {"eks.amazonaws.com/capacityType": "SPOT"}}});
    let handler = "system:serviceaccount:kube-system:aws-node-termination-handler";
    for (manager, user) in [("upgrade", "admin"), ("kubectl", handler)] {
        let node_patch = all(&[&spot, &cordoned_by(manager)]);
        let (bridge, _, clock) = on_node(
            stores(&replica("ReplicaSet", 1, "one"), Some(surging(1))),
            &node_patch,
        );
        bridge.context.stores.nodes.put(typed(node(&node_patch)));
        for (second, expected) in [
            (300, "waiting"),
            (378, "deadline"),
            (400, "deadline"),
            (420, "waiting"),
            (600, "waiting"),
            (677, "waiting"),
            (678, "deadline"),
        ] {
            clock.set(at(second));
            let found = outcome(&bridge, &json!({"userInfo": {"username": user}})).await;
            assert_eq!(found, expected, "{manager} {second}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_drainer_that_never_retries_passes_with_a_warning_on_its_node() {
    for (node_patch, expected, events) in [
        (cordoned_by("OpenAPI-Generator"), "unprotected", 1),
        (cordoned_by("kubectl"), "waiting", 0),
        (
            all(&[&cordoned_by("OpenAPI-Generator"), &tainted(KARPENTER, "")]),
            "waiting",
            0,
        ),
    ] {
        let (old, received, clock) = on_node(stores(&intercepted(), None), &node_patch);
        let (recorder, queued) = EventRecorder::new(clock.clone(), "test");
        let mut context = context(old.context.stores.clone(), old.clients.clone(), &clock);
        Arc::get_mut(&mut context).unwrap().events = recorder;
        let mut bridge = Bridge::new(context, old.clients, options());
        bridge.options.unprotected_managers = vec!["OpenAPI-Generator".to_owned()];
        assert_eq!(outcome(&bridge, &json!({})).await, expected);
        assert_eq!(
            (queued.len(), written(&received).is_none()),
            (events, events == 1)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn under_cluster_autoscaler_an_agent_outlasts_the_pods_that_wait() {
    let notice = json!({"status": {"conditions": [{"type": "VMEventScheduled", "status": "True"}]}});
    for (node_patch, neighbor, expected) in [
        (
            all(&[&tainted(AUTOSCALER_TAINT, "0"), &notice]),
            intercepted(),
            "no_interceptors",
        ),
        (tainted(AUTOSCALER_TAINT, "0"), intercepted(), "agent_needed"),
        (tainted(AUTOSCALER_TAINT, "0"), json!({}), "no_interceptors"),
        (cordoned(), intercepted(), "no_interceptors"),
    ] {
        let stores = stores(&neighbor, None);
        stores.pods.put(pod(&replica("DaemonSet", 2, "one")));
        let (bridge, _, _) = on_node(stores, &node_patch);
        assert_eq!(
            outcome(&bridge, &json!({"name": "web-2"})).await,
            expected,
            "{node_patch} {neighbor}"
        );
    }
}

/// A hook in which the pod with this UID has a slot.
pub(super) fn hook(action: &str, phase: &str, holder: &str) -> Value {
    json!({
        "metadata": {"name": "db", "namespace": "shop"},
        "spec": {"podSelector": {"matchLabels": {"other": "pods"}}, action: {"port": "80"}},
        "status": {"slots": [{"pod": "web-2", "uid": holder, "phase": phase}]},
    })
}

#[tokio::test(start_paused = true)]
async fn every_last_check_can_keep_a_pod() {
    for (obstacle, expected) in Obstacle::ALL.into_iter().zip(["done", "waiting", "waiting"]) {
        let mut web = replica("StatefulSet", 1, "one");
        web["metadata"]["namespace"] = json!("shop");
        let stores = stores(&web, None);
        stores.nodes.put(typed(node(&cordoned())));
        let status = obstacle.arrange(&stores, "imperative-eviction.k8s.io", at(0));
        stores.requests.put(typed(request(&json!({"status": status}))));
        let (bridge, _, _) = bridge(stores, move |call| match call.last_segment() {
            "web" => (200, web.clone()),
            _ => answers(call),
        });
        assert_eq!(outcome(&bridge, &json!({})).await, expected, "{obstacle:?}");
    }
}

/// A bridge with a drain limit of 15 minutes and a request for `web`. That pod has a slot in an HTTP hook, changed by `slot`.
fn at_hook(is_ready: bool, slot: &Value) -> (Bridge, Received, Arc<ManualClock>) {
    let status = if is_ready { "True" } else { "False" };
    let web = json!({"status": {"conditions": [{"type": "Ready", "status": status}]}});
    let stores = stores(&web, Some(request(&asked_until(1700))));
    let mut hook = hook("http", "Running", "uid-1");
    merge(&mut hook["status"]["slots"][0], slot);
    stores.hooks.put(typed(hook));
    let (mut bridge, received, clock) = on_node(stores, &recorded(0, 1700));
    bridge.options.deadline = "15m".parse().ok();
    (bridge, received, clock)
}

#[tokio::test(start_paused = true)]
async fn once_an_attempt_has_passed_at_the_deadline_the_controller_evicts_a_pod_that_its_hook_has_made_unready()
 {
    let forged = json!({"object": {"deleteOptions": {"gracePeriodSeconds": 3000}}});
    for (is_ready, second, caller, expected) in [
        (false, 809, &json!({}), ("waiting", None)),
        (false, 810, &json!({}), ("deadline", Some(at(810)))),
        (true, 810, &json!({}), ("deadline", None)),
        (false, 809, &forged, ("waiting", None)),
    ] {
        let (bridge, received, clock) = at_hook(is_ready, &json!({"handOverTime": at(0)}));
        clock.set(at(second));
        let found = (
            outcome(&bridge, caller).await,
            written(&received).unwrap().deadline,
        );
        assert_eq!(found, expected, "{is_ready} {second} {caller}");
    }
}

#[tokio::test(start_paused = true)]
async fn at_the_deadline_the_controller_evicts_a_ready_pod_whose_hook_has_taken_its_disruption() {
    let (bridge, received, clock) = at_hook(true, &json!({"handOverTime": at(0)}));
    let mut listing = budget(2, 1);
    merge(
        &mut listing,
        &json!({"spec": {"selector": {"matchLabels": null}}, "status": {"disruptedPods": {"web": at(0)}}}),
    );
    bridge.context.stores.budgets.put(typed(listing));
    clock.set(at(810));
    assert_eq!(outcome(&bridge, &json!({})).await, "deadline");
    assert_eq!(written(&received).unwrap().deadline, Some(at(810)));
}

#[tokio::test(start_paused = true)]
async fn at_the_deadline_a_job_that_has_not_started_is_deleted_first_if_the_limit_has_time_for_that() {
    for (limit, second, expected) in [
        ("15m", 810, "waiting"),
        ("15m", 819, "waiting"),
        ("15m", 820, "deadline"),
        ("45s", 10, "deadline"),
    ] {
        let (mut bridge, received, clock) = at_hook(true, &json!({"job": "flush-1"}));
        bridge.options.deadline = limit.parse().ok();
        clock.set(at(second));
        assert_eq!(outcome(&bridge, &json!({})).await, expected, "{limit} {second}");
        assert!(
            written(&received).unwrap().deadline.is_some(),
            "the hook is skipped"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn only_karpenter_and_a_known_limit_above_five_minutes_have_time_to_wait_for_room() {
    let eks = all(&[
        &cordoned(),
        &json!({"metadata": {"labels": {"eks.amazonaws.com/nodegroup": "a"}}}),
    ]);
    for (node_patch, limit, expected) in [
        (cordoned(), "auto", true),
        (cordoned_by("kubectl"), "5m", true),
        (cordoned_by("kubectl"), "6m", false),
        (eks, "auto", false),
        (tainted(KARPENTER, ""), "auto", false),
    ] {
        let (mut bridge, received, _) = on_node(stores(&intercepted(), None), &node_patch);
        bridge.options.deadline = limit.parse().ok();
        assert_eq!(outcome(&bridge, &json!({})).await, "waiting");
        let mut request: EvictionRequest = typed(patch_of(&received, "uid-1").unwrap());
        assert_eq!(caller_may_time_out(&request), expected, "{node_patch} {limit}");
        request
            .spec
            .requesters
            .push(typed(json!({"name": "a.example.com"})));
        assert!(!caller_may_time_out(&request));
    }
}

#[tokio::test(start_paused = true)]
async fn one_list_of_events_serves_all_nodes_that_karpenter_drains() {
    let (bridge, received, _) = under_karpenter(empty_stores(), not_found(), spot_notice("one"));
    let mut noticed = Vec::new();
    for (name, second) in [("one", 0), ("two", 0), ("three", 4), ("two", 4), ("four", 5)] {
        let (node, until) = (
            typed(json!({"metadata": {"name": name}})),
            Instant::now() + ANSWER_TIMEOUT,
        );
        let known = bridge
            .node_claims
            .of(&bridge.clients.host, &node, at(second), until)
            .await;
        noticed.push((known.unwrap().interrupted.is_some(), calls(&received).len()));
    }
    assert_eq!(
        noticed,
        [(true, 1), (false, 1), (false, 1), (false, 1), (false, 2)]
    );
}

#[tokio::test]
async fn the_attempts_of_a_drainer_are_one_line_and_a_dry_run_is_none() {
    let log = crate::fixtures::log::Log::capture();
    for (pod, reason) in [(intercepted(), "EvictionDelayed"), (json!({}), "EvictionAllowed")] {
        let (bridge, ..) = on_node(stores(&pod, None), &cordoned_by("kubectl"));
        outcome(&bridge, &json!({"dryRun": true})).await;
        assert_eq!(log.take(), [""; 0]);
        for user in ["alice", "alice", "bob"] {
            outcome(&bridge, &json!({"userInfo": {"username": user}})).await;
        }
        let lines = log.take();
        let fields = format!(r#"reason="{reason}" namespace="shop" pod="web" node="one" requester="alice""#);
        assert_matches!(&lines[..], [line] if line.contains(&fields));
    }
}
