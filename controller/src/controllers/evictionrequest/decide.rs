//! Decides the next step of one EvictionRequest ("request"): a pure function of the stored request, the state of its pod, this
//! process's last attempt to evict the pod, and the time.
//!
//! A request's interceptors are activated one after the other. The last one is normally *imperative eviction*: this controller
//! calling the eviction API. A *hook* is an interceptor that an EvictionHook defines.
//!
//! [`super::observe`] gathers the input, and [`super::act`] executes the step. After each step the request is observed again, so
//! a crash between two steps is harmless.
//!
//! ```text
//! validate ─▶ copy labels ─▶ initialize, activate the first ─▶ … ─▶ activate the last ─▶ evict, record a refusal, retry
//!     │            at any time: pod gone ─▶ Evicted,  no requesters ─▶ Canceled
//!     └─▶ Canceled                                       finished ─▶ deleted after its TTL
//! ```
//!
//! An eviction is posted only after the *intent* to evict, which is the time of the attempt, has been written to the request's
//! status. If the pod may be evicted at once, the write that activates imperative eviction also carries the intent, which saves a
//! write.

mod initialize;

use std::collections::BTreeMap;
use std::time::Duration;

use drydock_client::evictionhook::hook_name;
use drydock_client::evictionrequest::{DAEMON_SET_INTERCEPTOR, IMPERATIVE_EVICTION};
use drydock_client::reason::Reason;
use drydock_drain::node_drain::deadlines::{GAVE_UP_ANNOTATION, delays_eviction};
use drydock_drain::phrases::InterceptorOutcome;
use drydock_drain::requests::request_labels::LabelChanges;
use jiff::Timestamp;

use self::initialize::initialize;
use super::attempts::{self, NextAttempt};
use super::blocked::{self, BlockedUpdate};
use super::refusal::Refusal;
use super::snapshot::{
    EvictionExemption, InterceptorState, Request, Snapshot, Suspension, Target, TargetPod,
};

/// How often a suspended request, one that may no longer be wanted, is rechecked. A change of its node can end the suspension,
/// but does not queue the request.
const SUSPENSION_RETRY: Duration = Duration::from_secs(5);
/// Added to deadlines, because drydock-apiserver checks them by its own clock, and must agree that they have passed.
const DEADLINE_MARGIN: Duration = Duration::from_secs(1);

/// The condition and reason of a finished request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FinishReason {
    /// Evicted: the pod was deleted.
    PodDeleted,
    /// Evicted: the pod's phase is Succeeded or Failed.
    PodTerminal,
    /// Canceled: the request cannot be carried out, for example because its pod was never found.
    ValidationFailed,
    /// Canceled: all requesters withdrew.
    NoRequesters,
}

/// Why the next interceptor is activated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ActivationReason {
    /// The previous interceptor has completed.
    PreviousCompleted,
    /// A requester's deadline has passed, so the request skips ahead to the interceptor that evicts the pod, or to one with
    /// `onFailure: Block`.
    DeadlinePassed,
    /// The previous interceptor is skipped, because it does not apply, is turned off, or has missed its heartbeat deadline.
    PreviousSkipped {
        /// Why the interceptor is skipped. This becomes its status message.
        message: String,
        /// Whether to set the skipped interceptor's completion time. Without that time, drydock-apiserver rejects the next
        /// activation until the request's heartbeat deadline or a requester's deadline has passed. The server does not apply the
        /// shorter heartbeat deadline that an EvictionInterceptor can set.
        complete: bool,
    },
}

