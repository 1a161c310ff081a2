//! The conditions that tell other programs about the maintenance of a node, as core/v1 of Kubernetes 1.37 names them.

use k8s_openapi::api::core::v1::{Node, NodeCondition};
use serde_json::{Value, json};

/// A maintenance has cordoned the node and does not drain it yet.
pub const MAINTENANCE_PLANNED: &str = "MaintenancePlanned";
/// Pods are leaving.
pub const DRAIN_IN_PROGRESS: &str = "DrainInProgress";
/// The node is drained.
pub const DRAINED: &str = "Drained";
/// The node was drained, and its maintenance is not complete.
pub const MAINTENANCE_IN_PROGRESS: &str = "MaintenanceInProgress";
/// All of them.
pub const TYPES: [&str; 4] = [
    MAINTENANCE_PLANNED,
    DRAIN_IN_PROGRESS,
    DRAINED,
    MAINTENANCE_IN_PROGRESS,
];
/// The reason that marks a condition as Drydock's. Administrators and other tools write the same types.
pub const REASON: &str = "DrydockMaintenance";

/// The node's condition of this type, whoever wrote it.
pub fn find<'a>(node: &'a Node, type_: &str) -> Option<&'a NodeCondition> {
    let conditions = node.status.as_ref()?.conditions.as_ref()?;
    conditions.iter().find(|condition| condition.type_ == type_)
}

/// Whether Drydock wrote the condition.
pub fn is_ours(condition: &NodeCondition) -> bool {
    condition.reason.as_deref() == Some(REASON)
}

/// The strategic merge patch of `nodes/status` that removes Drydock's conditions; `None` if the node has none.
pub fn removal(node: &Node) -> Option<Value> {
    let ours = TYPES
        .iter()
        .filter(|type_| find(node, type_).is_some_and(is_ours));
    let deletions: Vec<_> = ours
        .map(|type_| json!({"type": type_, "$patch": "delete"}))
        .collect();
    (!deletions.is_empty()).then(|| json!({"status": {"conditions": deletions}}))
}
