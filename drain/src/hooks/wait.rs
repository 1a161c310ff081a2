//! The state of an EvictionHook's `wait` action for a pod, and whether the eviction continues after any action of a hook fails.

use drydock_client::evictionhook::EvictionHookSpec;
use drydock_machinery::excerpt::cut;
use jiff::SignedDuration;

use super::HookEvaluation;
use crate::phrases::InterceptorOutcome;

/// The state of a hook's `wait` action for one pod. Each string is a status message, in whole sentences.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WaitState {
    /// The hook's `spec.when` is false.
    NotApplicable,
    /// The hook's `spec.wait.until` is true.
    Over,
    /// The hook keeps waiting.
    Waiting(String),
    /// The hook keeps waiting, although the evaluation of an expression has failed.
    Faulty(String),
    /// The wait has failed or timed out, and `onFailure` keeps the pod.
    Blocked(String),
    /// The wait has failed or timed out, and the eviction continues.
    GivenUp(String),
}

impl WaitState {
    /// The state after this evaluation. `is_overdue` says whether the hook's timeout has passed, and `is_escalated` whether the
    /// `ignoreBudgetsAfter` of the pod's EvictionRequest has passed.
    pub fn of(
        spec: &EvictionHookSpec,
        evaluation: &HookEvaluation,
        is_overdue: bool,
        is_escalated: bool,
    ) -> Self {
        let awaited = match spec.wait.as_ref().map_or("", |wait| &wait.until) {
            "" => "the pod to end".to_owned(),
            until => format!("`{}`", cut(until, 200)),
        };
        let failure = match evaluation {
            HookEvaluation::NotApplicable => return Self::NotApplicable,
            HookEvaluation::WaitIsOver => return Self::Over,
            HookEvaluation::Applies if !is_overdue => {
                return Self::Waiting(format!("Waiting for {awaited}."));
            }
            HookEvaluation::Applies => {
                InterceptorOutcome::TimedOut.message(format!("{:#} waiting for {awaited}", timeout(spec)))
            }
            HookEvaluation::Error(cause) => format!("The hook cannot be evaluated: {cause}."),
        };
        // After an evaluation error, keep waiting until the timeout or `ignoreBudgetsAfter` has passed. A typo or a label that is
        // not set yet must not trigger an eviction, which cannot be undone.
        if !is_overdue && !is_escalated {
            return Self::Faulty(failure);
        }
        message_if_continuing(spec, is_escalated, &failure).map_or(Self::Blocked(failure), Self::GivenUp)
    }
}

/// The hook's `timeoutSeconds`.
pub fn timeout(spec: &EvictionHookSpec) -> SignedDuration {
    SignedDuration::from_secs(spec.timeout_seconds.unwrap_or_default().into())
}

/// The hook's final message, if the eviction continues despite this failure. `None` if the failure blocks the eviction.
pub fn message_if_continuing(spec: &EvictionHookSpec, is_escalated: bool, failure: &str) -> Option<String> {
    let words = InterceptorOutcome::Continuing.message_prefix();
    if !spec.retries_on_failure() {
        return Some(format!("{words}, since onFailure is Continue. {failure}"));
    }
    (is_escalated && !spec.blocks_on_failure()).then(|| format!("{words} after an escalation. {failure}"))
}

/// Whether a pod waits without a time limit for a slot, that is, for `group.maxUnavailable` to allow its disruption.
///
/// A hook with an HTTP call or a Job has an implicit group if it sets none, and its `onFailure` defaults to `Retry`. So if the
/// hook sets `onFailure: Continue`, its author wants evictions to proceed, and the implicit group must not block a pod forever.
pub fn waits_for_slot_without_limit(spec: &EvictionHookSpec) -> bool {
    spec.group.is_some() || spec.retries_on_failure()
}
