//! The nodes and what runs on them, before any drain.

use std::collections::BTreeMap;

use drydock_machinery::placement::Volumes;
use k8s_openapi::api::core::v1::{Namespace, Node, Pod};

use super::alike::{Alike, is_open, name};
use super::facts::Facts;
use super::index::Labelled;
use super::resident::Resident;
use super::resources::{Amounts, HOST_PORT, ONE, amounts, merge};
use crate::pod_fields;

/// A node that takes pods.
pub(super) struct OpenNode<'a> {
    pub(super) name: &'a str,
    pub(super) node: &'a Node,
    /// Its group of [`Alike`] nodes; `None` for a node that does not exist yet.
    pub(super) group: Option<usize>,
    allocatable: Amounts,
    /// By the priority of the pods.
    used: BTreeMap<i32, Amounts>,
}

impl<'a> OpenNode<'a> {
    pub(super) fn new(node: &'a Node, group: Option<usize>) -> Self {
        let status = node.status.as_ref();
        Self {
            name: name(node),
            node,
            group,
            allocatable: amounts(status.and_then(|status| status.allocatable.as_ref())),
            used: BTreeMap::new(),
        }
    }

    pub(super) fn add(&mut self, priority: i32, requests: Amounts) {
        merge(
            self.used.entry(priority).or_default(),
            requests,
            i128::saturating_add,
        );
    }

    /// A resource that is short with these further pods, even after preempting the pods below this priority.
    pub(super) fn lacks<'n>(
        &self,
        needed: &'n Amounts,
        priority: i32,
        added: &[&Amounts],
    ) -> Option<&'n str> {
        let short = needed.iter().find(|(name, amount)| {
            let staying = self.used.range(priority..).map(|(_, used)| used);
            let used = staying
                .chain(added.iter().copied())
                .filter_map(|used| used.get(*name));
            let all = match self.allocatable.get(*name) {
                Some(all) => *all,
                None if name.starts_with(HOST_PORT) => ONE,
                // Nodes of standalone mode report no capacity.
                None if self.allocatable.is_empty() => i128::MAX,
                None => 0,
            };
            used.copied().fold(**amount, i128::saturating_add) > all
        });
        short.map(|(name, _)| name.as_str())
    }
}

pub(super) struct Capacity<'a> {
    /// Empty if the nodes cannot be listed.
    pub(super) nodes: BTreeMap<&'a str, &'a Node>,
    pub(super) open: BTreeMap<&'a str, OpenNode<'a>>,
    pub(super) alike: Alike<'a>,
    /// The pods that are neither finished nor terminating.
    pub(super) pods: Labelled<'a>,
    pub(super) namespaces: &'a BTreeMap<String, Namespace>,
    pub(super) volumes: Volumes,
}

impl<'a> Capacity<'a> {
    pub(super) fn new(facts: &'a Facts, pods: &[&'a Resident]) -> Self {
        let alike = Alike::new(&facts.all_nodes);
        let mut open = BTreeMap::new();
        for (group, nodes) in alike.groups.iter().enumerate() {
            for node in nodes.iter().copied().filter(|node| is_open(node)) {
                open.insert(name(node), OpenNode::new(node, Some(group)));
            }
        }
        let mut labelled = Labelled::default();
        for pod in pods.iter().copied() {
            if !pod.is_terminal && pod.metadata.deletion_timestamp.is_none() {
                labelled.add(pod);
                if let Some(node) = open.get_mut(&*pod.node) {
                    node.add(pod.priority, Amounts::clone(&pod.requests));
                }
            }
        }
        Self {
            nodes: facts.all_nodes.iter().map(|node| (name(node), node)).collect(),
            open,
            alike,
            pods: labelled,
            namespaces: &facts.namespaces,
            volumes: facts.bound_volumes(),
        }
    }

    pub(super) fn node_of(&self, pod: &Pod) -> Option<&'a Node> {
        self.node(pod_fields::node(pod))
    }

    pub(super) fn node(&self, name: &str) -> Option<&'a Node> {
        self.nodes.get(name).copied()
    }
}
