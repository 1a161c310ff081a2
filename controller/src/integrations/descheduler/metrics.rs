//! The metrics of nominations.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

use crate::runtime::metrics::{Label, MetricSet, registered};

/// The counters. Get them with `Metrics::of`.
#[derive(Debug)]
pub struct NominationMetrics {
    nominations: Family<Label, Counter>,
}

impl MetricSet for NominationMetrics {
    fn new(to: &mut Registry) -> Self {
        Self {
            nominations: registered(
                to,
                "descheduling_nominations",
                "Pods that programs have nominated for eviction, by outcome",
                Family::default(),
            ),
        }
    }
}

impl NominationMetrics {
    /// Counts a nominated pod by its outcome.
    pub fn count_nomination(&self, outcome: &'static str) {
        self.nominations
            .get_or_create(&[("outcome", outcome.to_owned())])
            .inc();
    }
}
