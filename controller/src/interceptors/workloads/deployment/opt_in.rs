//! Finds out from the caches whether a Deployment or an Argo Rollout has opted in to surges.

use drydock_drain::pods;
use drydock_drain::surge::{
    self, DEPLOYMENT_INTERCEPTOR, Deployment, NoSurgeReason, PodChoice, ReplicaSetOwner, SurgeOptIn,
};
use kube::api::ObjectMeta;

use super::deployment_of;
use crate::cache::pod::Pod;
use crate::cache::pod::declarations::is_named;
use crate::interceptors::workloads::cluster::WorkloadCaches;
use crate::interceptors::workloads::objects::Slim;

/// The workload's kind and metadata, in the form that the surge rules take.
pub(super) const fn identity(deployment: &Slim<Deployment>) -> (ReplicaSetOwner, &ObjectMeta) {
    (deployment.facts.kind, &deployment.metadata)
}

fn select(
    cluster: &WorkloadCaches,
    namespace: &str,
    owner: (ReplicaSetOwner, &ObjectMeta),
    pod: PodChoice<'_>,
) -> Result<SurgeOptIn, NoSurgeReason> {
    let namespace = cluster.context.stores.namespaces.get("", namespace);
    let namespace = namespace.as_ref().map(|namespace| &namespace.metadata);
    surge::select((cluster.mode, &cluster.listed), pod, owner, namespace)
}

pub(super) fn opt_in(
    cluster: &WorkloadCaches,
    owner: (ReplicaSetOwner, &ObjectMeta),
    pod: &Pod,
) -> Result<SurgeOptIn, NoSurgeReason> {
    let choice = PodChoice::new(&pod.metadata, is_named(pod, DEPLOYMENT_INTERCEPTOR));
    select(cluster, pod.namespace(), owner, choice)
}

/// How the pod's workload has opted in, if it has.
pub(in crate::interceptors::workloads) fn opt_in_source(
    cluster: &WorkloadCaches,
    pod: &Pod,
) -> Option<SurgeOptIn> {
    opt_in(cluster, identity(&*deployment_of(cluster, pod)?), pod).ok()
}

/// Decides without the workload's object. The pod shows the workload's name, and a ReplicaSet has its owner's annotations.
pub(in crate::interceptors::workloads) fn seems_opted_in(cluster: &WorkloadCaches, pod: &Pod) -> bool {
    let workload = pods::workload(&pod.metadata).filter(|(kind, _)| ReplicaSetOwner::named(kind).is_some());
    let owner = ObjectMeta {
        name: workload.map(|(_, name)| name.to_owned()),
        namespace: pod.metadata.namespace.clone(),
        annotations: cluster
            .replica_set(pod)
            .and_then(|set| set.metadata.annotations.clone()),
        ..ObjectMeta::default()
    };
    opt_in(cluster, (ReplicaSetOwner::default(), &owner), pod).is_ok()
}

/// Whether anything in the caches suggests that a Deployment or an Argo Rollout of this namespace has opted in.
pub(in crate::interceptors::workloads) fn has_opt_in(cluster: &WorkloadCaches, namespace: &str) -> bool {
    let blank = ObjectMeta::default();
    let selects = |owner: &ObjectMeta| {
        let choice = PodChoice::new(&blank, false);
        select(cluster, namespace, (ReplicaSetOwner::default(), owner), choice).is_ok()
    };
    selects(&blank)
        || cluster
            .deployments
            .in_namespace(namespace)
            .iter()
            .any(|one| selects(&one.metadata))
        || cluster
            .rollouts
            .in_namespace(namespace)
            .iter()
            .any(|one| selects(&one.metadata))
}
