//! Writes the deletion costs of one ReplicaSet's pods, and removes the costs that are no longer wanted. Runs in the leader.
//!
//! The costs come from numbering the pods of each topology domain (see `plan`). A *request* is an EvictionRequest. A *surged* pod
//! has been detached from its ReplicaSet, so that its replacement starts before its eviction.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use drydock_client::evictionrequest::EvictionRequest;
use drydock_connect::objects::Api;
use drydock_drain::pods::is_application_interceptor;
use drydock_drain::surge::balance::{self, DEFAULT_TOPOLOGY_KEY};
use drydock_drain::surge::{self, deletion_cost};
use drydock_machinery::token_bucket::TokenBucket;
use kube::ResourceExt;
use tokio::time::sleep;

use super::plan::{BalancedPod, ScaleDownRank, plan};
use super::workloads::{BalancedReplicaSet, Workloads, replica_set_of};
use crate::cache::context::Context;
use crate::cache::index::Key;
use crate::cache::pod::Pod;
use crate::runtime::api::{self, Error};
use crate::runtime::events::EventContent;
use crate::runtime::metrics::LabeledCounter;
use crate::runtime::sync::lock;
use crate::runtime::work_queue::Outcome;

const PATCHES: LabeledCounter<2> = LabeledCounter::new(
    "drydock_controller_balance_patches",
    "Patches that set or remove a pod's deletion cost for balanced scale-down, by result",
    ["action", "result"],
);

/// The rate limit of patches, for all workloads together.
const PATCHES_PER_SECOND: f64 = 20.0;
const PATCH_BURST: u32 = 100;
/// The time in which the rate limit allows one more patch.
const PATCH_INTERVAL: Duration = Duration::from_millis(50);
/// The most patches in one reconcile, so that other workloads are not starved. The watch events of those patches queue this
/// workload again.
const BATCH: usize = 50;
/// After this many failed patches the reconcile stops and backs off, so that a workload whose patches are all denied does not use
/// up the rate limit.
const MAX_FAILURES: usize = 3;
/// The delay between two reconciles of a ReplicaSet, per pod. For a large ReplicaSet, one reconcile then handles many changes.
const DELAY_PER_POD: Duration = Duration::from_micros(100);
/// How often an opted-in ReplicaSet is reconciled without an event. A change of a node's topology label triggers no reconcile.
const RESYNC: Duration = Duration::from_mins(1);

/// A pod with its new cost; `None` removes the cost.
type CostPatch = (Arc<Pod>, Option<i32>);

#[derive(Debug)]
pub(super) struct Reconciler {
    context: Arc<Context>,
    /// `None` when the feature is off.
    pub(super) workloads: Option<Workloads>,
    rate: TokenBucket,
    /// For each ReplicaSet, the resource versions that its pods had before the last patches. No costs are planned while the cache
    /// still shows one of those versions, because a plan from stale pods could give two pods the same number.
    stale_versions: Mutex<HashMap<Key, HashSet<Option<String>>>>,
}

impl Reconciler {
    pub(super) fn new(context: Arc<Context>, workloads: Option<Workloads>) -> Self {
        Self {
            rate: TokenBucket::new(PATCHES_PER_SECOND, PATCH_BURST, context.clock.now()),
            context,
            workloads,
            stale_versions: Mutex::default(),
        }
    }

    /// What to reconcile after a change of the pod, if anything. That is normally its ReplicaSet. If the feature is off or the
    /// pod has no ReplicaSet, it is the pod alone, so that its cost is removed.
    pub(super) fn key(&self, pod: &Pod) -> Option<Key> {
        let has_own_cost = balance::has_cost_record(&pod.metadata);
        let set = self
            .workloads
            .as_ref()
            .and_then(|all| Some((all, replica_set_of(pod)?)));
        match set {
            Some((all, key)) => (has_own_cost || all.is_annotated(&key)).then_some(key),
            None => has_own_cost.then(|| Key::of(pod)),
        }
    }

    pub(super) async fn reconcile(&self, key: Key) -> Outcome {
        let Some(workloads) = self.workloads.as_ref().filter(|_| key.kind != "Pod") else {
            let pod = self.context.stores.pods.get(&key.namespace, &key.name);
            let pod = pod.filter(|pod| !pod.is_terminating() && self.key(pod).as_ref() == Some(&key));
            return match self.send(pod.map(|pod| (pod, None)).into_iter().collect()).await {
                (_, Some(_)) => Outcome::Retry,
                (_, None) => Outcome::Wait(None),
            };
        };
        let mut pods = workloads.pods.get([&key]);
        pods.retain(|pod| !pod.is_terminating());
        if self.is_stale(&key, &pods) {
            return Outcome::Wait(None);
        }
        let Some(set) = workloads.get(&key) else {
            return Outcome::Wait(None);
        };
        let (replaced, error) = self.send(self.writes(&set, &pods)).await;
        if !replaced.is_empty() {
            lock(&self.stale_versions).insert(key, replaced);
        }
        if let Some(error) = error {
            let note = format!("Cannot change the deletion cost of a pod: {error}");
            self.warn(&set, "BalanceFailed", note);
            return Outcome::Retry;
        }
        let resync = self.context.clock.now().checked_add(RESYNC).ok();
        let has_costs = set.has_opted_in == Ok(true) && !pods.is_empty();
        Outcome::batch(resync.filter(|_| has_costs), DELAY_PER_POD, pods.len())
    }

    /// Whether the cache does not show all of this ReplicaSet's last patches yet.
    fn is_stale(&self, key: &Key, pods: &[Arc<Pod>]) -> bool {
        let mut all = lock(&self.stale_versions);
        let is_stale = all.get(key).is_some_and(|replaced| {
            let mut versions = pods.iter().map(|pod| &pod.metadata.resource_version);
            versions.any(|version| replaced.contains(version))
        });
        if !is_stale {
            all.remove(key);
        }
        is_stale
    }

