//! Tests what happens to a node after its drain: the rollout's action, such as a reboot or a Job, and the verification.

use drydock_client::nodeagent::{DUTIES_ANNOTATION, POD_ANNOTATION};
use drydock_client::noderollout::{COMPLETE, JOB_ANNOTATION, REBOOT_ANNOTATION};
use kube::ResourceExt;
use serde_json::{Value, json};

use super::world::{World, is_cordoned};
use crate::fixtures::typed;

fn until(until: &str) -> Value {
    json!({"action": {"external": {"until": until}}})
}

fn job(expects_reboot: bool) -> Value {
    json!({"action": {"job": {"namespace": "ops", "fromCronJob": "patch", "expectReboot": expects_reboot}}})
}

#[test]
fn an_action_that_ends_before_the_controller_looks_counts() {
    for (until, is_rebooted) in [(until("Completed"), false), (until("Rebooted"), true)] {
        let mut world = World::new(1, &until);
        while world.round() {}
        let child = world.entry("n1").maintenance;
        while world.maintain(&child) {}
        if is_rebooted {
            world.boot("n1");
        }
        world.now += 60;
        assert_ne!(world.complete("n1").condition(COMPLETE), "");
        assert_eq!(world.created, [child]);
    }
}

#[test]
fn a_ready_condition_from_before_the_reboot_does_not_count() {
    let mut world = World::new(1, &until("Rebooted"));
    world.settle().set_boot_id("n1");
    assert_eq!(world.pass(1).state(), "n1=Acting");
    world.set_ready("n1", false);
    assert_eq!(world.pass(1).state(), "n1=Acting");
    world.set_ready("n1", true);
    assert_ne!(world.settle().condition(COMPLETE), "");
    assert_eq!(world.nodes_where(is_cordoned), "");
}

#[test]
fn a_deleted_node_frees_its_slot_when_it_is_replaced() {
    let mut world = World::new(3, &until("Deleted"));
    world.settle().nodes.remove("n1");
    assert_eq!(world.settle().state(), "n1=Verifying/NoReplacement");
    assert!(world.maintenances.is_empty());
    world.add_node("new");
    world.set_ready("new", false);
    assert_eq!(world.settle().state(), "n1=Verifying/NodeNotReady");
    world.set_ready("new", true);
    assert_eq!(world.settle().state(), "n2=Acting");
    world.nodes.remove("n2");
    assert_eq!(
        world.settle().state(),
        "n2=Verifying/NoReplacement",
        "a node replaces one node only"
    );
    world.add_node("n2");
    world.settle().add_node("n3");
    assert_eq!(
        world.settle().condition(COMPLETE),
        "Complete: Nodes: 3 done, 0 skipped, 0 gone."
    );
    assert_eq!((world.created.len(), world.leftovers()), (3, Vec::new()));
}

#[test]
fn a_deleted_node_of_karpenter_needs_no_replacement() {
    let mut world = World::new(2, &until("Deleted"));
    world.label("n1", "karpenter.sh/nodepool", Some("general"));
    world.settle().nodes.remove("n1");
    assert_eq!(world.settle().state(), "n2=Acting");
    world.nodes.remove("n2");
    assert_eq!(world.settle().state(), "n2=Verifying/NoReplacement");
}

#[test]
fn a_member_that_joined_in_the_second_of_the_start_is_no_replacement() {
    let mut world = World::new(1, &until("Deleted"));
    world.now = 100;
    world.add_node("n2");
    world.settle().nodes.remove("n1");
    assert_eq!(world.pass(1).state(), "n1=Verifying/NoReplacement");
}

#[test]
fn a_node_that_is_deleted_under_another_action_is_gone() {
    let mut world = World::new(1, &json!({}));
    world.settle().add_node("n1");
    assert_eq!(
        world.settle().condition(COMPLETE),
        "Complete: Nodes: 0 done, 0 skipped, 1 gone."
    );
    assert_eq!(world.nodes_where(is_cordoned), "");
}

#[test]
fn retired_nodes_free_their_slot_and_stay_out() {
    let mut world = World::new(2, &until("Drained"));
    assert_ne!(world.settle().condition(COMPLETE), "");
    world.delete_rollout("r");
    assert_eq!(world.settle().nodes_where(is_cordoned), "n1 n2");
    assert_eq!(world.leftovers(), world.created);
}

#[test]
fn the_next_node_waits_for_the_pods_that_were_ready() {
    let mut world = World::new(2, &json!({}));
    world.put_pod("web-0", "StatefulSet", "n1", true);
    world.put_pod("web-1", "StatefulSet", "n2", true);
    world.put_pod("broken", "ReplicaSet", "n1", false);
    world.put_pod("batch", "Job", "n1", true);
    world.replicas = Some(2);
    world.settle();
    for pod in ["web-0", "broken", "batch"] {
        world.delete_pod(pod);
    }
    assert_eq!(
        world.complete("n1").pass(100).state(),
        "n1=Verifying/WorkloadNotReady"
    );
    assert_eq!(
        world.entry("n1").message,
        "StatefulSet shop/web has fewer ready pods than the 2 that it had before the drain."
    );
    world.put_pod("web-0", "StatefulSet", "n1", false);
    assert_eq!(world.settle().state(), "n1=Verifying/WorkloadNotReady");
    world.put_pod("web-0", "StatefulSet", "n1", true);
    assert_eq!(world.settle().state(), "n2=Acting");
}

