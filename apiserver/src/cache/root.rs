//! A *root* is a snapshot of the watch cache: all objects of a resource and their index, at one revision.
//!
//! Roots never change once they are published. Roots share the tree nodes that are unchanged between them; see [`super::objects::tree`].

use std::collections::BTreeMap;
use std::sync::Arc;

use drydock_storage::{Key, Revision, StoreError, Unread};

use super::error::ReadError;
use super::objects::index::Index;
use super::objects::object::CachedObject;
use super::objects::selection::Selection;
use super::objects::tree::Tree;

/// An error about undecryptable values names at most this many keys.
const MAX_KEYS_NAMED: usize = 100;

/// The objects and their index at one revision.
#[derive(Clone, Debug)]
pub(super) struct Root {
    pub(super) revision: Revision,
    /// The position, in the event history, of the first event after this root. Meaningless in a root that was rebuilt or loaded
    /// for a past revision.
    pub(super) position: u64,
    pub(super) objects: Tree<Arc<CachedObject>>,
    /// The index of labels and fields; `None` in most roots of past revisions. See [`Root::without_index`].
    pub(super) index: Option<Index>,
    /// Keys whose value the store cannot read. Such a key may still be in `objects`, with its last readable value.
    pub(super) unreadable: Arc<BTreeMap<Key, Unread>>,
}

impl Root {
    /// A root of these objects, with no unreadable keys.
    pub(super) fn build(revision: Revision, position: u64, objects: Tree<Arc<CachedObject>>) -> Self {
        Self {
            revision,
            position,
            index: Some(Index::build(objects.cursor())),
            objects,
            unreadable: Arc::default(),
        }
    }

    /// A copy of this root without its index, to keep for lists at past revisions. Those lists then scan their key range.
    ///
    /// The reason is memory. Writes that change labels copy nodes of the index, so a kept index would soon share few nodes with
    /// the newest index.
    pub(super) fn without_index(&self) -> Self {
        Self {
            index: None,
            ..self.clone()
        }
    }

    #[cfg(test)]
    pub(super) fn empty(revision: Revision) -> Self {
        Self::build(revision, 0, Tree::default())
    }

    /// Checks that every object that may match the selection can be read.
    ///
    /// # Errors
    /// [`ReadError::Undecryptable`] if values cannot be decrypted; else [`StoreError::Corrupt`] with the first corrupt key.
    pub(super) fn check_readable(&self, selection: &Selection) -> Result<(), ReadError> {
        let unreadable = self.unreadable.iter().filter(|(key, _)| selection.may_match(key));
        let mut first_corrupt = None;
        let mut undecryptable = Vec::new();
        for (key, unread) in unreadable {
            match unread {
                Unread::Sealed(reason) if undecryptable.len() < MAX_KEYS_NAMED => {
                    undecryptable.push((key.clone(), Arc::clone(reason)));
                }
                Unread::Sealed(_) => break,
                Unread::Corrupted => first_corrupt = first_corrupt.or(Some(key)),
            }
        }
        match first_corrupt {
            _ if !undecryptable.is_empty() => Err(ReadError::Undecryptable(undecryptable)),
            Some(key) => Err(Unread::Corrupted.error(key).into()),
            None => Ok(()),
        }
    }

    /// The object under `key`.
    ///
    /// # Errors
    /// [`StoreError::Corrupt`] or [`StoreError::Sealed`] if the cache has recorded `key` as unreadable.
    pub(super) fn get(&self, key: &Key) -> Result<Option<Arc<CachedObject>>, StoreError> {
        if let Some(unread) = self.unreadable.get(key) {
            return Err(unread.error(key));
        }
        Ok(self.objects.get(key.as_str()).cloned())
    }

    /// Stores `new` under `key`, or removes the key if `new` is none. Returns the previous object.
    pub(super) fn set(&mut self, key: &Key, new: Option<&Arc<CachedObject>>) -> Option<Arc<CachedObject>> {
        let old = match new {
            Some(new) => self.objects.insert(Arc::clone(new)),
            None => self.objects.remove(key.as_str()),
        };
        if let Some(index) = &mut self.index {
            index.update(key, old.as_deref(), new.map(AsRef::as_ref));
        }
        old
    }

    /// A copy of this root with `changes` applied, at `revision` and without an index. In each change, the first object only
    /// supplies the key. The second is stored under that key, or `None` removes the key.
    pub(super) fn changed<'a>(
        &self,
        revision: Revision,
        changes: impl Iterator<Item = (Option<&'a Arc<CachedObject>>, &'a Option<Arc<CachedObject>>)>,
    ) -> Self {
        let mut root = self.without_index();
        for (object, state) in changes {
            if let Some(object) = object {
                root.set(object.key(), state.as_ref());
                root.clear_unreadable(object.key());
            }
        }
        root.revision = revision;
        root
    }

    /// Whether the value under `key` is encrypted and could not be decrypted.
    pub(super) fn is_undecryptable(&self, key: &Key) -> bool {
        matches!(self.unreadable.get(key), Some(Unread::Sealed(_)))
    }

    /// Stops treating `key` as unreadable, because an event has replaced or deleted its value.
    pub(super) fn clear_unreadable(&mut self, key: &Key) {
        if self.unreadable.contains_key(key) {
            Arc::make_mut(&mut self.unreadable).remove(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use drydock_storage::{Entry, Value};

    use super::*;
    use crate::cache::objects::object::SelectableAttributes;

    /// Regression test: an object whose value is corrupt now was absent or intact at an earlier revision. The state at that
    /// revision must be readable.
    #[test]
    fn a_past_state_rebuilt_from_events_is_readable_whatever_is_corrupted_now() {
        let key = Key::new("g", "things", "n", "one").unwrap();
        let entry = Entry {
            value: Value {
                bytes: Bytes::from_static(b"{}"),
                form: "g/v1".into(),
                splice_offset: 1,
            },
            created: Revision(3),
            modified: Revision(3),
        };
        let object = Arc::new(CachedObject::new(key.clone(), entry, &|_, _| {
            SelectableAttributes::default()
        }));
        let mut root = Root::empty(Revision(5));
        root.unreadable = Arc::new([(key, Unread::Corrupted)].into());
        for state in [None, Some(Arc::clone(&object))] {
            let past = root.changed(Revision(2), [(Some(&object), &state)].into_iter());
            assert!(past.unreadable.is_empty());
            assert_eq!(past.objects.count(), u64::from(state.is_some()));
        }
    }
}
