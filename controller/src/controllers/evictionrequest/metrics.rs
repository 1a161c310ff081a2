//! The metrics of eviction requests.

use drydock_client::evictionhook::hook_name;
use drydock_client::evictionrequest::{BLOCKED, EvictionRequest};
use drydock_drain::phrases;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

use crate::cache::request::requester_names;
use crate::cache::stores::Stores;
use crate::runtime::metrics::{Counts, Label, MetricSet, PlainCounter, expose};

/// The counters of the evictionrequest controller. Get them with `Metrics::of`.
#[derive(Debug)]
pub(crate) struct RequestMetrics {
    evictions: Family<Label, PlainCounter>,
}

impl MetricSet for RequestMetrics {
    fn new(to: &mut Registry) -> Self {
        let evictions = Family::<Label, PlainCounter>::default();
        expose(
            &evictions,
            "result",
            &["accepted", "budget", "refused", "throttled", "failed"],
        );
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
    /// Counts an attempt to evict or directly delete a pod, by its result: `accepted`, `budget`, `refused`, `throttled`, or
    /// `failed` when the call ended without a verdict, such as by a timeout.
    pub(crate) fn count_eviction(&self, result: &'static str) {
        self.evictions
            .get_or_create(&[("result", result.to_owned())])
            .0
            .inc();
    }
}

/// Computes the gauges of unfinished EvictionRequests from the cache, at each scrape.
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
    let mut nodes = Counts::new(
        "evictionrequest_controller_unfinished_requests",
        "node",
        "Unfinished eviction requests by the node of their pod, except those of pods in a running wait hook",
    );
    for request in stores.requests.all() {
        if request.is_finished() {
            continue;
        }
        if let Some(pod) = stores.pod_of_request(&request)
            && let Some(node) = &pod.spec.node_name
            && !is_in_running_wait(stores, &request)
        {
            nodes.count(node);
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
        nodes,
    ]
}

/// Whether an EvictionHook with `spec.wait` is giving the pod time to finish its work. False while the request is `Blocked`, as
/// it is if the hook has failed or is at its limit of concurrent pods.
///
/// If the wait resumed just before the eviction, this stays true while the pod terminates, because an accepted eviction does not
/// clear the status message that reports the wait.
fn is_in_running_wait(stores: &Stores, request: &EvictionRequest) -> bool {
    let Some(status) = request
        .status
        .as_ref()
        .filter(|status| !status.is_condition_true(BLOCKED))
    else {
        return false;
    };
    let mut entries = status.interceptors.iter();
    let Some(active) = entries.find(|entry| status.active_interceptors.contains(&entry.name)) else {
        return false;
    };
    let namespace = request.metadata.namespace.as_deref().unwrap_or_default();
    let hook = hook_name(&active.name).and_then(|name| stores.hooks.get(namespace, name));
    // A hook's wait that has completed can resume just before the eviction. A replica of the controller remembers only the
    // resumed waits that it has found itself, so detect them by the active interceptor's message, which every replica sees.
    let has_begun_again = |hook| phrases::is_resumed_wait(&active.message, hook);
    hook.is_some_and(|hook| hook.spec.wait.is_some())
        || status
            .processed_interceptors
            .iter()
            .filter_map(|name| hook_name(name))
            .any(has_begun_again)
}
