//! Tests the decision about surges against a model of the Deployment and ReplicaSet controllers, whose steps interleave at
//! random.
//!
//! The model simulates a restart of Drydock by carrying out only a part of a decision.

mod argo;
mod capacity;
mod changes;
mod older;
mod soft_spread;

use std::assert_matches;
use std::collections::HashMap;
use std::time::Duration;

use drydock_client::reason::Reason;
use drydock_drain::surge::{
    Deployment, Detachment, NoSurgeReason, SchedulingObstacle, StartupTimes, SurgeMethod,
};
use fastrand::Rng;

use super::decide::{Decision, decide};
use super::update::{Revision, UpdateState, source_replica_set};
use super::view::View;
use crate::interceptors::workloads::model::fixtures::{at, completed, member, timer};
use crate::interceptors::workloads::model::{
    AwaitedLease, Verdicts, WorkloadPod, WorkloadStage, WorkloadVerdict,
};
use crate::interceptors::workloads::surge_result::SurgeResult;

struct World {
    deployment: Deployment,
    revision: usize,
    pods: Vec<WorkloadPod>,
    serial: usize,
    now: i64,
    /// The stage that a pod gets once the Deployment interceptor has completed for it.
    next: WorkloadStage,
    replaced: usize,
    timeouts: usize,
    aborts: usize,
    /// The most pods that may exist.
    quota: usize,
    budget_allows: bool,
    obstacle: Option<SchedulingObstacle>,
    /// Whether the surge's timeout is extended according to how long the pods took to start.
    has_startups: bool,
}

impl World {
    fn new(replicas: usize, max_surge: usize) -> Self {
        let deployment = Deployment {
            replicas,
            max_surge,
            max_unavailable: 1,
            is_observed: true,
            ..Deployment::default()
        };
        let mut world = Self {
            deployment,
            revision: 0,
            pods: Vec::new(),
            serial: 0,
            now: 0,
            next: WorkloadStage::Evicting,
            replaced: 0,
            timeouts: 0,
            aborts: 0,
            quota: usize::MAX,
            budget_allows: true,
            obstacle: None,
            has_startups: false,
        };
        world.sync_replica_sets();
        world.start_pods();
        world
    }

    fn current(&self) -> String {
        format!("rs-{}", self.revision)
    }

    fn count(&self, is_meant: impl Fn(&WorkloadPod) -> bool) -> usize {
        self.pods.iter().filter(|pod| is_meant(pod)).count()
    }

    fn has_old_pods(&self) -> bool {
        self.count(|pod| pod.detachment.is_none() && pod.owner != self.current()) > 0
    }

    /// The desired replicas of each ReplicaSet that is not scaled to zero. The old ReplicaSets are scaled to zero once the
    /// current one has enough ready pods.
    fn scaled_up(&self) -> HashMap<String, usize> {
        let (current, replicas) = (self.current(), self.deployment.replicas);
        let is_ready = self.count(|pod| pod.owner == current && pod.ready_since.is_some()) >= replicas;
        let first = if is_ready { self.revision } else { 0 };
        (first..=self.revision)
            .filter(|_| replicas > 0)
            .map(|revision| (format!("rs-{revision}"), replicas))
            .collect()
    }

    /// Creates and deletes pods as the ReplicaSets would. A ReplicaSet with too many pods deletes unready ones first.
    fn sync_replica_sets(&mut self) {
        let (current, replicas) = (self.current(), self.deployment.replicas);
        for _ in self.count(|pod| pod.owner == current)..replicas {
            if self.pods.len() >= self.quota {
                break;
            }
            self.serial += 1;
            let pod = member(&format!("web-{}", self.serial), WorkloadStage::Unrequested);
            self.pods.push(WorkloadPod {
                owner: current.clone(),
                created: at(self.now),
                ready_since: None,
                ..pod
            });
        }
        self.pods.sort_by_key(|pod| pod.ready_since.is_none());
        let is_ready = self.count(|pod| pod.owner == current && pod.ready_since.is_some()) >= replicas;
        let mut kept = 0..replicas;
        self.pods.retain(|pod| {
            if pod.owner == current {
                kept.next().is_some()
            } else {
                pod.detachment.is_some() || !is_ready
            }
        });
    }

