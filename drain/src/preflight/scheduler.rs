//! A model of the scheduler: places each evicted pod's replacement on the first node that stays in service and where it fits.
//!
//! For speed, equivalent nodes form a *group*, of which only a few are tried. A node's *position* is its index in the sorted list
//! of all nodes. A *spare* is a node that an upgrade adds. In a *surge*, the replacement starts while the old pod still runs.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use k8s_openapi::api::core::v1::{Affinity, Node, Pod, PodSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::capacity::{ClusterCapacity, SchedulableNode};
use super::cluster::IndexedCluster;
use super::counted::CountedPods;
use super::doubt::Doubt;
use super::doubts::{self, Doubts};
use super::neighbors::{Neighbors, Whereabouts};
use super::node_equivalence::{is_schedulable, name, volume_selectors};
use super::pod_summary::PodSummary;
use super::pools::{NEW_NODE, next_of_pool, spare};
use super::resources::{Amounts, priority, requests};
use super::scope::{ContendedResources, SchedulingOrder, SimulatedDrain};
use crate::anti_affinity::AntiAffinity;
use crate::node_criteria::NodeCriteria;
use crate::placement::{Pinned, Placement, claims};
use crate::surge::{ClusterLayout, Constraints, SchedulingObstacle, Topology, selects_one_node};
use crate::{pod_fields, pods};

/// Why a replacement fits on no node.
///
/// The variants are in the order in which a node is checked. So the maximum of all nodes' causes is that of the node that came
/// closest to a fit.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub(super) enum Unschedulable {
    #[error("no other node is schedulable")]
    NoNode,
    #[error("the pod's node selector, node affinity or tolerations rule out the other schedulable nodes")]
    Constraints,
    #[error("the volume of claim {0} cannot be used on another schedulable node")]
    Volume(String),
    #[error("pod affinity rules out the other nodes")]
    Affinity,
    #[error("the anti-affinity of other pods rules out the other nodes")]
    Repelled,
    #[error("pod anti-affinity rules out the other nodes")]
    AntiAffinity,
    #[error("a topology spread constraint rules out the other nodes")]
    Spread,
    #[error("the other nodes lack free {0}")]
    Resource(String),
    #[error("{0}")]
    Doubted(Doubt),
}

impl Unschedulable {
    /// The message without the name of a claim, so that equal causes can be grouped.
    pub(super) fn cause(&self) -> String {
        match self {
            Self::Volume(_) => "the pod's volume cannot be used on another schedulable node".to_owned(),
            other => other.to_string(),
        }
    }
}

/// Where a replacement runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Destination<'a> {
    Node(&'a str),
    /// On a node that Karpenter adds.
    NewNode,
    /// The nodes cannot be listed.
    Unknown,
    /// The pod names a non-default scheduler, which is not simulated: its rules are unknown, and it may add nodes of its own.
    OtherScheduler,
}

fn constraints(pod: &Pod) -> Constraints {
    pod.spec.as_ref().map(Constraints::of).unwrap_or_default()
}

/// The node labels and node names that the pod's scheduling rules and volumes depend on.
fn criteria<'c>(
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

/// The pod can preempt only pods whose priority is below the returned value.
fn lowest_unpreemptable_priority(pod: &Pod) -> i32 {
    let preempts = pod
        .spec
        .iter()
        .all(|spec| spec.preemption_policy.as_deref() != Some("Never"));
    if preempts { priority(pod) } else { i32::MIN }
}

