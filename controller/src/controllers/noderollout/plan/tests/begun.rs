//! Tests that a node is done only if its action has begun and succeeded, and that each kind of action begins when it should.

use std::sync::Arc;

use drydock_client::noderollout::{ActionResult, EXEC_ANNOTATION, FAILED_ANNOTATION, USES_EXEC_ANNOTATION};
use jiff::Timestamp;
use serde_json::{Value, json};

use super::interventions::with_job;
use super::proof::with_gate;
use super::world::{World, is_cordoned};

fn time(second: i64) -> Timestamp {
    Timestamp::from_second(second).unwrap()
}

impl World {
    /// Marks the rollout as `rollout start --exec` does, and runs the controllers.
    pub(super) fn use_exec(&mut self) -> &mut Self {
        self.patch_rollout(
            "r",
            &json!({"metadata": {"annotations": {USES_EXEC_ANNOTATION: "true"}}}),
        );
        self.settle()
    }

    /// Writes the plugin's claim of `n1`, or its success.
    pub(super) fn report_exec(&mut self, state: Option<&str>) -> &mut Self {
        self.annotate_child(EXEC_ANNOTATION, state)
    }

    pub(super) fn annotate_child(&mut self, key: &str, value: Option<&str>) -> &mut Self {
        let patch = json!({"metadata": {"annotations": {key: value}}});
        self.patch_maintenance(&self.entry("n1").maintenance, &patch);
        self.pass(1)
    }

    /// Reports the only container of the only Job's pod.
    fn report_container(&mut self, phase: &str, state: &Value) {
        let job = Arc::clone(self.jobs.values().next().unwrap());
        self.put_job_pod(
            "job",
            &job,
            &json!({"phase": phase, "containerStatuses": [{"state": state}]}),
        );
    }

    fn report_running(&mut self, start: i64) {
        self.report_container("Running", &json!({"running": {"startedAt": time(start)}}));
    }

    fn report_ended(&mut self, reason: &str, start: i64, end: i64) {
        let (phase, code) = if reason == "Completed" {
            ("Succeeded", 0)
        } else {
            ("Failed", if reason == "Unknown" { 255 } else { 143 })
        };
        let end =
            json!({"exitCode": code, "reason": reason, "startedAt": time(start), "finishedAt": time(end)});
        self.report_container(phase, &json!({"terminated": end}));
    }

    pub(super) fn done_count(&self) -> i32 {
        self.rollouts["r"].status.as_ref().unwrap().counts.done
    }
}

pub(super) fn with_exec(until: &str) -> World {
    let mut world = World::new(1, &json!({"action": {"external": {"until": until}}}));
    world.use_exec();
    world
}

#[test]
fn somebody_elses_reboot_before_the_pod_starts_is_not_the_jobs() {
    for is_seen_waiting in [true, false] {
        for shows_in_ready in [true, false] {
            let mut world = with_job("pulling", true);
            world.now = 200;
            let reboot = if shows_in_ready {
                World::boot
            } else {
                World::set_boot_id
            };
            reboot(&mut world, "n1");
            if is_seen_waiting {
                assert_eq!(world.pass(1).state(), "n1=Acting");
                assert_eq!((world.entry("n1").action_start_time, world.jobs.len()), (None, 1));
            }
            world.now = 210;
            world.report_running(205);
            assert_eq!(world.pass(1).state(), "n1=Acting");
            assert_eq!(world.entry("n1").action_start_time.unwrap().0, time(205));
            world.report_ended("Completed", 205, 211);
            world.pass(5).set_ready("n1", false);
            world.pass(5).set_ready("n1", true);
            assert_eq!(
                world.pass(60).state(),
                "n1=Acting",
                "{is_seen_waiting} {shows_in_ready}"
            );
            world.boot("n1");
            assert_eq!(world.pass(1).done_count(), 1);
        }
    }
}

