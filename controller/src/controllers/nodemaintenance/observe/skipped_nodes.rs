//! Finds the selected nodes that a maintenance must leave alone. Pure functions.
//!
//! A maintenance skips a node that a user has released from it by force. A maintenance that was restored from a backup also skips
//! a node whose *record* (the node's status annotation) does not name that maintenance.

use crate::controllers::nodemaintenance::model::{Maintenance, NodeFacts, SkippedNodeReason};

/// Moves the nodes to leave alone from each maintenance's `nodes` to its `skipped_nodes`. Call it with all maintenances, and
/// before any lost record is recovered.
///
/// A forced release leaves an annotation on the node. This function also flags that annotation as obsolete once it names no
/// unfinished maintenance.
pub(crate) fn skip_nodes(maintenances: &mut [Maintenance], nodes: &mut [NodeFacts]) {
    for maintenance in &mut *maintenances {
        for index in std::mem::take(&mut maintenance.nodes) {
            let Some(node) = nodes.get(index) else { continue };
            if is_released(node, maintenance) {
                maintenance
                    .skipped_nodes
                    .insert(node.name.clone(), SkippedNodeReason::Released);
            } else if (maintenance.is_restored || maintenance.returned_node.is_some())
                && !node.records(maintenance)
            {
                maintenance
                    .skipped_nodes
                    .insert(node.name.clone(), SkippedNodeReason::Restored);
            } else {
                maintenance.nodes.push(index);
            }
        }
    }
    for node in nodes.iter_mut().filter(|node| !node.released_from.is_empty()) {
        let mut unfinished = maintenances
            .iter()
            .filter(|one| one.has_finalizer || !one.is_ending());
        node.stale_metadata.released_annotation = !unfinished.any(|one| is_released(node, one));
    }
}

fn is_released(node: &NodeFacts, maintenance: &Maintenance) -> bool {
    node.released_from.contains(&maintenance.uid) || node.released_from.contains(&maintenance.name)
}
