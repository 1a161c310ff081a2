//! Computes a rollout's `status.counts`: how many of its nodes (*members*) are in each phase. Each node counts once.
//!
//! A *continuous* rollout never completes, and processes a node again whenever the node matches again. Its *trigger* says whether
//! a node needs the rollout's action.

use std::collections::HashSet;

use drydock_client::noderollout::{Counts, MAX_LISTED_NODES, NodeRolloutStatus, Phase, RolloutNode, Until};
use drydock_drain::rollout::{
    RolloutNodeMetadata, RolloutPool, TriggerRecord, entries, is_restored, node_to_verify, until,
};
use k8s_openapi::api::core::v1::Node;

use super::attempt::Step;
use super::index::{ContinuousDoneKeys, Index};
use crate::controllers::noderollout::children::{name_of, uid_of};

fn as_count(count: usize) -> i32 {
    i32::try_from(count).unwrap_or(i32::MAX)
}

/// Updates `status.counts`, and returns the names of the existing nodes that are done. `status.nodes` must already be current.
///
/// Done nodes are counted at the moment they leave `status.nodes`, because their Node may be deleted later. A continuous rollout
/// can process a node many times, so it counts the Nodes that are annotated as done instead.
pub(super) fn update<'a>(
    index: &Index<'a>,
    pool: &RolloutPool<'a>,
    steps: &[Step],
    starts: &[RolloutNode],
    status: &mut NodeRolloutStatus,
) -> Vec<&'a str> {
    let (rollout, before, nodes) = (pool.rollout, status.counts, &status.nodes);
    let members = |phase: Phase| as_count(pool.members.iter().filter(|one| one.phase == phase).count());
    let left = |phase: Phase| as_count(steps.iter().filter(|one| one.entry.phase == phase).count());
    let is_first = |start: &&RolloutNode| entries(rollout).iter().all(|old| old.uid != start.uid);
    let failed = as_count(nodes.iter().filter(|one| one.phase == Phase::Failed).count());
    let mut counts = Counts {
        total: 0,
        pending: members(Phase::Pending) + left(Phase::Pending)
            - as_count(starts.iter().filter(is_first).count()),
        active: as_count(nodes.len()) - failed,
        done: before.done.saturating_add(left(Phase::Done)),
        failed,
        skipped: members(Phase::Skipped) + left(Phase::Skipped),
        gone: before.gone.saturating_add(left(Phase::Gone)),
        still_triggered: None,
    };
    let others = counts.pending + counts.active + counts.failed + counts.skipped;
    let mut still_triggered = Vec::new();
    let mut names = Vec::new();
    if let Some(done_keys) = index.done_keys(rollout) {
        let done = done_nodes(index, pool, steps);
        counts.done = as_count(done.len());
        names.extend(done.iter().map(|node| name_of(*node)));
        let triggered = done
            .into_iter()
            .filter(|node| is_still_triggered(pool, node, done_keys));
        still_triggered.extend(triggered.map(|node| name_of(node).to_owned()));
    } else {
        let done = pool.members.iter().filter(|one| one.phase == Phase::Done);
        names.extend(done.map(|one| one.name));
        let new = steps
            .iter()
            .filter(|one| one.entry.phase == Phase::Done && one.entry.replacement.is_empty());
        names.extend(new.filter_map(|one| index.node(&one.entry.name)).map(name_of));
        // After a restore from a backup, count an existing node only if it is annotated as done, because the annotations are newer
        // than the status.
        if is_restored(rollout) {
            let recorded = status
                .finished_nodes
                .iter()
                .filter(|one| one.outcome == Phase::Done);
            let deleted =
                recorded.filter(|one| index.node(&one.name).is_none_or(|node| uid_of(node) != one.uid));
            counts.done = members(Phase::Done).saturating_add(as_count(deleted.count()));
        }
        counts.done = counts.done.max(members(Phase::Done));
        // Any member of the previous total that is no longer accounted for counts as gone.
        counts.gone = before
            .total
            .saturating_sub(others)
            .saturating_sub(counts.done)
            .max(0);
    }
    counts.total = others.saturating_add(counts.done).saturating_add(counts.gone);
    counts.still_triggered = (!still_triggered.is_empty()).then(|| as_count(still_triggered.len()));
    still_triggered.sort_unstable();
    still_triggered.truncate(MAX_LISTED_NODES);
    status.counts = counts;
    status.still_triggered_nodes = still_triggered;
    names
}

/// The nodes that a continuous rollout has finished at least once, unless they are in another phase now.
fn done_nodes<'a>(index: &Index<'a>, pool: &RolloutPool<'_>, steps: &[Step]) -> Vec<&'a Node> {
    let waiting = pool
        .members
        .iter()
        .filter(|one| matches!(one.phase, Phase::Pending | Phase::Skipped));
    let started = steps.iter().filter(|one| one.entry.phase != Phase::Done);
    let elsewhere: HashSet<&str> = waiting
        .map(|one| one.name)
        .chain(started.map(|one| node_to_verify(&one.entry)))
        .collect();
    // Also count a node whose trigger annotation records a past action. Release 0.2 removed a node's done annotation once the
    // trigger was false, and left only this record.
    let was_done = |node: &Node| {
        index.is_marked(pool.rollout, node) || TriggerRecord::has_action(node, uid_of(pool.rollout))
    };
    let nodes = index.cluster.nodes.iter().copied();
    nodes
        .filter(|node| was_done(node) && !elsewhere.contains(name_of(*node)))
        .collect()
}

/// Whether the trigger has stayed true since the node's action. Always false if the rollout leaves its nodes drained for good
/// (`until: Drained`), because their trigger is expected to stay true.
fn is_still_triggered(pool: &RolloutPool<'_>, node: &Node, done_keys: &ContinuousDoneKeys) -> bool {
    let uid = uid_of(pool.rollout);
    TriggerRecord::is_triggered(node, uid)
        && !RolloutNodeMetadata::is_done(node, &done_keys.unmatched)
        && until(pool.rollout) != Some(Until::Drained)
}
