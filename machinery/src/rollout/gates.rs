//! `spec.gates`: CEL conditions over `node` or over other objects, and Prometheus queries.

use std::collections::BTreeSet;
use std::fmt;

use drydock_client::noderollout::{GATES_GUARD, Gate, GateTime, MAX_GATES, NodeRolloutSpec, TRIGGER_GUARD};
use serde_json::Value;

use super::condition::{self, NODE};
use super::gate_sources;
use crate::expression::{EvaluateError, Expression};
use crate::field_error::{ErrorList, FieldError, FieldPath, quoted};
use crate::names::unique_key_errors;

/// The compiled gates of a rollout.
#[derive(Debug, Default)]
pub struct Gates {
    on_node: Vec<(Gate, Expression)>,
    /// By the name of the gate.
    on_objects: Vec<(String, Expression)>,
}

/// A gate that is not passed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClosedGate {
    /// The name of the gate.
    pub name: String,
    /// Why it could not be evaluated; `None` if it is false.
    pub error: Option<EvaluateError>,
}

impl fmt::Display for ClosedGate {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = quoted(&self.name);
        match &self.error {
            None => write!(formatter, "gate {name} is false"),
            Some(error) => write!(formatter, "gate {name} cannot be evaluated: {error}"),
        }
    }
}

/// Whether the gate is a [guard](Gate::is_guard) to ignore. Its expression is `false`, so it would block a stored rollout for ever.
///
/// The guard of a trigger counts once the trigger is lost, since the rollout would then take the whole pool.
fn is_open_guard(spec: &NodeRolloutSpec, gate: &Gate) -> bool {
    gate.name == GATES_GUARD || (gate.name == TRIGGER_GUARD && spec.trigger.is_some())
}

impl Gates {
    /// Compiles the gates. Blocks for milliseconds: cache the result.
    ///
    /// # Errors
    /// All errors, with paths below `spec.gates`.
    pub fn compile(gates: &[Gate]) -> Result<Self, ErrorList> {
        Self::compile_except(gates, |_| false)
    }

    /// Compiles the gates of a rollout as [`Self::compile`] does, without its open guards.
    ///
    /// # Errors
    /// All errors, with paths below `spec.gates`.
    pub fn of(spec: &NodeRolloutSpec) -> Result<Self, ErrorList> {
        Self::compile_except(&spec.gates, |gate| is_open_guard(spec, gate))
    }

    fn compile_except(gates: &[Gate], is_ignored: impl Fn(&Gate) -> bool) -> Result<Self, ErrorList> {
        let path = FieldPath::new("spec").child("gates");
        let counted = gates.iter().filter(|gate| !is_ignored(gate)).count();
        if counted > MAX_GATES {
            return Err(FieldError::too_many(&path, counted, MAX_GATES).into());
        }
        let (mut compiled, mut errors, mut names) = (Self::default(), ErrorList::new(), BTreeSet::new());
        for (index, gate) in gates.iter().enumerate() {
            let path = path.index(index);
            errors.extend(unique_key_errors(&gate.name, &mut names, &path.child("name")));
            if let GateTime::Other(other) = &gate.when {
                let path = path.child("when");
                errors.push(FieldError::not_supported(&path, other.as_str(), GateTime::KNOWN));
            }
            if is_ignored(gate) {
                continue;
            }
            if !gate.is_on_node() {
                let expression = gate_sources::compile(gate, &path, &mut errors);
                compiled
                    .on_objects
                    .extend(expression.map(|expression| (gate.name.clone(), expression)));
                continue;
            }
            match condition::compile(NODE, &gate.expression, &path.child("expression")) {
                Ok(expression) => compiled.on_node.push((gate.clone(), expression)),
                Err(error) => errors.push(error),
            }
        }
        if errors.is_empty() {
            Ok(compiled)
        } else {
            Err(errors)
        }
    }

    /// Whether a gate on the node is checked at this time.
    pub fn has(&self, when: &GateTime) -> bool {
        self.on_node.iter().any(|(gate, _)| gate.when == *when)
    }

