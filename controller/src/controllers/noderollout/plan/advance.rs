//! Moves a node that a rollout has started through its phases: Draining, Acting and Verifying, or Failed.
//!
//! The *action* is what happens to the drained node: a Job, a reboot by the node agent, or an *external* action by another
//! program. The rollout's field `until` says when an external action is over. The node's *entry* is its item in `status.nodes`,
//! and its *child* is the maintenance that the rollout has created for it. A node's *slot* is its share of `maxUnavailable`. The
//! *quorum check* tests whether the control plane and Drydock's own etcd can do without the node.

use std::collections::HashSet;

use drydock_client::nodemaintenance::OWN_POD;
use drydock_client::noderollout::{
    Cause, FAILED_ANNOTATION, NodeReason, Phase, RolloutNode, Timeouts, Until,
};
use drydock_client::reason::Reason;
use drydock_drain::agent::Agent;
use drydock_drain::reboots;
use drydock_drain::rollout::{
    RolloutNodeMetadata, RolloutPool, holds_slot, is_deleting, is_restored, is_retried, until,
};
use drydock_machinery::placement::is_node_ready;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt;

use super::attempt::{NodeAttempt, SHUTDOWN_GRACE, Step};
use super::job;
use super::pass::{CheckFailure, NeedsRead, PlannerPass};
use super::quorum::QuorumChecks;
use super::trigger::has_recovered;
use super::verify::{replacement, verifying};
use crate::controllers::noderollout::children::{
    drained_since, ended_since, is_released, name_of, rollout_of, uid_of,
};
use crate::controllers::noderollout::model::{Explanation, PodScope};
use crate::runtime::conditions::whole_seconds;

/// How long after the end of a reboot request the node agent's report of a blocked reboot is trusted, in seconds. An agent that has just begun
/// the reboot withdraws that report within this time.
const BLOCKER_GRACE: i32 = 5;
/// The entry's reason while the drain waits for a *busy* pod: one with a do-not-evict annotation or the like.
const BUSY: &str = Reason::BusyPod.as_str();

/// The next step of a started node. `taken` names the nodes that the status already refers to, so that one new node does not
/// count as the replacement of two deleted nodes.
///
/// The step is computed from the caches. If it cannot be undone, live reads have to confirm it.
pub(super) fn advance(
    pass: &PlannerPass<'_>,
    pool: &RolloutPool<'_>,
    entry: &RolloutNode,
    taken: &HashSet<String>,
) -> Step {
    let confirmed = || {
        let proposed = step(&NodeAttempt::cached(pass, pool, entry), taken)?;
        if !is_irreversible(entry, &proposed) {
            return Ok(proposed);
        }
        let live = step(&NodeAttempt::live(pass, pool, entry)?, taken)?;
        if live.entry.phase == proposed.entry.phase {
            Ok(live)
        } else {
            Err(NeedsRead)
        }
    };
    confirmed().unwrap_or_else(|NeedsRead| {
        pass.poll(1);
        Step::of(entry.clone())
    })
}

/// Whether the step changes something that cannot be undone, such as the node's phase, so that live reads must confirm it.
fn is_irreversible(old: &RolloutNode, step: &Step) -> bool {
    let new = &step.entry;
    step.is_verified
        || (&old.phase, &old.maintenance, &old.replacement, &old.boot_id)
            != (&new.phase, &new.maintenance, &new.replacement, &new.boot_id)
        || (old.reason != new.reason && new.reason == NodeReason::Canceled.as_str())
}

fn step(attempt: &NodeAttempt<'_>, taken: &HashSet<String>) -> Result<Step, NeedsRead> {
    let rollout = attempt.rollout;
    if is_restored(rollout) && !is_deleting(rollout) {
        return Ok(attempt.stay());
    }
    // Move a Node that is already annotated as done straight to Verifying. The entry can lag behind the annotation like this
    // after the rollout was restored from a backup.
    let is_done = attempt
        .node
        .is_some_and(|node| RolloutNodeMetadata::is_done(node, uid_of(rollout)));
    match (&attempt.entry.phase, attempt.node) {
        (Phase::Verifying, _) => verifying(attempt, taken),
        _ if is_done => Ok(attempt.enter(Phase::Verifying)),
        (Phase::Failed, _) => Ok(failed(attempt, taken)),
        (Phase::Draining, Some(node)) => draining(attempt, node),
        // The rollout was restored from a backup, and is being deleted. Drop the entry instead of waiting for the action: the
        // restored status may describe an action that ended long ago.
        (Phase::Acting, Some(_)) if is_restored(rollout) => Ok(attempt.enter(Phase::Pending)),
        (Phase::Acting, Some(node)) => acting(attempt, node),
        (Phase::Draining | Phase::Acting, None) => deleted(attempt),
        _ => Ok(attempt.stay()),
    }
}

