//! Pure translations between an EvictionRequest ("request") and the model of [`mod@super::decide`]. [`to_model`] reads a request.
//! The other functions build the status to write, as a transition that drydock-apiserver's validation allows.

use std::collections::HashMap;
use std::time::Duration;

use drydock_client::evictionhook::JOB_RUNNING;
use drydock_client::evictionrequest::{
    BLOCKED, CANCELED, CancellationPolicy, DAEMON_SET_INTERCEPTOR, DEFAULT_HEARTBEAT_DEADLINE_SECONDS,
    EVICTED, EvictionRequest, EvictionRequestStatus, IMPERATIVE_EVICTION, INTERCEPTOR_BLOCKED,
    InterceptorStatus, PodEvictionStatus, TargetInterceptor,
};
use drydock_client::reason::Reason;
use drydock_drain::blocking;
use drydock_drain::history::PodOutcome;
use drydock_drain::interceptors::HeartbeatPolicy;
use drydock_drain::phrases::InterceptorOutcome;
use drydock_drain::requests::request_labels::{self, LabelChanges};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};

use super::blocked::BlockedUpdate;
use super::decide::{ActivationReason, FinishReason, Step};
use super::refusal::Refusal;
use super::snapshot::{CallerDependency, InterceptorState, Request, StoredCondition};
use crate::runtime::conditions::{set_condition, whole_seconds};

/// The shortest time between two heartbeats that drydock-apiserver accepts from this controller for a running interceptor.
const MIN_HEARTBEAT_INTERVAL: SignedDuration = SignedDuration::from_mins(1);

const PROGRESSING: &str = "Nothing is known to block the eviction.";

/// Converts the API object to the input of a decision. `policies` has what EvictionInterceptors say about missed heartbeats,
/// by interceptor.
pub(crate) fn to_model<S: std::hash::BuildHasher>(
    request: &EvictionRequest,
    policies: &HashMap<String, HeartbeatPolicy, S>,
) -> Request {
    let empty = EvictionRequestStatus::default();
    let status = request.status.as_ref().unwrap_or(&empty);
    let seconds = |seconds: i32| Duration::from_secs(u64::try_from(seconds).unwrap_or_default());
    let interceptors: Vec<InterceptorState> = status
        .target_interceptors
        .iter()
        .map(|target| {
            let entry = status.interceptors.iter().find(|entry| entry.name == target.name);
            InterceptorState {
                name: target.name.clone(),
                activated_at: entry.and_then(|entry| time(entry.activation_time.as_ref())),
                heartbeat_at: entry.and_then(|entry| time(entry.heartbeat_time.as_ref())),
                completed_at: entry.and_then(|entry| time(entry.completion_time.as_ref())),
                policy: policies.get(&target.name).copied().unwrap_or_default(),
                is_off: false,
            }
        })
        .collect();
    let active = status
        .active_interceptors
        .first()
        .and_then(|active| interceptors.iter().position(|one| one.name == *active));
    let attempts = status.pod_eviction_status.as_ref();
    Request {
        created_at: time(request.metadata.creation_timestamp.as_ref()).unwrap_or_default(),
        is_aborted: request.aborted_at().is_some(),
        generation: request.metadata.generation.unwrap_or_default(),
        observed_generation: status.observed_generation.unwrap_or_default(),
        // `Observer::observe` later fills in the fields that depend on the pod.
        suspension: None,
        label_changes: LabelChanges::new(),
        missing_annotations: request_labels::missing_annotations(request.metadata.annotations.as_ref()),
        has_requesters: !request.spec.requesters.is_empty(),
        is_cancellation_forbidden: request.is_cancellation_forbidden(),
        heartbeat_deadline: seconds(
            request
                .spec
                .heartbeat_deadline_seconds
                .unwrap_or(DEFAULT_HEARTBEAT_DEADLINE_SECONDS),
        ),
        ttl: request.spec.ttl_seconds_after_finished.map(seconds),
        finished_at: status
            .conditions
            .iter()
            .find(|condition| {
                (condition.type_ == EVICTED || condition.type_ == CANCELED) && condition.status == "True"
            })
            .map(|condition| condition.last_transition_time.0),
        active,
        processed: status.processed_interceptors.len(),
        failed_evictions: attempts.map_or(0, |attempts| {
            u32::try_from(attempts.failed_api_eviction_counter).unwrap_or_default()
        }),
        last_attempt_at: attempts.and_then(|attempts| time(attempts.last_attempt_time.as_ref())),
        next_attempt_at: attempts.and_then(|attempts| time(attempts.next_attempt_time.as_ref())),
        blocked: stored_condition(status, BLOCKED),
        interceptor_blocked: stored_condition(status, INTERCEPTOR_BLOCKED),
        deadline: request.spec.deadline(),
        blocking_deadline: blocking::deadline(request),
        missed: None,
        ignore_budgets_after: request.spec.ignore_budgets_after(),
        caller: CallerDependency::default(),
        interceptors,
    }
}