/// What to do next.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Step {
    /// Nothing until the next change or deadline.
    Wait,
    /// Delete the request, because its TTL has passed or a new request has to take its place.
    DeleteRequest,
    /// Remove the requesters of a finished request whose deletion waits for a finalizer. The Evacuation API, an older form of
    /// this API, shows requesters as finalizers, so they would seem to block the deletion too.
    RemoveRequesters,
    /// Set the final condition.
    Finish { reason: FinishReason, message: String },
    /// Change labels and annotations of the request.
    CopyLabels {
        /// The label changes, by key. `None` removes a label.
        labels: LabelChanges,
        /// The annotations to set.
        annotations: BTreeMap<String, String>,
    },
    /// Write the order of interceptors, once, and activate the first.
    Initialize {
        /// The interceptors in order.
        names: Vec<String>,
        /// Whether to also write the intent to evict, and then evict the pod.
        evict: bool,
    },
    /// Activate the next interceptor.
    Activate {
        /// Its index in the request's list of interceptors.
        index: usize,
        /// Why it is activated; `None` if no interceptor is active.
        reason: Option<ActivationReason>,
        /// Whether to also write the intent to evict, and then evict the pod.
        evict: bool,
    },
    /// Write the intent to evict, and then evict the pod.
    Evict {
        /// If set, the attempt needs the permission of `PdbBroker`, which shares this PDB's disruptions among its waiting
        /// requests.
        budget: Option<String>,
    },
    /// Write that the eviction was refused.
    RecordRefusal {
        refusal: Refusal,
        /// The backoff before the next attempt.
        delay: Duration,
    },
    /// Write the condition `Blocked`.
    RecordBlocked(BlockedUpdate),
    /// Write what the eviction waits for as the active interceptor's message, and clear the condition `Blocked`.
    RecordWait(String),
    /// Write `status.observedGeneration`.
    ObserveGeneration,
}

impl Step {
    /// The step that writes the `gave-up` annotation. Its value, `names`, lists the interceptors that have failed or timed out,
    /// separated by commas.
    pub(crate) fn recording_give_up(names: String) -> Self {
        Self::CopyLabels {
            labels: LabelChanges::new(),
            annotations: [(GAVE_UP_ANNOTATION.to_owned(), names)].into(),
        }
    }

    /// Whether an eviction follows.
    pub(crate) const fn evicts(&self) -> bool {
        matches!(
            self,
            Self::Initialize { evict: true, .. } | Self::Activate { evict: true, .. } | Self::Evict { .. }
        )
    }

    /// The same step without its eviction. Returns `None` unless the step also activates an interceptor.
    pub(crate) fn without_eviction(mut self) -> Option<Self> {
        match &mut self {
            Self::Initialize { evict, .. } | Self::Activate { evict, .. } => *evict = false,
            _ => return None,
        }
        Some(self)
    }
}

/// A Warning Event to publish along with the step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum RequestWarning {
    /// The active interceptor has sent no heartbeat since its activation, or blocks the request after a missed one.
    Unresponsive(String),
    /// Faults in the pod's declarations of interceptors.
    FaultyDeclarations(Vec<String>),
    /// A requester's deadline passed before any interceptor was activated.
    DeadlinePassed,
    /// The request is replaced, because it has missed this interceptor with `onFailure: Block`.
    Missed(String),
}

/// The output of a decision.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Decision {
    /// What to do next.
    pub step: Step,
    /// When to decide again, even if no watched object changes.
    pub next: Option<Timestamp>,
    /// The PDB that the request waits for. If that PDB allows a disruption before `next`, `PdbBroker` may queue the request
    /// earlier.
    pub budget: Option<String>,
    /// The Warning Events to publish.
    pub warnings: Vec<RequestWarning>,
}

impl Decision {
    fn now(step: Step) -> Self {
        Self {
            step,
            next: None,
            budget: None,
            warnings: Vec::new(),
        }
    }

    fn wait_until(next: Option<Timestamp>) -> Self {
        Self {
            next,
            ..Self::now(Step::Wait)
        }
    }
}

/// A decision, with the desired state of the condition `Blocked`.
struct DecisionWithBlocked {
    decision: Decision,
    blocked_update: BlockedUpdate,
}

