//! The rules that are specific to the two older served versions of an EvictionRequest: `v1alpha1`, and the Evacuation (for which
//! `ServedVersion::alias` is set). The functions here take objects in those versions, unless they say otherwise. The rules in
//! other modules apply to the stored version (the *hub*).
//!
//! *Requesters* ask for a pod's eviction, and *interceptors* act on it one at a time. An Evacuation calls requesters instigators,
//! and interceptors evacuators. It shows instigators as finalizers. A request is *final* once its condition Evicted or Canceled
//! is True.

use std::collections::HashSet;

use drydock_client::evictionrequest::{CANCELED, DEFAULT_HEARTBEAT_DEADLINE_SECONDS, EVICTED};
use drydock_machinery::field_error::{ErrorList, FieldError, FieldPath, quoted};
use drydock_proto::kinds::evictionrequest::evacuation::{
    DEFAULT_PROGRESS_DEADLINE_SECONDS, EVACUATORS_ANNOTATION, INSTIGATOR_PREFIX, PROGRESS_DEADLINE_SECONDS,
    name_of_pod, requester_of,
};
use drydock_proto::kinds::evictionrequest::v1alpha1::{self, COMPLETE};
use serde_json::{Value, json};

use crate::registry::metadata::{metadata_mut, strings};
use crate::registry::numbers::range_error;
use crate::registry::part::ObjectPart;
use crate::registry::served_version::ServedVersion;
use crate::registry::strategy::VersionOrigin;
use crate::registry::view::text;

/// The maximum length of the part of a finalizer after the slash, in bytes.
const MAX_FINALIZER_NAME: usize = 63;

/// Validates a `v1alpha1` EvictionRequest or an Evacuation by the rules that only its version has.
pub(super) fn validate(
    served_version: &ServedVersion,
    part: ObjectPart,
    new: &Value,
    old: Option<&Value>,
) -> ErrorList {
    let mut errors = ErrorList::new();
    let names = if served_version.alias.is_some() {
        &EVACUATION
    } else {
        &V1ALPHA1
    };
    match part {
        ObjectPart::Main => {
            errors.extend(interceptors_error(new, old, names.interceptors));
            if served_version.alias.is_some() {
                errors.extend(evacuation_errors(new, old));
            }
        }
        ObjectPart::Status => {
            errors.extend(inactive_errors(new, old, names));
            if served_version.alias.is_none() {
                errors.extend(complete_error(new, old));
            }
        }
    }
    errors
}

/// Keeps the stored heartbeat deadline if it is 1200 s (the hub's default) and the client sent 1800 s (its version's default).
///
/// The field is immutable, so the update would otherwise be rejected, and such a client could not add itself as a requester.
/// Returns a warning if the deadline in `sent` was replaced.
pub(super) fn keep_default_deadline(
    served_version: &ServedVersion,
    sent: &mut Value,
    current: &Value,
) -> Option<String> {
    let (field, default) = match served_version.alias {
        Some(_) => ("progressDeadlineSeconds", DEFAULT_PROGRESS_DEADLINE_SECONDS),
        None => (
            "heartbeatDeadlineSeconds",
            v1alpha1::DEFAULT_HEARTBEAT_DEADLINE_SECONDS,
        ),
    };
    let stored = current.get("spec")?.get(field)?;
    let deadline = sent.get_mut("spec")?.get_mut(field)?;
    (*deadline == default && *stored == DEFAULT_HEARTBEAT_DEADLINE_SECONDS).then(|| {
        deadline.clone_from(stored);
        format!("spec.{field} is immutable and stays {stored}")
    })
}