    fn start_pods(&mut self) {
        for pod in &mut self.pods {
            pod.ready_since.get_or_insert(at(self.now));
        }
    }

    fn request(&mut self, index: usize) {
        self.serial += 1;
        self.pods[index].stage = WorkloadStage::Active(at(self.now));
        self.pods[index].is_deferred = false;
        self.pods[index].request_uid = self.serial.to_string();
    }

    fn view<'a>(&self, deployment: &'a Deployment, current: &'a str, members: &'a [WorkloadPod]) -> View<'a> {
        let is_short = self.count(|pod| pod.owner == current) < deployment.replicas;
        View {
            deployment,
            source: Revision {
                uid: current,
                replicas: deployment.replicas,
                failure: (is_short && self.pods.len() >= self.quota).then_some("exceeded quota"),
            },
            update: if self.has_old_pods() {
                UpdateState::Progressing
            } else {
                UpdateState::Complete
            },
            scaled_up: self.scaled_up(),
            has_spread: self.obstacle == Some(SchedulingObstacle::Spread),
            awaits_soft_spread: self.obstacle == Some(SchedulingObstacle::SoftSpread)
                && members.iter().all(|pod| pod.deadline.is_none()),
            budget_allows: self.budget_allows,
            members,
            timer: if self.has_startups {
                timer(self.now).for_starts(members)
            } else {
                timer(self.now)
            },
        }
    }

    /// Reconciles at this time, evicts the pods for which the interceptor has completed, and returns their number.
    fn evict_at(&mut self, now: i64) -> usize {
        self.now = now;
        self.reconcile(|| true);
        let evicted = self.count(|pod| pod.stage.is_past());
        self.pods.retain(|pod| !pod.stage.is_past());
        self.sync_replica_sets();
        evicted
    }

    /// Applies `change` to each pod that is not ready.
    fn pending(&mut self, change: impl Fn(&mut WorkloadPod)) {
        self.pods
            .iter_mut()
            .filter(|pod| pod.ready_since.is_none())
            .for_each(change);
    }

    /// Makes a decision, carries it out, and checks the invariants. A write or verdict is dropped if `is_applied` returns false.
    fn reconcile(&mut self, mut is_applied: impl FnMut() -> bool) -> Verdicts {
        for pod in &mut self.pods {
            pod.was_ready |= pod.ready_since.is_some();
        }
        let (before, current, deployment) = (self.pods.clone(), self.current(), self.deployment.clone());
        let view = self.view(&deployment, &current, &before);
        let obstacle = self.obstacle;
        let decision = decide(&view, |pod| match pod.ready_since {
            None => Err(NoSurgeReason::NotReady),
            _ if deployment.replicas == 0 => Err(NoSurgeReason::NoReplicas(deployment.kind)),
            _ if deployment.max_surge == 0 => Ok(SurgeMethod::Paced),
            _ => Ok(obstacle.map_or(SurgeMethod::Surge, SurgeMethod::EvictFirst)),
        });
        let index = |uid: &str| before.iter().position(|pod| pod.uid == uid).unwrap();
        let mut unwritten = decision.reattach.len() + decision.detach.len() + decision.resumed.len();
        for pod in decision.resumed.iter().filter(|_| is_applied()) {
            let record = self.pods[index(&pod.uid)].detachment.as_mut().unwrap();
            record.request_uid.clone_from(&pod.request_uid);
            unwritten -= 1;
        }
        for pod in decision.reattach.iter().filter(|_| is_applied()) {
            let pod = &mut self.pods[index(&pod.uid)];
            let is_too_late = matches!(pod.stage, WorkloadStage::Later | WorkloadStage::Evicting)
                && view.scaled_up.contains_key(pod.source());
            assert!(!is_too_late, "its ReplicaSet would delete a pod past its hooks");
            pod.owner = pod.detachment.take().unwrap().replica_set_uid;
            unwritten -= 1;
        }
        for pod in decision.detach.iter().filter(|_| is_applied()) {
            let pod = &mut self.pods[index(&pod.uid)];
            assert_eq!(pod.owner, current);
            pod.detachment = Some(Detachment {
                replica_set: current.clone(),
                replica_set_uid: std::mem::take(&mut pod.owner),
                replicas: Some(deployment.replicas),
                request_uid: pod.request_uid.clone(),
                time: at(self.now),
                unavailable: decision.unavailable,
                lease: None,
                was_unmarked: false,
            });
            let owned = self
                .count(|pod| pod.detachment.is_none())
                .max(deployment.replicas);
            // A pod that stays detached after a cancellation is in no surge.
            let total =
                owned + self.count(|pod| pod.detachment.is_some() && pod.stage != WorkloadStage::Unrequested);
            assert!(
                total <= deployment.replicas + deployment.max_surge,
                "more than maxSurge"
            );
            unwritten -= 1;
        }
        if unwritten == 0 {
            self.report(&before, &decision, is_applied);
        }
        decision.verdicts
    }

    fn report(
        &mut self,
        before: &[WorkloadPod],
        decision: &Decision<'_>,
        mut is_applied: impl FnMut() -> bool,
    ) {
        let index = |uid: &str| before.iter().position(|pod| pod.uid == uid).unwrap();
        let unready_before = |time| {
            before
                .iter()
                .filter(|pod| pod.created < time && pod.ready_since.is_none())
                .count()
        };
        for uid in &decision.deferred {
            self.pods[index(uid)].is_deferred = true;
        }
        let mut finals: Vec<_> = decision
            .verdicts
            .iter()
            .filter(|(_, verdict)| verdict.is_final())
            .collect();
        finals.sort_by_key(|(uid, verdict)| match verdict {
            WorkloadVerdict::TimedOut(_) => 2,
            WorkloadVerdict::Aborted(_) => 1,
            _ => u8::from(before[index(uid)].is_deferred),
        });
        // A detached pod may be evicted although some replicas that are older than its surge are unavailable. The verdicts of one
        // decision take effect in any order, so check each verdict against the largest such number of replicas.
        let detached = finals
            .iter()
            .filter_map(|(uid, _)| before[index(uid)].detachment.as_ref());
        let unavailable = detached
            .map(|detachment| detachment.unavailable + unready_before(detachment.time))
            .max()
            .unwrap_or_default();
        for (uid, verdict) in finals.into_iter().filter(|_| is_applied()) {
            self.pods[index(uid)].stage = self.next;
            if matches!(verdict, WorkloadVerdict::TimedOut(_)) {
                let is_overdue = |pod: &WorkloadPod| matches!(pod.stage, WorkloadStage::Active(since) if since <= at(self.now - 600));
                let mut records = before.iter().flat_map(|pod| &pod.detachment);
                assert!(before.iter().any(is_overdue) || records.any(|one| one.time <= at(self.now - 600)));
                let mut kept = self.pods[index(uid)].detachment.iter();
                assert!(kept.all(|one| unready_before(one.time) > 0));
                self.timeouts += 1;
            } else if before[index(uid)].ready_since.is_some() {
                self.check_what_stays(&before[index(uid)], verdict, unavailable);
            }
        }
    }

    fn check_what_stays(&mut self, pod: &WorkloadPod, verdict: &WorkloadVerdict, unavailable: usize) {
        let deployment = &self.deployment;
        let ready_by = at(self.now - i64::from(deployment.min_ready_seconds));
        let staying =
            self.count(|pod| !pod.stage.is_past() && pod.ready_since.is_some_and(|since| since <= ready_by));
        if pod.is_deferred || matches!(verdict, WorkloadVerdict::Aborted(_)) {
            assert!(
                staying > 0 || pod.caller_may_time_out || pod.prolongs_outage || deployment.replicas == 0,
                "the last replica was let go"
            );
            self.aborts += 1;
            return;
        }
        let is_paced = deployment.max_surge == 0 || self.obstacle.is_some();
        let missing = unavailable.max(usize::from(is_paced));
        assert!(staying + missing >= deployment.replicas, "too few are left");
        self.replaced += 1;
    }

    fn step(&mut self, random: &mut Rng) {
        let index = random.usize(..self.pods.len().max(1));
        match (random.u8(..40), self.pods.get(index).map(|pod| pod.stage)) {
            (0, _) => self.deployment.replicas = random.usize(..7),
            (1, _) if random.bool() => self.revision += 1,
            (2, _) => self.now += random.i64(0..500),
            (3, Some(_)) => self.pods[index].stage = WorkloadStage::Unrequested,
            (4, Some(_)) => self.pods[index].ready_since = None,
            (5, Some(WorkloadStage::Evicting)) => self.pods[index].stage = WorkloadStage::Rejected,
            (6, Some(_)) => self.pods[index].is_failing = true,
            (6..16, Some(WorkloadStage::Unrequested)) => self.request(index),
            (6..16, Some(WorkloadStage::Later)) => self.pods[index].stage = WorkloadStage::Evicting,
            (6..16, Some(WorkloadStage::Evicting | WorkloadStage::Rejected)) => drop(self.pods.remove(index)),
            (16..26, Some(_)) => _ = self.pods[index].ready_since.get_or_insert(at(self.now)),
            (26..32, _) => self.sync_replica_sets(),
            _ => drop(self.reconcile(|| random.u8(..5) > 0)),
        }
        self.now += 1;
    }
}

