//! Periodically compares the watch cache with the store, and requests a reload of the cache if they differ.

use std::collections::BTreeSet;

use drydock_storage::{At, Corrupted, Key, Page as ScanPage, Revision, Store, StoreError};

use super::metrics::CheckResult;
use super::parts::CacheParts;
use super::root::Root;
use super::source::SCAN_PAGE;

/// Compares the cache with the store in an endless loop, pausing for [`super::CacheLimits::check_period`] plus jitter.
pub(super) async fn run_checks<S: Store>(cache: &CacheParts<S>, mut random: fastrand::Rng) {
    loop {
        let period = cache.limits.check_period;
        tokio::time::sleep(period.mul_f64(1.0 + random.f64() / 2.0)).await;
        let Some(root) = cache.published.newest() else {
            continue;
        };
        match first_difference(cache, &root).await {
            Ok(None) => cache.metrics.count_check(CheckResult::Equal),
            Ok(Some(difference)) => {
                tracing::error!(
                    resource = cache.source.resource,
                    revision = %root.revision,
                    key = %difference.key,
                    cached = ?difference.cached,
                    stored = ?difference.stored,
                    "the cache differs from the store and is reloaded"
                );
                cache.report_difference();
                cache.repairs.request_reload();
            }
            Err(error) => {
                cache.metrics.count_check(CheckResult::Skipped);
                tracing::info!(
                    resource = cache.source.resource,
                    error = &error as &dyn std::error::Error,
                    "the cache could not be compared with the store"
                );
            }
        }
    }
}

/// A key on which the cache and the store disagree, with the revision of its last write in each; `None` where the key is absent.
/// If both are `None`, the cache has the key recorded as corrupt, but the store does not report it as unreadable.
#[derive(Debug)]
struct Difference {
    key: Key,
    cached: Option<Revision>,
    stored: Option<Revision>,
}

async fn first_difference<S: Store>(
    cache: &CacheParts<S>,
    root: &Root,
) -> Result<Option<Difference>, StoreError> {
    let source = &cache.source;
    let mut cached = root.objects.cursor().peekable();
    let mut after = String::new();
    let mut unreadable = BTreeSet::new();
    // Whether the store can now decrypt a value that it could not decrypt earlier. That does not count as a difference, but the
    // cache must be reloaded to get the object.
    let mut is_decryptable_again = false;
    loop {
        let page = ScanPage {
            after: after.clone(),
            limit: SCAN_PAGE,
            corrupted: Corrupted::SetApart,
        };
        let scan = source.store.scan(&source.range, At::Exactly(root.revision), page);
        let scan = scan.await?;
        unreadable.extend(scan.corrupted.into_iter().map(|(key, _)| key));
        // Skips cached objects whose stored value has become unreadable, because they cannot be compared.
        let mut next = |until: Option<&Key>| loop {
            let object = cached.next_if(|object| until.is_none_or(|key| object.key() <= key))?;
            if !unreadable.contains(object.key()) {
                return Some(object);
            }
        };
        for (key, entry) in &scan.entries {
            let stored = Some(entry.modified);
            let (key, cached, stored) = match next(Some(key)) {
                Some(object) if object.key() == key && Some(object.modified()) == stored => continue,
                Some(object) if object.key() == key => (key.clone(), Some(object.modified()), stored),
                Some(object) => (object.key().clone(), Some(object.modified()), None),
                None if root.is_undecryptable(key) => {
                    is_decryptable_again = true;
                    continue;
                }
                None => (key.clone(), None, stored),
            };
            return Ok(Some(Difference { key, cached, stored }));
        }
        match scan.entries.last() {
            Some((key, _)) if scan.more => key.as_str().clone_into(&mut after),
            _ => {
                if let Some(object) = next(None) {
                    return Ok(Some(Difference {
                        key: object.key().clone(),
                        cached: Some(object.modified()),
                        stored: None,
                    }));
                }
                break;
            }
        }
    }
    if is_decryptable_again {
        cache.repairs.request_reload();
    }
    let gone = root
        .unreadable
        .keys()
        .find(|key| !unreadable.contains(*key) && !root.is_undecryptable(key));
    if gone.is_none() && root.unreadable.len() < unreadable.len() {
        cache.repairs.request_key_check(unreadable);
        return Ok(None);
    }
    Ok(gone.map(|key| Difference {
        key: key.clone(),
        cached: None,
        stored: None,
    }))
}
