//! Compares the caches with consistent reads. A watch can lag without failing, and a decision from a cache that is behind
//! could take one node too many out of service. Each check returns [`NeedsRead`] until the cache has caught up.

use std::collections::{BTreeSet, HashSet};

use drydock_drain::rollout::is_control_plane;
use k8s_openapi::api::core::v1::Node;

use super::pass::{NeedsRead, PlannerPass};
use crate::cache::pod::Pod;
use crate::controllers::noderollout::children::{name_of, uid_of};
use crate::controllers::noderollout::model::PodScope;
use crate::controllers::noderollout::workloads::workload_of;

fn require_current(is_current: bool) -> Result<(), NeedsRead> {
    is_current.then_some(()).ok_or(NeedsRead)
}

/// Confirms that the caches show the unready nodes of all rollouts and of the control plane, and the maintenances that no rollout
/// has created. These can count against `maxUnavailable`, or put a quorum at risk.
pub(super) fn availability(pass: &PlannerPass<'_>) -> Result<(), NeedsRead> {
    let (nodes, maintenances) = (unready_nodes(pass), other_maintenances(pass));
    cordoned_nodes(pass).and(nodes).and(maintenances)
}

/// The live list has only names. Whether a cordoned node is in a rollout's pool is unknown until the cache has that node.
fn cordoned_nodes(pass: &PlannerPass<'_>) -> Result<(), NeedsRead> {
    require_current(
        pass.cordoned()?
            .iter()
            .all(|name| pass.index.node(name).is_some()),
    )
}

fn unready_nodes(pass: &PlannerPass<'_>) -> Result<(), NeedsRead> {
    let index = pass.index;
    if index.cluster.is_node_cache_current {
        return Ok(());
    }
    let matters =
        |node: &&Node| is_control_plane(node) || index.pools.iter().any(|pool| pool.selection.contains(node));
    let is_counted = |node: &Node| {
        let cached = index.node(name_of(node));
        cached.is_some_and(|cached| index.activity.unavailable(cached).is_some())
    };
    require_current(pass.unready_nodes()?.iter().filter(matters).all(is_counted))
}

fn other_maintenances(pass: &PlannerPass<'_>) -> Result<(), NeedsRead> {
    let live = pass.other_maintenances()?;
    let cached = pass.index.cluster.maintenances.iter();
    let cached: HashSet<_> = cached
        .map(|one| (uid_of(*one), one.metadata.generation))
        .collect();
    require_current(
        live.iter()
            .all(|one| cached.contains(&(one.uid.as_deref().unwrap_or_default(), one.generation))),
    )
}

/// Confirms that the cached pods of the node match a live list.
///
/// The watch of pods delivers changes in order, so the cached counts of each workload's ready pods are then at least as new as
/// the last change on this node. That costs one small list, however many replicas the workloads have.
pub(super) fn pods(pass: &PlannerPass<'_>, node: &str) -> Result<(), NeedsRead> {
    let live = pass.pods(&PodScope::OnNode(node.to_owned()))?;
    let cached = pass.index.pods_on(node);
    require_current(states(live.iter()) == states(cached.iter().map(|pod| &**pod)))
}

/// Each pod's UID and since when it is ready, which is what the phase Verifying depends on. Only static pods and the replicas of
/// workloads are included, because the pods of Jobs may come and go all the time.
fn states<'a>(pods: impl Iterator<Item = &'a Pod>) -> BTreeSet<(&'a str, Option<jiff::Timestamp>)> {
    let counted = pods.filter(|pod| workload_of(pod).is_some() || pod.is_mirror());
    counted.map(|pod| (pod.uid(), pod.ready_since())).collect()
}
