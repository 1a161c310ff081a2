//! Controllers that carry out EvictionRequests, NodeMaintenances and NodeRollouts. They are ordinary clients of the Kubernetes API.
//!
//! ```text
//! watches ──▶ stores ──▶ work queues ──▶ observe ──▶ decide, plan (pure) ──▶ act ──▶ API
//! ```
//!
//! Start at [`app::server::run`] for the process, and at [`app::controllers`] for the list of controllers. Each has a pure
//! core, which takes a snapshot and the time and returns what to do.
//!
//! A folder imports only from those below it.
//!
//! | folder | contains |
//! | --- | --- |
//! | [`app`] | configuration, start and shutdown, the list of controllers |
//! | [`history`] | records what drains did to workloads |
//! | [`integrations`] | support for programs that know nothing of EvictionRequests |
//! | [`interceptors`] | the built-in interceptors |
//! | [`controllers`] | the reconcilers of Drydock's kinds |
//! | [`last_checks`] | whether a pod whose interceptors are done may go now |
//! | [`registry`] | how a controller adds its flags, watches, workers and routes |
//! | [`cache`] | what is kept of watched objects, and what else all controllers share |
//! | [`runtime`] | informers, work queues, leader election, Events, connections; knows none of Drydock's kinds |
//!
//! # Invariants
//!
//! - Pure code has no clock.
//! - Nothing is decided before every initial list is complete, except those of optional kinds that cannot be listed.
//! - Every decision is made from stored objects, so a crash between any two steps only restarts some timers.
//! - Nothing is written without the Lease, except by webhooks, by the history's recorder under a separate Lease, for Drydock's own
//!   pods, and to remove scheduling gates. A process whose watches fail gives up the Lease.
//! - No pod is evicted before the intent is written to its request, under the version that was decided on.

pub mod app;
pub mod cache;
pub mod controllers;
#[cfg(test)]
mod fixtures;
pub mod history;
pub mod integrations;
pub mod interceptors;
pub mod last_checks;
pub mod registry;
pub mod runtime;
