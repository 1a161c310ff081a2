//! The node label that keeps Drydock's controller pods off a node that another program drains.
//!
//! Those pods tolerate a cordon, since they must run even when NodeMaintenances have cordoned every node. Without the label, an
//! evicted controller could return to its node, and a program that waits for the node to be empty might never finish.

use k8s_openapi::api::core::v1::Node;
use serde_json::{Value, json};

use crate::maintenance::node_record::is_under_maintenance;
use crate::node_drain::is_being_drained;
use crate::nodes::CORDONED_LABEL;

/// The merge patch that adds or removes the label, with the node's resource version as a precondition; `None` if the label is
/// correct.
///
/// Also `None` for a node that is under a NodeMaintenance. The node affinity of the controller pods allows such a node with or
/// without the label.
pub fn correction(node: &Node) -> Option<Value> {
    let mut labels = node.metadata.labels.iter();
    let is_labeled = labels.any(|all| all.contains_key(CORDONED_LABEL));
    let is_drained = is_being_drained(node);
    (is_labeled != is_drained && !is_under_maintenance(node)).then(|| {
        json!({"metadata": {
            "resourceVersion": node.metadata.resource_version,
            "labels": {CORDONED_LABEL: is_drained.then_some("true")},
        }})
    })
}

#[cfg(test)]
mod tests {
    use drydock_client::nodemaintenance::STATUS_ANNOTATION;

    use super::*;

    #[test]
    fn the_label_follows_the_drains_of_other_programs() {
        let taint = |key| json!({"taints": [{"key": key, "effect": "NoSchedule"}]});
        let (cordon, label) = (json!({"unschedulable": true}), json!({CORDONED_LABEL: "true"}));
        let (empty, in_maintenance) = (json!({}), json!({STATUS_ANNOTATION: "{}"}));
        let (set, removed) = (Some(json!("true")), Some(Value::Null));
        for (spec, labels, annotations, expected) in [
            (&cordon, &empty, &empty, &set),
            (&taint("ToBeDeletedByClusterAutoscaler"), &empty, &empty, &set),
            (&taint("karpenter.sh/disrupted"), &empty, &empty, &set),
            (&empty, &label, &empty, &removed),
            (
                &taint("DeletionCandidateOfClusterAutoscaler"),
                &label,
                &empty,
                &removed,
            ),
            (&cordon, &label, &empty, &None),
            (&empty, &empty, &empty, &None),
            (&cordon, &empty, &in_maintenance, &None),
            (&cordon, &label, &in_maintenance, &None),
        ] {
            let metadata = json!({"resourceVersion": "7", "labels": labels, "annotations": annotations});
            let node = json!({"metadata": metadata, "spec": spec});
            let expected = expected.as_ref().map(
                |value| json!({"metadata": {"resourceVersion": "7", "labels": {CORDONED_LABEL: value}}}),
            );
            let found = correction(&serde_json::from_value(node.clone()).unwrap());
            assert_eq!(found, expected, "{node}");
        }
    }
}
