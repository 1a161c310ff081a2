//! Metrics about the EvictionRequests written for pods on nodes with a `NoExecute` taint.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

use crate::runtime::metrics::{Label, MetricSet, registered};

#[derive(Debug)]
pub(super) struct TaintMetrics {
    writes: Family<Label, Counter>,
}

impl MetricSet for TaintMetrics {
    fn new(to: &mut Registry) -> Self {
        Self {
            writes: registered(
                to,
                "drydock_controller_taint_requests",
                "Writes of eviction requests for NoExecute taints, by result: requested, withdrawn or failed",
                Family::default(),
            ),
        }
    }
}

impl TaintMetrics {
    pub(super) fn count(&self, result: &'static str) {
        self.writes.get_or_create(&[("result", result.to_owned())]).inc();
    }
}
