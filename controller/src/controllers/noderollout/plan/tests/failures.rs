//! Tests a rollout's timeouts, the retrying and skipping of failed nodes, and the deletion of a rollout.

use drydock_client::noderollout::{COMPLETE, FAILED, FAILED_ANNOTATION};
use serde_json::json;

use super::world::{World, is_cordoned};
use crate::controllers::noderollout::children::name_of;

#[test]
fn a_missed_drain_timeout_returns_the_node_and_stops_the_rollout() {
    let mut world = World::new(2, &json!({"timeouts": {"drainSeconds": 10}}));
    world.stuck = vec!["n1".to_owned()];
    assert_eq!(
        world.settle().pass(10).blocked(),
        "Budget: Node n1: Pod shop/db: PDB db."
    );
    assert_eq!(world.pass(1).state(), "n1=Failed/DrainTimeout");
    assert_eq!(world.nodes_where(is_cordoned), "");
    let why = "NodeFailed: Node n1 has failed; retry or skip it. The drain took more than 10 s. Pod shop/db: PDB db.";
    assert_eq!([world.condition(FAILED), world.blocked()], [why; 2]);
    assert_eq!(world.events, ["NodeStarted", "NodeFailed", "RolloutFailed"]);
    world.set_spec(&json!({"maxFailed": 1}));
    assert_eq!(world.settle().state(), "n1=Failed/DrainTimeout n2=Acting");
    assert_eq!(world.complete("n2").blocked(), why);
    assert_eq!([world.condition(FAILED), world.condition(COMPLETE)], [""; 2]);
}

#[test]
fn a_failed_action_keeps_the_node_cordoned_and_its_slot() {
    let mut world = World::new(2, &json!({"maxFailed": 5}));
    assert_eq!(world.settle().pass(1801).state(), "n1=Failed/ActionTimeout");
    assert_eq!(
        world.blocked(),
        "NodeFailed: maxUnavailable is 1. Unavailable: n1 (failed in rollout r)."
    );
    world.set_spec(&json!({"skippedNodes": ["n1"]}));
    assert_eq!(world.settle().state(), "n2=Acting");
    assert_eq!(
        world.complete("n2").condition(COMPLETE),
        "Complete: Nodes: 1 done, 1 skipped, 0 gone."
    );
    assert_eq!(world.nodes_where(is_cordoned), "n1");
    assert_eq!(world.leftovers(), world.created[..1]);
}

#[test]
fn a_retry_has_a_new_child_happens_once_and_never_uncordons() {
    let mut world = World::new(1, &json!({}));
    let fail = |world: &mut World| {
        let child = world.entry("n1").maintenance;
        world.patch_maintenance(
            &child,
            &json!({"metadata": {"annotations": {FAILED_ANNOTATION: "exit 3"}}}),
        );
        assert_eq!(world.settle().state(), "n1=Failed/ActionFailed");
        assert_eq!(world.entry("n1").message, "The action failed: exit 3");
    };
    fail(world.settle());
    world.set_spec(&json!({"retries": [{"name": "n1", "startTime": world.entry("n1").start_time}]}));
    assert_eq!(
        world.settle().created.len(),
        1,
        "two attempts would have one start time"
    );
    world.now += 1;
    while world.round() {}
    assert!(
        !world.maintain(&world.created[0].clone()),
        "the new child has not cordoned yet"
    );
    assert_eq!(world.settle().state(), "n1=Acting");
    assert_eq!(world.maintenances.keys().collect::<Vec<_>>(), [&world.created[1]]);
    fail(&mut world);
    assert_eq!(world.pass(60).created.len(), 2);
}

#[test]
fn a_failed_verification_cordons_the_node_again() {
    let mut world = World::new(2, &json!({}));
    world.settle().set_ready("n1", false);
    assert_eq!(world.complete("n1").pass(901).state(), "n1=Failed/ReturnTimeout");
    assert_eq!(
        world.entry("n1").message,
        "The node's return to service took more than 900 s. Node n1 is not ready."
    );
    assert_eq!(
        world.maintenances[&world.created[1]].spec.stage.as_str(),
        "Cordon"
    );
    assert_eq!(world.nodes_where(is_cordoned), "n1");
    world.set_ready("n1", true);
    assert_eq!(world.retry("n1").complete("n1").state(), "n2=Acting");
    assert_eq!(world.nodes_where(is_cordoned), "n2");
}

#[test]
fn a_replacement_that_comes_too_late_counts_after_a_retry() {
    let mut world = World::new(1, &json!({"action": {"external": {"until": "Deleted"}}}));
    world.settle().nodes.clear();
    world.settle().pass(901).add_node("late");
    assert_eq!(world.pass(5).state(), "n1=Failed/ReturnTimeout");
    assert_ne!(world.retry("n1").condition(COMPLETE), "");
    assert_eq!(world.leftovers(), [""; 0]);
}

#[test]
fn the_maintenance_of_a_failed_node_does_not_outlive_the_node() {
    let mut world = World::new(1, &json!({}));
    world.settle().pass(1801).nodes.clear();
    assert_eq!(world.settle().state(), "n1=Failed/ActionTimeout");
    assert!(world.maintenances.is_empty());
}

