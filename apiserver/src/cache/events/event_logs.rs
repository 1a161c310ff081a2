//! The in-memory logs that watches read: the history of all recent events, and one log for each *class* (a group of watches with
//! the same scope and selectors).
//!
//! An event goes into the history first, and then into the logs of the classes that it concerns. Only after that does the cache
//! publish a snapshot that reflects the event. So when a reader sees a snapshot, the logs have already received all events up to
//! the snapshot's revision, except those that the cache skipped, as in a reload.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::Instant;

use super::history::{CacheEvent, History};
use super::watch_class::{WatchClass, WatchClassMembership, WatchClasses};
use crate::cache::lock::lock;
use crate::cache::objects::selection::Selection;

/// The event history and the class logs of one cache.
#[derive(Debug)]
pub(crate) struct EventLogs {
    history: History,
    classes: Mutex<WatchClasses>,
}

/// The number of classes and the memory use of the logs, for metrics.
pub(crate) struct LogSizes {
    pub(crate) classes: usize,
    /// The size of all logs, including the encoded events and the buffers that the watches of a class share.
    pub(crate) bytes: u64,
}

impl EventLogs {
    /// Empty logs with a total memory budget of `bytes`. Events older than `window` are dropped by `trim`.
    pub(crate) fn new(bytes: u64, window: Duration) -> Self {
        // Give an eighth of the budget to the class logs, another eighth to the buffers of encoded events that the watches of a
        // class share, and the rest to the history.
        let of_classes = bytes / 8;
        Self {
            history: History::new(bytes - 2 * of_classes, window),
            classes: Mutex::new(WatchClasses::new(of_classes)),
        }
    }

    pub(crate) fn history(&self) -> &History {
        &self.history
    }

    /// Appends events, in order. Returns the classes whose watches have to be woken. A class that an earlier call has returned is
    /// left out until [`WatchClass::wake`] has woken its watches.
    pub(crate) fn append(&self, events: &[Arc<CacheEvent>]) -> Vec<Arc<WatchClass>> {
        self.history.append(events);
        lock(&self.classes).dispatch(events)
    }

    /// Adds a watch to the class for its selection. From now on, matching events are recorded in that class's log.
    pub(crate) fn join(&self, selection: &Selection) -> WatchClassMembership {
        lock(&self.classes).join(selection)
    }

    /// Empties the class logs after the cache has missed events. `position` is the sequence number of the next event, as returned
    /// by [`History::restart`].
    pub(crate) fn restart_classes(&self, position: u64) {
        lock(&self.classes).restart(position);
    }

    /// Wakes every watch.
    pub(crate) fn wake_all(&self) {
        lock(&self.classes).wake_all();
    }

    /// Drops old events, and the classes that have had no watches for a while.
    pub(crate) fn trim(&self, now: Instant) -> LogSizes {
        self.history.trim(now);
        let mut classes = lock(&self.classes);
        classes.sweep(self.history.first(), now);
        LogSizes {
            classes: classes.count(),
            bytes: self.history.bytes() + classes.bytes(),
        }
    }

    /// Locks the classes, so that a test can block every task that needs them.
    #[cfg(test)]
    pub(crate) fn lock_classes(&self) -> std::sync::MutexGuard<'_, WatchClasses> {
        lock(&self.classes)
    }
}
