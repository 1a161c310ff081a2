//! Tests that a rollout leaves the control plane and Drydock's store (its own etcd) a majority of their members.

use drydock_client::nodeagent::{DUTIES_ANNOTATION, POD_ANNOTATION, STATIC_PODS_ANNOTATION};
use drydock_client::noderollout::{COMPLETE, REBOOT_ANNOTATION};
use drydock_drain::nodes::reboots::BLOCKED_ANNOTATION;
use kube::ResourceExt;
use serde_json::{Value, json};

use super::world::World;

const NODES: [&str; 3] = ["n1", "n2", "n3"];

/// Three control-plane nodes with a static pod each.
fn control_plane(role: &str, spec: &Value) -> World {
    let mut world = World::new(3, spec);
    for node in NODES {
        world.label(node, &format!("node-role.kubernetes.io/{role}"), Some("true"));
        world.put_static_pod(node, true);
    }
    world
}

/// Nodes with a member of the store each.
fn store(members: usize, spec: &Value) -> World {
    let mut world = World::new(members, spec);
    for number in 1..=members {
        world.put_store_member(&format!("n{number}"), true);
    }
    world
}

fn run_agent(world: &mut World, node: &str) {
    let pod = format!("agent-{node}");
    let annotations = json!({DUTIES_ANNOTATION: "Reboot", POD_ANNOTATION: format!("shop/{pod}")});
    world.patch_node(node, &json!({"metadata": {"annotations": annotations}}));
    world.put_pod(&pod, "DaemonSet", node, true);
}

fn inhibit(world: &mut World, node: &str, is_inhibited: bool) {
    let cause = is_inhibited.then_some("shutdown inhibitor \"APT\"");
    world.patch_node(
        node,
        &json!({"metadata": {"annotations": {BLOCKED_ANNOTATION: cause}}}),
    );
}

fn is_reboot_requested(world: &World, node: &str) -> bool {
    let child = &world.maintenances[&world.entry(node).maintenance];
    child.annotations().contains_key(REBOOT_ANNOTATION)
}

#[test]
fn nodes_of_every_control_plane_role_go_one_at_a_time() {
    for role in ["control-plane", "master", "controlplane", "etcd"] {
        let mut world = control_plane(role, &json!({"maxUnavailable": 3}));
        assert_eq!(world.settle().state(), "n1=Acting", "{role}");
    }
}

#[test]
fn a_patch_that_breaks_a_static_pod_stops_at_the_first_node_also_after_a_retry_or_a_skip() {
    for is_removed in [false, true] {
        let mut world = control_plane("control-plane", &json!({}));
        world.settle().put_static_pod("n1", false);
        if is_removed {
            world.delete_pod("etcd-n1");
        }
        assert_eq!(
            world.complete("n1").pass(60).state(),
            "n1=Verifying/StaticPodNotReady"
        );
        assert!(
            world
                .entry("n1")
                .message
                .starts_with("Static pod kube-system/etcd-n1 is ")
        );
        assert_eq!(world.pass(900).state(), "n1=Failed/ReturnTimeout");
        assert_eq!(
            world.retry("n1").complete("n1").state(),
            "n1=Verifying/StaticPodNotReady"
        );
        world.pass(901).put_static_pod("n1", false);
        world.set_spec(&json!({"skippedNodes": ["n1"]}));
        assert_eq!(
            world.settle().blocked(),
            "ControlPlane: Static pod kube-system/etcd-n1 of control-plane node n1 is not ready."
        );
        world.put_static_pod("n1", true);
        assert_eq!(world.settle().state(), "n2=Acting");
    }
}

#[test]
fn the_control_plane_node_with_the_broken_pod_goes_first_even_if_the_cache_lacks_that() {
    let mut world = control_plane("etcd", &json!({"paused": true}));
    world.settle().hold_pod_watch(true).put_static_pod("n2", false);
    world.set_spec(&json!({"paused": false}));
    assert_eq!(world.settle().state(), "");
    assert_eq!(world.hold_pod_watch(false).settle().state(), "n2=Acting");
}

