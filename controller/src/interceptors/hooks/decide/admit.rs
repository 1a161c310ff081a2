//! Decides which pods of an EvictionHook (a *hook*) get a slot, and in which order.
//!
//! A *slot* is an entry in the hook's status. A hook's *group* limits how many of its pods may be unavailable at once, and
//! [`HookGroup`] counts those pods. An HTTP call or a Job implies a group. With a group, a pod needs a slot before the hook acts
//! on it. A *request* is a pod's EvictionRequest. A pod is *active* while the hook is the active interceptor of its request. The
//! hook's `group.last` selects pods that are *evicted last*. A *surge* starts a pod's replacement before the pod is evicted.
//!
//! Two rules prevent deadlocks. First, a pod that is evicted last normally waits for the group's other pods. It does not wait for
//! one that is stuck at an earlier interceptor, if that interceptor may in turn be waiting for the last pod (`will_arrive`).
//! Second, two requests whose interceptors are in opposite orders do not wait for each other (`find_deadlocks`).

use std::cmp::Reverse;
use std::collections::HashSet;

use drydock_client::evictionhook::{MAX_SLOTS, Phase, Slot, hook_name};
use drydock_client::reason::Reason;
use drydock_drain::hooks::group::{GroupInput, HookGroup};
use drydock_drain::hooks::{EvictionRank, REQUEST_ARRIVAL_WAIT, waits_for_slot_without_limit};
use drydock_drain::phrases::InterceptorOutcome;
use drydock_drain::surge::DEFAULT_TIMEOUT;
use jiff::{SignedDuration, Timestamp};

use super::budgets::PdbReservations;
use super::{HookRound, NOT_SELECTED, after, attempt};
use crate::interceptors::hooks::model::{HookPod, HookStage, MemberHealth};
use crate::last_checks::{EvictionBlocked, EvictionBlocker};
use crate::runtime::conditions::whole_seconds;

/// The minimum time without a change of any slot after which a pod stops waiting for a free slot. The hook's timeout applies
/// instead if it is longer. See `slot_wait_deadline`.
const MIN_SLOT_WAIT: SignedDuration = SignedDuration::from_secs(30);

/// A pod that needs a slot, and the time at which the hook was activated for its request.
type SlotCandidate<'a> = (&'a HookPod, Timestamp);

/// Why a pod does not get a slot now.
enum SlotBlocker<'a> {
    /// This other pod must be evicted first.
    Order(&'a HookPod),
    /// A pod that must be evicted first has no request yet. Wait for its request until this time.
    AwaitingRequests(Timestamp),
    /// The group has no free slot. The fields are the cause, as part of a sentence, and the time at which the pod stops waiting.
    Slot(String, Option<Timestamp>),
    /// A pre-eviction check has stopped the action, for example because an earlier `wait` hook is waiting for the pod again.
    LastCheck(EvictionBlocked),
    Budget(Option<Reason>, String),
}

/// What `admit` keeps track of while it goes through the queue of pods that need a slot.
struct SlotAdmission<'a> {
    group: HookGroup,
    pdb_reservations: PdbReservations,
    /// The selected pods, with or without a request, for which the hook has not been activated yet.
    not_yet_active: Vec<&'a HookPod>,
    /// The queued pods that have got no slot in this decision so far. The flag is true for a pod that `SlotBlocker::Budget`
    /// blocks. Pods that `SlotBlocker::Order` blocks are not listed.
    passed_over: Vec<(&'a HookPod, bool)>,
    /// Whether a replacement can still be expected for some slot: the slot's pod still exists, or a new pod is starting.
    is_replacing: bool,
}

