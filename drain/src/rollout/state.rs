//! Helpers that read the spec and status of a NodeRollout ("rollout").
//!
//! A rollout drains each node, runs its *action* there (a Job, a reboot, or the work of an external program), and verifies the
//! node.

use drydock_client::nodemaintenance::{NodeMaintenance, RESTORED_ANNOTATION};
use drydock_client::noderollout::{
    ActionResult, CLEANING_UP, COMPLETE, EXEC_ANNOTATION, EXEC_SUCCEEDED, FAILED_ANNOTATION, NodeReason,
    NodeRollout, Phase, RolloutNode, USES_EXEC_ANNOTATION, Until,
};
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

pub(super) fn name_of(node: &Node) -> &str {
    node.metadata.name.as_deref().unwrap_or_default()
}

pub fn condition<'a>(rollout: &'a NodeRollout, type_: &str) -> Option<&'a Condition> {
    let conditions = &rollout.status.as_ref()?.conditions;
    conditions.iter().find(|one| one.type_ == type_)
}

/// Whether the rollout is complete.
pub fn is_complete(rollout: &NodeRollout) -> bool {
    condition(rollout, COMPLETE).is_some_and(|one| one.status == "True")
}

/// Whether the rollout is complete, or has only its cleanup left. The cleanup removes the annotations that mark nodes as done.
pub fn is_finished(rollout: &NodeRollout) -> bool {
    condition(rollout, COMPLETE).is_some_and(|one| one.status == "True" || one.reason == CLEANING_UP)
}

/// Whether the rollout was restored from a backup, and nobody has confirmed yet that it should continue.
pub fn is_restored(rollout: &NodeRollout) -> bool {
    let mut annotations = rollout.metadata.annotations.iter();
    annotations.any(|all| all.contains_key(RESTORED_ANNOTATION))
}

/// Whether the rollout is being deleted.
pub const fn is_deleting(rollout: &NodeRollout) -> bool {
    rollout.metadata.deletion_timestamp.is_some()
}

/// The rollout's `status.nodes`: the nodes that are in progress or have failed.
pub fn entries(rollout: &NodeRollout) -> &[RolloutNode] {
    rollout.status.as_ref().map_or(&[], |status| &status.nodes)
}

/// What ends an external action; `None` if the action is a Job or a reboot.
pub fn until(rollout: &NodeRollout) -> Option<Until> {
    let action = &rollout.spec.action;
    let until = action.external.as_ref().map(|external| external.until.clone());
    (action.job.is_none() && action.reboot.is_none()).then(|| until.unwrap_or_default())
}

/// Whether the rollout's action is the command of `kubectl drydock rollout start --exec`.
pub fn uses_exec(rollout: &NodeRollout) -> bool {
    let mut annotations = rollout.metadata.annotations.iter();
    annotations.any(|all| all.contains_key(USES_EXEC_ANNOTATION))
        && until(rollout).is_some_and(|until| until != Until::Drained)
}

/// How far the command of `rollout start --exec` has come on a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExecState {
    /// No plugin has claimed the node.
    Unclaimed,
    /// A plugin has claimed the node, and has recorded no exit code.
    Running,
    /// The command has exited with 0, or a person has said so.
    Succeeded,
    /// The command has failed.
    Failed,
}

impl ExecState {
    /// The state that the node's maintenance records.
    pub fn of(maintenance: &NodeMaintenance) -> Self {
        let annotation = |key: &str| maintenance.metadata.annotations.as_ref()?.get(key);
        match annotation(EXEC_ANNOTATION) {
            None => Self::Unclaimed,
            Some(_) if annotation(FAILED_ANNOTATION).is_some() => Self::Failed,
            Some(value) if value == EXEC_SUCCEEDED => Self::Succeeded,
            Some(_) => Self::Running,
        }
    }
}

/// Whether the node's action has begun and succeeded. No other node becomes done.
pub fn has_had_action(entry: &RolloutNode) -> bool {
    entry.action_start_time.is_some() && entry.action_result == Some(ActionResult::Succeeded)
}

/// Whether this entry alone makes its node count against `maxUnavailable`, whatever the Node shows.
///
/// False for a node that failed because its drain timed out or its NodeMaintenance was ended, since that node is put back into
/// service.
pub fn holds_slot(entry: &RolloutNode) -> bool {
    let returned = [NodeReason::DrainTimeout, NodeReason::MaintenanceEnded];
    entry.phase != Phase::Failed || !returned.iter().any(|reason| entry.reason == reason.as_str())
}

/// Whether the node has failed, and the spec asks for another attempt.
pub fn is_retried(rollout: &NodeRollout, entry: &RolloutNode) -> bool {
    let mut retries = rollout.spec.retries.iter();
    entry.phase == Phase::Failed
        && !rollout.spec.skipped_nodes.contains(&entry.name)
        && retries.any(|retry| retry.name == entry.name && retry.start_time == entry.start_time)
}

/// Whether this attempt is a retry. An earlier attempt has then failed on the node, so the node may be unfit for service.
pub fn has_failed_before(rollout: &NodeRollout, entry: &RolloutNode) -> bool {
    rollout.spec.retries.iter().any(|retry| retry.name == entry.name)
}

/// The name of the node that has to become ready: the new node that replaces the entry's node, or else the entry's node itself.
pub fn node_to_verify(entry: &RolloutNode) -> &str {
    if entry.replacement.is_empty() {
        &entry.name
    } else {
        &entry.replacement
    }
}
