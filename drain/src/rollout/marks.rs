//! What rollouts write on a node: a taint while it is pending, annotations that keep autoscalers from removing it while it is
//! out of service, an annotation for each rollout that is done with it, and one for each rollout whose trigger has been true.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use drydock_client::noderollout::{
    FINISHED_ANNOTATION_PREFIX, PENDING_TAINT, PENDING_TAINT_EFFECT, Phase, TRIGGER_ANNOTATION_PREFIX,
};
use k8s_openapi::api::core::v1::{Node, Taint};
use serde_json::{Map, Value, json};

use super::trigger;

/// With the value `true`, these annotations keep the cluster autoscaler and Karpenter from removing a node.
const AUTOSCALER_ANNOTATIONS: [&str; 2] = [
    "cluster-autoscaler.kubernetes.io/scale-down-disabled",
    "karpenter.sh/do-not-disrupt",
];
/// Records the autoscaler annotations that a rollout has set, as a JSON object with their former values; null if there was none.
const PROTECTION_ANNOTATION: &str = "noderollout.coordination.k8s.io/scale-down-protection";

/// Whether [`Marks`] reads this annotation to protect a node from autoscalers.
#[must_use]
pub fn is_protection_annotation(key: &str) -> bool {
    key == PROTECTION_ANNOTATION || AUTOSCALER_ANNOTATIONS.contains(&key)
}

/// The marks of one node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Marks<'a> {
    /// Whether it has the taint.
    pub is_pending: bool,
    /// Whether a rollout protects it from autoscalers.
    pub is_protected: bool,
    /// The UIDs of the rollouts that are done with it.
    pub finished: BTreeSet<&'a str>,
    /// Each `TriggerRecord` as JSON, by the UID of its rollout.
    pub triggers: BTreeMap<&'a str, Cow<'a, str>>,
}

impl<'a> Marks<'a> {
    /// The marks that the node has.
    #[must_use]
    pub fn of(node: &'a Node) -> Self {
        Self {
            is_pending: taints(node).any(|taint| taint.key == PENDING_TAINT),
            is_protected: annotation(node, PROTECTION_ANNOTATION).is_some(),
            finished: finished(node).collect(),
            triggers: trigger::annotations(node)
                .map(|(uid, text)| (uid, text.into()))
                .collect(),
        }
    }

    /// Whether the rollout of this UID is done with the node.
    #[must_use]
    pub fn is_done(node: &Node, rollout: &str) -> bool {
        finished(node).any(|uid| uid == rollout)
    }

    /// The merge patch that gives the node these marks, with its resource version as a precondition. `None` if it has them.
    #[must_use]
    pub fn patch(&self, node: &Node) -> Option<Value> {
        let current = Marks::of(node);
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
        match (current.is_protected, self.is_protected) {
            (false, true) => annotations.extend(protect(node)),
            (true, false) => annotations.extend(unprotect(node)),
            _ => {}
        }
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

/// Sets the autoscaler annotations that are not `true` yet, and records what they were.
fn protect(node: &Node) -> Map<String, Value> {
    let (mut changes, mut record) = (Map::new(), Map::new());
    for key in AUTOSCALER_ANNOTATIONS {
        let former = annotation(node, key);
        if former != Some("true") {
            changes.insert(key.to_owned(), json!("true"));
            record.insert(key.to_owned(), json!(former));
        }
    }
    changes.insert(
        PROTECTION_ANNOTATION.to_owned(),
        json!(Value::Object(record).to_string()),
    );
    changes
}

/// Restores the recorded annotations, except those that somebody has changed since.
fn unprotect(node: &Node) -> Map<String, Value> {
    let record = annotation(node, PROTECTION_ANNOTATION).unwrap_or_default();
    let mut record: BTreeMap<String, Option<String>> = serde_json::from_str(record).unwrap_or_default();
    record.retain(|key, _| {
        AUTOSCALER_ANNOTATIONS.contains(&key.as_str()) && annotation(node, key) == Some("true")
    });
    record.insert(PROTECTION_ANNOTATION.to_owned(), None);
    record
        .into_iter()
        .map(|(key, former)| (key, json!(former)))
        .collect()
}

fn annotation<'a>(node: &'a Node, key: &str) -> Option<&'a str> {
    node.metadata.annotations.as_ref()?.get(key).map(String::as_str)
}

fn finished(node: &Node) -> impl Iterator<Item = &str> {
    let keys = node.metadata.annotations.iter().flat_map(BTreeMap::keys);
    keys.filter_map(|key| key.strip_prefix(FINISHED_ANNOTATION_PREFIX))
}

fn taints(node: &Node) -> impl Iterator<Item = &Taint> {
    node.spec.iter().flat_map(|spec| spec.taints.iter().flatten())
}
