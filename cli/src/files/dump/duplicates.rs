//! Chooses between two objects of the same kind and name in the files that `check` reads. Such duplicates occur, for example, if
//! a directory has manifests beside a cluster dump.

use drydock_connect::objects::decode;
use serde_json::Value;

/// Which of two objects with the same name is kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DuplicateChoice {
    Earlier,
    Later,
    /// Neither can be chosen: both seem to come from a cluster, and they differ.
    Ambiguous,
}

/// The evidence that an object comes from a cluster, from weakest to strongest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ObjectOrigin {
    Manifest,
    HasStatus,
    Stored,
}

/// Whether a status contains anything other than zeros, nulls, and empty lists or objects. A status of zeros does not prove that
/// the object was stored, since `kubectl create --dry-run` writes one too.
fn has_nonzero_value(value: &Value) -> bool {
    match value {
        Value::Object(fields) => fields.values().any(has_nonzero_value),
        Value::Array(items) => !items.is_empty(),
        Value::Null => false,
        other => *other != 0,
    }
}

fn identity(object: &Value) -> [Option<&Value>; 2] {
    ["/metadata/uid", "/metadata/resourceVersion"]
        .map(|field| object.pointer(field).filter(|value| value.is_string()))
}

fn origin(object: &Value) -> ObjectOrigin {
    if identity(object) != [None, None] {
        ObjectOrigin::Stored
    } else if object.get("status").is_some_and(has_nonzero_value) {
        ObjectOrigin::HasStatus
    } else {
        ObjectOrigin::Manifest
    }
}

pub(super) fn choose(earlier: &str, later: &str) -> DuplicateChoice {
    let [earlier, later] = [earlier, later].map(|json| decode::<Value>(json).unwrap_or_default());
    let is_same_version =
        matches!(identity(&earlier), [_, Some(_)]) && identity(&earlier) == identity(&later);
    match (origin(&earlier), origin(&later)) {
        (first, second) if first > second => DuplicateChoice::Earlier,
        (first, second) if first < second || first == ObjectOrigin::Manifest => DuplicateChoice::Later,
        _ if is_same_version || earlier == later => DuplicateChoice::Later,
        _ => DuplicateChoice::Ambiguous,
    }
}

/// Whether the object has the identity that a cluster gives it. Generated manifests can have these fields, but empty.
pub(super) fn is_stored(json: &str) -> bool {
    decode::<Value>(json).is_ok_and(|object| {
        identity(&object)
            .into_iter()
            .flatten()
            .any(|text| text.as_str() != Some(""))
    })
}

/// Whether nothing shows that the object is from a cluster.
pub(super) fn is_manifest(json: &str) -> bool {
    decode::<Value>(json).is_ok_and(|object| origin(&object) == ObjectOrigin::Manifest)
}
