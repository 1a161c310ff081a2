//! A short-lived cache of objects that were read one by one, because an informer's store lacked them while its watch was behind.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use drydock_connect::objects::Api;
use kube::api::ListParams;
use kube::{Client, Resource};
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use crate::runtime::api::{Error, call};
use crate::runtime::sync::lock;

/// For how long a fetched object counts as current, and is not read again.
const FRESH: Duration = Duration::from_secs(30);
/// How long a fetched object is kept. This exceeds `FRESH`, so that an object which `fetch` has just reused does not expire while
/// the caller is still fetching other objects.
const KEPT: Duration = Duration::from_secs(90);

/// When an object was read, and the object; `None` if it did not exist.
type FetchResult<K> = (Instant, Option<Arc<K>>);

/// The results of recent reads, by the object's namespace and name.
#[derive(Debug)]
pub(crate) struct FetchedObjects<K>(Mutex<HashMap<(String, String), FetchResult<K>>>);

impl<K> Default for FetchedObjects<K> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K> FetchedObjects<K> {
    pub(crate) fn get(&self, namespace: &str, name: &str) -> Option<Arc<K>> {
        self.fetched_within(KEPT, namespace, name)?.1
    }

    fn fetched_within(&self, age: Duration, namespace: &str, name: &str) -> Option<FetchResult<K>> {
        let all = Some(lock(&self.0)).filter(|all| !all.is_empty())?;
        let read = all.get(&(namespace.to_owned(), name.to_owned()));
        read.filter(|(at, _)| at.elapsed() < age).cloned()
    }
}

impl<K: Resource<DynamicType = ()> + Clone + DeserializeOwned> FetchedObjects<K> {
    pub(crate) async fn fetch(
        &self,
        client: &Client,
        namespace: &str,
        name: &str,
    ) -> Result<Option<Arc<K>>, Error> {
        if let Some((_, found)) = self.fetched_within(FRESH, namespace, name) {
            return Ok(found);
        }
        let found = match call(Self::read(client, namespace, name)).await {
            Err(error) if error.is_not_found() => None,
            read => read?.map(Arc::new),
        };
        let mut all = lock(&self.0);
        if all.len() == all.capacity() {
            all.retain(|_, (at, _)| at.elapsed() < KEPT);
        }
        all.insert(
            (namespace.to_owned(), name.to_owned()),
            (Instant::now(), found.clone()),
        );
        Ok(found)
    }

    async fn read(client: &Client, namespace: &str, name: &str) -> kube::Result<Option<K>> {
        let api = Api::<K>::new(client.clone(), Some(namespace), &());
        // The controller's RBAC roles allow `get` on ReplicaSets, but not on Deployments or StatefulSets. So read any other kind
        // with a list that selects the object by name.
        if K::kind(&()) == "ReplicaSet" {
            return api.get(name).await.map(Some);
        }
        let named = ListParams::default().fields(&format!("metadata.name={name}"));
        Ok(api.list(&named).await?.items.pop())
    }
}
