//! What Karpenter's `NodeClaim` says about the drain of its node.

use drydock_machinery::names::dns_subdomain_errors;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Node;
use serde_json::Value;

use crate::autoscalers::karpenter::duration;

/// The JSON pointer to the annotation with the time at which Karpenter ends the drain. When Karpenter repairs a node, it sets
/// this annotation regardless of `spec.terminationGracePeriod`.
const END_ANNOTATION: &str = "/metadata/annotations/karpenter.sh~1nodeclaim-termination-timestamp";
/// The JSON pointer to the annotation that limits the drain before a reboot. Without the annotation, that drain has no limit.
const REBOOT_ANNOTATION: &str = "/metadata/annotations/karpenter.sh~1reboot-termination-grace-period";

/// The fields of a `NodeClaim` that concern a drain.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct NodeClaim {
    /// When the `NodeClaim` was deleted, or else when its reboot was requested.
    pub(super) drained_since: Option<Timestamp>,
    end: Option<Timestamp>,
    grace_period: Option<SignedDuration>,
    expiry: Option<Timestamp>,
    /// Whether Karpenter has chosen to disrupt the node, for example for drift or consolidation.
    has_reason: bool,
}

impl NodeClaim {
    /// The name of the `NodeClaim` that owns the node.
    pub fn name_on(node: &Node) -> Option<&str> {
        let mut owners = node.metadata.owner_references.iter().flatten();
        let owner = owners
            .find(|owner| owner.kind == "NodeClaim" && owner.api_version.starts_with("karpenter.sh/"))?;
        // Accept only a valid object name, because the name becomes part of a URL.
        dns_subdomain_errors(&owner.name)
            .is_empty()
            .then_some(owner.name.as_str())
    }

    /// Parses a `NodeClaim`. A field that cannot be read counts as absent, and so does a duration that is not positive.
    pub fn of(claim: &Value) -> Self {
        let text = |path| claim.pointer(path).and_then(Value::as_str);
        let time = |path| text(path)?.parse::<Timestamp>().ok();
        let lifetime = text("/spec/expireAfter").and_then(duration);
        let conditions = claim.pointer("/status/conditions").and_then(Value::as_array);
        let condition = |name: &str| {
            let mut all = conditions.into_iter().flatten();
            all.find(|condition| condition["type"] == name && condition["status"] == "True")
        };
        let deleted = time("/metadata/deletionTimestamp");
        let reboot = condition("Rebooting").filter(|_| deleted.is_none());
        let grace_period = reboot.map_or("/spec/terminationGracePeriod", |_| REBOOT_ANNOTATION);
        Self {
            drained_since: deleted.or_else(|| reboot?.get("lastTransitionTime")?.as_str()?.parse().ok()),
            end: time(END_ANNOTATION),
            grace_period: text(grace_period).and_then(duration),
            expiry: time("/metadata/creationTimestamp")
                .zip(lifetime)
                .and_then(|(created, lifetime)| created.checked_add(lifetime).ok()),
            has_reason: condition("DisruptionReason").is_some(),
        }
    }

    /// How long a drain that began at `since` may take before Karpenter deletes the remaining pods, or reboots the node.
    pub(super) fn limit(&self, since: Timestamp) -> Option<SignedDuration> {
        let annotated = self.end.map(|end| end.duration_since(since));
        annotated.or(self.grace_period)
    }

    /// Whether Karpenter itself chose the drain that began at `since`: it decided to disrupt the node, or the node had expired.
    /// If not, a spot interruption may be the cause.
    pub(super) fn is_voluntary(&self, since: Timestamp) -> bool {
        self.has_reason || self.expiry.is_some_and(|expiry| expiry <= since)
    }
}
