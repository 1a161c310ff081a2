//! Splits maintenances and nodes into connected components: a maintenance belongs with its nodes, and with the maintenances that
//! share a node. The nodes of a pod group that is evicted as a whole belong together too. A reconciliation can skip a component
//! that has not changed and has nothing to do. Pure functions.

use std::collections::{BTreeMap, HashMap, HashSet};

use crate::controllers::nodemaintenance::index::PodGroup;
use crate::controllers::nodemaintenance::model::{Maintenance, NodeFacts};
use crate::controllers::nodemaintenance::nodes::position;

/// One connected component, as ascending indexes into the lists of maintenances and nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Component {
    pub(crate) maintenances: Vec<usize>,
    pub(crate) nodes: Vec<usize>,
}

/// A union-find structure: the parent of each element.
struct UnionFind(Vec<usize>);

impl UnionFind {
    /// The element that represents the set.
    fn root(&mut self, element: usize) -> usize {
        let mut root = element;
        while let Some(parent) = self.0.get(root).copied().filter(|parent| *parent != root) {
            root = parent;
        }
        // Path compression: point every element on the path at the root.
        let mut next = element;
        while let Some(parent) = self.0.get_mut(next).filter(|parent| **parent != root) {
            next = std::mem::replace(parent, root);
        }
        root
    }

    fn merge(&mut self, a: usize, b: usize) {
        let (a, b) = (self.root(a), self.root(b));
        if let Some(parent) = self.0.get_mut(a.max(b)) {
            *parent = a.min(b);
        }
    }
}

/// By pod group: the indexes of the group's nodes. `nodes` must be sorted by name.
///
/// A group's nodes are those that run a member, and those whose status annotation (`record`) says that their drain evicts the
/// group. A group is left out if none of its nodes is being drained.
pub(crate) fn group_nodes(
    groups: &[PodGroup],
    maintenances: &[Maintenance],
    nodes: &[NodeFacts],
) -> BTreeMap<String, Vec<usize>> {
    let find = |name: &String| position(nodes, name);
    let mut groups: BTreeMap<_, Vec<_>> = groups
        .iter()
        .map(|group| (group.name.clone(), group.nodes.iter().filter_map(find).collect()))
        .collect();
    for (index, node) in nodes.iter().enumerate() {
        for group in node.record.iter().flat_map(|record| record.groups.keys()) {
            if let Some(nodes) = groups.get_mut(group) {
                nodes.push(index);
            }
        }
    }
    let draining = maintenances.iter().filter(|one| one.is_draining());
    let drained: HashSet<_> = draining.flat_map(|one| &one.nodes).collect();
    groups.retain(|_, nodes| nodes.iter().any(|node| drained.contains(node)));
    groups
}

/// The components, in the order of their first nodes; components without a node come last.
///
/// `links` has the nodes of each pod group, which are put in one component. A node that is connected to no maintenance is
/// included only if `is_relevant` returns true for its index. `nodes` must be sorted by name.
pub(crate) fn components(
    maintenances: &[Maintenance],
    nodes: &[NodeFacts],
    links: &BTreeMap<String, Vec<usize>>,
    is_relevant: impl Fn(usize) -> bool,
) -> Vec<Component> {
    let count = nodes.len();
    let mut sets = UnionFind((0..count + maintenances.len()).collect());
    let mut numbers: HashMap<&str, usize> = HashMap::new();
    for (index, maintenance) in maintenances.iter().enumerate() {
        let number = count + index;
        numbers.insert(&maintenance.name, number);
        for node in &maintenance.nodes {
            sets.merge(number, *node);
        }
        // Also link the nodes in the maintenance's status: the maintenance may have changed a node that it no longer selects.
        let status = &maintenance.status;
        let listed = status.node_statuses.iter().map(|one| &one.node_ref.name);
        for name in listed.chain(&status.cordoned_before) {
            if let Some(node) = position(nodes, name) {
                sets.merge(number, node);
            }
        }
    }
    for (index, node) in nodes.iter().enumerate() {
        for named in node.record.iter().flat_map(|record| &record.maintenances) {
            if let Some(number) = numbers.get(named.name.as_str()) {
                sets.merge(*number, index);
            }
        }
    }
    for nodes in links.values() {
        for (a, b) in nodes.iter().zip(nodes.iter().skip(1)) {
            sets.merge(*a, *b);
        }
    }
    let mut found: BTreeMap<usize, Component> = BTreeMap::new();
    for index in 0..maintenances.len() {
        let root = sets.root(count + index);
        found.entry(root).or_default().maintenances.push(index);
    }
    for index in 0..count {
        let root = sets.root(index);
        if let Some(component) = found.get_mut(&root) {
            component.nodes.push(index);
        } else if is_relevant(index) {
            found.entry(root).or_default().nodes.push(index);
        }
    }
    found.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cache::node_state::{NodeRecord, RecordedMaintenance};
    use drydock_client::nodemaintenance::Stage;
    use jiff::Timestamp;

    fn maintenance(name: &str, nodes: &[usize]) -> Maintenance {
        Maintenance {
            name: name.to_owned(),
            uid: String::new(),
            created: Timestamp::UNIX_EPOCH,
            generation: None,
            stage: Stage::Drain,
            is_deleting: false,
            has_finalizer: true,
            nodes: nodes.to_vec(),
            ..Maintenance::default()
        }
    }

    fn nodes(count: usize) -> Vec<NodeFacts> {
        (0..count)
            .map(|index| NodeFacts {
                name: format!("node-{index}"),
                ..NodeFacts::default()
            })
            .collect()
    }

    fn found(maintenances: &[Maintenance], nodes: &[NodeFacts]) -> Vec<(Vec<usize>, Vec<usize>)> {
        components(maintenances, nodes, &BTreeMap::new(), |node| node == 5)
            .into_iter()
            .map(|component| (component.maintenances, component.nodes))
            .collect()
    }

    #[test]
    fn maintenances_that_share_nodes_belong_together() {
        let maintenances = [
            maintenance("a", &[0, 1]),
            maintenance("b", &[3]),
            maintenance("c", &[1, 2]),
            maintenance("none", &[]),
        ];
        assert_eq!(
            found(&maintenances, &nodes(6)),
            [
                (vec![0, 2], vec![0, 1, 2]),
                (vec![1], vec![3]),
                (vec![], vec![5]),
                (vec![3], vec![]),
            ]
        );
    }

    #[test]
    fn nodes_that_a_maintenance_has_left_still_belong_to_it() {
        let mut nodes = nodes(3);
        nodes[1].record = Some(NodeRecord {
            maintenances: vec![RecordedMaintenance {
                name: "a".to_owned(),
                uid: String::new(),
                stage: Stage::Drain,
            }],
            ..NodeRecord::default()
        });
        let mut one = maintenance("a", &[0]);
        one.status.cordoned_before = vec!["node-2".to_owned()];
        assert_eq!(found(&[one], &nodes), [(vec![0], vec![0, 1, 2])]);
    }
}