impl<'a> HookRound<'a> {
    /// Frees the slots that no longer wait for a replacement, and decides about the active pods that have no slot.
    pub(super) fn admit(&mut self) {
        let (mut queue, not_yet_active) = self.without_slot();
        let (deadlocked_queued, deadlocked_with_slot) = self.find_deadlocks(&queue);
        // Break ties as a StatefulSet does, highest ordinal first. Its pods' names differ only in the ordinal, so compare the
        // names by length, and then as text.
        queue.sort_by_key(|&(one, since)| {
            let ordinal = Reverse((one.name.len(), &one.name));
            (
                !deadlocked_queued.contains(one.uid.as_str()),
                one.rank,
                &one.zone,
                since,
                ordinal,
            )
        });
        let mut admission = SlotAdmission {
            group: self.count_group(&deadlocked_with_slot),
            pdb_reservations: self.pdb_reservations(),
            not_yet_active,
            passed_over: Vec::new(),
            is_replacing: self.is_replacing(),
        };
        for (member, since) in queue {
            let limit = self.slot_wait_deadline(&admission, member, since);
            if self.skips_queue(member) || limit.is_some_and(|at| !self.is_future(at)) {
                self.free_replacing_slot();
            }
            match self.blocker(&admission, member, since, limit) {
                Some(blocker) => self.block(&mut admission, member, blocker),
                None => self.grant(&mut admission, member),
            }
        }
    }

    /// Returns the pods that need a slot now, and those that may need one later. Also decides about the active pods that need no
    /// slot.
    fn without_slot(&mut self) -> (Vec<SlotCandidate<'a>>, Vec<&'a HookPod>) {
        let with_slots: HashSet<_> = self.decision.slots.iter().map(|slot| slot.uid.clone()).collect();
        let (mut queue, mut not_yet_active) = (Vec::new(), Vec::new());
        for member in self
            .view
            .members
            .iter()
            .filter(|one| !with_slots.contains(&one.uid))
        {
            let stays_in_group = member.is_selected && member.health != MemberHealth::Terminating;
            match member.request.stage {
                HookStage::Active(since) if self.needs_slot(member) => queue.push((member, since)),
                HookStage::Active(since) => self.decide_without_slot(member, since),
                HookStage::Before | HookStage::Unrequested if stays_in_group => not_yet_active.push(member),
                _ => {}
            }
        }
        (queue, not_yet_active)
    }

    fn needs_slot(&self, member: &HookPod) -> bool {
        let has_group = self.view.selection.max_unavailable(1).is_some();
        has_group && member.is_selected && member.job.is_none() && member.health != MemberHealth::Terminating
    }

    fn decide_without_slot(&mut self, member: &HookPod, since: Timestamp) {
        if let Some(job) = &member.job {
            self.await_own_job(member, job);
        } else if member.health == MemberHealth::Terminating {
            self.skip_terminating(member);
        } else if !member.is_selected {
            self.complete(member, NOT_SELECTED);
        } else if let Some(message) = self.await_pod(member, since) {
            self.complete(member, message);
        }
    }

    /// Decides about a pod that belongs to one of the hook's own Jobs. The pod's eviction waits while that Job is running for a
    /// slot, unless the `ignoreBudgetsAfter` of the pod's request has passed.
    fn await_own_job(&mut self, member: &HookPod, job: &str) {
        let mut slots = self.decision.slots.iter();
        match slots.find(|slot| slot.job == job && attempt::is_acting(slot)) {
            Some(slot) if !member.request.is_escalated => {
                let message = format!(
                    "Waiting for Job {job}, which prepares the eviction of {}.",
                    slot.pod
                );
                let until = slot.deadline.as_ref().map(|time| time.0);
                self.wait(member, None, message, until);
            }
            _ => self.complete(
                member,
                InterceptorOutcome::Skipped.message("the hook does not wait for the pod's Job"),
            ),
        }
    }

