//! One step of advice.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::Serialize;
use serde_json::{Value, json};

use crate::shell::quoted;
use crate::workloads::owner;

/// Something that a person can do.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Advice {
    /// A sentence.
    pub text: String,
    /// The command that does it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
}

/// A sentence and its command.
pub fn does(text: impl Into<String>, command: impl Into<String>) -> Advice {
    Advice {
        text: text.into(),
        command: Some(command.into()),
    }
}

/// A sentence without a command.
pub fn says(text: impl Into<String>) -> Advice {
    Advice {
        text: text.into(),
        command: None,
    }
}

/// A change of an object's spec: as a command, or for its owner. `object` are kubectl's arguments.
#[must_use]
pub fn patch(text: &str, object: &str, metadata: &ObjectMeta, spec: &Value) -> Advice {
    let change = json!({"spec": spec}).to_string();
    match owner(metadata) {
        Some(owner) => says(format!(
            "{text} set {change} through {owner}, which would revert a direct change."
        )),
        None => does(
            text,
            format!("kubectl patch {object} --type=merge -p {}", quoted(&change)),
        ),
    }
}
