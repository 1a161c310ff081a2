//! Decides the surges of all pods of one Deployment or Argo Rollout. A pure function of a [`View`].
//!
//! A *surge* starts a pod's replacement before the pod is evicted. It *detaches* the pod from its ReplicaSet, which then creates
//! the replacement. To *reattach* the pod is to give it back to that ReplicaSet. A *request* is a pod's EvictionRequest.
//!
//! ```text
//!              ┌── reattach: canceled, updated, scaled down ──┐
//!              ▼                                              │
//! turn ─▶ queued ────────── detach, maxSurge at a time ─▶ detached ─▶ replaced ─▶ released
//!   │        │ no surge possible, maxUnavailable at a time    │ no replacement:     ▲
//!   │        │                                                │ abort or timeout,   │
//!   │        │                                                ▼ and reattach        │
//!   └ skip ─▶└───────────────────────────────────────────────▶└─────────────────────┘
//! ```
//!
//! A pod's *turn* is the time in which this interceptor is active for the pod's request. During its turn, a pod that is not
//! detached is *queued*. To *release* a pod is to end its turn, so that later interceptors and the eviction follow.
//! [`SurgeRound::admit`] decides about a queued pod, and [`SurgeRound::await_replacement`] about a detached pod. The pods are
//! decided in order, and each verdict updates the [`ReplicaCounts`] for the next pod.
//!
//! An interceptor gets only one turn per request, so this one cannot retry a surge for that request after the release. While a
//! PDB rejects the eviction, a pod therefore normally stays queued for another attempt, even if its surge has timed out or is
//! temporarily impossible. See [`blocked_surges`](crate::interceptors::workloads::blocked_surges).
//!
//! # What a surge relies on in Kubernetes
//!
//! - A ReplicaSet [ignores a pod that another controller owns][claim], even if the labels match. So a detach, which makes the
//!   Deployment the pod's owner, causes the ReplicaSet to create a replacement.
//! - After a reattachment, the ReplicaSet has one pod too many. It [picks an unscheduled, pending or unready pod][order] before it
//!   looks at deletion costs, and [deletes that pod directly][delete], which bypasses PDBs and hooks.
//! - A PDB [counts a ready pod as healthy][healthy], whoever owns the pod. So a ready replacement can make the PDB allow an eviction.
//! - For a topology spread, the scheduler [counts each matching pod that is not terminating][spread]. So a detached pod can push
//!   its replacement into another zone.
//!
//! [claim]: https://github.com/kubernetes/kubernetes/blob/v1.34.0/pkg/controller/controller_ref_manager.go#L69-L75
//! [order]: https://github.com/kubernetes/kubernetes/blob/v1.34.0/pkg/controller/controller_utils.go#L838-L861
//! [delete]: https://github.com/kubernetes/kubernetes/blob/v1.34.0/pkg/controller/replicaset/replica_set.go#L673
//! [healthy]: https://github.com/kubernetes/kubernetes/blob/v1.34.0/pkg/controller/disruption/disruption.go#L914-L930
//! [spread]: https://github.com/kubernetes/kubernetes/blob/v1.34.0/pkg/scheduler/framework/plugins/podtopologyspread/common.go#L144-L159

use std::collections::HashSet;

use drydock_client::reason::Reason;
use drydock_drain::phrases::{self, InterceptorOutcome};
use drydock_drain::surge::{
    ABORT_AFTER, Detachment, NoSurgeReason, ReplicaCounts, ReplicaSetOwner, SchedulingObstacle, SurgeMethod,
};
use jiff::{SignedDuration, Timestamp};

use super::view::{StuckReplacement, View};
use crate::interceptors::workloads::model::{
    Verdicts, WaitDescription, WorkloadPod, WorkloadStage, WorkloadVerdict, active,
};
use crate::interceptors::workloads::order::yield_to_others;
use crate::interceptors::workloads::surge_result::SurgeResult;

/// How long a pod waits for an unavailable replica to recover, if that replica is older than the pod's surge.
const OLDER_REPLICA_WAIT: SignedDuration = SignedDuration::from_secs(30);
/// If the pods have a `ScheduleAnyway` topology spread: how long a pod waits for the replacements of earlier pods to be
/// scheduled.
const PLACEMENT_WAIT: SignedDuration = SignedDuration::from_secs(30);

