//! The phase Verifying of a rollout's node, which follows its drain and its *action*, such as a reboot. The node, or its
//! replacement, and the evicted workloads have to become ready.

use std::collections::{HashMap, HashSet};

use drydock_client::noderollout::{GateTime, NodeReason, Phase, Timeouts, Until, Workload};
use drydock_drain::placement::is_node_ready;
use drydock_drain::rollout::{
    RolloutNodeMetadata, entries, has_had_action, holds_slot, is_control_plane, is_deleting, node_to_verify,
    until,
};
use k8s_openapi::api::core::v1::Node;

use crate::controllers::noderollout::children::{name_of, uid_of};
use crate::controllers::noderollout::model::Explanation;
use crate::controllers::noderollout::plan::attempt::{NodeAttempt, Step};
use crate::controllers::noderollout::plan::confirm;
use crate::controllers::noderollout::plan::health::{NodePods, was_control_plane};
use crate::controllers::noderollout::plan::pass::{CheckFailure, NeedsRead};
use crate::controllers::noderollout::plan::trigger::evaluation;
use crate::controllers::noderollout::workloads::{DAEMON_SET, key_of, workload_of};
use crate::runtime::conditions::whole_seconds;

/// How long to wait for a pod to be created or reported, in seconds, when it is unknown whether that will ever happen.
const CREATION_GRACE: i32 = 30;
/// How often the replicas of a workload that lacks pods are read, in seconds.
const REPLICAS_POLL: i32 = 5;

/// Whether all is well, or what the node waits for.
type Check = Result<(), CheckFailure<NodeReason>>;

pub(crate) fn verifying(attempt: &NodeAttempt<'_>, taken: &HashSet<String>) -> Result<Step, NeedsRead> {
    let (pass, rollout, entry) = (attempt.pass, attempt.rollout, &attempt.entry);
    let is_retiring = until(rollout) == Some(Until::Drained);
    let is_settled = (is_retiring && attempt.node.is_some()) || attempt.is_released();
    let is_done = attempt
        .node
        .is_some_and(|node| RolloutNodeMetadata::is_done(node, uid_of(rollout)));
    if is_settled && is_done {
        // Releases before 0.12 annotated the replacement after any action.
        let is_lost = !entry.replacement.is_empty() && until(rollout) != Some(Until::Deleted);
        return Ok(attempt.enter(if is_lost { Phase::Gone } else { Phase::Done }));
    }
    // Even a canceled rollout waits for the replacement of a control-plane node. Until then, only this entry tells other rollouts
    // that etcd lacks a member.
    let awaits_member = was_control_plane(entry)
        && attempt.node.is_none()
        && !is_retiring
        && !attempt.is_overdue(return_seconds(attempt));
    if (is_deleting(rollout) && !awaits_member) || is_done {
        return Ok(if is_settled {
            attempt.enter(Phase::Pending)
        } else {
            attempt.stay()
        });
    }
    if attempt.node.is_some() && entry.replacement.is_empty() && !has_had_action(entry) {
        return Ok(attempt.ended_before_action());
    }
    if !is_retiring
        && attempt.node.is_none()
        && let Some(name) = replacement(attempt, taken)?
    {
        let mut step = attempt.stay();
        name.clone_into(&mut step.entry.replacement);
        return Ok(step);
    }
    // The trigger may become true only after the node has joined, when the node gets its labels.
    if let Some(node) = attempt
        .node
        .filter(|_| !entry.replacement.is_empty() && is_settled)
        && is_triggered(attempt, node)? != Ok(false)
    {
        let mut step = attempt.stay();
        step.entry.replacement.clear();
        return Ok(step);
    }
    let check = match attempt.node {
        _ if is_retiring => check_cluster(attempt),
        Some(node) => check_returned_node(attempt, node),
        None => check_without_replacement(attempt, taken),
    };
    match check {
        Ok(()) => confirm::pods(pass, node_to_verify(entry))?,
        Err(CheckFailure::NeedsRead) => return Err(NeedsRead),
        Err(CheckFailure::Because(reason, explanation)) => return not_ready(attempt, &reason, explanation),
    }
    let Some(node) = attempt.node else {
        let end = if is_retiring && has_had_action(entry) {
            Phase::Done
        } else {
            Phase::Gone
        };
        return Ok(if is_settled {
            attempt.enter(end)
        } else {
            attempt.stay()
        });
    };
    let mut step = attempt.stay();
    let seconds = rollout.spec.min_ready_seconds.unwrap_or_default();
    if seconds > 0 {
        // Count `minReadySeconds` from the last transition of the Ready condition at the earliest, because the node may have been
        // unready between two reconciles. Ignore a time in the future: the node's clock may be ahead.
        let changed = pass.details(node)?.ready_since.filter(|at| *at <= pass.now);
        let since = entry.ready_time.as_ref().map_or(pass.now, |time| time.0);
        step.entry.ready_time = Some(whole_seconds(changed.map_or(since, |at| at.max(since))));
        let message = format!("Waiting for the node to stay ready for {seconds} s.");
        step = step.because(NodeReason::MinReadySeconds.as_str(), message);
    }
    step.is_verified = pass.has_passed(step.entry.ready_time.as_ref(), seconds);
    // A replacement has not had the action, unless the action was to replace the node. A continuous rollout treats it like any
    // other new node.
    let stands_for_action = entry.replacement.is_empty() || until(rollout) == Some(Until::Deleted);
    if step.is_verified && !(stands_for_action && has_had_action(entry)) {
        return Ok(attempt.enter(Phase::Gone));
    }
    Ok(step)
}

