//! Warns that a NodeMaintenance's selector names nodes that are gone, or that never existed. The maintenance stays until somebody
//! completes it, and does not select a later node of such a name.

use std::collections::BTreeMap;

use drydock_client::nodemaintenance::{NodeMaintenance, NodeSelector, Stage};
use drydock_drain::maintenance::maintenance_nodes::HOSTNAME;
use drydock_drain::text::names::truncated;
use k8s_openapi::api::core::v1::Node;

/// How many nodes a warning names.
const MAX_NAMED: usize = 5;

/// The warning about a maintenance that names nodes that do not exist.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MissingNodes {
    /// Which nodes or hostname labels are missing, and what follows from that.
    pub message: String,
    /// The sentence that introduces `command`.
    pub advice: &'static str,
    /// The command that ends the maintenance.
    pub command: String,
}

impl MissingNodes {
    /// The warning for this maintenance. It is derived from the maintenance's status, so it needs no permission to read nodes.
    pub fn of(maintenance: &NodeMaintenance) -> Option<Self> {
        Self::among(maintenance, &[])
    }

    /// Like `of`, but the warning also points out a likely mistake: the selector uses the name of one of `nodes` as a hostname
    /// label value, while that node's label differs.
    pub fn among(maintenance: &NodeMaintenance, nodes: &[Node]) -> Option<Self> {
        let (name, missing) = (
            maintenance.metadata.name.as_ref()?,
            UnmatchedEntries::of(maintenance)?,
        );
        let UnmatchedEntries {
            count,
            selected,
            verb,
            left_out,
            ..
        } = missing;
        let names: Vec<_> = missing.candidates.keys().copied().collect();
        // Name the missing nodes only if they are few and known exactly: the status of a large maintenance does not list all its
        // nodes.
        let which = if names.len() == count && count <= MAX_NAMED {
            names.join(", ")
        } else {
            format!("{count} of {}", count + selected)
        };
        let message = if !left_out.is_empty() {
            let new: Vec<_> = left_out.iter().take(MAX_NAMED).map(String::as_str).collect();
            format!(
                "The maintenance {name} does not {verb} the nodes that were created after it started ({}).",
                new.join(", ")
            )
        } else if missing.hostnames().next().is_some() {
            let values = if count == 1 { "a value" } else { "values" };
            let found = missing
                .hostnames()
                .filter_map(|hostname| other_hostname(hostname, nodes));
            format!(
                "The maintenance {name} selects {values} of the label {HOSTNAME} that no node has ({which}).{}",
                found.take(MAX_NAMED).collect::<String>()
            )
        } else {
            let gone = if count == 1 {
                "a node that is gone"
            } else {
                "nodes that are gone"
            };
            format!(
                "The maintenance {name} names {gone} ({which}). It will not {verb} a new node of the same name."
            )
        };
        Some(Self {
            message,
            advice: if selected == 0 {
                "The maintenance selects no node, so complete it:"
            } else {
                "Complete the maintenance once its other nodes may return to service:"
            },
            command: format!("kubectl drydock complete {name}"),
        })
    }

    /// The names of the few nodes that the caller should read and pass to [`Self::among`].
    pub fn nodes_to_read(maintenance: &NodeMaintenance) -> Vec<&str> {
        UnmatchedEntries::of(maintenance)
            .map_or_else(Vec::new, |missing| missing.hostnames().take(MAX_NAMED).collect())
    }

    /// Like [`Self::of`], but `None` unless the maintenance's selector lists this node.
    pub fn naming(maintenance: &NodeMaintenance, node: &str) -> Option<Self> {
        let nodes = named_nodes(maintenance.spec.node_selector.as_ref()?)?;
        Self::of(maintenance).filter(|_| nodes.contains_key(node))
    }

    /// The message followed by the advice, and the command.
    pub fn into_hint(self) -> (String, Option<String>) {
        (format!("{} {}", self.message, self.advice), Some(self.command))
    }
}

/// The node names and hostnames in a maintenance's selector that match no node. Computed only in the stages `Cordon` and `Drain`.
struct UnmatchedEntries<'a> {
    /// The names and hostnames that may be unmatched, because the maintenance's status lists no node of that name. Each maps to
    /// the field or label key that it is matched against.
    candidates: BTreeMap<&'a str, &'static str>,
    count: usize,
    selected: usize,
    /// What the maintenance does to a node: "cordon" or "drain".
    verb: &'static str,
    /// The nodes that have one of the names, but are newer than the maintenance.
    left_out: &'a [String],
}

