//! Gives each namespace a share of the store, so that one tenant cannot fill the store for everybody.
//!
//! Once the store is half full, a namespace that holds more than its share may not grow. Bytes and objects are counted separately,
//! from the watch caches, so the rule is the same on RocksDB and on etcd.

use std::fmt;

use drydock_storage::{Store, Transaction, max_objects};

use super::{ResourceStore, WriteRequest};
use crate::cache::{Usage, WatchCache};
use crate::error::ApiError;

/// A namespace's share is the store's limit divided by this.
const SHARES: u64 = 32;

/// The limit of the store, and the caches from which its content is counted.
pub struct NamespaceShares<S: Store> {
    /// The limit for the bytes of all objects; 0: none.
    pub limit: u64,
    /// The caches of all resources.
    pub caches: Vec<WatchCache<S>>,
}

impl<S: Store> NamespaceShares<S> {
    /// What a namespace holds, or with `None` the whole store.
    fn usage(&self, namespace: Option<&str>) -> Usage {
        let each = self.caches.iter().map(|cache| cache.usage(namespace));
        each.fold(Usage::default(), |sum, one| Usage {
            objects: sum.objects + one.objects,
            bytes: sum.bytes + one.bytes,
        })
    }
}

/// A share that a namespace has used up.
#[derive(Debug, PartialEq, Eq)]
struct Exceeded {
    unit: &'static str,
    used: u64,
    share: u64,
}

impl fmt::Display for Exceeded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { unit, used, share } = self;
        write!(
            f,
            "exceeded quota: the namespace's share of Drydock's store, used: {unit}={used}, limited: {unit}={share}. \
             Delete EvictionRequests or EvictionHooks of this namespace"
        )
    }
}

/// The share that forbids a write, if any. `before` is the length of the value that the write replaces.
fn exceeded(
    write: &Transaction,
    before: Option<usize>,
    limit: u64,
    store: Usage,
    namespace: impl FnOnce() -> Usage,
) -> Option<Exceeded> {
    let objects = max_objects(limit);
    // The updates that a full store accepts can add 32 KiB to each object. With many small objects that would fill the store, so
    // they are exempt only while a quarter of it is free.
    let has_reserve = store.bytes < limit / 4 * 3;
    let limits_bytes = store.bytes >= limit / 2 && write.needs_room(before, has_reserve);
    let limits_objects = store.objects >= objects / 2 && before.is_none();
    if limit == 0 || !(limits_bytes || limits_objects) {
        return None;
    }
    let own = namespace();
    let over = |unit, used, share| (used > share).then_some(Exceeded { unit, used, share });
    let of_bytes = over("bytes", own.bytes, limit / SHARES).filter(|_| limits_bytes);
    of_bytes.or(over("objects", own.objects, objects / SHARES).filter(|_| limits_objects))
}

impl<S: Store> ResourceStore<S> {
    /// Rejects a create or update with 403 if it would grow a namespace that has used up its share. `before` is the length of the
    /// value that the write replaces.
    pub(super) async fn check_share(
        &self,
        request: WriteRequest<'_>,
        write: &Transaction,
        before: Option<usize>,
    ) -> Result<(), ApiError> {
        let namespace = write.key.namespace();
        let shares = self.shares.as_ref().filter(|_| !namespace.is_empty());
        let exceeded = shares.and_then(|shares| {
            let own = || shares.usage(Some(namespace));
            exceeded(write, before, shares.limit, shares.usage(None), own)
        });
        match exceeded {
            Some(exceeded) if !self.admission.is_exempt_from_shares(request.caller).await? => Err(
                ApiError::forbidden(request.endpoint.group_resource(), write.key.name(), exceeded),
            ),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use drydock_storage::{Growth, Key, Revision, Value};

    use super::*;

    const LIMIT: u64 = 3200;

    /// The unit of the share that forbids writing a value of 20 bytes. The usages are bytes and objects.
    fn refusal(update: Option<(usize, Growth)>, store: (u64, u64), own: (u64, u64)) -> Option<&'static str> {
        let key = Key::new("g", "things", "shop", "one").unwrap();
        let value = Value {
            bytes: vec![b' '; 20].into(),
            form: "g/v1".into(),
            splice_offset: 1,
        };
        let write = match update {
            Some((_, growth)) => Transaction::update(key, Revision(1), value).growing(growth),
            None => Transaction::create(key, value),
        };
        let usage = |(bytes, objects)| Usage { objects, bytes };
        let before = update.map(|(before, _)| before);
        assert_eq!(exceeded(&write, before, 0, usage(store), || usage(own)), None);
        exceeded(&write, before, LIMIT, usage(store), || usage(own)).map(|it| it.unit)
    }

    #[test]
    fn a_share_applies_once_the_store_is_half_full() {
        for (store, own, expected) in [
            ((1599, 1), (1599, 1), None),
            ((1600, 1), (100, 1), None),
            ((1600, 1), (101, 1), Some("bytes")),
            ((1, 74_999), (1, 74_999), None),
            ((1, 75_000), (1, 4687), None),
            ((1, 75_000), (1, 4688), Some("objects")),
        ] {
            assert_eq!(refusal(None, store, own), expected, "{store:?} {own:?}");
        }
    }

    #[test]
    fn updates_that_lead_to_a_removal_cannot_fill_the_store() {
        for (before, growth, bytes, expected) in [
            (20, Growth::None, 3000, None),
            (19, Growth::None, 1600, Some("bytes")),
            (19, Growth::UpTo(20), 2399, None),
            (19, Growth::UpTo(20), 2400, Some("bytes")),
            (19, Growth::Deletion, 3000, None),
        ] {
            let all = (bytes, 100_000);
            assert_eq!(
                refusal(Some((before, growth)), all, all),
                expected,
                "{growth:?} {bytes}"
            );
        }
    }
}
