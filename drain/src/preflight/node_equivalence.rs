//! Which nodes the scheduler's filters cannot distinguish for a pod.
//!
//! Nodes form a group if they agree in their taints, in being schedulable, and in the labels that the pod and its volumes select
//! on. Label values that identify one node, such as its hostname, are ignored. If the pod or one of its volumes names such a
//! value, that node is evaluated individually.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::rc::Rc;

use k8s_openapi::api::core::v1::{Node, NodeSelector, Pod, Taint};

use super::index::pairs;
use super::memo::LruMemo;
use super::node_groups::NodeGroups;
use crate::leaves_last::nodes_of;
use crate::node_criteria::NodeCriteria;
use crate::nodes::is_cordoned;
use crate::placement::{Volumes, claims, is_node_ready};

pub(super) fn name(node: &Node) -> &str {
    node.metadata.name.as_deref().unwrap_or_default()
}

/// Whether the node is ready and not cordoned.
pub(super) fn is_schedulable(node: &Node) -> bool {
    is_node_ready(node) && !is_cordoned(node)
}

fn taints(node: &Node) -> impl Iterator<Item = &Taint> {
    node.spec.iter().flat_map(|spec| spec.taints.iter().flatten())
}

/// For each of the pod's volumes that has node affinity, the selector of the nodes that can use it.
pub(super) fn volume_selectors<'v>(
    pod: &Pod,
    volumes: &'v Volumes,
) -> impl Iterator<Item = &'v NodeSelector> {
    claims(pod).filter_map(|claim| nodes_of(volumes.get(&claim)?))
}

pub(super) struct NodeEquivalence<'a> {
    /// All nodes, sorted by name.
    nodes: Vec<&'a Node>,
    /// The label keys that do not identify a node: several nodes share a value, or a value is a number.
    shared: HashSet<&'a str>,
    /// The positions in `nodes`, by node name and by each label value that identifies a node.
    identified: HashMap<&'a str, Vec<usize>>,
    /// The cached groups, by the label keys that a pod selects on.
    groupings: LruMemo<Vec<String>, NodeGroups>,
}

impl<'a> NodeEquivalence<'a> {
    /// `nodes` must be sorted by name.
    pub(super) fn new(nodes: Vec<&'a Node>) -> Self {
        let (mut seen, mut shared) = (HashSet::new(), HashSet::new());
        for (key, value) in nodes.iter().flat_map(|node| pairs(node.metadata.labels.as_ref())) {
            // Treat a label with a numeric value as shared too, because the operators Gt and Lt select numbers without naming
            // them.
            if !seen.insert((key, value)) || value.parse::<i64>().is_ok() {
                shared.insert(key);
            }
        }
        let mut identified: HashMap<_, Vec<_>> = HashMap::new();
        for (position, &node) in nodes.iter().enumerate() {
            let own = pairs(node.metadata.labels.as_ref()).filter(|(key, _)| !shared.contains(key));
            for value in own.map(|(_, value)| value).chain([name(node)]) {
                identified.entry(value).or_default().push(position);
            }
        }
        Self {
            nodes,
            shared,
            identified,
            groupings: LruMemo::new(),
        }
    }

    pub(super) fn position(&self, node: &str) -> Option<usize> {
        self.nodes.binary_search_by_key(&node, |node| name(node)).ok()
    }

    pub(super) fn at(&self, position: usize) -> Option<&'a Node> {
        self.nodes.get(position).copied()
    }

    pub(super) fn groups(&self, criteria: &NodeCriteria<'_>) -> Rc<NodeGroups> {
        self.groupings.get_or_insert_with(criteria.keys(), || {
            // Ignore taint keys that occur only with the effect `PreferNoSchedule`. Such taints rule out no node, and would split
            // the groups: Cluster Autoscaler's taint for deletion candidates has a time as its value.
            let all = self.nodes.iter().flat_map(|node| taints(node));
            let hard: HashSet<_> = all
                .filter(|one| one.effect != "PreferNoSchedule")
                .map(|one| &one.key)
                .collect();
            NodeGroups::by(self.nodes.iter().map(|node| {
                let labels = pairs(node.metadata.labels.as_ref())
                    .filter(|(key, _)| criteria.labels.contains_key(key))
                    .map(|(key, value)| (key, self.shared.contains(key).then_some(value)));
                let taints = taints(node)
                    .filter(|one| hard.contains(&one.key))
                    .map(|one| (&one.key, &one.value, &one.effect));
                (
                    labels.collect::<Vec<_>>(),
                    taints.collect::<Vec<_>>(),
                    is_schedulable(node),
                )
            }))
        })
    }

    /// The positions of the nodes that `criteria` name, by node name or by a label value that identifies the node.
    pub(super) fn named(&self, criteria: &NodeCriteria<'_>) -> BTreeSet<usize> {
        let values = criteria.labels.values().flatten().chain(&criteria.names);
        values
            .filter_map(|value| self.identified.get(*value))
            .flatten()
            .copied()
            .collect()
    }

    /// A sample that represents all nodes except `excluded`: one node of each group, and every node that `criteria` name.
    pub(super) fn sample(&self, criteria: &NodeCriteria<'_>, excluded: &BTreeSet<usize>) -> Vec<&'a Node> {
        let (groups, named) = (self.groups(criteria), self.named(criteria));
        let special = &named | excluded;
        let ordinary = groups
            .ordinary(&special)
            .filter_map(|(mut nodes, _)| nodes.next());
        ordinary
            .chain(&named - excluded)
            .filter_map(|node| self.at(node))
            .collect()
    }
}
