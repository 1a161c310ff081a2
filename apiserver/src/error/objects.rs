//! Errors about an object, or about the permissions of a user.

use std::borrow::Cow;
use std::collections::HashSet;
use std::fmt;

use drydock_machinery::excerpt;
use drydock_machinery::field_error::{ErrorList, quoted};

use super::{ApiError, GroupResource, Reason, StatusCause, limits};

/// The attributes of a resource request that is not permitted, for the message of its 403.
#[derive(Clone, Copy, Debug)]
pub struct DeniedResource<'a> {
    /// The user's name.
    pub user: &'a str,
    /// Authorization verb; may be empty.
    pub verb: &'a str,
    /// API group.
    pub group: &'a str,
    /// Plural resource.
    pub resource: &'a str,
    /// Subresource, or empty.
    pub subresource: &'a str,
    /// Namespace, or empty for cluster scope.
    pub namespace: &'a str,
    /// Object name, or empty.
    pub name: &'a str,
}

impl ApiError {
    /// 404: no such object.
    pub fn not_found(resource: GroupResource<'_>, name: &str) -> Self {
        Self::new(
            Reason::NotFound,
            format!("{resource} {} not found", quoted_name(name)),
        )
        .with_object(resource, name)
    }

    /// 409: an object with this name exists.
    pub fn already_exists(resource: GroupResource<'_>, name: &str) -> Self {
        Self::new(
            Reason::AlreadyExists,
            format!("{resource} {} already exists", quoted_name(name)),
        )
        .with_object(resource, name)
    }

    /// 409: an object with this name exists and is being deleted.
    pub fn already_exists_deleting(resource: GroupResource<'_>, name: &str) -> Self {
        Self::new(
            Reason::AlreadyExists,
            format!(
                "object is being deleted: {resource} {} already exists",
                quoted_name(name)
            ),
        )
        .with_object(resource, name)
    }

    /// 409, retry after 1 s: a new object has a `generateName`, and its name is in use. When the server generates the name, it
    /// tries several names before it returns this error.
    pub fn generated_name_taken(resource: GroupResource<'_>, name: &str) -> Self {
        Self::new(
            Reason::AlreadyExists,
            format!(
                "{resource} {} already exists, the server was not able to generate a unique name for the object",
                quoted_name(name)
            ),
        )
        .with_object(resource, name)
        .retry_after(1)
    }

    /// 409: a concurrent write changed the object, or a precondition failed; `why` is appended to the message.
    pub fn conflict(resource: GroupResource<'_>, name: &str, why: impl fmt::Display) -> Self {
        Self::new(
            Reason::Conflict,
            format!(
                "Operation cannot be fulfilled on {resource} {}: {why}",
                quoted_name(name)
            ),
        )
        .with_object(resource, name)
    }

    /// 422: a patch changes `metadata.uid`.
    pub fn immutable_uid(kind: GroupResource<'_>, name: &str, sent: &str) -> Self {
        let cause = StatusCause {
            reason: "FieldValueInvalid".into(),
            message: format!("Invalid value: {}: field is immutable", quoted_name(sent)),
            field: "metadata.uid".to_owned(),
        };
        Self::invalid(kind, name, vec![cause])
    }

    /// 422: an update without a resourceVersion.
    ///
    /// As in kube-apiserver, the message names the resource, whereas most 422s name the kind:
    /// <https://github.com/kubernetes/apiserver/blob/v0.37.2/pkg/registry/generic/registry/store.go>
    pub fn revision_required(resource: GroupResource<'_>, name: &str) -> Self {
        let cause = StatusCause {
            reason: "FieldValueInvalid".into(),
            message: "Invalid value: 0: must be specified for an update".to_owned(),
            field: "metadata.resourceVersion".to_owned(),
        };
        Self::invalid(resource, name, vec![cause])
    }

    /// 409: a server-side apply would change fields of other field managers. Each cause is a message and a field path.
    pub fn apply_conflict(
        message: impl fmt::Display,
        causes: impl IntoIterator<Item = (String, String)>,
    ) -> Self {
        let causes = causes.into_iter().map(|(message, field)| StatusCause {
            reason: "FieldManagerConflict".into(),
            message,
            field,
        });
        let message = excerpt::print(&message, limits::MAX_MESSAGE_BYTES);
        Self::new(Reason::Conflict, message).causes(causes)
    }

    /// 410: a list or watch cannot be served from the requested revision, usually because that revision was compacted.
    ///
    /// `continue_token` may be empty. Otherwise the client can use it to read the rest of the list from the current state, which
    /// may be inconsistent with the earlier pages.
    pub fn expired(message: impl Into<Cow<'static, str>>, continue_token: String) -> Self {
        let mut error = Self::new(Reason::Expired, message);
        error.0.status.metadata.continue_token = continue_token;
        error
    }

