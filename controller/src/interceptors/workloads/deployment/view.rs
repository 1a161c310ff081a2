//! The input of [`mod@super::decide`], and the facts that follow from that input before any pod is decided.
//!
//! A *surge* starts a pod's replacement before the pod is evicted. It *detaches* the pod from its ReplicaSet, which then creates
//! the replacement. To *reattach* the pod is to give it back to that ReplicaSet. The *source* is the ReplicaSet whose pods are
//! being replaced.

use std::collections::{HashMap, HashSet};

use drydock_drain::surge::{Deployment, Detachment};
use drydock_drain::text::times;
use jiff::{SignedDuration, Timestamp};

use super::older::{exclude_unsafe_reattachments, older};
use super::update::{Revision, UpdateState};
use crate::interceptors::workloads::model::{SurgeTimer, WaitDescription, WorkloadPod, WorkloadStage};

/// The longest expected delay between a pod becoming ready and its PDB's status counting that pod.
const BUDGET_LAG: SignedDuration = SignedDuration::from_secs(30);

pub(super) struct View<'a> {
    pub(super) deployment: &'a Deployment,
    /// The ReplicaSet whose pods are replaced.
    pub(super) source: Revision<'a>,
    pub(super) update: UpdateState,
    /// The desired replicas of each ReplicaSet that is not scaled to zero, by its UID.
    pub(super) scaled_up: HashMap<String, usize>,
    /// Whether the source's pods have a `DoNotSchedule` topology spread constraint.
    pub(super) has_spread: bool,
    /// Whether the pods have a `ScheduleAnyway` topology spread that is worth waiting for: it affects where a replacement is
    /// scheduled, the workload has not lifted the guards, and no waiting pod has a deadline.
    pub(super) awaits_soft_spread: bool,
    /// Whether the PDB allows a disruption now.
    pub(super) budget_allows: bool,
    pub(super) members: &'a [WorkloadPod],
    pub(super) timer: SurgeTimer,
}

/// Why no replacement is expected to start.
pub(super) struct StuckReplacement {
    /// The cause, as part of a sentence.
    pub(super) cause: String,
    /// When the ReplicaSet created the newest replacement. The Unix epoch if there is none.
    pub(super) since: Timestamp,
    /// Whether only nodes or quota are missing: the ReplicaSet can create pods or lacks only quota, and each of its
    /// [pending](View::pending) pods, replacement or not, is unschedulable with no node coming. An outage after the eviction then
    /// lasts until there is room for the replacement, as it would without Drydock.
    pub(super) lacks_only_capacity: bool,
}

/// Whether to reattach a pod when no surge can be planned, as when its Deployment is gone.
///
/// A pod whose EvictionRequest was canceled is reattached. Otherwise, a pod stays detached if it waits for a later interceptor or
/// is about to be evicted. Reattaching it would make the ReplicaSet delete a pod, which would bypass that interceptor or add a
/// second disruption to the eviction.
pub(super) fn must_reattach_without_surge(member: &WorkloadPod) -> bool {
    member.is_canceled()
        || (member.detachment.is_some()
            && !matches!(member.stage, WorkloadStage::Later | WorkloadStage::Evicting))
}

impl<'a> View<'a> {
    /// Whether the decision must check that a schedulable node exists. A surge that has begun skips the check, unless the
    /// scheduler reports a pod as unschedulable.
    pub(super) fn needs_node(&self) -> bool {
        self.members.iter().all(|member| member.detachment.is_none())
            || self.members.iter().any(|member| member.unschedulable.is_some())
    }

    /// The pods that the source controls. Detached ones are not among them.
    pub(super) fn owned(&self) -> impl Iterator<Item = &'a WorkloadPod> + use<'a> {
        let source = self.source.uid;
        self.members.iter().filter(move |member| member.owner == source)
    }

    fn is_available(&self, member: &WorkloadPod) -> bool {
        member.is_available(self.deployment.min_ready_seconds, self.timer.now)
    }

    fn is_pending(&self, member: &WorkloadPod) -> bool {
        !self.is_available(member) && !member.is_unready_by_hook
    }

    /// Whether the pod is available, gets the same traffic as the source's pods, and has not been released for eviction by this
    /// interceptor.
    pub(super) fn serves(&self, member: &WorkloadPod) -> bool {
        let stands_in = member.source() == self.source.uid || !self.deployment.splits_traffic;
        stands_in && !member.stage.is_past() && self.is_available(member)
    }

