//! Describes the drains that programs other than Drydock run, such as `kubectl drain` or an autoscaler. Such a program is a
//! "drainer".

use std::collections::{BTreeMap, BTreeSet};

use drydock_client::nodemaintenance::PodType;
use drydock_drain::autoscalers::karpenter::DO_NOT_DISRUPT;
use drydock_drain::node_drain::drainers::{CLUSTER_AUTOSCALER, DRYDOCK, KARPENTER};
use drydock_drain::node_drain::{DrainActivity, OtherDrain, ShutdownNotice, TimeSpan};
use drydock_drain::nodes::is_cordoned;
use drydock_drain::pods::{PodProfile, pod_fields};
use drydock_drain::text::times::{ago, until};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Pod};

use crate::output::counted;
use crate::terminal::printable;
use crate::terminal::same_cluster::SameCluster;
use crate::views::progress::DrainBlocker;
use crate::views::standing::Standing;

/// The pods that a drain would still have to remove, as `NAMESPACE/POD`, by node. DaemonSet pods and static pods do not count. A
/// node that was not read is absent.
pub(crate) type PodsLeft = BTreeMap<String, Vec<String>>;

/// Whether a drain would still have to remove the pod.
pub(crate) fn has_to_leave(pod: &Pod) -> bool {
    PodProfile::of(pod).is(&PodType::Default) && !pod_fields::is_terminal(pod)
}

/// The names of the nodes that other programs have cordoned or are draining. Those being drained come first, since callers read
/// the pods of only a few.
pub(crate) fn marked_nodes<'a>(nodes: impl IntoIterator<Item = &'a Node>, now: Timestamp) -> Vec<String> {
    let drain = |node| OtherDrain::of(node, None, None, now);
    let mut drains: Vec<_> = nodes.into_iter().filter_map(drain).collect();
    drains.sort_by_key(|one| (!one.activity.is_draining(), one.latest.is_none()));
    drains.iter().map(|one| one.node_name().to_owned()).collect()
}

/// The pods that `explain` calls blocked on the nodes that other programs drain.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct OtherBlockers {
    pub(crate) pods: Vec<DrainBlocker>,
    /// The terminating pods there. A request does not show that its drainer has evicted the pod.
    pub(crate) terminating: BTreeSet<String>,
    /// Whether some nodes were not read.
    pub(crate) is_partial: bool,
    /// Whether a read has failed, so that `pods` is empty.
    pub(crate) has_failed: bool,
}

/// A printable line about the node. `standings` are those of its remaining pods, as far as the caller knows them.
pub(crate) fn describe(
    drain: &OtherDrain<'_>,
    standings: impl IntoIterator<Item = Standing>,
    now: Timestamp,
) -> String {
    let state = match drain.activity {
        DrainActivity::Draining | DrainActivity::Stuck => "being drained",
        _ if is_cordoned(drain.node) => "cordoned",
        _ => "marked for a drain",
    };
    let sentences = [
        Some(format!(
            "Node {} is {state} by {}.",
            drain.node_name(),
            drain.drainer
        )),
        drain.pods.map(|pods| describe_pods(pods.count, standings)),
        describe_attempts(drain, now),
        describe_end(drain, now),
    ];
    printable(&sentences.into_iter().flatten().collect::<Vec<_>>().join(" "))
}

fn describe_pods(left: usize, standings: impl IntoIterator<Item = Standing>) -> String {
    if left == 0 {
        return "No pods left.".to_owned();
    }
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for standing in standings {
        *counts.entry(standing.words()).or_default() += 1;
    }
    let counts = counts
        .into_iter()
        .map(|(words, count)| format!("{count} {words}"));
    let parts = std::iter::once(format!("{} left", counted(left, "pod"))).chain(counts);
    parts.collect::<Vec<_>>().join(", ") + "."
}

fn describe_attempts(drain: &OtherDrain<'_>, now: Timestamp) -> Option<String> {
    if drain.pods.is_some_and(|pods| pods.count == 0) {
        return None;
    }
    match &drain.latest {
        Some((user, attempts)) => {
            let age = ago(Some(attempts.last), now);
            Some(format!(
                "The last recorded eviction attempt was {age} ago, by {user}."
            ))
        }
        None => (!drain.activity.is_draining()).then(|| "No eviction attempt is recorded.".to_owned()),
    }
}