/// Stores an Evacuation's `spec.evacuators` in an annotation of the stored object, or removes that annotation for `None`.
pub(crate) fn record_evacuators(hub: &mut Value, evacuators: Option<Value>) {
    let metadata = metadata_mut(hub);
    let mut annotations = match metadata.remove("annotations") {
        Some(Value::Object(annotations)) => annotations,
        _ => serde_json::Map::new(),
    };
    match evacuators {
        Some(evacuators) => annotations.insert(EVACUATORS_ANNOTATION.to_owned(), evacuators),
        None => annotations.remove(EVACUATORS_ANNOTATION),
    };
    if !annotations.is_empty() {
        metadata.insert("annotations".to_owned(), annotations.into());
    }
}

/// Once the request has interceptors, undoes any change of the annotation that holds an Evacuation's `spec.evacuators`. Both
/// objects are in the stored version.
pub(super) fn keep_evacuators(new: &mut Value, old: &Value) {
    fn recorded(hub: &Value) -> Option<&Value> {
        hub.get("metadata")?
            .get("annotations")?
            .get(EVACUATORS_ANNOTATION)
    }
    if recorded(new) != recorded(old) && old.pointer("/status/targetInterceptors/0").is_some() {
        record_evacuators(new, recorded(old).cloned());
    }
}

/// The path of the cancellation policy field in the client's version, for error messages.
pub(super) const fn policy_field(origin: VersionOrigin) -> &'static str {
    match origin {
        VersionOrigin::Alias => "status.evacuationCancellationPolicy",
        VersionOrigin::Hub | VersionOrigin::OtherVersion => "status.evictionRequestCancellationPolicy",
    }
}