#[test]
fn a_pod_that_starts_and_ends_unseen_after_somebody_elses_reboot_has_not_rebooted_the_node() {
    let mut world = with_gate("pulling");
    world.now = 200;
    world.boot_patched();
    world.now = 300;
    world.report_ended("Error", 210, 220);
    world.end_job(&world.entry("n1").job, "Failed");
    assert_eq!(world.settle().pass(121).state(), "n1=Failed/JobFailed");
}

#[test]
fn a_pod_that_is_reported_before_the_boot_in_which_it_runs_has_not_rebooted_the_node() {
    let mut world = with_job("pulling", true);
    world.now = 200;
    world.report_running(200);
    world.pass(2).boot("n1");
    assert_eq!(world.pass(10).state(), "n1=Acting");
    world.report_ended("Completed", 200, 212);
    assert_eq!(world.pass(1).state(), "n1=Acting");
}

#[test]
fn a_job_whose_first_command_reboots_is_done_although_its_pod_never_showed_as_running() {
    for (reason, end) in [("Unknown", 200), ("Error", 151), ("Completed", 151)] {
        for is_boot_reported_first in [true, false] {
            let mut world = with_gate("pulling");
            world.now = 200;
            world.boot_patched();
            if is_boot_reported_first {
                assert_eq!(world.pass(1).state(), "n1=Acting");
            }
            world.report_ended(reason, 150, end);
            assert_eq!(world.pass(1).done_count(), 1, "{reason} {is_boot_reported_first}");
        }
    }
}

#[test]
fn a_job_whose_first_command_reboots_is_done_although_its_pods_phase_follows_its_containers_end() {
    for (reason, code, end) in [("Unknown", 255, 200), ("Error", 143, 151), ("Completed", 0, 151)] {
        let mut world = with_gate("pulling");
        world.now = 200;
        world.boot_patched();
        let state =
            json!({"exitCode": code, "reason": reason, "startedAt": time(150), "finishedAt": time(end)});
        world
            .pass(1)
            .report_container("Pending", &json!({"terminated": state}));
        if world.pass(1).done_count() == 0 {
            world.report_ended(reason, 150, end);
        }
        assert_eq!(world.pass(1).done_count(), 1, "{reason}");
    }
}

#[test]
fn a_job_whose_pod_fails_without_a_start_fails_its_node_whatever_the_boot() {
    let mut world = with_job("pulling", true);
    world.report_container(
        "Failed",
        &json!({"terminated": {"exitCode": 137, "reason": "ContainerStatusUnknown"}}),
    );
    world.end_job(&world.entry("n1").job, "Failed");
    world.boot("n1");
    assert_eq!(world.pass(1).state(), "n1=Failed/JobFailed");
    assert_eq!(world.entry("n1").action_result, None);
}

#[test]
fn a_node_that_is_returned_before_a_plugin_has_claimed_it_fails() {
    for until in ["Completed", "Rebooted", "Deleted"] {
        for is_deleted in [false, true] {
            let mut world = with_exec(until);
            let child = world.entry("n1").maintenance;
            assert_eq!(
                world.end_maintenance(&child, is_deleted).state(),
                "n1=Failed/MaintenanceEnded"
            );
            assert_eq!(world.nodes_where(is_cordoned), "");
        }
    }
}

#[test]
fn a_node_that_is_returned_between_its_drain_and_the_next_round_has_not_had_the_command() {
    let mut world = World::new(1, &json!({}));
    world.stuck = vec!["n1".to_owned()];
    let child = world.use_exec().entry("n1").maintenance;
    world.stuck.clear();
    while world.maintain(&child) {}
    assert_eq!(world.complete("n1").state(), "n1=Failed/MaintenanceEnded");
}

#[test]
fn only_the_commands_success_makes_its_node_done() {
    for is_completed in [false, true] {
        for (key, value, expected) in [
            (EXEC_ANNOTATION, "succeeded", ""),
            (FAILED_ANNOTATION, "exit 1", "n1=Failed/ActionFailed"),
            (EXEC_ANNOTATION, "started", "n1=Failed/ActionTimeout"),
        ] {
            let mut world = with_exec("Completed");
            world.report_exec(Some("started"));
            if is_completed {
                assert_eq!(world.complete("n1").pass(600).state(), "n1=Acting");
            }
            assert_eq!(
                world.annotate_child(key, Some(value)).pass(1801).state(),
                expected
            );
            assert_eq!(world.done_count(), i32::from(expected.is_empty()));
            assert_eq!(world.nodes_where(is_cordoned).is_empty(), expected.is_empty());
        }
    }
}

