//! Builds and serves the OpenAPI documents, which describe the schemas and URL paths of the served kinds.
//!
//! `/openapi/v2` is one document; `/openapi/v3` is an index with a document per group-version. All are built once at start and
//! have an `ETag`. kube-apiserver's aggregator polls the v2 document every minute, and [sends the `ETag`][download] to skip an
//! unchanged one. A request with an outdated `?hash=` gets the current document instead of a redirect, because by default the
//! aggregator [replaces a redirect with 502][proxy].
//!
//! [download]: https://github.com/kubernetes/kubernetes/blob/v1.37.2/staging/src/k8s.io/kube-aggregator/pkg/controllers/openapi/aggregator/downloader.go
//! [proxy]: https://github.com/kubernetes/kubernetes/blob/v1.37.2/staging/src/k8s.io/apimachinery/pkg/util/proxy/upgradeaware.go

mod paths;
mod protobuf;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drydock_machinery::clock::Clock;
use drydock_machinery::codec;
use drydock_machinery::schema::Shape;
use drydock_machinery::schema::openapi::{self as shapes, Dialect};
use http::header::{
    ACCEPT, CACHE_CONTROL, CONTENT_TYPE, ETAG, EXPIRES, HeaderName, HeaderValue, IF_NONE_MATCH, VARY,
};
use http::{HeaderMap, Response, StatusCode};
use jiff::Timestamp;
use serde_json::{Map, Value, json};

use crate::discovery::entity_tag;
use crate::error::ApiError;
use crate::http::body::ResponseBody;
use crate::registry::catalog::Catalog;
use crate::registry::endpoint::Endpoint;
use crate::registry::resource::Resource;
use crate::request::Query;

const JSON: &str = "application/json";
/// How long clients may cache a document that they request by its hash.
const YEAR: Duration = Duration::from_hours(24 * 365);

#[derive(Debug)]
struct Document {
    media_type: &'static str,
    bytes: Bytes,
    tag: HeaderValue,
    hash: String,
}

impl Document {
    fn new(value: &Value) -> Self {
        Self::encoded(JSON, codec::encode(value).into())
    }

    fn encoded(media_type: &'static str, bytes: Bytes) -> Self {
        let hash = hex::encode_upper(aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA512, &bytes));
        Self {
            media_type,
            tag: entity_tag(&bytes),
            bytes,
            hash,
        }
    }
}

/// The OpenAPI documents.
pub struct OpenApi {
    v2: Document,
    v2_protobuf: Document,
    index: Document,
    /// The v3 documents, by the path of their group-version, such as `apis/coordination.k8s.io/v1alpha3`.
    group_versions: BTreeMap<String, Document>,
    clock: Arc<dyn Clock>,
}

impl OpenApi {
    /// Builds the documents for the resources in `catalog`. `clock` is used for the `Expires` header.
    pub fn new(catalog: &Catalog, clock: Arc<dyn Clock>) -> Self {
        let group_versions: BTreeMap<String, Document> = catalog
            .group_versions()
            .into_iter()
            .map(|(group, version)| {
                (
                    root(group, version).trim_start_matches('/').to_owned(),
                    Document::new(&v3(catalog, group, version)),
                )
            })
            .collect();
        let index: Map<String, Value> = group_versions
            .iter()
            .map(|(path, document)| {
                (
                    path.clone(),
                    json!({ "serverRelativeURL": format!("/openapi/v3/{path}?hash={}", document.hash) }),
                )
            })
            .collect();
        let v2 = v2(catalog);
        Self {
            v2: Document::new(&v2),
            v2_protobuf: Document::encoded(protobuf::MEDIA_TYPE, protobuf::encode(&v2).into()),
            index: Document::new(&json!({ "paths": index })),
            group_versions,
            clock,
        }
    }

    /// The response to `/openapi/v2`, `/openapi/v3` or a path below `/openapi/v3`; `None` for other paths.
    pub fn respond(
        &self,
        path: &str,
        query: &Query,
        headers: &HeaderMap,
    ) -> Option<Result<Response<ResponseBody>, ApiError>> {
        let path = path.trim_end_matches('/');
        match path {
            "/openapi/v2" => Some(Ok(if accepts_json(headers) {
                respond(&self.v2, headers, &[])
            } else if accepts(headers, &[protobuf::MEDIA_TYPE, protobuf::OLD_MEDIA_TYPE]) {
                respond(&self.v2_protobuf, headers, &[])
            } else {
                not_acceptable()
            })),
            "/openapi/v3" => Some(Ok(respond(&self.index, headers, &[]))),
            _ => {
                let name = path.strip_prefix("/openapi/v3/")?;
                let Some(document) = self.group_versions.get(name) else {
                    return Some(Err(ApiError::no_route()));
                };
                if !accepts_json(headers) {
                    return Some(Ok(not_acceptable()));
                }
                let is_current = query.first("hash") == Some(document.hash.as_str());
                let caching = is_current
                    .then(|| self.cache_headers())
                    .into_iter()
                    .flatten()
                    .collect::<Vec<_>>();
                Some(Ok(respond(document, headers, &caching)))
            }
        }
    }

