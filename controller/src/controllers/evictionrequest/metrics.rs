//! The metrics of eviction requests.

use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

use crate::cache::request::requester_names;
use crate::cache::stores::Stores;
use crate::runtime::metrics::{Counts, Label, MetricSet, PlainCounter};

/// The counters. Get them with `Metrics::of`.
#[derive(Debug)]
pub struct RequestMetrics {
    evictions: Family<Label, PlainCounter>,
}

impl MetricSet for RequestMetrics {
    fn new(to: &mut Registry) -> Self {
        let evictions = Family::<Label, PlainCounter>::default();
        for (name, help) in [
            (
                "evictionrequest_controller_imperative_evictions",
                "Calls of the eviction API by result",
            ),
            (
                "evictionrequest_controller_evictions",
                "Calls of the eviction API by result, under the name for v1alpha1",
            ),
            (
                "evacuation_controller_evictions",
                "Calls of the eviction API by result, under the name for Evacuations",
            ),
        ] {
            to.register(name, help, evictions.clone());
        }
        Self { evictions }
    }
}

impl RequestMetrics {
    /// Counts a call of the eviction API by its result: `accepted`, `budget`, `refused`, or `failed` when the API
    /// did not decide.
    pub fn count_eviction(&self, result: &'static str) {
        self.evictions
            .get_or_create(&[("result", result.to_owned())])
            .0
            .inc();
    }
}

/// Counts objects, at each scrape.
pub(super) fn counts(stores: &Stores) -> Vec<Counts> {
    let mut active = Counts::new(
        "evictionrequest_controller_active_interceptor",
        "interceptor",
        "Unfinished eviction requests by active interceptor",
    );
    let mut processed = Counts::new(
        "evictionrequest_controller_processed_interceptor",
        "interceptor",
        "Unfinished eviction requests by processed interceptor",
    );
    let mut requesters = Counts::new(
        "evictionrequest_controller_active_requester",
        "requester",
        "Unfinished eviction requests by requester",
    );
    let mut targets = Counts::new(
        "evictionrequest_controller_pod_interceptors",
        "interceptor",
        "Unfinished eviction requests by the interceptors of their pods",
    );
    for request in stores.requests.all() {
        if request.is_finished() {
            continue;
        }
        for name in requester_names(&request) {
            requesters.count(name);
        }
        let Some(status) = &request.status else { continue };
        for name in &status.active_interceptors {
            active.count(name);
        }
        for name in &status.processed_interceptors {
            processed.count(name);
        }
        for target in &status.target_interceptors {
            targets.count(&target.name);
        }
    }
    let mut evacuator = Counts::new(
        "evacuation_controller_active_evacuator",
        "evacuator",
        "Unfinished Evacuations by active evacuator",
    );
    let mut instigators = Counts::new(
        "evacuation_controller_active_instigator",
        "instigator",
        "Unfinished Evacuations by instigator",
    );
    let mut declared = Counts::new(
        "evacuation_controller_pod_evacuators",
        "evacuator",
        "Unfinished Evacuations by the evacuators of their pods",
    );
    evacuator.samples.clone_from(&active.samples);
    instigators.samples.clone_from(&requesters.samples);
    declared.samples.clone_from(&targets.samples);
    vec![
        active,
        processed,
        requesters,
        targets,
        evacuator,
        instigators,
        declared,
    ]
}
