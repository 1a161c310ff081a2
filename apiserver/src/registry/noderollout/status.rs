//! Validates the status of a NodeRollout.

use std::collections::BTreeSet;

use drydock_client::noderollout::{
    ActionResult, Cause, JobResult, MAX_LISTED_NODES, MAX_NODE_MESSAGE_BYTES, NodeRolloutStatus, Phase,
    RolloutNode,
};
use drydock_machinery::field_error::{ErrorList, FieldError, FieldPath};
use drydock_machinery::names::{dns_subdomain_errors, label_key_errors};

use super::validation::name_errors;
use crate::registry::conditions::validate_conditions;
use crate::registry::numbers::negative_error;

/// Validates the status, field by field.
pub(super) fn validate(status: &NodeRolloutStatus) -> ErrorList {
    let path = FieldPath::new("status");
    let mut errors = ErrorList::new();
    let generation = status.observed_generation.unwrap_or_default();
    errors.extend(negative_error(&path.child("observedGeneration"), generation));
    let counts = status.counts;
    for (name, count) in [
        ("total", counts.total),
        ("pending", counts.pending),
        ("active", counts.active),
        ("done", counts.done),
        ("failed", counts.failed),
        ("skipped", counts.skipped),
        ("gone", counts.gone),
        ("stillTriggered", counts.still_triggered.unwrap_or_default()),
    ] {
        errors.extend(negative_error(&path.child("counts").child(name), count));
    }
    errors.extend(node_errors(&status.nodes, &path.child("nodes")));
    errors.extend(record_errors(status, &path));
    let starts = status.breaker.as_ref().map_or(0, |breaker| breaker.starts.len());
    if starts > MAX_LISTED_NODES {
        let path = path.child("breaker").child("starts");
        errors.push(FieldError::too_many(&path, starts, MAX_LISTED_NODES));
    }
    errors.extend(validate_conditions(&status.conditions, &path.child("conditions")));
    errors.extend(cause_error(
        status.blocked_cause.as_ref(),
        &path.child("blockedCause"),
    ));
    errors.extend(gate_errors(&status.blocked_gate, &path.child("blockedGate")));
    errors.extend(node_name_errors(
        &status.still_triggered_nodes,
        &path.child("stillTriggeredNodes"),
    ));
    errors
}

fn node_name_errors(names: &[String], path: &FieldPath) -> ErrorList {
    if names.len() > MAX_LISTED_NODES {
        return FieldError::too_many(path, names.len(), MAX_LISTED_NODES).into();
    }
    let mut errors = ErrorList::new();
    for (index, name) in names.iter().enumerate() {
        errors.extend(name_errors(name, dns_subdomain_errors, &path.index(index)));
    }
    errors
}

fn cause_error(cause: Option<&Cause>, path: &FieldPath) -> Option<FieldError> {
    match cause? {
        Cause::Other(other) => Some(FieldError::not_supported(path, other.as_str(), Cause::KNOWN)),
        _ => None,
    }
}

fn phase_error(phase: &Phase, path: &FieldPath) -> Option<FieldError> {
    matches!(phase, Phase::Other(_)).then(|| FieldError::not_supported(path, phase.as_str(), Phase::KNOWN))
}

fn result_error(result: Option<&ActionResult>, node: &FieldPath) -> Option<FieldError> {
    let unknown = result.filter(|result| matches!(result, ActionResult::Other(_)))?;
    let path = node.child("actionResult");
    Some(FieldError::not_supported(
        &path,
        unknown.as_str(),
        ActionResult::KNOWN,
    ))
}

fn record_errors(status: &NodeRolloutStatus, path: &FieldPath) -> ErrorList {
    let (finished, list) = (&status.finished_nodes, path.child("finishedNodes"));
    if finished.len() > MAX_LISTED_NODES {
        return FieldError::too_many(&list, finished.len(), MAX_LISTED_NODES).into();
    }
    let mut errors = ErrorList::new();
    for (index, node) in finished.iter().enumerate() {
        let path = list.index(index);
        errors.extend(name_errors(&node.name, dns_subdomain_errors, &path.child("name")));
        errors.extend(phase_error(&node.outcome, &path.child("outcome")));
        errors.extend(result_error(node.action_result.as_ref(), &path));
    }
    for (index, group) in status.outcomes.iter().enumerate() {
        let path = path.child("outcomes").index(index).child("outcome");
        errors.extend(phase_error(&group.outcome, &path));
    }
    errors
}

fn gate_errors(name: &str, path: &FieldPath) -> ErrorList {
    if name.is_empty() {
        return ErrorList::new();
    }
    name_errors(name, label_key_errors, path)
}

fn node_errors(nodes: &[RolloutNode], path: &FieldPath) -> ErrorList {
    if nodes.len() > MAX_LISTED_NODES {
        return FieldError::too_many(path, nodes.len(), MAX_LISTED_NODES).into();
    }
    let (mut errors, mut seen) = (ErrorList::new(), BTreeSet::new());
    for (index, node) in nodes.iter().enumerate() {
        let path = path.index(index);
        errors.extend(name_errors(&node.name, dns_subdomain_errors, &path.child("name")));
        if !seen.insert(&node.name) {
            errors.push(FieldError::duplicate(&path.child("name"), node.name.as_str()));
        }
        if node.uid.is_empty() {
            errors.push(FieldError::required(&path.child("uid"), ""));
        }
        errors.extend(phase_error(&node.phase, &path.child("phase")));
        errors.extend(result_error(node.action_result.as_ref(), &path));
        if let Some(JobResult::Other(other)) = &node.job_result {
            let path = path.child("jobResult");
            errors.push(FieldError::not_supported(&path, other.as_str(), JobResult::KNOWN));
        }
        errors.extend(cause_error(node.cause.as_ref(), &path.child("cause")));
        errors.extend(gate_errors(&node.gate, &path.child("gate")));
        if node.message.len() > MAX_NODE_MESSAGE_BYTES {
            errors.push(FieldError::too_long(
                &path.child("message"),
                MAX_NODE_MESSAGE_BYTES,
            ));
        }
    }
    errors
}
