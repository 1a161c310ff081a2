//! The cluster before any drain, indexed once for all the drains that are simulated over it.

use std::collections::BTreeSet;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Service};

use super::admission::Limits;
use super::applications::Applications;
use super::capacity::Capacity;
use super::disruptions::Budgets;
use super::facts::Facts;
use super::hooks::AllHooks;
use super::index::{Selecting, namespace};
use super::requests::Requests;
use super::resident::can_finish;
use super::serving::{Ready, served_by};
use super::webhooks::Webhooks;
use crate::surge;

pub(super) struct Cluster<'a> {
    pub(super) facts: &'a Facts,
    pub(super) capacity: Capacity<'a>,
    pub(super) limits: Limits<'a>,
    pub(super) budgets: Budgets<'a>,
    pub(super) applications: Applications<'a>,
    pub(super) webhooks: Webhooks<'a>,
    pub(super) hooks: AllHooks<'a>,
    pub(super) requests: Requests<'a>,
    pub(super) ready: Ready<'a>,
    /// Namespace and name of the claims that only one node can mount.
    pub(super) exclusive: BTreeSet<(&'a str, &'a str)>,
    /// Namespace and name of the `ReadWriteMany` claims.
    pub(super) shared: BTreeSet<(&'a str, &'a str)>,
    services: Selecting<'a>,
    pub(super) now: Timestamp,
}

impl<'a> Cluster<'a> {
    pub(super) fn new(facts: &'a Facts, now: Timestamp) -> Self {
        let pods = facts.every_pod();
        let mut ready = Ready::new();
        for key in pods.iter().copied().filter_map(served_by) {
            *ready.entry(key).or_default() += 1;
        }
        let claims = |is_kept: fn(&PersistentVolumeClaim) -> bool| {
            let kept = facts.claims.iter().filter(|claim| is_kept(claim));
            kept.filter_map(|claim| Some((namespace(&claim.metadata), claim.metadata.name.as_deref()?)))
                .collect()
        };
        let budgets = Budgets::new(facts, &pods, now);
        let services = facts.services.iter().map(|one| {
            (
                namespace(&one.metadata),
                one.spec.as_ref().and_then(|spec| spec.selector.as_ref()),
            )
        });
        Self {
            facts,
            capacity: Capacity::new(facts, &pods),
            limits: Limits::new(facts),
            applications: Applications::new(facts, &budgets, &pods),
            budgets,
            webhooks: Webhooks::new(facts, &pods),
            hooks: AllHooks::new(facts, &pods),
            requests: Requests::new(facts, now),
            ready,
            exclusive: claims(surge::is_exclusive),
            shared: claims(is_shared),
            services: Selecting::new(&services.collect::<Vec<_>>()),
            now,
        }
    }

    /// The first Service that selects the pod.
    pub(super) fn service_of(&self, pod: &Pod) -> Option<&'a Service> {
        let labels = pod.metadata.labels.as_ref()?;
        let positions = self.services.candidates(&pod.metadata).into_iter();
        let mut services = positions.filter_map(|position| self.facts.services.get(position));
        services.find(|one| surge::is_backend(one, labels))
    }

    /// Whether a Service shows that the pod serves traffic. A headless Service does not count for a pod without a readiness probe:
    /// the workers of a distributed job use such a Service only to find each other.
    pub(super) fn is_behind_service(&self, pod: &Pod) -> bool {
        self.service_of(pod).is_some_and(|service| {
            let address = service.spec.as_ref().and_then(|spec| spec.cluster_ip.as_deref());
            address != Some("None") || !surge::lacks_readiness_probe(pod)
        })
    }

    /// Whether a pod like this one counts as available as soon as its containers run.
    pub(super) fn is_available_once_started(&self, pod: &Pod) -> bool {
        let deployment = self
            .facts
            .workloads
            .of(pod)
            .and_then(|one| one.deployment.as_ref());
        surge::lacks_readiness_probe(pod) && deployment.is_none_or(|one| one.min_ready_seconds == 0)
    }

    /// Whether the pod can finish, and no Service says that it serves.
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
