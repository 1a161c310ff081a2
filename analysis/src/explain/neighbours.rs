//! Selects the other pods that `kubectl drydock explain` needs in order to explain a pod.

use std::collections::{BTreeMap, BTreeSet};

use drydock_drain::budgets;
use drydock_drain::pods::{PodProfile, pod_fields};
use drydock_drain::surge::controller_of;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;

use super::Facts;
use crate::workloads;

/// Returns a filter for the pods that are needed to explain the `shown` pods.
///
/// Only pods in the namespace of a shown pod can pass. Such a pod passes if it is unready, has the same controller as a shown
/// pod, is a worker of a shown pod's workload, or belongs to a shown pod's PDB. A pod that the PDB lists in `disruptedPods`
/// counts as belonging to that PDB.
pub fn neighbour_filter(shown: &[Facts<'_>]) -> impl Fn(&Pod) -> bool {
    let (mut owners, mut workloads) = (BTreeSet::new(), BTreeSet::new());
    let mut by_namespace: BTreeMap<&str, BTreeMap<&str, &PodDisruptionBudget>> = BTreeMap::new();
    for facts in shown {
        let Some(pod) = facts.pod else { continue };
        owners.extend(controller_of(&pod.metadata).map(|owner| owner.uid.clone()));
        workloads.extend(pod_fields::workload(pod));
        let selecting = budgets::of_pod(pod, facts.budgets).into_iter();
        by_namespace
            .entry(pod_fields::namespace(pod))
            .or_default()
            .extend(selecting.map(|budget| (budgets::name(budget), budget)));
    }
    move |other| {
        let namespace = pod_fields::namespace(other);
        let counts = |budget: &&PodDisruptionBudget| {
            let mut disrupted = budget.status.iter().flat_map(|status| &status.disrupted_pods);
            budgets::selects(budget, namespace, PodProfile::of(other).labels)
                || disrupted.any(|pods| pods.contains_key(pod_fields::name(other)))
        };
        by_namespace.get(namespace).is_some_and(|selecting| {
            !pod_fields::is_ready(other)
                || controller_of(&other.metadata).is_some_and(|owner| owners.contains(&owner.uid))
                || workloads::coordinator_of(&other.metadata)
                    .is_some_and(|(_, name)| workloads.contains(&name))
                || selecting.values().any(counts)
        })
    }
}
