//! What `check` makes of an object that cannot be decoded: no workload that may depend on the object counts as unharmed.

use std::collections::BTreeSet;

use drydock_connect::objects::Unreadable;
use drydock_drain::preflight::check::{
    DrainerKind, EffectMessage, UpgradeEffect, UpgradeOutcome, UpgradePrediction,
};
use drydock_drain::preflight::{Check, ClusterFacts, PodSummary};

/// Turns the outcome `Unharmed` into `MayBlock` in the namespaces that the object concerns, with a finding that names the object.
/// No opt-in is proposed there.
pub(crate) fn weaken_prediction(upgrade: &mut UpgradePrediction, facts: &ClusterFacts, object: &Unreadable) {
    let namespaces: Option<BTreeSet<&str>> = match object.kind.as_str() {
        "Namespace" => Some([object.name.as_str()].into()),
        "Node" => {
            let pods = facts.pod_summaries().filter(|pod| *pod.node == *object.name);
            Some(pods.map(PodSummary::namespace).collect())
        }
        _ if object.namespace.is_empty() => None,
        _ => Some([object.namespace.as_str()].into()),
    };
    for workload in &mut upgrade.workloads {
        if namespaces
            .as_ref()
            .is_some_and(|all| !all.contains(workload.namespace.as_str()))
        {
            continue;
        }
        for (with, outcome) in [
            (DrainerKind::KubectlDrain, &mut workload.kubectl_drain),
            (DrainerKind::Drydock, &mut workload.drydock),
        ] {
            if *outcome == UpgradeOutcome::Unharmed {
                *outcome = UpgradeOutcome::MayBlock;
                workload.findings.push(finding(with, object));
                workload.findings.sort();
            }
        }
        (workload.after_opt_in, workload.opt_in_command) = (workload.drydock, None);
    }
}

fn finding(with: DrainerKind, object: &Unreadable) -> UpgradeEffect {
    UpgradeEffect {
        with,
        outcome: UpgradeOutcome::MayBlock,
        check: Check::EvictionFailed,
        cause: "an object that the eviction may depend on cannot be decoded".to_owned(),
        message: EffectMessage {
            text: format!("{object}."),
            caveat: None,
        },
        remedy: None,
        pdbs: Vec::new(),
        nodes: BTreeSet::new(),
        command: None,
        is_accepted: false,
        is_warning: false,
        is_of_drydock: false,
    }
}
