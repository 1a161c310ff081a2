//! Tests rollouts with a trigger (`spec.trigger`), and their circuit breaker (`spec.breaker`).

use std::sync::Arc;

use drydock_client::noderollout::{FINISHED_ANNOTATION_PREFIX, TRIGGER_GUARD};
use drydock_drain::rollout::RolloutNodeMetadata;
use serde_json::{Value, json};

use super::starts::run_server;
use super::world::World;
use crate::fixtures::{merge, typed};

/// A cluster with a rollout whose trigger is true for nodes with the label `broken=true`. With a value other than `true` or
/// `false`, the trigger cannot be evaluated.
pub(super) fn triggered(nodes: usize, more: &Value) -> World {
    let expression = "{'true': true, 'false': false}[node.metadata.labels[?'broken'].orValue('false')]";
    let mut spec = json!({"continuous": true, "trigger": {"expression": expression},
        "gates": [{"name": TRIGGER_GUARD, "expression": "false"}]});
    merge(&mut spec, more);
    let mut world = World::new(nodes, &spec);
    world.settle();
    world
}

impl World {
    fn break_nodes(&mut self, names: &str) -> &mut Self {
        for name in names.split(' ') {
            self.label(name, "broken", Some("true"));
        }
        self.pass(1)
    }

    fn repair(&mut self, name: &str) -> &mut Self {
        self.label(name, "broken", None);
        self.complete(name)
    }

    /// `DONE/TOTAL`, and the nodes that are still triggered.
    fn tally(&self) -> String {
        let status = self.rollouts["r"].status.as_ref().unwrap();
        let (counts, names) = (status.counts, &status.still_triggered_nodes);
        assert_eq!(
            usize::try_from(counts.still_triggered.unwrap_or_default()),
            Ok(names.len())
        );
        format!("{}/{} {names:?}", counts.done, counts.total)
    }

    pub(super) fn resume(&mut self) {
        self.set_spec(&json!({"breaker": {"resetTime": self.time()}}));
    }
}

#[test]
fn only_triggered_nodes_are_taken_and_the_whole_pool_counts() {
    let mut world = triggered(3, &json!({}));
    assert_eq!((world.state(), world.blocked()), (String::new(), String::new()));
    world.cordon("n3", true);
    assert_eq!(
        world.break_nodes("n1").blocked(),
        "Limit: maxUnavailable is 1. Unavailable: n3 (cordoned)."
    );
    assert_eq!(
        world.nodes_where(|node| RolloutNodeMetadata::of(node).is_pending),
        "n1"
    );
    world.cordon("n3", false);
    assert_eq!(world.settle().state(), "n1=Acting");
    assert_eq!(world.repair("n1").state(), "");
    world.delete_rollout("r");
    assert_eq!(world.settle().leftovers(), [""; 0]);
}

#[test]
fn a_node_that_has_not_changed_is_not_read_again() {
    let mut world = triggered(300, &json!({}));
    let before = world.reads;
    assert_eq!(world.pass(60).reads, before);
    world.boot("n7");
    assert_eq!(world.pass(60).reads, before + 1);
}

#[test]
fn the_trigger_is_evaluated_again_before_the_drain() {
    // Let the trigger test an annotation, because a label that differs from the cached one stops the start regardless of the
    // trigger.
    let trigger = json!({"expression": "node.metadata.annotations.broken == 'true'", "forSeconds": 10});
    let broken = |value: &str| json!({"metadata": {"annotations": {"broken": value}}});
    for (live, expected) in [("true", "n1=Draining"), ("false", "")] {
        let mut world = triggered(1, &json!({"trigger": trigger}));
        world.patch_node("n1", &broken("true"));
        world.pass(1);
        world.cached_nodes = Some(world.nodes.clone());
        world.patch_node("n1", &broken(live));
        world.now += 20;
        world.round();
        assert_eq!(world.state(), expected, "{live}");
    }
}

#[test]
fn a_trigger_must_stay_true_for_its_seconds() {
    let mut world = triggered(1, &json!({"trigger": {"forSeconds": 30}}));
    assert_eq!(
        world.break_nodes("n1").blocked(),
        "Trigger: Node n1 starts once its trigger has been true for 30 s."
    );
    world.pass(20).label("n1", "broken", None);
    assert_eq!(world.pass(1).blocked(), "");
    assert_eq!(world.break_nodes("n1").pass(30).state(), "");
    assert_eq!(world.plan().1, Some(world.now + 1));
    assert_eq!(world.pass(1).state(), "n1=Acting");
}

#[test]
fn a_node_is_taken_again_only_after_it_was_false_and_after_its_backoff() {
    let mut world = triggered(2, &json!({"topologyKey": "zone"}));
    world.label("n2", "zone", Some("b"));
    assert_eq!(world.break_nodes("n1").complete("n1").pass(400).state(), "");
    world.label("n1", "broken", None);
    assert_eq!(world.pass(1).break_nodes("n1").state(), "n1=Acting");
    let blocked = world.repair("n1").break_nodes("n1").blocked();
    assert!(
        blocked.starts_with("Trigger: Node n1 is triggered again, and is in backoff"),
        "{blocked}"
    );
    assert_eq!(
        world.break_nodes("n2").state(),
        "n2=Acting",
        "a backoff delays no other zone"
    );
    assert_eq!(world.repair("n2").pass(590).state(), "");
    assert_eq!(world.pass(10).state(), "n1=Acting");
}

