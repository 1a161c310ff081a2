//! Validates an EvictionHook, field by field. The limits that the administrator configures for hooks are checked at admission.
//!
//! An EvictionHook can run an action (a wait, an HTTP call or a Job) before a selected pod is evicted. It takes part in the pod's
//! EvictionRequest as an *interceptor*, and interceptors run in order of priority. A hook can limit how many pods are evicted at
//! once: a pod must then wait for one of the hook's *slots*.

use std::collections::BTreeSet;

use drydock_client::evictionhook::{
    EvictionHookSpec, EvictionHookStatus, FailurePolicy, Group, HttpAction, MAX_NAME_LENGTH,
    MAX_SLOT_MESSAGE_BYTES, MAX_SLOTS, Phase, SlotCause,
};
use drydock_client::evictioninterceptor::{CONTROLLER_PRIORITY, PRIORITIES};
use drydock_machinery::field_error::{ErrorList, FieldError, FieldPath};
use drydock_machinery::interceptors::hook::compile_expression;
use drydock_machinery::names::{dns_label_errors, dns_subdomain_errors, label_key_errors};
use drydock_machinery::rollout::max_unavailable;
use drydock_machinery::selector::label::validate_label_selector;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use serde_json::{Value, json};

use crate::registry::conditions::validate_conditions;
use crate::registry::numbers::{negative_error, range_error};

/// The maximum length of the name of a container port.
const MAX_PORT_NAME_BYTES: usize = 15;
/// The maximum length of `spec.http.path`.
const MAX_PATH_BYTES: usize = 1024;
/// The maximum total number of labels, requirements and values in a selector. The size is limited because a selector is matched
/// against every pod of the namespace.
const MAX_SELECTOR_ITEMS: usize = 128;
const PORT_RULE: &str = "must be the name of a container port: at most 15 lowercase letters, digits and '-', with at least one letter";

fn field(name: &str) -> FieldPath {
    FieldPath::new("spec").child(name)
}

/// Validates the name and the spec of a new EvictionHook.
pub(super) fn validate(name: &str, spec: &EvictionHookSpec) -> ErrorList {
    let mut errors = ErrorList::new();
    if name.len() > MAX_NAME_LENGTH {
        errors.push(FieldError::too_long(
            &FieldPath::new("metadata").child("name"),
            MAX_NAME_LENGTH,
        ));
    }
    let priority = spec.effective_priority();
    if priority == CONTROLLER_PRIORITY {
        let detail = "10000 is reserved for the controller of the pod";
        errors.push(FieldError::invalid(&field("priority"), priority, detail));
    }
    errors.extend(range_error(&field("priority"), priority, &PRIORITIES));
    errors.extend(mutable_errors(spec, &EvictionHookSpec::default()));
    errors
}

/// Validates an update of the spec.
pub(super) fn validate_change(new: &EvictionHookSpec, old: &EvictionHookSpec) -> ErrorList {
    let mut errors = ErrorList::new();
    // Reject a change of priority. An EvictionRequest keeps the order of interceptors that it started with, so two requests could
    // reach two hooks in opposite orders, and each need the slot that the other holds. The controller would have to exceed a
    // hook's limit to break that deadlock.
    if new.effective_priority() != old.effective_priority() {
        errors.push(FieldError::invalid(
            &field("priority"),
            new.effective_priority(),
            "field is immutable",
        ));
    }
    errors.extend(mutable_errors(new, old));
    errors
}

