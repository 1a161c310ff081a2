//! Finds spec fields that were sent as `null`. YAML reads a bare `reboot:` as `null`, which leaves the field unset,
//! although the author probably meant `reboot: {}`.

use drydock_machinery::excerpt;
use serde_json::Value;

/// The annotation in which client-side `kubectl apply` keeps a copy of the manifest. This copy is searched for nulls too, because
/// kubectl removes them from the object that it sends, but not from the copy.
///
/// <https://github.com/kubernetes/kubernetes/blob/v1.37.2/staging/src/k8s.io/kubectl/pkg/cmd/apply/apply.go>
const LAST_APPLIED: &str = "/metadata/annotations/kubectl.kubernetes.io~1last-applied-configuration";
const MAX_WARNINGS: usize = 10;
const MAX_PATH_BYTES: usize = 128;

/// The manifest that client-side `kubectl apply` has copied into the object.
pub(super) fn last_applied(sent: &Value) -> Option<Value> {
    serde_json::from_str(sent.pointer(LAST_APPLIED)?.as_str()?).ok()
}

/// Warns about up to `MAX_WARNINGS` null fields in the spec, given the object as the client sent it.
pub(super) fn warnings(sent: &Value) -> Vec<String> {
    let applied = last_applied(sent);
    let mut paths = Vec::new();
    for object in [Some(sent), applied.as_ref()].into_iter().flatten() {
        if let Some(spec) = object.get("spec") {
            collect(spec, "spec", &mut paths);
        }
    }
    let warning = |path: &String| {
        format!("{path}: is null, which is the same as leaving it out; write {{}} for an empty object")
    };
    paths.iter().map(warning).collect()
}

fn collect(value: &Value, path: &str, found: &mut Vec<String>) {
    if found.len() >= MAX_WARNINGS || path.len() > MAX_PATH_BYTES {
        return;
    }
    match value {
        Value::Null if !found.iter().any(|known| known == path) => found.push(path.to_owned()),
        // Do not warn within `matchLabels`, where null means a label with an empty value.
        Value::Object(_) if path.ends_with(".matchLabels") => {}
        Value::Object(fields) => {
            for (name, field) in fields {
                collect(
                    field,
                    &format!("{path}.{}", excerpt::cut(name, MAX_PATH_BYTES)),
                    found,
                );
            }
        }
        Value::Array(items) => {
            for (index, item) in items.iter().enumerate().filter(|(_, item)| item.is_object()) {
                collect(item, &format!("{path}[{index}]"), found);
            }
        }
        _ => {}
    }
}
