//! Tests a continuous rollout while nodes join the cluster and are deleted.

use drydock_client::nodemaintenance::RESTORED_ANNOTATION;
use drydock_client::noderollout::{FAILED, MEMBER_UID_ANNOTATION};
use drydock_drain::rollout::RolloutNodeMetadata;
use kube::ResourceExt as _;
use serde_json::{Value, json};

use super::world::{World, is_cordoned};

fn until(until: &str) -> Value {
    json!({"external": {"until": until}})
}

fn job() -> Value {
    json!({"job": {"namespace": "ops", "fromCronJob": "patch"}})
}

fn continuous(action: &Value) -> World {
    let timeouts = json!({"drainSeconds": 60, "actionSeconds": 60, "returnSeconds": 60});
    World::new(
        1,
        &json!({"continuous": true, "maxFailed": 1, "action": action, "timeouts": timeouts}),
    )
}

impl World {
    fn draining(mut self) -> Self {
        self.stuck = vec!["n1".to_owned()];
        assert_eq!(self.settle().state(), "n1=Draining/Budget");
        self
    }

    fn replace_first_by(&mut self, name: &str) -> &mut Self {
        self.nodes.remove("n1");
        self.stuck.clear();
        self.add_node(name);
        self
    }

    fn done(&self) -> String {
        self.nodes_where(|node| RolloutNodeMetadata::is_done(node, "r"))
    }
}

#[test]
fn the_replacement_of_a_draining_node_is_verified_and_then_gets_its_action() {
    for action in [until("Completed"), until("Rebooted"), job()] {
        for name in ["n1", "new"] {
            let mut world = continuous(&action).draining();
            world.replace_first_by(name).set_ready(name, false);
            assert_eq!(world.pass(1).state(), "n1=Verifying/NodeNotReady");
            world.set_ready(name, true);
            assert_eq!(world.pass(1).state(), format!("{name}=Acting"), "{action}");
            assert_eq!(world.done(), "");
        }
    }
}

#[test]
fn a_replacement_gets_its_action_after_a_retry_too() {
    let mut world = continuous(&until("Completed")).draining();
    world.replace_first_by("new").set_ready("new", false);
    assert_eq!(world.settle().pass(61).state(), "n1=Failed/ReturnTimeout");
    world.set_ready("new", true);
    assert_eq!(world.retry("n1").state(), "new=Acting");
}

#[test]
fn a_job_that_was_never_created_has_replaced_no_node() {
    let mut world = continuous(&job());
    while world.round() {}
    let child = world.entry("n1").maintenance;
    while world.maintain(&child) {}
    let status = world.plan().0.swap_remove(0);
    world.call(status);
    assert_eq!((world.state().as_str(), world.jobs.len()), ("n1=Acting", 0));
    assert_eq!(world.replace_first_by("new").pass(1).state(), "new=Acting");
}

#[test]
fn a_reboot_replaces_no_node() {
    let mut world = continuous(&until("Completed"));
    world
        .settle()
        .set_spec(&json!({"action": {"external": null, "reboot": {}}}));
    assert_eq!(world.replace_first_by("new").pass(1).done(), "");
    assert!(world.blocked().starts_with("NoAgent: Node new"));
}

#[test]
fn a_replacement_is_done_if_the_rollout_waits_for_the_deletion() {
    for mut world in [
        continuous(&until("Deleted")),
        continuous(&until("Deleted")).draining(),
    ] {
        world.settle().replace_first_by("new").pass(1);
        assert_eq!([world.state(), world.done()], ["", "new"]);
    }
}