/// The step for a Node that was deleted during its drain or its action.
///
/// Also records whether a continuous rollout has to process the node's replacement. A replacement that a Job or an external
/// action may itself have made is not processed, or the rollout would replace nodes for ever.
fn deleted(attempt: &NodeAttempt<'_>) -> Result<Step, NeedsRead> {
    let (rollout, entry) = (attempt.rollout, &attempt.entry);
    let is_acting = entry.phase == Phase::Acting;
    let mut step = attempt.enter(Phase::Verifying);
    step.entry.replacement_needs_action = rollout.spec.continuous == Some(true)
        && match until(rollout) {
            Some(Until::Deleted) => false,
            // The deletion counts as the external action once the node is drained, because that action may begin right then.
            Some(_) => !is_acting && attempt.child.and_then(drained_since).is_none(),
            None if is_acting && rollout.spec.action.job.is_some() => {
                let jobs = attempt.pass.jobs(rollout)?;
                entry.job_uid.is_empty() && jobs.iter().flatten().all(|job| name_of(job) != entry.job)
            }
            None => true,
        };
    Ok(step)
}

fn draining(attempt: &NodeAttempt<'_>, node: &Node) -> Result<Step, NeedsRead> {
    let rollout = attempt.rollout;
    let is_drained = attempt.child.and_then(drained_since).is_some();
    // Once the node is drained, assume that an external action may have begun, even though the phase is still Draining.
    let may_be_acting = is_drained && until(rollout).is_some();
    let is_canceled = attempt.entry.reason == NodeReason::Canceled.as_str();
    if is_deleting(rollout) && (is_canceled || !may_be_acting) {
        return Ok(
            if attempt.earlier_child().is_some() && attempt.child.is_none_or(is_released) {
                attempt.abort(&NodeReason::Canceled, "The rollout is deleted.")
            } else if attempt.is_released() {
                attempt.enter(Phase::Pending)
            } else {
                attempt.wait(&NodeReason::Canceled, "The node returns to service.")
            },
        );
    }
    if is_deleting(rollout) && until(rollout) != Some(Until::Drained) {
        return canceled_after_drain(attempt, node);
    }
    if attempt.is_child_ended() && (!may_be_acting || until(rollout) == Some(Until::Drained)) {
        return Ok(attempt.ended_before_action());
    }
    if !is_drained && let Some(message) = endangered_quorum(attempt, node)? {
        return Ok(attempt.abort(&NodeReason::MaintenanceEnded, &message));
    }
    let mut step = if is_drained {
        begin_action(attempt, node)?
    } else {
        blocker(attempt)
    };
    if !is_drained && until(rollout) == Some(Until::Rebooted) {
        // Keep the boot ID current, because a reboot before the end of the drain does not count as the action.
        attempt
            .pass
            .boot_id(rollout, node)?
            .clone_into(&mut step.entry.boot_id);
    }
    // Do not apply the drain's timeout during the wait for busy pods, because that wait has its own timeout. Restart the drain's
    // timeout when the wait ends.
    if step.entry.reason == BUSY {
        return Ok(step);
    }
    if attempt.entry.reason == BUSY && step.entry.phase == Phase::Draining {
        step.entry.phase_time = Some(whole_seconds(attempt.pass.now));
        attempt.pass.poll(1);
        return Ok(step);
    }
    let seconds = rollout
        .spec
        .timeouts
        .drain_seconds
        .unwrap_or(Timeouts::DRAIN_SECONDS);
    if step.entry.phase == Phase::Draining && attempt.is_overdue(seconds) {
        let message = format!("The drain took more than {seconds} s. {}", step.entry.message);
        if may_be_acting && until(rollout) != Some(Until::Drained) {
            // The node is drained, and only a check, such as the quorum check, keeps it in this phase. The external program need
            // not wait for that check, and may be acting already. So fail the node, but keep it cordoned.
            return Ok(attempt.fail(&NodeReason::ActionTimeout, message.trim_end()));
        }
        return Ok(attempt.abort(&NodeReason::DrainTimeout, message.trim_end()));
    }
    Ok(step)
}

