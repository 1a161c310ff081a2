//! Tests surges during which a pod's readiness, an admission policy or a PDB changes.

use drydock_client::reason::Reason;
use drydock_drain::hooks::EvictionRank;
use drydock_drain::surge::{NoSurgeReason, ReplicaSetOwner, SurgeMethod};
use serde_json::json;

use super::super::decide::decide;
use super::World;
use crate::fixtures::typed;
use crate::interceptors::workloads::attempts::{FailedSurgeAttempt, SurgeFailure};
use crate::interceptors::workloads::model::fixtures::{at, blocking_pdb};
use crate::interceptors::workloads::model::{WorkloadPod, WorkloadStage, WorkloadVerdict};

/// The decision as one word for each pod for which the interceptor is active. `method` says how a pod can be replaced.
fn outcome(world: &World, method: impl Fn(&WorkloadPod) -> Result<SurgeMethod, NoSurgeReason>) -> String {
    let current = world.current();
    let decision = decide(&world.view(&world.deployment, &current, &world.pods), method);
    let words = decision.verdicts.iter().map(|(uid, verdict)| match verdict {
        _ if decision.detach.iter().any(|pod| pod.uid == *uid) => "detach",
        WorkloadVerdict::Wait(..) if verdict.is_blocked_by_pdb() => "keep",
        WorkloadVerdict::Wait(..) => "wait",
        WorkloadVerdict::TimedOut(_) => "timeout",
        WorkloadVerdict::Aborted(_) => "abort",
        WorkloadVerdict::Complete(..) | WorkloadVerdict::Unreplaced(..) | WorkloadVerdict::Failed(_) => "go",
    });
    words.collect::<Vec<_>>().join(" ")
}

fn surge(world: &World) -> String {
    outcome(world, |_| Ok(SurgeMethod::Surge))
}

/// The evictions of all replicas are requested at second 0, and an admission policy has denied the detach of each.
fn denied(replicas: usize) -> World {
    let mut world = World::new(replicas, 1);
    for index in 0..replicas {
        world.request(index);
        let failure = SurgeFailure::Denied("cannot patch web: the policy says no".to_owned());
        world.pods[index].failed_attempt = Some(FailedSurgeAttempt::new(failure, 0, at(0), at(0)));
    }
    world
}

fn second_writer() -> NoSurgeReason {
    NoSurgeReason::SecondWriter("data".to_owned())
}

#[test]
fn a_surge_without_consent_to_a_second_instance_is_undone_unless_its_replacement_is_ready() {
    let not_annotated = NoSurgeReason::NotAnnotated(ReplicaSetOwner::Deployment);
    for (reason, ready_since, has_pdb, reattached, expected) in [
        (second_writer(), None, false, 1, "Complete(Volume"),
        (second_writer(), None, true, 1, "Wait(Some(Budget)"),
        (second_writer(), Some(at(19)), false, 0, "Complete(Volume"),
        (second_writer(), Some(at(5)), false, 0, "Complete(Surged"),
        (NoSurgeReason::OptedOut("Namespace"), None, false, 1, "Complete("),
        (not_annotated.clone(), None, false, 1, "Complete("),
        (not_annotated, Some(at(5)), false, 0, "Complete(Surged"),
    ] {
        let mut world = World::new(1, 1);
        world.request(0);
        let (current, old) = (world.current(), &mut world.pods[0]);
        let record = json!({"replicaSet": "web", "replicaSetUid": current, "requestUid": old.request_uid, "time": at(0)});
        (old.detachment, old.owner, old.blocking_pdb) =
            (Some(typed(record)), String::new(), has_pdb.then(blocking_pdb));
        world.sync_replica_sets();
        (
            world.pods[1].ready_since,
            world.deployment.min_ready_seconds,
            world.now,
        ) = (ready_since, 10, 20);
        let decision = decide(&world.view(&world.deployment, &current, &world.pods), |_| {
            Err(reason.clone())
        });
        let verdict = format!("{:?}", decision.verdicts["web-1"]);
        assert!(verdict.starts_with(expected), "{verdict}");
        assert_eq!(decision.reattach.len(), reattached, "{verdict}");
    }
}

