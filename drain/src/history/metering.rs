//! Hands each outage and each of its seconds to the controller's metrics once, also across a change of the recorder.

use jiff::Timestamp;

use super::outcome::Outcome;
use super::record::History;

/// What an outage adds to the metrics.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OutageIncrement {
    /// The namespace of its workload.
    pub namespace: String,
    pub cause: Outcome,
    /// Whether the outage itself is still to be counted.
    pub is_new: bool,
    /// Its seconds that are still to be counted.
    pub seconds: u64,
}

impl History {
    /// Returns what the confirmed outages add to the metrics, and marks that as counted.
    pub fn take_outage_increments(&mut self, now: Timestamp) -> Vec<OutageIncrement> {
        let harms = self.drains.iter_mut().flat_map(|drain| &mut drain.harms);
        let due = harms.filter(|harm| harm.is_metering && !harm.is_unconfirmed);
        due.map(|harm| {
            // Round the whole outage as the report does. Round down until then, so as never to be ahead of that.
            let rounding = if harm.is_ongoing() { 0 } else { 500 };
            let milliseconds = harm.active_until(now).duration_since(harm.since).as_millis();
            let total = u64::try_from((milliseconds + rounding) / 1000).unwrap_or_default();
            let counted = harm.metered_seconds;
            harm.is_metering = harm.is_ongoing();
            harm.metered_seconds = counted.max(Some(total)).filter(|_| harm.is_metering);
            OutageIncrement {
                namespace: harm.workload.namespace.clone(),
                cause: harm.pod_outcome.outcome,
                is_new: counted.is_none(),
                seconds: total.saturating_sub(counted.unwrap_or_default()),
            }
        })
        .collect()
    }
}
