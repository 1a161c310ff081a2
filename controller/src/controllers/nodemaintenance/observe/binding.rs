//! Restricts a maintenance to the Node object that it is bound to by UID. Node names are reused: without the UID, the maintenance
//! of a machine that was shut down for good would cordon the next machine of that name. A pure function.

use std::cell::LazyCell;
use std::collections::HashSet;

use crate::controllers::nodemaintenance::model::{Maintenance, NodeBinding, NodeFacts};

/// Restricts each bound maintenance's `nodes` to the node that it is bound to. Sets the binding to `Missing` if that node is not
/// cached.
///
/// A maintenance with the binding `Selected` is bound to whichever node it selects. Its binding becomes `Missing` if it selects
/// no node.
pub(crate) fn bind(maintenances: &mut [Maintenance], nodes: &[NodeFacts]) {
    let uids = LazyCell::new(|| nodes.iter().map(|node| &node.uid).collect::<HashSet<_>>());
    for maintenance in maintenances {
        if maintenance.binding == NodeBinding::Selected && maintenance.nodes.is_empty() {
            maintenance.binding = NodeBinding::Missing;
        }
        let NodeBinding::Node(uid) = &maintenance.binding else {
            continue;
        };
        let is_bound = |node: &NodeFacts| node.uid == *uid;
        maintenance
            .nodes
            .retain(|index| nodes.get(*index).is_some_and(is_bound));
        if maintenance.nodes.is_empty() && !uids.contains(uid) {
            maintenance.binding = NodeBinding::Missing;
        }
    }
}
