//! The per-request state that the filters share.

use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicBool, Ordering},
};

use http::HeaderValue;
use tokio::time::Instant;

use crate::{
    audit::AuditTrail,
    metrics::{Metrics, RequestLabels},
    request::{AuditRecord, Query, RequestInfo, Warnings},
};

/// The state of one request, from its first filter to its last.
pub(super) struct RequestState {
    pub(super) info: RequestInfo,
    pub(super) query: Query,
    pub(super) audit_id: HeaderValue,
    pub(super) received: Instant,
    pub(super) warnings: Warnings,
    /// The labels for the request metrics; `None` unless the request is for a served resource, `/healthz`, `/livez` or `/readyz`.
    pub(super) labels: Option<RequestLabels>,
    /// Whether the request has an `Upgrade` header.
    pub(super) is_upgrade: bool,
    authorized: AtomicBool,
    direct: AtomicBool,
    trail: OnceLock<Arc<AuditTrail>>,
    panic: OnceLock<String>,
}

impl RequestState {
    pub(super) fn new(
        info: RequestInfo,
        query: Query,
        audit_id: HeaderValue,
        received: Instant,
        is_upgrade: bool,
        metrics: &Metrics,
    ) -> Self {
        let labels = metrics.labels(&info, query.first("dryRun") == Some("All"));
        Self {
            info,
            query,
            audit_id,
            received,
            warnings: Warnings::default(),
            labels,
            is_upgrade,
            authorized: AtomicBool::new(false),
            direct: AtomicBool::new(false),
            trail: OnceLock::new(),
            panic: OnceLock::new(),
        }
    }

    /// Records that an authenticated client sent the request directly, bypassing the front proxy (kube-apiserver).
    pub(super) fn set_direct(&self) {
        self.direct.store(true, Ordering::Relaxed);
    }

    /// Whether the request writes a resource, and an authenticated client sent it directly, bypassing kube-apiserver. Always
    /// false if no front proxy is configured.
    pub(super) fn is_direct_write(&self) -> bool {
        let is_write = self.info.resource.is_some() && self.info.is_mutating();
        is_write && self.direct.load(Ordering::Relaxed)
    }

    /// Attaches the request's audit trail, which writes its audit events.
    pub(super) fn set_trail(&self, trail: Arc<AuditTrail>) {
        // Ignore the error of a second `set`: this is called at most once per request.
        self.trail.set(trail).ok();
    }

    /// The request's audit trail; `None` if the request is not audited.
    pub(super) fn trail(&self) -> Option<&Arc<AuditTrail>> {
        self.trail.get()
    }

    /// The record to which audit annotations are added. If the request is not audited, the record discards them.
    pub(super) fn audit(&self) -> AuditRecord {
        self.trail.get().map_or_default(|trail| trail.record().clone())
    }

    /// Records the message of a panic in this request.
    pub(super) fn set_panicked(&self, text: String) {
        // Ignore the error of a second `set`: the first panic ends the request.
        self.panic.set(text).ok();
    }

    /// The text of the panic that ended the request, if one did.
    pub(super) fn panic(&self) -> Option<&str> {
        self.panic.get().map(String::as_str)
    }

    pub(super) fn set_authorized(&self) {
        self.authorized.store(true, Ordering::Relaxed);
    }

    /// Whether the request passed authorization. The metric `apiserver_request_total` counts only requests that did.
    pub(super) fn is_authorized(&self) -> bool {
        self.authorized.load(Ordering::Relaxed)
    }
}
