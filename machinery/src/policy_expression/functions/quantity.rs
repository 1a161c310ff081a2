//! Amounts of resources, such as `500m` and `1.5Gi`.

use super::signature::{Function, Style, no_overload};
use crate::policy_expression::meter::{Failure, Meter, Outcome};
use crate::policy_expression::types::quantity::Quantity;
use crate::policy_expression::value::Value;

pub(super) const FUNCTIONS: &[Function] = &[
    ("add", Style::Member, 1, 1),
    ("asApproximateFloat", Style::Member, 0, 0),
    ("asInteger", Style::Member, 0, 0),
    ("compareTo", Style::Member, 1, 1),
    ("isGreaterThan", Style::Member, 1, 1),
    ("isInteger", Style::Member, 0, 0),
    ("isLessThan", Style::Member, 1, 1),
    ("isQuantity", Style::Global, 1, 1),
    ("quantity", Style::Global, 1, 1),
    ("sign", Style::Either, 0, 1),
    ("sub", Style::Member, 1, 1),
];

pub(super) fn call(name: &str, arguments: &[Value], _: &mut Meter<'_>) -> Outcome {
    match (name, arguments) {
        ("isQuantity", [Value::String(text)]) => return Ok(Quantity::parse(text).is_ok().into()),
        ("quantity", [Value::String(text)]) => {
            return Quantity::parse(text).map(Value::Quantity).map_err(Failure::error);
        }
        _ => {}
    }
    let [Value::Quantity(quantity), rest @ ..] = arguments else {
        return Err(no_overload(name, arguments));
    };
    let sum = |other| {
        let sum = quantity.plus(if name == "sub" { -1 } else { 1 }, other);
        sum.map(Value::Quantity)
            .ok_or_else(|| Failure::error("quantity overflow"))
    };
    match (name, rest) {
        ("sign", []) => Ok(Value::Int(quantity.nanos().cmp(&0) as i64)),
        ("isInteger", []) => Ok(quantity.integer().is_some().into()),
        ("asInteger", []) => quantity
            .integer()
            .map(Value::Int)
            .ok_or_else(|| Failure::error("cannot convert value to integer")),
        ("asApproximateFloat", []) => Ok(Value::Double(quantity.approximate())),
        ("isGreaterThan", [Value::Quantity(other)]) => Ok((quantity > other).into()),
        ("isLessThan", [Value::Quantity(other)]) => Ok((quantity < other).into()),
        ("compareTo", [Value::Quantity(other)]) => Ok(Value::Int(quantity.cmp(other) as i64)),
        ("add" | "sub", [Value::Quantity(other)]) => sum(*other),
        ("add" | "sub", [Value::Int(other)]) => sum(Quantity::of_integer(*other)),
        _ => Err(no_overload(name, arguments)),
    }
}
