//! Finds the nodes that a maintenance may select, and the maintenances that a node may concern, without matching each maintenance
//! against each node. A cluster can keep a completed maintenance for every node.

use std::collections::HashMap;
use std::sync::Arc;

use drydock_client::nodemaintenance::{COMPLETION_FINALIZER, NodeMaintenance, Stage};
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt as _;

use crate::runtime::informer::Store;
use crate::runtime::informer::store_index::{Indexed, Term};

/// The index key of a maintenance that a change of any node may concern.
const ANY_NODE: Term<'static> = Term::Class("any node");

/// Names and labels, of which each selected node has at least one. `None` if a term of the selector requires neither.
fn required(maintenance: &NodeMaintenance) -> Option<Vec<Term<'_>>> {
    let mut required = Vec::new();
    for term in maintenance
        .spec
        .node_selector
        .iter()
        .flat_map(|one| &one.node_selector_terms)
    {
        if let Some(field) = term.match_fields.iter().find(|one| one.operator == "In") {
            required.extend(field.values.iter().map(|name| Term::Node(name)));
        } else {
            let labels = term.match_expressions.iter().filter(|one| one.operator == "In");
            let label = labels.min_by_key(|one| one.key != "kubernetes.io/hostname")?;
            required.extend(label.values.iter().map(|value| Term::Label(&label.key, value)));
        }
    }
    Some(required)
}

/// Whether the maintenance has no work on any node: it has not begun, or has released all its nodes.
fn is_at_rest(maintenance: &NodeMaintenance) -> bool {
    matches!(maintenance.spec.stage, Stage::Idle | Stage::Complete)
        && !maintenance
            .finalizers()
            .iter()
            .any(|one| one == COMPLETION_FINALIZER)
        && maintenance
            .status
            .iter()
            .all(|status| status.node_statuses.is_empty())
}

impl Indexed for NodeMaintenance {
    /// A maintenance at work depends on all nodes, for example as places for Drydock's own pods. One at rest only counts its own.
    fn terms(&self, add: &mut dyn FnMut(Term<'_>)) {
        let terms = is_at_rest(self).then(|| required(self)).flatten();
        terms.unwrap_or_else(|| vec![ANY_NODE]).into_iter().for_each(add);
    }
}

/// Whether the plan for any maintenance may depend on this version of a node.
pub(super) fn concerns_any(maintenances: &Store<NodeMaintenance>, node: &Node) -> bool {
    let labels = node.labels().iter().map(|(key, value)| Term::Label(key, value));
    let name = node.metadata.name.as_deref().map(Term::Node);
    let terms: Vec<_> = labels.chain(name).chain([ANY_NODE]).collect();
    maintenances.count("", &terms) > 0
}

/// Nodes, each with its index among all nodes.
type Nodes<'a> = Vec<(usize, &'a Node)>;

/// Looks up some of the nodes by the selectors of maintenances.
pub(super) struct NodeLookup<'a> {
    /// Sorted by name.
    nodes: Nodes<'a>,
    /// The same by the key and the value of a label. A key is added when a selector first requires it.
    by_label: HashMap<&'a str, HashMap<&'a str, Nodes<'a>>>,
}

impl<'a> NodeLookup<'a> {
    /// `all` must be sorted by name, and `indexes` must ascend.
    pub(super) fn new(all: &'a [Arc<Node>], indexes: impl IntoIterator<Item = usize>) -> Self {
        let nodes = indexes
            .into_iter()
            .filter_map(|index| Some((index, &**all.get(index)?)));
        Self {
            nodes: nodes.collect(),
            by_label: HashMap::new(),
        }
    }