#[test]
fn behind_a_pdb_a_reason_that_may_pass_keeps_the_turn_without_a_timeout() {
    for (skip, has_pdb, expected) in [
        (NoSurgeReason::NotReady, true, "keep"),
        (NoSurgeReason::NodeUnreachable, true, "keep"),
        (NoSurgeReason::NoNode, true, "keep"),
        (NoSurgeReason::BudgetNeverAllows("web".to_owned()), true, "keep"),
        (second_writer(), true, "keep"),
        (second_writer(), false, "go"),
        (NoSurgeReason::Recreate, true, "go"),
        (NoSurgeReason::NotReady, false, "go"),
    ] {
        let mut world = World::new(1, 1);
        world.request(0);
        (world.pods[0].blocking_pdb, world.now) = (has_pdb.then(blocking_pdb), 9000);
        assert_eq!(outcome(&world, |_| Err(skip.clone())), expected, "{skip}");
        assert_eq!(surge(&world), "detach");
    }
}

#[test]
fn a_kept_turn_delays_no_sibling_and_its_wait_in_the_queue_counts_from_its_end() {
    let mut world = World::new(2, 1);
    (0..2).for_each(|index| world.request(index));
    (world.pods[0].blocking_pdb, world.pods[1].rank) = (Some(blocking_pdb()), EvictionRank(1));
    let first_cannot = |pod: &WorkloadPod| {
        if pod.rank == EvictionRank::FIRST {
            Err(NoSurgeReason::NoNode)
        } else {
            Ok(SurgeMethod::Surge)
        }
    };
    assert_eq!(outcome(&world, first_cannot), "keep detach");
    (
        world.deployment.is_observed,
        world.now,
        world.pods[0].pdb_blocked_at,
    ) = (false, 9001, at(9000));
    assert_eq!(surge(&world), "wait timeout");
}

#[test]
fn a_denied_detach_is_retried_and_the_last_replica_waits_for_the_timeout() {
    let mut world = denied(1);
    for (now, expected) in [(1, "wait"), (2, "detach"), (599, "detach"), (600, "timeout")] {
        world.now = now;
        assert_eq!(surge(&world), expected, "{now}");
    }
    world.now = 30;
    let current = world.current();
    let decision = decide(&world.view(&world.deployment, &current, &world.pods), |_| {
        Ok(SurgeMethod::Surge)
    });
    let WorkloadVerdict::Wait(reason, message) = &decision.verdicts["web-1"] else {
        panic!("it waits")
    };
    assert!(
        *reason == Some(Reason::ReplacementUnschedulable) && message.contains("the policy says no"),
        "{message}"
    );
}

#[test]
fn a_denied_detach_aborts_the_surge_of_replicas_that_can_be_spared() {
    let mut world = denied(3);
    world.now = 29;
    assert_eq!(surge(&world), "detach wait wait");
    world.now = 30;
    assert_eq!(surge(&world), "abort abort wait");
}

#[test]
fn behind_a_pdb_a_denied_detach_is_retried_until_the_pdb_opens() {
    let mut world = denied(1);
    (world.pods[0].blocking_pdb, world.now) = (Some(blocking_pdb()), 1);
    assert_eq!(surge(&world), "keep");
    world.now = 9000;
    assert_eq!(surge(&world), "detach");
    (world.pods[0].blocking_pdb, world.pods[0].pdb_blocked_at) = (None, at(8999));
    assert_eq!(surge(&world), "go");
}

#[test]
fn behind_a_pdb_a_timeout_is_followed_by_a_pause_and_another_attempt() {
    let mut world = World::new(1, 1);
    world.request(0);
    let failure = SurgeFailure::TimedOut("Timed out.".to_owned());
    world.pods[0].failed_attempt = Some(FailedSurgeAttempt::new(failure, 0, at(600), at(600)));
    for (now, has_pdb, expected) in [(629, true, "keep"), (630, true, "detach"), (629, false, "go")] {
        (world.now, world.pods[0].blocking_pdb) = (now, has_pdb.then(blocking_pdb));
        assert_eq!(surge(&world), expected, "{now}");
    }
}

