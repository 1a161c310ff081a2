//! The strategy of EvictionRequest: which rules run for which write.
//!
//! "Request" means EvictionRequest here. *Requesters* ask for a pod's eviction and may withdraw, and *interceptors* act on it one
//! at a time. An Evacuation is the same stored object in an older API.

use std::cmp::Ordering;
use std::sync::Arc;

use drydock_client::evictionrequest::{EVICTED, EvictionRequestSpec, EvictionRequestStatus};
use drydock_machinery::field_error::{ErrorList, quoted};
use drydock_machinery::names::AllowedNames;
use drydock_proto::kinds::evictionrequest::evacuation::{ALIAS, HOLD_FINALIZER};
use serde_json::Value;

use super::transitions::{StatusRules, validate_spec_change, validate_status_change};
use super::warnings::warnings;
use super::{served_versions, validation};
use crate::registry::conditions::is_true;
use crate::registry::part::ObjectPart;
use crate::registry::served_version::ServedVersion;
use crate::registry::strategy::{Strategy, VersionOrigin, WriteContext};
use crate::registry::view::{part, text};

/// The annotations whose change can stop an eviction. Such a change is accepted, within limits, even when the embedded store is
/// full. For example, `gave-up` records that an interceptor gave up, and `restored` suspends the request during an uninstall.
const STOP_ANNOTATIONS: [&str; 4] = [
    "/metadata/annotations/evictionrequest.coordination.k8s.io~1eviction-bridge",
    "/metadata/annotations/evictionrequest.coordination.k8s.io~1gave-up",
    "/metadata/annotations/evictionrequest.coordination.k8s.io~1preemption",
    "/metadata/annotations/evictionrequest.coordination.k8s.io~1restored",
];

/// The rules of EvictionRequest.
#[derive(Debug, Clone, Default)]
pub struct EvictionRequestStrategy {
    names: Arc<AllowedNames>,
}

impl EvictionRequestStrategy {
    /// Creates the strategy. `names` lists the requester and interceptor names that are allowed under `k8s.io` and
    /// `kubernetes.io`.
    pub const fn new(names: Arc<AllowedNames>) -> Self {
        Self { names }
    }

    fn create_errors(&self, object: &Value) -> Result<ErrorList, ErrorList> {
        let spec: EvictionRequestSpec = part(object, "spec")?;
        let mut errors = validation::validate_name(object, &spec);
        errors.extend(validation::validate_spec(&spec, &self.names));
        Ok(errors)
    }

    fn update_errors(&self, new: &Value, old: &Value, origin: VersionOrigin) -> Result<ErrorList, ErrorList> {
        let (new, status) = (part::<EvictionRequestSpec>(new, "spec")?, part(old, "status")?);
        Ok(validate_spec_change(
            &new,
            &part(old, "spec")?,
            &status,
            &self.names,
            served_versions::policy_field(origin),
        ))
    }

    fn status_errors(
        &self,
        new: &Value,
        old: &Value,
        context: &WriteContext,
    ) -> Result<ErrorList, ErrorList> {
        let spec: EvictionRequestSpec = part(old, "spec")?;
        let rules = StatusRules::new(&spec, &self.names, context);
        Ok(validate_status_change(
            &part(new, "status")?,
            &part(old, "status")?,
            &rules,
        ))
    }
}

impl Strategy for EvictionRequestStrategy {
    /// Sets `ttlSecondsAfterFinished` to 0 on a request that is created as an Evacuation, so that the request is deleted as soon
    /// as it finishes. Clients of the Evacuation API wait for that deletion.
    fn prepare_for_create(&self, object: &mut Value, context: &WriteContext) {
        if context.origin == VersionOrigin::Alias
            && let Some(spec) = object.get_mut("spec").and_then(Value::as_object_mut)
        {
            spec.insert("ttlSecondsAfterFinished".to_owned(), 0.into());
        }
    }

