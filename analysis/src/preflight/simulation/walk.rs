//! Simulates one drain in the order of its plan, and collects the findings. The plan is a list of *entries*, each of which
//! selects the pods to evict next.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use drydock_client::evictionrequest::STATEFUL_SET_INTERCEPTOR;
use drydock_client::nodemaintenance::PodType;
use drydock_drain::interceptors::{DeclaredInterceptors, ProtectionLift};
use drydock_drain::placement::Placement;
use drydock_drain::plan::{DrainRules, PodTreatment, Protection};
use drydock_drain::pods::{self, PodProfile, pod_fields};
use k8s_openapi::api::core::v1::Pod;

use super::availability::{self, SimulatedEviction};
use super::doubts::Doubts;
use super::pinned::{self, EvictionStep};
use super::{EvictionResult, Simulation, endpoints, nodes, shared_claims};
use crate::checks::Check;
use crate::explain::why_it_stays;
use crate::preflight::cluster::IndexedCluster;
use crate::preflight::finding::Finding;
use crate::preflight::finding::Severity::{Blocks, Notes};
use crate::preflight::input::parsed_pod::ParsedPod;
use crate::preflight::input::scope::{ContendedResources, SimulatedDrain};

/// What a drain does to its pods.
pub(crate) struct PlanWalk<'a> {
    pub(crate) findings: Vec<(&'a Pod, Finding)>,
    /// The pods that must leave before the node is `Drained`.
    pub(crate) leaving: Vec<&'a Pod>,
    pub(crate) evictions: Vec<SimulatedEviction<'a>>,
    /// What the evictions wait for, such as a surge or a hook. Some pods, such as blocked pods and DaemonSet pods, have no step.
    /// Empty for a drain without Drydock.
    pub(crate) steps: Vec<EvictionStep<'a>>,
    pub(crate) contended: ContendedResources,
    pub(crate) doubts: Doubts,
}

/// A pod that the drain plan selects for eviction.
struct PlannedPod<'a> {
    entry: usize,
    found: &'a ParsedPod,
    declared: DeclaredInterceptors,
    is_protected: bool,
}

pub(crate) fn walk<'a>(cluster: &'a IndexedCluster<'a>, drain: &'a SimulatedDrain<'a>) -> PlanWalk<'a> {
    let (facts, rules) = (cluster.facts, drain.rules);
    let last_default = rules
        .entries
        .iter()
        .rposition(|entry| entry.wire.pod_type == PodType::Default)
        .unwrap_or_default();
    let mut simulation = Simulation::new(cluster, drain);
    let (mut report, mut leaving, mut steps) = (Vec::new(), Vec::new(), Vec::new());
    // The index of the last plan entry that the drain reaches. A blocked pod keeps later entries from starting. With an entry
    // timeout, a pod that only a PDB blocks still lets the drain reach `last_default`, the last entry for ordinary pods.
    let mut reached = usize::MAX;
    let targets = targets(cluster, drain, &mut report);
    let protected_pods = targets.iter().filter(|one| one.is_protected);
    let held_nodes: BTreeSet<&str> = protected_pods
        .map(|one| pod_fields::node(&one.found.pod))
        .collect();
    simulation.add_up_surges(targets.iter().map(|one| (one.found, &one.declared)));
    // Shows what else would block the protected pods, if the drain were allowed to evict them.
    let mut permitted = None;
    for target in &targets {
        let pod = &target.found.pod;
        let (end, mut findings) = if target.is_protected {
            let permitted = permitted.get_or_insert_with(|| Simulation::new(cluster, drain));
            (EvictionResult::Blocked, blockers(permitted, drain, target))
        } else {
            simulation.evict(target.found, &target.declared)
        };
        if end == EvictionResult::Gone && !drain.is_plain {
            steps.extend(step(cluster, target, &simulation));
        }
        match end {
            EvictionResult::BlockedByBudget if rules.entry_timeout_seconds().is_some() => {
                reached = reached.min(target.entry.max(last_default));
            }
            EvictionResult::BlockedByBudget | EvictionResult::Blocked => reached = reached.min(target.entry),
            EvictionResult::Gone if held_nodes.contains(pod_fields::node(pod)) => {
                findings.push(Notes.finding(
                    Check::NotReached,
                    "The drain evicts these pods only after the blocked pods.",
                ));
            }
            EvictionResult::Gone if target.entry > reached && !drain.is_plain && !facts.is_own(pod) => {
                let remedy = if target.entry <= last_default {
                    " If the PDB of the blocked pods waits for these pods, use --entry-timeout."
                } else {
                    ""
                };
                findings.push(Notes.finding(
                    Check::NotReached,
                    format!("The drain evicts these pods only after the blocked pods.{remedy}"),
                ));
            }
            EvictionResult::Gone | EvictionResult::Stays => {}
        }
        if end != EvictionResult::Stays {
            leaving.push(pod);
        }
        report.extend(findings.into_iter().map(|finding| (pod, finding)));
    }
    let mut workloads = availability::findings(cluster, &simulation.evictions);
    shared_claims::add_warnings(cluster, &simulation.evictions, &mut workloads);
    endpoints::add_findings(cluster, &simulation.evictions, &mut workloads);
    report.extend(workloads);
    pinned::annotate(cluster, drain, &steps, &mut report);
    PlanWalk {
        findings: report,
        leaving,
        steps,
        contended: simulation.scheduler.contended.take(),
        doubts: simulation.scheduler.doubts.take(),
        evictions: simulation.evictions,
    }
}

