//! Writes that a webhook denies, or that the server finds invalid.

use drydock_client::nodemaintenance::COMPLETION_FINALIZER;

use super::*;

const DENIAL: &str = "admission webhook \"guard\" denied the request: not today";

impl World {
    fn deny(&self, resource: &'static str, code: u16) {
        self.api.lock().unwrap().denied = Some((resource, code, DENIAL));
    }

    async fn allow(&mut self) {
        self.api.lock().unwrap().denied = None;
        self.run_for(40).await;
    }

    /// The reason and the node of each blocker. Each must have the server's message.
    fn rejections(&self) -> Vec<String> {
        let blockers = self.get(MAINTENANCES, "m")["status"]["blockers"].clone();
        let describe = |one: &Value| {
            assert!(one["message"].as_str().unwrap().contains(DENIAL), "{one}");
            format!(
                "{} {}",
                one["reason"].as_str().unwrap(),
                one["node"].as_str().unwrap_or("-")
            )
        };
        blockers.as_array().into_iter().flatten().map(describe).collect()
    }

    fn is_finalized(&self) -> bool {
        self.get(MAINTENANCES, "m")["metadata"]["finalizers"] != json!([COMPLETION_FINALIZER])
    }
}

#[tokio::test(start_paused = true)]
async fn a_rejected_cordon_is_a_blocker_until_it_succeeds() {
    // A webhook chooses its own code, which may be that of a conflict or of a failed test.
    for (stage, code) in [
        ("Cordon", 403),
        ("Drain", 403),
        ("Drain", 409),
        ("Drain", 422),
        ("Drain", 500),
    ] {
        let mut world = World::with_nodes(&["one"]);
        world.add_pod("web", "one");
        world.deny(NODES, code);
        world.drain("m", &json!({"stage": stage}));
        world.settle().await;
        assert_eq!(world.rejections(), ["WriteRejected one"], "{stage} {code}");
        assert!(world.requested().is_empty());
        world.allow().await;
        assert_eq!(world.get(NODES, "one")["spec"]["unschedulable"], true);
        assert!(world.rejections().is_empty(), "{stage} {code}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_rejection_ends_when_the_write_is_no_longer_needed() {
    let mut world = World::with_nodes(&["one"]);
    world.deny(NODES, 403);
    world.drain("m", &json!({}));
    world.settle().await;
    world.write(MAINTENANCES, "m", &json!({"spec": {"stage": "Complete"}}));
    world.settle().await;
    assert!(world.rejections().is_empty() && world.is_finalized());
}

#[tokio::test(start_paused = true)]
async fn each_rejected_write_of_the_completion_is_a_blocker() {
    for (resource, expected) in [
        (NODES, "WriteRejected one"),
        (REQUESTS, "RequestRefused one"),
        (MAINTENANCES, "WriteRejected -"),
    ] {
        let mut world = World::with_nodes(&["one"]);
        world.add_pod("web", "one");
        world.drain("m", &json!({}));
        world.settle().await;
        if resource != REQUESTS {
            world.delete(PODS, "web");
            world.delete(REQUESTS, "web");
        }
        world.deny(resource, 403);
        world.write(MAINTENANCES, "m", &json!({"spec": {"stage": "Complete"}}));
        world.settle().await;
        assert_eq!(world.rejections(), [expected]);
        assert!(!world.is_finalized());
        if resource == REQUESTS {
            world.delete(PODS, "web");
        }
        world.allow().await;
        assert!(
            world.rejections().is_empty() && world.is_finalized(),
            "{resource}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_maintenance_that_may_not_get_its_finalizer_says_so_and_cordons_nothing() {
    let mut world = World::with_nodes(&["one"]);
    world.deny(MAINTENANCES, 403);
    world.drain("m", &json!({}));
    world.settle().await;
    assert_eq!(world.rejections(), ["WriteRejected -"]);
    assert!(world.get(NODES, "one")["spec"]["unschedulable"].is_null());
    world.allow().await;
    assert!(world.rejections().is_empty() && world.is_drained("m"));
}
