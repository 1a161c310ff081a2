//! The in-memory caches of watched objects, trimmed to what controllers read, and the lookups on them.

pub(crate) mod availability;
pub(crate) mod context;
pub(crate) mod decoding;
mod healthy_pods;
pub(crate) mod hooks;
pub(crate) mod index;
pub(crate) mod namespace_quotas;
mod node_groups;
pub(crate) mod node_state;
pub(crate) mod outcomes;
pub(crate) mod own_pod;
mod owners;
mod placement;
pub(crate) mod pod;
pub(crate) mod pod_groups;
pub(crate) mod related;
pub(crate) mod request;
pub(crate) mod returned_pods;
pub(crate) mod selectors;
pub(crate) mod server_pods;
pub(crate) mod stores;
pub(crate) mod unfit;
pub(crate) mod watch_metrics;
