//! Optional values. `or` and `orValue` evaluate their argument only if it is needed, so they are part of the evaluation.

use std::sync::Arc;

use super::signature::{Function, Style, no_overload};
use crate::policy_expression::meter::{Failure, Meter, Outcome};
use crate::policy_expression::value::Value;

pub(super) const FUNCTIONS: &[Function] = &[
    ("first", Style::Member, 0, 0),
    ("hasValue", Style::Member, 0, 0),
    ("last", Style::Member, 0, 0),
    ("optional.none", Style::Member, 0, 0),
    ("optional.of", Style::Member, 1, 1),
    ("optional.ofNonZeroValue", Style::Member, 1, 1),
    ("optional.unwrap", Style::Member, 1, 1),
    ("or", Style::Member, 1, 1),
    ("orValue", Style::Member, 1, 1),
    ("unwrapOpt", Style::Member, 0, 0),
    ("value", Style::Member, 0, 0),
];

pub(super) fn call(name: &str, arguments: &[Value], _: &mut Meter<'_>) -> Outcome {
    match (name, arguments) {
        ("optional.none", []) => Ok(Value::Optional(None)),
        ("optional.ofNonZeroValue", [value]) if value.is_zero() => Ok(Value::Optional(None)),
        ("optional.of" | "optional.ofNonZeroValue", [value]) => Ok(value.clone().some()),
        ("hasValue", [Value::Optional(value)]) => Ok(value.is_some().into()),
        ("value", [Value::Optional(Some(value))]) => Ok(value.as_ref().clone()),
        ("value", [Value::Optional(None)]) => Err(Failure::error("optional.none() dereference")),
        ("first", [Value::List(items)]) => Ok(Value::Optional(items.first().cloned().map(Arc::new))),
        ("last", [Value::List(items)]) => Ok(Value::Optional(items.last().cloned().map(Arc::new))),
        ("optional.unwrap" | "unwrapOpt", [Value::List(items)]) => {
            let values = items.iter().filter_map(|item| match item {
                Value::Optional(value) => value.as_deref().cloned().map(Ok),
                _ => Some(Err(no_overload(name, arguments))),
            });
            values.collect::<Result<Vec<_>, _>>().map(Value::from)
        }
        _ => Err(no_overload(name, arguments)),
    }
}
