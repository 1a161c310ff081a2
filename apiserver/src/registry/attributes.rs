//! Reads from a stored object the values that label selectors and field selectors match: its labels, and the selectable fields
//! that its kind declares.

use std::sync::Arc;

use bytes::Bytes;
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

use super::resource::{AbsentField, Resource};
use crate::cache::{Extract, Labels, SelectableAttributes};

/// The part of a stored object that is decoded to read its labels.
#[derive(Deserialize)]
struct CommonFields<'a> {
    #[serde(borrow)]
    metadata: CommonMetadata<'a>,
}

#[derive(Deserialize)]
struct CommonMetadata<'a> {
    #[serde(borrow)]
    labels: Option<&'a RawValue>,
}

/// Returns a function that reads the labels and selectable fields from a stored value. The function omits labels that it
/// cannot decode.
pub fn extract(resource: &Arc<Resource>) -> Arc<Extract> {
    let resource = Arc::clone(resource);
    Arc::new(move |_, value| {
        let declared = resource.capabilities.selectable_fields;
        // Decode the whole object only if the kind has selectable fields, because the labels need only the metadata.
        let fields = if declared.is_empty() {
            Vec::new()
        } else {
            fields(
                &resource.decode(value).unwrap_or_default(),
                declared,
                resource.capabilities.absent_field,
            )
        };
        SelectableAttributes {
            labels: labels(&value.bytes).unwrap_or_default(),
            fields,
        }
    })
}

/// Reads the labels directly from the stored bytes. They need no conversion, since they are the same in every version.
fn labels(stored: &Bytes) -> Option<Labels> {
    let head: CommonFields<'_> = serde_json::from_slice(stored).ok()?;
    let json = head.metadata.labels?.get();
    Some(Labels::from_json(&stored.slice_ref(json.as_bytes())))
}

/// A value for every declared field, because a selector that requires a value finds objects through an index of these values.
fn fields(object: &Value, declared: &[&str], absent: AbsentField) -> Vec<(String, String)> {
    let value = |path| scalar(object, path).unwrap_or_else(|| absent(object, path).to_owned());
    declared
        .iter()
        .map(|path| ((*path).to_owned(), value(path)))
        .collect()
}

/// The scalar at a path, as a string.
fn scalar(object: &Value, path: &str) -> Option<String> {
    match path
        .split('.')
        .try_fold(object, |value, member| value.get(member))?
    {
        Value::String(text) => Some(text.clone()),
        Value::Bool(flag) => Some(flag.to_string()),
        Value::Number(number) => Some(number.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn declared_fields_are_read_as_strings() {
        let object = json!({"spec": {"nodeName": "a", "unschedulable": true, "list": []}, "reason": "R"});
        let declared = [
            "spec.nodeName",
            "spec.unschedulable",
            "spec.list",
            "reason",
            "status.phase",
        ];
        let pairs = |pairs: &[(&str, &str)]| -> Vec<(String, String)> {
            pairs
                .iter()
                .map(|(field, value)| ((*field).to_owned(), (*value).to_owned()))
                .collect()
        };
        assert_eq!(
            fields(&object, &declared, |_, _| ""),
            pairs(&[
                ("spec.nodeName", "a"),
                ("spec.unschedulable", "true"),
                ("spec.list", ""),
                ("reason", "R"),
                ("status.phase", ""),
            ])
        );
    }
}
