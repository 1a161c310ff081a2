//! What gates and triggers have in common: a required CEL expression over one variable.

use crate::expression::Expression;
use crate::field_error::{FieldError, FieldPath};

/// The variable of a trigger, and of a gate on the node.
pub(super) const NODE: &str = "node";

/// Compiles the expression at `path`.
pub(super) fn compile(
    variable: &'static str,
    source: &str,
    path: &FieldPath,
) -> Result<Expression, FieldError> {
    if source.trim().is_empty() {
        return Err(FieldError::required(path, ""));
    }
    Expression::compile_over(&[variable], source)
        .map_err(|error| FieldError::invalid(path, source, &error.to_string()))
}
