//! A snapshot of the store brings back a rollout whose node has long been in service again.

use std::sync::Arc;

use drydock_client::nodemaintenance::{RESTORED_ANNOTATION, STATUS_ANNOTATION, WAS_RESTORED_ANNOTATION};
use drydock_drain::rollout::is_restored;
use serde_json::{Value, json};

use super::world::World;

#[test]
fn a_rollout_takes_no_step_before_it_is_annotated_as_restored() {
    for (annotations, waits) in [(json!({}), true), (json!({WAS_RESTORED_ANNOTATION: ""}), false)] {
        let mut world = World::new(2, &json!({"action": {"external": {"until": "Rebooted"}}}));
        let child = world.settle().entry("n1").maintenance;
        let status = json!({"nodeStatuses": [{"nodeRef": {"name": "n1"}}]});
        world.patch_maintenance(
            &child,
            &json!({"metadata": {"annotations": annotations}, "status": status}),
        );
        world.boot("n1");
        world.cordon("n1", false);
        world.patch_node(
            "n1",
            &json!({"metadata": {"annotations": {STATUS_ANNOTATION: null}}}),
        );
        assert_eq!(world.plan().0.is_empty(), waits);
    }
}

/// A rollout that is paused with `n1` done. It then ends, and a snapshot brings it back, resumed.
fn restored(spec: &Value) -> World {
    let mut world = World::new(2, spec);
    world.settle().set_spec(&json!({"paused": true}));
    let snapshot = Arc::clone(&world.complete("n1").rollouts["r"]);
    assert!(world.cancel().leftovers().is_empty());
    world.rollouts.insert("r".to_owned(), snapshot);
    world.set_spec(&json!({"paused": false}));
    world
}

#[test]
fn a_done_node_without_its_mark_shows_a_restore_and_the_confirmation_rewrites_the_mark() {
    for is_continuous in [false, true] {
        for has_records in [true, false] {
            let mut world = restored(&json!({"continuous": is_continuous}));
            if !has_records {
                world.patch_rollout("r", &json!({"status": {"finishedNodes": null}}));
            }
            let blocked = world.pass(1).pass(600).blocked();
            assert!(
                blocked.starts_with("Restored") && blocked.contains("action again"),
                "{blocked}"
            );
            assert_eq!((world.created.len(), world.leftovers().len()), (1, 1));
            world.patch_rollout(
                "r",
                &json!({"metadata": {"annotations": {RESTORED_ANNOTATION: null}}}),
            );
            assert_eq!(
                (world.pass(1).state().as_str(), world.done_count()),
                ("n2=Acting", 1)
            );
            assert_eq!((world.complete("n2").done_count(), world.created.len()), (2, 2));
        }
    }
}

#[test]
fn neither_a_new_node_of_the_same_name_nor_a_lagging_cache_shows_a_restore() {
    let mut world = restored(&json!({"continuous": true}));
    world.add_node("n1");
    assert!(!is_restored(&world.pass(1).rollouts["r"]));

    let mut world = World::new(2, &json!({}));
    let earlier = world.nodes.clone();
    world.settle().complete("n1").cached_nodes = Some(earlier);
    world.round();
    assert!(!is_restored(&world.rollouts["r"]));
}
