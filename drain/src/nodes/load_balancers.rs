//! The labels with which a maintenance takes a node out of external load balancers.

use std::collections::BTreeMap;

use drydock_client::nodemaintenance::{EXCLUDE_FROM_LOAD_BALANCERS_LABEL, EXCLUDED_LABEL};
use k8s_openapi::api::core::v1::Node;

/// The value with which a maintenance sets [`EXCLUDE_FROM_LOAD_BALANCERS_LABEL`]. Calico honors no other.
///
/// Others use it too, so only [`is_excluded`] tells whose the label is.
pub const EXCLUSION_VALUE: &str = "true";
/// The value that release 0.2 used, without [`EXCLUDED_LABEL`].
const FORMER_EXCLUSION_VALUE: &str = "drydock";

fn label<'a>(node: &'a Node, key: &str) -> Option<&'a str> {
    node.metadata.labels.as_ref()?.get(key).map(String::as_str)
}

/// Whether a maintenance has excluded the node from load balancers.
///
/// A second label says so, since people remove the node's record, and the exclusion must end then too.
pub fn is_excluded(node: &Node) -> bool {
    match label(node, EXCLUDE_FROM_LOAD_BALANCERS_LABEL) {
        Some(EXCLUSION_VALUE) => label(node, EXCLUDED_LABEL).is_some(),
        value => value == Some(FORMER_EXCLUSION_VALUE),
    }
}

/// The labels to set, or to remove for `None`, so that the node is excluded from load balancers or is not. An exclusion by
/// somebody else stays as it is.
pub fn exclusion_changes(node: &Node, excludes: bool) -> BTreeMap<&'static str, Option<&'static str>> {
    let is_foreign = label(node, EXCLUDE_FROM_LOAD_BALANCERS_LABEL).is_some() && !is_excluded(node);
    let value = (excludes && !is_foreign).then_some(EXCLUSION_VALUE);
    let mut changes = BTreeMap::from([(EXCLUDED_LABEL, value)]);
    if !is_foreign {
        changes.insert(EXCLUDE_FROM_LOAD_BALANCERS_LABEL, value);
    }
    changes.retain(|key, value| label(node, key) != *value);
    changes
}
