//! Tests which new nodes replace those that a rollout with a trigger deletes.

use drydock_drain::rollout::RolloutNodeMetadata;
use serde_json::json;

use super::triggers::triggered;
use super::world::World;

/// Two nodes, of which `n1` was triggered and has been deleted.
fn after_deletion(is_autoscaled: bool) -> World {
    let mut world = triggered(2, &json!({"action": {"external": {"until": "Deleted"}}}));
    world.label("n1", "karpenter.sh/nodepool", is_autoscaled.then_some("a"));
    world.label("n1", "broken", Some("true"));
    assert_eq!(world.pass(1).state(), "n1=Acting");
    world.nodes.remove("n1");
    world.pass(1);
    world
}

impl World {
    /// Adds a node of Karpenter with this value of the label that the trigger reads.
    fn join(&mut self, name: &str, broken: &str) -> &mut Self {
        self.now += 10;
        self.add_node(name);
        self.label(name, "broken", Some(broken));
        self.label(name, "karpenter.sh/nodepool", Some("a"));
        self.pass(1)
    }

    fn marked(&self) -> String {
        self.nodes_where(|node| !RolloutNodeMetadata::of(node).finished.is_empty())
    }
}

#[test]
fn a_node_that_is_or_may_be_triggered_replaces_nothing() {
    for broken in ["true", "unknown"] {
        let mut world = after_deletion(false);
        assert_eq!(world.join("old", broken).state(), "n1=Verifying/NoReplacement");
        assert_eq!(world.join("new", "false").marked(), "new");
        world.label("old", "broken", Some("true"));
        assert_eq!(world.pass(1).state(), "old=Acting");
    }
}

#[test]
fn a_triggered_node_of_the_same_name_gets_the_action_itself() {
    let mut world = after_deletion(false);
    assert_eq!(world.join("n1", "unknown").state(), "n1=Verifying/NoReplacement");
    world.label("n1", "broken", Some("true"));
    assert_eq!(
        (world.pass(1).state().as_str(), world.marked().as_str()),
        ("n1=Acting", "")
    );
}

#[test]
fn a_replacement_whose_trigger_turns_true_before_it_is_done_is_none() {
    let mut world = after_deletion(false);
    world.set_spec(&json!({"minReadySeconds": 60}));
    assert_eq!(world.join("late", "false").entry("n1").replacement, "late");
    world.label("late", "broken", Some("true"));
    assert_eq!(world.pass(61).state(), "n1=Verifying/NoReplacement");
    assert_eq!(world.marked(), "");
}

#[test]
fn three_triggered_new_nodes_in_a_row_stop_the_rollout_until_it_is_resumed() {
    let mut world = after_deletion(true);
    let replace = |world: &mut World, name: &str| {
        assert_eq!(world.join(name, "true").state(), format!("{name}=Acting"));
        world.nodes.remove(name);
        world.pass(1);
    };
    replace(&mut world, "a");
    replace(&mut world, "b");
    world.join("good", "false");
    replace(&mut world, "c");
    replace(&mut world, "d");
    assert_eq!(world.join("e", "true").pass(9000).state(), "");
    assert!(
        world.blocked().starts_with("Breaker: ") && world.blocked().contains("c, d"),
        "{}",
        world.blocked()
    );
    world.resume();
    assert_eq!(world.pass(1).state(), "e=Acting");
    world.nodes.remove("e");
    replace(world.pass(1), "f");
}

#[test]
fn nodes_that_break_long_after_they_have_joined_do_not_stop_the_rollout() {
    let mut world = after_deletion(true);
    for name in ["a", "b", "c"] {
        world.join(name, "false");
    }
    world.pass(901);
    for name in ["a", "b", "c"] {
        world.label(name, "broken", Some("true"));
    }
    assert_eq!(world.pass(1).state(), "a=Acting");
}
