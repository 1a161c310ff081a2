//! With `--surge-unready-delay`, takes a *surged* pod out of its Services before its eviction. Here a pod counts as surged if it
//! was detached from its ReplicaSet, so that its replacement starts ahead of the eviction.
//!
//! An application without a preStop hook may stop listening at SIGTERM, while kube-proxy still sends it connections. So the
//! controller first sets the pod's condition Ready to False, and evicts the pod after a delay. The kubelet [resets the
//! condition][reset] within about ten seconds, so the pod becomes ready again if the eviction is canceled or the controller
//! crashes.
//!
//! The eviction API [can evict an unready pod][unready] without using one of its PDB's allowed disruptions. The PDB is therefore
//! checked here, by consistent reads, before the pod is set unready and again before the eviction.
//!
//! [reset]: https://github.com/kubernetes/kubernetes/blob/v1.34.3/pkg/kubelet/status/status_manager.go#L184
//! [unready]: https://github.com/kubernetes/kubernetes/blob/v1.34.3/pkg/registry/core/pod/storage/eviction.go#L238-L254

use std::collections::{BTreeMap, HashSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use drydock_connect::objects::Api;
use drydock_drain::budgets::{self, PdbVerdict};
use drydock_drain::phrases::LEAVES_SERVICES;
use drydock_drain::surge::{Detachment, is_backend, lacks_pre_stop};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{self as core, Service};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::api::{ListParams, Patch, PatchParams};
use serde_json::json;

use super::act::RequestWriter;
use super::budget::{Budget, KnownBudgets};
use super::refusal::Refusal;
use crate::cache::context::Context;
use crate::cache::pod::Pod;
use crate::runtime::api::{Error, call, find};
use crate::runtime::informer::store_index::{Indexed, Term};
use crate::runtime::informer::{ObjectKey, Store};
use crate::runtime::sync::lock;

/// The reason of the condition Ready on a pod that the controller has set unready.
const REASON: &str = "EvictionPending";
/// The limit on how often a pod is set unready before one eviction attempt, if its kubelet keeps resetting the condition.
const MAX_UNREADY_WRITES: u8 = 3;

impl Indexed for Service {
    fn terms(&self, _: &mut dyn FnMut(Term<'_>)) {}

    /// One label of the selector is enough, since each of the Service's pods has them all.
    fn alternatives(&self) -> Vec<Vec<Term<'_>>> {
        let selector = self.spec.iter().flat_map(|spec| spec.selector.iter().flatten());
        selector
            .map(|(key, value)| vec![Term::Label(key, value)])
            .collect()
    }
}

/// The settings for making pods unready before their eviction. Without them, no pod is set unready.
#[derive(Debug, Clone)]
pub(crate) struct UnreadySettings {
    /// The time between setting a pod unready and evicting it.
    pub delay: Duration,
    /// The Services of the cluster.
    pub services: Store<Service>,
}

/// Whether an eviction that is due may be posted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum EvictionClearance {
    /// The eviction may be posted now.
    Now,
    /// The pod has been set unready, and its eviction waits until this time.
    NotBefore(Timestamp),
    /// The eviction would fail, or would violate the PDB.
    Refused(Refusal),
}

/// A pod that this process has set unready, or is about to.
#[derive(Debug, Clone, Copy, Default)]
struct UnreadyPod {
    /// The order in which pods were recorded. When the PDB is checked for this pod, pods with a lower number count as gone.
    sequence: u64,
    count: u8,
    /// The end of the delay, once the pod has been set unready.
    until: Option<Timestamp>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Readiness {
    Ready,
    MadeUnready,
    /// The pod is terminating, or is unready for a reason other than `REASON`.
    Unready,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum NextStep {
    /// Evict without checking the PDB here. The eviction API's own check is enough, because the pod is terminating, or because
    /// the pod's condition Ready does not come from this controller.
    Evict,
    SetUnready,
    Wait(Timestamp),
    EvictWithinBudget,
}

/// Sets pods unready, and remembers them by the key of their EvictionRequests. After a restart the delay begins again.
#[derive(Debug)]
pub(super) struct UnreadySetter {
    context: Arc<Context>,
    settings: Option<UnreadySettings>,
    unready_pods: Mutex<BTreeMap<ObjectKey, UnreadyPod>>,
    next_sequence: AtomicU64,
}

impl UnreadySetter {
    pub(super) fn new(context: Arc<Context>, settings: Option<UnreadySettings>) -> Self {
        Self {
            context,
            settings,
            unready_pods: Mutex::default(),
            next_sequence: AtomicU64::new(0),
        }
    }

    pub(super) fn has_set_unready(&self, key: &ObjectKey) -> bool {
        lock(&self.unready_pods)
            .get(key)
            .is_some_and(|record| record.until.is_some())
    }

    /// Forgets that the pod was set unready. Call it once the pod's eviction was posted, or is no longer due.
    pub(super) fn forget(&self, key: &ObjectKey) {
        lock(&self.unready_pods).remove(key);
    }

    /// Decides whether a due eviction may be posted now, and first sets the pod unready if needed. Makes API calls only for a
    /// surged pod behind a Service.
    pub(super) async fn prepare_eviction(
        &self,
        key: &ObjectKey,
        pod: &Pod,
        budgets: KnownBudgets<'_>,
        writer: &RequestWriter,
    ) -> Result<EvictionClearance, Error> {
        let Some(UnreadySettings { delay, services }) = &self.settings else {
            return Ok(EvictionClearance::Now);
        };
        let record = lock(&self.unready_pods).get(key).copied();
        if record.is_none()
            && !(Detachment::of(&pod.metadata).is_some() && self.is_worth_setting_unready(services, pod))
        {
            return Ok(EvictionClearance::Now);
        }
        let pods: Api<core::Pod> = Api::namespaced(self.context.clients.host.clone(), pod.namespace());
        let live = find(&pods, pod.name()).await?;
        let Some(live) = live.filter(|live| live.metadata.uid == pod.metadata.uid && lacks_pre_stop(live))
        else {
            return Ok(EvictionClearance::Now);
        };
        let now = self.context.clock.now();
        match next_step(readiness(&live), record.unwrap_or_default(), now) {
            NextStep::Evict => Ok(EvictionClearance::Now),
            NextStep::Wait(until) => Ok(EvictionClearance::NotBefore(until)),
            NextStep::EvictWithinBudget => {
                let refusal = self.check_budgets(key, &live).await?;
                Ok(refusal.map_or(EvictionClearance::Now, EvictionClearance::Refused))
            }
            NextStep::SetUnready => {
                if let Some(refusal) = writer.dry_run_eviction(pod, budgets).await {
                    return Ok(EvictionClearance::Refused(refusal));
                }
                if let Some(refusal) = self.check_budgets(key, &live).await? {
                    return Ok(EvictionClearance::Refused(refusal));
                }
                Ok(self.set_unready(key, &pods, pod, *delay).await)
            }
        }
    }

    /// Whether setting the pod unready removes it from at least one Service. False if such a Service has a `Local` traffic
    /// policy, and no other endpoint of it stays on the pod's node.
    fn is_worth_setting_unready(&self, services: &Store<Service>, pod: &Pod) -> bool {
        let labels: Vec<_> = pod
            .labels()
            .iter()
            .map(|(key, value)| Term::Label(key, value))
            .collect();
        let mut services = services.find(pod.namespace(), &labels);
        services.retain(|service| drops_when_unready(service, pod));
        let is_cut_off =
            |service: &Arc<Service>| is_node_local(service) && !self.has_other_local_endpoint(service, pod);
        !services.is_empty() && !services.iter().any(is_cut_off)
    }

    /// Whether the Service has another ready pod on the same node, which is not about to be evicted too.
    fn has_other_local_endpoint(&self, service: &Service, pod: &Pod) -> bool {
        let stores = &self.context.stores;
        let neighbors = stores.pods_on(pod.spec.node_name.as_deref().unwrap_or_default());
        neighbors.iter().any(|other| {
            let request = || stores.request_of(other);
            other.namespace() == pod.namespace()
                && other.uid() != pod.uid()
                && other.is_ready()
                && !other.is_terminating()
                && is_backend(service, other.labels())
                && request().is_none_or(|request| request.is_finished())
        })
    }

    async fn set_unready(
        &self,
        key: &ObjectKey,
        pods: &Api<core::Pod>,
        pod: &Pod,
        delay: Duration,
    ) -> EvictionClearance {
        let patch = json!({
            "metadata": {"uid": pod.uid()},
            "status": {"conditions": [{
                "type": "Ready", "status": "False", "reason": REASON,
                "message": LEAVES_SERVICES,
                "lastTransitionTime": Time(self.context.clock.now()),
            }]},
        });
        let patch = Patch::Strategic(patch);
        // This write is optional and delays the eviction, so it uses the short timeout of `call`, not the longer one for writes.
        if let Err(error) = call(pods.patch_status(pod.name(), &PatchParams::default(), &patch)).await {
            // Evict at once. A plain eviction is no worse than `kubectl drain`, and a missing permission must not stop the drain.
            tracing::warn!(namespace = pod.namespace(), pod = pod.name(), %error, "cannot mark the pod unready; evicting it at once");
            return EvictionClearance::Now;
        }
        let now = self.context.clock.now();
        let until = now.checked_add(delay).unwrap_or(now);
        if let Some(record) = lock(&self.unready_pods).get_mut(key) {
            record.count += 1;
            record.until = Some(until);
        }
        EvictionClearance::NotBefore(until)
    }

    /// Records that the pod is about to be evicted, and returns a refusal if one of its PDBs cannot spare the pod.
    async fn check_budgets(&self, key: &ObjectKey, pod: &core::Pod) -> Result<Option<Refusal>, Error> {
        // Collect the pods that are about to be evicted before reading from the API. A pod that is evicted meanwhile is then
        // either in this set, or shown as terminating by the list of pods below.
        let leaving = self.leaving_up_to(key);
        let host = &self.context.clients.host;
        let all: Api<PodDisruptionBudget> = Api::namespaced(host.clone(), &key.0);
        let all = call(all.list(&ListParams::default())).await?.items;
        for budget in budgets::of_pod(pod, &all) {
            let selector = budgets::selector_of(budget).map(|selector| selector.to_string());
            let selected = ListParams::default().labels(&selector.unwrap_or_default());
            let pods: Api<Pod> = Api::namespaced(host.clone(), &key.0);
            if let Some(short) = shortfall(budget, &call(pods.list(&selected)).await?.items, &leaving) {
                return Ok(Some(Refusal::by_budget(&short)));
            }
        }
        Ok(None)
    }

    /// Records that this pod is about to be evicted. Returns its UID, and those of the pods in its namespace that were recorded
    /// earlier.
    fn leaving_up_to(&self, key: &ObjectKey) -> HashSet<String> {
        let mut unready_pods = lock(&self.unready_pods);
        let own = unready_pods.entry(key.clone()).or_insert_with(|| UnreadyPod {
            sequence: self.next_sequence.fetch_add(1, Ordering::Relaxed),
            ..UnreadyPod::default()
        });
        let sequence = own.sequence;
        unready_pods
            .range((key.0.clone(), String::new())..)
            .take_while(|(other, _)| other.0 == key.0)
            .filter(|(_, record)| record.sequence <= sequence)
            .map(|(other, _)| other.1.clone())
            .collect()
    }
}

fn next_step(readiness: Readiness, record: UnreadyPod, now: Timestamp) -> NextStep {
    match (readiness, record.until) {
        (Readiness::Unready, _) => NextStep::Evict,
        (Readiness::Ready, _) if record.count >= MAX_UNREADY_WRITES => NextStep::Evict,
        (Readiness::MadeUnready, Some(until)) if until > now => NextStep::Wait(until),
        (Readiness::MadeUnready, Some(_)) => NextStep::EvictWithinBudget,
        (Readiness::Ready, _) | (Readiness::MadeUnready, None) => NextStep::SetUnready,
    }
}

fn readiness(pod: &core::Pod) -> Readiness {
    let mut conditions = pod
        .status
        .iter()
        .flat_map(|status| status.conditions.iter().flatten());
    match conditions.find(|condition| condition.type_ == "Ready") {
        _ if pod.metadata.deletion_timestamp.is_some() => Readiness::Unready,
        Some(ready) if ready.status == "True" => Readiness::Ready,
        Some(ready) if ready.reason.as_deref() == Some(REASON) => Readiness::MadeUnready,
        _ => Readiness::Unready,
    }
}

fn drops_when_unready(service: &Service, pod: &Pod) -> bool {
    let keeps_unready = service
        .spec
        .as_ref()
        .and_then(|spec| spec.publish_not_ready_addresses);
    keeps_unready != Some(true) && is_backend(service, pod.labels())
}

/// Whether a node sends the Service's external or internal traffic only to pods on that node.
///
/// If none of them is ready, kube-proxy falls back to a terminating pod that still has the condition Ready, but not to an unready
/// one: <https://github.com/kubernetes/kubernetes/blob/v1.37.2/pkg/proxy/topology.go>
fn is_node_local(service: &Service) -> bool {
    service.spec.as_ref().is_some_and(|spec| {
        [&spec.external_traffic_policy, &spec.internal_traffic_policy]
            .iter()
            .any(|policy| policy.as_deref() == Some("Local"))
    })
}

/// The PDB's numbers for a refusal; `None` if the PDB can spare the pods in `leaving`.
///
/// The PDB cannot spare them if too few of its other pods are ready, or if its status is outdated or cannot be computed.
fn shortfall(budget: &PodDisruptionBudget, selected: &[Pod], leaving: &HashSet<String>) -> Option<Budget> {
    let status = budget.status.clone().unwrap_or_default();
    // Do not count the pods in `disruptedPods`: the eviction API has already admitted their evictions, although they may not be
    // terminating yet.
    let disrupted = status.disrupted_pods.unwrap_or_default();
    let staying = selected.iter().filter(|pod| {
        pod.is_ready()
            && !pod.is_terminating()
            && !leaving.contains(pod.uid())
            && !disrupted.contains_key(pod.name())
    });
    let staying = i32::try_from(staying.count()).unwrap_or(i32::MAX);
    let desired_healthy = status.desired_healthy.unwrap_or_default();
    let verdict = budgets::verdict(budget);
    let is_observed = verdict != PdbVerdict::NotObserved;
    let sync_failure = match verdict {
        PdbVerdict::NotComputable(cause) => Some(cause),
        _ => None,
    };
    (!is_observed || sync_failure.is_some() || staying < desired_healthy).then(|| Budget {
        name: budgets::name(budget).to_owned(),
        // Add the pod that is about to be evicted, because the PDB's own status counts it as healthy until it is set unready.
        healthy: staying.saturating_add(1),
        desired_healthy,
        is_observed,
        sync_failure,
        ..Budget::default()
    })
}
