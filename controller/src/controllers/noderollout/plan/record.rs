//! Keeps a rollout's record of its nodes: the names by outcome in `status.outcomes`, and the details of the newest finished nodes
//! in `status.finishedNodes`. A started node collects those details in its *entry* in `status.nodes`.

use std::collections::{HashMap, HashSet};

use drydock_client::noderollout::{
    ActionResult, FinishedNode, MAX_LISTED_NODES, NodeReason, NodeRolloutStatus, NodeVersions, OutcomeGroup,
    Phase, RolloutNode, Until,
};
use drydock_drain::rollout::names::{pack, unpack};
use drydock_drain::rollout::{RolloutPool, entries, node_to_verify, until};
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::attempt::{NodeAttempt, Step};
use super::pass::PlannerPass;
use crate::controllers::noderollout::children::{drained_since, name_of, uid_of};
use crate::runtime::conditions::whole_seconds;

/// The record shrinks, the oldest details first, so that the lists of nodes take no more bytes than this. The rest of 1 MiB is
/// for the conditions and the counts.
const MAX_LIST_BYTES: usize = 1000 * 1024;
/// The most bytes in `status.outcomes`. It has room for 5,000 names of 100 bytes that have nothing in common.
const MAX_OUTCOME_BYTES: usize = 512 * 1024;

/// Adds to the entry what a change of its phase shows. `attempt` has the former entry, and comes from live reads.
pub(super) fn complete_entry(attempt: &NodeAttempt<'_>, entry: &mut RolloutNode) {
    let pass = attempt.pass;
    if entry.phase == attempt.entry.phase {
        return;
    }
    if attempt.entry.phase == Phase::Draining && entry.drain_end_time.is_none() {
        entry.drain_end_time = attempt.child.and_then(drained_since).map(whole_seconds);
    }
    if entry.phase == Phase::Failed && entry.action_start_time.is_some() && entry.action_result.is_none() {
        let is_timeout = entry.reason == NodeReason::ActionTimeout.as_str();
        entry.action_result = Some(if is_timeout {
            ActionResult::TimedOut
        } else {
            ActionResult::Failed
        });
        entry.action_end_time = Some(whole_seconds(pass.now));
    }
    let details = attempt.node.and_then(|node| pass.known_details(node));
    if let Some(details) = details.filter(|_| entry.action_result.is_some()) {
        entry.after = Some(details.versions(attempt.rollout));
    }
}

/// Whether a node of a continuous rollout may owe its existence to the rollout's action on another node.
///
/// That is so if the other node was deleted once its action could begin, and this node is newer than that attempt. The
/// replacement may have joined too late to be recognized, so any such node counts, until an action has left its node in place.
pub(super) fn may_be_replacement(attempt: &NodeAttempt<'_>, node: &Node) -> bool {
    let (pass, rollout) = (attempt.pass, attempt.rollout);
    if rollout.spec.continuous != Some(true)
        || matches!(until(rollout), Some(Until::Deleted | Until::Drained))
    {
        return false;
    }
    let is_newer = |start: &Option<Time>| *start <= node.metadata.creation_timestamp;
    let mut is_cleared = false;
    for one in rollout
        .status
        .iter()
        .flat_map(|status| &status.finished_nodes)
        .rev()
    {
        let is_lost = one.action_result == Some(ActionResult::NodeDeleted)
            || (one.outcome == Phase::Gone && one.action_result.is_some());
        if is_lost && is_newer(&one.start_time) && (!is_cleared || one.replacement == name_of(node)) {
            return true;
        }
        if one.outcome == Phase::Done && node.metadata.uid.as_ref() == Some(&one.uid) {
            return false;
        }
        is_cleared |= one.outcome == Phase::Done;
    }
    entries(rollout).iter().any(|one| {
        let was_acting = one.phase == Phase::Acting || one.action_result.is_some();
        let is_deleted = || {
            pass.index
                .node(&one.name)
                .is_none_or(|node| uid_of(node) != one.uid)
        };
        was_acting && is_newer(&one.start_time) && is_deleted()
    })
}

