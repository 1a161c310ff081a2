//! Finds pods on one node that share a `ReadWriteOnce` claim, and cannot all be evicted at once because of a PDB or an
//! EvictionHook.
//!
//! The pods that remain keep the volume attached to the drained node, so the first replacement cannot start on another node. The
//! next eviction waits for that replacement. Some storage drivers ignore access modes, so this is a warning and not a certain
//! block.

use std::collections::{BTreeMap, HashMap};

use drydock_drain::budgets;
use drydock_drain::placement::claims;
use drydock_drain::pods::pod_fields;
use drydock_drain::text::names::truncated;
use drydock_drain::text::shell;
use k8s_openapi::api::core::v1::Pod;

use super::availability::SimulatedEviction;
use crate::checks::Check;
use crate::preflight::cluster::IndexedCluster;
use crate::preflight::cluster::disruptions::allowed;
use crate::preflight::finding::Finding;
use crate::preflight::finding::Severity::Warns;
use crate::preflight::input::serving::serving_workload;

const REMEDY: &str = "Give each replica a claim of its own, or use a ReadWriteMany volume. Otherwise let all of these pods be \
    evicted together, and accept downtime.";

/// The findings `Protected`, `Paced` and `FewerReplicas` say that a workload stays up. Replaces each of them with the pod's
/// warning from [`findings`], if the pod has one.
pub(crate) fn add_warnings(
    cluster: &IndexedCluster<'_>,
    evictions: &[SimulatedEviction<'_>],
    workloads: &mut [(&Pod, Finding)],
) {
    let mut sharing = findings(cluster, evictions);
    for (pod, finding) in workloads {
        if matches!(
            finding.check,
            Check::Protected | Check::Paced | Check::FewerReplicas
        ) && let Some(shared) = sharing.remove(&std::ptr::from_ref::<Pod>(pod))
        {
            *finding = shared;
        }
    }
}

/// The warnings for ready pods that share a `ReadWriteOnce` claim on their node, and that may not all be evicted at once. The key
/// is the pod's memory address.
fn findings(
    cluster: &IndexedCluster<'_>,
    evictions: &[SimulatedEviction<'_>],
) -> HashMap<*const Pod, Finding> {
    let mut groups = BTreeMap::<_, Vec<&SimulatedEviction<'_>>>::new();
    for one in evictions.iter().filter(|one| pod_fields::is_ready(one.pod)) {
        let exclusive = claims(one.pod).filter(|(namespace, name)| {
            cluster
                .exclusive_claims
                .contains(&(namespace.as_str(), name.as_str()))
        });
        for claim in exclusive {
            for limit in limits(one) {
                let group = groups
                    .entry((claim.clone(), pod_fields::node(one.pod), limit))
                    .or_default();
                // Add the pod only once, although it may mount one claim under several names.
                if group.last().is_none_or(|last| !std::ptr::eq(last.pod, one.pod)) {
                    group.push(one);
                }
            }
        }
    }
    let mut findings = HashMap::new();
    for (((namespace, claim), _, (check, limiter, at_once)), group) in groups {
        // Skip these pods if their limit allows no eviction at all, or if a PDB already blocks one of them. Both cases are
        // reported elsewhere.
        let is_reported = at_once == 0 || group.iter().any(|one| one.is_blocked_by_budget);
        if is_reported || group.len() <= at_once || is_attached_elsewhere(cluster, &group) {
            continue;
        }
        let message = format!(
            "{} pods share the ReadWriteOnce claim {}, and {limiter} lets {at_once} of them be evicted at a time. While one of \
             them remains, no replacement can attach the volume on another node, unless its driver ignores access modes.",
            group.len(),
            truncated(&claim)
        );
        let finding = Warns
            .finding(check, message)
            .because("the pods share a ReadWriteOnce claim, which keeps replacements from starting")
            .with_remedy(REMEDY)
            .with_command(format!(
                "kubectl describe {}",
                shell::object("pvc", &claim, &namespace)
            ));
        for one in group {
            findings
                .entry(std::ptr::from_ref(one.pod))
                .or_insert_with(|| finding.clone());
        }
    }
    findings
}

/// The limits that make the pod's eviction wait for other pods' replacements: its PDB and its EvictionHook's group. Each item has
/// the check to report, the limit's name for the message, and how many evictions it allows at once.
fn limits(one: &SimulatedEviction<'_>) -> impl Iterator<Item = (Check, String, usize)> {
    let budget = one.budget.map(|budget| {
        let name = format!("the PDB {}", truncated(budgets::name(budget)));
        (Check::BudgetUsedUp, name, allowed(budget))
    });
    let hook = one
        .group_limit()
        .map(|(limit, hook)| (Check::HookGroupExhausted, format!("EvictionHook {hook}"), limit));
    budget.into_iter().chain(hook)
}

/// Whether replicas that share the claim are ready on another node too, which shows that the driver ignores access modes.
fn is_attached_elsewhere(cluster: &IndexedCluster<'_>, group: &[&SimulatedEviction<'_>]) -> bool {
    let mut sharing = BTreeMap::<_, usize>::new();
    for workload in group.iter().filter_map(|one| serving_workload(one.pod)) {
        *sharing.entry(workload).or_default() += 1;
    }
    // Two replicas normally share a claim because their pod template names it. So if two share it here, assume that the
    // workload's ready replicas on other nodes use it too.
    sharing
        .iter()
        .any(|(workload, here)| *here > 1 && cluster.ready.get(workload).is_some_and(|ready| ready > here))
}
