//! Updates the drain history when a pod leaves a drained node, when a workload recovers, and when a workload is removed.
//!
//! A *harm* is the history's entry for a workload that suffered in a drain. A *task* is a pod that runs to completion, unlike a
//! replica of a service. The *drainer* is the program that drains the node, and a *hook* is an EvictionHook.

use std::collections::{BTreeSet, HashMap};

use drydock_machinery::excerpt;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::ObjectReference;

use super::availability::{AvailabilityTracker, WorkloadImpact};
use super::drained_node::DrainedNode;
use super::loss::IndirectLoss;
use super::outcome::{HookResult, Outcome, PodOutcome};
use super::record::{DrainRecord, Harm, History, RecordingGap, WorkloadEffect};
use super::workload::{JOB, WorkloadRef};

/// The largest expected difference between the times at which two replicas of the controller see the same departure.
const MAX_REPLICA_SKEW: SignedDuration = SignedDuration::from_mins(1);
/// The size limit of `DrainRecord::last`, which names the workload whose pod left the node last. A tenant chooses that name, so
/// it can be long.
const MAX_LAST_WORKLOAD_BYTES: usize = 80;
/// A workload whose object cannot be read counts as removed if it has had no pods since it went down, and this much time has
/// passed. That applies only if its last ready pod was neither evicted nor preempted.
const UNCONFIRMED_FOR: SignedDuration = SignedDuration::from_mins(10);
/// In a foreground deletion, a workload's object is removed after its pods. This is the longest expected delay between the two.
const FOREGROUND_DELETION: SignedDuration = SignedDuration::from_mins(1);
/// How many gaps in the recording are kept. Beyond that, the oldest are merged.
const MAX_GAPS: usize = 50;
/// How soon after cordoning a node `kubectl drain` is expected to remove the first pod.
const FIRST_REMOVAL_DELAY: SignedDuration = SignedDuration::from_secs(5);

/// A pod that has left a node that is being drained.
#[derive(Debug, Clone, Default, PartialEq)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct PodDeparture {
    /// When the controller saw that the pod's deletion had begun, or that the pod had ended.
    pub at: Timestamp,
    /// The resource version of that change.
    pub revision: u64,
    /// The pod's node.
    pub drained_node: DrainedNode,
    /// When the pod's EvictionRequest was created.
    pub requested: Option<Timestamp>,
    /// The pod's name.
    pub pod: String,
    /// The pod's workload.
    pub workload: WorkloadRef,
    /// A reference to the workload, for an Event.
    pub regarding: ObjectReference,
    /// See [`other_owner`](super::other_owner).
    pub owner: Option<String>,
    /// Whether the pod is a task, and not a replica of a service. A pod without a controller counts as a task too.
    pub is_task: bool,
    /// Whether an operator manages the pod; see [`has_operator`](super::has_operator).
    pub has_operator: bool,
    /// Whether the pod has ended by itself while the drain waited.
    pub has_finished: bool,
    /// Whether the pod is a task that a hook with the action `wait` selects.
    pub has_wait: bool,
    /// Whether the pod left through the eviction API.
    pub is_evicted: bool,
    /// Whether a disruption other than an eviction has stopped the pod, such as a preemption, a taint or a node's shutdown. A
    /// plain deletion does not count, whoever made it.
    pub was_stopped: bool,
    /// Whether no other pod left the node at the same moment, and the node is merely cordoned, by kubectl or by an unknown
    /// program. That suggests that no drain is going on, since a drainer would remove several pods together.
    pub is_isolated: bool,
    /// Whether the pod had started. False for a task that is merely missing from a relist, since that task may have finished.
    pub was_running: bool,
    /// What the departure means for the workload's availability.
    pub impact: WorkloadImpact,
    /// The Services that have lost their last ready endpoint.
    pub services: BTreeSet<String>,
    /// How the pod left.
    pub outcome: PodOutcome,
}

impl PodDeparture {
    /// Whether the pod's owner may have deleted it because its work was done. A CI runner does that, whereas a Job deletes its
    /// pods only to abort them.
    fn may_be_done(&self) -> bool {
        self.outcome.outcome == Outcome::Deleted && !self.was_stopped && self.workload.kind != JOB
    }

