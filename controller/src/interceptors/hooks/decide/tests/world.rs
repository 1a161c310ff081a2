//! A model of a cluster with one workload, for tests of the decision about an EvictionHook. It stores the hooks' slots, runs
//! their Jobs and HTTP calls, and advances each EvictionRequest from one hook to the next.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use drydock_client::evictionhook::{EvictionHook, Phase, Slot, interceptor_name};
use drydock_client::reason::Reason;
use drydock_drain::hooks::slots;
use drydock_machinery::interceptors::hook::Selection;
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

use crate::controllers::evictionrequest::budget::Budget;
use crate::fixtures::{merge, typed};
use crate::interceptors::hooks::decide::decide;
use crate::interceptors::hooks::model::{
    ActionProgress, Effect, HookEvaluation, HookPod, HookStage, HookVerdict, MemberHealth, View,
};

pub(super) const OWNER: &str = "owner";

pub(super) fn interceptor(index: usize) -> String {
    interceptor_name(&format!("hook{index}"))
}

pub(super) fn budget(name: &str, allowed_disruptions: usize) -> Budget {
    Budget {
        name: name.to_owned(),
        disruptions_allowed: allowed_disruptions.try_into().unwrap(),
        is_observed: true,
        ..Budget::default()
    }
}

/// Where the controller dies in a reconcile.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Crash {
    Never,
    BeforeStoring,
    AfterStoring,
    AfterActing,
}

#[derive(Debug, Clone)]
pub(super) struct Pod {
    /// The pod as the decision sees it. `World::members` fills in the fields that differ between hooks, such as `request.stage`.
    pub(super) member: HookPod,
    /// The index of the active hook, and when that hook became active; `None` without an EvictionRequest. An index past the last
    /// hook means that the pod may be evicted.
    pub(super) turn: Option<(usize, Timestamp)>,
    pub(super) evaluation: HookEvaluation,
}

#[derive(Debug)]
pub(super) struct World {
    pub(super) hooks: Vec<EvictionHook>,
    pub(super) pods: Vec<Pod>,
    /// How many pods the owner wants; `None` if that is unknown to the hooks.
    pub(super) replicas: Option<usize>,
    /// How many disruptions the PDB allows; `None` if there is no PDB.
    pub(super) allowed_disruptions: Option<usize>,
    /// When the next decision is due, according to the last decision.
    pub(super) next: Option<Timestamp>,
    pub(super) jobs: BTreeMap<String, ActionProgress>,
    /// The Jobs that were deleted and whose pod is terminating.
    pub(super) stopping: BTreeSet<String>,
    /// The HTTP calls in progress, by the hook's index and the pod's UID.
    pub(super) calls: BTreeMap<(usize, String), (Slot, Effect, Option<ActionProgress>)>,
    /// The pods that were sent a POST and no DELETE since, each as the hook's index and the pod's UID.
    pub(super) posted: BTreeSet<(usize, String)>,
    /// The last verdict about each pod, by name.
    pub(super) verdicts: BTreeMap<String, HookVerdict>,
    pub(super) now: Timestamp,
    uids: u32,
}

impl World {
    /// A world with the ready pods `db-0`, `db-1` and so on, and hooks with these specs. No eviction is requested yet.
    pub(super) fn new(pods: usize, specs: &[Value]) -> Self {
        let hook = |(index, patch): (usize, &Value)| {
            let mut spec = json!({"podSelector": {}, "timeoutSeconds": 100});
            merge(&mut spec, patch);
            let name = format!("hook{index}");
            typed(
                json!({"metadata": {"name": name, "namespace": "shop", "uid": name, "generation": 1}, "spec": spec}),
            )
        };
        let mut world = Self {
            hooks: specs.iter().enumerate().map(hook).collect(),
            pods: Vec::new(),
            replicas: Some(pods),
            allowed_disruptions: None,
            next: None,
            jobs: BTreeMap::new(),
            stopping: BTreeSet::new(),
            calls: BTreeMap::new(),
            posted: BTreeSet::new(),
            verdicts: BTreeMap::new(),
            now: Timestamp::from_second(1000).unwrap(),
            uids: 0,
        };
        for index in 0..pods {
            world.create(&format!("db-{index}"), "a").health = MemberHealth::Ready;
        }
        world.pass(60);
        world
    }