impl DecisionWithBlocked {
    fn wait(update: BlockedUpdate, next: impl IntoIterator<Item = Timestamp>) -> Self {
        Self {
            decision: Decision::wait_until(next.into_iter().min()),
            blocked_update: update,
        }
    }

    fn step(step: Step) -> Self {
        Self {
            decision: Decision::now(step),
            blocked_update: BlockedUpdate::Keep,
        }
    }

    /// Adds the warning about the active interceptor, if its silence blocks the request.
    fn warning_of_silence(mut self, active: &InterceptorState) -> Self {
        if matches!(&self.blocked_update, BlockedUpdate::Set(blocked) if blocked.reason == Reason::InterceptorSilent)
        {
            self.decision
                .warnings
                .push(RequestWarning::Unresponsive(active.name.clone()));
        }
        self
    }

    /// The final decision. `blocked_update` is applied only if there is no other step to take.
    fn decide(self, request: &Request) -> Decision {
        let mut decision = self.decision;
        if decision.step == Step::Wait && self.blocked_update.differs_from(request.blocked.as_ref()) {
            decision.step = Step::RecordBlocked(self.blocked_update);
        } else if decision.step == Step::Wait && request.observed_generation < request.generation {
            decision.step = Step::ObserveGeneration;
        }
        decision
    }
}

/// The next step of the request. `default_ttl` applies to a finished request whose `Request::ttl` is `None`; zero keeps such a
/// request for ever.
pub(crate) fn decide(snapshot: &Snapshot<'_>, default_ttl: Duration) -> Decision {
    let request = snapshot.request;
    if let Some(finished_at) = request.finished_at {
        if request.is_aborted && request.has_requesters {
            return Decision::now(Step::RemoveRequesters);
        }
        if request.is_aborted {
            return Decision::wait_until(None);
        }
        return decide_deletion(request, finished_at, snapshot.now, default_ttl);
    }
    let mut decision = decide_unfinished(snapshot);
    let escalations = [
        skip_time(request, false),
        skip_time(request, true),
        request.ignore_budgets_after,
    ];
    let pending = escalations.into_iter().flatten().filter(|at| *at > snapshot.now);
    decision.next = pending.chain(decision.next).min();
    decision
}

fn decide_unfinished(snapshot: &Snapshot<'_>) -> Decision {
    let request = snapshot.request;
    let pod = match check_target(snapshot) {
        Ok(pod) => pod,
        Err((reason, message)) => return Decision::now(Step::Finish { reason, message }),
    };
    if request.is_aborted {
        // The request was deleted, and only a finalizer keeps it. It still finishes when its pod is gone, but nothing more is
        // done to the pod.
        return Decision::wait_until(None);
    }
    if !request.has_requesters && !request.is_cancellation_forbidden {
        return Decision::now(Step::Finish {
            reason: FinishReason::NoRequesters,
            message: "All requesters withdrew.".to_owned(),
        });
    }
    if !request.label_changes.is_empty() || !request.missing_annotations.is_empty() {
        return Decision::now(Step::CopyLabels {
            labels: request.label_changes.clone(),
            annotations: request.missing_annotations.clone(),
        });
    }
    if let Some(suspension) = request.suspension {
        let update = match suspension {
            Suspension::Restored => blocked::by_restore(snapshot.now),
            Suspension::NoLongerWanted => BlockedUpdate::Keep,
        };
        return DecisionWithBlocked::wait(update, after(snapshot.now, SUSPENSION_RETRY)).decide(request);
    }
    if request
        .blocked
        .as_ref()
        .is_some_and(|stored| stored.reason == Reason::Restored.as_str())
    {
        return Decision::now(Step::RecordBlocked(BlockedUpdate::Clear));
    }
    if request.interceptors.is_empty() {
        return initialize(snapshot, pod);
    }
    if let Some(name) = &request.missed {
        return Decision {
            warnings: vec![RequestWarning::Missed(name.clone())],
            ..Decision::now(Step::DeleteRequest)
        };
    }
    let supervision = match request.active {
        None if request.processed >= request.interceptors.len() => {
            DecisionWithBlocked::wait(BlockedUpdate::Clear, None)
        }
        None => activate(snapshot, pod, request.processed, None),
        Some(index) => supervise_active(snapshot, pod, index),
    };
    supervision.decide(request)
}

