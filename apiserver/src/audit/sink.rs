//! A destination for audit events. The destination's mode decides whether a request waits until its events are stored, and
//! whether losing the `RequestReceived` event rejects the request.

use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use super::batch::BatchQueue;
use super::output::{AuditOutput, EncodedEvent, count_lost};
use super::settings::Mode;
use crate::metrics::AuditMetrics;

/// How long a request waits for its event to be stored. Delivery continues after this timeout.
const STORE_TIMEOUT: Duration = Duration::from_secs(30);
/// The most events in flight to one destination in the blocking modes. Further events are dropped and counted as lost.
pub(super) const MAX_IN_FLIGHT: usize = 1000;

/// A destination in mode `blocking-strict` did not store the event.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct NotStored;

/// How events reach an output.
enum DeliveryMode {
    Queue(BatchQueue),
    /// Each event is delivered by its own task. The semaphore limits the events in flight.
    Direct {
        in_flight: Arc<Semaphore>,
        is_strict: bool,
    },
}

/// A destination of audit events: an output (the log or the webhook) and its delivery mode.
pub(super) struct Sink {
    /// The destination's name in metrics.
    name: &'static str,
    /// The size limit for an event, in bytes; `None` for no limit.
    pub(super) max_event_bytes: Option<usize>,
    /// Whether this destination is a log with `--audit-log-format=legacy`, so that events must also be encoded as text lines.
    pub(super) needs_legacy: bool,
    output: Arc<dyn AuditOutput>,
    delivery_mode: DeliveryMode,
    metrics: AuditMetrics,
}

impl Sink {
    /// `name` labels the destination in metrics. `queue` builds the batch queue, and is called only in mode [`Mode::Batch`].
    pub(super) fn new(
        name: &'static str,
        output: Arc<dyn AuditOutput>,
        mode: Mode,
        queue: impl FnOnce(Arc<dyn AuditOutput>) -> BatchQueue,
        metrics: AuditMetrics,
    ) -> Self {
        let delivery_mode = match mode {
            Mode::Batch => DeliveryMode::Queue(queue(Arc::clone(&output))),
            Mode::Blocking | Mode::BlockingStrict => DeliveryMode::Direct {
                in_flight: Arc::new(Semaphore::new(MAX_IN_FLIGHT)),
                is_strict: mode == Mode::BlockingStrict,
            },
        };
        Self {
            name,
            max_event_bytes: None,
            needs_legacy: false,
            output,
            delivery_mode,
            metrics,
        }
    }

    /// Whether the mode is [`Mode::BlockingStrict`].
    pub(super) fn is_strict(&self) -> bool {
        matches!(self.delivery_mode, DeliveryMode::Direct { is_strict: true, .. })
    }

    /// Queues the event in batch mode, and otherwise waits until the output has stored it. Delivery continues even if the caller
    /// stops waiting.
    ///
    /// # Errors
    /// Only in mode [`Mode::BlockingStrict`]: the event is lost, or is still not stored after 30 s.
    pub(super) async fn store(&self, event: Arc<EncodedEvent>) -> Result<(), NotStored> {
        let DeliveryMode::Direct { in_flight, is_strict } = &self.delivery_mode else {
            self.store_without_waiting(event);
            return Ok(());
        };
        let stored = if let Ok(permit) = Arc::clone(in_flight).try_acquire_owned() {
            let delivery = tokio::spawn(self.delivery(event, permit));
            matches!(timeout(STORE_TIMEOUT, delivery).await, Ok(Ok(true)))
        } else {
            self.count_lost("too many events are under way");
            false
        };
        if stored || !is_strict {
            Ok(())
        } else {
            Err(NotStored)
        }
    }

    pub(super) fn store_without_waiting(&self, event: Arc<EncodedEvent>) {
        match &self.delivery_mode {
            DeliveryMode::Queue(batches) => batches.enqueue_or_drop(event),
            DeliveryMode::Direct { in_flight, .. } => {
                // Use `try_current`, because this can be called while a connection is dropped after the runtime has shut down.
                let (permit, runtime) = (Arc::clone(in_flight).try_acquire_owned(), Handle::try_current());
                match (permit, runtime) {
                    (Ok(permit), Ok(runtime)) => drop(runtime.spawn(self.delivery(event, permit))),
                    _ => self.count_lost("too many events are under way, or the server ends"),
                }
            }
        }
    }

    fn delivery(
        &self,
        event: Arc<EncodedEvent>,
        permit: OwnedSemaphorePermit,
    ) -> impl Future<Output = bool> + Send + use<> {
        let (output, metrics, name) = (Arc::clone(&self.output), self.metrics.clone(), self.name);
        async move {
            let _permit = permit;
            let delivered = output.deliver(&[event]).await;
            if let Err(why) = &delivered {
                count_lost(&metrics, name, 1, why);
            }
            delivered.is_ok()
        }
    }

    /// Counts an event that is lost.
    pub(super) fn count_lost(&self, why: &str) {
        count_lost(&self.metrics, self.name, 1, why);
    }

    /// Waits until all pending events are delivered or lost. Events that arrive afterwards are counted as lost.
    pub(super) async fn close(&self) {
        match &self.delivery_mode {
            DeliveryMode::Queue(batches) => batches.close().await,
            DeliveryMode::Direct { in_flight, .. } => {
                // Acquire all permits, which succeeds once no delivery is in flight. Keep them, so that no further delivery can
                // start. Acquiring cannot fail, because the semaphore is never closed.
                let all = u32::try_from(MAX_IN_FLIGHT).unwrap_or(u32::MAX);
                if let Ok(permits) = in_flight.acquire_many(all).await {
                    permits.forget();
                }
            }
        }
    }
}

#[cfg(test)]
mod tests;
