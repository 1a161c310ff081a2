//! The patch that takes a node back from its maintenances. It needs the host's API only.

use std::collections::BTreeSet;

use drydock_client::nodemaintenance::{DRAIN_TAINT, HELD_LABEL, RELEASED_ANNOTATION, STATUS_ANNOTATION};
use k8s_openapi::api::core::v1::Node;
use serde_json::{Map, Value, json};

use crate::maintenance::node_record::{cordon, is_under_maintenance};
use crate::metadata::annotation;
use crate::nodes::is_cordoned;
use crate::nodes::load_balancers::exclusion_changes;

/// What happens to the mark that keeps maintenances from taking the node again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mark {
    /// It stays as it is.
    Keep,
    /// The maintenances in the node's record are added to it: a forced release.
    Set,
    /// It is removed, so that nothing of Drydock is left on the node.
    Remove,
}

/// How to release a node.
#[derive(Debug, Clone, PartialEq)]
pub struct Release {
    /// A merge patch with the node's resource version. After a conflict, read the node again.
    pub patch: Value,
    /// The names of the maintenances in the node's record.
    pub maintenances: Vec<String>,
    /// Whether the patch uncordons the node: only if the record says that it was schedulable before.
    pub uncordons: bool,
}

/// The maintenances that the node was released from by force: UIDs, or names where the record had no UID.
pub fn released_from(node: &Node) -> impl Iterator<Item = &str> {
    let mark = annotation(&node.metadata, RELEASED_ANNOTATION).unwrap_or_default();
    mark.split(',').filter(|one| !one.is_empty())
}

