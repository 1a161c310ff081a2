//! What `check` makes of an object that cannot be decoded: no workload that may depend on the object counts as unharmed.

use std::collections::{BTreeMap, BTreeSet};

use drydock_analysis::preflight::check::{
    DrainerKind, EffectMessage, UpgradeEffect, UpgradeOutcome, UpgradePrediction, WorkloadPrediction,
};
use drydock_analysis::preflight::{Check, ClusterFacts, PodSummary};
use drydock_connect::objects::Unreadable;
use drydock_drain::pods::pod_fields::workload_of;

use crate::views::unread::{UnreadResource, UnreadResources};

/// The pods that cannot be decoded, as far as their placeholders describe them.
fn unknown_pods<'a>(
    facts: &'a ClusterFacts,
    objects: &'a BTreeSet<Unreadable>,
) -> impl Iterator<Item = &'a PodSummary> {
    let pods = objects.iter().filter(|object| object.kind == "Pod");
    let pods: BTreeSet<_> = pods
        .map(|pod| (pod.namespace.as_str(), pod.name.as_str()))
        .collect();
    facts
        .pod_summaries()
        .filter(move |pod| pods.contains(&(pod.namespace(), &*pod.name)))
}

/// The nodes on which a pod that cannot be decoded uses an unknown amount of room.
pub(crate) fn nodes_with_unknown_pods(
    facts: &ClusterFacts,
    objects: &BTreeSet<Unreadable>,
) -> BTreeSet<String> {
    unknown_pods(facts, objects)
        .map(|pod| pod.node.to_string())
        .collect()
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

/// For each namespace, the first object that concerns it. The empty name stands for all namespaces.
fn by_namespace<'a>(
    facts: &'a ClusterFacts,
    objects: &'a BTreeSet<Unreadable>,
) -> BTreeMap<&'a str, &'a Unreadable> {
    let (mut first, mut nodes) = (BTreeMap::new(), BTreeMap::new());
    for object in objects {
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
pub(crate) fn weaken_prediction(
    upgrade: &mut UpgradePrediction,
    facts: &ClusterFacts,
    objects: &BTreeSet<Unreadable>,
) {
    let concerned = by_namespace(facts, objects);
    let with_unknown_pod: BTreeSet<_> = unknown_pods(facts, objects)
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
        files: Vec::new(),
        nodes: BTreeSet::new(),
        command: None,
        is_accepted: false,
        is_warning: false,
        is_behind_blocker: false,
        surge_change: None,
        is_of_drydock: false,
        doubt: None,
    }
}