fn stored_condition(status: &EvictionRequestStatus, type_: &str) -> Option<StoredCondition> {
    let mut conditions = status.conditions.iter();
    let condition = conditions.find(|condition| condition.type_ == type_ && condition.status == "True")?;
    Some(StoredCondition {
        reason: condition.reason.clone(),
        message: condition.message.clone(),
        since: condition.last_transition_time.0,
    })
}

/// The status after the step; `None` if the step does not write the status, or if the status lacks the interceptor that the step
/// changes. If an eviction follows, the status also records the time of that attempt.
pub(crate) fn after_step(
    request: &EvictionRequest,
    step: &Step,
    now: Timestamp,
) -> Option<EvictionRequestStatus> {
    let mut status = with_observed_generation(request);
    let at = whole_seconds(now);
    match step {
        Step::Finish { reason, message } => finish(&mut status, *reason, message, at),
        Step::Initialize { names, .. } => initialize(&mut status, names, at)?,
        Step::Activate { index, reason, .. } => {
            if let Some(ActivationReason::PreviousSkipped { message, complete }) = reason {
                let previous = active_entry(&mut status)?;
                previous.message.clone_from(message);
                if *complete {
                    previous.completion_time = Some(at.clone());
                }
            }
            if *reason == Some(ActivationReason::DeadlinePassed)
                && let Some(previous) =
                    active_entry(&mut status).filter(|entry| entry.completion_time.is_none())
            {
                previous.message = InterceptorOutcome::Skipped.message("a requester's deadline has passed");
            }
            activate(&mut status, *index, at)?;
        }
        Step::RecordRefusal { refusal, delay } => record_refusal(&mut status, refusal, *delay, now)?,
        Step::RecordBlocked(update) => set_blocked(&mut status, update, &at),
        Step::RecordWait(message) => {
            active_entry(&mut status)?.message.clone_from(message);
            set_blocked(&mut status, &BlockedUpdate::Clear, &at);
        }
        Step::Evict { .. } | Step::ObserveGeneration => {}
        Step::Wait | Step::DeleteRequest | Step::RemoveRequesters | Step::CopyLabels { .. } => return None,
    }
    if step.evicts() {
        record_intent(&mut status, now)?;
    }
    Some(status)
}

fn initialize(status: &mut EvictionRequestStatus, names: &[String], now: Time) -> Option<()> {
    status.target_interceptors = names
        .iter()
        .map(|name| TargetInterceptor { name: name.clone() })
        .collect();
    status.interceptors = names
        .iter()
        .map(|name| InterceptorStatus {
            name: name.clone(),
            ..InterceptorStatus::default()
        })
        .collect();
    activate(status, 0, now)
}

fn activate(status: &mut EvictionRequestStatus, index: usize, now: Time) -> Option<()> {
    let name = status.target_interceptors.get(index)?.name.clone();
    deactivate(status);
    status.active_interceptors.push(name.clone());
    // Add the condition `Blocked`, as False, at the first activation. Doing it in `initialize` would miss the requests that were
    // created in `v1alpha1`, whose interceptors drydock-apiserver normally writes itself.
    if !status
        .conditions
        .iter()
        .any(|condition| condition.type_ == BLOCKED)
    {
        let progressing = progressing(status, &now);
        status.conditions.push(progressing);
    }
    set_blocked(status, &BlockedUpdate::Clear, &now);
    entry(status, &name)?.activation_time = Some(now);
    Some(())
}

