//! Finds out when a node's *action* began, and stores that in `actionStartTime` of the node's *entry* in `status.nodes`. All other
//! rules read that field, and do not guess.
//!
//! | action | begins when |
//! | --- | --- |
//! | a Job | its first container starts |
//! | a reboot by the node agent | the status that calls for the request is stored, since the agent may act on it unseen |
//! | the command of `rollout start --exec` | the plugin claims the node's maintenance |
//! | any other external action | the node is drained, and the quorum check has passed |
//!
//! Until then, the entry's boot ID follows the node's, because an earlier reboot is not the action.

use drydock_client::noderollout::{ActionResult, NodeReason, NodeVersions, Phase, RolloutNode, Until};
use drydock_drain::rollout::{ExecState, is_deleting, until};
use k8s_openapi::api::core::v1::Node;

use super::{job_run, proof};
use crate::controllers::noderollout::children::drained_since;
use crate::controllers::noderollout::plan::attempt::NodeAttempt;
use crate::controllers::noderollout::plan::pass::NeedsRead;
use crate::runtime::conditions::whole_seconds;

/// The attempt, with what its Job's pods or the plugin's claim show about the action's start.
pub(crate) fn observe<'a>(attempt: &NodeAttempt<'a>) -> Result<NodeAttempt<'a>, NeedsRead> {
    let mut attempt = attempt.with(adopted(attempt));
    // After a restore, a node that the status calls Draining may have its Job already.
    if attempt.rollout.spec.action.job.is_some() && attempt.entry.phase != Phase::Verifying {
        return job_run::observe(&attempt);
    }
    let now = whole_seconds(attempt.pass.now);
    match attempt.exec().filter(|_| attempt.entry.phase == Phase::Acting) {
        None => {}
        // The action counted as begun if the rollout got `--exec` only after the node had entered this phase.
        Some(ExecState::Unclaimed) => {
            attempt.entry.action_start_time = None;
            if let Some(node) = attempt.node {
                attempt.entry = attempt.with_current_boot(node)?;
            }
        }
        Some(state) => {
            attempt.entry.action_start_time.get_or_insert(now.clone());
            // Remember the success, because the maintenance may be deleted while the node still waits, as for its reboot.
            if state == ExecState::Succeeded {
                attempt.entry.action_end_time.get_or_insert(now);
            }
        }
    }
    Ok(attempt)
}

/// Whether the drained node has had to wait for the control plane or for Drydock's store.
pub(crate) fn was_held(entry: &RolloutNode) -> bool {
    let reasons = [NodeReason::ControlPlane, NodeReason::OwnStore];
    reasons.iter().any(|one| entry.reason == one.as_str())
}

/// The entry of a drained node that has just passed the quorum check, with the time from which its action's timeout counts.
pub(crate) fn permit(attempt: &NodeAttempt<'_>, node: &Node) -> Result<RolloutNode, NeedsRead> {
    let (pass, rollout) = (attempt.pass, attempt.rollout);
    let drained = attempt
        .child
        .and_then(drained_since)
        .map_or(pass.now, |at| at.min(pass.now));
    let mut entry = attempt.with_current_boot(node)?;
    entry.false_gates = proof::false_gates(attempt, node)?;
    entry.drain_end_time = Some(whole_seconds(drained));
    entry.phase_time = Some(whole_seconds(pass.now));
    if attempt.is_unobserved() && !was_held(&attempt.entry) {
        // Nothing has held the action back since the drain's end, so it may be over already. A reboot counts if the node has
        // come back since then.
        entry.phase_time = Some(whole_seconds(drained));
        if pass.details(node)?.ready_since >= Some(drained) {
            entry.boot_id.clone_from(&attempt.entry.boot_id);
            entry.before.clone_from(&attempt.entry.before);
        }
    }
    if attempt.is_unobserved() || rollout.spec.action.reboot.is_some() {
        entry.action_start_time.clone_from(&entry.phase_time);
    }
    Ok(entry)
}

/// The entry, completed if a release before 0.12 has stored it. Such an entry lacks `before`, and only its phase says how far the
/// action has come. The start of that phase stands for the unknown times.
fn adopted(attempt: &NodeAttempt<'_>) -> RolloutNode {
    let (rollout, mut entry) = (attempt.rollout, attempt.entry.clone());
    if entry.before.is_some() {
        return entry;
    }
    entry.before = Some(NodeVersions {
        boot_id: entry.boot_id.clone(),
        ..NodeVersions::default()
    });
    // Those releases did not wait for a command whose maintenance somebody had completed.
    if entry.phase == Phase::Verifying && attempt.exec() == Some(ExecState::Failed) {
        entry.phase = Phase::Acting;
    }
    let is_past_action =
        entry.phase == Phase::Verifying || entry.reason == NodeReason::ReturnTimeout.as_str();
    // Those releases also entered Verifying without an action: after a cancellation, after the Node's deletion, and after the
    // end of a maintenance that no plugin had claimed.
    let is_lost = (attempt.node.is_none() || !entry.replacement.is_empty())
        && !matches!(until(rollout), Some(Until::Deleted | Until::Drained));
    let is_unclaimed = entry.phase == Phase::Verifying
        && attempt.child.is_some()
        && attempt.exec() == Some(ExecState::Unclaimed);
    if is_past_action && !is_deleting(rollout) && !is_lost && !is_unclaimed {
        entry.action_start_time.clone_from(&entry.phase_time);
        entry.action_result = Some(ActionResult::Succeeded);
    } else if entry.phase == Phase::Acting
        && (attempt.is_unobserved() || rollout.spec.action.reboot.is_some())
    {
        entry.action_start_time.clone_from(&entry.phase_time);
    }
    entry
}
