//! Authorizes writes of EvictionHooks, and enforces the administrator's limits on them.
//!
//! A hook's action can be a Job or an HTTP call. The controller runs the action before the pod is evicted, and does so with the
//! controller's permissions. So the hook's author needs the permissions to run that action by hand. Every change of the spec is
//! checked, since a new selector or condition points the action at other pods.

use std::sync::Arc;

use drydock_client::evictionhook::EvictionHookSpec;
use drydock_machinery::field_error::{FieldError, FieldPath};
use drydock_proto::kinds::evictionhook::KIND;
use serde::Deserialize as _;

use crate::admission::pod_interceptors::InterceptorRules;
use crate::admission::rule::{Permission, PermissionChecker, is_write_of_kind};
use crate::error::ApiError;
use crate::registry::admission::WriteAttributes;

/// The administrator's limits on EvictionHooks. Lowering a limit does not invalidate hooks that are already stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HookLimits {
    /// How many hooks a namespace may have.
    pub per_namespace: usize,
    /// The largest `spec.timeoutSeconds`.
    pub timeout_seconds: i32,
}

impl Default for HookLimits {
    fn default() -> Self {
        Self {
            per_namespace: 100,
            timeout_seconds: 86_400,
        }
    }
}

pub(crate) struct HookAccess {
    pub(crate) access: PermissionChecker,
    pub(crate) limits: HookLimits,
}

impl HookAccess {
    /// Checks the author's permissions and the limits. `stored` lists the existing hooks. Until the server has opened its stores,
    /// `stored` is `None`, and the number of hooks is not checked.
    pub(crate) async fn check(
        &self,
        write: &WriteAttributes<'_>,
        stored: Option<&Arc<dyn InterceptorRules>>,
    ) -> Result<(), ApiError> {
        let [new, old] = [write.object, write.old].map(|object| object?.get("spec"));
        let Some(new) = new.filter(|_| is_write_of_kind(write, &KIND) && new != old) else {
            return Ok(());
        };
        let spec =
            EvictionHookSpec::deserialize(new).map_err(|_| ApiError::internal("the spec cannot be read"))?;
        write.record_target_authorization(self.check_author(write, &spec).await)?;
        let before = old.and_then(|old| old.get("timeoutSeconds")?.as_i64());
        self.check_timeout(write, spec.timeout_seconds.unwrap_or_default(), before)?;
        match stored {
            Some(stored) if old.is_none() => self.check_count(write, &**stored).await,
            _ => Ok(()),
        }
    }

    async fn check_author(
        &self,
        write: &WriteAttributes<'_>,
        spec: &EvictionHookSpec,
    ) -> Result<(), ApiError> {
        if spec.job.is_some() {
            let right = Permission {
                group: "batch",
                ..Permission::core("create", "jobs", write.namespace)
            };
            self.access
                .require(write, right, "spec.job requires this permission")
                .await?;
        }
        if spec.http.is_some() {
            // Require `create` and `delete` on `pods/proxy`: to make the hook's calls by hand, the author would send a POST and a
            // DELETE through that subresource.
            for verb in ["create", "delete"] {
                let right = Permission::core(verb, "pods/proxy", write.namespace);
                self.access
                    .require(write, right, "spec.http requires this permission")
                    .await?;
            }
        }
        Ok(())
    }

    fn check_timeout(
        &self,
        write: &WriteAttributes<'_>,
        seconds: i32,
        before: Option<i64>,
    ) -> Result<(), ApiError> {
        let limit = self.limits.timeout_seconds;
        if seconds <= limit || before.is_some_and(|before| i64::from(seconds) <= before) {
            return Ok(());
        }
        let detail =
            format!("must be less than or equal to {limit}, the server's --max-hook-timeout-seconds");
        let error = FieldError::invalid(&FieldPath::new("spec").child("timeoutSeconds"), seconds, &detail);
        Err(ApiError::invalid_fields(
            write.endpoint.group_kind(),
            &write.served_name(),
            &error.into(),
        ))
    }

    /// Enforces the limit on hooks per namespace. Concurrent creates do not see each other, so together they can exceed the
    /// limit.
    async fn check_count(
        &self,
        write: &WriteAttributes<'_>,
        stored: &dyn InterceptorRules,
    ) -> Result<(), ApiError> {
        let limit = self.limits.per_namespace;
        let names = stored.hook_names(write.namespace).await?;
        // A create with an existing name is let through, so that it fails with AlreadyExists, which clients handle.
        if names.len() < limit || names.iter().any(|name| name == write.name) {
            return Ok(());
        }
        let why = format!(
            "a namespace may have at most {limit} EvictionHooks, the server's --max-hooks-per-namespace"
        );
        Err(ApiError::forbidden(
            write.endpoint.group_resource(),
            &write.served_name(),
            why,
        ))
    }
}
