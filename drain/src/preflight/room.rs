//! Places replacements on the nodes that stay in service, each on the first where it fits.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use drydock_machinery::anti_affinity::AntiAffinity;
use drydock_machinery::placement::{Pinned, Placement};
use k8s_openapi::api::core::v1::{Affinity, Node, Pod, PodSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::alike::name;
use super::capacity::{Capacity, OpenNode};
use super::index::namespace;
use super::pools::{NEW_NODE, next_of_pool, spare};
use super::resident::Resident;
use super::resources::{Amounts, priority, requests};
use super::scope::{Drain, Scarce, SchedulingOrder};
use crate::surge::{Constraints, Layout, Obstacle, Topology, selects_one_node};
use crate::{pod_fields, pods};

/// Why a replacement fits nowhere. Later variants are closer to a fit.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub(super) enum NoRoom {
    #[error("no other node is schedulable")]
    NoNode,
    #[error("its node selector, node affinity or tolerations rule out the other schedulable nodes")]
    Constraints,
    #[error("the volume of claim {0} cannot be used on another schedulable node")]
    Volume(String),
    #[error("its pod anti-affinity rules out the other nodes")]
    AntiAffinity,
    #[error("its topology spread constraint rules out the other nodes")]
    Spread,
    #[error("the other nodes lack free {0}")]
    Resource(String),
}

impl NoRoom {
    /// The message without the name of a claim.
    pub(super) fn cause(&self) -> String {
        match self {
            Self::Volume(_) => "its volume cannot be used on another schedulable node".to_owned(),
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
    /// The nodes cannot be listed, so room is assumed.
    Unknown,
    /// Another scheduler decides, whose rules are not known, and which may bring its own nodes.
    OtherScheduler,
}

/// Pods, each with its node.
type Placed<'p> = Vec<(&'p ObjectMeta, &'p Node)>;

fn constraints(pod: &Pod) -> Constraints {
    pod.spec.as_ref().map(Constraints::of).unwrap_or_default()
}

/// What [`Placement::fits`] reads of a pod's replacement. Pods move, so anti-affinity is checked apart from it.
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

/// Whether its volume, its node selector or its node affinity would rule out even a new node like its own.
pub(super) fn is_tied_to_node(capacity: &Capacity<'_>, pod: &Pod) -> bool {
    let Some(node) = capacity.node_of(pod) else {
        return pod.spec.as_ref().is_some_and(selects_one_node);
    };
    if !capacity.alike.named(pod, &capacity.volumes).contains(name(node)) {
        return false;
    }
    let untainted = Node {
        spec: None,
        ..spare(node, 1)
    };
    let fit = Placement::new(&[], &[], &[], &capacity.volumes).fits(&replacement(pod), &untainted);
    matches!(fit, Err(Pinned::NoNode | Pinned::Volume(_)))
}

/// The name of the pod's scheduler, unless it is Kubernetes' own.
pub(super) fn other_scheduler(pod: &Pod) -> Option<&str> {
    let name = pod.spec.as_ref()?.scheduler_name.as_deref();
    name.filter(|name| !["", "default-scheduler"].contains(name))
}

/// The most topology domains that one of the pod's constraints asks for.
fn min_domains(pod: &Pod) -> usize {
    let spreads = pod
        .spec
        .iter()
        .flat_map(|spec| spec.topology_spread_constraints.iter().flatten());
    let counts = spreads.filter_map(|one| usize::try_from(one.min_domains?).ok());
    counts.fold(1, usize::max)
}

/// What the drain changes of the [`Capacity`].
pub(super) struct Room<'a> {
    capacity: &'a Capacity<'a>,
    drain: &'a Drain<'a>,
    spares: Vec<OpenNode<'a>>,
    /// By node, the pods whose replacements run there, with their requests.
    added: BTreeMap<&'a str, Vec<(&'a Pod, Amounts)>>,
    /// Where the replacements of evicted pods run, by namespace and name.
    moved: BTreeMap<(&'a str, &'a str), Option<&'a Node>>,
    pub(super) scarce: RefCell<Scarce>,
}

