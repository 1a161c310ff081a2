//! Builds the current objects of a kind from the events of a watcher.

use std::collections::BTreeMap;

use kube::runtime::watcher::Event;
use kube::{Resource, ResourceExt as _};

/// A namespace and a name.
type Key = (String, String);

/// What is kept of each object of a kind. A list replaces the objects only when it is complete.
#[derive(Debug)]
pub struct Reflector<T> {
    objects: BTreeMap<Key, T>,
    /// The objects of the list that is in progress.
    listed: BTreeMap<Key, T>,
    is_synced: bool,
}

impl<T> Default for Reflector<T> {
    fn default() -> Self {
        Self {
            objects: BTreeMap::new(),
            listed: BTreeMap::new(),
            is_synced: false,
        }
    }
}

impl<T> Reflector<T> {
    /// Applies an event, and returns whether the objects may have changed. An object for which `keep` returns `None` is left out.
    pub fn apply<K: Resource>(&mut self, event: Event<K>, keep: impl FnOnce(K) -> Option<T>) -> bool
    where
        T: PartialEq,
    {
        let key = |object: &K| (object.namespace().unwrap_or_default(), object.name_any());
        match event {
            Event::Init => {
                self.listed.clear();
                false
            }
            Event::InitApply(object) => {
                self.listed.extend(Some(key(&object)).zip(keep(object)));
                false
            }
            Event::InitDone => {
                self.objects = std::mem::take(&mut self.listed);
                self.is_synced = true;
                true
            }
            Event::Delete(object) => self.objects.remove(&key(&object)).is_some(),
            Event::Apply(object) => match (key(&object), keep(object)) {
                (key, None) => self.objects.remove(&key).is_some(),
                (key, Some(kept)) => {
                    let is_new = self.objects.get(&key) != Some(&kept);
                    self.objects.insert(key, kept);
                    is_new
                }
            },
        }
    }

    /// Whether a list has been completed.
    pub const fn is_synced(&self) -> bool {
        self.is_synced
    }

    /// An object. The namespace of a cluster-scoped one is empty.
    pub fn get(&self, namespace: &str, name: &str) -> Option<&T> {
        self.objects.get(&(namespace.to_owned(), name.to_owned()))
    }

    /// The objects, ordered by namespace and name.
    pub fn values(&self) -> impl Iterator<Item = &T> {
        self.objects.values()
    }
}
