//! A model of the scheduler: places each evicted pod's replacement on the first node that stays in service and where it fits.
//!
//! For speed, equivalent nodes form a *group*, of which only a few are tried. A node's *position* is its index in the sorted list
//! of all nodes. A *spare* is a node that an upgrade adds. In a *surge*, the replacement starts while the old pod still runs.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashSet};

use drydock_drain::placement::anti_affinity::{AntiAffinity, TakenDomains};
use drydock_drain::placement::{Pinned, Placement, claims};
use drydock_drain::pods::{self, pod_fields};
use drydock_drain::surge::{Constraints, SchedulingObstacle, Topology, selects_one_node};
use k8s_openapi::api::core::v1::{Affinity, Node, Pod, PodSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::doubts::{self, Doubts};
use crate::preflight::capacity::neighbors::{NeighborRules, Neighbors};
use crate::preflight::capacity::node_equivalence::name;
use crate::preflight::capacity::node_view::{NodeView, SimulatedNodes, criteria};
use crate::preflight::capacity::pools::{NEW_NODE, next_of_pool, returned, spare};
use crate::preflight::capacity::{ClusterCapacity, SchedulableNode};
use crate::preflight::cluster::IndexedCluster;
use crate::preflight::doubt::Doubt;
use crate::preflight::input::resources::{Amounts, merge, priority, requests};
use crate::preflight::input::scope::{ContendedResources, SchedulingOrder, SimulatedDrain};

/// Why a replacement fits on no node.
///
/// The variants are in the order in which a node is checked. So the maximum of all nodes' causes is that of the node that came
/// closest to a fit.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub(crate) enum Unschedulable {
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
    /// A node would fit if the topology spread honored taints.
    #[error("{0}")]
    CountsCordoned(String),
    #[error("{0}")]
    Doubted(Doubt),
}

impl Unschedulable {
    /// The message without the name of a claim, so that equal causes can be grouped.
    pub(crate) fn cause(&self) -> String {
        match self {
            Self::Volume(_) => "the pod's volume cannot be used on another schedulable node".to_owned(),
            other => other.to_string(),
        }
    }
}

/// Where a replacement runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Destination<'a> {
    Node(&'a str),
    /// On a node that Karpenter adds.
    NewNode,
    /// The nodes cannot be listed.
    Unknown,
    /// The pod names a non-default scheduler, which is not simulated: its rules are unknown, and it may add nodes of its own.
    OtherScheduler,
}

fn constraints(pod: &Pod) -> Constraints {
    pod.spec.as_ref().map_or_default(Constraints::of)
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
pub(crate) fn is_tied_to_node(capacity: &ClusterCapacity<'_>, pod: &Pod) -> bool {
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
pub(crate) fn has_local_claim(capacity: &ClusterCapacity<'_>, pod: &Pod) -> bool {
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
pub(crate) fn other_scheduler(pod: &Pod) -> Option<&str> {
    let name = pod.spec.as_ref()?.scheduler_name.as_deref();
    name.filter(|name| !["", "default-scheduler"].contains(name))
}

/// The namespace of a pod, and the kind and name of its workload.
type Owner<'a> = (&'a str, Option<(&'a str, &'a str)>);

fn owner(pod: &Pod) -> Owner<'_> {
    (pod_fields::namespace(pod), pods::workload(&pod.metadata))
}

/// The summed requests of the replacements on one node, by priority.
#[derive(Default)]
struct AddedRequests<'a> {
    all: BTreeMap<i32, Amounts>,
    by_owner: BTreeMap<Owner<'a>, BTreeMap<i32, Amounts>>,
}

/// One pod's replacement, and the nodes on which it is tried.
struct Attempt<'t> {
    pod: &'t Pod,
    needed: Amounts,
    view: &'t NodeView<'t>,
    /// The positions of the existing nodes, in order.
    nodes: Vec<usize>,
    /// The node that Karpenter would add.
    next: Option<&'t Node>,
    taken: TakenDomains<'t>,
    topology: Topology,
}

/// Where a replacement runs, and a doubt if it runs there only beside a pod that moves too.
type Placed<'a> = Result<(Destination<'a>, Option<Doubt>), Unschedulable>;

/// A search that has found a node, at this position, without a doubt about its neighbors.
struct Search {
    pod: *const Pod,
    is_surge: bool,
    node: usize,
}

/// The scheduling state of one simulated drain: its changes on top of the shared [`ClusterCapacity`].
pub(crate) struct ReplacementScheduler<'a> {
    cluster: &'a IndexedCluster<'a>,
    capacity: &'a ClusterCapacity<'a>,
    drain: &'a SimulatedDrain<'a>,
    spares: Vec<SchedulableNode<'a>>,
    nodes: SimulatedNodes<'a>,
    /// By the name of the node.
    added: BTreeMap<&'a str, AddedRequests<'a>>,
    /// The last search, which a surge needs twice. Any move makes it void.
    last_search: RefCell<Option<Search>>,
    pub(crate) contended: RefCell<ContendedResources>,
    pub(crate) doubts: RefCell<Doubts>,
    /// The pods whose surges do not fit into a quota together.
    pub(crate) competing: HashSet<*const Pod>,
}