    /// 422 with these causes. The message lists `field: message` for each cause, without duplicates.
    pub fn invalid(
        kind: GroupResource<'_>,
        name: &str,
        causes: impl IntoIterator<Item = StatusCause>,
    ) -> Self {
        let causes = limits::first_causes(causes);
        let mut seen = HashSet::new();
        let bodies: Vec<String> = causes
            .iter()
            .map(|cause| match cause.field.as_str() {
                "" => cause.message.clone(),
                field => format!("{field}: {}", cause.message),
            })
            .filter(|body| seen.insert(body.clone()))
            .collect();
        let list = match bodies.as_slice() {
            [one] => one.clone(),
            many => format!("[{}]", many.join(", ")),
        };
        Self::new(
            Reason::Invalid,
            format!("{kind} {} is invalid: {list}", quoted_name(name)),
        )
        .with_object(kind, name)
        .causes(causes)
    }

    /// 422 for validation errors. `kind.resource` must be the Kind, not the plural resource name.
    pub fn invalid_fields(kind: GroupResource<'_>, name: &str, errors: &ErrorList) -> Self {
        let causes = errors.iter().map(|error| StatusCause {
            reason: Cow::Borrowed(error.reason()),
            message: error.body().to_owned(),
            field: error.field().to_owned(),
        });
        Self::new(Reason::Invalid, errors.invalid_message(&kind.to_string(), name))
            .with_object(kind, name)
            .causes(causes)
    }

    /// 403, such as a rejection by admission; `why` explains the rejection. `name` may be empty.
    pub fn forbidden(resource: GroupResource<'_>, name: &str, why: impl fmt::Display) -> Self {
        let message = if name.is_empty() {
            format!("{resource} is forbidden: {why}")
        } else {
            format!("{resource} {} is forbidden: {why}", quoted_name(name))
        };
        Self::new(Reason::Forbidden, message).with_object(resource, name)
    }

    /// 403: no new objects in a namespace that is being deleted. Clients check for the cause `NamespaceTerminating`.
    pub fn namespace_terminating(resource: GroupResource<'_>, name: &str, namespace: &str) -> Self {
        Self::forbidden(
            resource,
            name,
            format_args!(
                "unable to create new content in namespace {namespace} because it is being terminated"
            ),
        )
        .causes(vec![StatusCause {
            reason: Cow::Borrowed("NamespaceTerminating"),
            message: format!("namespace {namespace} is being terminated"),
            field: "metadata.namespace".to_owned(),
        }])
    }

    /// 404: the request's namespace does not exist.
    pub fn namespace_not_found(namespace: &str) -> Self {
        Self::not_found(
            GroupResource {
                group: "",
                resource: "namespaces",
            },
            namespace,
        )
    }

    /// 403 for a resource request that the authorizer did not allow; `reason` is the authorizer's reason, or empty.
    pub fn denied(denied: DeniedResource<'_>, reason: &str) -> Self {
        let resource = GroupResource {
            group: denied.group,
            resource: denied.resource,
        };
        Self::forbidden(resource, denied.name, denial_text(denied, reason))
            .escaped()
            .nosniff()
    }

    /// 403 for a non-resource path that the authorizer did not allow; `verb` is the lower-case HTTP method.
    pub fn denied_path(user: &str, verb: &str, path: &str, reason: &str) -> Self {
        let mut message = format!(
            "forbidden: User {} cannot {verb} path {}",
            quoted(user),
            quoted(path)
        );
        append_reason(&mut message, reason);
        Self::new(Reason::Forbidden, message)
            .empty_details()
            .escaped()
            .nosniff()
    }
}

/// A name in quotes, cut if it exceeds `MAX_NAME_BYTES`.
fn quoted_name(name: &str) -> String {
    quoted(&limits::truncate_name(name))
}

/// The text of a denial, such as `User "u" cannot delete resource "pods" in API group "" in the namespace "ns"`. A `reason` that
/// is not empty is appended.
fn denial_text(denied: DeniedResource<'_>, reason: &str) -> String {
    let mut text = format!(
        "User {} cannot {} resource \"{}",
        quoted(denied.user),
        denied.verb,
        denied.resource
    );
    if !denied.subresource.is_empty() {
        text.push('/');
        text.push_str(denied.subresource);
    }
    text.push_str("\" in API group \"");
    text.push_str(denied.group);
    text.push('"');
    if denied.namespace.is_empty() {
        text.push_str(" at the cluster scope");
    } else {
        text.push_str(" in the namespace \"");
        text.push_str(denied.namespace);
        text.push('"');
    }
    append_reason(&mut text, reason);
    text
}

fn append_reason(text: &mut String, reason: &str) {
    if !reason.is_empty() {
        text.push_str(": ");
        text.push_str(reason);
    }
}
