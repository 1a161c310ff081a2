//! Tests what becomes of a node's action when a person steps in between its request and its start.

use std::sync::Arc;

use drydock_client::noderollout::{COMPLETE, REBOOT_ANNOTATION};
use kube::ResourceExt;
use serde_json::json;

use super::pods::job_pod_status;
use super::world::{World, is_cordoned};

impl World {
    /// Puts the pod of the only Job into this state.
    fn set_job_pod(&mut self, state: &str) -> &mut Self {
        let job = Arc::clone(self.jobs.values().next().unwrap());
        self.put_job_pod("job", &job, &job_pod_status(state));
        self.pass(1)
    }

    fn collect_job_pod(&mut self) -> &mut Self {
        self.delete_pod("job");
        self.pass(1)
    }

    fn cancel(&mut self) -> &mut Self {
        self.delete_rollout("r");
        self.settle()
    }

    fn is_reboot_requested(&self) -> bool {
        let mut all = self.maintenances.values();
        all.any(|one| one.annotations().contains_key(REBOOT_ANNOTATION))
    }

    fn assert_returned(&self) {
        assert!(self.rollouts.is_empty(), "{}", self.state());
        assert_eq!(
            (self.leftovers(), self.nodes_where(is_cordoned)),
            (Vec::new(), String::new())
        );
    }
}

/// Two nodes, of which `n1` has a Job whose pod is in this state.
fn with_job(state: &str, expects_reboot: bool) -> World {
    let job = json!({"namespace": "ops", "fromCronJob": "patch", "expectReboot": expects_reboot});
    let mut world = World::new(2, &json!({"maxFailed": 1, "action": {"job": job}}));
    world.settle().set_job_pod(state);
    world
}

fn with_reboot() -> World {
    let mut world = World::new(1, &json!({"action": {"reboot": {}}}));
    world.add_agent("n1");
    assert!(world.settle().is_reboot_requested());
    world
}

#[test]
fn the_end_of_a_maintenance_deletes_a_job_that_could_start_a_pod_but_spares_a_working_pod() {
    for (state, is_deleted) in [
        ("pulling", true),
        ("backing off", true),
        ("failed", true),
        ("between containers", false),
        ("running", false),
        ("succeeded", false),
    ] {
        for is_timed_out in [false, true] {
            let mut world = with_job(state, false);
            assert_eq!(world.pass(if is_timed_out { 1801 } else { 0 }).jobs.len(), 1);
            assert_eq!(
                world.complete("n1").jobs.is_empty(),
                is_deleted,
                "{state} {is_timed_out}"
            );
        }
    }
}

#[test]
fn a_node_keeps_its_slot_until_the_pod_of_its_withdrawn_job_is_gone() {
    let mut world = with_job("pulling", true);
    assert_eq!(world.complete("n1").state(), "n1=Acting");
    assert_eq!(
        world.collect_job_pod().state(),
        "n1=Failed/MaintenanceEnded n2=Acting"
    );
    assert_eq!(world.nodes_where(is_cordoned), "n2");
}

#[test]
fn a_pod_that_fails_after_its_node_has_returned_is_not_retried() {
    for is_timed_out in [false, true] {
        let mut world = with_job("running", false);
        world.pass(if is_timed_out { 1801 } else { 0 }).complete("n1");
        assert!(
            world.plan().1 <= Some(world.now + 2),
            "nothing else tells the controller"
        );
        assert!(world.set_job_pod("failed").jobs.is_empty());
        assert!(world.state().starts_with("n1=Failed"));
    }
}

#[test]
fn a_job_that_has_ended_or_is_not_retried_keeps_its_logs() {
    let mut world = with_job("failed", true);
    assert_eq!(world.complete("n1").jobs.len(), 1);
    let mut world = with_job("failed", false);
    world.end_job(&world.entry("n1").job, "Failed");
    assert_eq!(world.settle().complete("n1").jobs.len(), 1);
}

#[test]
fn a_job_is_withdrawn_from_an_uncordoned_node_and_not_created_again() {
    let mut world = with_job("pulling", false);
    world.cordon("n1", false);
    assert!(world.pass(1).collect_job_pod().jobs.is_empty());
    world.cordon("n1", true);
    assert_eq!(
        (world.pass(1).jobs.len(), world.state()),
        (0, "n1=Failed/JobFailed".to_owned())
    );
}

#[test]
fn a_job_does_not_start_on_a_new_node_of_the_same_name_or_after_somebody_elses_reboot() {
    for change in [World::add_node, World::boot] {
        let mut world = with_job("pulling", true);
        let job = world.entry("n1").job;
        change(&mut world, "n1");
        world.put_pod("logs", "DaemonSet", "n1", false);
        world.set_spec(&json!({"minReadySeconds": 60}));
        assert!(world.pass(1).state().starts_with("n1=Verifying"));
        assert!(!world.jobs.contains_key(&job));
    }
}