impl<'a> ReplacementScheduler<'a> {
    pub(crate) fn new(cluster: &'a IndexedCluster<'a>, drain: &'a SimulatedDrain<'a>) -> Self {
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
            nodes: SimulatedNodes::new(capacity, drain),
            added: BTreeMap::new(),
            last_search: RefCell::default(),
            contended: RefCell::default(),
            doubts: RefCell::default(),
            competing: HashSet::new(),
        }
    }

    pub(crate) fn has_schedulable_node(&self, pod: &Pod) -> bool {
        let constraints = constraints(pod);
        let nodes = self.nodes.in_service(&constraints.node_criteria());
        let open = nodes.into_iter().chain(self.drain.spares);
        self.capacity.nodes.is_empty() || constraints.allow_any(open, self.capacity.node_of(pod))
    }

    /// Why the pod's scheduling constraints favor evicting the pod before its replacement is created, if they do.
    pub(crate) fn obstacle(&self, pod: &Pod) -> Option<SchedulingObstacle> {
        let (host, rules) = (self.capacity.node_of(pod)?, NeighborRules::default());
        let constraints = Some(constraints(pod)).filter(Constraints::depend_on_pods)?;
        let view = self.nodes.view(pod, &constraints, &rules);
        let layout = self.nodes.layout(&view, &self.nodes.sample(&view, &[]), true)?;
        Topology::new(&constraints, &pod.metadata, &layout).obstacle(host)
    }

    /// Records that the pod is evicted, and that no replacement runs.
    pub(crate) fn remove(&mut self, pod: &'a Pod) {
        self.last_search.take();
        self.nodes.record(pod, None);
    }

    /// Records that the pod's replacement runs at `destination`. Does nothing unless that is an existing or a spare node.
    pub(crate) fn put(&mut self, pod: &'a Pod, destination: Destination<'_>) {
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
        self.last_search.take();
        self.nodes.record(pod, Some(node));
        let (needed, added) = (self.needed(pod), self.added.entry(name(node)).or_default());
        for sums in [&mut added.all, added.by_owner.entry(owner(pod)).or_default()] {
            merge(
                sums.entry(priority(pod)).or_default(),
                needed.clone(),
                i128::saturating_add,
            );
        }
    }

    fn needed(&self, pod: &Pod) -> Amounts {
        requests(
            &self
                .cluster
                .limits
                .with_defaults(self.drain.replacement_size(pod)),
        )
    }

    /// Whether the replacement requests more than the running pod, which then does not prove that it fits its own node.
    pub(crate) fn grows(&self, pod: &Pod) -> bool {
        let sized = self
            .cluster
            .limits
            .with_defaults(self.drain.replacement_size(pod));
        if std::ptr::eq(&raw const *sized, pod) {
            return false;
        }
        let (present, needed) = (requests(pod), requests(&sized));
        needed
            .iter()
            .any(|(name, amount)| *amount > present.get(name).copied().unwrap_or_default())
    }

    /// Whether the pod's replacement could run on the pod's own node, once that is back in service. A running pod proves nothing:
    /// the scheduler ignores the labels, taints and neighbors that its node has gained or lost since.
    pub(crate) fn can_return(&self, pod: &Pod) -> bool {
        let Some(node) = self.capacity.node_of(pod) else {
            return true;
        };
        let returned = returned(node);
        let fit = Placement::new(&[], &[], &[], &self.capacity.volumes).fits(&replacement(pod), &returned);
        if matches!(fit, Err(Pinned::NoNode | Pinned::Volume(_))) {
            return false;
        }
        let rules = self.capacity.repelling.rules(pod, self.capacity.namespaces);
        if rules.is_empty() {
            return true;
        }
        let constraints = constraints(pod);
        let view = self.nodes.view(pod, &constraints, &rules);
        let mut neighbors = self
            .nodes
            .neighbors(&view, &self.nodes.sample(&view, &[]), false, None);
        neighbors.follow_moving_target();
        neighbors.attract_to(node) && !neighbors.repel_from(node)
    }

    /// Finds a place for the pod's replacement, and records any doubt that it starts there. If `is_surge` is set, the old pod
    /// still runs.
    pub(crate) fn find(&self, pod: &Pod, is_surge: bool) -> Result<Destination<'a>, Unschedulable> {
        let (destination, doubt) = self.place_once(pod, is_surge)?;
        let of_destination = || match destination {
            Destination::Node(name) => doubts::on_node(self.cluster, pod, self.capacity.node(name)),
            Destination::NewNode => Some(Doubt::NodePool),
            Destination::Unknown => Some(Doubt::Room),
            Destination::OtherScheduler => Some(Doubt::OtherScheduler),
        };
        let competes = is_surge && self.competing.contains(&std::ptr::from_ref(pod));
        if let Some(doubt) = doubt
            .or_else(|| competes.then_some(Doubt::SurgesTogether))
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

    /// Like [`Self::place`], but does not repeat the last search.
    fn place_once(&self, pod: &Pod, is_surge: bool) -> Placed<'a> {
        let (equivalence, mut last) = (&self.capacity.equivalence, self.last_search.borrow_mut());
        let same = last
            .as_ref()
            .filter(|last| std::ptr::eq(last.pod, pod) && last.is_surge == is_surge);
        if let Some(node) = same.and_then(|last| equivalence.at(last.node)) {
            return Ok((Destination::Node(name(node)), None));
        }
        let placed = self.place(pod, is_surge);
        if let Ok((Destination::Node(name), None)) = placed {
            *last = equivalence
                .position(name)
                .map(|node| Search { pod, is_surge, node });
        }
        placed
    }

    fn place(&self, pod: &Pod, is_surge: bool) -> Placed<'a> {
        let capacity = self.capacity;
        if other_scheduler(pod).is_some() && !is_tied_to_node(capacity, pod) {
            return Ok((Destination::OtherScheduler, None));
        }
        if capacity.nodes.is_empty() {
            // Even without the nodes, it is known that a pod that selects a single node has no other node to go to.
            return if pod.spec.as_ref().is_some_and(selects_one_node) {
                Err(Unschedulable::Constraints)
            } else {
                Ok((Destination::Unknown, None))
            };
        }
        let (constraints, rules) = (
            constraints(pod),
            capacity.repelling.rules(pod, capacity.namespaces),
        );
        let (view, filled) = (self.nodes.view(pod, &constraints, &rules), &self.nodes.filled);
        let (needed, lowest) = (self.needed(pod), lowest_unpreemptable_priority(pod));
        let lacks = |node| capacity.schedulable_at(node)?.lacks(&needed, lowest, &[]);
        let demand = capacity.demand(&needed, lowest);
        let mut nodes = view
            .counted
            .groups
            .worth_trying(&view.special, filled, demand, lacks);
        let (sample, next) = (
            self.nodes.sample(&view, &nodes),
            capacity.node_of(pod).and_then(next_of_pool),
        );
        nodes.extend(view.special.union(filled));
        nodes.sort_unstable();
        let layout = self.nodes.layout(&view, &sample, is_surge);
        let others = layout.iter().flat_map(|layout| &layout.pods).copied();
        let mut attempt = Attempt {
            pod,
            needed,
            view: &view,
            nodes,
            next: next.as_ref(),
            taken: AntiAffinity::of(pod).taken_domains(others, |name| capacity.namespaces.get(name)),
            topology: layout
                .as_ref()
                .filter(|_| constraints.has_spread())
                .map_or_default(|layout| Topology::new(&constraints, &pod.metadata, layout)),
        };
        let mut neighbors = self.nodes.neighbors(&view, &sample, is_surge, next.as_ref());
        match self.first_fit(&attempt, &neighbors) {
            Err(_) if neighbors.follow_moving_target() => {
                Ok((self.first_fit(&attempt, &neighbors)?, Some(Doubt::MovingNeighbor)))
            }
            Err(cause)
                if cause >= Unschedulable::Spread
                    && let Some((layout, (honoring, clause))) =
                        layout.as_ref().zip(constraints.honoring_taints()) =>
            {
                attempt.topology = Topology::new(&honoring, &pod.metadata, layout);
                let fit = self.first_fit(&attempt, &neighbors);
                Err(fit.map_or(cause, |_| Unschedulable::CountsCordoned(clause)))
            }
            placed => Ok((placed?, None)),
        }
    }

    fn first_fit(
        &self,
        attempt: &Attempt<'_>,
        neighbors: &Neighbors<'_>,
    ) -> Result<Destination<'a>, Unschedulable> {
        let Attempt {
            pod,
            needed,
            view,
            next,
            taken,
            topology,
            ..
        } = attempt;
        let (capacity, replacement) = (self.capacity, replacement(pod));
        let placement = Placement::new(&[], &[], &[], &capacity.volumes);
        let existing = attempt.nodes.iter().filter_map(|node| {
            let open = capacity
                .schedulable_at(*node)
                .filter(|open| !self.drain.nodes.contains(open.name))?;
            let group = view.counted.groups.of_node.get(*node);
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
            } else if let Some(resource) = self.lacks(open, pod, needed, &mut contended) {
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
        let added: Option<&AddedRequests<'_>> = self.added.get(open.name);
        let short = |is_first: bool| {
            let sums = added.and_then(|added| {
                if is_first {
                    added.by_owner.get(&owner(pod))
                } else {
                    Some(&added.all)
                }
            });
            let kept = sums.into_iter().flat_map(|sums| sums.range(lowest..));
            open.lacks(
                needed,
                lowest,
                &kept.map(|(_, amounts)| amounts).collect::<Vec<_>>(),
            )
        };
        match self.drain.order {
            SchedulingOrder::First => short(true),
            SchedulingOrder::Last(taken) => {
                short(true).or_else(|| Some(needed.get_key_value(taken.get(open.name)?)?.0.as_str()))
            }
            SchedulingOrder::InTurn => {
                let resource = short(false)?;
                if added.is_some() && short(true).is_none() {
                    contended.insert(open.name.to_owned(), resource.to_owned());
                }
                Some(resource)
            }
        }
    }
}
