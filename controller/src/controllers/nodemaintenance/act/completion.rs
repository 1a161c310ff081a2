//! Finds the nodes that a NodeMaintenance has yet to release. To *release* a node is to return it to its earlier state, or to
//! leave it to the other maintenances that still keep it cordoned.
//!
//! The maintenance keeps its finalizer until all its nodes are released. The check needs a consistent read, because the cache may
//! not show that a node was just cordoned. Removing the finalizer too early would leave that node cordoned for a maintenance that
//! no longer exists.

use drydock_client::nodemaintenance::NodeMaintenance;
use k8s_openapi::api::core::v1::Node;
use kube::Client;

use crate::cache::node_state;
use crate::controllers::nodemaintenance::reads::{NodeReadScope, visit_nodes};
use crate::runtime::api::Error;

/// How many node names are returned at most.
const MAX_NAMED: usize = 10;

/// The names of up to `MAX_NAMED` nodes that the maintenance has not released; empty if it has released all.
///
/// # Errors
///
/// [`Error`] if listing the nodes fails.
pub(super) async fn unreleased_nodes(
    host: &Client,
    maintenance: &NodeMaintenance,
) -> Result<Vec<String>, Error> {
    let mut unreleased = Vec::new();
    visit_nodes(
        host,
        maintenance,
        NodeReadScope::EverSelected,
        |node, is_selected| {
            if unreleased.len() < MAX_NAMED && is_unreleased(node, maintenance, is_selected) {
                unreleased.extend(node.metadata.name.clone());
            }
        },
    )
    .await?;
    Ok(unreleased)
}

/// Whether the maintenance has yet to release the node: the node's status annotation (its *record*) names the maintenance.
///
/// A selected node without that annotation counts as unreleased if it has the drain taint, which only Drydock sets. A cordon
/// alone does not count, because anybody may have set it.
fn is_unreleased(node: &Node, maintenance: &NodeMaintenance, is_selected: bool) -> bool {
    let of = |text: &Option<String>| text.clone().unwrap_or_default();
    let (name, uid) = (of(&maintenance.metadata.name), of(&maintenance.metadata.uid));
    if let Some(record) = node_state::record(node) {
        return record.maintenances.iter().any(|one| one.is(&name, &uid));
    }
    is_selected && node_state::is_tainted(node) && !node_state::is_under_maintenance(node)
}
