//! Queues audit events, and sends them in batches to an output (the log or the webhook).
//!
//! A batch is sent when it is full, or when its first event has waited long enough. Limits apply to the rate of batches and the
//! number in flight. The queue is bounded in events and in bytes; an event that does not fit is dropped and counted.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use drydock_machinery::token_bucket::TokenBucket;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, sleep_until, timeout_at};
use tokio_util::sync::CancellationToken;

use super::output::{AuditOutput, EncodedEvent, count_lost};
use super::settings::BatchSettings;
use crate::metrics::AuditMetrics;

/// The queue's byte budget is a semaphore. Each permit stands for this many bytes.
const UNIT_BYTES: usize = 1024;
/// The byte budget for all queued and in-flight events, in units of `UNIT_BYTES`.
const QUEUE_UNITS: usize = 64 * 1024;
/// More than a batch ever waits for the rate limit: the lowest rate that the flag allows is one batch in 1,000 s.
const MAX_THROTTLE: Duration = Duration::from_hours(1);
/// The value of the metrics label `plugin` for events that are dropped because the queue is full or closed.
const BUFFERED: &str = "buffered";

/// A queued event, and the permit for its share of the byte budget.
struct QueuedAuditEvent {
    event: Arc<EncodedEvent>,
    bytes_permit: OwnedSemaphorePermit,
}

/// A queue of audit events, and the task that sends them in batches.
pub(super) struct BatchQueue {
    queue: mpsc::Sender<QueuedAuditEvent>,
    units: Arc<Semaphore>,
    closing: CancellationToken,
    task: Mutex<Option<JoinHandle<()>>>,
    metrics: AuditMetrics,
}

impl BatchQueue {
    /// Starts the task that sends batches. `name` labels the output in metrics. A batch larger than `max_bytes` is split.
    pub(super) fn start(
        name: &'static str,
        output: Arc<dyn AuditOutput>,
        settings: BatchSettings,
        max_bytes: Option<usize>,
        metrics: AuditMetrics,
    ) -> Self {
        let (queue, events) = mpsc::channel(settings.buffer_size.max(1));
        let closing = CancellationToken::new();
        let emptier = BatchSender {
            name,
            output,
            settings,
            max_bytes: max_bytes.unwrap_or(usize::MAX),
            closing: closing.clone(),
            metrics: metrics.clone(),
        };
        Self {
            queue,
            units: Arc::new(Semaphore::new(QUEUE_UNITS)),
            closing,
            task: Mutex::new(Some(tokio::spawn(emptier.run(events)))),
            metrics,
        }
    }

    /// Queues an event. If the queue is full or closed, drops the event and counts it as lost.
    pub(super) fn enqueue_or_drop(&self, event: Arc<EncodedEvent>) {
        let units = u32::try_from(event.json.len() / UNIT_BYTES + 1).unwrap_or(u32::MAX);
        let bytes_permit = Arc::clone(&self.units).try_acquire_many_owned(units);
        let added = bytes_permit.is_ok_and(|bytes_permit| {
            self.queue
                .try_send(QueuedAuditEvent { event, bytes_permit })
                .is_ok()
        });
        if !added {
            count_lost(&self.metrics, BUFFERED, 1, "the queue of audit events is full");
        }
    }

    /// Closes the queue, and waits until all its events are delivered or lost.
    pub(super) async fn close(&self) {
        self.closing.cancel();
        let task = self.task.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(task) = task {
            // Ignore the result: joining fails only if the task panicked, and panics are already logged.
            task.await.ok();
        }
    }
}

/// The task that takes events from the queue and delivers them in batches.
struct BatchSender {
    name: &'static str,
    output: Arc<dyn AuditOutput>,
    settings: BatchSettings,
    max_bytes: usize,
    closing: CancellationToken,
    metrics: AuditMetrics,
}

impl BatchSender {
    async fn run(self, mut events: mpsc::Receiver<QueuedAuditEvent>) {
        let rate = self.settings.throttle.map(|throttle| {
            TokenBucket::new(throttle.per_second.into(), throttle.burst.max(1), Instant::now())
        });
        let mut in_flight = JoinSet::new();
        while let Some(collected) = self.collect(&mut events).await {
            for batch in split(collected, self.max_bytes) {
                if let Some(rate) = &rate
                    && let Some(ready_at) = rate.reserve(Instant::now(), MAX_THROTTLE)
                    && ready_at > Instant::now()
                {
                    // The rate limit does not delay a shutdown.
                    self.closing.run_until_cancelled(sleep_until(ready_at)).await;
                }
                if in_flight.len() >= self.settings.parallel {
                    in_flight.join_next().await;
                }
                in_flight.spawn(self.delivery(batch));
            }
            while in_flight.try_join_next().is_some() {}
        }
        while in_flight.join_next().await.is_some() {}
    }

    /// The next batch; none once the queue is closed and empty.
    async fn collect(&self, events: &mut mpsc::Receiver<QueuedAuditEvent>) -> Option<Vec<QueuedAuditEvent>> {
        let first = tokio::select! {
            first = events.recv() => first,
            () = self.closing.cancelled() => {
                // Closing refuses new events. Events that are already queued can still be received.
                events.close();
                events.recv().await
            }
        };
        let mut batch = vec![first?];
        let until = Instant::now() + self.settings.max_wait;
        while batch.len() < self.settings.max_size {
            let next = tokio::select! {
                biased;
                next = timeout_at(until, events.recv()) => next,
                () = self.closing.cancelled() => break,
            };
            match next {
                Ok(Some(event)) => batch.push(event),
                // The queue is closed or the wait is over: send the events collected so far.
                Ok(None) | Err(_) => break,
            }
        }
        Some(batch)
    }

    fn delivery(&self, batch: Vec<QueuedAuditEvent>) -> impl Future<Output = ()> + Send + use<> {
        let (output, metrics, name) = (Arc::clone(&self.output), self.metrics.clone(), self.name);
        async move {
            let (events, _shares): (Vec<_>, Vec<_>) = batch
                .into_iter()
                .map(|queued| (queued.event, queued.bytes_permit))
                .unzip();
            if let Err(why) = output.deliver(&events).await {
                count_lost(&metrics, name, events.len(), &why);
            }
        }
    }
}

/// Splits a batch into parts of at most `max_bytes`. An event that is larger gets a part of its own.
fn split(batch: Vec<QueuedAuditEvent>, max_bytes: usize) -> Vec<Vec<QueuedAuditEvent>> {
    let mut parts: Vec<Vec<QueuedAuditEvent>> = Vec::new();
    let mut bytes = 0;
    for queued in batch {
        let length = queued.event.json.len();
        match parts.last_mut() {
            Some(part) if bytes + length <= max_bytes => {
                bytes += length;
                part.push(queued);
            }
            _ => {
                bytes = length;
                parts.push(vec![queued]);
            }
        }
    }
    parts
}
