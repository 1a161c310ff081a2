//! Confirms by consistent reads the cached facts behind a plan's irreversible steps. A watch can lag without failing, and a cache
//! then shows neither a new pod nor a canceled maintenance. Start at [`Confirmer::check`].
//!
//! An *entry* is a step of a maintenance's drain plan. A *round* is one reconciliation of the maintenances.
//!
//! | irreversible step | what is read first |
//! | --- | --- |
//! | a node is reported as drained, leaves its load balancers, or goes on to a later entry | its pods and its maintenances |
//! | a pod's eviction is requested | the maintenances of the node whose drain evicts the pod |
//! | a maintenance's condition `Drained` becomes true | the nodes that it selects |
//! | a maintenance is completed because its node is gone | that node |
//! | a maintenance is annotated as restored | the node that shows the restore, and then the maintenance |
//!
//! Where the plan relies on a node's volumes being detached, they are checked together with its pods. A step that is not
//! confirmed is left for a later round. Nothing is read while a drain only waits for its pods to go.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use drydock_client::nodemaintenance::NodeMaintenance;
use drydock_connect::objects::Api;
use drydock_drain::maintenance::returned_nodes::returned_node;
use drydock_drain::nodes::is_cordoned;
use futures_util::{FutureExt, StreamExt, stream};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::model::{
    ClusterState, EmptyNodeAssumption, MaintenanceAction, MaintenanceEvent, NodeBinding, Plan, RequestAction,
    is_drained,
};
use super::observe::ObservedCluster;
use super::reads::{self, NodeReadScope};
use super::rollout_jobs::RolloutJobs;
use super::volumes::{Attachments, VolumeCache};
use crate::cache::context::Context;
use crate::runtime::api::call;
use crate::runtime::backoff::backoff;
use crate::runtime::sync::lock;

/// How many reads are in flight at a time.
const CONCURRENT_READS: usize = 32;
/// How long a round keeps starting reads of one kind. The remaining reads are left for the next round.
const MAX_ROUND: Duration = Duration::from_secs(5);
/// The first delay before repeating a read that failed or contradicted the cache.
const FIRST_RETRY: Duration = Duration::from_millis(500);
/// The upper limit of the backoff between reads that fail or contradict the cache.
const LONGEST_RETRY: Duration = Duration::from_secs(10);
/// How long the confirmation of a node's pods and volumes is kept at most. It must outlast a round, because reading all nodes of
/// a large drain can take several rounds.
const KEPT_FOR: Duration = Duration::from_mins(10);

/// What a consistent read checks.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum ReadSubject {
    /// The pods and volumes of the node of this name.
    Contents(String),
    /// The maintenance of this name.
    Maintenance(String),
    /// The nodes of the maintenance of this name.
    Selection(String),
}

/// The result of the last read of a subject.
#[derive(Debug, Clone)]
enum ReadResult {
    /// The read agreed with the cache. The result is reused for up to `KEPT_FOR`, while the node's `ConfirmationScope` stays the
    /// same.
    Confirmed(ConfirmationScope),
    /// The read failed or contradicted the cache, `failures` times in a row.
    Unconfirmed { cause: String, failures: u32 },
}

/// The state for which a read of a node's pods and volumes is valid. When a node moves on to a later entry, the controller writes
/// the node and so changes `node_version`. A confirmation is therefore not reused for the next entry.
#[derive(Debug, Clone, PartialEq, Eq)]
struct ConfirmationScope {
    node_version: Option<String>,
    maintenances: Vec<String>,
    assumption: EmptyNodeAssumption,
}

/// What the reads did not confirm. The steps that depend on it have to wait. Numbers are indexes into the lists of
/// [`ClusterState`].
#[derive(Debug, Default)]
pub(super) struct UnconfirmedSteps {
    /// The nodes that must neither go on to a later entry nor be reported as drained, each with the cause. For example, the node
    /// has a pod that the cache lacks, or its maintenance has changed.
    nodes: BTreeMap<usize, String>,
    /// All nodes of each maintenance that differs from its cached version, or that could not be read.
    outdated_nodes: HashSet<usize>,
    /// The maintenances that must not be reported as drained, completed or annotated as restored yet, because a read of their nodes has not
    /// confirmed the cache.
    selections: HashSet<usize>,
    /// When to read again.
    retry: Option<Timestamp>,
}

impl UnconfirmedSteps {
    /// Sets `NodeFacts::unconfirmed` for each node in `self.nodes`. Returns whether there is such a node, in which case the
    /// caller must plan again.
    pub(super) fn flag_nodes(&self, state: &mut ClusterState) -> bool {
        for (index, cause) in &self.nodes {
            if let Some(node) = state.nodes.get_mut(*index) {
                node.unconfirmed = Some(cause.clone());
            }
        }
        !self.nodes.is_empty()
    }

