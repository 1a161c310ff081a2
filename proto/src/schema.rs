//! JSON schemas of our types, with every definition inlined.

pub(crate) use drydock_client::schema::{conditions, time};
use schemars::generate::SchemaSettings;
use schemars::transform::{RecursiveTransform, Transform as _};
use schemars::{JsonSchema, Schema};
use serde_json::Value;

/// The schema of `T` with every definition inlined, the form that `drydock-machinery` reads.
///
/// A field with `#[schemars(extend("required" = true))]` is required by the published schema. schemars takes every field
/// with a serde default as optional; ours have one, so that validation names all missing fields of an object at once.
pub(crate) fn inlined<T: JsonSchema>() -> Value {
    let generator = SchemaSettings::draft07()
        .with(|settings| {
            settings.inline_subschemas = true;
            settings.meta_schema = None;
        })
        .into_generator();
    let mut schema = generator.into_root_schema_for::<T>();
    RecursiveTransform(list_required_properties).transform(&mut schema);
    RecursiveTransform(unwrap_description).transform(&mut schema);
    schema.to_value()
}

/// `kubectl explain` wraps each line of a description again, so the line breaks of a doc comment would print ragged.
fn unwrap_description(schema: &mut Schema) {
    if let Some(Value::String(description)) = schema.get_mut("description") {
        *description = unwrapped(description);
    }
}

/// Joins the lines of each paragraph, and of each item of a list.
fn unwrapped(text: &str) -> String {
    let paragraphs = text.split("\n\n").map(|paragraph| {
        let mut joined = String::new();
        for line in paragraph.lines() {
            let words = line.trim_start();
            if joined.is_empty() {
                joined.push_str(line);
            } else if starts_list_item(words) {
                joined.extend(["\n", line]);
            } else {
                joined.extend([" ", words]);
            }
        }
        joined
    });
    paragraphs.collect::<Vec<_>>().join("\n\n")
}

/// A number of more than two digits, as in "600 to 86400. Immutable.", ends a sentence.
fn starts_list_item(line: &str) -> bool {
    let is_numbered = line
        .split_once(". ")
        .is_some_and(|(number, _)| number.len() <= 2 && number.parse::<u8>().is_ok());
    is_numbered || line.starts_with("- ") || line.starts_with("* ")
}

/// Moves `required: true` of each property to the list of the object.
fn list_required_properties(schema: &mut Schema) {
    let properties = schema.get_mut("properties").and_then(Value::as_object_mut);
    let required: Vec<Value> = properties
        .into_iter()
        .flatten()
        .filter_map(|(name, property)| {
            let property = property.as_object_mut()?;
            let is_marked = property.get("required") == Some(&Value::Bool(true));
            is_marked.then(|| property.remove("required"))?;
            Some(name.as_str().into())
        })
        .collect();
    if !required.is_empty() {
        schema.insert("required".to_owned(), required.into());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_joined_but_paragraphs_and_lists_stay() {
        for (text, expected) in [
            ("One\ntwo.\n\nThree\nfour.", "One two.\n\nThree four."),
            (
                "Either:\n- one\n  two\n  * three",
                "Either:\n- one two\n  * three",
            ),
            ("Steps:\n1. one\n   two\n2. three", "Steps:\n1. one two\n2. three"),
            ("At most\n500. Immutable.", "At most 500. Immutable."),
        ] {
            assert_eq!(unwrapped(text), expected);
        }
    }
}
