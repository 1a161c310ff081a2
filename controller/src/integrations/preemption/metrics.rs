//! The metrics of the webhook that reviews the scheduler's deletions of preemption victims.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

use crate::runtime::metrics::{Label, MetricSet, registered};

#[derive(Debug)]
pub(super) struct PreemptionMetrics {
    reviews: Family<Label, Counter>,
}

impl MetricSet for PreemptionMetrics {
    fn new(to: &mut Registry) -> Self {
        Self {
            reviews: registered(
                to,
                "drydock_controller_preemption_reviews",
                "Reviews of the scheduler's pod deletions by outcome",
                Family::default(),
            ),
        }
    }
}

impl PreemptionMetrics {
    pub(super) fn count(&self, outcome: &'static str) {
        self.reviews
            .get_or_create(&[("outcome", outcome.to_owned())])
            .inc();
    }
}
