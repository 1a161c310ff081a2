//! The calls of `kube::Api` that our programs make, with the same names and arguments.
//!
//! Every call fails as that of `kube::Api` does, or with an `Unreadable`.

use std::fmt;
use std::marker::PhantomData;

use http::{Request, Response};
use kube::api::{
    DeleteParams, GetParams, ListParams, ObjectList, PartialObjectMeta, Patch, PatchParams, PostParams,
};
use kube::client::Body;
use kube::core::subresource::Scale;
use kube::core::{DynamicResourceScope, NamespaceResourceScope};
use kube::{Client, Resource};
use serde::Serialize;
use serde::de::{DeserializeOwned, IgnoredAny};

use super::repair::{decode, decode_any_size, repair};
use super::response::request_text;
use super::restore::restore;
use super::size::{ALWAYS_WITHIN_BYTES, check_size};
use super::tokens::{items, member};
use super::unreadable::{Members, Unreadable};

type Built = Result<Request<Vec<u8>>, kube::core::request::Error>;

/// Sends a request that was built by hand, and decodes the object in its response. Replaces `Client::request`.
pub async fn request<T: DeserializeOwned>(client: &Client, request: Request<Vec<u8>>) -> kube::Result<T> {
    let json = send(client, Ok(request)).await?;
    let decoded = match member(&json, "items") {
        Some(_) => decode_any_size(&json, |json| serde_json::from_str(json)),
        None => decode(&json),
    };
    decoded.map_err(|error| {
        let kind: Option<String> = Members(&json).get("kind");
        Unreadable::new(kind.as_deref().unwrap_or("the response"), &json, &error).into()
    })
}

async fn send(client: &Client, request: Built) -> kube::Result<String> {
    let mut request = request.map_err(kube::Error::BuildRequest)?;
    restore(client, &mut request).await?;
    request_text(client, request).await
}

/// A client that repairs every response, for a library that decodes with `kube::Api` and writes nothing back. It cannot watch.
pub fn repairing_client(client: Client) -> Client {
    let namespace = client.default_namespace().to_owned();
    let service = tower::service_fn(move |request: Request<Body>| {
        let client = client.clone();
        async move {
            let (head, body) = request.into_parts();
            let request = Request::from_parts(head, body.collect_bytes().await?.into());
            let repaired = repair(&request_text(&client, request).await?).into_owned();
            kube::Result::<_>::Ok(Response::new(Body::from(repaired.into_bytes())))
        }
    });
    Client::new(service, namespace)
}

/// Decodes the items of one kind's lists and watches.
#[derive(Clone)]
pub(super) struct ItemDecoder {
    kind: String,
    report: fn(&Unreadable),
}

impl ItemDecoder {
    /// The item, or else its placeholder.
    pub(super) fn item<T: DeserializeOwned>(&self, json: &str) -> kube::Result<T> {
        decode(json).or_else(|error| {
            let unreadable = Unreadable::new(&self.kind, json, &error);
            let Some(Ok(placeholder)) = unreadable.placeholder(json).map(|json| decode(&json)) else {
                return Err(unreadable.into());
            };
            if unreadable.is_new() {
                (self.report)(&unreadable);
            }
            Ok(placeholder)
        })
    }

    fn list<T: Clone + DeserializeOwned>(&self, json: &str) -> kube::Result<ObjectList<T>> {
        let is_within_limits =
            json.len() <= ALWAYS_WITHIN_BYTES || items(json).into_iter().all(|item| check_size(item).is_ok());
        if is_within_limits && let Ok(list) = serde_json::from_str(json) {
            return Ok(list);
        }
        let list: ObjectList<IgnoredAny> = serde_json::from_str(json)
            .map_err(|error| Unreadable::new(&format!("{}List", self.kind), json, &error))?;
        let items = items(json).into_iter().map(|item| self.item(item));
        Ok(ObjectList {
            items: items.collect::<kube::Result<_>>()?,
            types: list.types,
            metadata: list.metadata,
        })
    }
}

/// The objects of one kind, in one namespace or in all. Replaces `kube::Api`.
///
/// A list or a watch has a placeholder for each [`Unreadable`] item. A call for a single such object fails.
pub struct Api<K> {
    pub(super) client: Client,
    pub(super) requests: kube::core::Request,
    pub(super) decoder: ItemDecoder,
    /// Whether `K` is a `PartialObjectMeta`, so that the server need send only metadata.
    pub(super) is_metadata: bool,
    kind: PhantomData<fn() -> K>,
}

impl<K> Clone for Api<K> {
    fn clone(&self) -> Self {
        self.cast(self.is_metadata)
    }
}

impl<K> fmt::Debug for Api<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Api").field(&self.resource_url()).finish()
    }
}

impl<K> Api<K> {
    /// The path of the collection.
    pub fn resource_url(&self) -> &str {
        &self.requests.url_path
    }

    /// The client that sends the calls.
    pub fn into_client(self) -> Client {
        self.client
    }

    /// Reports unreadable items to this function instead of the log.
    #[must_use]
    pub fn reporting_to(mut self, report: fn(&Unreadable)) -> Self {
        self.decoder.report = report;
        self
    }

    fn cast<T>(&self, is_metadata: bool) -> Api<T> {
        Api {
            client: self.client.clone(),
            requests: self.requests.clone(),
            decoder: self.decoder.clone(),
            is_metadata,
            kind: PhantomData,
        }
    }

    async fn call<T: DeserializeOwned>(&self, request: Built) -> kube::Result<T> {
        let json = send(&self.client, request).await?;
        decode(&json).map_err(|error| Unreadable::new(&self.decoder.kind, &json, &error).into())
    }