#[test]
fn a_deleted_control_plane_node_holds_back_the_others_until_one_of_its_kind_replaces_it() {
    for until in ["Deleted", "Rebooted"] {
        let mut world = control_plane(
            "etcd",
            &json!({"maxUnavailable": 3, "action": {"external": {"until": until}}}),
        );
        world.settle().nodes.remove("n1");
        world.delete_pod("etcd-n1");
        world.add_node("new");
        assert_eq!(world.pass(60).state(), "n1=Verifying/NoReplacement");
        world.label("new", "node-role.kubernetes.io/etcd", Some("true"));
        assert_eq!(world.pass(60).state(), "n1=Verifying/StaticPodNotReady");
        world.put_static_pod("new", true);
        assert_eq!(world.settle().state(), "n2=Acting");
    }
}

#[test]
fn a_single_control_plane_node_and_a_small_store_are_not_held_back() {
    let mut world = store(2, &json!({}));
    world.label("n1", "node-role.kubernetes.io/control-plane", Some(""));
    world.put_static_pod("n1", false);
    assert_ne!(
        world.settle().complete("n1").complete("n2").condition(COMPLETE),
        ""
    );
}

#[test]
fn the_only_member_of_the_store_that_has_a_pod_holds_back_its_node() {
    let mut world = store(1, &json!({}));
    world.replicas = Some(3);
    assert!(
        world
            .settle()
            .blocked()
            .ends_with("Unavailable: 2 without a pod.")
    );
    world.replicas = Some(1);
    assert_eq!(world.settle().state(), "n1=Acting");
}

#[test]
fn no_node_starts_while_the_store_needs_its_member_even_if_the_node_that_is_down_is_skipped() {
    let mut world = store(3, &json!({"skippedNodes": ["n3"]}));
    world.set_ready("n3", false);
    assert_eq!(
        world.settle().blocked(),
        "OwnStore: Without node n1, Drydock's store would lose its quorum: 1 of 3 members would be left. \
         Unavailable: store-n3 (node n3 is not ready)."
    );
    assert_eq!(world.blocked_by(), "StoreQuorum");
    world.set_ready("n3", true);
    world.replicas = Some(3);
    world.delete_pod("store-n3");
    assert!(
        world
            .settle()
            .blocked()
            .ends_with("Unavailable: 1 without a pod.")
    );
    world.put_store_member("n3", true);
    assert_eq!(world.settle().state(), "n1=Acting");
}

#[test]
fn as_many_members_go_at_a_time_as_the_store_can_spare() {
    for (members, expected) in [(3, "n1=Acting"), (4, "n1=Acting"), (5, "n1=Acting n2=Acting")] {
        assert_eq!(
            store(members, &json!({"maxUnavailable": 5})).settle().state(),
            expected
        );
    }
}

#[test]
fn the_action_waits_for_a_member_that_went_down_during_the_drain() {
    let spec = json!({"action": {"job": {"namespace": "ops", "fromCronJob": "patch"}}});
    let put: [fn(&mut World, &str, bool); 2] = [World::put_static_pod, World::put_store_member];
    let worlds = [
        (control_plane("etcd", &spec), "ControlPlane"),
        (store(3, &spec), "OwnStore"),
    ];
    for ((mut world, reason), put) in worlds.into_iter().zip(put) {
        world.stuck = vec!["n1".to_owned()];
        put(world.settle().hold_pod_watch(true), "n3", false);
        world.stuck.clear();
        assert_eq!(world.settle().state(), format!("n1=Draining/{reason}"));
        assert!(world.blocked().starts_with(reason) && world.jobs.is_empty());
        put(&mut world, "n3", true);
        assert_eq!(world.settle().jobs.len(), 1);
    }
}

