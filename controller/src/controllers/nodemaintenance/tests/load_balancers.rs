//! The exclusion of drained nodes from external load balancers.

use drydock_client::nodemaintenance::{EXCLUDE_FROM_LOAD_BALANCERS_LABEL as LABEL, EXCLUDED_LABEL};
use drydock_drain::maintenance::node_release::{Mark, release};
use drydock_machinery::rollout::selector_of;

use super::*;

impl World {
    /// Adds a maintenance that drains the node, and excludes it from load balancers with this delay. The maintenance has the
    /// node's name.
    fn drain_with_delay(&self, node: &str, seconds: i32) {
        let option = json!({"exclude": true, "delaySeconds": seconds});
        self.drain(
            node,
            &json!({"nodeSelector": selector_of(node), "loadBalancers": option}),
        );
    }

    fn label(&self, node: &str) -> Option<String> {
        let node = self.get(NODES, node);
        node["metadata"]["labels"][LABEL].as_str().map(str::to_owned)
    }

    fn labeled<const N: usize>(&self, nodes: [&str; N]) -> [bool; N] {
        nodes.map(|node| self.label(node).as_deref() == Some("true"))
    }

    fn set_ready(&self, node: &str, status: &str) {
        self.write(
            NODES,
            node,
            &json!({"status": {"conditions": [{"type": "Ready", "status": status}]}}),
        );
    }
}

#[tokio::test(start_paused = true)]
async fn the_label_follows_the_last_pod_and_drained_follows_the_delay() {
    let mut world = World::with_nodes(&["one", "two"]);
    world.lagging = Some(PODS);
    world.add_pod("web", "one");
    world.drain_with_delay("one", 30);
    for lagging in [Some(PODS), None] {
        world.lagging = lagging;
        world.settle().await;
        assert_eq!(world.label("one"), None);
    }
    world.delete(PODS, "web");
    world.run_for(1).await;
    assert_eq!(world.labeled(["one", "two"]), [true, false]);
    let lists = world.lists(PODS);
    world.run_for(30).await;
    assert!(!world.is_drained("one") && !world.record("one").is_drained());
    assert_eq!(
        world.get(MAINTENANCES, "one")["status"]["blockers"][0]["reason"],
        "LoadBalancer"
    );
    assert_eq!(world.lists(PODS), lists, "nothing is read during the delay");
    world.run_for(1).await;
    assert!(world.is_drained("one") && world.record("one").is_drained());
    assert!(world.get(MAINTENANCES, "one")["status"]["blockers"].is_null());
}

#[tokio::test(start_paused = true)]
async fn a_maintenance_without_the_option_sets_no_label() {
    for options in [
        json!({}),
        json!({"loadBalancers": {"exclude": false, "delaySeconds": 600}}),
    ] {
        let mut world = World::with_nodes(&["one", "two"]);
        world.drain("m", &options);
        world.settle().await;
        assert!(world.is_drained("m"));
        assert_eq!(world.labeled(["one", "two"]), [false, false]);
    }
}

#[tokio::test(start_paused = true)]
async fn the_label_goes_however_the_maintenance_ends() {
    let ends: [fn(&World); 4] = [
        |world| world.write(MAINTENANCES, "one", &json!({"spec": {"stage": "Complete"}})),
        |world| {
            let deleted = json!({"metadata": {"deletionTimestamp": "1970-01-01T00:17:00Z"}});
            world.write(MAINTENANCES, "one", &deleted);
        },
        |world| {
            let forced = release(&typed(world.get(NODES, "one")), Mark::Set).unwrap();
            world.write(NODES, "one", &forced.patch);
        },
        // The maintenance disappears without completing, and a user removes the node's status annotation.
        |world| {
            world.delete(MAINTENANCES, "one");
            world.write(NODES, "one", &json!({"metadata": {"annotations": null}}));
        },
    ];
    for (number, end) in ends.into_iter().enumerate() {
        let mut world = World::with_nodes(&["one", "two"]);
        world.drain_with_delay("one", 0);
        world.settle().await;
        assert!(world.is_drained("one") && world.label("one").is_some());
        end(&world);
        world.settle().await;
        assert_eq!(world.label("one"), None, "{number}");
        assert!(world.get(NODES, "one")["metadata"]["labels"][EXCLUDED_LABEL].is_null());
    }
}

