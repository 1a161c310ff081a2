//! What all controllers share.

use std::sync::Arc;

use drydock_machinery::clock::Clock;

use crate::cache::request_labels::RequestLabels;
use crate::cache::stores::Stores;
use crate::runtime::api::Clients;
use crate::runtime::events::EventRecorder;
use crate::runtime::metrics::Metrics;

/// The parts of the process that controllers use.
#[derive(Debug)]
pub struct Context {
    /// The last known state of the watched kinds.
    pub stores: Stores,
    /// The clients of both APIs.
    pub clients: Clients,
    /// The recorder of Events.
    pub events: EventRecorder,
    /// The metrics.
    pub metrics: Metrics,
    /// Which labels requests have from their pods.
    pub labels: RequestLabels,
    /// The clock. It shows the time of drydock-apiserver, which rejects times that differ from its own.
    pub clock: Arc<dyn Clock>,
}