#[test]
fn any_history_keeps_the_invariants_and_leaves_nothing_behind() {
    let (mut replaced, mut timeouts, mut aborts) = (0, 0, 0);
    for seed in 0..1000 {
        println!("seed {seed}");
        let mut random = Rng::with_seed(seed);
        let mut world = World::new(random.usize(1..7), random.usize(..4));
        world.deployment.min_ready_seconds = random.i32(0..2) * 10;
        world.next = [WorkloadStage::Evicting, WorkloadStage::Later][random.usize(..2)];
        for _ in 0..200 {
            world.step(&mut random);
        }
        let has_room = random.bool();
        for _ in 0..50 {
            world.reconcile(|| true);
            world.pods.retain(|pod| !pod.stage.is_past());
            world.sync_replica_sets();
            if has_room {
                world.start_pods();
            }
            world.now += 30;
        }
        assert_eq!(
            world.count(|pod| pod.detachment.is_some() || pod.stage != WorkloadStage::Unrequested),
            0
        );
        world.start_pods();
        world.sync_replica_sets();
        assert!(world.pods.len() == world.deployment.replicas && !world.has_old_pods());
        replaced += world.replaced;
        timeouts += world.timeouts;
        aborts += world.aborts;
    }
    assert!(
        replaced > 1000 && timeouts > 100 && aborts > 10,
        "{replaced} replaced, {timeouts} timed out, {aborts} aborted"
    );
}