impl<'a> UnmatchedEntries<'a> {
    fn of(maintenance: &'a NodeMaintenance) -> Option<Self> {
        let status = maintenance.status.as_ref()?;
        let verb = match maintenance.spec.stage {
            _ if maintenance.metadata.deletion_timestamp.is_some() => return None,
            Stage::Cordon => "cordon",
            Stage::Drain => "drain",
            _ => return None,
        };
        let mut candidates = named_nodes(maintenance.spec.node_selector.as_ref()?)?;
        let selected = usize::try_from(status.selected_nodes?).ok()?;
        let count = candidates
            .len()
            .checked_sub(selected)
            .filter(|count| *count > 0)?;
        for present in &status.node_statuses {
            candidates.remove(present.node_ref.name.as_str());
        }
        Some(Self {
            candidates,
            count,
            selected,
            verb,
            left_out: &status.left_out_nodes,
        })
    }

    fn hostnames(&self) -> impl Iterator<Item = &'a str> {
        let labels = self.candidates.iter().filter(|(_, key)| **key == HOSTNAME);
        labels.map(|(value, _)| *value)
    }
}

/// A sentence with a leading space, if the node of this name has a different value in its hostname label, or lacks the label.
fn other_hostname(name: &str, nodes: &[Node]) -> Option<String> {
    let node = nodes
        .iter()
        .find(|node| node.metadata.name.as_deref() == Some(name))?;
    match node
        .metadata
        .labels
        .as_ref()
        .and_then(|labels| labels.get(HOSTNAME))
    {
        Some(value) if value == name => None,
        Some(value) => Some(format!(" The node {name} has {HOSTNAME}={}.", truncated(value))),
        None => Some(format!(" The node {name} lacks that label.")),
    }
}

/// The node names or hostnames that the selector lists, each with the field or label key that it is matched against. `None` if
/// the selector has any other kind of term.
fn named_nodes(selector: &NodeSelector) -> Option<BTreeMap<&str, &'static str>> {
    let mut names = BTreeMap::new();
    for term in &selector.node_selector_terms {
        let (only, key) = match (term.match_fields.as_slice(), term.match_expressions.as_slice()) {
            ([field], []) => (field, "metadata.name"),
            ([], [label]) => (label, HOSTNAME),
            _ => return None,
        };
        if only.key != key || only.operator != "In" {
            return None;
        }
        names.extend(only.values.iter().map(|value| (value.as_str(), key)));
    }
    Some(names)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_node_is_gone_only_if_it_is_selected_by_its_name() {
        let selecting = |list: &str, key: &str| -> NodeMaintenance {
            let term = json!({list: [{"key": key, "operator": "In", "values": ["a"]}]});
            let spec = json!({"stage": "Drain", "nodeSelector": {"nodeSelectorTerms": [term]}});
            serde_json::from_value(
                json!({"metadata": {"name": "m"}, "spec": spec, "status": {"selectedNodes": 0}}),
            )
            .unwrap()
        };
        let by_name = selecting("matchFields", "metadata.name");
        assert!(MissingNodes::of(&by_name).unwrap().message.contains("gone"));
        assert!(MissingNodes::nodes_to_read(&by_name).is_empty());
        let by_label = selecting("matchExpressions", HOSTNAME);
        assert_eq!(MissingNodes::nodes_to_read(&by_label), ["a"]);
        for (name, labels, expected) in [
            ("b", json!({HOSTNAME: "b"}), "no node has (a)."),
            (
                "a",
                json!({HOSTNAME: "a.example.com"}),
                "The node a has kubernetes.io/hostname=a.example.com.",
            ),
            ("a", json!({}), "The node a lacks that label."),
        ] {
            let node = serde_json::from_value(json!({"metadata": {"name": name, "labels": labels}})).unwrap();
            let message = MissingNodes::among(&by_label, &[node]).unwrap().message;
            assert!(
                message.contains(expected) && !message.contains("gone"),
                "{message}"
            );
        }
    }

    #[test]
    fn only_an_active_maintenance_that_lists_its_nodes_can_miss_some() {
        const HOST: &str = "kubernetes.io/hostname";
        for (stage, key, selected, listed, expected) in [
            ("Drain", HOST, Some(0), None, Some("a, b")),
            ("Cordon", HOST, Some(1), Some("a"), Some("b")),
            ("Drain", HOST, Some(1), None, Some("1 of 2")),
            ("Drain", HOST, Some(2), None, None),
            ("Drain", HOST, None, None, None),
            ("Drain", "pool", Some(0), None, None),
            ("Complete", HOST, Some(0), None, None),
        ] {
            let term = json!({"matchExpressions": [{"key": key, "operator": "In", "values": ["a", "b"]}]});
            let listed = Vec::from_iter(listed.map(|name| json!({"nodeRef": {"name": name}})));
            let maintenance = json!({
                "metadata": {"name": "m"}, "spec": {"stage": stage, "nodeSelector": {"nodeSelectorTerms": [term]}},
                "status": {"selectedNodes": selected, "nodeStatuses": listed},
            });
            let found = MissingNodes::of(&serde_json::from_value(maintenance.clone()).unwrap());
            let which = found
                .as_ref()
                .and_then(|one| one.message.split(['(', ')']).nth(1));
            assert_eq!(which, expected, "{maintenance}");
        }
    }
}
