//! Builds the planner's [`ClusterState`] from the cached NodeMaintenances, nodes, pods and EvictionRequests ("requests").
//!
//! Maintenances and nodes that depend on each other form a *group* ([`components`]). A *round*, one reconciliation, skips a group
//! whose last plan had nothing to do, until the group's next plan is due or its *fingerprint* changes. The fingerprint is a hash
//! of the versions of everything in the group. The facts about nodes, pods and requests are cached until their object changes.

mod binding;
mod components;
pub(crate) mod recovery;
pub(super) mod skipped_nodes;

use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash, Hasher};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use drydock_client::evictionrequest::EvictionRequest;
use drydock_client::nodemaintenance::{COMPLETION_FINALIZER, NodeMaintenance, RESTORED_ANNOTATION, Stage};
use drydock_drain::interceptors::ProtectionLift;
use drydock_drain::maintenance::maintenance_nodes::{MaintenanceNodes, start_time};
use drydock_drain::maintenance::returned_nodes::returned_node;
use drydock_drain::plan::{DrainRules, is_shutdown};
use drydock_drain::pods::empty_dirs::is_safe_to_evict;
use drydock_drain::{pods, surge};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;

use self::binding::bind;
use self::components::{Component, components, group_nodes};
use self::recovery::recover_records;
use self::skipped_nodes::skip_nodes;
use super::index::{ClusterIndex, group_of};
use super::model::{
    ClusterState, LoadBalancing, Maintenance, NodeBinding, Plan, PodController, PodFacts, PodProperties,
    RequestFacts, StaticPods,
};
use super::nodes::{NodeChanges, SortedNodes, has_maintenance_leftovers, position};
use super::own_pods::decisions::OwnPodDecisions;
use super::own_pods::inventory::OwnPodInventory;
use super::request_facts::{has_maintenance_requester, request_facts};
use super::rollout_jobs::RolloutJobs;
use super::selection::NodeLookup;
use super::shared::CowArc;
use super::successor::RecordedEviction;
use super::volumes::VolumeCache;
use crate::cache::pod::Pod;
use crate::cache::pod_groups::PodGroups;
use crate::cache::stores::Stores;
use crate::runtime::sync::lock;

/// For how long rounds skip an unchanged group at most. It limits the harm of a change that the fingerprint misses.
const RESYNC_INTERVAL: Duration = Duration::from_mins(10);

/// The input of the planner, and the API objects behind it.
#[derive(Debug, Default)]
pub(crate) struct ObservedCluster {
    /// The input of the planner.
    pub state: ClusterState,
    /// The objects of `state.maintenances`, by the same indexes.
    pub maintenances: Vec<Arc<NodeMaintenance>>,
    /// The objects of `state.nodes`, by the same indexes.
    pub nodes: Vec<Arc<Node>>,
}

/// What is planned in one round.
#[derive(Debug, Default)]
pub(crate) struct Observation {
    /// The groups that are planned.
    pub cluster: ObservedCluster,
    /// The earliest time at which a group that this round skips must be planned again.
    pub next: Option<Timestamp>,
    /// The fingerprint of each group in `cluster`.
    fingerprints: Vec<u64>,
}

/// Observes the cluster.
#[derive(Debug)]
pub(crate) struct Observer {
    stores: Stores,
    index: Arc<ClusterIndex>,
    static_pods: StaticPods,
    cache: Mutex<Cache>,
    /// `None` if volumes are not watched.
    pub(super) volumes: Option<Arc<VolumeCache>>,
    pub(super) pod_groups: Arc<PodGroups>,
    pub(super) gate: Arc<DaemonSetGate>,
}

/// Whether our webhook that adds a scheduling gate to DaemonSet pods is on. The gate keeps those pods off a drained node. The
/// flag is set before the controllers start.
#[derive(Debug, Default)]
pub(crate) struct DaemonSetGate(AtomicBool);