fn describe_end(drain: &OtherDrain<'_>, now: Timestamp) -> Option<String> {
    let ends = |what: &str, window: TimeSpan| match until(window.end(), now) {
        Some(left) => format!("{what} ends in {left}."),
        None => format!("{what} has ended."),
    };
    match (drain.drain.notice, drain.drain.limit) {
        (Some(ShutdownNotice::Announced(window)), _) => {
            Some(ends("The termination notice for its machine", window))
        }
        // Show the drainer's time limit only after its first eviction attempt, because the limit starts then.
        (_, Some(limit)) if drain.latest.is_some() => Some(ends("The drainer's time limit", limit)),
        _ => None,
    }
}

/// Printable lines that say how to stop the drain, or to return the node to service.
pub(crate) fn remedy(drain: &OtherDrain<'_>, same_cluster: &SameCluster) -> String {
    let (name, drainer) = (printable(drain.node_name()), drain.drain.drainer);
    let command = |arguments: String| same_cluster.command(&format!("kubectl {arguments}"));
    if *drainer == KARPENTER {
        return format!(
            "Karpenter's drain cannot be called off. To keep a pod until the NodePool's terminationGracePeriod ends, annotate \
             the pod with {DO_NOT_DISRUPT}=true."
        );
    }
    if *drainer == CLUSTER_AUTOSCALER {
        let annotation = "cluster-autoscaler.kubernetes.io/scale-down-disabled=true";
        return format!(
            "That drain stops only with Cluster Autoscaler itself. To keep it from draining the node again:\n  {}",
            command(format!("annotate node {name} --overwrite {annotation}"))
        );
    }
    let stop = if drain.activity.is_draining() {
        "To stop that drain, stop the program that runs it: for kubectl drain, press Ctrl-C. An uncordon alone does not stop it."
    } else {
        "Before you return the node to service, make sure that no program drains it and that nobody is working on it."
    };
    if *drainer == DRYDOCK || !is_cordoned(drain.node) {
        return stop.to_owned();
    }
    format!("{stop} Then:\n  {}", command(format!("uncordon {name}")))
}

#[cfg(test)]
mod tests {
    use drydock_drain::node_drain::{DeadlineSetting, RemainingPods};
    use drydock_drain::nodes::BRIDGED_DRAIN_ANNOTATION;
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn the_drainer_the_pods_the_last_attempt_and_a_known_end_are_named() {
        let cordon = || json!({"unschedulable": true});
        let taint = |key: &str| json!({"taints": [{"key": key, "value": "0", "effect": "NoSchedule"}]});
        let attempts = |since: &str| json!({"eks": {"since": since, "last": "2026-01-01T00:02:00Z", "until": "2026-01-01T00:17:00Z"}});
        for (spec, attempts, expected, advice) in [
            (
                taint("karpenter.sh/disrupted"),
                json!({}),
                "being drained by karpenter. 2 pods left.",
                "do-not-disrupt",
            ),
            (
                taint("ToBeDeletedByClusterAutoscaler"),
                json!({}),
                "marked for a drain by cluster-autoscaler. 2 pods left. No eviction attempt is recorded.",
                "scale-down-disabled",
            ),
            (
                cordon(),
                json!({}),
                "cordoned by eks. 2 pods left. No eviction attempt is recorded.",
                "uncordon a",
            ),
            (
                cordon(),
                attempts("2026-01-01T00:00:00Z"),
                "being drained by eks. 2 pods left. The last recorded eviction attempt was 3m ago, by eks. The drainer's time \
                 limit ends in 10m.",
                "stop the program",
            ),
            (
                cordon(),
                attempts("2025-12-31T23:47:00Z"),
                "cordoned by eks. 2 pods left. The last recorded eviction attempt was 3m ago, by eks. The drainer's time limit \
                 has ended.",
                "uncordon a",
            ),
        ] {
            let labels = json!({"eks.amazonaws.com/nodegroup": "main"});
            let annotations = json!({BRIDGED_DRAIN_ANNOTATION: attempts.to_string()});
            let node = json!({"metadata": {"name": "a", "labels": labels, "annotations": annotations}, "spec": spec});
            let (node, now) = (from_value(node).unwrap(), "2026-01-01T00:05:00Z".parse().unwrap());
            let pods = RemainingPods::of(&[(), ()], |()| false, |()| false);
            let drain = OtherDrain::of(&node, Some(pods), Some(DeadlineSetting::Auto), now).unwrap();
            assert_eq!(describe(&drain, [], now), format!("Node a is {expected}"));
            assert!(
                remedy(&drain, &SameCluster::default()).contains(advice),
                "{expected}"
            );
        }
    }
}
