//! Where the pods run at one point of a simulated drain, and the sample of nodes and pods by which one replacement is placed.
//!
//! A node's *position* is its index in the sorted list of all nodes. *Special* nodes are evaluated individually, and the others
//! as [groups](super::node_groups). In a *surge*, the replacement starts while the old pod still runs.

use std::collections::{BTreeMap, BTreeSet};

use drydock_drain::placement::node_criteria::NodeCriteria;
use drydock_drain::pods::{self, pod_fields};
use drydock_drain::surge::{ClusterLayout, Constraints};
use drydock_machinery::selector::label::may_match;
use k8s_openapi::api::core::v1::{Node, Pod};

use super::ClusterCapacity;
use super::counted::CountedPods;
use super::neighbors::{NeighborRules, Neighbors, Whereabouts};
use super::node_equivalence::{is_schedulable, name, volume_selectors};
use super::node_groups::NodeSample;
use crate::preflight::input::pod_summary::PodSummary;
use crate::preflight::input::scope::{SchedulingOrder, SimulatedDrain};

/// The node labels and node names that the pod's scheduling rules and volumes depend on.
pub(crate) fn criteria<'c>(
    capacity: &'c ClusterCapacity<'_>,
    pod: &Pod,
    constraints: &'c Constraints,
) -> NodeCriteria<'c> {
    let mut criteria = constraints.node_criteria();
    for nodes in volume_selectors(pod, &capacity.volumes) {
        criteria.add_selector(nodes);
    }
    criteria
}

fn key(pod: &Pod) -> (&str, &str) {
    (pod_fields::namespace(pod), pod_fields::name(pod))
}

/// The cluster's nodes, classified for one pod's scheduling rules at this point of the drain.
pub(crate) struct NodeView<'v> {
    pod: &'v Pod,
    constraints: &'v Constraints,
    rules: &'v NeighborRules<'v>,
    pub(crate) counted: CountedPods,
    /// The positions of the nodes that the pod's scheduling rules or its volumes name.
    pub(crate) named: BTreeSet<usize>,
    /// The positions of the special nodes, such as the pod's own and those in `named`.
    pub(crate) special: BTreeSet<usize>,
    /// How many nodes of each group the sample needs, so that a topology spread sees enough domains.
    min_domains: usize,
}

/// The special nodes and a few of each group, with a superset of the counted pods on them. Empty if no pods count.
#[derive(Default)]
pub(crate) struct ClusterSample<'a> {
    nodes: NodeSample,
    /// Each with its position.
    pods: Vec<(usize, &'a PodSummary)>,
}

/// What one simulated drain has moved.
pub(crate) struct SimulatedNodes<'a> {
    capacity: &'a ClusterCapacity<'a>,
    drain: &'a SimulatedDrain<'a>,
    /// The positions of the drained nodes whose groups also have nodes that stay in service.
    drained: BTreeSet<usize>,
    /// The positions of the nodes on which replacements use up capacity.
    pub(crate) filled: BTreeSet<usize>,
    /// By an evicted pod's namespace and name, the node of its replacement; `None` if no replacement runs.
    moved: BTreeMap<(&'a str, &'a str), Option<&'a Node>>,
}

impl<'a> SimulatedNodes<'a> {
    pub(crate) fn new(capacity: &'a ClusterCapacity<'a>, drain: &'a SimulatedDrain<'a>) -> Self {
        let equivalence = &capacity.equivalence;
        let drained = drain.nodes.iter().filter_map(|node| equivalence.position(node));
        Self {
            capacity,
            drain,
            drained: drained
                .filter(|node| !equivalence.always_drained.contains(node))
                .collect(),
            filled: match drain.order {
                SchedulingOrder::Last(taken) => taken
                    .keys()
                    .filter_map(|node| equivalence.position(node))
                    .collect(),
                SchedulingOrder::InTurn | SchedulingOrder::First => BTreeSet::new(),
            },
            moved: BTreeMap::new(),
        }
    }

    /// Records that the pod is evicted, and where its replacement runs, if anywhere.
    pub(crate) fn record(&mut self, pod: &'a Pod, node: Option<&'a Node>) {
        self.filled
            .extend(node.and_then(|node| self.capacity.equivalence.position(name(node))));
        self.moved.insert(key(pod), node);
    }

