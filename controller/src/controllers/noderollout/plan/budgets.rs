//! Finds the nodes whose drain a PDB would block, and the nodes that share a PDB or a hook group. The result only reorders or
//! postpones nodes, so the caches are accurate enough.
//!
//! A *hook group* (`spec.group` of an EvictionHook) limits disruptions like a PDB: each pod that is being disrupted takes one of
//! its *slots*. A *surged* pod gets its replacement before its eviction.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use drydock_client::evictionhook::{self, EvictionHook};
use drydock_client::noderollout::Phase;
use drydock_drain::budgets::EvictionHealth;
use drydock_drain::hooks;
use drydock_drain::rollout::{self, BlockedNodes, PdbPod, RolloutPool, entries};
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::ResourceExt;

use crate::cache::pod::Pod;
use crate::controllers::noderollout::children::name_of;
use crate::controllers::noderollout::model::Cluster;
use crate::controllers::noderollout::workloads::{WorkloadKey, key_of, recorded_owner, workload_of};

/// The cluster's PDBs and hook groups.
#[derive(Debug, Default)]
pub(super) struct Budgets {
    /// The nodes whose drain a PDB would block, according to `BlockedNodes`.
    pub(super) blocked: BTreeSet<String>,
    /// The usage of the PDBs and hook groups. Some are left out, such as a PDB that allows no disruption even while all its pods
    /// are healthy.
    pub(super) usages: Vec<DisruptionUsage>,
    /// Whether any rollout is draining a node.
    pub(super) has_drain: bool,
    /// The indexes of the `usages` that have [another outage](DisruptionUsage::has_other_outage).
    pub(super) with_other_outage: Vec<usize>,
    /// For each node name, the PDBs and hook groups that cover its ready pods.
    pods_by_node: HashMap<String, PodsByUsage>,
    /// For each node name, the indexes of the `usages` that cover an unready pod on it.
    pub(super) unready_by_node: HashMap<String, BTreeSet<usize>>,
}

/// How many ready pods on one node each PDB or hook group covers. The key is the index of its [`DisruptionUsage`].
type PodsByUsage = BTreeMap<usize, usize>;

/// The disruptions that one PDB or hook group allows, and how many of them are left for further drains.
#[derive(Debug, Clone)]
pub(super) struct DisruptionUsage {
    /// How many disruptions the PDB or group allows while all its pods are healthy.
    pub(super) max_disruptions: usize,
    /// How many disruptions will be left once the draining nodes are empty.
    disruptions_left: usize,
    /// The namespace and name of one stateful workload that the PDB or group covers, if there is any. With this name, a workload
    /// that has a PDB and several hooks counts only once.
    ///
    /// Stateful workloads matter because an evicted pod may be unable to run until its node is back, and uses a disruption until
    /// then.
    pub(super) stateful_owner: Option<(String, String)>,
    /// Whether a rollout's drain uses this PDB or group. That is so if the draining node has a covered pod that is ready, or had
    /// a ready pod of a covered workload when the drain started.
    pub(super) is_draining: bool,
    /// Whether a covered pod is unavailable that no started node accounts for. That pod may be able to run on one node only, and
    /// any node could be the one.
    pub(super) has_other_outage: bool,
    /// The topology key of a hook group that disrupts one zone at a time.
    topology_key: Option<String>,
    /// The zone that the group is disrupting now.
    zone: Option<String>,
}

impl DisruptionUsage {
    /// Whether the eviction of this many covered pods on this node would have to wait.
    pub(super) fn is_full_for(&self, node: &Node, pods: usize) -> bool {
        self.disruptions_left < pods || (self.zone.is_some() && self.zone != self.zone_of(node))
    }

    /// Subtracts `pods` disruptions for a node that is being drained.
    pub(super) fn take(&mut self, node: &Node, pods: usize) {
        self.disruptions_left = self.disruptions_left.saturating_sub(pods);
        self.is_draining = true;
        if self.zone.is_none() {
            self.zone = self.zone_of(node);
        }
    }

    fn zone_of(&self, node: &Node) -> Option<String> {
        Some(
            node.labels()
                .get(self.topology_key.as_ref()?)
                .cloned()
                .unwrap_or_default(),
        )
    }
}

