//! What drains and rollouts read of a Node.

use drydock_client::nodemaintenance::{EXCLUDE_FROM_LOAD_BALANCERS_LABEL, EXCLUDED_LABEL, HELD_LABEL};
use drydock_machinery::node_release::is_excluded;
use k8s_openapi::api::core::v1::Node;
use serde_json::{Value, json};

/// The taint of a node that the Cluster Autoscaler is deleting. Its value is the time, in seconds.
pub const AUTOSCALER_TAINT: &str = "ToBeDeletedByClusterAutoscaler";
/// The annotation in which the eviction bridge records since when another program drains the node.
pub const BRIDGED_DRAIN_ANNOTATION: &str = "evictionrequest.coordination.k8s.io/bridged-drain";
/// The label by which the eviction bridge keeps Drydock's controllers off a cordoned node. An affinity cannot see a cordon.
pub const CORDONED_LABEL: &str = "evictionrequest.coordination.k8s.io/cordoned";
/// Karpenter's taint, and the one that it had before 1.0.
const KARPENTER_TAINTS: [&str; 2] = ["karpenter.sh/disrupted", "karpenter.sh/disruption"];
/// The key and value of the taint by which EKS can mark the old nodes of a node group, which it then cordons only once they are empty.
const EKS_TAINT: (&str, &str) = ("eks.amazonaws.com/nodegroup", "unschedulable");

/// Who drains a node, as far as the node shows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Drainer {
    /// The Cluster Autoscaler.
    ClusterAutoscaler,
    /// Karpenter.
    Karpenter,
    /// A person, an upgrade or any other program.
    Other,
}

impl Drainer {
    /// `None` unless the node is cordoned, is being deleted, or has a drainer's taint.
    #[must_use]
    pub fn of(node: &Node) -> Option<Self> {
        let taints = || node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
        if taints().any(|taint| KARPENTER_TAINTS.contains(&taint.key.as_str())) {
            return Some(Self::Karpenter);
        }
        if taints().any(|taint| taint.key == AUTOSCALER_TAINT) {
            return Some(Self::ClusterAutoscaler);
        }
        let is_upgraded =
            taints().any(|taint| taint.key == EKS_TAINT.0 && taint.value.as_deref() == Some(EKS_TAINT.1));
        (is_upgraded || is_cordoned(node) || node.metadata.deletion_timestamp.is_some())
            .then_some(Self::Other)
    }
}

/// Whether somebody wants all pods of the node gone.
#[must_use]
pub fn is_being_drained(node: &Node) -> bool {
    Drainer::of(node).is_some()
}

fn is_cordoned(node: &Node) -> bool {
    node.spec
        .as_ref()
        .is_some_and(|spec| spec.unschedulable == Some(true))
}

/// The merge patch that removes what the eviction bridge has put on the node; `None` if there is nothing.
#[must_use]
pub fn bridge_removal(node: &Node) -> Option<Value> {
    let mut annotations = node.metadata.annotations.iter();
    let mut labels = node.metadata.labels.iter();
    let is_marked = annotations.any(|all| all.contains_key(BRIDGED_DRAIN_ANNOTATION))
        || labels.any(|all| all.contains_key(CORDONED_LABEL));
    is_marked.then(|| json!({"metadata": {"annotations": {BRIDGED_DRAIN_ANNOTATION: null}, "labels": {CORDONED_LABEL: null}}}))
}

/// The value of a label as node selectors see it. They do not see the labels that maintenances set: a selector on those would
/// take and release its nodes for ever.
#[must_use]
pub fn selectable_label<'a>(node: &'a Node, key: &str) -> Option<&'a str> {
    let value = node.metadata.labels.as_ref()?.get(key)?;
    let is_ours = [HELD_LABEL, EXCLUDED_LABEL].contains(&key)
        || (key == EXCLUDE_FROM_LOAD_BALANCERS_LABEL && is_excluded(node));
    (!is_ours).then_some(value)
}