    /// What the departure did to the workload. `None` if there is nothing to record, as for a replica that had not started or
    /// whose workload was already down, unless its hook failed.
    fn effect(&self) -> Option<WorkloadEffect> {
        let PodOutcome { outcome, hook, .. } = self.outcome;
        if self.has_finished {
            return Some(WorkloadEffect::Finished);
        }
        if self.impact.down_since.is_some() {
            return Some(WorkloadEffect::Down);
        }
        if self.is_task {
            let may_be_done = self.may_be_done();
            // Count the task as finished: the drain was still waiting for the hook, so the pod's owner has presumably deleted the
            // pod.
            if may_be_done && self.has_wait && hook == HookResult::Unfinished {
                return Some(WorkloadEffect::Finished);
            }
            // Do not attribute the deletion to the owner in a drain by kubectl, which deletes pods itself with
            // `--disable-eviction`.
            let is_by_owner = may_be_done && self.drained_node.drainer != "kubectl";
            let effect = if !self.services.is_empty() {
                WorkloadEffect::Down
            } else if hook == HookResult::Completed {
                WorkloadEffect::HandedOver
            } else {
                WorkloadEffect::Interrupted
            };
            return (self.was_running && !is_by_owner).then_some(effect);
        }
        match (outcome, hook) {
            _ if !self.services.is_empty() => Some(WorkloadEffect::Down),
            (_, HookResult::Failed) => Some(WorkloadEffect::Interrupted),
            _ if !self.impact.is_served || !self.was_running => None,
            _ if hook.was_not_honored() => Some(WorkloadEffect::Interrupted),
            _ if outcome.is_failed_surge() => Some(WorkloadEffect::Degraded),
            (Outcome::Surged, _) => Some(WorkloadEffect::Replaced),
            (_, HookResult::Completed) => Some(WorkloadEffect::HandedOver),
            _ => Some(WorkloadEffect::Served),
        }
    }
}

/// What a replica of the controller has seen of a pod.
#[derive(Debug, Clone, PartialEq)]
pub enum PodObservation {
    /// The pod has left a node that is being drained.
    Departure(PodDeparture),
    /// The pod was preempted, or has stopped serving without leaving a drained node.
    Loss(IndirectLoss),
}

impl From<PodDeparture> for PodObservation {
    fn from(departure: PodDeparture) -> Self {
        Self::Departure(departure)
    }
}

impl PodObservation {
    /// When the change of the pod was observed.
    pub const fn at(&self) -> Timestamp {
        match self {
            Self::Departure(PodDeparture { at, .. }) | Self::Loss(IndirectLoss { at, .. }) => *at,
        }
    }

    const fn revision(&self) -> u64 {
        match self {
            Self::Departure(PodDeparture { revision, .. }) | Self::Loss(IndirectLoss { revision, .. }) => {
                *revision
            }
        }
    }

    /// The workload and the impact, if this observation begins an outage.
    fn outage(&self) -> Option<(WorkloadRef, WorkloadImpact)> {
        let (workload, impact) = match self {
            Self::Departure(one) => (&one.workload, one.impact),
            Self::Loss(one) => (&one.victim.workload, one.impact),
        };
        impact.down_since.map(|_| (workload.clone(), impact))
    }
}

/// Whether a workload that has no pods should have some, according to its spec.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WantsReplicas {
    /// The spec asks for at least one replica.
    Yes,
    /// The workload was deleted, or scaled to zero.
    No,
    /// The workload's object cannot be read.
    Unknown,
}

impl History {
    /// An empty history that begins at this time.
    pub fn beginning(since: Timestamp) -> Self {
        Self {
            since,
            observed_until: since,
            ..Self::default()
        }
    }

    /// Whether the history already includes this observation, because the controller replica that wrote the history saw the same
    /// pod change.
    pub fn contains(&self, observation: &PodObservation) -> bool {
        // The time is compared too, because resource versions go back when a cluster is restored.
        observation.revision() <= self.revision
            && observation.at().duration_since(self.observed_until) <= MAX_REPLICA_SKEW
    }

    /// Records that a controller watched the cluster from `from` to `until`. Returns whether that leaves a gap after the period
    /// that was recorded before.
    pub fn observe(&mut self, from: Timestamp, until: Timestamp) -> bool {
        let has_gap = from > self.observed_until;
        if has_gap {
            match self.gaps.last_mut() {
                Some(last) if last.until >= self.observed_until => {
                    (last.from, last.until) = (last.from.min(self.observed_until), from);
                }
                _ => self.gaps.push(RecordingGap {
                    from: self.observed_until,
                    until: from,
                }),
            }
        }
        if self.gaps.len() > MAX_GAPS {
            let oldest = self.gaps.remove(0);
            if let Some(next) = self.gaps.first_mut() {
                next.from = oldest.from;
            }
        }
        self.observed_until = self.observed_until.max(from).max(until);
        has_gap
    }

