//! Reads and patches what NodeMaintenances write on a node.
//!
//! Maintenances write `spec.unschedulable`, the drain taint, labels and annotations. The *drain taint* keeps DaemonSet pods off
//! the node. Some annotations keep autoscalers from removing the node. Another, the node's *record*, stores the state of the
//! drain and the node's original schedulability.

use drydock_client::nodemaintenance::{
    DRAIN_TAINT, DRAIN_TAINT_EFFECT, HELD_LABEL, RELEASED_ANNOTATION, STATUS_ANNOTATION,
};
use drydock_drain::autoscalers::scale_down::ScaleDownProtector;
pub(crate) use drydock_drain::maintenance::node_record::{
    NodeRecord, RecordedMaintenance, is_under_maintenance, record,
};
use drydock_drain::nodes::is_cordoned;
use drydock_drain::nodes::load_balancers::{exclusion_changes, is_excluded};
use k8s_openapi::api::core::v1::{Node, Taint};
use serde_json::{Map, Value, json};

/// What is out of date in the metadata of a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(crate) struct OutdatedMetadata {
    /// Whether any of these is out of date:
    ///
    /// - `HELD_LABEL`, which a node should have exactly if it has a record;
    /// - the label that excludes the node from load balancers;
    /// - the annotations that protect the node from autoscalers.
    pub labels_or_protection: bool,
    /// Whether `RELEASED_ANNOTATION` should be removed, because all maintenances that it lists have ended. The annotation lists
    /// the maintenances from which a user has released the node by force.
    pub released_annotation: bool,
}

/// What to do with a node.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum NodeAction {
    /// Make or keep the node unschedulable, and write this record.
    Cordon {
        /// The node's new record.
        record: NodeRecord,
        /// Whether the node should have the drain taint.
        is_tainted: bool,
        /// Whether the node had lost its record, so that this write restores it.
        is_restored: bool,
    },
    /// Write this record, and update the annotations that protect the node from autoscalers to match it.
    WriteRecord {
        /// The node's new record.
        record: NodeRecord,
    },
    /// Correct the outdated metadata and change nothing else.
    FixMetadata(OutdatedMetadata),
    /// Remove the record, the drain taint, the labels that maintenances have set, and the protection from autoscalers. Restore
    /// the node's original schedulability.
    Release {
        /// Whether the node was unschedulable before its first maintenance.
        was_unschedulable: bool,
    },
}

/// The message for a node whose record names maintenances that have disappeared without releasing the node.
pub(crate) fn vanished_message(names: &[String]) -> String {
    format!(
        "Maintenance {} vanished without having been completed. The node stays as it is until the annotation {STATUS_ANNOTATION} is removed from it.",
        names.join(", ")
    )
}

/// Whether the node has the drain taint.
pub(crate) fn is_tainted(node: &Node) -> bool {
    taints(node).iter().any(is_drain_taint)
}

/// The action's record, if the action is a `Cordon` that repairs the node. A repair restores a lost record or cordon, or corrects
/// the drain taint or a label while the record stays the same.
pub(crate) fn repaired_record<'a>(node: &Node, action: &'a NodeAction) -> Option<&'a NodeRecord> {
    let NodeAction::Cordon {
        record: after,
        is_restored,
        ..
    } = action
    else {
        return None;
    };
    let is_undone = match record(node) {
        None => *is_restored,
        Some(before) => !is_cordoned(node) || before == *after,
    };
    is_undone.then_some(after)
}

/// The annotation changes that protect the node from autoscalers while `record` shows an unfinished drain, and remove that
/// protection otherwise. Empty if the node is up to date.
pub(crate) fn protection_changes(node: &Node, record: Option<&NodeRecord>) -> Map<String, Value> {
    ScaleDownProtector::Maintenance.changes(node, record.is_some_and(NodeRecord::is_draining))
}

/// The merge patch for the action, with the resource version of the node as a precondition.
pub(crate) fn patch(node: &Node, action: &NodeAction) -> Value {
    // Ignore the error of `to_string`: serializing a record cannot fail.
    let annotations = |record: Option<&NodeRecord>| {
        let text = record.map(|record| serde_json::to_string(record).unwrap_or_default());
        let mut all = protection_changes(node, record);
        all.insert(STATUS_ANNOTATION.to_owned(), json!(text));
        all
    };
    let (written, is_tainted, unschedulable) = match action {
        NodeAction::FixMetadata(outdated) => {
            let mut annotations = protection_changes(node, record(node).as_ref());
            annotations.extend(
                outdated
                    .released_annotation
                    .then(|| (RELEASED_ANNOTATION.to_owned(), Value::Null)),
            );
            let mut labels = exclusion_changes(node, is_excluded(node));
            labels.insert(HELD_LABEL, is_under_maintenance(node).then_some("true"));
            return json!({
                "metadata": {
                    "resourceVersion": node.metadata.resource_version,
                    "annotations": annotations,
                    "labels": labels,
                },
            });
        }
        NodeAction::WriteRecord { record } => {
            return json!({
                "metadata": {
                    "resourceVersion": node.metadata.resource_version,
                    "annotations": annotations(Some(record)),
                },
            });
        }
        NodeAction::Cordon {
            record, is_tainted, ..
        } => (Some(record), *is_tainted, Value::Bool(true)),
        NodeAction::Release {
            was_unschedulable: true,
        } => (None, false, Value::Bool(true)),
        NodeAction::Release { .. } => (None, false, Value::Null),
    };
    let mut spec = Map::from_iter([("unschedulable".to_owned(), unschedulable)]);
    if is_tainted != self::is_tainted(node) {
        spec.insert("taints".to_owned(), patched_taints(node, is_tainted));
    }
    let excludes = matches!(action, NodeAction::Cordon { record, .. } if record.is_excluded);
    let mut labels = exclusion_changes(node, excludes);
    labels.insert(HELD_LABEL, written.and(Some("true")));
    json!({
        "metadata": {
            "resourceVersion": node.metadata.resource_version,
            "annotations": annotations(written),
            "labels": labels,
        },
        "spec": spec,
    })
}

