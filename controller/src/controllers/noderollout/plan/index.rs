//! Indexes the caches for the rollout planner. The index is built once per *round* (one reconcile of all rollouts), and serves
//! all runs of the planner in that round.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, OnceLock};

use drydock_client::nodemaintenance::NodeMaintenance;
use drydock_client::noderollout::NodeRollout;
use drydock_drain::plan::{DrainRules, PodTreatment, Protection};
use drydock_drain::pods;
use drydock_drain::rollout::{
    LastPods, NodeActivity, OwnNodes, PostponedNodes, RolloutNodeMetadata, RolloutPool, is_complete,
    waits_for_busy_pods,
};
use drydock_machinery::rollout::child_spec;
use k8s_openapi::api::core::v1::{Node, Pod as FullPod};
use kube::ResourceExt;

use super::budgets::{Budgets, is_stateful};
use crate::cache::pod::Pod;
use crate::controllers::nodemaintenance::observe::pod_properties;
use crate::controllers::nodemaintenance::own_pods::inventory::OwnPodInventory;
use crate::controllers::noderollout::children::{name_of, node_of, rollout_of, uid_of};
use crate::controllers::noderollout::model::Cluster;
use crate::controllers::noderollout::workloads::WorkloadKey;

/// The label of drydock-apiserver's pods, for when the selector of its Service is not known.
const SERVER_LABEL: (&str, &str) = ("app.kubernetes.io/name", "drydock-apiserver");

/// The two extra endings that a continuous rollout uses in the keys of its *done annotations*.
///
/// A rollout annotates each node that it is done with. The key of that annotation normally ends in the rollout's UID. These
/// endings add a suffix to the UID.
#[derive(Debug)]
pub(super) struct ContinuousDoneKeys {
    /// Marks a node that stopped matching the selector or the trigger while the rollout was still working on it.
    pub(super) unmatched: String,
    /// Marks a node that was done earlier, and may be processed again.
    pub(super) earlier: String,
}

impl ContinuousDoneKeys {
    fn of(uid: &str) -> Self {
        Self {
            unmatched: format!("{uid}.unmatched"),
            earlier: format!("{uid}.earlier"),
        }
    }
}

/// Extracts the rollout's UID from the ending of a done annotation's key, by removing any suffix of `ContinuousDoneKeys`.
pub(super) fn rollout_uid_of(value: &str) -> &str {
    value.split_once('.').map_or(value, |(uid, _)| uid)
}

/// The UID of a rollout, as the key of an index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct RolloutUid<'a>(&'a str);

/// The name of a node, as the key of an index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct NodeName<'a>(&'a str);

/// The cached maintenances of one rollout.
type Children<'a> = HashMap<NodeName<'a>, Vec<&'a NodeMaintenance>>;

/// A cached pod, and the option that forbids its eviction.
pub(super) type ProtectedPod = (Arc<Pod>, Protection);

/// The caches, indexed.
#[derive(Debug)]
pub(super) struct Index<'a> {
    pub(super) cluster: &'a Cluster<'a>,
    /// The nodes of each rollout that is not complete, the oldest rollout first.
    pub(super) pools: Vec<RolloutPool<'a>>,
    pub(super) activity: NodeActivity<'a>,
    /// The nodes of Drydock's own pods. To save time, this assumes that the pods have no other node to move to, so `own.pinned`
    /// (the nodes with a pod that cannot move) may list too many. [`Self::pinned`] gives the exact answer.
    pub(super) own: OwnNodes,
    exact_own: OnceLock<OwnNodes>,
    budgets: OnceLock<Budgets>,
    protected: HashMap<RolloutUid<'a>, OnceLock<Vec<ProtectedPod>>>,
    /// Drydock's own StatefulSets. Even one with a single pod may be an etcd whose other members have lost their pods.
    pub(super) own_stores: Vec<WorkloadKey>,
    nodes: HashMap<NodeName<'a>, &'a Node>,
    children: HashMap<RolloutUid<'a>, Children<'a>>,
    done_keys: HashMap<RolloutUid<'a>, ContinuousDoneKeys>,
}