    fn prepare_for_update(&self, new: &mut Value, old: &Value, _: &WriteContext) {
        served_versions::keep_evacuators(new, old);
    }

    fn prepare_in_served_version(
        &self,
        served_version: &ServedVersion,
        sent: &mut Value,
        current: &Value,
    ) -> Option<String> {
        served_versions::keep_default_deadline(served_version, sent, current)
    }

    /// Keeps the stored `activationTime` of an entry in `status.interceptors` if an update omits that time. The controller sets
    /// that field, and interceptors need not know about it.
    fn prepare_for_status_update(&self, new: &mut Value, old: &Value) {
        const ENTRIES: &str = "/status/interceptors";
        let stored = old.pointer(ENTRIES).and_then(Value::as_array);
        let entries = new.pointer_mut(ENTRIES).and_then(Value::as_array_mut);
        for entry in entries.into_iter().flatten().filter_map(Value::as_object_mut) {
            let before = stored
                .into_iter()
                .flatten()
                .find(|before| before.get("name") == entry.get("name"));
            if let Some(time) = before.and_then(|before| before.get("activationTime")) {
                entry.entry("activationTime").or_insert_with(|| time.clone());
            }
        }
    }

    fn validate(&self, object: &Value, _: &WriteContext) -> ErrorList {
        self.create_errors(object).unwrap_or_else(|errors| errors)
    }

    fn validate_update(&self, new: &Value, old: &Value, context: &WriteContext) -> ErrorList {
        self.update_errors(new, old, context.origin)
            .unwrap_or_else(|errors| errors)
    }

    fn validate_status_update(&self, new: &Value, old: &Value, context: &WriteContext) -> ErrorList {
        self.status_errors(new, old, context)
            .unwrap_or_else(|errors| errors)
    }

    fn warnings_on_create(&self, object: &Value) -> Vec<String> {
        warnings(object, None)
    }

    fn warnings_on_update(&self, new: &Value, old: &Value) -> Vec<String> {
        warnings(new, Some(old))
    }

    fn validate_served_version(
        &self,
        served_version: &ServedVersion,
        part: ObjectPart,
        new: &Value,
        old: Option<&Value>,
    ) -> ErrorList {
        served_versions::validate(served_version, part, new, old)
    }

    /// Whether an update helps to stop the eviction. Such an update may grow the object, within limits, even when the embedded
    /// store is full.
    ///
    /// True if the JSON of `spec.requesters` gets shorter, as when a requester withdraws or drops its deadlines. Also true if
    /// that length stays the same and one of the `STOP_ANNOTATIONS` changes.
    fn stops_work(&self, new: &Value, old: &Value) -> bool {
        let length = |object: &Value| {
            object
                .pointer("/spec/requesters")
                .map_or(0, |all| all.to_string().len())
        };
        let is_changed = |pointer: &&str| new.pointer(pointer) != old.pointer(pointer);
        match length(new).cmp(&length(old)) {
            Ordering::Less => true,
            Ordering::Equal => STOP_ANNOTATIONS.iter().any(is_changed),
            Ordering::Greater => false,
        }
    }

    fn is_finalizer_obsolete(&self, object: &Value, finalizer: &str) -> bool {
        finalizer == HOLD_FINALIZER && !(ALIAS.is_held)(object)
    }

    fn refuse_delete(&self, object: &Value, context: &WriteContext) -> Option<String> {
        // Allow the delete if the status cannot be parsed.
        let status = part::<EvictionRequestStatus>(object, "status").ok()?;
        let is_evicted = is_true(&status.conditions, EVICTED);
        if !status.is_cancellation_forbidden() || is_evicted || context.namespace_terminating {
            return None;
        }
        Some(format!(
            "{} is Forbid and the eviction of pod {} has not finished",
            served_versions::policy_field(context.origin),
            quoted(text(object, "/spec/target/pod/name"))
        ))
    }
}
