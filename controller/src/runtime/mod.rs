//! What any controller needs: watches, work queues, leader election, Events, connections and serving.

pub mod access;
pub mod action_log;
pub mod api;
pub mod backoff;
pub mod conditions;
pub mod connections;
pub mod deadline_queue;
pub mod dialer;
pub mod events;
pub mod informer;
pub mod leader;
pub mod lease_fence;
pub mod listener;
pub mod metrics;
pub mod server_time;
pub mod store_id;
pub(crate) mod sync;
pub mod transport;
pub mod work_queue;
