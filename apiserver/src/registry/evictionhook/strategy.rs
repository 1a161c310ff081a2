//! The strategy of EvictionHook: which rules run for which write.

use drydock_machinery::field_error::ErrorList;
use serde_json::Value;

use super::validation;
use super::warnings::warnings;
use crate::registry::nulls;
use crate::registry::strategy::{Strategy, WriteContext};
use crate::registry::view::{part, text};

/// The rules of EvictionHook.
#[derive(Debug, Clone, Copy)]
pub struct EvictionHookStrategy;

impl Strategy for EvictionHookStrategy {
    /// Validation compiles CEL expressions, which can be slow.
    fn is_heavy(&self) -> bool {
        true
    }

    fn check_sent(&self, sent: &Value) -> Result<Vec<String>, ErrorList> {
        match sent.pointer("/spec/http/port") {
            Some(number @ Value::Number(_)) => Err(validation::port_number_error(number).into()),
            _ => Ok(nulls::warnings(sent)),
        }
    }

    fn validate(&self, object: &Value, _: &WriteContext) -> ErrorList {
        let name = text(object, "/metadata/name");
        part(object, "spec").map_or_else(|errors| errors, |spec| validation::validate(name, &spec))
    }

    fn validate_update(&self, new: &Value, old: &Value, _: &WriteContext) -> ErrorList {
        let errors = || {
            Ok(validation::validate_change(
                &part(new, "spec")?,
                &part(old, "spec")?,
            ))
        };
        errors().unwrap_or_else(|errors| errors)
    }

    fn validate_status_update(&self, new: &Value, _: &Value, _: &WriteContext) -> ErrorList {
        part(new, "status").map_or_else(|errors| errors, |status| validation::validate_status(&status))
    }

    fn warnings_on_create(&self, object: &Value) -> Vec<String> {
        warnings(&part(object, "spec").unwrap_or_default())
    }

    fn warnings_on_update(&self, new: &Value, old: &Value) -> Vec<String> {
        if new.get("spec") == old.get("spec") {
            return Vec::new();
        }
        self.warnings_on_create(new)
    }
}