impl<'a> Index<'a> {
    pub(super) fn of(cluster: &'a Cluster<'a>) -> Self {
        let mut rollouts = cluster.rollouts.clone();
        rollouts.retain(|rollout| !is_complete(rollout));
        rollouts.sort_by_key(|rollout| (&rollout.metadata.creation_timestamp, &rollout.metadata.name));
        let mut children: HashMap<_, Children<'a>> = HashMap::new();
        for child in cluster.maintenances.iter().copied() {
            if let Some((uid, node)) = rollout_of(child).zip(node_of(child)) {
                let of_rollout = children.entry(RolloutUid(uid)).or_default();
                of_rollout.entry(NodeName(node)).or_default().push(child);
            }
        }
        let continuous = rollouts.iter().filter(|one| one.spec.continuous == Some(true));
        let nodes = cluster.nodes.iter().copied();
        Self {
            cluster,
            done_keys: continuous
                .map(|one| (RolloutUid(uid_of(*one)), ContinuousDoneKeys::of(uid_of(*one))))
                .collect(),
            pools: rollouts
                .iter()
                .map(|one| RolloutPool::of(one, &cluster.nodes))
                .collect(),
            activity: NodeActivity::of(&rollouts, &cluster.maintenances, &cluster.nodes),
            own: own_nodes(cluster.own, &[]),
            exact_own: OnceLock::new(),
            budgets: OnceLock::new(),
            protected: rollouts
                .iter()
                .map(|one| (RolloutUid(uid_of(*one)), OnceLock::new()))
                .collect(),
            own_stores: own_stores(cluster.own),
            nodes: nodes.map(|node| (NodeName(name_of(node)), node)).collect(),
            children,
        }
    }

    /// The cached node of this name.
    pub(super) fn node(&self, name: &str) -> Option<&'a Node> {
        self.nodes.get(&NodeName(name)).copied()
    }

    /// The rollout's cached maintenances of a node.
    pub(super) fn children(&self, rollout: &NodeRollout, node: &str) -> Vec<&'a NodeMaintenance> {
        let of_rollout = self.children.get(&RolloutUid(uid_of(rollout)));
        let of_node = of_rollout.and_then(|all| all.get(&NodeName(node)));
        of_node.cloned().unwrap_or_default()
    }

    /// The rollout's cached maintenances of the nodes for whose name `accepts` returns true.
    pub(super) fn children_where(
        &self,
        rollout: &NodeRollout,
        accepts: impl Fn(&str) -> bool,
    ) -> Vec<&'a NodeMaintenance> {
        let of_rollout = self.children.get(&RolloutUid(uid_of(rollout)));
        let accepted = of_rollout
            .into_iter()
            .flatten()
            .filter(|(node, _)| accepts(node.0));
        accepted.flat_map(|(_, all)| all).copied().collect()
    }

    /// The extra endings for the keys of the rollout's done annotations; `None` unless the rollout is continuous.
    pub(super) fn done_keys(&self, rollout: &'a NodeRollout) -> Option<&ContinuousDoneKeys> {
        self.done_keys.get(&RolloutUid(uid_of(rollout)))
    }

    /// Whether the node is annotated as done by the rollout, now or earlier.
    pub(super) fn is_marked(&self, rollout: &NodeRollout, node: &Node) -> bool {
        let keys = self.done_keys.get(&RolloutUid(uid_of(rollout)));
        RolloutNodeMetadata::is_done(node, uid_of(rollout))
            || keys.is_some_and(|keys| RolloutNodeMetadata::is_done(node, &keys.earlier))
    }

    /// The cached pods of a node.
    pub(super) fn pods_on(&self, node: &str) -> Vec<Arc<Pod>> {
        self.cluster.pods.contents_of(node).pods
    }

    /// The usage of PDBs and of EvictionHook groups. Computing it visits all pods of their namespaces, so that is put off until
    /// the first use, when a node may start.
    pub(super) fn budgets(&self) -> &Budgets {
        self.budgets
            .get_or_init(|| Budgets::of(self.cluster, &self.pools))
    }

    /// The pods on the rollout's waiting nodes that its template protects, unless an interceptor lifts that protection. Finding
    /// them visits all pods of those nodes, so that is put off until the first use.
    pub(super) fn protected_pods(&self, pool: &RolloutPool<'a>) -> &[ProtectedPod] {
        let find = || {
            let rules = drain_rules(pool.rollout);
            let waiting = pool.members.iter().filter(|member| pool.is_waiting(member));
            let pods = waiting.flat_map(|member| self.pods_on(member.name));
            pods.filter_map(|pod| protection(&rules, &pod).map(|protection| (pod, protection)))
                .collect()
        };
        let found = self.protected.get(&RolloutUid(uid_of(pool.rollout)));
        found.map_or(&[], |found| found.get_or_init(find))
    }

    /// The nodes that the rollout should process after the others.
    pub(super) fn postponed(&self, rollout: &NodeRollout) -> PostponedNodes {
        let mut postponed = PostponedNodes {
            blocked: self.budgets().blocked.clone(),
            stateful: self
                .cluster
                .pods
                .nodes_with(|pod| !pod.is_terminal() && is_stateful(pod)),
            ..PostponedNodes::default()
        };
        if waits_for_busy_pods(rollout) {
            postponed.busy = self.cluster.pods.nodes_with_busy_pods(self.cluster.now);
        }
        let hooks = self.cluster.hooks.all();
        let last = LastPods::compiled_by(hooks.iter().map(Arc::as_ref), |hook| {
            self.cluster.selectors.of_hook(hook).ok()
        });
        for namespace in last.namespaces() {
            let pods = self.cluster.pod_store.in_namespace(namespace).into_iter();
            let pods = pods.filter(|pod| !pod.is_terminal() && last.contains(namespace, Pod::labels(pod)));
            postponed
                .last
                .extend(pods.filter_map(|pod| pod.spec.node_name.clone()));
        }
        postponed
    }

    /// Why the caches cannot be used to start a node.
    pub(super) fn cache_failure(&self) -> Option<String> {
        if let Some(cause) = &self.cluster.watch_failure {
            return Some(format!("The controller cannot watch nodes or pods: {cause}."));
        }
        let own = self.cluster.own;
        own.is_incomplete
            .then(|| "The controller cannot read Drydock's own pods.".to_owned())
    }

    /// Why Drydock might lose its server or its store if this node were deleted or left drained for good; `None` if the node can
    /// go.
    pub(super) fn pinned(&self, node: &str) -> Option<String> {
        let inventory = self.cluster.own;
        if inventory.failure.is_some() || inventory.is_incomplete {
            let pods = self.pods_on(node);
            let is_own = |pod: &&Arc<Pod>| inventory.scope.contains(Pod::namespace(pod), Pod::labels(pod));
            let pod = pods.iter().find(is_own)?;
            return Some(format!("Drydock's pod {} cannot be read", Pod::name(pod)));
        }
        if !self.own.pinned.contains_key(node) {
            return None;
        }
        let exact = self
            .exact_own
            .get_or_init(|| own_nodes(inventory, &self.cluster.nodes));
        exact.pinned.get(node).cloned()
    }
}

