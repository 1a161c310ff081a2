//! Tests how a rollout treats nodes with a pod that its drains may not evict.

use drydock_client::noderollout::COMPLETE;
use drydock_drain::interceptors::ProtectionLift;
use drydock_drain::pods::busy::DO_NOT_DISRUPT;
use serde_json::{Value, json};

use super::world::{World, is_cordoned};
use crate::controllers::nodemaintenance::lookups::PodInterception;
use crate::fixtures::merge;

impl World {
    /// Adds a pod without a controller, changed by a merge patch.
    fn put_bare_pod(&mut self, name: &str, node: &str, patch: &Value) -> &mut Self {
        let mut pod = json!({"metadata": {"name": name, "uid": name}, "spec": {"nodeName": node}});
        merge(&mut pod, patch);
        self.put_object(&pod);
        self
    }

    /// Runs the rollout for as long as it starts nodes, and returns their names in order.
    fn run_through(&mut self) -> String {
        let mut names = Vec::new();
        while let Some((name, _)) = self.settle().state().split_once('=') {
            names.push(name.to_owned());
            self.complete(name);
        }
        names.join(" ")
    }
}

fn with_data() -> Value {
    let owner = json!({"kind": "Job", "name": "db", "controller": true});
    let mounts = json!([{"name": "data", "mountPath": "/data"}]);
    json!({
        "metadata": {"ownerReferences": [owner]},
        "spec": {"volumes": [{"name": "data", "emptyDir": {}}], "containers": [{"volumeMounts": mounts}]},
    })
}

fn busy() -> Value {
    json!({"metadata": {"annotations": {DO_NOT_DISRUPT: "true"}}, "spec": {"restartPolicy": "Never"}})
}

#[test]
fn a_node_with_a_protected_pod_stays_in_service_and_blocks_the_rollout_only_at_its_end() {
    for (pod, reason, field) in [
        (json!({}), "UnmanagedPod", "unmanagedPods"),
        (with_data(), "EmptyDirPod", "emptyDirPods"),
    ] {
        for is_deleted in [false, true] {
            let mut world = World::new(3, &json!({}));
            assert_eq!(world.put_bare_pod("p", "n1", &pod).settle().blocked(), "");
            assert_eq!(world.run_through(), "n2 n3");
            let blocked = world.pass(7200).blocked();
            assert!(blocked.starts_with(&format!(
                "{reason}: Node n1 does not start because of pod shop/p."
            )));
            assert!(
                blocked.contains(&format!("spec.template.{field} of rollout r ")),
                "{blocked}"
            );
            assert_eq!(
                (world.nodes_where(is_cordoned).as_str(), world.created.len()),
                ("", 2)
            );
            assert_eq!(
                world.plan().1,
                Some(world.now + 5),
                "no event says that the pod is gone"
            );
            if is_deleted {
                world.delete_pod("p");
            } else {
                world.set_spec(&json!({"template": {field: "Evict"}}));
            }
            assert_eq!(world.run_through(), "n1");
            assert_ne!(world.condition(COMPLETE), "");
        }
    }
}

#[test]
fn the_workers_of_its_zone_wait_for_a_protected_control_plane_node_unless_they_only_reboot() {
    for (action, expected) in [(json!({"external": {}}), "n3"), (json!({"reboot": {}}), "n2")] {
        let mut world = World::new(3, &json!({"topologyKey": "zone", "action": action}));
        for (node, zone) in [("n1", "a"), ("n2", "a"), ("n3", "b")] {
            world.label(node, "zone", Some(zone));
            world.add_agent(node);
        }
        world.label("n1", "node-role.kubernetes.io/control-plane", Some(""));
        let state = world.put_bare_pod("p", "n1", &json!({})).settle().state();
        assert!(state.starts_with(expected), "{action}: {state}");
        if expected == "n3" {
            assert_eq!(world.run_through(), "n3");
            let blocked = world.blocked();
            assert!(blocked.starts_with("UnmanagedPod: Node n1"), "{blocked}");
        }
    }
}

