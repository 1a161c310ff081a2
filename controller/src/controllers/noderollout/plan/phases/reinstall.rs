//! Cordons a Node that is deleted and registers again under the command of `rollout start --exec`, as in a reinstall.
//!
//! The node's maintenance is bound to the deleted Node, and stays only to receive the command's exit code. So the new Node gets a
//! second maintenance, which only cordons it. That one's name follows from the new Node's UID, and is not in the node's *entry*
//! (its item in `status.nodes`). If the node fails, the new Node becomes the entry's replacement, and stays cordoned like any other.

use drydock_client::nodemaintenance::NodeMaintenance;
use drydock_client::noderollout::{NodeReason, Phase, RolloutNode};
use drydock_drain::rollout::{ExecState, holds_slot, uses_exec};

use crate::controllers::noderollout::children::{self, child_name, name_of, uid_of};
use crate::controllers::noderollout::plan::attempt::{NodeAttempt, Step};
use crate::controllers::noderollout::plan::pass::NeedsRead;

/// The entry as it would be for the new Node in this phase, with the name of its maintenance. `None` unless the node's command has
/// begun, and a new Node has the node's name.
fn of_new_node(attempt: &NodeAttempt<'_>, phase: Phase) -> Option<RolloutNode> {
    let old = &attempt.entry;
    let node = attempt.pass.index.node(&old.name)?;
    let has_command = uses_exec(attempt.rollout) || attempt.exec().is_some();
    (uid_of(node) != old.uid && has_command && attempt.has_begun()).then(|| {
        let mut entry = RolloutNode {
            uid: uid_of(node).to_owned(),
            phase,
            replacement: String::new(),
            ..old.clone()
        };
        entry.maintenance = child_name(attempt.rollout, &entry);
        entry
    })
}

/// The maintenance that cordons the new Node until the command has succeeded.
pub(crate) fn cordon(attempt: &NodeAttempt<'_>) -> Option<NodeMaintenance> {
    let is_due = attempt.entry.phase == Phase::Acting && attempt.exec() != Some(ExecState::Succeeded);
    let mut entry = of_new_node(attempt, Phase::Acting).filter(|_| is_due)?;
    // The maintenance of a failed node only cordons.
    entry.phase = Phase::Failed;
    Some(children::maintenance(attempt.rollout, &entry))
}

/// Confirms that the cache has that maintenance, if it exists. Otherwise the node could leave the status and stay cordoned for good.
pub(crate) fn confirm_cordon_is_cached(attempt: &NodeAttempt<'_>) -> Result<(), NeedsRead> {
    let Some(RolloutNode {
        name, maintenance, ..
    }) = of_new_node(attempt, Phase::Acting)
    else {
        return Ok(());
    };
    let cached = attempt.pass.index.children(attempt.rollout, &name);
    let is_cached = cached.into_iter().any(|one| name_of(one) == maintenance);
    (is_cached || attempt.pass.maintenance(&maintenance)?.is_none())
        .then_some(())
        .ok_or(NeedsRead)
}

/// Gives the new Node to the entry of a node whose command has failed or timed out, with the name of a maintenance that keeps it
/// cordoned. Leaves any other step as it is.
pub(crate) fn keep_cordoned(attempt: &NodeAttempt<'_>, mut step: Step) -> Step {
    let entry = &mut step.entry;
    let has_failed_action = entry.phase == Phase::Failed
        && holds_slot(entry)
        && entry.reason != NodeReason::ReturnTimeout.as_str();
    if has_failed_action
        && attempt.node.is_none()
        && entry.replacement.is_empty()
        && let Some(new) = of_new_node(attempt, Phase::Failed)
    {
        (entry.replacement, entry.maintenance) = (new.name, new.maintenance);
        entry.maintenance_uid.clear();
    }
    step
}
