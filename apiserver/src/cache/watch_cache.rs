//! The watch cache of one resource, which serves gets, lists and watches from memory.
//!
//! ```text
//! store.scan, store.watch ──► Feeder ──► trees ──► root ──► gets, lists (Snapshot)
//!                               │                    └────► initial events ─┐
//!                               ├──► event history ───────► older events ───┤
//!                               └──► class logs ──────────► recent events ──┴──► Watcher
//! ```
//!
//! The [`Feeder`] task is the only writer, and readers see what it has published. A *root* is an immutable snapshot of all
//! objects. A *class* is a group of watches with the same scope and selectors. Start at [`WatchCache::new`].

use std::sync::Arc;
use std::time::Duration;

use drydock_storage::{Key, KeyRange, Store};

use super::config::CacheConfig;
use super::direct;
use super::error::ReadError;
use super::feed::Feeder;
use super::objects::object::CachedObject;
use super::objects::tree::Usage;
use super::parts::CacheParts;
use super::reads::CacheReader;
use super::snapshot::{ListQuery, Page};
use super::watch::watcher::{WatchRequest, Watcher};
use crate::request::freshness::{Freshness, ListState};

/// The cache of one resource. Clones refer to the same cache.
pub struct WatchCache<S: Store> {
    pub(super) reads: Arc<CacheReader<S>>,
}

impl<S: Store> Clone for WatchCache<S> {
    fn clone(&self) -> Self {
        Self {
            reads: Arc::clone(&self.reads),
        }
    }
}

impl<S: Store> WatchCache<S> {
    /// Creates a cache over `store`, and its feeder. The cache stays empty until the caller runs the feeder.
    pub fn new(store: S, config: CacheConfig) -> (Self, Feeder<S>) {
        let mut random = fastrand::Rng::with_seed(config.seed);
        let parts = Arc::new(CacheParts::new(store, config, random.fork()));
        let reads = Arc::new(CacheReader::new(Arc::clone(&parts)));
        (Self { reads }, Feeder::new(parts, random))
    }

    pub(super) fn parts(&self) -> &CacheParts<S> {
        self.reads.parts()
    }

    /// Whether the cache has been filled.
    pub fn is_ready(&self) -> bool {
        self.parts().published.head().is_some()
    }

    /// Waits until the cache has been filled.
    pub async fn ready(&self) {
        let mut applied = self.parts().published.subscribe();
        // Ignore the error: the channel cannot close, because its sender lives as long as the cache.
        let _closed = applied.wait_for(|revision| revision.0 > 0).await.is_err();
    }

    /// The object under `key`; read from the store while the cache has not been filled.
    ///
    /// # Errors
    /// [`ReadError::Store`] with [`drydock_storage::StoreError::Corrupt`] when the value is corrupt, or with
    /// [`drydock_storage::StoreError::Sealed`] when it cannot be decrypted; else as [`WatchCache::list`].
    pub async fn get(&self, key: &Key, freshness: Freshness) -> Result<Option<Arc<CachedObject>>, ReadError> {
        if self.is_ready() {
            Ok(self.reads.current(freshness).await?.get(key)?)
        } else {
            direct::get(self.parts(), key, freshness).await
        }
    }

    /// A page of a list.
    ///
    /// While the cache has not been filled, lists with a limit and without selectors are read from the store. Once it is filled,
    /// a list with [`Freshness::Any`] ignores its limit, [as in kube-apiserver's cache][cacher]. When another page follows, the
    /// snapshot is kept for a while, so that the next page has the same revision.
    ///
    /// [cacher]: https://github.com/kubernetes/kubernetes/blob/v1.37.2/staging/src/k8s.io/apiserver/pkg/storage/cacher/cacher.go
    ///
    /// # Errors
    /// - [`ReadError::Store`] with [`drydock_storage::StoreError::Corrupt`] when the value of a key that may match is
    ///   corrupt, or with another error of the store;
    /// - [`ReadError::NotReady`] for a list with selectors or without a limit, while the cache has not been filled;
    /// - [`ReadError::Undecryptable`] when the value of a key that may match cannot be decrypted;
    /// - [`ReadError::TooLargeResourceVersion`] when the revision is not reached in time;
    /// - [`ReadError::Expired`] when the revision has been compacted;
    /// - [`ReadError::Busy`] when the cache does not catch up, or too many past revisions are being loaded from the store.
    pub async fn list(&self, query: &ListQuery, state: ListState) -> Result<Page, ReadError> {
        if !self.is_ready() {
            return if direct::can_list(query) {
                direct::list(self.parts(), query, state).await
            } else {
                Err(self.reads.not_ready())
            };
        }
        let snapshot = match state {
            ListState::Newest(freshness) => self.reads.current(freshness).await?,
            ListState::Exactly(revision) => self.reads.exactly(revision).await?,
            ListState::Continued(revision) => self.reads.continued(revision).await?,
        };
        snapshot.check_readable(&query.selection)?;
        let is_any = state == ListState::Newest(Freshness::Any);
        Ok(snapshot.select(&ListQuery {
            limit: if is_any { 0 } else { query.limit },
            ..query.clone()
        }))
    }

    /// What a namespace holds, or with `None` all objects, without waiting for the newest writes. Zero until the cache is filled.
    pub fn usage(&self, namespace: Option<&str>) -> Usage {
        let Some(root) = self.parts().published.newest() else {
            return Usage::default();
        };
        let tree = &root.objects;
        let Some((namespace, first)) = namespace.zip(tree.cursor().next()) else {
            return Usage {
                objects: tree.count(),
                bytes: tree.bytes(),
            };
        };
        let range = KeyRange::namespace(first.key().group(), first.key().resource(), namespace);
        let (before, through) = (tree.usage_before(&range.start), tree.usage_before(&range.end));
        Usage {
            objects: through.objects - before.objects,
            bytes: through.bytes - before.bytes,
        }
    }

    /// Begins a watch.
    ///
    /// # Errors
    /// Only the errors that reject the request before streaming begins: [`ReadError::NotReady`], [`ReadError::Busy`],
    /// [`ReadError::Undecryptable`] and the store's errors. The [`Watcher`] returns the errors that are sent as an ERROR event.
    pub async fn subscribe(&self, request: WatchRequest) -> Result<Watcher<S>, ReadError> {
        Watcher::begin(&self.reads, request).await
    }

    /// Ends all watches, at times spread over `window`. Watches that begin later end too. Only the first call's `window` counts.
    pub fn end_watches(&self, window: Duration) {
        self.parts().end_watches(window);
    }

    /// Reports that the store could not read the value of this key. Keys of other resources are ignored.
    ///
    /// The feeder reads the value again. If it is still unreadable, gets and lists that may include the key fail until the value
    /// becomes readable, or the object is replaced or deleted.
    pub fn report_unreadable(&self, key: &str) {
        if let Ok(key) = Key::parse(key)
            && self.parts().source.range.contains(key.as_str())
        {
            self.parts().repairs.request_key_check([key]);
        }
    }
}
