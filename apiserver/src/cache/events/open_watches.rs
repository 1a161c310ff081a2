//! Tracks how far each open watch has read, for the metrics about lagging watches.
//!
//! Each watch records its position in a `WatchCursor`. The feeder (the task that updates the cache) computes the lags from the
//! cursors once a second. A watch cannot report its own lag, because it is not polled while its client reads nothing.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use drydock_storage::Revision;
use tokio::time::Instant;

use super::history::History;
use super::watch_class::WatchClass;
use crate::cache::lock::lock;

/// A watch that reads from memory counts as lagging once its next unread event has been in the cache this long.
const LAG_THRESHOLD: Duration = Duration::from_secs(1);

/// How far one watch has read.
#[derive(Debug)]
pub(crate) struct WatchCursor {
    class: Arc<WatchClass>,
    /// The position, in the event history, of the next event to read; or [`NOT_LIVE`] or [`ENDED`].
    next: AtomicU64,
    /// The revision after which the watch continues to read events.
    seen: AtomicU64,
}

/// Sentinel position: the watch is waiting for a future revision, or is reading initial events or the store's history.
const NOT_LIVE: u64 = u64::MAX;

/// Sentinel position: the watch has ended. Greater than every real position, so that such a watch does not lag.
const ENDED: u64 = u64::MAX - 1;

impl WatchCursor {
    /// Records that the watch reads events from memory, from position `next` on.
    pub(crate) fn set_live(&self, next: u64, seen: Revision) {
        self.set(next, seen);
    }

    /// Records that the watch is waiting for a future revision, or is reading initial events or the store's history.
    pub(crate) fn set_not_live(&self, seen: Revision) {
        self.set(NOT_LIVE, seen);
    }

    /// Records that the watch has ended.
    pub(crate) fn set_ended(&self, seen: Revision) {
        self.set(ENDED, seen);
    }

    fn set(&self, next: u64, seen: Revision) {
        self.seen.store(seen.0, Ordering::Relaxed);
        self.next.store(next, Ordering::Relaxed);
    }

    /// How many revisions the watch is behind `applied`, the cache's revision.
    ///
    /// A watch that reads from memory counts as behind only if its next event is at least [`LAG_THRESHOLD`] old, or has been
    /// dropped from the history.
    fn lag(&self, history: &History, applied: Revision, now: Instant) -> u64 {
        let next = self.next.load(Ordering::Relaxed);
        let behind = |revision: Revision| applied.0.saturating_sub(revision.0);
        if next == NOT_LIVE {
            return behind(Revision(self.seen.load(Ordering::Relaxed)));
        }
        let Some(pending) = self.class.pending(next) else {
            return 0;
        };
        match history.at(std::iter::once(pending)).first() {
            Some(event) if now.duration_since(event.at) < LAG_THRESHOLD => 0,
            Some(event) => behind(event.revision.previous()),
            None => behind(history.compaction_revision()).max(1),
        }
    }
}

/// The cursors of all open watches of a cache.
#[derive(Debug)]
pub(crate) struct OpenWatches {
    cursors: Mutex<HashMap<u64, Arc<WatchCursor>>>,
    opened: AtomicU64,
    random: Mutex<fastrand::Rng>,
}

/// What a watch gets when it is opened.
pub(crate) struct OpenedWatch {
    /// Identifies the watch among all watches of the cache.
    pub(crate) id: u64,
    pub(crate) cursor: Arc<WatchCursor>,
    /// The watch's own source of jitter.
    pub(crate) random: fastrand::Rng,
}

impl OpenWatches {
    pub(crate) fn new(random: fastrand::Rng) -> Self {
        Self {
            cursors: Mutex::default(),
            opened: AtomicU64::new(0),
            random: Mutex::new(random),
        }
    }

    /// Registers a watch at position `next`. `class` is the group of watches with the same selection. The caller must call
    /// `close` when the watch ends.
    pub(crate) fn open(&self, class: &Arc<WatchClass>, next: u64, seen: Revision) -> OpenedWatch {
        let id = self.opened.fetch_add(1, Ordering::Relaxed);
        let cursor = Arc::new(WatchCursor {
            class: Arc::clone(class),
            next: AtomicU64::new(next),
            seen: AtomicU64::new(seen.0),
        });
        lock(&self.cursors).insert(id, Arc::clone(&cursor));
        OpenedWatch {
            id,
            cursor,
            random: lock(&self.random).fork(),
        }
    }

    pub(crate) fn close(&self, id: u64) {
        lock(&self.cursors).remove(&id);
    }

    /// How many revisions each open watch lags behind `applied`; 0 for one that does not.
    pub(crate) fn lags(&self, history: &History, applied: Revision, now: Instant) -> Vec<u64> {
        // Copy the cursors and release the lock: reading the logs must not block watches that open or close.
        let cursors: Vec<_> = lock(&self.cursors).values().cloned().collect();
        let lags = cursors.iter().map(|cursor| cursor.lag(history, applied, now));
        lags.collect()
    }
}