impl DaemonSetGate {
    /// Records that the webhook is on, so that drains rely on the gate.
    pub(crate) fn turn_on(&self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// What earlier rounds have computed, kept for reuse.
#[derive(Debug, Default)]
struct Cache {
    /// By UID.
    maintenances: HashMap<String, CachedMaintenance>,
    /// The nodes that the selectors of the maintenances were matched against.
    nodes: SortedNodes,
    /// By the name of the node.
    contents: HashMap<String, CachedContents>,
    /// The requests of all pods in `contents`, by the UID of the pod.
    requests: CowArc<HashMap<String, CowArc<RequestFacts>>>,
    /// For each group whose last plan had nothing to do, by its fingerprint: when the group must be planned again.
    settled: HashMap<u64, Timestamp>,
}

#[derive(Debug)]
struct CachedMaintenance {
    generation: Option<i64>,
    spec: CompiledSpec,
    /// The nodes that its selector matches, by index.
    nodes: Vec<usize>,
}

/// A node's pods, and the evictions of pods that may be recreated on it despite the cordon, at one version of `ClusterIndex`.
#[derive(Debug, Default)]
struct CachedContents {
    version: u64,
    pods: Vec<CachedPod>,
    evictions: Vec<RecordedEviction>,
}

#[derive(Debug)]
struct CachedPod {
    pod: Arc<Pod>,
    facts: CowArc<PodProperties>,
    namespace_deleted: Option<Timestamp>,
    request: Option<(Arc<EvictionRequest>, CowArc<RequestFacts>)>,
}

/// The spec of a maintenance, compiled.
#[derive(Debug)]
struct CompiledSpec {
    selection: MaintenanceNodes,
    rules: Arc<DrainRules>,
}

impl Observer {
    /// An observer of these stores.
    pub(crate) fn new(stores: Stores, index: Arc<ClusterIndex>, static_pods: StaticPods) -> Self {
        Self {
            stores,
            index,
            static_pods,
            cache: Mutex::default(),
            volumes: None,
            pod_groups: Arc::default(),
            gate: Arc::default(),
        }
    }

    /// Reads from the caches the groups that have to be planned at `now`.
    ///
    /// A maintenance in the stage Idle is included only while it is being deleted. Nodes that no maintenance concerns are left
    /// out.
    pub(crate) fn observe(&self, own: &OwnPodInventory, now: Timestamp) -> Observation {
        let mut objects = self.stores.maintenances.all();
        objects.retain(|maintenance| {
            maintenance.spec.stage != Stage::Idle || maintenance.metadata.deletion_timestamp.is_some()
        });
        objects.sort_by(|a, b| a.metadata.name.cmp(&b.metadata.name));
        let mut cache = lock(&self.cache);
        let changes = cache.nodes.update(self.stores.nodes.all());
        let has_gate = self.gate.0.load(Ordering::Relaxed);
        let mut maintenances = cache.update_maintenances(&objects, &changes, has_gate);
        bind(&mut maintenances, &cache.nodes.facts);
        skip_nodes(&mut maintenances, &mut cache.nodes.facts);
        let nodes = &cache.nodes.facts;
        let own_decisions = self.decide_own_pods(own, &maintenances, &cache.nodes);
        let pod_groups = self.index.groups(&self.pod_groups);
        let links = group_nodes(&pod_groups, &maintenances, nodes);
        let pod_groups: BTreeMap<_, _> = pod_groups
            .into_iter()
            .filter(|group| links.contains_key(&group.name))
            .map(|group| (group.name, group.why_unknown))
            .collect();
        let volumes_unknown = self.volumes.as_ref().and_then(|volumes| volumes.unavailable());
        let targets = nodes
            .iter()
            .filter(|node| node.load_balancing == LoadBalancing::Target)
            .count();
        // Hash the cluster-wide inputs, which are part of every group's fingerprint. `targets` counts the nodes that load
        // balancers can use. Cap it at 2: for a group with nothing to do, it only matters whether none, one or several are left.
        let shared = (&own_decisions, &pod_groups, &volumes_unknown, targets.min(2));
        let shared = BuildHasherDefault::<DefaultHasher>::default().hash_one(shared);
        let requested = self.index.nodes_with_requested_pods();
        let is_relevant = |index: usize| {
            nodes
                .get(index)
                .is_some_and(|node| has_maintenance_leftovers(node) || requested.contains(&node.name))
        };
        let groups = components(&maintenances, nodes, &links, is_relevant);
        cache.retain_contents(&groups);
        let mut settled = std::mem::take(&mut cache.settled);
        let mut observation = Observation::default();
        let mut chosen = Component::default();
        for group in groups {
            // Also add to the fingerprint which nodes each maintenance must leave alone, which node it is bound to, and which
            // node metadata is outdated. These facts can depend on objects outside the group, so the versions of the group's
            // objects do not cover them.
            let skipped_and_bound: Vec<_> = group
                .maintenances
                .iter()
                .filter_map(|index| maintenances.get(*index))
                .map(|one| (&one.skipped_nodes, &one.left_out_nodes, &one.binding))
                .collect();
            let outdated_metadata: Vec<_> = group
                .nodes
                .iter()
                .filter_map(|index| Some(cache.nodes.facts.get(*index)?.stale_metadata))
                .collect();
            let fingerprint = self.fingerprint(
                &group,
                &objects,
                &cache.nodes,
                &(shared, skipped_and_bound, outdated_metadata),
            );
            if let Some(due) = settled.remove(&fingerprint).filter(|due| *due > now) {
                observation.next = Some(observation.next.map_or(due, |next| next.min(due)));
                cache.settled.insert(fingerprint, due);
                continue;
            }
            observation.fingerprints.push(fingerprint);
            chosen.maintenances.extend(group.maintenances);
            chosen.nodes.extend(group.nodes);
        }
        observation.cluster = self.read(chosen, &objects, maintenances, &mut cache);
        observation.cluster.state.own_pods = own_decisions;
        observation.cluster.state.atomic_groups = pod_groups;
        observation.cluster.state.volumes_unknown = volumes_unknown;
        observation.cluster.state.load_balancer_targets = targets;
        observation
    }

    /// Decides which of Drydock's own pods may be evicted. A node that a maintenance has cordoned, or is about to cordon, does
    /// not count as a place for their replacements.
    fn decide_own_pods(
        &self,
        own: &OwnPodInventory,
        maintenances: &[Maintenance],
        nodes: &SortedNodes,
    ) -> OwnPodDecisions {
        let about_to_cordon: Vec<&str> = maintenances
            .iter()
            .filter(|one| one.is_active() || one.is_new())
            .flat_map(|one| &one.nodes)
            .filter_map(|index| Some(nodes.facts.get(*index)?.name.as_str()))
            .collect();
        let nodes: Vec<&Node> = nodes.objects.iter().map(Arc::as_ref).collect();
        OwnPodDecisions::decide(own, &own.placement(&nodes, &about_to_cordon), |pod| {
            let key = pod.metadata.namespace.as_deref().zip(pod.metadata.uid.as_deref());
            let request = key.and_then(|(namespace, uid)| self.stores.requests.get(namespace, uid));
            request.is_some_and(|request| has_maintenance_requester(&request) && !request.is_finished())
        })
    }

    /// If the plan has nothing to do, remembers its groups, so that they are skipped until they change or their next plan is due.
    pub(crate) fn record_plan(&self, observation: &Observation, plan: &Plan, now: Timestamp) {
        if !plan.nodes.is_empty() || !plan.requests.is_empty() || !plan.maintenances.is_empty() {
            return;
        }
        let resync = now.checked_add(RESYNC_INTERVAL).unwrap_or(Timestamp::MAX);
        let due = plan.next.map_or(resync, |next| next.min(resync));
        let mut cache = lock(&self.cache);
        let groups = observation.fingerprints.iter();
        cache
            .settled
            .extend(groups.map(|fingerprint| (*fingerprint, due)));
    }

    /// A hash of the versions of everything in the group.
    fn fingerprint(
        &self,
        group: &Component,
        objects: &[Arc<NodeMaintenance>],
        nodes: &SortedNodes,
        derived: &impl Hash,
    ) -> u64 {
        let mut hasher = DefaultHasher::new();
        derived.hash(&mut hasher);
        for object in group.maintenances.iter().filter_map(|index| objects.get(*index)) {
            object.metadata.uid.hash(&mut hasher);
            object.metadata.resource_version.hash(&mut hasher);
        }
        let find = |index: &usize| nodes.objects.get(*index).zip(nodes.facts.get(*index));
        for (node, facts) in group.nodes.iter().filter_map(find) {
            node.metadata.uid.hash(&mut hasher);
            node.metadata.resource_version.hash(&mut hasher);
            facts.name.hash(&mut hasher);
            let attached = self
                .volumes
                .as_ref()
                .map(|volumes| volumes.attached_to(&facts.name));
            attached.hash(&mut hasher);
            self.index.version_of(&facts.name).hash(&mut hasher);
        }
        hasher.finish()
    }

    /// Builds the planner's input from the chosen maintenances and nodes, with their pods and requests. The result has its own
    /// indexes, which need not match those in `chosen`.
    fn read(
        &self,
        mut chosen: Component,
        objects: &[Arc<NodeMaintenance>],
        maintenances: Vec<Maintenance>,
        cache: &mut Cache,
    ) -> ObservedCluster {
        chosen.maintenances.sort_unstable();
        chosen.nodes.sort_unstable();
        let mut observed = ObservedCluster::default();
        let state = &mut observed.state;
        state.static_pods = self.static_pods;
        let numbers: HashMap<usize, usize> = chosen.nodes.iter().copied().zip(0..).collect();
        for (index, mut maintenance) in maintenances.into_iter().enumerate() {
            if chosen.maintenances.binary_search(&index).is_ok() {
                let nodes = maintenance.nodes.iter().filter_map(|node| numbers.get(node));
                maintenance.nodes = nodes.copied().collect();
                state.maintenances.push(maintenance);
                observed.maintenances.extend(objects.get(index).cloned());
            }
        }
        for index in chosen.nodes {
            state.nodes.extend(cache.nodes.facts.get(index).cloned());
            observed.nodes.extend(cache.nodes.objects.get(index).cloned());
        }
        recover_records(state);
        self.update_contents(state, cache);
        let jobs = RolloutJobs::of(&state.maintenances, &observed.maintenances);
        for (index, node) in state.nodes.iter_mut().enumerate() {
            let Some(contents) = cache.contents.get(&node.name) else {
                continue;
            };
            node.agent = self.stores.agent(&node.name);
            if let Some(volumes) = &self.volumes {
                let pods = contents.pods.iter().map(|cached| &*cached.pod);
                node.unused_volumes = volumes.unused(volumes.attached_to(&node.name), pods);
            }
            state.evictions.extend(contents.evictions.iter().cloned());
            // Leave out the pods of a rollout's Job, so that the drain does not evict them.
            for cached in contents.pods.iter().filter(|one| !jobs.contains(index, &one.pod)) {
                state.pods.push(PodFacts {
                    node: index,
                    namespace_deleted: cached.namespace_deleted,
                    pod: cached.facts.clone(),
                });
            }
        }
        state.requests = cache.requests.clone();
        observed
    }

    /// Refreshes the cached pods and requests of each node in `state` whose version in `ClusterIndex` has changed.
    fn update_contents(&self, state: &ClusterState, cache: &mut Cache) {
        let mut outdated = Vec::new();
        for node in &state.nodes {
            let known = cache.contents.get(&node.name);
            if known.is_none_or(|known| known.version != self.index.version_of(&node.name)) {
                let contents = cache.contents.remove(&node.name).unwrap_or_default();
                cache.forget_requests(&contents);
                outdated.push((node.name.clone(), contents));
            }
        }
        for (name, known) in outdated {
            let contents = self.read_contents(&name, known);
            for cached in &contents.pods {
                if let Some((_, facts)) = &cached.request {
                    cache.requests.insert(cached.facts.uid.clone(), facts.clone());
                }
            }
            cache.contents.insert(name, contents);
        }
    }

    /// Reads the node's pods and requests. Reuses the facts in `known` for objects that have not changed.
    fn read_contents(&self, name: &str, known: CachedContents) -> CachedContents {
        let mut known: HashMap<String, CachedPod> = known
            .pods
            .into_iter()
            .map(|cached| (cached.facts.uid.clone(), cached))
            .collect();
        let contents = self.index.contents_of(name);
        let pods = contents.pods.into_iter().map(|pod| {
            let request = self.stores.request_of(&pod);
            let known = known.remove(pod.uid());
            let (facts, known_request) = match known {
                Some(cached) if Arc::ptr_eq(&cached.pod, &pod) => (Some(cached.facts), cached.request),
                _ => (None, None),
            };
            CachedPod {
                facts: facts.unwrap_or_else(|| pod_properties(&pod).into()),
                namespace_deleted: namespace_deleted(&self.stores, &pod),
                request: request.map(|object| {
                    known_request
                        .filter(|(known, _)| Arc::ptr_eq(known, &object))
                        .unwrap_or_else(|| {
                            let facts = request_facts(&object, pod.name());
                            (object, facts.into())
                        })
                }),
                pod,
            }
        });
        CachedContents {
            version: contents.version,
            pods: pods.collect(),
            evictions: contents.evictions,
        }
    }
}

impl Cache {
    /// Updates the cached maintenances, and returns them as the planner sees them. A known selector is matched only against
    /// the nodes that are new or relabeled.
    fn update_maintenances(
        &mut self,
        objects: &[Arc<NodeMaintenance>],
        changes: &NodeChanges,
        has_gate: bool,
    ) -> Vec<Maintenance> {
        let mut before = std::mem::take(&mut self.maintenances);
        let mut maintenances = Vec::with_capacity(objects.len());
        let nodes = &self.nodes.objects;
        let mut all = NodeLookup::new(nodes, 0..nodes.len());
        let mut unmatched = NodeLookup::new(nodes, changes.unmatched.iter().copied());
        for object in objects {
            let uid = object.metadata.uid.clone().unwrap_or_default();
            let known = before
                .remove(&uid)
                .filter(|known| known.generation == object.metadata.generation)
                // An annotation changes without the generation.
                .filter(|known| known.spec.rules.is_shutdown == is_shutdown(object));
            let lookup = if known.is_some() { &mut unmatched } else { &mut all };
            let mut cached = known.unwrap_or_else(|| CachedMaintenance {
                generation: object.metadata.generation,
                spec: CompiledSpec::of(object, has_gate),
                nodes: Vec::new(),
            });
            cached.spec.selection.refresh(object);
            let kept = cached.nodes.iter().filter_map(|index| *changes.kept.get(*index)?);
            let mut found = lookup.candidates(object);
            found.retain(|(_, node)| cached.spec.selection.matches(node));
            cached.nodes = kept.chain(found.into_iter().map(|(index, _)| index)).collect();
            cached.nodes.sort_unstable();
            cached.nodes.dedup();
            maintenances.push(maintenance(object, &cached, &self.nodes));
            self.maintenances.insert(uid, cached);
        }
        maintenances
    }

    fn forget_requests(&mut self, contents: &CachedContents) {
        for cached in contents.pods.iter().filter(|cached| cached.request.is_some()) {
            self.requests.remove(&cached.facts.uid);
        }
    }

    /// Drops the cached pods and requests of nodes that are no longer in any group.
    fn retain_contents(&mut self, groups: &[Component]) {
        let grouped = groups.iter().flat_map(|group| &group.nodes);
        let mut known = std::mem::take(&mut self.contents);
        for index in grouped {
            let name = self.nodes.facts.get(*index).map(|facts| facts.name.as_str());
            if let Some((name, contents)) = name.and_then(|name| known.remove_entry(name)) {
                self.contents.insert(name, contents);
            }
        }
        for contents in known.values() {
            self.forget_requests(contents);
        }
    }
}

impl CompiledSpec {
    fn of(object: &NodeMaintenance, has_gate: bool) -> Self {
        Self {
            selection: MaintenanceNodes::of(object),
            rules: Arc::new(DrainRules::of_maintenance(object).with_gate(has_gate)),
        }
    }
}

fn maintenance(object: &NodeMaintenance, cached: &CachedMaintenance, all: &SortedNodes) -> Maintenance {
    let metadata = &object.metadata;
    let is_left_out = |index: &usize| {
        all.objects
            .get(*index)
            .is_some_and(|node| cached.spec.selection.leaves_out(node))
    };
    let (left_out, nodes): (Vec<usize>, _) = cached.nodes.iter().copied().partition(is_left_out);
    let left_out = left_out.into_iter().filter_map(|index| all.facts.get(index));
    let node_named = |name: &str| all.objects.get(position(&all.facts, name)?).cloned();
    Maintenance {
        name: metadata.name.clone().unwrap_or_default(),
        uid: metadata.uid.clone().unwrap_or_default(),
        created: metadata
            .creation_timestamp
            .as_ref()
            .map_or(Timestamp::UNIX_EPOCH, |time| time.0),
        generation: metadata.generation,
        stage: object.spec.stage.clone(),
        is_deleting: metadata.deletion_timestamp.is_some(),
        has_finalizer: metadata
            .finalizers
            .iter()
            .flatten()
            .any(|one| one == COMPLETION_FINALIZER),
        rules: Arc::clone(&cached.spec.rules),
        nodes,
        start_time: start_time(object),
        left_out_nodes: left_out.map(|node| node.name.clone()).collect(),
        status: object.status.clone().unwrap_or_default(),
        is_restored: metadata
            .annotations
            .iter()
            .any(|all| all.contains_key(RESTORED_ANNOTATION)),
        returned_node: returned_node(object, node_named).map(str::to_owned),
        skipped_nodes: BTreeMap::new(),
        binding: NodeBinding::of(object),
    }
}

/// Since when the namespace of the pod is being deleted.
fn namespace_deleted(stores: &Stores, pod: &Pod) -> Option<Timestamp> {
    let namespace = stores.namespaces.get("", pod.namespace())?;
    Some(namespace.metadata.deletion_timestamp.as_ref()?.0)
}

/// The pod as the planner sees it.
pub(crate) fn pod_properties(pod: &Pod) -> PodProperties {
    PodProperties {
        uid: pod.uid().to_owned(),
        namespace: pod.namespace().to_owned(),
        name: pod.name().to_owned(),
        pod_type: pods::pod_type(&pod.metadata).rank().unwrap_or_default(),
        priority: pod.spec.priority.unwrap_or_default(),
        labels: pod.labels().clone(),
        is_terminal: pod.is_terminal(),
        created: pod.metadata.creation_timestamp.as_ref().map(|time| time.0),
        controller: surge::controller_of(&pod.metadata).map(|owner| PodController {
            kind: owner.kind.clone(),
            name: owner.name.clone(),
            uid: owner.uid.clone(),
        }),
        is_tolerant_daemon_set_pod: pod.is_tolerant_daemon_set_pod(),
        has_opted_in: drydock_drain::pods::scheduling_gate::has_opted_in(&pod.metadata),
        comes_back: pod.comes_back(),
        deployment: pods::workload(&pod.metadata)
            .and_then(|(kind, name)| (kind == "Deployment").then(|| name.to_owned())),
        deleted: pod.metadata.deletion_timestamp.as_ref().map(|time| time.0),
        is_safe_to_evict: is_safe_to_evict(&pod.metadata),
        empty_dirs: pod.spec.empty_dirs.clone(),
        has_pvcs: pod.claims().next().is_some(),
        lift: ProtectionLift::None,
        has_too_many_interceptors: false,
        group: group_of(pod),
        busy: pod.busy(),
    }
}

#[cfg(test)]
mod tests;
