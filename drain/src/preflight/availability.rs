//! Whether each workload keeps serving: surged, protected by a PDB, or down.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;

use super::facts::Facts;
use super::handover::{Handover, Replicas};
use super::report::Severity::{Notes, Warns};
use super::report::{Finding, Report};
use crate::{budgets, pod_fields, pods};

/// A pod that the drain wants to evict.
pub(super) struct Move<'a> {
    pub(super) pod: &'a Pod,
    pub(super) handover: Handover,
    /// The PDB that limits its eviction.
    pub(super) budget: Option<&'a PodDisruptionBudget>,
}

/// The workload that the pod serves for.
pub(super) fn service(pod: &Pod) -> Option<(&str, String)> {
    let (kind, _) = pods::workload(&pod.metadata)?;
    let serves = pod_fields::is_ready(pod) && !["DaemonSet", "Job"].contains(&kind);
    serves.then_some((pod_fields::namespace(pod), pod_fields::workload(pod)?))
}

pub(super) fn report<'a>(
    facts: &Facts,
    moves: &[Move<'a>],
    replicas: &BTreeMap<(&'a str, String), Replicas>,
    report: &mut Report,
) {
    let mut workloads: BTreeMap<_, Vec<&Move<'_>>> = BTreeMap::new();
    for one in moves {
        if let Some(key) = service(one.pod) {
            workloads.entry(key).or_default().push(one);
        }
    }
    for (key, moves) in workloads {
        let ready = replicas.get(&key).map_or(0, |replicas| replicas.ready);
        let finding = judge(facts, &key.1, ready.max(moves.len()), &moves);
        for one in moves {
            report.add(one.pod, finding.clone());
        }
    }
}

fn judge(facts: &Facts, name: &str, ready: usize, moves: &[&Move<'_>]) -> Finding {
    let exposed: Vec<_> = moves.iter().filter(|one| !one.handover.is_surged()).collect();
    let Some(last) = exposed.last() else {
        let message = if moves.iter().all(|one| one.handover == Handover::Raised) {
            format!("{name} is surged by its HPA: each pod is evicted once an extra pod is ready.")
        } else {
            format!("{name} is surged: each pod is evicted once its replacement is available.")
        };
        return Notes.finding("Surged", message);
    };
    // A pod that waits for a replacement has a finding of its own, which says why none starts.
    let waits = exposed
        .iter()
        .any(|one| matches!(one.handover, Handover::Aborted(_) | Handover::TimesOut(..)));
    let subject = if exposed.len() == moves.len() {
        "It is not"
    } else {
        "Not every pod is"
    };
    let why = match &last.handover {
        Handover::None(why) if !waits => format!(" {subject} surged: {why}."),
        Handover::Paced(Some(why)) if !waits => format!(" {subject} surged: {why}."),
        _ => String::new(),
    };
    // A PDB that covers other workloads too may allow all of this one to go.
    let keeps_one = |budget: &&PodDisruptionBudget| {
        let allowed = budget
            .status
            .as_ref()
            .and_then(|status| status.disruptions_allowed);
        usize::try_from(allowed.unwrap_or_default()).unwrap_or_default() < ready
    };
    if ready == 1 {
        let scale = facts
            .workloads
            .of(last.pod)
            .and_then(|workload| workload.scale(2));
        Warns
            .finding(
                "SingleReplica",
                format!("{name} will be down when its only ready replica is evicted.{why}"),
            )
            .with_command(scale)
    } else if let Some(budget) = last.budget.filter(keeps_one) {
        Notes.finding(
            "Protected",
            format!("{name} is protected by the PDB {}.{why}", budgets::name(budget)),
        )
    } else if matches!(last.handover, Handover::Paced(_)) {
        Notes.finding(
            "Paced",
            format!("The pods of {name} are evicted maxUnavailable at a time.{why}"),
        )
    } else if exposed.len() == ready && !matches!(last.handover, Handover::Aborted(_)) {
        Warns.finding(
            "AllReplicas",
            format!(
                "{name} will be down: all {ready} ready replicas are evicted, and no PDB keeps one.{why}"
            ),
        )
    } else {
        // After an abort, the last replica waits until another one is available.
        Notes.finding(
            "FewerReplicas",
            format!(
                "{name} keeps {} of {ready} ready replicas.{why}",
                (ready - exposed.len()).max(1)
            ),
        )
    }
}
