//! The annotation that the leading controller puts on its Lease while its self-test of the bridge (our eviction webhook) fails.

use std::fmt;

use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use serde::{Deserialize, Serialize};

use crate::names::sanitized;

/// The annotation of the controllers' Lease. Its value is a [`BridgeFailure`] in JSON.
pub const FAILURE_ANNOTATION: &str = "evictionrequest.coordination.k8s.io/bridge-unreachable";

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
    /// The failure that the Lease's current holder has recorded. Another holder's record is ignored, because a leader of release
    /// 0.9 leaves its predecessor's annotation in place, however stale.
    #[must_use]
    pub fn of(lease: &Lease) -> Option<Self> {
        let note = lease.metadata.annotations.as_ref()?.get(FAILURE_ANNOTATION)?;
        let failure: Self = serde_json::from_str(note).ok()?;
        (lease.spec.as_ref()?.holder_identity.as_ref()? == &failure.leader).then_some(failure)
    }

    /// The value of the annotation.
    #[must_use]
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
    use serde_json::{from_value, json};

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
