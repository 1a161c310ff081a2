//! Describes the drains that programs other than Drydock run, such as `kubectl drain` or an autoscaler. Such a program is a
//! "drainer".

use std::collections::{BTreeMap, BTreeSet};

use drydock_drain::node_drain::{
    self, Attempts, DeadlineSetting, DrainEvidence, NodeDrain, ShutdownNotice, TimeSpan,
};
use drydock_drain::nodes::BRIDGED_DRAIN_ANNOTATION;
use drydock_drain::times::until;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt as _;

use crate::output::counted;
use crate::progress::DrainBlocker;
use crate::standing::Standing;
use crate::terminal::printable;

/// The pods that a drain would still have to remove, as `NAMESPACE/POD`, by node. DaemonSet pods and static pods do not count. A
/// node that was not read is absent.
pub(crate) type PodsLeft = BTreeMap<String, Vec<String>>;

/// Whether another program is really draining the node, and has not merely cordoned it. That is assumed if Drydock's eviction
/// webhook has annotated the node, or if the drainer is an autoscaler.
pub(crate) fn is_under_way(node: &Node) -> bool {
    node_drain::is_drained_by_other(node)
        && (node.annotations().contains_key(BRIDGED_DRAIN_ANNOTATION)
            || node_drain::drainer_of(node).is_some_and(node_drain::Drainer::is_autoscaler))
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

/// A sentence that counts the pods left on a node. `standings` has the cluster's pods that are blocked, or have an unfinished
/// EvictionRequest.
pub(crate) fn describe_pods(left: &[String], standings: &BTreeMap<String, Standing>) -> String {
    if left.is_empty() {
        return "No pods left.".to_owned();
    }
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for standing in left.iter().filter_map(|pod| standings.get(pod)) {
        *counts.entry(standing.words()).or_default() += 1;
    }
    let counts = counts
        .into_iter()
        .map(|(words, count)| format!("{count} {words}"));
    let parts = std::iter::once(format!("{} left", counted(left.len(), "pod"))).chain(counts);
    parts.collect::<Vec<_>>().join(", ") + "."
}

/// A printable line about the node, if a program other than Drydock has marked it for a drain. A mere cordon counts.
pub(crate) fn describe(node: &Node, deadline: Option<DeadlineSetting>, now: Timestamp) -> Option<String> {
    if !node_drain::is_drained_by_other(node) {
        return None;
    }
    let first_attempt = Attempts::all(node, now).values().map(|one| one.since).min();
    let evidence = DrainEvidence {
        deadline,
        first_attempt,
        ..DrainEvidence::default()
    };
    let drain = NodeDrain::of(node, &evidence, now)?;
    let ends = |what: &str, window: TimeSpan| match until(window.end(), now) {
        Some(left) => format!(" {what} ends in {left}."),
        None => format!(" {what} has ended."),
    };
    let end = match (drain.notice, drain.limit) {
        (Some(ShutdownNotice::Announced(window)), _) => {
            ends("The termination notice for its machine", window)
        }
        // Show the drainer's time limit only after its first eviction attempt, because the limit starts then.
        (_, Some(limit)) if first_attempt.is_some() => ends("The drainer's time limit", limit),
        _ => String::new(),
    };
    let (name, drainer) = (node.name_any(), node_drain::drainer_name(node)?);
    Some(printable(&format!(
        "Node {name} is marked for a drain by {drainer}.{end}"
    )))
}

#[cfg(test)]
mod tests {
    use drydock_client::nodemaintenance::STATUS_ANNOTATION;
    use drydock_drain::nodes::BRIDGED_DRAIN_ANNOTATION;
    use serde_json::{Value, from_value, json};

    use super::*;

    #[test]
    fn the_drainer_and_a_known_end_are_named() {
        let described = |annotations: Value, spec: Value| {
            let labels = json!({"eks.amazonaws.com/nodegroup": "main"});
            let node = json!({"metadata": {"name": "a", "labels": labels, "annotations": annotations}, "spec": spec});
            let now = "2026-01-01T00:05:00Z".parse().unwrap();
            describe(&from_value(node).unwrap(), Some(DeadlineSetting::Auto), now)
        };
        let cordon = || json!({"unschedulable": true});
        let attempts = json!({"eks": {"since": "2026-01-01T00:00:00Z", "until": "2026-01-01T00:15:00Z"}});
        let taint = json!({"taints": [{"key": "karpenter.sh/disrupted", "effect": "NoSchedule"}]});
        assert_eq!(described(json!({}), json!({})), None);
        assert_eq!(described(json!({STATUS_ANNOTATION: "{}"}), cordon()), None);
        for (annotations, spec, expected) in [
            (json!({}), taint, "karpenter."),
            (json!({}), cordon(), "eks."),
            (
                json!({BRIDGED_DRAIN_ANNOTATION: attempts.to_string()}),
                cordon(),
                "eks. The drainer's time limit ends in 10m.",
            ),
        ] {
            let expected = format!("Node a is marked for a drain by {expected}");
            assert_eq!(described(annotations, spec), Some(expected));
        }
    }
}
