//! The audit log: records who did what, in the destinations that the operator configures.
//!
//! The audit policy decides how much of each request is recorded. After authentication, the audit filter creates an
//! [`AuditTrail`] for each recorded request. For each [`AuditStage`] that applies, the trail writes an event to a log, to a
//! webhook, or to both. Without a policy there is no [`Auditor`], and nothing is recorded. `docs/operations/monitoring.md` is the page
//! for operators.
//!
//! A lost event fails a request in only one case: in mode `blocking-strict`, a request whose `RequestReceived` event cannot be
//! stored is rejected before it is authorized or handled. Lost events are counted in `apiserver_audit_error_total`.
//!
//! The auditor encodes each event of a trail, and passes it to one sink per destination. The sink delivers the event to its
//! output (the file or the webhook), directly or through a queue of batches.

mod auditor;
mod batch;
mod error;
mod event;
mod file;
#[cfg(test)]
pub(crate) mod memory;
mod output;
mod policy;
mod settings;
mod sink;
mod trail;
mod webhook;

pub use self::auditor::Auditor;
pub use self::error::AuditError;
pub use self::policy::{AuditStage, Route, fuzz_parse};
pub use self::settings::{
    AuditSettings, BatchSettings, LogFormat, LogSettings, Mode, Throttle, TruncateSettings, WebhookSettings,
};
pub use self::trail::{
    AuditTrail, AuditedRequest, AuditedResponse, RESPONSE_BYTES, ResponseContents, StoreFailed,
};