    /// Removes from the plan the evictions for maintenances that may have changed. For each maintenance in `selections`, also
    /// removes the write to the maintenance and its Event `Drained`.
    pub(super) fn restrict(&self, state: &ClusterState, plan: &mut Plan) {
        let requests = std::mem::take(&mut plan.requests).into_iter();
        plan.requests = requests
            .filter(|one| {
                !causing_node(state, plan, *one).is_some_and(|node| self.outdated_nodes.contains(&node))
            })
            .collect();
        plan.maintenances
            .retain(|(index, _)| !self.selections.contains(index));
        let names = self.selections.iter();
        let names: HashSet<_> = names
            .filter_map(|index| Some(&state.maintenances.get(*index)?.name))
            .collect();
        plan.events.retain(
            |event| !matches!(event, MaintenanceEvent::Drained { maintenance } if names.contains(maintenance)),
        );
        plan.next = plan.next.into_iter().chain(self.retry).min();
    }
}

/// If this action on a pod's EvictionRequest can lead to an eviction: the node whose drain causes the eviction.
fn causing_node(state: &ClusterState, plan: &Plan, (pod, action): (usize, RequestAction)) -> Option<usize> {
    let evicts = matches!(action, RequestAction::Create { .. } | RequestAction::Join { .. })
        || (action == RequestAction::Amend && plan.deadlines.contains_key(&pod));
    let own_node = state.pods.get(pod).filter(|_| evicts)?.node;
    Some(plan.causing_nodes.get(&pod).copied().unwrap_or(own_node))
}

/// Makes the consistent reads, and remembers their results. Losing the results only costs more reads.
#[derive(Debug)]
pub(super) struct Confirmer {
    context: Arc<Context>,
    volumes: Arc<VolumeCache>,
    /// The last result for each subject, with the time at which the result expires.
    last_results: Mutex<HashMap<ReadSubject, (ReadResult, Timestamp)>>,
}

impl Confirmer {
    pub(super) fn new(context: Arc<Context>, volumes: Arc<VolumeCache>) -> Self {
        Self {
            context,
            volumes,
            last_results: Mutex::default(),
        }
    }

    /// Reads what the plan relies on, and returns what the reads do not confirm.
    pub(super) async fn check(&self, observed: &ObservedCluster, plan: &Plan) -> UnconfirmedSteps {
        self.forget_obsolete(observed, plan);
        let mut unconfirmed = UnconfirmedSteps {
            nodes: self.check_contents(observed, plan).await,
            ..UnconfirmedSteps::default()
        };
        self.check_maintenances(observed, plan, &mut unconfirmed).await;
        unconfirmed.selections = self.check_selections(observed, plan, &unconfirmed).await;
        // Set a retry timer if a read has to be repeated, because no watch event says when to do that. A node that only waits for
        // its cordon needs no timer: the watch reports the cordon.
        let is_cordoned = |index: &usize| {
            observed
                .state
                .nodes
                .get(*index)
                .is_some_and(|node| node.is_unschedulable)
        };
        if unconfirmed.nodes.keys().any(is_cordoned)
            || !unconfirmed.outdated_nodes.is_empty()
            || !unconfirmed.selections.is_empty()
        {
            unconfirmed.retry = self.context.clock.now().checked_add(FIRST_RETRY).ok();
        }
        unconfirmed
    }

    fn forget_obsolete(&self, observed: &ObservedCluster, plan: &Plan) {
        let mut last_results = lock(&self.last_results);
        if last_results.is_empty() {
            return;
        }
        // Keep expired results a little longer, so that the count of failures survives until the next read.
        let oldest = self.context.clock.now().checked_sub(LONGEST_RETRY).ok();
        last_results.retain(|_, (_, expiry)| Some(*expiry) > oldest);
        for (index, node) in observed.state.nodes.iter().enumerate() {
            if !plan.assumed_empty.contains_key(&index) {
                last_results.remove(&ReadSubject::Contents(node.name.clone()));
            }
        }
    }

