//! The metrics of balanced scale-down.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

use crate::runtime::metrics::{MetricSet, registered};

#[derive(Debug)]
pub(super) struct BalanceMetrics {
    patches: Family<[(&'static str, &'static str); 2], Counter>,
}

impl MetricSet for BalanceMetrics {
    fn new(to: &mut Registry) -> Self {
        Self {
            patches: registered(
                to,
                "drydock_controller_balance_patches",
                "Patches that set or remove a pod's deletion cost for balanced scale-down, by result",
                Family::default(),
            ),
        }
    }
}

impl BalanceMetrics {
    pub(super) fn count_patch(&self, action: &'static str, result: &'static str) {
        self.patches
            .get_or_create(&[("action", action), ("result", result)])
            .inc();
    }
}
