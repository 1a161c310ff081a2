//! Errors about the request: its path, method, headers and body.

use std::borrow::Cow;

use http::StatusCode;

use super::{ApiError, Reason, Status};

/// The largest accepted request body in bytes: 3 MiB.
pub const BODY_LIMIT: usize = 3 * 1024 * 1024;

impl ApiError {
    /// 401. Does not reveal why authentication failed.
    pub fn unauthorized() -> Self {
        Self::new(Reason::Unauthorized, "Unauthorized")
    }

    /// 400 with the given message.
    pub fn bad_request(message: impl Into<Cow<'static, str>>) -> Self {
        Self::new(Reason::BadRequest, message)
    }

    /// 422 for a patch whose operations cannot be applied to the object. The message does not name the operation.
    pub fn unprocessable() -> Self {
        Self::new(
            Reason::Invalid,
            "the server rejected our request due to an error in our request",
        )
        .empty_details()
    }

    /// 403: a WebSocket handshake without an `Origin` that is a URL.
    pub fn forbidden_origin() -> Self {
        Self::new(Reason::Forbidden, "the Origin header is missing or not a URL")
    }

    /// 404 as text: a path outside all groups and versions that are served.
    pub fn path_not_found() -> Self {
        Self::text(
            StatusCode::NOT_FOUND,
            Some(Reason::NotFound),
            "404 page not found\n",
        )
    }

    /// 404 as a Status: the path is not served, such as an unknown resource or subresource of a served version.
    pub fn no_route() -> Self {
        Self::new(
            Reason::NotFound,
            "the server could not find the requested resource",
        )
        .empty_details()
    }

    /// 405: the path does not support the HTTP method.
    pub fn method_not_allowed() -> Self {
        Self::new(
            Reason::MethodNotAllowed,
            "the server does not allow this method on the requested resource",
        )
        .empty_details()
    }

    /// 406: the client accepts no representation that can be served. The message lists the `available` media types.
    pub fn not_acceptable(available: &[&str]) -> Self {
        Self::new(
            Reason::NotAcceptable,
            format!(
                "only the following media types are accepted: {}",
                available.join(", ")
            ),
        )
    }

    /// 406 with the given message.
    pub fn not_acceptable_because(message: impl Into<Cow<'static, str>>) -> Self {
        Self::new(Reason::NotAcceptable, message)
    }

    /// 406 with the text that kube-apiserver's router uses: the client accepts none of the `available` media types.
    pub fn not_acceptable_route(available: &[&str]) -> Self {
        Self::new(
            Reason::NotAcceptable,
            format!(
                "406: Not Acceptable\n\nAvailable representations: {}",
                available.join(", ")
            ),
        )
        .empty_details()
    }

    /// 415: the body has none of the `accepted` media types, which the message lists.
    pub fn unsupported_media_type(accepted: &[&str]) -> Self {
        Self::new(
            Reason::UnsupportedMediaType,
            format!(
                "the body of the request was in an unknown format - accepted media types include: {}",
                accepted.join(", ")
            ),
        )
    }

    /// 415 with the given message.
    pub fn unsupported_body(message: String) -> Self {
        Self::new(Reason::UnsupportedMediaType, message)
    }

    /// 413: the body exceeds [`BODY_LIMIT`].
    pub fn body_too_large() -> Self {
        Self::too_large(format!("Request entity too large: limit is {BODY_LIMIT}"))
    }

    /// 414: the path and query together exceed `most` bytes.
    pub fn target_too_long(most: usize) -> Self {
        let message = format!("the request URI is too long: at most {most} bytes are allowed");
        Self::from_status(Status::failure(StatusCode::URI_TOO_LONG, None, message))
    }

    /// 413 with the given message, for example for too many patch operations or an object above the store's limit.
    pub fn too_large(message: impl Into<Cow<'static, str>>) -> Self {
        Self::new(Reason::RequestEntityTooLarge, message)
    }
}