/// The step of a drained node whose rollout was canceled before the phase Acting. An external program that waits only for the
/// drain may be at work, so the rollout waits as in that phase. But the node stays in Draining, because the phase Acting would
/// tell any other program to begin.
fn canceled_after_drain(attempt: &NodeAttempt<'_>, node: &Node) -> Result<Step, NeedsRead> {
    let mut entry = attempt.stay().because("", attempt.action_wait_message()).entry;
    let since = attempt.child.and_then(drained_since);
    entry.phase_time = since.map(|since| whole_seconds(since.min(attempt.pass.now)));
    acting(&NodeAttempt { entry, ..*attempt }, node)
}

/// Why the drain must be aborted, if it would stop the node's static etcd pod while a quorum check fails. Without this check, a
/// lost quorum would be noticed only after the drain, which is too late.
fn endangered_quorum(attempt: &NodeAttempt<'_>, node: &Node) -> Result<Option<String>, NeedsRead> {
    let etcd = format!("etcd-{}", name_of(node));
    if !Agent::of(node, |_, _| true).is_some_and(|agent| agent.stops("kube-system", &etcd)) {
        return Ok(None);
    }
    let (pass, pool) = (attempt.pass, attempt.pool);
    pass.poll(1);
    let activity = &pass.index.activity;
    match (QuorumChecks { pass, pool, activity }).check(node) {
        Ok(()) => Ok(None),
        Err(CheckFailure::Because(_, Explanation { message, .. })) => {
            Ok(Some(format!("The drain would stop this node's etcd. {message}")))
        }
        Err(_) => Err(NeedsRead),
    }
}

/// The step of a node that is still draining. The step's reason says what the drain waits for.
fn blocker(attempt: &NodeAttempt<'_>) -> Step {
    let rejection = attempt.pass.live.rejections.get(&attempt.entry.maintenance);
    if let (None, Some(cause)) = (attempt.child, rejection) {
        let message = format!("The maintenance cannot be created: {cause}");
        return attempt.wait(&NodeReason::MaintenanceRejected, message);
    }
    let status = attempt.child.and_then(|child| child.status.as_ref());
    let mut blockers = status.iter().flat_map(|status| &status.blockers);
    let busy = blockers.clone().find(|blocker| blocker.reason == BUSY);
    match busy.or_else(|| blockers.find(|blocker| blocker.reason != OWN_POD)) {
        Some(blocker) if blocker.pod.is_empty() => attempt.stay().because(&blocker.reason, &blocker.message),
        Some(blocker) => {
            let message = format!("Pod {}/{}: {}", blocker.namespace, blocker.pod, blocker.message);
            attempt.stay().because(&blocker.reason, message)
        }
        None => attempt.stay().because("", ""),
    }
}

