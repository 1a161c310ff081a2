//! Which nodes the scheduler's filters cannot distinguish for a pod.
//!
//! Nodes form a group if they agree in their taints, in being schedulable, and in the labels that the pod and its volumes select
//! on. Label values that identify one node, such as its hostname, are ignored. If the pod or one of its volumes names such a
//! value, that node is evaluated individually.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::rc::Rc;

use drydock_drain::leaves_last::nodes_of;
use drydock_drain::nodes::is_cordoned;
use drydock_drain::placement::node_criteria::NodeCriteria;
use drydock_drain::placement::{Volumes, claims, is_node_ready};
use k8s_openapi::api::core::v1::{Node, NodeSelector, Pod, Taint};

use super::node_groups::NodeGroups;
use crate::preflight::input::index::pairs;
use crate::preflight::input::memo::LruMemo;

pub(crate) fn name(node: &Node) -> &str {
    node.metadata.name.as_deref().unwrap_or_default()
}

/// Whether the node is ready and not cordoned.
pub(crate) fn is_schedulable(node: &Node) -> bool {
    is_node_ready(node) && !is_cordoned(node)
}

fn taints(node: &Node) -> impl Iterator<Item = &Taint> {
    node.spec.iter().flat_map(|spec| spec.taints.iter().flatten())
}

/// For each of the pod's volumes that has node affinity, the selector of the nodes that can use it.
pub(crate) fn volume_selectors<'v>(
    pod: &Pod,
    volumes: &'v Volumes,
) -> impl Iterator<Item = &'v NodeSelector> {
    claims(pod).filter_map(|claim| nodes_of(volumes.get(&claim)?))
}

/// A label with more values than this has [domains](super::node_groups). With fewer, a pod touches most of them anyway.
const FEW_VALUES: usize = 8;

pub(crate) struct NodeEquivalence<'a> {
    /// All nodes, sorted by name.
    nodes: Vec<&'a Node>,
    /// The label keys that do not identify a node: several nodes share a value, or a value is a number.
    shared: HashSet<&'a str>,
    /// The positions in `nodes`, by node name and by each label value that identifies a node.
    identified: HashMap<&'a str, Vec<usize>>,
    /// By key and value, the position of the first node with that label.
    first_with: HashMap<&'a str, HashMap<&'a str, usize>>,
    /// The positions of the nodes that every simulated drain empties. They form groups of their own.
    pub(crate) always_drained: BTreeSet<usize>,
    /// The cached groups, by the label keys that a pod selects on.
    groupings: LruMemo<Vec<(String, bool)>, NodeGroups>,
}

impl<'a> NodeEquivalence<'a> {
    /// `nodes` must be sorted by name.
    pub(crate) fn new(nodes: Vec<&'a Node>) -> Self {
        let (mut first_with, mut shared) = (HashMap::<_, HashMap<_, _>>::new(), HashSet::new());
        for (position, node) in nodes.iter().enumerate() {
            for (key, value) in pairs(node.metadata.labels.as_ref()) {
                let first = *first_with
                    .entry(key)
                    .or_default()
                    .entry(value)
                    .or_insert(position);
                // Treat a label with a numeric value as shared too, because the operators Gt and Lt select numbers without naming
                // them.
                if first != position || value.parse::<i64>().is_ok() {
                    shared.insert(key);
                }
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
            first_with,
            always_drained: BTreeSet::new(),
            groupings: LruMemo::new(),
        }
    }

    pub(crate) fn position(&self, node: &str) -> Option<usize> {
        self.nodes.binary_search_by_key(&node, |node| name(node)).ok()
    }

    pub(crate) fn at(&self, position: usize) -> Option<&'a Node> {
        self.nodes.get(position).copied()
    }

    pub(crate) fn groups(&self, criteria: &NodeCriteria<'_>) -> Rc<NodeGroups> {
        self.groupings.get_or_insert_with(criteria.keys(), || {
            // Ignore taint keys that occur only with the effect `PreferNoSchedule`. Such taints rule out no node, and would split
            // the groups: Cluster Autoscaler's taint for deletion candidates has a time as its value.
            let all = self.nodes.iter().flat_map(|node| taints(node));
            let hard: HashSet<_> = all
                .filter(|one| one.effect != "PreferNoSchedule")
                .map(|one| &one.key)
                .collect();
            let domain_key = self.domain_key(criteria);
            NodeGroups::by(self.nodes.iter().enumerate().map(|(position, node)| {
                let is_told_apart = |key| self.shared.contains(key) && Some(key) != domain_key;
                let labels = pairs(node.metadata.labels.as_ref())
                    .filter(|(key, _)| criteria.labels.contains_key(key))
                    .map(|(key, value)| (key, is_told_apart(key).then_some(value)));
                let taints = taints(node)
                    .filter(|one| hard.contains(&one.key))
                    .map(|one| (&one.key, &one.value, &one.effect));
                let kind = (
                    labels.collect::<Vec<_>>(),
                    taints.collect::<Vec<_>>(),
                    is_schedulable(node),
                    self.always_drained.contains(&position),
                );
                (
                    kind,
                    domain_key.and_then(|key| node.metadata.labels.as_ref()?.get(key)),
                )
            }))
        })
    }

    /// Of the labels that would each make many groups, the one with the most values.
    fn domain_key<'c>(&self, criteria: &NodeCriteria<'c>) -> Option<&'c str> {
        let keys = criteria.labels.keys().copied();
        let shared = keys.filter(|key| self.shared.contains(key) && !criteria.compares(key));
        let (values, key) = shared
            .filter_map(|key| Some((self.first_with.get(key)?.len(), key)))
            .max()?;
        (values > FEW_VALUES).then_some(key)
    }

    /// The [named](Self::named) nodes, and a node of each domain that `criteria` name.
    pub(crate) fn special(&self, criteria: &NodeCriteria<'_>) -> BTreeSet<usize> {
        let mut special = self.named(criteria);
        if let Some(key) = self.domain_key(criteria) {
            let values = criteria.labels.get(key).into_iter().flatten();
            special.extend(values.filter_map(|value| self.first_with.get(key)?.get(value)));
        }
        special
    }

    /// The positions of the nodes that `criteria` name, by node name or by a label value that identifies the node.
    pub(crate) fn named(&self, criteria: &NodeCriteria<'_>) -> BTreeSet<usize> {
        let values = criteria.labels.values().flatten().chain(&criteria.names);
        values
            .filter_map(|value| self.identified.get(*value))
            .flatten()
            .copied()
            .collect()
    }

    /// A sample that represents all nodes except `excluded`: one node of each group, and every node that `criteria` name.
    pub(crate) fn sample(&self, criteria: &NodeCriteria<'_>, excluded: &BTreeSet<usize>) -> Vec<&'a Node> {
        let named = self.special(criteria);
        let ordinary = self.groups(criteria).sample(&(&named | excluded), 1).nodes;
        ordinary
            .into_iter()
            .chain(&named - excluded)
            .filter_map(|node| self.at(node))
            .collect()
    }
}
