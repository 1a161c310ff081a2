//! Holds the audit policy and the destinations ("sinks": the log and the webhook), and encodes each event for every destination.

use std::sync::Arc;
use std::time::Duration;

use drydock_machinery::clock::Clock;
use futures_util::future::join_all;
use tokio::time::timeout;
use tokio_util::task::TaskTracker;

use super::batch::BatchQueue;
use super::error::AuditError;
use super::event::{Event, TRUNCATED_ANNOTATION};
use super::file::LogOutput;
use super::output::{EncodedEvent, count_lost};
use super::policy::{AuditPolicy, Route};
use super::settings::{AuditSettings, BatchSettings, LogFormat, LogSettings, WebhookSettings};
use super::sink::{NotStored, Sink};
use super::webhook::WebhookOutput;
use crate::metrics::AuditMetrics;

/// Values of the `plugin` label in metrics, as in kube-apiserver. `TRUNCATE` counts events that are dropped for their size.
pub(super) const LOG: &str = "log";
const WEBHOOK: &str = "webhook";
const TRUNCATE: &str = "truncate";
/// How long shutdown waits for events to be delivered.
const CLOSE_GRACE: Duration = Duration::from_secs(10);

/// The encoded event for each sink, in the order of `Auditor::sinks`. An entry is `None` if the event exceeds that sink's size
/// limit even without the request and response bodies.
pub(super) struct SinkEncodings(pub(super) Vec<Option<Arc<EncodedEvent>>>);

/// The audit log of a server.
pub struct Auditor {
    pub(super) policy: AuditPolicy,
    pub(super) sinks: Vec<Sink>,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) metrics: AuditMetrics,
    /// The background tasks that encode and store events. Shutdown waits for them.
    pub(super) background_tasks: TaskTracker,
}

impl std::fmt::Debug for Auditor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Auditor")
            .field("policy", &self.policy)
            .finish_non_exhaustive()
    }
}

impl Auditor {
    /// Reads the policy and opens the destinations.
    pub async fn start(
        settings: &AuditSettings,
        clock: Arc<dyn Clock>,
        metrics: AuditMetrics,
    ) -> Result<Arc<Self>, AuditError> {
        let policy = AuditPolicy::read(&settings.policy)?;
        let mut sinks = Vec::new();
        if let Some(log) = &settings.log {
            sinks.push(log_sink(log, &clock, &metrics)?);
        }
        if let Some(webhook) = &settings.webhook {
            sinks.push(webhook_sink(webhook, &metrics).await?);
        }
        Ok(Arc::new(Self {
            policy,
            sinks,
            clock,
            metrics,
            background_tasks: TaskTracker::new(),
        }))
    }

    /// Warnings about the entries of the audit policy that have no effect on a server with these routes.
    pub fn warnings(&self, routes: &[Route]) -> Vec<String> {
        self.policy.warnings(routes)
    }

    /// Counts a request that is rejected because its audit event could not be stored.
    pub fn rejected(&self) {
        self.metrics.rejected();
    }

    /// Encodes an event for every destination.
    pub(super) fn encode(&self, event: &mut Event<'_>) -> Option<SinkEncodings> {
        self.metrics.count_event();
        let legacy = if self.sinks.iter().any(|sink| sink.needs_legacy) {
            event.to_line()
        } else {
            String::new()
        };
        // This `?` never returns early: an event holds only strings and JSON that was already parsed, so encoding cannot fail.
        let whole = Arc::new(EncodedEvent {
            json: event.to_json().ok()?,
            legacy,
        });
        let mut reduced: Option<Arc<EncodedEvent>> = None;
        let mut encodings = Vec::with_capacity(self.sinks.len());
        for sink in &self.sinks {
            let limit = sink.max_event_bytes.unwrap_or(usize::MAX);
            if whole.json.len() <= limit {
                encodings.push(Some(Arc::clone(&whole)));
                continue;
            }
            let smaller = if let Some(reduced) = &reduced {
                Arc::clone(reduced)
            } else {
                event.request_object = None;
                event.response_object = None;
                event
                    .annotations
                    .insert(TRUNCATED_ANNOTATION.to_owned(), "true".to_owned());
                let legacy = whole.legacy.clone();
                let json = event.to_json().ok()?;
                Arc::clone(reduced.insert(Arc::new(EncodedEvent { json, legacy })))
            };
            encodings.push(if smaller.json.len() <= limit {
                Some(smaller)
            } else {
                count_lost(
                    &self.metrics,
                    TRUNCATE,
                    1,
                    "the event is too large even without bodies",
                );
                None
            });
        }
        Some(SinkEncodings(encodings))
    }

    /// Counts one lost event for each destination.
    pub(super) fn count_lost(&self, why: &str) {
        for sink in &self.sinks {
            sink.count_lost(why);
        }
    }

    pub(super) async fn store(&self, SinkEncodings(events): &SinkEncodings) -> Result<(), NotStored> {
        let stores = self
            .sinks
            .iter()
            .zip(events)
            .map(async |(sink, event)| match event {
                Some(event) => sink.store(Arc::clone(event)).await,
                None if sink.is_strict() => Err(NotStored),
                None => Ok(()),
            });
        join_all(stores).await.into_iter().collect()
    }

    pub(super) fn store_without_waiting(&self, SinkEncodings(events): &SinkEncodings) {
        for (sink, event) in self.sinks.iter().zip(events) {
            if let Some(event) = event {
                sink.store_without_waiting(Arc::clone(event));
            }
        }
    }

    /// Waits up to 10 s for the pending events to be delivered. Call it at shutdown, after the last request has ended.
    pub async fn close(&self) {
        self.background_tasks.close();
        let all = async {
            self.background_tasks.wait().await;
            join_all(self.sinks.iter().map(Sink::close)).await;
        };
        if timeout(CLOSE_GRACE, all).await.is_err() {
            tracing::error!("audit events were not delivered before the stop");
        }
    }
}

fn log_sink(
    settings: &LogSettings,
    clock: &Arc<dyn Clock>,
    metrics: &AuditMetrics,
) -> Result<Sink, AuditError> {
    let output = Arc::new(LogOutput::start(settings, Arc::clone(clock))?);
    let batches = BatchSettings {
        buffer_size: settings.buffer_size,
        // The log is written one line at a time, so larger batches would save no writes.
        max_size: 1,
        max_wait: Duration::ZERO,
        throttle: None,
        // Send one batch at a time, so that the lines stay in order.
        parallel: 1,
    };
    let queue_metrics = metrics.clone();
    let queue = |output| BatchQueue::start(LOG, output, batches, None, queue_metrics);
    let mut sink = Sink::new(LOG, output, settings.mode, queue, metrics.clone());
    sink.max_event_bytes = settings.truncate.map(|truncate| truncate.max_event_bytes);
    sink.needs_legacy = settings.format == LogFormat::Legacy;
    Ok(sink)
}

async fn webhook_sink(settings: &WebhookSettings, metrics: &AuditMetrics) -> Result<Sink, AuditError> {
    let output = Arc::new(WebhookOutput::start(settings).await?);
    let max_bytes = settings.truncate.map(|truncate| truncate.max_batch_bytes);
    let (batches, queue_metrics) = (settings.batch, metrics.clone());
    let queue = |output| BatchQueue::start(WEBHOOK, output, batches, max_bytes, queue_metrics);
    let mut sink = Sink::new(WEBHOOK, output, settings.mode, queue, metrics.clone());
    sink.max_event_bytes = settings.truncate.map(|truncate| truncate.max_event_bytes);
    Ok(sink)
}
