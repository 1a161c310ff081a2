//! The in-memory caches of watched objects, trimmed to what controllers read, and the lookups on them.

pub mod availability;
pub mod context;
pub mod decoding;
mod healthy_pods;
pub mod hooks;
pub(crate) mod index;
pub mod namespace_quotas;
mod node_groups;
pub mod node_state;
pub mod outcomes;
pub(crate) mod own_pod;
mod owners;
mod placement;
pub mod pod;
pub mod pod_groups;
pub(crate) mod related;
pub mod request;
pub(crate) mod returned_pods;
pub mod selectors;
pub(crate) mod server_pods;
pub mod stores;
pub mod unfit;
pub mod watch_metrics;
