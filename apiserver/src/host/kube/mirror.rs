//! Watch caches ("mirrors") of the cluster's namespaces and nodes, with metadata only.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use drydock_connect::objects::{Api, Reflector, is_placeholder};
use futures_util::{Stream, StreamExt};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::{
    core::PartialObjectMeta,
    runtime::watcher::{self, Event},
};

use crate::host::{Namespace, NodeMetadata};

/// The `timeoutSeconds` of a watch, which kube-apiserver enforces. If a watch stays silent for a few seconds beyond this time,
/// the `kube` crate assumes that the connection is dead, and reconnects.
pub(super) const WATCH_SECONDS: u32 = 290;

/// A watch cache of cluster-scoped objects, by name.
pub(super) struct ClusterObjectCache<T>(Mutex<Reflector<Arc<T>>>);

impl<T> Default for ClusterObjectCache<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T> ClusterObjectCache<T> {
    /// Whether the first list is complete.
    pub(super) fn is_synced(&self) -> bool {
        self.lock().is_synced()
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Reflector<Arc<T>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn get(&self, name: &str) -> Option<Arc<T>> {
        self.lock().get("", name).cloned()
    }
}

#[derive(Debug, PartialEq)]
pub(super) struct MirroredNamespace {
    pub(super) is_placeholder: bool,
    pub(super) uid: Option<String>,
    terminating: bool,
    labels: Arc<BTreeMap<String, String>>,
}

impl MirroredNamespace {
    pub(super) fn state(&self) -> Namespace {
        let labels = Arc::clone(&self.labels);
        if self.terminating {
            Namespace::Terminating(labels)
        } else {
            Namespace::Active(labels)
        }
    }
}

pub(super) fn mirrored_namespace(metadata: ObjectMeta) -> MirroredNamespace {
    MirroredNamespace {
        is_placeholder: is_placeholder(&metadata),
        uid: metadata.uid,
        terminating: metadata.deletion_timestamp.is_some(),
        labels: Arc::new(metadata.labels.unwrap_or_default()),
    }
}

pub(super) fn mirrored_node(metadata: ObjectMeta) -> NodeMetadata {
    NodeMetadata {
        name: metadata.name.unwrap_or_default(),
        labels: metadata.labels.unwrap_or_default(),
    }
}

pub(super) type Events<K> =
    std::pin::Pin<Box<dyn Stream<Item = watcher::Result<Event<PartialObjectMeta<K>>>> + Send>>;

pub(super) fn watch_all<K>(api: Api<PartialObjectMeta<K>>) -> Events<K>
where
    K: kube::Resource<DynamicType = ()> + Clone + Send + serde::de::DeserializeOwned + 'static,
{
    api.watcher(watcher::Config::default().timeout(WATCH_SECONDS))
        .boxed()
}

/// Applies the watch `events` to the cache `mirror`.
pub(super) async fn mirror<K: kube::Resource, T: PartialEq>(
    mut events: Events<K>,
    mirror: Arc<ClusterObjectCache<T>>,
    what: &'static str,
    convert: fn(ObjectMeta) -> T,
) {
    while let Some(event) = events.next().await {
        match event {
            Ok(event) => {
                mirror
                    .lock()
                    .apply(event, |object| Some(Arc::new(convert(object.metadata))));
            }
            Err(error) => tracing::warn!(what, %error, "watching kube-apiserver failed"),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use k8s_openapi::api::core::v1::Namespace as KubeNamespace;

    use super::*;

    fn object(name: &str, labels: &[(&str, &str)], deleted: bool) -> PartialObjectMeta<KubeNamespace> {
        let labels = labels
            .iter()
            .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()))
            .collect();
        let metadata = ObjectMeta {
            name: Some(name.to_owned()),
            labels: Some(labels),
            deletion_timestamp: deleted
                .then(|| k8s_openapi::apimachinery::pkg::apis::meta::v1::Time(crate::fixtures::noon())),
            ..ObjectMeta::default()
        };
        PartialObjectMeta {
            metadata,
            ..PartialObjectMeta::default()
        }
    }

    #[tokio::test]
    async fn readers_never_see_a_partial_list() {
        let copy: Arc<ClusterObjectCache<MirroredNamespace>> = Arc::default();
        let (events, received) = tokio::sync::mpsc::channel::<Event<PartialObjectMeta<KubeNamespace>>>(8);
        let stream = futures_util::stream::unfold(received, |mut received| async move {
            received.recv().await.map(|event| (Ok(event), received))
        });
        let task = tokio::spawn(mirror(
            stream.boxed(),
            Arc::clone(&copy),
            "namespaces",
            mirrored_namespace,
        ));
        let settled = async || {
            while events.capacity() < 8 {
                tokio::task::yield_now().await;
            }
        };

        events.send(Event::Init).await.unwrap();
        events
            .send(Event::InitApply(object("a", &[("k", "v")], false)))
            .await
            .unwrap();
        settled().await;
        assert!(copy.get("a").is_none() && !copy.is_synced());
        events.send(Event::InitDone).await.unwrap();
        settled().await;
        tokio::task::yield_now().await;
        let labels = Arc::new(BTreeMap::from([("k".to_owned(), "v".to_owned())]));
        assert_eq!(copy.get("a").unwrap().state(), Namespace::Active(labels));

        events.send(Event::Apply(object("a", &[], true))).await.unwrap();
        events.send(Event::Delete(object("b", &[], false))).await.unwrap();
        settled().await;
        tokio::task::yield_now().await;
        assert_matches!(copy.get("a").unwrap().state(), Namespace::Terminating(_));
        drop(events);
        task.await.unwrap();
    }
}
