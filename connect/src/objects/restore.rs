//! Undoes `repair` in the body of a write. A merge patch of a node's taints, for example, repeats the taints of others.

use std::collections::HashMap;

use drydock_machinery::codec::json;
use http::{Method, Request};
use kube::Client;
use kube::api::{GetParams, ListParams};
use serde_json::{Map, Value};

use super::repair::{EARLIEST, LATEST, RENAMED_KEY, RESERVED_KEY, exceeded_bound, shallow};
use super::response::request_text;

/// Puts the original values back into a request's body. Only a body with a repaired time costs a read of the stored object.
pub(super) async fn restore(client: &Client, request: &mut Request<Vec<u8>>) -> kube::Result<()> {
    let Ok(body) = str::from_utf8(request.body()) else {
        return Ok(());
    };
    let has_repaired_time = body.contains(LATEST) || body.contains(EARLIEST);
    if body.contains(RENAMED_KEY) {
        *request.body_mut() = body.replace(RENAMED_KEY, RESERVED_KEY).into_bytes();
    }
    if has_repaired_time && [Method::PATCH, Method::PUT].contains(request.method()) {
        let stored = match Box::pin(read(client, request.uri().path())).await {
            // An apply creates the object.
            Err(kube::Error::Api(status)) if status.code == 404 => return Ok(()),
            stored => stored?,
        };
        let (mut body, mut stored) = (value_of(request.body())?, value_of(shallow(&stored).as_bytes())?);
        restore_times(&mut body, &mut stored);
        *request.body_mut() = body.to_string().into_bytes();
    }
    Ok(())
}

fn value_of(json: &[u8]) -> kube::Result<Value> {
    let decoded = json::decode(json).map_err(|error| kube::Error::Service(error.into()))?;
    Ok(decoded.value)
}

/// The JSON of the object at this path, or of a list of only that object.
async fn read(client: &Client, path: &str) -> kube::Result<String> {
    let path = path.strip_suffix("/status").unwrap_or(path);
    let (collection, name) = path.rsplit_once('/').unwrap_or_default();
    let collection = kube::core::Request::new(collection);
    let get = collection.get(name, &GetParams::default());
    match request_text(client, get.map_err(kube::Error::BuildRequest)?).await {
        // Some of our roles allow `list`, but not `get`.
        Err(kube::Error::Api(status)) if status.code == 403 => {
            let list = collection.list(&ListParams::default().fields(&format!("metadata.name={name}")));
            request_text(client, list.map_err(kube::Error::BuildRequest)?).await
        }
        read => read,
    }
}

/// Replaces each repaired time in `body` with a time in `stored` that is out of range and has the same key. A patch may reorder a
/// list, so the strings beside a time tell which one it is, such as the key and the effect of a taint.
fn restore_times(body: &mut Value, stored: &mut Value) {
    let mut originals = HashMap::new();
    for_each_odd_time(stored, &mut |place, neighbors, time| {
        originals.insert(format!("{place}{neighbors}"), time.clone());
        originals.insert(place.to_owned(), time.clone());
    });
    for_each_odd_time(body, &mut |place, neighbors, time| {
        if let Some(original) = originals
            .get(&format!("{place}{neighbors}"))
            .or(originals.get(place))
        {
            time.clone_from(original);
        }
    });
}

/// The bound that a time has reached or exceeds.
fn bound_of(value: &Value) -> Option<&'static str> {
    let text = value.as_str()?;
    let mut bounds = [LATEST, EARLIEST].into_iter();
    bounds
        .find(|bound| text.starts_with(bound))
        .or_else(|| exceeded_bound(text))
}

/// Visits each time that is at or beyond a bound. `visit` gets its key and bound, the other strings of its map, and the time.
fn for_each_odd_time(value: &mut Value, visit: &mut dyn FnMut(&str, &str, &mut Value)) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| for_each_odd_time(item, visit)),
        Value::Object(members) => {
            let neighbors = neighbors(members);
            // Annotations are never repaired, and their keys and values are unbounded.
            for (key, member) in members.iter_mut().filter(|(key, _)| *key != "annotations") {
                match bound_of(member) {
                    Some(bound) => visit(&format!("{key} {bound}"), &neighbors, member),
                    None => for_each_odd_time(member, visit),
                }
            }
        }
        _ => {}
    }
}

fn neighbors(members: &Map<String, Value>) -> String {
    let others = members.values().filter(|value| bound_of(value).is_none());
    let strings: Vec<_> = others.filter_map(Value::as_str).collect();
    format!("{strings:?}")
}
