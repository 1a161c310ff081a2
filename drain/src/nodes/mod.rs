//! Node labels, annotations and taints that matter to drains and NodeRollouts. The *eviction bridge* is our eviction webhook.
//!
//! - [`node_conditions`], [`load_balancers`]: the conditions that maintenances set on a node, and its exclusion from load balancers.
//! - [`reboots`]: what the node agent reports about reboots.

pub mod load_balancers;
pub mod node_conditions;
pub mod reboots;

use drydock_client::nodemaintenance::{
    EXCLUDE_FROM_LOAD_BALANCERS_LABEL, EXCLUDED_LABEL, HELD_LABEL, NodeSelector,
};
use drydock_machinery::selector::NodeMatcher;
use k8s_openapi::api::core::v1::Node;
use serde_json::{Value, json};

use self::load_balancers::is_excluded;

/// The taint of a node that the Cluster Autoscaler is deleting. Its value is when the taint was added, in Unix seconds.
pub const AUTOSCALER_TAINT: &str = "ToBeDeletedByClusterAutoscaler";
/// The annotation in which the eviction bridge records since when another program drains the node.
pub const BRIDGED_DRAIN_ANNOTATION: &str = "evictionrequest.coordination.k8s.io/bridged-drain";
/// The label that keeps Drydock's controller pods off a node that another program drains. A label is needed because those pods
/// tolerate the cordon, and a node affinity cannot select on `spec.unschedulable`.
pub const CORDONED_LABEL: &str = "evictionrequest.coordination.k8s.io/cordoned";

/// A compiled node selector. One that is missing or invalid selects no node.
#[derive(Debug, Clone, Default)]
pub struct NodeSelection(NodeMatcher);

impl NodeSelection {
    /// Compiles the selector.
    pub fn of(selector: Option<&NodeSelector>) -> Self {
        let matcher = selector.and_then(|selector| NodeMatcher::try_from(selector).ok());
        Self(matcher.unwrap_or_default())
    }

    /// Whether the selector matches the node. As in a NodeMaintenance's selector, the labels that Drydock sets on a node during a
    /// drain are ignored.
    pub fn contains(&self, node: &Node) -> bool {
        let name = node.metadata.name.as_deref().unwrap_or_default();
        self.0.matches(name, |key| selectable_label(node, key))
    }
}

/// Whether the node is cordoned.
pub fn is_cordoned(node: &Node) -> bool {
    node.spec.as_ref().and_then(|spec| spec.unschedulable) == Some(true)
}

/// The merge patch that removes [`BRIDGED_DRAIN_ANNOTATION`] and [`CORDONED_LABEL`] from the node; `None` if it has neither.
pub fn bridge_removal(node: &Node) -> Option<Value> {
    let mut annotations = node.metadata.annotations.iter();
    let mut labels = node.metadata.labels.iter();
    let has_bridge_metadata = annotations.any(|all| all.contains_key(BRIDGED_DRAIN_ANNOTATION))
        || labels.any(|all| all.contains_key(CORDONED_LABEL));
    has_bridge_metadata.then(|| json!({"metadata": {"annotations": {BRIDGED_DRAIN_ANNOTATION: null}, "labels": {CORDONED_LABEL: null}}}))
}

/// The value of a label as the node selectors of NodeMaintenances and NodeRollouts see it. The labels that Drydock sets because
/// of a drain are hidden: a selector on them would select and deselect its nodes in an endless loop.
pub fn selectable_label<'a>(node: &'a Node, key: &str) -> Option<&'a str> {
    let value = node.metadata.labels.as_ref()?.get(key)?;
    let is_ours = [HELD_LABEL, EXCLUDED_LABEL, CORDONED_LABEL].contains(&key)
        || (key == EXCLUDE_FROM_LOAD_BALANCERS_LABEL && is_excluded(node));
    (!is_ours).then_some(value)
}