#[tokio::test(start_paused = true)]
async fn the_label_stays_until_the_last_maintenance_ends() {
    let mut world = World::with_nodes(&["one", "two"]);
    world.drain_with_delay("one", 0);
    world.drain("other", &json!({"stage": "Cordon"}));
    world.settle().await;
    for (maintenance, stays) in [("one", true), ("other", false)] {
        world.write(MAINTENANCES, maintenance, &json!({"spec": {"stage": "Complete"}}));
        world.settle().await;
        assert_eq!(world.labeled(["one"]), [stays]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_label_of_others_stays() {
    for value in ["", "true"] {
        let mut world = World::with_nodes(&["one", "two"]);
        world.write(NODES, "one", &json!({"metadata": {"labels": {LABEL: value}}}));
        world.drain_with_delay("one", 0);
        world.settle().await;
        assert!(world.is_drained("one"));
        world.write(MAINTENANCES, "one", &json!({"spec": {"stage": "Complete"}}));
        world.settle().await;
        assert_eq!(world.label("one").as_deref(), Some(value));
    }
}

#[tokio::test(start_paused = true)]
async fn a_label_that_others_overwrite_is_theirs() {
    let mut world = World::with_nodes(&["one", "two"]);
    world.drain_with_delay("one", 0);
    for value in ["mine", "true"] {
        world.settle().await;
        world.write(NODES, "one", &json!({"metadata": {"labels": {LABEL: value}}}));
    }
    world.write(MAINTENANCES, "one", &json!({"spec": {"stage": "Complete"}}));
    world.settle().await;
    assert_eq!(world.label("one").as_deref(), Some("true"));
}

#[tokio::test(start_paused = true)]
async fn the_label_of_release_0_2_is_corrected_unless_others_have_overwritten_it() {
    for (found, in_the_end) in [("drydock", None), ("true", Some("true"))] {
        let mut world = World::with_nodes(&["one", "two"]);
        world.drain_with_delay("one", 0);
        world.settle().await;
        let labels = json!({LABEL: found, EXCLUDED_LABEL: null});
        world.write(NODES, "one", &json!({"metadata": {"labels": labels}}));
        world.settle().await;
        assert_eq!(world.label("one").as_deref(), Some("true"));
        world.write(MAINTENANCES, "one", &json!({"spec": {"stage": "Complete"}}));
        world.settle().await;
        assert_eq!(world.label("one").as_deref(), in_the_end, "{found}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_last_eligible_node_is_not_labeled() {
    let mut world = World::with_nodes(&["one", "two", "control-plane", "down"]);
    world.write(
        NODES,
        "control-plane",
        &json!({"metadata": {"labels": {LABEL: ""}}}),
    );
    world.set_ready("down", "False");
    for node in ["one", "two"] {
        world.drain_with_delay(node, 0);
    }
    world.settle().await;
    assert!(world.is_drained("one") && world.is_drained("two"));
    assert_eq!(world.labeled(["one", "two"]), [true, false]);
    for (ready, expected) in [("True", [true, true]), ("False", [false, true])] {
        world.set_ready("down", ready);
        world.settle().await;
        assert_eq!(world.labeled(["one", "two"]), expected, "{ready}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_selector_does_not_see_the_label_that_its_maintenance_sets() {
    let mut world = World::with_nodes(&["one", "two"]);
    let term = json!({"matchExpressions": [{"key": LABEL, "operator": "DoesNotExist"}]});
    let option = json!({"exclude": true, "delaySeconds": 0});
    world.drain(
        "m",
        &json!({"nodeSelector": {"nodeSelectorTerms": [term]}, "loadBalancers": option}),
    );
    world.settle().await;
    let node = world.get(NODES, "one");
    world.settle().await;
    assert!(world.is_drained("m") && world.label("one").is_some());
    assert_eq!(world.get(NODES, "one"), node);
}