    /// Creates an unready pod.
    pub(super) fn create(&mut self, name: &str, zone: &str) -> &mut HookPod {
        let member = HookPod {
            name: name.to_owned(),
            uid: self.uid(),
            owner: OWNER.to_owned(),
            zone: Some(zone.to_owned()),
            created: self.now,
            health: MemberHealth::Unready,
            is_selected: true,
            ..HookPod::default()
        };
        self.pods.push(Pod {
            member,
            turn: None,
            evaluation: HookEvaluation::Applies,
        });
        &mut self.pods.last_mut().unwrap().member
    }

    fn uid(&mut self) -> String {
        self.uids += 1;
        format!("uid-{}", self.uids)
    }

    pub(super) fn pod(&mut self, name: &str) -> &mut Pod {
        self.pods.iter_mut().find(|pod| pod.member.name == name).unwrap()
    }

    pub(super) fn request(&mut self, name: &str) {
        let (uid, now) = (self.uid(), self.now);
        let pod = self.pod(name);
        (pod.member.request.uid, pod.turn) = (uid, Some((0, now)));
    }

    pub(super) fn cancel(&mut self, name: &str) {
        let pod = self.pod(name);
        assert!(!pod.member.request.is_cancellation_forbidden);
        pod.member.request.uid.clear();
        pod.turn = None;
    }

    pub(super) fn remove(&mut self, name: &str) {
        self.pods.retain(|pod| pod.member.name != name);
    }

    pub(super) fn pass(&mut self, seconds: i64) {
        self.now += SignedDuration::from_secs(seconds);
    }

    pub(super) fn change(&mut self, patch: &Value) {
        let hook = &mut self.hooks[0];
        let mut spec = json!(hook.spec);
        merge(&mut spec, patch);
        hook.spec = typed(spec);
        hook.metadata.generation = hook.metadata.generation.map(|old| old + 1);
    }

    /// The names of the pods that have passed all hooks.
    pub(super) fn passed(&self) -> Vec<&str> {
        let passed = self.pods.iter().filter(|pod| self.has_passed(pod));
        passed.map(|pod| pod.member.name.as_str()).collect()
    }

    pub(super) fn has_passed(&self, pod: &Pod) -> bool {
        pod.turn.is_some_and(|(index, _)| index == self.hooks.len())
    }

    /// The first hook's slots.
    pub(super) fn slots(&self) -> Vec<(&str, Phase)> {
        slots(&self.hooks[0])
            .iter()
            .map(|slot| (slot.pod.as_str(), slot.phase.clone()))
            .collect()
    }

    /// The first hook's first slot.
    pub(super) fn slot(&self) -> &Slot {
        &slots(&self.hooks[0])[0]
    }

    pub(super) fn blocked(&self, name: &str) -> (Option<Reason>, &str) {
        match &self.verdicts[name] {
            HookVerdict::Wait { reason, message, .. } => (*reason, message),
            HookVerdict::Complete(message) => panic!("{name} has completed: {message}"),
        }
    }

    /// Sets the progress of the Job or call of the first hook's first slot, and reconciles.
    pub(super) fn finish(&mut self, progress: ActionProgress) {
        let slot = &slots(&self.hooks[0])[0];
        match self.calls.get_mut(&(0, slot.uid.clone())) {
            Some(call) => call.2 = Some(progress),
            None => *self.jobs.get_mut(&slot.job).unwrap() = progress,
        }
        self.settle();
    }

    pub(super) fn settle(&mut self) {
        for index in (0..self.hooks.len()).flat_map(|index| [index; 2]) {
            self.reconcile(index, Crash::Never);
        }
    }

    fn members(&self, index: usize) -> Vec<HookPod> {
        let member = |pod: &Pod| {
            let mut member = pod.member.clone();
            member.request.stage = match pod.turn {
                None => HookStage::Unrequested,
                Some((active, since)) if active == index => HookStage::Active(since),
                Some((active, _)) if active < index => HookStage::Before,
                Some(_) => HookStage::Past,
            };
            member.request.passed.extend((0..index).map(interceptor));
            member.request.active = pod.turn.map_or_default(|turn| interceptor(turn.0));
            member.request.is_evicting = self.has_passed(pod);
            let allowed_disruptions = self
                .allowed_disruptions
                .filter(|_| member.health == MemberHealth::Ready);
            member
                .budgets
                .extend(allowed_disruptions.map(|allowed_disruptions| budget("pdb", allowed_disruptions)));
            member
        };
        self.pods.iter().map(member).collect()
    }

