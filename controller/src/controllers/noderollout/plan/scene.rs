//! What the rules read: the caches, indexed once a round, and the live reads so far.
//!
//! A method that returns `None` for something that was not read has asked for it. Its caller gives up with `?`, and is called
//! again after the read.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, OnceLock};

use drydock_client::nodemaintenance::{NodeMaintenance, RESTORED_ANNOTATION};
use drydock_client::noderollout::{GateTime, NodeRollout};
use drydock_drain::plan::after;
use drydock_drain::rollout::{Activity, OwnNodes, Pool, is_complete};
use jiff::Timestamp;
use k8s_openapi::api::batch::v1::{Job, JobTemplateSpec};
use k8s_openapi::api::core::v1::{Node, Pod as FullPod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt;

use crate::cache::pod::Pod;
use crate::controllers::nodemaintenance::own_pods::inventory::Inventory;
use crate::controllers::noderollout::children::{name_of, node_of, rollout_of, template_hash, uid_of};
use crate::controllers::noderollout::model::{Cluster, Details, Live, Read};
use crate::controllers::noderollout::workloads::WorkloadKey;

/// The label of the server's pods, for when its Service is not known.
const SERVER_LABEL: (&str, &str) = ("app.kubernetes.io/name", "drydock-apiserver");
/// After the UID of a continuous rollout, marks a node that stopped matching before it was done.
pub(super) const UNMATCHED: &str = ".unmatched";
/// How often a Job template that cannot be used is read, in seconds.
const TEMPLATE_POLL: i32 = 5;

/// The caches, indexed.
#[derive(Debug)]
pub(super) struct Indexed<'a> {
    pub(super) cluster: &'a Cluster<'a>,
    /// Those of the rollouts that are not complete, the oldest first.
    pub(super) pools: Vec<Pool<'a>>,
    /// The indexes of the continuous ones, each with its mark for [`UNMATCHED`].
    pub(super) continuous: Vec<(usize, String)>,
    pub(super) activity: Activity<'a>,
    /// Judged without nodes, which is cheap: `pinned` has every node that may be.
    pub(super) own: OwnNodes,
    exact_own: OnceLock<OwnNodes>,
    nodes: HashMap<&'a str, &'a Node>,
    /// By the UID of the rollout, then by node.
    pub(super) children: HashMap<&'a str, HashMap<&'a str, Vec<&'a NodeMaintenance>>>,
}

impl<'a> Indexed<'a> {
    pub(super) fn of(cluster: &'a Cluster<'a>) -> Self {
        let mut rollouts = cluster.rollouts.clone();
        rollouts.retain(|rollout| !is_complete(rollout));
        rollouts.sort_by_key(|rollout| (&rollout.metadata.creation_timestamp, &rollout.metadata.name));
        let mut children: HashMap<_, HashMap<_, Vec<_>>> = HashMap::new();
        for child in cluster.maintenances.iter().copied() {
            if let Some((uid, node)) = rollout_of(child).zip(node_of(child)) {
                children
                    .entry(uid)
                    .or_default()
                    .entry(node)
                    .or_default()
                    .push(child);
            }
        }
        let continuous = rollouts
            .iter()
            .enumerate()
            .filter(|(_, one)| one.spec.continuous == Some(true));
        Self {
            cluster,
            continuous: continuous
                .map(|(index, one)| (index, format!("{}{UNMATCHED}", uid_of(*one))))
                .collect(),
            pools: rollouts.iter().map(|one| Pool::of(one, &cluster.nodes)).collect(),
            activity: Activity::of(&rollouts, &cluster.maintenances, &cluster.nodes),
            own: own_nodes(cluster.own, &[]),
            exact_own: OnceLock::new(),
            nodes: cluster.nodes.iter().map(|node| (name_of(*node), *node)).collect(),
            children,
        }
    }
}

fn own_nodes(inventory: &Inventory, nodes: &[&Node]) -> OwnNodes {
    OwnNodes::of(&inventory.placement(nodes, &[]), |pod: &FullPod| {
        let has = |key: &str, value: &str| pod.labels().get(key).is_some_and(|found| found == value);
        let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
        match inventory.scope.namespaces.get(namespace) {
            Some(selector) if !selector.is_empty() => selector.iter().all(|(key, value)| has(key, value)),
            _ => has(SERVER_LABEL.0, SERVER_LABEL.1),
        }
    })
}

/// Whether the rollout comes from a backup and is not confirmed.
pub(super) fn is_restored(rollout: &NodeRollout) -> bool {
    rollout.annotations().contains_key(RESTORED_ANNOTATION)
}

pub(super) fn is_deleting(rollout: &NodeRollout) -> bool {
    rollout.metadata.deletion_timestamp.is_some()
}

/// One pass of the planner.
pub(super) struct Scene<'a> {
    pub(super) indexed: &'a Indexed<'a>,
    pub(super) live: &'a Live,
    pub(super) now: Timestamp,
    pub(super) reads: RefCell<BTreeSet<Read>>,
    pub(super) next: Cell<Option<Timestamp>>,
}

impl<'a> Scene<'a> {
    pub(super) fn new(indexed: &'a Indexed<'a>, live: &'a Live) -> Self {
        Self {
            indexed,
            live,
            now: indexed.cluster.now,
            reads: RefCell::default(),
            next: Cell::default(),
        }
    }

    fn ask<T>(&self, found: Option<T>, read: impl FnOnce() -> Read) -> Option<T> {
        if found.is_none() {
            let read = Some(read()).filter(|read| !self.live.tried.contains(read));
            self.reads.borrow_mut().extend(read);
        }
        found
    }

    /// Plans again at this time, at the latest.
    pub(super) fn wake(&self, at: Option<Timestamp>) {
        self.next.set(self.next.get().into_iter().chain(at).min());
    }