#[test]
fn a_workload_that_wants_fewer_pods_now_fails_no_node() {
    for (replicas, seconds) in [(Some(0), 0), (None, 31)] {
        let mut world = World::new(1, &json!({}));
        world.put_pod("web", "ReplicaSet", "n1", true);
        world.replicas = replicas;
        world.settle().delete_pod("web");
        assert_eq!(world.complete("n1").state().is_empty(), seconds == 0);
        assert_ne!(world.pass(seconds).condition(COMPLETE), "");
    }
}

#[test]
fn the_node_and_its_daemon_set_pods_are_good_for_min_ready_seconds() {
    let mut world = World::new(
        1,
        &json!({"minReadySeconds": 10, "template": {"daemonSetPods": "Drain"}}),
    );
    world.put_pod("logs", "DaemonSet", "n1", true);
    world.settle().delete_pod("logs");
    assert_eq!(world.complete("n1").state(), "n1=Verifying/DaemonSetNotReady");
    world.put_pod("logs", "DaemonSet", "n1", false);
    assert_eq!(world.pass(60).state(), "n1=Verifying/DaemonSetNotReady");
    world.put_pod("logs", "DaemonSet", "n1", true);
    world.settle().now += 8;
    // The node is unready only between two reconciles, so the controller never sees it unready.
    world.set_ready("n1", false);
    world.set_ready("n1", true);
    assert_eq!(world.pass(10).state(), "n1=Verifying/MinReadySeconds");
    assert_eq!(world.plan().1, Some(world.now + 1));
    assert_ne!(world.pass(1).condition(COMPLETE), "");
}

#[test]
fn a_reboot_needs_a_live_agent_and_a_drained_node() {
    let mut world = World::new(1, &json!({"action": {"reboot": {}}}));
    let agent = |duties| json!({"metadata": {"annotations": {DUTIES_ANNOTATION: duties, POD_ANNOTATION: "shop/agent"}}});
    for (duties, is_ready) in [("Shutdown", true), ("Shutdown,Reboot", false)] {
        world.patch_node("n1", &agent(duties));
        world.put_pod("agent", "DaemonSet", "n1", is_ready);
        assert!(world.settle().blocked().starts_with("NoAgent"));
    }
    world.put_pod("agent", "DaemonSet", "n1", true);
    world.stuck = vec!["n1".to_owned()];
    let child = world.settle().entry("n1").maintenance;
    let asked = |world: &World| {
        world.maintenances[&child]
            .annotations()
            .get(REBOOT_ANNOTATION)
            .cloned()
    };
    assert_eq!(asked(&world), None);
    // The node restarts during the drain, which does not count as the requested reboot.
    world.boot("n1");
    world.stuck.clear();
    assert_eq!(world.settle().state(), "n1=Acting");
    let status = world.nodes["n1"].status.clone().unwrap();
    assert_eq!(asked(&world), Some(status.node_info.unwrap().boot_id));
    world.boot("n1");
    // The next reconcile comes only after the action's timeout, as when the reboot has taken the controller down too. The node
    // must still count as rebooted.
    assert_ne!(world.pass(5000).condition(COMPLETE), "");
}

#[test]
fn a_job_runs_once_on_its_node_and_is_deleted() {
    let mut world = World::new(1, &job(false));
    let name = world.settle().entry("n1").job;
    let spec = world.jobs[&name].spec.clone().unwrap();
    assert_eq!(spec.ttl_seconds_after_finished, None);
    assert_eq!(spec.template.spec.unwrap().node_name.unwrap(), "n1");
    assert_eq!(
        world.maintenances[&name].annotations()[JOB_ANNOTATION],
        format!("ops/{name}")
    );
    assert_ne!(world.set_job_pod("succeeded").condition(COMPLETE), "");
    assert_eq!((world.created.len(), world.leftovers()), (2, Vec::new()));
}

#[test]
fn a_job_fails_by_itself_if_its_pod_is_evicted() {
    let ignore = json!({"rules": [{"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget"}]}]});
    for (restart_policy, own_policy, expected) in [
        ("Never", json!(null), "FailJob"),
        ("Never", ignore, "FailJob Ignore"),
        ("OnFailure", json!(null), ""),
    ] {
        let mut world = World::new(1, &job(false));
        let pod = json!({"spec": {"restartPolicy": restart_policy, "containers": []}});
        let template = json!({"spec": {"podFailurePolicy": own_policy, "template": pod}});
        world.template = Some(serde_json::from_value(template).unwrap());
        let name = world.settle().entry("n1").job;
        let policy = world.jobs[&name].spec.clone().unwrap().pod_failure_policy;
        let actions: Vec<_> = policy
            .unwrap_or_default()
            .rules
            .into_iter()
            .map(|rule| rule.action)
            .collect();
        assert_eq!(actions.join(" "), expected);
    }
}

