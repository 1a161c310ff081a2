//! The interface of an admission rule, and the permission checks (access reviews) that the rules make.

use std::sync::Arc;

use drydock_client::GROUP;
use drydock_machinery::field_error::quoted;
use drydock_proto::kinds::Kind;
use futures_util::future::BoxFuture;
use serde_json::Value;

use crate::authorization::{Authorizer, Decision, review_failure_response};
use crate::error::ApiError;
use crate::host::{AccessReview, Attributes, ResourceAttributes};
use crate::registry::admission::WriteAttributes;
use crate::registry::caller::Caller;

/// Tells a user why a write needs a further permission.
pub(super) const WILDCARD_NOTE: &str = "a role with resources [\"*\"] in coordination.k8s.io counts for Drydock's kinds \
    only together with this permission";

/// A resource that does not exist.
const WILDCARD_RESOURCE: &str = "drydock-wildcard-check";

/// A rule that may reject a write.
pub(super) trait AdmissionRule: Send + Sync {
    /// Allows or rejects the write. The write is rejected if the decision cannot be made.
    fn admit<'a>(&'a self, write: &'a WriteAttributes<'a>) -> BoxFuture<'a, Result<(), ApiError>>;
}

/// Whether the write is to an object of this kind, in any version.
pub(super) fn is_write_of_kind(write: &WriteAttributes<'_>, kind: &Kind) -> bool {
    write.resource.group == GROUP && write.resource.plural == kind.plural
}

/// An entry of the `labels` or `annotations` of an object.
pub(super) fn metadata_entry<'a>(object: &'a Value, map: &str, key: &str) -> Option<&'a Value> {
    object.get("metadata")?.get(map)?.get(key)
}

/// A permission: a verb on one object, or on all objects of a resource.
#[derive(Debug, Clone, Copy)]
pub(super) struct Permission<'a> {
    pub(super) verb: &'a str,
    /// Empty for the core API group.
    pub(super) group: &'a str,
    pub(super) version: &'a str,
    /// The resource, which may include a subresource, as in `pods/proxy`.
    pub(super) resource: &'a str,
    /// Empty for cluster-scoped resources, and for all namespaces.
    pub(super) namespace: &'a str,
    /// Empty for all objects.
    pub(super) name: &'a str,
}

impl<'a> Permission<'a> {
    /// A verb on all objects of a resource of the core group.
    pub(super) const fn core(verb: &'a str, resource: &'a str, namespace: &'a str) -> Self {
        Self {
            verb,
            group: "",
            version: "v1",
            resource,
            namespace,
            name: "",
        }
    }

    /// A verb on a resource of Drydock's API group that does not exist, which only a wildcard can grant.
    pub(super) const fn wildcard(verb: &'a str, namespace: &'a str) -> Self {
        Self {
            group: GROUP,
            version: "v1alpha3",
            ..Self::core(verb, WILDCARD_RESOURCE, namespace)
        }
    }

    /// As [`Self::wildcard`], for the subresource `status`, which `*/status` grants too.
    pub(super) const fn status_wildcard(verb: &'a str, namespace: &'a str) -> Self {
        Self {
            resource: "drydock-wildcard-check/status",
            ..Self::wildcard(verb, namespace)
        }
    }

    /// The same verb on one object.
    pub(super) const fn on_object(self, name: &'a str) -> Self {
        Self { name, ..self }
    }

    /// Whether the permission must hold for every name. A list and a create have no name, and a wildcard is suspect for any name.
    fn is_for_all_names(self) -> bool {
        let has_no_name = self.verb == "list" || (self.verb == "create" && !self.resource.contains('/'));
        self.name.is_empty() && !has_no_name && !self.resource.starts_with(WILDCARD_RESOURCE)
    }

    /// The 403 for a user who lacks this permission, worded [as in kube-apiserver][errors]. `about` says what needs the
    /// permission, and may be empty.
    ///
    /// [errors]: https://github.com/kubernetes/apiserver/blob/v0.37.2/pkg/endpoints/handlers/responsewriters/errors.go
    pub(super) fn missing_error(self, write: &WriteAttributes<'_>, about: &str) -> ApiError {
        let scope = match self.namespace {
            "" => " at the cluster scope".to_owned(),
            namespace => format!(" in the namespace \"{namespace}\""),
        };
        let separator = if about.is_empty() { "" } else { ": " };
        let why = format!(
            "User {} cannot {} resource \"{}\" in API group \"{}\"{scope}{separator}{about}",
            quoted(&write.caller.user.name),
            self.verb,
            self.resource,
            self.group,
        );
        ApiError::forbidden(write.endpoint.group_resource(), &write.served_name(), why)
    }
}

/// Checks the permissions of the user who makes a write.
#[derive(Clone)]
pub(super) struct PermissionChecker {
    authorizer: Arc<Authorizer>,
}

impl PermissionChecker {
    pub(super) const fn new(authorizer: Arc<Authorizer>) -> Self {
        Self { authorizer }
    }

    /// Whether the user has the permission. Unlike [`Self::decide`], drops the reason for a denial.
    pub(super) async fn allows(
        &self,
        write: &WriteAttributes<'_>,
        right: Permission<'_>,
    ) -> Result<bool, ApiError> {
        self.has(write.caller, right).await
    }

    /// Rejects the write with 403 if the user lacks the permission. `about` tells the user what needs the permission.
    pub(super) async fn require(
        &self,
        write: &WriteAttributes<'_>,
        right: Permission<'_>,
        about: &str,
    ) -> Result<(), ApiError> {
        if self.allows(write, right).await? {
            return Ok(());
        }
        Err(right.missing_error(write, about))
    }

    /// Whether the user who makes the write has the permission.
    ///
    /// # Errors
    /// 500 if the call to kube-apiserver fails, 429 if too many reviews are waiting.
    pub(super) async fn decide(
        &self,
        write: &WriteAttributes<'_>,
        right: Permission<'_>,
    ) -> Result<Decision, ApiError> {
        self.decide_for(write.caller, right).await
    }

    /// As [`Self::allows`], where there is no object to admit.
    pub(super) async fn has(&self, caller: Caller<'_>, right: Permission<'_>) -> Result<bool, ApiError> {
        Ok(self.decide_for(caller, right).await? == Decision::Allow)
    }

    async fn decide_for(&self, caller: Caller<'_>, right: Permission<'_>) -> Result<Decision, ApiError> {
        let (resource, subresource) = right.resource.split_once('/').unwrap_or((right.resource, ""));
        let review = AccessReview {
            user: Arc::clone(caller.user),
            attributes: Attributes::Resource(ResourceAttributes {
                verb: right.verb.to_owned(),
                group: right.group.to_owned(),
                version: right.version.to_owned(),
                resource: resource.to_owned(),
                subresource: subresource.to_owned(),
                namespace: right.namespace.to_owned(),
                name: right.name.to_owned(),
                ..ResourceAttributes::default()
            }),
        };
        let decided = if right.is_for_all_names() {
            self.authorizer.decide_for_all_objects(&review).await
        } else {
            self.authorizer.decide(&review).await
        };
        decided.map_err(|error| {
            let failure = ApiError::internal(format_args!(
                "the permission to {} {} could not be reviewed",
                right.verb, right.resource
            ));
            review_failure_response(failure, error)
        })
    }
}
