//! Computes the taint and annotations that rollouts should have on each node. This also removes the taints and annotations that a
//! deleted rollout has left behind.

use std::collections::{HashMap, HashSet};

use drydock_client::noderollout::{FINALIZER, Phase, RolloutNode, Until};
use drydock_drain::maintenance::node_release::released_from;
use drydock_drain::rollout::{
    RolloutNodeMetadata, RolloutPool, entries, holds_slot, is_deleting, is_finished, is_restored,
    node_to_verify, until,
};
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt;
use serde_json::Value;

use super::index::{ContinuousDoneKeys, rollout_uid_of};
use super::pass::PlannerPass;
use super::trigger;
use crate::controllers::noderollout::children::{name_of, uid_of};

/// Whether the rollout has nothing left to do but clean up.
pub(super) fn is_over(pool: &RolloutPool<'_>) -> bool {
    is_finished(pool.rollout) || (is_deleting(pool.rollout) && entries(pool.rollout).is_empty())
}

/// The merge patches for all nodes whose metadata must change. `verified` maps the name of each node that has passed verification
/// to its rollout's UID. The patches for verified nodes, and for nodes that need protection from autoscalers, come first.
pub(super) fn patches<'a>(
    pass: &PlannerPass<'a>,
    verified: &HashMap<String, &'a str>,
) -> Vec<(&'a Node, Value)> {
    let index = pass.index;
    let pools = index.pools.iter().filter(|pool| !is_over(pool));
    let pools: HashMap<&str, &RolloutPool<'_>> = pools.map(|pool| (uid_of(pool.rollout), pool)).collect();
    let running = pools.values().filter(|pool| {
        let rollout = pool.rollout;
        !is_deleting(rollout)
            && !is_restored(rollout)
            && rollout.finalizers().iter().any(|one| one == FINALIZER)
    });
    // Keep the `PreferNoSchedule` taint of pending nodes during the drain and the action too. Otherwise the node would attract
    // the pods that tolerate a cordon.
    let pending = running
        .flat_map(|pool| &pool.members)
        .filter(|member| matches!(member.phase, Phase::Pending | Phase::Draining | Phase::Acting));
    let pending: HashSet<&str> = pending.map(|member| member.name).collect();
    let continuous: Vec<_> = pools
        .values()
        .filter_map(|pool| Some((*pool, index.done_keys(pool.rollout)?)))
        .collect();
    let protected = protected_nodes(pools.values().copied());
    let mut patches = Vec::new();
    for node in index.cluster.nodes.iter().copied() {
        let name = name_of(node);
        let mut metadata = RolloutNodeMetadata::of(node);
        metadata.is_pending = pending.contains(name);
        metadata
            .finished
            .retain(|id| pools.contains_key(rollout_uid_of(id)));
        metadata.triggers.retain(|uid, _| pools.contains_key(uid));
        for (pool, names) in &continuous {
            let is_verified = verified.get(name) == Some(&uid_of(pool.rollout));
            let is_unwanted = trigger::update_trigger_record(pass, pool, node, is_verified, &mut metadata);
            rearm(pool, names, node, is_unwanted, &mut metadata);
        }
        metadata.finished.extend(verified.get(name).copied());
        metadata.is_protected = protected.get(name).is_some_and(|(rollout, entry)| {
            !metadata.finished.contains(rollout)
                && released_from(node).all(|uid| uid != entry.maintenance_uid)
        });
        patches.extend(metadata.patch(node).map(|patch| (node, patch)));
    }
    patches.sort_by_key(|(node, _)| {
        !verified.contains_key(name_of(*node)) && !protected.contains_key(name_of(*node))
    });
    patches
}

/// The nodes that autoscalers must not remove, by name, each with its rollout's UID and its entry in `status.nodes`. To an
/// autoscaler, a drained node looks unneeded.
fn protected_nodes<'a>(
    pools: impl Iterator<Item = &'a RolloutPool<'a>>,
) -> HashMap<&'a str, (&'a str, &'a RolloutNode)> {
    let mut protected = HashMap::new();
    for rollout in pools.map(|pool| pool.rollout) {
        if !matches!(until(rollout), Some(Until::Deleted | Until::Drained)) {
            let in_slot = entries(rollout).iter().filter(|entry| holds_slot(entry));
            protected.extend(in_slot.map(|entry| (node_to_verify(entry), (uid_of(rollout), entry))));
        }
    }
    protected
}

/// Lets a continuous rollout process a node again.
///
/// When a done node stops matching the selector, or its trigger is false, its done annotation is replaced by one whose key ends
/// in `.earlier`. The node still counts as done, but starts again when it next matches. If the node stops matching while it is in
/// the phase Acting or Verifying, an annotation whose key ends in `.unmatched` remembers that until the node is done.
fn rearm<'a>(
    pool: &RolloutPool<'_>,
    names: &'a ContinuousDoneKeys,
    node: &Node,
    is_unwanted: bool,
    metadata: &mut RolloutNodeMetadata<'a>,
) {
    let entry = entries(pool.rollout)
        .iter()
        .find(|entry| node_to_verify(entry) == name_of(node));
    let unmatched = names.unmatched.as_str();
    let has_left = metadata.finished.remove(unmatched) || is_unwanted;
    match entry.map(|entry| &entry.phase) {
        Some(Phase::Acting | Phase::Verifying) if has_left => drop(metadata.finished.insert(unmatched)),
        None if has_left && metadata.finished.contains(uid_of(pool.rollout)) => {
            metadata.finished.remove(uid_of(pool.rollout));
            metadata.finished.insert(names.earlier.as_str());
        }
        _ => {}
    }
}
