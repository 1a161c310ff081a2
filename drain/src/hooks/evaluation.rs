//! Evaluates the CEL expressions of an EvictionHook for a pod.

use drydock_machinery::interceptors::hook::{Conditions, InvalidHook};
use serde_json::Value;

/// The result of the hook's `spec.when` and `spec.wait.until`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HookEvaluation {
    /// `when` is true or not set, and `until` is false or not set.
    Applies,
    /// `when` is false.
    NotApplicable,
    /// `until` is true.
    WaitIsOver,
    /// The evaluation has failed, for example because an expression does not compile, or reads a field that this pod lacks.
    Error(String),
}

impl HookEvaluation {
    /// Evaluates the expressions for a pod, given as its full JSON. May block the thread for milliseconds.
    pub fn of(conditions: &Result<Conditions, InvalidHook>, pod: &Value) -> Self {
        let evaluation = conditions.as_ref().map_err(Clone::clone).and_then(|conditions| {
            Ok(if !conditions.when(pod)? {
                Self::NotApplicable
            } else if conditions.until(pod)? {
                Self::WaitIsOver
            } else {
                Self::Applies
            })
        });
        evaluation.unwrap_or_else(|error| Self::Error(error.to_string()))
    }
}
