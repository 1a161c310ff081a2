//! The nodes that a maintenance still holds, read from the API. What is watched may be behind: without its finalizer nobody
//! would release a node that was held in the last moment, and it would stay cordoned for a maintenance that is gone.

use drydock_client::nodemaintenance::NodeMaintenance;
use k8s_openapi::api::core::v1::Node;
use kube::Client;

use crate::cache::node_state;
use crate::controllers::nodemaintenance::reads::{Extent, visit_nodes};
use crate::runtime::api::Error;

/// How many nodes are named.
const MAX_NAMED: usize = 10;

/// The names of some nodes that the maintenance holds; empty when it holds none.
///
/// # Errors
///
/// [`Error`] of a call.
pub(super) async fn held_nodes(host: &Client, maintenance: &NodeMaintenance) -> Result<Vec<String>, Error> {
    let mut held = Vec::new();
    visit_nodes(host, maintenance, Extent::EverSelected, |node, is_selected| {
        if held.len() < MAX_NAMED && is_held(node, maintenance, is_selected) {
            held.extend(node.metadata.name.clone());
        }
    })
    .await?;
    Ok(held)
}

/// Whether the record of the node names the maintenance; or, on a selected node without a record, whether it has the
/// drain taint, which nobody else sets. Without the record, nobody can know who cordoned the node.
fn is_held(node: &Node, maintenance: &NodeMaintenance, is_selected: bool) -> bool {
    let of = |text: &Option<String>| text.clone().unwrap_or_default();
    let (name, uid) = (of(&maintenance.metadata.name), of(&maintenance.metadata.uid));
    if let Some(record) = node_state::record(node) {
        return record.maintenances.iter().any(|one| one.is(&name, &uid));
    }
    is_selected && node_state::is_tainted(node) && !node_state::is_under_maintenance(node)
}
