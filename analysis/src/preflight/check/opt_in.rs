//! Finds the workloads that would neither block an upgrade nor go down, if they opted in to surges.
//!
//! Nothing here judges a workload by rules of its own. The upgrade is predicted again, as if the proposed workloads had opted in,
//! so the promise is what `kubectl drydock check` says afterwards.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;

use super::assumptions::Assumption;
use super::simulation::simulate;
use super::upgrade::{
    DrainerKind, Proposal, UpgradeEffect, UpgradePrediction, UpgradeScenario, WorkloadPrediction,
};
use crate::checks::Check;
use crate::preflight::input::facts::ClusterFacts;
use crate::preflight::outcomes::outcome::UpgradeOutcome;
use crate::preflight::outcomes::trials::{Changes, Key, TrialFinding, Trials, lacks_opt_in, with_changes};
use crate::surge_advice::SurgeChange;

/// How often the upgrade is predicted again at most. Each round drops the workloads that an opt-in has not helped, which can
/// change the room that is left for the others. One or two rounds are the rule.
const MAX_ROUNDS: usize = 5;

type Proposals = BTreeMap<Key, Proposal>;

/// Adds the advice to opt in to `present`, the prediction for `facts`. Unless that is for a NodeRollout, also proposes
/// workloads, and adds the outcomes after their opt-ins.
pub(crate) fn propose(
    facts: &ClusterFacts,
    scenario: &UpgradeScenario,
    now: Timestamp,
    present: &mut UpgradePrediction,
) {
    let mut trials = Trials::new(facts);
    let trial = |changes: &Changes| simulate(&with_changes(facts, changes), scenario, now);
    if !scenario.is_rollout {
        add_proposals(facts, trial, present, &mut trials);
    }
    let unproposed = present.workloads.iter().filter(|one| one.proposal.is_none());
    let noted = unproposed.filter_map(|workload| {
        let counted = workload.findings.iter().filter(|one| !one.is_accepted);
        let change = counted.filter_map(|one| one.surge_change).max()?;
        // The proposals have had their own trial.
        (scenario.is_rollout || change != SurgeChange::OnlyOptIn).then(|| (key(workload), change))
    });
    let changes = trials.worth_trying(noted);
    if !changes.is_empty() {
        let after = trial(&changes);
        trials.confirm(changes, trial_findings(&after));
    }
    for workload in &mut present.workloads {
        let own = key(workload);
        for one in workload.findings.iter_mut().filter(|one| !one.is_accepted) {
            let Some(noted) = one.surge_change else { continue };
            let advised = trials.advise(&own, (one.check, noted), (&mut one.message.text, &mut one.cause));
            let otherwise = (noted == SurgeChange::OnlyOptIn && one.check == Check::SingleReplica).then_some(
                "Accept the downtime, or run two replicas with a PDB if the application supports that.",
            );
            one.remedy = advised.or(one.remedy).or(otherwise);
        }
    }
}

fn add_proposals(
    facts: &ClusterFacts,
    trial: impl Fn(&Changes) -> UpgradePrediction,
    present: &mut UpgradePrediction,
    trials: &mut Trials<'_>,
) {
    let candidates = present.workloads.iter();
    let mut proposals: Proposals = candidates
        .filter_map(|one| Some((key(one), proposal(facts, one)?)))
        .collect();
    for _ in 0..MAX_ROUNDS {
        if proposals.is_empty() {
            return;
        }
        let after = trial(&opt_ins(&proposals));
        let helped = trials.record(trial_findings(&after));
        let mut is_final = true;
        for one in after.workloads.iter().filter(|one| !helped.contains(&key(one))) {
            // An opt-in that changes nothing for its own workload, as behind a guard, changes nothing for the others either.
            is_final &= proposals.remove(&key(one)).is_none() || same_workload(present, one) == Some(one);
        }
        // A further surge can take the room in a quota that another workload of the namespace needs for its own.
        let worsened = after.workloads.iter().filter(|one| is_worsened(present, one));
        let crowded: BTreeSet<_> = worsened.map(|one| &one.namespace).collect();
        let before = proposals.len();
        proposals.retain(|(namespace, _), _| !crowded.contains(namespace));
        if is_final && proposals.len() == before && !proposals.is_empty() {
            trials.confirmed = opt_ins(&proposals);
            return add_promise(present, after, proposals);
        }
    }
}

fn key(workload: &WorkloadPrediction) -> Key {
    (workload.namespace.clone(), workload.name.clone())
}

fn opt_ins(proposals: &Proposals) -> Changes {
    let keys = proposals.keys().cloned();
    keys.map(|key| (key, SurgeChange::OnlyOptIn)).collect()
}

fn trial_findings(after: &UpgradePrediction) -> impl Iterator<Item = TrialFinding<'_>> {
    after.workloads.iter().flat_map(|workload| {
        workload.findings.iter().map(|one| TrialFinding {
            workload: key(workload),
            check: one.check,
            is_harm: is_harm(one),
            objection: one.objection.as_deref(),
        })
    })
}

/// See [`TrialFinding::is_harm`].
fn is_harm(one: &UpgradeEffect) -> bool {
    one.with == DrainerKind::Drydock
        && !one.is_accepted
        && one.outcome != UpgradeOutcome::Unharmed
        && one.doubt.is_none()
}

/// The proposal for a workload that is harmed and has not opted in. One with an invalid or misplaced annotation gets none, since
/// its owner may have meant to opt out.
fn proposal(facts: &ClusterFacts, workload: &WorkloadPrediction) -> Option<Proposal> {
    let is_invalid = |one: &UpgradeEffect| one.check == Check::InvalidAnnotation;
    if !workload.findings.iter().any(is_harm) || workload.findings.iter().any(is_invalid) {
        return None;
    }
    let summary = facts.workloads.get(&workload.namespace, &workload.name)?;
    let (entry, command) = (summary.opt_in_entry(), summary.opt_in_command());
    let is_offered = (entry.is_some() || command.is_some()) && lacks_opt_in(facts, &key(workload));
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
