//! Decides whether a pod may be evicted, or its hook started, right now. A pure function of who acts and of the observed
//! [`LastCheckFacts`].
//!
//! A *request* is a pod's EvictionRequest. A *hook* is an EvictionHook. A *hand-over* is a hook's HTTP call or Job, which may
//! take the pod out of service for good. The *bridge* is Drydock's eviction webhook, and its *caller* is the program whose
//! eviction it reviews. A *drainer* is a program that drains a node, such as `kubectl drain`.
//!
//! One check closes a gap in how Kubernetes enforces a PDB. A rolling update [scales the old ReplicaSet down as soon as enough
//! pods are available][update], and the ReplicaSet [deletes pods without the eviction API][delete]. So `rolling_update` waits a
//! few seconds, to let the PDB's status show that deletion.
//!
//! [update]: https://github.com/kubernetes/kubernetes/blob/v1.34.0/pkg/controller/deployment/rolling.go#L193-L235
//! [delete]: https://github.com/kubernetes/kubernetes/blob/v1.34.0/pkg/controller/replicaset/replica_set.go#L673

#![expect(
    clippy::match_same_arms,
    reason = "each exemption has its own arm and its own reason"
)]

use std::fmt;

use drydock_client::evictionhook::hook_name;
use drydock_client::reason::Reason;
use drydock_drain::leaves_last::LeavesLast;
use drydock_drain::phrases;
use drydock_drain::pods::busy::DoNotEvict;
use drydock_drain::text::plain_names;
use jiff::{SignedDuration, Timestamp};

/// How often to recheck a blocked pod. Polling is needed because a change of a hook or of another pod does not always trigger
/// this pod's reconcile.
const POLL: SignedDuration = SignedDuration::from_secs(2);
const BRIEF_POLL: SignedDuration = SignedDuration::from_millis(200);

/// Who is about to take a pod out of service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Evictor {
    /// The EvictionRequest controller evicts the pod.
    Controller,
    /// The DaemonSet interceptor evicts the pod.
    DaemonSet,
    /// The bridge allows another program's eviction.
    Bridge,
    /// A hook starts a hand-over: an HTTP call or a Job, which may make the pod unready.
    HandOver,
}

/// What is known about the pod. The struct implements `Default` only in tests, because a fact that was left at its default by
/// mistake would allow the eviction.
#[derive(Debug, Clone)]
#[cfg_attr(test, derive(Default))]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub(crate) struct LastCheckFacts {
    /// The current time.
    pub now: Timestamp,
    /// Whether an informer cache may still contain objects from before drydock-apiserver's storage was restored from a backup.
    pub is_catching_up: bool,
    /// Whether the request's only requester is a NodeMaintenance that was completed or deleted, and has yet to withdraw.
    pub is_maintenance_over: bool,
    /// Whether the request's only requester is a NodeMaintenance that has come to protect the pod, and has yet to withdraw.
    pub is_protected: bool,
    /// Like `is_protected`, but only an interceptor that has succeeded lifts the protection.
    pub is_unsaved: bool,
    /// The name of a hook or an interceptor with `onFailure: Block` that has yet to succeed for the pod.
    pub awaited_interceptor: Option<String>,
    /// Whether the pod's deadline has passed, the pod is terminating, or the bridge no longer waits for the pod's interceptors.
    pub is_out_of_time: bool,
    /// Whether the request has reached the time from which it bypasses PDBs.
    pub ignores_budgets: bool,
    /// Whether the pod will be killed whatever Drydock does: its node is shutting down, or has a shutdown notice or a taint of
    /// `--notice-taints`.
    pub is_killed_anyway: bool,
    /// If a hook's Job for this pod has not started: until when the eviction waits for that Job to be deleted.
    pub unstarted_job_until: Option<Timestamp>,
    /// A `wait` hook that had completed for the pod but applies again, as when an idle worker takes a new task.
    pub resumed_wait: Option<ResumedWait>,
    /// A do-not-evict annotation or label that was added while the pod was waiting, if the pod's drainer respects it.
    pub new_do_not_evict: Option<DoNotEvict>,
    /// If the pod's replacement had been ready, but now no other replica can stand in for the pod: until when the pod waits for
    /// another replacement. A replica stands in if it is available and has not been replaced itself.
    pub unreplaced_until: Option<Timestamp>,
    /// The name of a completed interceptor whose wait began again, and has now timed out.
    ///
    /// Set only if the bridge is the only requester. Its caller must then retry, to confirm that it still wants the eviction.
    pub unconfirmed_failure: Option<String>,
    /// Why other pods on the node must be evicted before this pod.
    pub leaves_last: Option<LeavesLast>,
    /// Whether the pod's PDB has only just begun to allow a disruption, and selects pods of several revisions. A rolling update
    /// may then be about to use that disruption.
    pub races_update: bool,
}

