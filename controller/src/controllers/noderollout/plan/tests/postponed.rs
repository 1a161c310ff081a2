//! Tests how a rollout treats nodes with a *busy* pod (one with a do-not-evict annotation), or with a pod that an EvictionHook's
//! `group.last` selects.

use drydock_drain::pods::busy::DO_NOT_DISRUPT;
use serde_json::{Value, json};

use super::world::World;
use crate::fixtures::typed;

fn with_busy_pod(spec: &Value) -> World {
    let mut world = World::new(3, spec);
    world.put_object(&json!({
        "metadata": {"name": "ci", "uid": "ci", "annotations": {DO_NOT_DISRUPT: "true"},
            "ownerReferences": [{"kind": "Job", "name": "ci", "controller": true}]},
        "spec": {"nodeName": "n1", "restartPolicy": "Never"},
    }));
    world
}

#[test]
fn a_node_with_a_busy_pod_is_postponed_only_while_the_rollout_would_wait_for_it() {
    let at_once = json!({"template": {"busyPodTimeoutSeconds": 0}});
    assert_eq!(with_busy_pod(&at_once).settle().state(), "n1=Acting");
    let mut world = with_busy_pod(&json!({}));
    assert_eq!(world.settle().state(), "n2=Acting");
    world.delete_pod("ci");
    assert_eq!(world.complete("n2").state(), "n1=Acting");
}

#[test]
fn the_node_of_a_last_pod_is_taken_last() {
    let mut world = World::new(3, &json!({}));
    world.hooks.push(typed(json!({
        "metadata": {"name": "db", "namespace": "shop"},
        "spec": {"podSelector": {"matchLabels": {"app": "db"}}, "group": {"last": {"matchLabels": {"role": "primary"}}}},
    })));
    for (node, namespace, app) in [
        ("n1", "shop", "db"),
        ("n2", "other", "db"),
        ("n2", "shop", "cache"),
    ] {
        let name = format!("{namespace}-{app}");
        world.put_object(&json!({
            "metadata": {"name": name, "uid": name, "namespace": namespace, "labels": {"app": app, "role": "primary"},
                "ownerReferences": [{"kind": "Job", "name": app, "controller": true}]},
            "spec": {"nodeName": node},
        }));
    }
    assert_eq!(world.settle().state(), "n2=Acting");
    assert_eq!(world.complete("n2").state(), "n3=Acting");
    assert_eq!(world.complete("n3").state(), "n1=Acting");
}

#[test]
fn the_drain_timeout_starts_when_the_wait_for_busy_pods_ends() {
    let mut world = World::new(1, &json!({"timeouts": {"drainSeconds": 10}}));
    world.stuck.push("n1".to_owned());
    let child = world.settle().entry("n1").maintenance;
    let blocker = |reason: &str| json!({"namespace": "shop", "pod": "p", "reason": reason});
    let blockers = json!([blocker("Budget"), blocker("BusyPod")]);
    world.patch_maintenance(&child, &json!({"status": {"blockers": blockers}}));
    assert_eq!(world.settle().pass(600).entry("n1").reason, "BusyPod");
    world.patch_maintenance(&child, &json!({"status": {"blockers": [blocker("Budget")]}}));
    assert_eq!(world.settle().pass(10).entry("n1").reason, "Budget");
    assert_eq!(world.pass(1).state(), "n1=Failed/DrainTimeout");
}
