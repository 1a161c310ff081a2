//! Tries the changes that would give a workload a surge, and advises those that leave the workload unharmed.
//!
//! A simulated drain only notes which [`SurgeChange`] might help. The *trial* is a second prediction, with those changes made.

use std::collections::{BTreeMap, BTreeSet};

use drydock_drain::surge::{ALWAYS, NoSurgeReason, PodChoice, SURGE_ANNOTATION, SurgeMode};

use crate::checks::Check;
use crate::preflight::input::facts::ClusterFacts;
use crate::surge_advice::{self, Evidence, SurgeChange};
use crate::workloads::WorkloadSummary;

/// The namespace and name of a workload.
pub(crate) type Key = (String, String);
pub(crate) type Changes = BTreeMap<Key, SurgeChange>;

/// The facts as they would be if the workloads had opted in, and had made their changes.
pub(crate) fn with_changes(facts: &ClusterFacts, changes: &Changes) -> ClusterFacts {
    let mut facts = facts.clone();
    for (key, change) in changes {
        let Some(workload) = facts.workloads.get_mut(key) else {
            continue;
        };
        let annotations = workload.metadata.annotations.get_or_insert_default();
        annotations
            .entry(SURGE_ANNOTATION.to_owned())
            .or_insert_with(|| "true".to_owned());
        match (change, &mut workload.deployment) {
            (SurgeChange::MaxSurge, Some(one)) => (one.max_surge, one.has_own_max_surge) = (1, true),
            (SurgeChange::RollingUpdate, Some(one)) => one.is_recreated = false,
            (SurgeChange::LiftGuards, _) => {
                annotations.insert(SURGE_ANNOTATION.to_owned(), ALWAYS.to_owned());
            }
            (SurgeChange::TurnOn, _) => {
                facts.settings.surges_rollouts = true;
                if facts.settings.surge == SurgeMode::Off {
                    facts.settings.surge = SurgeMode::Annotated;
                }
            }
            _ => {}
        }
    }
    facts
}

/// One finding of a trial.
pub(crate) struct TrialFinding<'a> {
    pub(crate) workload: Key,
    pub(crate) check: Check,
    /// Whether the workload blocks a drain or goes down, or may, even if every replacement starts about which there is a doubt.
    pub(crate) is_harm: bool,
    pub(crate) objection: Option<&'a str>,
}

impl TrialFinding<'_> {
    /// A replacement that cannot start matters only if harm follows. The owner of an invalid annotation may have meant to opt out.
    fn rules_out_advice(&self) -> bool {
        self.is_harm
            || self.check == Check::InvalidAnnotation
            || (self.objection.is_some() && self.check != Check::ReplacementUnschedulable)
    }
}

/// What the trials on one cluster have shown.
pub(crate) struct Trials<'a> {
    facts: &'a ClusterFacts,
    /// The changes that help.
    pub(crate) confirmed: Changes,
    objections: BTreeMap<Key, String>,
}

impl<'a> Trials<'a> {
    pub(crate) const fn new(facts: &'a ClusterFacts) -> Self {
        Self {
            facts,
            confirmed: Changes::new(),
            objections: BTreeMap::new(),
        }
    }

    /// Of the changes that findings have noted, the greatest of each workload, if it would be advised after a successful trial.
    pub(crate) fn worth_trying(&self, noted: impl Iterator<Item = (Key, SurgeChange)>) -> Changes {
        // A set is sorted, so the greatest change comes last and stays.
        let mut changes: Changes = noted.collect::<BTreeSet<_>>().into_iter().collect();
        changes.retain(|(namespace, name), change| {
            self.facts.workloads.get(namespace, name).is_some_and(|one| {
                one.deployment.is_some() && surge_advice::decide(one, *change, Evidence::Helps).is_ok()
            })
        });
        changes
    }

