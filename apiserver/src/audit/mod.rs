//! The audit log: who did what, written where the operator says.
//!
//! A policy decides how much of each request is recorded. A request that is recorded has a [`AuditTrail`], which the audit filter
//! makes after authentication; it writes an event per [`AuditStage`] to a log on disk and to a webhook. Without a policy there is no
//! [`Auditor`], and requests pay nothing. `docs/operations/audit.md` is the page for operators.
//!
//! Events never change a response, with one exception: in mode `blocking-strict` a request whose first event cannot be stored
//! is rejected before anything else happens. What is lost is counted in `apiserver_audit_error_total`.
//!
//! An event goes from its trail through the auditor, a sink and its batches to an output: a file or a webhook.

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