/// The nodes that rollouts have started, except the failed nodes.
#[derive(Default)]
struct StartedNodes<'a> {
    draining: HashSet<&'a str>,
    /// The workloads that had a ready pod on one of the started nodes when that node started.
    workloads: HashMap<WorkloadKey, WorkloadUse<'a>>,
}

/// What the started nodes have recorded of one workload.
#[derive(Default)]
struct WorkloadUse<'a> {
    nodes: Vec<&'a str>,
    /// The most ready pods that one of the nodes has recorded, less those that `subtract_ready` has found.
    missing: usize,
}

impl<'a> StartedNodes<'a> {
    fn of(pools: &[RolloutPool<'a>]) -> Self {
        let mut started = Self::default();
        let all = pools.iter().flat_map(|pool| entries(pool.rollout));
        for entry in all.filter(|entry| entry.phase != Phase::Failed) {
            let is_draining = entry.phase == Phase::Draining;
            started
                .draining
                .extend(is_draining.then_some(entry.name.as_str()));
            for one in &entry.workloads {
                let known = started.workloads.entry(key_of(one)).or_default();
                known.nodes.push(&entry.name);
                known.missing = known.missing.max(one.ready.try_into().unwrap_or_default());
            }
        }
        started
    }

    /// Counts the ready pods of a namespace.
    fn subtract_ready(&mut self, pods: &[Arc<Pod>]) {
        for pod in pods.iter().filter(|pod| pod.is_ready()) {
            if let Some(known) = workload_of(pod).and_then(|key| self.workloads.get_mut(&owned(key))) {
                known.missing = known.missing.saturating_sub(1);
            }
        }
    }

    /// The records of these pods' workloads, each once.
    fn uses(&self, selected: &[&Arc<Pod>]) -> Vec<&WorkloadUse<'a>> {
        let keys = selected.iter().filter_map(|pod| {
            let (kind, name) = recorded_owner(pod)?;
            Some((pod.namespace(), kind, name))
        });
        let keys: BTreeSet<_> = keys.collect();
        keys.into_iter()
            .filter_map(|key| self.workloads.get(&owned(key)))
            .collect()
    }
}

fn owned((namespace, kind, name): (&str, &str, &str)) -> WorkloadKey {
    (namespace.to_owned(), kind.to_owned(), name.to_owned())
}

