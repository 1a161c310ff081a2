//! Moves a node that a rollout has started through its phases: Draining, Acting and Verifying, or Failed.
//!
//! The *action* is what happens to the drained node: a Job, a reboot by the node agent, or an *external* action by another
//! program. The rollout's field `until` says when an external action is over. The node's *entry* is its item in `status.nodes`,
//! and its *child* is the maintenance that the rollout has created for it. A node's *slot* is its share of `maxUnavailable`. The
//! *quorum check* tests whether the control plane and Drydock's own etcd can do without the node.

use std::collections::HashSet;

use drydock_client::nodemaintenance::OWN_POD;
use drydock_client::noderollout::{ActionResult, Cause, NodeReason, Phase, RolloutNode, Timeouts, Until};
use drydock_client::reason::Reason;
use drydock_drain::maintenance::agent::Agent;
use drydock_drain::rollout::{
    ExecState, RolloutNodeMetadata, RolloutPool, holds_slot, is_deleting, is_restored, is_retried, until,
};
use k8s_openapi::api::core::v1::Node;

use super::action::{acting, await_command_of_deleted_node};
use super::verify::{done_replacement, replacement, verifying};
use super::{begin, job, job_run, reinstall};
use crate::controllers::noderollout::children::{drained_since, is_released, name_of, uid_of};
use crate::controllers::noderollout::model::{Explanation, PodScope};
use crate::controllers::noderollout::plan::attempt::{NodeAttempt, Step};
use crate::controllers::noderollout::plan::pass::{CheckFailure, NeedsRead, PlannerPass};
use crate::controllers::noderollout::plan::quorum::QuorumChecks;
use crate::controllers::noderollout::plan::record;
use crate::runtime::conditions::whole_seconds;

/// The entry's reason while the drain waits for a *busy* pod: one with a do-not-evict annotation or the like.
const BUSY: &str = Reason::BusyPod.as_str();

