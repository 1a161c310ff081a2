//! Finds the workloads that would neither block an upgrade nor go down, if they opted in to surges.
//!
//! Nothing here judges a workload by rules of its own. The upgrade is predicted again, as if the proposed workloads had opted in,
//! so the promise is what `kubectl drydock check` says afterwards.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;

use super::assumptions::Assumption;
use super::outcome::UpgradeOutcome;
use super::predict;
use super::upgrade::{
    DrainerKind, Proposal, UpgradeEffect, UpgradePrediction, UpgradeScenario, WorkloadPrediction,
};
use crate::checks::Check;
use crate::preflight::finding::SurgeChange;
use crate::preflight::input::facts::ClusterFacts;
use crate::preflight::simulation::surge_advice::{self, Changes, Key, Objections, trial};

/// How often the upgrade is predicted again at most. Each round drops the workloads that an opt-in has not helped, which can
/// change the room that is left for the others. One or two rounds are the rule.
const MAX_ROUNDS: usize = 5;

type Proposals = BTreeMap<Key, Proposal>;

/// Adds the advice to opt in to `present`, the prediction for `facts`. Unless that is for a NodeRollout, also proposes
/// workloads, and adds the outcomes after their opt-ins. `facts` is unchanged afterwards.
pub fn propose(
    facts: &mut ClusterFacts,
    scenario: &UpgradeScenario,
    now: Timestamp,
    present: &mut UpgradePrediction,
) {
    let mut objections = Objections::new();
    if !scenario.is_rollout {
        add_proposals(facts, scenario, now, present, &mut objections);
    }
    let mut changes = Changes::new();
    for workload in present.workloads.iter().filter(|one| one.proposal.is_none()) {
        let noted = workload.findings.iter().filter(|one| !one.is_accepted);
        // The proposals have had their own trial.
        let untried = noted.filter_map(|one| one.surge_change).max();
        let untried = untried.filter(|change| scenario.is_rollout || *change != SurgeChange::OnlyOptIn);
        changes.extend(untried.map(|change| (key(workload), change)));
    }
    changes.retain(|key, change| surge_advice::is_worth_trying(facts, key, *change));
    let mut helped = BTreeSet::new();
    if !changes.is_empty() {
        let after = trial(facts, &changes, |facts| predict(facts, scenario, now));
        helped.extend(after.workloads.iter().filter(|one| is_helped(one)).map(key));
        objections.extend(after.workloads.iter().filter_map(objection));
    }
    for workload in &mut present.workloads {
        let own = key(workload);
        let confirmed = match workload.proposal {
            Some(_) => Some(SurgeChange::OnlyOptIn),
            None => changes.get(&own).copied().filter(|_| helped.contains(&own)),
        };
        for one in workload.findings.iter_mut().filter(|one| !one.is_accepted) {
            match (one.surge_change, confirmed) {
                (Some(_), Some(change)) => {
                    one.remedy = Some(surge_advice::remedy(facts, &own, change, one.check));
                }
                (Some(SurgeChange::OnlyOptIn), None) => {
                    surge_advice::explain_refusal(
                        facts,
                        &own,
                        &objections,
                        &mut one.message.text,
                        &mut one.cause,
                    );
                    if one.check == Check::SingleReplica {
                        one.remedy.get_or_insert("Accept the downtime, or run two replicas with a PDB if the application supports that.");
                    }
                }
                _ => {}
            }
        }
    }
}

fn add_proposals(
    facts: &mut ClusterFacts,
    scenario: &UpgradeScenario,
    now: Timestamp,
    present: &mut UpgradePrediction,
    objections: &mut Objections,
) {
    let candidates = present.workloads.iter();
    let mut proposals: Proposals = candidates
        .filter_map(|one| Some((key(one), proposal(facts, one)?)))
        .collect();
    for _ in 0..MAX_ROUNDS {
        if proposals.is_empty() {
            return;
        }
        let changes = proposals.keys().map(|key| (key.clone(), SurgeChange::OnlyOptIn));
        let after = trial(facts, &changes.collect(), |facts| predict(facts, scenario, now));
        objections.extend(after.workloads.iter().filter_map(objection));
        let mut is_final = true;
        for one in after.workloads.iter().filter(|one| !is_helped(one)) {
            // An opt-in that changes nothing for its own workload, as behind a guard, changes nothing for the others either.
            is_final &= proposals.remove(&key(one)).is_none() || same_workload(present, one) == Some(one);
        }
        // A further surge can take the room in a quota that another workload of the namespace needs for its own.
        let worsened = after.workloads.iter().filter(|one| is_worsened(present, one));
        let crowded: BTreeSet<_> = worsened.map(|one| &one.namespace).collect();
        let before = proposals.len();
        proposals.retain(|(namespace, _), _| !crowded.contains(namespace));
        if is_final && proposals.len() == before && !proposals.is_empty() {
            return add_promise(present, after, proposals);
        }
    }
}

