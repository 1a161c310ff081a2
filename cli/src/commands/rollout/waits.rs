//! Warns if a NodeRollout's drain timeout can expire while a pod still waits for an EvictionHook or for a surge (a replacement
//! pod that starts before the eviction).

use std::time::Duration;

use drydock_analysis::long_waits::warnings;
use drydock_analysis::preflight::ClusterFacts;
use drydock_client::noderollout::{NodeRolloutSpec, Timeouts};

use crate::terminal::{note, printable};

/// Prints the warnings.
pub(super) fn warn(facts: &ClusterFacts, spec: &NodeRolloutSpec) {
    let seconds = spec.timeouts.drain_seconds.unwrap_or(Timeouts::DRAIN_SECONDS);
    for warning in warnings(facts, Duration::from_secs(seconds.unsigned_abs().into())) {
        note(&printable(&format!("Warning: {warning}")));
    }
}
