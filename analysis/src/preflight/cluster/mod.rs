//! The cluster before any drain, indexed once for all the drains that are simulated over it.

pub(super) mod activity;
pub(super) mod admission;
mod applications;
pub(super) mod disruptions;
pub(super) mod group_census;
mod groups;
pub(super) mod hooks;
pub(super) mod interception;
mod requests;
mod stateful_sets;
pub(super) mod webhooks;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use drydock_drain::pods::pod_fields;
use drydock_drain::pods::services::{CountedService, LabeledPod, target_ports};
use drydock_drain::surge;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Service};

use self::admission::NamespaceLimits;
use self::applications::Applications;
use self::disruptions::PdbIndex;
use self::hooks::HookIndex;
use self::interception::InterceptorIndex;
use self::requests::RequestIndex;
use self::stateful_sets::StatefulSets;
use self::webhooks::Webhooks;
use super::capacity::ClusterCapacity;
use super::input::facts::ClusterFacts;
use super::input::index::{SelectorIndex, namespace};
use super::input::pod_summary::can_finish;
use super::input::serving::{self, ReadyCounts, served_by};

/// How many ready endpoints each of a Service's [`target_ports`] has.
pub(super) type EndpointCounts = BTreeMap<String, usize>;

pub(super) struct IndexedCluster<'a> {
    pub(super) facts: &'a ClusterFacts,
    pub(super) capacity: ClusterCapacity<'a>,
    pub(super) limits: NamespaceLimits<'a>,
    pub(super) budgets: PdbIndex<'a>,
    pub(super) applications: Applications<'a>,
    pub(super) webhooks: Webhooks<'a>,
    pub(super) hooks: HookIndex<'a>,
    pub(super) interceptors: InterceptorIndex<'a>,
    pub(super) requests: RequestIndex<'a>,
    pub(super) ready: ReadyCounts<'a>,
    pub(super) stateful_sets: StatefulSets<'a>,
    /// Namespace and name of the PVCs that only one node can mount at a time.
    pub(super) exclusive_claims: BTreeSet<(&'a str, &'a str)>,
    /// Namespace and name of the `ReadWriteMany` PVCs.
    pub(super) shared_claims: BTreeSet<(&'a str, &'a str)>,
    /// Namespace and name of the PVCs that disappear once no pod uses them.
    pub(super) deleted_claims: BTreeSet<(&'a str, &'a str)>,
    /// See [`ClusterFacts::workloads_with_workers`].
    pub(super) with_workers: BTreeSet<(&'a str, String)>,
    /// The nodes that run a pod that cannot be decoded, so that their free room is unknown.
    pub(super) nodes_with_unknown_pods: BTreeSet<&'a str>,
    services: SelectorIndex<'a>,
    /// For each Service whose outage counts, by its position, how many ready endpoints it has.
    endpoints: Vec<Option<(CountedService, EndpointCounts)>>,
    /// By a workload's namespace and name and a label's key, the positions of the two replicas with the fewest
    /// [Services of their own](drydock_drain::pods::services::own_services).
    pub(super) deciding_siblings: RefCell<BTreeMap<[String; 3], Vec<usize>>>,
    pub(super) now: Timestamp,
}

impl<'a> IndexedCluster<'a> {
    pub(super) fn new(facts: &'a ClusterFacts, now: Timestamp) -> Self {
        let pods = facts.every_pod();
        let mut ready = ReadyCounts::new();
        for key in pods.iter().copied().filter_map(served_by) {
            *ready.entry(key).or_default() += 1;
        }
        let claims = |is_kept: fn(&PersistentVolumeClaim) -> bool| {
            let kept = facts.claims.iter().filter(|claim| is_kept(claim));
            kept.filter_map(|claim| Some((namespace(&claim.metadata), claim.metadata.name.as_deref()?)))
                .collect()
        };
        let budgets = PdbIndex::new(facts, &pods, now);
        let (services, capacity) = (
            SelectorIndex::of_services(&facts.services),
            ClusterCapacity::new(facts, &pods),
        );
        let mut endpoints: Vec<_> = facts
            .services
            .iter()
            .map(|one| {
                Some((
                    CountedService::of(one)?,
                    target_ports(one)
                        .into_iter()
                        .map(|port| (port, 0))
                        .collect::<EndpointCounts>(),
                ))
            })
            .collect();
        for pod in pods
            .iter()
            .filter(|pod| pod.is_ready && !pod.is_terminal && pod.metadata.deletion_timestamp.is_none())
        {
            for position in services.candidates(&pod.metadata) {
                if let Some(Some((service, ready))) = endpoints.get_mut(position)
                    && service.selects(pod.namespace(), pod.labels())
                {
                    for port in pod.ports.iter() {
                        if let Some(count) = ready.get_mut(port) {
                            *count += 1;
                        }
                    }
                }
            }
        }
        Self {
            facts,
            limits: NamespaceLimits::new(facts, &pods),
            stateful_sets: StatefulSets::new(&pods, now),
            applications: Applications::new(facts, &budgets, &pods),
            budgets,
            webhooks: Webhooks::new(facts, &pods),
            hooks: HookIndex::new(facts, &pods, &capacity, now),
            capacity,
            interceptors: InterceptorIndex::new(facts),
            deciding_siblings: RefCell::default(),
            requests: RequestIndex::new(facts, now),
            ready,
            exclusive_claims: claims(surge::is_exclusive),
            shared_claims: claims(is_shared),
            with_workers: facts.workloads_with_workers(),
            deleted_claims: claims(|claim| claim.metadata.deletion_timestamp.is_some()),
            nodes_with_unknown_pods: facts.undecodable_pods().map(|pod| &*pod.node).collect(),
            services,
            endpoints,
            now,
        }
    }

