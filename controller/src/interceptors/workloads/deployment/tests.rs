//! The decision against a model of the Deployment and ReplicaSet controllers, whose steps interleave at random. The
//! decision has no memory, so a restart of Drydock is a plan that is carried out in part.

use drydock_client::reason::Reason;
use drydock_drain::surge::{Deployment, Method, Release, Skip};
use fastrand::Rng;

use super::decide::{View, decide};
use crate::interceptors::workloads::model::fixtures::{at, completed, member, timer};
use crate::interceptors::workloads::model::{Member, Stage, Verdict, Verdicts};

struct World {
    deployment: Deployment,
    revision: usize,
    pods: Vec<Member>,
    serial: usize,
    now: i64,
    /// Where a request goes after the turn.
    next: Stage,
    replaced: usize,
    timeouts: usize,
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
            next: Stage::Evicting,
            replaced: 0,
            timeouts: 0,
        };
        world.sync_replica_sets();
        world.start_pods();
        world
    }

    fn current(&self) -> String {
        format!("rs-{}", self.revision)
    }

    fn count(&self, is_meant: impl Fn(&Member) -> bool) -> usize {
        self.pods.iter().filter(|pod| is_meant(pod)).count()
    }

    fn has_old_pods(&self) -> bool {
        self.count(|pod| pod.release.is_none() && pod.owner != self.current()) > 0
    }

    /// A surplus costs unready pods first, then the newest.
    fn sync_replica_sets(&mut self) {
        let (current, replicas) = (self.current(), self.deployment.replicas);
        for _ in self.count(|pod| pod.owner == current)..replicas {
            self.serial += 1;
            let pod = member(&format!("web-{}", self.serial), Stage::Unrequested);
            self.pods.push(Member {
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
                pod.release.is_some() || !is_ready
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
        self.pods[index].stage = Stage::Active(at(self.now));
        self.pods[index].request_uid = self.serial.to_string();
    }

    /// Carries out each write and verdict for which `lands` holds, and checks the invariants.
    fn reconcile(&mut self, mut lands: impl FnMut() -> bool) -> Verdicts {
        let (before, current, deployment) = (self.pods.clone(), self.current(), self.deployment.clone());
        let view = View {
            deployment: &deployment,
            current: &current,
            is_rolled_out: !self.has_old_pods(),
            failure: None,
            members: &before,
            timer: timer(self.now),
        };
        let decision = decide(&view, |pod| match pod.ready_since {
            None => Err(Skip::NotReady),
            _ if deployment.replicas == 0 => Err(Skip::NoReplicas),
            _ if deployment.max_surge == 0 => Ok(Method::Paced),
            _ => Ok(Method::Surge),
        });
        let index = |uid: &str| before.iter().position(|pod| pod.uid == uid).unwrap();
        let mut unwritten = decision.undo.len() + decision.release.len();
        for pod in decision.undo.iter().filter(|_| lands()) {
            let pod = &mut self.pods[index(&pod.uid)];
            assert!(
                !matches!(pod.stage, Stage::Later | Stage::Evicting),
                "undone too late"
            );
            pod.owner = pod.release.take().unwrap().replica_set_uid;
            unwritten -= 1;
        }
        for pod in decision.release.iter().filter(|_| lands()) {
            let pod = &mut self.pods[index(&pod.uid)];
            assert_eq!(pod.owner, current);
            pod.release = Some(Release {
                replica_set: current.clone(),
                replica_set_uid: std::mem::take(&mut pod.owner),
                request_uid: pod.request_uid.clone(),
                time: at(self.now),
            });
            let owned = self.count(|pod| pod.release.is_none()).max(deployment.replicas);
            let total = owned + self.count(|pod| pod.release.is_some());
            assert!(
                total <= deployment.replicas + deployment.max_surge,
                "more than maxSurge"
            );
            unwritten -= 1;
        }
        let mut finals: Vec<_> = decision
            .verdicts
            .iter()
            .filter(|(_, verdict)| verdict.is_final())
            .collect();
        finals.sort_by_key(|(_, verdict)| matches!(verdict, Verdict::TimedOut(_)));
        for (uid, verdict) in finals.into_iter().filter(|_| unwritten == 0 && lands()) {
            self.pods[index(uid)].stage = self.next;
            if matches!(verdict, Verdict::TimedOut(_)) {
                let is_overdue =
                    |pod: &Member| matches!(pod.stage, Stage::Active(since) if since <= at(self.now - 600));
                assert!(before.iter().any(is_overdue) && self.pods[index(uid)].release.is_none());
                self.timeouts += 1;
            } else if before[index(uid)].ready_since.is_some() {
                let ready_by = at(self.now - i64::from(deployment.min_ready_seconds));
                let staying = self.count(|pod| {
                    !pod.stage.is_past() && pod.ready_since.is_some_and(|since| since <= ready_by)
                });
                assert!(
                    staying + usize::from(deployment.max_surge == 0) >= deployment.replicas,
                    "too few are left"
                );
                self.replaced += 1;
            }
        }
        decision.verdicts
    }

    fn step(&mut self, random: &mut Rng) {
        let index = random.usize(..self.pods.len().max(1));
        match (random.u8(..40), self.pods.get(index).map(|pod| pod.stage)) {
            (0, _) => self.deployment.replicas = random.usize(..7),
            (1, _) if random.bool() => self.revision += 1,
            (2, _) => self.now += random.i64(0..500),
            (3, Some(_)) => self.pods[index].stage = Stage::Unrequested,
            (4, Some(_)) => self.pods[index].ready_since = None,
            (5, Some(Stage::Evicting)) => self.pods[index].stage = Stage::Rejected,
            (6..16, Some(Stage::Unrequested)) => self.request(index),
            (6..16, Some(Stage::Later)) => self.pods[index].stage = Stage::Evicting,
            (6..16, Some(Stage::Evicting | Stage::Rejected)) => drop(self.pods.remove(index)),
            (16..26, Some(_)) => _ = self.pods[index].ready_since.get_or_insert(at(self.now)),
            (26..32, _) => self.sync_replica_sets(),
            _ => drop(self.reconcile(|| random.u8(..5) > 0)),
        }
        self.now += 1;
    }
}

#[test]
fn any_history_keeps_the_invariants_and_leaves_nothing_behind() {
    let (mut replaced, mut timeouts) = (0, 0);
    for seed in 0..1000 {
        println!("seed {seed}");
        let mut random = Rng::with_seed(seed);
        let mut world = World::new(random.usize(1..7), random.usize(..4));
        world.deployment.min_ready_seconds = random.i32(0..2) * 10;
        world.next = [Stage::Evicting, Stage::Later][random.usize(..2)];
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
            world.count(|pod| pod.release.is_some() || pod.stage != Stage::Unrequested),
            0
        );
        world.start_pods();
        world.sync_replica_sets();
        assert!(world.pods.len() == world.deployment.replicas && !world.has_old_pods());
        replaced += world.replaced;
        timeouts += world.timeouts;
    }
    assert!(
        replaced > 1000 && timeouts > 100,
        "{replaced} replaced, {timeouts} timed out"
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
        assert_eq!(world.reconcile(|| true)["web-1"], Verdict::Wait(reason, message));
    }
    world.request(1);
    world.now = 600;
    world.reconcile(|| true);
    assert_eq!(world.timeouts, 2);
}

#[test]
fn after_the_turn_the_timer_stops_and_a_later_interceptor_outlasts_a_rollout() {
    for (stage, has_new_template, is_undone) in [
        (Stage::Rejected, false, false),
        (Stage::Rejected, true, true),
        (Stage::Later, true, false),
        (Stage::Unrequested, false, true),
    ] {
        let mut world = World::new(1, 1);
        world.request(0);
        world.reconcile(|| true);
        world.sync_replica_sets();
        world.start_pods();
        assert_eq!(completed(&world.reconcile(|| true)), ["web-1"]);
        (world.pods[0].stage, world.revision, world.now) = (stage, usize::from(has_new_template), 9999);
        world.reconcile(|| true);
        assert_eq!(world.pods[0].release.is_none(), is_undone, "{stage:?}");
    }
}

#[test]
fn a_pdb_that_closes_during_a_surge_undoes_the_release() {
    let mut world = World::new(1, 1);
    world.request(0);
    world.reconcile(|| true);
    world.sync_replica_sets();
    let view = View {
        deployment: &world.deployment,
        current: &world.current(),
        is_rolled_out: true,
        failure: None,
        members: &world.pods,
        timer: timer(0),
    };
    assert!(!view.needs_node());
    let decision = decide(&view, |_| Err(Skip::ClosedBudget("web".to_owned())));
    assert_eq!(decision.undo.len(), 1);
}
