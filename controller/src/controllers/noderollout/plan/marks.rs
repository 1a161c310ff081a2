//! The taints and annotations that each node should have. Those of rollouts that no longer exist are removed too.

use std::collections::{HashMap, HashSet};

use drydock_client::noderollout::{FINALIZER, Phase};
use drydock_drain::rollout::{Marks, Pool, entries, is_finished, subject};
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt;
use serde_json::Value;

use super::scene::{Indexed, is_deleting, is_restored};
use crate::controllers::noderollout::children::{name_of, uid_of};

/// Whether the rollout only has to remove its marks.
pub(super) fn is_over(pool: &Pool<'_>) -> bool {
    is_finished(pool.rollout) || (is_deleting(pool.rollout) && entries(pool.rollout).is_empty())
}

/// The patches of nodes. `verified` has the UIDs of rollouts, by the node that they are done with; those patches come first.
pub(super) fn patches<'a>(
    indexed: &Indexed<'a>,
    verified: &HashMap<String, &'a str>,
) -> Vec<(&'a Node, Value)> {
    let pools = indexed.pools.iter().filter(|pool| !is_over(pool));
    let pools: HashMap<&str, &Pool<'_>> = pools.map(|pool| (uid_of(pool.rollout), pool)).collect();
    let running = pools.values().filter(|pool| {
        let rollout = pool.rollout;
        !is_deleting(rollout)
            && !is_restored(rollout)
            && rollout.finalizers().iter().any(|one| one == FINALIZER)
    });
    let pending = running
        .flat_map(|pool| &pool.members)
        .filter(|member| member.phase == Phase::Pending);
    let pending: HashSet<&str> = pending.map(|member| member.name).collect();
    let mut patches = Vec::new();
    for node in indexed.cluster.nodes.iter().copied() {
        let name = name_of(node);
        let mut marks = Marks::of(node);
        marks.is_pending = pending.contains(name);
        // A continuous rollout forgets a node that no longer matches, and so takes it when it matches again.
        marks.finished.retain(|uid| {
            pools.get(uid).is_some_and(|pool| {
                pool.rollout.spec.continuous != Some(true)
                    || pool.selection.contains(node)
                    || entries(pool.rollout).iter().any(|entry| subject(entry) == name)
            })
        });
        marks.finished.extend(verified.get(name).copied());
        patches.extend(marks.patch(node).map(|patch| (node, patch)));
    }
    patches.sort_by_key(|(node, _)| !verified.contains_key(name_of(*node)));
    patches
}
