//! The metrics of rollouts.

use std::fmt;
use std::sync::Arc;

use drydock_client::noderollout::{BLOCKED, FAILED, NodeRollout, Phase};
use drydock_drain::rollout::{condition, entries, is_complete};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

use super::children::name_of;
use crate::runtime::informer::Store;
use crate::runtime::metrics::{Counts, Label, MetricSet, registered};

/// The counters. Get them with `Metrics::of`.
#[derive(Debug)]
pub(crate) struct RolloutMetrics {
    results: Family<Label, Counter>,
}

impl MetricSet for RolloutMetrics {
    fn new(to: &mut Registry) -> Self {
        Self {
            results: registered(
                to,
                "noderollout_controller_node_results",
                "Nodes that rollouts have ended, by result",
                Family::default(),
            ),
        }
    }
}

impl RolloutMetrics {
    /// Counts a node that is done, has failed or is gone.
    pub(crate) fn count_result(&self, result: &Phase) {
        self.results
            .get_or_create(&[("result", result.to_string())])
            .inc();
    }
}

/// Counts the rollouts and their nodes for the gauges. Called at each scrape.
pub(super) fn counts(store: &Store<NodeRollout>) -> Vec<Counts> {
    if !store.is_synced() {
        return Vec::new();
    }
    // Export a series for each of `values` even if its count is zero, so that a query finds the series while nothing is in that
    // state.
    let gauge = |name, label, help, values: &[&str]| {
        let mut counts = Counts::new(name, label, help);
        counts
            .samples
            .extend(values.iter().map(|value| ((*value).to_owned(), 0)));
        counts
    };
    let mut rollouts = gauge(
        "noderollout_controller_rollouts",
        "state",
        "Rollouts by state",
        &["Progressing", "Blocked", "Failed", "Complete"],
    );
    let mut blocked = gauge(
        "noderollout_controller_blocked_rollouts",
        "reason",
        "Blocked rollouts by reason",
        &["Limit"],
    );
    let mut nodes = gauge(
        "noderollout_controller_nodes",
        "phase",
        "Nodes that rollouts have not finished, by phase",
        &["Pending", "Draining", "Acting", "Verifying", "Failed"],
    );
    for rollout in store.all() {
        rollouts.count(state(&rollout));
        if let Some(reason) = true_reason(&rollout, BLOCKED) {
            blocked.count(reason);
        }
        let pending = rollout.status.as_ref().map_or(0, |status| status.counts.pending);
        *nodes.samples.entry(Phase::Pending.to_string()).or_default() += i64::from(pending);
        for entry in entries(&rollout) {
            nodes.count(entry.phase.as_str());
        }
    }
    vec![rollouts, blocked, nodes]
}

/// The reason of the condition, if it is True.
fn true_reason<'a>(rollout: &'a NodeRollout, type_: &str) -> Option<&'a str> {
    let found = condition(rollout, type_).filter(|one| one.status == "True");
    found.map(|one| one.reason.as_str())
}

fn state(rollout: &NodeRollout) -> &'static str {
    match (true_reason(rollout, FAILED), true_reason(rollout, BLOCKED)) {
        _ if is_complete(rollout) => "Complete",
        (Some(_), _) => "Failed",
        (None, Some(_)) => "Blocked",
        (None, None) => "Progressing",
    }
}

/// The gauges with a series for each rollout, and for the nodes that its status names, so that alerts can name them. Label values
/// need no escaping, because drydock-apiserver validates them.
#[derive(Debug)]
pub(super) struct RolloutInfoGauges(pub(super) Store<NodeRollout>);

