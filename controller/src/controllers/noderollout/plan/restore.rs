//! Notices that a snapshot of the store has brought back an earlier state of a rollout.
//!
//! A rollout annotates a node as done (the node's *mark*) before its status says so, and removes its marks only after its end. So
//! if a running rollout calls a node done that has no mark, its status is older than what has happened to the node.

use std::collections::HashMap;

use drydock_client::nodemaintenance::WAS_RESTORED_ANNOTATION;
use drydock_client::noderollout::Phase;
use drydock_drain::maintenance::returned_nodes::returned_node;
use drydock_drain::rollout::names::unpack;
use drydock_drain::rollout::{RolloutPool, entries};
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt;

use super::attempt::NodeAttempt;
use super::pass::PlannerPass;
use crate::controllers::noderollout::children::{name_of, uid_of};

/// Whether a maintenance of the rollout shows a restore. The nodemaintenance controller then annotates the rollout.
pub(super) fn has_returned_node(pass: &PlannerPass<'_>, pool: &RolloutPool<'_>) -> bool {
    entries(pool.rollout).iter().any(|entry| {
        let NodeAttempt { node, child, .. } = NodeAttempt::cached(pass, pool, entry);
        child.is_some_and(|child| returned_node(child, |_| node).is_some())
    })
}

/// Whether the rollout has been annotated as restored, whether or not somebody has confirmed it since.
pub(super) fn is_known(pool: &RolloutPool<'_>) -> bool {
    pool.rollout.annotations().contains_key(WAS_RESTORED_ANNOTATION)
}

/// The cached nodes that the status calls done, and that have no mark. A Node that has registered again is another node.
pub(super) fn unmarked_nodes<'a>(pass: &PlannerPass<'a>, pool: &RolloutPool<'a>) -> Vec<&'a Node> {
    let (rollout, Some(status)) = (pool.rollout, &pool.rollout.status) else {
        return Vec::new();
    };
    let done = status
        .outcomes
        .iter()
        .filter(|group| group.outcome == Phase::Done);
    let nodes = done
        .flat_map(|group| unpack(&group.names))
        .filter_map(|name| pass.index.node(&name));
    let mut nodes: Vec<_> = nodes
        .filter(|node| !pass.index.is_marked(rollout, node))
        .collect();
    if nodes.is_empty() {
        return nodes;
    }
    let records = status.finished_nodes.iter();
    let records: HashMap<_, _> = records
        .flat_map(|one| [(&*one.name, one), (&*one.replacement, one)])
        .collect();
    nodes.retain(|node| {
        let created = &node.metadata.creation_timestamp;
        match (records.get(name_of(*node)), status.finished_nodes.first()) {
            (Some(record), _) if record.replacement != name_of(*node) => record.uid == uid_of(*node),
            // The status lacks the UID of a replacement, and of a node that was done before its oldest record.
            (Some(&record), _) | (None, Some(record)) => *created < record.end_time,
            (None, None) => *created <= rollout.metadata.creation_timestamp,
        }
    });
    nodes
}

/// Whether a consistent read confirms that the cached node has no mark.
pub(super) fn is_unmarked(pass: &PlannerPass<'_>, pool: &RolloutPool<'_>, cached: &Node) -> bool {
    let live = pass.node(name_of(cached)).ok().flatten();
    live.is_some_and(|node| uid_of(node) == uid_of(cached) && !pass.index.is_marked(pool.rollout, node))
}
