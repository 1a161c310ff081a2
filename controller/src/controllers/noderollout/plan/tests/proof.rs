//! Tests that a Job's node is done only on proof.

use std::sync::Arc;

use serde_json::{Value, json};

use super::interventions::with_job;
use super::pods::job_pod_status;
use super::world::{World, is_cordoned};
use crate::fixtures::{merge, typed};

const PATCHED: &str = "node.metadata.labels.kernel == 'new'";

fn gate(expression: &str) -> Value {
    json!({"gates": [{"name": "kernel", "when": "After", "expression": expression}]})
}

/// One node with a Job that reboots, whose pod is in this state.
fn rebooting(more: &Value, state: &str) -> World {
    let mut spec =
        json!({"action": {"job": {"namespace": "ops", "fromCronJob": "patch", "expectReboot": true}}});
    merge(&mut spec, more);
    let mut world = World::new(1, &spec);
    world.settle().set_job_pod(state);
    world
}

/// The same with a gate that [`World::boot_patched`] opens.
pub(super) fn with_gate(state: &str) -> World {
    rebooting(&gate(PATCHED), state)
}

/// The status of a failed pod whose containers have ended with these exit codes and reasons.
fn failed(ends: &[(i32, &str)]) -> Value {
    let state = |(code, reason): &(i32, &str)| json!({"state": {"terminated": {"exitCode": code, "reason": reason, "startedAt": "1970-01-01T00:01:42Z"}}});
    json!({"phase": "Failed", "containerStatuses": ends.iter().map(state).collect::<Value>()})
}

fn disrupted(mut status: Value, reason: &str) -> Value {
    status["conditions"] = json!([{"type": "DisruptionTarget", "status": "True", "reason": reason}]);
    status
}

impl World {
    pub(super) fn boot_patched(&mut self) {
        self.label("n1", "kernel", Some("new"));
        self.boot("n1");
    }

    /// Reports the end of the only Job and of its pod, without running the controllers.
    fn end_pod(&mut self, status: &Value) -> &mut Self {
        let job = Arc::clone(self.jobs.values().next().unwrap());
        self.put_job_pod("job", &job, status);
        let condition = if status["phase"] == "Succeeded" {
            "Complete"
        } else {
            "Failed"
        };
        self.end_job(&self.entry("n1").job, condition);
        self.now += 5;
        self
    }

    #[track_caller]
    fn assert_failed(&mut self, words: &str) {
        assert_eq!(self.pass(1).state(), "n1=Failed/JobFailed");
        let message = self.entry("n1").message;
        assert!(message.contains(words) && !message.ends_with("..."), "{message}");
        assert_eq!(
            (self.done_count(), self.nodes_where(is_cordoned).as_str()),
            (0, "n1")
        );
    }
}

#[test]
fn a_reboot_after_a_failure_proves_nothing_and_neither_does_a_gate() {
    for ends in [
        &[(100, "Error")][..],
        &[(100, "Error"), (143, "Error")],
        &[(137, "OOMKilled")],
    ] {
        for is_seen_first in [true, false] {
            let mut world = with_gate("running");
            world.end_pod(&failed(ends));
            if is_seen_first {
                world.assert_failed("failed");
            }
            world.boot_patched();
            world.assert_failed("failed");
        }
    }
}

fn kills() -> [Value; 5] {
    [
        failed(&[(255, "Unknown")]),
        failed(&[(137, "ContainerStatusUnknown")]),
        failed(&[(143, "Error")]),
        disrupted(failed(&[(1, "Error")]), "TerminationByKubelet"),
        disrupted(job_pod_status("succeeded"), "EvictionByEvictionAPI"),
    ]
}

#[test]
fn a_killed_script_fails_its_node_unless_a_gate_on_the_node_was_false_before() {
    let on_objects = json!({"gates": [{
        "name": "a", "when": "After", "expression": "has(object.data)", "objects": {"apiVersion": "v1", "resource": "configmaps"},
    }]});
    for spec in [json!({}), gate("true"), on_objects] {
        for status in kills() {
            let mut world = rebooting(&spec, "running");
            world.end_pod(&status).boot_patched();
            world.assert_failed("delay the reboot");
        }
    }
}

