//! What the EvictionRequest of a preemption victim records about the pending pod that preempts it.

use drydock_client::evictionrequest::EvictionRequest;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use serde::{Deserialize, Serialize};

use crate::pods::pod_fields;

/// The annotation on a victim's EvictionRequest that holds a [`Preemption`] as JSON.
pub const PREEMPTION_ANNOTATION: &str = "evictionrequest.coordination.k8s.io/preemption";
/// The annotation of a `PriorityClass` that says how long its pods wait for the interceptors of their victims.
pub const WAIT_ANNOTATION: &str = "evictionrequest.coordination.k8s.io/preemption-wait";

/// The node that the scheduler has nominated for a pod that is not bound yet.
pub fn nominated_node(pod: &Pod) -> Option<&str> {
    let node = pod.status.as_ref()?.nominated_node_name.as_deref()?;
    (!node.is_empty() && pod_fields::node(pod).is_empty()).then_some(node)
}

/// The preemptor: a pending pod that waits for the victim to leave.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Preemption {
    /// The namespace of the preemptor. Empty unless it is the victim's: the victim's owners can read the request, and must not
    /// learn the names in other namespaces.
    pub namespace: String,
    /// Its name. Empty if the namespace is.
    pub name: String,
    pub uid: String,
    /// When the preemptor began to wait for this victim.
    pub since: Timestamp,
    /// When the preemptor stops waiting for the victim's interceptors. From then on, the scheduler's deletion of the victim is
    /// not delayed for this preemptor.
    pub deadline: Timestamp,
    /// Whether the preemptor no longer needs the victim's node.
    #[serde(rename = "withdrawn", default, skip_serializing_if = "std::ops::Not::not")]
    pub is_withdrawn: bool,
}

impl Preemption {
    /// What the request records. An annotation that cannot be parsed counts as absent.
    pub fn of(request: &EvictionRequest) -> Option<Self> {
        let text = request
            .metadata
            .annotations
            .as_ref()?
            .get(PREEMPTION_ANNOTATION)?;
        serde_json::from_str(text).ok()
    }

    /// The preemptor, as a phrase.
    pub fn preemptor(&self) -> String {
        if self.name.is_empty() {
            return "a pod of another namespace".to_owned();
        }
        format!("pod {}/{}", self.namespace, self.name)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn the_stored_form_is_read() {
        let read = |text: &str| {
            let request = json!({"metadata": {"annotations": {PREEMPTION_ANNOTATION: text}}});
            Preemption::of(&from_value(request).unwrap())
        };
        let stored = r#"{"namespace":"shop","name":"urgent","uid":"u","since":"1970-01-01T00:00:00Z","deadline":"1970-01-01T00:01:30Z","withdrawn":true}"#;
        let found = read(stored).unwrap();
        assert_eq!((found.deadline.as_second(), found.is_withdrawn), (90, true));
        assert_eq!(serde_json::to_string(&found).unwrap(), stored);
        assert_eq!(read("{"), None);
    }
}
