//! Metrics about the EvictionRequests that Drydock makes on behalf of other programs: for the *bridge* (Drydock's eviction
//! webhook), and for pods that a descheduler has nominated for eviction.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

use super::ExpiringRequester;
use crate::cache::stores::Stores;
use crate::runtime::metrics::{Counts, Label, MetricSet, PlainCounter, expose, registered};

/// The counters of withdrawals and of requested evictions, by requester. Get them with `Metrics::of`.
#[derive(Debug)]
pub(crate) struct ExpiringRequesterMetrics {
    withdrawals: Family<Label, Counter>,
    evacuations: Family<Label, PlainCounter>,
}

impl MetricSet for ExpiringRequesterMetrics {
    fn new(to: &mut Registry) -> Self {
        Self {
            withdrawals: registered(
                to,
                "drydock_controller_withdrawn_requests",
                "Eviction requests from which a requester was withdrawn because its TTL expired, its drain ended, or its drainer stopped retrying while another pod waited",
                Family::default(),
            ),
            evacuations: registered(
                to,
                "pod_evacuations",
                "Evictions requested by the bridge and for nominations, by requester",
                Family::default(),
            ),
        }
    }
}

impl ExpiringRequesterMetrics {
    /// Starts the requester's series at 0.
    pub(crate) fn expose_series(&self, requester: &'static str) {
        expose(&self.withdrawals, "requester", &[requester]);
        expose(&self.evacuations, "requester", &[requester]);
    }

    /// Counts a withdrawal of the requester from an EvictionRequest. A requester is withdrawn when its TTL expires. The bridge
    /// also withdraws when the drain has ended, or when the draining program has stopped retrying while another pod waits.
    pub(crate) fn count_withdrawal(&self, requester: &'static str) {
        self.withdrawals
            .get_or_create(&[("requester", requester.to_owned())])
            .inc();
    }

    /// Counts an eviction that the bridge, or a descheduler's nomination, has requested.
    pub(crate) fn count_evacuation(&self, requester: &'static str) {
        self.evacuations
            .get_or_create(&[("requester", requester.to_owned())])
            .0
            .inc();
    }
}

/// Counts the unfinished EvictionRequests of each requester. Called at each scrape.
pub(super) fn counts(stores: &Stores, requesters: &[ExpiringRequester]) -> Vec<Counts> {
    let mut evacuations = Counts::new(
        "pod_evacuations_in_progress",
        "requester",
        "Unfinished eviction requests of the bridge and of nominations, by requester",
    );
    for request in stores.requests.all().iter().filter(|one| !one.is_finished()) {
        for requester in requesters {
            if requester.is_requester(request) {
                evacuations.count(requester.name);
            }
        }
    }
    vec![evacuations]
}
