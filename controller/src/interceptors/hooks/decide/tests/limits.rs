//! Tests of when a pod stops waiting for a slot of an EvictionHook, and of what keeps a pod from getting a slot. A *slot* is a
//! pod's entry in the hook's status.

use jiff::SignedDuration;

use super::*;
use crate::last_checks::{EvictionBlocked, EvictionBlocker, ResumedWait};

fn call(patch: &Value) -> Value {
    let mut spec = json!({"http": {"port": "admin"}, "onFailure": "Continue"});
    merge(&mut spec, patch);
    spec
}

/// Advances the clock by `seconds`, and returns how many HTTP calls to pods are then in progress.
fn calls_after(world: &mut World, seconds: i64) -> usize {
    world.pass(seconds);
    world.settle();
    world.calls.len()
}

#[test]
fn a_broken_sibling_keeps_a_pod_for_good_only_by_a_written_group_or_by_block() {
    for (patch, expected) in [
        (json!({}), 1),
        (json!({"group": {"maxUnavailable": 1}}), 0),
        (json!({"onFailure": "Block"}), 0),
    ] {
        let mut world = requested(2, call(&patch), &["db-0"]);
        world.pod("db-1").member.health = MemberHealth::Unready;
        assert_eq!(
            [99, 1].map(|seconds| calls_after(&mut world, seconds)),
            [0, expected],
            "{patch}"
        );
    }
}

#[test]
fn an_implied_group_waits_longer_for_a_replacement_that_starts_than_for_one_that_is_stuck() {
    for (is_stuck, limit) in [(true, 100), (false, 600)] {
        let mut world = requested(2, call(&json!({})), &["db-0", "db-1"]);
        world.settle();
        world.finish(ActionProgress::Succeeded);
        world.remove("db-1");
        world.create("db-1", "a").is_stuck = is_stuck;
        assert_eq!(
            [limit - 1, 1].map(|seconds| calls_after(&mut world, seconds)),
            [0, 1],
            "{is_stuck}"
        );
    }
}

#[test]
fn an_implied_group_gives_way_when_the_calls_need_the_time_before_a_deadline() {
    for (patch, expected) in [(json!({}), 2), (json!({"group": {"maxUnavailable": 1}}), 1)] {
        let mut world = requested(2, call(&patch), &["db-0", "db-1"]);
        world.pod("db-0").member.request.latest_hook_start = Some(world.now + SignedDuration::from_secs(20));
        assert_eq!(
            [19, 1].map(|seconds| calls_after(&mut world, seconds)),
            [1, expected],
            "{patch}"
        );
    }
}

#[test]
fn a_pod_that_is_at_work_again_is_not_called_and_takes_no_slot() {
    let mut world = requested(2, call(&json!({})), &["db-0", "db-1"]);
    let message = "It works.".to_owned();
    world.pod("db-1").member.request.failed_check = Some(EvictionBlocked {
        cause: EvictionBlocker::ResumedWait(ResumedWait {
            hook: "idle".to_owned(),
            state: message,
            has_failed: false,
            blocks: false,
        }),
        next: world.now,
    });
    world.settle();
    assert_eq!(
        (world.slots(), world.blocked("db-1")),
        (
            vec![("db-0", Phase::Running)],
            (None, "The wait of EvictionHook idle has begun again. It works.")
        )
    );
}

#[test]
fn a_pod_that_yields_to_a_rolling_update_keeps_its_turn() {
    let mut world = requested(2, call(&json!({})), &["db-0", "db-1"]);
    world.pod("db-1").member.request.failed_check = Some(EvictionBlocked {
        cause: EvictionBlocker::RollingUpdate,
        next: world.now,
    });
    world.settle();
    assert_eq!(world.slots(), []);
    world.pod("db-1").member.request.failed_check = None;
    world.settle();
    assert_eq!(world.slots(), [("db-1", Phase::Running)]);
}

#[test]
fn the_pod_of_a_job_holds_another_only_with_a_slot() {
    for patch in [
        json!({"onFailure": "Block"}),
        json!({"group": {"topologyKey": "zone"}}),
    ] {
        for health in [MemberHealth::Pending, MemberHealth::Unready] {
            let mut world = requested(3, call(&patch), &["db-0", "db-1"]);
            for pod in &mut world.pods {
                (pod.member.is_task, pod.member.owner) = (true, String::new());
            }
            world.pod("db-2").member.health = health;
            assert_eq!(calls_after(&mut world, 0), 1, "{patch} {health:?}");
        }
    }
}

#[test]
fn no_cancellation_comes_between_a_job_that_leaves_its_pod_unready_and_the_eviction() {
    for (on_failure, health, is_locked) in [
        ("Continue", MemberHealth::Unready, true),
        ("Continue", MemberHealth::Ready, false),
        ("Block", MemberHealth::Unready, false),
    ] {
        let mut world = requested(2, job(&json!({"onFailure": on_failure})), &["db-0"]);
        world.settle();
        world.pod("db-0").member.health = health;
        world.pass(101);
        world.settle();
        assert_eq!(world.slots(), [("db-0", Phase::Canceling)]);
        assert_eq!(
            world.pod("db-0").member.request.is_cancellation_forbidden,
            is_locked,
            "{on_failure} {health:?}"
        );
    }
}
