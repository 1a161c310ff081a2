//! Picks a few representative nodes, so that a pod's scheduling rules (node selector, affinity, tolerations and topology spread)
//! need not be checked against every node of a large cluster.
//!
//! Nodes that those rules cannot tell apart form a group, and only a sample of each group is checked. For a pod whose rules read
//! only the zone label, 5,000 ready, untainted nodes in three zones are three groups.
//!
//! The nodes of a group have in common:
//!
//! - whether they are cordoned, and whether they are *schedulable* (ready and not cordoned);
//! - the labels that the rules read;
//! - if they are schedulable, their taints other than those with the effect `PreferNoSchedule`.
//!
//! A label value that only one node has, such as a hostname, would give each node its own group. So such a value is ignored,
//! unless it is a number. To make up for that, the sample includes each node that a rule singles out by its name or by such a
//! value. `Stores::topology` also adds the nodes of the pods that a topology spread or anti-affinity rule counts.

use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use drydock_drain::nodes::is_cordoned;
use drydock_drain::placement::is_node_ready;
use drydock_drain::placement::node_criteria::NodeCriteria;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt;

use crate::runtime::informer::store_view::View;

/// For how many sets of label keys the groups are cached. Rebuilding a dropped grouping costs a pass over the nodes.
const MAX_GROUPINGS: usize = 32;

pub(super) fn is_schedulable(node: &Node) -> bool {
    is_node_ready(node) && !is_cordoned(node)
}

pub(super) fn name(node: &Node) -> &str {
    node.metadata.name.as_deref().unwrap_or_default()
}

/// One grouping for each set of node label keys that pods' scheduling rules use. The least recently used is first, and is dropped
/// first.
#[derive(Debug, Default)]
pub(super) struct NodeGroups(Vec<Grouping>);

impl NodeGroups {
    /// A few nodes for which the scheduling rules give the same answer as for `all`: the nodes that the rules name, and some
    /// nodes of each group.
    pub(super) fn sample(
        &mut self,
        criteria: &NodeCriteria<'_>,
        all: &HashMap<String, Arc<Node>>,
    ) -> Vec<Arc<Node>> {
        let known = self
            .0
            .iter()
            .position(|one| one.keys.iter().eq(criteria.labels.keys()));
        let grouping = known.map_or_else(|| Grouping::new(criteria, all), |at| self.0.remove(at));
        let sample = grouping.sample(criteria, all);
        if self.0.len() >= MAX_GROUPINGS {
            self.0.remove(0);
        }
        self.0.push(grouping);
        sample
    }
}

impl View<Node> for NodeGroups {
    fn update(&mut self, old: Option<&Arc<Node>>, new: Option<&Arc<Node>>) {
        for grouping in &mut self.0 {
            if let Some(old) = old {
                grouping.remove(old);
            }
            if let Some(new) = new {
                grouping.insert(new);
            }
        }
    }
}

/// The node groups for scheduling rules that read the node labels in `keys`.
#[derive(Debug, Default)]
struct Grouping {
    keys: Vec<String>,
    /// Randomly keyed, so that nobody can craft a hash collision.
    hasher: RandomState,
    /// The nodes with each label and value, to tell whether a value is unique to one node.
    by_label: NodeSets,
    groups: NodeSets,
}

impl Grouping {
    fn new(criteria: &NodeCriteria<'_>, all: &HashMap<String, Arc<Node>>) -> Self {
        let mut grouping = Self {
            keys: criteria.labels.keys().map(|key| (*key).to_owned()).collect(),
            ..Self::default()
        };
        for node in all.values() {
            grouping.insert(node);
        }
        grouping
    }

    fn sample(&self, criteria: &NodeCriteria<'_>, all: &HashMap<String, Arc<Node>>) -> Vec<Arc<Node>> {
        let by_label = criteria.labels.iter().flat_map(|(key, values)| {
            values
                .iter()
                .filter_map(|value| self.by_label.only(self.label(key, value)))
        });
        let by_name = criteria.names.iter().filter_map(|name| all.get(*name));
        let named: BTreeMap<_, _> = by_name.chain(by_label).map(|node| (name(node), node)).collect();
        let others = self.groups.0.values().flat_map(|group| {
            let unnamed = group.values().filter(|node| !named.contains_key(name(node)));
            unnamed.take(criteria.min_domains.max(1))
        });
        others.chain(named.values().copied()).cloned().collect()
    }

