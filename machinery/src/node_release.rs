//! The patch that takes a node back from its maintenances. It needs the host's API only.

use std::collections::BTreeSet;

use drydock_client::nodemaintenance::{
    DRAIN_TAINT, EXCLUDE_FROM_LOAD_BALANCERS_LABEL, HELD_LABEL, RELEASED_ANNOTATION, STATUS_ANNOTATION,
};
use k8s_openapi::api::core::v1::Node;
use serde::Deserialize;
use serde_json::{Map, Value, json};

/// The value with which a maintenance sets [`EXCLUDE_FROM_LOAD_BALANCERS_LABEL`]. With any other the label is somebody else's.
pub const EXCLUSION_VALUE: &str = "drydock";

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

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Record {
    maintenances: Vec<Holder>,
    was_unschedulable: Option<bool>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Holder {
    name: String,
    uid: String,
}

fn annotation<'a>(node: &'a Node, key: &str) -> Option<&'a str> {
    node.metadata.annotations.as_ref()?.get(key).map(String::as_str)
}

/// The maintenances that the node was released from by force: UIDs, or names where the record had no UID.
pub fn released_from(node: &Node) -> impl Iterator<Item = &str> {
    let mark = annotation(node, RELEASED_ANNOTATION).unwrap_or_default();
    mark.split(',').filter(|one| !one.is_empty())
}

/// Whether a maintenance has excluded the node from load balancers.
#[must_use]
pub fn is_excluded(node: &Node) -> bool {
    let labels = node.metadata.labels.as_ref();
    let value = labels.and_then(|all| all.get(EXCLUDE_FROM_LOAD_BALANCERS_LABEL));
    value.is_some_and(|value| value == EXCLUSION_VALUE)
}

/// Removes the record, Drydock's labels and the drain taint. `None` if there is nothing to remove.
#[must_use]
pub fn release(node: &Node, mark: Mark) -> Option<Release> {
    let text = annotation(node, STATUS_ANNOTATION);
    let taints = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
    let (ours, others): (Vec<_>, Vec<_>) = taints.partition(|taint| taint.key == DRAIN_TAINT);
    let is_labeled = node
        .metadata
        .labels
        .iter()
        .any(|labels| labels.contains_key(HELD_LABEL));
    let unmarks = mark == Mark::Remove && annotation(node, RELEASED_ANNOTATION).is_some();
    if text.is_none() && ours.is_empty() && !is_labeled && !unmarks && !is_excluded(node) {
        return None;
    }
    let record: Record = text
        .and_then(|text| serde_json::from_str(text).ok())
        .unwrap_or_default();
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
    let is_cordoned = node.spec.as_ref().and_then(|spec| spec.unschedulable) == Some(true);
    let uncordons = is_cordoned && record.was_unschedulable == Some(false);
    let mut spec = Map::new();
    if uncordons {
        spec.insert("unschedulable".to_owned(), Value::Null);
    }
    if !ours.is_empty() {
        spec.insert("taints".to_owned(), json!((!others.is_empty()).then_some(others)));
    }
    let mut labels = Map::from_iter([(HELD_LABEL.to_owned(), Value::Null)]);
    if is_excluded(node) {
        labels.insert(EXCLUDE_FROM_LOAD_BALANCERS_LABEL.to_owned(), Value::Null);
    }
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
    use super::*;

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

    #[test]
    fn only_the_own_exclusion_from_load_balancers_is_removed() {
        let labels = |value: &str| {
            let node = json!({"metadata": {"labels": {EXCLUDE_FROM_LOAD_BALANCERS_LABEL: value}}});
            let release = release(&serde_json::from_value(node).unwrap(), Mark::Keep)?;
            Some(release.patch["metadata"]["labels"].clone())
        };
        let removed = json!({HELD_LABEL: null, EXCLUDE_FROM_LOAD_BALANCERS_LABEL: null});
        assert_eq!(labels(EXCLUSION_VALUE), Some(removed));
        assert_eq!(labels(""), None);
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
}
