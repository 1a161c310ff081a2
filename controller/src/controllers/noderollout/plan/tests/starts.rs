//! Tests which nodes a rollout starts, and when.

use drydock_client::nodemaintenance::RESTORED_ANNOTATION;
use drydock_client::noderollout::{COMPLETE, MAX_LISTED_NODES};
use drydock_drain::rollout::{RolloutNodeMetadata, entries};
use serde_json::json;

use super::world::{Call, World, is_cordoned};
use crate::controllers::noderollout::model::Write;
use crate::fixtures::typed;

const CONTROL_PLANE: &str = "node-role.kubernetes.io/control-plane";

fn tainted(world: &World) -> String {
    world.nodes_where(|node| RolloutNodeMetadata::of(node).is_pending)
}

/// Puts drydock-apiserver on the node, with its data in a `hostPath` volume.
pub(super) fn run_server(world: &mut World, node: &str) {
    let owner = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "server", "uid": "s"});
    world.own.pods = vec![typed(json!({
        "metadata": {"name": "server", "labels": {"app.kubernetes.io/name": "drydock-apiserver"}, "ownerReferences": [owner]},
        "spec": {"nodeName": node, "containers": [], "volumes": [{"name": "data", "hostPath": {"path": "/data"}}]},
    }))];
}

#[test]
fn nodes_go_one_by_one_and_nothing_is_left() {
    let mut world = World::new(3, &json!({}));
    assert_eq!(world.settle().state(), "n1=Acting");
    assert_eq!(
        (tainted(&world), world.nodes_where(is_cordoned)),
        ("n1 n2 n3".into(), "n1".into())
    );
    assert_eq!(world.blocked(), "");
    world.add_node("young");
    assert_eq!(world.complete("n1").state(), "n2=Acting");
    assert_eq!(tainted(&world), "n2 n3");
    world.nodes.remove("n3");
    assert_eq!(
        world.complete("n2").condition(COMPLETE),
        "Complete: Nodes: 2 done, 0 skipped, 1 gone."
    );
    assert_eq!(world.leftovers(), [""; 0]);
    let node = ["NodeStarted", "NodeDrained", "NodeDone"];
    assert_eq!(world.events, [&node[..], &node, &["RolloutComplete"]].concat());
    assert_eq!(world.plan().1, None, "a complete rollout costs no round");
}

#[test]
fn the_slot_is_stored_before_the_child_is_created() {
    let mut world = World::new(1, &json!({}));
    assert!(matches!(
        world.plan().0[..],
        [Call::Write(_, Write::Finalizers(_))]
    ));
    world.round();
    let (calls, _) = world.plan();
    assert!(matches!(
        calls[..2],
        [Call::Status(..), Call::Write(_, Write::CreateMaintenance(_))]
    ));
}

#[test]
fn unavailable_nodes_use_up_the_limit_and_may_start_themselves() {
    let mut world = World::new(4, &json!({"maxUnavailable": "50%"}));
    world.cordon("n3", true);
    world.add_maintenance("theirs", "n4");
    assert_eq!(world.settle().state(), "n3=Acting");
    assert_eq!(
        world.complete("n3").blocked(),
        "Limit: maxUnavailable is 2. Unavailable: n3 (cordoned), n4 (under maintenance)."
    );
    world.cordon("n3", false);
    assert_eq!(world.settle().state(), "n1=Acting");
    world.complete("n1").complete("n2");
    assert_eq!(
        world.blocked(),
        "OtherMaintenance: Node n4 is under maintenance theirs."
    );
    world.set_spec(&json!({"skippedNodes": ["n4"]}));
    assert_eq!(
        world.settle().condition(COMPLETE),
        "Complete: Nodes: 3 done, 1 skipped, 0 gone."
    );
}

#[test]
fn cordoned_nodes_are_not_all_drained_at_once() {
    let mut world = World::new(3, &json!({}));
    for node in ["n1", "n2", "n3"] {
        world.cordon(node, true);
    }
    assert_eq!(world.settle().state(), "n1=Acting");
}

#[test]
fn overlapping_rollouts_keep_the_strictest_limit_and_never_share_a_node() {
    let mut world = World::new(3, &json!({"maxUnavailable": 3}));
    world.add_rollout("s", &json!({"maxUnavailable": 2}));
    world.settle();
    assert_eq!(
        (world.state(), world.state_of("s")),
        ("n1=Acting n2=Acting".into(), String::new())
    );
    world.complete("n1").complete("n2");
    assert_eq!(
        (world.state(), world.state_of("s")),
        ("n3=Acting".into(), "n1=Acting".into())
    );
}

