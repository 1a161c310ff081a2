//! Recognizes several workloads that an operator runs as one *application*, such as a Deployment for each member of a quorum.

use std::collections::{BTreeSet, HashMap};

use drydock_drain::budgets;
use drydock_drain::placement::claims;
use drydock_drain::pods::{self, operators};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};

use super::disruptions::PdbIndex;
use crate::preflight::input::facts::ClusterFacts;
use crate::preflight::input::index::namespace;
use crate::preflight::input::pod_summary::PodSummary;
use crate::workloads;

/// The namespace, kind and name of an owner.
type Owner<'a> = (&'a str, &'a str, &'a str);

fn owner<'a>(pod: &'a ObjectMeta, reference: &'a OwnerReference) -> Owner<'a> {
    (namespace(pod), &reference.kind, &reference.name)
}

/// The key of the pod's application: the name of the pod's PDB, and the custom resource that the application's pods share. If the
/// pod has no known workload and its PDB has no custom owner, the pods need share only the kind of their owners.
///
/// `None` if no custom resource is found. A known workload must itself be owned by a custom resource.
fn application<'a>(
    facts: &'a ClusterFacts,
    pod: &'a ObjectMeta,
    budget: &'a PodDisruptionBudget,
) -> Option<(&'a str, Owner<'a>)> {
    let of_budget = operators::custom_owner(&budget.metadata);
    let shared = if let Some(workload) = facts.workloads.of_metadata(pod) {
        // Prefer the PDB's owner to the workload's: an operator may give each member a custom resource of its own.
        let own = operators::custom_owner(&workload.metadata)?;
        owner(pod, of_budget.unwrap_or(own))
    } else if let Some(reference) = of_budget {
        // The pod has no known workload, as when its controller is a custom resource. Assume that it has the same owner as the
        // PDB.
        owner(pod, reference)
    } else {
        (namespace(pod), operators::of_pod(pod)?.kind.as_str(), "")
    };
    Some((budgets::name(budget), shared))
}

/// The objects that may own other instances of the pod's application: the pod's workload, and the custom resources that own the
/// pod, its workload or its PDBs.
fn owners<'a>(
    facts: &'a ClusterFacts,
    pod: &'a ObjectMeta,
    budgets: &[&'a PodDisruptionBudget],
) -> BTreeSet<Owner<'a>> {
    let of_budgets = budgets
        .iter()
        .filter_map(|budget| operators::custom_owner(&budget.metadata));
    let custom = of_budgets.chain(workloads::custom_ancestor(pod, &facts.workloads));
    let workload = pods::workload(pod).map(|(kind, name)| (namespace(pod), kind, name));
    custom
        .map(|reference| owner(pod, reference))
        .chain(workload)
        .collect()
}

pub(crate) struct Applications<'a> {
    facts: &'a ClusterFacts,
    /// How many pods of each application are ready.
    ready: HashMap<(&'a str, Owner<'a>), usize>,
    /// How many unfinished pods with a PVC each owner has.
    instances: HashMap<Owner<'a>, usize>,
}

impl<'a> Applications<'a> {
    pub(crate) fn new(facts: &'a ClusterFacts, budgets: &PdbIndex<'a>, all_pods: &[&'a PodSummary]) -> Self {
        let (mut ready, mut instances) = (HashMap::new(), HashMap::new());
        for pod in all_pods.iter().copied().filter(|pod| !pod.is_terminal) {
            let selecting = budgets.of_metadata(&pod.metadata);
            if let [budget] = selecting.as_slice()
                && pod.is_ready
                && let Some(application) = application(facts, &pod.metadata, budget)
            {
                *ready.entry(application).or_default() += 1;
            }
            if pod.has_claim {
                for owner in owners(facts, &pod.metadata, &selecting) {
                    *instances.entry(owner).or_default() += 1;
                }
            }
        }
        Self {
            facts,
            ready,
            instances,
        }
    }

    /// How many pods of the pod's application are ready; 0 if it belongs to none.
    pub(crate) fn ready(&self, pod: &Pod, budget: &PodDisruptionBudget) -> usize {
        let application = application(self.facts, &pod.metadata, budget);
        application
            .and_then(|application| self.ready.get(&application).copied())
            .unwrap_or_default()
    }

    /// Whether the pod has a PVC, and there is no other instance to which an operator could fail over.
    pub(crate) fn is_sole_instance(&self, pod: &Pod, budget: &PodDisruptionBudget) -> bool {
        let expected = budget.status.as_ref().and_then(|status| status.expected_pods);
        let has_one = |owner| self.instances.get(owner).is_none_or(|count| *count == 1);
        claims(pod).next().is_some()
            && expected <= Some(1)
            && owners(self.facts, &pod.metadata, &[budget]).iter().all(has_one)
    }
}
