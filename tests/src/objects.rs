//! Objects of our kinds for tests.

use anyhow::{Context as _, Result};
use serde_json::{Value, json};

/// The served group-version.
pub const GROUP_VERSION: &str = "coordination.k8s.io/v1alpha3";
/// Its path.
pub const ROOT: &str = "/apis/coordination.k8s.io/v1alpha3";

/// A request for the pod `name` with that UID.
pub fn eviction_request(namespace: &str, name: &str, uid: &str) -> Value {
    json!({
        "apiVersion": GROUP_VERSION,
        "kind": "EvictionRequest",
        "metadata": { "name": uid, "namespace": namespace },
        "spec": {
            "target": { "pod": { "name": name, "uid": uid } },
            "requesters": [{ "name": "suite.example.com" }],
        },
    })
}

/// The path of a namespace's requests.
pub fn requests_of(namespace: &str) -> String {
    format!("{ROOT}/namespaces/{namespace}/evictionrequests")
}

/// An idle maintenance of the nodes with this host name.
pub fn idle_maintenance(name: &str, node: &str) -> Value {
    json!({
        "apiVersion": GROUP_VERSION,
        "kind": "NodeMaintenance",
        "metadata": { "name": name },
        "spec": { "nodeSelector": { "nodeSelectorTerms": [{
            "matchExpressions": [{ "key": "kubernetes.io/hostname", "operator": "In", "values": [node] }],
        }] } },
    })
}

/// A paused rollout of the nodes that [`idle_maintenance`] selects.
pub fn paused_rollout(name: &str, node: &str) -> Value {
    let selector = idle_maintenance(name, node)
        .pointer_mut("/spec/nodeSelector")
        .map(Value::take);
    json!({
        "apiVersion": GROUP_VERSION,
        "kind": "NodeRollout",
        "metadata": { "name": name },
        "spec": { "nodeSelector": selector, "paused": true },
    })
}

/// An interceptor for pods with this label.
pub fn interceptor(name: &str, app: &str) -> Value {
    json!({
        "apiVersion": GROUP_VERSION,
        "kind": "EvictionInterceptor",
        "metadata": { "name": name },
        "spec": {
            "interceptorName": name,
            "podSelector": { "matchLabels": { "app": app } },
        },
    })
}

/// A condition of an object's status.
///
/// # Errors
/// There is none of that type.
pub fn condition<'a>(object: &'a Value, type_: &str) -> Result<&'a Value> {
    find_condition(object, type_).with_context(|| format!("no condition {type_}: {object}"))
}

/// The same without the cost of an error.
pub fn find_condition<'a>(object: &'a Value, type_: &str) -> Option<&'a Value> {
    let mut conditions = object.get("status")?.get("conditions")?.as_array()?.iter();
    conditions.find(|condition| condition.get("type").is_some_and(|it| it == type_))
}

/// Whether a condition is True.
pub fn is_true(object: &Value, type_: &str) -> bool {
    let status = find_condition(object, type_).and_then(|it| it.get("status"));
    status.is_some_and(|status| status == "True")
}

/// Text that compresses like prose with numbers, different for each object.
pub fn filling(object: u64, bytes: usize) -> String {
    let words = (1..).flat_map(|word: u64| {
        let salt = (object + 1)
            .wrapping_mul(word)
            .wrapping_mul(0x9e37_79b9_7f4a_7c15)
            >> 40;
        format!("node {salt:06x} is drained for maintenance; ").into_bytes()
    });
    words.take(bytes).map(char::from).collect()
}

/// A UID from a number of the test file and one of the object.
pub fn uid(file: u16, number: u64) -> String {
    format!("{file:08x}-0000-4000-8000-{number:012x}")
}

/// An object after a JSON merge patch (RFC 7386): `null` removes a member, and a list replaces a list.
pub fn merged(object: Value, patch: Value) -> Value {
    let Value::Object(patch) = patch else {
        return patch;
    };
    let mut members = match object {
        Value::Object(members) => members,
        _ => serde_json::Map::new(),
    };
    for (key, value) in patch {
        let before = members.remove(&key).unwrap_or_default();
        if !value.is_null() {
            members.insert(key, merged(before, value));
        }
    }
    Value::Object(members)
}
