//! Helpers for the EvictionRequests that Drydock writes for pods that tolerate their node's `NoExecute` taint for a limited time.

use drydock_client::evictionrequest::EvictionRequest;
use k8s_openapi::api::core::v1::{Node, Taint, Toleration};
use serde_json::Value;

/// The annotation on an EvictionRequest made because of a `NoExecute` taint. Its value is JSON: the taint's key in `by`, and the
/// end of the toleration in `until`.
pub const TAINT_ANNOTATION: &str = "evictionrequest.coordination.k8s.io/taint";

/// The taints of a node that is down, but may be back soon. The controller's `--notice-taints` rejects these keys, because a
/// short outage would otherwise evict pods that tolerate them in order to stay.
pub const OUTAGE_TAINTS: [&str; 2] = ["node.kubernetes.io/not-ready", "node.kubernetes.io/unreachable"];

/// The `NoExecute` taints of a node.
pub fn no_execute(node: &Node) -> impl Iterator<Item = &Taint> {
    let taints = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
    taints.filter(|taint| taint.effect == "NoExecute")
}

/// Whether a toleration has `tolerationSeconds`. Tolerations of the [`OUTAGE_TAINTS`], which nearly every pod has, do not count.
pub fn is_limited(toleration: &Toleration) -> bool {
    let key = toleration.key.as_deref().unwrap_or_default();
    toleration.toleration_seconds.is_some() && !OUTAGE_TAINTS.contains(&key)
}

/// The key of the taint that caused this EvictionRequest, from its [`TAINT_ANNOTATION`].
pub fn requested_taint_key(request: &EvictionRequest) -> Option<String> {
    let annotations = request.metadata.annotations.as_ref()?;
    let annotation: Value = serde_json::from_str(annotations.get(TAINT_ANNOTATION)?).ok()?;
    Some(annotation.get("by")?.as_str()?.to_owned())
}
