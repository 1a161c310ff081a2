//! Tests that a hook or an interceptor with `onFailure: Block` holds other programs' evictions, as a PDB does.

use super::drains::{all, at, cordoned, on_node, recorded, tainted};
use super::*;

/// Stores with a pod that has a hook or an interceptor with this policy.
fn guarded(is_hook: bool, on_failure: Option<&str>) -> Stores {
    let stores = stores(&json!({"metadata": {"labels": {"app": "db"}}}), None);
    stores
        .namespaces
        .put(typed(json!({"metadata": {"name": "shop"}})));
    let spec = json!({"podSelector": {"matchLabels": {"app": "db"}}, "onFailure": on_failure});
    if is_hook {
        let spec = all(&[&spec, &json!({"http": {"port": "admin"}, "timeoutSeconds": 10})]);
        stores.hooks.put(typed(
            json!({"metadata": {"name": "backup", "namespace": "shop"}, "spec": spec}),
        ));
    } else {
        let spec = all(&[&spec, &json!({"interceptorName": "a.example.com"})]);
        stores.interceptors.put(typed(
            json!({"metadata": {"name": "a.example.com"}, "spec": spec}),
        ));
    }
    stores
}

#[tokio::test(start_paused = true)]
async fn only_block_holds_a_pod_in_service_and_beyond_the_deadline() {
    let overdue = recorded(0, 1700);
    let noticed = all(&[&overdue, &tainted("aws-node-termination-handler/spot-itn", "0")]);
    for (is_hook, on_failure, expected) in [
        (true, Some("Block"), ["waiting", "waiting", "waiting", "deadline"]),
        (
            false,
            Some("Block"),
            ["waiting", "waiting", "waiting", "deadline"],
        ),
        (
            true,
            Some("Retry"),
            ["not_draining", "waiting", "deadline", "deadline"],
        ),
        (true, None, ["not_draining", "waiting", "deadline", "deadline"]),
        (
            true,
            Some("Continue"),
            ["not_draining", "waiting", "deadline", "deadline"],
        ),
        (false, None, ["not_draining", "waiting", "deadline", "deadline"]),
    ] {
        for (node, expected) in [&json!({}), &cordoned(), &overdue, &noticed]
            .into_iter()
            .zip(expected)
        {
            let (mut bridge, _, clock) = on_node(guarded(is_hook, on_failure), node);
            bridge.options.deadline = "15m".parse().ok();
            clock.set(at(1000));
            assert_eq!(
                outcome(&bridge, &json!({})).await,
                expected,
                "{is_hook} {on_failure:?} {node}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_deadline_of_a_held_pod_is_written_to_end_its_other_steps() {
    let (mut bridge, received, clock) = on_node(guarded(true, Some("Block")), &recorded(0, 1700));
    bridge.options.deadline = "15m".parse().ok();
    clock.set(at(1000));
    outcome(&bridge, &json!({})).await;
    assert_matches!(written(&received).unwrap().deadline, Some(deadline) if deadline <= at(1000));
}