    /// Whether the pod [serves](Self::serves), and was created by the source.
    pub(super) fn is_replica(&self, member: &WorkloadPod) -> bool {
        member.source() == self.source.uid && self.serves(member)
    }

    /// The detached pods that must be reattached, as after a cancellation, a rolling update or a scale-down.
    pub(super) fn obsolete(&self) -> Vec<&'a WorkloadPod> {
        // After a scale-down, reattach a pod only if the ReplicaSet is short of available pods. Otherwise the detached pod is the
        // surplus one, and is evicted.
        let is_short = self.owned().filter(|member| self.serves(member)).count() < self.source.replicas;
        let must_return = |member: &&WorkloadPod| {
            let Some(detachment) = &member.detachment else {
                return false;
            };
            let is_wanted = self.deployment.replicas > 0 && self.scaled_up.contains_key(member.source());
            let is_of_source = member.source() == self.source.uid;
            let has_shrunk = is_of_source && is_short && detachment.replicas > Some(self.source.replicas);
            // Once this interceptor has completed for a pod, a rolling update is no reason to reattach the pod. Reattaching it
            // would make the ReplicaSet delete a pod, either before that pod's hooks have run or in addition to the eviction. A
            // pod whose ReplicaSet is scaled to zero is still reattached, by `!is_wanted` below.
            let is_outdated = match member.stage {
                WorkloadStage::Later | WorkloadStage::Evicting => false,
                WorkloadStage::Rejected => has_shrunk,
                WorkloadStage::Unrequested | WorkloadStage::Before | WorkloadStage::Active(_) => {
                    has_shrunk || !is_of_source
                }
            };
            member.is_canceled() || !is_wanted || is_outdated
        };
        self.members.iter().filter(must_return).collect()
    }

    /// [Excludes](exclude_unsafe_reattachments) the pods whose reattachment would make their ReplicaSet delete an unready replica
    /// that is older than the surge. This also applies to an old ReplicaSet: the rolling update would delete that replica in the
    /// end, but may stall before it does.
    pub(super) fn exclude_unsafe_reattachments(
        &self,
        returning: &mut Vec<&'a WorkloadPod>,
    ) -> Vec<&'a WorkloadPod> {
        exclude_unsafe_reattachments(self.members, returning, |pod| {
            let replicas = self.scaled_up.get(pod.source()).copied();
            replicas.filter(|_| self.deployment.replicas > 0)
        })
    }

    /// Whether the timeout of the pod's surge has passed.
    pub(super) fn is_overdue(&self, member: &WorkloadPod) -> bool {
        let mut detachment = member.detachment.iter();
        detachment.any(|one| {
            self.timer
                .wait(one.time, &WaitDescription::replacement(None))
                .is_final()
        })
    }

    /// Whether the source has yet to create one of its pods, or the scheduler has yet to bind or reject one. False while the
    /// source fails to create pods.
    pub(super) fn is_scheduling(&self) -> bool {
        let judged = self
            .owned()
            .filter(|pod| !pod.is_unbound || pod.unschedulable.is_some());
        self.source.failure.is_none() && judged.count() < self.source.replicas
    }

    /// The creation time of the source's newest pod that is still starting, and so is about to make up for an eviction. While the
    /// PDB allows no disruption, a pod that has just become ready is also treated as starting, since the PDB's status counts that
    /// pod only a moment later.
    pub(super) fn last_refill(&self) -> Option<Timestamp> {
        let is_uncounted = |since| !self.budget_allows && times::is_recent(since, self.timer.now, BUDGET_LAG);
        let coming = self.owned().filter(|pod| {
            (self.is_pending(pod) && self.is_starting(pod)) || pod.ready_since.is_some_and(is_uncounted)
        });
        coming.map(|pod| pod.created).max()
    }

    /// False while a rolling update or a scaling may be about to delete a pod.
    pub(super) fn is_steady(&self) -> bool {
        let attached = self.members.iter().filter(|member| member.detachment.is_none());
        let has_no_surplus = match self.update {
            UpdateState::Complete => attached.count() <= self.source.replicas,
            UpdateState::Stalled => self.owned().count() <= self.source.replicas,
            UpdateState::Progressing => false,
        };
        self.deployment.is_observed && has_no_surplus
    }

    /// Whether the source has all its pods, and each has a node.
    pub(super) fn is_scheduled(&self) -> bool {
        self.owned().filter(|member| !member.is_unbound).count() >= self.source.replicas
    }

    /// The source's pods that are not available, the oldest last. Pods that their hook has made unready are left out.
    pub(super) fn pending(&self) -> Vec<&'a WorkloadPod> {
        let mut pending: Vec<_> = self.owned().filter(|member| self.is_pending(member)).collect();
        pending.sort_by_key(|member| std::cmp::Reverse(member.created));
        pending
    }

    /// Whether an unavailable pod can still be expected to become available. A slow start looks like a readiness probe that will
    /// never pass, so both count as starting until the pod has been on its node for longer than the timeout.
    fn is_starting(&self, pod: &WorkloadPod) -> bool {
        match (pod.ready_since, &pod.unschedulable) {
            (Some(_), _) => true,
            (None, Some(_)) => pod.is_capacity_coming,
            (None, None) => {
                !pod.is_failing
                    && self.timer.now.duration_since(pod.started()).unsigned_abs()
                        <= self.timer.longest_start()
            }
        }
    }

    /// The pods that were created before the detachment, are unavailable, and do not count as replacements.
    ///
    /// They have failed, were made unready by a hook, or were already unavailable at the detachment. Any other unavailable pod
    /// from before the detachment is assumed to be starting in place of a pod that was evicted earlier. Such a pod counts as a
    /// replacement, and is left out.
    pub(super) fn older_unavailable(&self, detachment: &Detachment) -> Vec<&'a WorkloadPod> {
        let was_ready = |pod: &WorkloadPod| pod.was_ready || pod.is_unready_by_hook;
        let has_failed =
            |pod: &&WorkloadPod| pod.is_unready_on_node() && (was_ready(pod) || !self.is_starting(pod));
        let unavailable = older(self.members, detachment)
            .into_iter()
            .filter(|pod| !self.is_available(pod));
        let (mut failed, others): (Vec<_>, Vec<_>) = unavailable.partition(has_failed);
        let never_ready = failed.iter().filter(|pod| !was_ready(pod)).count();
        failed.extend(
            others
                .into_iter()
                .take(detachment.unavailable.saturating_sub(never_ready)),
        );
        failed
    }

    /// The replacements among the [pending](Self::pending) pods, and the [older, unavailable pods](Self::older_unavailable).
    pub(super) fn split_replacements(
        &self,
        pending: &[&'a WorkloadPod],
    ) -> (Vec<&'a WorkloadPod>, Vec<&'a WorkloadPod>) {
        let detachments = self
            .members
            .iter()
            .filter_map(|member| member.detachment.as_ref());
        let first = detachments
            .filter(|one| one.replica_set_uid == self.source.uid)
            .min_by_key(|one| one.time);
        let older_unavailable = first.map_or_default(|first| self.older_unavailable(first));
        let uids: HashSet<_> = older_unavailable.iter().map(|pod| &pod.uid).collect();
        let replacements = pending.iter().filter(|pod| !uids.contains(&pod.uid));
        (replacements.copied().collect(), older_unavailable)
    }

    /// Why no replacement is expected to start, or `None` if one still may. `pending` is the result of [`Self::pending`], and
    /// includes the `replacements`.
    pub(super) fn stuck_replacement(
        &self,
        pending: &[&WorkloadPod],
        replacements: &[&WorkloadPod],
    ) -> Option<StuckReplacement> {
        if replacements.iter().any(|pod| self.is_starting(pod)) {
            return None;
        }
        let newest = replacements.first();
        let cause = match (self.source.failure, newest) {
            (Some(why), _) => format!("the ReplicaSet cannot create a pod: {why}"),
            (None, Some(pod)) => match &pod.unschedulable {
                Some(why) => format!("the pod {} cannot be scheduled: {why}", pod.name),
                None => format!("the pod {} fails to start", pod.name),
            },
            (None, None) => return None,
        };
        // Match the text of the ReplicaSet's `ReplicaFailure` condition, since nothing else distinguishes an exhausted quota from
        // a policy's denial.
        // <https://github.com/kubernetes/apiserver/blob/v0.37.2/pkg/admission/plugin/resourcequota/controller.go>
        let can_be_created = self
            .source
            .failure
            .is_none_or(|why| why.contains("exceeded quota"));
        Some(StuckReplacement {
            lacks_only_capacity: can_be_created && pending.iter().all(|pod| pod.lacks_capacity()),
            cause: cause.trim_end_matches('.').to_owned(),
            since: newest.map_or_default(|pod| pod.created),
        })
    }
}
