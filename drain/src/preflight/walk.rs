//! Walks the plan of one drain.

use std::collections::BTreeSet;

use drydock_client::nodemaintenance::PodType;
use drydock_machinery::placement::Placement;
use k8s_openapi::api::core::v1::Pod;

use super::availability::{self, Move};
use super::cluster::Cluster;
use super::found_pod::FoundPod;
use super::nodes;
use super::pinned::{self, Step};
use super::report::Finding;
use super::report::Severity::{Blocks, Notes};
use super::scope::{Drain, Scarce};
use super::shared_claims;
use super::simulation::{End, Simulation};
use crate::checks::Check;
use crate::explain::why_it_stays;
use crate::interceptors::Declared;
use crate::plan::{Protection, Treatment};
use crate::pod_fields;
use crate::pods::{self, Profile};

/// What a drain does to its pods.
pub(super) struct Walk<'a> {
    pub(super) findings: Vec<(&'a Pod, Finding)>,
    /// The pods that must leave before the node is `Drained`.
    pub(super) leaving: Vec<&'a Pod>,
    pub(super) moves: Vec<Move<'a>>,
    /// Empty without Drydock.
    pub(super) steps: Vec<Step<'a>>,
    pub(super) scarce: Scarce,
}

/// A pod that the drain plan selects for eviction.
struct Target<'a> {
    entry: usize,
    found: &'a FoundPod,
    declared: Declared,
    protection: Option<Protection>,
}

pub(super) fn walk<'a>(cluster: &'a Cluster<'a>, drain: &'a Drain<'a>) -> Walk<'a> {
    let (facts, rules) = (cluster.facts, drain.rules);
    let last_default = rules
        .entries
        .iter()
        .rposition(|entry| entry.wire.pod_type == PodType::Default)
        .unwrap_or_default();
    let mut simulation = Simulation::new(cluster, drain);
    let (mut report, mut leaving, mut steps) = (Vec::new(), Vec::new(), Vec::new());
    // The last entry that the drain reaches.
    let mut reached = usize::MAX;
    for target in targets(cluster, drain, &mut report) {
        let pod = &target.found.pod;
        let (end, mut findings) = match target.protection {
            Some(protection) => (End::Blocked, vec![protected(protection)]),
            None => simulation.evict(target.found, &target.declared),
        };
        if end == End::Gone && !drain.is_plain {
            steps.extend(step(cluster, &target, &simulation));
        }
        match end {
            End::BlockedByBudget if rules.spec.entry_timeout_seconds.is_some() => {
                reached = reached.min(target.entry.max(last_default));
            }
            End::BlockedByBudget | End::Blocked => reached = reached.min(target.entry),
            End::Gone if target.entry > reached && !drain.is_plain && !facts.is_own(pod) => {
                let way_out = if target.entry <= last_default {
                    " If the PDB of the blocked pods waits for these pods, use --entry-timeout."
                } else {
                    ""
                };
                findings.push(Notes.finding(
                    Check::NotReached,
                    format!("The drain evicts these pods only after the blocked pods.{way_out}"),
                ));
            }
            End::Gone | End::Stays => {}
        }
        if end != End::Stays {
            leaving.push(pod);
        }
        report.extend(findings.into_iter().map(|finding| (pod, finding)));
    }
    let mut workloads = availability::findings(cluster, &simulation.moves);
    shared_claims::correct(cluster, &simulation.moves, &mut workloads);
    report.extend(workloads);
    pinned::annotate(cluster, drain, &steps, &mut report);
    Walk {
        findings: report,
        leaving,
        steps,
        scarce: simulation.room.scarce.take(),
        moves: simulation.moves,
    }
}

/// What the target's eviction waits for. `None` for a DaemonSet pod, or if the simulation recorded no move for the target.
fn step<'a>(cluster: &Cluster<'_>, target: &Target<'a>, simulation: &Simulation<'a>) -> Option<Step<'a>> {
    let (pod, last) = (&target.found.pod, simulation.moves.last()?);
    let mut interceptors = target.declared.interceptors.iter();
    (std::ptr::eq(last.pod, pod) && !pods::is_daemon_set_pod(&pod.metadata)).then(|| Step {
        pod,
        entry: target.entry,
        hooks: simulation.hooks.specs(pod),
        has_surge: last.handover.awaits_replacement(cluster.facts.workloads.of(pod)),
        has_hook: interceptors.any(|one| pods::is_application_interceptor(&one.name)),
    })
}

fn protected(protection: Protection) -> Finding {
    match protection {
        Protection::Unmanaged => Blocks.finding(
            Check::UnmanagedPod,
            "The pod has no controller, so the drain does not evict it. With --unmanaged-pods=evict the drain does, \
                and nothing recreates the pod.",
        ),
        Protection::EmptyDir => Blocks.finding(
            Check::EmptyDirPod,
            "The pod has an emptyDir volume, so the drain does not evict it. With --emptydir-pods=evict the drain \
                does, and the data is lost.",
        ),
    }
}

/// The pods that have to leave, in the order of the plan. Reports those that stay.
fn targets<'a>(
    cluster: &'a Cluster<'a>,
    drain: &'a Drain<'a>,
    report: &mut Vec<(&'a Pod, Finding)>,
) -> Vec<Target<'a>> {
    let (facts, rules) = (cluster.facts, drain.rules);
    let own = || Placement {
        nodes: cluster.capacity.nodes.clone(),
        closing: drain.nodes.clone(),
        pods: &facts.own,
        volumes: &cluster.capacity.volumes,
    };
    let mut keep_agents = BTreeSet::new();
    let mut targets = Vec::new();
    for found in drain
        .pods
        .iter()
        .copied()
        .filter(|found| !pod_fields::is_terminal(&found.pod))
    {
        let pod = &found.pod;
        let declared = if drain.is_plain {
            Declared::default()
        } else {
            facts.interceptors(found)
        };
        let has_application_interceptor = declared
            .interceptors
            .iter()
            .any(|one| pods::is_application_interceptor(&one.name));
        let treatment = rules.treat(&Profile {
            has_application_interceptor,
            ..Profile::of(pod)
        });
        let mut stays = false;
        if let Some((check, message)) = why_it_stays(pod, treatment, facts.agent_stops(pod)) {
            stays = true;
            report.push((pod, Notes.finding(check, message)));
        } else if !drain.is_plain && facts.is_own(pod) {
            let finding = nodes::own_pod(pod, &own());
            stays = finding.check == Check::OwnPod;
            report.push((pod, finding));
        }
        match treatment {
            Treatment::Evict(entry) if !stays => targets.push(Target {
                entry,
                found,
                declared,
                protection: None,
            }),
            Treatment::Block(entry, why) if !stays => targets.push(Target {
                entry,
                found,
                declared,
                protection: Some(why),
            }),
            _ => keep_agents.extend(facts.is_own(pod).then(|| pod_fields::node(pod))),
        }
    }
    targets.retain(|one| {
        !(pods::is_daemon_set_pod(&one.found.pod.metadata)
            && keep_agents.contains(pod_fields::node(&one.found.pod)))
    });
    let rankings = &cluster.hooks.rankings;
    targets.sort_by_cached_key(|target| {
        let pod = &target.found.pod;
        let ranking = rankings.get(pod_fields::namespace(pod));
        (
            target.entry,
            ranking.map(|ranking| ranking.rank(Profile::of(pod).labels)),
        )
    });
    targets
}