#[derive(Debug, Default)]
pub(super) struct Decision<'a> {
    pub(super) detach: Vec<&'a WorkloadPod>,
    /// How many replicas are unavailable now, not counting pods that their hook has made unready. Each new [`Detachment`] records
    /// this number.
    pub(super) unavailable: usize,
    pub(super) reattach: Vec<&'a WorkloadPod>,
    /// Pods that stayed detached after their request was canceled, and now have a new request. Their [`Detachment`] must be
    /// updated to name the new request.
    pub(super) resumed: Vec<&'a WorkloadPod>,
    /// How many pods have no request, but stay detached because reattaching them would make the ReplicaSet delete an older,
    /// unready replica. They are in no surge, and so keep no other pod from its own.
    stranded: usize,
    /// Pods that hold a Lease which their replacement needs in order to become ready. Their [`Detachment`] must be updated to
    /// name that Lease.
    pub(super) lease_holders: Vec<&'a WorkloadPod>,
    /// The UIDs of pods that keep waiting after an aborted surge, because each is the last available replica.
    pub(super) deferred: Vec<String>,
    pub(super) verdicts: Verdicts,
}

pub(super) fn decide<'a>(
    view: &View<'a>,
    method: impl Fn(&WorkloadPod) -> Result<SurgeMethod, NoSurgeReason>,
) -> Decision<'a> {
    let mut round = SurgeRound::new(view);
    let returning: HashSet<_> = round.decision.reattach.iter().map(|member| &member.uid).collect();
    let mut turns = active(view.members);
    // Decide the detached pods first, by their rank in the eviction order and then by the time of their detach. Replacements are
    // interchangeable, so the first available one counts for the first of these pods.
    turns.sort_by_key(|(member, _)| {
        let time = member.detachment.as_ref().map(|detachment| detachment.time);
        (time.is_none(), member.rank, time)
    });
    let mut turns: Vec<_> = turns.into_iter().map(|turn| (turn, method(turn.0))).collect();
    // Move the pods for which `method` returns an error ahead of all others. They are normally released at once, so the decisions
    // about the other pods must not count them as available.
    turns.sort_by_key(|(_, method)| method.is_ok());
    for ((member, since), method) in turns {
        let detachment = member
            .detachment
            .as_ref()
            .filter(|_| !returning.contains(&member.uid));
        let verdict = match (method, detachment) {
            // These reasons against a surge arose after the detach, so reattach the pod. Staying detached would do harm in each
            // case. The extra pod would defeat a PDB that forbids all evictions. A PDB that counts a Rollout's replicas twice
            // would block the eviction. And Argo lowers a canary's traffic weight while its ReplicaSet lacks an available pod.
            (
                Err(
                    skip @ (NoSurgeReason::BudgetNeverAllows(_)
                    | NoSurgeReason::DoubleCount(_)
                    | NoSurgeReason::RoutedCanary),
                ),
                Some(_),
            ) => {
                round.decision.reattach.push(member);
                round.is_steady = false;
                round.skip(member, &skip)
            }
            (
                Err(
                    skip @ (NoSurgeReason::NotAnnotated(_)
                    | NoSurgeReason::OptedOut(_)
                    | NoSurgeReason::SecondWriter(..)
                    | NoSurgeReason::Coordinator(_)),
                ),
                Some(detachment),
            ) => round.stop_second_instance(member, since, detachment, &skip),
            (Err(skip), Some(detachment)) if skip.may_be_temporary() && member.blocking_pdb.is_some() => {
                round.await_replacement(member, since, detachment)
            }
            (Err(skip), _) => round.skip(member, &skip),
            (Ok(_), Some(detachment)) => round.await_replacement(member, since, detachment),
            (Ok(method), None) => round.admit(member, since, method),
        };
        round.decision.verdicts.insert(member.uid.clone(), verdict);
    }
    view.exclude_unsafe_reattachments(&mut round.decision.reattach);
    round.decision
}

/// Decides about detached pods whose surge is obsolete, as after a cancellation, a rolling update or a scale-down.
fn undo<'a>(view: &View<'a>) -> Decision<'a> {
    let mut reattach = view.obsolete();
    let canceled = view
        .exclude_unsafe_reattachments(&mut reattach)
        .into_iter()
        .filter(|pod| pod.is_canceled());
    let (stranded, resumed): (Vec<_>, Vec<_>) =
        canceled.partition(|pod| pod.stage == WorkloadStage::Unrequested);
    Decision {
        reattach,
        resumed,
        stranded: stranded.len(),
        ..Decision::default()
    }
}