#[test]
fn a_job_that_somebody_deletes_before_the_controller_has_seen_it_does_not_run_again() {
    let mut world = with_job("running", false);
    let mut entry = world.entry("n1");
    entry.job_uid.clear();
    world.patch_rollout("r", &json!({"status": {"nodes": [entry]}}));
    world.jobs.clear();
    assert_eq!(world.settle().state(), "n1=Failed/JobFailed");
    assert!(world.collect_job_pod().jobs.is_empty());
}

#[test]
fn a_cancellation_withdraws_a_job_that_has_not_started_and_returns_the_node() {
    let mut world = with_job("pulling", false);
    assert!(world.cancel().jobs.is_empty());
    assert_eq!(world.nodes_where(is_cordoned), "n1");
    world.collect_job_pod().assert_returned();
}

#[test]
fn a_node_stays_cordoned_if_its_pod_starts_while_the_job_is_withdrawn() {
    for state in ["running", "failed", "succeeded"] {
        let mut world = with_job("pulling", true);
        let job = Arc::clone(world.jobs.values().next().unwrap());
        world.cancel().put_job_pod("job", &job, &job_pod_status(state));
        assert_eq!(
            world.pass(1).collect_job_pod().nodes_where(is_cordoned),
            "n1",
            "{state}"
        );
    }
}

#[test]
fn a_job_that_has_begun_may_retry_after_a_cancellation_until_its_timeout() {
    let mut world = with_job("failed", false);
    assert_eq!(world.cancel().pass(60).jobs.len(), 1);
    assert!(world.pass(1801).jobs.is_empty());
    assert_eq!(world.nodes_where(is_cordoned), "n1");
}

#[test]
fn a_canceled_retry_leaves_the_node_cordoned_after_its_earlier_failure() {
    let mut world = with_job("pulling", false);
    world
        .pass(1801)
        .retry("n1")
        .collect_job_pod()
        .set_job_pod("pulling");
    assert!(world.cancel().collect_job_pod().rollouts.is_empty());
    assert_eq!(
        (world.jobs.len(), world.nodes_where(is_cordoned)),
        (0, "n1".to_owned())
    );
}

#[test]
fn a_cancellation_withdraws_a_reboot_and_returns_a_node_that_is_not_shutting_down() {
    for (is_inhibited, seconds) in [(true, 5), (false, 120)] {
        let mut world = with_reboot();
        world.inhibit("n1", is_inhibited);
        assert!(!world.pass(1).cancel().is_reboot_requested());
        assert_eq!(world.pass(seconds).nodes_where(is_cordoned), "n1");
        world.pass(1).assert_returned();
    }
}

#[test]
fn a_node_that_was_shutting_down_at_the_cancellation_stays_cordoned_until_it_is_back() {
    let mut world = with_reboot();
    world.cancel().pass(30).set_ready("n1", false);
    assert_eq!(world.pass(600).nodes_where(is_cordoned), "n1");
    world.boot("n1");
    world.pass(1).assert_returned();
}

#[test]
fn a_canceled_rollout_does_not_tell_an_external_program_to_begin() {
    let mut world = World::new(1, &json!({}));
    while world.round() {}
    let child = world.entry("n1").maintenance;
    world.now += 1700;
    while world.maintain(&child) {}
    assert_eq!(world.cancel().pass(1700).state(), "n1=Draining");
    assert_eq!((world.blocked(), world.condition(COMPLETE)), Default::default());
    world.complete("n1").assert_returned();
}

#[test]
fn a_node_that_returns_after_its_reboot_was_requested_keeps_its_slot_while_it_may_go_down() {
    for (is_inhibited, seconds) in [(true, 4), (false, 119)] {
        let mut world = with_reboot();
        world.inhibit("n1", is_inhibited);
        assert!(
            world
                .complete("n1")
                .pass(seconds)
                .state()
                .starts_with("n1=Acting")
        );
        assert_eq!(world.pass(2).state(), "n1=Failed/MaintenanceEnded");
    }
}

#[test]
fn a_canceled_rollout_waits_for_the_replacement_of_a_control_plane_node() {
    for is_replaced in [false, true] {
        let mut world = World::new(1, &json!({"action": {"external": {"until": "Deleted"}}}));
        world.label("n1", "node-role.kubernetes.io/etcd", Some("true"));
        world.settle().nodes.clear();
        assert_eq!(world.settle().cancel().state(), "n1=Verifying/NoReplacement");
        if is_replaced {
            world.add_node("n1");
        }
        world.pass(if is_replaced { 1 } else { 901 }).assert_returned();
    }
}
