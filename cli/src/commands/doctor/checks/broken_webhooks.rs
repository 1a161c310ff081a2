//! How `doctor` recognizes another product's admission webhook that is out of order, and what it advises.

/// How the message begins if a webhook that fails closed cannot be called.
pub(super) const FAILED_CALL: &str = "Internal error occurred: failed calling webhook ";
pub(super) const REPAIR_WEBHOOK: &str = "Repair this webhook, which kube-apiserver cannot call.";
pub(super) const SPEED_UP_WEBHOOKS: &str = "kube-apiserver waits for an admission webhook that it cannot reach, even if that webhook \
    fails open. Repair the webhooks that match pods, or lower their timeoutSeconds.";

/// Whether the connection to a webhook failed or timed out. Only that does not depend on the object: a webhook may respond with
/// an error, or crash, because the pod of a dry run does not exist.
///
/// kube-apiserver gives the cause only as text. Go's HTTP client begins its own errors with the method and the URL. See
/// <https://github.com/kubernetes/apiserver/blob/v0.37.2/pkg/admission/plugin/webhook/validating/dispatcher.go>.
pub(super) fn is_unreachable(cause: &str) -> bool {
    let Some((_, why)) = cause
        .strip_prefix(FAILED_CALL)
        .and_then(|rest| rest.split_once("\": "))
    else {
        return false;
    };
    let has_crashed = why.ends_with(": EOF") || why.contains(": stream error: ");
    why.starts_with("could not get REST client: ")
        || why == "failed to call webhook: context deadline exceeded"
        || (why.starts_with("failed to call webhook: Post \"") && !has_crashed)
}