    fn insert(&mut self, node: &Arc<Node>) {
        for label in self.labels(node) {
            self.relabel(label, node, NodeSets::insert);
        }
        self.groups.insert(self.group(node), node);
    }

    fn remove(&mut self, node: &Arc<Node>) {
        self.groups.remove(self.group(node), node);
        for label in self.labels(node) {
            self.relabel(label, node, NodeSets::remove);
        }
    }

    /// Adds the node to the set of nodes with this label and value, or removes it. If exactly one other node is in that set, the
    /// value stops or starts being unique, so that other node is moved to another group.
    fn relabel(&mut self, label: u64, node: &Arc<Node>, change: fn(&mut NodeSets, u64, &Arc<Node>)) {
        let few = self.by_label.0.get(&label).filter(|nodes| nodes.len() <= 2);
        let peer = few.and_then(|nodes| nodes.values().find(|other| name(other) != name(node)).cloned());
        if let Some(peer) = &peer {
            self.groups.remove(self.group(peer), peer);
        }
        change(&mut self.by_label, label, node);
        if let Some(peer) = &peer {
            self.groups.insert(self.group(peer), peer);
        }
    }

    fn label(&self, key: &str, value: &str) -> u64 {
        self.hasher.hash_one((key, value))
    }

    /// The labels of the node that the rules read.
    fn read<'a>(&self, node: &'a Node) -> impl Iterator<Item = (&'a String, &'a String)> {
        node.labels()
            .iter()
            .filter(|(key, _)| self.keys.binary_search(key).is_ok())
    }

    fn labels(&self, node: &Node) -> Vec<u64> {
        self.read(node)
            .map(|(key, value)| self.label(key, value))
            .collect()
    }

    /// The key of the node's group: a hash of its relevant labels and taints, and of whether it is schedulable or cordoned.
    fn group(&self, node: &Node) -> u64 {
        let labels = self.read(node).map(|(key, value)| {
            // Leave a label value out of the hash if only this node has it, unless it is a number: the operators `Gt` and `Lt`
            // select numbers without naming them.
            let is_relevant =
                self.by_label.only(self.label(key, value)).is_none() || value.parse::<i64>().is_ok();
            (key, is_relevant.then_some(value))
        });
        // Hash only the taints that can keep a pod off an otherwise schedulable node. Other taints would split groups needlessly:
        // Cluster Autoscaler's `PreferNoSchedule` taint, for example, has a timestamp as its value.
        let taints = is_schedulable(node).then(|| {
            let taints = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
            let hard = taints.filter(|one| one.effect != "PreferNoSchedule");
            hard.map(|one| (&one.key, &one.value, &one.effect))
                .collect::<Vec<_>>()
        });
        self.hasher
            .hash_one((labels.collect::<Vec<_>>(), taints, is_cordoned(node)))
    }
}

/// Sets of nodes. The outer key is the hash of a label or of a group. The inner key is the hash of a node's name.
#[derive(Debug, Default)]
struct NodeSets(HashMap<u64, HashMap<u64, Arc<Node>>>);

impl NodeSets {
    fn insert(&mut self, set: u64, node: &Arc<Node>) {
        let id = self.0.hasher().hash_one(name(node));
        self.0.entry(set).or_default().insert(id, Arc::clone(node));
    }

    fn remove(&mut self, set: u64, node: &Arc<Node>) {
        let id = self.0.hasher().hash_one(name(node));
        if let Some(nodes) = self.0.get_mut(&set) {
            nodes.remove(&id);
            if nodes.is_empty() {
                self.0.remove(&set);
            }
        }
    }

    /// The set's node, if it has exactly one.
    fn only(&self, set: u64) -> Option<&Arc<Node>> {
        self.0.get(&set).filter(|nodes| nodes.len() == 1)?.values().next()
    }
}