#[test]
fn a_maintenance_that_somebody_ends_in_mid_drain_is_not_created_again() {
    for is_deleted in [false, true] {
        let mut world = World::new(1, &json!({}));
        world.stuck = vec!["n1".to_owned()];
        world.settle();
        if is_deleted {
            let child = world.entry("n1").maintenance;
            world.patch_maintenance(&child, &json!({"metadata": {"deletionTimestamp": world.time()}}));
            while world.maintain(&child) {}
        }
        assert_eq!(world.complete("n1").state(), "n1=Failed/MaintenanceEnded");
        assert_eq!(
            (world.created.len(), world.nodes_where(is_cordoned)),
            (1, String::new())
        );
    }
}

#[test]
fn a_rejected_maintenance_is_reported() {
    let mut world = World::new(1, &json!({}));
    while world.round() && world.maintenances.is_empty() {}
    let (_, child) = world.maintenances.pop_first().unwrap();
    world
        .rejections
        .insert(name_of(&*child).to_owned(), "denied".to_owned());
    world.round();
    assert_eq!(
        world.blocked(),
        "MaintenanceRejected: Node n1: The maintenance cannot be created: denied"
    );
}

#[test]
fn deletion_returns_draining_nodes_waits_for_actions_and_leaves_failed_ones() {
    let mut world = World::new(4, &json!({"maxUnavailable": 3}));
    world.stuck = vec!["n1".to_owned()];
    let failed = world.settle().entry("n3").maintenance;
    world.patch_maintenance(
        &failed,
        &json!({"metadata": {"annotations": {FAILED_ANNOTATION: "no"}}}),
    );
    world.settle().delete_rollout("r");
    assert_eq!(world.settle().state(), "n2=Acting");
    assert_eq!(world.nodes_where(is_cordoned), "n2 n3");
    assert!(world.complete("n2").rollouts.is_empty());
    assert_eq!((world.leftovers(), world.created.len()), (vec![failed], 3));
}

#[test]
fn a_retry_that_does_not_reach_the_action_leaves_the_node_cordoned() {
    for is_canceled in [false, true] {
        let mut world = World::new(2, &json!({"maxFailed": 1}));
        world.settle().pass(1801).stuck = vec!["n1".to_owned()];
        assert_eq!(world.retry("n1").state(), "n1=Draining/Budget");
        if is_canceled {
            world.delete_rollout("r");
            assert!(world.settle().rollouts.is_empty());
        } else {
            assert_eq!(world.pass(3601).state(), "n1=Failed/ActionFailed");
        }
        assert_eq!(world.nodes_where(is_cordoned), "n1");
        assert_eq!(world.maintenances.keys().collect::<Vec<_>>(), [&world.created[0]]);
    }
}

#[test]
fn a_node_that_a_person_returns_before_its_reboot_keeps_its_slot_while_it_may_go_down() {
    let spec = json!({"maxFailed": 1, "action": {"external": {"until": "Rebooted"}}});
    let mut world = World::new(2, &spec);
    assert_eq!(world.settle().complete("n1").pass(120).state(), "n1=Acting");
    assert_eq!(world.pass(1).state(), "n1=Failed/MaintenanceEnded n2=Acting");
    world.complete("n2").set_ready("n2", false);
    assert_eq!(world.pass(600).state(), "n1=Failed/MaintenanceEnded n2=Acting");
    world.delete_rollout("r");
    assert!(world.settle().rollouts.is_empty());
    assert_eq!(
        (world.leftovers(), world.nodes_where(is_cordoned)),
        (Vec::new(), String::new())
    );
}

#[test]
fn a_failed_node_keeps_its_slot_in_a_pool_that_was_cordoned_beforehand() {
    let mut world = World::new(4, &json!({"maxFailed": 3}));
    for node in ["n1", "n2", "n3", "n4"] {
        world.cordon(node, true);
    }
    assert_eq!(world.settle().pass(1801).state(), "n1=Failed/ActionTimeout");
    assert!(world.blocked().starts_with("NodeFailed: maxUnavailable is 1."));
    assert_eq!(world.retry("n1").state(), "n1=Acting");
    assert_eq!(world.complete("n1").state(), "n2=Acting");
}

#[test]
fn failed_nodes_beyond_a_lowered_limit_are_retried_one_at_a_time() {
    let mut world = World::new(2, &json!({"maxUnavailable": 2}));
    world.settle().pass(1801);
    let retries = ["n1", "n2"].map(|name| json!({"name": name, "startTime": world.entry(name).start_time}));
    world.set_spec(&json!({"maxUnavailable": 1, "retries": retries}));
    assert_eq!(world.pass(1).state(), "n2=Failed/ActionTimeout n1=Acting");
}

#[test]
fn the_retry_of_a_deleted_node_that_had_returned_to_service_takes_no_slot() {
    let mut world = World::new(2, &json!({"maxFailed": 1}));
    world.stuck = vec!["n1".to_owned()];
    assert_eq!(
        world.settle().pass(3601).state(),
        "n1=Failed/DrainTimeout n2=Acting"
    );
    world.add_node("n1");
    world.set_ready("n1", false);
    assert_eq!(world.retry("n1").pass(901).state(), "n2=Acting");
    assert_eq!(world.nodes_where(is_cordoned), "n2");
}