/// The state of the whole Deployment's surge. An abort, or the timeout of a detached pod, also applies to the waiting pods that
/// are decided after it.
enum SurgeState {
    Running,
    /// The replacements cannot start. Waiting pods that have no replacement are released anyway, except the last available pod.
    Aborted(WorkloadVerdict),
    /// The timeout has passed. The waiting pods get this verdict, including the last available pod. The reconciler still keeps a
    /// pod's turn open if a PDB rejects its eviction.
    TimedOut(WorkloadVerdict),
}

/// Whether any pod of the Deployment has been released for eviction, but is not terminating yet.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ReleasedPods {
    None,
    /// Every released pod is waiting for a later interceptor, or its eviction is blocked, as by a PDB.
    Waiting,
    /// At least one released pod is about to be evicted, after which the next pod can proceed.
    Imminent,
}

/// One pass over the Deployment's pods, with the state that each verdict updates for the next pod.
struct SurgeRound<'v, 'a> {
    view: &'v View<'a>,
    state: SurgeState,
    /// The replica counts, without the pods that have been released.
    counts: ReplicaCounts,
    detached: usize,
    /// How many detached pods count against `maxSurge`. A released pod that Drydock has marked unready is about to terminate, and
    /// does not count.
    surging: usize,
    released: ReleasedPods,
    /// False while a ReplicaSet may be about to delete a pod, because of a rolling update, a scale-down or a reattachment.
    is_steady: bool,
    is_scheduled: bool,
    /// The replacements that are not available yet, the oldest last. Each detached pod pops one to name in its status message.
    pending: Vec<&'a WorkloadPod>,
    /// The ReplicaSet's unavailable pods that are not replacements.
    older_unavailable: Vec<&'a WorkloadPod>,
    /// See [`View::is_scheduling`].
    is_scheduling: bool,
    /// See [`View::last_refill`].
    last_refill: Option<Timestamp>,
    last_progress: Timestamp,
    stuck_replacement: Option<StuckReplacement>,
    decision: Decision<'a>,
}

impl<'v, 'a> SurgeRound<'v, 'a> {
    fn new(view: &'v View<'a>) -> Self {
        let count =
            |is_meant: &dyn Fn(&WorkloadPod) -> bool| view.members.iter().filter(|pod| is_meant(pod)).count();
        let (undone, unavailable) = (undo(view), view.pending());
        let (pending, older_unavailable) = view.split_replacements(&unavailable);
        let counts = ReplicaCounts {
            wanted: view.source.replicas,
            available: count(&|member| view.is_replica(member)),
            serving: count(&|member| view.serves(member)),
        };
        let handed_over = count(&|member| member.is_unready_by_hook);
        Self {
            view,
            state: SurgeState::Running,
            counts,
            detached: count(&|member| member.detachment.is_some()).saturating_sub(undone.stranded),
            surging: count(&|member| {
                member.detachment.is_some() && !(member.has_left_services && member.stage.is_past())
            })
            .saturating_sub(undone.stranded),
            released: if count(&|member| member.stage == WorkloadStage::Evicting) > 0 {
                ReleasedPods::Imminent
            } else if count(&|member| member.stage.is_past()) > 0 {
                ReleasedPods::Waiting
            } else {
                ReleasedPods::None
            },
            is_steady: view.is_steady() && undone.reattach.is_empty(),
            is_scheduled: view.is_scheduled(),
            stuck_replacement: view.stuck_replacement(&unavailable, &pending),
            pending,
            older_unavailable,
            is_scheduling: view.is_scheduling(),
            last_refill: view.last_refill(),
            last_progress: view.timer.last_progress(view.members),
            decision: Decision {
                unavailable: counts.wanted.saturating_sub(counts.available + handed_over),
                ..undone
            },
        }
    }

    fn skip(&mut self, member: &WorkloadPod, skip: &NoSurgeReason) -> WorkloadVerdict {
        let kept = member.keep_turn(skip).filter(|_| skip.may_be_temporary());
        kept.unwrap_or_else(|| self.release(member, WorkloadVerdict::not_surged(skip)))
    }

