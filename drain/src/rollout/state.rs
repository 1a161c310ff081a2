//! What a stored rollout says, without looking at other objects.

use drydock_client::nodemaintenance::{NodeSelector, RESTORED_ANNOTATION};
use drydock_client::noderollout::{
    CLEANING_UP, COMPLETE, NodeReason, NodeRollout, Phase, RolloutNode, Until,
};
use drydock_machinery::selector::NodeMatcher;
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

/// A compiled node selector. One that is missing or invalid selects no node.
#[derive(Debug, Clone, Default)]
pub struct NodeSelection(NodeMatcher);

impl NodeSelection {
    /// Compiles the selector.
    #[must_use]
    pub fn of(selector: Option<&NodeSelector>) -> Self {
        let matcher = selector.and_then(|selector| NodeMatcher::try_from(selector).ok());
        Self(matcher.unwrap_or_default())
    }

    /// Whether it selects the node. The labels that maintenances set are ignored, as by a maintenance.
    #[must_use]
    pub fn contains(&self, node: &Node) -> bool {
        self.0
            .matches(name_of(node), |key| crate::nodes::selectable_label(node, key))
    }
}

pub(super) fn name_of(node: &Node) -> &str {
    node.metadata.name.as_deref().unwrap_or_default()
}

/// The rollout's condition of this type.
#[must_use]
pub fn condition<'a>(rollout: &'a NodeRollout, type_: &str) -> Option<&'a Condition> {
    let conditions = &rollout.status.as_ref()?.conditions;
    conditions.iter().find(|one| one.type_ == type_)
}

/// Whether the rollout is complete.
#[must_use]
pub fn is_complete(rollout: &NodeRollout) -> bool {
    condition(rollout, COMPLETE).is_some_and(|one| one.status == "True")
}

/// Whether the rollout is complete or only cleans up. Its nodes no longer record that they are done.
#[must_use]
pub fn is_finished(rollout: &NodeRollout) -> bool {
    condition(rollout, COMPLETE).is_some_and(|one| one.status == "True" || one.reason == CLEANING_UP)
}

/// Whether the rollout comes from a backup and is not confirmed.
#[must_use]
pub fn is_restored(rollout: &NodeRollout) -> bool {
    let mut annotations = rollout.metadata.annotations.iter();
    annotations.any(|all| all.contains_key(RESTORED_ANNOTATION))
}

/// Whether the rollout is being deleted.
#[must_use]
pub const fn is_deleting(rollout: &NodeRollout) -> bool {
    rollout.metadata.deletion_timestamp.is_some()
}

/// The nodes that are active or have failed.
#[must_use]
pub fn entries(rollout: &NodeRollout) -> &[RolloutNode] {
    rollout.status.as_ref().map_or(&[], |status| &status.nodes)
}

/// What ends the action; `None` unless it is external.
#[must_use]
pub fn until(rollout: &NodeRollout) -> Option<Until> {
    let action = &rollout.spec.action;
    let until = action.external.as_ref().map(|external| external.until.clone());
    (action.job.is_none() && action.reboot.is_none()).then(|| until.unwrap_or_default())
}

/// Whether the node counts against `maxUnavailable`, whatever its Node shows. A node that failed before its action does not,
/// since it is back in service.
#[must_use]
pub fn holds_slot(entry: &RolloutNode) -> bool {
    let returned = [NodeReason::DrainTimeout, NodeReason::MaintenanceEnded];
    entry.phase != Phase::Failed || !returned.iter().any(|reason| entry.reason == reason.as_str())
}

/// Whether the node has failed, and the spec asks for another attempt.
#[must_use]
pub fn is_retried(rollout: &NodeRollout, entry: &RolloutNode) -> bool {
    let mut retries = rollout.spec.retries.iter();
    entry.phase == Phase::Failed
        && !rollout.spec.skipped_nodes.contains(&entry.name)
        && retries.any(|retry| retry.name == entry.name && retry.start_time == entry.start_time)
}

/// The name of the node that has to become ready: the replacement, if there is one.
#[must_use]
pub fn node_to_verify(entry: &RolloutNode) -> &str {
    if entry.replacement.is_empty() {
        &entry.name
    } else {
        &entry.replacement
    }
}
