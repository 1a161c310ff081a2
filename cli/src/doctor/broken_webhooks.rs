//! How `doctor` recognizes another product's admission webhook that is out of order, and what it advises.

/// How the message begins if a webhook that fails closed cannot be called.
pub(super) const FAILED_CALL: &str = "Internal error occurred: failed calling webhook ";
pub(super) const REPAIR_WEBHOOK: &str = "Repair this webhook, which kube-apiserver cannot call.";
/// How the cause begins if a dry run has timed out, or has taken so long that the real write would.
pub(super) const TOO_SLOW: &str = "Admission is too slow: ";
pub(super) const SPEED_UP_WEBHOOKS: &str = "kube-apiserver waits for an admission webhook that it cannot reach, even if that webhook \
    fails open. Repair the webhooks that match pods, or lower their timeoutSeconds.";
