//! Explains to a user why an EvictionRequest with the cancellation policy `Forbid` cannot be canceled.

use drydock_client::evictionhook::JOB_RUNNING;
use drydock_client::evictionrequest::EvictionRequestStatus;

/// Why the eviction cannot be canceled, and what happens next, as a sentence. `None` if it can be canceled, or has finished.
pub fn why_not_cancelable(status: &EvictionRequestStatus) -> Option<&'static str> {
    (status.is_cancellation_forbidden() && !status.is_finished()).then(|| {
        if status.is_condition_true(JOB_RUNNING) {
            "The hook's Job cannot be canceled: it runs until it ends or times out, and if it succeeds, the pod is evicted."
        } else {
            "An interceptor forbids cancellation: the pod will be evicted, unless the interceptor allows cancellation \
             again."
        }
    })
}