#[test]
fn a_replica_that_has_recovered_is_no_longer_excused() {
    let mut world = World::new(3, 1);
    world.request(0);
    (world.pods[2].ready_since, world.now) = (None, 100);
    world.evict_at(100);
    world
        .pods
        .iter_mut()
        .filter(|pod| pod.created == at(0))
        .for_each(|pod| pod.ready_since = Some(at(0)));
    assert_eq!(world.evict_at(102), 0);
    world.start_pods();
    assert_eq!(world.evict_at(103), 1);
}

#[test]
fn the_next_replacement_starts_when_the_pod_before_it_has_left_its_services() {
    let mut world = World::new(2, 1);
    (0..2).for_each(|index| world.request(index));
    world.evict_at(0);
    world.start_pods();
    world.reconcile(|| true);
    assert_eq!(
        (world.pods[0].stage, surge(&world).as_str()),
        (WorkloadStage::Evicting, "wait")
    );
    (world.pods[0].ready_since, world.pods[0].has_left_services) = (None, true);
    assert_eq!(surge(&world), "detach");
    // A PDB whose status lagged behind the replacement has rejected the first attempt to evict the pod.
    world.pods[0].stage = WorkloadStage::Rejected;
    assert_eq!(surge(&world), "detach");
}

#[test]
fn the_replica_that_an_abort_has_left_is_surged_after_a_scale_down_to_one() {
    let mut world = World::new(2, 1);
    world.quota = 2;
    (0..2).for_each(|index| world.request(index));
    assert_eq!([0, 30].map(|now| world.evict_at(now)), [0, 1]);
    assert_eq!(surge(&world), "wait");
    world.deployment.replicas = 1;
    world.sync_replica_sets();
    assert_eq!(surge(&world), "detach");
}

#[test]
fn a_denial_is_outdated_by_another_detach_or_by_an_attempt_that_is_left_out() {
    let world = denied(1);
    for (now, has_surged, expected) in [(1, false, false), (1, true, true), (2, false, true)] {
        assert_eq!(world.pods[0].is_denial_outdated(at(now), has_surged), expected);
    }
    let timeout = FailedSurgeAttempt::new(SurgeFailure::TimedOut("Timed out.".to_owned()), 0, at(0), at(0));
    let timed_out = WorkloadPod {
        failed_attempt: Some(timeout),
        ..WorkloadPod::default()
    };
    assert!(!timed_out.is_denial_outdated(at(9000), true));
}

#[test]
fn the_queue_does_not_time_out_behind_a_pod_that_has_a_limit_of_its_own() {
    let mut world = World::new(1, 1);
    world.request(0);
    world.evict_at(0);
    let ahead = &mut world.pods[0];
    for (stage, is_at_hook, expected) in [
        (WorkloadStage::Later, true, true),
        (WorkloadStage::Rejected, true, true),
        (WorkloadStage::Evicting, false, true),
        (WorkloadStage::Before, false, true),
        (WorkloadStage::Later, false, false),
        (WorkloadStage::Rejected, false, false),
        (WorkloadStage::Active(at(0)), false, false),
    ] {
        (ahead.stage, ahead.is_at_hook) = (stage, is_at_hook);
        assert_eq!(ahead.pauses_queue(), expected, "{stage:?} {is_at_hook}");
    }
    (ahead.stage, ahead.detachment) = (WorkloadStage::Before, None);
    assert!(!ahead.pauses_queue());
}

#[test]
fn the_wait_names_why_the_replacement_fails_and_an_earlier_deadline() {
    let mut world = World::new(1, 1);
    world.has_startups = true;
    world.request(0);
    world.evict_at(0);
    world.pending(|pod| pod.stuck_reason = Some("ImagePullBackOff".to_owned()));
    (world.pods[0].deadline, world.now) = (Some(at(100)), 10);
    let verdict = format!("{:?}", world.reconcile(|| true));
    assert!(
        verdict.contains("(ImagePullBackOff). It waits until 1970-01-01T00:01:40Z"),
        "{verdict}"
    );
}