#[test]
fn a_rollout_that_cannot_start_takes_no_slot_from_another() {
    let mut world = World::new(
        1,
        &json!({"action": {"job": {"namespace": "ops", "fromCronJob": "patch"}}}),
    );
    world.template = None;
    world.add_rollout("s", &json!({}));
    assert_eq!(world.settle().state_of("s"), "n1=Acting");
}

#[test]
fn a_stale_cache_starts_no_node() {
    let stale = |change: fn(&mut World)| {
        let mut world = World::new(2, &json!({"paused": true}));
        world.cordon("n1", true);
        world.settle().cached_nodes = Some(world.nodes.clone());
        change(&mut world);
        world.set_spec(&json!({"paused": false}));
        world.round();
        world.state()
    };
    assert_eq!(stale(|_| {}), "n1=Draining");
    assert_eq!(stale(|world| world.cordon("n1", false)), "");
    assert_eq!(stale(|world| world.add_node("n1")), "");
    assert_eq!(stale(|world| world.label("n1", "pool", None)), "");
    assert_eq!(stale(|world| world.watch_failure = Some("403".to_owned())), "");
}

#[test]
fn a_cordon_that_the_cache_lacks_counts() {
    let mut world = World::new(2, &json!({"paused": true}));
    world.settle().cached_nodes = Some(world.nodes.clone());
    world.cordon("n2", true);
    world.set_spec(&json!({"paused": false}));
    world.round();
    assert_eq!(world.state(), "n2=Draining");
}

#[test]
fn a_zone_is_finished_before_the_next() {
    let mut world = World::new(3, &json!({"maxUnavailable": 3, "topologyKey": "zone"}));
    for (node, zone) in [("n1", "a"), ("n2", "b"), ("n3", "a")] {
        world.label(node, "zone", Some(zone));
    }
    assert_eq!(world.settle().state(), "n1=Acting n3=Acting");
    assert_eq!(world.complete("n1").state(), "n3=Acting");
    assert_eq!(world.complete("n3").state(), "n2=Acting");
}

#[test]
fn one_control_plane_node_goes_at_a_time_also_counting_those_outside_the_pool() {
    let mut world = World::new(4, &json!({"maxUnavailable": 4}));
    for node in ["n2", "n3", "n4"] {
        world.label(node, CONTROL_PLANE, Some(""));
    }
    world.label("n4", "pool", None);
    assert_eq!(world.settle().state(), "n2=Acting n1=Acting");
    world.set_ready("n4", false);
    assert_eq!(
        world.complete("n1").complete("n2").blocked(),
        "Limit: Only one control-plane node may be unavailable at a time. Unavailable: n4 (not ready)."
    );
}

#[test]
fn the_node_of_the_server_goes_last_and_alone() {
    let mut world = World::new(3, &json!({"maxUnavailable": 3}));
    run_server(&mut world, "n1");
    assert_eq!(world.settle().state(), "n2=Acting n3=Acting");
    assert_eq!(world.complete("n2").state(), "n3=Acting");
    assert_eq!(world.complete("n3").state(), "n1=Acting");
}

#[test]
fn the_node_of_a_pinned_store_is_neither_deleted_nor_retired() {
    for until in ["Deleted", "Drained"] {
        let mut world = World::new(1, &json!({"action": {"external": {"until": until}}}));
        run_server(&mut world, "n1");
        let blocked = world.settle().blocked();
        assert!(
            blocked.starts_with("OwnStore: The rollout does not drain node n1: Drydock's pod server"),
            "{blocked}"
        );
        assert_eq!(world.blocked_by(), "OnlyStoreCopy");
        assert_eq!(world.created, [""; 0]);
    }
}

#[test]
fn windows_and_pause_govern_starts_only() {
    let mut world = World::new(2, &json!({"windows": [{"start": "01:00", "end": "01:10"}]}));
    assert_eq!(
        world.settle().blocked(),
        "Window: The next window opens at 1970-01-01T01:00:00Z."
    );
    let next_window = |world: &World| world.rollouts["r"].status.clone().unwrap().next_window;
    assert_eq!(next_window(&world).unwrap().0.as_second(), 3600);
    world.now = 3590;
    assert_eq!(world.plan().1, Some(3600));
    assert_eq!(world.pass(10).state(), "n1=Acting");
    assert_eq!(next_window(&world), None);
    assert!(world.pass(600).complete("n1").blocked().starts_with("Window"));
    world.set_spec(&json!({"windows": null, "paused": true}));
    assert_eq!(world.settle().blocked(), "Paused: The rollout is paused.");
    assert_eq!(world.state(), "");
}

