//! Counts the outages of the history, which itself reaches back only a week. Only the recorder counts, so the metrics add up over
//! the controller's replicas.

use std::sync::Arc;

use drydock_drain::history::{OutageIncrement, Outcome};
use k8s_openapi::api::core::v1::Namespace;
use kube::ResourceExt as _;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

use crate::runtime::informer::Informer;
use crate::runtime::metrics::{Label, LabeledCounter, MetricSet, Metrics, registered};

const OUTAGES: LabeledCounter<1> = LabeledCounter::new(
    "drydock_controller_outages",
    "Times that a workload or its Service had no ready pod in a drain, by the outcome that the report gives as the cause",
    ["cause"],
);
const SECONDS: LabeledCounter<1> = LabeledCounter::new(
    "drydock_controller_outage_seconds",
    "For how long workloads or their Services had no ready pod in drains, by cause",
    ["cause"],
);

struct SecondsByNamespace(Family<Label, Counter>);

impl MetricSet for SecondsByNamespace {
    fn new(to: &mut Registry) -> Self {
        Self(registered(
            to,
            "drydock_controller_namespace_outage_seconds",
            "For how long workloads or their Services had no ready pod in drains, by their namespace",
            Family::default(),
        ))
    }
}

/// Prometheus gives the label `namespace` to the controller's own namespace.
const fn label(namespace: String) -> Label {
    [("workload_namespace", namespace)]
}

/// Creates every series at 0. Prometheus would miss the first increase of a series that appears with it.
pub(super) fn expose(metrics: &Metrics, namespaces: &mut Informer<Namespace>) {
    let seconds: Arc<SecondsByNamespace> = metrics.of();
    namespaces.add_handler(move |change| {
        if let Some(namespace) = &change.new {
            seconds.0.get_or_create_owned(&label(namespace.name_any()));
        } else if let Some(deleted) = &change.old {
            seconds.0.remove(&label(deleted.name_any()));
        }
    });
    for cause in Outcome::ALL {
        metrics.counter(&OUTAGES, [cause.name()]);
        metrics.counter(&SECONDS, [cause.name()]);
    }
}

pub(super) fn count(metrics: &Metrics, increment: OutageIncrement) {
    let cause = [increment.cause.name()];
    metrics.counter(&OUTAGES, cause).inc_by(increment.is_new.into());
    metrics.counter(&SECONDS, cause).inc_by(increment.seconds);
    let by_namespace: Arc<SecondsByNamespace> = metrics.of();
    by_namespace
        .0
        .get_or_create(&label(increment.namespace))
        .inc_by(increment.seconds);
}
