//! Calls to kube-apiserver, each with a deadline and an error that names the object.

use std::fmt::Debug;
use std::path::Path;
use std::time::Duration;

use drydock_connect::objects::Api;
use drydock_connect::{Options, Protocol, Target, with_causes};
use k8s_openapi::NamespaceResourceScope;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, Preconditions};
use kube::{Client, Resource, ResourceExt};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::{Error, INSTALLER};

const DEADLINE: Duration = Duration::from_secs(10);
const CLIENT: Options = Options {
    // Shorter than a call's deadline, whose error cannot name the address.
    connect_timeout: Duration::from_secs(9),
    names_server: true,
    ..Options::new(concat!("drydock-installer/", env!("CARGO_PKG_VERSION")))
};
/// A proxy can keep a dead connection open. Pings reveal that within 30 s.
const WATCHES: Options = Options {
    protocol: Protocol::Http2 {
        ping: Duration::from_secs(15),
    },
    ..CLIENT
};
const PAGE: u32 = 250;

pub(crate) trait Object: Resource<DynamicType = ()> + Clone + DeserializeOwned + Debug {}
impl<K: Resource<DynamicType = ()> + Clone + DeserializeOwned + Debug> Object for K {}

/// The cluster, and Drydock's namespace in it.
pub(crate) struct Host {
    pub(crate) client: Client,
    pub(crate) watches: Client,
    pub(crate) namespace: String,
}

impl Host {
    pub(crate) async fn connect(kubeconfig: Option<&Path>, namespace: &str) -> Result<Self, Error> {
        let target = Target::load(kubeconfig)
            .await
            .map_err(|error| Error::Config(error.to_string()))?;
        Ok(Self {
            client: target.client(CLIENT),
            watches: target.client(WATCHES),
            namespace: namespace.to_owned(),
        })
    }

    pub(crate) fn all<K: Object>(&self) -> Api<K> {
        Api::all(self.client.clone())
    }

    /// The objects in Drydock's namespace.
    pub(crate) fn own<K: Object<Scope = NamespaceResourceScope>>(&self) -> Api<K> {
        Api::namespaced(self.client.clone(), &self.namespace)
    }

    /// The objects in the namespace of `object`.
    pub(crate) fn of<K: Object<Scope = NamespaceResourceScope>>(&self, object: &K) -> Api<K> {
        Api::namespaced(self.client.clone(), &object.namespace().unwrap_or_default())
    }
}

pub(crate) fn call<T>(
    action: String,
    request: impl Future<Output = kube::Result<T>>,
) -> impl Future<Output = Result<T, Error>> {
    let request = Box::pin(request);
    async move {
        let (code, message) = match tokio::time::timeout(DEADLINE, request).await {
            Ok(Ok(response)) => return Ok(response),
            Ok(Err(kube::Error::Api(status))) => (Some(status.code), status.message.trim().to_owned()),
            Ok(Err(error)) => (None, with_causes(&error)),
            Err(_) => (None, format!("no response within {DEADLINE:?}")),
        };
        Err(Error::Api {
            action,
            code,
            message,
        })
    }
}

fn action<K: Object>(verb: &str, name: &str) -> String {
    format!("{verb} {} {name}", K::kind(&()))
}

/// Turns 404 into `None`.
pub(crate) fn found<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(error) if error.is_not_found() => Ok(None),
        other => other.map(Some),
    }
}

pub(crate) async fn get<K: Object>(api: &Api<K>, name: &str) -> Result<Option<K>, Error> {
    found(call(action::<K>("get", name), api.get(name)).await)
}

/// Lists page by page, keeping only what `select` returns.
pub(crate) async fn list<K: Object, T>(
    api: &Api<K>,
    select: impl Fn(K) -> Option<T>,
) -> Result<Vec<T>, Error> {
    list_matching(api, ListParams::default(), select).await
}

/// As [`list`], with a label or field selector.
pub(crate) async fn list_matching<K: Object, T>(
    api: &Api<K>,
    selector: ListParams,
    select: impl Fn(K) -> Option<T>,
) -> Result<Vec<T>, Error> {
    let mut params = selector.limit(PAGE);
    let mut selected = Vec::new();
    loop {
        let page = call(format!("list {}", K::plural(&())), api.list(&params)).await?;
        selected.extend(page.items.into_iter().filter_map(&select));
        match page.metadata.continue_.filter(|token| !token.is_empty()) {
            Some(token) => params = params.continue_token(&token),
            None => return Ok(selected),
        }
    }
}

/// Creates an object, or fails with a conflict if it exists.
///
/// It uses server-side apply, since RBAC cannot restrict a POST to certain names. An apply ignores the resourceVersion when
/// it creates, and no existing object has version 1.
pub(crate) async fn create<K: Object>(api: &Api<K>, name: &str, mut fields: Value) -> Result<(), Error> {
    if let Some(fields) = fields.as_object_mut() {
        fields.insert("apiVersion".to_owned(), json!(K::api_version(&())));
        fields.insert("kind".to_owned(), json!(K::kind(&())));
    }
    set_metadata(&mut fields, "name", json!(name));
    set_metadata(&mut fields, "resourceVersion", json!("1"));
    send_patch(api, "create", name, Patch::Apply(fields)).await
}

/// Merges `fields` into an object, or fails with a conflict if it has changed since it was read.
pub(crate) async fn update<K: Object>(api: &Api<K>, read: &K, mut fields: Value) -> Result<(), Error> {
    set_metadata(&mut fields, "resourceVersion", json!(read.resource_version()));
    patch(api, &read.name_any(), Patch::Merge(fields)).await
}

pub(crate) async fn patch<K: Object>(api: &Api<K>, name: &str, patch: Patch<Value>) -> Result<(), Error> {
    send_patch(api, "patch", name, patch).await
}

/// Sends a strategic merge patch of the status.
pub(crate) async fn patch_status<K: Object>(api: &Api<K>, name: &str, patch: &Value) -> Result<(), Error> {
    let (params, patch) = (PatchParams::apply(INSTALLER), Patch::Strategic(patch));
    let patched = api.patch_status(name, &params, &patch);
    call(action::<K>("patch the status of", name), patched)
        .await
        .map(drop)
}

async fn send_patch<K: Object>(
    api: &Api<K>,
    verb: &str,
    name: &str,
    patch: Patch<Value>,
) -> Result<(), Error> {
    let params = PatchParams::apply(INSTALLER);
    call(action::<K>(verb, name), api.patch(name, &params, &patch))
        .await
        .map(drop)
}

/// Deletes the object that was read, not a successor of the same name.
pub(crate) async fn delete<K: Object>(api: &Api<K>, read: &K) -> Result<(), Error> {
    let params = DeleteParams::default().preconditions(Preconditions {
        uid: read.uid(),
        resource_version: None,
    });
    delete_with(api, &read.name_any(), &params).await
}

pub(crate) async fn delete_with<K: Object>(
    api: &Api<K>,
    name: &str,
    params: &DeleteParams,
) -> Result<(), Error> {
    if found(call(action::<K>("delete", name), api.delete(name, params)).await)?.is_some() {
        tracing::info!("{}", action::<K>("deleted", name));
    }
    Ok(())
}

fn set_metadata(object: &mut Value, field: &str, value: Value) {
    if let Some(object) = object.as_object_mut()
        && let Value::Object(metadata) = object.entry("metadata").or_insert_with(|| json!({}))
    {
        metadata.insert(field.to_owned(), value);
    }
}