#[test]
fn gates_pass_a_node_over_before_and_keep_its_slot_after() {
    let gate = |name, when| json!({"name": name, "when": when, "expression": format!("'{name}' in node.metadata.labels")});
    let mut world = World::new(
        2,
        &json!({"gates": [gate("go", "Before"), gate("well", "After")]}),
    );
    assert_eq!(
        world.settle().blocked(),
        "Gate: On node n1, gate \"go\" is false."
    );
    assert_eq!(world.blocked_by(), "go");
    world.label("n2", "go", Some(""));
    assert_eq!(world.settle().state(), "n2=Acting");
    world.label("n1", "go", Some(""));
    assert_eq!(world.complete("n2").state(), "n2=Verifying/Gate");
    assert_eq!([world.blocked_by(), world.entry("n2").gate], ["", "well"]);
    world.label("n2", "well", Some(""));
    assert_eq!(world.settle().state(), "n1=Acting");
}

#[test]
fn a_continuous_rollout_takes_a_node_each_time_it_comes_to_match() {
    let mut world = World::new(0, &json!({"continuous": true}));
    assert_eq!(world.settle().blocked(), "");
    world.add_node("young");
    assert_eq!(world.settle().state(), "young=Acting");
    assert_eq!(world.complete("young").state(), "");
    world.label("young", "pool", None);
    world.settle().label("young", "pool", Some("old"));
    assert_eq!(world.settle().state(), "young=Acting");
    assert_eq!(world.complete("young").condition(COMPLETE), "");
    world.label("young", "pool", None);
    let counts = world.settle().rollouts["r"].status.as_ref().unwrap().counts;
    assert_eq!((counts.done, counts.total), (1, 1));
}

#[test]
fn a_selector_without_nodes_is_reported() {
    let mut world = World::new(0, &json!({}));
    assert!(world.settle().blocked().starts_with("NoNodeSelected"));
    assert_eq!(world.condition(COMPLETE), "");
}

#[test]
fn a_restored_rollout_waits_for_confirmation_and_repeats_no_finished_node() {
    let mut world = World::new(3, &json!({}));
    let backup = world.settle().rollouts.clone();
    world.complete("n1").set_spec(&json!({"paused": true}));
    world.complete("n2").rollouts = backup;
    world.patch_rollout(
        "r",
        &json!({"metadata": {"annotations": {RESTORED_ANNOTATION: "then"}}}),
    );
    assert!(world.pass(9999).blocked().starts_with("Restored"));
    assert_eq!(world.created.len(), 2);
    world.patch_rollout("r", &json!({"metadata": {"annotations": null}}));
    assert_eq!(world.settle().state(), "n3=Acting");
    assert_eq!(
        world.complete("n3").condition(COMPLETE),
        "Complete: Nodes: 3 done, 0 skipped, 0 gone."
    );
    assert_eq!(world.created.len(), 3);
}

#[test]
fn the_marks_of_a_rollout_that_vanished_are_removed() {
    let mut world = World::new(3, &json!({}));
    world.settle().set_spec(&json!({"paused": true}));
    world.complete("n1").rollouts.clear();
    assert_eq!(world.leftovers(), ["n1", "n2", "n3"]);
    assert_eq!(world.settle().leftovers(), [""; 0]);
}

#[test]
fn calls_for_each_node_do_not_grow_with_the_pool() {
    let calls = |nodes: usize| {
        let mut world = World::new(nodes, &json!({"action": {"external": {"until": "Drained"}}}));
        assert_ne!(world.settle().condition(COMPLETE), "");
        (world.writes + world.reads) / nodes
    };
    assert!(calls(40) <= calls(4));
}

#[test]
fn the_status_stays_small() {
    let mut world = World::new(MAX_LISTED_NODES + 1, &json!({"maxUnavailable": "100%"}));
    world.round();
    let (calls, _) = world.plan();
    let Call::Status(rollout, _) = &calls[0] else {
        panic!("the status comes first");
    };
    assert_eq!(entries(rollout).len(), MAX_LISTED_NODES);
}

#[test]
fn a_read_that_fails_is_reported() {
    let mut world = World::new(1, &json!({}));
    world.is_unreadable = true;
    assert_eq!(world.settle().blocked(), "ReadFailed: Forbidden.");
    world.is_unreadable = false;
    assert_eq!(world.settle().blocked(), "");
}

#[test]
fn a_continuous_rollout_takes_a_node_that_matches_again_before_it_is_done() {
    let mut world = World::new(1, &json!({"continuous": true}));
    world.settle().label("n1", "pool", None);
    world.settle().label("n1", "pool", Some("old"));
    assert_eq!(world.complete("n1").state(), "n1=Acting");
    assert_eq!(world.complete("n1").state(), "");
    assert_eq!(world.created.len(), 2);
}