impl LastCheckFacts {
    /// The facts to check once the bridge has stopped waiting for the pod's own interceptors.
    ///
    /// The bridge stops waiting when no interceptor is left and `decide` finds no blocker in the original facts. It can also stop
    /// earlier, as at a deadline, in an outage of drydock-apiserver, or for a caller that does not retry. Only the deletion
    /// of an unstarted Job can still delay the eviction.
    #[must_use]
    pub(crate) fn ignoring_interceptors(self, unstarted_job_until: Option<Timestamp>) -> Self {
        Self {
            now: self.now,
            is_catching_up: false,
            is_maintenance_over: self.is_maintenance_over,
            is_protected: self.is_protected,
            is_unsaved: self.is_unsaved,
            awaited_interceptor: None,
            is_out_of_time: true,
            ignores_budgets: self.ignores_budgets,
            is_killed_anyway: self.is_killed_anyway,
            unstarted_job_until,
            resumed_wait: None,
            new_do_not_evict: self.new_do_not_evict,
            unreplaced_until: self.unreplaced_until,
            unconfirmed_failure: self.unconfirmed_failure,
            leaves_last: None,
            races_update: self.races_update,
        }
    }
}

/// A `wait` hook that applies again after it had completed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ResumedWait {
    /// The name of the hook.
    pub hook: String,
    /// The state of the wait, in whole sentences for the request's status.
    pub state: String,
    /// Whether the hook has failed.
    pub has_failed: bool,
    /// Whether the hook has `onFailure: Block`, and so outlasts a drainer's deadline.
    pub blocks: bool,
}

/// Why a pod must keep running for now. Displays as whole sentences.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum EvictionBlocker {
    /// The cache is being reloaded, as after a restore of drydock-apiserver. It may show interceptors as completed that no longer
    /// are.
    CatchingUp,
    /// The maintenance that requested the eviction has ended.
    MaintenanceOver,
    /// The maintenance no longer allows the loss of the pod or of its emptyDir data.
    Protected,
    /// This hook or interceptor has `onFailure: Block`, and the request has come to the eviction without its success.
    MissedInterceptor(String),
    /// A hook's Job is still pending. The eviction could free the capacity that the Job needs, and the Job would then act on
    /// whichever pod has taken over this pod's name or IP address.
    UnstartedJob,
    /// The pod has taken on new work, so a `wait` hook applies again.
    ResumedWait(ResumedWait),
    /// The pod has a new do-not-evict annotation or label.
    NewDoNotEvict(DoNotEvict),
    /// The pod's replacement had been ready, but now no other replica can stand in for the pod. The pod waits for another
    /// replacement until this time.
    LostReplacement(Timestamp),
    /// The wait of this interceptor began again, and has timed out. Once the request records that failure, the controller
    /// normally leaves the eviction to the next attempt of the bridge's caller.
    UnconfirmedFailure(String),
    /// The eviction may take the pod's workload down, and another pod on the node is still waiting to be evicted.
    LeavesLast(LeavesLast),
    /// A rolling update may be about to delete another pod of the same PDB.
    RollingUpdate,
}

impl EvictionBlocker {
    /// Whether the cause normally lasts only seconds, and so is not worth a status update.
    pub(crate) const fn is_brief(&self) -> bool {
        matches!(
            self,
            Self::CatchingUp | Self::MaintenanceOver | Self::UnstartedJob | Self::RollingUpdate
        )
    }

    /// Whether the cause is a hook or an interceptor with `onFailure: Block`, which a drainer's deadline does not end.
    pub(crate) const fn outlasts_drainer(&self) -> bool {
        matches!(
            self,
            Self::MissedInterceptor(_) | Self::ResumedWait(ResumedWait { blocks: true, .. })
        )
    }

    /// The reason for the request's `Blocked` condition, or `None` if this cause does not count as blocked.
    pub(crate) fn reason(&self) -> Option<Reason> {
        match self {
            Self::MissedInterceptor(name) => hook_name(name).map(|_| Reason::HookFailed),
            Self::ResumedWait(ResumedWait { has_failed: true, .. }) => Some(Reason::HookFailed),
            _ => None,
        }
    }
}

