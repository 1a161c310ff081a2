//! A Node that is created after a maintenance has started.

use drydock_machinery::rollout::selector_of;

use super::*;

impl World {
    /// Replaces the node `one` with a new machine that runs a pod, and returns the new Node.
    fn reinstall(&self, is_cordoned: bool) -> Value {
        self.delete(NODES, "one");
        self.clock.advance(Duration::from_secs(5));
        self.add_node("one");
        let metadata = json!({"creationTimestamp": self.registry.context.clock.now()});
        self.write(
            NODES,
            "one",
            &json!({"metadata": metadata, "spec": {"unschedulable": is_cordoned}}),
        );
        self.add_pod("web", "one");
        self.get(NODES, "one")
    }
}

#[tokio::test(start_paused = true)]
async fn a_maintenance_by_name_never_changes_the_next_node_of_that_name() {
    for (stage, has_seen_the_first, is_cordoned) in [
        ("Drain", true, false),
        ("Drain", true, true),
        ("Drain", false, false),
        ("Cordon", true, false),
    ] {
        let mut world = World::with_nodes(&["one"]);
        world.drain("m", &json!({"stage": stage, "nodeSelector": selector_of("one")}));
        if has_seen_the_first {
            world.settle().await;
        } else {
            let metadata = json!({"generation": 1, "creationTimestamp": world.registry.context.clock.now()});
            world.write(MAINTENANCES, "m", &json!({"metadata": metadata}));
        }
        let next = world.reinstall(is_cordoned);
        world.settle().await;
        assert_eq!(
            world.get(MAINTENANCES, "m")["status"]["leftOutNodes"],
            json!(["one"])
        );
        assert!(!world.is_drained("m"));
        for stage in ["Drain", "Complete"] {
            world.write(MAINTENANCES, "m", &json!({"spec": {"stage": stage}}));
            world.settle().await;
            assert_eq!(world.get(NODES, "one"), next);
            assert!(world.requested().is_empty());
        }
        assert_eq!(world.get(MAINTENANCES, "m")["metadata"]["finalizers"], json!([]));
    }
}

#[tokio::test(start_paused = true)]
async fn the_other_named_nodes_are_drained() {
    let mut world = World::with_nodes(&["one", "two"]);
    let terms = [selector_of("one"), selector_of("two")].map(|one| one.node_selector_terms);
    world.drain(
        "m",
        &json!({"nodeSelector": {"nodeSelectorTerms": terms.concat()}}),
    );
    world.settle().await;
    world.reinstall(false);
    world.settle().await;
    assert!(world.is_drained("m") && world.requested().is_empty());
    assert!(
        world.condition("m")["message"]
            .as_str()
            .unwrap()
            .ends_with(": one.")
    );
}

#[tokio::test(start_paused = true)]
async fn a_maintenance_of_a_pool_takes_a_new_node() {
    let mut world = World::with_nodes(&["one"]);
    world.drain("m", &json!({}));
    world.settle().await;
    world.reinstall(false);
    world.settle().await;
    assert_eq!(world.requested(), ["web"]);
}
