//! Converts the selectors of the command line into the form that NodeMaintenances and NodeRollouts store.

use drydock_client::nodemaintenance::{NodeSelector, NodeSelectorRequirement, NodeSelectorTerm};
use drydock_machinery::rollout::selector_of;
use drydock_machinery::selector::Selector;
use drydock_machinery::selector::label::{Operator, Requirement};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, LabelSelectorRequirement};

use crate::error::Error;

/// Parses `--selector` into a node selector. An empty selector is an error.
pub(crate) fn nodes_by_labels(text: &str) -> Result<NodeSelector, Error> {
    let match_expressions = expressions("--selector", text)?;
    if match_expressions.is_empty() {
        return Err(Error::Usage(
            "--selector is empty: it would select every node".to_owned(),
        ));
    }
    let term = NodeSelectorTerm {
        match_expressions,
        match_fields: Vec::new(),
    };
    Ok(NodeSelector {
        node_selector_terms: vec![term],
    })
}

/// A selector for these node names. Each name gets its own term, since a `matchFields` requirement
/// [may have only one value][validation].
///
/// [validation]: https://github.com/kubernetes/kubernetes/blob/v1.37.2/pkg/apis/core/validation/validation.go
pub(crate) fn nodes_by_name(mut names: Vec<&str>) -> NodeSelector {
    names.sort_unstable();
    let terms = |name| selector_of(name).node_selector_terms;
    NodeSelector {
        node_selector_terms: names.into_iter().flat_map(terms).collect(),
    }
}

/// Parses a label selector for pods, or for the objects that a rollout's gate reads. Returns `None` for an empty selector.
pub(crate) fn pods(flag: &str, text: &str) -> Result<Option<LabelSelector>, Error> {
    let mut all = Vec::new();
    for one in expressions(flag, text)? {
        if matches!(one.operator.as_str(), "Gt" | "Lt") {
            return Err(Error::Usage(format!(
                "{flag}: the operators < and > are supported only for nodes"
            )));
        }
        all.push(LabelSelectorRequirement {
            key: one.key,
            operator: one.operator,
            values: (!one.values.is_empty()).then_some(one.values),
        });
    }
    Ok((!all.is_empty()).then_some(LabelSelector {
        match_expressions: Some(all),
        match_labels: None,
    }))
}

fn expressions(flag: &str, text: &str) -> Result<Vec<NodeSelectorRequirement>, Error> {
    let selector = Selector::parse(text).map_err(|error| Error::Usage(format!("{flag}: {error}")))?;
    Ok(selector.requirements().iter().map(expression).collect())
}

/// Converts a label selector's requirement to a node selector's requirement.
fn expression(requirement: &Requirement) -> NodeSelectorRequirement {
    let operator = match requirement.operator() {
        Operator::Equals | Operator::DoubleEquals | Operator::In => "In",
        Operator::NotEquals | Operator::NotIn => "NotIn",
        Operator::Exists => "Exists",
        Operator::DoesNotExist => "DoesNotExist",
        Operator::GreaterThan => "Gt",
        Operator::LessThan => "Lt",
    };
    NodeSelectorRequirement {
        key: requirement.key().to_owned(),
        operator: operator.to_owned(),
        values: requirement.values().to_vec(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn selectors_become_node_selectors() {
        let selector = nodes_by_labels("pool=old,zone in (a,b),!gpu,disk,size>3,tier!=x").unwrap();
        assert_eq!(
            json!(selector.node_selector_terms[0].match_expressions),
            json!([
                {"key": "disk", "operator": "Exists"},
                {"key": "gpu", "operator": "DoesNotExist"},
                {"key": "pool", "operator": "In", "values": ["old"]},
                {"key": "size", "operator": "Gt", "values": ["3"]},
                {"key": "tier", "operator": "NotIn", "values": ["x"]},
                {"key": "zone", "operator": "In", "values": ["a", "b"]},
            ])
        );
        assert_eq!(
            nodes_by_name(vec!["b", "a"]).node_selector_terms[1].match_fields[0].values,
            ["b"]
        );
    }

    #[test]
    fn spellings_of_one_selector_are_equal() {
        let of = |text| nodes_by_labels(text).unwrap();
        assert_eq!(of("pool=one,zone in (a,b)"), of("zone in (b, a), pool==one"));
        assert!(nodes_by_labels(" ").is_err());
    }
}
