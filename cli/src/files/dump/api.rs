//! A fake API server that answers the plugin's reads from a dump (saved kubectl output), so that the same code reads a dump and a
//! cluster.

use std::collections::BTreeMap;
use std::sync::Arc;

use drydock_analysis::packed::PackedText;
use drydock_machinery::names::API_SERVICE;
use drydock_machinery::selector::Selector;
use http::{Request, Response, Uri};
use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimePrinter;
use kube::client::Body;
use serde::Deserialize;
use serde_json::json;

use super::kinds::KNOWN;
use crate::connection::api::{DRYDOCK, Session};
use crate::connection::transport::{Settings, Transport};
use crate::terminal::same_cluster::SameCluster;

/// The dump's objects as JSON, keyed by the resource's plural name, and then by namespace and name.
pub(super) type Objects = BTreeMap<&'static str, BTreeMap<(String, String), PackedText>>;

/// A session that serves these objects, and always reports `time` as the cluster's time.
pub(super) fn session(objects: Objects, time: Timestamp, same_cluster: SameCluster) -> Session {
    let objects = Arc::new(objects);
    let date = DateTimePrinter::new()
        .timestamp_to_rfc9110_string(&time)
        .unwrap_or_default();
    let service = tower::service_fn(move |request: Request<Body>| {
        let (code, body) = match respond(&objects, request.uri()) {
            Some(body) => (200, body),
            None => (
                404,
                json!({"code": 404, "message": "not in the dump"}).to_string(),
            ),
        };
        let response = Response::builder().status(code).header(http::header::DATE, &date);
        std::future::ready(response.body(Body::from(body.into_bytes())))
    });
    let client = kube::Client::new(service, "default");
    Session::new(Transport::new(client, Settings::default()), same_cluster)
}

fn respond(objects: &Objects, uri: &Uri) -> Option<String> {
    let path: Vec<&str> = uri.path().split('/').skip(1).collect();
    let (namespace, plural, name) = match path.as_slice() {
        ["apis", group, version] => {
            return discovery(objects, &format!("{group}/{version}"), uri.path() == DRYDOCK);
        }
        ["api", _, rest @ ..] | ["apis", _, _, rest @ ..] => match rest {
            ["namespaces", namespace, plural, name @ ..] => (Some(*namespace), *plural, name.first()),
            [plural, name @ ..] => (None, *plural, name.first()),
            [] => return None,
        },
        _ => return None,
    };
    let all = objects.get(plural);
    if let Some(name) = name {
        let key = (namespace.unwrap_or_default().to_owned(), (*name).to_owned());
        return all?.get(&key).map(PackedText::text);
    }
    let query: BTreeMap<_, _> = form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes()).collect();
    let selector = query
        .get("labelSelector")
        .map(|text| Selector::parse(text))
        .transpose()
        .ok()?;
    let limit = query
        .get("limit")
        .and_then(|limit| limit.parse().ok())
        .filter(|limit| *limit > 0);
    // The `continue` token is the key of the page's first object.
    let first: (String, String) = match query.get("continue") {
        Some(token) => serde_json::from_str(token).ok()?,
        None => (namespace.unwrap_or_default().to_owned(), String::new()),
    };
    let rest = all.into_iter().flat_map(|all| all.range(first.clone()..));
    let mut rest = rest.take_while(|((of, _), _)| namespace.is_none_or(|namespace| namespace == of));
    let page = rest
        .by_ref()
        .take(limit.unwrap_or(usize::MAX))
        .map(|(_, json)| json.text());
    let items: Vec<_> = page
        .filter(|json| selector.iter().all(|selector| selects(selector, json)))
        .collect();
    let metadata = json!({"continue": rest.next().map(|(key, _)| json!(key).to_string())});
    Some(format!(
        r#"{{"metadata":{metadata},"items":[{}]}}"#,
        items.join(",")
    ))
}

/// The discovery document of an API group version, or `None` if that version seems not to be installed. It counts as installed if
/// the dump has an object of one of its kinds. Drydock's version also counts if the dump has Drydock's `APIService`.
fn discovery(objects: &Objects, api_version: &str, is_drydock: bool) -> Option<String> {
    let kinds = KNOWN
        .iter()
        .filter(|known| known.resource.api_version == api_version);
    let plurals: Vec<&str> = kinds.map(|known| known.resource.plural.as_str()).collect();
    let is_installed =
        plurals.iter().any(|plural| objects.contains_key(plural)) || (is_drydock && has_drydock(objects));
    let resources: Vec<_> = plurals.iter().map(|plural| json!({"name": plural})).collect();
    is_installed.then(|| json!({"resources": resources}).to_string())
}

pub(super) fn has_drydock(objects: &Objects) -> bool {
    let mut services = objects.get("apiservices").into_iter().flat_map(BTreeMap::keys);
    services.any(|(_, name)| name == API_SERVICE)
}

fn selects(selector: &Selector, json: &str) -> bool {
    #[derive(Deserialize)]
    struct Object {
        metadata: Metadata,
    }
    #[derive(Deserialize)]
    struct Metadata {
        labels: Option<BTreeMap<String, String>>,
    }
    let labels = serde_json::from_str::<Object>(json)
        .ok()
        .and_then(|object| object.metadata.labels);
    selector.matches(|key| labels.as_ref()?.get(key).map(String::as_str))
}
