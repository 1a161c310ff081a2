//! Detects that an operator manages a PDB. Many operators watch for a cordon, move their data or their leader, and then relax or
//! delete a PDB that allowed no disruption.

use std::fmt;

use drydock_drain::pods;
use drydock_drain::pods::operators::{custom_owner, of_pod};
use drydock_drain::text::names::sanitized;
use drydock_machinery::selector::label::may_match;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;

use crate::workloads::Workloads;

/// An operator that may relax a PDB. Displays as the subject of a sentence.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operator<'a> {
    /// The operator of this custom kind. A resource of the kind owns the PDB (directly or through a workload), or owns the pod.
    OfKind(&'a str),
    /// An unidentified operator. The PDB selects on a label that is not in the pod template, so some program presumably adds that
    /// label to running pods, for example to mark the leader.
    Labeller,
}

impl fmt::Display for Operator<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::OfKind(kind) => write!(f, "the operator of {}", sanitized(kind)),
            Self::Labeller => f.write_str("the operator that labels the pods"),
        }
    }
}

/// The custom resource that owns the pod's PDB, either directly or through the pod's workload.
pub(crate) fn owner_of_budget<'a>(
    budget: &'a PodDisruptionBudget,
    pod: &Pod,
    workloads: &'a Workloads,
) -> Option<&'a OwnerReference> {
    custom_owner(&budget.metadata).or_else(|| {
        let (kind, name) = pods::workload(&pod.metadata)?;
        let mut owners = budget.metadata.owner_references.iter().flatten();
        owners.find(|owner| owner.kind == kind && owner.name == name)?;
        custom_owner(&workloads.of(pod)?.metadata)
    })
}

/// The operator that may relax this PDB of the pod; `None` if there is no sign of one.
pub(crate) fn of_budget<'a>(
    budget: &'a PodDisruptionBudget,
    pod: &'a Pod,
    workloads: &'a Workloads,
) -> Option<Operator<'a>> {
    if let Some(owner) = owner_of_budget(budget, pod, workloads).or_else(|| of_pod(&pod.metadata)) {
        return Some(Operator::OfKind(&owner.kind));
    }
    let template = workloads.of(pod)?.template_labels.as_ref()?;
    let mut at_creation = pod.metadata.labels.clone().unwrap_or_default();
    at_creation.retain(|key, _| is_added_at_creation(key));
    at_creation.extend(template.clone());
    let selector = budget.spec.as_ref()?.selector.as_ref()?;
    (!may_match(selector, &at_creation)).then_some(Operator::Labeller)
}

fn is_added_at_creation(key: &str) -> bool {
    let domain = key.split_once('/').map(|(domain, _)| domain);
    let kubernetes_domains = [
        "apps.kubernetes.io",
        "statefulset.kubernetes.io",
        "topology.kubernetes.io",
    ];
    pods::REVISION_LABELS.contains(&key) || domain.is_some_and(|domain| kubernetes_domains.contains(&domain))
}