    fn node_of(&self, pod: &PodSummary) -> Option<&'a Node> {
        let moved: &BTreeMap<(&str, &str), Option<&'a Node>> = &self.moved;
        moved
            .get(&pod.key())
            .map_or_else(|| self.capacity.node(&pod.node), |node| *node)
    }

    fn is_in_service(&self, node: &Node) -> bool {
        is_schedulable(node) && !self.drain.nodes.contains(name(node))
    }

    /// Nodes that represent all that are schedulable and not drained.
    pub(crate) fn in_service(&self, criteria: &NodeCriteria<'_>) -> Vec<&'a Node> {
        let mut nodes = self.capacity.equivalence.sample(criteria, &self.drained);
        nodes.retain(|node| self.is_in_service(node));
        nodes
    }

    pub(crate) fn view<'v>(
        &self,
        pod: &'v Pod,
        constraints: &'v Constraints,
        rules: &'v NeighborRules<'v>,
    ) -> NodeView<'v> {
        let (running, equivalence) = (&self.capacity.pods, &self.capacity.equivalence);
        let mut criteria = criteria(self.capacity, pod, constraints);
        for key in rules.topology_keys() {
            criteria.add_topology_key(key);
        }
        let counted = running.counted_for(pod, constraints, rules, &criteria, equivalence);
        let named = equivalence.special(&criteria);
        let mut special = &named | &self.drained;
        special.extend(equivalence.position(pod_fields::node(pod)));
        for other in counted.few.iter().filter_map(|other| running.index.at(*other)) {
            special.extend(equivalence.position(&other.node));
            special.extend(
                self.node_of(other)
                    .and_then(|node| equivalence.position(name(node))),
            );
        }
        if counted.has_crowd {
            // The groups were split by where the crowd ran before the drain.
            special.extend(equivalence.always_drained.iter().chain(&self.filled));
        }
        NodeView {
            pod,
            constraints,
            rules,
            counted,
            named,
            special,
            min_domains: criteria.min_domains.max(1),
        }
    }

    /// A sample by which the special nodes and those in `tried` can be judged.
    pub(crate) fn sample(&self, view: &NodeView<'_>, tried: &[usize]) -> ClusterSample<'a> {
        if !view.constraints.depend_on_pods() && view.rules.is_empty() {
            return ClusterSample::default();
        }
        let (running, counted, mut special) = (&self.capacity.pods, &view.counted, view.special.clone());
        // Without a crowd, no counted pod runs on a node that is not special.
        special.extend(tried.iter().filter(|_| counted.has_crowd));
        let mut nodes = counted.groups.sample(&special, view.min_domains);
        nodes.nodes.extend(special);
        let positions: Vec<usize> = if counted.has_crowd {
            let shown = nodes.nodes.iter().copied().map(Some).chain([None]);
            shown.flat_map(|node| running.on(node)).copied().collect()
        } else {
            counted.few.iter().copied().collect()
        };
        let pods = positions
            .into_iter()
            .filter_map(|pod| Some((pod, running.index.at(pod)?)));
        ClusterSample {
            nodes,
            pods: pods.collect(),
        }
    }

    /// The sample with the pods that the pod's constraints count; `None` if they do not depend on other pods. In a surge, the pod
    /// itself is counted too.
    pub(crate) fn layout(
        &self,
        view: &NodeView<'_>,
        sample: &ClusterSample<'a>,
        is_surge: bool,
    ) -> Option<ClusterLayout<'a>> {
        if !view.constraints.depend_on_pods() {
            return None;
        }
        let (pod, equivalence, mut layout) = (view.pod, &self.capacity.equivalence, ClusterLayout::default());
        let nodes = sample.nodes.nodes.iter().filter_map(|node| equivalence.at(*node));
        layout
            .nodes
            .extend(nodes.map(|node| (node, self.is_in_service(node))));
        layout
            .nodes
            .extend(self.drain.spares.iter().map(|spare| (spare, true)));
        for &(shown, like, count) in &sample.nodes.omitted {
            if let Some((shown, like)) = equivalence.at(shown).zip(equivalence.at(like)) {
                layout.omitted.entry(name(shown)).or_default().push((like, count));
            }
        }
        let workload = pods::workload(&pod.metadata);
        let is_counted = |other: &PodSummary| {
            let mut selectors = view.constraints.selectors();
            selectors.any(|selector| may_match(selector, other.labels()))
                || (other.namespace() == pod_fields::namespace(pod)
                    && workload.is_some()
                    && pods::workload(&other.metadata) == workload)
        };
        for &(_, other) in &sample.pods {
            if (is_surge || other.key() != key(pod))
                && is_counted(other)
                && let Some(node) = self.node_of(other)
            {
                layout.pods.push((&other.metadata, node));
                let found = self.capacity.namespaces.get(other.namespace());
                layout
                    .namespaces
                    .extend(found.map(|found| (other.namespace(), found)));
            }
        }
        Some(layout)
    }

    /// `next` is the node that Karpenter would add.
    pub(crate) fn neighbors<'n>(
        &'n self,
        view: &NodeView<'n>,
        sample: &ClusterSample<'_>,
        is_surge: bool,
        next: Option<&'n Node>,
    ) -> Neighbors<'n> {
        let locate = |other: &PodSummary| {
            let (own, is_drained) = (
                self.capacity.node(&other.node),
                self.drain.nodes.contains(&*other.node),
            );
            let (nodes, is_moving) = if other.key() == key(view.pod) {
                (Vec::from_iter(own.filter(|_| is_surge)), false)
            } else if is_drained && pods::is_daemon_set_pod(&other.metadata) {
                (
                    own.into_iter().chain(self.drain.spares).chain(next).collect(),
                    false,
                )
            } else {
                let node = self.node_of(other);
                (
                    Vec::from_iter(node),
                    is_drained && node.is_some() && !pods::is_static(&other.metadata),
                )
            };
            Whereabouts { nodes, is_moving }
        };
        Neighbors::of(
            view.pod,
            view.rules,
            &sample.pods,
            self.capacity.namespaces,
            locate,
        )
    }
}