fn return_seconds(attempt: &NodeAttempt<'_>) -> i32 {
    let seconds = attempt.rollout.spec.timeouts.return_seconds;
    seconds.unwrap_or(Timeouts::RETURN_SECONDS)
}

/// Keeps the node waiting for this reason, or fails it once `timeouts.returnSeconds` has passed.
fn not_ready(
    attempt: &NodeAttempt<'_>,
    reason: &NodeReason,
    explanation: Explanation,
) -> Result<Step, NeedsRead> {
    let seconds = return_seconds(attempt);
    if attempt.is_overdue(seconds) {
        confirm::pods(attempt.pass, node_to_verify(&attempt.entry))?;
        let message = format!(
            "The node's return to service took more than {seconds} s. {}",
            explanation.message
        );
        return Ok(attempt.fail(&NodeReason::ReturnTimeout, &message));
    }
    let mut step = attempt.wait(reason, explanation);
    step.entry.ready_time = None;
    Ok(step)
}

/// Whether the rollout's trigger is true for a new node, or why that is unknown. Such a node would be annotated as done in place of
/// the deleted one, and so never get the action. With any other action than a deletion, a replacement is not annotated.
fn is_triggered<'a>(attempt: &NodeAttempt<'a>, node: &Node) -> Result<Result<bool, &'a String>, NeedsRead> {
    let rollout = attempt.rollout;
    if rollout.spec.trigger.is_none() || until(rollout) != Some(Until::Deleted) {
        return Ok(Ok(false));
    }
    Ok(evaluation(attempt.pass, rollout, node)?.result.as_ref().copied())
}

/// The name of the node that replaces a deleted node. A node that is triggered, or that this rollout has annotated as done, never
/// qualifies.
pub(crate) fn replacement<'a>(
    attempt: &NodeAttempt<'a>,
    taken: &HashSet<String>,
) -> Result<Option<&'a str>, NeedsRead> {
    for node in new_nodes(attempt, taken, false) {
        if is_triggered(attempt, node)? == Ok(false) {
            return Ok(Some(name_of(node)));
        }
    }
    Ok(None)
}

/// Like [`replacement`], among the nodes that this rollout has annotated as done.
pub(crate) fn done_replacement<'a>(attempt: &NodeAttempt<'a>, taken: &HashSet<String>) -> Option<&'a str> {
    new_nodes(attempt, taken, true).first().map(|node| name_of(*node))
}