/// What the eviction of the pod `target` waits for. `None` for a DaemonSet pod, or if the simulation recorded no eviction for the
/// pod.
fn step<'a>(
    cluster: &IndexedCluster<'_>,
    target: &PlannedPod<'a>,
    simulation: &Simulation<'a>,
) -> Option<EvictionStep<'a>> {
    let (pod, last) = (&target.found.pod, simulation.evictions.last()?);
    let mut interceptors = target.declared.interceptors.iter();
    (std::ptr::eq(last.pod, pod) && !pods::is_daemon_set_pod(&pod.metadata)).then(|| EvictionStep {
        pod,
        entry: target.entry,
        hooks: simulation.hooks.specs(pod),
        has_surge: last
            .surge_outcome
            .awaits_replacement(cluster.facts.workloads.of(pod)),
        has_hook: interceptors.any(|one| pods::is_application_interceptor(&one.name)),
    })
}

/// Each reason why a protected pod blocks the drain.
fn blockers<'a>(
    permitted: &mut Simulation<'a>,
    drain: &SimulatedDrain<'_>,
    target: &PlannedPod<'a>,
) -> Vec<Finding> {
    let (_, mut others) = permitted.evict(target.found, &target.declared);
    others.retain(|one| one.severity == Blocks || one.check.is_blocking_budget());
    let profile = PodProfile::of(&target.found.pod);
    drain
        .rules
        .protections(&profile)
        .map(|protection| protected(protection, target, drain.rules))
        .chain(others)
        .collect()
}

fn protected(protection: Protection, target: &PlannedPod<'_>, rules: &DrainRules) -> Finding {
    let loss = protection.describe(
        &rules.spec,
        &PodProfile::of(&target.found.pod),
        &target.declared.lift,
    );
    let (check, cause) = match protection {
        Protection::Unmanaged => (Check::UnmanagedPod, "the pod has no controller"),
        Protection::EmptyDir => (Check::EmptyDirPod, "the pod has an emptyDir volume"),
    };
    let flag = protection.flag();
    Blocks
        .finding(
            check,
            format!("{loss} With {flag}=evict, the drain evicts the pod anyway."),
        )
        .because(format!("{cause}, and {flag} is not evict"))
}

/// The pods that have to leave, in the order of the plan. Adds findings to `report` about pods that stay, and about Drydock's own
/// pods.
fn targets<'a>(
    cluster: &'a IndexedCluster<'a>,
    drain: &'a SimulatedDrain<'a>,
    report: &mut Vec<(&'a Pod, Finding)>,
) -> Vec<PlannedPod<'a>> {
    let (facts, rules) = (cluster.facts, drain.rules);
    let own = || Placement {
        nodes: cluster.capacity.nodes.clone(),
        closing: drain.nodes.clone(),
        pods: &facts.own_pods,
        volumes: &cluster.capacity.volumes,
    };
    let mut nodes_keeping_daemon_sets = BTreeSet::new();
    let mut targets = Vec::new();
    for found in drain
        .pods
        .iter()
        .copied()
        .filter(|found| !pod_fields::is_terminal(&found.pod))
    {
        let pod = &found.pod;
        let declared = if drain.is_plain {
            DeclaredInterceptors::default()
        } else {
            cluster.interceptors.of(found)
        };
        let treatment = rules.treat(&PodProfile {
            is_protection_lifted: declared.lift == ProtectionLift::Lifted,
            ..PodProfile::of(pod)
        });
        let mut stays = false;
        if let Some((check, message)) = why_it_stays(pod, treatment, cluster.interceptors.agent_stops(pod)) {
            stays = true;
            report.push((pod, Notes.finding(check, message)));
        } else if !drain.is_plain && facts.is_own(pod) {
            let finding = nodes::own_pod(pod, &own());
            stays = finding.check == Check::OwnPod;
            report.push((pod, finding));
        }
        match treatment {
            PodTreatment::Evict(entry) | PodTreatment::Block(entry, _) if !stays => {
                targets.push(PlannedPod {
                    entry,
                    found,
                    declared,
                    is_protected: matches!(treatment, PodTreatment::Block(..)),
                });
            }
            _ => nodes_keeping_daemon_sets.extend(facts.is_own(pod).then(|| pod_fields::node(pod))),
        }
    }
    targets.retain(|one| {
        !(pods::is_daemon_set_pod(&one.found.pod.metadata)
            && nodes_keeping_daemon_sets.contains(pod_fields::node(&one.found.pod)))
    });
    let rankings = &cluster.hooks.rankings;
    targets.sort_by_cached_key(|target| {
        let pod = &target.found.pod;
        let ranking = rankings.get(pod_fields::namespace(pod));
        // The StatefulSet interceptor lets the highest ordinal go first.
        let mut interceptors = target.declared.interceptors.iter();
        let name = pod_fields::name(pod);
        let ordinal = interceptors
            .any(|one| one.name == STATEFUL_SET_INTERCEPTOR)
            .then_some(Reverse((name.len(), name)));
        (
            target.entry,
            ranking.map(|ranking| ranking.rank(PodProfile::of(pod).labels)),
            ordinal,
        )
    });
    targets
}