/// A stub of the pod's replacement, with only the fields that [`Placement::fits`] should read.
///
/// Anti-affinity is left out: it depends on where the simulation has moved other pods, so it is checked separately.
fn replacement(pod: &Pod) -> Pod {
    let spec = pod.spec.as_ref().map(|spec| {
        let volumes = spec.volumes.iter().flatten();
        let claimed = volumes.filter(|one| one.persistent_volume_claim.is_some());
        PodSpec {
            node_selector: spec.node_selector.clone(),
            affinity: spec.affinity.as_ref().map(|all| Affinity {
                node_affinity: all.node_affinity.clone(),
                ..Affinity::default()
            }),
            tolerations: spec.tolerations.clone(),
            volumes: Some(claimed.cloned().collect()),
            ..PodSpec::default()
        }
    });
    Pod {
        metadata: ObjectMeta {
            namespace: pod.metadata.namespace.clone(),
            ..ObjectMeta::default()
        },
        spec: Some(spec.unwrap_or_default()),
        status: None,
    }
}

/// Whether the pod's volume, node selector or node affinity names the pod's current node, and would rule out a copy of that node
/// under another name.
///
/// If the node is unknown, returns whether the pod selects a single node.
pub(super) fn is_tied_to_node(capacity: &ClusterCapacity<'_>, pod: &Pod) -> bool {
    let Some(node) = capacity.node_of(pod) else {
        return pod.spec.as_ref().is_some_and(selects_one_node);
    };
    let named = capacity
        .equivalence
        .named(&criteria(capacity, pod, &constraints(pod)));
    if capacity
        .equivalence
        .position(name(node))
        .is_none_or(|own| !named.contains(&own))
    {
        return false;
    }
    let fit = fits_copy(capacity, &replacement(pod), node);
    matches!(fit, Err(Pinned::NoNode | Pinned::Volume(_)))
}

/// Whether one of the pod's claims is known to keep its data on the pod's node: the volume is of the type `hostPath` or `local`,
/// or the volume's node affinity would rule out a copy of that node under another name.
pub(super) fn has_local_claim(capacity: &ClusterCapacity<'_>, pod: &Pod) -> bool {
    let mut stub = replacement(pod);
    if let Some(spec) = &mut stub.spec {
        (spec.node_selector, spec.affinity) = (None, None);
    }
    let mut volumes = claims(pod).filter_map(|claim| capacity.volumes.get(&claim)?.spec.as_ref());
    volumes.any(|volume| volume.host_path.is_some() || volume.local.is_some())
        || capacity
            .node_of(pod)
            .is_some_and(|node| matches!(fits_copy(capacity, &stub, node), Err(Pinned::Volume(_))))
}

/// Whether `stub`, a result of [`replacement`], can run on a copy of the node that has another name and no taints.
fn fits_copy(capacity: &ClusterCapacity<'_>, stub: &Pod, node: &Node) -> Result<(), Pinned> {
    let untainted = Node {
        spec: None,
        ..spare(node, 1)
    };
    Placement::new(&[], &[], &[], &capacity.volumes).fits(stub, &untainted)
}

/// The name of the pod's scheduler, unless it is Kubernetes' own.
pub(super) fn other_scheduler(pod: &Pod) -> Option<&str> {
    let name = pod.spec.as_ref()?.scheduler_name.as_deref();
    name.filter(|name| !["", "default-scheduler"].contains(name))
}

/// The cluster's nodes, classified for one pod's scheduling rules at this point of the drain.
struct NodeView {
    constraints: Constraints,
    counted: Rc<CountedPods>,
    /// The positions of the nodes that the pod's scheduling rules or its volumes name.
    named: BTreeSet<usize>,
    /// The positions of the nodes that are evaluated individually, such as the drained nodes and those in `named`.
    special: BTreeSet<usize>,
    /// How many nodes of each group the sample needs, so that a topology spread sees enough domains.
    min_domains: usize,
}