/// The candidates for a replacement. A new node of the same name comes first. Then come, from the oldest, the nodes that the
/// rollout selects, and that were created since it last started work on the deleted node. These must be in the control plane if the
/// deleted node was. They must not be in `taken`, which names the nodes that `status.nodes` already refers to, nor have replaced a
/// finished node.
fn new_nodes<'a>(attempt: &NodeAttempt<'a>, taken: &HashSet<String>, is_done: bool) -> Vec<&'a Node> {
    let entry = &attempt.entry;
    let finished = attempt
        .rollout
        .status
        .iter()
        .flat_map(|status| &status.finished_nodes);
    let accepted: HashMap<_, _> = finished
        .map(|one| (one.replacement.as_str(), &one.end_time))
        .collect();
    let is_new = |node: &&Node| {
        uid_of(*node) != entry.uid && RolloutNodeMetadata::is_done(node, uid_of(attempt.rollout)) == is_done
    };
    let namesake = attempt.pass.index.node(&entry.name).filter(is_new);
    let others = attempt.pool.selected.iter().copied();
    let others = others
        .filter(|node| node.metadata.creation_timestamp >= entry.start_time)
        // Times have whole seconds, and a node as old as the rollout is one of its first members.
        .filter(|node| node.metadata.creation_timestamp > attempt.rollout.metadata.creation_timestamp)
        .filter(|node| !was_control_plane(entry) || is_control_plane(node))
        .filter(|node| {
            accepted
                .get(name_of(*node))
                .is_none_or(|at| **at < node.metadata.creation_timestamp)
        })
        .filter(|node| is_new(node) && !taken.contains(name_of(*node)));
    let mut others: Vec<_> = others.collect();
    others.sort_unstable_by_key(|node| (&node.metadata.creation_timestamp, name_of(*node)));
    namesake.into_iter().chain(others).collect()
}

/// The checks for a deleted Node that has no replacement.
///
/// They wait for one only if one is expected. An autoscaler does not replace a node that it found unneeded, but a control-plane
/// node must be replaced in any case.
fn check_without_replacement(attempt: &NodeAttempt<'_>, taken: &HashSet<String>) -> Check {
    let entry = &attempt.entry;
    let waits = |message: String| Err(CheckFailure::because(NodeReason::NoReplacement, message));
    let triggered = new_nodes(attempt, taken, false);
    for node in &triggered {
        if let Err(cause) = is_triggered(attempt, node)? {
            return waits(format!(
                "On the new node {}, the trigger cannot be evaluated: {cause}.",
                name_of(*node)
            ));
        }
    }
    // A worker that is back under its name gets no other replacement, and cannot start until this entry is gone.
    if !was_control_plane(entry)
        && triggered
            .iter()
            .any(|node| name_of(*node) == entry.name && is_node_ready(node))
    {
        return check_cluster(attempt);
    }
    let was_autoscaled = entry.ready_at_start.iter().any(|before| before.autoscaled);
    if !was_control_plane(entry) && (was_autoscaled || until(attempt.rollout) != Some(Until::Deleted)) {
        return check_deleted_node(attempt);
    }
    waits(match triggered.first() {
        Some(node) => format!(
            "The Node is deleted, and the new node {} is triggered itself.",
            name_of(*node)
        ),
        None => "The Node is deleted, and no new node matches the selector.".to_owned(),
    })
}

fn check_returned_node(attempt: &NodeAttempt<'_>, node: &Node) -> Check {
    let (pass, name) = (attempt.pass, name_of(node));
    if !attempt.is_released() {
        let message = "Waiting for the maintenance to return the node to service.";
        return Err(CheckFailure::because(NodeReason::Returning, message));
    }
    if !is_node_ready(node) {
        return Err(CheckFailure::because(
            NodeReason::NodeNotReady,
            format!("Node {name} is not ready."),
        ));
    }
    let on_node = NodePods::of(&attempt.entry, pass.index.pods_on(name));
    // Shortly after a reboot, accept only pods that became ready since this attempt started. The kubelet may report the node as
    // ready before it reports that the pods have restarted.
    let is_fresh_boot = !on_node.pods.is_empty()
        && pass.boot_id(attempt.rollout, node)? != attempt.entry.boot_id
        && !attempt.is_overdue(CREATION_GRACE);
    let earliest = attempt
        .entry
        .start_time
        .as_ref()
        .filter(|_| is_fresh_boot)
        .map(|time| time.0);
    on_node.check_ready(earliest, pass.now)?;
    if let Some(message) = on_node.missing_static_pod(node) {
        return Err(CheckFailure::because(NodeReason::StaticPodNotReady, message));
    }
    // Wait only briefly, because the DaemonSet may have been deleted, or may no longer select the node.
    if let Some(message) = on_node.missing_daemon_set()
        && !attempt.is_overdue(CREATION_GRACE)
    {
        return Err(CheckFailure::because(NodeReason::DaemonSetNotReady, message));
    }
    if let Some(closed) = pass.closed_gate(attempt.rollout, node, GateTime::After)? {
        return Err(CheckFailure::because(NodeReason::Gate, closed));
    }
    check_cluster(attempt)
}