    fn progress(&self, index: usize, slot: &Slot) -> Option<ActionProgress> {
        if self.stopping.contains(&slot.job) {
            Some(ActionProgress::Running(String::new()))
        } else if slot.job.is_empty() {
            self.calls.get(&(index, slot.uid.clone()))?.2.clone()
        } else {
            Some(
                self.jobs
                    .get(&slot.job)
                    .cloned()
                    .unwrap_or(ActionProgress::Absent),
            )
        }
    }

    pub(super) fn reconcile(&mut self, index: usize, crash: Crash) {
        let hook = &self.hooks[index];
        let progress = slots(hook)
            .iter()
            .filter_map(|slot| Some((slot.uid.clone(), self.progress(index, slot)?)));
        let decision = decide(View {
            hook,
            selection: &Selection::of(hook).unwrap(),
            members: &self.members(index),
            replicas: &self
                .replicas
                .map(|count| (OWNER.to_owned(), count))
                .into_iter()
                .collect(),
            evaluations: &self
                .pods
                .iter()
                .map(|pod| (pod.member.uid.clone(), pod.evaluation.clone()))
                .collect(),
            progress: &progress.collect(),
            now: self.now,
        });
        self.next = decision.next;
        for name in &decision.obsolete_jobs {
            let deleted = self.jobs.remove(name);
            assert!(
                !matches!(deleted, Some(ActionProgress::Running(_))),
                "{name} runs"
            );
        }
        if crash != Crash::BeforeStoring {
            let hook = &mut self.hooks[index];
            let status = hook.status.get_or_insert_default();
            status.slots.clone_from(&decision.slots);
            status.observed_generation = hook.metadata.generation;
        }
        if matches!(crash, Crash::Never | Crash::AfterActing) {
            self.act(index, &decision.slots, &decision.effects);
        }
        if crash != Crash::Never {
            return self.calls.clear();
        }
        for pod in &mut self.pods {
            let Some(verdict) = decision.verdicts.get(&pod.member.uid) else {
                continue;
            };
            assert_eq!(pod.turn.unwrap().0, index, "a verdict outside the hook's turn");
            if matches!(verdict, HookVerdict::Complete(_)) {
                (pod.turn, pod.member.request.is_cancellation_forbidden) =
                    (Some((index + 1, self.now)), false);
            }
            self.verdicts.insert(pod.member.name.clone(), verdict.clone());
        }
    }

    fn act(&mut self, index: usize, slots: &[Slot], effects: &[(String, Effect)]) {
        let mut before: HashMap<_, _> = self.calls.extract_if(.., |key, _| key.0 == index).collect();
        for (uid, effect) in effects {
            let slot = slots.iter().find(|slot| slot.uid == *uid);
            let pod = self.pods.iter_mut().find(|pod| pod.member.uid == *uid);
            match effect {
                Effect::AllowCancellation => pod.unwrap().member.request.is_cancellation_forbidden = false,
                Effect::StartJob => {
                    pod.unwrap().member.request.is_cancellation_forbidden = true;
                    self.jobs
                        .entry(slot.unwrap().job.clone())
                        .or_insert(ActionProgress::Running(String::new()));
                }
                Effect::StopJob => self
                    .stopping
                    .extend(self.jobs.remove_entry(&slot.unwrap().job).map(|job| job.0)),
                Effect::Post | Effect::Delete => {
                    let (key, slot) = ((index, uid.clone()), slot.unwrap());
                    let known = before
                        .remove(&key)
                        .filter(|call| (call.0.attempt, call.1) == (slot.attempt, *effect));
                    if *effect == Effect::Post {
                        self.posted.insert(key.clone());
                    } else {
                        self.posted.remove(&key);
                    }
                    self.calls
                        .insert(key, known.unwrap_or((slot.clone(), *effect, None)));
                }
            }
        }
    }
}
