//! Recognizes a NodeMaintenance that a snapshot of Drydock's store has brought back after its nodes returned to service.
//!
//! A maintenance lists a node in its status only once the node is cordoned and has a *record*, the annotation that names the
//! node's maintenances. Drydock removes both only after the maintenance has ended, or has stopped selecting the node. So if an
//! unfinished maintenance lists a node that has neither, the stored maintenance is older than what has happened to the node.

use std::borrow::Borrow;
use std::cell::LazyCell;

use drydock_client::nodemaintenance::{NodeMaintenance, RESTORED_ANNOTATION, Stage, WAS_RESTORED_ANNOTATION};
use k8s_openapi::api::core::v1::Node;

use crate::maintenance::maintenance_nodes::{MaintenanceNodes, bound_uid, start_time};
use crate::maintenance::node_record::is_under_maintenance;
use crate::maintenance::node_release::released_from;
use crate::nodes::is_cordoned;

/// The name of a node that is back in service, although the maintenance says that it keeps that node cordoned. `None` also if the
/// maintenance is already known to be restored. `node_named` looks up a node.
///
/// A cache that lags gives the same picture, so confirm the result by consistent reads.
pub fn returned_node<N: Borrow<Node>>(
    maintenance: &NodeMaintenance,
    node_named: impl Fn(&str) -> Option<N>,
) -> Option<&str> {
    let metadata = &maintenance.metadata;
    let mut annotations = metadata.annotations.iter();
    let is_known = annotations
        .any(|all| all.contains_key(RESTORED_ANNOTATION) || all.contains_key(WAS_RESTORED_ANNOTATION));
    let is_unfinished = matches!(maintenance.spec.stage, Stage::Cordon | Stage::Drain)
        && metadata.deletion_timestamp.is_none();
    if is_known || !is_unfinished {
        return None;
    }
    let selection = LazyCell::new(|| MaintenanceNodes::of(maintenance));
    let has_returned = |node: &Node| {
        !is_cordoned(node)
            && !is_under_maintenance(node)
            && !is_released(node, maintenance)
            && is_original(node, maintenance)
            && selection.contains(node)
    };
    let listed = maintenance.status.as_ref()?.node_statuses.iter();
    listed
        .map(|status| status.node_ref.name.as_str())
        .find(|name| node_named(name).is_some_and(|node| has_returned(node.borrow())))
}

/// Whether a user has released the node from the maintenance by force.
fn is_released(node: &Node, maintenance: &NodeMaintenance) -> bool {
    let ids = [&maintenance.metadata.uid, &maintenance.metadata.name].map(Option::as_deref);
    released_from(node).any(|id| ids.contains(&Some(id)))
}

/// Whether the node is certainly the one that the maintenance has cordoned, and not a new node of the same name.
fn is_original(node: &Node, maintenance: &NodeMaintenance) -> bool {
    if let Some(uid) = bound_uid(maintenance) {
        return node.metadata.uid.as_ref() == Some(uid);
    }
    let created = node.metadata.creation_timestamp.as_ref();
    created
        .zip(start_time(maintenance))
        .is_some_and(|(created, started)| created.0 < started)
}

#[cfg(test)]
mod tests {
    use drydock_client::nodemaintenance::{RELEASED_ANNOTATION, STATUS_ANNOTATION};
    use drydock_client::noderollout::MEMBER_UID_ANNOTATION;
    use serde_json::{Value, from_value, json};

    use super::*;

    const START: &str = "2027-01-02T00:00:00Z";

    /// Sets the fields with these JSON pointers.
    fn changed(mut object: Value, changes: &Value) -> Value {
        for (pointer, value) in changes.as_object().unwrap() {
            let field = pointer
                .split('/')
                .skip(1)
                .fold(&mut object, |at, key| &mut at[key]);
            *field = value.clone();
        }
        object
    }

    /// Whether a drain of a pool counts as restored. Without changes, it lists a node that is gone and an older one in service.
    fn is_noticed(maintenance_changes: &Value, node_changes: &Value) -> bool {
        let pool = json!({"matchExpressions": [{"key": "pool", "operator": "In", "values": ["a"]}]});
        let listed = ["gone", "one"].map(|name| json!({"nodeRef": {"name": name}}));
        let maintenance = json!({
            "metadata": {"name": "m", "uid": "m-uid"},
            "spec": {"stage": "Drain", "nodeSelector": {"nodeSelectorTerms": [pool]}},
            "status": {"startTime": START, "nodeStatuses": listed},
        });
        let node = json!({"metadata": {
            "name": "one", "uid": "one-uid", "labels": {"pool": "a"}, "creationTimestamp": "2027-01-01T00:00:00Z",
        }});
        let maintenance: NodeMaintenance = from_value(changed(maintenance, maintenance_changes)).unwrap();
        let node: Node = from_value(changed(node, node_changes)).unwrap();
        returned_node(&maintenance, |name| (name == "one").then_some(&node)) == Some("one")
    }

    fn annotated(key: &str, value: &str) -> Value {
        json!({"/metadata/annotations": {key: value}})
    }

    #[test]
    fn only_an_unfinished_maintenance_that_lists_the_node_counts_and_only_once() {
        let stages = json!([{"name": "Drain", "startTimestamp": START}]);
        for (changes, expected) in [
            (json!({}), true),
            (json!({"/spec/stage": "Cordon"}), true),
            (
                json!({"/status/startTime": null, "/status/stageStatuses": stages}),
                true,
            ),
            (json!({"/status": null}), false),
            (json!({"/status/nodeStatuses": []}), false),
            (json!({"/spec/stage": "Complete"}), false),
            (json!({"/metadata/deletionTimestamp": START}), false),
            (annotated(RESTORED_ANNOTATION, START), false),
            (annotated(WAS_RESTORED_ANNOTATION, START), false),
        ] {
            assert_eq!(is_noticed(&changes, &json!({})), expected, "{changes}");
        }
    }

    #[test]
    fn what_else_can_happen_to_a_node_in_a_drain_is_no_restore() {
        let record = json!({"maintenances": [{"name": "m", "uid": "m-uid", "stage": "Drain"}]});
        for (what, changes) in [
            ("uncordoned", annotated(STATUS_ANNOTATION, &record.to_string())),
            (
                "uncordoned, with a damaged record",
                annotated(STATUS_ANNOTATION, "{"),
            ),
            ("its record was removed", json!({"/spec/unschedulable": true})),
            ("released", annotated(RELEASED_ANNOTATION, "other,m-uid")),
            ("released by name", annotated(RELEASED_ANNOTATION, "m")),
            ("relabeled", json!({"/metadata/labels/pool": "b"})),
            (
                "replaced",
                json!({"/metadata/creationTimestamp": "2027-01-03T00:00:00Z"}),
            ),
            ("replaced at once", json!({"/metadata/creationTimestamp": START})),
        ] {
            assert!(!is_noticed(&json!({}), &changes), "{what}");
        }
        assert!(is_noticed(&json!({}), &annotated(RELEASED_ANNOTATION, "other")));
    }

    #[test]
    fn a_bound_maintenance_knows_its_node_by_uid_and_not_by_age() {
        let bound_to = |uid| annotated(MEMBER_UID_ANNOTATION, uid);
        assert!(is_noticed(
            &bound_to("one-uid"),
            &json!({"/metadata/creationTimestamp": START})
        ));
        assert!(!is_noticed(&bound_to("former-uid"), &json!({})));
    }
}