    /// Deletes an object. The response is only checked to be whole.
    pub async fn delete(&self, name: &str, params: &DeleteParams) -> kube::Result<()> {
        let json = send(&self.client, self.requests.delete(name, params)).await?;
        match serde_json::from_str(&json) {
            Ok(IgnoredAny) => Ok(()),
            Err(error) => Err(Unreadable::new(&self.decoder.kind, &json, &error).into()),
        }
    }

    /// Reads the subresource `scale`.
    pub async fn get_scale(&self, name: &str) -> kube::Result<Scale> {
        self.call(self.requests.get_subresource("scale", name)).await
    }
}

impl<K: Resource> Api<K> {
    /// The objects of one namespace, or with `None` of all.
    pub fn new(client: Client, namespace: Option<&str>, kind: &K::DynamicType) -> Self {
        Self {
            client,
            requests: kube::core::Request::new(K::url_path(kind, namespace)),
            decoder: ItemDecoder {
                kind: K::kind(kind).into_owned(),
                report: |unreadable| tracing::warn!("{unreadable}"),
            },
            is_metadata: K::metadata_api(),
            kind: PhantomData,
        }
    }

    /// The objects of all namespaces, or of a cluster-scoped kind.
    pub fn all(client: Client) -> Self
    where
        K::DynamicType: Default,
    {
        Self::new(client, None, &K::DynamicType::default())
    }

    /// The objects of one namespace.
    pub fn namespaced(client: Client, namespace: &str) -> Self
    where
        K: Resource<Scope = NamespaceResourceScope>,
        K::DynamicType: Default,
    {
        Self::new(client, Some(namespace), &K::DynamicType::default())
    }

    /// As [`Self::all`], for a kind that is known only at run time.
    pub fn all_with(client: Client, kind: &K::DynamicType) -> Self {
        Self::new(client, None, kind)
    }

    /// As [`Self::namespaced`], for a kind that is known only at run time.
    pub fn namespaced_with(client: Client, namespace: &str, kind: &K::DynamicType) -> Self
    where
        K: Resource<Scope = DynamicResourceScope>,
    {
        Self::new(client, Some(namespace), kind)
    }
}

impl<K: Clone + DeserializeOwned> Api<K> {
    /// Reads an object.
    pub async fn get(&self, name: &str) -> kube::Result<K> {
        let request = if self.is_metadata {
            self.requests.get_metadata(name, &GetParams::default())
        } else {
            self.requests.get(name, &GetParams::default())
        };
        self.call(request).await
    }

    /// Reads an object; `None` after a 404.
    pub async fn get_opt(&self, name: &str) -> kube::Result<Option<K>> {
        match self.get(name).await {
            Err(kube::Error::Api(status)) if status.is_not_found() => Ok(None),
            read => read.map(Some),
        }
    }

    /// Reads one page of a list.
    pub async fn list(&self, params: &ListParams) -> kube::Result<ObjectList<K>> {
        let request = if self.is_metadata {
            self.requests.list_metadata(params)
        } else {
            self.requests.list(params)
        };
        self.decoder.list(&send(&self.client, request).await?)
    }

    pub async fn create(&self, params: &PostParams, object: &K) -> kube::Result<K>
    where
        K: Serialize,
    {
        let body = serde_json::to_vec(object).map_err(kube::Error::SerdeError)?;
        self.call(self.requests.create(params, body)).await
    }

    /// Replaces an object. Sends no `managedFields`, which a repair may have changed; the server then keeps its own.
    pub async fn replace(&self, name: &str, params: &PostParams, object: &K) -> kube::Result<K>
    where
        K: Resource + Serialize,
    {
        let mut object = object.clone();
        object.meta_mut().managed_fields = None;
        let body = serde_json::to_vec(&object).map_err(kube::Error::SerdeError)?;
        self.call(self.requests.replace(name, params, body)).await
    }

    /// Patches an object.
    pub async fn patch<P: Serialize>(
        &self,
        name: &str,
        params: &PatchParams,
        patch: &Patch<P>,
    ) -> kube::Result<K> {
        let request = if self.is_metadata {
            self.requests.patch_metadata(name, params, patch)
        } else {
            self.requests.patch(name, params, patch)
        };
        self.call(request).await
    }

    /// Patches the subresource `status`.
    pub async fn patch_status<P: Serialize>(
        &self,
        name: &str,
        params: &PatchParams,
        patch: &Patch<P>,
    ) -> kube::Result<K> {
        self.call(self.requests.patch_subresource("status", name, params, patch))
            .await
    }

    /// As [`Self::get`], for only the metadata.
    pub async fn get_metadata(&self, name: &str) -> kube::Result<PartialObjectMeta<K>> {
        self.cast(true).get(name).await
    }

    /// As [`Self::get_opt`], for only the metadata.
    pub async fn get_metadata_opt(&self, name: &str) -> kube::Result<Option<PartialObjectMeta<K>>> {
        self.cast(true).get_opt(name).await
    }

    /// As [`Self::list`], for only the metadata.
    pub async fn list_metadata(&self, params: &ListParams) -> kube::Result<ObjectList<PartialObjectMeta<K>>> {
        self.cast(true).list(params).await
    }

    /// As [`Self::patch`], with only the metadata in the response.
    pub async fn patch_metadata<P: Serialize>(
        &self,
        name: &str,
        params: &PatchParams,
        patch: &Patch<P>,
    ) -> kube::Result<PartialObjectMeta<K>> {
        self.cast(true).patch(name, params, patch).await
    }
}