#[test]
fn slow_replacements_do_not_time_out_the_pods_behind_them() {
    for max_surge in 0..3 {
        let mut world = World::new(5, max_surge);
        (0..5).for_each(|index| world.request(index));
        for _ in 0..6 {
            for _ in 0..3 {
                world.reconcile(|| true);
                world.pods.retain(|pod| !pod.stage.is_past());
                world.sync_replica_sets();
            }
            world.now += 599;
            world.reconcile(|| true);
            world.start_pods();
        }
        assert_eq!((world.replaced, world.timeouts), (5, 0));
    }
}

#[test]
fn a_stuck_replacement_blocks_after_30_seconds_and_one_timeout_covers_all() {
    let mut world = World::new(2, 1);
    world.deployment.has_own_timeout = true;
    world.request(0);
    world.reconcile(|| true);
    world.sync_replica_sets();
    for (now, scheduler, reason, words) in [
        (29, None, None, "become ready"),
        (30, None, Some(Reason::ReplacementNotReady), "become ready"),
        (
            599,
            Some("No room."),
            Some(Reason::ReplacementUnschedulable),
            "be scheduled: No room",
        ),
    ] {
        world.now = now;
        world.pods[2].unschedulable = scheduler.map(str::to_owned);
        let message = format!("Waiting for the replacement web-4 to {words}.");
        assert_eq!(
            world.reconcile(|| true)["web-1"],
            WorkloadVerdict::Wait(reason, message)
        );
    }
    world.request(1);
    world.now = 600;
    world.reconcile(|| true);
    assert_eq!(world.timeouts, 2);
}

