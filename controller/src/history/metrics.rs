//! Counts the outages of the history, which itself reaches back only a week. Only the recorder counts, so the metrics add up over
//! the controller's replicas.

use drydock_drain::history::{OutageIncrement, Outcome};

use crate::runtime::metrics::{LabeledCounter, Metrics};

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

/// Creates every series at 0. Prometheus would miss the first increase of a series that appears with it.
pub(super) fn expose(metrics: &Metrics) {
    for cause in Outcome::ALL {
        metrics.counter(&OUTAGES, [cause.name()]);
        metrics.counter(&SECONDS, [cause.name()]);
    }
}

pub(super) fn count(metrics: &Metrics, increment: OutageIncrement) {
    let cause = [increment.cause.name()];
    metrics.counter(&OUTAGES, cause).inc_by(increment.is_new.into());
    metrics.counter(&SECONDS, cause).inc_by(increment.seconds);
}
