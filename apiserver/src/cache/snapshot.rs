//! Serves gets and lists from a snapshot: all objects of a resource at one revision.
//!
//! A [`Snapshot`] holds an immutable tree of all objects (a *root*). Reading the tree needs no lock, so a list can walk it with a
//! cursor as slowly as its client reads.

use std::borrow::Cow;
use std::fmt;
use std::sync::{Arc, Mutex};

use drydock_storage::{Key, Revision, StoreError};

use super::error::ReadError;
use super::lock::lock;
use super::objects::index::Candidates;
use super::objects::object::CachedObject;
use super::objects::selection::Selection;
use super::objects::tree::{Cursor, Tree};
use super::past::PastRoots;
use super::root::Root;

/// What a list asks for.
#[derive(Debug, Clone)]
pub struct ListQuery {
    /// Scope and selectors.
    pub selection: Selection,
    /// The key at which the page starts, from the continue token. It is relative to [`Selection::prefix`].
    pub start: Option<String>,
    /// The most matches to return; 0 = all.
    pub limit: usize,
}

impl ListQuery {
    /// The first key that the page may hold: the full key for `start`, but never a key before the selection's key range.
    pub(super) fn first_key(&self) -> Cow<'_, str> {
        let first = self.selection.range().start.as_str();
        let start = self.start.as_ref();
        let start = start.map(|start| format!("{}{start}", self.selection.prefix()));
        match start.filter(|start| start.as_str() > first) {
            Some(start) => start.into(),
            None => first.into(),
        }
    }

    /// The `start` of the next page, if the current page ends with the key `last`.
    pub(super) fn start_after(&self, last: &str) -> Option<String> {
        let relative = last.strip_prefix(self.selection.prefix());
        relative.map(|relative| format!("{relative}\0"))
    }
}

/// The result of a [`ListQuery`].
#[derive(Debug)]
pub struct Page {
    /// The revision of the snapshot: the list's resourceVersion.
    pub revision: Revision,
    /// The matches in key order, read lazily where possible.
    pub objects: SnapshotObjects,
    /// Where the next page starts, relative to [`Selection::prefix`]; none on the last page.
    pub next: Option<String>,
    /// The exact number of objects after this page; set only if there is a next page and the list has no selectors.
    pub remaining: Option<u64>,
}

/// The state of a resource at one revision. Cloning is cheap; holding one keeps its objects alive.
#[derive(Clone)]
pub(super) struct Snapshot {
    root: Arc<Root>,
    past: Arc<Mutex<PastRoots>>,
}

impl Snapshot {
    pub(super) fn new(root: Arc<Root>, past: Arc<Mutex<PastRoots>>) -> Self {
        Self { root, past }
    }

    /// The snapshot's revision.
    pub(super) fn revision(&self) -> Revision {
        self.root.revision
    }

    pub(super) fn position(&self) -> u64 {
        self.root.position
    }

    /// How many objects there are.
    #[cfg(test)]
    pub(super) fn count(&self) -> u64 {
        self.root.objects.count()
    }

    /// The object under `key`.
    ///
    /// # Errors
    /// [`StoreError::Corrupt`] or [`StoreError::Sealed`] if the cache has recorded `key` as unreadable.
    pub(super) fn get(&self, key: &Key) -> Result<Option<Arc<CachedObject>>, StoreError> {
        self.root.get(key)
    }

    /// Fails if the cache has recorded an object that may match `selection` as unreadable. Call it before sending the matching
    /// objects to a client.
    pub(super) fn check_readable(&self, selection: &Selection) -> Result<(), ReadError> {
        self.root.check_readable(selection)
    }

    /// All matches in key order, read lazily.
    pub(super) fn matches(&self, selection: &Selection) -> SnapshotObjects {
        self.matches_from(selection, selection.range().start.as_str())
    }

    /// A page of a list. When another page follows, this snapshot is kept for a while, so that the next page has the same
    /// revision.
    pub(super) fn select(&self, query: &ListQuery) -> Page {
        let selection = &query.selection;
        let start = &*query.first_key();
        let mut page = Page {
            revision: self.root.revision,
            objects: self.matches_from(selection, start),
            next: None,
            remaining: None,
        };
        if query.limit == 0 {
            return page;
        }
        let last = if selection.has_selectors() {
            let mut matches: Vec<_> = page.objects.by_ref().take(query.limit).collect();
            let last = matches.last().map(|object| object.key().clone());
            let more = page.objects.next().is_some();
            matches.shrink_to_fit();
            page.objects = SnapshotObjects(ObjectWalk::Collected(matches.into_iter()));
            last.filter(|_| more)
        } else {
            let (first, end) = (
                self.root.objects.rank(start),
                self.end_rank(&selection.range().end),
            );
            let limit = u64::try_from(query.limit).unwrap_or(u64::MAX);
            if let ObjectWalk::Range { left, .. } = &mut page.objects.0 {
                *left = limit;
            }
            let next = first.saturating_add(limit);
            if next < end {
                page.remaining = Some(end - next);
                let last = self.root.objects.cursor_at(next - 1).next();
                last.map(|object| object.key().clone())
            } else {
                None
            }
        };
        if let Some(last) = last {
            page.next = query.start_after(last.as_str());
            lock(&self.past).pin(&self.root);
        }
        page
    }

