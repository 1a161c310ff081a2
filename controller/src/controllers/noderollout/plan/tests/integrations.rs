//! Tests how a rollout deals with autoscalers, deployment tools, rejected Job pods, and the health of the rest of the cluster.

use drydock_client::nodemaintenance::{RELEASED_ANNOTATION, RESTORED_ANNOTATION};
use drydock_client::noderollout::{BLOCKED, COMPLETE};
use drydock_drain::nodes::reboots::BOOT_ANNOTATION;
use drydock_drain::rollout::condition;
use kube::ResourceExt;
use serde_json::{Value, json};

use super::world::World;
use crate::controllers::noderollout::model::Explanation;
use crate::fixtures::typed;

const KARPENTER: &str = "karpenter.sh/do-not-disrupt";
const AUTOSCALER: &str = "cluster-autoscaler.kubernetes.io/scale-down-disabled";

fn job() -> Value {
    json!({"action": {"job": {"namespace": "ops", "fromCronJob": "patch"}}})
}

fn protected(world: &World) -> String {
    world.nodes_where(|node| {
        let is_true = |key: &str| node.annotations().get(key).is_some_and(|value| value == "true");
        is_true(KARPENTER) && is_true(AUTOSCALER)
    })
}

#[test]
fn autoscalers_leave_active_and_failed_nodes_alone_and_get_back_what_they_had() {
    let mut world = World::new(3, &json!({}));
    let before = json!({KARPENTER: "true", AUTOSCALER: "false"});
    world.patch_node("n2", &json!({"metadata": {"annotations": before}}));
    assert_eq!(protected(world.settle()), "n1");
    assert_eq!(world.pass(1801).state(), "n1=Failed/ActionTimeout");
    assert_eq!(protected(&world), "n1");
    assert_eq!(protected(world.retry("n1").complete("n1")), "n2");
    assert_eq!(protected(world.complete("n2")), "n3");
    // Remove the rollout without its cleanup. The autoscalers' annotations still get their former values back, because those are
    // saved in another annotation on the node.
    world.rollouts.clear();
    let annotations = |world: &World, node: &str| json!(world.nodes[node].annotations());
    assert_eq!(protected(world.settle()), "");
    assert_eq!(
        [annotations(&world, "n1"), annotations(&world, "n2")],
        [json!({}), before]
    );
}

#[test]
fn a_node_that_is_to_be_deleted_or_was_released_is_not_protected() {
    let mut world = World::new(1, &json!({"action": {"external": {"until": "Deleted"}}}));
    assert_eq!(protected(world.settle()), "");
    let mut world = World::new(1, &json!({}));
    let uid = world.settle().entry("n1").maintenance_uid;
    world.patch_node(
        "n1",
        &json!({"metadata": {"annotations": {RELEASED_ANNOTATION: uid}}}),
    );
    assert_eq!(protected(world.settle()), "");
}

#[test]
fn a_node_that_an_autoscaler_removes_is_gone_once_its_workloads_are_ready() {
    let mut world = World::new(2, &json!({"action": {"external": {"until": "Rebooted"}}}));
    world.put_pod("web-1", "ReplicaSet", "n1", true);
    world.replicas = Some(1);
    world.settle().nodes.remove("n1");
    // The pod looks ready until the garbage collector notices that its node is gone.
    assert_eq!(world.settle().state(), "n1=Verifying/WorkloadNotReady");
    world.delete_pod("web-1");
    assert_eq!(world.settle().state(), "n1=Verifying/WorkloadNotReady");
    world.put_pod("web-2", "ReplicaSet", "elsewhere", true);
    world.settle().boot("n2");
    assert_eq!(
        world.settle().condition(COMPLETE),
        "Complete: Nodes: 1 done, 0 skipped, 1 gone."
    );
    assert_eq!(world.leftovers(), [""; 0]);
}

#[test]
fn a_job_lacks_the_tracking_labels_of_its_template_and_is_not_pruned() {
    let mut world = World::new(1, &job());
    let labels = json!({"argocd.argoproj.io/instance": "ops", "kapp.k14s.io/app": "1", "team": "a"});
    world.template = Some(typed(
        json!({"metadata": {"labels": labels, "annotations": {"note": "x"}}}),
    ));
    let job = world.settle().jobs.values().next().unwrap();
    let foreign = job.labels().keys().filter(|key| !key.starts_with("noderollout."));
    assert_eq!(
        foreign.collect::<Vec<_>>(),
        ["team", "velero.io/exclude-from-backup"]
    );
    assert_eq!(
        job.annotations()["argocd.argoproj.io/sync-options"],
        "Prune=false"
    );
    assert_eq!(job.annotations()["note"], "x");
}