#[test]
fn a_job_whose_pod_was_evicted_is_reported_as_half_done() {
    let mut world = World::new(1, &job(false));
    let name = world.settle().entry("n1").job;
    // As Kubernetes's Job controller words it.
    let message = "Pod shop/a has condition DisruptionTarget matching FailJob rule at index 0";
    let failed =
        json!({"type": "Failed", "status": "True", "reason": "PodFailurePolicy", "message": message});
    world.set_job_status(&name, &json!({"conditions": [failed]}));
    assert_eq!(world.settle().state(), "n1=Failed/JobFailed");
    assert!(world.entry("n1").message.contains("may be half done"));
}

#[test]
fn a_job_that_fails_or_is_deleted_fails_its_node() {
    for is_deleted in [false, true] {
        let mut world = World::new(1, &job(false));
        let name = world.settle().entry("n1").job;
        world.end_job(&name, "Failed");
        if is_deleted {
            world.jobs.clear();
        }
        assert_eq!(world.settle().state(), "n1=Failed/JobFailed");
        assert_eq!((world.created.len(), world.jobs.is_empty()), (2, is_deleted));
        assert_ne!(world.retry("n1").entry("n1").job, name);
        assert_eq!(world.jobs.keys().collect::<Vec<_>>(), [&world.entry("n1").job]);
    }
}

#[test]
fn a_changed_template_stops_the_rollout_also_in_mid_drain() {
    for is_paused in [true, false] {
        let mut world = World::new(1, &job(false));
        world.set_spec(&json!({"paused": is_paused}));
        world.stuck = vec!["n1".to_owned()];
        let first = world.settle().template.replace(typed(json!({})));
        world.set_spec(&json!({"paused": false}));
        world.stuck.clear();
        let blocked = world.settle().blocked();
        assert!(
            blocked.starts_with("JobTemplate") && blocked.contains("has changed"),
            "{blocked}"
        );
        assert_eq!(world.created.len(), usize::from(!is_paused));
        world.template = first;
        assert_eq!(world.settle().jobs.len(), 1);
    }
}

#[test]
fn a_reboot_during_the_drain_is_not_the_external_action() {
    let mut world = World::new(1, &until("Rebooted"));
    world.stuck = vec!["n1".to_owned()];
    world.settle().boot("n1");
    world.settle().stuck.clear();
    world.settle().set_ready("n1", true);
    assert_eq!(world.pass(1).state(), "n1=Acting");
}

#[test]
fn a_daemon_set_pod_that_was_ready_before_the_reboot_does_not_count_at_once() {
    for is_reported in [true, false] {
        let mut world = World::new(1, &until("Rebooted"));
        world.put_pod("logs", "DaemonSet", "n1", true);
        world.pass(5).boot("n1");
        assert_eq!(world.pass(1).state(), "n1=Verifying/DaemonSetNotReady");
        if is_reported {
            world.put_pod("logs", "DaemonSet", "n1", true);
        }
        assert_eq!(world.pass(if is_reported { 0 } else { 31 }).state(), "");
    }
}

#[test]
fn a_pod_that_waits_for_another_node_of_the_rollout_fails_no_node() {
    let mut world = World::new(2, &json!({"maxUnavailable": 2}));
    world.put_pod("web-1", "StatefulSet", "n1", true);
    world.put_pod("web-2", "StatefulSet", "n2", true);
    world.settle().put_pod("web-2", "StatefulSet", "", false);
    world.put_pod("web-1", "StatefulSet", "n1", false);
    assert_eq!(
        world.complete("n1").state(),
        "n1=Verifying/WorkloadNotReady n2=Acting"
    );
    world.put_pod("web-1", "StatefulSet", "n1", true);
    assert_eq!(world.settle().state(), "n2=Acting");
    assert_eq!(world.complete("n2").state(), "n2=Verifying/WorkloadNotReady");
}

#[test]
fn several_pods_that_wait_for_one_other_node_of_the_rollout_fail_no_node() {
    for (is_own_pod_ready, expected) in [
        (true, "n2=Acting"),
        (false, "n1=Verifying/WorkloadNotReady n2=Acting"),
    ] {
        let mut world = World::new(2, &json!({"maxUnavailable": 2}));
        for (pod, node) in [("web-1", "n1"), ("web-2", "n2"), ("web-3", "n2")] {
            world.put_pod(pod, "StatefulSet", node, true);
        }
        world.settle();
        for pod in ["web-1", "web-2", "web-3"] {
            world.put_pod(pod, "StatefulSet", "", false);
        }
        assert_eq!(
            world.complete("n1").state(),
            "n1=Verifying/WorkloadNotReady n2=Acting"
        );
        world.put_pod("web-1", "StatefulSet", "n1", is_own_pod_ready);
        assert_eq!(world.pass(31).state(), expected);
    }
}
