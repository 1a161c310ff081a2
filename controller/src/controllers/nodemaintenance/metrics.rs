//! The metrics of node maintenances.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

use crate::cache::node_state;
use crate::cache::stores::Stores;
use crate::runtime::metrics::{Counts, Label, MetricSet, registered};

/// The counters. Get them with `Metrics::of`.
#[derive(Debug)]
pub struct MaintenanceMetrics {
    requests: Counter,
    repairs: Family<Label, Counter>,
}

impl MetricSet for MaintenanceMetrics {
    fn new(to: &mut Registry) -> Self {
        Self {
            requests: registered(
                to,
                "nodemaintenance_controller_eviction_requests",
                "Eviction requests created or joined for node maintenances",
                Counter::default(),
            ),
            repairs: registered(
                to,
                "nodemaintenance_controller_repairs",
                "Finalizers and node records that were lost and restored",
                Family::default(),
            ),
        }
    }
}

impl MaintenanceMetrics {
    /// Counts an eviction request created or joined for a maintenance.
    pub fn count_request(&self) {
        self.requests.inc();
    }

    /// Counts something that was lost and restored: `finalizer` of a maintenance, or `record` of a node.
    pub fn count_repair(&self, what: &'static str) {
        self.repairs.get_or_create(&[("what", what.to_owned())]).inc();
    }
}

/// Counts objects, at each scrape.
pub(super) fn counts(stores: &Stores) -> Vec<Counts> {
    let mut maintenances = Counts::new(
        "nodemaintenance_controller_maintenances",
        "stage",
        "Node maintenances by stage",
    );
    for maintenance in stores.maintenances.all() {
        maintenances.count(maintenance.spec.stage.as_str());
    }
    let mut nodes = Counts::new(
        "nodemaintenance_controller_nodes",
        "drained",
        "Nodes under maintenance by whether they are drained",
    );
    let mut held = Counts::new(
        "nodemaintenance_controller_held_nodes",
        "cause",
        "Nodes that stay cordoned because their maintenance vanished without having been completed",
    );
    // An alert reads it: it is there before the first such node, too.
    held.samples.insert("vanished".to_owned(), 0);
    for node in stores.nodes.all() {
        if let Some(record) = node_state::record(&node) {
            if !record.vanished.is_empty() {
                held.count("vanished");
            }
            nodes.count(if record.is_drained() { "true" } else { "false" });
        }
    }
    vec![maintenances, nodes, held]
}
