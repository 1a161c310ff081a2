//! A destination for audit events. Its mode decides whether a request waits for its event, and whether a lost event rejects the
//! request.

use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use super::batch::Batches;
use super::output::{Encoded, Output, lost};
use super::settings::Mode;
use crate::metrics::AuditMetrics;

/// How long a request waits for its event to be stored. Delivery continues after this timeout.
const PATIENCE: Duration = Duration::from_secs(30);
/// How many events may be on their way to one destination in the blocking modes.
pub(super) const UNDER_WAY: usize = 1000;

/// The event was not stored, and its request has to be rejected.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct NotStored;

/// How events reach an output.
enum Way {
    Queue(Batches),
    /// Each event is delivered by its own task. The semaphore limits the events in flight.
    Direct {
        under_way: Arc<Semaphore>,
        is_strict: bool,
    },
}

/// An output, and how events reach it.
pub(super) struct Sink {
    /// The name in metrics.
    name: &'static str,
    /// The size limit for an event, in bytes; `None` for no limit.
    pub(super) max_event_bytes: Option<usize>,
    /// Whether events need [`Encoded::legacy`].
    pub(super) needs_legacy: bool,
    output: Arc<dyn Output>,
    way: Way,
    metrics: AuditMetrics,
}

impl Sink {
    /// `name` labels the destination in metrics. `queue` builds the batch queue, and is called only in mode [`Mode::Batch`].
    pub(super) fn new(
        name: &'static str,
        output: Arc<dyn Output>,
        mode: Mode,
        queue: impl FnOnce(Arc<dyn Output>) -> Batches,
        metrics: AuditMetrics,
    ) -> Self {
        let way = match mode {
            Mode::Batch => Way::Queue(queue(Arc::clone(&output))),
            Mode::Blocking | Mode::BlockingStrict => Way::Direct {
                under_way: Arc::new(Semaphore::new(UNDER_WAY)),
                is_strict: mode == Mode::BlockingStrict,
            },
        };
        Self {
            name,
            max_event_bytes: None,
            needs_legacy: false,
            output,
            way,
            metrics,
        }
    }

    /// Stores an event as the mode says: in a queue, or by waiting for the output. It is stored even if the caller stops
    /// waiting.
    ///
    /// # Errors
    /// The event is lost, or not stored after 30 s, and the mode is [`Mode::BlockingStrict`].
    pub(super) async fn store(&self, event: Arc<Encoded>) -> Result<(), NotStored> {
        let Way::Direct { under_way, is_strict } = &self.way else {
            self.offer(event);
            return Ok(());
        };
        let stored = if let Ok(permit) = Arc::clone(under_way).try_acquire_owned() {
            let delivery = tokio::spawn(self.delivery(event, permit));
            matches!(timeout(PATIENCE, delivery).await, Ok(Ok(true)))
        } else {
            self.lost("too many events are under way");
            false
        };
        if stored || !is_strict {
            Ok(())
        } else {
            Err(NotStored)
        }
    }

    /// Stores an event without waiting for it.
    pub(super) fn offer(&self, event: Arc<Encoded>) {
        match &self.way {
            Way::Queue(batches) => batches.offer(event),
            Way::Direct { under_way, .. } => {
                // A connection may be dropped after the runtime has ended.
                let (permit, runtime) = (Arc::clone(under_way).try_acquire_owned(), Handle::try_current());
                match (permit, runtime) {
                    (Ok(permit), Ok(runtime)) => drop(runtime.spawn(self.delivery(event, permit))),
                    _ => self.lost("too many events are under way, or the server ends"),
                }
            }
        }
    }

    fn delivery(
        &self,
        event: Arc<Encoded>,
        permit: OwnedSemaphorePermit,
    ) -> impl Future<Output = bool> + Send + use<> {
        let (output, metrics, name) = (Arc::clone(&self.output), self.metrics.clone(), self.name);
        async move {
            let _under_way = permit;
            let delivered = output.deliver(&[event]).await;
            if let Err(why) = &delivered {
                lost(&metrics, name, 1, why);
            }
            delivered.is_ok()
        }
    }

    /// Counts an event that is lost.
    pub(super) fn lost(&self, why: &str) {
        lost(&self.metrics, self.name, 1, why);
    }

    /// Waits until the events so far are delivered or lost; later ones are lost.
    pub(super) async fn close(&self) {
        match &self.way {
            Way::Queue(batches) => batches.close().await,
            Way::Direct { under_way, .. } => {
                // Holding all permits means that no delivery is in flight. The semaphore is never closed, and has exactly this
                // many.
                let all = u32::try_from(UNDER_WAY).unwrap_or(u32::MAX);
                if let Ok(permits) = under_way.acquire_many(all).await {
                    permits.forget();
                }
            }
        }
    }
}

#[cfg(test)]
mod tests;
