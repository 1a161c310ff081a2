//! An index of an informer's store by labels, owners and other keys ([`Term`]), so that a lookup need not scan all objects of a
//! namespace.
//!
//! The index is built at the first lookup, so a store that is never searched has no index to maintain.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::sync::{Arc, Mutex};

use kube::Resource;

use crate::runtime::informer::store_view::Views;
use crate::runtime::sync::lock;

/// An index key: something that objects have in common, and can be looked up by.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Term<'a> {
    /// A label and its value.
    Label(&'a str, &'a str),
    /// A label with any value.
    LabelKey(&'a str),
    /// The UID of an owner.
    Owner(&'a str),
    /// The UID of a pod that the object refers to.
    Pod(&'a str),
    /// The name of a pod's node. A lookup by this key covers all namespaces.
    Node(&'a str),
    /// A property, such as being out of service, that the kind's implementation of [`Indexed`] defines. A lookup by this key
    /// covers one namespace.
    Class(&'static str),
    /// Like `Class`, but a lookup covers all namespaces.
    Everywhere(&'static str),
    /// One of a node's IP addresses.
    Address(IpAddr),
}

/// A kind whose store can be searched.
pub trait Indexed: Resource + 'static {
    /// Calls `add` with each index key of the object.
    fn terms(&self, add: &mut dyn FnMut(Term<'_>));

    /// Further lists of index keys, any one of which is enough to find the object, such as the requirements of its selector. The
    /// index uses the list that the fewest objects have so far. So a label that all selectors of a namespace share, such as the
    /// name of a release, does not make each lookup find them all. Callers must filter what they find, since the choice varies.
    fn alternatives(&self) -> Vec<Vec<Term<'_>>> {
        Vec::new()
    }
}

type IndexFn<K> = fn(&K, &mut dyn FnMut(Term<'_>));
type AlternativesFn<K> = fn(&K) -> Vec<Vec<Term<'_>>>;

/// One store's index, which is built on first use. Also holds the store's *views*: cached results that are computed from many
/// objects, and must be updated whenever the index is.
#[derive(Debug)]
pub(crate) struct LazyIndex<K> {
    built: Mutex<Option<Index<K>>>,
    pub(crate) views: Views<K>,
}

impl<K> Default for LazyIndex<K> {
    fn default() -> Self {
        Self {
            built: Mutex::default(),
            views: Views::default(),
        }
    }
}

/// A map from index keys to objects. It keeps hashes instead of index keys and object names, which saves memory. The hasher is
/// randomly keyed, so that nobody can craft a collision.
#[derive(Debug)]
pub(crate) struct Index<K> {
    terms: IndexFn<K>,
    alternatives: AlternativesFn<K>,
    hasher: RandomState,
    /// The objects. The outer map's key is the hash of an index key, and the inner map's key is the hash of an object's namespace
    /// and name.
    entries: HashMap<u64, HashMap<u64, Arc<K>>>,
}

impl<K: Resource + 'static> LazyIndex<K> {
    /// Applies the change of one object to the index and the views. The caller holds the store's write lock.
    pub(crate) fn update(&self, old: Option<&Arc<K>>, new: Option<&Arc<K>>) {
        self.views.update(old, new);
        if let Some(index) = &mut *lock(&self.built) {
            if let Some(old) = old {
                index.remove(old);
            }
            if let Some(new) = new {
                index.insert(new);
            }
        }
    }

    /// Drops the index and the views. Call this when a relist replaces the store's objects. Each is rebuilt when it is next used.
    pub(crate) fn clear(&self) {
        self.views.clear();
        *lock(&self.built) = None;
    }

    /// Calls `read` with the index; `None` if the index is not built yet.
    pub(crate) fn read<T>(&self, read: impl FnOnce(&Index<K>) -> T) -> Option<T> {
        lock(&self.built).as_ref().map(read)
    }

    /// Builds the index from `all` unless it is already built, and calls `read` with it. The caller holds the store's read lock.
    pub(crate) fn build<'a, T>(
        &self,
        all: impl Iterator<Item = &'a Arc<K>>,
        read: impl FnOnce(&Index<K>) -> T,
    ) -> T
    where
        K: Indexed + 'a,
    {
        read(lock(&self.built).get_or_insert_with(|| {
            let mut index = Index {
                terms: K::terms,
                alternatives: K::alternatives,
                hasher: RandomState::new(),
                entries: HashMap::new(),
            };
            all.for_each(|object| index.insert(object));
            index
        }))
    }
}

impl<K: Resource> Index<K> {
    /// The objects that have any of these index keys, without duplicates.
    pub(crate) fn find(&self, namespace: &str, terms: &[Term<'_>]) -> Vec<Arc<K>> {
        let mut found: Vec<_> = self.entries(namespace, terms).flatten().collect();
        if terms.len() > 1 {
            found.sort_unstable_by_key(|(id, _)| **id);
            found.dedup_by_key(|(id, _)| **id);
        }
        found.into_iter().map(|(_, object)| Arc::clone(object)).collect()
    }

    /// An upper bound on the number of objects that [`Self::find`] returns.
    pub(crate) fn count(&self, namespace: &str, terms: &[Term<'_>]) -> usize {
        self.entries(namespace, terms).map(HashMap::len).sum()
    }

    fn entries(&self, namespace: &str, terms: &[Term<'_>]) -> impl Iterator<Item = &HashMap<u64, Arc<K>>> {
        terms
            .iter()
            .filter_map(move |term| self.entries.get(&self.key(namespace, *term)))
    }

    fn key(&self, namespace: &str, term: Term<'_>) -> u64 {
        let scope = if matches!(term, Term::Node(_) | Term::Everywhere(_)) {
            ""
        } else {
            namespace
        };
        self.hasher.hash_one((scope, term))
    }

    /// The hash of the object's namespace and name, and the hashes of its index keys and of `chosen`.
    fn keys(&self, object: &K, chosen: &[Term<'_>]) -> (u64, Vec<u64>) {
        let namespace = object.meta().namespace.as_deref().unwrap_or_default();
        let mut keys: Vec<_> = chosen.iter().map(|term| self.key(namespace, *term)).collect();
        (self.terms)(object, &mut |term| keys.push(self.key(namespace, term)));
        (self.hasher.hash_one((namespace, &object.meta().name)), keys)
    }

    fn insert(&mut self, object: &Arc<K>) {
        let namespace = object.meta().namespace.as_deref().unwrap_or_default();
        let alternatives = (self.alternatives)(object).into_iter();
        let rarest = alternatives.min_by_key(|terms| self.count(namespace, terms));
        let (id, keys) = self.keys(object, &rarest.unwrap_or_default());
        for key in keys {
            self.entries
                .entry(key)
                .or_default()
                .insert(id, Arc::clone(object));
        }
    }

    fn remove(&mut self, object: &K) {
        let (id, keys) = self.keys(object, &(self.alternatives)(object).concat());
        for key in keys {
            if let Some(objects) = self.entries.get_mut(&key) {
                objects.remove(&id);
                if objects.is_empty() {
                    self.entries.remove(&key);
                }
            }
        }
    }
}