fn decide_deletion(
    request: &Request,
    finished_at: Timestamp,
    now: Timestamp,
    default_ttl: Duration,
) -> Decision {
    let ttl = match request.ttl {
        Some(ttl) => ttl,
        None if default_ttl.is_zero() => return Decision::wait_until(None),
        None => default_ttl,
    };
    match after(finished_at, ttl) {
        Some(at) if at <= now => Decision::now(Step::DeleteRequest),
        at => Decision::wait_until(at),
    }
}

/// The pod, if it is still to be evicted; otherwise how the request finishes.
fn check_target<'a>(snapshot: &Snapshot<'a>) -> Result<&'a TargetPod, (FinishReason, String)> {
    // A request gets its interceptors or becomes `Blocked` only after its pod has been found. So if such a request's pod is
    // missing, the pod has been deleted since.
    let is_validated = !snapshot.request.interceptors.is_empty() || snapshot.request.blocked.is_some();
    let pod = match (snapshot.target, is_validated) {
        (Target::Present(pod), _) => pod,
        (Target::Absent { name } | Target::Replaced { name }, true) => {
            return Err((FinishReason::PodDeleted, format!("Pod {name} was deleted.")));
        }
        (Target::Absent { name }, false) => {
            let message = format!("Target Pod {name} was not found.");
            return Err((FinishReason::ValidationFailed, message));
        }
        (Target::Replaced { name }, false) => {
            let message = format!("Target Pod {name} was not found: the pod of that name has another UID.");
            return Err((FinishReason::ValidationFailed, message));
        }
    };
    if pod.is_terminal {
        return Err((FinishReason::PodTerminal, format!("Pod {} has ended.", pod.name)));
    }
    Ok(pod)
}

/// When an interceptor may be skipped: `DEADLINE_MARGIN` after its deadline. `blocks` says whether it has `onFailure: Block`.
fn skip_time(request: &Request, blocks: bool) -> Option<Timestamp> {
    after(request.deadline_for(blocks)?, DEADLINE_MARGIN)
}

/// The index to which passed deadlines let the request skip, if they skip the interceptor at `from`.
fn skip_target(request: &Request, pod: &TargetPod, from: usize, now: Timestamp) -> Option<usize> {
    let names = request.interceptors.iter().map(|one| &one.name);
    let evictor = names
        .clone()
        .position(|name| Some(name.as_str()) == evictor(pod))?;
    let mut before_eviction = names.enumerate().take(evictor).skip(from);
    let kept = before_eviction
        .find(|(_, name)| skip_time(request, pod.blocking.contains(name)).is_none_or(|at| now < at));
    Some(kept.map_or(evictor, |(index, _)| index)).filter(|target| *target > from)
}

/// The interceptor that evicts the pod, and to which a passed deadline skips ahead. `None` for a static pod: an eviction cannot
/// stop it, so a requester's deadline skips none of its interceptors.
fn evictor(pod: &TargetPod) -> Option<&'static str> {
    match pod.exemption {
        None => Some(IMPERATIVE_EVICTION),
        Some(EvictionExemption::StaticPod) => None,
        Some(_) => Some(DAEMON_SET_INTERCEPTOR),
    }
}

/// Whether the controller may call the eviction API for the pod as soon as imperative eviction is activated.
fn may_evict(request: &Request, pod: &TargetPod) -> bool {
    !request.caller.evicts && pod.exemption.is_none() && pod.deletion.is_none()
}

