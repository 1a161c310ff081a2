//! How functions are declared.

use crate::policy_expression::meter::Failure;
use crate::policy_expression::value::Value;

/// How a function is called.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Style {
    /// `f(x)`
    Global,
    /// `x.f()`
    Member,
    /// Both.
    Either,
}

/// A function: its name, how it is called, and how many arguments it takes at least and at most, without the target.
pub(super) type Function = (&'static str, Style, usize, usize);

/// The error of a call with arguments of other types.
pub(super) fn no_overload(name: &str, arguments: &[Value]) -> Failure {
    let types: Vec<&str> = arguments.iter().map(Value::type_name).collect();
    Failure::Error(format!("no such overload: {name}({})", types.join(", ")))
}