/// Updates the record. `steps` are those of the stored entries, in order. `done` names the existing nodes that are done, and
/// `status.nodes` must be current.
pub(super) fn update(
    pass: &PlannerPass<'_>,
    pool: &RolloutPool<'_>,
    steps: &[Step],
    done: Vec<&str>,
    status: &mut NodeRolloutStatus,
) {
    let now = whole_seconds(pass.now);
    let ended = entries(pool.rollout).iter().zip(steps);
    let mut new: Vec<_> = ended
        .filter_map(|(old, step)| finished(old, &step.entry, &now))
        .collect();
    let outcomes = outcomes(pool, steps, done, &status.nodes);
    if outcomes != status.outcomes && pool.rollout.spec.continuous != Some(true) {
        let members: HashSet<&str> = pool.members.iter().map(|member| member.name).collect();
        new.extend(left_unstarted(pass, pool, status, &members, &now));
        // A node that matches the selector again is no longer gone.
        let is_back = |one: &FinishedNode| {
            one.reason == NodeReason::NotSelected.as_str() && members.contains(one.name.as_str())
        };
        status.finished_nodes.retain(|one| !is_back(one));
    }
    status.outcomes = outcomes;
    if !new.is_empty() {
        let uids: HashSet<&str> = new.iter().map(|one| one.uid.as_str()).collect();
        status
            .finished_nodes
            .retain(|old| old.uid.is_empty() || !uids.contains(old.uid.as_str()));
    }
    status.finished_nodes.extend(new);
    shrink(status);
}

/// The record of a node that leaves `status.nodes`. `None` if it stays, or is pending again.
fn finished(old: &RolloutNode, entry: &RolloutNode, now: &Time) -> Option<FinishedNode> {
    let reason = match entry.phase {
        Phase::Done => String::new(),
        Phase::Gone => NodeReason::NodeDeleted.to_string(),
        Phase::Skipped => old.reason.clone(),
        _ => return None,
    };
    // The retry of a deleted node gets a new start time, but drains nothing.
    let is_drain_start = |start: &Time| entry.drain_end_time.as_ref().is_none_or(|end| start <= end);
    Some(FinishedNode {
        name: entry.name.clone(),
        uid: entry.uid.clone(),
        outcome: entry.phase.clone(),
        reason,
        replacement: entry.replacement.clone(),
        start_time: entry.start_time.clone().filter(is_drain_start),
        drain_end_time: entry.drain_end_time.clone(),
        action_start_time: entry.action_start_time.clone(),
        action_end_time: entry.action_end_time.clone(),
        action_result: entry.action_result.clone(),
        before: entry.before.clone(),
        after: entry.after.clone(),
        end_time: Some(now.clone()),
    })
}

fn outcomes<'a>(
    pool: &RolloutPool<'a>,
    steps: &'a [Step],
    done: Vec<&'a str>,
    listed: &[RolloutNode],
) -> Vec<OutcomeGroup> {
    let listed: HashSet<&str> = listed
        .iter()
        .flat_map(|one| [one.name.as_str(), node_to_verify(one)])
        .collect();
    let names = |phase: Phase| -> Vec<&str> {
        let members = pool
            .members
            .iter()
            .filter(|one| one.phase == phase)
            .map(|one| one.name);
        let left = steps.iter().filter(|step| step.entry.phase == phase);
        members.chain(left.map(|step| step.entry.name.as_str())).collect()
    };
    let mut room = MAX_OUTCOME_BYTES;
    let group = |(outcome, mut names): (Phase, Vec<&str>)| {
        names.retain(|name| !listed.contains(name));
        names.sort_unstable();
        let fits = |item: &String| {
            room = room.saturating_sub(string_bytes(item));
            room > 0
        };
        let names: Vec<String> = pack(&names).into_iter().take_while(fits).collect();
        (!names.is_empty()).then_some(OutcomeGroup { outcome, names })
    };
    let all = [
        (Phase::Skipped, names(Phase::Skipped)),
        (Phase::Pending, names(Phase::Pending)),
        (Phase::Done, done),
    ];
    all.into_iter().filter_map(group).collect()
}

