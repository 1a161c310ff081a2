//! Adjusts the finding for a pod that a PDB blocks, and its advice, if an operator or an HPA manages the workload.

use drydock_drain::pods::pod_fields;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;

use crate::budget_operator::{self, Operator};
use crate::preflight::cluster::IndexedCluster;
use crate::preflight::cluster::disruptions::{
    NOT_COMPUTABLE_REMEDY, PdbBlockCause, PdbRejection, show_command,
};
use crate::preflight::finding::Finding;
use crate::preflight::finding::Severity::{Blocks, Warns};

const TRUST_OPERATOR: &str =
    "Do not edit these PDBs. The operator's manual says what it needs for node maintenance.";
const ADD_INSTANCE: &str =
    "Configure the operator to add an instance or to allow the downtime. Do not edit the PDB.";
const REPORT_TO_OPERATOR: &str =
    "Correct the PDB in the operator's configuration. The operator would revert a direct change.";
const MAY_BE_INTENDED: &str =
    "The operator may block evictions this way on purpose. Its manual says how to allow them.";
const REMOVE_OWN: &str =
    "Leave the operator's PDBs as they are, and change your own PDBs so that they do not select these pods.";

/// The operator, if any, that may relax this PDB of the pod during a drain, and so let the pod be evicted.
pub(crate) fn operator_that_may_relax<'a>(
    cluster: &'a IndexedCluster<'_>,
    pod: &'a Pod,
    budget: &'a PodDisruptionBudget,
) -> Option<Operator<'a>> {
    // Assume that an operator can relax the PDB if it has another instance to fail over to, or a webhook that decides about
    // evictions. A pod that runs to completion, such as a workflow's step, needs neither: its PDB stops mattering when the pod
    // ends.
    let can_be_evicted = || {
        !cluster.applications.is_sole_instance(pod, budget)
            || cluster.webhooks.deciding(pod).is_some()
            || cluster.may_run_to_an_end(pod)
    };
    budget_operator::of_budget(budget, pod, &cluster.facts.workloads).filter(|_| can_be_evicted())
}

/// Adjusts the finding of a PDB's rejection for operators and HPAs. `has_capacity` says whether a further replica fits on another
/// node and into the namespace's quota.
pub(crate) fn finding(
    cluster: &IndexedCluster<'_>,
    pod: &Pod,
    rejection: PdbRejection,
    has_capacity: impl FnOnce() -> bool,
) -> Finding {
    let PdbRejection { finding, cause } = rejection;
    let (budgets, workloads) = (cluster.budgets.of(pod), &cluster.facts.workloads);
    let [budget] = budgets.as_slice() else {
        let has_operator = budgets
            .iter()
            .any(|budget| budget_operator::of_budget(budget, pod, workloads).is_some());
        return if has_operator {
            finding.with_remedy(REMOVE_OWN)
        } else {
            finding
        };
    };
    let operator = budget_operator::of_budget(budget, pod, workloads);
    if cause == PdbBlockCause::NotComputable {
        // The advice depends on whether the operator owns the PDB. If the operator manages only the pod, a person may have
        // written the PDB.
        return match (operator, budget_operator::owner_of_budget(budget, pod, workloads)) {
            (Some(_), Some(_)) => finding.with_remedy(REPORT_TO_OPERATOR),
            (Some(_), None) => finding.with_remedy(MAY_BE_INTENDED),
            (None, _) => {
                let message = format!("{} {NOT_COMPUTABLE_REMEDY}", finding.message);
                Finding { message, ..finding }
            }
        };
    }
    if finding.severity != Blocks {
        return finding;
    }
    let Some(operator) = operator else {
        let raised = workloads
            .of(pod)
            .and_then(|workload| Some((workload, workload.replicas_to_unblock(budget)?)));
        return match (cause, raised) {
            (PdbBlockCause::OnlyReplica | PdbBlockCause::EveryReplica, Some((workload, replicas)))
                if workload.autoscales_to(replicas) =>
            {
                let command = workload
                    .scale(replicas)
                    .filter(|_| has_capacity())
                    .or_else(|| finding.command.clone());
                PdbBlockCause::AtMinimum.explains(finding).with_command(command)
            }
            _ => finding,
        };
    };
    if operator_that_may_relax(cluster, pod, budget).is_none() {
        let cause = format!(
            "the PDB protects the only instance, which has a volume, and {operator} has no other to fail over to"
        );
        return finding.because(cause).with_remedy(ADD_INSTANCE);
    }
    // Name no PDB in the text, so that otherwise equal findings for this operator's PDBs merge into one.
    let state = match cause {
        PdbBlockCause::Unready | PdbBlockCause::OthersFail => {
            "the PDB allows no eviction while other pods are missing or failing"
        }
        PdbBlockCause::UsedUp
        | PdbBlockCause::UsedUpOnAnyNode
        | PdbBlockCause::UsedUpBySpread
        | PdbBlockCause::UsedUpByAdmission => "the PDB runs out of allowed disruptions",
        _ => "the PDB allows no disruption",
    };
    let message = format!(
        "PDBs block the eviction of these pods, unless {operator} relaxes the PDBs once the node is cordoned."
    );
    Warns
        .finding(finding.check, message)
        .because(format!("{state}, unless {operator} relaxes the PDB"))
        .with_remedy(TRUST_OPERATOR)
        .with_command(show_command(None, pod_fields::namespace(pod)))
}