#[test]
fn after_the_turn_the_timer_stops_and_a_pod_returns_only_to_a_replica_set_that_wants_none() {
    type Change = fn(&mut World);
    let deploying: Change = |world| world.revision += 1;
    let deployed: Change = |world| {
        world.revision += 1;
        world.sync_replica_sets();
        world.start_pods();
    };
    let stopped: Change = |world| world.deployment.replicas = 0;
    let cases: [(WorkloadStage, Change, bool); 8] = [
        (WorkloadStage::Rejected, |_| {}, false),
        (WorkloadStage::Rejected, deploying, false),
        (WorkloadStage::Rejected, deployed, true),
        (WorkloadStage::Later, deploying, false),
        (WorkloadStage::Later, deployed, true),
        (WorkloadStage::Later, stopped, true),
        (WorkloadStage::Evicting, deployed, true),
        (WorkloadStage::Unrequested, |_| {}, true),
    ];
    for (case, (stage, change, is_reattached)) in cases.into_iter().enumerate() {
        let mut world = World::new(1, 1);
        world.request(0);
        world.reconcile(|| true);
        world.sync_replica_sets();
        world.start_pods();
        let verdicts = world.reconcile(|| true);
        assert_eq!(completed(&verdicts), ["web-1"]);
        assert_matches!(
            verdicts["web-1"],
            WorkloadVerdict::Complete(SurgeResult::Surged, _)
        );
        (world.pods[0].stage, world.now) = (stage, 9999);
        change(&mut world);
        world.reconcile(|| true);
        assert_eq!(world.pods[0].detachment.is_none(), is_reattached, "case {case}");
    }
}

#[test]
fn a_pdb_that_closes_during_a_surge_reattaches_the_pod() {
    let mut world = World::new(1, 1);
    world.request(0);
    world.reconcile(|| true);
    world.sync_replica_sets();
    let current = world.current();
    let view = world.view(&world.deployment, &current, &world.pods);
    assert!(!view.needs_node());
    let decision = decide(&view, |_| Err(NoSurgeReason::BudgetNeverAllows("web".to_owned())));
    assert_eq!(decision.reattach.len(), 1);
    assert_matches!(
        decision.verdicts["web-1"],
        WorkloadVerdict::Complete(SurgeResult::Budget, _)
    );
}

fn unschedulable(pod: &mut WorkloadPod) {
    pod.unschedulable = Some("No room.".to_owned());
}

#[test]
fn a_surge_is_aborted_after_30_seconds_unless_waiting_can_help() {
    type Change = fn(&mut World);
    let cases: [(usize, Change, usize); 7] = [
        (3, |world| world.pending(unschedulable), 1),
        (3, |world| world.pending(|pod| pod.is_failing = true), 1),
        (3, |_| {}, 0),
        (1, |world| world.pending(unschedulable), 0),
        (
            3,
            |world| {
                world.pending(unschedulable);
                world.pending(|pod| pod.is_capacity_coming = true);
            },
            0,
        ),
        (
            3,
            |world| {
                world.pending(unschedulable);
                world.budget_allows = false;
            },
            0,
        ),
        (
            3,
            |world| {
                world.pending(unschedulable);
                world.deployment.has_own_timeout = true;
            },
            0,
        ),
    ];
    for (case, (replicas, change, evicted)) in cases.into_iter().enumerate() {
        let mut world = World::new(replicas, 1);
        world.request(0);
        world.evict_at(0);
        change(&mut world);
        assert_eq!(
            [29, 30].map(|now| world.evict_at(now)),
            [0, evicted],
            "case {case}"
        );
        assert_eq!(world.count(|pod| pod.detachment.is_some()), 1 - evicted);
    }
}

#[test]
fn an_abort_covers_all_waiting_pods_and_the_last_goes_once_another_is_available() {
    for max_surge in [1, 4] {
        let mut world = World::new(4, max_surge);
        world.quota = 4;
        (0..4).for_each(|index| world.request(index));
        assert_eq!([0, 30, 31].map(|now| world.evict_at(now)), [0, 3, 0]);
        assert_eq!(world.count(|pod| pod.detachment.is_some()), 0);
        world.start_pods();
        assert_eq!(world.evict_at(32), 1);
    }
}

