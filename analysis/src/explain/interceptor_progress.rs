//! What each interceptor of an EvictionRequest (a *request*) has done so far. A *hook* is an interceptor defined by an
//! EvictionHook.

use std::cmp::Ordering;
use std::collections::HashMap;
use std::time::Duration;

use drydock_client::evictionhook::hook_name;
use drydock_client::evictionrequest::{
    BLOCKED, CANCELED, DEFAULT_HEARTBEAT_DEADLINE_SECONDS, EvictionRequest, EvictionRequestStatus,
    IMPERATIVE_EVICTION, InterceptorStatus,
};
use drydock_drain::interceptors::HeartbeatPolicy;
use drydock_drain::node_drain::deadlines;
use drydock_drain::phrases;
use drydock_drain::text::times::timestamp;
use jiff::Timestamp;
use serde::Serialize;

/// How far an interceptor has got with a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub enum InterceptorPhase {
    /// The interceptor has not been activated yet.
    Waiting,
    /// The interceptor is active, or still was when the pod was evicted.
    Active,
    /// The interceptor has completed. The controller also marks some interceptors that it skips as completed.
    Done,
    /// The interceptor has ended without success, and the eviction went on.
    Failed,
    /// The interceptor was skipped and not marked as completed, as after a missed heartbeat or a requester's deadline.
    PassedOver,
    /// The request was canceled while the interceptor was active.
    Canceled,
}

/// The progress of one interceptor on one request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct InterceptorProgress {
    /// The name of the interceptor.
    pub name: String,
    /// Whether the interceptor is a hook. For a hook, `expected_finish` is usually the time of its timeout or next attempt.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_hook: bool,
    pub state: InterceptorPhase,
    /// When the interceptor was activated.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<Timestamp>,
    /// When the interceptor ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ended: Option<Timestamp>,
    /// When the interceptor sent its last heartbeat.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub heartbeat: Option<Timestamp>,
    /// When the active interceptor expects to be done.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expected_finish: Option<Timestamp>,
    /// When the active interceptor is expected to be skipped. For a hook, this is a requester's deadline. For any other
    /// interceptor, it is the earlier of a requester's deadline and the time at which a missed heartbeat ends it, if one can.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deadline: Option<Timestamp>,
    /// The interceptor's latest message.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
}

pub(super) fn interceptor_progress(
    request: &EvictionRequest,
    status: &EvictionRequestStatus,
    policies: &HashMap<String, HeartbeatPolicy>,
) -> Vec<InterceptorProgress> {
    let window = request
        .spec
        .heartbeat_deadline_seconds
        .unwrap_or(DEFAULT_HEARTBEAT_DEADLINE_SECONDS);
    let window = Duration::from_secs(window.try_into().unwrap_or_default());
    let none = InterceptorStatus::default();
    let targets = status.target_interceptors.iter();
    let current = targets.clone().rposition(|one| {
        status.active_interceptors.contains(&one.name) || status.processed_interceptors.contains(&one.name)
    });
    targets
        .enumerate()
        .map(|(index, target)| {
            let report = status
                .interceptors
                .iter()
                .find(|report| report.name == target.name);
            let report = report.unwrap_or(&none);
            let is_active = status.active_interceptors.contains(&target.name);
            let ended = timestamp(report.completion_time.as_ref());
            let state = match Some(index).cmp(&current) {
                Ordering::Greater => InterceptorPhase::Waiting,
                _ if ended.is_some() && !is_active && deadlines::has_given_up(request, &target.name) => {
                    InterceptorPhase::Failed
                }
                _ if ended.is_some() && !is_active => InterceptorPhase::Done,
                Ordering::Equal if status.is_condition_true(CANCELED) => InterceptorPhase::Canceled,
                Ordering::Equal if is_active || status.is_finished() => InterceptorPhase::Active,
                _ => InterceptorPhase::PassedOver,
            };
            let since =
                timestamp(report.activation_time.as_ref()).or_else(|| timestamp(report.start_time.as_ref()));
            let heartbeat = timestamp(report.heartbeat_time.as_ref());
            // The eviction itself is listed as the last interceptor. It has no deadline, since no other interceptor could take
            // over.
            let from = since
                .max(heartbeat)
                .filter(|_| is_active && target.name != IMPERATIVE_EVICTION && ended.is_none());
            let (is_hook, policy) = (
                hook_name(&target.name).is_some(),
                policies.get(&target.name).copied().unwrap_or_default(),
            );
            let deadline = from.and_then(|from| {
                // Missed heartbeats do not end a hook, or an interceptor under `Block`.
                let missed = from
                    .checked_add(policy.window(window))
                    .ok()
                    .filter(|_| !is_hook && !policy.blocks);
                deadlines::of_interceptor(request, &target.name)
                    .into_iter()
                    .chain(missed)
                    .min()
            });
            InterceptorProgress {
                name: target.name.clone(),
                is_hook,
                state,
                since,
                ended,
                heartbeat,
                expected_finish: timestamp(report.expected_finish_time.as_ref()).filter(|_| is_active),
                deadline,
                message: report.message.clone(),
            }
        })
        .collect()
}

/// Whether the status shows that the pod's deletion has begun. The controller keeps its last rejection as the interceptor's
/// message, but then ends the condition `Blocked`.
pub fn is_accepted(status: &EvictionRequestStatus) -> bool {
    let mut attempts = status.pod_eviction_status.iter();
    let has_no_retry = attempts.any(|one| one.last_attempt_time.is_some() && one.next_attempt_time.is_none());
    let mut reports = status.interceptors.iter();
    !status.is_condition_true(BLOCKED)
        && reports.any(|one| {
            !deadlines::delays_eviction(&one.name)
                && status.active_interceptors.contains(&one.name)
                && (phrases::is_rejection(&one.message) || (one.message.is_empty() && has_no_retry))
        })
}