    /// Evaluates the gates on the node of this time. Blocks, as [`Expression::evaluate`] does.
    ///
    /// # Errors
    /// The first gate that is false or cannot be evaluated.
    pub fn check(&self, when: &GateTime, node: &Value) -> Result<(), ClosedGate> {
        let mut gates = self.on_node.iter().filter(|(gate, _)| gate.when == *when);
        gates.try_for_each(|(gate, expression)| verdict(&gate.name, expression.evaluate(&[(NODE, node)])))
    }

    /// The expression of each `After` gate on the node that does not pass. Blocks, as [`Expression::evaluate`] does. `None` if
    /// an evaluation has failed for a cause other than the node's content.
    pub fn false_after(&self, node: &Value) -> Option<Vec<&str>> {
        let mut found = Vec::new();
        for (gate, expression) in self
            .on_node
            .iter()
            .filter(|(gate, _)| gate.when == GateTime::After)
        {
            match expression.evaluate(&[(NODE, node)]) {
                Ok(true) => {}
                Err(EvaluateError::Failed) => return None,
                _ => found.push(gate.expression.as_str()),
            }
        }
        Some(found)
    }

    /// Evaluates the named gate on one of its objects. Blocks, as [`Expression::evaluate`] does.
    ///
    /// # Errors
    /// The gate is false, cannot be evaluated, or is not a gate on objects.
    pub fn check_object(&self, gate: &str, object: &Value) -> Result<(), ClosedGate> {
        let result = match self.on_objects.iter().find(|(name, _)| name == gate) {
            Some((_, expression)) => expression.evaluate(&[(gate_sources::OBJECT, object)]),
            None => Err(EvaluateError::Failed),
        };
        verdict(gate, result)
    }
}

fn verdict(gate: &str, result: Result<bool, EvaluateError>) -> Result<(), ClosedGate> {
    if result == Ok(true) {
        return Ok(());
    }
    Err(ClosedGate {
        name: gate.to_owned(),
        error: result.err(),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    fn compile(gates: Value) -> Result<Gates, ErrorList> {
        Gates::compile(&from_value::<Vec<Gate>>(gates).unwrap())
    }

    #[test]
    fn a_gate_that_is_false_or_fails_is_closed_at_its_time_only() {
        let gates =
            compile(json!([{"name": "storage", "expression": "node.metadata.labels.ceph == 'ok'"}])).unwrap();
        let check = |when, labels| gates.check(&when, &json!({"metadata": {"labels": labels}}));
        assert_eq!(check(GateTime::Before, json!({"ceph": "ok"})), Ok(()));
        let closed = check(GateTime::Before, json!({"ceph": "degraded"})).unwrap_err();
        assert_eq!(closed.to_string(), "gate \"storage\" is false");
        let failed = check(GateTime::Before, json!({})).unwrap_err().to_string();
        assert!(
            failed.starts_with("gate \"storage\" cannot be evaluated: "),
            "{failed}"
        );
        assert_eq!(check(GateTime::After, json!({})), Ok(()));
        assert!(gates.has(&GateTime::Before) && !gates.has(&GateTime::After));
    }

    #[test]
    fn a_gate_on_objects_is_evaluated_on_objects_only() {
        let gates = compile(
            json!([{"name": "freeze", "expression": "object.data.frozen == 'no'",
            "objects": {"apiVersion": "v1", "resource": "configmaps"}}]),
        )
        .unwrap();
        let check = |gate, data| gates.check_object(gate, &json!({"data": data}));
        assert_eq!(check("freeze", json!({"frozen": "no"})), Ok(()));
        assert_eq!(check("freeze", json!({"frozen": "yes"})).unwrap_err().error, None);
        assert!(check("freeze", json!({})).unwrap_err().error.is_some());
        assert!(check("other", json!({"frozen": "no"})).is_err());
        assert!(!gates.has(&GateTime::Before));
    }

    #[test]
    fn every_fault_has_its_path() {
        let errors = compile(json!([
            {"name": "a", "expression": "pod.spec.hostNetwork"},
            {"name": "a", "when": "During", "expression": " "},
            {"name": "", "expression": "1 + 1 +"},
            {"name": "a b", "expression": "'text'"},
        ]))
        .unwrap_err();
        let paths = errors
            .iter()
            .map(|error| error.field().trim_start_matches("spec.gates"));
        assert_eq!(
            paths.collect::<Vec<_>>().join(" "),
            "[0].expression [1].name [1].when [1].expression [2].name [2].expression [3].name [3].expression"
        );
    }
}
