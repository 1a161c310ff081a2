//! Validation of the gates that read other objects or Prometheus.

use drydock_client::noderollout::{Gate, GateObjects, GatePrometheus};

use super::condition::{self, NODE};
use crate::expression::Expression;
use crate::field_error::{ErrorList, FieldError, FieldPath};
use crate::names::{dns_label_errors, dns_subdomain_errors};
use crate::selector::label::validate_label_selector;

/// The variable of a gate on objects.
pub(super) const OBJECT: &str = "object";
const MAX_QUERY_BYTES: usize = 4096;
const MAX_NAME_BYTES: usize = 253;

/// Validates a gate that is not on the node, and compiles its expression if it has one.
pub(super) fn compile(gate: &Gate, path: &FieldPath, errors: &mut ErrorList) -> Option<Expression> {
    let (at_expression, source) = (path.child("expression"), gate.expression.as_str());
    match (&gate.objects, &gate.prometheus) {
        (Some(objects), None) => {
            errors.extend(object_errors(objects, &path.child("objects")));
            match condition::compile(OBJECT, source, &at_expression) {
                // An expression that also compiles without `object` does not read it, so no object could change its result.
                Ok(_) if Expression::compile_over(&[NODE], source).is_ok() => {
                    errors.push(FieldError::invalid(
                        &at_expression,
                        source,
                        "must use the variable object",
                    ));
                }
                Ok(expression) => return Some(expression),
                Err(error) => errors.push(error),
            }
        }
        (None, Some(prometheus)) => {
            errors.extend(prometheus_errors(prometheus, &path.child("prometheus")));
            if !source.is_empty() {
                errors.push(FieldError::forbidden(
                    &at_expression,
                    "may not be set with prometheus",
                ));
            }
        }
        _ => errors.push(FieldError::forbidden(
            &path.child("prometheus"),
            "may not be set with objects",
        )),
    }
    None
}

fn object_errors(objects: &GateObjects, path: &FieldPath) -> ErrorList {
    let (group, version) = objects.group_version();
    let mut errors = ErrorList::new();
    let has_group = objects.api_version.contains('/');
    if objects.api_version.is_empty() {
        errors.push(FieldError::required(&path.child("apiVersion"), ""));
    } else if !dns_label_errors(version).is_empty() || (has_group && !dns_subdomain_errors(group).is_empty())
    {
        let detail = "must be VERSION or GROUP/VERSION, such as v1 or apps/v1";
        errors.push(FieldError::invalid(
            &path.child("apiVersion"),
            objects.api_version.as_str(),
            detail,
        ));
    }
    errors.extend(label_errors(&objects.resource, &path.child("resource")));
    if group.is_empty() && objects.resource == "secrets" {
        errors.push(FieldError::forbidden(
            &path.child("resource"),
            "a gate may not read Secrets",
        ));
    }
    if !objects.namespace.is_empty() {
        errors.extend(label_errors(&objects.namespace, &path.child("namespace")));
    }
    // The name becomes part of a URL or of a field selector.
    let name = objects.name.as_str();
    let is_special = |character: char| !character.is_ascii_graphic() || "/%?#,=\\".contains(character);
    if name.len() > MAX_NAME_BYTES {
        errors.push(FieldError::too_long(&path.child("name"), MAX_NAME_BYTES));
    } else if matches!(name, "." | "..") || name.contains(is_special) {
        errors.push(FieldError::invalid(
            &path.child("name"),
            name,
            "must be the name of an object",
        ));
    }
    if let Some(selector) = &objects.label_selector {
        errors.extend(validate_label_selector(selector, &path.child("labelSelector")));
    }
    errors
}

fn prometheus_errors(prometheus: &GatePrometheus, path: &FieldPath) -> ErrorList {
    let mut errors = label_errors(&prometheus.source, &path.child("source"));
    if prometheus.query.trim().is_empty() {
        errors.push(FieldError::required(&path.child("query"), ""));
    } else if prometheus.query.len() > MAX_QUERY_BYTES {
        errors.push(FieldError::too_long(&path.child("query"), MAX_QUERY_BYTES));
    }
    errors
}

/// The errors of a required DNS label.
fn label_errors(value: &str, path: &FieldPath) -> ErrorList {
    if value.is_empty() {
        return FieldError::required(path, "").into();
    }
    FieldError::invalid_each(path, value, dns_label_errors(value)).collect()
}