#[test]
fn a_gate_proves_a_killed_script_after_a_new_boot_and_the_node_is_cordoned_until_then() {
    for status in kills() {
        let mut world = with_gate("running");
        world.end_pod(&status).settle().collect_job_pod().boot("n1");
        assert_eq!(world.pass(600).state(), "n1=Acting", "{status}");
        assert_eq!(world.nodes_where(is_cordoned), "n1");
        world.label("n1", "kernel", Some("new"));
        assert_eq!(world.pass(1).done_count(), 1, "{status}");
    }
}

#[test]
fn a_gate_proves_nothing_without_a_reboot_or_after_an_edit_or_with_no_pod_to_show() {
    let mut world = with_gate("running");
    world.label("n1", "kernel", Some("new"));
    assert_eq!(
        world.end_pod(&job_pod_status("killed")).pass(100).state(),
        "n1=Acting"
    );
    world.pass(20).assert_failed("no reboot");

    let mut world = with_gate("running");
    world.end_pod(&job_pod_status("killed")).boot("n1");
    world.pass(1).set_spec(&gate("true"));
    world.assert_failed("no proof");

    let mut world = with_gate("running");
    world.end_pod(&job_pod_status("killed")).delete_pod("job");
    world.boot_patched();
    world.assert_failed("no proof");
}

#[test]
fn a_gate_that_stays_false_leaves_the_node_cordoned() {
    let mut world = with_gate("running");
    world.end_pod(&job_pod_status("killed")).boot("n1");
    assert_eq!(world.pass(1801).state(), "n1=Failed/ActionTimeout");
    assert!(world.entry("n1").message.contains("\"kernel\""));
}

#[test]
fn a_gate_that_opens_before_a_withdrawn_job_is_created_again_proves_nothing() {
    let mut world = with_gate("pulling");
    world.cordon("n1", false);
    world.pass(1).collect_job_pod().boot_patched();
    world.cordon("n1", true);
    world
        .pass(1)
        .set_job_pod("running")
        .end_pod(&job_pod_status("killed"))
        .boot("n1");
    world.assert_failed("no proof");
}

#[test]
fn a_success_outlasts_its_pod_and_its_job_and_the_node_is_cordoned_until_its_reboot() {
    let mut world = rebooting(&json!({}), "succeeded");
    world.collect_job_pod().jobs.clear();
    assert_eq!(world.pass(600).state(), "n1=Acting");
    assert_eq!(world.nodes_where(is_cordoned), "n1");
    world.boot("n1");
    assert_eq!((world.pass(1).done_count(), world.created.len()), (1, 2));
}

#[test]
fn a_complete_job_proves_nothing_if_its_pod_was_evicted_deleted_or_is_gone() {
    let losses: [fn(&mut World); 4] = [
        |world| world.delete_pod("job"),
        |world| world.evict_job_pod("succeeded"),
        |world| {
            world.end_pod(&disrupted(job_pod_status("succeeded"), "DeletionByTaintManager"));
        },
        // Only the live read shows that it is gone.
        |world| world.hold_pod_watch(true).delete_pod("job"),
    ];
    for lose in losses {
        for expects_reboot in [false, true] {
            let mut world = with_job("running", expects_reboot);
            lose(world.end_pod(&job_pod_status("succeeded")));
            world.boot("n1");
            world.pass(1).hold_pod_watch(false).assert_failed("no proof");
        }
    }
}

#[test]
fn each_completion_needs_its_proof_and_a_pod_of_another_namespace_is_none() {
    let mut world = World::new(
        1,
        &json!({"action": {"job": {"namespace": "ops", "fromCronJob": "patch"}}}),
    );
    world.template = Some(typed(json!({"spec": {"completions": 2, "template": {}}})));
    let job = Arc::clone(world.settle().jobs.values().next().unwrap());
    let mut forged = (*job).clone();
    forged.metadata.namespace = Some("tenant".to_owned());
    world.put_job_pod("forged", &forged, &job_pod_status("succeeded"));
    assert_eq!(world.set_job_pod("succeeded").state(), "n1=Acting");
    world.put_job_pod("second", &job, &job_pod_status("succeeded"));
    assert_eq!(world.pass(1).done_count(), 1);
}