/// The scheduling state of one simulated drain: its changes on top of the shared [`ClusterCapacity`].
pub(super) struct ReplacementScheduler<'a> {
    cluster: &'a IndexedCluster<'a>,
    capacity: &'a ClusterCapacity<'a>,
    drain: &'a SimulatedDrain<'a>,
    spares: Vec<SchedulableNode<'a>>,
    /// The positions of the drained nodes.
    drained: BTreeSet<usize>,
    /// The positions of the nodes on which replacements use up capacity.
    filled: BTreeSet<usize>,
    /// By node, the pods whose replacements run there, with their resource requests.
    added: BTreeMap<&'a str, Vec<(&'a Pod, Amounts)>>,
    /// By an evicted pod's namespace and name, the node of its replacement; `None` if no replacement runs.
    moved: BTreeMap<(&'a str, &'a str), Option<&'a Node>>,
    pub(super) contended: RefCell<ContendedResources>,
    pub(super) doubts: RefCell<Doubts>,
}

impl<'a> ReplacementScheduler<'a> {
    pub(super) fn new(cluster: &'a IndexedCluster<'a>, drain: &'a SimulatedDrain<'a>) -> Self {
        let capacity = &cluster.capacity;
        let mut spares: Vec<_> = drain.spares.iter().map(SchedulableNode::new).collect();
        for spare in &mut spares {
            for pod in drain.pods.iter().map(|found| &found.pod) {
                if pods::is_daemon_set_pod(&pod.metadata) && !pod_fields::is_terminal(pod) {
                    spare.add(priority(pod), requests(pod));
                }
            }
        }
        Self {
            cluster,
            capacity,
            drain,
            spares,
            drained: drain
                .nodes
                .iter()
                .filter_map(|node| capacity.equivalence.position(node))
                .collect(),
            filled: match drain.order {
                SchedulingOrder::Last(taken) => taken
                    .keys()
                    .filter_map(|node| capacity.equivalence.position(node))
                    .collect(),
                SchedulingOrder::InTurn | SchedulingOrder::First => BTreeSet::new(),
            },
            added: BTreeMap::new(),
            moved: BTreeMap::new(),
            contended: RefCell::default(),
            doubts: RefCell::default(),
        }
    }

    pub(super) fn has_schedulable_node(&self, pod: &Pod) -> bool {
        let constraints = constraints(pod);
        let nodes = self
            .capacity
            .equivalence
            .sample(&constraints.node_criteria(), &self.drained);
        let open = nodes
            .into_iter()
            .filter(|node| is_schedulable(node))
            .chain(self.drain.spares);
        self.capacity.nodes.is_empty() || constraints.allow_any(open, self.capacity.node_of(pod))
    }

    /// Why the pod's scheduling constraints favor evicting the pod before its replacement is created, if they do.
    pub(super) fn obstacle(&self, pod: &Pod) -> Option<SchedulingObstacle> {
        let (host, view) = (self.capacity.node_of(pod)?, self.view(pod, &Neighbors::default()));
        Topology::new(&view.constraints, &pod.metadata, &self.layout(pod, &view, true)?).obstacle(host)
    }

    fn view(&self, pod: &Pod, neighbors: &Neighbors<'_>) -> NodeView {
        let (capacity, constraints) = (self.capacity, constraints(pod));
        let mut criteria = criteria(capacity, pod, &constraints);
        for key in neighbors.topology_keys() {
            criteria.add_topology_key(key);
        }
        let counted = capacity
            .pods
            .counted_for(pod, &constraints, &criteria, &capacity.equivalence);
        let (named, min_domains) = (capacity.equivalence.named(&criteria), criteria.min_domains.max(1));
        let special = self
            .drained
            .iter()
            .chain(&self.filled)
            .chain(&named)
            .chain(&counted.special);
        let hosts = neighbors
            .hosts
            .iter()
            .filter_map(|node| capacity.equivalence.position(name(node)));
        NodeView {
            special: special.copied().chain(hosts).collect(),
            constraints,
            counted,
            named,
            min_domains,
        }
    }

