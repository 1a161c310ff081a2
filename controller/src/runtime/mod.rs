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
mod fetched;
pub mod informer;
pub mod leader;
pub mod lease_fence;
pub mod listener;
pub mod metrics;
pub mod recovery;
pub mod server_time;
mod store;
pub mod store_id;
pub mod store_index;
pub mod store_view;
pub(crate) mod sync;
pub mod transport;
mod watch_backoff;
pub mod watch_health;
pub mod work_queue;
