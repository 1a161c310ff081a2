//! What any controller needs: watches, work queues, leader election, Events, connections and serving.

pub(crate) mod access;
pub(crate) mod action_log;
pub mod api;
pub(crate) mod backoff;
pub(crate) mod conditions;
pub mod connections;
pub(crate) mod deadline_queue;
pub mod dialer;
pub(crate) mod events;
pub(crate) mod informer;
pub(crate) mod leader;
pub(crate) mod lease_fence;
pub mod listener;
pub(crate) mod metrics;
pub(crate) mod server_time;
pub(crate) mod store_id;
pub(crate) mod sync;
pub mod transport;
pub(crate) mod work_queue;
