//! The short forms of `rollout start --when`, and the CEL expressions that they stand for. The expression is the rollout's
//! trigger: only nodes that match it are drained.

use drydock_client::nodeagent::REBOOT_REQUIRED_LABEL;
use drydock_machinery::names::label_key_errors;

/// The short form for the label that the node agent sets when its sentinel file says that the node needs a reboot.
pub(crate) const REBOOT_REQUIRED: &str = "reboot-required";

/// Expands the value of `--when` to CEL. A value that is not a short form is taken to be CEL already.
pub(crate) fn expression(text: &str) -> Result<String, String> {
    // Validate each name, so that it can be put into a CEL string without escaping.
    let checked = |name: &str| match label_key_errors(name).first() {
        Some(error) => Err(format!("{name:?} is not a valid name: {error}")),
        None => Ok(()),
    };
    if text == REBOOT_REQUIRED {
        let (labels, key) = ("node.metadata.labels", REBOOT_REQUIRED_LABEL);
        Ok(format!(
            "has({labels}) && '{key}' in {labels} && {labels}['{key}'] == 'true'"
        ))
    } else if let Some(key) = text.strip_prefix("taint=") {
        checked(key)?;
        Ok(format!(
            "has(node.spec.taints) && node.spec.taints.exists(t, t.key == '{key}')"
        ))
    } else if let Some(condition) = text.strip_prefix("condition=") {
        let (type_, status) = condition.split_once('=').unwrap_or((condition, "True"));
        checked(type_)?;
        let mut known = ["True", "False", "Unknown"].into_iter();
        match known.find(|one| one.eq_ignore_ascii_case(status)) {
            None => Err(format!("{status:?} must be True, False or Unknown")),
            Some("True") if type_ == "Ready" => {
                Err("every healthy node is Ready: did you mean condition=Ready=False?".to_owned())
            }
            Some(status) => Ok(format!(
                "has(node.status.conditions) && node.status.conditions.exists(c, c.type == '{type_}' && c.status == '{status}')"
            )),
        }
    } else {
        Ok(text.to_owned())
    }
}

/// The short form that stands for the expression, if there is one.
pub(crate) fn short_form(cel: &str) -> Option<String> {
    let mut literals = cel.split('\'').skip(1).step_by(2);
    let (name, status) = (literals.next()?, literals.next().unwrap_or_default());
    let candidates = [
        REBOOT_REQUIRED.to_owned(),
        format!("taint={name}"),
        format!("condition={name}"),
        format!("condition={name}={status}"),
    ];
    candidates
        .into_iter()
        .find(|text| expression(text).is_ok_and(|expanded| expanded == cel))
}

#[cfg(test)]
mod tests {
    use drydock_machinery::rollout::CompiledTrigger;
    use serde_json::json;

    use super::*;
    use crate::connection::api::{merged, typed};

    #[test]
    fn each_short_form_is_true_only_for_its_nodes() {
        let label = |value: &str| json!({"metadata": {"labels": {REBOOT_REQUIRED_LABEL: value}}});
        let taint = |key: &str| json!({"spec": {"taints": [{"key": key}]}});
        let condition = |type_: &str, status: &str| json!({"status": {"conditions": [{"type": type_, "status": status}]}});
        let bare = json!({"metadata": {"name": "a"}, "spec": {}, "status": {}});
        for (text, triggered, other) in [
            ("reboot-required", label("true"), label("false")),
            (
                "taint=example.com/notice",
                taint("example.com/notice"),
                taint("other"),
            ),
            (
                "condition=KernelDeadlock",
                condition("KernelDeadlock", "True"),
                condition("KernelDeadlock", "False"),
            ),
            (
                "condition=Ready=False",
                condition("Ready", "False"),
                condition("Ready", "True"),
            ),
        ] {
            let cel = expression(text).unwrap();
            let compiled = CompiledTrigger::compile(&typed(json!({"expression": cel})).unwrap()).unwrap();
            let results =
                [triggered, other, json!({})].map(|node| compiled.evaluate(&merged(&bare, &node).unwrap()));
            assert_eq!(results, [Ok(true), Ok(false), Ok(false)], "{text}");
            assert_eq!(short_form(&cel).as_deref(), Some(text));
        }
        assert_eq!(short_form("node.metadata.name == 'a'"), None);
    }
}
