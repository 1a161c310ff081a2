//! Computes the status of PDBs whose pods are all ready.
//!
//! See `getExpectedPodCount` in <https://github.com/kubernetes/kubernetes/blob/v1.34.3/pkg/controller/disruption/disruption.go>.

use std::collections::BTreeMap;

use drydock_drain::budgets::selects;
use drydock_drain::surge::scaled_up;
use drydock_machinery::selector::Selector;
use k8s_openapi::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetSpec, PodDisruptionBudgetStatus};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::objects::{InvalidManifests, Objects};
use super::workloads::Workload;
use crate::preflight::SelectorIndex;

/// What a PDB selects.
#[derive(Default)]
struct Selected {
    pods: usize,
    /// The replicas of the pods' workloads, by the workload's position.
    replicas: BTreeMap<usize, usize>,
}

/// The PDBs with their status. One that selects only workloads without replicas is dropped, since it has no fault yet.
pub(super) fn with_status(
    objects: &Objects,
    workloads: &[Workload],
) -> Result<Vec<PodDisruptionBudget>, InvalidManifests> {
    let budgets: Vec<PodDisruptionBudget> = objects.all("PodDisruptionBudget")?;
    let (index, mut selections) = (
        SelectorIndex::of_budgets(&budgets),
        BTreeMap::<_, Selected>::new(),
    );
    for (number, workload) in workloads.iter().enumerate() {
        for pod in (0..workload.replicas.max(1)).map(|position| workload.identity(position)) {
            for position in index.candidates(&pod) {
                if budgets.get(position).is_some_and(|budget| {
                    pod.labels
                        .iter()
                        .any(|labels| selects(budget, workload.namespace(), labels))
                }) {
                    let selected = selections.entry(position).or_default();
                    selected.pods += usize::from(workload.replicas > 0);
                    selected.replicas.insert(number, workload.replicas);
                }
            }
        }
    }
    let mut computed = Vec::new();
    for (position, mut budget) in budgets.into_iter().enumerate() {
        let spec = budget.spec.clone().unwrap_or_default();
        if let Some(fault) = fault(&spec) {
            let key = (
                "PodDisruptionBudget",
                budget.metadata.namespace.unwrap_or_default(),
                budget.metadata.name.unwrap_or_default(),
            );
            return Err(objects.fault(&key, &format!("is not valid: {fault}")));
        }
        let selected = selections.remove(&position).unwrap_or_default();
        if selected.pods > 0 || selected.replicas.is_empty() {
            budget.metadata.generation = None;
            budget.status = Some(status(&spec, &selected));
            computed.push(budget);
        }
    }
    Ok(computed)
}

/// Why kube-apiserver would reject the PDB.
fn fault(spec: &PodDisruptionBudgetSpec) -> Option<String> {
    let is_valid = |limit: &IntOrString| match limit {
        IntOrString::Int(count) => *count >= 0,
        IntOrString::String(text) => text
            .strip_suffix('%')
            .is_some_and(|digits| !digits.starts_with('+') && matches!(digits.parse::<u8>(), Ok(..=100))),
    };
    let (field, limit) = match (&spec.min_available, &spec.max_unavailable) {
        (Some(_), Some(_)) => return Some("it sets both minAvailable and maxUnavailable".to_owned()),
        (limit, None) => ("minAvailable", limit),
        (None, limit) => ("maxUnavailable", limit),
    };
    if !limit.iter().all(is_valid) {
        return Some(format!(
            "{field} must be a number of pods without quotes, or a percentage up to 100%"
        ));
    }
    let errors = Selector::try_from(spec.selector.as_ref()?).err()?;
    Some(errors.to_string())
}

fn status(spec: &PodDisruptionBudgetSpec, selected: &Selected) -> PodDisruptionBudgetStatus {
    let scale: usize = selected.replicas.values().sum();
    let (expected, desired) = match (&spec.max_unavailable, &spec.min_available) {
        (Some(most), _) => (scale, scale.saturating_sub(scaled_up(most, scale))),
        (None, Some(least @ IntOrString::Int(_))) => (selected.pods, scaled_up(least, scale)),
        (None, Some(share)) => (scale, scaled_up(share, scale)),
        (None, None) => (0, 0),
    };
    let allowed = if expected == 0 {
        0
    } else {
        selected.pods.saturating_sub(desired)
    };
    let field = |count: usize| i32::try_from(count).ok();
    PodDisruptionBudgetStatus {
        current_healthy: field(selected.pods),
        desired_healthy: field(desired),
        disruptions_allowed: field(allowed),
        expected_pods: field(expected),
        ..PodDisruptionBudgetStatus::default()
    }
}
