//! Tests surges during which another replica, older than the surge, becomes unready.

use std::assert_matches;

use super::super::surplus::surplus;
use super::*;

/// A world in which `web-1` is detached at the second `now`, and then `web-3` becomes unready. The replacement of `web-1` is
/// `web-5`, which is ready if `is_replaced` is true.
fn failing(now: i64, is_replaced: bool) -> World {
    let mut world = World::new(3, 1);
    world.now = now;
    world.request(0);
    world.evict_at(now);
    if is_replaced {
        world.start_pods();
    }
    world.pods[2].ready_since = None;
    world
}

fn canceled() -> World {
    let mut world = failing(1000, true);
    world.pods[0].stage = WorkloadStage::Unrequested;
    world.evict_at(1001);
    world
}

fn names(world: &World) -> String {
    let mut names: Vec<_> = world.pods.iter().map(|pod| pod.name.as_str()).collect();
    names.sort_unstable();
    names.join(" ")
}

#[test]
fn the_original_leaves_detached_whatever_the_age_of_the_replica_and_the_pdb() {
    for (now, budget_allows) in [(1000, true), (10, true), (1000, false)] {
        let mut world = failing(now, true);
        world.budget_allows = budget_allows;
        assert_eq!(world.evict_at(now + 29), 0);
        world.now += 1;
        assert_matches!(
            world.reconcile(|| true)["web-1"],
            WorkloadVerdict::Complete(SurgeResult::Surged, _)
        );
        world.sync_replica_sets();
        assert_eq!(names(&world), "web-1 web-2 web-3 web-5");
    }
}

#[test]
fn one_that_its_hook_has_made_unready_is_awaited_no_longer() {
    for stage in [WorkloadStage::Later, WorkloadStage::Active(at(1000))] {
        let mut world = failing(1000, true);
        let older = &mut world.pods[2];
        (older.stage, older.is_unready_by_hook, older.was_ready) = (stage, true, false);
        let [early, late] = [1029, 1030].map(|now| {
            world.now = now;
            let view = world.view(&world.deployment, "rs-0", &world.pods);
            decide(&view, |_| Ok(SurgeMethod::Surge)).verdicts["web-1"].clone()
        });
        assert!(format!("{early:?}").contains("older replica web-3"), "{early:?}");
        assert_matches!(late, WorkloadVerdict::Complete(SurgeResult::Surged, _));
    }
}

#[test]
fn it_is_not_taken_for_the_replacement() {
    let mut world = failing(10, false);
    let verdicts = format!("{:?}", world.reconcile(|| true));
    assert!(verdicts.contains("replacement web-5"), "{verdicts}");
    unschedulable(&mut world.pods[3]);
    assert_eq!((world.evict_at(40), world.aborts), (1, 1));
}

#[test]
fn a_replacement_that_only_seems_older_or_serves_an_earlier_pod_is_awaited() {
    let mut world = failing(1000, false);
    (world.pods[3].created, world.pods[3].was_ready) = (at(995), true);
    assert_eq!(world.evict_at(1100), 0);
    let mut world = failing(1000, true);
    (world.pods[2].created, world.pods[2].was_ready) = (at(995), false);
    assert_eq!(world.evict_at(1100), 0);
}

#[test]
fn an_unready_replacement_is_made_the_one_to_delete() {
    for stage in [WorkloadStage::Unrequested, WorkloadStage::Active(at(1000))] {
        let mut world = failing(1000, false);
        (world.pods[0].stage, world.now) = (stage, 1600);
        let decision = decide(&world.view(&world.deployment, "rs-0", &world.pods), |_| {
            Ok(SurgeMethod::Surge)
        });
        let lowered = surplus(&world.pods, &decision.reattach, |_| Some(3));
        assert_eq!(lowered.iter().map(|pod| &pod.name).collect::<Vec<_>>(), ["web-5"]);
    }
}

#[test]
fn a_timeout_before_min_ready_seconds_reattaches_nothing() {
    let mut world = failing(1000, true);
    (world.deployment.min_ready_seconds, world.now) = (900, 1600);
    world.reconcile(|| true);
    assert!(world.timeouts == 1 && world.pods[0].detachment.is_some());
}

#[test]
fn a_cancellation_awaits_its_recovery_and_evicts_nothing() {
    let mut world = canceled();
    assert_eq!([1599, 1600, 1601, 90_000].map(|now| world.evict_at(now)), [0; 4]);
    assert_eq!(names(&world), "web-1 web-2 web-3 web-5");
    world.start_pods();
    world.pods.sort_by_key(|pod| pod.created);
    assert_eq!([90_001, 90_002].map(|now| world.evict_at(now)), [0; 2]);
    assert_eq!(names(&world), "web-1 web-2 web-3");
}

#[test]
fn a_new_request_takes_over_the_surge_and_another_pod_gets_its_own() {
    let mut world = canceled();
    world.request(0);
    world.evict_at(1002);
    world.start_pods();
    assert_eq!(world.evict_at(1003), 1);
    assert_eq!(names(&world), "web-2 web-3 web-5");

    let mut world = canceled();
    world.request(1);
    assert_eq!(world.evict_at(1002), 0);
    assert!(world.pods[1].detachment.is_some());
    world.pods.last_mut().unwrap().ready_since = Some(at(1002));
    assert_eq!(world.evict_at(1003), 1);
    assert!(
        names(&world).starts_with("web-1 web-3 web-5"),
        "{}",
        names(&world)
    );
}

#[test]
fn a_rolling_update_gets_the_original_back_when_it_has_deleted_the_replica() {
    for mut world in [failing(1000, true), canceled()] {
        world.revision += 1;
        assert_eq!(world.evict_at(1002), 0);
        assert!(world.pods[0].detachment.is_some());
        world.pods.retain(|pod| pod.name != "web-3");
        world.evict_at(1003);
        assert!(world.pods[0].detachment.is_none());
    }
}
