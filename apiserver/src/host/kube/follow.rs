//! Lists and watches all objects of a kind, in the first of its versions that kube-apiserver serves.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use drydock_connect::objects::{self, Api, Reflector};
use futures_util::StreamExt;
use http::Request;
use kube::{
    Client,
    core::{ApiResource, DynamicObject, GroupVersionKind, TypeMeta},
    runtime::watcher,
};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::Value;
use tokio::time::sleep;

use super::{error::with_timeout, mirror::WATCH_SECONDS};
use crate::host::{HostError, HostKind, KindCache, ServedKind};

/// How often to repeat discovery for a kind that kube-apiserver does not serve. The cluster may be upgraded, or the kind's CRD
/// may be installed later.
const REDISCOVERY_PERIOD: Duration = Duration::from_secs(30);
/// The most watch events that are combined into one update of the cache.
const EVENTS_AT_ONCE: usize = 1_000;
/// The pause before discovery is repeated, after it has failed or a watch has ended.
const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// Keeps the cache `followed` up to date, and returns once the cache has been dropped.
pub(super) async fn follow(client: Client, followed: Weak<KindCache>) {
    loop {
        let Some(kind) = followed.upgrade().map(|followed| followed.kind().clone()) else {
            return;
        };
        match served_version(&client, &kind).await {
            Ok(Some(version)) => {
                let resource = ApiResource::from_gvk_with_plural(
                    &GroupVersionKind::gvk(&kind.group, &version, &kind.kind),
                    &kind.resource,
                );
                tracing::debug!(resource = %kind.resource, %version, "watching kube-apiserver");
                watch(Api::all_with(client.clone(), &resource), &resource, &followed).await;
                // The version is no longer served, or the cache was dropped. Pause, because discovery may still list the version
                // for a while.
                sleep(RETRY_PAUSE).await;
            }
            Ok(None) => {
                let Some(followed) = followed.upgrade() else {
                    return;
                };
                if !followed.is_synced() || !followed.objects().items.is_empty() {
                    tracing::info!(resource = %kind.resource, group = %kind.group, "kube-apiserver does not serve this kind");
                    followed.replace(Vec::new());
                }
                drop(followed);
                sleep(REDISCOVERY_PERIOD).await;
            }
            Err(error) => {
                tracing::warn!(resource = %kind.resource, %error, "the served versions cannot be read");
                if let Some(followed) = followed.upgrade() {
                    followed.set_problem(error.to_string());
                }
                sleep(RETRY_PAUSE).await;
            }
        }
    }
}

#[derive(Deserialize)]
struct ResourceList {
    resources: Vec<ListedResource>,
}

#[derive(Deserialize)]
struct ListedResource {
    name: String,
    #[serde(default)]
    kind: String,
    #[serde(default)]
    namespaced: bool,
}

/// The URL path of a group-version.
fn path(group: &str, version: &str) -> String {
    if group.is_empty() {
        format!("/api/{version}")
    } else {
        format!("/apis/{group}/{version}")
    }
}

