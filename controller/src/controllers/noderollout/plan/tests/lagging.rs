//! Delays the watch of nodes, maintenances or pods, and tests that a rollout does not start, act on, finish or fail a node
//! because of the stale cache.

use drydock_client::noderollout::COMPLETE;
use serde_json::json;

use super::world::{Call, World};
use crate::controllers::noderollout::model::Write;

/// Creates a paused rollout of two nodes, applies `change`, resumes the rollout, and reconciles it once.
fn resumed_after(change: impl FnOnce(&mut World)) -> World {
    let mut world = World::new(2, &json!({"paused": true}));
    change(world.settle());
    world.set_spec(&json!({"paused": false}));
    world.round();
    world
}

#[test]
fn an_unready_node_that_the_cache_lacks_counts_against_the_limit() {
    for name in ["n2", "new"] {
        let mut world = resumed_after(|world| {
            world.cached_nodes = Some(world.nodes.clone());
            world.add_node("new");
            world.set_ready(name, false);
            world.label("n2", "touched", Some(""));
        });
        assert_eq!(world.state(), "", "{name}");
        world.cached_nodes = None;
        assert!(!world.settle().state().contains("n1"), "{name}");
    }
}

#[test]
fn a_cordoned_node_that_the_cache_lacks_counts_against_the_limit() {
    let world = resumed_after(|world| {
        world.cached_nodes = Some(world.nodes.clone());
        world.add_node("new");
        world.cordon("new", true);
    });
    assert_eq!(world.state(), "");
}

#[test]
fn an_unready_node_of_another_pool_delays_no_start() {
    let world = resumed_after(|world| {
        world.cached_nodes = Some(world.nodes.clone());
        world.add_node("new");
        world.label("new", "pool", None);
        world.set_ready("new", false);
    });
    assert_eq!(world.state(), "n1=Draining");
}

#[test]
fn a_maintenance_that_the_cache_lacks_counts_against_the_limit() {
    let mut world = resumed_after(|world| {
        world.cached_maintenances = Some(world.maintenances.clone());
        world.add_maintenance("theirs", "n2");
    });
    assert_eq!(world.state(), "");
    world.cached_maintenances = None;
    assert!(world.settle().blocked().contains("n2 (under maintenance)"));
}

#[test]
fn a_pod_that_the_cache_lacks_is_recorded_before_its_node_starts() {
    let mut world = resumed_after(|world| {
        world
            .hold_pod_watch(true)
            .put_pod("web", "ReplicaSet", "n1", true);
    });
    assert_eq!(world.state(), "");
    assert_eq!(
        world.hold_pod_watch(false).settle().entry("n1").workloads.len(),
        1
    );
}

#[test]
fn a_node_is_not_done_while_the_cache_shows_its_evicted_pod_as_ready() {
    let mut world = World::new(2, &json!({}));
    world.put_pod("web", "ReplicaSet", "n1", true);
    world.replicas = Some(1);
    world.settle().hold_pod_watch(true).delete_pod("web");
    assert!(world.complete("n1").state().starts_with("n1=Verifying"));
    assert_eq!(
        world.hold_pod_watch(false).settle().state(),
        "n1=Verifying/WorkloadNotReady"
    );
}

#[test]
fn a_node_does_not_fail_while_the_cache_lacks_its_recovery() {
    let mut world = World::new(1, &json!({}));
    world.put_pod("logs", "DaemonSet", "n1", true);
    world.settle().put_pod("logs", "DaemonSet", "n1", false);
    world
        .complete("n1")
        .hold_pod_watch(true)
        .put_pod("logs", "DaemonSet", "n1", true);
    assert_eq!(world.pass(901).state(), "n1=Verifying/DaemonSetNotReady");
    assert_ne!(world.hold_pod_watch(false).settle().condition(COMPLETE), "");
}

#[test]
fn a_node_is_not_done_while_the_cache_lacks_that_it_is_down() {
    let mut world = World::new(1, &json!({"minReadySeconds": 5}));
    world.settle().complete("n1");
    world.cached_nodes = Some(world.nodes.clone());
    world.set_ready("n1", false);
    assert!(world.pass(60).pass(60).state().starts_with("n1=Verifying"));
    world.cached_nodes = None;
    assert_eq!(world.settle().state(), "n1=Verifying/NodeNotReady");
}

#[test]
fn no_job_is_created_on_a_node_that_has_returned_unnoticed() {
    let creates_job = |change: fn(&mut World)| {
        let mut world = World::new(
            1,
            &json!({"action": {"job": {"namespace": "ops", "fromCronJob": "patch"}}}),
        );
        while world.round() {}
        let child = world.entry("n1").maintenance;
        while world.maintain(&child) {}
        // The controller crashes after it has written the status, and before it creates the Job.
        let status = world.plan().0.swap_remove(0);
        world.call(status);
        assert_eq!(world.state(), "n1=Acting");
        (world.cached_nodes, world.cached_maintenances) =
            (Some(world.nodes.clone()), Some(world.maintenances.clone()));
        change(&mut world);
        let (calls, _) = world.plan();
        calls
            .iter()
            .any(|call| matches!(call, Call::Write(_, Write::CreateJob(_))))
    };
    assert!(creates_job(|_| {}));
    assert!(!creates_job(|world| world.cordon("n1", false)));
    assert!(!creates_job(|world| {
        let child = world.entry("n1").maintenance;
        world.patch_maintenance(&child, &json!({"spec": {"stage": "Complete"}}));
    }));
}
