//! Adds a pod before an eviction by raising `minReplicas` of the workload's HPA ("autoscaler"). The same patch saves the original
//! value in an annotation of the HPA.

use std::collections::BTreeSet;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::second_writer::is_of_keda;
use super::{NoSurgeReason, TemplateFacts};
use crate::metadata::annotation;

/// The annotation with an autoscaler's [`MinReplicasRaise`].
pub const RAISE_ANNOTATION: &str = "evictionrequest.coordination.k8s.io/raised";

/// The record of how Drydock has raised an HPA's `minReplicas`, stored as JSON in [`RAISE_ANNOTATION`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MinReplicasRaise {
    /// The `minReplicas` to restore.
    pub min_replicas: usize,
    /// The workload's replica count before the raise, but at least `min_replicas`. Only a `minReplicas` above this number adds a
    /// pod.
    pub replicas: usize,
    /// The UIDs of the pods to be evicted. The raise adds one extra pod for each.
    pub pods: BTreeSet<String>,
}

impl MinReplicasRaise {
    /// Whether the autoscaler has [`RAISE_ANNOTATION`], even with an invalid value.
    pub fn is_recorded_on(autoscaler: &ObjectMeta) -> bool {
        annotation(autoscaler, RAISE_ANNOTATION).is_some()
    }

    /// Reads the record from the autoscaler's annotation. `None` if it is missing or invalid.
    pub fn of(autoscaler: &ObjectMeta) -> Option<Self> {
        let raise: Self = serde_json::from_str(annotation(autoscaler, RAISE_ANNOTATION)?).ok()?;
        (raise.min_replicas <= raise.replicas && !raise.pods.is_empty()).then_some(raise)
    }

    /// The raised `minReplicas` that Drydock writes with this record. If the HPA has another value, somebody else has changed it.
    pub fn raised(&self) -> usize {
        self.replicas.saturating_add(self.pods.len())
    }

    /// The patch that raises `minReplicas` and stores this record. It fails with a conflict if the autoscaler has changed.
    pub fn patch(&self, autoscaler: &ObjectMeta) -> Value {
        patch(autoscaler, self.raised(), Some(self))
    }

    /// The patch that removes the record and restores `minReplicas`. It fails with a conflict if the autoscaler has changed.
    ///
    /// `min_replicas` is the field's current value. If somebody else has set that value, the patch keeps it.
    pub fn undo(autoscaler: &ObjectMeta, min_replicas: usize) -> Value {
        let intact = Self::of(autoscaler).filter(|raise| raise.raised() == min_replicas);
        patch(
            autoscaler,
            intact.map_or(min_replicas, |raise| raise.min_replicas),
            None,
        )
    }
}

/// Why an extra pod from the HPA would not help the eviction: the extra pod cannot run on another node, or a PDB is written to
/// forbid every disruption.
///
/// `exclusive_claim` names a PVC that only one node can mount, and `never_allowing_budget` a PDB that forbids every disruption.
pub fn rules_out_extra_pod(
    template: &TemplateFacts,
    exclusive_claim: Option<&str>,
    never_allowing_budget: Option<&str>,
) -> Option<NoSurgeReason> {
    let pinned = template.is_pinned.then_some(NoSurgeReason::Pinned);
    pinned
        .or_else(|| exclusive_claim.map(|claim| NoSurgeReason::ExclusiveClaim(claim.to_owned())))
        .or_else(|| never_allowing_budget.map(|budget| NoSurgeReason::BudgetNeverAllows(budget.to_owned())))
}

/// Why the autoscaler's `minReplicas` must not be raised. KEDA and Knative replace their whole HPA when its spec changes. That
/// erases the [`MinReplicasRaise`], so each reconcile would add another pod.
pub fn rules_out_raise(autoscaler: &ObjectMeta) -> Option<NoSurgeReason> {
    if is_of_keda(autoscaler) {
        return Some(NoSurgeReason::OverwrittenHpa("KEDA"));
    }
    let mut owners = autoscaler.owner_references.iter().flatten();
    owners
        .any(|owner| owner.kind == "PodAutoscaler")
        .then_some(NoSurgeReason::OverwrittenHpa("Knative"))
}

fn patch(autoscaler: &ObjectMeta, min_replicas: usize, raise: Option<&MinReplicasRaise>) -> Value {
    json!({
        "metadata": {
            "uid": autoscaler.uid,
            "resourceVersion": autoscaler.resource_version,
            "annotations": {RAISE_ANNOTATION: raise.map(|raise| json!(raise).to_string())},
        },
        "spec": {"minReplicas": min_replicas},
    })
}