impl Budgets {
    pub(super) fn of(cluster: &Cluster<'_>, pools: &[RolloutPool<'_>]) -> Self {
        let (mut started, budgets, hooks) = (
            StartedNodes::of(pools),
            cluster.budgets.all(),
            cluster.hooks.all(),
        );
        let mut by_namespace: HashMap<&str, (Vec<&PodDisruptionBudget>, Vec<&EvictionHook>)> = HashMap::new();
        for budget in &budgets {
            let namespace = budget.metadata.namespace.as_deref().unwrap_or_default();
            by_namespace.entry(namespace).or_default().0.push(budget);
        }
        for hook in hooks.iter().filter(|hook| hook.spec.effective_group().is_some()) {
            by_namespace
                .entry(hooks::namespace(hook))
                .or_default()
                .1
                .push(hook);
        }
        let nodes: HashMap<_, _> = cluster.nodes.iter().map(|node| (name_of(*node), *node)).collect();
        let (mut found, mut blocked) = (Self::default(), BlockedNodes::default());
        for (namespace, (budgets, hooks)) in by_namespace {
            let mut pods = cluster.pod_store.in_namespace(namespace);
            pods.retain(|pod| !pod.is_daemon_set_pod() && !pod.is_mirror());
            started.subtract_ready(&pods);
            let by_label = by_label(&pods);
            for budget in budgets {
                let selector = budget.spec.as_ref().and_then(|spec| spec.selector.as_ref());
                let mut selected = candidates(selector, &by_label).unwrap_or_else(|| pods.iter().collect());
                selected.retain(|pod| cluster.selectors.budget_selects(budget, pod));
                let pdb_pods: Vec<_> = selected.iter().map(|pod| pdb_pod(pod)).collect();
                let is_surged = |index: usize| {
                    selected
                        .get(index)
                        .is_some_and(|pod| cluster.surges.would_surge(pod))
                };
                let is_in_use = !started.uses(&selected).is_empty();
                blocked.add(budget, &pdb_pods, is_in_use, is_surged);
                // The PDB's status is behind after an eviction, and the evicted pod may have no successor yet.
                let ready = selected.iter().filter(|pod| health(pod) == EvictionHealth::Ready);
                let usage = of_budget(budget, is_in_use.then(|| ready.count()));
                found.add_usage(usage, &selected, &[], &started, &nodes);
            }
            for hook in hooks {
                let Ok(selection) = cluster.selectors.of_hook(hook) else {
                    continue;
                };
                let selected = candidates(hook.spec.pod_selector.as_ref(), &by_label);
                let mut selected = selected.unwrap_or_else(|| pods.iter().collect());
                selected.retain(|pod| !pod.is_terminal() && selection.selects(pod.labels()));
                let usage = of_group(hook, &selected, &nodes, |members| {
                    selection.max_unavailable(members)
                });
                let slots = hooks::slots(hook).iter();
                let gone = slots.filter(|slot| slot.phase == evictionhook::Phase::Replacing);
                let gone: Vec<&str> = gone.map(|slot| slot.node.as_str()).collect();
                found.add_usage(usage, &selected, &gone, &started, &nodes);
            }
        }
        found.blocked = blocked.names;
        found.has_drain = !started.draining.is_empty();
        found
    }

    /// For each PDB or hook group with ready pods on the node: its index in `usages`, and the number of those pods.
    pub(super) fn pods_by_usage(&self, node: &str) -> impl Iterator<Item = (usize, usize)> {
        let shares = self.pods_by_node.get(node).into_iter().flatten();
        shares.map(|(usage, pods)| (*usage, *pods))
    }

    /// `gone` has the former node of each pod that has left, and still has a slot of its hook group.
    fn add_usage(
        &mut self,
        usage: Option<DisruptionUsage>,
        selected: &[&Arc<Pod>],
        gone: &[&str],
        started: &StartedNodes<'_>,
        nodes: &Nodes<'_>,
    ) {
        let Some(mut usage) = usage else { return };
        let stateful_owners = selected.iter().filter(|pod| is_stateful(pod)).map(|pod| {
            let owner = pod.controller_owner().map_or(pod.name(), |(_, name)| name);
            (pod.namespace(), owner)
        });
        usage.stateful_owner = stateful_owners
            .min()
            .map(|(namespace, owner)| (namespace.to_owned(), owner.to_owned()));
        let ready = selected.iter().filter(|pod| health(pod) == EvictionHealth::Ready);
        let ready: Vec<&str> = ready.filter_map(|pod| pod.spec.node_name.as_deref()).collect();
        let uses = started.uses(selected);
        let mut emptied: BTreeSet<&str> = uses.iter().flat_map(|one| &one.nodes).copied().collect();
        for name in &ready {
            emptied.remove(name);
        }
        let is_earlier = |name: &&&str| !(emptied.contains(**name) && started.draining.contains(**name));
        let mut evicted = gone.iter().filter(is_earlier).count();
        for name in emptied.iter().filter(|name| started.draining.contains(*name)) {
            evicted += usize::from(usage.stateful_owner.is_some());
            if let Some(node) = nodes.get(name) {
                usage.take(node, 0);
            }
        }
        // An evicted pod may show nowhere else yet: its successor does not exist, and the status of the PDB or hook is behind.
        // `missing` alone overlooks it if another pod has become ready meanwhile, and never includes an earlier outage.
        let missing = evicted.max(uses.iter().map(|one| one.missing).sum());
        usage.disruptions_left = usage
            .disruptions_left
            .min(usage.max_disruptions.saturating_sub(missing));
        let unready = selected
            .iter()
            .filter(|pod| !pod.is_ready() && !pod.is_terminal() && !pod.is_terminating());
        for name in unready.filter_map(|pod| pod.spec.node_name.clone()) {
            self.unready_by_node
                .entry(name)
                .or_default()
                .insert(self.usages.len());
        }
        usage.has_other_outage = usage.disruptions_left + emptied.len() < usage.max_disruptions;
        self.with_other_outage
            .extend(usage.has_other_outage.then_some(self.usages.len()));
        for name in ready {
            if let Some(node) = nodes.get(name).filter(|_| started.draining.contains(name)) {
                usage.take(node, 1);
            }
            let shares = self.pods_by_node.entry(name.to_owned()).or_default();
            *shares.entry(self.usages.len()).or_default() += 1;
        }
        self.usages.push(usage);
    }
}

