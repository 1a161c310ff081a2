//! Validates a NodeRollout's `spec.trigger` (a CEL expression that says which nodes need the rollout) and `spec.breaker` (a
//! circuit breaker that stops the rollout from starting too many nodes).

use drydock_client::noderollout::{Breaker, MAX_LISTED_NODES, NodeRolloutSpec};
use drydock_machinery::field_error::{ErrorList, FieldError, FieldPath};
use drydock_machinery::rollout::{CompiledTrigger, max_unavailable};
use serde_json::json;

use crate::registry::numbers::{negative_error, range_error};

/// Validates `spec.trigger` and `spec.breaker`. The trigger's expression is compiled only if it differs from that in `old`.
pub(super) fn validate(spec: &NodeRolloutSpec, old: &NodeRolloutSpec) -> ErrorList {
    let root = FieldPath::new("spec");
    let (path, mut errors) = (root.child("trigger"), ErrorList::new());
    match (&spec.trigger, &old.trigger) {
        (Some(trigger), old) => {
            if spec.continuous != Some(true) {
                errors.push(FieldError::forbidden(
                    &path,
                    "requires spec.continuous to be true",
                ));
            }
            if old
                .as_ref()
                .is_none_or(|old| old.expression != trigger.expression)
            {
                errors.extend(CompiledTrigger::compile(trigger).err().unwrap_or_default());
            }
            let seconds = trigger.for_seconds.unwrap_or_default();
            errors.extend(negative_error(&path.child("forSeconds"), seconds));
        }
        (None, Some(_)) => {
            let detail = "may not be removed: the rollout would take every node of the pool";
            errors.push(FieldError::forbidden(&path, detail));
        }
        (None, None) if spec.breaker.is_some() => {
            errors.push(FieldError::forbidden(
                &root.child("breaker"),
                "requires spec.trigger",
            ));
        }
        (None, None) => {}
    }
    if let Some(breaker) = &spec.breaker {
        errors.extend(breaker_errors(breaker, &root.child("breaker")));
    }
    errors
}

fn breaker_errors(breaker: &Breaker, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    // A breaker can trip without a limit of its own, and then needs only a reset.
    if breaker.max_triggered.is_none() && breaker.max_starts.is_none() && breaker.reset_time.is_none() {
        errors.push(FieldError::required(path, "must have maxTriggered or maxStarts"));
    }
    if let Err(error) = max_unavailable(breaker.max_triggered.as_ref(), 0) {
        let value = json!(breaker.max_triggered);
        errors.push(FieldError::invalid(
            &path.child("maxTriggered"),
            value,
            &error.to_string(),
        ));
    }
    // Cap `maxStarts` at the size limit of `status.breaker.starts`, because the starts are counted in that list.
    let most_starts = i32::try_from(MAX_LISTED_NODES).unwrap_or(i32::MAX);
    for (name, value, most) in [
        ("maxStarts", breaker.max_starts, most_starts),
        ("perSeconds", breaker.per_seconds, i32::MAX),
    ] {
        errors.extend(value.and_then(|value| range_error(&path.child(name), value, &(1..=most))));
    }
    errors
}