    /// A sample of the cluster: the nodes in `view.special` and a few nodes of each group, with the pods that the pod's
    /// constraints count. `None` if the constraints do not depend on other pods. In a surge, the pod itself is counted too.
    fn layout(&self, pod: &Pod, view: &NodeView, is_surge: bool) -> Option<ClusterLayout<'a>> {
        if !view.constraints.depend_on_pods() {
            return None;
        }
        let (capacity, equivalence) = (self.capacity, &self.capacity.equivalence);
        let (mut layout, mut shown) = (
            ClusterLayout::default(),
            view.special.iter().copied().collect::<Vec<_>>(),
        );
        for (mut nodes, count) in view.counted.groups.ordinary(&view.special) {
            shown.extend(nodes.by_ref().take(view.min_domains));
            if let Some(like) = nodes.next().and_then(|node| equivalence.at(node))
                && let Some(last) = shown.last().and_then(|node| equivalence.at(*node))
            {
                layout
                    .omitted
                    .insert(name(last), (like, count - view.min_domains));
            }
        }
        for position in shown.into_iter().map(Some).chain([None]) {
            let node = position.and_then(|node| equivalence.at(node));
            layout.nodes.extend(node.map(|node| {
                (
                    node,
                    is_schedulable(node) && !self.drain.nodes.contains(name(node)),
                )
            }));
            for other in capacity.pods.on(&view.counted, position) {
                if (is_surge || other.key() != (pod_fields::namespace(pod), pod_fields::name(pod)))
                    && let Some(node) = self.moved.get(&other.key()).copied().unwrap_or(node)
                {
                    layout.pods.push((&other.metadata, node));
                    let found = capacity.namespaces.get(other.namespace());
                    layout
                        .namespaces
                        .extend(found.map(|found| (other.namespace(), found)));
                }
            }
        }
        layout
            .nodes
            .extend(self.drain.spares.iter().map(|spare| (spare, true)));
        Some(layout)
    }

    /// Records that the pod is evicted, and that no replacement runs.
    pub(super) fn remove(&mut self, pod: &'a Pod) {
        self.moved
            .insert((pod_fields::namespace(pod), pod_fields::name(pod)), None);
    }

    /// Records that the pod's replacement runs at `destination`. Does nothing unless that is an existing or a spare node.
    pub(super) fn put(&mut self, pod: &'a Pod, destination: Destination<'_>) {
        let Destination::Node(node) = destination else {
            return;
        };
        let spare = || self.spares.iter().find(|spare| spare.name == node);
        let Some(node) = self
            .capacity
            .schedulable
            .get(node)
            .or_else(spare)
            .map(|open| open.node)
        else {
            return;
        };
        self.filled.extend(self.capacity.equivalence.position(name(node)));
        let needed = self.needed(pod);
        self.added.entry(name(node)).or_default().push((pod, needed));
        self.moved
            .insert((pod_fields::namespace(pod), pod_fields::name(pod)), Some(node));
    }

    fn needed(&self, pod: &Pod) -> Amounts {
        requests(
            &self
                .cluster
                .limits
                .with_defaults(self.drain.replacement_size(pod)),
        )
    }

    /// `next` is the node that Karpenter would add.
    fn neighbors<'n>(&'n self, pod: &'n Pod, is_surge: bool, next: Option<&'n Node>) -> Neighbors<'n> {
        let capacity = self.capacity;
        let locate = |other: &PodSummary| {
            let (own, is_drained) = (
                capacity.node(&other.node),
                self.drain.nodes.contains(&*other.node),
            );
            let (nodes, is_moving) = if other.key() == (pod_fields::namespace(pod), pod_fields::name(pod)) {
                (Vec::from_iter(own.filter(|_| is_surge)), false)
            } else if is_drained && pods::is_daemon_set_pod(&other.metadata) {
                (
                    own.into_iter().chain(self.drain.spares).chain(next).collect(),
                    false,
                )
            } else {
                let moved: &BTreeMap<(&str, &str), Option<&'a Node>> = &self.moved;
                let node = moved.get(&other.key()).copied().unwrap_or(own);
                (
                    Vec::from_iter(node),
                    is_drained && node.is_some() && !pods::is_static(&other.metadata),
                )
            };
            Whereabouts { nodes, is_moving }
        };
        Neighbors::of(
            pod,
            &capacity.pods,
            &capacity.repelling,
            capacity.namespaces,
            locate,
        )
    }

    /// Whether the pod's replacement could run on the pod's own node, once that is back in service. A running pod proves nothing:
    /// the scheduler ignores the labels, taints and neighbors that its node has gained or lost since.
    pub(super) fn can_return(&self, pod: &Pod) -> bool {
        let Some(node) = self.capacity.node_of(pod) else {
            return true;
        };
        let returned = Node {
            metadata: node.metadata.clone(),
            ..spare(node, 1)
        };
        let fit = Placement::new(&[], &[], &[], &self.capacity.volumes).fits(&replacement(pod), &returned);
        let mut neighbors = self.neighbors(pod, false, None);
        neighbors.follow_moving_target();
        !matches!(fit, Err(Pinned::NoNode | Pinned::Volume(_)))
            && neighbors.attract_to(node)
            && !neighbors.repel_from(node)
    }

    /// Finds a place for the pod's replacement, and records any doubt that it starts there. If `is_surge` is set, the old pod
    /// still runs.
    pub(super) fn find(&self, pod: &Pod, is_surge: bool) -> Result<Destination<'a>, Unschedulable> {
        let next = self.capacity.node_of(pod).and_then(next_of_pool);
        let mut neighbors = self.neighbors(pod, is_surge, next.as_ref());
        let (destination, doubt) = match self.place(pod, is_surge, &neighbors, next.as_ref()) {
            Err(_) if neighbors.follow_moving_target() => (
                self.place(pod, is_surge, &neighbors, next.as_ref())?,
                Some(Doubt::MovingNeighbor),
            ),
            placed => (placed?, None),
        };
        let of_destination = || match destination {
            Destination::Node(name) => doubts::on_node(self.cluster, pod, self.capacity.node(name)),
            Destination::NewNode => Some(Doubt::NodePool),
            Destination::Unknown => Some(Doubt::Room),
            Destination::OtherScheduler => Some(Doubt::OtherScheduler),
        };
        if let Some(doubt) = doubt
            .or_else(of_destination)
            .or_else(|| doubts::on_any_node(self.cluster, pod))
        {
            self.doubts.borrow_mut().add(pod, doubt);
            if self.drain.doubts_come_true {
                return Err(Unschedulable::Doubted(doubt));
            }
        }
        Ok(destination)
    }

    fn place(
        &self,
        pod: &Pod,
        is_surge: bool,
        neighbors: &Neighbors<'_>,
        next: Option<&Node>,
    ) -> Result<Destination<'a>, Unschedulable> {
        let capacity = self.capacity;
        if other_scheduler(pod).is_some() && !is_tied_to_node(capacity, pod) {
            return Ok(Destination::OtherScheduler);
        }
        if capacity.nodes.is_empty() {
            // Even without the nodes, it is known that a pod that selects a single node has no other node to go to.
            return if pod.spec.as_ref().is_some_and(selects_one_node) {
                Err(Unschedulable::Constraints)
            } else {
                Ok(Destination::Unknown)
            };
        }
        let (replacement, needed) = (replacement(pod), self.needed(pod));
        let placement = Placement::new(&[], &[], &[], &capacity.volumes);
        let (mut view, lowest) = (self.view(pod, neighbors), lowest_unpreemptable_priority(pod));
        let lacks = |node| capacity.schedulable_at(node)?.lacks(&needed, lowest, &[]);
        let tried = view
            .counted
            .groups
            .worth_trying(&view.special, capacity.demand(&needed, lowest), lacks);
        view.special.extend(tried);
        let layout = self.layout(pod, &view, is_surge);
        let others = layout.iter().flat_map(|layout| &layout.pods).copied();
        let taken = AntiAffinity::of(pod).taken_domains(others, |name| capacity.namespaces.get(name));
        let topology = layout
            .as_ref()
            .filter(|_| view.constraints.has_spread())
            .map(|layout| Topology::new(&view.constraints, &pod.metadata, layout))
            .unwrap_or_default();
        let existing = view.special.difference(&self.drained).filter_map(|node| {
            let (open, group) = (
                capacity.schedulable_at(*node)?,
                view.counted.groups.of_node.get(*node),
            );
            Some((open.name, open, group.filter(|_| !view.named.contains(node))))
        });
        let spares = self.spares.iter().map(|spare| (spare.name, spare, None));
        let is_preferred = |_: &_| doubts::prefers_spare(self.cluster, pod);
        let open = spares.clone().filter(is_preferred).chain(existing).chain(spares);
        let (mut closest, mut contended) = (Unschedulable::NoNode, ContendedResources::new());
        // `suits` caches, for each group of nodes, whether its labels and taints suit the pod and its volumes.
        let (mut suits, next) = (BTreeMap::new(), next.map(SchedulableNode::new));
        for (name, open, group) in open.chain(next.iter().map(|next| (NEW_NODE, next, None))) {
            let mut check = || {
                let cause = match placement.fits(&replacement, open.node) {
                    Err(Pinned::NoNode) => Unschedulable::Constraints,
                    Err(Pinned::Volume(claim)) => Unschedulable::Volume(claim),
                    _ => return true,
                };
                closest = cause.max(closest.clone());
                false
            };
            let is_suitable = match group {
                Some(group) => *suits.entry(group).or_insert_with(check),
                None => check(),
            };
            if !is_suitable {
                continue;
            }
            let cause = if !neighbors.attract_to(open.node) {
                Unschedulable::Affinity
            } else if neighbors.repel_from(open.node) {
                Unschedulable::Repelled
            } else if taken.contains(open.node) {
                Unschedulable::AntiAffinity
            } else if !topology.spread_allows(open.node) {
                Unschedulable::Spread
            } else if let Some(resource) = self.lacks(open, pod, &needed, &mut contended) {
                Unschedulable::Resource(resource.to_owned())
            } else if name == NEW_NODE {
                return Ok(Destination::NewNode);
            } else {
                return Ok(Destination::Node(name));
            };
            closest = closest.max(cause);
        }
        self.contended.borrow_mut().extend(contended);
        Err(closest)
    }

    /// A resource that the node lacks for the pod. With the order `InTurn`, also adds the resource to `contended` if the pod
    /// would fit there without other workloads' replacements.
    fn lacks<'n>(
        &self,
        open: &SchedulableNode<'_>,
        pod: &Pod,
        needed: &'n Amounts,
        contended: &mut ContendedResources,
    ) -> Option<&'n str> {
        let lowest = lowest_unpreemptable_priority(pod);
        let is_replica = |other: &Pod| {
            other.metadata.namespace == pod.metadata.namespace
                && pods::workload(&other.metadata) == pods::workload(&pod.metadata)
        };
        let short = |is_first: bool| {
            let added = self.added.get(open.name).into_iter().flatten();
            let added =
                added.filter(|(other, _)| priority(other) >= lowest && (!is_first || is_replica(other)));
            let added: Vec<&Amounts> = added.map(|(_, amounts)| amounts).collect();
            open.lacks(needed, lowest, &added)
        };
        match self.drain.order {
            SchedulingOrder::First => short(true),
            SchedulingOrder::Last(taken) => {
                short(true).or_else(|| Some(needed.get_key_value(taken.get(open.name)?)?.0.as_str()))
            }
            SchedulingOrder::InTurn => {
                let resource = short(false)?;
                if self.added.contains_key(open.name) && short(true).is_none() {
                    contended.insert(open.name.to_owned(), resource.to_owned());
                }
                Some(resource)
            }
        }
    }
}