    /// Finds deadlocks between two requests. Returns two sets of UIDs: the deadlocked pods in the queue, and the deadlocked pods
    /// that have a slot.
    ///
    /// In a deadlock, a pod with a slot is stuck at a later interceptor, which a queued pod has already passed. That interceptor
    /// may be waiting for the queued pod, while the queued pod waits for the slot. `admit` breaks the deadlock: it puts the
    /// queued pod first, and does not count the stuck pod's slot against the group's limit.
    ///
    /// Two requests can have their interceptors in different orders if a hook's action was changed, or Drydock was upgraded,
    /// after the first request was created and before the second.
    fn find_deadlocks(&self, queue: &[SlotCandidate<'a>]) -> (HashSet<&'a str>, HashSet<&'a str>) {
        let with_slots = self.decision.slots.iter().filter_map(|slot| self.member(slot));
        let stuck = with_slots.filter(|one| {
            one.request.stage == HookStage::Past
                && !one.request.is_evicting
                && !self.is_future(one.request.progresses_until)
        });
        let deadlocks = stuck.filter_map(|with_slot| {
            let active = &with_slot.request.active;
            // If the other interceptor is also a hook, it sees the same deadlock, and only one of the two hooks should exceed its
            // group's limit. Let the pods' UIDs decide which hook does.
            let yields = |to: &HookPod| hook_name(active).is_none() || to.uid < with_slot.uid;
            let (queued, _) = queue
                .iter()
                .find(|(one, _)| one.request.passed.contains(active) && yields(one))?;
            Some((queued.uid.as_str(), with_slot.uid.as_str()))
        });
        deadlocks.unzip()
    }

    /// Counts the group's unavailable pods, ignoring the slots of the `excused` pods. Also frees each slot in the phase
    /// Replacing, if its pod's replacement is ready or none is due.
    fn count_group(&mut self, excused: &HashSet<&str>) -> HookGroup {
        let members: Vec<_> = self.view.members.iter().map(HookPod::as_group_member).collect();
        let slots = self.decision.slots.iter();
        let slots: Vec<_> = slots
            .filter(|slot| !excused.contains(slot.uid.as_str()))
            .collect();
        let group = HookGroup::count(&GroupInput {
            spec: &self.view.hook.spec,
            members: &members,
            slots: &slots,
            replicas: self.view.replicas,
            now: self.view.now,
        });
        let replaced = self.decision.slots.extract_if(.., |slot| group.is_replaced(slot));
        let replaced: Vec<_> = replaced.collect();
        for slot in &replaced {
            self.discard_job(slot);
        }
        group
    }

    /// Whether the pod no longer waits for other pods of the group. That is so once its request's `ignoreBudgetsAfter` has
    /// passed. A pod that will be killed anyway, as by a node's shutdown, also stops waiting halfway to its request's deadline.
    fn skips_queue(&self, member: &HookPod) -> bool {
        let request = &member.request;
        request.is_escalated || request.halfway_to_kill.is_some_and(|at| !self.is_future(at))
    }

    fn is_replacing(&self) -> bool {
        let slots = &self.decision.slots;
        let Some(first) = slots.iter().map(attempt::since).min() else {
            return false;
        };
        let is_starting =
            |pod: &HookPod| pod.created >= first && pod.health != MemberHealth::Ready && !pod.is_stuck;
        slots.iter().any(|slot| self.member(slot).is_some()) || self.view.members.iter().any(is_starting)
    }

    /// If the hook's status has the maximum number of slots, frees a slot that only waits for a replacement.
    fn free_replacing_slot(&mut self) {
        let slots = &mut self.decision.slots;
        if slots.len() >= MAX_SLOTS
            && let Some(index) = slots.iter().position(|slot| slot.phase == Phase::Replacing)
        {
            let slot = slots.remove(index);
            self.discard_job(&slot);
        }
    }

    /// The time at which the pod stops waiting for a free slot, and may get one beyond the group's limit. `since` is when the pod
    /// became active.
    ///
    /// Always `None` if the hook declares a `group` or retries after a failure. Otherwise the earlier of two times, each of which
    /// may be missing. One is when the slots count as stalled, because none has changed for at least the hook's timeout. The
    /// other is the latest time at which the action can start before the request's deadline.
    fn slot_wait_deadline(
        &self,
        admission: &SlotAdmission<'a>,
        member: &HookPod,
        since: Timestamp,
    ) -> Option<Timestamp> {
        if waits_for_slot_without_limit(&self.view.hook.spec) {
            return None;
        }
        let slots = &self.decision.slots;
        let last_move = slots.iter().map(attempt::since).max();
        // While any slot's action is running, the slots do not count as stalled, since that action has its own timeout.
        let stalled = (!slots.iter().any(attempt::is_acting)).then(|| {
            let end = after(
                last_move.map_or(since, |at| at.max(since)),
                self.timeout().max(MIN_SLOT_WAIT),
            );
            let replaced = last_move
                .filter(|_| admission.is_replacing)
                .and_then(|at| at.checked_add(DEFAULT_TIMEOUT).ok());
            replaced.map_or(end, |replaced| replaced.max(end))
        });
        stalled.into_iter().chain(member.request.latest_hook_start).min()
    }

    fn blocker(
        &self,
        admission: &SlotAdmission<'a>,
        member: &HookPod,
        since: Timestamp,
        limit: Option<Timestamp>,
    ) -> Option<SlotBlocker<'a>> {
        if self.decision.slots.len() >= MAX_SLOTS {
            return Some(SlotBlocker::Slot(format!("all {MAX_SLOTS} are taken"), limit));
        }
        let request = &member.request;
        let has_time = [request.halfway_to_kill, request.latest_hook_start]
            .into_iter()
            .flatten()
            .all(|at| self.is_future(at));
        if let Some(failed_check) = request.failed_check.as_ref()
            && (has_time || (request.halfway_to_kill.is_none() && failed_check.cause.outlasts_drainer()))
        {
            return Some(SlotBlocker::LastCheck(failed_check.clone()));
        }
        if !self.skips_queue(member) {
            if let Some(blocker) = self.order(admission, member, since) {
                return Some(blocker);
            }
            if limit.is_none_or(|at| self.is_future(at))
                && let Some(cause) = admission
                    .group
                    .why_no_slot(self.view.selection, &member.as_group_member())
            {
                return Some(SlotBlocker::Slot(cause, limit));
            }
        }
        let (reason, message) = self.pdb_blocker(member, &admission.pdb_reservations)?;
        Some(SlotBlocker::Budget(reason, message))
    }

