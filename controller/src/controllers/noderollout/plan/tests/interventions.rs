//! Tests what becomes of a node's action when a person steps in between its request and its start.

use std::sync::Arc;

use drydock_client::nodemaintenance::RESTORED_ANNOTATION;
use drydock_client::noderollout::{COMPLETE, REBOOT_ANNOTATION, UID_LABEL};
use kube::ResourceExt;
use serde_json::json;

use super::pods::job_pod_status;
use super::world::{World, is_cordoned};
use crate::fixtures::typed;

impl World {
    /// Puts the pod of the only Job into this state.
    pub(super) fn set_job_pod(&mut self, state: &str) -> &mut Self {
        let job = Arc::clone(self.jobs.values().next().unwrap());
        self.put_job_pod("job", &job, &job_pod_status(state));
        self.pass(1)
    }

    pub(super) fn collect_job_pod(&mut self) -> &mut Self {
        self.delete_pod("job");
        self.pass(1)
    }

    pub(super) fn cancel(&mut self) -> &mut Self {
        self.delete_rollout("r");
        self.settle()
    }

    /// Completes or deletes the maintenance, and runs the controllers.
    pub(super) fn end_maintenance(&mut self, name: &str, is_deleted: bool) -> &mut Self {
        let patch = if is_deleted {
            json!({"metadata": {"deletionTimestamp": self.time()}})
        } else {
            json!({"spec": {"stage": "Complete"}})
        };
        self.patch_maintenance(name, &patch);
        while self.maintain(name) {}
        self.settle()
    }

    /// Puts a pod on the drained node `n1` that the drain cannot evict, as `kubectl debug` does, or removes that pod.
    fn set_drained(&mut self, is_drained: bool) {
        self.stuck = Vec::from_iter((!is_drained).then(|| "n1".to_owned()));
        self.patch_maintenance(
            &self.entry("n1").maintenance,
            &json!({"status": {"conditions": null}}),
        );
    }

    fn is_reboot_requested(&self) -> bool {
        let mut all = self.maintenances.values();
        all.any(|one| one.annotations().contains_key(REBOOT_ANNOTATION))
    }

    pub(super) fn assert_returned(&self) {
        assert!(self.rollouts.is_empty(), "{}", self.state());
        assert_eq!(
            (self.leftovers(), self.nodes_where(is_cordoned)),
            (Vec::new(), String::new())
        );
    }
}