#[test]
fn a_node_whose_maintenance_is_deleted_under_its_command_fails_and_is_cordoned_again() {
    let mut world = with_exec("Completed");
    let child = world.report_exec(Some("started")).entry("n1").maintenance;
    assert_eq!(
        world.end_maintenance(&child, true).state(),
        "n1=Failed/ActionFailed"
    );
    assert_eq!(world.entry("n1").action_result, Some(ActionResult::Unknown));
    assert_eq!(world.nodes_where(is_cordoned), "n1");
}

#[test]
fn a_command_that_reboots_needs_both_its_success_and_a_reboot_after_its_claim() {
    let mut world = with_exec("Rebooted");
    world.boot("n1");
    world
        .pass(1)
        .report_exec(Some("started"))
        .report_exec(Some("succeeded"));
    let child = world.entry("n1").maintenance;
    assert_eq!(world.end_maintenance(&child, true).state(), "n1=Acting");
    world.boot("n1");
    assert_eq!(world.pass(1).done_count(), 1);

    let mut world = with_exec("Rebooted");
    world.report_exec(Some("started")).boot("n1");
    assert_eq!(world.pass(1).state(), "n1=Acting");
    assert_eq!(world.report_exec(Some("succeeded")).done_count(), 1);
}

#[test]
fn a_command_that_deletes_its_node_still_has_to_succeed() {
    for (report, state, done) in [
        (None, "", 0),
        (Some((EXEC_ANNOTATION, "succeeded")), "", 1),
        (Some((FAILED_ANNOTATION, "exit 1")), "n1=Failed/ActionFailed", 0),
    ] {
        let mut world = with_exec("Deleted");
        world.report_exec(report.map(|_| "started")).add_node("n1");
        if let Some((key, value)) = report {
            assert_eq!(world.pass(1).state(), "n1=Acting");
            world.annotate_child(key, Some(value));
        }
        assert_eq!(
            (world.pass(1).state().as_str(), world.done_count()),
            (state, done)
        );
    }
}

#[test]
fn a_cancellation_returns_an_unclaimed_node_and_waits_for_a_command_that_runs() {
    with_exec("Completed").cancel().assert_returned();
    let mut world = with_exec("Completed");
    assert_eq!(
        world
            .report_exec(Some("started"))
            .cancel()
            .nodes_where(is_cordoned),
        "n1"
    );
    world.report_exec(Some("succeeded")).assert_returned();
}

#[test]
fn a_reboot_in_mid_drain_that_the_controller_sees_only_after_the_drain_is_not_the_external_action() {
    let mut world = World::new(1, &json!({"action": {"external": {"until": "Rebooted"}}}));
    world.stuck = vec!["n1".to_owned()];
    let child = world.settle().entry("n1").maintenance;
    world.boot("n1");
    world.now += 60;
    world.stuck.clear();
    while world.maintain(&child) {}
    world.patch_node("n1", &json!({"status": {"conditions": [{
        "type": "Ready", "status": "True", "lastHeartbeatTime": world.time(), "lastTransitionTime": time(101),
    }]}}));
    assert_eq!(world.pass(1).state(), "n1=Acting");
}

#[test]
fn a_node_that_is_deleted_before_its_drain_has_ended_is_not_retired() {
    let mut world = World::new(1, &json!({"action": {"external": {"until": "Drained"}}}));
    world.stuck = vec!["n1".to_owned()];
    world.settle().nodes.clear();
    let counts = world.settle().rollouts["r"].status.as_ref().unwrap().counts;
    assert_eq!((counts.done, counts.gone), (0, 1));
}