#[test]
fn a_restored_rollout_finds_the_replacement_that_it_has_verified_since_the_backup() {
    for names in [["n1", "n2"], ["a", "b"]] {
        for is_deleted_at_backup in [false, true] {
            let mut world = World::new(3, &json!({"action": until("Deleted")}));
            world.settle().replace_first_by(names[0]).pass(1);
            let mut backup = world.rollouts.clone();
            world.nodes.remove("n2");
            if is_deleted_at_backup {
                backup = world.pass(1).rollouts.clone();
            }
            world.set_spec(&json!({"paused": true}));
            world.add_node(names[1]);
            assert_eq!(world.pass(1).done_count(), 2);

            world.rollouts = backup;
            world.patch_rollout(
                "r",
                &json!({"metadata": {"annotations": {RESTORED_ANNOTATION: "then"}}}),
            );
            assert_eq!(world.pass(1).done_count(), 1);
            world.patch_rollout("r", &json!({"metadata": {"annotations": null}}));
            assert_eq!(
                (world.pass(1).state().as_str(), world.done_count()),
                ("n3=Acting", 2),
                "{names:?}"
            );
        }
    }
}

#[test]
fn a_node_that_joins_after_another_was_lost_during_its_action_gets_its_own() {
    for action in [until("Completed"), until("Rebooted"), job()] {
        let mut world = continuous(&action);
        world.settle().replace_first_by("new").pass(1);
        assert_eq!([world.state(), world.done()], ["new=Acting", ""], "{action}");
    }
}

#[test]
fn an_action_that_replaces_its_node_stops_at_the_first_replacement_and_after_each_retry() {
    for action in [until("Completed"), job()] {
        for joins_late in [false, true] {
            let mut world = continuous(&action);
            world.set_spec(&json!({"maxFailed": 9, "maxUnavailable": 9}));
            let replace = |world: &mut World, old: &str, new: &str| {
                world.pass(1).nodes.remove(old);
                if joins_late {
                    world.pass(1).now += 600;
                }
                world.add_node(new);
                world.pass(1).state()
            };
            assert_eq!(replace(&mut world, "n1", "a"), "a=Acting");
            assert_eq!(replace(&mut world, "a", "b"), "a=Failed/ReplacementDeleted");
            assert!(world.condition(FAILED).contains("a trigger or a selector"));
            assert_eq!(world.retry("a").state(), "b=Acting");
            assert_eq!(replace(&mut world, "b", "c"), "b=Failed/ReplacementDeleted");
        }
    }
}

#[test]
fn unrelated_losses_do_not_stop_a_rollout_whose_action_leaves_its_node_in_place() {
    let mut world = continuous(&until("Completed"));
    world
        .settle()
        .replace_first_by("a")
        .pass(1)
        .complete("a")
        .add_node("n1");
    assert_eq!(world.pass(1).replace_first_by("b").pass(1).state(), "b=Acting");
}

#[test]
fn deleted_nodes_that_had_returned_to_service_do_not_stop_the_rollout() {
    let mut world = continuous(&until("Completed")).draining();
    world.stuck.push("n2".to_owned());
    world.add_node("n2");
    world.pass(61).pass(61).add_node("n3");
    assert_eq!(
        world.pass(1).state(),
        "n1=Failed/DrainTimeout n2=Failed/DrainTimeout"
    );
    world.nodes.remove("n2");
    assert_eq!(world.pass(1).state(), "n1=Failed/DrainTimeout n3=Acting");
    assert_eq!(
        world.complete("n3").replace_first_by("n1").pass(1).state(),
        "n1=Acting"
    );
    world.complete("n1");
    assert_eq!(
        [
            world.condition(FAILED),
            world.nodes_where(is_cordoned),
            world.done()
        ],
        ["", "", "n1 n3"]
    );
}

#[test]
fn other_failures_outlast_their_node() {
    let mut once = continuous(&until("Completed"));
    once.set_spec(&json!({"continuous": false}));
    for (mut world, expected) in [
        (continuous(&until("Completed")), "n1=Failed/ActionTimeout"),
        (once.draining(), "n1=Failed/DrainTimeout"),
    ] {
        world.settle().pass(61).nodes.clear();
        assert_eq!(world.pass(1).state(), expected);
    }
}

#[test]
fn the_maintenance_of_a_retired_node_names_that_node_by_its_uid() {
    let mut world = continuous(&until("Drained"));
    world.settle();
    let annotations = world.maintenances[&world.created[0]].annotations().clone();
    let uid = world.nodes["n1"].uid().unwrap();
    assert_eq!(annotations, [(MEMBER_UID_ANNOTATION.to_owned(), uid)].into());
}