    /// Records observations, in their order. Returns whether anything has changed.
    pub fn add_all(&mut self, observations: impl IntoIterator<Item = impl Into<PodObservation>>) -> bool {
        let mut outages: HashMap<WorkloadRef, Vec<WorkloadImpact>> = HashMap::new();
        let mut has_changed = false;
        for observation in observations.into_iter().map(Into::<PodObservation>::into) {
            self.revision = observation.revision();
            let outage = observation.outage();
            let is_added = match observation {
                PodObservation::Departure(departure) if self.is_without_drain(&departure) => false,
                PodObservation::Departure(departure) => {
                    self.add(departure);
                    true
                }
                PodObservation::Loss(loss) => self.add_loss(loss),
            };
            has_changed |= is_added;
            if let Some((workload, impact)) = outage.filter(|_| is_added) {
                outages.entry(workload).or_default().push(impact);
            }
        }
        // End the ongoing outage of a workload that went down again: it must have been up in between, however briefly.
        for harm in self.ongoing() {
            let mut own = outages.get(&harm.workload).into_iter().flatten();
            // Require a later `up_since` too. A later `down_since` alone could be the same outage, as timed by another controller
            // replica.
            let is_next =
                |next: &&WorkloadImpact| next.down_since > Some(harm.since) && next.up_since >= harm.since;
            if let Some(next) = own.find(is_next) {
                harm.end(next.up_since);
            }
        }
        has_changed
    }

    /// Whether the departure seems to be no part of a drain, because the pod's owner has deleted the pod on a node that is merely
    /// cordoned.
    ///
    /// The node looks the same after `kubectl cordon` as during `kubectl drain --disable-eviction`. So the result is false if
    /// there is any other sign of a drain.
    fn is_without_drain(&self, departure: &PodDeparture) -> bool {
        let drained_node = &departure.drained_node;
        let Some(signaled_at) = drained_node.signaled_at else {
            return false;
        };
        let follows_cordon = |at: Timestamp| at.duration_since(signaled_at).abs() <= FIRST_REMOVAL_DELAY;
        let is_sign_of_drain = |drain: &DrainRecord| {
            // A drain of another node that began right at this cordon is a sign too: kubectl cordons all its nodes first, and
            // then drains one after another. See `RunDrain` in
            // <https://github.com/kubernetes/kubernetes/blob/v1.37.2/staging/src/k8s.io/kubectl/pkg/cmd/drain/drain.go>.
            let is_same_command = drain.drainer == drained_node.drainer && follows_cordon(drain.started);
            is_same_command || (drain.node == drained_node.node && drained_node.continues(drain))
        };
        departure.is_isolated
            && departure.may_be_done()
            && (departure.is_task || !departure.effect().is_some_and(WorkloadEffect::is_harm))
            && departure.requested.is_none()
            && !follows_cordon(departure.at)
            && !self.drains.iter().any(is_sign_of_drain)
    }

