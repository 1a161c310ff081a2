//! Evaluates a NodeRollout's gates on API objects. A *gate* is a check that must pass before the rollout goes on.
//!
//! This kind of gate lists objects. It is *open* if the list is not empty and the gate's CEL expression is true for each object.

use drydock_client::noderollout::GateObjects;
use drydock_machinery::rollout::Gates;
use drydock_machinery::selector::Selector;
use serde_json::Value;

/// How many objects a gate may select.
const MAX_OBJECTS: usize = 500;

/// The query parameters for listing the gate's objects.
///
/// # Errors
///
/// If the label selector is invalid.
pub fn query(target: &GateObjects) -> Result<Vec<(&'static str, String)>, String> {
    let mut query = vec![("limit", MAX_OBJECTS.to_string())];
    if !target.name.is_empty() {
        query.push(("fieldSelector", format!("metadata.name={}", target.name)));
    }
    if let Some(selector) = &target.label_selector {
        let selector = Selector::try_from(selector).map_err(|errors| errors.to_string())?;
        query.push(("labelSelector", selector.to_string()));
    }
    Ok(query)
}

/// The objects in the response to the list request.
///
/// # Errors
///
/// If the response is not a list, or the gate selects too many objects.
pub fn items(mut list: Value) -> Result<Vec<Value>, String> {
    let next_page = list.pointer("/metadata/continue").and_then(Value::as_str);
    let has_more = next_page.is_some_and(|token| !token.is_empty());
    match list.get_mut("items").map(Value::take) {
        Some(Value::Array(items)) if !has_more && items.len() <= MAX_OBJECTS => Ok(items),
        Some(Value::Array(_)) => Err(format!("it selects more than {MAX_OBJECTS} objects")),
        _ => Err("the response is not a list".to_owned()),
    }
}

/// The URL path for listing the gate's objects. drydock-apiserver validates `target` too, but the check is repeated here so that
/// an invalid gate cannot misuse the controller's permissions.
///
/// # Errors
///
/// If a path segment is not a valid name, or the objects are Secrets.
pub fn path(target: &GateObjects) -> Result<String, String> {
    let (group, version) = target.group_version();
    let mut segments = if group.is_empty() {
        vec!["api", version]
    } else {
        vec!["apis", group, version]
    };
    if !target.namespace.is_empty() {
        segments.extend(["namespaces", target.namespace.as_str()]);
    }
    segments.push(&target.resource);
    let is_name = |segment: &&str| {
        let is_allowed =
            |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-.".contains(&byte);
        !segment.is_empty() && !segment.starts_with('.') && segment.bytes().all(is_allowed)
    };
    if !segments.iter().all(is_name) {
        return Err("its apiVersion, namespace or resource is invalid".to_owned());
    }
    if group.is_empty() && target.resource == "secrets" {
        return Err("a gate cannot read Secrets".to_owned());
    }
    Ok(format!("/{}", segments.join("/")))
}

/// Why the gate of this name is closed for these objects; `None` if it is open. Blocks the thread while it evaluates the CEL
/// expression.
pub fn check(gates: &Gates, gate: &str, target: &GateObjects, objects: &[Value]) -> Option<String> {
    if objects.is_empty() {
        return Some(format!("Gate {gate:?} finds no {}.", describe(target)));
    }
    objects.iter().find_map(|object| {
        let closed = gates.check_object(gate, object).err()?;
        let parts = ["/metadata/namespace", "/metadata/name"].into_iter();
        let name: Vec<&str> = parts
            .filter_map(|pointer| object.pointer(pointer)?.as_str())
            .collect();
        Some(format!("On {} {}, {closed}.", target.resource, name.join("/")))
    })
}

/// The selected objects in words, such as `configmaps named freeze in namespace ops`.
pub fn describe(target: &GateObjects) -> String {
    let mut words = vec![target.resource.as_str()];
    if !target.name.is_empty() {
        words.extend(["named", target.name.as_str()]);
    }
    if target.label_selector.is_some() {
        words.push("with its labels");
    }
    if !target.namespace.is_empty() {
        words.extend(["in namespace", target.namespace.as_str()]);
    }
    words.join(" ")
}