/// Activates the interceptor of this index, unless the activation must wait for a drainer's next call of the eviction API.
fn activate(
    snapshot: &Snapshot<'_>,
    pod: &TargetPod,
    index: usize,
    reason: Option<ActivationReason>,
) -> DecisionWithBlocked {
    let request = snapshot.request;
    let next = request.interceptors.get(index).map(|next| next.name.as_str());
    if request.caller.is_awaited && next.is_some_and(delays_eviction) {
        return DecisionWithBlocked::wait(BlockedUpdate::Clear, None);
    }
    let is_imperative = next == Some(IMPERATIVE_EVICTION);
    // The activation lifts the `Forbid` of a hook's Job, which may have kept a canceled drain from withdrawing. The checks for an
    // ended drain apply only after that, so a ready pod's eviction is a step of its own. A pod that the Job has left unready
    // recovers only by its eviction, which must therefore come before the withdrawal.
    let may_be_canceled = request.is_cancellation_forbidden && pod.is_ready;
    DecisionWithBlocked::step(Step::Activate {
        index,
        reason,
        evict: is_imperative
            && !may_be_canceled
            && request.last_attempt_at.is_none()
            && may_evict(request, pod),
    })
}

/// Waits for the active interceptor, moves on to the next one, or evicts when imperative eviction is active.
fn supervise_active(snapshot: &Snapshot<'_>, pod: &TargetPod, index: usize) -> DecisionWithBlocked {
    let (request, now) = (snapshot.request, snapshot.now);
    let Some(active) = request.interceptors.get(index) else {
        return DecisionWithBlocked::wait(BlockedUpdate::Clear, None);
    };
    if active.name == IMPERATIVE_EVICTION {
        return decide_eviction(snapshot, pod, active);
    }
    if let Some(target) = skip_target(
        request,
        pod,
        index + usize::from(active.completed_at.is_some()),
        now,
    ) {
        return activate(snapshot, pod, target, Some(ActivationReason::DeadlinePassed));
    }
    // Find what blocks the eviction, and when the passing of time alone may change that.
    let reported = request.interceptor_blocked.as_ref().map(blocked::by_interceptor);
    let (update, changes_at) = match (&pod.deletion, reported, daemon_set_exemption(pod, active)) {
        (Some(deletion), ..) => blocked::by_deletion(deletion, now),
        (None, Some(update), _) => (update, None),
        (None, None, Some(exemption)) => blocked::by_exemption(exemption, active, now),
        (None, None, None) => blocked::by_missing_heartbeat(active, now),
    };
    let is_last = index + 1 >= request.interceptors.len();
    // Wait if no interceptor follows. Also keep a DaemonSet pod at the DaemonSet interceptor, because imperative eviction does
    // not evict such pods.
    if is_last || daemon_set_exemption(pod, active).is_some() {
        return DecisionWithBlocked::wait(update, changes_at);
    }
    let activate_next = |reason| activate(snapshot, pod, index + 1, Some(reason));
    if active.completed_at.is_some() {
        return activate_next(ActivationReason::PreviousCompleted);
    }
    if active.name == DAEMON_SET_INTERCEPTOR {
        return activate_next(ActivationReason::PreviousSkipped {
            message: InterceptorOutcome::Skipped.message("no DaemonSet controls the pod"),
            complete: true,
        });
    }
    if active.is_off {
        return activate_next(ActivationReason::PreviousSkipped {
            message: InterceptorOutcome::Skipped.message("this built-in interceptor is turned off"),
            complete: true,
        });
    }
    // Never skip a hook for a missed heartbeat. Hooks run in this process, so a missed heartbeat usually means that Drydock
    // itself was down. They also have their own timeouts.
    if hook_name(&active.name).is_some() {
        return DecisionWithBlocked::wait(update, changes_at);
    }
    let window = active.policy.window(request.heartbeat_deadline);
    let base = active.activated_at.max(active.heartbeat_at);
    let deadline = base.and_then(|base| after(base, window.saturating_add(DEADLINE_MARGIN)));
    let Some((silent_since, deadline)) = base.zip(deadline) else {
        return DecisionWithBlocked::wait(update, changes_at);
    };
    if deadline <= now {
        if pod.blocking.contains(&active.name) {
            return DecisionWithBlocked::wait(
                blocked::by_failed_interceptor(&active.name, silent_since),
                None,
            )
            .warning_of_silence(active);
        }
        if let Some(names) = &request.caller.gave_up_annotation {
            return DecisionWithBlocked::step(Step::recording_give_up(names.clone()));
        }
        return activate_next(ActivationReason::PreviousSkipped {
            message: timeout_message(active, window),
            complete: window < request.heartbeat_deadline,
        });
    }
    DecisionWithBlocked::wait(update, changes_at.into_iter().chain([deadline])).warning_of_silence(active)
}

