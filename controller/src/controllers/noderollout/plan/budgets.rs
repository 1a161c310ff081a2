//! Which nodes the PDBs block, and which nodes share one. This only orders nodes, so the caches are enough.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use drydock_client::noderollout::Phase;
use drydock_drain::budgets::{Health, Verdict, exempts, verdict};
use drydock_drain::rollout::{Pool, entries};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;

use crate::cache::pod::Pod;
use crate::controllers::noderollout::model::Cluster;
use crate::controllers::noderollout::workloads::recorded_owner;

/// The PDBs of the cluster.
#[derive(Debug, Default)]
pub(super) struct Budgets {
    /// The nodes with a pod whose PDB allows no disruption, and that no surge frees.
    pub(super) blocked: BTreeSet<String>,
    /// The PDBs that allow a disruption while their pods are healthy.
    pub(super) accounts: Vec<Account>,
    /// By the name of the node.
    shares: HashMap<String, Shares>,
}

/// For the index of an [`Account`], the number of its ready pods on a node.
type Shares = BTreeMap<usize, usize>;

/// A PDB, and what the active nodes use of it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Account {
    /// The disruptions that it allows while all its pods are healthy.
    pub(super) margin: usize,
    /// The disruptions that are left when the draining nodes are empty.
    pub(super) room: usize,
    /// Whether its pods have claims or a StatefulSet. Those may have to wait for their node, and use the PDB until then.
    pub(super) is_stateful: bool,
    /// Whether a draining node has or had one of its pods.
    pub(super) is_draining: bool,
}

/// The nodes that rollouts work on.
#[derive(Default)]
struct Started<'a> {
    draining: HashSet<&'a str>,
    /// The workloads that they had at their start, and whether such a node is still draining.
    workloads: HashMap<(&'a str, &'a str, &'a str), bool>,
}

impl<'a> Started<'a> {
    fn of(pools: &[Pool<'a>]) -> Self {
        let mut started = Self::default();
        let all = pools.iter().flat_map(|pool| entries(pool.rollout));
        for entry in all.filter(|entry| entry.phase != Phase::Failed) {
            let is_draining = entry.phase == Phase::Draining;
            started
                .draining
                .extend(is_draining.then_some(entry.name.as_str()));
            for one in &entry.workloads {
                let key = (one.namespace.as_str(), one.kind.as_str(), one.name.as_str());
                *started.workloads.entry(key).or_default() |= is_draining;
            }
        }
        started
    }

    /// For each pod whose workload was on an active node, whether that node is draining.
    fn uses(&self, selected: &[&Arc<Pod>]) -> Vec<bool> {
        let uses = selected.iter().filter_map(|pod| {
            let (kind, name) = recorded_owner(pod)?;
            self.workloads.get(&(pod.namespace(), kind, name)).copied()
        });
        uses.collect()
    }
}

impl Budgets {
    pub(super) fn of(cluster: &Cluster<'_>, pools: &[Pool<'_>]) -> Self {
        let (started, all) = (Started::of(pools), cluster.budgets.all());
        let mut by_namespace: HashMap<&str, Vec<&PodDisruptionBudget>> = HashMap::new();
        for budget in &all {
            let namespace = budget.metadata.namespace.as_deref().unwrap_or_default();
            by_namespace.entry(namespace).or_default().push(budget);
        }
        let mut found = Self::default();
        for (namespace, budgets) in by_namespace {
            let mut pods = cluster.pod_store.in_namespace(namespace);
            pods.retain(|pod| !pod.is_daemon_set_pod() && !pod.is_mirror());
            let (by_label, mut guarded) = (by_label(&pods), HashSet::new());
            for budget in budgets {
                let mut selected = candidates(budget, &by_label).unwrap_or_else(|| pods.iter().collect());
                selected.retain(|pod| cluster.selectors.budget_selects(budget, pod));
                let uses = started.uses(&selected);
                found.add_account(budget, &selected, &started, uses.contains(&true));
                selected.retain(|pod| health(pod) != Health::NotRunning);
                // The eviction API rejects a pod that has two PDBs.
                let twice = selected.iter().copied().filter(|pod| !guarded.insert(pod.name()));
                found
                    .blocked
                    .extend(twice.filter_map(|pod| pod.spec.node_name.clone()));
                let blocked = blocked_pods(cluster, budget, selected, !uses.is_empty());
                found
                    .blocked
                    .extend(blocked.iter().filter_map(|pod| pod.spec.node_name.clone()));
            }
        }
        found
    }