#[test]
fn a_replica_that_was_unavailable_before_delays_a_surge_by_30_seconds() {
    let mut world = World::new(3, 1);
    world.pods[2].ready_since = None;
    world.now = 100;
    world.request(0);
    world.evict_at(100);
    assert_eq!(world.evict_at(200), 0, "the replacement is starting");
    world.pods.last_mut().unwrap().ready_since = Some(at(200));
    assert_eq!((world.evict_at(200), world.aborts), (1, 0));
}

#[test]
fn pods_with_a_spread_go_one_at_a_time_and_keep_a_replica() {
    let mut world = World::new(2, 2);
    world.obstacle = Some(SchedulingObstacle::Spread);
    world.deployment.max_unavailable = 2;
    (0..2).for_each(|index| world.request(index));
    assert_eq!([0, 100].map(|now| world.evict_at(now)), [1, 0]);
    assert_eq!(world.count(|pod| pod.detachment.is_some()), 0);
    // If the evicted pod's replacement fails to start, only a surge of the remaining pod keeps the application up.
    world.pending(|pod| pod.is_failing = true);
    assert_eq!(world.evict_at(101), 0);
    assert_eq!(world.count(|pod| pod.detachment.is_some()), 1);
}

#[test]
fn in_a_stalled_rollout_a_pod_is_replaced_by_its_own_replica_set() {
    let revisions = ["old", "new"].map(|uid| Revision {
        uid,
        replicas: 1,
        failure: None,
    });
    let old = WorkloadPod {
        owner: "old".to_owned(),
        ..member("a", WorkloadStage::Active(at(0)))
    };
    let new = WorkloadPod {
        owner: "new".to_owned(),
        ready_since: None,
        ..member("b", WorkloadStage::Unrequested)
    };
    let members = [old, new];
    for (now, is_paused, expected) in [
        (29, false, ("new", UpdateState::Progressing)),
        (30, false, ("old", UpdateState::Stalled)),
        (0, true, ("old", UpdateState::Stalled)),
    ] {
        let deployment = Deployment {
            replicas: 1,
            is_paused,
            ..Deployment::default()
        };
        let (set, update) = source_replica_set(&deployment, &revisions, &members, at(now)).unwrap();
        assert_eq!((set.uid, update), expected);
    }
}

#[test]
fn the_last_pod_of_a_hook_is_surged_last_although_it_was_requested_first() {
    let mut world = World::new(2, 2);
    world.pods[0].rank = drydock_drain::hooks::EvictionRank(1);
    let detached = |world: &mut World| {
        world.reconcile(|| true);
        [0, 1].map(|index| world.pods[index].detachment.is_some())
    };
    world.request(0);
    assert_eq!(detached(&mut world), [false, false]);
    // A `wait` hook holds the other pod, which must be evicted first, for longer than the surge's timeout.
    (world.pods[1].stage, world.pods[1].progresses_until) = (WorkloadStage::Before, jiff::Timestamp::MAX);
    world.now = 1000;
    assert_eq!((detached(&mut world), world.timeouts), ([false, false], 0));
    world.request(1);
    assert_eq!(detached(&mut world), [false, true]);
    assert_eq!(detached(&mut world), [true, true]);
}

#[test]
fn the_timeout_of_a_queued_pod_counts_from_when_its_sibling_left_its_hook() {
    let mut world = World::new(2, 1);
    world.next = WorkloadStage::Later;
    (0..2).for_each(|index| world.request(index));
    world.reconcile(|| true);
    world.sync_replica_sets();
    world.start_pods();
    world.reconcile(|| true);
    world.pods[1].paused_at = at(3000);
    for (now, timeouts) in [(3599, 0), (3600, 1)] {
        world.now = now;
        world.reconcile(|| true);
        assert_eq!(world.timeouts, timeouts);
    }
}

