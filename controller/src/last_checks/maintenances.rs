//! What the pre-eviction checks need to know about the NodeMaintenances (*maintenances*) that drain a pod's node. A *request* is
//! a pod's EvictionRequest.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use drydock_client::evictionrequest::{EvictionRequest, NODE_MAINTENANCE_REQUESTER};
use drydock_client::nodemaintenance::{COMPLETION_FINALIZER, NodeMaintenance, Stage};
use drydock_client::noderollout::UID_LABEL;
use drydock_drain::history::is_replica;
use drydock_drain::interceptors::ProtectionLift;
use drydock_drain::maintenance::maintenance_nodes::MaintenanceNodes;
use drydock_drain::plan::{self, DrainRules, PodTreatment};
use drydock_drain::pods::empty_dirs::is_safe_to_evict;
use drydock_drain::pods::{self, PodProfile};
use drydock_drain::surge;
use drydock_drain::text::times::timestamp;
use jiff::Timestamp;
use kube::ResourceExt;

use super::called_off::ends_with_its_requester;
use super::last_replica::ReplicaScope;
use crate::cache::node_state;
use crate::cache::pod::Pod;
use crate::cache::stores::Stores;

/// The length of the random suffix that kube-apiserver appends to a `generateName`.
/// <https://github.com/kubernetes/kubernetes/blob/v1.37.2/staging/src/k8s.io/apiserver/pkg/storage/names/generate.go>
const RANDOM_SUFFIX: usize = 5;

pub(super) fn is_for_maintenance(request: &EvictionRequest) -> bool {
    let mut requesters = request.spec.requesters.iter();
    requesters.any(|one| one.name == NODE_MAINTENANCE_REQUESTER)
}

fn is_draining(maintenance: &NodeMaintenance) -> bool {
    maintenance.spec.stage == Stage::Drain && maintenance.metadata.deletion_timestamp.is_none()
}

/// Whether the maintenance was completed or deleted, but still has its finalizer, which stays until it has withdrawn from its
/// requests.
fn is_ending(maintenance: &NodeMaintenance) -> bool {
    (maintenance.spec.stage == Stage::Complete || maintenance.metadata.deletion_timestamp.is_some())
        && maintenance
            .finalizers()
            .iter()
            .any(|one| one == COMPLETION_FINALIZER)
}

/// Whether the request's only requester is a maintenance that has ended, but has not withdrawn yet.
///
/// The controller must then not evict the request's pod. Without this check, the eviction could come before the withdrawal, as
/// when whatever blocked the pod has ended during an outage of the controller.
pub(super) fn is_for_ended_maintenance(
    stores: &Stores,
    request: &EvictionRequest,
    pod: &Pod,
    now: Timestamp,
) -> bool {
    if !(ends_with_its_requester(request)
        && is_for_maintenance(request)
        && drains(stores, pod, now).is_empty())
    {
        return false;
    }
    let all = stores.maintenances.all();
    let mut ending = all.iter().filter(|one| is_ending(one));
    // A member of a pod group can also be evicted for the drain of another node, so consider all maintenances, not only those of
    // its own node.
    if pod.group_name().is_some() {
        return ending.next().is_some() && !all.iter().any(|one| is_draining(one));
    }
    // Match by the maintenance's node selector. The node's annotation stops listing the maintenance before the maintenance
    // withdraws from its requests.
    stores
        .node_of(pod)
        .is_some_and(|node| ending.any(|one| MaintenanceNodes::of(one).contains(&node)))
}

/// Whether only maintenances want the pod evicted, and one of them protects it by now: the pod has lost its annotation, or its hook
/// was deleted or no longer blocks. Only an interceptor for which `counts` is true can lift the protection.
///
/// The maintenance then withdraws from the request. But a request that no longer waits for a hook would evict the pod sooner.
pub(super) fn is_protected(
    stores: &Stores,
    request: &EvictionRequest,
    pod: &Pod,
    now: Timestamp,
    counts: impl Fn(&str) -> bool,
) -> bool {
    let mut profile = profile(pod);
    let can_be_protected = !profile.has_controller || profile.has_empty_dir;
    if !(can_be_protected && request.spec.requesters.len() == 1 && is_for_maintenance(request)) {
        return false;
    }
    let Some(NodeDrainPlans(plans)) = NodeDrainPlans::of(stores, pod, now) else {
        return false;
    };
    let interceptors = request
        .status
        .iter()
        .flat_map(|status| &status.target_interceptors);
    let names = interceptors
        .map(|one| one.name.as_str())
        .filter(|name| counts(name));
    // How an interceptor came to apply to the pod was judged before the request, and cannot change what the interceptor saves.
    let lift = stores.protection_lift(pod, names, |_| true);
    profile.is_protection_lifted = lift == ProtectionLift::Lifted;
    let rules = plans.iter().map(|(rules, _)| (rules, ()));
    plan::protectors(&profile, rules).next().is_some()
}

/// The maintenances that drain the pod's node, each with the start of its stage Drain.
fn drains(stores: &Stores, pod: &Pod, now: Timestamp) -> Vec<(Arc<NodeMaintenance>, Timestamp)> {
    let node = stores.node_of(pod);
    let record = node.as_deref().and_then(node_state::record).unwrap_or_default();
    let found = record
        .drainers()
        .filter_map(|one| stores.maintenances.get("", &one.name));
    found
        .filter(|one| is_draining(one))
        .map(|one| {
            let mut stages = one.status.iter().flat_map(|status| &status.stage_statuses);
            let drain = stages.find(|stage| stage.name == Stage::Drain);
            let start = drain.and_then(|stage| timestamp(stage.start_timestamp.as_ref()));
            (one, start.unwrap_or(now))
        })
        .collect()
}

