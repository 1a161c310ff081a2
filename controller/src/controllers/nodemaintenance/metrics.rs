//! The metrics of node maintenances.

use drydock_client::nodemaintenance::{NodeMaintenance, Stage};
use drydock_client::reason::Reason;
use kube::ResourceExt;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

use crate::cache::node_state;
use crate::cache::stores::Stores;
use crate::runtime::metrics::{Counts, Label, MetricSet, registered};

/// The counters of the nodemaintenance controller. Get them with `Metrics::of`.
#[derive(Debug)]
pub(crate) struct MaintenanceMetrics {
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
    /// Counts an EvictionRequest that a maintenance has created, or has added itself to as a requester.
    pub(crate) fn count_request(&self) {
        self.requests.inc();
    }

    /// Counts a repair. `what` is `finalizer` for a maintenance's lost finalizer, or `record` for a node's lost status
    /// annotation.
    pub(crate) fn count_repair(&self, what: &'static str) {
        self.repairs.get_or_create(&[("what", what.to_owned())]).inc();
    }
}

/// Computes the gauges of maintenances and their nodes from the caches, at each scrape.
pub(super) fn counts(stores: &Stores) -> Vec<Counts> {
    let mut maintenances = Counts::new(
        "nodemaintenance_controller_maintenances",
        "stage",
        "Node maintenances by stage",
    );
    let mut blocked = Counts::new(
        "nodemaintenance_controller_blocked_since_seconds",
        "maintenance",
        "The Unix time since which a drain has been blocked by something other than a busy pod or a pod of Drydock, or 0",
    );
    for maintenance in stores.maintenances.all() {
        if maintenance.spec.stage == Stage::Drain {
            blocked.samples.insert(
                maintenance.name_any(),
                blocked_since(&maintenance).unwrap_or_default(),
            );
        }
        maintenances.count(maintenance.spec.stage.as_str());
    }
    let mut nodes = Counts::new(
        "nodemaintenance_controller_nodes",
        "drained",
        "Nodes under maintenance by whether they are drained",
    );
    let mut orphaned = Counts::new(
        "nodemaintenance_controller_held_nodes",
        "cause",
        "Nodes that stay cordoned because their maintenance vanished without having been completed",
    );
    // Export the series even at zero, because an alert reads it.
    orphaned.samples.insert("vanished".to_owned(), 0);
    for node in stores.nodes.all() {
        if let Some(record) = node_state::record(&node) {
            if !record.vanished.is_empty() {
                orphaned.count("vanished");
            }
            nodes.count(if record.is_drained() { "true" } else { "false" });
        }
    }
    vec![maintenances, nodes, orphaned, blocked]
}

fn blocked_since(maintenance: &NodeMaintenance) -> Option<i64> {
    let expected = [Reason::BusyPod.as_str(), Reason::OwnPod.as_str()];
    let blockers = maintenance.status.as_ref()?.blockers.iter();
    blockers
        .filter(|blocker| !expected.contains(&blocker.reason.as_str()))
        .filter_map(|blocker| Some(blocker.since.as_ref()?.0.as_second()))
        .min()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fixtures::typed;

    #[test]
    fn the_oldest_blocker_that_needs_a_person_counts() {
        let blocker = |reason: &str, second: u8| json!({"reason": reason, "since": format!("1970-01-01T00:00:0{second}Z")});
        let blockers = [
            blocker("OwnPod", 1),
            blocker("BusyPod", 2),
            blocker("Budget", 3),
            blocker("Budget", 4),
        ];
        for (blockers, expected) in [(&blockers[..2], None), (&blockers[..], Some(3))] {
            assert_eq!(
                blocked_since(&typed(json!({"status": {"blockers": blockers}}))),
                expected
            );
        }
    }
}