    /// The nodes whose pods or volumes are not confirmed.
    async fn check_contents(&self, observed: &ObservedCluster, plan: &Plan) -> BTreeMap<usize, String> {
        let mut unconfirmed_by_index = BTreeMap::new();
        let mut due = Vec::new();
        for (index, scope) in confirmation_scopes(observed, plan) {
            let Some(node) = observed.state.nodes.get(index) else {
                continue;
            };
            match self.last_result(&ReadSubject::Contents(node.name.clone())) {
                // Do not read a node that is not cordoned yet: pods can still be scheduled to it, so the read would prove
                // nothing.
                _ if !node.is_unschedulable => {
                    drop(unconfirmed_by_index.insert(index, "it is not cordoned".to_owned()));
                }
                Some(ReadResult::Unconfirmed { cause, .. }) => {
                    drop(unconfirmed_by_index.insert(index, cause));
                }
                Some(ReadResult::Confirmed(known)) if known == scope => {}
                _ => due.push((index, node.name.clone(), scope)),
            }
        }
        if due.is_empty() {
            return unconfirmed_by_index;
        }
        // List VolumeAttachments at most once, for all nodes of the round, because the API cannot select them by node.
        // <https://github.com/kubernetes/kubernetes/blob/v1.37.2/pkg/registry/storage/volumeattachment/storage/storage.go>
        let mut listed = None;
        let jobs = RolloutJobs::of(&observed.state.maintenances, &observed.maintenances);
        let pods = observed.state.pods.iter();
        let cached: CachedPods<'_> = pods.map(|pod| (pod.uid.as_str(), &pod.labels)).collect();
        let mut reads = Vec::new();
        for (index, name, scope) in due {
            let attached = if scope.assumption.includes_volumes {
                self.attached_to(&name, &mut listed).await
            } else {
                Ok(Vec::new())
            };
            let read = self.read_contents((index, name.clone()), &cached, &jobs, attached);
            reads.push((index, ReadSubject::Contents(name), Some(scope), read));
        }
        unconfirmed_by_index.extend(self.read_all(reads).await);
        unconfirmed_by_index
    }

    /// The volumes attached to the node. They come from the cache if the cache is known to have all attachments of the node's
    /// departed pods. Otherwise all attachments of the cluster are listed, and `listed` keeps that list for the round.
    async fn attached_to(
        &self,
        node: &str,
        listed: &mut Option<Result<Attachments, String>>,
    ) -> Result<Vec<String>, String> {
        if let Some(volumes) = self.volumes.confirmed(node) {
            return Ok(volumes);
        }
        let all = if let Some(all) = listed {
            all
        } else {
            let read = Attachments::read(&self.context.clients.host).await;
            listed.insert(read.map_err(|error| format!("cannot list VolumeAttachments: {error}")))
        };
        Ok(all.as_ref().map_err(String::clone)?.of(node))
    }

    async fn read_contents(
        &self,
        (index, node): (usize, String),
        cached: &CachedPods<'_>,
        jobs: &RolloutJobs<'_>,
        attached: Result<Vec<String>, String>,
    ) -> Result<(), String> {
        let listed = reads::pods_on(&self.context.clients.host, &node).await;
        let pods = listed.map_err(|error| format!("cannot list its pods: {error}"))?;
        // Compare the labels too, because they decide whether a drain evicts a pod. No drain evicts the pod of a rollout's Job,
        // so the cache need not have that one.
        let mut running = pods
            .iter()
            .filter(|pod| !pod.is_terminal() && !jobs.contains(index, pod));
        if let Some(pod) = running.find(|pod| cached.get(pod.uid()) != Some(&pod.labels())) {
            let (namespace, name) = (pod.namespace(), pod.name());
            return Err(format!(
                "the controller's watch of pods has not delivered the latest change of pod {namespace}/{name}"
            ));
        }
        match self.volumes.unused(attached?, pods.iter()).first() {
            Some(volume) => Err(format!("volume {volume} is still attached")),
            None => Ok(()),
        }
    }

    /// Reads the maintenances that drain a node where the plan takes an irreversible step, such as an eviction. If a maintenance
    /// has changed or cannot be read, adds its nodes to `unconfirmed`.
    async fn check_maintenances(
        &self,
        observed: &ObservedCluster,
        plan: &Plan,
        unconfirmed: &mut UnconfirmedSteps,
    ) {
        let state = &observed.state;
        let advancing = plan.assumed_empty.keys().copied();
        let evicting = plan
            .requests
            .iter()
            .filter_map(|one| causing_node(state, plan, *one));
        let acting: HashSet<usize> = advancing
            .filter(|node| !unconfirmed.nodes.contains_key(node))
            .chain(evicting)
            .collect();
        let mut reads = Vec::new();
        for (index, (one, object)) in state.maintenances.iter().zip(&observed.maintenances).enumerate() {
            if one.is_draining() && one.nodes.iter().any(|node| acting.contains(node)) {
                let subject = ReadSubject::Maintenance(one.name.clone());
                reads.push((index, subject, None, self.read_maintenance(object)));
            }
        }
        for (index, cause) in self.read_all(reads).await {
            for node in state.maintenances.get(index).iter().flat_map(|one| &one.nodes) {
                unconfirmed.outdated_nodes.insert(*node);
                if plan.assumed_empty.contains_key(node) {
                    unconfirmed.nodes.entry(*node).or_insert_with(|| cause.clone());
                }
            }
        }
    }