    fn add(&mut self, departure: PodDeparture) {
        let effect = departure.effect();
        let Some(drain) = self.drain_entry(&departure.drained_node, departure.at) else {
            return;
        };
        drain.is_unfinished = true;
        drain.pods += 1;
        drain.ended = drain.ended.max(departure.at);
        drain.last = excerpt::cut(&departure.workload.to_string(), MAX_LAST_WORKLOAD_BYTES).into_owned();
        let requested = departure
            .requested
            .map(|at| departure.drained_node.drain_start(at));
        drain.started = requested.map_or(drain.started, |at| at.min(drain.started));
        let Some(effect) = effect else { return };
        if departure.has_operator && !departure.is_task && departure.impact.down_since.is_none() {
            drain.operated.insert(departure.workload.to_string());
        }
        if let (WorkloadEffect::Replaced, Some(source)) = (effect, departure.outcome.opted_in_by) {
            *drain.surged_pods.entry(source).or_default() += 1;
        }
        if !effect.is_harm() {
            drain.tally(effect).ids.insert(departure.workload.id());
            return;
        }
        let is_down = effect == WorkloadEffect::Down;
        // If the outage was already recorded when the pod became unready, update that harm with the cause instead of adding
        // another.
        let is_same = |harm: &Harm| {
            harm.is_indirect()
                && harm.workload == departure.workload
                && harm.is_outage_of(&departure.pod, departure.impact)
        };
        if let Some(since) = departure.impact.down_since
            && let Some(harm) = drain.harms.iter_mut().find(|harm| is_same(harm))
        {
            (harm.since, harm.pod_outcome, harm.is_evicted) =
                (since, departure.outcome, departure.is_evicted);
            return;
        }
        let mut earlier = drain
            .harms
            .iter()
            .filter(|harm| harm.workload == departure.workload && !harm.is_indirect());
        let has_lost_hook = departure.outcome.hook.was_not_honored();
        let is_as_bad = |harm: &Harm| {
            harm.effect == effect && (harm.pod_outcome.hook.was_not_honored() || !has_lost_hook)
        };
        if !is_down && earlier.any(is_as_bad) {
            return;
        }
        let has_event = effect != WorkloadEffect::Interrupted || has_lost_hook;
        let (services, awaited_services) = departure.impact.split(departure.services);
        drain.harms.push(Harm {
            workload: departure.workload,
            pod: departure.pod,
            effect,
            services,
            awaited_services,
            since: departure.impact.down_since.unwrap_or(departure.at),
            until: None,
            pod_outcome: departure.outcome,
            owner: departure.owner,
            is_task: departure.is_task,
            is_evicted: departure.is_evicted,
            is_unconfirmed: is_down,
            is_metering: is_down,
            metered_seconds: None,
            regarding: has_event.then(|| Box::new(departure.regarding)),
        });
    }

    /// The outages of the workloads that still have no ready pod.
    fn ongoing(&mut self) -> impl Iterator<Item = &mut Harm> {
        let harms = self.drains.iter_mut().flat_map(|drain| &mut drain.harms);
        harms.filter(|harm| harm.is_ongoing() && harm.services.is_empty())
    }

    /// Ends the outages of the workloads that are up again. Returns whether anything has changed, and the workloads that are
    /// still down and have no pod at all, for [`Self::record_wants_replicas`].
    pub fn end_recovered_outages(&mut self, tracker: &AvailabilityTracker) -> (bool, Vec<WorkloadRef>) {
        let (mut has_changed, mut empty) = (false, Vec::new());
        for harm in self.ongoing() {
            let found = tracker.of(&harm.workload);
            if found.ready > 0 || found.up_since > harm.since {
                harm.end(found.up_since);
                has_changed = true;
            } else if found.pods > 0 {
                has_changed |= std::mem::take(&mut harm.is_unconfirmed);
            } else {
                empty.push(harm.workload.clone());
            }
        }
        (has_changed, empty)
    }

    /// Confirms or ends the outage of a workload that has no pods, depending on whether its spec still wants replicas. Returns
    /// whether anything has changed.
    ///
    /// An outage is *unconfirmed* while the owner may have removed the workload on purpose. If the workload turns out to be
    /// removed, such an outage is dropped from the history.
    pub fn record_wants_replicas(
        &mut self,
        workload: &WorkloadRef,
        wanted: WantsReplicas,
        now: Timestamp,
    ) -> bool {
        let mut has_changed = false;
        for drain in &mut self.drains {
            drain.harms.retain_mut(|harm| {
                if !harm.is_ongoing() || harm.workload != *workload {
                    return true;
                }
                let may_be_by_owner = !harm.is_evicted && harm.pod_outcome.outcome != Outcome::Preempted;
                let is_removed = match wanted {
                    WantsReplicas::No => true,
                    WantsReplicas::Unknown if may_be_by_owner => {
                        harm.is_unconfirmed && now.duration_since(harm.since) > UNCONFIRMED_FOR
                    }
                    WantsReplicas::Yes
                        if may_be_by_owner && now.duration_since(harm.since) < FOREGROUND_DELETION =>
                    {
                        false
                    }
                    // Confirm the outage. If the pod was evicted or preempted, do so at once: an owner that removes a workload
                    // would have deleted the pod instead.
                    WantsReplicas::Yes | WantsReplicas::Unknown => {
                        has_changed |= std::mem::take(&mut harm.is_unconfirmed);
                        false
                    }
                };
                has_changed |= is_removed;
                if is_removed {
                    harm.until = Some(now);
                    harm.awaited_services.clear();
                }
                !(is_removed && harm.is_unconfirmed)
            });
        }
        has_changed
    }
}