    fn end_rank(&self, end: &str) -> u64 {
        if end.is_empty() {
            self.root.objects.count()
        } else {
            self.root.objects.rank(end)
        }
    }

    fn matches_from(&self, selection: &Selection, start: &str) -> SnapshotObjects {
        if let Some(name) = selection.name() {
            return SnapshotObjects(ObjectWalk::Name {
                objects: self.root.objects.clone(),
                name: name.to_owned(),
                start: start.to_owned(),
                selection: selection.clone(),
            });
        }
        let end = &selection.range().end;
        let in_range = self.end_rank(end).saturating_sub(self.root.objects.rank(start));
        let index = self.root.index.as_ref();
        let source =
            match index.and_then(|index| index.candidates(selection.equalities(), start, end, in_range)) {
                Some(keys) => ObjectWalk::Candidates {
                    keys,
                    objects: self.root.objects.clone(),
                    selection: selection.clone(),
                },
                None => ObjectWalk::Range {
                    cursor: self.root.objects.cursor_from(start),
                    left: u64::MAX,
                    selection: selection.clone(),
                },
            };
        SnapshotObjects(source)
    }
}

impl fmt::Debug for Snapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Snapshot")
            .field("revision", &self.root.revision)
            .field("count", &self.root.objects.count())
            .finish_non_exhaustive()
    }
}

/// Objects of a snapshot in key order. Owns what it reads, so it may be held and advanced at any pace.
pub struct SnapshotObjects(ObjectWalk);

enum ObjectWalk {
    /// A walk over a range of keys. `left` is how many more matches may be returned.
    Range {
        cursor: Cursor<Arc<CachedObject>>,
        left: u64,
        selection: Selection,
    },
    /// A walk over the objects that the index found.
    Candidates {
        keys: Candidates,
        objects: Tree<Arc<CachedObject>>,
        selection: Selection,
    },
    /// A walk that looks up one name in each namespace in turn.
    Name {
        objects: Tree<Arc<CachedObject>>,
        name: String,
        /// The key from which to search for the next namespace.
        start: String,
        selection: Selection,
    },
    Collected(std::vec::IntoIter<Arc<CachedObject>>),
}

/// Finds the first namespace that has keys at or after `start`. Returns that namespace's object called `name`, if any, and the
/// key from which to search for the next namespace. None if no such namespace is in the selection's range.
fn in_next_namespace(
    objects: &Tree<Arc<CachedObject>>,
    name: &str,
    start: &str,
    selection: &Selection,
) -> Option<(Option<Arc<CachedObject>>, String)> {
    let first = objects.cursor_from(start).next()?;
    let namespace = first.key().as_str().rsplit_once('/')?.0;
    if !selection.range().contains(namespace) {
        return None;
    }
    let key = format!("{namespace}/{name}");
    let found = objects.get(key.as_str()).filter(|_| key.as_str() >= start);
    // '0' is the character after '/', so this key sorts after all keys of the namespace.
    Some((found.cloned(), format!("{namespace}0")))
}

impl Iterator for SnapshotObjects {
    type Item = Arc<CachedObject>;

    fn next(&mut self) -> Option<Arc<CachedObject>> {
        match &mut self.0 {
            ObjectWalk::Range {
                cursor,
                left,
                selection,
            } => {
                let end = selection.range().end.as_str();
                while *left > 0 {
                    let object = cursor.next()?;
                    if !end.is_empty() && object.key().as_str() >= end {
                        *left = 0;
                    } else if selection.selects(&object) {
                        *left -= 1;
                        return Some(object);
                    }
                }
                None
            }
            ObjectWalk::Candidates {
                keys,
                objects,
                selection,
            } => keys.find_map(|key| {
                let object = objects.get(key.as_str())?;
                selection.selects(object).then(|| Arc::clone(object))
            }),
            ObjectWalk::Name {
                objects,
                name,
                start,
                selection,
            } => loop {
                let (found, next) = in_next_namespace(objects, name, start, selection)?;
                *start = next;
                if let Some(object) = found.filter(|object| selection.selects(object)) {
                    return Some(object);
                }
            },
            ObjectWalk::Collected(objects) => objects.next(),
        }
    }
}

impl SnapshotObjects {
    /// Wraps objects that have already been selected and are in key order.
    pub(super) fn collected(objects: Vec<Arc<CachedObject>>) -> Self {
        Self(ObjectWalk::Collected(objects.into_iter()))
    }
}

impl fmt::Debug for SnapshotObjects {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Objects").finish_non_exhaustive()
    }
}
