//! `intstr.IntOrString`: a message on the wire, and a number or a string in JSON.

use serde_json::{Map, Value, json};

const STRING: i64 = 1;

/// The fields of the message for a value; `None` if it is neither a number nor a string.
pub(super) fn fields(value: &Value) -> Option<Value> {
    match value {
        Value::Number(_) => Some(json!({ "type": 0, "intVal": value })),
        Value::String(_) => Some(json!({ "type": STRING, "strVal": value })),
        _ => None,
    }
}

/// The value that the fields of the message stand for.
pub(super) fn value(mut fields: Map<String, Value>) -> Value {
    if fields.get("type").and_then(Value::as_i64) == Some(STRING) {
        fields.remove("strVal").unwrap_or_else(|| json!(""))
    } else {
        fields.remove("intVal").unwrap_or_else(|| json!(0))
    }
}