/// Two nodes, of which `n1` has a Job whose pod is in this state.
pub(super) fn with_job(state: &str, expects_reboot: bool) -> World {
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
fn a_job_that_has_not_begun_waits_until_its_node_is_drained_again() {
    let changes: [fn(&mut World, bool); 2] = [
        |world, is_drained| world.cordon("n1", is_drained),
        World::set_drained,
    ];
    for set_drained in changes {
        let mut world = with_job("pulling", false);
        let first = world.entry("n1");
        set_drained(&mut world, false);
        assert!(world.pass(1).jobs.is_empty());
        set_drained(&mut world, true);
        assert!(world.pass(1).jobs.is_empty(), "the first pod could still start");
        assert_eq!(world.collect_job_pod().state(), "n1=Acting");
        assert_ne!(world.entry("n1").job_uid, first.job_uid);
        assert_eq!(world.set_job_pod("succeeded").state(), "n2=Acting");
    }
}

#[test]
fn the_wait_to_be_drained_again_ends_with_the_actions_timeout() {
    let mut world = with_job("pulling", false);
    world.set_drained(false);
    assert_eq!(world.pass(1).collect_job_pod().pass(1790).state(), "n1=Acting");
    assert_eq!(world.pass(10).state(), "n1=Failed/ActionTimeout");
    world.set_drained(true);
    assert!(world.pass(1).jobs.is_empty());
}

#[test]
fn a_job_does_not_start_on_a_new_node_of_the_same_name() {
    let mut world = with_job("pulling", true);
    let job = world.entry("n1").job;
    world.add_node("n1");
    world.set_spec(&json!({"minReadySeconds": 60}));
    assert!(world.pass(1).state().starts_with("n1=Verifying"));
    assert!(!world.jobs.contains_key(&job));
}

#[test]
fn a_job_that_no_rollout_supervises_is_withdrawn_when_its_maintenance_ends() {
    let restore = |world: &mut World| {
        world.patch_rollout(
            "r",
            &json!({"metadata": {"annotations": {RESTORED_ANNOTATION: "then"}}}),
        );
    };
    let losses: [fn(&mut World); 2] = [restore, |world| world.rollouts.clear()];
    for lose in losses {
        for (state, is_withdrawn) in [("pulling", true), ("failed", true), ("running", false)] {
            for is_deleted in [false, true] {
                let mut world = with_job(state, false);
                let child = world.entry("n1").maintenance;
                lose(&mut world);
                assert_eq!(world.pass(1).jobs.len(), 1);
                assert!(world.plan().1.is_some_and(|next| next <= world.now + 2));
                world.end_maintenance(&child, is_deleted);
                assert_eq!(world.jobs.is_empty(), is_withdrawn, "{state} {is_deleted}");
            }
        }
    }
}

#[test]
fn pods_that_claim_to_belong_to_vanished_rollouts_cause_few_reads_and_hide_no_job() {
    let mut world = with_job("pulling", false);
    let child = world.entry("n1").maintenance;
    world.rollouts.clear();
    for number in 0..500 {
        let owner =
            json!({"apiVersion": "batch/v1", "kind": "Job", "name": "j", "uid": "j", "controller": true});
        let name = format!("p{number}");
        world.put_object(&json!({
            "metadata": {"name": name, "uid": name, "labels": {UID_LABEL: name}, "ownerReferences": [owner]},
        }));
    }
    let before = world.reads;
    world.round();
    assert!(world.reads - before < 30, "{} reads", world.reads - before);
    assert!(world.end_maintenance(&child, false).jobs.is_empty());
}

#[test]
fn a_restored_rollout_leaves_a_node_in_service_whose_job_was_withdrawn_meanwhile() {
    let mut world = with_job("pulling", false);
    world.patch_rollout(
        "r",
        &json!({"metadata": {"annotations": {RESTORED_ANNOTATION: "then"}}}),
    );
    world.complete("n1").collect_job_pod();
    world.patch_rollout("r", &json!({"metadata": {"annotations": null}}));
    assert_eq!(world.pass(1).state(), "n1=Failed/MaintenanceEnded n2=Acting");
}

#[test]
fn a_job_is_not_suspended_and_replaces_no_pod_that_is_still_terminating() {
    for expects_reboot in [false, true] {
        let job = json!({"namespace": "ops", "fromCronJob": "patch", "expectReboot": expects_reboot});
        let mut world = World::new(1, &json!({"action": {"job": job}}));
        let spec = json!({"suspend": true, "podReplacementPolicy": "TerminatingOrFailed", "template": {}});
        world.template = Some(typed(json!({"spec": spec})));
        let spec = world.settle().jobs.values().next().unwrap().spec.clone().unwrap();
        assert_eq!(
            (spec.suspend, spec.pod_replacement_policy.as_deref()),
            (None, Some("Failed"))
        );
    }
}

#[test]
fn a_retry_deletes_the_old_job_whose_pod_fills_the_quota() {
    let mut world = with_job("pulling", false);
    let template = world.pass(1801).template.take();
    assert!(world.retry("n1").jobs.is_empty());
    assert!(world.collect_job_pod().blocked().starts_with("JobTemplate"));
    world.template = template;
    assert_eq!(world.pass(1).state(), "n1=Acting");
}

#[test]
fn a_node_whose_maintenance_is_deleted_waits_two_minutes_for_its_reboot() {
    let mut external = World::new(1, &json!({"action": {"external": {"until": "Rebooted"}}}));
    external.settle();
    for mut world in [with_reboot(), external] {
        let child = world.pass(600).entry("n1").maintenance;
        world.end_maintenance(&child, true);
        assert!(world.maintenances.is_empty());
        assert_eq!(world.pass(120).state(), "n1=Acting");
        assert_eq!(world.plan().1, Some(world.now + 1));
        assert_eq!(world.pass(1).state(), "n1=Failed/MaintenanceEnded");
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

impl World {
    /// Makes the pod of the only Job terminate in this state, without running the controllers.
    pub(super) fn evict_job_pod(&mut self, state: &str) {
        let job = Arc::clone(self.jobs.values().next().unwrap());
        let (status, deleted) = (job_pod_status(state), self.time());
        self.put_job_pod("job", &job, &status);
        let mut metadata = json!(self.pods["job"].metadata);
        metadata["deletionTimestamp"] = json!(deleted);
        self.put_object(&json!({"metadata": metadata, "spec": {"nodeName": "n1"}, "status": status}));
    }
}

#[test]
fn a_node_whose_job_pod_is_evicted_at_its_work_fails_and_its_job_starts_no_other() {
    for state in ["running", "between containers", "backing off"] {
        let mut world = with_job(state, false);
        world.evict_job_pod(state);
        assert_eq!(world.pass(1).state(), "n1=Failed/JobFailed", "{state}");
        assert!(world.entry("n1").message.contains("evicted"));
        assert!(world.collect_job_pod().pass(600).jobs.is_empty());
        assert_eq!(world.nodes_where(is_cordoned), "n1");
    }
}

#[test]
fn an_eviction_that_the_controller_has_missed_shows_in_the_failures_of_the_job() {
    for (is_evicted, expected, jobs) in [(true, "n1=Failed/JobFailed", 0), (false, "n1=Acting", 1)] {
        let mut world = with_job("running", false);
        let job = Arc::clone(world.jobs.values().next().unwrap());
        world.put_job_pod("job", &job, &job_pod_status("failed"));
        if is_evicted {
            world.delete_pod("job");
        }
        world.put_job_pod("retry", &job, &job_pod_status("pulling"));
        world.set_job_status(&job.name_any(), &json!({"failed": 1}));
        assert_eq!(
            (world.pass(1).state().as_str(), world.jobs.len()),
            (expected, jobs)
        );
    }
}

#[test]
fn the_eviction_of_a_job_pod_that_is_not_at_work_fails_no_node() {
    for (state, expects_reboot) in [("pulling", false), ("succeeded", true), ("running", true)] {
        let mut world = with_job(state, expects_reboot);
        world.evict_job_pod(state);
        assert_eq!(
            (world.pass(1).state().as_str(), world.jobs.len()),
            ("n1=Acting", 1),
            "{state}"
        );
    }
}

#[test]
fn a_job_whose_pod_is_evicted_after_the_timeout_or_a_restore_starts_no_other() {
    let restored = json!({"metadata": {"annotations": {RESTORED_ANNOTATION: ""}}});
    for (patch, expected) in [(json!({}), "n1=Failed/ActionTimeout"), (restored, "n1=Acting")] {
        let mut world = with_job("running", false);
        world.patch_rollout("r", &patch);
        assert_eq!(
            (world.pass(1801).state().as_str(), world.jobs.len()),
            (expected, 1)
        );
        world.evict_job_pod("running");
        assert!(world.pass(1).jobs.is_empty(), "{expected}");
    }
}

#[test]
fn after_a_restore_a_job_whose_deleted_pod_is_gone_starts_no_other() {
    for (is_deleted, jobs) in [(true, 0), (false, 1)] {
        let mut world = with_job("running", false);
        world.patch_rollout(
            "r",
            &json!({"metadata": {"annotations": {RESTORED_ANNOTATION: ""}}}),
        );
        let job = Arc::clone(world.pass(1).jobs.values().next().unwrap());
        world.put_job_pod("job", &job, &job_pod_status("failed"));
        if is_deleted {
            world.delete_pod("job");
        }
        world.put_job_pod("retry", &job, &job_pod_status("pulling"));
        world.set_job_status(&job.name_any(), &json!({"failed": 1}));
        assert_eq!(world.pass(1).jobs.len(), jobs, "deleted: {is_deleted}");
    }
}
