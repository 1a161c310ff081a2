//! Copies the mutable fields of a rollout's template to its maintenances. Pure functions.
//!
//! Each maintenance records the values that it was last given. Only a field that differs from that record is copied, so that an
//! operator can still change the field for one node, on that node's maintenance.

use drydock_client::nodemaintenance::NodeMaintenance;
use drydock_client::noderollout::{MUTABLE_TEMPLATE_FIELDS, NodeRollout, TEMPLATE_ANNOTATION};
use drydock_machinery::rollout::mutable_options;
use kube::ResourceExt as _;
use serde_json::{Map, Value, json};

/// The annotation of a new maintenance; `None` if the template sets none of the fields.
pub(super) fn annotation(rollout: &NodeRollout) -> Option<(String, String)> {
    let options = mutable_options(&rollout.spec.template);
    (!options.is_empty()).then(|| (TEMPLATE_ANNOTATION.to_owned(), Value::Object(options).to_string()))
}

/// The merge patch that brings the template's changes to this maintenance, if there are any.
pub(super) fn update(rollout: &NodeRollout, child: &NodeMaintenance) -> Option<Value> {
    let options = mutable_options(&rollout.spec.template);
    let recorded = child.annotations().get(TEMPLATE_ANNOTATION);
    let recorded: Map<String, Value> = recorded
        .and_then(|text| serde_json::from_str(text).ok())
        .unwrap_or_default();
    let changes: Map<String, Value> = MUTABLE_TEMPLATE_FIELDS
        .into_iter()
        .filter(|field| options.get(*field) != recorded.get(*field))
        .map(|field| (field.to_owned(), options.get(field).cloned().unwrap_or_default()))
        .collect();
    (!changes.is_empty()).then(|| {
        let annotations = json!({TEMPLATE_ANNOTATION: annotation(rollout).map(|(_, record)| record)});
        json!({"metadata": {"uid": child.uid(), "annotations": annotations}, "spec": changes})
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::typed;

    fn rollout(template: &Value) -> NodeRollout {
        typed(json!({"spec": {"template": template}}))
    }

    #[test]
    fn only_what_has_changed_in_the_template_reaches_a_maintenance() {
        let first = json!({"unmanagedPods": "Evict", "busyPodTimeoutSeconds": 60});
        let (key, record) = annotation(&rollout(&first)).unwrap();
        // Somebody has ended the wait on this one node.
        let child: NodeMaintenance = typed(json!({
            "metadata": {"name": "m", "uid": "u", "annotations": {key: record}},
            "spec": {"unmanagedPods": "Evict", "busyPodTimeoutSeconds": 0},
        }));
        assert!(update(&rollout(&first), &child).is_none());
        let second = json!({"emptyDirPods": "Evict", "busyPodTimeoutSeconds": 60});
        let patch = update(&rollout(&second), &child).unwrap();
        assert_eq!(
            patch["spec"],
            json!({"unmanagedPods": null, "emptyDirPods": "Evict"})
        );
        assert!(update(&rollout(&second), &typed(patch)).is_none());
    }
}