    /// Ends a surge whose second instance nobody has allowed. Reattaches the pod if its replacement is not ready, and releases the
    /// pod unless it has to wait for its PDB. Left detached, a pod that leaves last would run beside its replacement meanwhile.
    ///
    /// Such a surge can exist if the pod was detached before its workload's opt-in or `--surge=all` was removed, before the
    /// workload had workers, or by an older version of Drydock that lacked this rule.
    fn stop_second_instance(
        &mut self,
        member: &'a WorkloadPod,
        since: Timestamp,
        detachment: &Detachment,
        skip: &NoSurgeReason,
    ) -> WorkloadVerdict {
        if self.is_steady && self.without(member).is_replaced(0) {
            return self.await_replacement(member, since, detachment);
        }
        // Reattach only while the replacement is unready, so that the ReplicaSet deletes the replacement. If both pods were
        // ready, the ReplicaSet might delete the old pod, and bypass its hooks.
        if self.view.owned().all(|other| other.ready_since.is_none()) {
            self.decision.reattach.push(member);
            self.is_steady = false;
        }
        self.skip(member, skip)
    }

    /// Decides whether a queued pod keeps waiting, is detached, or is released without a surge.
    fn admit(&mut self, member: &'a WorkloadPod, since: Timestamp, method: SurgeMethod) -> WorkloadVerdict {
        if let Some(verdict) = member.after_timeout(self.view.timer.now) {
            return self.apply(member, verdict);
        }
        // A deferred pod (the last available replica after an aborted surge) normally just waits for another replica. If the
        // Deployment has since been scaled down to one replica, let the pod surge again, since nothing else can provide that
        // other replica.
        let is_alone = method == SurgeMethod::Surge && self.counts.wanted == 1;
        match &self.state {
            SurgeState::TimedOut(verdict) => return verdict.clone(),
            SurgeState::Running if !member.is_deferred || is_alone => {}
            SurgeState::Running | SurgeState::Aborted(_) => return self.release_unless_last(member, since),
        }
        let (view, others) = (self.view, self.without(member));
        let (kind, max_surge) = (view.deployment.kind, view.deployment.max_surge);
        let others_first = |why: &str| {
            let what = format!("other pods of the {kind} to be replaced first ({why})");
            WaitDescription(None, what)
        };
        if self.is_steady && member.owner != view.source.uid && kind.updates_in_steps() {
            return self.wait(member, since, &others_first("one ReplicaSet at a time"));
        }
        if !self.is_steady || member.owner != view.source.uid {
            return self.wait(member, since, &update_of(kind));
        }
        let is_queued = |other: &WorkloadPod| {
            other.owner == view.source.uid
                && !self
                    .decision
                    .verdicts
                    .get(&other.uid)
                    .is_some_and(WorkloadVerdict::is_blocked_by_pdb)
        };
        if let Some(wait) = yield_to_others((member, since), view.members, view.timer.now, is_queued) {
            return wait;
        }
        // Treat the PDB as allowing no disruption while a released pod has yet to be evicted: the PDB's status does not include
        // that eviction yet.
        let budget_allows = view.budget_allows && self.released == ReleasedPods::None;
        let resolved = others.resolve(method, budget_allows, view.deployment);
        if resolved == SurgeMethod::Surge && !others.is_last() && self.awaits_soft_spread(method, since) {
            let verdict = self.wait(member, since, &others_first("it prefers a topology spread"));
            return self.apply(member, verdict);
        }
        let method = match resolved {
            // Surge instead of evicting first. This is the last serving replica and the other replicas cannot start, so evicting
            // it first would take the application down.
            SurgeMethod::EvictFirst(_)
                if others.is_last() && self.is_scheduled && self.stuck(since).is_some() =>
            {
                SurgeMethod::Surge
            }
            method => method,
        };
        // With a `DoNotSchedule` topology spread, detach the pod only while no other pod is being replaced, scheduled or evicted.
        // Otherwise the prediction of where its replacement can run would not hold.
        let keeps_spread = !view.has_spread
            || (self.detached == 0 && self.is_scheduled && self.released == ReleasedPods::None);
        let may_detach = method == SurgeMethod::Surge && keeps_spread && self.surging < max_surge;
        if method == SurgeMethod::Surge
            && let Some(verdict) = self.retry_detach(member, may_detach)
        {
            return verdict;
        }
        let awaited = match method {
            _ if may_detach => {
                self.detach(member);
                self.last_progress = view.timer.now;
                WaitDescription::replacement(None)
            }
            _ if view.has_spread && self.detached > 0 => others_first("it has a topology spread constraint"),
            SurgeMethod::Surge if self.surging >= max_surge => {
                others_first(&format!("maxSurge is {max_surge}"))
            }
            _ if others.may_evict_without_surge(method, view.deployment) => {
                return self.release_without_surge(member, method);
            }
            _ => {
                if self.detached == 0
                    && let Some(verdict) = self.abort_verdict(member, since)
                {
                    self.state = SurgeState::Aborted(verdict);
                    return self.release_unless_last(member, since);
                }
                let awaited = self.awaited(self.pending.last().copied());
                let usual = self.wait(member, since, &awaited);
                return self.shorten_without_capacity(member, since, &awaited, usual);
            }
        };
        self.wait(member, since, &awaited)
    }

