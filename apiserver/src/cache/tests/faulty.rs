//! A store into which tests can inject faults, such as watches that omit events, end or fail.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use drydock_storage::memory::{MemoryEvents, MemoryStore};
use drydock_storage::{
    At, CompactionRevisions, Events, Found, Health, Key, KeyRange, Outcome, Page, Removable, Revision, Scan,
    Signal, Store, StoreError, Transaction, Unread,
};

/// The faults of a [`FaultyStore`].
#[derive(Debug, Default)]
pub(super) struct Faults {
    /// Watches omit the events of this key.
    pub(super) hide: Mutex<Option<Key>>,
    /// When a watch is about to deliver its next event or other signal, it ends instead, and clears this flag.
    pub(super) ends_next_watch: AtomicBool,
    /// Watches cannot be started.
    pub(super) refuses_watches: AtomicBool,
    /// Notified when a watch is refused because `refuses_watches` is set.
    pub(super) refused: tokio::sync::Notify,
    /// Scans report corrupt values as undecryptable, and a get of such a value never returns.
    pub(super) hangs_on_unreadable: AtomicBool,
    pub(super) watches: AtomicUsize,
    pub(super) scans: AtomicUsize,
}

#[derive(Debug, Clone, Default)]
pub(super) struct FaultyStore {
    pub(super) inner: MemoryStore,
    pub(super) faults: Arc<Faults>,
}

pub(super) struct FaultyEvents {
    inner: MemoryEvents,
    faults: Arc<Faults>,
}

impl Events for FaultyEvents {
    async fn next(&mut self) -> Option<Signal> {
        let signal = self.inner.next().await?;
        if self.faults.ends_next_watch.swap(false, Ordering::Relaxed) {
            return None;
        }
        let Signal::Change(event) = &signal else {
            return Some(signal);
        };
        let is_hidden = self.faults.hide.lock().unwrap().as_ref() == Some(&event.key);
        Some(if is_hidden {
            Signal::Progress(event.revision)
        } else {
            signal
        })
    }
}

impl Store for FaultyStore {
    type Events = FaultyEvents;

    async fn transact(&self, transaction: Transaction) -> Result<Outcome, StoreError> {
        self.inner.transact(transaction).await
    }

    async fn get(&self, key: &Key) -> Result<Found, StoreError> {
        let found = self.inner.get(key).await;
        if found.is_err() && self.faults.hangs_on_unreadable.load(Ordering::Relaxed) {
            std::future::pending::<()>().await;
        }
        found
    }

    async fn scan(&self, range: &KeyRange, at: At, page: Page) -> Result<Scan, StoreError> {
        self.faults.scans.fetch_add(1, Ordering::Relaxed);
        let mut scan = self.inner.scan(range, at, page).await?;
        if self.faults.hangs_on_unreadable.load(Ordering::Relaxed) {
            for (_, unread) in &mut scan.corrupted {
                *unread = Unread::Sealed("no key".into());
            }
        }
        Ok(scan)
    }

    async fn remove_corrupted(&self, key: &Key, which: Removable) -> Result<Outcome, StoreError> {
        self.inner.remove_corrupted(key, which).await
    }

    async fn watch(&self, range: &KeyRange, first: Revision) -> Result<FaultyEvents, StoreError> {
        if self.faults.refuses_watches.load(Ordering::Relaxed) {
            self.faults.refused.notify_one();
            return Err(StoreError::Busy {
                retry_after: Duration::from_millis(1),
            });
        }
        self.faults.watches.fetch_add(1, Ordering::Relaxed);
        Ok(FaultyEvents {
            inner: self.inner.watch(range, first).await?,
            faults: Arc::clone(&self.faults),
        })
    }

    async fn current_revision(&self) -> Result<Revision, StoreError> {
        self.inner.current_revision().await
    }

    fn request_progress(&self) {
        self.inner.request_progress();
    }

    async fn compact(&self, through: Revision) -> Result<(), StoreError> {
        self.inner.compact(through).await
    }

    fn compaction_revisions(&self) -> CompactionRevisions {
        self.inner.compaction_revisions()
    }

    fn health(&self) -> Health {
        self.inner.health()
    }

    async fn close(&self, grace: Duration) -> Result<(), StoreError> {
        self.inner.close(grace).await
    }
}