impl fmt::Display for EvictionBlocker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::CatchingUp => {
                f.write_str("Drydock's controller is reloading its cache, for example after a restore.")
            }
            Self::MaintenanceOver => {
                f.write_str("The maintenance has ended, and is withdrawing this request.")
            }
            Self::Protected => {
                f.write_str("The maintenance no longer allows the loss of this pod or of its emptyDir data.")
            }
            Self::MissedInterceptor(name) => write!(
                f,
                "The pod stays, since {} has onFailure: Block and has not succeeded for it. This request cannot run that step \
                 any more: delete the request, and request the eviction again.",
                plain_names::interceptor(name)
            ),
            Self::UnstartedJob => {
                f.write_str("Waiting for the deletion of a hook's Job that has not started.")
            }
            Self::ResumedWait(ResumedWait { hook, state, .. }) => {
                f.write_str(&phrases::resumed_wait(hook, state))
            }
            Self::NewDoNotEvict(DoNotEvict { key, until, .. }) => {
                let until = until.map_or_default(|at| format!(", or until {at:.0}"));
                write!(
                    f,
                    "The pod was marked with {key} while its eviction was in progress. Waiting for the \
                     mark's removal{until}."
                )
            }
            Self::LostReplacement(until) => write!(
                f,
                "The pod is the last ready replica again. Waiting for a replacement to become ready, until {until:.0} at most."
            ),
            Self::UnconfirmedFailure(interceptor) => {
                write!(f, "The eviction's wait for {interceptor} has timed out.")
            }
            Self::LeavesLast(stay) => stay.fmt(f),
            Self::RollingUpdate => f.write_str(
                "Waiting a few seconds, since a rolling update may need the disruption that the PDB allows.",
            ),
        }
    }
}

/// The decision that a pod must keep running for now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct EvictionBlocked {
    /// What the pod waits for.
    pub cause: EvictionBlocker,
    /// When to check again, unless the pod changes sooner.
    pub next: Timestamp,
}

/// Checks whether `evictor` may take the pod out of service now.
///
/// # Errors
///
/// The first cause for which the pod must keep running.
pub(crate) fn decide(evictor: Evictor, facts: &LastCheckFacts) -> Result<(), EvictionBlocked> {
    // No evictor is exempt from waiting for the caches to catch up. The bridge limits that wait itself, as it does in any outage
    // of drydock-apiserver.
    let cause = facts
        .is_catching_up
        .then_some(EvictionBlocker::CatchingUp)
        .or_else(|| withdrawing_maintenance(evictor, facts))
        .or_else(|| without_success(evictor, facts))
        .or_else(|| unstarted_job(evictor, facts))
        .or_else(|| changed_since_interceptors(facts))
        .or_else(|| unconfirmed_failure(evictor, facts))
        .or_else(|| leaves_last(evictor, facts))
        .or_else(|| rolling_update(evictor, facts));
    let Some(cause) = cause else { return Ok(()) };
    // Do not poll fast for an ended maintenance: its withdrawal from the request triggers a reconcile anyway, and thousands of
    // requests may be waiting.
    let pause = if cause.is_brief() && cause != EvictionBlocker::MaintenanceOver {
        BRIEF_POLL
    } else {
        POLL
    };
    let next = facts.now.checked_add(pause).unwrap_or(facts.now);
    Err(EvictionBlocked { cause, next })
}

fn withdrawing_maintenance(evictor: Evictor, facts: &LastCheckFacts) -> Option<EvictionBlocker> {
    let is_exempt = match evictor {
        Evictor::Controller | Evictor::DaemonSet | Evictor::HandOver => false,
        // The bridge's caller wants the eviction, with or without the maintenance.
        Evictor::Bridge => true,
    };
    let over = facts
        .is_maintenance_over
        .then_some(EvictionBlocker::MaintenanceOver);
    let protected = facts.is_protected.then_some(EvictionBlocker::Protected);
    over.or(protected).filter(|_| !is_exempt)
}

