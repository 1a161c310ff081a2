//! What `check` makes of an object that cannot be decoded: no workload that may depend on the object counts as unharmed.

use std::collections::{BTreeMap, BTreeSet};

use drydock_connect::objects::Unreadable;
use drydock_drain::preflight::check::{
    DrainerKind, EffectMessage, UpgradeEffect, UpgradeOutcome, UpgradePrediction,
};
use drydock_drain::preflight::{Check, ClusterFacts, PodSummary};

use crate::unread::{UnreadResource, UnreadResources};

/// The nodes on which a pod that cannot be decoded uses an unknown amount of room.
pub(crate) fn nodes_with_unknown_pods(
    facts: &ClusterFacts,
    objects: &BTreeSet<Unreadable>,
) -> BTreeSet<String> {
    let pods = objects.iter().filter(|object| object.kind == "Pod");
    let pods: BTreeSet<_> = pods
        .map(|pod| (pod.namespace.as_str(), pod.name.as_str()))
        .collect();
    let unknown = facts
        .pod_summaries()
        .filter(|pod| pods.contains(&(pod.namespace(), &*pod.name)));
    unknown.map(|pod| pod.node.to_string()).collect()
}

/// Records the objects as not checked, in one entry for each kind and cause. `namespace` is the one that is checked, if not all are.
pub(crate) fn summarize(
    objects: &BTreeSet<Unreadable>,
    namespace: Option<&str>,
    unread: &mut UnreadResources,
) {
    let mut groups = BTreeMap::<_, (&Unreadable, usize)>::new();
    for object in objects {
        let is_decisive = ["Pod", "PodDisruptionBudget"].contains(&object.kind.as_str())
            && namespace.is_none_or(|name| name == object.namespace);
        groups
            .entry((is_decisive, &object.kind, &object.cause))
            .or_insert((object, 0))
            .1 += 1;
    }
    for ((is_decisive, ..), (first, count)) in groups {
        let subject = if is_decisive {
            UnreadResource::Undecodable
        } else {
            "an object".into()
        };
        match count - 1 {
            0 => unread.explain(subject, first.to_string()),
            more => unread.explain(subject, format!("{first}; likewise {more} more")),
        }
    }
}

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
        doubt: None,
    }
}