    /// Whether a pod with a `ScheduleAnyway` spread should wait for earlier pods' replacements. Their placement changes the
    /// spread, and once they are available, this pod may be evicted without a surge.
    fn awaits_soft_spread(&self, method: SurgeMethod, since: Timestamp) -> bool {
        let is_recent = self.view.timer.now.duration_since(since.max(self.last_progress)) < PLACEMENT_WAIT;
        let is_scheduling = is_recent && (self.is_scheduling || !self.decision.detach.is_empty());
        let is_refilling = self.released == ReleasedPods::Imminent
            || self
                .last_refill
                .is_some_and(|created| created.as_second() >= since.as_second());
        self.view.awaits_soft_spread
            && (is_scheduling
                || (is_refilling && method == SurgeMethod::EvictFirst(SchedulingObstacle::SoftSpread)))
    }

    /// The verdict for a pod whose detach was denied, as by an admission policy; `None` if it was not. Retries the detach when
    /// that is due. Meanwhile the pod is normally treated as if its replacement could not start.
    fn retry_detach(&mut self, member: &'a WorkloadPod, may_detach: bool) -> Option<WorkloadVerdict> {
        let (view, (cause, since)) = (self.view, member.denial()?);
        let verdict = member.while_denied(view.timer)?;
        if verdict.is_final() {
            return Some(self.release(member, verdict));
        }
        let can_be_spared = self
            .without(member)
            .full_wait(view.budget_allows, view.deployment)
            .is_none();
        if can_be_spared
            && !verdict.is_blocked_by_pdb()
            && view.timer.now.duration_since(since) >= ABORT_AFTER
        {
            self.state = SurgeState::Aborted(WorkloadVerdict::Aborted(
                InterceptorOutcome::NotReplaced.message(cause),
            ));
            return Some(self.release_unless_last(member, since));
        }
        if may_detach && member.may_try(view.timer.now) {
            self.detach(member);
        }
        Some(verdict)
    }

