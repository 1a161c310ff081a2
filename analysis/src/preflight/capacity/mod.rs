//! The cluster's nodes and their free resources before any drain, for predicting where replacement pods fit.

mod counted;
pub(super) mod neighbors;
pub(super) mod node_equivalence;
mod node_groups;
pub(super) mod node_view;
pub(super) mod pools;

use std::collections::BTreeMap;

use drydock_drain::placement::Volumes;
use drydock_drain::pods::pod_fields;
use k8s_openapi::api::core::v1::{Namespace, Node, Pod};

use self::counted::RunningPods;
use self::neighbors::RepellingPods;
use self::node_equivalence::{NodeEquivalence, is_schedulable, name};
use self::node_groups::RequestsKey;
use super::input::facts::ClusterFacts;
use super::input::index::PodLabelIndex;
use super::input::memo::LruMemo;
use super::input::pod_summary::PodSummary;
use super::input::resources::{Amounts, HOST_PORT, ONE, amounts, merge};

/// A node that is ready and not cordoned, with its free resources.
pub(super) struct SchedulableNode<'a> {
    pub(super) name: &'a str,
    pub(super) node: &'a Node,
    allocatable: Amounts,
    /// The summed requests of the node's pods, by priority.
    used: BTreeMap<i32, Amounts>,
}

impl<'a> SchedulableNode<'a> {
    pub(super) fn new(node: &'a Node) -> Self {
        let status = node.status.as_ref();
        Self {
            name: name(node),
            node,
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

    /// The first resource in `needed` of which the node has too little, even after preempting the pods below `priority`. `added`
    /// holds the requests of further pods that count as placed on the node.
    pub(super) fn lacks<'n>(
        &self,
        needed: &'n Amounts,
        priority: i32,
        added: &[&Amounts],
    ) -> Option<&'n str> {
        let short = needed.iter().find(|(name, amount)| {
            let added = added.iter().filter_map(|used| used.get(*name));
            added.copied().fold(**amount, i128::saturating_add) > self.free(name, priority)
        });
        short.map(|(name, _)| name.as_str())
    }

    /// What is left of a resource after preempting the pods below this priority.
    fn free(&self, resource: &str, priority: i32) -> i128 {
        let all = match self.allocatable.get(resource) {
            Some(all) => *all,
            None if resource.starts_with(HOST_PORT) => ONE,
            // Treat a node that reports no capacity at all, like the placeholder for a new Karpenter node, as unlimited.
            None if self.allocatable.is_empty() => return i128::MAX,
            None => 0,
        };
        let used = self
            .used
            .range(priority..)
            .filter_map(|(_, used)| used.get(resource));
        used.copied().fold(all, i128::saturating_sub)
    }
}

pub(super) struct ClusterCapacity<'a> {
    /// All nodes by name; empty if the nodes cannot be listed.
    pub(super) nodes: BTreeMap<&'a str, &'a Node>,
    pub(super) schedulable: BTreeMap<&'a str, SchedulableNode<'a>>,
    pub(super) equivalence: NodeEquivalence<'a>,
    pub(super) pods: RunningPods<'a>,
    /// The pods that are being deleted, and have not ended.
    pub(super) terminating: PodLabelIndex<'a>,
    pub(super) repelling: RepellingPods<'a>,
    /// By priority and resource, the free amount on each schedulable node, in ascending order.
    free: LruMemo<(i32, String), Vec<i128>>,
    pub(super) namespaces: &'a BTreeMap<String, Namespace>,
    pub(super) volumes: Volumes,
}

impl<'a> ClusterCapacity<'a> {
    pub(super) fn new(facts: &'a ClusterFacts, pods: &[&'a PodSummary]) -> Self {
        let nodes: BTreeMap<_, _> = facts.all_nodes.iter().map(|node| (name(node), node)).collect();
        let schedulable = nodes.values().copied().filter(|node| is_schedulable(node));
        let mut schedulable: BTreeMap<_, _> = schedulable
            .map(|node| (name(node), SchedulableNode::new(node)))
            .collect();
        let unfinished = pods.iter().copied().filter(|pod| !pod.is_terminal);
        let (running, terminating): (Vec<_>, _) =
            unfinished.partition(|pod| pod.metadata.deletion_timestamp.is_none());
        for pod in &running {
            if let Some(node) = schedulable.get_mut(&*pod.node) {
                node.add(pod.priority, Amounts::clone(&pod.requests));
            }
        }
        let (running, equivalence) = (
            PodLabelIndex::new(running),
            NodeEquivalence::new(nodes.values().copied().collect()),
        );
        Self {
            nodes,
            schedulable,
            repelling: RepellingPods::new(&running.all),
            pods: RunningPods::new(running, &equivalence, &facts.namespaces),
            terminating: PodLabelIndex::new(terminating),
            equivalence,
            free: LruMemo::new(),
            namespaces: &facts.namespaces,
            volumes: facts.bound_volumes(),
        }
    }

    /// The node at this position in the list of all nodes, sorted by name, if it is ready and not cordoned.
    pub(super) fn schedulable_at(&self, position: usize) -> Option<&SchedulableNode<'a>> {
        self.schedulable.get(name(self.equivalence.at(position)?))
    }

    /// Reduces a pod's requests to a cache key for the search for a node: for each resource, the number of nodes that have too
    /// little. The key ends at a resource that every node lacks, since [`SchedulableNode::lacks`] names only the first resource
    /// that is short.
    pub(super) fn demand(&self, needed: &Amounts, priority: i32) -> RequestsKey {
        let mut shortages = Vec::new();
        for (resource, amount) in needed {
            let free = self.free.get_or_insert_with((priority, resource.clone()), || {
                let mut free: Vec<_> = self
                    .schedulable
                    .values()
                    .map(|node| node.free(resource, priority))
                    .collect();
                free.sort_unstable();
                free
            });
            let lacking = free.partition_point(|free| free < amount);
            shortages.push((resource.clone(), lacking));
            if lacking == free.len() {
                break;
            }
        }
        RequestsKey { priority, shortages }
    }

    pub(super) fn node_of(&self, pod: &Pod) -> Option<&'a Node> {
        self.node(pod_fields::node(pod))
    }

    pub(super) fn node(&self, name: &str) -> Option<&'a Node> {
        self.nodes.get(name).copied()
    }
}
