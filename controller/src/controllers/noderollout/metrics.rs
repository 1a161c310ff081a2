//! The metrics of rollouts.

use drydock_client::noderollout::{BLOCKED, FAILED, NodeRollout, Phase};
use drydock_drain::rollout::{condition, entries, is_complete};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

use crate::runtime::informer::Store;
use crate::runtime::metrics::{Counts, Label, MetricSet, registered};

/// The counters. Get them with `Metrics::of`.
#[derive(Debug)]
pub struct RolloutMetrics {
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
    pub fn count_result(&self, result: &Phase) {
        self.results
            .get_or_create(&[("result", result.to_string())])
            .inc();
    }
}

/// Counts objects, at each scrape.
pub(super) fn counts(store: &Store<NodeRollout>) -> Vec<Counts> {
    if !store.is_synced() {
        return Vec::new();
    }
    // Alerts read them: they are there before the first rollout, too.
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
        let true_condition = |type_| condition(&rollout, type_).filter(|one| one.status == "True");
        rollouts.count(match (true_condition(FAILED), true_condition(BLOCKED)) {
            _ if is_complete(&rollout) => "Complete",
            (Some(_), _) => "Failed",
            (None, Some(_)) => "Blocked",
            (None, None) => "Progressing",
        });
        if let Some(condition) = true_condition(BLOCKED) {
            blocked.count(&condition.reason);
        }
        let pending = rollout.status.as_ref().map_or(0, |status| status.counts.pending);
        *nodes.samples.entry(Phase::Pending.to_string()).or_default() += i64::from(pending);
        for entry in entries(&rollout) {
            nodes.count(entry.phase.as_str());
        }
    }
    vec![rollouts, blocked, nodes]
}