type Nodes<'a> = HashMap<&'a str, &'a Node>;

const fn new_usage(max_disruptions: usize, disruptions_left: usize) -> DisruptionUsage {
    DisruptionUsage {
        max_disruptions,
        disruptions_left,
        stateful_owner: None,
        is_draining: false,
        has_other_outage: false,
        topology_key: None,
        zone: None,
    }
}

/// The usage of a PDB; `None` if the PDB has no status, or never allows a disruption. `ready` is the number of its ready pods,
/// if that may be lower than the status says.
fn of_budget(budget: &PodDisruptionBudget, ready: Option<usize>) -> Option<DisruptionUsage> {
    let status = budget.status.as_ref()?;
    let [expected, desired, allowed] = [
        status.expected_pods,
        status.desired_healthy,
        status.disruptions_allowed,
    ]
    .map(|count| usize::try_from(count.unwrap_or_default()).unwrap_or_default());
    let allowed = ready.map_or(allowed, |ready| allowed.min(ready.saturating_sub(desired)));
    (expected > desired).then(|| new_usage(expected - desired, allowed))
}

/// The usage of a hook's group. `limit` gives the group's `maxUnavailable` for a number of members.
fn of_group(
    hook: &EvictionHook,
    selected: &[&Arc<Pod>],
    nodes: &Nodes<'_>,
    limit: impl Fn(usize) -> Option<usize>,
) -> Option<DisruptionUsage> {
    let mut zones: HashMap<&str, usize> = HashMap::new();
    for node in selected
        .iter()
        .filter_map(|pod| nodes.get(pod.spec.node_name.as_deref()?))
    {
        *zones.entry(hooks::group::zone(&hook.spec, node)).or_default() += 1;
    }
    let max_disruptions = limit(zones.into_values().min()?)?.max(1);
    // Count the slots in the phase Replacing and the unready pods, and take the maximum, not the sum. The slot of a pod that has
    // left and that pod's unready replacement stand for the same unavailable member.
    let slots = hooks::slots(hook);
    let gone = slots
        .iter()
        .filter(|slot| slot.phase == evictionhook::Phase::Replacing);
    let unready = selected.iter().filter(|pod| health(pod) != EvictionHealth::Ready);
    let topology_key = hook
        .spec
        .group
        .as_ref()
        .map(|group| group.topology_key.clone())
        .filter(|key| !key.is_empty());
    Some(DisruptionUsage {
        zone: slots
            .first()
            .filter(|_| topology_key.is_some())
            .map(|slot| slot.zone.clone()),
        topology_key,
        ..new_usage(
            max_disruptions,
            max_disruptions.saturating_sub(gone.count().max(unready.count())),
        )
    })
}

pub(super) fn is_stateful(pod: &Pod) -> bool {
    rollout::is_stateful(&pod.metadata, pod.claims().next().is_some())
}

fn pdb_pod(pod: &Pod) -> PdbPod<'_> {
    PdbPod {
        metadata: &pod.metadata,
        node: pod.spec.node_name.as_deref(),
        health: health(pod),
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

/// Narrows down the pods that the selector can match: those with the rarest of its `matchLabels`. `None` if it has no
/// `matchLabels`.
fn candidates<'a>(selector: Option<&'a LabelSelector>, index: &ByLabel<'a>) -> Option<Vec<&'a Arc<Pod>>> {
    let labels = selector?.match_labels.as_ref()?;
    let having = labels.iter().map(|(key, value)| {
        let pods = index.get(&(key.as_str(), value.as_str()));
        pods.map_or_default(Vec::as_slice)
    });
    having.min_by_key(|pods| pods.len()).map(<[_]>::to_vec)
}

fn health(pod: &Pod) -> EvictionHealth {
    EvictionHealth::new(pod.status.phase.as_deref(), pod.is_terminating(), pod.is_ready())
}