fn begin_action(attempt: &NodeAttempt<'_>, node: &Node) -> Result<Step, NeedsRead> {
    let (pass, rollout) = (attempt.pass, attempt.rollout);
    let until = until(rollout);
    if matches!(until, Some(Until::Deleted | Until::Drained))
        && let Some(cause) = pass.index.pinned(name_of(node))
    {
        let explanation = Explanation::of_cause(Cause::OnlyStoreCopy, format!("{cause}."));
        return Ok(attempt.wait(&NodeReason::OwnStore, explanation));
    }
    // Skip the checks if the maintenance has ended: the external program may have acted already.
    if !attempt.is_child_ended()
        && let Some(blocked) = attempt.step_if_action_blocked()?
    {
        return Ok(blocked);
    }
    if rollout.spec.action.job.is_some() {
        if let Err(explanation) = pass.template(rollout)? {
            return Ok(attempt.wait(&NodeReason::JobTemplate, explanation));
        }
        let pods = pass.pods(&PodScope::OnNode(name_of(node).to_owned()))?;
        let mut earlier = pods
            .iter()
            .filter(|pod| rollout_of(*pod) == Some(uid_of(rollout)));
        if earlier.any(|pod| !pod.is_terminal()) {
            return Ok(attempt
                .stay()
                .because("", "A pod of the last attempt's Job still runs."));
        }
    }
    if until == Some(Until::Drained) {
        return Ok(attempt.enter(Phase::Verifying));
    }
    let mut step = attempt.enter(Phase::Acting);
    if until.is_some() {
        // The external program may have begun before this status write. So keep the boot ID that was recorded during the drain,
        // and start the action's timeout at the drain's end.
        let since = attempt.child.and_then(drained_since);
        // If the node had to wait for the control plane or for Drydock's store, start the timeout now instead, so that the wait
        // does not count against it.
        let was_blocked = [NodeReason::ControlPlane, NodeReason::OwnStore]
            .iter()
            .any(|one| attempt.entry.reason == one.as_str());
        if !was_blocked {
            step.entry.phase_time = since.map(|since| whole_seconds(since.min(pass.now)));
        }
    } else {
        pass.boot_id(attempt.rollout, node)?
            .clone_into(&mut step.entry.boot_id);
    }
    Ok(step.because(NodeReason::Action.as_str(), attempt.action_wait_message()))
}

fn acting(attempt: &NodeAttempt<'_>, node: &Node) -> Result<Step, NeedsRead> {
    let rollout = attempt.rollout;
    if let Some(message) = attempt
        .child
        .and_then(|child| child.annotations().get(FAILED_ANNOTATION))
    {
        let message = format!("The action failed: {message}");
        return Ok(attempt.fail(&NodeReason::ActionFailed, &message));
    }
    let step = match (until(rollout), &rollout.spec.action.job) {
        (None, Some(action)) => job::run(attempt, node, action)?,
        (Some(Until::Completed), _) if attempt.is_child_ended() => attempt.enter(Phase::Verifying),
        (Some(Until::Rebooted) | None, _) if attempt.has_rebooted(node)? => attempt.enter(Phase::Verifying),
        (Some(Until::Recovered), _) if has_recovered(attempt.pass, rollout, node)? => {
            attempt.enter(Phase::Verifying)
        }
        _ if attempt.is_child_ended() => ended_during_action(attempt, node),
        (None, None) if is_deleting(rollout) => canceled_reboot(attempt, node)?,
        (None, None) => await_reboot(attempt, node)?,
        _ => attempt.stay(),
    };
    let seconds = action_seconds(attempt);
    if step.entry.phase == attempt.entry.phase && attempt.is_overdue(seconds) {
        let state = if is_node_ready(node) {
            ""
        } else {
            " The node is not ready."
        };
        let message = format!(
            "The action took more than {seconds} s.{state} {}",
            step.entry.message
        );
        return Ok(attempt.fail(&NodeReason::ActionTimeout, &message));
    }
    Ok(step)
}

/// The step of a node that waits for the node agent to reboot it.
fn await_reboot(attempt: &NodeAttempt<'_>, node: &Node) -> Result<Step, NeedsRead> {
    let is_same_boot = attempt.pass.boot_id(attempt.rollout, node)? == attempt.entry.boot_id;
    if is_same_boot
        && !attempt.is_reboot_requested()
        && let Some(blocked) = attempt.step_if_action_blocked()?
    {
        return Ok(blocked);
    }
    Ok(match reboots::blocker(node).filter(|_| is_same_boot) {
        Some(cause) => attempt.wait(
            &NodeReason::RebootBlocked,
            format!("The reboot is blocked: {cause}."),
        ),
        None => attempt.await_action(),
    })
}

/// The step of a node that waits for its reboot while the rollout is canceled. The request is withdrawn, but the node agent may
/// have read it at the last moment. So the node returns to service only once it has shown that it is not shutting down.
fn canceled_reboot(attempt: &NodeAttempt<'_>, node: &Node) -> Result<Step, NeedsRead> {
    let (pass, rollout) = (attempt.pass, attempt.rollout);
    let is_untouched = !attempt.is_reboot_requested()
        && is_node_ready(node)
        && pass.boot_id(rollout, node)? == attempt.entry.boot_id
        && pass.has_passed(rollout.metadata.deletion_timestamp.as_ref(), shutdown_doubt(node));
    if is_untouched {
        return Ok(attempt.canceled_before_action());
    }
    let message = "The reboot is canceled. Waiting to see whether the node was already shutting down.";
    Ok(attempt.wait(&NodeReason::Action, message))
}

