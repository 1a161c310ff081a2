//! The workload that a pod belongs to, as the drain history records it.

use std::fmt;

use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use serde::{Deserialize, Serialize};

use crate::pods::owner::ReplicaSetOwner;
use crate::pods::{self, operators};
use crate::role;
use crate::text::names::{MAX_NAME_BYTES, sanitized};

const POD: &str = "Pod";
pub(super) const JOB: &str = "Job";

/// A pod's workload: the object that a person would edit, such as a Deployment. A pod without a controller is its own workload.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct WorkloadRef {
    pub namespace: String,
    pub kind: String,
    pub name: String,
}

fn is_name(text: &str) -> bool {
    text.len() <= MAX_NAME_BYTES && !text.bytes().any(|byte| byte.is_ascii_control())
}

/// Namespace, kind and name of a pod's workload.
pub(super) fn names(pod: &ObjectMeta) -> (&str, &str, &str) {
    let own = (POD, pod.name.as_deref().unwrap_or_default());
    // Ignore an owner whose kind or name is too long or has control characters. An owner reference can hold almost any text,
    // which must not fill the history. See `validateOwnerReference` in
    // <https://github.com/kubernetes/kubernetes/blob/v1.37.2/staging/src/k8s.io/apimachinery/pkg/api/validation/objectmeta.go>.
    let owner = pods::workload(pod).filter(|(kind, name)| is_name(kind) && is_name(name));
    let (kind, name) = owner.unwrap_or(own);
    (pod.namespace.as_deref().unwrap_or_default(), kind, name)
}

/// The kind and the name of the pod's owner, if the pod's workload does not show it: the owner is no controller, or is a pod.
pub fn other_owner(owners: &[OwnerReference]) -> Option<String> {
    let owner = match owners.iter().find(|owner| owner.controller == Some(true)) {
        Some(controller) => Some(controller).filter(|owner| owner.kind == POD)?,
        None => owners.first()?,
    };
    Some(format!("{} {}", sanitized(&owner.kind), sanitized(&owner.name)))
}

/// Whether the pod counts towards the availability of its workload. The loss of any other pod is never recorded as an outage.
///
/// `can_finish` says whether the pod's `restartPolicy` lets it run to completion. `serves` says whether anything, such as a
/// readiness probe, shows that the pod is a server nevertheless.
pub fn is_replica(pod: &ObjectMeta, can_finish: bool, serves: bool) -> bool {
    names(pod).1 != POD && !role::is_task(pod, can_finish, || serves)
}

/// Whether an operator runs the pod for one node, as a DaemonSet would, so that nobody misses it while that node is drained.
/// `chosen_node` is the `nodeName` that its creator has set.
///
/// CI runners also set `nodeName` on their job pods. So a pod that is not a [replica](is_replica) counts only if one of its
/// labels names the node too, as on Longhorn's instance managers.
pub fn serves_only_its_node(pod: &ObjectMeta, chosen_node: Option<&str>, is_replica: bool) -> bool {
    let Some(node) = chosen_node else { return false };
    let mut labels = pod.labels.iter().flatten();
    operators::of_pod(pod).is_some() && (is_replica || labels.any(|(_, value)| value == node))
}

/// Whether a custom resource manages the pod, or owns its `StatefulSet`. An Argo Rollout that controls the pod does not count.
pub fn has_operator(pod: &ObjectMeta, stateful_set: Option<&ObjectMeta>) -> bool {
    operators::of_pod(pod).is_some() || stateful_set.and_then(operators::custom_owner).is_some()
}

impl WorkloadRef {
    /// The workload of a pod.
    pub fn of(pod: &ObjectMeta) -> Self {
        let (namespace, kind, name) = names(pod);
        Self {
            namespace: namespace.to_owned(),
            kind: kind.to_owned(),
            name: name.to_owned(),
        }
    }

    /// The object that an Event about the pod's workload refers to. It lacks the UID if the workload owns the pod through a
    /// ReplicaSet, since the pod does not record that UID.
    pub fn reference(pod: &ObjectMeta) -> ObjectReference {
        let (namespace, kind, name) = names(pod);
        let (api_version, uid) = match (pods::controller(pod), ReplicaSetOwner::named(kind)) {
            (Some(owner), _) if owner.kind == kind => (owner.api_version.as_str(), Some(owner.uid.clone())),
            (_, Some(owner_kind)) => (owner_kind.api_version(), None),
            _ => ("v1", pod.uid.clone()),
        };
        ObjectReference {
            api_version: Some(api_version.to_owned()),
            kind: Some(kind.to_owned()),
            namespace: Some(namespace.to_owned()),
            name: Some(name.to_owned()),
            uid,
            ..ObjectReference::default()
        }
    }

    /// A hash of the workload's namespace, kind and name, so that a report counts the workload once even if its pods left several
    /// nodes. The hash is stored, so the algorithm (FNV-1a) must never change.
    pub fn id(&self) -> u32 {
        let parts = [&self.namespace, &self.kind, &self.name].into_iter();
        let bytes = parts.flat_map(|part| part.bytes().chain(*b"/"));
        bytes.fold(0x811c_9dc5, |hash, byte| {
            (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193)
        })
    }

    /// Whether the controller can read the workload's subresource `scale`.
    pub(super) fn has_scale(&self) -> bool {
        matches!(self.kind.as_str(), "Deployment" | "StatefulSet" | "ReplicaSet")
    }

    /// Why a workload of this type suffers when its pod leaves, as a phrase for the drain's report. `None` if the type explains
    /// nothing. `is_task` says whether the pod runs to completion, and `is_down` whether the workload had no ready pod.
    pub(super) fn limitation(&self, is_task: bool, is_down: bool) -> Option<&'static str> {
        match self.kind.as_str() {
            "StatefulSet" if is_down => Some("a StatefulSet's pod cannot be replaced before it stops"),
            "DaemonSet" if is_down => Some("a DaemonSet's pod is not replaced on another node"),
            JOB => Some("the Job's pod was still running"),
            POD => Some("the pod has no controller, so nothing replaces it"),
            _ => is_task.then_some("the pod had not finished its work"),
        }
    }
}

impl fmt::Display for WorkloadRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn an_owner_is_named_unless_it_is_the_pods_workload() {
        for (kind, is_controller, expected) in [
            ("SparkApplication", false, Some("SparkApplication pi")),
            ("Pod", true, Some("Pod pi")),
            ("SparkApplication", true, None),
            ("Node", true, None),
        ] {
            let owner = from_value(json!({"kind": kind, "name": "pi", "controller": is_controller})).unwrap();
            assert_eq!(other_owner(&[owner]).as_deref(), expected);
        }
        assert_eq!(other_owner(&[]), None);
    }

    #[test]
    fn only_a_pod_that_an_operator_runs_for_a_node_serves_that_node_alone() {
        for (api_version, chosen_node, is_replica, label, expected) in [
            ("longhorn.io/v1beta2", Some("a"), true, "", true),
            ("longhorn.io/v1beta2", Some("a"), false, "a", true),
            ("ci.example.com/v1", Some("a"), false, "b", false),
            ("db.example.com/v1", None, true, "a", false),
            ("apps/v1", Some("a"), true, "a", false),
        ] {
            let owner =
                json!({"apiVersion": api_version, "kind": "K", "name": "n", "uid": "u", "controller": true});
            let pod = from_value(json!({"ownerReferences": [owner], "labels": {"node": label}})).unwrap();
            assert_eq!(
                serves_only_its_node(&pod, chosen_node, is_replica),
                expected,
                "{api_version}"
            );
        }
    }
}