/// Removes the record, Drydock's labels and the drain taint. `None` if there is nothing to remove.
pub fn release(node: &Node, mark: Mark) -> Option<Release> {
    let taints = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
    let (ours, others): (Vec<_>, Vec<_>) = taints.partition(|taint| taint.key == DRAIN_TAINT);
    let mut labels = exclusion_changes(node, false);
    let is_labeled = node
        .metadata
        .labels
        .iter()
        .any(|all| all.contains_key(HELD_LABEL))
        || !labels.is_empty();
    let unmarks = mark == Mark::Remove && annotation(&node.metadata, RELEASED_ANNOTATION).is_some();
    if !is_under_maintenance(node) && ours.is_empty() && !is_labeled && !unmarks {
        return None;
    }
    let record = cordon(node);
    let mut annotations = Map::from_iter([(STATUS_ANNOTATION.to_owned(), Value::Null)]);
    if unmarks {
        annotations.insert(RELEASED_ANNOTATION.to_owned(), Value::Null);
    } else if mark == Mark::Set && !record.maintenances.is_empty() {
        let holders = record.maintenances.iter();
        let ids = holders.map(|one| {
            if one.uid.is_empty() {
                one.name.as_str()
            } else {
                one.uid.as_str()
            }
        });
        let ids: BTreeSet<&str> = ids.chain(released_from(node)).collect();
        let ids: Vec<&str> = ids.into_iter().collect();
        annotations.insert(RELEASED_ANNOTATION.to_owned(), json!(ids.join(",")));
    }
    let uncordons = is_cordoned(node) && record.was_unschedulable == Some(false);
    let mut spec = Map::new();
    if uncordons {
        spec.insert("unschedulable".to_owned(), Value::Null);
    }
    if !ours.is_empty() {
        spec.insert("taints".to_owned(), json!((!others.is_empty()).then_some(others)));
    }
    labels.insert(HELD_LABEL, None);
    Some(Release {
        patch: json!({
            "metadata": {
                "resourceVersion": node.metadata.resource_version,
                "annotations": annotations,
                "labels": labels,
            },
            "spec": spec,
        }),
        maintenances: record.maintenances.into_iter().map(|one| one.name).collect(),
        uncordons,
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use drydock_client::nodemaintenance::{EXCLUDE_FROM_LOAD_BALANCERS_LABEL, EXCLUDED_LABEL, Stage};

    use super::*;
    use crate::maintenance::node_record::{NodeRecord, RecordedMaintenance};

    fn node(record: &str) -> Node {
        serde_json::from_value(json!({
            "metadata": {"annotations": {STATUS_ANNOTATION: record, RELEASED_ANNOTATION: "u0"}},
            "spec": {"unschedulable": true, "taints": [
                {"key": DRAIN_TAINT, "effect": "NoSchedule"}, {"key": "gpu", "effect": "NoSchedule"},
            ]},
        }))
        .unwrap()
    }

    #[test]
    fn only_a_node_known_to_have_been_schedulable_is_uncordoned() {
        let spec = |record| release(&node(record), Mark::Keep).unwrap().patch["spec"].clone();
        let taints = json!([{"key": "gpu", "effect": "NoSchedule"}]);
        assert_eq!(
            spec(r#"{"wasUnschedulable":false}"#),
            json!({"unschedulable": null, "taints": taints})
        );
        assert_eq!(spec(r#"{"wasUnschedulable":true}"#), json!({"taints": taints}));
        assert_eq!(spec("{"), json!({"taints": taints}));
        assert_eq!(release(&Node::default(), Mark::Set), None);
    }

    fn labeled(value: Option<&str>, is_marked: bool) -> Node {
        let exclusion = value.map(|value| (EXCLUDE_FROM_LOAD_BALANCERS_LABEL, value));
        let mark = is_marked.then_some((EXCLUDED_LABEL, "true"));
        let labels: BTreeMap<_, _> = exclusion.into_iter().chain(mark).collect();
        serde_json::from_value(json!({"metadata": {"labels": labels}})).unwrap()
    }

    #[test]
    fn only_the_own_exclusion_from_load_balancers_is_removed() {
        let (exclusion, mark) = (EXCLUDE_FROM_LOAD_BALANCERS_LABEL, EXCLUDED_LABEL);
        for (value, is_marked, removed) in [
            (
                "true",
                true,
                Some(json!({HELD_LABEL: null, exclusion: null, mark: null})),
            ),
            ("drydock", false, Some(json!({HELD_LABEL: null, exclusion: null}))),
            ("taken-over", true, Some(json!({HELD_LABEL: null, mark: null}))),
            ("true", false, None),
            ("", false, None),
        ] {
            let release = release(&labeled(Some(value), is_marked), Mark::Keep);
            let labels = release.map(|one| one.patch["metadata"]["labels"].clone());
            assert_eq!(labels, removed, "{value} {is_marked}");
        }
    }

    #[test]
    fn an_exclusion_has_the_value_true_and_never_adopts_that_of_others() {
        let both = json!({EXCLUDE_FROM_LOAD_BALANCERS_LABEL: "true", EXCLUDED_LABEL: "true"});
        for (value, is_marked, expected) in [
            (None, false, both.clone()),
            (Some("drydock"), false, both),
            (Some("true"), true, json!({})),
            (Some("true"), false, json!({})),
        ] {
            let changes = exclusion_changes(&labeled(value, is_marked), true);
            assert_eq!(json!(changes), expected, "{value:?} {is_marked}");
        }
    }

    #[test]
    fn a_forced_release_adds_to_the_mark() {
        let node = node(r#"{"maintenances":[{"name":"a","uid":"u1"},{"name":"b"}]}"#);
        let mark = |mark| {
            release(&node, mark).unwrap().patch["metadata"]["annotations"]
                .get(RELEASED_ANNOTATION)
                .cloned()
        };
        assert_eq!(mark(Mark::Set), Some(json!("b,u0,u1")));
        assert_eq!(mark(Mark::Remove), Some(Value::Null));
        assert_eq!(mark(Mark::Keep), None);
    }

    #[test]
    fn a_release_reads_what_the_controller_has_recorded() {
        let record = NodeRecord {
            maintenances: vec![RecordedMaintenance {
                name: "kernel".to_owned(),
                uid: "kernel-uid".to_owned(),
                stage: Stage::Drain,
            }],
            ..NodeRecord::default()
        };
        let annotations = json!({STATUS_ANNOTATION: json!(record).to_string()});
        let node = json!({"metadata": {"annotations": annotations}, "spec": {"unschedulable": true}});
        let released = release(&serde_json::from_value(node).unwrap(), Mark::Set).unwrap();
        assert_eq!(
            (released.maintenances, released.uncordons),
            (vec!["kernel".to_owned()], true)
        );
        assert!(released.patch.to_string().contains("kernel-uid"));
    }
}