/// The names that a version has for the list of interceptors, the active interceptor, and that interceptor's progress fields.
struct VersionFieldNames {
    interceptors: &'static str,
    active: &'static str,
    reports: [&'static str; 3],
}

const V1ALPHA1: VersionFieldNames = VersionFieldNames {
    interceptors: "interceptors",
    active: "activeInterceptorName",
    reports: [
        "activeInterceptorCompleted",
        "expectedInterceptorFinishTime",
        "heartbeatTime",
    ],
};

const EVACUATION: VersionFieldNames = VersionFieldNames {
    interceptors: "evacuators",
    active: "activeEvacuatorClass",
    reports: [
        "activeEvacuatorCompleted",
        "expectedEvacuationFinishTime",
        "evacuationProgressTimestamp",
    ],
};

/// Rejects a write that sets or changes the list of interceptors in the spec. Drydock determines them from the pod, so that all
/// requesters get the same interceptors. A write may omit the list, or send an empty one.
fn interceptors_error(new: &Value, old: Option<&Value>, field: &str) -> Option<FieldError> {
    let list = |object: &Value| {
        let list = object.get("spec").and_then(|spec| spec.get(field));
        list.cloned().filter(|list| *list != json!([]))
    };
    let path = FieldPath::new("spec").child(field);
    let sent = list(new)?;
    match old {
        None => Some(FieldError::forbidden(
            &path,
            "may not be set: it is determined from the pod",
        )),
        Some(old) if list(old).as_ref() == Some(&sent) => None,
        Some(_) => Some(FieldError::invalid(&path, sent, "field is immutable")),
    }
}

/// Rejects a change of the progress fields (`names.reports`) or the message if no interceptor is active before or after the
/// update, since only an active interceptor reports them. An old status with a progress field counts as having an active
/// interceptor. Also rejects an active interceptor in a final request.
fn inactive_errors(new: &Value, old: Option<&Value>, names: &VersionFieldNames) -> ErrorList {
    let mut errors = ErrorList::new();
    let status = |object: Option<&Value>, field: &str| {
        let status = object.and_then(|object| object.get("status"));
        let value = status.and_then(|status| status.get(field)).cloned();
        value.filter(|value| *value != json!("") && *value != json!(false))
    };
    let was_active =
        status(old, names.active).is_some() || names.reports.iter().any(|field| status(old, field).is_some());
    if status(Some(new), names.active).is_some() {
        if is_final(new) {
            let path = FieldPath::new("status").child(names.active);
            errors.push(FieldError::forbidden(
                &path,
                "may not be set: the request is final",
            ));
        }
        return errors;
    }
    if was_active {
        return errors;
    }
    for field in names.reports.iter().chain(&["message"]) {
        if status(Some(new), field) != status(old, field) {
            let path = FieldPath::new("status").child(field);
            errors.push(FieldError::forbidden(
                &path,
                "may change only while an interceptor is active",
            ));
        }
    }
    errors
}

/// Whether the condition Evicted or Canceled is True.
fn is_final(object: &Value) -> bool {
    let conditions = object.pointer("/status/conditions").and_then(Value::as_array);
    conditions.into_iter().flatten().any(|condition| {
        [EVICTED, CANCELED].contains(&text(condition, "/type")) && text(condition, "/status") == "True"
    })
}

/// Rejects a write that sets or changes the condition Complete, which is derived from Evicted and Canceled. A write may omit
/// that condition.
fn complete_error(new: &Value, old: Option<&Value>) -> Option<FieldError> {
    let find = |object: &Value| {
        let conditions = object.pointer("/status/conditions").and_then(Value::as_array)?;
        let found = conditions.iter().enumerate();
        let mut found = found.filter(|(_, condition)| text(condition, "/type") == COMPLETE);
        found.next().map(|(index, condition)| (index, condition.clone()))
    };
    let (index, sent) = find(new)?;
    if old.and_then(find).is_some_and(|(_, known)| known == sent) {
        return None;
    }
    let path = FieldPath::new("status").child("conditions").index(index);
    let detail = "Complete is set when Evicted or Canceled is True, and may not be changed";
    Some(FieldError::forbidden(&path, detail))
}

fn evacuation_errors(new: &Value, old: Option<&Value>) -> ErrorList {
    let mut errors = ErrorList::new();
    let metadata = FieldPath::new("metadata");
    let known: HashSet<_> = old
        .into_iter()
        .flat_map(|old| strings(old, "finalizers"))
        .collect();
    for finalizer in strings(new, "finalizers") {
        if known.contains(&finalizer) || requester_of(&finalizer).is_none() {
            continue;
        }
        // Take the finalizer's name part, which follows the slash.
        let name = finalizer.rsplit('/').next().unwrap_or_default();
        if name.len() > MAX_FINALIZER_NAME {
            let detail = format!("name part must be no more than {MAX_FINALIZER_NAME} bytes");
            errors.push(FieldError::invalid(
                &metadata.child("finalizers"),
                finalizer,
                &detail,
            ));
        }
    }
    if old.is_some() {
        return errors;
    }
    if strings(new, "finalizers")
        .iter()
        .all(|finalizer| requester_of(finalizer).is_none())
    {
        let detail = format!("must have at least one instigator: a finalizer {INSTIGATOR_PREFIX}NAME");
        errors.push(FieldError::required(&metadata.child("finalizers"), &detail));
    }
    let (uid, pod) = (text(new, "/spec/podRef/uid"), text(new, "/spec/podRef/name"));
    let (name, expected) = (text(new, "/metadata/name"), name_of_pod(uid, pod));
    let is_generated = !text(new, "/metadata/generateName").is_empty();
    if is_generated {
        let detail = "may not be set: the name of an Evacuation follows from its pod";
        errors.push(FieldError::forbidden(&metadata.child("generateName"), detail));
    } else if !uid.is_empty() && !pod.is_empty() && name != expected {
        let detail = format!("must be the UID and the name of the pod: {}", quoted(&expected));
        errors.push(FieldError::invalid(&metadata.child("name"), name, &detail));
    }
    let deadline = new
        .pointer("/spec/progressDeadlineSeconds")
        .and_then(Value::as_i64);
    let deadline = deadline.map_or(DEFAULT_PROGRESS_DEADLINE_SECONDS, |seconds| {
        i32::try_from(seconds).unwrap_or(i32::MAX)
    });
    errors.extend(range_error(
        &FieldPath::new("spec").child("progressDeadlineSeconds"),
        deadline,
        &PROGRESS_DEADLINE_SECONDS,
    ));
    errors
}
