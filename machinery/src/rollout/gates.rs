//! `spec.gates`: CEL conditions over `node`.

use std::collections::BTreeSet;
use std::fmt;

use drydock_client::noderollout::{Gate, GateTime, MAX_GATES};
use serde_json::Value;

use crate::expression::{EvaluateError, Expression};
use crate::field_error::{ErrorList, FieldError, FieldPath, quoted};
use crate::names::label_key_errors;

const VARIABLE: &str = "node";

/// The compiled gates of a rollout.
#[derive(Debug, Default)]
pub struct Gates(Vec<(Gate, Expression)>);

/// A gate that does not hold for a node.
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

impl Gates {
    /// Compiles the gates. Blocks for milliseconds: cache the result.
    ///
    /// # Errors
    /// All errors, with paths below `spec.gates`.
    pub fn compile(gates: &[Gate]) -> Result<Self, ErrorList> {
        let path = FieldPath::new("spec").child("gates");
        if gates.len() > MAX_GATES {
            return Err(FieldError::too_many(&path, gates.len(), MAX_GATES).into());
        }
        let (mut compiled, mut errors, mut names) = (Vec::new(), ErrorList::new(), BTreeSet::new());
        for (index, gate) in gates.iter().enumerate() {
            let path = path.index(index);
            errors.extend(name_errors(&gate.name, &mut names, &path.child("name")));
            if let GateTime::Other(other) = &gate.when {
                let path = path.child("when");
                errors.push(FieldError::not_supported(&path, other.as_str(), GateTime::KNOWN));
            }
            let (path, source) = (path.child("expression"), gate.expression.as_str());
            if source.trim().is_empty() {
                errors.push(FieldError::required(&path, ""));
                continue;
            }
            match Expression::compile_over(&[VARIABLE], source) {
                Ok(expression) => compiled.push((gate.clone(), expression)),
                Err(error) => errors.push(FieldError::invalid(&path, source, &error.to_string())),
            }
        }
        if errors.is_empty() {
            Ok(Self(compiled))
        } else {
            Err(errors)
        }
    }

    /// Whether a gate is checked at this time.
    #[must_use]
    pub fn has(&self, when: &GateTime) -> bool {
        self.0.iter().any(|(gate, _)| gate.when == *when)
    }

    /// Evaluates the gates of this time on a Node. Blocks, as [`Expression::evaluate`] does.
    ///
    /// # Errors
    /// The first gate that is false or cannot be evaluated.
    pub fn check(&self, when: &GateTime, node: &Value) -> Result<(), ClosedGate> {
        for (gate, expression) in self.0.iter().filter(|(gate, _)| gate.when == *when) {
            let result = expression.evaluate(&[(VARIABLE, node)]);
            if result != Ok(true) {
                return Err(ClosedGate {
                    name: gate.name.clone(),
                    error: result.err(),
                });
            }
        }
        Ok(())
    }
}

fn name_errors<'a>(name: &'a str, seen: &mut BTreeSet<&'a str>, path: &FieldPath) -> ErrorList {
    if name.is_empty() {
        return FieldError::required(path, "").into();
    }
    if !seen.insert(name) {
        return FieldError::duplicate(path, name).into();
    }
    let details = label_key_errors(name).into_iter();
    details
        .map(|detail| FieldError::invalid(path, name, &detail))
        .collect()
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
