//! Writing the status of an EvictionRequest requires more than RBAC on `evictionrequests/status`, which every interceptor has.
//!
//! The additional permissions are modeled on the `signers` permissions of certificate signing requests. They depend on the field:
//!
//! - The start, heartbeat and expected finish times of interceptor X require the verb `intercept` on `evictioninterceptors`. The
//!   RBAC resource name is X with `/` written as `.`, except that all EvictionHooks share one name.
//! - The fields that the controller manages (the order of the interceptors, which one is active and since when, the conditions
//!   `Evicted`, `Canceled` and `Blocked`, counters) require the verb `coordinate` on `evictionrequests`.
//! - X's message and completion time accept either verb, because the controller may also set them when it skips X.
//! - The cancellation policy requires `intercept` for the active interceptor, or `coordinate` if no interceptor is active.
//! - Conditions of other types accept `coordinate`, or `intercept` for any of the EvictionRequest's interceptors.
//!
//! Only the fields that the write changes are checked. If a wildcard for the API group grants one of the two verbs, as a role for
//! Leases can, the verb counts only together with `delete` on the pod.

use std::collections::{BTreeMap, BTreeSet};

use drydock_client::GROUP;
use drydock_client::evictionhook::{INTERCEPTOR_DOMAIN, hook_name};
use drydock_client::evictionrequest::{CANCELED, EVICTED, EvictionRequestStatus, InterceptorStatus};
use drydock_machinery::field_error::quoted;
use drydock_proto::kinds::{evictioninterceptor, evictionrequest};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use serde::Deserialize as _;
use serde_json::Value;

use super::target_access::pod_name;
use crate::admission::rule::{AdmissionRule, Permission, PermissionChecker, WILDCARD_NOTE};
use crate::authorization::Decision;
use crate::error::ApiError;
use crate::registry::admission::WriteAttributes;
use crate::registry::part::ObjectPart;

/// The condition types that only a user with the verb `coordinate` may change.
const COORDINATOR_CONDITIONS: [&str; 3] = [EVICTED, CANCELED, "Blocked"];

pub(crate) struct StatusAccess {
    pub(crate) access: PermissionChecker,
}

/// The permissions that a write to an EvictionRequest's status requires.
#[derive(Debug, Default, PartialEq, Eq)]
struct RequiredPermissions<'a> {
    coordinate: bool,
    /// The user needs `intercept` for each of these interceptors.
    intercept: BTreeSet<&'a str>,
    /// The user needs either `coordinate`, or `intercept` for each of these interceptors.
    either: BTreeSet<&'a str>,
    /// Whether the user needs either `coordinate`, or `intercept` for at least one of the EvictionRequest's interceptors.
    any: bool,
}

fn status(object: Option<&Value>) -> Option<EvictionRequestStatus> {
    match object?.get("status") {
        None | Some(Value::Null) => Some(EvictionRequestStatus::default()),
        Some(status) => EvictionRequestStatus::deserialize(status).ok(),
    }
}

impl<'a> RequiredPermissions<'a> {
    fn of(new: &'a EvictionRequestStatus, old: &'a EvictionRequestStatus) -> Self {
        let mut required = Self::default();
        required.entries(&new.interceptors, &old.interceptors);
        required.conditions(&new.conditions, &old.conditions);
        if new.eviction_request_cancellation_policy != old.eviction_request_cancellation_policy {
            match old.active_interceptors.first() {
                Some(active) => drop(required.intercept.insert(active)),
                None => required.coordinate = true,
            }
        }
        let rest = |status: &EvictionRequestStatus| EvictionRequestStatus {
            interceptors: Vec::new(),
            conditions: Vec::new(),
            eviction_request_cancellation_policy: None,
            ..status.clone()
        };
        required.coordinate |= rest(new) != rest(old);
        required
    }

    fn entries(&mut self, new: &'a [InterceptorStatus], old: &'a [InterceptorStatus]) {
        let before: BTreeMap<&str, &InterceptorStatus> =
            old.iter().map(|entry| (entry.name.as_str(), entry)).collect();
        // Require `coordinate` to add, remove or reorder entries, because they mirror `targetInterceptors`.
        self.coordinate |= !new
            .iter()
            .map(|entry| &entry.name)
            .eq(old.iter().map(|entry| &entry.name));
        let none = InterceptorStatus::default();
        for entry in new {
            let before = before.get(entry.name.as_str()).copied().unwrap_or(&none);
            self.coordinate |= entry.activation_time != before.activation_time;
            if entry.message != before.message || entry.completion_time != before.completion_time {
                self.either.insert(&entry.name);
            }
            let reported = InterceptorStatus {
                name: entry.name.clone(),
                activation_time: entry.activation_time.clone(),
                message: entry.message.clone(),
                completion_time: entry.completion_time.clone(),
                ..before.clone()
            };
            if *entry != reported {
                self.intercept.insert(&entry.name);
            }
        }
    }

    fn conditions(&mut self, new: &[Condition], old: &[Condition]) {
        let (new, old) = (by_type(new), by_type(old));
        for type_ in new.keys().chain(old.keys()) {
            if new.get(type_) != old.get(type_) {
                let decides = COORDINATOR_CONDITIONS.contains(type_);
                self.coordinate |= decides;
                self.any |= !decides;
            }
        }
    }
}

fn by_type(conditions: &[Condition]) -> BTreeMap<&str, &Condition> {
    conditions
        .iter()
        .map(|condition| (condition.type_.as_str(), condition))
        .collect()
}

