//! The watch cache: gets, lists and watches are served from memory, by one [`WatchCache`] per resource.
//!
//! Start at [`watch_cache`]. [`objects`] and [`events`] hold the data, and [`watch`] serves one watch from it.
//!
//! Invariants:
//! - gets and lists read an immutable snapshot without a lock, and the feeder (the task that updates the cache) never waits for a
//!   slow client;
//! - watches read recent events from in-memory logs, and older events from the store. The feeder appends an event to these logs
//!   before it publishes a snapshot that reflects the event. If the cache skips events, as in a reload, the feeder empties the
//!   logs instead, so that watches notice the gap;
//! - all these logs identify an event by its *position*, its sequence number in the cache's event history;
//! - each revision has at most one event, so a watch that has sent an event has sent its whole revision.

mod catch_up;
mod config;
mod consistency;
mod continue_token;
mod direct;
mod error;
mod events;
mod feed;
mod lock;
mod metrics;
mod objects;
mod parts;
mod past;
mod published;
mod reads;
mod repairs;
mod replay_limiter;
mod root;
mod snapshot;
mod source;
mod termination;
mod watch;
mod watch_cache;

pub use crate::request::freshness::{Freshness, ListState, WatchStart};
pub use catch_up::CatchUp;
pub use config::{CacheConfig, CacheLimits};
pub use continue_token::{ContinueToken, EXPIRED_WITH_TOKEN, PageRevision, TokenError, fuzz_continue_token};
pub use error::{ReadError, WatchEnd};
pub use events::encode_once::{EncodeError, EncoderId, EventEncoder, WatchKind};
pub use feed::Feeder;
pub use metrics::CacheMetrics;
pub use objects::labels::Labels;
pub use objects::object::{CachedObject, Extract, SelectableAttributes};
pub use objects::selection::{Predicate, Scope, Selection};
pub use objects::tree::Usage;
pub use snapshot::{ListQuery, Page, SnapshotObjects};
pub use watch::watcher::{WatchRequest, Watcher};
pub use watch_cache::WatchCache;

#[cfg(test)]
mod tests;