/// Keeps a pod for which a hook or an interceptor has to succeed first. No deadline is an exemption here: the facts already leave
/// out an interceptor that gives way.
fn without_success(evictor: Evictor, facts: &LastCheckFacts) -> Option<EvictionBlocker> {
    let missed = facts
        .awaited_interceptor
        .clone()
        .map(EvictionBlocker::MissedInterceptor);
    match evictor {
        Evictor::Controller | Evictor::DaemonSet => {
            missed.or(facts.is_unsaved.then_some(EvictionBlocker::Protected))
        }
        // The bridge's caller does not protect the pod's data.
        Evictor::Bridge => missed,
        // The hand-over is, or comes before, the step that has to succeed.
        Evictor::HandOver => None,
    }
}

fn unstarted_job(evictor: Evictor, facts: &LastCheckFacts) -> Option<EvictionBlocker> {
    let is_exempt = match evictor {
        Evictor::Controller | Evictor::DaemonSet => false,
        // Exempt if the pod will be killed anyway: the machine may be shut down before the bridge's caller retries.
        Evictor::Bridge => facts.is_killed_anyway,
        // A hand-over leaves the pod running, and so frees no capacity for the Job.
        Evictor::HandOver => true,
    };
    let waits = facts.unstarted_job_until.is_some_and(|until| facts.now < until);
    (waits && !is_exempt).then_some(EvictionBlocker::UnstartedJob)
}

/// The blockers that arise after the pod has passed an interceptor: a `wait` hook that applies again, a new do-not-evict
/// annotation or label, or a lost replacement. They apply to every [`Evictor`]. Once `facts.is_out_of_time` is set, only a
/// hook with `onFailure: Block` does.
fn changed_since_interceptors(facts: &LastCheckFacts) -> Option<EvictionBlocker> {
    if facts.is_out_of_time {
        let resumed = facts.resumed_wait.clone().filter(|wait| wait.blocks);
        return resumed.map(EvictionBlocker::ResumedWait);
    }
    let unreplaced = facts.unreplaced_until.filter(|until| facts.now < *until);
    let resumed = facts.resumed_wait.clone().map(EvictionBlocker::ResumedWait);
    resumed
        .or(facts.new_do_not_evict.map(EvictionBlocker::NewDoNotEvict))
        .or(unreplaced.map(EvictionBlocker::LostReplacement))
}

fn unconfirmed_failure(evictor: Evictor, facts: &LastCheckFacts) -> Option<EvictionBlocker> {
    let is_exempt = match evictor {
        Evictor::Controller => false,
        // The caller's retry is the confirmation that it still wants the eviction.
        Evictor::Bridge => true,
        // The DaemonSet interceptor evicts only for a maintenance, which needs no confirmation.
        Evictor::DaemonSet => true,
        // A hand-over evicts nothing, and its hook has its own timeout.
        Evictor::HandOver => true,
    };
    let failed = facts.unconfirmed_failure.clone().filter(|_| !is_exempt);
    failed.map(EvictionBlocker::UnconfirmedFailure)
}

fn leaves_last(evictor: Evictor, facts: &LastCheckFacts) -> Option<EvictionBlocker> {
    let is_exempt = match evictor {
        // The pod will be killed anyway, so waiting would only cost it its grace period.
        _ if facts.is_killed_anyway => true,
        Evictor::Controller | Evictor::HandOver => facts.is_out_of_time,
        // Not exempt at the request's deadline, which may be from an earlier drain. The bridge applies the current drain's
        // deadline itself.
        Evictor::Bridge => false,
        // DaemonSet pods are evicted after the other pods anyway.
        Evictor::DaemonSet => true,
    };
    facts
        .leaves_last
        .clone()
        .filter(|_| !is_exempt)
        .map(EvictionBlocker::LeavesLast)
}

fn rolling_update(evictor: Evictor, facts: &LastCheckFacts) -> Option<EvictionBlocker> {
    let is_exempt = match evictor {
        // A passed deadline does not exempt the pod: a deadline never overrides a PDB, and a drainer's deadline has a safety
        // margin that is longer than this wait of a few seconds.
        Evictor::Controller | Evictor::DaemonSet => facts.ignores_budgets,
        // If the pod will be killed anyway, its hook does not wait for the PDB.
        Evictor::HandOver => facts.ignores_budgets || facts.is_killed_anyway,
        // Always exempt: the bridge's caller decides when to evict, and runs the same risk as without Drydock.
        Evictor::Bridge => true,
    };
    (facts.races_update && !is_exempt).then_some(EvictionBlocker::RollingUpdate)
}

#[cfg(test)]
mod tests;
