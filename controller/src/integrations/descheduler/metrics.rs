//! The metrics of nominations, with which other programs propose pods for eviction.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

use super::plan::Outcome;
use crate::runtime::metrics::{Label, MetricSet, expose, registered};

/// The counters. Get them with `Metrics::of`.
#[derive(Debug)]
pub struct NominationMetrics {
    nominations: Family<Label, Counter>,
}

impl MetricSet for NominationMetrics {
    fn new(to: &mut Registry) -> Self {
        let nominations = Family::default();
        expose(&nominations, "outcome", &Outcome::ALL.map(Outcome::name));
        Self {
            nominations: registered(
                to,
                "descheduling_nominations",
                "Pods that programs have nominated for eviction, by outcome",
                nominations,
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