/// The drain plans of the maintenances that drain one node, each with the start of its drain.
#[derive(Debug)]
pub(crate) struct NodeDrainPlans(Vec<(DrainRules, Timestamp)>);

impl NodeDrainPlans {
    /// `None` if no maintenance drains the pod's node.
    pub(super) fn of(stores: &Stores, pod: &Pod, now: Timestamp) -> Option<Self> {
        let drains = drains(stores, pod, now).into_iter();
        let plans: Vec<_> = drains
            .map(|(one, start)| (DrainRules::of_maintenance(&one), start))
            .collect();
        (!plans.is_empty()).then_some(Self(plans))
    }

    /// Whether a plan evicts `other` together with `pod`, or before it.
    pub(super) fn evict_no_later(&self, other: &Pod, pod: &Pod) -> bool {
        self.0.iter().any(|(rules, _)| {
            let entry = |pod| match rules.treat(&profile(pod)) {
                PodTreatment::Evict(entry) | PodTreatment::Block(entry, _) => Some(entry),
                PodTreatment::Stay(_) => None,
            };
            entry(other)
                .zip(entry(pod))
                .is_some_and(|(other, own)| other <= own)
        })
    }

    /// Whether the plans are still letting the pod finish its work before they request its eviction.
    pub(super) fn let_finish(&self, pod: &Pod, now: Timestamp) -> bool {
        let wait = plan::wait(&profile(pod), self.0.iter().map(|(rules, start)| (rules, *start)));
        wait.is_some_and(|wait| wait.until().is_none_or(|until| now < until))
    }
}

/// The pod as a drain plan sees it. It knows nothing of the scheduling gate, or of the pod's interceptors.
fn profile(pod: &Pod) -> PodProfile<'_> {
    PodProfile {
        namespace: pod.namespace(),
        pod_type: pods::pod_type(&pod.metadata).rank().unwrap_or_default(),
        priority: pod.spec.priority.unwrap_or_default(),
        labels: pod.labels(),
        deleted: timestamp(pod.metadata.deletion_timestamp.as_ref()),
        is_terminal: pod.is_terminal(),
        is_tolerant_daemon_set_pod: pod.is_tolerant_daemon_set_pod(),
        has_opted_in: false,
        has_controller: surge::controller_of(&pod.metadata).is_some(),
        is_safe_to_evict: is_safe_to_evict(&pod.metadata),
        has_empty_dir: pod.spec.empty_dirs.has_any,
        undeclared_empty_dirs: (*pod.spec.empty_dirs.undeclared).into(),
        is_protection_lifted: false,
        is_of_job: pod.controller_owner().is_some_and(|(kind, _)| kind == "Job"),
        busy: pod.busy(),
    }
}

/// Whether waiting for this pod's replacement prolongs another workload's outage.
///
/// Both of these must hold:
///
/// - This pod is a last replica whose replacement has no node yet. So it keeps a NodeRollout from returning the pod's node to
///   service.
/// - A workload that the drain has already evicted is down for lack of capacity.
///
/// Most requests do not name their pod's node, so a workload that was evicted from another node meanwhile counts too. That
/// workload needs the capacity just as much.
pub(crate) fn prolongs_outage(stores: &Stores, request: &EvictionRequest, pod: &Pod, now: Timestamp) -> bool {
    if !is_for_maintenance(request) {
        return false;
    }
    let drains = drains(stores, pod, now);
    // Require that each maintenance belongs to a NodeRollout, which plans to return the node to service. Any other maintenance
    // may keep the node out of service for good.
    let returns = drains.iter().all(|(one, _)| one.labels().contains_key(UID_LABEL));
    let Some(start) = drains
        .iter()
        .map(|(_, start)| *start)
        .min()
        .filter(|_| returns && ReplicaScope::Scheduled.is_last(stores, pod, now))
    else {
        return false;
    };
    let unschedulable = stores.unschedulable_pods();
    let namespaces: BTreeSet<_> = unschedulable.iter().map(|new| new.namespace()).collect();
    let requests: Vec<_> = namespaces
        .iter()
        .flat_map(|one| stores.requests.in_namespace(one))
        .collect();
    let mut evicted: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    for one in &requests {
        if timestamp(one.metadata.creation_timestamp.as_ref()) >= Some(start)
            && is_for_maintenance(one)
            && let Some((namespace, target)) =
                one.metadata.namespace.as_ref().zip(one.spec.target.pod.as_ref())
        {
            evicted
                .entry(namespace.as_str())
                .or_default()
                .extend([target.name.as_str(), generated_name_prefix(&target.name)]);
        }
    }
    unschedulable.iter().any(|new| {
        evicted.get(new.namespace()).is_some_and(|names| {
            let keeps_name = || {
                new.controller_owner()
                    .is_some_and(|(kind, _)| kind == "StatefulSet")
            };
            new.status.nominated_node.is_none()
                && names.contains(if keeps_name() {
                    new.name()
                } else {
                    generated_name_prefix(new.name())
                })
                && is_replica(&new.metadata, new.spec.can_finish, new.spec.is_probed)
                && ReplicaScope::Ready.is_last(stores, new, now)
        })
    })
}

/// What the generated names of one controller's pods have in common.
fn generated_name_prefix(name: &str) -> &str {
    let stem = name.get(..name.len().saturating_sub(RANDOM_SUFFIX));
    stem.filter(|stem| !stem.is_empty()).unwrap_or(name)
}
