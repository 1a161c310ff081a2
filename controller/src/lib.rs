//! Controllers that carry out EvictionRequests, NodeMaintenances and NodeRollouts. They are ordinary clients of the Kubernetes API.
//!
//! ```text
//! watches ──▶ stores ──▶ work queues ──▶ observe ──▶ decide, plan (pure) ──▶ act ──▶ API
//! ```
//!
//! Start at [`app::server::run`] for the process, and at [`app::controllers`] for the list of controllers. Most controllers have
//! a pure core, which takes a snapshot and the time and returns what to do.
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
//! | [`last_checks`] | whether a pod whose interceptors are done may be evicted now |
//! | [`registry`] | how a controller adds its flags, watches, workers and routes |
//! | [`cache`] | the caches of watched objects, and other state that all controllers share |
//! | [`runtime`] | informers, work queues, leader election, Events, connections; knows none of Drydock's kinds |
//!
//! # Invariants
//!
//! - Pure code has no clock.
//! - The leader starts its controllers only when every initial list is complete, except those of optional kinds that cannot be
//!   listed. A kind is *optional* if the process can act without it, and *essential* otherwise.
//! - Decisions are made from stored objects, so a crash between any two steps loses little more than some timers and the backoff
//!   after failed attempts.
//! - Normally only the holder of the leader election Lease writes. The exceptions include Events, webhooks, the recorder of the
//!   drain history (which has a separate Lease), writes for Drydock's own pods, and the removal of scheduling gates. The leader
//!   gives up the Lease when the watch of an essential kind has been failing for `--watch-failure-deadline`.
//! - The EvictionRequest controller writes its intent to evict a pod to the pod's EvictionRequest, and evicts only if that write
//!   succeeds. The write fails if the EvictionRequest has changed since the version on which the decision was based.

pub mod app;
mod cache;
mod controllers;
#[cfg(test)]
mod fixtures;
mod history;
mod integrations;
mod interceptors;
mod last_checks;
#[cfg(test)]
#[path = "../../connect/src/objects/odd_values.rs"]
mod odd_values;
mod registry;
pub mod runtime;