/// `pod.exemption`, if the pod belongs to a DaemonSet and the DaemonSet interceptor is active.
fn daemon_set_exemption(pod: &TargetPod, active: &InterceptorState) -> Option<EvictionExemption> {
    pod.exemption.filter(|exemption| {
        active.name == DAEMON_SET_INTERCEPTOR && *exemption != EvictionExemption::StaticPod
    })
}

/// The message of an interceptor that missed its heartbeat deadline.
fn timeout_message(interceptor: &InterceptorState, window: Duration) -> String {
    let seconds = window.as_secs();
    match interceptor.heartbeat_at {
        None => InterceptorOutcome::NoHeartbeat.message(format!("within {seconds} s after its activation")),
        Some(heartbeat) => {
            InterceptorOutcome::NoHeartbeat.message(format!("within {seconds} s after {heartbeat}"))
        }
    }
}

fn decide_eviction(
    snapshot: &Snapshot<'_>,
    pod: &TargetPod,
    imperative: &InterceptorState,
) -> DecisionWithBlocked {
    let (request, now) = (snapshot.request, snapshot.now);
    if let Some(deletion) = &pod.deletion {
        let (update, changes_at) = blocked::by_deletion(deletion, now);
        return DecisionWithBlocked::wait(update, changes_at);
    }
    if let Some(exemption) = pod.exemption {
        let (update, changes_at) = blocked::by_exemption(exemption, imperative, now);
        return DecisionWithBlocked::wait(update, changes_at);
    }
    if request.caller.evicts {
        return DecisionWithBlocked::wait(BlockedUpdate::Clear, None);
    }
    if let Some(refusal) = snapshot
        .attempt
        .and_then(|attempt| attempt.unwritten_refusal.clone())
    {
        let delay = attempts::delay_after(&refusal, snapshot);
        return DecisionWithBlocked::step(Step::RecordRefusal { refusal, delay });
    }
    // If no refusal of the last attempt is stored, treat that attempt as accepted, and report `Blocked` once the pod's deletion
    // is overdue. The attempt may in fact have been refused, if the controller restarted before it could store the refusal.
    let update = match (snapshot.last_attempt_at(), request.next_attempt_at) {
        (Some(last), None) => blocked::by_missing_deletion(last, request.blocked.as_ref(), now).0,
        _ => BlockedUpdate::Keep,
    };
    if update.differs_from(request.blocked.as_ref()) {
        return DecisionWithBlocked::wait(update, Some(now));
    }
    match attempts::next_attempt(snapshot, pod) {
        NextAttempt::Now => DecisionWithBlocked::step(Step::Evict { budget: None }),
        NextAttempt::ByBudget(budget) => DecisionWithBlocked::step(Step::Evict { budget: Some(budget) }),
        NextAttempt::At { at, budget } => {
            let mut supervision = DecisionWithBlocked::wait(update, Some(at));
            supervision.decision.budget = budget;
            supervision
        }
    }
}

fn after(at: Timestamp, delay: Duration) -> Option<Timestamp> {
    at.checked_add(delay).ok()
}

#[cfg(test)]
mod tests;