    async fn read_maintenance(&self, cached: &NodeMaintenance) -> Result<(), String> {
        let cached = &cached.metadata;
        let name = cached.name.as_deref().unwrap_or_default();
        let current = self.current_metadata(name).await?;
        if !current.is_some_and(|one| {
            one.uid == cached.uid && one.generation == cached.generation && one.deletion_timestamp.is_none()
        }) {
            return Err(format!("maintenance {name} has changed"));
        }
        Ok(())
    }

    async fn current_metadata(&self, name: &str) -> Result<Option<ObjectMeta>, String> {
        let api = self.context.clients.drydock.clone();
        let params = reads::by_name(name);
        let read = call(Api::<NodeMaintenance>::all(api).list_metadata(&params)).await;
        let listed = read.map_err(|error| format!("cannot read maintenance {name}: {error}"))?;
        Ok(listed.items.into_iter().next().map(|one| one.metadata))
    }

    /// Reads a maintenance's nodes if the plan newly reports the maintenance as drained, completes it because its node is gone,
    /// or annotates it as restored. Returns the maintenances for which the read does not confirm the cache.
    async fn check_selections(
        &self,
        observed: &ObservedCluster,
        plan: &Plan,
        unconfirmed: &UnconfirmedSteps,
    ) -> HashSet<usize> {
        let mut reads = Vec::new();
        for (index, action) in &plan.maintenances {
            let found = observed.state.maintenances.get(*index);
            let Some((one, object)) = found.zip(observed.maintenances.get(*index)) else {
                continue;
            };
            let subject = ReadSubject::Selection(one.name.clone());
            if *action == MaintenanceAction::CompleteWithoutNode {
                reads.push((*index, subject, None, self.read_absence(object).boxed()));
            } else if let (MaintenanceAction::MarkRestored, Some(node)) = (action, &one.returned_node) {
                reads.push((*index, subject, None, self.read_restore(object, node).boxed()));
            } else if matches!(action, MaintenanceAction::WriteStatus(status) if is_drained(status))
                && !is_drained(&one.status)
                && !one.nodes.iter().any(|node| unconfirmed.nodes.contains_key(node))
            {
                let nodes = one.nodes.iter().filter_map(|node| observed.nodes.get(*node));
                let uids = nodes.map(|node| node.metadata.uid.clone()).collect();
                reads.push((*index, subject, None, self.read_selection(object, uids).boxed()));
            }
        }
        let unconfirmed_by_index = self.read_all(reads).await;
        unconfirmed_by_index.into_iter().map(|(index, _)| index).collect()
    }

    /// Confirms that the node that the maintenance is bound to does not exist.
    async fn read_absence(&self, maintenance: &NodeMaintenance) -> Result<(), String> {
        let (binding, mut exists) = (NodeBinding::of(maintenance), false);
        let host = &self.context.clients.host;
        reads::visit_nodes(host, maintenance, NodeReadScope::EverSelected, |node, _| {
            exists |= binding.allows(node.metadata.uid.as_deref().unwrap_or_default());
        })
        .await
        .map_err(|error| format!("cannot list its nodes: {error}"))?;
        if exists {
            return Err("the controller's watch of nodes has not delivered its node".to_owned());
        }
        Ok(())
    }

    /// Confirms that `node` is back in service, although the maintenance says that it keeps the node cordoned.
    ///
    /// The maintenance is read last. Otherwise it could end between the reads, and so explain why the node is in service.
    async fn read_restore(&self, maintenance: &NodeMaintenance, node: &str) -> Result<(), String> {
        let read = reads::node(&self.context.clients.host, node).await;
        let current = read.map_err(|error| format!("cannot read node {node}: {error}"))?;
        if returned_node(maintenance, |name| current.as_ref().filter(|_| name == node)).is_none() {
            return Err(format!(
                "the controller's watch of nodes has not delivered a change of node {node}"
            ));
        }
        let cached = &maintenance.metadata;
        let name = cached.name.as_deref().unwrap_or_default();
        let current = self.current_metadata(name).await?;
        if current.is_none_or(|one| one.resource_version != cached.resource_version) {
            return Err(format!("maintenance {name} has changed"));
        }
        Ok(())
    }