/// Validates the mutable fields. CEL expressions that `old` already has are not compiled again: another release may have accepted
/// an expression that this release rejects.
fn mutable_errors(spec: &EvictionHookSpec, old: &EvictionHookSpec) -> ErrorList {
    let mut errors = ErrorList::new();
    match &spec.pod_selector {
        None => errors.push(FieldError::required(
            &field("podSelector"),
            "use {} for all pods of the namespace",
        )),
        Some(selector) => errors.extend(selector_errors(
            selector,
            old.pod_selector.as_ref(),
            &field("podSelector"),
        )),
    }
    errors.extend(expression_error(&field("when"), &spec.when, &old.when));
    errors.extend(match spec.timeout_seconds {
        None => Some(FieldError::required(
            &field("timeoutSeconds"),
            "how long the hook may delay an eviction",
        )),
        Some(seconds) => range_error(&field("timeoutSeconds"), seconds, &(1..=i32::MAX)),
    });
    if let Some(FailurePolicy::Other(other)) = &spec.on_failure {
        errors.push(FieldError::not_supported(
            &field("onFailure"),
            other.as_str(),
            FailurePolicy::KNOWN,
        ));
    }
    errors.extend(union_errors(spec));
    if let Some(wait) = &spec.wait {
        let known = old.wait.as_ref().map_or("", |wait| &wait.until);
        errors.extend(expression_error(
            &field("wait").child("until"),
            &wait.until,
            known,
        ));
    }
    if let Some(http) = &spec.http {
        errors.extend(http_errors(http, &field("http")));
    }
    if let Some(job) = &spec.job {
        let (path, name) = (field("job").child("fromCronJob"), job.from_cron_job.as_str());
        if name.is_empty() {
            errors.push(FieldError::required(&path, ""));
        } else {
            errors.extend(invalid(&path, name, &dns_subdomain_errors(name)));
        }
    }
    if let Some(group) = &spec.group {
        errors.extend(group_errors(group, old.group.as_ref(), &field("group")));
    }
    errors
}

/// Validates a label selector and its size. A stored selector above [`MAX_SELECTOR_ITEMS`] stays valid as long as it does not
/// grow.
fn selector_errors(selector: &LabelSelector, old: Option<&LabelSelector>, path: &FieldPath) -> ErrorList {
    let items = |selector: &LabelSelector| {
        let requirements = selector.match_expressions.iter().flatten();
        let requirements: usize = requirements
            .map(|one| 1 + one.values.iter().flatten().count())
            .sum();
        requirements + selector.match_labels.iter().flatten().count()
    };
    let count = items(selector);
    if count > MAX_SELECTOR_ITEMS.max(old.map_or(0, items)) {
        return FieldError::too_many(path, count, MAX_SELECTOR_ITEMS).into();
    }
    validate_label_selector(selector, path)
}

fn invalid(path: &FieldPath, value: &str, details: &[String]) -> ErrorList {
    details
        .iter()
        .map(|detail| FieldError::invalid(path, value, detail))
        .collect()
}

fn expression_error(path: &FieldPath, source: &str, known: &str) -> Option<FieldError> {
    if source.is_empty() || source == known {
        return None;
    }
    let error = compile_expression(source).err()?;
    Some(FieldError::invalid(path, source, &error.to_string()))
}

fn union_errors(spec: &EvictionHookSpec) -> ErrorList {
    let Some(first) = spec.action_name() else {
        let detail = "one of wait, http, job and group must be set";
        let error = spec
            .group
            .is_none()
            .then(|| FieldError::required(&FieldPath::new("spec"), detail));
        return error.into_iter().collect();
    };
    let detail = format!("may not be set together with spec.{first}");
    [("http", spec.http.is_some()), ("job", spec.job.is_some())]
        .into_iter()
        .filter(|(name, is_set)| *is_set && *name != first)
        .map(|(name, _)| FieldError::forbidden(&field(name), &detail))
        .collect()
}

fn http_errors(http: &HttpAction, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let port = http.port.as_str();
    if port.is_empty() {
        errors.push(FieldError::required(&path.child("port"), ""));
    } else if !is_port_name(port) {
        errors.push(FieldError::invalid(&path.child("port"), port, PORT_RULE));
    }
    if http.path.len() > MAX_PATH_BYTES {
        errors.push(FieldError::too_long(&path.child("path"), MAX_PATH_BYTES));
    } else if !is_path_and_query(&http.path) {
        let detail = "must be a URL path that starts with one '/', with an optional query; percent-encode other characters";
        errors.push(FieldError::invalid(
            &path.child("path"),
            http.path.as_str(),
            detail,
        ));
    }
    errors
}

