//! Regular expressions. Patterns have the syntax of RE2, in which classes such as `\d` are ASCII.

use regex::Regex;

use super::signature::{Function, Style, no_overload};
use crate::policy_expression::meter::{Meter, Outcome};
use crate::policy_expression::value::Value;

pub(super) const FUNCTIONS: &[Function] = &[
    ("find", Style::Member, 1, 1),
    ("findAll", Style::Member, 1, 2),
    ("matches", Style::Member, 1, 1),
    ("matches", Style::Global, 2, 2),
];

pub(super) fn call(name: &str, arguments: &[Value], meter: &mut Meter<'_>) -> Outcome {
    let [Value::String(text), Value::String(pattern), rest @ ..] = arguments else {
        return Err(no_overload(name, arguments));
    };
    let regex = meter.pattern(pattern)?;
    match (name, rest) {
        ("matches", []) => Ok(regex.is_match(text).into()),
        ("find", []) => Ok(Value::from(regex.find(text).map_or("", |found| found.as_str()))),
        ("findAll", []) => Ok(find_all(&regex, text, usize::MAX)),
        ("findAll", [Value::Int(limit)]) => Ok(find_all(
            &regex,
            text,
            usize::try_from(*limit).unwrap_or(usize::MAX),
        )),
        _ => Err(no_overload(name, arguments)),
    }
}

fn find_all(regex: &Regex, text: &str, limit: usize) -> Value {
    let found: Vec<Value> = regex
        .find_iter(text)
        .take(limit)
        .map(|found| found.as_str().into())
        .collect();
    found.into()
}