    /// Confirms that the maintenance selects exactly the nodes with these UIDs, and that they are cordoned.
    async fn read_selection(
        &self,
        maintenance: &NodeMaintenance,
        cached: BTreeSet<Option<String>>,
    ) -> Result<(), String> {
        let (mut selected, mut are_cordoned) = (BTreeSet::new(), true);
        let host = &self.context.clients.host;
        reads::visit_nodes(host, maintenance, NodeReadScope::Selected, |node, is_selected| {
            if is_selected {
                selected.insert(node.metadata.uid.clone());
                are_cordoned &= is_cordoned(node);
            }
        })
        .await
        .map_err(|error| format!("cannot list its nodes: {error}"))?;
        if selected != cached || !are_cordoned {
            return Err("the controller's watch of nodes has not delivered a change of its nodes".to_owned());
        }
        Ok(())
    }

    /// Runs the reads, except those in backoff or past the round's time limit. Returns the indexes that are not confirmed, each
    /// with the cause.
    async fn read_all<F>(
        &self,
        reads: Vec<(usize, ReadSubject, Option<ConfirmationScope>, F)>,
    ) -> Vec<(usize, String)>
    where
        F: Future<Output = Result<(), String>>,
    {
        let until = self.context.clock.now().checked_add(MAX_ROUND).ok();
        let mut attempts = Vec::new();
        for (index, subject, scope, read) in reads {
            attempts.push(async move {
                let result = match self.last_result(&subject) {
                    Some(ReadResult::Unconfirmed { cause, .. }) => Err(cause),
                    _ if Some(self.context.clock.now()) >= until => {
                        Err("it has not been read yet".to_owned())
                    }
                    _ => self.remember(subject, scope, read.await),
                };
                result.err().map(|cause| (index, cause))
            });
        }
        let results: Vec<_> = stream::iter(attempts)
            .buffer_unordered(CONCURRENT_READS)
            .collect()
            .await;
        results.into_iter().flatten().collect()
    }

    /// The result of the last read, unless it has expired.
    fn last_result(&self, subject: &ReadSubject) -> Option<ReadResult> {
        let (last, expiry) = lock(&self.last_results).get(subject).cloned()?;
        (expiry > self.context.clock.now()).then_some(last)
    }

    /// Stores the result of a read: a failure with its backoff, or a success if `scope` is set. Returns `result` unchanged.
    fn remember(
        &self,
        subject: ReadSubject,
        scope: Option<ConfirmationScope>,
        result: Result<(), String>,
    ) -> Result<(), String> {
        let mut last_results = lock(&self.last_results);
        let failures = match last_results.remove(&subject) {
            Some((ReadResult::Unconfirmed { failures, .. }, _)) => failures.saturating_add(1),
            _ => 1,
        };
        let (last, lifetime) = match (&result, scope) {
            (Ok(()), None) => return result,
            (Ok(()), Some(scope)) => (ReadResult::Confirmed(scope), KEPT_FOR),
            (Err(cause), _) => {
                // A cache is often a moment behind, so only a repeated failure is worth a warning.
                if failures > 1 {
                    tracing::warn!(?subject, cause, "a drain waits until a read confirms the cache");
                }
                let cause = cause.clone();
                let delay = backoff(failures, FIRST_RETRY, LONGEST_RETRY, 0.0);
                (ReadResult::Unconfirmed { cause, failures }, delay)
            }
        };
        let now = self.context.clock.now();
        last_results.insert(subject, (last, now.checked_add(lifetime).unwrap_or(now)));
        result
    }
}

/// By pod UID: the labels of the cached pods from which the plan was computed.
type CachedPods<'a> = HashMap<&'a str, &'a BTreeMap<String, String>>;

/// The `ConfirmationScope` of each node that the plan assumes to have no pods besides the cached ones.
fn confirmation_scopes(observed: &ObservedCluster, plan: &Plan) -> BTreeMap<usize, ConfirmationScope> {
    let of_node = |(index, assumption): (&usize, &EmptyNodeAssumption)| {
        let scope = ConfirmationScope {
            node_version: observed.nodes.get(*index)?.metadata.resource_version.clone(),
            maintenances: Vec::new(),
            assumption: *assumption,
        };
        Some((*index, scope))
    };
    let mut all: BTreeMap<usize, ConfirmationScope> = plan.assumed_empty.iter().filter_map(of_node).collect();
    for maintenance in observed.state.maintenances.iter().filter(|one| one.is_draining()) {
        for node in &maintenance.nodes {
            if let Some(scope) = all.get_mut(node) {
                scope.maintenances.push(maintenance.uid.clone());
            }
        }
    }
    all
}
