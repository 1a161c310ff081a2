//! Whether a node is cordoned, and which NodeMaintenances select it or keep it cordoned. Pure functions.

use drydock_client::nodemaintenance::{NodeMaintenance, Stage};
use drydock_drain::maintenance::maintenance_nodes::MaintenanceNodes;
use drydock_drain::maintenance::node_release::{Mark, release, released_from};
pub use drydock_drain::nodes::is_cordoned;
use k8s_openapi::api::core::v1::Node;

/// The names of the maintenances that the controller has recorded in the node's annotation.
pub fn recorded_maintenances(node: &Node) -> Vec<String> {
    release(node, Mark::Keep).map_or_default(|release| release.maintenances)
}

/// Whether `kubectl drydock release --force` has taken the node out of this maintenance.
pub fn is_released_from(node: &Node, maintenance: &NodeMaintenance) -> bool {
    released_from(node).any(|uid| maintenance.metadata.uid.as_deref() == Some(uid))
}

/// The nodes that the maintenance's status names, if its stage is `Cordon` or `Drain`. The status of a large maintenance names
/// only some nodes.
pub fn reported_nodes(maintenance: &NodeMaintenance) -> impl Iterator<Item = &String> {
    let is_active = matches!(maintenance.spec.stage, Stage::Cordon | Stage::Drain);
    let names = maintenance.status.iter().flat_map(|status| {
        let listed = status.node_statuses.iter().map(|node| &node.node_ref.name);
        listed.chain(status.blockers.iter().map(|blocker| &blocker.node))
    });
    names.filter(move |name| is_active && !name.is_empty())
}

/// Whether the maintenance selects the node, and is in the stage `Cordon` or `Drain`.
pub fn is_active_on(maintenance: &NodeMaintenance, node: &Node) -> bool {
    active_nodes(maintenance).is_some_and(|nodes| nodes.contains(node))
}

/// The nodes that the maintenance selects, if it is in the stage `Cordon` or `Drain`.
pub fn active_nodes(maintenance: &NodeMaintenance) -> Option<MaintenanceNodes> {
    matches!(maintenance.spec.stage, Stage::Cordon | Stage::Drain).then(|| MaintenanceNodes::of(maintenance))
}
