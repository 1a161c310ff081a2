//! An index of the labels and selectable fields of cached objects. For a selector with a term such as `app=web`, it finds the
//! objects that may match (the *candidates*).
//!
//! Clients could inflate the index by setting many labels. So the number of indexed labels of an object is limited in proportion
//! to its stored size, which already counts towards the storage limit. An object with too many labels gets only the entry
//! [`IndexKey::ANY`], and is a candidate for every selector.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::iter::{Peekable, Take};

use drydock_storage::Key;

use super::object::{CachedObject, IndexKey};
use super::tree::{Builder, Cursor, Item, Tree};

/// An object is indexed if it has at least this many stored bytes per label. An index entry takes only a fraction of that size.
/// `MIN_LABELS` and `MAX_LABELS` take precedence over this rule.
const BYTES_PER_LABEL: usize = 128;
/// Objects with up to this many labels are always indexed.
const MIN_LABELS: usize = 2;
/// Objects with more labels than this are never indexed, which bounds the work for one write.
const MAX_LABELS: usize = 64;

/// Lists the object with this `key` under `index_key`: the hash of one of its labels or fields, or else [`IndexKey::ANY`].
///
/// The entry holds the object's key instead of the object, so that a write that changes neither labels nor fields need not update
/// the entry.
#[derive(Clone, Debug)]
struct IndexEntry {
    index_key: IndexKey,
    key: Key,
}

impl Item for IndexEntry {
    type Separator = Self;
    type Probe<'a> = (IndexKey, &'a str);

    fn probe(&self) -> (IndexKey, &str) {
        (self.index_key, self.key.as_str())
    }

    fn separator(&self) -> Self {
        self.clone()
    }

    fn bytes(&self) -> u64 {
        0
    }

    fn compare(&self, probe: (IndexKey, &str)) -> Ordering {
        self.probe().cmp(&probe)
    }

    fn compare_separator(separator: &Self, probe: (IndexKey, &str)) -> Ordering {
        separator.compare(probe)
    }
}

fn is_indexed(object: &CachedObject) -> bool {
    object.label_count() <= (object.value().bytes.len() / BYTES_PER_LABEL).clamp(MIN_LABELS, MAX_LABELS)
}

fn index_keys_of(object: &CachedObject) -> BTreeSet<IndexKey> {
    if is_indexed(object) {
        object.index_keys().collect()
    } else {
        [IndexKey::ANY].into()
    }
}

/// The index of all objects at one revision. Cloning is cheap.
#[derive(Clone, Debug)]
pub(crate) struct Index(Tree<IndexEntry>);

impl Index {
    pub(crate) fn build(objects: impl Iterator<Item = impl AsRef<CachedObject>>) -> Self {
        let mut postings = Vec::new();
        for object in objects {
            let object = object.as_ref();
            postings.extend(index_keys_of(object).into_iter().map(|index_key| IndexEntry {
                index_key,
                key: object.key().clone(),
            }));
        }
        postings.sort_unstable_by(|one, other| one.compare(other.probe()));
        let mut builder = Builder::default();
        for posting in postings {
            builder.push(posting);
        }
        Self(builder.finish())
    }

    #[cfg(test)]
    pub(crate) fn entries(&self) -> u64 {
        self.0.count()
    }

    /// Replaces the entries of `old` by those of `new`.
    pub(crate) fn update(&mut self, key: &Key, old: Option<&CachedObject>, new: Option<&CachedObject>) {
        if let (Some(old), Some(new)) = (old, new)
            && old.has_same_index_keys(new)
            && is_indexed(old) == is_indexed(new)
        {
            return;
        }
        let [old, new] = [old, new].map(|object| object.map_or_default(index_keys_of));
        for &index_key in old.difference(&new) {
            self.0.remove((index_key, key.as_str()));
        }
        for &index_key in new.difference(&old) {
            self.0.insert(IndexEntry {
                index_key,
                key: key.clone(),
            });
        }
    }

    /// The keys in `start..end` whose objects may have all `index_keys`. Only the rarest of `index_keys` is looked up.
    ///
    /// `None` if `index_keys` is empty, or if there are at least `limit` candidates. The caller then scans the range instead.
    pub(crate) fn candidates(
        &self,
        index_keys: &[IndexKey],
        start: &str,
        end: &str,
        limit: u64,
    ) -> Option<Candidates> {
        let count = |index_key| {
            self.0
                .rank((index_key, end))
                .saturating_sub(self.0.rank((index_key, start)))
        };
        let (indexed, rarest) = index_keys
            .iter()
            .map(|&index_key| (count(index_key), index_key))
            .min()?;
        let unindexed = count(IndexKey::ANY);
        let postings = |index_key, count| {
            let count = usize::try_from(count).unwrap_or(usize::MAX);
            self.0.cursor_from((index_key, start)).take(count).peekable()
        };
        (indexed + unindexed < limit).then(|| Candidates {
            indexed: postings(rarest, indexed),
            unindexed: postings(IndexKey::ANY, unindexed),
        })
    }
}

/// The keys of the candidate objects, in ascending order and without duplicates.
pub(crate) struct Candidates {
    indexed: Peekable<Take<Cursor<IndexEntry>>>,
    unindexed: Peekable<Take<Cursor<IndexEntry>>>,
}

impl Iterator for Candidates {
    type Item = Key;

    fn next(&mut self) -> Option<Key> {
        let indexed = self.indexed.peek();
        let earlier = self
            .unindexed
            .next_if(|posting| indexed.is_none_or(|indexed| posting.key < indexed.key));
        earlier.or_else(|| self.indexed.next()).map(|posting| posting.key)
    }
}