    /// Plans again in so many seconds, at the latest.
    pub(super) fn poll(&self, seconds: i32) {
        self.wake(after(self.now, Some(seconds)));
    }

    /// Whether so many seconds have passed since a stored time, which is rounded down. If not, plans again then.
    pub(super) fn has_passed(&self, since: Option<&Time>, seconds: i32) -> bool {
        let due = since.and_then(|since| after(since.0, Some(seconds.saturating_add(1))));
        let has_passed = seconds <= 0 || due.is_none_or(|due| due <= self.now);
        self.wake(due.filter(|_| !has_passed));
        has_passed
    }

    /// Why the controller cannot see what it needs to decide.
    pub(super) fn blindness(&self) -> Option<String> {
        let cluster = self.indexed.cluster;
        let watch = cluster
            .watch_failure
            .as_ref()
            .map(|cause| format!("The controller cannot watch nodes or pods: {cause}."));
        let own = cluster
            .own
            .is_incomplete
            .then(|| "The controller cannot read Drydock's own pods.".to_owned());
        watch.or(own)
    }

    pub(super) fn cached_node(&self, name: &str) -> Option<&'a Node> {
        self.indexed.nodes.get(name).copied()
    }

    /// The rollout's cached maintenances of a node.
    pub(super) fn children(&self, rollout: &NodeRollout, node: &str) -> &'a [&'a NodeMaintenance] {
        let children = self.indexed.children.get(uid_of(rollout));
        children.and_then(|all| all.get(node)).map_or(&[], Vec::as_slice)
    }

    pub(super) fn pods_on(&self, node: &str) -> Vec<Arc<Pod>> {
        self.indexed.cluster.pods.contents_of(node).pods
    }

    /// Why Drydock would lose its store with this node.
    pub(super) fn pinned(&self, node: &str) -> Option<String> {
        let Indexed { cluster, own, .. } = self.indexed;
        if cluster.own.failure.is_some() || cluster.own.is_incomplete {
            let pods = self.pods_on(node);
            let is_own = |pod: &&Arc<Pod>| cluster.own.scope.contains(Pod::namespace(pod), Pod::labels(pod));
            let pod = pods.iter().find(is_own)?;
            return Some(format!("Drydock's pod {} cannot be read", Pod::name(pod)));
        }
        own.pinned.get(node)?;
        let exact = || own_nodes(cluster.own, &cluster.nodes);
        self.indexed
            .exact_own
            .get_or_init(exact)
            .pinned
            .get(node)
            .cloned()
    }

    pub(super) fn node(&self, name: &str) -> Option<&'a Option<Node>> {
        self.ask(self.live.nodes.get(name), || Read::Node(name.to_owned()))
    }

    pub(super) fn maintenance(&self, name: &str) -> Option<&'a Option<NodeMaintenance>> {
        self.ask(self.live.maintenances.get(name), || {
            Read::Maintenance(name.to_owned())
        })
    }

    /// The details of this version of the node, or of the one that was read in this round.
    pub(super) fn details(&self, node: &Node) -> Option<&'a Details> {
        let name = name_of(node);
        let is_current = |details: &&Details| match self.live.nodes.get(name) {
            Some(live) => live.as_ref().is_some_and(|live| uid_of(live) == uid_of(node)),
            None => details.version == node.metadata.resource_version,
        };
        let details = self.live.details.get(name).filter(is_current);
        self.ask(details, || Read::Node(name.to_owned()))
    }

    /// Whether the node passes the gates, or which one it fails.
    pub(super) fn gates(
        &self,
        rollout: &NodeRollout,
        node: &Node,
        when: GateTime,
    ) -> Option<Result<(), String>> {
        if rollout.spec.gates.iter().all(|gate| gate.when != when) {
            return Some(Ok(()));
        }
        let closed = self
            .details(node)?
            .closed
            .get(&(uid_of(rollout).to_owned(), when));
        Some(closed.cloned().map_or(Ok(()), Err))
    }

    pub(super) fn cordoned(&self) -> Option<&'a Vec<String>> {
        self.ask(self.live.cordoned.as_ref(), || Read::Cordoned)
    }

    pub(super) fn jobs(&self, rollout: &NodeRollout) -> Option<&'a Result<Vec<Job>, String>> {
        let uid = uid_of(rollout);
        self.ask(self.live.jobs.get(uid), || Read::Jobs(uid.to_owned()))
    }

    /// The Job template, or why it cannot be used.
    pub(super) fn template(&self, rollout: &NodeRollout) -> Option<Result<&'a JobTemplateSpec, String>> {
        let uid = uid_of(rollout);
        let (jobs, template) = (
            self.jobs(rollout),
            self.ask(self.live.templates.get(uid), || Read::Template(uid.to_owned())),
        );
        let first = rollout
            .status
            .as_ref()
            .map(|status| status.job_template_hash.as_str());
        let first = first.filter(|hash| !hash.is_empty());
        let usable = match (template?, jobs?) {
            (Err(cause), _) | (_, Err(cause)) => Err(cause.clone()),
            (Ok(template), _) if first.is_some_and(|hash| hash != template_hash(template)) => Err(
                "The Job template of the CronJob has changed. Restore it, or create a new rollout."
                    .to_owned(),
            ),
            (Ok(template), _) => Ok(template),
        };
        if usable.is_err() {
            self.poll(TEMPLATE_POLL);
        }
        Some(usable)
    }

    pub(super) fn replicas(&self, workload: &WorkloadKey) -> Option<&'a Option<i32>> {
        self.ask(self.live.replicas.get(workload), || {
            Read::Replicas(workload.clone())
        })
    }
}