    fn writes(&self, set: &BalancedReplicaSet, pods: &[Arc<Pod>]) -> Vec<CostPatch> {
        let foreign = pods.iter().find(|pod| balance::has_foreign_cost(&pod.metadata));
        match (&set.has_opted_in, foreign) {
            (Ok(true), None) => return self.costs(set, pods),
            (Err(invalid), _) => {
                self.warn(set, "InvalidBalanceAnnotation", invalid.to_string());
                return Vec::new();
            }
            (Ok(true), Some(pod)) => {
                let note = format!(
                    "The scale-down of ReplicaSet {} is not balanced: somebody else has set {} on its pod {}.",
                    set.object.name_any(),
                    deletion_cost::COST,
                    pod.name()
                );
                self.warn(set, "ForeignDeletionCost", note);
            }
            (Ok(false), _) => {}
        }
        let with_own_cost = pods.iter().filter(|pod| balance::has_cost_record(&pod.metadata));
        with_own_cost.map(|pod| (Arc::clone(pod), None)).collect()
    }

    fn costs(&self, set: &BalancedReplicaSet, pods: &[Arc<Pod>]) -> Vec<CostPatch> {
        let (stores, facts) = (&self.context.stores, &set.object.facts);
        let topology_key = facts.topology_key.as_deref().unwrap_or(DEFAULT_TOPOLOGY_KEY);
        let is_surged = |pod: &Pod| surge::has_detachment_metadata(&pod.metadata);
        let running = pods.iter().filter(|pod| !pod.is_terminal());
        let is_shrinking = running.clone().filter(|pod| !is_surged(pod)).count() > facts.replicas;
        // Leave a pod alone if our eviction interceptor for ReplicaSets or Deployments has lowered its cost. That interceptor
        // wants a scale-down to delete the pod first.
        let pods: Vec<_> = running
            .filter(|pod| !deletion_cost::is_lowered(&pod.metadata))
            .map(|pod| {
                let node = pod.spec.node_name.as_deref().filter(|_| pod.is_ready());
                (pod, node.and_then(|name| stores.nodes.get("", name)))
            })
            .collect();
        let members = pods.iter().map(|(pod, node)| {
            let node = node.as_deref().filter(|_| !is_surged(pod));
            BalancedPod {
                // Rank a surged pod last. If its request is canceled, the pod rejoins its ReplicaSet, which then has one pod too
                // many and should normally delete the replacement instead.
                rank: if is_surged(pod) {
                    ScaleDownRank::Last
                } else {
                    rank(stores.request_of(pod).as_deref())
                },
                cost: balance::own_cost(&pod.metadata),
                domain: node.map(|node| node.labels().get(topology_key).map_or("", String::as_str)),
                node: pod.spec.node_name.as_deref().unwrap_or_default(),
            }
        });
        let costs = plan(&members.collect::<Vec<_>>(), is_shrinking).into_iter();
        costs
            .filter_map(|(index, cost)| Some((Arc::clone(pods.get(index)?.0), Some(cost))))
            .collect()
    }

    /// Sends up to `BATCH` patches. Returns the resource versions that they have replaced, and the last error.
    async fn send(&self, writes: Vec<CostPatch>) -> (HashSet<Option<String>>, Option<Error>) {
        let (mut replaced, mut errors) = (HashSet::new(), Vec::new());
        for (pod, cost) in writes.into_iter().take(BATCH) {
            while !self.rate.take(self.context.clock.now()) {
                sleep(PATCH_INTERVAL).await;
            }
            let (action, patch) = match cost {
                Some(cost) => ("set", balance::set_cost(&pod.metadata, cost)),
                None => ("remove", balance::remove_cost(&pod.metadata)),
            };
            let pods = Api::<Pod>::namespaced(self.context.clients.host.clone(), pod.namespace());
            let version = &pod.metadata.resource_version;
            let result = match api::merge_patch(&pods, pod.name(), &patch).await {
                Ok(patched) => {
                    // Remember the old version only if the pod has changed. A mutating webhook may have undone the patch, and the
                    // cache would then never get a newer version.
                    if patched.metadata.resource_version != *version {
                        replaced.insert(version.clone());
                    }
                    "success"
                }
                // No retry is needed: the pod has changed or is gone, and its watch event queues the work again.
                Err(error) if error.is_conflict() || error.is_not_found() => "conflict",
                Err(error) => {
                    let (namespace, name, cause) = (pod.namespace(), pod.name(), error.cause());
                    tracing::warn!(namespace, name, %error, cause, "changing a deletion cost failed");
                    errors.push(error);
                    "error"
                }
            };
            self.context.metrics.counter(&PATCHES, [action, result]).inc();
            if errors.len() >= MAX_FAILURES {
                break;
            }
        }
        (replaced, errors.pop())
    }

    fn warn(&self, set: &BalancedReplicaSet, reason: &'static str, note: String) {
        let content = EventContent::warning(reason, "Balance", note);
        self.context.events.publish(&set.workload, content);
    }
}

/// When a scale-down should delete a pod that has this request. Until the request lists its interceptors, the pod keeps its
/// number.
fn rank(request: Option<&EvictionRequest>) -> ScaleDownRank {
    let live = request.filter(|request| !request.is_finished() && request.aborted_at().is_none());
    let status = live.and_then(|request| request.status.as_ref());
    let Some(status) = status.filter(|status| !status.target_interceptors.is_empty()) else {
        return ScaleDownRank::Numbered;
    };
    if status.pending_interceptors().any(is_application_interceptor) {
        ScaleDownRank::Last
    } else {
        ScaleDownRank::First
    }
}