/// The new value of `spec.taints` for a merge patch: the node's other taints, plus the drain taint if `is_tainted`.
pub(crate) fn patched_taints(node: &Node, is_tainted: bool) -> Value {
    let others = taints(node)
        .iter()
        .filter(|taint| !is_drain_taint(taint))
        .cloned();
    let drain_taint = is_tainted.then(|| Taint {
        key: DRAIN_TAINT.to_owned(),
        effect: DRAIN_TAINT_EFFECT.to_owned(),
        ..Taint::default()
    });
    let taints: Vec<Taint> = others.chain(drain_taint).collect();
    if taints.is_empty() {
        Value::Null
    } else {
        json!(taints)
    }
}

fn taints(node: &Node) -> &[Taint] {
    node.spec
        .as_ref()
        .and_then(|spec| spec.taints.as_deref())
        .unwrap_or_default()
}

fn is_drain_taint(taint: &Taint) -> bool {
    taint.key == DRAIN_TAINT && taint.effect == DRAIN_TAINT_EFFECT
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(taints: &Value, annotation: Option<&str>) -> Node {
        serde_json::from_value(json!({
            "metadata": {"name": "one", "resourceVersion": "7", "annotations": {STATUS_ANNOTATION: annotation.unwrap_or("")}},
            "spec": {"taints": taints},
        }))
        .unwrap()
    }

    #[test]
    fn patches_keep_foreign_taints_and_have_a_precondition() {
        let record = NodeRecord {
            was_unschedulable: true,
            ..NodeRecord::default()
        };
        let cordon = |is_tainted| NodeAction::Cordon {
            record: record.clone(),
            is_tainted,
            is_restored: false,
        };
        let foreign = json!([{"key": "other", "effect": "NoExecute"}]);
        let ours = json!({"key": DRAIN_TAINT, "effect": DRAIN_TAINT_EFFECT});
        let patch_of = |taints: &Value, action| patch(&node(taints, None), &action);
        let patched = patch_of(&foreign, cordon(true));
        assert_eq!(patched["metadata"]["resourceVersion"], "7");
        assert_eq!(patched["spec"]["unschedulable"], true);
        assert_eq!(patched["spec"]["taints"], json!([foreign[0], ours]));
        assert_eq!(
            patch_of(&json!([foreign[0], ours]), cordon(true))["spec"].get("taints"),
            None
        );
        let written = patched["metadata"]["annotations"][STATUS_ANNOTATION]
            .as_str()
            .unwrap();
        assert_eq!(
            super::record(&node(&foreign, Some(written))),
            Some(record.clone())
        );

        let release = |was_unschedulable| NodeAction::Release { was_unschedulable };
        let patched = patch_of(&json!([foreign[0], ours]), release(false));
        assert_eq!(patched["spec"]["taints"], foreign);
        assert_eq!(patched["spec"]["unschedulable"], Value::Null);
        assert_eq!(patched["metadata"]["annotations"][STATUS_ANNOTATION], Value::Null);
        assert_eq!(
            patch_of(&json!([ours]), release(true))["spec"]["taints"],
            Value::Null
        );
        assert_eq!(
            patch_of(&json!([ours]), release(true))["spec"]["unschedulable"],
            true
        );
    }

    #[test]
    fn autoscalers_are_kept_off_a_node_only_while_it_drains() {
        use drydock_client::nodemaintenance::Stage;

        const DISABLED: &str = "cluster-autoscaler.kubernetes.io/scale-down-disabled";
        let cordon = |stage, message: &str| NodeAction::Cordon {
            record: NodeRecord {
                maintenances: vec![RecordedMaintenance {
                    name: "m".to_owned(),
                    uid: String::new(),
                    stage,
                }],
                message: message.to_owned(),
                ..NodeRecord::default()
            },
            is_tainted: false,
            is_restored: false,
        };
        let mut node = json!({"metadata": {"name": "one"}});
        for (action, is_protected) in [
            (cordon(Stage::Cordon, ""), false),
            (cordon(Stage::Drain, "Draining"), true),
            (NodeAction::FixMetadata(OutdatedMetadata::default()), true),
            (cordon(Stage::Drain, drydock_drain::phrases::DRAINED), false),
            (cordon(Stage::Drain, "Draining"), true),
            (
                NodeAction::Release {
                    was_unschedulable: false,
                },
                false,
            ),
        ] {
            let patch = patch(&crate::fixtures::typed(node.clone()), &action);
            crate::fixtures::merge(&mut node, &patch);
            let found = node["metadata"]["annotations"][DISABLED].as_str();
            assert_eq!(found, is_protected.then_some("true"), "{action:?}");
        }
        assert_eq!(node["metadata"]["annotations"], json!({}));
    }

    #[test]
    fn write_record_changes_only_annotations() {
        let record = NodeRecord::default();
        let patched = patch(&node(&json!([]), None), &NodeAction::WriteRecord { record });
        assert_eq!(patched["metadata"]["resourceVersion"], "7");
        assert!(patched["metadata"]["annotations"][STATUS_ANNOTATION].is_string());
        assert!(patched.get("spec").is_none());
    }

    #[test]
    fn annotation_that_cannot_be_parsed_counts_as_absent() {
        assert_eq!(super::record(&node(&json!([]), Some("{"))), None);
    }
}
