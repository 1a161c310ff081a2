//! What NodeRollouts ("rollouts") write on a Node.
//!
//! A taint marks a node that awaits a rollout's action. Annotations keep autoscalers from removing a node that is to return to
//! service. Further annotations record which rollouts are done with the node, and the state of each rollout's `spec.trigger`.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use drydock_client::noderollout::{
    FINISHED_ANNOTATION_PREFIX, PENDING_TAINT, PENDING_TAINT_EFFECT, Phase, TRIGGER_ANNOTATION_PREFIX,
};
use k8s_openapi::api::core::v1::{Node, Taint};
use serde_json::{Map, Value, json};

use super::trigger;
use crate::autoscalers::scale_down::ScaleDownProtector;

/// The taint and the annotations that rollouts keep on one node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RolloutNodeMetadata<'a> {
    /// Whether the node has the `PreferNoSchedule` taint that steers new pods to other nodes. A running rollout keeps it on its
    /// nodes in the phases `Pending`, `Draining` and `Acting`.
    pub is_pending: bool,
    /// Whether a rollout protects the node from autoscalers.
    pub is_protected: bool,
    /// The UIDs of the rollouts that are done with the node. A continuous rollout may also store its UID with the suffix
    /// `.earlier` or `.unmatched` here, to process the node again later.
    pub finished: BTreeSet<&'a str>,
    /// Each `TriggerRecord` as JSON, by the UID of its rollout.
    pub triggers: BTreeMap<&'a str, Cow<'a, str>>,
}

impl<'a> RolloutNodeMetadata<'a> {
    /// Reads the rollouts' taint and annotations from the node.
    pub fn of(node: &'a Node) -> Self {
        Self {
            is_pending: taints(node).any(|taint| taint.key == PENDING_TAINT),
            is_protected: ScaleDownProtector::Rollout.protects(node),
            finished: finished(node).collect(),
            triggers: trigger::annotations(node)
                .map(|(uid, text)| (uid, text.into()))
                .collect(),
        }
    }

    /// Whether the rollout of this UID is done with the node.
    pub fn is_done(node: &Node, rollout: &str) -> bool {
        finished(node).any(|uid| uid == rollout)
    }

    /// The merge patch that gives the node this taint and these annotations, or `None` if the node has them already. The patch
    /// has the node's resource version as a precondition.
    pub fn patch(&self, node: &Node) -> Option<Value> {
        let current = RolloutNodeMetadata::of(node);
        if current == *self {
            return None;
        }
        let changed = self.finished.symmetric_difference(&current.finished);
        let mut annotations: Map<String, Value> = changed
            .map(|uid| {
                let value = self.finished.contains(uid).then_some(Phase::Done);
                (format!("{FINISHED_ANNOTATION_PREFIX}{uid}"), json!(value))
            })
            .collect();
        for uid in self.triggers.keys().chain(current.triggers.keys()) {
            let value = self.triggers.get(uid);
            if value != current.triggers.get(uid) {
                annotations.insert(format!("{TRIGGER_ANNOTATION_PREFIX}{uid}"), json!(value));
            }
        }
        annotations.extend(ScaleDownProtector::Rollout.changes(node, self.is_protected));
        let mut spec = Map::new();
        if self.is_pending != current.is_pending {
            let others = taints(node).filter(|taint| taint.key != PENDING_TAINT).cloned();
            let ours = self.is_pending.then(|| Taint {
                key: PENDING_TAINT.to_owned(),
                effect: PENDING_TAINT_EFFECT.to_owned(),
                ..Taint::default()
            });
            let all: Vec<Taint> = others.chain(ours).collect();
            spec.insert("taints".to_owned(), json!((!all.is_empty()).then_some(all)));
        }
        Some(json!({
            "metadata": {"resourceVersion": node.metadata.resource_version, "annotations": annotations},
            "spec": spec,
        }))
    }
}

fn finished(node: &Node) -> impl Iterator<Item = &str> {
    let keys = node.metadata.annotations.iter().flat_map(BTreeMap::keys);
    keys.filter_map(|key| key.strip_prefix(FINISHED_ANNOTATION_PREFIX))
}

fn taints(node: &Node) -> impl Iterator<Item = &Taint> {
    node.spec.iter().flat_map(|spec| spec.taints.iter().flatten())
}