#[test]
fn an_inhibitor_is_named_before_the_drain_and_after_it() {
    let mut world = World::new(1, &json!({"action": {"reboot": {}}}));
    run_agent(&mut world, "n1");
    inhibit(&mut world, "n1", true);
    assert_eq!(
        world.settle().blocked(),
        "RebootBlocked: The reboot of node n1 is blocked: shutdown inhibitor \"APT\"."
    );
    inhibit(&mut world, "n1", false);
    inhibit(world.settle(), "n1", true);
    assert_eq!(
        world.settle().blocked(),
        "RebootBlocked: Node n1: The reboot is blocked: shutdown inhibitor \"APT\"."
    );
    assert!(is_reboot_requested(&world, "n1"));
    assert_eq!(world.pass(1801).state(), "n1=Failed/ActionTimeout");
    assert!(world.entry("n1").message.contains("APT") && !is_reboot_requested(&world, "n1"));
}

#[test]
fn a_reboot_that_waits_for_an_inhibitor_is_withdrawn_while_another_member_is_down() {
    let mut world = store(3, &json!({"action": {"reboot": {}}}));
    run_agent(&mut world, "n1");
    inhibit(world.settle(), "n1", true);
    world.settle().set_ready("n3", false);
    assert!(!is_reboot_requested(world.settle(), "n1"));
    inhibit(&mut world, "n1", false);
    assert_eq!(world.settle().state(), "n1=Acting/OwnStore");
    assert_eq!(world.blocked_by(), "StoreQuorum");
    assert!(!is_reboot_requested(&world, "n1"));
    world.set_ready("n3", true);
    assert!(is_reboot_requested(world.settle(), "n1"));
    assert_eq!(world.blocked(), "");
}

#[test]
fn a_reboot_is_also_withdrawn_while_the_agent_names_no_inhibitor() {
    let mut world = store(3, &json!({"action": {"reboot": {}}}));
    run_agent(&mut world, "n1");
    assert!(is_reboot_requested(world.settle(), "n1"));
    world.set_ready("n3", false);
    assert!(!is_reboot_requested(world.settle(), "n1"));
}

#[test]
fn a_skipped_control_plane_node_that_has_lost_its_etcd_holds_back_the_others() {
    let mut world = control_plane("control-plane", &json!({"skippedNodes": ["n1"]}));
    world.delete_pod("etcd-n1");
    assert_eq!(
        world.settle().blocked(),
        "ControlPlane: The skipped control-plane node n1 has no static pod kube-system/etcd."
    );
    world.put_static_pod("n1", true);
    assert_eq!(world.settle().state(), "n2=Acting");
}

#[test]
fn a_node_that_another_program_may_be_working_on_stays_cordoned_after_the_drain_timeout() {
    let mut world = control_plane("etcd", &json!({}));
    world.stuck = vec!["n1".to_owned()];
    world.settle().put_static_pod("n3", false);
    world.stuck.clear();
    assert_eq!(world.settle().state(), "n1=Draining/ControlPlane");
    assert_eq!(world.pass(3601).state(), "n1=Failed/ActionTimeout");
    assert_eq!(world.nodes_where(super::world::is_cordoned), "n1");
}

#[test]
fn a_drain_that_would_stop_etcd_ends_when_another_member_fails() {
    let mut world = control_plane("etcd", &json!({}));
    run_agent(&mut world, "n1");
    let annotations = json!({STATIC_PODS_ANNOTATION: "kube-system/etcd-n1"});
    world.patch_node("n1", &json!({"metadata": {"annotations": annotations}}));
    world.stuck = vec!["n1".to_owned()];
    assert!(world.settle().state().starts_with("n1=Draining"));
    world.put_static_pod("n3", false);
    assert_eq!(world.settle().state(), "n1=Failed/MaintenanceEnded");
    assert_eq!(world.nodes_where(super::world::is_cordoned), "");
}

/// Makes the pod terminating, but leaves it ready.
fn terminate(world: &mut World, name: &str) {
    let pod = &world.pods[name];
    let mut object = json!({
        "metadata": pod.metadata, "spec": {"nodeName": pod.spec.node_name},
        "status": {"conditions": [{"type": "Ready", "status": "True"}]},
    });
    object["metadata"]["deletionTimestamp"] = json!(world.time());
    world.put_object(&object);
}