pub(super) fn drain_rules(rollout: &NodeRollout) -> DrainRules {
    DrainRules::of(&child_spec(&rollout.spec.template, ""))
}

/// Why the pod would block a drain with these rules, unless an interceptor lifts its protection.
pub(super) fn protection(rules: &DrainRules, pod: &Pod) -> Option<Protection> {
    match rules.treat(&pod_properties(pod).profile()) {
        PodTreatment::Block(_, protection) => Some(protection),
        PodTreatment::Evict(_) | PodTreatment::Stay(_) => None,
    }
}

fn own_stores(inventory: &OwnPodInventory) -> Vec<WorkloadKey> {
    let mut stores = BTreeSet::new();
    for pod in &inventory.pods {
        if let Some((kind @ "StatefulSet", name)) = pods::workload(&pod.metadata) {
            let namespace = pod.metadata.namespace.clone().unwrap_or_default();
            stores.insert((namespace, kind.to_owned(), name.to_owned()));
        }
    }
    stores.into_iter().collect()
}

fn own_nodes(inventory: &OwnPodInventory, nodes: &[&Node]) -> OwnNodes {
    OwnNodes::of(&inventory.placement(nodes, &[]), |pod: &FullPod| {
        let has = |key: &str, value: &str| pod.labels().get(key).is_some_and(|found| found == value);
        let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
        match inventory.scope.namespaces.get(namespace) {
            Some(selector) if !selector.is_empty() => selector.iter().all(|(key, value)| has(key, value)),
            _ => has(SERVER_LABEL.0, SERVER_LABEL.1),
        }
    })
}