#[test]
fn the_status_says_why_a_job_has_no_pod() {
    let mut world = World::new(1, &job());
    world.pod_rejection = Some("Error creating: exceeded quota".to_owned());
    let name = world.settle().entry("n1").job;
    assert_eq!(
        world.blocked(),
        format!("JobTemplate: Node n1: Job ops/{name} has no pod. Error creating: exceeded quota")
    );
    assert_eq!(world.blocked_by(), "PodRejected");
    std::sync::Arc::make_mut(world.jobs.get_mut(&name).unwrap()).status = Some(typed(json!({"active": 1})));
    assert_eq!(world.settle().blocked(), "");
    assert_eq!((world.blocked_by().as_str(), world.entry("n1").cause), ("", None));
}

#[test]
fn only_pods_that_were_ready_at_the_start_are_waited_for() {
    let mut world = World::new(2, &json!({}));
    world.put_pod("logs", "DaemonSet", "n1", false);
    world.put_static_pod("n1", false);
    world
        .settle()
        .complete("n1")
        .put_pod("added", "DaemonSet", "n2", false);
    assert_ne!(world.complete("n2").condition(COMPLETE), "");
}

#[test]
fn a_soft_reboot_ends_an_external_action() {
    let mut world = World::new(1, &json!({"action": {"external": {"until": "Rebooted"}}}));
    let kernel = world.settle().entry("n1").boot_id;
    let boot = json!({"bootID": kernel, "userspaceStart": 9, "softReboots": 1}).to_string();
    world.patch_node(
        "n1",
        &json!({"metadata": {"annotations": {BOOT_ANNOTATION: boot}}}),
    );
    world.set_ready("n1", true);
    assert_ne!(world.settle().condition(COMPLETE), "");
}

#[test]
fn a_gate_on_the_cluster_holds_all_starts_before_and_the_slot_after() {
    for when in ["Before", "After"] {
        let gate =
            json!({"name": "quiet", "when": when, "prometheus": {"source": "main", "query": "ALERTS"}});
        let mut world = World::new(3, &json!({"maxUnavailable": 2, "gates": [gate]}));
        world.closed_gate = Some(Explanation::of_gate("quiet", "Closed."));
        if when == "Before" {
            assert_eq!(world.settle().blocked(), "Gate: Closed.");
            assert_eq!(world.blocked_by(), "quiet");
            let reads = world.reads;
            assert_eq!(world.plan().1, Some(world.now + 5));
            assert_eq!(world.reads - reads, 1, "a closed gate costs one read in a round");
        } else {
            assert_eq!(
                world.settle().complete("n1").state(),
                "n1=Verifying/Gate n2=Acting"
            );
            assert_eq!(world.entry("n1").gate, "quiet");
        }
        world.closed_gate = None;
        let expected = if when == "Before" {
            "n1=Acting n2=Acting"
        } else {
            "n2=Acting n3=Acting"
        };
        assert_eq!(world.settle().state(), expected);
    }
}

#[test]
fn the_time_of_blocked_is_that_of_its_reason() {
    let mut world = World::new(
        1,
        &json!({"paused": true, "windows": [{"start": "01:00", "end": "01:10"}]}),
    );
    world.settle().set_spec(&json!({"paused": false}));
    world.pass(50).pass(50);
    let blocked = condition(&world.rollouts["r"], BLOCKED).unwrap();
    assert_eq!(
        (
            blocked.reason.as_str(),
            blocked.last_transition_time.0.as_second()
        ),
        ("Window", 151)
    );
}

#[test]
fn a_restored_rollout_does_not_count_a_node_as_done_and_as_pending() {
    let mut world = World::new(3, &json!({}));
    let backup = world.settle().complete("n1").rollouts.clone();
    world.complete("n2").complete("n3").rollouts = backup;
    world.patch_rollout(
        "r",
        &json!({"metadata": {"annotations": {RESTORED_ANNOTATION: "then"}}}),
    );
    let counts = world.settle().rollouts["r"].status.as_ref().unwrap().counts;
    assert_eq!((counts.total, counts.done, counts.pending), (3, 1, 1));
}
