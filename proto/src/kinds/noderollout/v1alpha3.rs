//! Version v1alpha3. It is the stored form itself, so no conversion is needed.

use drydock_client::nodemaintenance::{ENTRY_TIMEOUT_SECONDS, VOLUME_DETACH_TIMEOUT_SECONDS};
use drydock_client::noderollout::{NodeRolloutSpec, NodeRolloutStatus, Timeouts};
use serde_json::{Value, json};

/// The default of `spec.action`.
pub fn default_action() -> Value {
    json!({ "external": { "until": "Completed" } })
}

/// The JSON schema of `spec`.
pub(super) fn spec_schema() -> Value {
    let mut schema = crate::schema::inlined::<NodeRolloutSpec>();
    let template = json!({
        "daemonSetPods": "Ignore",
        "entryTimeoutSeconds": ENTRY_TIMEOUT_SECONDS,
        "volumeDetachTimeoutSeconds": VOLUME_DETACH_TIMEOUT_SECONDS,
    });
    let timeouts = json!({
        "drainSeconds": Timeouts::DRAIN_SECONDS,
        "actionSeconds": Timeouts::ACTION_SECONDS,
        "returnSeconds": Timeouts::RETURN_SECONDS,
    });
    for (parent, defaults) in [("template", template), ("timeouts", timeouts)] {
        for (name, default) in defaults.as_object().into_iter().flatten() {
            set(&mut schema, &[parent, name], "default", default.clone());
        }
        set(&mut schema, &[parent], "default", defaults);
    }
    set(&mut schema, &["action"], "default", default_action());
    set(&mut schema, &["maxUnavailable"], "default", json!(1));
    // Otherwise an object without fields is a map, which is dropped when it is empty.
    set(
        &mut schema,
        &["action", "reboot"],
        "additionalProperties",
        json!(false),
    );
    schema
}

/// The JSON schema of `status`.
pub(super) fn status_schema() -> Value {
    crate::schema::inlined::<NodeRolloutStatus>()
}

/// Sets a keyword in the schema of a field.
fn set(schema: &mut Value, path: &[&str], keyword: &str, value: Value) {
    let field = path
        .iter()
        .try_fold(schema, |schema, name| schema.get_mut("properties")?.get_mut(name));
    if let Some(field) = field.and_then(Value::as_object_mut) {
        field.insert(keyword.to_owned(), value);
    }
}
