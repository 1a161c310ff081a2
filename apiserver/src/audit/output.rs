//! Encoded audit events, the trait for their destinations, and the counting of lost events.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;

use super::settings::LogFormat;
use crate::metrics::AuditMetrics;

#[derive(Debug)]
pub(super) struct EncodedEvent {
    /// A JSON object without `kind` and `apiVersion`.
    pub(super) json: Vec<u8>,
    /// The event in the log format `legacy`; empty if no log uses that format.
    pub(super) legacy: String,
}

impl EncodedEvent {
    /// The event as a log line, including the trailing newline.
    pub(super) fn line(&self, format: LogFormat) -> Bytes {
        let mut line = Vec::with_capacity(self.json.len() + 64);
        match format {
            LogFormat::Legacy => line.extend_from_slice(self.legacy.as_bytes()),
            LogFormat::Json => {
                line.extend_from_slice(br#"{"kind":"Event","apiVersion":"audit.k8s.io/v1","#);
                line.extend_from_slice(self.json.get(1..).unwrap_or_default());
            }
        }
        line.push(b'\n');
        line.into()
    }
}

/// A destination of audit events: the log or the webhook.
pub(super) trait AuditOutput: Send + Sync + 'static {
    /// Delivers events in order. An error means that all of them count as lost, and holds the reason.
    fn deliver(&self, events: &[Arc<EncodedEvent>]) -> BoxFuture<'_, Result<(), String>>;
}

/// Counts lost events under the metrics label `plugin`.
///
/// Logs an error only at the first loss and whenever that label's count reaches the next power of two, because an unavailable
/// destination can lose thousands of events a second.
pub(super) fn count_lost(metrics: &AuditMetrics, plugin: &'static str, events: usize, why: &str) {
    let in_all = metrics.lost(plugin, events);
    let before = in_all.saturating_sub(events as u64);
    if before == 0 || before.ilog2() < in_all.ilog2() {
        tracing::error!(plugin, events, in_all, why, "audit events are lost");
    }
}