impl<'a> Room<'a> {
    pub(super) fn new(capacity: &'a Capacity<'a>, drain: &'a Drain<'a>) -> Self {
        let mut spares: Vec<_> = drain
            .spares
            .iter()
            .map(|node| OpenNode::new(node, None))
            .collect();
        for spare in &mut spares {
            for pod in drain.pods.iter().map(|found| &found.pod) {
                if pods::is_daemon_set_pod(&pod.metadata) && !pod_fields::is_terminal(pod) {
                    spare.add(priority(pod), requests(pod));
                }
            }
        }
        Self {
            capacity,
            drain,
            spares,
            added: BTreeMap::new(),
            moved: BTreeMap::new(),
            scarce: RefCell::default(),
        }
    }

    pub(super) fn has_schedulable_node(&self, pod: &Pod) -> bool {
        let nodes = self.stand_ins(pod, &Placed::new()).into_iter();
        let open = nodes.filter_map(|(node, is_open)| is_open.then_some(node));
        self.capacity.nodes.is_empty() || constraints(pod).allow_any(open, self.capacity.node_of(pod))
    }

    /// What the scheduling rules have against a surge of the pod.
    pub(super) fn obstacle(&self, pod: &Pod) -> Option<Obstacle> {
        let host = self.capacity.node_of(pod)?;
        self.topology(pod, self.others(pod, true)).obstacle(host)
    }

    /// Nodes among which the scheduler's rules decide for the pod as among all nodes, and whether each is open.
    fn stand_ins(&self, pod: &Pod, others: &Placed<'_>) -> Vec<(&'a Node, bool)> {
        let capacity = self.capacity;
        let mut special: BTreeSet<&str> = capacity.alike.named(pod, &capacity.volumes);
        special.extend(others.iter().map(|(_, node)| name(node)));
        special.extend(self.drain.nodes.iter().copied());
        let nodes = special
            .iter()
            .filter_map(|name| capacity.nodes.get(*name).copied());
        let nodes = nodes.chain(capacity.alike.sample(&special, min_domains(pod)));
        let is_open = |name: &str| capacity.open.contains_key(name) && !self.drain.nodes.contains(name);
        let spares = self.spares.iter().map(|spare| (spare.node, true));
        nodes
            .map(|node| (node, is_open(name(node))))
            .chain(spares)
            .collect()
    }

    fn topology(&self, pod: &Pod, others: Placed<'_>) -> Topology {
        let constraints = constraints(pod);
        if !constraints.depend_on_pods() {
            return Topology::default();
        }
        let namespaces = others.iter().filter_map(|(other, _)| {
            let (name, found) = self.capacity.namespaces.get_key_value(namespace(other))?;
            Some((name.as_str(), found))
        });
        let layout = Layout {
            nodes: self.stand_ins(pod, &others),
            namespaces: namespaces.collect(),
            pods: others,
        };
        Topology::new(&constraints, &pod.metadata, &layout)
    }

    /// Records that the pod is evicted, and that no replacement runs.
    pub(super) fn remove(&mut self, pod: &'a Pod) {
        self.moved
            .insert((pod_fields::namespace(pod), pod_fields::name(pod)), None);
    }

    /// Records that the replacement of the pod runs on this node.
    pub(super) fn put(&mut self, pod: &'a Pod, destination: Destination<'_>) {
        let Destination::Node(node) = destination else {
            return;
        };
        let spare = || self.spares.iter().find(|spare| spare.name == node);
        let Some(node) = self.capacity.open.get(node).or_else(spare).map(|open| open.node) else {
            return;
        };
        self.added
            .entry(name(node))
            .or_default()
            .push((pod, requests(pod)));
        self.moved
            .insert((pod_fields::namespace(pod), pod_fields::name(pod)), Some(node));
    }

