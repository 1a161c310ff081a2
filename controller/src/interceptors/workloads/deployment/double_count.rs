//! Predicts how Kubernetes counts the pods of an Argo Rollout's PDBs during a *surge*, in which a replacement starts before a pod
//! is evicted.
//!
//! A surge *detaches* the pod: its owner becomes the Rollout instead of the ReplicaSet. A PDB with `maxUnavailable`, or with a
//! percentage as `minAvailable`, then expects the Rollout's replicas in addition to those of its ReplicaSets, and so counts them
//! twice.
//! <https://github.com/kubernetes/kubernetes/blob/v1.34.3/pkg/controller/disruption/disruption.go#L850-L856>
//!
//! The PDB's status cannot be used for this prediction: it lags, and does not say whether it already includes the double count.

use std::collections::HashMap;
use std::sync::Arc;

use drydock_drain::surge::{Deployment, DoubleCount};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::ResourceExt;

use crate::cache::pod::Pod;
use crate::interceptors::workloads::cluster::WorkloadCaches;
use crate::interceptors::workloads::objects::Slim;
use crate::last_checks::hand_over::HandOver;

type Budget = Arc<PodDisruptionBudget>;

/// The predicted pod counts of each PDB that the double count can affect, by the PDB's name. Empty for a Deployment, whose
/// replicas are not counted twice.
#[derive(Debug, Default)]
pub(super) struct DoubleCounts(HashMap<String, DoubleCount>);

impl DoubleCounts {
    /// The counts for the PDBs of these pods.
    pub(super) fn new<'a>(
        cluster: &WorkloadCaches,
        owner: &Slim<Deployment>,
        pods: impl Iterator<Item = &'a Arc<Pod>>,
    ) -> Self {
        let mut counts = HashMap::new();
        if owner.facts.kind.is_counted_twice() {
            let budgets = pods.flat_map(|pod| cluster.context.stores.budgets_of_any(pod.namespace(), &[pod]));
            for budget in budgets.filter(|budget| DoubleCount::affects(budget)) {
                counts
                    .entry(budget.name_any())
                    .or_insert_with(|| count(cluster, owner, &budget));
            }
        }
        Self(counts)
    }

    /// The name of the first of `budgets` for which `rule` returns true, given that PDB's predicted counts.
    pub(super) fn find<'a>(
        &self,
        budgets: &'a [Budget],
        rule: fn(DoubleCount, &PodDisruptionBudget) -> bool,
    ) -> Option<&'a str> {
        budgets.iter().find_map(|budget| {
            let name = budget.metadata.name.as_deref()?;
            rule(*self.0.get(name)?, budget).then_some(name)
        })
    }
}

/// Counts the pods of one PDB. A PDB can select several workloads, and any other Rollout with a detached pod is counted twice
/// too.
fn count(cluster: &WorkloadCaches, rollout: &Slim<Deployment>, budget: &PodDisruptionBudget) -> DoubleCount {
    let stores = &cluster.context.stores;
    let mut pods = stores.pods_of_budget(budget);
    pods.retain(|pod| !pod.is_terminating() && !pod.is_terminal());
    let mut count = DoubleCount::default();
    let mut sets = HashMap::new();
    let mut doubled = HashMap::from([(rollout.name_any(), rollout.facts.replicas)]);
    for pod in &pods {
        count.healthy += usize::from(pod.is_ready() || HandOver::of(stores, pod).has_ended_readiness());
        match cluster.replica_set(pod) {
            Some(set) => sets.extend([(set.name_any(), set.facts.replicas)]),
            None => count.expected += 1,
        }
        let owner = cluster.rollouts.of(pod);
        doubled.extend(owner.map(|owner| (owner.name_any(), owner.facts.0.replicas)));
    }
    count.expected += sets.values().sum::<usize>();
    count.extra = doubled.values().sum();
    count
}