/// Moves the active interceptor to the processed ones, removes its condition `InterceptorBlocked`, and undoes [`begin_hook_job`].
fn deactivate(status: &mut EvictionRequestStatus) {
    status
        .processed_interceptors
        .append(&mut status.active_interceptors);
    status
        .conditions
        .retain(|condition| condition.type_ != INTERCEPTOR_BLOCKED);
    end_hook_job(status);
}

/// Forbids canceling the request while an EvictionHook's Job runs.
///
/// Also sets the condition `JOB_RUNNING`, which tells [`end_hook_job`] to allow canceling again. Does nothing if canceling is
/// already forbidden, so that the end of the Job does not lift another interceptor's prohibition.
pub(crate) fn begin_hook_job(status: &mut EvictionRequestStatus, job: &str, now: Timestamp) {
    if !status.is_cancellation_forbidden() {
        let message = format!("The request cannot be canceled while Job {job} runs.");
        let running = condition(JOB_RUNNING, true, "Running", &message, status, whole_seconds(now));
        set_condition(&mut status.conditions, running);
        status.eviction_request_cancellation_policy = Some(CancellationPolicy::Forbid);
    }
}

/// Undoes [`begin_hook_job`].
pub(crate) fn end_hook_job(status: &mut EvictionRequestStatus) {
    if status.is_condition_true(JOB_RUNNING) {
        status
            .conditions
            .retain(|condition| condition.type_ != JOB_RUNNING);
        status.eviction_request_cancellation_policy = Some(CancellationPolicy::Allow);
    }
}

/// Records in the status that the eviction API is about to be called. The status is later written with the resource version as a
/// precondition, so the eviction is not posted if the request has changed.
fn record_intent(status: &mut EvictionRequestStatus, now: Timestamp) -> Option<()> {
    let attempts = status
        .pod_eviction_status
        .get_or_insert_with(PodEvictionStatus::default);
    attempts.last_attempt_time = Some(whole_seconds(now));
    attempts.next_attempt_time = None;
    set_heartbeat(active_entry(status)?, now);
    Some(())
}

fn record_refusal(
    status: &mut EvictionRequestStatus,
    refusal: &Refusal,
    delay: Duration,
    now: Timestamp,
) -> Option<()> {
    let attempts = status
        .pod_eviction_status
        .get_or_insert_with(PodEvictionStatus::default);
    attempts.failed_api_eviction_counter = attempts.failed_api_eviction_counter.saturating_add(1);
    // Round up to a whole second, so that the next attempt is not made before the delay has passed.
    let next = now
        .checked_add(delay.saturating_add(Duration::from_millis(999)))
        .ok()?;
    attempts.next_attempt_time = Some(whole_seconds(next));
    let retries = attempts.failed_api_eviction_counter;
    let entry = active_entry(status)?;
    set_heartbeat(entry, now);
    entry.message = refusal.interceptor_message(retries);
    let condition = condition(
        BLOCKED,
        true,
        refusal.reason.as_str(),
        &refusal.message,
        status,
        whole_seconds(now),
    );
    set_condition(&mut status.conditions, condition);
    Some(())
}

/// Applies the update to the condition `Blocked`. For the reasons `StaticPod` and `DaemonSetPod`, the message also goes to the
/// active interceptor, if that is one that evicts pods.
fn set_blocked(status: &mut EvictionRequestStatus, update: &BlockedUpdate, now: &Time) {
    match update {
        BlockedUpdate::Keep => {}
        BlockedUpdate::Clear => {
            let is_blocked = |condition: &Condition| condition.type_ == BLOCKED && condition.status == "True";
            if status.conditions.iter().any(is_blocked) {
                let condition = progressing(status, now);
                set_condition(&mut status.conditions, condition);
            }
        }
        BlockedUpdate::Copy(reported) => {
            let since = whole_seconds(reported.since);
            let condition = condition(BLOCKED, true, &reported.reason, &reported.message, status, since);
            set_condition(&mut status.conditions, condition);
        }
        BlockedUpdate::Set(blocked) => {
            let since = whole_seconds(blocked.since);
            let reason = blocked.reason.as_str();
            let condition = condition(BLOCKED, true, reason, &blocked.message, status, since);
            set_condition(&mut status.conditions, condition);
            if matches!(blocked.reason, Reason::StaticPod | Reason::DaemonSetPod)
                && let Some(entry) = active_entry(status).filter(|entry| is_evicting_interceptor(&entry.name))
            {
                entry.message.clone_from(&blocked.message);
            }
        }
    }
}