impl Collector for RolloutInfoGauges {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let rollouts = self.0.all();
        if rollouts.is_empty() {
            return Ok(());
        }
        let (name, help) = (
            "noderollout_controller_rollout_state",
            "1 for each rollout, with its state and the reason why it is blocked",
        );
        let mut states = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for rollout in &rollouts {
            let reason = true_reason(rollout, BLOCKED).unwrap_or_default();
            let labels = [
                ("rollout", name_of(&**rollout)),
                ("state", state(rollout)),
                ("reason", reason),
            ];
            states.encode_family(&labels)?.encode_gauge(&1_i64)?;
        }
        encode_outcomes(&rollouts, &mut encoder)?;
        encode_still_triggered(&rollouts, &mut encoder)?;
        if rollouts.iter().all(|rollout| entries(rollout).is_empty()) {
            return Ok(());
        }
        let (name, help) = (
            "noderollout_controller_rollout_node",
            "1 for each active or failed node of a rollout, with its phase",
        );
        let mut nodes = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for rollout in &rollouts {
            for entry in entries(rollout) {
                let (name, phase) = (name_of(&**rollout), entry.phase.as_str());
                let labels = [("rollout", name), ("node", entry.name.as_str()), ("phase", phase)];
                nodes.encode_family(&labels)?.encode_gauge(&1_i64)?;
            }
        }
        Ok(())
    }
}

fn encode_outcomes(rollouts: &[Arc<NodeRollout>], encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let (name, help) = (
        "noderollout_controller_rollout_outcomes",
        "Nodes of each rollout, by outcome",
    );
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
    for rollout in rollouts {
        let counts = rollout.status.as_ref().map_or_default(|status| status.counts);
        for (outcome, count) in [
            ("Pending", counts.pending),
            ("Active", counts.active),
            ("Done", counts.done),
            ("Failed", counts.failed),
            ("Skipped", counts.skipped),
            ("Gone", counts.gone),
        ] {
            let labels = [("rollout", name_of(&**rollout)), ("outcome", outcome)];
            family.encode_family(&labels)?.encode_gauge(&i64::from(count))?;
        }
    }
    Ok(())
}

fn encode_still_triggered(rollouts: &[Arc<NodeRollout>], encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let mut samples = Vec::new();
    for rollout in rollouts {
        let nodes = rollout
            .status
            .iter()
            .flat_map(|status| &status.still_triggered_nodes);
        samples.extend(nodes.map(|node| [("rollout", name_of(&**rollout)), ("node", node.as_str())]));
    }
    if samples.is_empty() {
        return Ok(());
    }
    let (name, help) = (
        "noderollout_controller_still_triggered_node",
        "1 for each node whose trigger has stayed true through its action",
    );
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
    for labels in &samples {
        family.encode_family(labels)?.encode_gauge(&1_i64)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fixtures::typed;

    #[test]
    fn gauges_name_the_rollout_and_its_nodes() {
        let blocked = json!({"type": "Blocked", "status": "True", "reason": "Budget", "message": "",
            "lastTransitionTime": "2026-01-01T00:00:00Z"});
        let rollout = typed(json!({"metadata": {"name": "kernel"},
            "status": {"nodes": [{"name": "n1", "phase": "Draining"}], "conditions": [blocked],
                "counts": {"pending": 2, "active": 1, "done": 3, "failed": 0, "skipped": 4, "gone": 5}, "stillTriggeredNodes": ["n2"]}}));
        let (mut registry, mut text) = (Registry::default(), String::new());
        registry.register_collector(Box::new(RolloutInfoGauges(Store::synced_with(vec![rollout]))));
        prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
        let samples: Vec<_> = text.lines().filter(|line| !line.starts_with('#')).collect();
        assert_eq!(
            samples,
            [
                r#"noderollout_controller_rollout_state{rollout="kernel",state="Blocked",reason="Budget"} 1"#,
                r#"noderollout_controller_rollout_outcomes{rollout="kernel",outcome="Pending"} 2"#,
                r#"noderollout_controller_rollout_outcomes{rollout="kernel",outcome="Active"} 1"#,
                r#"noderollout_controller_rollout_outcomes{rollout="kernel",outcome="Done"} 3"#,
                r#"noderollout_controller_rollout_outcomes{rollout="kernel",outcome="Failed"} 0"#,
                r#"noderollout_controller_rollout_outcomes{rollout="kernel",outcome="Skipped"} 4"#,
                r#"noderollout_controller_rollout_outcomes{rollout="kernel",outcome="Gone"} 5"#,
                r#"noderollout_controller_still_triggered_node{rollout="kernel",node="n2"} 1"#,
                r#"noderollout_controller_rollout_node{rollout="kernel",node="n1",phase="Draining"} 1"#,
            ]
        );
    }
}
