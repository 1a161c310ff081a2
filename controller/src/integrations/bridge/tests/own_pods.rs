//! Tests of how the bridge answers the evictions of Drydock's own pods.

use super::drains::{all, at, budget, cordoned, cordoned_by, on_node, recorded, replica, tainted};
use super::*;

/// A ready Drydock pod on the node `one`. The pod tolerates a cordon, and `created` is its creation time in seconds.
fn own_pod(component: &str, created: i64) -> Value {
    let own = json!({
        "metadata": {
            "name": component, "namespace": "ops", "uid": component, "creationTimestamp": at(created),
            "labels": {"app.kubernetes.io/name": component},
        },
        "spec": {"terminationGracePeriodSeconds": 60, "tolerations": [{"operator": "Exists"}]},
    });
    all(&[&replica("ReplicaSet", 9, "one"), &own])
}

async fn outcome_of_own(bridge: &Bridge, component: &str) -> &'static str {
    let review = EvictionReview {
        is_own_pod: true,
        ..review(&json!({"request": {"name": component, "namespace": "ops"}}))
    };
    bridge.ask(&review).await.unwrap().0
}

/// Tries to evict the pod of drydock-apiserver every ten seconds, and returns the second at which that is allowed; 1000 at most.
async fn server_eviction_delay(stores: Stores, node: &Value, deadline: &str) -> i64 {
    stores.pods.put(pod(&own_pod("drydock-apiserver", -100)));
    let (mut bridge, _, clock) = on_node(stores, node);
    bridge.context.stores.nodes.put(typed(drains::node(node)));
    bridge.options.deadline = deadline.parse().ok();
    for second in (0..1000).step_by(10) {
        clock.set(at(second));
        if outcome_of_own(&bridge, "drydock-apiserver").await == "own_pod" {
            return second;
        }
    }
    1000
}

#[tokio::test(start_paused = true)]
async fn the_server_waits_for_requested_pods_of_every_drain_and_briefly_for_others() {
    let on = |node: &str| all(&[&intercepted(), &json!({"spec": {"nodeName": node}})]);
    let asked = || Some(request(&asked_until(900)));
    let done = request(&json!({"status": {"processedInterceptors": ["a.example.com"]}}));
    for (other, request, expected) in [
        (on("one"), None, 30),
        (on("one"), asked(), 600),
        (on("one"), Some(request(&json!({}))), 600),
        (on("one"), Some(done), 0),
        (json!({}), None, 0),
        (on("drained"), asked(), 600),
        (on("drained"), None, 30),
        (on("abandoned"), asked(), 30),
        (on("in-service"), asked(), 0),
        (all(&[&replica("DaemonSet", 1, "one"), &intercepted()]), None, 0),
        (
            all(&[&on("one"), &json!({"metadata": {"deletionTimestamp": at(0)}})]),
            None,
            0,
        ),
        (own_pod("drydock-controller", -100), None, 30),
        // A controller pod that was created on the node despite the cordon. That can happen to a replacement, since the
        // controller's pods tolerate a cordon.
        (own_pod("drydock-controller", 0), None, 0),
    ] {
        let stores = stores(&other, request);
        for (name, node_patch) in [
            ("drained", recorded(0, 2000)),
            ("abandoned", cordoned()),
            ("in-service", json!({})),
        ] {
            stores
                .nodes
                .put(typed(all(&[&node_patch, &json!({"metadata": {"name": name}})])));
        }
        assert_eq!(
            server_eviction_delay(stores, &cordoned_by("kubectl"), "").await,
            expected,
            "{other}"
        );
    }
}

fn starting() -> Value {
    json!({"metadata": {"name": "next", "uid": "next", "creationTimestamp": at(0)}, "spec": {"nodeName": "two"}, "status": {"conditions": []}})
}

fn unschedulable() -> Value {
    let condition = json!({"type": "PodScheduled", "status": "False", "message": "no room"});
    all(&[&starting(), &json!({"status": {"conditions": [condition]}})])
}

#[tokio::test(start_paused = true)]
async fn the_server_waits_for_a_controller_that_is_being_evicted_and_whose_replacement_can_start() {
    for (node, replacement, expected) in [
        ("one", starting(), 600),
        ("one", unschedulable(), 0),
        ("drained", starting(), 600),
        ("cordoned", starting(), 0),
    ] {
        let place = json!({"spec": {"nodeName": node}});
        let stores = stores(&all(&[&own_pod("drydock-controller", -100), &place]), None);
        stores
            .pods
            .put(pod(&all(&[&own_pod("drydock-controller", 0), &replacement])));
        for (name, node_patch) in [("drained", recorded(0, 2000)), ("cordoned", cordoned())] {
            stores
                .nodes
                .put(typed(all(&[&node_patch, &json!({"metadata": {"name": name}})])));
        }
        assert_eq!(
            server_eviction_delay(stores, &cordoned_by("kubectl"), "").await,
            expected,
            "{node} {replacement}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn the_server_waits_for_a_pod_behind_its_budget_or_a_slot_only_while_a_replacement_starts() {
    let hook = drydock_client::evictionhook::interceptor_name("db");
    let healthy = json!({"spec": {"nodeName": "two"}, "status": {"conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": at(-30)}]}});
    for (reason, peer, expected) in [
        ("Budget", starting(), 600),
        ("Budget", unschedulable(), 0),
        ("Budget", healthy.clone(), 0),
        ("HookSlot", starting(), 600),
        ("HookSlot", unschedulable(), 0),
        ("HookFailed", healthy, 600),
    ] {
        let blocked = json!({"type": "Blocked", "status": "True", "reason": reason, "message": "", "lastTransitionTime": at(0)});
        let status = json!({"status": {"conditions": [blocked], "activeInterceptors": [hook]}});
        let stores = stores(
            &replica("StatefulSet", 1, "one"),
            Some(request(&all(&[&asked_until(900), &status]))),
        );
        stores
            .pods
            .put(pod(&all(&[&replica("StatefulSet", 2, "two"), &peer])));
        stores.budgets.put(typed(budget(2, 2)));
        let mut hook = drains::hook("http", "Replacing", "gone");
        hook["status"]["slots"][0]["ownerUID"] = json!("StatefulSet");
        stores.hooks.put(typed(hook));
        assert_eq!(
            server_eviction_delay(stores, &cordoned_by("kubectl"), "").await,
            expected,
            "{reason} {peer}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn the_server_stays_only_in_a_drain_and_keeps_its_grace_period_within_any_limit() {
    let notice = all(&[
        &cordoned_by("handler"),
        &tainted("aws-node-termination-handler/spot-itn", ""),
    ]);
    for (node, deadline, expected) in [(json!({}), "", 0), (cordoned(), "15m", 840), (notice, "15m", 50)] {
        let stores = stores(&intercepted(), Some(request(&asked_until(900))));
        assert_eq!(
            server_eviction_delay(stores, &node, deadline).await,
            expected,
            "{node}"
        );
    }
}
