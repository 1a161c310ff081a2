//! The annotations that keep Cluster Autoscaler and Karpenter from removing a node. To them, a node that Drydock drains can look
//! unneeded, and they would then evict the pods that Drydock is still waiting for.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Node;
use serde_json::{Map, Value, json};

use crate::metadata::annotation;

/// With the value `true`, these annotations keep Cluster Autoscaler and Karpenter from removing the node.
const ANNOTATIONS: [&str; 2] = [
    "cluster-autoscaler.kubernetes.io/scale-down-disabled",
    "karpenter.sh/do-not-disrupt",
];

/// Who protects a node from scale-down. The first protector sets the annotations, and the last one to finish restores them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ScaleDownProtector {
    /// A NodeMaintenance, from the start of its drain until the node is drained.
    Maintenance,
    /// A NodeRollout, while the node is out of service, unless the node is to be deleted or to stay drained.
    Rollout,
}

impl ScaleDownProtector {
    /// The key of this protector's *record*: an annotation that saves the former values of the autoscalers' annotations.
    ///
    /// The record is a JSON object with an entry for each annotation that was changed. The entry is null if the annotation did
    /// not exist before.
    pub const fn record_key(self) -> &'static str {
        match self {
            Self::Maintenance => "nodemaintenance.coordination.k8s.io/scale-down-protection",
            Self::Rollout => "noderollout.coordination.k8s.io/scale-down-protection",
        }
    }

    const fn other(self) -> Self {
        match self {
            Self::Maintenance => Self::Rollout,
            Self::Rollout => Self::Maintenance,
        }
    }

    /// Whether this protector currently protects the node.
    pub fn protects(self, node: &Node) -> bool {
        annotation(&node.metadata, self.record_key()).is_some()
    }

    /// The annotations for a merge patch that begins or ends this protector's protection; empty if nothing has to change.
    pub fn changes(self, node: &Node, is_wanted: bool) -> Map<String, Value> {
        let key = self.record_key();
        let (mut changes, record) = match (
            annotation(&node.metadata, key),
            annotation(&node.metadata, self.other().record_key()),
        ) {
            (own, _) if own.is_some() == is_wanted => return Map::new(),
            (None, None) => protect(node),
            (None, Some(shared)) => (Map::new(), json!(shared)),
            (Some(own), None) => (restore(node, own), Value::Null),
            (Some(_), Some(_)) => (Map::new(), Value::Null),
        };
        changes.insert(key.to_owned(), record);
        changes
    }
}

/// Whether a [`ScaleDownProtector`] reads this annotation.
pub fn is_read(key: &str) -> bool {
    ANNOTATIONS.contains(&key)
        || [
            ScaleDownProtector::Maintenance.record_key(),
            ScaleDownProtector::Rollout.record_key(),
        ]
        .contains(&key)
}

/// The merge patch that ends the node's protection by [`ScaleDownProtector::Maintenance`]; `None` if the node has no such
/// protection.
///
/// The patch has the node's resource version as a precondition.
pub fn removal(node: &Node) -> Option<Value> {
    let annotations = ScaleDownProtector::Maintenance.changes(node, false);
    (!annotations.is_empty())
        .then(|| json!({"metadata": {"resourceVersion": node.metadata.resource_version, "annotations": annotations}}))
}

/// The changes that set both annotations to `true`, and the record of the former values of those that change.
fn protect(node: &Node) -> (Map<String, Value>, Value) {
    let (mut changes, mut record) = (Map::new(), Map::new());
    for key in ANNOTATIONS {
        let former = annotation(&node.metadata, key);
        if former != Some("true") {
            changes.insert(key.to_owned(), json!("true"));
            record.insert(key.to_owned(), json!(former));
        }
    }
    (changes, json!(Value::Object(record).to_string()))
}

/// The changes that restore the former values in `record`. An annotation that is no longer `true` is left alone, because somebody
/// else has changed it.
fn restore(node: &Node, record: &str) -> Map<String, Value> {
    let record: BTreeMap<String, Option<String>> = serde_json::from_str(record).unwrap_or_default();
    record
        .into_iter()
        .filter(|(key, _)| {
            ANNOTATIONS.contains(&key.as_str()) && annotation(&node.metadata, key) == Some("true")
        })
        .map(|(key, former)| (key, json!(former)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::ScaleDownProtector::{Maintenance, Rollout};
    use super::*;

    fn apply(node: &mut Node, protector: ScaleDownProtector, is_wanted: bool) {
        for (key, value) in protector.changes(node, is_wanted) {
            let all = node.metadata.annotations.get_or_insert_default();
            match value {
                Value::String(value) => all.insert(key, value),
                _ => all.remove(&key),
            };
        }
        assert!(protector.changes(node, is_wanted).is_empty());
    }

    #[test]
    fn a_node_is_protected_until_the_last_protector_ends_and_gets_back_what_it_had() {
        let [autoscaler, karpenter] = ANNOTATIONS;
        let orders = [[Maintenance, Rollout], [Rollout, Maintenance]];
        for before in [json!({}), json!({autoscaler: "false", karpenter: "true"})] {
            let before: Node = serde_json::from_value(json!({"metadata": {"annotations": before}})).unwrap();
            for begins in orders {
                for [first, last] in orders {
                    let mut node = before.clone();
                    for (protector, is_wanted) in [(begins[0], true), (begins[1], true), (first, false)] {
                        apply(&mut node, protector, is_wanted);
                        assert_eq!(
                            ANNOTATIONS.map(|key| annotation(&node.metadata, key)),
                            [Some("true"); 2]
                        );
                    }
                    apply(&mut node, last, false);
                    assert_eq!(node, before);
                }
            }
        }
    }
}