fn key(workload: &WorkloadPrediction) -> Key {
    (workload.namespace.clone(), workload.name.clone())
}

fn objection(tried: &WorkloadPrediction) -> Option<(Key, String)> {
    let mut findings = tried.findings.iter();
    let why = findings.find_map(|one| surge_advice::objection(one.check, &one.cause, &one.message.text))?;
    Some((key(tried), why))
}

fn has(workload: &WorkloadPrediction, check: Check) -> bool {
    workload.findings.iter().any(|one| one.check == check)
}

/// Whether the workload is harmed with Drydock, or may be, even if every replacement starts about which there is a doubt.
fn is_harmed(workload: &WorkloadPrediction) -> bool {
    let mut counted = workload
        .findings
        .iter()
        .filter(|one| one.with == DrainerKind::Drydock && !one.is_accepted);
    counted.any(|one| one.outcome != UpgradeOutcome::Unharmed && one.doubt.is_none())
}

/// The proposal for a workload that is harmed and has not opted in. One with an invalid or misplaced annotation gets none, since
/// its owner may have meant to opt out.
fn proposal(facts: &ClusterFacts, workload: &WorkloadPrediction) -> Option<Proposal> {
    if !is_harmed(workload) || has(workload, Check::InvalidAnnotation) {
        return None;
    }
    let summary = facts.workloads.get(&workload.namespace, &workload.name)?;
    let (entry, command) = (summary.opt_in_entry(), summary.opt_in_command());
    let is_offered =
        (entry.is_some() || command.is_some()) && surge_advice::lacks_opt_in(facts, &key(workload));
    is_offered.then(|| Proposal {
        entry,
        command,
        is_managed: summary.is_managed(),
    })
}

fn same_workload<'a>(
    present: &'a UpgradePrediction,
    after: &WorkloadPrediction,
) -> Option<&'a WorkloadPrediction> {
    let (all, wanted) = (&present.workloads, (&after.namespace, &after.name));
    let found = all.binary_search_by(|one| (&one.namespace, &one.name).cmp(&wanted));
    all.get(found.ok()?)
}

fn is_worsened(present: &UpgradePrediction, after: &WorkloadPrediction) -> bool {
    let is_safe = |one: &WorkloadPrediction| one.drydock == UpgradeOutcome::Unharmed;
    !is_safe(after) && same_workload(present, after).is_some_and(is_safe)
}

/// Whether a surge keeps the workload unharmed, and nothing speaks against it.
fn is_helped(workload: &WorkloadPrediction) -> bool {
    let is_ruled_out = workload
        .findings
        .iter()
        .any(|one| surge_advice::rules_out_advice(one.check));
    !is_harmed(workload) && has(workload, Check::Surged) && !is_ruled_out
}

/// Copies the outcomes from `after`, with the warnings and the assumptions on which they depend.
fn add_promise(present: &mut UpgradePrediction, after: UpgradePrediction, mut proposals: Proposals) {
    present.doubts.extend(after.doubts);
    let mut promised: BTreeMap<_, _> = after.workloads.into_iter().map(|one| (key(&one), one)).collect();
    for workload in &mut present.workloads {
        let Some(promised) = promised.remove(&key(workload)) else {
            continue;
        };
        (workload.after_opt_in, workload.outages.after_opt_in) = (promised.drydock, promised.outages.drydock);
        workload.proposal = proposals.remove(&key(workload));
        if workload.proposal.is_some() {
            let is_caveat = |one: &UpgradeEffect| {
                one.with == DrainerKind::Drydock && one.check == Check::NoReadinessProbe
            };
            workload
                .findings
                .extend(promised.findings.into_iter().filter(is_caveat));
            workload.findings.sort();
        }
    }
    present
        .assumptions
        .retain(|one| !matches!(one, Assumption::OnlyStarted(_)));
    present.assumptions.extend(after.assumptions);
}
