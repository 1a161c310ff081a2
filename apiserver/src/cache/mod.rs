//! The watch cache: gets, lists and watches are served from memory, by one [`WatchCache`] per resource.
//!
//! Start at [`watch_cache`].
//!
//! Invariants:
//! - gets and lists read an immutable snapshot without a lock, and the feeder (the task that updates the cache) never waits for a
//!   slow client;
//! - watches read recent events from in-memory logs, and older events from the store. The feeder appends an event to these logs
//!   before it publishes a snapshot that reflects the event. If the cache skips events, as in a reload, the feeder empties the
//!   logs instead, so that watches notice the gap;
//! - all these logs identify an event by its *position*, its sequence number in the cache's event history;
//! - each revision has at most one event, so a watch that has sent an event has sent its whole revision.

mod bookmark;
mod catch_up;
mod config;
mod consistency;
mod continue_token;
mod direct;
mod encode_once;
mod error;
mod event_logs;
mod feed;
mod history;
mod index;
mod labels;
mod live;
mod lock;
mod metrics;
mod object;
mod open_watches;
mod packer;
mod parts;
mod past;
mod progress;
mod published;
mod reads;
mod repairs;
mod replay;
mod replay_limiter;
mod root;
mod selection;
mod snapshot;
mod source;
mod termination;
mod tree;
mod watch_cache;
mod watch_class;
mod watcher;

pub use crate::request::freshness::{Freshness, ListState, WatchStart};
pub use catch_up::CatchUp;
pub use config::{CacheConfig, CacheLimits};
pub use continue_token::{ContinueToken, EXPIRED_WITH_TOKEN, PageRevision, TokenError, fuzz_continue_token};
pub use encode_once::{EncodeError, EncoderId, EventEncoder, WatchKind};
pub use error::{ReadError, WatchEnd};
pub use feed::Feeder;
pub use labels::Labels;
pub use metrics::CacheMetrics;
pub use object::{CachedObject, Extract, SelectableAttributes};
pub use selection::{Predicate, Scope, Selection};
pub use snapshot::{ListQuery, Page, SnapshotObjects};
pub use tree::Usage;
pub use watch_cache::WatchCache;
pub use watcher::{WatchRequest, Watcher};

#[cfg(test)]
mod tests;