async fn get<T: DeserializeOwned>(client: &Client, path: &str) -> Result<Option<T>, HostError> {
    let request = Request::get(path)
        .body(Vec::new())
        .map_err(|error| HostError::Unreachable(Arc::new(error)))?;
    match with_timeout(objects::request(client, request)).await {
        Ok(found) => Ok(Some(found)),
        Err(HostError::Status { code: 404, .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

/// The first of the kind's versions that kube-apiserver serves, if any.
async fn served_version(client: &Client, kind: &HostKind) -> Result<Option<String>, HostError> {
    for version in kind.versions.iter() {
        let list: Option<ResourceList> = get(client, &path(&kind.group, version)).await?;
        let mut listed = list.into_iter().flat_map(|list| list.resources);
        if listed.any(|listed| listed.name == kind.resource) {
            return Ok(Some(version.to_owned()));
        }
    }
    Ok(None)
}

/// Looks up a kind's plural and scope in discovery; `None` if kube-apiserver does not serve the kind in this version.
pub(super) async fn served_kind(
    client: &Client,
    group: &str,
    version: &str,
    kind: &str,
) -> Result<Option<ServedKind>, HostError> {
    let list: Option<ResourceList> = get(client, &path(group, version)).await?;
    let listed = list.into_iter().flat_map(|list| list.resources);
    let mut of_kind = listed.filter(|listed| listed.kind == kind && !listed.name.contains('/'));
    Ok(of_kind.next().map(|listed| ServedKind {
        plural: listed.name,
        is_namespaced: listed.namespaced,
    }))
}

/// Reads an object from kube-apiserver, in the preferred version of its kind; `None` if it does not exist.
pub(super) async fn read(
    client: &Client,
    kind: &HostKind,
    namespace: &str,
    name: &str,
) -> Result<Option<Value>, HostError> {
    let version = kind.versions.iter().next().unwrap_or_default();
    let group = path(&kind.group, version);
    let resource = &kind.resource;
    // The namespace and name may come unescaped from an admission policy's binding. Report the object as not found if either has
    // a character that would change the URL's meaning.
    if [namespace, name]
        .iter()
        .any(|part| part.contains(['/', '?', '#', '%']))
    {
        return Ok(None);
    }
    let path = match namespace {
        "" => format!("{group}/{resource}/{name}"),
        namespace => format!("{group}/namespaces/{namespace}/{resource}/{name}"),
    };
    get(client, &path).await
}

fn value_of(mut object: DynamicObject, resource: &ApiResource) -> Option<Arc<Value>> {
    // Fill in `apiVersion` and `kind`, which the items of a list response lack if their kind is built in.
    object.types.get_or_insert_with(|| TypeMeta {
        api_version: resource.api_version.clone(),
        kind: resource.kind.clone(),
    });
    serde_json::to_value(object).ok().map(Arc::new)
}

/// Keeps the cache `followed` up to date, until the cache is dropped or kube-apiserver stops serving this version of the kind.
///
/// A relist replaces the cached objects only once the list is complete. Events that arrive together cause one update of the
/// cache, because each update copies the list of all objects.
async fn watch(api: Api<DynamicObject>, resource: &ApiResource, followed: &Weak<KindCache>) {
    let config = watcher::Config::default().timeout(WATCH_SECONDS);
    let events = api.watcher(config).boxed();
    let mut events = events.ready_chunks(EVENTS_AT_ONCE);
    let mut mirror = Reflector::default();
    while let Some(together) = events.next().await {
        let Some(followed) = followed.upgrade() else {
            return;
        };
        let mut changed = false;
        let mut is_gone = false;
        for event in together {
            match event {
                Ok(event) => changed |= mirror.apply(event, |object| value_of(object, resource)),
                Err(error) => {
                    report(&followed, resource, &error);
                    is_gone |= status_code(&error) == Some(404);
                }
            }
        }
        if changed {
            followed.replace(mirror.values().cloned().collect());
        }
        if is_gone {
            return;
        }
    }
}

/// Logs a watch error, and stores it for the readiness check.
fn report(followed: &KindCache, resource: &ApiResource, error: &watcher::Error) {
    let (plural, group) = (&resource.plural, &resource.group);
    if status_code(error) == Some(403) {
        let problem = format!(
            "this server has no permission to list and watch {plural} in API group {group:?}: grant it in its ClusterRole"
        );
        tracing::error!("{problem}; until then writes are rejected");
        followed.set_problem(problem);
    } else {
        tracing::warn!(plural, group, %error, "watching kube-apiserver failed");
        followed.set_problem(error.to_string());
    }
}

/// The HTTP status that kube-apiserver responded with.
fn status_code(error: &watcher::Error) -> Option<u16> {
    objects::watch_status(error).map(|status| status.code)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_item_of_a_list_gets_its_api_version_and_kind() {
        let resource = ApiResource::from_gvk(&GroupVersionKind::gvk("g", "v1", "Thing"));
        let object = serde_json::from_value(json!({"metadata": {"name": "z"}})).unwrap();
        assert_eq!(
            *value_of(object, &resource).unwrap(),
            json!({"apiVersion": "g/v1", "kind": "Thing", "metadata": {"name": "z"}})
        );
    }
}