impl StatusAccess {
    async fn check(&self, write: &WriteAttributes<'_>) -> Result<(), ApiError> {
        let applies = write.resource.group == GROUP && write.resource.plural == evictionrequest::KIND.plural;
        if !applies || write.part != ObjectPart::Status {
            return Ok(());
        }
        // Validation rejects a status that cannot be decoded. Should one get here anyway, require `coordinate`.
        let (Some(new), Some(old)) = (status(write.object), status(write.old)) else {
            return self.require_coordinate(write).await;
        };
        let required = RequiredPermissions::of(&new, &old);
        for name in &required.intercept {
            self.require_intercept(write, name).await?;
        }
        if required.coordinate {
            return self.require_coordinate(write).await;
        }
        let others: Vec<&str> = required.either.difference(&required.intercept).copied().collect();
        for name in others {
            if !self.may_intercept(write, name).await? && !self.may_coordinate(write).await? {
                return self.require_intercept(write, name).await;
            }
        }
        let has_one = !required.intercept.is_empty() || !required.either.is_empty();
        if !required.any || has_one || self.may_coordinate(write).await? {
            return Ok(());
        }
        for target in &old.target_interceptors {
            if self.may_intercept(write, &target.name).await? {
                return Ok(());
            }
        }
        self.require_coordinate(write).await
    }

    /// Whether the user has `intercept` or `coordinate`, other than by a wildcard alone.
    async fn decide(&self, write: &WriteAttributes<'_>, right: Permission<'_>) -> Result<Grant, ApiError> {
        if let Decision::Forbid(reason) = self.access.decide(write, right).await? {
            return Ok(Grant::Denied(reason));
        }
        let wildcard = Permission::wildcard(right.verb, right.namespace);
        if self.access.allows(write, wildcard).await? && !self.access.allows(write, delete_pod(write)).await?
        {
            return Ok(Grant::WildcardOnly);
        }
        Ok(Grant::Allowed)
    }

    async fn may_coordinate(&self, write: &WriteAttributes<'_>) -> Result<bool, ApiError> {
        Ok(self.decide(write, coordinate(write)).await? == Grant::Allowed)
    }

    async fn may_intercept(&self, write: &WriteAttributes<'_>, name: &str) -> Result<bool, ApiError> {
        let name = resource_name(name);
        Ok(self.decide(write, intercept(write, &name)).await? == Grant::Allowed)
    }

    async fn require_coordinate(&self, write: &WriteAttributes<'_>) -> Result<(), ApiError> {
        let right = coordinate(write);
        match self.decide(write, right).await? {
            Grant::Allowed => Ok(()),
            Grant::Denied(reason) => Err(right.missing_error(write, &reason)),
            Grant::WildcardOnly => Err(delete_pod(write).missing_error(write, WILDCARD_NOTE)),
        }
    }

    async fn require_intercept(&self, write: &WriteAttributes<'_>, name: &str) -> Result<(), ApiError> {
        let resource_name = resource_name(name);
        let right = intercept(write, &resource_name);
        match self.decide(write, right).await? {
            Grant::Allowed => Ok(()),
            Grant::Denied(_) => Err(right.missing_error(write, &describe_interceptor(name))),
            Grant::WildcardOnly => Err(delete_pod(write).missing_error(write, WILDCARD_NOTE)),
        }
    }
}

#[derive(PartialEq, Eq)]
enum Grant {
    Allowed,
    /// With the authorizer's reason.
    Denied(String),
    /// A wildcard grants the verb, and the user may not delete the pod.
    WildcardOnly,
}

fn delete_pod<'a>(write: &WriteAttributes<'a>) -> Permission<'a> {
    Permission::core("delete", "pods", write.namespace)
        .on_object(write.old.and_then(pod_name).unwrap_or_default())
}

fn coordinate<'a>(write: &WriteAttributes<'a>) -> Permission<'a> {
    Permission {
        verb: "coordinate",
        group: GROUP,
        version: write.resource.storage_version().version,
        resource: evictionrequest::KIND.plural,
        namespace: write.namespace,
        name: write.name,
    }
}

fn intercept<'a>(write: &WriteAttributes<'a>, name: &'a str) -> Permission<'a> {
    Permission {
        verb: "intercept",
        group: GROUP,
        version: write.resource.storage_version().version,
        resource: evictioninterceptor::KIND.plural,
        namespace: "",
        name,
    }
}

/// The RBAC resource name of an interceptor. Dots replace its slashes, as in the name of an EvictionInterceptor object. All
/// EvictionHooks share one name.
fn resource_name(interceptor: &str) -> String {
    if hook_name(interceptor).is_some() {
        return INTERCEPTOR_DOMAIN.to_owned();
    }
    interceptor.replace('/', ".")
}

fn describe_interceptor(interceptor: &str) -> String {
    format!("interceptor {}", quoted(interceptor))
}

impl AdmissionRule for StatusAccess {
    fn admit<'a>(&'a self, write: &'a WriteAttributes<'a>) -> BoxFuture<'a, Result<(), ApiError>> {
        self.check(write).boxed()
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn one_permission_covers_all_hooks_and_no_other_interceptor() {
        let names = ["db.hook.drydock", "a.io/db.hook.drydock", "webhook.drydock"];
        assert_eq!(
            names.map(super::resource_name),
            ["hook.drydock", "a.io.db.hook.drydock", "webhook.drydock"]
        );
    }
}
