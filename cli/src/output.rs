//! Standard output: text, and objects as JSON, YAML or names.

use std::collections::BTreeMap;
use std::io::Write as _;

use serde::Serialize;
use serde_json::Value;

use crate::args::Format;
use crate::error::Error;

/// The maximum number of names that `abridged` lists.
const MOST_NAMES: usize = 10;

/// Writes text to standard output.
///
/// # Errors
///
/// [`Error::OutputClosed`] if the reader has closed the pipe, [`Error::Io`] otherwise.
pub(crate) fn print(text: &str) -> Result<(), Error> {
    let mut out = std::io::stdout().lock();
    out.write_all(text.as_bytes())
        .and_then(|()| out.flush())
        .map_err(|error| Error::io("standard output", error))
}

/// Like [`print()`], but a closed pipe is not an error. It is for a command that prints between its writes to the cluster, and
/// that must not stop halfway because a reader such as `head` has exited.
pub(crate) fn print_step(text: &str) -> Result<(), Error> {
    match print(text) {
        Err(Error::OutputClosed) => Ok(()),
        printed => printed,
    }
}

/// Prints `data` as JSON, YAML or names. For the text formats, prints nothing and returns false.
///
/// # Errors
///
/// [`Error`] if the data cannot be serialized or written.
pub(crate) fn print_as(format: Option<Format>, data: &impl Serialize) -> Result<bool, Error> {
    let text = match format {
        None | Some(Format::Wide | Format::Values) => return Ok(false),
        Some(Format::Name) => names(&serde_json::json!(data)),
        Some(Format::Json) => serde_json::to_string_pretty(data)
            .map(|text| text + "\n")
            .map_err(|error| Error::Decode(error.to_string()))?,
        Some(Format::Yaml) => {
            // Convert to a JSON value first, so that YAML has the same fields and values as JSON. That also sorts the keys.
            let value = serde_json::to_value(data).map_err(|error| Error::Decode(error.to_string()))?;
            serde_saphyr::to_string(&value).map_err(|error| Error::Decode(error.to_string()))?
        }
    };
    print(&text)?;
    Ok(true)
}

/// Prints `data` as JSON, YAML or names. For the text formats, prints the result of `text` instead.
pub(crate) fn print_as_or(
    format: Option<Format>,
    data: &impl Serialize,
    text: impl FnOnce() -> String,
) -> Result<(), Error> {
    if print_as(format, data)? {
        return Ok(());
    }
    print(&text())
}

/// Like [`print_as_or`], for a command whose exit code is a verdict. A failed verdict takes precedence over an output error: a
/// closed pipe, as with `head`, must not hide it.
///
/// # Errors
///
/// The verdict's, or else as [`print_as`].
pub(crate) fn print_with_verdict(
    verdict: Result<(), Error>,
    format: Option<Format>,
    data: &impl Serialize,
    text: impl FnOnce() -> String,
) -> Result<(), Error> {
    verdict.and(print_as_or(format, data, text))
}

/// A line `KIND.GROUP/NAME` for an object, or for each item of a `List`.
fn names(object: &Value) -> String {
    if let Some(Value::Array(items)) = object.get("items") {
        return items.iter().map(names).collect();
    }
    let text = |pointer| {
        object
            .pointer(pointer)
            .and_then(Value::as_str)
            .unwrap_or_default()
    };
    let (kind, name) = (text("/kind").to_lowercase(), text("/metadata/name"));
    match text("/apiVersion").split_once('/') {
        Some((group, _)) => format!("{kind}.{group}/{name}\n"),
        None => format!("{kind}/{name}\n"),
    }
}

/// The count and the noun, in the plural unless the count is 1: `1 pod`, `2 pods`.
pub(crate) fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Joins the first `MOST_NAMES` names with commas, and says how many more there are.
pub(crate) fn abridged(names: &[String]) -> String {
    match names.split_at_checked(MOST_NAMES) {
        Some((first, rest)) if !rest.is_empty() => format!("{} and {} more", first.join(", "), rest.len()),
        _ => names.join(", "),
    }
}

/// Lists names of the form `NAMESPACE/NAME`. If there are many, and they span several namespaces, lists the namespaces with their
/// counts instead.
pub(crate) fn by_namespace(names: &[String]) -> String {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for (namespace, _) in names.iter().filter_map(|name| name.split_once('/')) {
        *counts.entry(namespace).or_default() += 1;
    }
    if names.len() <= MOST_NAMES || counts.len() < 2 {
        return abridged(names);
    }
    let namespaces: Vec<_> = counts
        .iter()
        .map(|(namespace, count)| format!("{namespace} ({count})"))
        .collect();
    format!("in {}", abridged(&namespaces))
}

/// Wraps the objects in a `List`, unless there is exactly one.
pub(crate) fn list(mut objects: Vec<Value>) -> Value {
    match (objects.pop(), objects.is_empty()) {
        (Some(only), true) => only,
        (Some(last), false) => {
            objects.push(last);
            as_list(&objects)
        }
        (None, _) => as_list(&objects),
    }
}

/// Objects as a `List`.
pub(crate) fn as_list(objects: &[Value]) -> Value {
    serde_json::json!({"apiVersion": "v1", "kind": "List", "items": objects})
}