    fn cache_headers(&self) -> Vec<(HeaderName, HeaderValue)> {
        let until = self.clock.now().checked_add(YEAR).unwrap_or(Timestamp::MAX);
        let text = until.strftime("%a, %d %b %Y %H:%M:%S GMT").to_string();
        let expires = HeaderValue::try_from(text).ok().map(|value| (EXPIRES, value));
        std::iter::once((CACHE_CONTROL, HeaderValue::from_static("public, immutable")))
            .chain(expires)
            .collect()
    }
}

fn accepts_json(headers: &HeaderMap) -> bool {
    accepts(headers, &["*/*", "application/*", JSON])
}

fn accepts(headers: &HeaderMap, media_types: &[&str]) -> bool {
    let mut clauses = headers
        .get_all(ACCEPT)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|text| text.split(','))
        .map(|clause| clause.split(';').next().unwrap_or_default().trim())
        .filter(|clause| !clause.is_empty())
        .peekable();
    clauses.peek().is_none() || clauses.any(|clause| media_types.contains(&clause))
}

fn not_acceptable() -> Response<ResponseBody> {
    let mut response = Response::new(ResponseBody::empty());
    *response.status_mut() = StatusCode::NOT_ACCEPTABLE;
    response
}

fn respond(
    document: &Document,
    headers: &HeaderMap,
    more: &[(HeaderName, HeaderValue)],
) -> Response<ResponseBody> {
    let unchanged = headers.get(IF_NONE_MATCH) == Some(&document.tag);
    let mut response = Response::new(if unchanged {
        ResponseBody::empty()
    } else {
        ResponseBody::full(document.bytes.clone())
    });
    if unchanged {
        *response.status_mut() = StatusCode::NOT_MODIFIED;
    }
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(document.media_type));
    headers.insert(ETAG, document.tag.clone());
    headers.insert(VARY, HeaderValue::from_static("Accept"));
    for (name, value) in more {
        headers.insert(name.clone(), value.clone());
    }
    response
}

/// The path below which a group-version is served.
fn root(group: &str, version: &str) -> String {
    if group.is_empty() {
        format!("/api/{version}")
    } else {
        format!("/apis/{group}/{version}")
    }
}

/// The name of a kind's OpenAPI definition. The prefix `io.drydock` avoids collisions when the aggregator merges the documents of
/// all API servers.
fn definition_name(endpoint: &Endpoint) -> String {
    let group = endpoint
        .resource()
        .group
        .split('.')
        .next()
        .filter(|group| !group.is_empty())
        .unwrap_or("core");
    format!(
        "io.drydock.api.{group}.{}.{}",
        endpoint.served_version().version,
        endpoint.kind()
    )
}

fn group_version_kind(resource: &Resource, version: &str, kind: &str) -> Value {
    json!({ "group": resource.group, "version": version, "kind": kind })
}

/// The definitions of a group-version: each kind, its list, and the types that they share.
fn definitions(catalog: &Catalog, group: &str, version: &str, dialect: Dialect) -> Map<String, Value> {
    let mut found = shapes::definitions(dialect);
    for endpoint in catalog.of_group_version(group, version) {
        let resource = endpoint.resource();
        let name = definition_name(&endpoint);
        let own_kind = endpoint.kind();
        let list_kind = format!("{own_kind}List");
        let mut definition = shapes::schema(&endpoint.served_version().schema, dialect);
        // Omit the properties of a kind that preserves unknown fields. kubectl rejects any field that a v2 definition does not
        // list, unless the definition lists none.
        if dialect == Dialect::V2
            && matches!(&endpoint.served_version().schema.shape, Shape::Object(object) if object.preserves_unknown)
            && let Some(members) = definition.as_object_mut()
        {
            members.remove("properties");
        }
        let list = shapes::list_schema(own_kind, &name, dialect);
        for (name, kind, mut schema) in [
            (format!("{name}List"), list_kind.as_str(), list),
            (name, own_kind, definition),
        ] {
            if let Some(members) = schema.as_object_mut() {
                let kind = group_version_kind(resource, version, kind);
                members.insert("x-kubernetes-group-version-kind".to_owned(), json!([kind]));
            }
            found.insert(name, schema);
        }
    }
    found
}

fn v3(catalog: &Catalog, group: &str, version: &str) -> Value {
    json!({
        "openapi": "3.0.0",
        "info": { "title": "Drydock", "version": env!("CARGO_PKG_VERSION") },
        "paths": paths::of_group_version(catalog, group, version, Dialect::V3),
        "components": { "schemas": definitions(catalog, group, version, Dialect::V3) },
    })
}

fn v2(catalog: &Catalog) -> Value {
    let mut all_paths = Map::new();
    let mut all_definitions = Map::new();
    for (group, version) in catalog.group_versions() {
        all_paths.extend(paths::of_group_version(catalog, group, version, Dialect::V2));
        all_definitions.extend(definitions(catalog, group, version, Dialect::V2));
    }
    json!({
        "swagger": "2.0",
        "info": { "title": "Drydock", "version": env!("CARGO_PKG_VERSION") },
        "paths": all_paths,
        "definitions": all_definitions,
    })
}
