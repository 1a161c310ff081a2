//! Predicts what the Deployment interceptor would do with a pod whose eviction is requested now. That interceptor *surges* pods:
//! it starts a pod's replacement before the pod is evicted.

use std::sync::Arc;

use drydock_drain::history::Outcome;
use drydock_drain::surge::{
    Detachment, NoSurgeReason, Peers, SchedulingObstacle, SurgeMethod, SurgeOptIn, Topology,
};

use super::double_count::DoubleCounts;
use super::{
    ReplicaSetSurgeFacts, allows_eviction, deployment_of, identity, key, method, method_with, opt_in,
};
use crate::cache::pod::Pod;
use crate::interceptors::workloads::blocked_surges::blocking_pdb;
use crate::interceptors::workloads::cluster::WorkloadCaches;
use crate::interceptors::workloads::objects::Slim;
use crate::interceptors::workloads::surge_result::SurgeResult;

/// Whether the interceptor would start a replacement for the pod now, or has already done so.
pub(in crate::interceptors::workloads) fn would_surge(cluster: &WorkloadCaches, pod: &Arc<Pod>) -> bool {
    Detachment::of(&pod.metadata).is_some()
        || match method_now(cluster, pod, cluster.topology(pod).unwrap_or_default()) {
            Some(Ok(SurgeMethod::EvictFirst(SchedulingObstacle::SoftSpread))) => {
                !allows_eviction(cluster, pod)
            }
            method => method == Some(Ok(SurgeMethod::Surge)),
        }
}

/// All pods of this pod's Deployment, if the interceptor would delay this pod's eviction when it is the last available replica.
/// `None` otherwise, or if the pod is already detached from its ReplicaSet.
pub(in crate::interceptors::workloads) fn protected_replicas(
    cluster: &WorkloadCaches,
    pod: &Arc<Pod>,
) -> Option<Vec<Arc<Pod>>> {
    let method = method_now(cluster, pod, Topology::default())?.ok()?;
    let key = key(cluster, pod)?;
    method
        .keeps_a_replica(&cluster.owner(&key)?.facts)
        .then(|| cluster.pods(&key))
}

/// Whether the interceptor may delay the pod's eviction until a new pod is ready.
pub(in crate::interceptors::workloads) fn awaits_replacement(
    cluster: &WorkloadCaches,
    pod: &Arc<Pod>,
) -> bool {
    match method_now(cluster, pod, Topology::default()).zip(deployment_of(cluster, pod)) {
        Some((Ok(method), deployment)) => method.keeps_a_replica(&deployment.facts),
        _ => skip(cluster, pod).is_none(),
    }
}

/// Why the interceptor would skip this pod, so that its eviction proceeds without a surge. `None` if the interceptor would surge
/// the pod or might make it wait, or if that is unknown. The comment on `is_lasting` has one exception.
pub(in crate::interceptors::workloads) fn skip(
    cluster: &WorkloadCaches,
    pod: &Arc<Pod>,
) -> Option<SurgeResult> {
    let skip = method_now(cluster, pod, Topology::default())?.err()?;
    // While a PDB blocks the pod, the interceptor would wait for these two reasons to go away. Do not predict that wait, since
    // they last until a person changes the PDB or the workload. The eviction API rejects the eviction anyway, and Drydock's
    // eviction webhook calls this function again at each retry.
    let is_lasting = matches!(
        skip,
        NoSurgeReason::BudgetNeverAllows(_) | NoSurgeReason::SecondWriter(..)
    );
    let is_kept = skip.may_be_temporary()
        && !is_lasting
        && blocking_pdb(cluster, pod, false, Peers::default()).is_some();
    (!is_kept).then(|| SurgeResult::from(&skip))
}

/// Why the pod gets no surge, if its workload has not opted in. The nodes are not considered, so the answer is cheap.
pub(in crate::interceptors::workloads) fn without_opt_in(
    cluster: &WorkloadCaches,
    pod: &Arc<Pod>,
) -> Option<Outcome> {
    let deployment = deployment_of(cluster, pod)?;
    let Err(NoSurgeReason::NotAnnotated(_)) = opt_in(cluster, identity(&deployment), pod) else {
        return None;
    };
    let set_facts = ReplicaSetSurgeFacts {
        has_schedulable_node: true,
        topology: Topology::default(),
        has_soft_spread: false,
        is_coordinator: cluster.is_coordinator(&key(cluster, pod)?),
        detached: 0,
    };
    let double_counts = DoubleCounts::new(cluster, &deployment, [pod].into_iter());
    let method = method_with(
        SurgeOptIn::Ordinary,
        cluster,
        &deployment,
        pod,
        &set_facts,
        &double_counts,
    );
    Some(method.map_or_else(|skip| SurgeResult::from(&skip).into(), |_| Outcome::NotOptedIn))
}

/// What the interceptor would do if only this pod's eviction were requested. `None` if the pod is already detached from its
/// ReplicaSet, or its owners are not known.
///
/// `topology` only decides between `Surge` and `EvictFirst`, so a caller that treats both alike need not compute it.
fn method_now(
    cluster: &WorkloadCaches,
    pod: &Arc<Pod>,
    topology: Topology,
) -> Option<Result<SurgeMethod, NoSurgeReason>> {
    let (deployment, set) = (deployment_of(cluster, pod)?, cluster.replica_sets.of(pod)?);
    let (stores, constraints) = (&cluster.context.stores, set.facts.constraints.as_deref());
    let set_facts = ReplicaSetSurgeFacts {
        has_schedulable_node: constraints.is_none_or(|one| stores.has_schedulable_node(one, [pod])),
        topology,
        has_soft_spread: false,
        is_coordinator: cluster.is_coordinator(&key(cluster, pod)?),
        detached: 0,
    };
    let namespace = cluster.context.stores.namespaces.get("", pod.namespace());
    let namespace = namespace.as_ref().map(|namespace| &namespace.metadata);
    let deployment = Slim {
        metadata: deployment.metadata.clone(),
        facts: deployment.facts.with_defaults(namespace, cluster.max_surge),
    };
    let double_counts = DoubleCounts::new(cluster, &deployment, [pod].into_iter());
    Some(method(cluster, &deployment, pod, &set_facts, &double_counts))
}