/// The next step of a started node. `taken` names the nodes that the status already refers to, so that one new node does not
/// count as the replacement of two deleted nodes.
///
/// The step is computed from the caches. If it cannot be undone, live reads have to confirm it.
pub(crate) fn advance(
    pass: &PlannerPass<'_>,
    pool: &RolloutPool<'_>,
    entry: &RolloutNode,
    taken: &HashSet<String>,
) -> Step {
    let confirmed = || {
        let step = |attempt: &NodeAttempt<'_>| job::hold(attempt, step(attempt, taken)?);
        let proposed = step(&NodeAttempt::cached(pass, pool, entry))?;
        if !is_irreversible(entry, &proposed) {
            return Ok(proposed);
        }
        let attempt = NodeAttempt::live(pass, pool, entry)?;
        let mut live = step(&attempt)?;
        if live.entry.phase == proposed.entry.phase {
            record::complete_entry(&attempt, &mut live.entry);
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
        || (&old.action_start_time, &old.action_result) != (&new.action_start_time, &new.action_result)
        || (&old.before, &old.job_result, &old.false_gates)
            != (&new.before, &new.job_result, &new.false_gates)
        || (new.job_uid.is_empty() && !old.job_uid.is_empty())
        || (old.reason != new.reason && new.reason == NodeReason::Canceled.as_str())
}

fn step(attempt: &NodeAttempt<'_>, taken: &HashSet<String>) -> Result<Step, NeedsRead> {
    let rollout = attempt.rollout;
    if is_restored(rollout) && !is_deleting(rollout) {
        return Ok(restored(attempt, taken));
    }
    let mut attempt = begin::observe(attempt)?;
    if let Some(node) = attempt.node.filter(|_| attempt.entry.replacement.is_empty()) {
        attempt.entry.is_replacement |= record::may_be_replacement(&attempt, node);
    }
    let attempt = &attempt;
    if let Some(failed) = replaced_again(attempt) {
        return Ok(reinstall::keep_cordoned(attempt, failed));
    }
    // Move a Node that is already annotated as done straight to Verifying. The entry can lag behind the annotation like this
    // after the rollout was restored from a backup.
    let is_done = attempt
        .node
        .is_some_and(|node| RolloutNodeMetadata::is_done(node, uid_of(rollout)));
    match (&attempt.entry.phase, attempt.node) {
        (Phase::Verifying, _) => {
            reinstall::confirm_cordon_is_cached(attempt)?;
            verifying(attempt, taken)
        }
        _ if is_done => Ok(attempt.enter(Phase::Verifying)),
        (Phase::Failed, _) => Ok(reinstall::keep_cordoned(attempt, failed(attempt, taken)?)),
        (Phase::Draining, Some(node)) => draining(attempt, node),
        // The rollout was restored from a backup, and is being deleted. Drop the entry instead of waiting for the action: the
        // restored status may describe an action that ended long ago.
        (Phase::Acting, Some(_)) if is_restored(rollout) => Ok(attempt.enter(Phase::Pending)),
        (Phase::Acting, Some(node)) => acting(attempt, node),
        (Phase::Draining | Phase::Acting, None) => {
            let step = await_command_of_deleted_node(attempt)?.unwrap_or_else(|| deleted(attempt));
            Ok(reinstall::keep_cordoned(attempt, step))
        }
        _ => Ok(attempt.stay()),
    }
}

/// The step of a node whose rollout waits for confirmation after a restore. It only finds the replacement that the rollout has
/// verified since the backup, for which the node would otherwise wait in vain.
fn restored(attempt: &NodeAttempt<'_>, taken: &HashSet<String>) -> Step {
    let mut step = attempt.stay();
    if attempt.node.is_none()
        && until(attempt.rollout) == Some(Until::Deleted)
        && let Some(name) = done_replacement(attempt, taken)
    {
        name.clone_into(&mut step.entry.replacement);
    }
    step
}

/// Whether the action may have deleted the Node. A Job can do that before the kubelet reports its start, and an external program
/// before the phase Acting.
fn may_have_deleted_node(attempt: &NodeAttempt<'_>) -> bool {
    let is_drained = attempt.child.and_then(drained_since).is_some();
    let entry = &attempt.entry;
    attempt.has_begun()
        || entry.phase == Phase::Acting
        || (entry.phase == Phase::Draining && is_drained && attempt.is_unobserved())
}

/// The step for a Node that was deleted during its drain or its action. That is a success only if it is what the rollout waits
/// for.
fn deleted(attempt: &NodeAttempt<'_>) -> Step {
    let is_awaited = until(attempt.rollout) == Some(Until::Deleted)
        && attempt.exec().is_none_or(|state| state == ExecState::Succeeded);
    if is_awaited {
        let mut entry = attempt.entry.clone();
        entry
            .action_start_time
            .get_or_insert(whole_seconds(attempt.pass.now));
        entry
            .action_result
            .take_if(|result| *result != ActionResult::Succeeded);
        attempt.with(entry).succeed()
    } else if may_have_deleted_node(attempt) {
        attempt
            .with_result(ActionResult::NodeDeleted)
            .enter(Phase::Verifying)
    } else {
        attempt.enter(Phase::Verifying)
    }
}

/// Fails a replacement that is itself deleted during or after its action. If the action replaces nodes, a continuous rollout
/// would otherwise go on for ever.
fn replaced_again(attempt: &NodeAttempt<'_>) -> Option<Step> {
    let entry = &attempt.entry;
    let is_deleted = attempt.node.is_none() && entry.replacement.is_empty() && entry.phase != Phase::Failed;
    let message = "The node replaced one that was deleted during its action, and was deleted during its own. If the action \
                   replaces nodes, the rollout needs a trigger or a selector that the replacements do not match, or \
                   until: Deleted.";
    (entry.is_replacement && is_deleted && may_have_deleted_node(attempt) && !is_deleting(attempt.rollout))
        .then(|| {
            attempt
                .with_result(ActionResult::NodeDeleted)
                .fail(&NodeReason::ReplacementDeleted, message)
        })
}

/// The step of a node in the phase Draining whose maintenance has ended, or whose rollout is canceled.
fn interrupted(attempt: &NodeAttempt<'_>, node: &Node) -> Result<Step, NeedsRead> {
    let is_returning = attempt.entry.reason == NodeReason::Canceled.as_str();
    // The drain may have ended since the last round. An external action then counts as begun, unless the quorum check fails. The
    // node stays in Draining, because the phase Acting would tell a program to begin.
    if attempt.is_unobserved()
        && until(attempt.rollout) != Some(Until::Drained)
        && attempt.child.and_then(drained_since).is_some()
        && !is_returning
        && !begin::was_held(&attempt.entry)
        && attempt.step_if_quorum_at_risk(node)?.is_none()
    {
        return acting(&attempt.with(begin::permit(attempt, node)?), node);
    }
    Ok(if !is_deleting(attempt.rollout) {
        attempt.ended_before_action()
    } else if attempt.earlier_child().is_some() && attempt.child.is_none_or(is_released) {
        attempt.abort(&NodeReason::Canceled, "The rollout is deleted.")
    } else if attempt.is_released() {
        attempt.enter(Phase::Pending)
    } else {
        attempt.wait(&NodeReason::Canceled, "The node returns to service.")
    })
}

fn draining(attempt: &NodeAttempt<'_>, node: &Node) -> Result<Step, NeedsRead> {
    let rollout = attempt.rollout;
    if attempt.has_begun() {
        return acting(attempt, node);
    }
    if is_deleting(rollout) || attempt.is_child_ended() {
        return interrupted(attempt, node);
    }
    let is_drained = attempt.child.and_then(drained_since).is_some();
    if !is_drained && let Some(message) = endangered_quorum(attempt, node)? {
        return Ok(attempt.abort(&NodeReason::MaintenanceEnded, &message));
    }
    let mut step = if is_drained {
        begin_action(attempt, node)?
    } else {
        blocker(attempt)
    };
    if step.entry.phase == Phase::Draining && until(rollout) == Some(Until::Rebooted) {
        step.entry = attempt.with(step.entry).with_current_boot(node)?;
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
        if is_drained && attempt.is_unobserved() && until(rollout) != Some(Until::Drained) {
            // The node is drained, and only a check, such as the quorum check, keeps it in this phase. A program that waits
            // only for the condition Drained may be at work. So fail the node, but keep it cordoned.
            return Ok(attempt.fail(&NodeReason::ActionTimeout, message.trim_end()));
        }
        return Ok(attempt.abort(&NodeReason::DrainTimeout, message.trim_end()));
    }
    Ok(step)
}

/// Why the drain must be aborted, if it would stop the node's static etcd pod while a quorum check fails. Without this check, a
/// lost quorum would be noticed only after the drain, which is too late.
fn endangered_quorum(attempt: &NodeAttempt<'_>, node: &Node) -> Result<Option<String>, NeedsRead> {
    let etcd = format!("etcd-{}", name_of(node));
    if !Agent::of(node, |_, _| true).is_some_and(|agent| agent.stops("kube-system", &etcd)) {
        return Ok(None);
    }
    let (pass, pool) = (attempt.pass, Some(attempt.pool));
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
    if let Some(blocked) = attempt.step_if_action_blocked()? {
        return Ok(blocked);
    }
    if rollout.spec.action.job.is_some() {
        if let Err(explanation) = pass.template(rollout)? {
            return Ok(attempt.wait(&NodeReason::JobTemplate, explanation));
        }
        let pods = pass.pods(&PodScope::OnNode(name_of(node).to_owned()))?;
        if let Some(message) = job_run::unfinished_pod(rollout, pods) {
            return Ok(attempt.stay().because("", message));
        }
    }
    let mut entry = begin::permit(attempt, node)?;
    if until == Some(Until::Drained) {
        return Ok(attempt.with(entry).succeed());
    }
    entry.phase = Phase::Acting;
    Ok(attempt.with(entry).await_action())
}

fn failed(attempt: &NodeAttempt<'_>, taken: &HashSet<String>) -> Result<Step, NeedsRead> {
    let (pass, rollout, entry) = (attempt.pass, attempt.rollout, &attempt.entry);
    let is_kept = holds_slot(entry) && attempt.node.is_some() && !entry.maintenance.is_empty();
    let is_settled = if is_kept {
        !entry.maintenance_uid.is_empty() || pass.live.rejections.contains_key(&entry.maintenance)
    } else {
        attempt.is_released()
    };
    if is_settled && rollout.spec.skipped_nodes.contains(&entry.name) {
        return Ok(attempt.enter(Phase::Skipped));
    }
    if is_settled && is_deleting(rollout) {
        return Ok(attempt.enter(Phase::Pending));
    }
    // A deleted node that failed before its action began needs no verification, since the action cannot have harmed it, and it has
    // no slot for one. A retry forgets such a node. A continuous rollout does so unasked, or these failures would add up over
    // months until `maxFailed` stops the rollout.
    let is_forgotten = rollout.spec.continuous == Some(true) || is_retried(rollout, entry);
    if is_settled && is_forgotten && attempt.node.is_none() && !holds_slot(entry) {
        return Ok(attempt.enter(Phase::Gone));
    }
    let mut step = attempt.stay();
    if is_retried(rollout, entry)
        && holds_slot(entry)
        && (attempt.node.is_none() || !entry.replacement.is_empty())
    {
        // The original node is gone, so the retry skips the drain and the action.
        step = deleted(attempt);
        step.entry.is_replacement = false;
        if attempt.node.is_none() {
            let name = replacement(attempt, taken)?.unwrap_or_default();
            name.clone_into(&mut step.entry.replacement);
        }
        step.entry.start_time.clone_from(&step.entry.phase_time);
    } else if attempt.node.is_none() {
        // Remove the maintenance from the entry, so that the maintenance is deleted. If it was created for a replacement node, it
        // is not bound to a UID, and could cordon the next node that gets this name.
        step.entry.maintenance.clear();
        step.entry.maintenance_uid.clear();
    }
    Ok(step)
}
