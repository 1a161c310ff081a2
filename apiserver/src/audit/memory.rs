//! An audit log in memory, for tests.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use drydock_machinery::clock::Clock;
use futures_util::future::BoxFuture;
use serde_json::Value;
use tokio_util::task::TaskTracker;

use super::auditor::{Auditor, LOG};
use super::output::{AuditOutput, EncodedEvent};
use super::policy::AuditPolicy;
use super::settings::Mode;
use super::sink::Sink;
use crate::metrics::AuditMetrics;

/// Collects audit events in memory.
#[derive(Default)]
pub(crate) struct MemoryOutput {
    events: Mutex<Vec<Value>>,
    /// While set, every delivery fails.
    pub(crate) fails: AtomicBool,
}

impl AuditOutput for MemoryOutput {
    fn deliver(&self, events: &[Arc<EncodedEvent>]) -> BoxFuture<'_, Result<(), String>> {
        let result = if self.fails.load(Ordering::Relaxed) {
            Err("told to fail".to_owned())
        } else {
            let decoded = events
                .iter()
                .map(|event| serde_json::from_slice(&event.json).unwrap());
            self.events.lock().unwrap().extend(decoded);
            Ok(())
        };
        Box::pin(std::future::ready(result))
    }
}

impl MemoryOutput {
    /// The events since the last call.
    pub(crate) fn take(&self) -> Vec<Value> {
        std::mem::take(&mut self.events.lock().unwrap())
    }
}

/// An auditor that writes to memory. `rules` is the YAML of an audit policy without `apiVersion` and `kind`.
pub(crate) fn auditor(
    rules: &str,
    mode: Mode,
    max_event_bytes: Option<usize>,
    clock: Arc<dyn Clock>,
    metrics: &AuditMetrics,
) -> (Arc<Auditor>, Arc<MemoryOutput>) {
    let memory = Arc::new(MemoryOutput::default());
    let mut sink = Sink::new(
        LOG,
        Arc::clone(&memory) as _,
        mode,
        |_| unreachable!("tests use the blocking modes"),
        metrics.clone(),
    );
    sink.max_event_bytes = max_event_bytes;
    let auditor = Auditor {
        policy: AuditPolicy::parse(&format!("apiVersion: audit.k8s.io/v1\nkind: Policy\n{rules}")).unwrap(),
        sinks: vec![sink],
        clock,
        metrics: metrics.clone(),
        background_tasks: TaskTracker::new(),
    };
    (Arc::new(auditor), memory)
}
