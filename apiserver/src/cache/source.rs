//! Loads all objects of one resource from the store into a *root*, the watch cache's snapshot at one revision.

use std::collections::BTreeMap;
use std::sync::Arc;

use drydock_storage::{
    At, Corrupted, Entry, Key, KeyRange, Page as ScanPage, Revision, Scan, Store, StoreError,
};

use super::config::CacheConfig;
use super::objects::object::{CachedObject, Extract};
use super::objects::tree::Builder;
use super::root::Root;

/// The page size for loading the cache from the store, and for comparing the two. It is large because each page after the first
/// reads a past revision, which costs the RocksDB store more than a current read.
pub(super) const SCAN_PAGE: usize = 25_000;

/// One resource of a store.
pub(super) struct StoreSource<S> {
    pub(super) store: S,
    /// The plural name of the resource.
    pub(super) resource: String,
    /// The key range of all of the resource's objects.
    pub(super) range: KeyRange,
    /// Reads the labels and selectable fields of a stored object.
    pub(super) extract: Arc<Extract>,
}

impl<S: Store> StoreSource<S> {
    pub(super) fn new(store: S, config: &CacheConfig) -> Self {
        Self {
            store,
            range: KeyRange::resource(&config.group, &config.resource),
            resource: config.resource.clone(),
            extract: Arc::clone(&config.extract),
        }
    }

    /// Converts an entry from the store to a cached object.
    pub(super) fn object(&self, key: Key, entry: Entry) -> CachedObject {
        CachedObject::new(key, entry, &*self.extract)
    }

    /// Reads all objects of the resource. `position` maps the revision that was read to the position (the sequence number in the
    /// event history) of the next event.
    pub(super) async fn root(
        &self,
        at: At,
        position: impl FnOnce(Revision) -> u64,
    ) -> Result<Root, StoreError> {
        let mut builder = Builder::default();
        let mut unreadable = BTreeMap::new();
        let mut scan = self.store.scan(&self.range, at, page(at, String::new())).await?;
        let revision = scan.revision;
        loop {
            let last = scan.entries.last().map(|(key, _)| key.as_str().to_owned());
            for (key, entry) in scan.entries {
                builder.push(Arc::new(self.object(key, entry)));
            }
            unreadable.extend(scan.corrupted);
            let Some(last) = last.filter(|_| scan.more) else {
                break;
            };
            scan = self.next_page(at, revision, page(at, last)).await?;
        }
        let mut root = Root::build(revision, position(revision), builder.finish());
        root.unreadable = Arc::new(unreadable);
        Ok(root)
    }

    /// Reads a further page of a scan. `at` is what the first page asked for, and `revision` is the revision that it got.
    async fn next_page(&self, at: At, revision: Revision, page: ScanPage) -> Result<Scan, StoreError> {
        let exactly = At::Exactly(revision);
        match self.store.scan(&self.range, exactly, page.clone()).await {
            // The store may refuse a compacted revision even if it is still the newest one, so ask for the newest state instead.
            // That page is usable only if nothing was written since the first page.
            Err(StoreError::Compacted {
                requested,
                compaction_revision,
            }) if at == At::Latest => {
                let scan = self.store.scan(&self.range, At::Latest, page).await?;
                if scan.revision == revision {
                    Ok(scan)
                } else {
                    Err(StoreError::Compacted {
                        requested,
                        compaction_revision,
                    })
                }
            }
            scan => scan,
        }
    }
}

/// The paging options of a scan: the newest revision is read in pages of `SCAN_PAGE`, and a past revision in a single page.
fn page(at: At, after: String) -> ScanPage {
    ScanPage {
        after,
        limit: match at {
            At::Latest => SCAN_PAGE,
            At::Exactly(_) => 0,
        },
        corrupted: Corrupted::SetApart,
    }
}
