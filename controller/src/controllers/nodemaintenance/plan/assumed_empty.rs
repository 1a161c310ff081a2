//! The nodes on which a plan relies on the absence of pods. The cache may lack some, so these nodes are read first.

use std::collections::{BTreeMap, BTreeSet};

use super::entries::NodeProgress;
use super::ids::{Id, MaintenanceId};
use super::progress::Progress;
use super::volumes;
use crate::cache::node_state::NodeRecord;
use crate::controllers::nodemaintenance::model::EmptyNodeAssumption;

/// The nodes that become drained or excluded from load balancers, and the undrained nodes of each maintenance that advances on
/// any node. The keys are positions in the cluster state.
pub(super) fn find(progress: &Progress<'_>) -> BTreeMap<usize, EmptyNodeAssumption> {
    let nodes = || progress.cluster.nodes.iter().map(|node| progress.node(node.id));
    let advancing: BTreeSet<MaintenanceId> = nodes()
        .filter(|one| advances(progress, *one))
        .flat_map(|one| one.node.drains.iter().map(|drain| drain.id))
        .collect();
    let is_relied_on = |one: &NodeProgress<'_>| {
        let drains = &one.node.drains;
        if one.is_drained() {
            !drains.is_empty() && !was_confirmed(*one)
        } else {
            let is_excluded_now = one
                .remaining
                .exclusion
                .is_some_and(|exclusion| !exclusion.is_recorded);
            is_excluded_now || drains.iter().any(|drain| advancing.contains(&drain.id))
        }
    };
    let assumption = |NodeProgress { node, remaining, .. }: NodeProgress<'_>| {
        let includes_volumes = remaining.had_pvcs
            && !remaining.has_default_pods
            && remaining.detach.is_none()
            && volumes::timeout(node).is_some();
        (node.id.position(), EmptyNodeAssumption { includes_volumes })
    };
    nodes().filter(is_relied_on).map(assumption).collect()
}

/// Whether the node advances beyond both its first and its recorded entry, or the eviction of a pod of Drydock begins on it.
fn advances(progress: &Progress<'_>, one: NodeProgress<'_>) -> bool {
    let first = one
        .node
        .rules()
        .filter_map(|rules| Some(&rules.entries.first()?.position))
        .min();
    let mut deferred = one.remaining.deferred.iter();
    one.reached > first.max(one.node.resumed_entry())
        || deferred.any(|pod| progress.is_targeted(*pod) && !pod.is_requested())
}

/// Whether the node was already recorded as drained for these maintenances, and has stayed cordoned.
fn was_confirmed(NodeProgress { node, .. }: NodeProgress<'_>) -> bool {
    node.record.as_ref().is_some_and(NodeRecord::is_drained) && node.is_unschedulable && !node.has_new_drain()
}
