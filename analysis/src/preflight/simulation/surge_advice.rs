//! Tries the changes that would give a workload a surge, and advises those that leave the workload unharmed.
//!
//! A simulated drain only notes which [`SurgeChange`] might help. The *trial* is a second prediction, with those changes made.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use drydock_drain::surge::{ALWAYS, NoSurgeReason, PodChoice, SURGE_ANNOTATION, SurgeMode};

use crate::checks::Check;
use crate::preflight::finding::{Finding, Severity, SurgeChange};
use crate::preflight::input::facts::ClusterFacts;
use crate::workloads::WorkloadSummary;

/// The namespace and name of a workload.
pub(crate) type Key = (String, String);
pub(crate) type Changes = BTreeMap<Key, SurgeChange>;

/// Runs `predict` as if the workloads had opted in, and had made their changes. `facts` is unchanged afterwards.
pub(crate) fn trial<T>(
    facts: &mut ClusterFacts,
    changes: &Changes,
    predict: impl FnOnce(&ClusterFacts) -> T,
) -> T {
    let (mut originals, settings) = (Vec::new(), (facts.surge, facts.surges_rollouts));
    for (key, change) in changes {
        let Some(workload) = facts.workloads.get_mut(key) else {
            continue;
        };
        originals.push((key, workload.clone()));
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
            (SurgeChange::TurnOn, _) if facts.surge == SurgeMode::Off => {
                (facts.surge, facts.surges_rollouts) = (SurgeMode::Annotated, true);
            }
            (SurgeChange::TurnOn, _) => facts.surges_rollouts = true,
            _ => {}
        }
    }
    let result = predict(facts);
    (facts.surge, facts.surges_rollouts) = settings;
    for (key, original) in originals {
        if let Some(workload) = facts.workloads.get_mut(key) {
            *workload = original;
        }
    }
    result
}

/// Whether a change of the workload may be advised, if its trial succeeds.
pub(crate) fn is_worth_trying(facts: &ClusterFacts, (namespace, name): &Key, change: SurgeChange) -> bool {
    let (workload, needs_edit) = (
        facts.workloads.get(namespace, name),
        !matches!(change, SurgeChange::OnlyOptIn | SurgeChange::TurnOn),
    );
    workload.is_some_and(|one| one.deployment.is_some() && one.why_no_surge_is_advised(needs_edit).is_none())
}

pub(crate) fn lacks_opt_in(facts: &ClusterFacts, (namespace, name): &Key) -> bool {
    let workload = facts.workloads.get(namespace, name);
    let opt_in =
        workload.and_then(|one| facts.opt_in_of(one, PodChoice::new(&one.template_metadata(), false)));
    matches!(opt_in, Some(Err(NoSurgeReason::NotAnnotated(_))))
}

/// The remedy for a finding of this check, once a trial has confirmed the change.
pub(crate) fn remedy(facts: &ClusterFacts, key: &Key, change: SurgeChange, check: Check) -> &'static str {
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

/// By workload, the [`objection`] that its trial has found.
pub(crate) type Objections = BTreeMap<Key, String>;

/// Adds why no opt-in is advised to the message and the cause of a finding that blames the lack of one.
pub(crate) fn explain_refusal(
    facts: &ClusterFacts,
    key: &Key,
    objections: &Objections,
    message: &mut String,
    cause: &mut String,
) {
    let workload = facts.workloads.get(&key.0, &key.1);
    let known = workload.and_then(|one| one.why_no_surge_is_advised(false));
    let why = known.or_else(|| objections.get(key).map(String::as_str));
    let why = why.unwrap_or("a simulation does not confirm that it helps");
    *message = format!("{message} No opt-in is proposed, since {why}.");
    *cause = format!("{cause}; no opt-in is proposed, since {why}");
}

/// Whether a finding of this check rules out the advice, even if the workload stays up. The owner of an invalid annotation may
/// have meant to opt out.
pub(crate) const fn rules_out_advice(check: Check) -> bool {
    matches!(
        check,
        Check::DataStore | Check::SharedVolume | Check::InvalidAnnotation
    )
}

/// Why the surge of a trial does harm or fails, as a clause, if a finding with this check, cause and message says so.
pub(crate) fn objection(check: Check, cause: &str, message: &str) -> Option<String> {
    match check {
        Check::DataStore | Check::SharedVolume => Some(format!("with one, {cause}")),
        // Quote only the obstacle. The rest of the message is about a wait that will not happen.
        Check::ReplacementUnschedulable => {
            let (_, obstacle) = message.trim_end_matches('.').split_once(": ")?;
            Some(format!("an extra pod could not start: {obstacle}"))
        }
        _ => None,
    }
}

/// Gives the findings of one drain the remedies that a trial with `predict` confirms.
pub(crate) fn for_drain(
    facts: &mut ClusterFacts,
    findings: &mut [Finding],
    predict: impl FnOnce(&ClusterFacts) -> Vec<Finding>,
) {
    let mut by_pod = HashMap::new();
    for pod in facts.pods.iter().map(|pod| &pod.summary) {
        if let Some(workload) = facts.workloads.of_metadata(&pod.metadata) {
            let key = (pod.namespace().to_owned(), workload.name.clone());
            by_pod.insert(format!("{}/{}", pod.namespace(), pod.name), key);
        }
    }
    let workloads = |finding: &Finding| -> Vec<Key> {
        finding
            .pods
            .iter()
            .filter_map(|pod| by_pod.get(pod).cloned())
            .collect()
    };
    let mut changes = Changes::new();
    for finding in findings.iter() {
        changes.extend(
            workloads(finding)
                .into_iter()
                .filter_map(|key| Some((key, finding.surge_change?))),
        );
    }
    changes.retain(|key, change| is_worth_trying(facts, key, *change));
    let after = if changes.is_empty() {
        Vec::new()
    } else {
        trial(facts, &changes, predict)
    };
    let having = |has: fn(&Finding) -> bool| -> BTreeSet<Key> {
        after.iter().filter(|one| has(one)).flat_map(&workloads).collect()
    };
    let harmed = having(|one| {
        one.severity == Severity::Blocks || one.check.is_outage() || rules_out_advice(one.check)
    });
    let helped = &having(|one| one.check == Check::Surged) - &harmed;
    let mut objections = Objections::new();
    for one in &after {
        if let Some(why) = objection(one.check, &one.cause, &one.message) {
            objections.extend(workloads(one).into_iter().map(|key| (key, why.clone())));
        }
    }
    for finding in findings {
        let keys = workloads(finding);
        let Some((change, key)) = finding.surge_change.zip(keys.first()) else {
            continue;
        };
        if let Some(key) = keys
            .iter()
            .find(|key| !(helped.contains(*key) && changes.contains_key(*key)))
        {
            if change == SurgeChange::OnlyOptIn {
                explain_refusal(facts, key, &objections, &mut finding.message, &mut finding.cause);
            }
        } else {
            finding.remedy = Some(remedy(facts, key, change, finding.check));
        }
    }
}
