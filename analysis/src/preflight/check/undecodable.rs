//! What `check` makes of an object that cannot be decoded: no workload that may depend on the object counts as unharmed.

use std::collections::{BTreeMap, BTreeSet};

use drydock_drain::pods::pod_fields::workload_of;

use super::upgrade::{DrainerKind, EffectMessage, UpgradeEffect, UpgradePrediction, WorkloadPrediction};
use crate::checks::Check;
use crate::preflight::input::facts::{ClusterFacts, Undecodable};
use crate::preflight::outcomes::outcome::UpgradeOutcome;

/// For each namespace, the first object that concerns it. The empty name stands for all namespaces.
fn by_namespace(facts: &ClusterFacts) -> BTreeMap<&str, &Undecodable> {
    let (mut first, mut nodes) = (BTreeMap::new(), BTreeMap::new());
    for object in &facts.undecodable {
        match object.kind.as_str() {
            "Namespace" => first.entry(object.name.as_str()).or_insert(object),
            "Node" => nodes.entry(object.name.as_str()).or_insert(object),
            _ => first.entry(object.namespace.as_str()).or_insert(object),
        };
    }
    for pod in facts.pod_summaries() {
        if let Some(node) = nodes.get(&*pod.node) {
            first.entry(pod.namespace()).or_insert(node);
        }
    }
    first
}

/// Makes the outages of a workload uncertain, since a pod that cannot be decoded may be a ready replica.
fn doubt_outages(workload: &mut WorkloadPrediction) {
    let outages = workload.findings.iter_mut().filter(|one| {
        one.outcome == UpgradeOutcome::Down
            && matches!(
                one.check,
                Check::SingleReplica | Check::AllReplicas | Check::LastEndpoint
            )
    });
    for outage in outages {
        outage.outcome = UpgradeOutcome::MayGoDown;
        outage
            .message
            .text
            .push_str(" But a pod that cannot be decoded may be ready.");
        outage.cause = format!("{}, unless a pod that cannot be decoded is ready", outage.cause);
    }
    workload.conclude();
}

/// Turns the outcome `Unharmed` into `MayBlock` in the namespaces that an object concerns, with a finding that names the object.
/// No opt-in is proposed there.
pub(crate) fn weaken(upgrade: &mut UpgradePrediction, facts: &ClusterFacts) {
    let concerned = by_namespace(facts);
    let with_unknown_pod: BTreeSet<_> = facts
        .undecodable_pods()
        .filter_map(|pod| Some((pod.namespace(), workload_of(&pod.metadata)?)))
        .collect();
    for workload in &mut upgrade.workloads {
        let own = concerned.get(workload.namespace.as_str());
        let Some(object) = own.or_else(|| concerned.get("")) else {
            continue;
        };
        let has_unknown_pod = with_unknown_pod.contains(&(&workload.namespace, workload.name.clone()));
        if has_unknown_pod {
            doubt_outages(workload);
        }
        for (with, outcome) in [
            (DrainerKind::KubectlDrain, workload.kubectl_drain),
            (DrainerKind::Drydock, workload.drydock),
        ] {
            if outcome == UpgradeOutcome::Unharmed
                || (has_unknown_pod && outcome == UpgradeOutcome::MayGoDown)
            {
                workload.findings.push(finding(with, object));
            }
        }
        for untried in workload
            .findings
            .iter_mut()
            .filter(|one| one.surge_change.is_some())
        {
            untried.remedy = None;
        }
        workload.conclude();
    }
}

fn finding(with: DrainerKind, object: &Undecodable) -> UpgradeEffect {
    UpgradeEffect {
        with,
        outcome: UpgradeOutcome::MayBlock,
        check: Check::EvictionFailed,
        cause: "an object that the eviction may depend on cannot be decoded".to_owned(),
        message: EffectMessage {
            text: format!("{}.", object.description),
            caveat: None,
        },
        remedy: None,
        pdbs: Vec::new(),
        files: Vec::new(),
        nodes: BTreeSet::new(),
        command: None,
        is_accepted: false,
        is_warning: false,
        is_behind_blocker: false,
        surge_change: None,
        objection: None,
        is_of_drydock: false,
        doubt: None,
    }
}
