//! Tests a Node that is deleted and registers again under the command of `rollout start --exec`.

use drydock_client::nodemaintenance::Stage;
use drydock_client::noderollout::{EXEC_ANNOTATION, FAILED_ANNOTATION, MEMBER_UID_ANNOTATION};
use kube::ResourceExt;
use serde_json::json;

use super::begun::with_exec;
use super::world::{World, is_cordoned};
use crate::controllers::noderollout::children::{is_ended, uid_of};

impl World {
    /// Deletes the Node `n1`. As in a cluster, that completes its maintenances.
    fn delete_node(&mut self) -> &mut Self {
        self.nodes.clear();
        for name in self.maintenances.keys().cloned().collect::<Vec<_>>() {
            self.end_maintenance(&name, false);
        }
        self.pass(1)
    }

    fn register(&mut self) -> &mut Self {
        self.add_node("n1");
        self.pass(1)
    }

    /// Runs the controllers until they have nothing to do, and asserts that `n1` is cordoned after each of their steps.
    fn stays_cordoned(&mut self) -> &mut Self {
        for _ in 0..10 {
            self.round();
            for name in self.maintenances.keys().cloned().collect::<Vec<_>>() {
                self.maintain(&name);
                assert_eq!(self.nodes_where(is_cordoned), "n1");
            }
        }
        self.settle()
    }
}

fn reinstalling(until: &str) -> World {
    let mut world = with_exec(until);
    world.report_exec(Some("started")).delete_node();
    world
}

#[test]
fn the_new_node_is_only_cordoned_and_only_until_the_command_succeeds() {
    for until in ["Completed", "Rebooted", "Deleted"] {
        let mut world = reinstalling(until);
        for _ in 0..2 {
            assert_eq!(
                world.delete_node().register().stays_cordoned().state(),
                "n1=Acting"
            );
            let active = world.maintenances.values().filter(|one| !is_ended(one));
            let active = active.map(|one| (&one.spec.stage, &*one.annotations()[MEMBER_UID_ANNOTATION]));
            assert_eq!(
                Vec::from_iter(active),
                [(&Stage::Cordon, uid_of(&*world.nodes["n1"]))]
            );
        }
        assert_eq!(world.report_exec(Some("succeeded")).pass(1).state(), "");
        assert_eq!(
            (world.nodes_where(is_cordoned), world.leftovers()),
            (String::new(), Vec::new())
        );
    }
}

#[test]
fn the_new_node_stays_cordoned_after_a_failure_until_it_is_retried() {
    for reason in ["ActionFailed", "ActionTimeout"] {
        for registers_late in [false, true] {
            let mut world = reinstalling("Completed");
            if !registers_late {
                world.register();
            }
            if reason == "ActionFailed" {
                let failure = json!({"metadata": {"annotations": {FAILED_ANNOTATION: "exit 1"}}});
                world.patch_maintenance(&world.entry("n1").maintenance, &failure);
            } else {
                world.now += 1801;
            }
            if registers_late {
                world.settle().register();
            }
            assert_eq!(world.stays_cordoned().state(), format!("n1=Failed/{reason}"));
            assert_eq!(
                Vec::from_iter(world.maintenances.keys()),
                [&world.entry("n1").maintenance]
            );
            assert_eq!(world.retry("n1").pass(1).nodes_where(is_cordoned), "");
            assert_eq!((world.done_count(), world.leftovers()), (0, Vec::new()));
        }
    }
}

#[test]
fn the_new_node_stays_cordoned_if_the_exit_code_is_lost_or_the_rollout_is_canceled() {
    let mut world = reinstalling("Completed");
    let child = world.register().entry("n1").maintenance;
    assert_eq!(
        world.end_maintenance(&child, true).state(),
        "n1=Failed/ActionFailed"
    );
    assert_eq!(world.nodes_where(is_cordoned), "n1");

    let mut world = reinstalling("Completed");
    world
        .register()
        .cancel()
        .annotate_child(FAILED_ANNOTATION, Some("exit 1"));
    assert!(world.stays_cordoned().rollouts.is_empty());
}

#[test]
fn a_cordon_that_the_cache_lacks_is_not_left_behind() {
    let mut world = reinstalling("Completed");
    let child = world.register().entry("n1").maintenance;
    let success = json!({"metadata": {"annotations": {EXEC_ANNOTATION: "succeeded"}}});
    world.patch_maintenance(&child, &success);
    world.cached_maintenances = Some([(child.clone(), world.maintenances[&child].clone())].into());
    for _ in 0..10 {
        world.round();
    }
    assert_eq!(world.state(), "n1=Verifying");
    world.cached_maintenances = None;
    assert_eq!(world.pass(1).nodes_where(is_cordoned), "");
}