/// Appends `cause`, a sentence about why the pod is evicted, to the message of the condition `Blocked` while nothing blocks the
/// request.
pub(crate) fn add_cause(status: &mut EvictionRequestStatus, cause: &str) {
    for condition in &mut status.conditions {
        if condition.type_ == BLOCKED && condition.message == PROGRESSING {
            condition.message.push_str(cause);
        }
    }
}

/// Appends a sentence about how the pod's eviction went to the message of the condition `Evicted`.
pub(crate) fn add_outcome(status: &mut EvictionRequestStatus, outcome: &PodOutcome) {
    for condition in status.conditions.iter_mut().filter(|one| one.type_ == EVICTED) {
        condition.message = format!("{} {}", condition.message, outcome.sentence());
    }
}

fn progressing(status: &EvictionRequestStatus, now: &Time) -> Condition {
    condition(BLOCKED, false, "Progressing", PROGRESSING, status, now.clone())
}

fn condition(
    type_: &str,
    is_true: bool,
    reason: &str,
    message: &str,
    status: &EvictionRequestStatus,
    since: Time,
) -> Condition {
    Condition {
        type_: type_.to_owned(),
        status: if is_true { "True" } else { "False" }.to_owned(),
        reason: reason.to_owned(),
        message: message.to_owned(),
        last_transition_time: since,
        observed_generation: status.observed_generation,
    }
}

/// Whether this is one of the two built-in interceptors that evict the pod. This controller writes their completion, and may
/// write their messages.
fn is_evicting_interceptor(name: &str) -> bool {
    [IMPERATIVE_EVICTION, DAEMON_SET_INTERCEPTOR].contains(&name)
}

fn finish(status: &mut EvictionRequestStatus, reason: FinishReason, message: &str, now: Time) {
    let (type_, reason) = match reason {
        FinishReason::PodDeleted => (EVICTED, "PodDeleted"),
        FinishReason::PodTerminal => (EVICTED, "PodTerminal"),
        FinishReason::ValidationFailed => (CANCELED, "ValidationFailed"),
        FinishReason::NoRequesters => (CANCELED, "NoRequesters"),
    };
    if type_ == EVICTED
        && let Some(entry) = active_entry(status)
        && is_evicting_interceptor(&entry.name)
        && entry.completion_time.is_none()
    {
        // Complete the interceptor here, because the two built-in interceptors that evict pods do not write their own completion.
        entry.completion_time = Some(now.clone());
        entry.expected_finish_time = None;
        message.clone_into(&mut entry.message);
    }
    deactivate(status);
    set_blocked(status, &BlockedUpdate::Clear, &now);
    let condition = condition(type_, true, reason, message, status, now);
    set_condition(&mut status.conditions, condition);
}

fn with_observed_generation(request: &EvictionRequest) -> EvictionRequestStatus {
    let mut status = request.status.clone().unwrap_or_default();
    status.observed_generation = status.observed_generation.max(request.metadata.generation);
    status
}

fn active_entry(status: &mut EvictionRequestStatus) -> Option<&mut InterceptorStatus> {
    let name = status.active_interceptors.first()?.clone();
    entry(status, &name)
}

fn entry<'a>(status: &'a mut EvictionRequestStatus, name: &str) -> Option<&'a mut InterceptorStatus> {
    status.interceptors.iter_mut().find(|entry| entry.name == name)
}

/// Sets the heartbeat to now, unless drydock-apiserver would reject that because the last heartbeat is too recent.
fn set_heartbeat(entry: &mut InterceptorStatus, now: Timestamp) {
    let now = whole_seconds(now);
    match &entry.heartbeat_time {
        Some(last) if now.0.duration_since(last.0) < MIN_HEARTBEAT_INTERVAL => {}
        Some(_) => entry.heartbeat_time = Some(now),
        None => {
            entry.start_time = Some(now.clone());
            entry.heartbeat_time = Some(now);
        }
    }
}

fn time(time: Option<&Time>) -> Option<Timestamp> {
    time.map(|time| time.0)
}

#[cfg(test)]
mod tests;