    /// Remembers the objections of a trial, and returns the workloads that a surge keeps unharmed in it.
    pub(crate) fn record<'f>(&mut self, findings: impl Iterator<Item = TrialFinding<'f>>) -> BTreeSet<Key> {
        let (mut surged, mut ruled_out, mut objections) = (BTreeSet::new(), BTreeSet::new(), BTreeMap::new());
        for one in findings {
            if let Some(why) = one.objection {
                objections
                    .entry(one.workload.clone())
                    .or_insert_with(|| why.to_owned());
            }
            if one.rules_out_advice() {
                ruled_out.insert(one.workload);
            } else if one.check == Check::Surged {
                surged.insert(one.workload);
            }
        }
        self.objections.append(&mut objections);
        &surged - &ruled_out
    }

    /// Records the trial of these changes, and confirms those that have helped.
    pub(crate) fn confirm<'f>(
        &mut self,
        mut changes: Changes,
        findings: impl Iterator<Item = TrialFinding<'f>>,
    ) {
        let helped = self.record(findings);
        changes.retain(|key, _| helped.contains(key));
        self.confirmed.append(&mut changes);
    }

    /// The remedy for a finding that has `noted` a change. If the finding blames the lack of an opt-in, and none is advised, adds
    /// the reason to its message and its cause.
    pub(crate) fn advise(
        &self,
        key: &Key,
        (check, noted): (Check, SurgeChange),
        (message, cause): (&mut String, &mut String),
    ) -> Option<&'static str> {
        let (change, evidence) = match (self.confirmed.get(key), self.objections.get(key)) {
            (Some(change), _) => (*change, Evidence::Helps),
            (None, Some(why)) => (noted, Evidence::Objection(why.clone())),
            (None, None) => (noted, Evidence::Unconfirmed),
        };
        match surge_advice::decide(self.facts.workloads.get(&key.0, &key.1)?, change, evidence) {
            Ok(()) => return Some(remedy(self.facts, key, change, check)),
            Err(why) if noted == SurgeChange::OnlyOptIn => {
                *message = format!("{message} No opt-in is proposed, since {why}.");
                *cause = format!("{cause}; no opt-in is proposed, since {why}");
            }
            Err(_) => {}
        }
        None
    }
}

pub(crate) fn lacks_opt_in(facts: &ClusterFacts, (namespace, name): &Key) -> bool {
    let workload = facts.workloads.get(namespace, name);
    let opt_in =
        workload.and_then(|one| facts.opt_in_of(one, PodChoice::new(&one.template_metadata(), false)));
    matches!(opt_in, Some(Err(NoSurgeReason::NotAnnotated(_))))
}

/// The remedy for a finding of this check, once a trial has confirmed the change.
fn remedy(facts: &ClusterFacts, key: &Key, change: SurgeChange, check: Check) -> &'static str {
    let workload = facts.workloads.get(&key.0, &key.1);
    match (change, lacks_opt_in(facts, key)) {
        (SurgeChange::OnlyOptIn, _) if workload.is_some_and(WorkloadSummary::is_managed) => {
            "If two instances may run at once, add the workload to surge.workloads in the values of Drydock's chart."
        }
        (SurgeChange::OnlyOptIn, _) if check == Check::BudgetNever => {
            "If two instances may run at once, annotate the workload with evictionrequest.coordination.k8s.io/surge=true. \
                Otherwise give the PDB maxUnavailable: 1, remove any minAvailable, and accept downtime."
        }
        (SurgeChange::OnlyOptIn, _) => {
            "If two instances may run at once, annotate the workload with evictionrequest.coordination.k8s.io/surge=true."
        }
        (SurgeChange::MaxSurge, true) => {
            "If two instances may run at once, annotate the workload with evictionrequest.coordination.k8s.io/surge=true and \
                evictionrequest.coordination.k8s.io/max-surge=1."
        }
        (SurgeChange::MaxSurge, false) => {
            "If two instances may run at once, annotate the workload with evictionrequest.coordination.k8s.io/max-surge=1."
        }
        (SurgeChange::RollingUpdate, true) => {
            "If two instances may run at once, use the strategy RollingUpdate, and opt in to surges."
        }
        (SurgeChange::RollingUpdate, false) => {
            "If two instances may run at once, use the strategy RollingUpdate."
        }
        (SurgeChange::LiftGuards, _) if check == Check::BudgetNever => {
            "Give the PDB maxUnavailable: 1, remove any minAvailable, and accept downtime. Only if two instances may share their \
                volumes and workers, see docs/guides/surge.md#lift-the-guards."
        }
        (SurgeChange::LiftGuards, _) => {
            "Accept the downtime. Only if two instances may share their volumes and workers, see \
                docs/guides/surge.md#lift-the-guards."
        }
        (SurgeChange::TurnOn, _) => {
            "If two instances may run at once, turn surges on: see surge.mode and surge.argoRollouts in the chart. check then says \
                whether the workload has to opt in."
        }
    }
}