/// The error for an `http.port` that is a number instead of the name of a container port.
pub(super) fn port_number_error(number: &Value) -> FieldError {
    FieldError::invalid(&field("http").child("port"), number.clone(), PORT_RULE)
}

fn is_port_name(name: &str) -> bool {
    name.len() <= MAX_PORT_NAME_BYTES
        && dns_label_errors(name).is_empty()
        && !name.contains("--")
        && name.bytes().any(|byte| byte.is_ascii_lowercase())
}

/// Whether the text is a URL path with an optional query. The controller sends the text as the request target of its HTTP call to
/// the pod.
fn is_path_and_query(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"/?-._~%!$&'()*+,;=:@".contains(&byte);
    text.starts_with('/') && !text.starts_with("//") && text.bytes().all(is_allowed)
}

fn group_errors(group: &Group, old: Option<&Group>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    if let Err(error) = max_unavailable(group.max_unavailable.as_ref(), 1) {
        let value = json!(group.max_unavailable);
        errors.push(FieldError::invalid(
            &path.child("maxUnavailable"),
            value,
            &error.to_string(),
        ));
    }
    let key = group.topology_key.as_str();
    if !key.is_empty() {
        errors.extend(invalid(&path.child("topologyKey"), key, &label_key_errors(key)));
    }
    if let Some(last) = &group.last {
        errors.extend(selector_errors(
            last,
            old.and_then(|old| old.last.as_ref()),
            &path.child("last"),
        ));
    }
    errors
}

pub(super) fn validate_status(status: &EvictionHookStatus) -> ErrorList {
    let path = FieldPath::new("status");
    let mut errors = validate_conditions(&status.conditions, &path.child("conditions"));
    for (name, number) in [
        ("observedGeneration", status.observed_generation),
        ("matchedPods", status.matched_pods.map(i64::from)),
        ("waitingPods", status.waiting_pods.map(i64::from)),
    ] {
        errors.extend(negative_error(&path.child(name), number.unwrap_or_default()));
    }
    let path = path.child("slots");
    if status.slots.len() > MAX_SLOTS {
        errors.push(FieldError::too_many(&path, status.slots.len(), MAX_SLOTS));
        return errors;
    }
    let mut seen = BTreeSet::new();
    for (index, slot) in status.slots.iter().enumerate() {
        let path = path.index(index);
        if slot.pod.is_empty() {
            errors.push(FieldError::required(&path.child("pod"), ""));
        }
        if slot.uid.is_empty() {
            errors.push(FieldError::required(&path.child("uid"), ""));
        } else if !seen.insert(&slot.uid) {
            errors.push(FieldError::duplicate(&path.child("uid"), slot.uid.as_str()));
        }
        if let Phase::Other(other) = &slot.phase {
            errors.push(FieldError::not_supported(
                &path.child("phase"),
                other.as_str(),
                Phase::KNOWN,
            ));
        }
        if let Some(SlotCause::Other(other)) = &slot.cause {
            let path = path.child("cause");
            errors.push(FieldError::not_supported(&path, other.as_str(), SlotCause::KNOWN));
        }
        errors.extend(negative_error(
            &path.child("attempt"),
            slot.attempt.unwrap_or_default(),
        ));
        if let Some(http) = &slot.http {
            errors.extend(http_errors(http, &path.child("http")));
        }
        if slot.message.len() > MAX_SLOT_MESSAGE_BYTES {
            errors.push(FieldError::too_long(
                &path.child("message"),
                MAX_SLOT_MESSAGE_BYTES,
            ));
        }
    }
    errors
}