#[test]
fn a_terminating_member_does_not_count_for_the_majority() {
    let mut world = store(3, &json!({"skippedNodes": ["n3"]}));
    terminate(&mut world, "store-n3");
    assert_eq!(world.settle().blocked_by(), "StoreQuorum");
}

#[test]
fn a_terminating_replica_keeps_the_next_node_from_starting() {
    let mut world = World::new(2, &json!({}));
    world.put_pod("web-0", "StatefulSet", "n1", true);
    world.put_pod("web-1", "StatefulSet", "n2", true);
    world.replicas = Some(2);
    terminate(world.settle(), "web-1");
    assert_eq!(world.complete("n1").state(), "n1=Verifying/WorkloadNotReady");
}

#[test]
fn a_node_that_is_returned_while_it_waits_for_the_quorum_fails_and_never_enters_acting() {
    for until in ["Completed", "Rebooted", "Deleted"] {
        for has_quorum_again in [false, true] {
            let mut world = control_plane("etcd", &json!({"action": {"external": {"until": until}}}));
            world.stuck = vec!["n1".to_owned()];
            world.settle().put_static_pod("n3", false);
            world.stuck.clear();
            assert_eq!(world.settle().state(), "n1=Draining/ControlPlane");
            world.put_static_pod("n3", has_quorum_again);
            assert_eq!(
                world.complete("n1").state(),
                "n1=Failed/MaintenanceEnded",
                "{until}"
            );
            assert!(!world.events.contains(&"NodeDrained"));
        }
    }
}

#[test]
fn a_reboot_during_the_wait_for_the_quorum_is_not_the_external_action() {
    let mut world = control_plane("etcd", &json!({"action": {"external": {"until": "Rebooted"}}}));
    world.stuck = vec!["n1".to_owned()];
    world.settle().put_static_pod("n3", false);
    world.stuck.clear();
    world.settle().boot("n1");
    world.put_static_pod("n3", true);
    assert_eq!(world.settle().pass(60).state(), "n1=Acting");
}

#[test]
fn the_quorum_is_checked_until_a_container_starts_also_after_a_timeout_or_without_the_rollout() {
    let job = json!({"namespace": "ops", "fromCronJob": "patch", "expectReboot": true});
    let waits: [fn(&mut World); 3] = [|_| {}, |world| world.now += 1801, |world| world.rollouts.clear()];
    for (index, wait) in waits.into_iter().enumerate() {
        for (state, is_withdrawn) in [("pulling", true), ("running", false)] {
            let mut world = control_plane("etcd", &json!({"action": {"job": job}}));
            wait(world.settle().set_job_pod(state));
            assert_eq!(world.settle().jobs.len(), 1);
            if is_withdrawn {
                assert!(world.plan().1.is_some_and(|next| next <= world.now + 2));
            }
            world.put_static_pod("n3", false);
            assert_eq!(world.pass(1).jobs.is_empty(), is_withdrawn, "{index} {state}");
        }
    }
}

#[test]
fn a_job_that_was_withdrawn_for_the_quorum_runs_when_the_member_is_back() {
    let mut world = store(
        3,
        &json!({"action": {"job": {"namespace": "ops", "fromCronJob": "patch"}}}),
    );
    world.settle().set_job_pod("pulling").set_ready("n3", false);
    assert_eq!(world.pass(1).collect_job_pod().state(), "n1=Acting/OwnStore");
    assert!(world.jobs.is_empty());
    world.set_ready("n3", true);
    assert_eq!(world.pass(1).jobs.len(), 1);
}

#[test]
fn the_quorum_is_checked_until_a_plugin_claims_the_node() {
    for (claim, expected) in [(None, "n1=Acting/ControlPlane"), (Some("started"), "n1=Acting")] {
        let mut world = control_plane("etcd", &json!({}));
        world.use_exec().report_exec(claim).put_static_pod("n3", false);
        assert_eq!(world.pass(1).state(), expected);
    }
}
