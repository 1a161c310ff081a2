//! Warnings about gates and triggers that compile, but are probably mistakes.

use drydock_client::noderollout::NodeRolloutSpec;

use super::condition::NODE;
use super::gate_sources::OBJECT;
use crate::expression::{Expression, schemas};

/// The misspelled fields and the comparisons of different types in the gates and the trigger, each with its field. Blocks
/// for milliseconds.
pub fn expression_warnings(spec: &NodeRolloutSpec) -> Vec<String> {
    let lint = |field: &str, source: &str, variable, schema| {
        let compiled = Expression::compile_over(&[variable], source);
        compiled.map_or_else(
            |_| Vec::new(),
            |compiled| compiled.warnings(field, variable, schema),
        )
    };
    let mut warnings = Vec::new();
    for (index, gate) in spec.gates.iter().enumerate() {
        let (variable, schema) = match &gate.objects {
            Some(objects) => (
                OBJECT,
                schemas::of_resource(&objects.api_version, &objects.resource),
            ),
            None if gate.is_on_node() => (NODE, schemas::NODE),
            None => continue,
        };
        let field = format!("spec.gates[{index}].expression");
        warnings.extend(lint(&field, &gate.expression, variable, schema));
    }
    if let Some(trigger) = &spec.trigger {
        warnings.extend(lint(
            "spec.trigger.expression",
            &trigger.expression,
            NODE,
            schemas::NODE,
        ));
    }
    warnings
}

#[cfg(test)]
mod tests {
    use drydock_client::noderollout::GateTime;
    use serde_json::{Value, from_value, json};

    use super::super::{CompiledTrigger, Gates};
    use super::*;

    fn on(api_version: &str, resource: &str, expression: &str) -> Value {
        json!({"name": resource, "when": "Before", "expression": expression,
            "objects": {"apiVersion": api_version, "resource": resource}})
    }

    #[test]
    fn a_bool_in_place_of_a_string_closes_a_gate_and_gets_a_warning() {
        let spec: NodeRolloutSpec = from_value(json!({
            "gates": [
                on("v1", "configmaps", "object.data.frozen != true"),
                {"name": "label", "when": "Before", "expression": "node.metadata.labels.?frozen.orValue(false) != true"},
                on("a.io/v1", "things", "object.spec.size == 3 && object.status.conditions.all(c, c.status != false)"),
                on("apps/v1", "deployments", "object.status.readyReplicas == object.spec.replicas"),
            ],
            "trigger": {"expression": "node.status.conditions.exists(c, c.type == 'Broken' && c.status == true)"},
        }))
        .unwrap();
        let (gates, error) = (Gates::of(&spec).unwrap(), "cannot compare string with bool");
        let closed = gates.check_object("configmaps", &json!({"data": {"frozen": "true"}}));
        assert!(closed.unwrap_err().to_string().contains(error));
        let node = json!({"metadata": {"labels": {"frozen": "true"}},
            "status": {"conditions": [{"type": "Broken", "status": "True"}]}});
        let closed = gates.check(&GateTime::Before, &node);
        assert!(closed.unwrap_err().to_string().contains(error));
        let trigger = CompiledTrigger::compile(spec.trigger.as_ref().unwrap()).unwrap();
        assert_eq!(trigger.evaluate(&node).unwrap_err().to_string(), error);

        let warnings = expression_warnings(&spec);
        let starts: Vec<_> = warnings
            .iter()
            .map(|one| one.split(" (a string)").next().unwrap())
            .collect();
        let expected = [
            "spec.gates[0].expression: compares object.data.frozen",
            "spec.gates[1].expression: compares node.metadata.labels.frozen",
            "spec.gates[2].expression: compares object.status.conditions[].status",
            "spec.trigger.expression: compares node.status.conditions[].status",
        ];
        assert_eq!(starts, expected);
    }
}