    /// Where the replacement fits. In a surge the pod itself is still there.
    pub(super) fn find(&self, pod: &Pod, is_surge: bool) -> Result<Destination<'a>, NoRoom> {
        let capacity = self.capacity;
        if other_scheduler(pod).is_some() && !is_tied_to_node(capacity, pod) {
            return Ok(Destination::OtherScheduler);
        }
        if capacity.nodes.is_empty() {
            // A pod that names its node has no other, whatever the nodes are.
            let is_pinned = pod.spec.as_ref().is_some_and(selects_one_node);
            return if is_pinned {
                Err(NoRoom::Constraints)
            } else {
                Ok(Destination::Unknown)
            };
        }
        let (replacement, needed) = (replacement(pod), requests(pod));
        let placement = Placement::new(&[], &[], &[], &capacity.volumes);
        let others = self.others(pod, is_surge);
        let taken = AntiAffinity::of(pod).taken_domains(others.clone(), |name| capacity.namespaces.get(name));
        let topology = self.topology(pod, others);
        let named = capacity.alike.named(pod, &capacity.volumes);
        let next = capacity.node_of(pod).and_then(next_of_pool);
        let next = next.as_ref().map(|node| OpenNode::new(node, None));
        let open = capacity.open.values().chain(&self.spares);
        let open = open
            .filter(|one| !self.drain.nodes.contains(one.name))
            .map(|one| (one.name, one));
        let (mut closest, mut scarce) = (NoRoom::NoNode, Scarce::new());
        // By group of nodes, whether its labels and taints suit the pod and its volumes.
        let mut suits = BTreeMap::new();
        for (name, open) in open.chain(next.iter().map(|next| (NEW_NODE, next))) {
            let mut check = || {
                let cause = match placement.fits(&replacement, open.node) {
                    Err(Pinned::NoNode) => NoRoom::Constraints,
                    Err(Pinned::Volume(claim)) => NoRoom::Volume(claim),
                    _ => return true,
                };
                closest = cause.max(closest.clone());
                false
            };
            let is_suitable = match open.group {
                Some(group) if !named.contains(name) => *suits.entry(group).or_insert_with(check),
                _ => check(),
            };
            if !is_suitable {
                continue;
            }
            let cause = if taken.contains(open.node) {
                NoRoom::AntiAffinity
            } else if !topology.spread_allows(open.node) {
                NoRoom::Spread
            } else if let Some(resource) = self.lacks(open, pod, &needed, &mut scarce) {
                NoRoom::Resource(resource.to_owned())
            } else if name == NEW_NODE {
                return Ok(Destination::NewNode);
            } else {
                return Ok(Destination::Node(name));
            };
            closest = closest.max(cause);
        }
        self.scarce.borrow_mut().extend(scarce);
        Err(closest)
    }

    /// A resource that the node lacks for the pod. Adds it to `scarce` if only other workloads' replacements have taken it.
    fn lacks<'n>(
        &self,
        open: &OpenNode<'_>,
        pod: &Pod,
        needed: &'n Amounts,
        scarce: &mut Scarce,
    ) -> Option<&'n str> {
        let preempts = pod
            .spec
            .iter()
            .all(|spec| spec.preemption_policy.as_deref() != Some("Never"));
        let lowest = if preempts { priority(pod) } else { i32::MIN };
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
                    scarce.insert(open.name.to_owned(), resource.to_owned());
                }
                Some(resource)
            }
        }
    }

    /// The pods that can matter to where the replacement runs. In a surge the pod itself is among them.
    fn others<'p>(&'p self, pod: &'p Pod, is_surge: bool) -> Placed<'p> {
        let constraints = constraints(pod);
        if !constraints.depend_on_pods() {
            return Placed::new();
        }
        let key = (pod_fields::namespace(pod), pod_fields::name(pod));
        let within = AntiAffinity::of(pod)
            .is_within_namespace()
            .then(|| pod_fields::namespace(pod));
        let all = &self.capacity.pods;
        let selected = constraints
            .selectors()
            .flat_map(|selector| all.candidates(selector, within));
        let mut others: Vec<&Resident> = selected.chain(all.replicas(pod).iter().copied()).collect();
        others.sort_unstable_by_key(|other| std::ptr::from_ref::<Resident>(other));
        others.dedup_by(|a, b| std::ptr::eq(*a, *b));
        others.retain(|other| is_surge || other.key() != key);
        let placed = others.into_iter().filter_map(|other| {
            let moved = self.moved.get(&other.key()).copied();
            Some((
                &*other.metadata,
                moved.unwrap_or_else(|| self.capacity.node(&other.node))?,
            ))
        });
        placed.collect()
    }
}