/// For how many seconds after the end of its reboot request a ready node may still turn out to be shutting down.
fn shutdown_doubt(node: &Node) -> i32 {
    reboots::blocker(node).map_or(SHUTDOWN_GRACE, |_| BLOCKER_GRACE)
}

fn action_seconds(attempt: &NodeAttempt<'_>) -> i32 {
    let seconds = attempt.rollout.spec.timeouts.action_seconds;
    seconds.unwrap_or(Timeouts::ACTION_SECONDS)
}

/// The step for a node whose maintenance has ended while the node still waits for its action, such as a reboot or a deletion.
///
/// If the action may have begun, the node may be shutting down, so it keeps its slot for a while. If the node stays up, it counts
/// as failed and is left in service. A rollout that is being deleted does not wait for an external action.
fn ended_during_action(attempt: &NodeAttempt<'_>, node: &Node) -> Step {
    let is_external = until(attempt.rollout).is_some();
    if is_external && is_deleting(attempt.rollout) {
        return attempt.enter(Phase::Verifying);
    }
    // The absence of the reboot request says nothing, since the rollout may have withdrawn it too late.
    let seconds = if is_external {
        SHUTDOWN_GRACE
    } else {
        shutdown_doubt(node)
    };
    let since = attempt.child.and_then(ended_since);
    let since = since.or(attempt.rollout.metadata.deletion_timestamp.as_ref());
    let is_late = attempt.is_overdue(action_seconds(attempt))
        || since.is_some_and(|since| attempt.pass.has_passed(Some(since), seconds));
    if is_late && is_node_ready(node) {
        attempt.ended_before_action()
    } else {
        attempt.wait(
            &NodeReason::Action,
            format!("The maintenance has ended. {}", attempt.action_wait_message()),
        )
    }
}

fn failed(attempt: &NodeAttempt<'_>, taken: &HashSet<String>) -> Step {
    let (pass, rollout, entry) = (attempt.pass, attempt.rollout, &attempt.entry);
    let is_kept = holds_slot(entry) && attempt.node.is_some() && !entry.maintenance.is_empty();
    let is_settled = if is_kept {
        !entry.maintenance_uid.is_empty() || pass.live.rejections.contains_key(&entry.maintenance)
    } else {
        attempt.is_released()
    };
    if is_settled && rollout.spec.skipped_nodes.contains(&entry.name) {
        return attempt.enter(Phase::Skipped);
    }
    if is_settled && is_deleting(rollout) {
        return attempt.enter(Phase::Pending);
    }
    // A deleted node that failed before its action began needs no verification, since the action cannot have harmed it, and it has
    // no slot for one. A retry forgets such a node. A continuous rollout does so unasked, or these failures would add up over
    // months until `maxFailed` stops the rollout.
    let is_forgotten = rollout.spec.continuous == Some(true) || is_retried(rollout, entry);
    if is_settled && is_forgotten && attempt.node.is_none() && !holds_slot(entry) {
        return attempt.enter(Phase::Gone);
    }
    let mut step = attempt.stay();
    if is_retried(rollout, entry)
        && holds_slot(entry)
        && (attempt.node.is_none() || !entry.replacement.is_empty())
    {
        // The original node is gone, so the retry skips the drain and the action.
        step = attempt.enter(Phase::Verifying);
        if attempt.node.is_none() {
            let name = replacement(attempt, taken).unwrap_or_default();
            name.clone_into(&mut step.entry.replacement);
        }
        step.entry.start_time.clone_from(&step.entry.phase_time);
    } else if attempt.node.is_none() {
        // Remove the maintenance from the entry, so that the maintenance is deleted. If it was created for a replacement node, it
        // is not bound to a UID, and could cordon the next node that gets this name.
        step.entry.maintenance.clear();
        step.entry.maintenance_uid.clear();
    }
    step
}