#[test]
fn a_pod_that_has_handed_over_is_surged_and_a_leader_goes_for_the_replacement_that_needs_its_lease() {
    let world = World::new(2, 1);
    let (deployment, current, mut pods) = (world.deployment.clone(), world.current(), world.pods.clone());
    (pods[0].stage, pods[0].ready_since, pods[0].is_unready_by_hook) =
        (WorkloadStage::Active(at(0)), None, true);
    let decision = decide(&world.view(&deployment, &current, &pods), |_| {
        Ok(SurgeMethod::Surge)
    });
    assert_eq!((decision.detach.len(), decision.unavailable), (1, 0));

    let mut world = World::new(1, 1);
    world.request(0);
    world.reconcile(|| true);
    world.sync_replica_sets();
    let mut pods = world.pods.clone();
    pods[0].lease = Some(AwaitedLease {
        name: "lock".to_owned(),
        is_certain: true,
    });
    let decision = decide(&world.view(&world.deployment, &current, &pods), |_| {
        Ok(SurgeMethod::Surge)
    });
    assert_eq!(completed(&decision.verdicts), ["web-1"]);
    assert_eq!((decision.lease_holders.len(), decision.reattach.len()), (1, 0));
}

/// A Deployment whose pods took 15 minutes to start. The evictions of all pods are requested, and the first pod is detached.
fn slow_starters(replicas: usize) -> World {
    let mut world = World::new(replicas, 1);
    world.has_startups = true;
    world.now = 1;
    for index in 0..replicas {
        world.request(index);
        world.pods[index].startup = Some(StartupTimes {
            took: Duration::from_mins(15),
            ..StartupTimes::default()
        });
    }
    world.evict_at(1);
    world
}

#[test]
fn slow_starters_are_replaced_in_turn_without_a_timeout_or_an_abort() {
    let mut world = slow_starters(3);
    for now in (11..3000).step_by(10) {
        world.pending(|pod| pod.ready_since = (at(now - 900) >= pod.created).then(|| at(now)));
        world.evict_at(now);
    }
    assert_eq!((world.replaced, world.timeouts, world.aborts), (3, 0, 0));
}

#[test]
fn only_a_running_replacement_gets_longer_and_its_time_counts_from_its_node() {
    type Change = fn(&mut WorkloadPod);
    let cases: [(Change, i64, &str); 5] = [
        (|_| {}, 1801, "00:30:01Z at most: the old pod took 15m"),
        (|pod| pod.bound_at = Some(at(481)), 2281, "00:38:01Z"),
        (|pod| pod.bound_at = Some(at(9000)), 2401, "00:40:01Z"),
        (
            unschedulable,
            601,
            "00:10:01Z at most: the controller's --surge-timeout is 10m",
        ),
        (|pod| pod.is_failing = true, 601, "--surge-timeout"),
    ];
    for (change, end, words) in cases {
        let mut world = slow_starters(1);
        world.pending(change);
        world.now = end - 1;
        let verdict = format!("{:?}", world.reconcile(|| true));
        assert!(verdict.contains(words), "{verdict}");
        assert_eq!((world.evict_at(end), world.timeouts), (1, 1), "{words}");
    }
}

#[test]
fn a_slow_starter_with_a_lease_waits_to_the_end_and_then_keeps_its_replacement() {
    let mut world = slow_starters(1);
    world.pods[0].lease = Some(AwaitedLease {
        name: "lock".to_owned(),
        is_certain: false,
    });
    for (now, expected) in [(1800, 0), (1801, 1)] {
        world.now = now;
        let current = world.current();
        let view = world.view(&world.deployment, &current, &world.pods);
        let decision = decide(&view, |_| Ok(SurgeMethod::Surge));
        assert_eq!(completed(&decision.verdicts).len(), expected);
        assert!(decision.reattach.is_empty());
    }
}

#[test]
fn a_detached_pod_that_goes_without_its_replacement_has_not_succeeded() {
    for is_replaced in [true, false] {
        let mut world = World::new(1, 1);
        world.request(0);
        world.evict_at(0);
        if is_replaced {
            world.start_pods();
        } else {
            world.pods[0].ready_since = None;
        }
        let verdict = world.reconcile(|| true)["web-1"].clone();
        assert!(verdict.is_final());
        assert_eq!(verdict.once_begun().gives_up(), !is_replaced);
    }
}