#[test]
fn a_retry_that_a_protected_pod_blocks_names_that_pod() {
    let action = json!({"job": {"namespace": "ops", "fromCronJob": "patch"}});
    let mut world = World::new(2, &json!({"action": action}));
    let job = world.settle().entry("n1").job;
    world.end_job(&job, "Failed");
    assert_eq!(world.settle().state(), "n1=Failed/JobFailed");
    let blocked = world
        .put_bare_pod("debug", "n1", &json!({}))
        .retry("n1")
        .blocked();
    assert!(blocked.starts_with("UnmanagedPod: Node n1"), "{blocked}");
}

#[test]
fn a_protected_node_holds_back_no_later_zone() {
    let mut world = World::new(4, &json!({"topologyKey": "zone"}));
    for (node, zone) in [("n1", "a"), ("n2", "a"), ("n3", "b"), ("n4", "c")] {
        world.label(node, "zone", Some(zone));
    }
    world
        .put_bare_pod("p", "n1", &json!({}))
        .put_bare_pod("q", "n3", &json!({}));
    assert_eq!(world.run_through(), "n2 n4");
    assert!(world.blocked().contains("All 2 waiting nodes"));
}

#[test]
fn a_node_whose_protected_pods_are_all_expected_to_finish_is_only_postponed() {
    let interception = |lift, has_wait_hook| PodInterception { lift, has_wait_hook };
    let incomplete = || ProtectionLift::Incomplete("The hook does not block.".to_owned());
    for (pod, interception, has_other, expected) in [
        (busy(), PodInterception::default(), false, "n2 n1"),
        (busy(), PodInterception::default(), true, "n2"),
        (json!({}), interception(incomplete(), true), false, "n2 n1"),
        (json!({}), interception(incomplete(), false), false, "n2"),
        (
            json!({}),
            interception(ProtectionLift::Lifted, true),
            false,
            "n1 n2",
        ),
    ] {
        let mut world = World::new(2, &json!({"template": {"busyPodTimeoutSeconds": 0}}));
        let names_hook = expected == "n2" && !has_other;
        world.interceptors.insert("p".to_owned(), interception);
        world.put_bare_pod("p", "n1", &pod);
        if has_other {
            world.put_bare_pod("q", "n1", &json!({}));
        }
        assert_eq!(world.run_through(), expected, "{pod} {has_other}");
        assert_eq!(world.blocked().contains("The hook does not block."), names_hook);
    }
}

#[test]
fn the_pod_is_the_reason_outside_a_window_too_but_only_if_no_other_node_remains() {
    let window = json!({"windows": [{"start": "22:00", "end": "22:10"}]});
    for (nodes, spec, reason) in [
        (1, &window, "UnmanagedPod"),
        (2, &window, "Window"),
        (1, &json!({"paused": true}), "Paused"),
        (
            2,
            &json!({"gates": [{"name": "g", "when": "Before", "expression": "false"}]}),
            "Gate",
        ),
    ] {
        let blocked = World::new(nodes, spec)
            .put_bare_pod("p", "n1", &json!({}))
            .settle()
            .blocked();
        assert!(blocked.starts_with(reason), "{blocked}");
    }
}

#[test]
fn neither_a_retry_nor_a_lagging_cache_starts_a_protected_node() {
    let mut world = World::new(1, &json!({}));
    world.hold_pod_watch(true).put_bare_pod("p", "n1", &json!({}));
    assert_eq!(world.settle().state(), "");

    let mut world = World::new(1, &json!({}));
    world.stuck.push("n1".to_owned());
    world.settle().put_bare_pod("p", "n1", &json!({})).pass(3601);
    assert_eq!(world.retry("n1").state(), "n1=Failed/DrainTimeout");
    assert!(world.blocked().starts_with("UnmanagedPod"));
}