    /// Decides about a detached pod. The pod is released once it is replaced, and reattached if the surge is aborted or times
    /// out.
    fn await_replacement(
        &mut self,
        member: &'a WorkloadPod,
        since: Timestamp,
        detachment: &Detachment,
    ) -> WorkloadVerdict {
        if let SurgeState::TimedOut(verdict) = &self.state {
            self.decision.reattach.push(member);
            return verdict.clone();
        }
        let (view, others) = (self.view, self.without(member));
        // An unavailable replica that is older than the surge may never recover. So after a short wait, stop requiring that
        // replica to be available.
        //
        // While the PDB blocks the eviction, normally keep waiting instead: the timeout will reattach the pod and retry the
        // surge. But if an older replica is unready on its node, that reattachment would make the ReplicaSet delete the replica.
        // In that case do not rely on a retry, and stop waiting for the older replicas despite the PDB.
        let is_last_attempt =
            view.budget_allows || self.older_unavailable.iter().any(|pod| pod.is_unready_on_node());
        let has_waited =
            view.timer.now.duration_since(since) >= OLDER_REPLICA_WAIT || view.is_overdue(member);
        let excused = if is_last_attempt && has_waited {
            view.older_unavailable(detachment).len()
        } else {
            0
        };
        if self.is_steady && others.is_replaced(excused) {
            let (available, replicas) = (others.available.min(others.wanted), others.wanted);
            let message = InterceptorOutcome::Replaced.message(format!(
                "{available} of {replicas} replicas are available without this pod"
            ));
            return self.release(member, WorkloadVerdict::Complete(SurgeResult::Surged, message));
        }
        if let Some(lease) = self.awaited_lease(member, detachment) {
            let message = InterceptorOutcome::NotReplaced.message(format!(
                "the replacement runs, and waits for this pod's Lease {lease}"
            ));
            self.decision
                .lease_holders
                .extend(detachment.lease.is_none().then_some(member));
            return self.release(member, WorkloadVerdict::Complete(SurgeResult::Other, message));
        }
        if matches!(self.state, SurgeState::Running)
            && let Some(verdict) = self.abort_verdict(member, since)
        {
            self.state = SurgeState::Aborted(verdict);
        }
        if matches!(self.state, SurgeState::Aborted(_)) {
            // Reattach the pod. If the ReplicaSet has been failing to create the replacement, as under a quota, it then no longer
            // lacks a pod, which ends its retry backoff.
            self.decision.reattach.push(member);
            return self.release_unless_last(member, since);
        }
        let replacement = self.pending.pop();
        let awaited = self.awaited(replacement);
        let usual = view.timer.for_pod(member).wait(detachment.time, &awaited);
        if usual.is_final() {
            self.state = SurgeState::TimedOut(usual.clone());
        }
        let verdict = self.shorten_without_capacity(member, since, &awaited, usual);
        if verdict.is_final() {
            self.decision.reattach.push(member);
        }
        verdict
    }

    /// The replica counts after this pod's eviction.
    fn without(&self, member: &WorkloadPod) -> ReplicaCounts {
        ReplicaCounts {
            available: self.counts.available - usize::from(self.view.is_replica(member)),
            serving: self.counts.serving - usize::from(self.view.serves(member)),
            ..self.counts
        }
    }

    fn detach(&mut self, member: &'a WorkloadPod) {
        (self.detached, self.surging) = (self.detached + 1, self.surging + 1);
        self.decision.detach.push(member);
    }

    /// Removes the pod from the counts if the verdict releases it.
    fn apply(&mut self, member: &WorkloadPod, verdict: WorkloadVerdict) -> WorkloadVerdict {
        if verdict.is_final() {
            self.release(member, verdict)
        } else {
            verdict
        }
    }

    fn release(&mut self, member: &WorkloadPod, verdict: WorkloadVerdict) -> WorkloadVerdict {
        (self.counts, self.released) = (self.without(member), ReleasedPods::Imminent);
        verdict
    }

    fn release_without_surge(&mut self, member: &WorkloadPod, method: SurgeMethod) -> WorkloadVerdict {
        let (end, why) = if let SurgeMethod::EvictFirst(obstacle) = method {
            (SurgeResult::Placement, obstacle.to_string())
        } else {
            let limit = self.view.deployment.max_unavailable;
            (
                SurgeResult::Strategy,
                format!("maxSurge is 0, and maxUnavailable is {limit}"),
            )
        };
        self.release(
            member,
            WorkloadVerdict::Complete(end, InterceptorOutcome::NotReplaced.message(why)),
        )
    }

    /// After an abort, releases the pod without a replacement. The last available replica keeps waiting.
    fn release_unless_last(&mut self, member: &WorkloadPod, since: Timestamp) -> WorkloadVerdict {
        if self.without(member).is_last() {
            self.decision.deferred.push(member.uid.clone());
            let awaited = self.awaited(self.pending.first().copied());
            let usual = self.wait(member, since, &awaited);
            return self.shorten_without_capacity(member, since, &awaited, usual);
        }
        let verdict = if let SurgeState::Aborted(verdict) = &self.state {
            verdict.clone()
        } else {
            let message = InterceptorOutcome::NotReplaced
                .message("the surge was aborted, and another replica is available");
            WorkloadVerdict::Complete(SurgeResult::Aborted, message)
        };
        self.release(member, verdict)
    }

