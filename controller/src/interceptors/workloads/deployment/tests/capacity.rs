//! Tests how long a Deployment's last replica waits for a replacement that lacks a node or quota. If the drainer may time out and
//! no capacity is coming, the wait is normally cut short.

use std::assert_matches;

use super::*;

/// The second at which each pod is evicted, if a drainer that may time out requests all evictions at once. `new_pod` is applied
/// to the unready pods every second.
fn departures(replicas: usize, prepare: fn(&mut World), new_pod: fn(&mut WorkloadPod)) -> Vec<i64> {
    let mut world = World::new(replicas, 1);
    for index in 0..replicas {
        world.request(index);
        world.pods[index].caller_may_time_out = true;
    }
    prepare(&mut world);
    let mut times = Vec::new();
    for now in 0..=700 {
        times.extend(std::iter::repeat_n(now, world.evict_at(now)));
        world.pending(new_pod);
    }
    times
}

#[test]
fn a_last_replica_waits_a_minute_for_a_node_or_quota() {
    assert_eq!(departures(1, |_| {}, unschedulable), [60]);
    assert_eq!(departures(1, |world| world.quota = 1, |_| {}), [60]);
    let in_rollout = |world: &mut World| {
        (world.pods[0].caller_may_time_out, world.pods[0].prolongs_outage) = (false, true);
    };
    assert_eq!(departures(1, in_rollout, unschedulable), [60]);
    let several = departures(3, |_| {}, unschedulable);
    assert_matches!(several[..], [30, 30, 90..=95]);
    let paced = departures(2, |world| world.deployment.max_surge = 0, unschedulable);
    assert_eq!(paced, [0, 60]);
}

#[test]
fn it_waits_as_usual_if_room_is_coming_if_somebody_has_asked_for_that_or_if_the_outage_would_not_end() {
    type Case = (fn(&mut World), fn(&mut WorkloadPod));
    let cases: [Case; 6] = [
        (|world| world.pods[0].caller_may_time_out = false, unschedulable),
        (|world| world.budget_allows = false, unschedulable),
        (|world| world.deployment.has_own_timeout = true, unschedulable),
        (
            |_| {},
            |pod| (pod.unschedulable, pod.is_capacity_coming) = (Some(String::new()), true),
        ),
        (|_| {}, |pod| pod.is_failing = true),
        (|_| {}, |_| {}),
    ];
    for (case, (prepare, new_pod)) in cases.into_iter().enumerate() {
        assert_eq!(departures(1, prepare, new_pod), [600], "case {case}");
    }
}

#[test]
fn a_policy_that_denies_the_replacement_is_no_lack_of_room() {
    let mut world = World::new(1, 1);
    (world.quota, world.now) = (1, 0);
    world.request(0);
    world.evict_at(0);
    let current = world.current();
    for (failure, expected) in [("exceeded quota: gpus", true), ("violates PodSecurity", false)] {
        let mut view = world.view(&world.deployment, &current, &world.pods);
        view.source.failure = Some(failure);
        assert_eq!(
            view.stuck_replacement(&view.pending(), &[])
                .unwrap()
                .lacks_only_capacity,
            expected
        );
    }
}

#[test]
fn the_pod_says_when_it_stops_waiting() {
    let mut world = World::new(1, 1);
    world.request(0);
    world.pods[0].caller_may_time_out = true;
    world.evict_at(0);
    world.pending(unschedulable);
    let verdict = &world.reconcile(|| true)["web-1"];
    assert_matches!(verdict, WorkloadVerdict::Wait(_, message) if message.contains("until 1970-01-01T00:01:00Z"));
}
