//! The last known objects of one kind, which an informer keeps current.

use std::borrow::Cow;
use std::collections::HashMap;
use std::fmt::Debug;
use std::sync::{Arc, PoisonError, RwLock};

use futures_util::future::BoxFuture;
use kube::api::ObjectMeta;
use kube::{Client, Resource};
use serde::de::DeserializeOwned;
use tokio::sync::watch;

use crate::runtime::api::Error;
use crate::runtime::informer::fetched::FetchedObjects;
use crate::runtime::informer::store_index::{Index, Indexed, LazyIndex, Term};
use crate::runtime::informer::store_view::View;
use crate::runtime::informer::watch_health::{READY_GRACE, WatchFailure, WatchHealth};

/// Namespace (empty for cluster-scoped kinds) and name of an object.
pub(crate) type ObjectKey = (String, String);

pub(crate) fn key_of<K: Resource>(object: &K) -> ObjectKey {
    let meta = object.meta();
    (
        meta.namespace.clone().unwrap_or_default(),
        meta.name.clone().unwrap_or_default(),
    )
}

/// The last known objects of one kind. Clones share them.
#[derive(Debug)]
pub struct Store<K> {
    pub(crate) objects: Arc<RwLock<Objects<K>>>,
    pub(crate) index: Arc<LazyIndex<K>>,
    pub(crate) fetched: Arc<FetchedObjects<K>>,
    pub(crate) synced: watch::Receiver<bool>,
    pub(crate) health: Arc<WatchHealth>,
}

impl<K> Clone for Store<K> {
    fn clone(&self) -> Self {
        Self {
            objects: Arc::clone(&self.objects),
            index: Arc::clone(&self.index),
            fetched: Arc::clone(&self.fetched),
            synced: self.synced.clone(),
            health: Arc::clone(&self.health),
        }
    }
}

/// A store's objects, by namespace (empty for cluster-scoped kinds) and then by name.
pub(crate) type Objects<K> = HashMap<String, HashMap<String, Arc<K>>>;

pub(crate) fn insert<K: Resource>(objects: &mut Objects<K>, object: Arc<K>) -> Option<Arc<K>> {
    let (namespace, name) = key_of(&*object);
    objects.entry(namespace).or_default().insert(name, object)
}

impl<K> Store<K> {
    /// The cached object of this name. The namespace of cluster-scoped objects is empty. While the watch is behind, as during a
    /// relist or an outage, the object may come from a direct read by [`Watch::fetch`].
    pub fn get(&self, namespace: &str, name: &str) -> Option<Arc<K>> {
        let fetched = || {
            self.fetched
                .get(namespace, name)
                .filter(|_| !self.health.is_current())
        };
        self.delivered(namespace, name).or_else(fetched)
    }

    fn delivered(&self, namespace: &str, name: &str) -> Option<Arc<K>> {
        self.read(|objects| objects.get(namespace)?.get(name).cloned())
    }

    /// The objects of a namespace, unordered.
    pub fn in_namespace(&self, namespace: &str) -> Vec<Arc<K>> {
        self.read(|objects| {
            objects
                .get(namespace)
                .map(|objects| objects.values().cloned().collect())
        })
        .unwrap_or_default()
    }

    /// The namespaces that have objects, unordered.
    pub fn namespaces(&self) -> Vec<String> {
        self.read(|objects| objects.keys().cloned().collect())
    }

    /// Calls `read` with the cached [`View`] of type `V`, and with the objects of a namespace by name. The store is locked
    /// meanwhile, so `read` must not use the store.
    pub fn view<V: View<K> + Default, T>(
        &self,
        namespace: &str,
        read: impl FnOnce(&mut V, &HashMap<String, Arc<K>>) -> T,
    ) -> T
    where
        K: 'static,
    {
        self.read(|objects| {
            let none = HashMap::new();
            self.index
                .views
                .read(|view| read(view, objects.get(namespace).unwrap_or(&none)))
        })
    }

    /// How many objects a namespace has.
    pub fn len_in(&self, namespace: &str) -> usize {
        self.read(|objects| objects.get(namespace).map_or(0, HashMap::len))
    }

    /// All objects, unordered.
    pub fn all(&self) -> Vec<Arc<K>> {
        self.read(|objects| objects.values().flat_map(HashMap::values).cloned().collect())
    }

    /// Whether there is no object.
    pub fn is_empty(&self) -> bool {
        self.read(|objects| objects.values().all(HashMap::is_empty))
    }

    /// Whether the initial list is complete.
    pub fn is_synced(&self) -> bool {
        *self.synced.borrow()
    }

    /// The current failure of the watch that fills the store; `None` while the watch works.
    pub fn failure(&self) -> Option<WatchFailure> {
        self.health.failure()
    }