    /// Returns the `usual` verdict, except that the last serving replica may get a shorter wait if its ReplicaSet lacks only
    /// nodes or quota. See `StuckReplacement::lacks_only_capacity` and `SurgeTimer::for_lack_of_capacity`.
    fn shorten_without_capacity(
        &mut self,
        member: &WorkloadPod,
        since: Timestamp,
        awaited: &WaitDescription,
        usual: WorkloadVerdict,
    ) -> WorkloadVerdict {
        let view = self.view;
        let applies = self.is_steady
            && self.without(member).is_last()
            && view.budget_allows
            && !view.deployment.has_own_timeout;
        let Some(stuck) = self
            .stuck_replacement
            .as_ref()
            .filter(|one| applies && one.lacks_only_capacity && !usual.is_final())
        else {
            return usual;
        };
        let since = since.max(self.last_progress).max(stuck.since);
        let verdict = view
            .timer
            .for_lack_of_capacity(member, since, awaited, &stuck.cause, usual);
        self.apply(member, verdict)
    }

    /// The Lease that the old pod holds, and that the replacement needs to become ready.
    fn awaited_lease<'m>(&self, member: &'m WorkloadPod, detachment: &'m Detachment) -> Option<&'m String> {
        // Once the surge's time is up, also accept a Lease that is only suspected to block the replacement. Otherwise the surge
        // would end as timed out. That normally evicts the old pod too, but first reattaches it, so the ReplicaSet would delete a
        // replacement that is likely to take over the Lease at once.
        let suspected = member
            .lease
            .as_ref()
            .filter(|lease| lease.is_certain || self.view.is_overdue(member));
        detachment.lease.as_ref().or(suspected.map(|lease| &lease.name))
    }

    /// Why no replacement can start. Returns the cause only once the pod has waited for [`ABORT_AFTER`] without any progress of
    /// the Deployment. `since` is the start of the pod's turn.
    fn stuck(&self, since: Timestamp) -> Option<&str> {
        let stuck = self.stuck_replacement.as_ref().filter(|_| self.is_steady)?;
        let since = since.max(self.last_progress).max(stuck.since);
        (self.view.timer.now.duration_since(since) >= ABORT_AFTER).then_some(&stuck.cause)
    }

    /// The verdict that aborts the surge, once the replacements are [stuck](Self::stuck). `None` also if the pod must wait for
    /// the full timeout anyway: see `ReplicaCounts::full_wait`.
    fn abort_verdict(&self, member: &WorkloadPod, since: Timestamp) -> Option<WorkloadVerdict> {
        let full_wait = self
            .without(member)
            .full_wait(self.view.budget_allows, self.view.deployment);
        let cause = self.stuck(since).filter(|_| full_wait.is_none())?;
        Some(WorkloadVerdict::Aborted(
            InterceptorOutcome::NotReplaced.message(cause),
        ))
    }

    fn awaited(&self, pod: Option<&WorkloadPod>) -> WaitDescription {
        match (pod, self.view.source.failure) {
            (None, Some(why)) => WaitDescription(
                Some(Reason::ReplacementUnschedulable),
                format!("{}{why}", phrases::UNCREATED_REPLACEMENT),
            ),
            (None, None) if !self.is_steady => update_of(self.view.deployment.kind),
            (None, None)
                if !self.is_scheduling
                    && let Some(older) = self.older_unavailable.first() =>
            {
                WaitDescription(
                    Some(Reason::ReplacementNotReady),
                    phrases::awaited_pod("older replica", &older.name, "become available"),
                )
            }
            (pod, _) => WaitDescription::replacement(pod),
        }
    }

    /// Keeps a queued pod waiting until its timeout, which counts from the start of its turn or from the Deployment's last
    /// progress, whichever is later.
    ///
    /// The timeout keeps restarting while an earlier pod is about to be evicted or waits for an EvictionHook, however long that
    /// takes. It also restarts while only a PDB keeps this pod's turn open.
    fn wait(&self, member: &WorkloadPod, since: Timestamp, awaited: &WaitDescription) -> WorkloadVerdict {
        let timer = self.view.timer.for_pod(member);
        if self.released == ReleasedPods::Imminent && self.is_steady {
            return timer.wait(timer.now, awaited);
        }
        timer.wait(member.queued_since(since).max(self.last_progress), awaited)
    }
}

fn update_of(kind: ReplicaSetOwner) -> WaitDescription {
    WaitDescription(None, format!("the {kind} to finish rolling out or scaling"))
}
