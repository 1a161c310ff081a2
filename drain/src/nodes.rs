//! What drains and rollouts read of a Node.

use drydock_client::nodemaintenance::{EXCLUDE_FROM_LOAD_BALANCERS_LABEL, HELD_LABEL};
use drydock_machinery::node_release::EXCLUSION_VALUE;
use k8s_openapi::api::core::v1::Node;

/// The taint of a node that the Cluster Autoscaler is deleting. Its value is the time, in seconds.
pub const AUTOSCALER_TAINT: &str = "ToBeDeletedByClusterAutoscaler";

/// The value of a label as node selectors see it. They do not see the labels that maintenances set: a selector on those would
/// take and release its nodes for ever.
#[must_use]
pub fn selectable_label<'a>(node: &'a Node, key: &str) -> Option<&'a str> {
    let value = node.metadata.labels.as_ref()?.get(key)?;
    let is_ours = key == HELD_LABEL || (key == EXCLUDE_FROM_LOAD_BALANCERS_LABEL && value == EXCLUSION_VALUE);
    (!is_ours).then_some(value)
}