    /// The index of each account that has ready pods on the node, and their number.
    pub(super) fn shares(&self, node: &str) -> impl Iterator<Item = (usize, usize)> {
        let shares = self.shares.get(node).into_iter().flatten();
        shares.map(|(account, pods)| (*account, *pods))
    }

    fn add_account(
        &mut self,
        budget: &PodDisruptionBudget,
        selected: &[&Arc<Pod>],
        started: &Started<'_>,
        is_draining: bool,
    ) {
        let Some(status) = &budget.status else { return };
        let [expected, desired, allowed] = [
            status.expected_pods,
            status.desired_healthy,
            status.disruptions_allowed,
        ]
        .map(|count| usize::try_from(count.unwrap_or_default()).unwrap_or_default());
        if expected <= desired {
            return;
        }
        let is_stateful = |pod: &Pod| {
            pod.claims().next().is_some() || matches!(pod.controller_owner(), Some(("StatefulSet", _)))
        };
        let mut account = Account {
            margin: expected - desired,
            room: allowed,
            is_stateful: selected.iter().any(|pod| is_stateful(pod)),
            is_draining,
        };
        let ready = selected.iter().filter(|pod| health(pod) == Health::Ready);
        for node in ready.filter_map(|pod| pod.spec.node_name.as_deref()) {
            if started.draining.contains(node) {
                account.room = account.room.saturating_sub(1);
            }
            let shares = self.shares.entry(node.to_owned()).or_default();
            *shares.entry(self.accounts.len()).or_default() += 1;
        }
        self.accounts.push(account);
    }
}

type ByLabel<'a> = HashMap<(&'a str, &'a str), Vec<&'a Arc<Pod>>>;

fn by_label(pods: &[Arc<Pod>]) -> ByLabel<'_> {
    let mut index = ByLabel::new();
    for pod in pods {
        for (key, value) in pod.labels() {
            index.entry((key.as_str(), value.as_str())).or_default().push(pod);
        }
    }
    index
}

/// The pods with the rarest label that the PDB requires; `None` if it requires none.
fn candidates<'a>(budget: &'a PodDisruptionBudget, index: &ByLabel<'a>) -> Option<Vec<&'a Arc<Pod>>> {
    let labels = budget.spec.as_ref()?.selector.as_ref()?.match_labels.as_ref()?;
    let having = labels.iter().map(|(key, value)| {
        let pods = index.get(&(key.as_str(), value.as_str()));
        pods.map(Vec::as_slice).unwrap_or_default()
    });
    having.min_by_key(|pods| pods.len()).map(<[_]>::to_vec)
}

fn health(pod: &Pod) -> Health {
    Health::new(pod.status.phase.as_deref(), pod.is_terminating(), pod.is_ready())
}

/// The pods whose eviction the PDB will reject. One that an active node uses up opens again when that node is done.
fn blocked_pods<'a>(
    cluster: &Cluster<'_>,
    budget: &PodDisruptionBudget,
    mut selected: Vec<&'a Arc<Pod>>,
    is_in_use: bool,
) -> Vec<&'a Arc<Pod>> {
    let opens_with_another_pod = match verdict(budget) {
        Verdict::Allows(_) | Verdict::NotObserved => return Vec::new(),
        Verdict::Exhausted { .. } if is_in_use => return Vec::new(),
        Verdict::NotComputable(_) => false,
        Verdict::Exhausted { .. } | Verdict::Never { .. } => budget
            .status
            .as_ref()
            .is_some_and(|status| status.current_healthy >= status.desired_healthy),
    };
    // The answer may take a pass over all nodes, so one ready pod stands for those of its controller. A canary may get no surge
    // where the stable pods do.
    let mut surged = HashMap::new();
    selected.retain(|&pod| {
        let is_freed = opens_with_another_pod
            && pod.is_ready()
            && *surged
                .entry(pod.controller_owner())
                .or_insert_with(|| cluster.surges.would_surge(pod));
        !is_freed && !exempts(budget, health(pod))
    });
    selected
}