#[test]
fn a_node_that_its_action_did_not_cure_is_named_and_each_node_counts_once() {
    let mut world = triggered(3, &json!({}));
    assert_eq!(world.break_nodes("n1 n2 n3").tally(), "0/3 []");
    assert_eq!(world.complete("n1").tally(), r#"1/3 ["n1"]"#);
    assert_eq!(world.repair("n2").repair("n3").tally(), r#"3/3 ["n1"]"#);
    assert_eq!(world.break_nodes("n2").tally(), r#"2/3 ["n1"]"#);
    assert_eq!(world.pass(400).state(), "n2=Acting");
    assert_eq!(world.tally(), r#"2/3 ["n1"]"#);
    assert_eq!(world.complete("n2").tally(), r#"3/3 ["n1", "n2"]"#);
    world.label("n1", "broken", None);
    assert_eq!(world.pass(1).pass(86_400).tally(), r#"3/3 ["n2"]"#);
    world.delete_rollout("r");
    assert_eq!(world.settle().leftovers(), [""; 0]);
}

#[test]
fn the_count_of_actions_that_release_0_2_stored_becomes_one_of_nodes() {
    let mut world = triggered(3, &json!({}));
    world.break_nodes("n1 n2").repair("n1").complete("n2");
    let mut node = world.nodes["n1"].as_ref().clone();
    let annotations = node.metadata.annotations.as_mut().unwrap();
    annotations.retain(|key, _| !key.starts_with(FINISHED_ANNOTATION_PREFIX));
    world.nodes.insert("n1".to_owned(), node.into());
    let mut rollout = json!(*world.rollouts["r"]);
    let stored = json!({"counts": {"done": 7, "total": 7, "stillTriggered": null}, "stillTriggeredNodes": null, "outcomes": null, "finishedNodes": null});
    merge(&mut rollout["status"], &stored);
    world.rollouts.insert("r".to_owned(), Arc::new(typed(rollout)));
    assert_eq!(world.pass(1).tally(), r#"2/2 ["n2"]"#);
}

#[test]
fn a_retired_node_is_done_although_its_trigger_stays() {
    let mut world = triggered(2, &json!({"action": {"external": {"until": "Drained"}}}));
    assert_eq!(world.break_nodes("n1").pass(1).tally(), "1/1 []");
}

#[test]
fn a_trigger_that_cannot_be_evaluated_starts_nothing_and_ends_nothing() {
    let mut world = triggered(2, &json!({"action": {"external": {"until": "Recovered"}}}));
    world.label("n1", "broken", Some("maybe"));
    let blocked = world.pass(1).blocked();
    assert!(
        blocked.starts_with("Trigger: On node n1, the trigger cannot be evaluated: "),
        "{blocked}"
    );
    assert_eq!(world.break_nodes("n2").state(), "n2=Acting");
    world.label("n2", "broken", Some("maybe"));
    assert_eq!(world.pass(1).state(), "n2=Acting");
    world.label("n2", "broken", None);
    assert_eq!(world.pass(1).state(), "");
    assert_eq!(world.events, ["NodeStarted", "NodeDrained", "NodeDone"]);
}

#[test]
fn a_failed_node_is_retried_although_its_trigger_is_false() {
    let mut world = triggered(1, &json!({"action": {"external": {"until": "Recovered"}}}));
    assert_eq!(
        world.break_nodes("n1").pass(1801).state(),
        "n1=Failed/ActionTimeout"
    );
    world.label("n1", "broken", None);
    assert_eq!(world.retry("n1").state(), "");
}

#[test]
fn nothing_starts_after_an_older_server_has_dropped_the_trigger() {
    let mut world = triggered(2, &json!({}));
    world.set_spec(&json!({"trigger": null}));
    assert_eq!(
        world.break_nodes("n1").blocked(),
        "Gate: On node n1, gate \"trigger-requires-v0.2\" is false."
    );
}

#[test]
fn too_many_triggered_nodes_trip_the_breaker_until_a_reset() {
    let mut world = triggered(10, &json!({"breaker": {"maxTriggered": "20%"}}));
    assert_eq!(world.break_nodes("n1 n2").state(), "n1=Acting");
    let tripped = "Breaker: The breaker has tripped: 3 nodes are triggered (n1, n2, n3), and maxTriggered allows 2. \
                   Find the cause, then run: kubectl drydock rollout resume r";
    assert_eq!(world.break_nodes("n3").blocked(), tripped);
    assert_eq!(world.repair("n1").state(), "", "a started node finishes");
    for seconds in [-10, 3600] {
        let time = jiff::Timestamp::from_second(world.now + seconds)
            .unwrap()
            .to_string();
        world.set_spec(&json!({"breaker": {"resetTime": time}}));
        assert_eq!(world.pass(1).blocked(), tripped, "a reset {seconds} s from now");
    }
    world.break_nodes("n4").resume();
    assert_eq!(world.pass(1).state(), "n2=Acting");
    // Remove `resetTime`, as a GitOps sync would. The three nodes that were triggered before the reset still do not count against
    // `maxTriggered`.
    world.set_spec(&json!({"breaker": {"resetTime": null}}));
    assert_eq!(world.break_nodes("n5 n6").blocked(), "");
    assert!(world.break_nodes("n7").blocked().starts_with("Breaker: "));
    assert_eq!(
        world
            .events
            .iter()
            .filter(|event| **event == "BreakerTripped")
            .count(),
        2
    );
}

#[test]
fn a_fault_of_all_nodes_at_once_starts_none() {
    let mut world = triggered(3, &json!({"breaker": {"maxTriggered": 1}}));
    assert_eq!(world.break_nodes("n1 n2 n3").events, ["BreakerTripped"]);
}

#[test]
fn too_many_starts_trip_the_breaker() {
    let breaker = json!({"maxStarts": 2, "perSeconds": 100});
    let mut world = triggered(5, &json!({"maxUnavailable": 5, "breaker": breaker}));
    assert_eq!(
        world.break_nodes("n1 n2").pass(100).break_nodes("n3").blocked(),
        ""
    );
    world.repair("n1").repair("n2").pass(300);
    let blocked = world.break_nodes("n1 n4 n5").blocked();
    assert!(
        blocked.contains("node n5 would exceed maxStarts, which is 2 in 100 s"),
        "{blocked}"
    );
    assert_eq!(world.pass(200).state(), "n3=Acting n1=Acting n4=Acting");
    world.resume();
    assert_eq!(world.pass(1).state(), "n3=Acting n1=Acting n4=Acting n5=Acting");
}

#[test]
fn one_node_alone_never_trips_the_breaker() {
    let mut world = triggered(3, &json!({"breaker": {"maxTriggered": "1%", "maxStarts": 1}}));
    for _ in 0..3 {
        assert_eq!(world.break_nodes("n1").state(), "n1=Acting");
        world.repair("n1").pass(700);
    }
}

const DAY: i64 = 24 * 3600;

fn with_daily_window(nodes: usize, mut spec: Value) -> World {
    spec["windows"] = json!([{"start": "01:00", "end": "01:10"}]);
    spec["breaker"] = json!({"maxTriggered": "100%"});
    triggered(nodes, &spec)
}

#[test]
fn three_windows_with_time_for_two_nodes_take_all_six_although_each_asks_again() {
    for (key, server, expected) in [
        (None, None, "n1 n2 n3 n4 n5 n6"),
        (Some("zone"), None, "n2 n4 n6 n1 n3 n5"),
        (None, Some("n1"), "n2 n3 n4 n5 n6 n1"),
    ] {
        let (mut world, mut taken) = (with_daily_window(6, json!({"topologyKey": key})), Vec::new());
        for number in 1..=6 {
            world.label(&format!("n{number}"), "zone", Some(["a", "b"][number % 2]));
        }
        if let Some(node) = server {
            run_server(&mut world, node);
        }
        for day in 1..=3 {
            world.now = day * DAY;
            world.break_nodes("n1 n2 n3 n4 n5 n6").pass(3600);
            for _ in 0..2 {
                let node = world.state().replace("=Acting", "");
                world.pass(360).repair(&node);
                taken.push(node);
            }
        }
        assert_eq!(taken.join(" "), expected);
    }
}

#[test]
fn the_node_of_the_server_goes_alone_before_those_of_a_later_window() {
    let mut world = with_daily_window(4, json!({"maxUnavailable": 2}));
    run_server(&mut world, "n3");
    world.break_nodes("n3 n4").now = DAY;
    assert_eq!(world.break_nodes("n1 n2").pass(3600).state(), "n4=Acting");
    assert_eq!(world.repair("n4").state(), "n3=Acting");
    assert_eq!(world.repair("n3").state(), "n1=Acting n2=Acting");
}

#[test]
fn a_zone_that_cannot_start_holds_the_zones_of_its_window_and_no_later_ones() {
    let gates = json!([
        {"name": TRIGGER_GUARD, "expression": "false"},
        {"name": "go", "when": "Before", "expression": "node.metadata.name != 'n2'"},
    ]);
    let mut world = with_daily_window(3, json!({"topologyKey": "zone", "gates": gates}));
    for (node, zone) in [("n1", "a"), ("n2", "b"), ("n3", "c")] {
        world.label(node, "zone", Some(zone));
    }
    world.now = DAY;
    assert_eq!(world.break_nodes("n2 n3").pass(3600).state(), "");
    assert_eq!(world.blocked_by(), "go");
    world.now = 2 * DAY;
    assert_eq!(world.break_nodes("n1").pass(3600).state(), "n1=Acting");
    assert_eq!(world.repair("n1").blocked_by(), "go");
}