    /// Why the store cannot be trusted, or `None` if it can. It cannot be trusted before the initial list is complete, or when
    /// the watch has been failing for so long that the objects may be stale.
    pub fn unavailable(&self) -> Option<String> {
        let failure = self.failure();
        if !self.is_synced() {
            let cause = failure.map(|failure| failure.cause);
            return Some(cause.unwrap_or_else(|| "their list is not complete".to_owned()));
        }
        let failure = failure.filter(|failure| failure.lasting >= READY_GRACE);
        failure.map(|failure| failure.cause)
    }

    /// Whether the watch is failing with 403.
    pub fn is_forbidden(&self) -> bool {
        self.health.is_forbidden()
    }

    fn read<T>(&self, read: impl FnOnce(&Objects<K>) -> T) -> T {
        read(&self.objects.read().unwrap_or_else(PoisonError::into_inner))
    }
}

impl<K: Indexed> Store<K> {
    /// The objects of a namespace that have any of these index keys, unordered. Some keys, such as `Term::Node`, find objects of
    /// every namespace.
    pub fn find(&self, namespace: &str, terms: &[Term<'_>]) -> Vec<Arc<K>> {
        self.search(|index| index.find(namespace, terms))
    }

    /// An upper bound on the number of objects that [`Self::find`] returns.
    pub fn count(&self, namespace: &str, terms: &[Term<'_>]) -> usize {
        self.search(|index| index.count(namespace, terms))
    }

    fn search<T>(&self, read: impl Fn(&Index<K>) -> T) -> T {
        self.index.read(&read).unwrap_or_else(|| {
            self.read(|objects| self.index.build(objects.values().flat_map(HashMap::values), read))
        })
    }
}

/// The watch behind a store of any kind.
pub trait Watch: Debug + Send + Sync {
    /// The plural name of the kind.
    fn resource(&self) -> Cow<'static, str>;
    /// Whether the initial list is complete.
    fn is_listed(&self) -> bool;
    fn state(&self) -> &WatchHealth;
    /// The name of the kind, such as `Pod`.
    fn kind(&self) -> Cow<'static, str>;
    /// The metadata of an object that the watch has delivered.
    fn metadata(&self, namespace: &str, name: &str) -> Option<ObjectMeta>;
    /// Reads from the server an object that the watch has not delivered, or reuses a recent read. While the watch is behind,
    /// [`Store::get`] then finds the object too, for a short time. The object is not indexed, and no handler is called.
    fn fetch<'a>(
        &'a self,
        client: &'a Client,
        namespace: &'a str,
        name: &'a str,
    ) -> BoxFuture<'a, Result<Option<ObjectMeta>, Error>>;
}

impl<K: Resource<DynamicType = ()> + Clone + DeserializeOwned + Debug + Send + Sync> Watch for Store<K> {
    fn kind(&self) -> Cow<'static, str> {
        K::kind(&())
    }

    fn metadata(&self, namespace: &str, name: &str) -> Option<ObjectMeta> {
        Some(self.delivered(namespace, name)?.meta().clone())
    }

    fn fetch<'a>(
        &'a self,
        client: &'a Client,
        namespace: &'a str,
        name: &'a str,
    ) -> BoxFuture<'a, Result<Option<ObjectMeta>, Error>> {
        Box::pin(async move {
            let found = self.fetched.fetch(client, namespace, name).await?;
            Ok(found.map(|found| found.meta().clone()))
        })
    }

    fn resource(&self) -> Cow<'static, str> {
        K::plural(&())
    }

    fn is_listed(&self) -> bool {
        self.is_synced()
    }

    fn state(&self) -> &WatchHealth {
        &self.health
    }
}

#[cfg(test)]
impl<K: Resource + 'static> Store<K> {
    /// A synced store of these objects.
    pub(crate) fn synced_with(list: Vec<K>) -> Self {
        let mut objects = HashMap::new();
        for object in list {
            insert(&mut objects, Arc::new(object));
        }
        Self {
            objects: Arc::new(RwLock::new(objects)),
            index: Arc::default(),
            fetched: Arc::default(),
            synced: watch::channel(true).1,
            health: Arc::default(),
        }
    }

    /// Waits until the initial list is complete.
    pub(crate) async fn wait_until_synced(&self) {
        let mut synced = self.synced.clone();
        drop(synced.wait_for(|synced| *synced).await.unwrap());
    }

    /// The health of the watch that fills the store.
    pub(crate) fn health(&self) -> &WatchHealth {
        &self.health
    }

    /// Puts an object into the store, and returns the object that it replaces.
    pub(crate) fn put(&self, object: K) -> Option<Arc<K>> {
        let mut objects = self.objects.write().unwrap_or_else(PoisonError::into_inner);
        self.index.clear();
        insert(&mut objects, Arc::new(object))
    }

    /// Removes an object from the store.
    pub(crate) fn delete(&self, namespace: &str, name: &str) {
        let mut objects = self.objects.write().unwrap_or_else(PoisonError::into_inner);
        self.index.clear();
        objects
            .get_mut(namespace)
            .and_then(|objects| objects.remove(name));
    }
}
