//! The steps of a drained node from the moment at which its *action* may begin until the action has ended. The action is a Job
//! (module `job`), a reboot by the node agent, or an *external* action by another program, which may be the *command* of
//! `rollout start --exec`. The rollout's field `until` says when an external action is over.

use drydock_client::noderollout::{ActionResult, FAILED_ANNOTATION, NodeReason, Phase, Timeouts, Until};
use drydock_drain::nodes::reboots;
use drydock_drain::placement::is_node_ready;
use drydock_drain::rollout::{ExecState, has_failed_before, is_deleting, until};
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt;

use super::job;
use super::job_run::unfinished_pod_of;
use crate::controllers::noderollout::children::ended_since;
use crate::controllers::noderollout::plan::attempt::{NodeAttempt, SHUTDOWN_GRACE, Step};
use crate::controllers::noderollout::plan::pass::NeedsRead;
use crate::controllers::noderollout::plan::trigger::has_recovered;
use crate::runtime::conditions::whole_seconds;

/// How long after the end of a reboot request the node agent's report of a blocked reboot is trusted, in seconds. An agent that
/// has just begun the reboot withdraws that report within this time.
const BLOCKER_GRACE: i32 = 5;
/// How often the quorums are checked while the node waits for a plugin to claim it, in seconds.
const CLAIM_POLL: i32 = 2;

/// The step of a node in the phase Acting. Also that of a node whose action counts as begun, but which stays in Draining because
/// the phase Acting would tell a program to begin.
pub(crate) fn acting(attempt: &NodeAttempt<'_>, node: &Node) -> Result<Step, NeedsRead> {
    let rollout = attempt.rollout;
    if let Some(failed) = reported_failure(attempt) {
        return Ok(failed);
    }
    let step = match (until(rollout), &rollout.spec.action.job, attempt.exec()) {
        (None, Some(action), _) => job::run(attempt, node, action)?,
        (.., Some(ExecState::Unclaimed)) => await_claim(attempt)?,
        (.., Some(ExecState::Running)) => await_exit(attempt),
        (Some(Until::Completed), _, exec) if exec.is_some() || attempt.is_child_ended() => attempt.succeed(),
        (Some(Until::Rebooted) | None, ..) if attempt.has_rebooted(node)? => attempt.succeed(),
        (Some(Until::Recovered), ..) if has_recovered(attempt.pass, rollout, node)? => attempt.succeed(),
        _ if attempt.is_child_ended() => ended_during_action(attempt, node),
        (None, ..) if is_deleting(rollout) => canceled_reboot(attempt, node)?,
        (None, ..) => await_reboot(attempt, node)?,
        _ => attempt.await_action(),
    };
    let state = if is_node_ready(node) {
        ""
    } else {
        " The node is not ready."
    };
    within_timeout(attempt, step, state)
}

/// The step of a node whose Node was deleted while its command runs or has failed; `None` otherwise. The command may itself have
/// deleted the Node, so its exit code still counts.
pub(crate) fn await_command_of_deleted_node(attempt: &NodeAttempt<'_>) -> Result<Option<Step>, NeedsRead> {
    match attempt.exec() {
        Some(ExecState::Failed) => Ok(reported_failure(attempt)),
        Some(ExecState::Running) => {
            within_timeout(attempt, await_exit(attempt), " The Node is deleted.").map(Some)
        }
        _ => Ok(None),
    }
}

fn reported_failure(attempt: &NodeAttempt<'_>) -> Option<Step> {
    let message = attempt.child?.annotations().get(FAILED_ANNOTATION)?;
    Some(attempt.fail(
        &NodeReason::ActionFailed,
        &format!("The action failed: {message}"),
    ))
}

/// Fails the node instead if the step keeps it waiting beyond the action's timeout.
fn within_timeout(attempt: &NodeAttempt<'_>, step: Step, state: &str) -> Result<Step, NeedsRead> {
    let seconds = action_seconds(attempt);
    if step.entry.phase != attempt.entry.phase || !attempt.is_overdue(seconds) {
        return Ok(step);
    }
    let pod = unfinished_pod_of(attempt)?.filter(|_| attempt.has_begun());
    let message = format!(
        "The action took more than {seconds} s.{state} {}",
        pod.unwrap_or(step.entry.message)
    );
    Ok(attempt.fail(&NodeReason::ActionTimeout, &message))
}

/// The step of a node that no plugin has claimed. A plugin claims it only while its reason is `Action`.
fn await_claim(attempt: &NodeAttempt<'_>) -> Result<Step, NeedsRead> {
    let (rollout, is_canceled) = (attempt.rollout, is_deleting(attempt.rollout));
    Ok(match (attempt.is_child_ended(), is_canceled) {
        (true, true) => attempt.enter(Phase::Verifying),
        (true, false) => attempt.ended_before_action(),
        (false, true) if has_failed_before(rollout, &attempt.entry) => attempt.canceled_before_action(),
        // The module `effects` completes the maintenance, unless a plugin claims it first.
        (false, true) => attempt.wait(&NodeReason::Canceled, "The node returns to service."),
        (false, false) => {
            attempt.pass.poll(CLAIM_POLL);
            let blocked = attempt.step_if_not_ready_for_action()?;
            blocked.unwrap_or_else(|| attempt.await_action())
        }
    })
}

/// The step of a node whose command runs. The end of the maintenance says nothing about that command.
fn await_exit(attempt: &NodeAttempt<'_>) -> Step {
    if attempt.child.is_some() {
        return attempt.await_action();
    }
    let message = format!(
        "Maintenance {} was deleted while the command ran, so the command's exit code is unknown.",
        attempt.entry.maintenance
    );
    attempt
        .with_result(ActionResult::Unknown)
        .fail(&NodeReason::ActionFailed, &message)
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
        return Ok(attempt
            .with_result(ActionResult::Canceled)
            .canceled_before_action());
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
/// The node may be shutting down, so it keeps its slot for a while. If the node stays up, it counts as failed and is left in
/// service. A rollout that is being deleted does not wait for an external action.
fn ended_during_action(attempt: &NodeAttempt<'_>, node: &Node) -> Step {
    let is_external = until(attempt.rollout).is_some();
    let canceled = attempt.with_result(ActionResult::Canceled);
    if is_external && is_deleting(attempt.rollout) {
        return canceled.enter(Phase::Verifying);
    }
    // The absence of the reboot request says nothing, since the rollout may have withdrawn it too late.
    let seconds = if is_external {
        SHUTDOWN_GRACE
    } else {
        shutdown_doubt(node)
    };
    // Store the time, because a deleted maintenance soon vanishes.
    let since = attempt.entry.maintenance_end_time.as_ref();
    let since = since.or_else(|| attempt.child.and_then(ended_since)).cloned();
    let since = since.unwrap_or_else(|| whole_seconds(attempt.pass.now));
    let is_late =
        attempt.is_overdue(action_seconds(attempt)) || attempt.pass.has_passed(Some(&since), seconds);
    if is_late && is_node_ready(node) {
        return canceled.ended_before_action();
    }
    let message = format!("The maintenance has ended. {}", attempt.action_wait_message());
    let mut step = attempt.wait(&NodeReason::Action, message);
    step.entry.maintenance_end_time = Some(since);
    step
}