/// The records of the nodes that the stored status names as pending or skipped, and that are no longer members. A node that was
/// skipped after a failure keeps its details.
fn left_unstarted(
    pass: &PlannerPass<'_>,
    pool: &RolloutPool<'_>,
    stored: &mut NodeRolloutStatus,
    members: &HashSet<&str>,
    now: &Time,
) -> Vec<FinishedNode> {
    let waiting = stored
        .outcomes
        .iter()
        .filter(|group| group.outcome != Phase::Done);
    let mut left: Vec<String> = waiting.flat_map(|group| unpack(&group.names)).collect();
    left.retain(|name| !members.contains(name.as_str()));
    let names: HashSet<&str> = left.iter().map(String::as_str).collect();
    let known = stored
        .finished_nodes
        .extract_if(.., |one| names.contains(one.name.as_str()));
    let mut known: HashMap<_, _> = known.map(|one| (one.name.clone(), one)).collect();
    let record = |name: &String| {
        // A Node of that name which matches the selector is a newer one.
        let is_unselected = pass
            .index
            .node(name)
            .is_some_and(|node| !pool.selection.contains(node));
        let reason = if is_unselected {
            NodeReason::NotSelected
        } else {
            NodeReason::NodeDeleted
        };
        FinishedNode {
            name: name.clone(),
            outcome: Phase::Gone,
            reason: reason.to_string(),
            end_time: Some(now.clone()),
            ..known.remove(name).unwrap_or_default()
        }
    };
    left.iter().map(record).collect()
}

/// Drops the oldest details that exceed the limits.
fn shrink(status: &mut NodeRolloutStatus) {
    /// The bytes of the JSON keys and the time of one of the breaker's starts.
    const START_FRAME: usize = 40;
    let names = status.outcomes.iter().flat_map(|group| &group.names);
    let names = names
        .chain(&status.still_triggered_nodes)
        .map(|name| string_bytes(name));
    let breaker = status.breaker.iter();
    let starts = breaker.flat_map(|breaker| breaker.starts.iter().chain(&breaker.triggered_new_nodes));
    let starts = starts.map(|start| string_bytes(&start.name) + START_FRAME);
    let mut bytes: usize = status
        .nodes
        .iter()
        .map(entry_bytes)
        .chain(names)
        .chain(starts)
        .sum();
    let newest = status.finished_nodes.iter().rev().take(MAX_LISTED_NODES);
    let fits = |one: &&FinishedNode| {
        bytes += finished_bytes(one);
        bytes <= MAX_LIST_BYTES
    };
    let excess = status.finished_nodes.len() - newest.take_while(fits).count();
    status.finished_nodes.drain(..excess);
}

fn string_bytes(text: &str) -> usize {
    text.len() + r#""","#.len()
}

fn version_bytes(all: [&Option<NodeVersions>; 2]) -> usize {
    let bytes = |one: &NodeVersions| one.boot_id.len() + one.kubelet_version.len() + one.kernel_version.len();
    all.into_iter().flatten().map(bytes).sum()
}

/// An upper bound of the record's size as JSON.
fn finished_bytes(one: &FinishedNode) -> usize {
    /// The bytes of the JSON keys, the times and the fixed words.
    const FRAME: usize = 440;
    let texts = [&one.name, &one.uid, &one.reason, &one.replacement];
    FRAME + texts.map(String::len).iter().sum::<usize>() + version_bytes([&one.before, &one.after])
}

/// An upper bound of the entry's size as JSON.
fn entry_bytes(entry: &RolloutNode) -> usize {
    /// The bytes of the JSON keys, the times and the fixed words.
    const FRAME: usize = 840;
    let texts = [
        &entry.name,
        &entry.uid,
        &entry.maintenance,
        &entry.maintenance_uid,
        &entry.job,
        &entry.job_uid,
        &entry.boot_id,
        &entry.replacement,
        &entry.reason,
        &entry.message,
        &entry.gate,
    ];
    let gates = entry.false_gates.iter().map(|gate| string_bytes(gate));
    let texts: usize = texts.map(String::len).into_iter().chain(gates).sum();
    FRAME + texts + version_bytes([&entry.before, &entry.after]) + recorded_bytes(entry)
}

/// Estimates the JSON size of the workloads and pods that the entry records.
pub(super) fn recorded_bytes(entry: &RolloutNode) -> usize {
    /// The bytes of the JSON keys and punctuation around one workload.
    const FRAME: usize = 56;
    let workloads = entry.workloads.iter();
    let workloads = workloads.map(|one| one.namespace.len() + one.kind.len() + one.name.len() + FRAME);
    let before = entry.ready_at_start.iter();
    let pods = before.flat_map(|before| before.daemon_sets.iter().chain(&before.static_pods));
    workloads.chain(pods.map(|name| string_bytes(name))).sum()
}
