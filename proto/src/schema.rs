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
    schema.to_value()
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