    /// What a pod that is evicted last must wait for, if anything. An unready pod does not wait, since keeping it longer would
    /// provide no service.
    fn order(
        &self,
        admission: &SlotAdmission<'a>,
        member: &HookPod,
        since: Timestamp,
    ) -> Option<SlotBlocker<'a>> {
        if member.rank == EvictionRank::FIRST || member.health != MemberHealth::Ready {
            return None;
        }
        let goes_first = |other: &HookPod| other.rank < member.rank;
        for &(other, lacks_budget) in &admission.passed_over {
            let waits_for_member = lacks_budget && member.holds_disruption;
            if goes_first(other) && !waits_for_member {
                return Some(SlotBlocker::Order(other));
            }
        }
        let not_yet_active = || {
            admission
                .not_yet_active
                .iter()
                .copied()
                .filter(|other| goes_first(other))
        };
        if let Some(other) = not_yet_active().find(|other| self.will_arrive(other, member)) {
            return Some(SlotBlocker::Order(other));
        }
        let arrival_deadline = after(since, REQUEST_ARRIVAL_WAIT);
        let may_be_requested = not_yet_active().any(|other| other.request.stage == HookStage::Unrequested);
        (may_be_requested && self.is_future(arrival_deadline))
            .then_some(SlotBlocker::AwaitingRequests(arrival_deadline))
    }

    /// Whether the request of `other` is expected to reach this hook even while `member` keeps waiting here.
    fn will_arrive(&self, other: &HookPod, member: &HookPod) -> bool {
        let blocks_nothing = member.request.passed.is_empty();
        other.request.stage == HookStage::Before
            && (blocks_nothing || other.is_surged || self.is_future(other.request.progresses_until))
    }

    fn block(&mut self, admission: &mut SlotAdmission<'a>, member: &'a HookPod, blocker: SlotBlocker<'a>) {
        // Leave out of `passed_over` a pod that waits for another pod to be evicted first. Later pods in the queue decide for
        // themselves whether to wait for that other pod.
        if !matches!(blocker, SlotBlocker::Order(_)) {
            admission
                .passed_over
                .push((member, matches!(blocker, SlotBlocker::Budget(..))));
        }
        // If the pod only waits for a rolling update, count it against the group and the PDB as if it had a slot. That wait is
        // short, so the pod should keep its place in the queue.
        if matches!(&blocker, SlotBlocker::LastCheck(check) if check.cause == EvictionBlocker::RollingUpdate)
        {
            admission.group.take(&member.as_group_member(), "goes next");
            admission.pdb_reservations.add(member);
        }
        let until = if let SlotBlocker::Slot(_, limit) = blocker {
            limit
        } else {
            None
        };
        let (reason, message, changes_at) = match blocker {
            SlotBlocker::Order(first) => (
                Some(Reason::HookSlot),
                format!("This pod is evicted last, after {}.", first.name),
                Some(first.request.progresses_until),
            ),
            SlotBlocker::AwaitingRequests(until) => (
                None,
                "This pod is evicted last. Waiting to see whether other pods of its group are to be evicted too.".to_owned(),
                Some(until),
            ),
            SlotBlocker::LastCheck(EvictionBlocked { cause, next }) => (cause.reason(), cause.to_string(), Some(next)),
            SlotBlocker::Slot(cause, _) => (
                Some(Reason::HookSlot),
                format!("Waiting for a slot in the hook's group: {cause}."),
                None,
            ),
            SlotBlocker::Budget(reason, message) => (reason, message, None),
        };
        self.decision.waiting += 1;
        self.wake_at(changes_at);
        self.wake_at(member.request.halfway_to_kill);
        self.wake_at(member.request.latest_hook_start);
        self.wait(member, reason, message, until);
    }

    fn grant(&mut self, admission: &mut SlotAdmission<'a>, member: &'a HookPod) {
        // Count the slot even if the hook's CEL expressions are not yet evaluated for this pod. Otherwise later pods would be
        // evaluated too, although no slot is left for them.
        admission.group.take(&member.as_group_member(), "has a slot");
        admission.pdb_reservations.add(member);
        let slot = self.new_slot(&admission.group, member);
        match self.start(slot, member) {
            Some(slot) => self.decision.slots.push(slot),
            None => admission.passed_over.push((member, false)),
        }
    }

    fn new_slot(&self, group: &HookGroup, member: &HookPod) -> Slot {
        let mut slot = Slot::default();
        slot.start_time = Some(whole_seconds(self.view.now));
        slot.pod.clone_from(&member.name);
        slot.uid.clone_from(&member.uid);
        slot.request_uid.clone_from(&member.request.uid);
        slot.node.clone_from(&member.node);
        let mut groups = self.view.hook.spec.group.iter();
        if groups.any(|one| !one.topology_key.is_empty()) {
            slot.zone = member.zone.clone().unwrap_or_default();
        }
        if member.owner.is_empty() || !member.as_group_member().needs_replacement() {
            return slot;
        }
        slot.owner_uid.clone_from(&member.owner);
        let mut pods = group.owner_pods(&member.owner);
        if member.is_ungrouped_replica {
            pods = pods.max(Some(self.ready_replicas(member)));
        } else if self.view.replicas.contains_key(&member.owner) {
            pods = None;
        }
        slot.owner_pods = pods.and_then(|pods| i32::try_from(pods).ok());
        slot
    }

    /// How many ready pods the ReplicaSet of `member` has, up to its desired replicas. Pods that a surge has already replaced do
    /// not count.
    ///
    /// Once the surge of `member` has succeeded, every pod with a surge counts as replaced: its surge may have succeeded too,
    /// although its request does not show that yet.
    fn ready_replicas(&self, member: &HookPod) -> usize {
        let is_redundant = |one: &HookPod| one.is_replaced || (member.is_replaced && one.is_surged);
        let family = self.view.members.iter().filter(|one| one.owner == member.owner);
        let ready = family.filter(|one| one.health == MemberHealth::Ready && !is_redundant(one));
        let desired = self.view.replicas.get(&member.owner).copied();
        ready.count().min(desired.unwrap_or(usize::MAX))
    }
}
