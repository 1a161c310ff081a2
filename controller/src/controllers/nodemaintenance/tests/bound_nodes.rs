//! A maintenance that is bound to the UID of a Node.

use drydock_client::noderollout::{MEMBER_UID_ANNOTATION, UID_LABEL};
use drydock_drain::maintenance::agent::NODE_UID_ANNOTATION;

use super::*;

impl World {
    /// Adds the maintenance `m`, which selects the node `one` by name. The annotation or label `key` binds `m` to that node.
    fn drain_bound(&self, key: &str) {
        let place = if key == UID_LABEL { "labels" } else { "annotations" };
        self.drain(
            "m",
            &json!({"nodeSelector": drydock_machinery::rollout::selector_of("one")}),
        );
        let uid = &self.get(NODES, "one")["metadata"]["uid"];
        self.write(MAINTENANCES, "m", &json!({"metadata": {place: {key: uid}}}));
    }

    fn stage(&self) -> Value {
        self.get(MAINTENANCES, "m")["spec"]["stage"].clone()
    }
}

#[tokio::test(start_paused = true)]
async fn it_is_completed_when_its_node_is_gone_and_never_touches_the_next_node_of_that_name() {
    for (key, next_is_cordoned) in [
        (NODE_UID_ANNOTATION, None),
        (NODE_UID_ANNOTATION, Some(false)),
        (NODE_UID_ANNOTATION, Some(true)),
        (MEMBER_UID_ANNOTATION, None),
        (MEMBER_UID_ANNOTATION, Some(false)),
        (UID_LABEL, None),
    ] {
        let mut world = World::with_nodes(&["one"]);
        world.drain_bound(key);
        world.settle().await;
        assert!(world.is_drained("m"));
        world.delete(NODES, "one");
        let next = next_is_cordoned.map(|is_cordoned| {
            world.add_node("one");
            world.write(NODES, "one", &json!({"spec": {"unschedulable": is_cordoned}}));
            world.add_pod("web", "one");
            world.get(NODES, "one")
        });
        world.settle().await;
        assert_eq!(world.stage(), "Complete");
        assert_eq!(world.get(MAINTENANCES, "m")["metadata"]["finalizers"], json!([]));
        assert!(next.is_none_or(|next| next == world.get(NODES, "one")));
        assert!(world.requested().is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_the_watch_has_not_delivered_is_not_gone() {
    for key in [NODE_UID_ANNOTATION, MEMBER_UID_ANNOTATION, UID_LABEL] {
        let mut world = World::with_nodes(&[]);
        world.lagging = Some(NODES);
        world.add_node("one");
        world.drain_bound(key);
        world.settle().await;
        assert_eq!(world.stage(), "Drain");
        world.lagging = None;
        world.settle().await;
        assert!(world.is_drained("m"));
    }
}