    /// A cluster over which only drains of all [`ClusterFacts::nodes`] together are simulated.
    pub(super) fn for_one_drain(facts: &'a ClusterFacts, now: Timestamp) -> Self {
        let mut cluster = Self::new(facts, now);
        let equivalence = &mut cluster.capacity.equivalence;
        equivalence.always_drained = facts
            .nodes
            .iter()
            .filter_map(|node| equivalence.position(node))
            .collect();
        cluster
    }

    /// The namespace and name of the pod's workload. Prefers the workload's own name, of which a pod's owner may have only the
    /// beginning.
    pub(super) fn workload_key(&self, pod: &Pod) -> (String, String) {
        let (namespace, name) = serving::key(pod);
        (
            namespace,
            self.facts.workloads.of(pod).map_or(name, |one| one.name.clone()),
        )
    }

    pub(super) fn services_of(&self, pod: &Pod) -> impl Iterator<Item = &'a Service> {
        let (facts, positions) = (self.facts, self.services.candidates(&pod.metadata).into_iter());
        let services = positions.filter_map(|position| facts.services.get(position));
        services.filter(|one| {
            pod.metadata
                .labels
                .iter()
                .any(|labels| surge::is_backend(one, labels))
        })
    }

    /// The first Service that selects the pod.
    pub(super) fn service_of(&self, pod: &Pod) -> Option<&'a Service> {
        self.services_of(pod).next()
    }

    /// The Services that select the pod and whose outage counts, each with the number of its ready endpoints.
    pub(super) fn counted_services(&self, pod: LabeledPod<'_>) -> Vec<(&CountedService, &EndpointCounts)> {
        let positions = self
            .services
            .candidates_in(pod.namespace, Some(pod.labels))
            .into_iter();
        let found = positions.filter_map(|position| self.endpoints.get(position)?.as_ref());
        found
            .filter(|(service, _)| service.selects(pod.namespace, pod.labels))
            .map(|(service, ready)| (service, ready))
            .collect()
    }

    /// Whether the pod seems to serve traffic, judging by the Services that select it.
    ///
    /// A headless Service does not count for a pod without a readiness probe: the workers of a distributed job use such a Service
    /// only to find each other. Nor does a Service that the pod owns, since it ends with the pod. Such a pod drives a job, as in
    /// Spark, so a Service of the pod's owner only shows that job's progress.
    pub(super) fn is_behind_service(&self, pod: &Pod) -> bool {
        let is_owned_by = |service: &Service, kind: &str, name: &str| {
            let mut owners = service.metadata.owner_references.iter().flatten();
            owners.any(|owner| owner.kind == kind && owner.name == name)
        };
        let (own, mut others): (Vec<&Service>, Vec<_>) = self
            .services_of(pod)
            .partition(|service| is_owned_by(service, "Pod", pod_fields::name(pod)));
        if let Some(owner) = pod.metadata.owner_references.iter().flatten().next() {
            others.retain(|service| own.is_empty() || !is_owned_by(service, &owner.kind, &owner.name));
        }
        others.iter().any(|service| {
            let address = service.spec.as_ref().and_then(|spec| spec.cluster_ip.as_deref());
            address != Some("None") || !surge::lacks_readiness_probe(pod)
        })
    }

    /// Whether a pod like this one may count as available before it listens: `surge::lacks_readiness_probe` holds, and the pod
    /// has no Deployment or Argo Rollout that sets `minReadySeconds`.
    pub(super) fn is_available_once_started(&self, pod: &Pod) -> bool {
        let deployment = self
            .facts
            .workloads
            .of(pod)
            .and_then(|one| one.deployment.as_ref());
        surge::lacks_readiness_probe(pod) && deployment.is_none_or(|one| one.min_ready_seconds == 0)
    }

    /// Whether the pod seems to run to completion: its restart policy lets it finish, and it is not behind a Service.
    pub(super) fn may_run_to_an_end(&self, pod: &Pod) -> bool {
        can_finish(pod) && !self.is_behind_service(pod)
    }
}

fn is_shared(claim: &PersistentVolumeClaim) -> bool {
    let mut modes = claim
        .spec
        .iter()
        .flat_map(|spec| spec.access_modes.iter().flatten());
    modes.any(|mode| mode == "ReadWriteMany")
}
