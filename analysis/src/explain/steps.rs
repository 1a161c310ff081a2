//! One step of the advice that `kubectl drydock explain` prints: a sentence, and often a command.

use drydock_drain::text::shell::quoted;
use jiff::SignedDuration;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::Serialize;
use serde_json::{Value, json};

use crate::workloads::owner;

/// How long a wait without a known fault counts as normal. Some risky advice, such as to skip the interceptors, is omitted until
/// then.
pub const LONG_WAIT: SignedDuration = SignedDuration::from_mins(5);

/// Something that a person can do.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Advice {
    /// The advice in words.
    pub text: String,
    /// The command for this step.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
    /// Whether the step is [risky](Self::risky), or undoes a risky step.
    #[serde(skip)]
    pub(super) is_risky: bool,
}

impl Advice {
    /// Marks the step as risky. Such a step is listed after the harmless ones, and is omitted if the pod's wait is about to end
    /// by itself. The step's text must say what can be lost.
    pub(super) fn risky(self) -> Self {
        Self {
            is_risky: true,
            ..self
        }
    }
}

impl From<(String, Option<String>)> for Advice {
    fn from((text, command): (String, Option<String>)) -> Self {
        Self {
            text,
            command,
            is_risky: false,
        }
    }
}

/// A sentence and its command.
pub fn with_command(text: impl Into<String>, command: impl Into<String>) -> Advice {
    Advice::from((text.into(), Some(command.into())))
}

/// A sentence without a command.
pub fn text_only(text: impl Into<String>) -> Advice {
    Advice::from((text.into(), None))
}

/// Two steps, both marked as risky: a command, and the command that undoes it.
pub(super) fn with_undo(text: impl Into<String>, command: String, undo: String) -> Vec<Advice> {
    vec![
        with_command(text, command).risky(),
        with_command("To undo that change:", undo).risky(),
    ]
}

/// Advice to patch an object's `spec` in a way that removes a protection, and to undo the patch.
///
/// If a tool such as Helm manages the object, the advice names that tool and has no command. `object` holds the kubectl arguments
/// that name the object, such as `pdb web -n shop`.
pub fn patch(
    text: &str,
    object: &str,
    metadata: &ObjectMeta,
    spec: &impl Serialize,
    change: &Value,
) -> Vec<Advice> {
    let undo = inverse_patch(change, &serde_json::to_value(spec).unwrap_or_default());
    let [change, undo] = [change, &undo].map(|spec| json!({"spec": spec}).to_string());
    if let Some(owner) = owner(metadata) {
        let text = format!(
            "{text} set {change} through {owner}, which manages the object and would revert a direct change. To undo \
             the change, restore the former value there."
        );
        return vec![text_only(text).risky()];
    }
    let command = |patch: &str| format!("kubectl patch {object} --type=merge -p {}", quoted(patch));
    with_undo(text, command(&change), command(&undo))
}

/// The merge patch that restores what `change` replaces in `current`.
fn inverse_patch(change: &Value, current: &Value) -> Value {
    let Value::Object(fields) = change else {
        return current.clone();
    };
    fields
        .iter()
        .map(|(key, value)| {
            (
                key.clone(),
                inverse_patch(value, current.get(key).unwrap_or(&Value::Null)),
            )
        })
        .collect()
}
