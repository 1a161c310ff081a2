//! Controllers that carry out EvictionRequests, NodeMaintenances and NodeRollouts. They are ordinary clients of the Kubernetes API.
//!
//! ```text
//! watches ──▶ stores ──▶ work queues ──▶ observe ──▶ decide, plan (pure) ──▶ act ──▶ API
//! ```
//!
//! Start at [`app::server::run`] for the process, and at [`app::controllers`] for the list of controllers. Each has a pure
//! core, which takes a snapshot and the time and returns what to do.
//!
//! A folder imports only from the folders that follow it in this table.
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
//! - Every decision is made from stored objects, so a crash between any two steps loses little more than some timers and the
//!   backoff after failed attempts.
//! - Only the holder of the leader election Lease writes. The exceptions are Events, webhooks, the recorder of the drain history
//!   (which has a separate Lease), writes for Drydock's own pods, and the removal of scheduling gates. A process whose watches
//!   fail gives up the Lease.
//! - The controller evicts a pod only after it has written that intent to the pod's EvictionRequest. That write is conditional on
//!   the resource version on which the decision was based.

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
