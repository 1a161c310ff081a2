//! The metrics of the bridge, our admission webhook for evictions.

use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;

use crate::runtime::metrics::{Label, MetricSet, durations, expose, registered};

/// Every outcome of a review.
const OUTCOMES: [&str; 17] = [
    "absent",
    "agent_needed",
    "deadline",
    "done",
    "dry_run",
    "evicted",
    "failed",
    "no_interceptors",
    "not_applicable",
    "not_draining",
    "own",
    "own_pod",
    "refused",
    "server_needed",
    "throttled",
    "unprotected",
    "waiting",
];

/// The bridge's metrics. Get them with `Metrics::of`.
#[derive(Debug)]
pub(crate) struct BridgeMetrics {
    reviews: Family<Label, Counter>,
    review_duration: Family<Label, Histogram, fn() -> Histogram>,
    bridge_requests: Family<Label, Counter>,
    evictions: Family<[(&'static str, &'static str); 2], Counter>,
    unreachable: Gauge,
}

impl MetricSet for BridgeMetrics {
    fn new(to: &mut Registry) -> Self {
        Self {
            reviews: registered(
                to,
                "eviction_bridge_reviews",
                "Reviews of evictions by outcome",
                Family::default(),
            ),
            review_duration: registered(
                to,
                "eviction_bridge_review_duration_seconds",
                "Time a review of an eviction takes, by outcome",
                durations(),
            ),
            evictions: registered(
                to,
                "eviction_bridge_evictions",
                "Finished evictions through the bridge, by outcome and by why the pod was not surged",
                Family::default(),
            ),
            unreachable: registered(
                to,
                "eviction_bridge_unreachable",
                "1 in the leader while its self-test finds that kube-apiserver does not reach the bridge",
                Gauge::default(),
            ),
            bridge_requests: registered(
                to,
                "eviction_bridge_requests",
                "Writes of eviction requests by the bridge: created, renewed, replaced",
                Family::default(),
            ),
        }
    }
}

impl BridgeMetrics {
    /// Counts a review of an eviction by its outcome, and how long it took.
    pub(crate) fn count_review(&self, outcome: &'static str, took: Duration) {
        debug_assert!(OUTCOMES.contains(&outcome), "{outcome} is not listed");
        self.reviews
            .get_or_create(&[("outcome", outcome.to_owned())])
            .inc();
        self.review_duration
            .get_or_create(&[("outcome", outcome.to_owned())])
            .observe(took.as_secs_f64());
    }

    /// Sets the gauge that says whether the self-test has found kube-apiserver unable to reach the bridge.
    pub(crate) fn set_unreachable(&self, is_unreachable: bool) {
        self.unreachable.set(is_unreachable.into());
    }

    /// Counts an evicted pod, by its outcome and by why it got no replacement before its eviction.
    pub(crate) fn count_eviction(&self, outcome: &'static str, cause: &'static str) {
        self.evictions
            .get_or_create(&[("outcome", outcome), ("cause", cause)])
            .inc();
    }

    /// Creates every series with the value 0. Prometheus sees the first increase of a series only if it has scraped a 0 before.
    pub(crate) fn expose_series(&self, evictions: &[(&'static str, &'static str)]) {
        for &(outcome, cause) in evictions {
            self.evictions
                .get_or_create(&[("outcome", outcome), ("cause", cause)])
                .inc_by(0);
        }
        expose(&self.reviews, "outcome", &OUTCOMES);
        expose(&self.review_duration, "outcome", &OUTCOMES);
        expose(
            &self.bridge_requests,
            "write",
            &["created", "renewed", "replaced"],
        );
    }

    /// Counts the bridge's write of an EvictionRequest: `created`, `renewed` or `replaced`.
    pub(crate) fn count_bridge_request(&self, write: &'static str) {
        self.bridge_requests
            .get_or_create(&[("write", write.to_owned())])
            .inc();
    }
}