    /// A superset of the nodes that the maintenance's selector matches. It is unordered, and may repeat a node.
    pub(super) fn candidates(&mut self, maintenance: &'a NodeMaintenance) -> Nodes<'a> {
        let Some(terms) = (!self.nodes.is_empty()).then(|| required(maintenance)).flatten() else {
            return self.nodes.clone();
        };
        let mut found = Vec::new();
        for term in terms {
            if let Term::Label(key, value) = term {
                found.extend(self.by_value(key).get(value).into_iter().flatten());
            } else if let Term::Node(name) = term {
                let at = self
                    .nodes
                    .binary_search_by_key(&Some(name), |(_, node)| node.metadata.name.as_deref());
                found.extend(at.ok().and_then(|at| self.nodes.get(at)));
            }
        }
        found
    }

    fn by_value(&mut self, key: &'a str) -> &HashMap<&'a str, Nodes<'a>> {
        self.by_label.entry(key).or_insert_with(|| {
            let mut by_value: HashMap<_, Vec<_>> = HashMap::new();
            for &(index, node) in &self.nodes {
                if let Some(value) = node.labels().get(key) {
                    by_value.entry(value.as_str()).or_default().push((index, node));
                }
            }
            by_value
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::fixtures::typed;

    fn nodes() -> [Arc<Node>; 3] {
        [("a", "web"), ("b", "web"), ("c", "db")].map(|(name, pool)| {
            let labels = json!({"kubernetes.io/hostname": name, "pool": pool});
            Arc::new(typed(json!({"metadata": {"name": name, "labels": labels}})))
        })
    }

    fn requirement(key: &str, operator: &str, value: &str) -> Value {
        json!({"key": key, "operator": operator, "values": [value]})
    }

    fn concerned(maintenance: NodeMaintenance) -> Vec<usize> {
        let (store, nodes) = (Store::synced_with(vec![maintenance]), nodes());
        (0..3)
            .filter(|index| concerns_any(&store, &nodes[*index]))
            .collect()
    }

    #[test]
    fn a_completed_maintenance_and_the_nodes_that_it_may_select_find_each_other() {
        let name = |operator, name| json!({"matchFields": [requirement("metadata.name", operator, name)]});
        let (web, host) = (
            requirement("pool", "In", "web"),
            requirement("kubernetes.io/hostname", "In", "b"),
        );
        for (terms, expected) in [
            (json!([name("In", "b")]), vec![1]),
            (json!([name("In", "gone")]), vec![]),
            (json!([name("NotIn", "b")]), vec![0, 1, 2]),
            (json!([{"matchExpressions": [web]}]), vec![0, 1]),
            (
                json!([{"matchExpressions": [web, host]}, name("In", "c")]),
                vec![1, 2],
            ),
            (
                json!([name("In", "a"), {"matchExpressions": [requirement("pool", "NotIn", "web")]}]),
                vec![0, 1, 2],
            ),
        ] {
            let spec = json!({"stage": "Complete", "nodeSelector": {"nodeSelectorTerms": terms}});
            let (maintenance, nodes) = (typed(json!({"metadata": {"name": "m"}, "spec": spec})), nodes());
            let found = NodeLookup::new(&nodes, 0..3).candidates(&maintenance);
            assert_eq!(
                found.iter().map(|one| one.0).collect::<Vec<_>>(),
                expected,
                "{terms}"
            );
            assert_eq!(concerned(maintenance), expected, "{terms}");
        }
    }

    #[test]
    fn every_node_concerns_a_maintenance_at_work() {
        let selector =
            json!({"nodeSelectorTerms": [{"matchExpressions": [requirement("pool", "In", "db")]}]});
        for (stage, finalizers, listed, expected) in [
            ("Idle", json!([]), json!([]), 1),
            ("Cordon", json!([]), json!([]), 3),
            ("Drain", json!([]), json!([]), 3),
            ("Complete", json!([COMPLETION_FINALIZER]), json!([]), 3),
            ("Complete", json!([]), json!([{"nodeRef": {"name": "a"}}]), 3),
        ] {
            let maintenance = typed(json!({
                "metadata": {"name": "m", "finalizers": finalizers},
                "spec": {"stage": stage, "nodeSelector": selector}, "status": {"nodeStatuses": listed},
            }));
            assert_eq!(concerned(maintenance).len(), expected, "{stage}");
        }
    }
}
