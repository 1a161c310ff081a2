//! `spec.trigger`: the CEL condition over `node` that says which nodes need the action.

use drydock_client::noderollout::Trigger;
use serde_json::Value;

use super::condition::{self, NODE};
use crate::expression::{EvaluateError, Expression};
use crate::field_error::{ErrorList, FieldPath};

/// The compiled trigger of a rollout.
#[derive(Debug)]
pub struct CompiledTrigger(Expression);

impl CompiledTrigger {
    /// Compiles the trigger. Blocks for milliseconds: cache the result.
    ///
    /// # Errors
    /// The error of `spec.trigger.expression`.
    pub fn compile(trigger: &Trigger) -> Result<Self, ErrorList> {
        let path = FieldPath::new("spec").child("trigger").child("expression");
        Ok(Self(condition::compile(NODE, &trigger.expression, &path)?))
    }

    /// Whether the Node needs the action. Blocks, as [`Expression::evaluate`] does.
    ///
    /// # Errors
    /// Why that is unknown. It counts neither as true nor as false.
    pub fn evaluate(&self, node: &Value) -> Result<bool, EvaluateError> {
        self.0.evaluate(&[(NODE, node)])
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn a_trigger_is_true_false_or_unknown() {
        let trigger = from_value(json!({"expression": "node.metadata.labels.broken == 'true'"})).unwrap();
        let trigger = CompiledTrigger::compile(&trigger).unwrap();
        let evaluate = |labels| trigger.evaluate(&json!({"metadata": {"labels": labels}})).ok();
        assert_eq!(evaluate(json!({"broken": "true"})), Some(true));
        assert_eq!(evaluate(json!({"broken": "false"})), Some(false));
        assert_eq!(evaluate(json!({})), None);
    }
}