/// The checks for a deleted Node. Its pods may look ready until Kubernetes' pod garbage collector removes them, so wait for that
/// first.
/// <https://github.com/kubernetes/kubernetes/blob/v1.34.3/pkg/controller/podgc/gc_controller.go#L224>
fn check_deleted_node(attempt: &NodeAttempt<'_>) -> Check {
    let pods = attempt.pass.index.pods_on(node_to_verify(&attempt.entry));
    let counted = pods
        .iter()
        .filter(|pod| pod.is_ready())
        .filter_map(|pod| workload_of(pod));
    if let Some((namespace, kind, name)) = counted.filter(|(_, kind, _)| *kind != DAEMON_SET).min() {
        attempt.pass.poll(REPLICAS_POLL);
        let message = format!("{kind} {namespace}/{name} still has a pod on the deleted node.");
        return Err(CheckFailure::because(NodeReason::WorkloadNotReady, message));
    }
    check_cluster(attempt)
}

/// The checks that do not need the node itself.
fn check_cluster(attempt: &NodeAttempt<'_>) -> Check {
    check_workloads(attempt)?;
    match attempt
        .pass
        .closed_cluster_gate(attempt.rollout, &GateTime::After)?
    {
        Some(closed) => Err(CheckFailure::because(NodeReason::Gate, closed)),
        None => Ok(()),
    }
}

fn parts(workload: &Workload) -> (&str, &str, &str) {
    (&workload.namespace, &workload.kind, &workload.name)
}

/// How many of the pods that `workload.ready` counts may be missing because of the drains of other nodes.
///
/// Such a pod may have nowhere else to run, which must not fail this node. One pod is assumed for each other node that recorded
/// the workload, and is draining, acting, or kept cordoned after a failure. A node that recorded more ready pods than this one is
/// left out, because its pod was probably gone already when this node started.
fn displaced(attempt: &NodeAttempt<'_>, workload: &Workload) -> i32 {
    let all = attempt
        .pass
        .index
        .pools
        .iter()
        .flat_map(|pool| entries(pool.rollout));
    let others = all.filter(|other| {
        other.uid != attempt.entry.uid && other.phase != Phase::Verifying && holds_slot(other)
    });
    let theirs = others.flat_map(|other| &other.workloads);
    let included = theirs.filter(|one| parts(one) == parts(workload) && one.ready <= workload.ready);
    i32::try_from(included.count()).unwrap_or_default()
}

/// Checks that each evicted workload, except DaemonSets, has as many ready pods as before the drain. Unscheduled pods that the
/// drains of other nodes may have displaced count as ready.
///
/// A workload with fewer pods also passes if all of them are ready, and it wants no more replicas. If its desired replicas are
/// unknown, the check assumes after `CREATION_GRACE` that it wants no more.
fn check_workloads(attempt: &NodeAttempt<'_>) -> Check {
    let pass = attempt.pass;
    for workload in attempt
        .entry
        .workloads
        .iter()
        .filter(|one| one.kind != DAEMON_SET)
    {
        let count = pass.index.cluster.workloads.count(parts(workload));
        if count.ready >= workload.ready {
            continue;
        }
        let mut displaced = displaced(attempt, workload);
        // Another node may have had several of the pods. Assume that only once the scheduler has had time for this node's own.
        if displaced > 0 && count.unready == count.unscheduled && attempt.is_overdue(CREATION_GRACE) {
            displaced = count.unscheduled;
        }
        if count.ready + count.unscheduled.min(displaced) >= workload.ready {
            continue;
        }
        if count.unready == 0 {
            // Compare with the desired replicas: the workload may have been scaled down or deleted, or its new pod may not have
            // been created yet.
            pass.poll(REPLICAS_POLL);
            let has_all = match pass.replicas(&key_of(workload))? {
                Some(replicas) => count.ready >= replicas,
                None => attempt.is_overdue(CREATION_GRACE),
            };
            if has_all {
                continue;
            }
        }
        let (namespace, kind, name) = parts(workload);
        let message = format!(
            "{kind} {namespace}/{name} has fewer ready pods than the {} that it had before the drain.",
            workload.ready
        );
        return Err(CheckFailure::because(NodeReason::WorkloadNotReady, message));
    }
    Ok(())
}
