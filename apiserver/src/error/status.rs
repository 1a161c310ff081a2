//! `metav1.Status` on the wire: its fields, reasons and causes.

use std::borrow::Cow;

use http::StatusCode;
use serde::{Deserialize, Serialize};

/// Why a request failed. Clients match it with `apierrors.IsNotFound` and the like.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The object, resource or path does not exist.
    NotFound,
    /// An object with this name exists.
    AlreadyExists,
    /// A concurrent write changed the object, a precondition failed, or an apply conflicts with another field manager.
    Conflict,
    /// A list or watch cannot be served from the requested revision, usually because that revision was compacted.
    Expired,
    /// The object, the patch or the request's options are not valid.
    Invalid,
    /// The request is not allowed, for example by authorization or admission.
    Forbidden,
    /// The client is not authenticated, or an admission policy rejected the request with this reason.
    Unauthorized,
    /// The request is malformed.
    BadRequest,
    /// The path does not support the method.
    MethodNotAllowed,
    /// The client accepts no available media type.
    NotAcceptable,
    /// The media type of the body is not supported.
    UnsupportedMediaType,
    /// The body, the patch or the resulting object exceeds a limit.
    RequestEntityTooLarge,
    /// The client should retry later, for example because the server is overloaded, initializing or shutting down.
    TooManyRequests,
    /// The request timed out, or asked for a resourceVersion that the server has not reached. A write may still commit.
    Timeout,
    /// The operation did not finish in time; retry.
    ServerTimeout,
    /// The server is temporarily unavailable.
    ServiceUnavailable,
    /// An error of the server.
    InternalError,
    /// A stored object cannot be read, for example because it is corrupt or cannot be decrypted.
    StorageReadError,
}

impl Reason {
    /// The spelling on the wire.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::NotFound => "NotFound",
            Self::AlreadyExists => "AlreadyExists",
            Self::Conflict => "Conflict",
            Self::Expired => "Expired",
            Self::Invalid => "Invalid",
            Self::Forbidden => "Forbidden",
            Self::Unauthorized => "Unauthorized",
            Self::BadRequest => "BadRequest",
            Self::MethodNotAllowed => "MethodNotAllowed",
            Self::NotAcceptable => "NotAcceptable",
            Self::UnsupportedMediaType => "UnsupportedMediaType",
            Self::RequestEntityTooLarge => "RequestEntityTooLarge",
            Self::TooManyRequests => "TooManyRequests",
            Self::Timeout => "Timeout",
            Self::ServerTimeout => "ServerTimeout",
            Self::ServiceUnavailable => "ServiceUnavailable",
            Self::InternalError => "InternalError",
            Self::StorageReadError => "StorageReadError",
        }
    }

    pub(super) fn code(self) -> StatusCode {
        match self {
            Self::NotFound => StatusCode::NOT_FOUND,
            Self::AlreadyExists | Self::Conflict => StatusCode::CONFLICT,
            Self::Expired => StatusCode::GONE,
            Self::Invalid => StatusCode::UNPROCESSABLE_ENTITY,
            Self::Forbidden => StatusCode::FORBIDDEN,
            Self::Unauthorized => StatusCode::UNAUTHORIZED,
            Self::BadRequest => StatusCode::BAD_REQUEST,
            Self::MethodNotAllowed => StatusCode::METHOD_NOT_ALLOWED,
            Self::NotAcceptable => StatusCode::NOT_ACCEPTABLE,
            Self::UnsupportedMediaType => StatusCode::UNSUPPORTED_MEDIA_TYPE,
            Self::RequestEntityTooLarge => StatusCode::PAYLOAD_TOO_LARGE,
            Self::TooManyRequests => StatusCode::TOO_MANY_REQUESTS,
            Self::Timeout => StatusCode::GATEWAY_TIMEOUT,
            Self::ServiceUnavailable => StatusCode::SERVICE_UNAVAILABLE,
            Self::ServerTimeout | Self::InternalError | Self::StorageReadError => {
                StatusCode::INTERNAL_SERVER_ERROR
            }
        }
    }
}

/// `metav1.Status` on the wire. Fields are in the same order as in Kubernetes; empty ones except `metadata` are omitted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Status {
    /// Always `Status`.
    pub kind: Cow<'static, str>,
    /// Always `v1`.
    pub api_version: Cow<'static, str>,
    /// List metadata. It holds a new continue token if the client's token has expired.
    pub metadata: StatusMetadata,
    /// `Success` or `Failure`.
    pub status: Cow<'static, str>,
    /// The human-readable description. Some clients depend on its exact text.
    #[serde(default, skip_serializing_if = "str::is_empty")]
    pub message: Cow<'static, str>,
    /// The machine-readable reason, usually a [`Reason`]. May be empty, as for a success or an unclassified server error.
    #[serde(default, skip_serializing_if = "str::is_empty")]
    pub reason: Cow<'static, str>,
    /// Which object the Status is about, and the causes of the error. `Some` of an empty value is encoded as `{}`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub details: Option<StatusDetails>,
    /// The HTTP code; omitted if it is 0, as in [`Status::success`].
    #[serde(default, skip_serializing_if = "is_zero")]
    pub code: u16,
}

/// The list metadata of a [`Status`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatusMetadata {
    /// A new token in place of an expired one. Pages read with the new token may be inconsistent with the earlier pages.
    #[serde(default, rename = "continue", skip_serializing_if = "String::is_empty")]
    pub continue_token: String,
}

/// Which object a [`Status`] is about, and the causes of the error.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StatusDetails {
    /// Object name.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// API group.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub group: String,
    /// Usually the plural resource name. Some errors have the Kind instead, such as most with the reason `Invalid`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub kind: String,
    /// `metadata.uid` of the object.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub uid: String,
    /// The individual causes, such as the invalid fields. A long list is truncated.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub causes: Vec<StatusCause>,
    /// Seconds to wait before a retry; 0 (omitted) if the error names no delay.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub retry_after_seconds: u32,
}

/// One cause of an error.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatusCause {
    /// The machine-readable type of the cause, such as `FieldValueRequired` or `NamespaceTerminating`.
    #[serde(default, skip_serializing_if = "str::is_empty")]
    pub reason: Cow<'static, str>,
    /// The human-readable description.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// What the cause is about. Usually the path of a field, such as `spec.requesters[1].name`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub field: String,
}

/// Numbers are omitted when 0, as by Go's `omitempty`.
fn is_zero<T: Default + PartialEq>(number: &T) -> bool {
    *number == T::default()
}

impl Status {
    /// The Status of a successful request, such as a delete that has removed the object.
    pub fn success(details: StatusDetails) -> Self {
        Self {
            kind: Cow::Borrowed("Status"),
            api_version: Cow::Borrowed("v1"),
            metadata: StatusMetadata::default(),
            status: Cow::Borrowed("Success"),
            message: Cow::Borrowed(""),
            reason: Cow::Borrowed(""),
            details: Some(details),
            code: 0,
        }
    }

    pub(super) fn failure(
        code: StatusCode,
        reason: Option<Reason>,
        message: impl Into<Cow<'static, str>>,
    ) -> Self {
        Self {
            kind: Cow::Borrowed("Status"),
            api_version: Cow::Borrowed("v1"),
            metadata: StatusMetadata::default(),
            status: Cow::Borrowed("Failure"),
            message: message.into(),
            reason: Cow::Borrowed(reason.map_or("", Reason::as_str)),
            details: None,
            code: code.as_u16(),
        }
    }
}
