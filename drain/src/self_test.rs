//! The *probe* that tests whether kube-apiserver reaches the bridge (our eviction webhook), and the annotations that the leading
//! controller puts on its Lease while its own probes fail or have no result.

use std::fmt;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::phrases::BRIDGE_PROBE_REPLY;
use crate::text::hints::{BRIDGE_PROBE_CAUSE, BRIDGE_PROBE_POD};
use crate::text::names::sanitized;

/// A UID that no object has, for dry runs.
pub const NO_UID: &str = "00000000-0000-0000-0000-000000000000";
/// How long the controller waits for a write of an EvictionRequest.
pub const REQUEST_DEADLINE: Duration = Duration::from_secs(15);
/// The annotation of the controllers' Lease. Its value is a [`BridgeFailure`] in JSON.
pub const FAILURE_ANNOTATION: &str = "evictionrequest.coordination.k8s.io/bridge-unreachable";
/// The annotation of the controllers' Lease whose value is a [`BridgeUntested`] in JSON.
pub const UNTESTED_ANNOTATION: &str = "evictionrequest.coordination.k8s.io/bridge-untested";
/// The controller's flag that names the namespace of its probes.
pub const NAMESPACE_FLAG: &str = "--eviction-bridge-self-test-namespace";

/// The Eviction that a probe posts as a dry run. No pod has this UID, so the probe could not evict a pod even if it were not a
/// dry run.
pub fn probe() -> Value {
    json!({
        "apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": BRIDGE_PROBE_POD},
        "deleteOptions": {"preconditions": {"uid": NO_UID}},
    })
}

/// What the response to a probe shows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProbeResult {
    /// The bridge has replied.
    Reached,
    /// kube-apiserver went on to look up the pod without an answer from the bridge.
    Bypassed,
    /// The response proves nothing, for this reason.
    Unknown(String),
}

impl ProbeResult {
    /// Judges a response by its status code, the values of its `Warning` headers, and its body.
    ///
    /// kube-apiserver returns only the first denial of its validating webhooks, but the warnings of all of them.
    /// <https://github.com/kubernetes/apiserver/blob/v0.37.2/pkg/admission/plugin/webhook/validating/dispatcher.go>
    pub fn of<'a>(code: u16, warnings: impl IntoIterator<Item = &'a str>, body: &[u8]) -> Self {
        let status: Value = serde_json::from_slice(body).unwrap_or_default();
        let text = |pointer| status.pointer(pointer).and_then(Value::as_str);
        let message = text("/message").map_or_else(|| String::from_utf8_lossy(body), Into::into);
        let causes = status.pointer("/details/causes").and_then(Value::as_array);
        let mut reasons = causes.into_iter().flatten().filter_map(|one| one.get("reason"));
        // The cause counts too, because kube-apiserver drops warnings beyond a total size.
        if warnings.into_iter().any(|one| one.contains(BRIDGE_PROBE_REPLY))
            || reasons.any(|reason| reason == BRIDGE_PROBE_CAUSE)
        {
            return Self::Reached;
        }
        // Check that the 404 is kube-apiserver's own, and about the pod. Another webhook may pass on the 404 of its own lookup.
        // A missing namespace gives a 404 too, before any webhook is called.
        // <https://github.com/kubernetes/apiserver/blob/v0.37.2/pkg/admission/plugin/namespace/lifecycle/admission.go>
        let lacks_pod =
            (text("/details/kind"), text("/details/name")) == (Some("pods"), Some(BRIDGE_PROBE_POD));
        if code == 404 && lacks_pod && rejecting_webhook(&message).is_none() {
            Self::Bypassed
        } else {
            Self::Unknown(format!("{} ({code})", crate::webhooks::without_secrets(&message)))
        }
    }
}

/// The name of the webhook that has denied a call, or that has failed closed. kube-apiserver reports the name only in the message.
pub fn rejecting_webhook(message: &str) -> Option<&str> {
    let starts = [
        "admission webhook \"",
        "Internal error occurred: failed calling webhook \"",
    ];
    let rest = starts.iter().find_map(|start| message.strip_prefix(start))?;
    Some(rest.split_once('"')?.0)
}

/// The note that the Lease's current holder has recorded under `key`. Another holder's note is ignored, because it is stale: a new
/// leader inherits the annotations with the Lease.
fn note_of_holder<T: DeserializeOwned>(lease: &Lease, key: &str) -> Option<T> {
    let note: Value = serde_json::from_str(lease.metadata.annotations.as_ref()?.get(key)?).ok()?;
    let holder = lease.spec.as_ref()?.holder_identity.as_deref()?;
    (note.get("leader")? == holder).then(|| serde_json::from_value(note).ok())?
}

/// The leader's finding that its probes have long had no result, as when an admission policy denies them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BridgeUntested {
    /// The `holderIdentity` of the leader that runs the self-test.
    pub leader: String,
    /// The namespace in which the self-test sends its test evictions.
    pub namespace: String,
    /// When the self-test last had a result, or else when it began.
    pub since: Timestamp,
    /// The response to the probe that led to this note. An admission policy may have chosen the text.
    pub cause: String,
}

impl BridgeUntested {
    /// The note that the Lease's current holder has recorded.
    pub fn of(lease: &Lease) -> Option<Self> {
        note_of_holder(lease, UNTESTED_ANNOTATION)
    }
}

/// The leader's finding that evictions bypass the bridge.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BridgeFailure {
    /// The `holderIdentity` of the leader that ran the self-test.
    pub leader: String,
    /// The namespace in which the self-test sends its test evictions.
    pub namespace: String,
    /// When the leader concluded that kube-apiserver cannot reach the bridge.
    pub since: Timestamp,
}

impl BridgeFailure {
    /// The failure that the Lease's current holder has recorded.
    pub fn of(lease: &Lease) -> Option<Self> {
        note_of_holder(lease, FAILURE_ANNOTATION)
    }

    /// The value of the annotation.
    pub fn to_annotation(&self) -> String {
        serde_json::to_string(self).unwrap_or_default()
    }
}

/// Describes the failure in one sentence.
impl fmt::Display for BridgeFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "The controller's self-test has failed since {:.0}: kube-apiserver does not reach the eviction bridge for \
             evictions in the namespace {}.",
            self.since,
            sanitized(&self.namespace)
        )
    }
}

#[cfg(test)]
mod tests {
    use serde_json::from_value;

    use super::*;

    #[test]
    fn only_the_note_of_the_holder_counts() {
        let failure = BridgeFailure {
            leader: "a".to_owned(),
            namespace: "default".to_owned(),
            since: Timestamp::UNIX_EPOCH,
        };
        let note = failure.to_annotation();
        let newer = r#"{"leader": "a", "namespace": "default", "since": "1970-01-01T00:00:00Z", "more": 1}"#;
        for (holder, note, counts) in [
            (Some("a"), note.as_str(), true),
            (Some("a"), newer, true),
            (Some("b"), note.as_str(), false),
            (Some(""), note.as_str(), false),
            (None, note.as_str(), false),
            (Some("a"), "a", false),
        ] {
            let lease = json!({"metadata": {"annotations": {FAILURE_ANNOTATION: note}}, "spec": {"holderIdentity": holder}});
            let found = BridgeFailure::of(&from_value(lease).unwrap());
            assert_eq!(found.as_ref(), counts.then_some(&failure), "{holder:?} {note}");
        }
    }
}
