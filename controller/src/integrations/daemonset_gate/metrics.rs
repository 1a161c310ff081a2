//! The metrics of the scheduling gate that keeps new DaemonSet pods off nodes that are being drained.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

use crate::runtime::metrics::{Label, MetricSet, registered};

#[derive(Debug)]
pub(super) struct GateMetrics {
    pods: Family<Label, Counter>,
}

impl MetricSet for GateMetrics {
    fn new(to: &mut Registry) -> Self {
        Self {
            pods: registered(
                to,
                "drydock_controller_daemonset_gate_pods",
                "DaemonSet pods by what the scheduling gate did with them: admitted, gated, released, deleted, failed",
                Family::default(),
            ),
        }
    }
}

impl GateMetrics {
    pub(super) fn count(&self, action: &'static str) {
        self.pods.get_or_create(&[("action", action.to_owned())]).inc();
    }
}
