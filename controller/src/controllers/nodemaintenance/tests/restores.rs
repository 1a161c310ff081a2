//! A snapshot of the store brings back a drain that has ended. Nothing else is taken for that.

use drydock_client::evictionrequest;
use drydock_client::nodemaintenance::{RELEASED_ANNOTATION, RESTORED_ANNOTATION};

use super::*;

async fn in_mid_drain() -> World {
    let mut world = World::with_nodes(&["one"]);
    world.add_pod("web", "one");
    world.drain("m", &json!({}));
    world.settle().await;
    assert_eq!(world.requested(), ["web"]);
    world
}

/// The drain has ended, and then the store is replaced with its copy from the middle of the drain.
async fn restored() -> World {
    let mut world = in_mid_drain().await;
    let snapshot =
        [(MAINTENANCES, "m"), (REQUESTS, "web")].map(|(kind, name)| (kind, name, world.get(kind, name)));
    world.write(MAINTENANCES, "m", &json!({"spec": {"stage": "Complete"}}));
    world.settle().await;
    assert!(!world.is_cordoned());
    for (resource, name, object) in snapshot {
        let mut api = world.api.lock().unwrap();
        api.objects.insert((resource, name.to_owned()), object);
    }
    world
}

impl World {
    fn is_cordoned(&self) -> bool {
        self.get(NODES, "one")["spec"]["unschedulable"] == true
    }

    fn is_marked(&self) -> bool {
        self.get(MAINTENANCES, "m")["metadata"]["annotations"][RESTORED_ANNOTATION].is_string()
    }

    fn confirm(&self) {
        let patch = json!({"metadata": {"annotations": {RESTORED_ANNOTATION: null}}});
        self.write(MAINTENANCES, "m", &patch);
    }
}

#[tokio::test(start_paused = true)]
async fn a_restored_drain_waits_until_it_is_confirmed() {
    let mut world = restored().await;
    world.settle().await;
    assert!(world.is_marked() && !world.is_cordoned());
    let request = world.get(REQUESTS, "web");
    assert!(request["metadata"]["annotations"][evictionrequest::RESTORED_ANNOTATION].is_string());
    assert_eq!(
        world.get(MAINTENANCES, "m")["status"]["blockers"][0]["reason"],
        "Restored"
    );
    world.confirm();
    world.settle().await;
    assert!(!world.is_marked() && world.is_cordoned());
}

#[tokio::test(start_paused = true)]
async fn a_confirmation_holds_although_the_status_still_lists_the_node() {
    let mut world = restored().await;
    world.run_for(1).await;
    assert!(world.is_marked());
    assert!(world.get(MAINTENANCES, "m")["status"]["nodeStatuses"][0].is_object());
    world.confirm();
    world.settle().await;
    assert!(!world.is_marked() && world.is_cordoned());
}

#[tokio::test(start_paused = true)]
async fn the_node_stays_in_service_while_a_read_or_an_annotation_fails() {
    let denials = [MAINTENANCES, REQUESTS].map(|resource| (None, Some((resource, 403, "denied"))));
    for faults in [(Some(NODES), None), (Some(MAINTENANCES), None)]
        .into_iter()
        .chain(denials)
    {
        let mut world = restored().await;
        let set = |world: &World, faults| {
            let mut api = world.api.lock().unwrap();
            (api.unreadable, api.denied) = faults;
        };
        set(&world, faults);
        world.settle().await;
        assert!(!world.is_marked() && !world.is_cordoned(), "{faults:?}");
        set(&world, (None, None));
        world.run_for(60).await;
        assert!(world.is_marked() && !world.is_cordoned(), "{faults:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_that_has_not_seen_the_cordon_changes_nothing() {
    let mut leader = World::with_nodes(&["one"]);
    let mut standby = World::start(Arc::clone(&leader.api), Arc::clone(&leader.clock));
    standby.deliver();
    standby.lagging = Some(NODES);
    leader.add_pod("web", "one");
    leader.drain("m", &json!({}));
    leader.settle().await;
    let request = leader.get(REQUESTS, "web");
    standby.settle().await;
    standby.lagging = None;
    standby.settle().await;
    assert!(!standby.is_marked() && standby.is_cordoned());
    assert_eq!(standby.get(REQUESTS, "web"), request);
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_that_has_not_seen_the_completion_changes_nothing() {
    let mut leader = in_mid_drain().await;
    let mut standby = World::start(Arc::clone(&leader.api), Arc::clone(&leader.clock));
    standby.deliver();
    standby.lagging = Some(MAINTENANCES);
    leader.write(MAINTENANCES, "m", &json!({"spec": {"stage": "Complete"}}));
    leader.settle().await;
    standby.settle().await;
    let received = standby.received.lock().unwrap();
    let mut writes = received.iter().filter(|one| one.method == "PATCH");
    assert!(!writes.any(|one| one.body.to_string().contains("restored")));
    assert!(!standby.is_cordoned());
}

#[tokio::test(start_paused = true)]
async fn an_uncordon_is_reverted_and_a_forced_release_is_kept() {
    let released = json!({STATUS_ANNOTATION: null, RELEASED_ANNOTATION: "m"});
    for (annotations, is_cordoned) in [(json!({}), true), (released, false)] {
        let mut world = in_mid_drain().await;
        let patch = json!({"metadata": {"annotations": annotations}, "spec": {"unschedulable": null}});
        world.write(NODES, "one", &patch);
        world.settle().await;
        assert_eq!((world.is_marked(), world.is_cordoned()), (false, is_cordoned));
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_leaves_the_pool_and_returns_at_once_is_cordoned_again() {
    let mut world = World::with_nodes(&["one", "two"]);
    world.drain("m", &json!({"stage": "Cordon"}));
    world.settle().await;
    // The clock stands still, so the first change starts the rate limit of status writes for the others.
    for (node, pool) in [("two", "b"), ("one", "b"), ("one", "a")] {
        world.write(NODES, node, &json!({"metadata": {"labels": {"pool": pool}}}));
        world.deliver();
        Box::pin(world.controller.reconcile()).await;
    }
    world.settle().await;
    assert!(!world.is_marked() && world.is_cordoned());
}
