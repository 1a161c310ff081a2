//! API errors. Each holds the response for the client, and may hold an underlying error for the log.
//!
//! [`ApiError`] contains a `metav1.Status` with the HTTP code. A few errors are sent as plain text instead of as a Status.
//! Clients depend on the reasons, codes and many of the messages, so errors are built by named constructors: errors about objects
//! and permissions in `objects`, about the request in `requests`, about the state of the server in `server`, and rejections by
//! admission policies in `policies`. The underlying error (see [`ApiError::because`]) is for the log. Unlike the Status's
//! `details.causes`, it is not sent.
//!
//! Errors may repeat client input, so this module truncates long messages and names, and keeps at most 100 `details.causes`. A
//! caller that puts many or long values into a message should truncate those values itself, so that the long text is never built.

mod limits;
mod objects;
mod policies;
mod requests;
mod server;
mod status;

use std::{borrow::Cow, fmt};

use bytes::Bytes;
use http::StatusCode;

pub use self::objects::DeniedResource;
pub use self::policies::PolicyReason;
pub use self::requests::BODY_LIMIT;
pub use self::status::{Reason, Status, StatusCause, StatusDetails, StatusMetadata};

/// A plural resource with its group: prints as `evictionrequests.coordination.k8s.io`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupResource<'a> {
    /// API group; empty for core.
    pub group: &'a str,
    /// Plural resource name, or the kind in messages about kinds.
    pub resource: &'a str,
}

impl fmt::Display for GroupResource<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.group.is_empty() {
            f.write_str(self.resource)
        } else {
            write!(f, "{}.{}", self.resource, self.group)
        }
    }
}

/// The encoding of the response: a Status, or plain text for a few errors, such as a 404 for an unknown path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Encoding {
    Status,
    Text,
}

/// The error of a failed request. It holds the response for the client, and may hold an underlying error for the log.
#[derive(thiserror::Error)]
#[error("{}", .0.status.message)]
pub struct ApiError(Box<Inner>);

struct Inner {
    status: Status,
    encoding: Encoding,
    nosniff: bool,
    /// Whether an admission webhook chose the Status.
    is_from_webhook: bool,
    cause: Option<Box<dyn std::error::Error + Send + Sync>>,
}

impl fmt::Debug for ApiError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ApiError")
            .field("status", &self.0.status)
            .field("cause", &self.0.cause)
            .finish_non_exhaustive()
    }
}

impl ApiError {
    fn new(reason: Reason, message: impl Into<Cow<'static, str>>) -> Self {
        Self::from_status(Status::failure(reason.code(), Some(reason), message))
    }

    fn from_status(mut status: Status) -> Self {
        limits::truncate_message(&mut status.message);
        Self(Box::new(Inner {
            status,
            encoding: Encoding::Status,
            nosniff: false,
            is_from_webhook: false,
            cause: None,
        }))
    }

    fn text(code: StatusCode, reason: Option<Reason>, message: impl Into<Cow<'static, str>>) -> Self {
        let mut error = Self::from_status(Status::failure(code, reason, message));
        error.0.encoding = Encoding::Text;
        error.0.nosniff = true;
        error
    }

    fn with_object(mut self, object: GroupResource<'_>, name: &str) -> Self {
        let details = self.0.status.details.get_or_insert_default();
        details.name = limits::truncate_name(name).into_owned();
        object.group.clone_into(&mut details.group);
        object.resource.clone_into(&mut details.kind);
        self
    }

    /// Attaches the underlying error, which is not sent to the client. The request log prints it if the code is 5xx.
    #[must_use]
    pub fn because(mut self, cause: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Self {
        self.0.cause = Some(cause.into());
        self
    }

    /// Sets `details.retryAfterSeconds`, which is also the Retry-After header.
    #[must_use]
    pub fn retry_after(mut self, seconds: u32) -> Self {
        self.0.status.details.get_or_insert_default().retry_after_seconds = seconds;
        self
    }

    /// Sets `details.causes`. Stops reading the iterator at the limit on the number or total size of causes, and drops the rest.
    #[must_use]
    pub fn causes(mut self, causes: impl IntoIterator<Item = StatusCause>) -> Self {
        self.0.status.details.get_or_insert_default().causes = limits::first_causes(causes);
        self
    }

    fn empty_details(mut self) -> Self {
        self.0.status.details.get_or_insert_default();
        self
    }

    fn nosniff(mut self) -> Self {
        self.0.nosniff = true;
        self
    }

    fn escaped(mut self) -> Self {
        if let Cow::Owned(escaped) = escape_html(&self.0.status.message) {
            self.0.status.message = Cow::Owned(escaped);
            limits::truncate_message(&mut self.0.status.message);
        }
        self
    }

    /// The HTTP code of the response.
    pub fn code(&self) -> StatusCode {
        StatusCode::from_u16(self.0.status.code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
    }

    /// Whether the server itself failed for this reason. False for an admission webhook's rejection, which may carry any reason:
    /// its `NotFound` does not show that the object is missing.
    pub fn is(&self, reason: Reason) -> bool {
        !self.0.is_from_webhook && self.0.status.reason == reason.as_str()
    }

    pub fn status(&self) -> &Status {
        &self.0.status
    }

    /// Whether the response is plain text, regardless of what the client accepts.
    pub fn is_text(&self) -> bool {
        self.0.encoding == Encoding::Text
    }

    /// Whether the response has `X-Content-Type-Options: nosniff`.
    pub fn is_nosniff(&self) -> bool {
        self.0.nosniff
    }

    /// Seconds after which the client should retry; `None` if the error names no delay.
    pub fn retry_after_seconds(&self) -> Option<u32> {
        let details = self.0.status.details.as_ref()?;
        (details.retry_after_seconds > 0).then_some(details.retry_after_seconds)
    }

    /// The underlying error that [`Self::because`] attached, for the log.
    pub fn cause(&self) -> Option<&(dyn std::error::Error + Send + Sync + 'static)> {
        self.0.cause.as_deref()
    }

    /// The Status as JSON with a final newline; `pretty` indents by two spaces.
    pub fn json(&self, pretty: bool) -> Bytes {
        let encoded = if pretty {
            serde_json::to_vec_pretty(self.status())
        } else {
            serde_json::to_vec(self.status())
        };
        // A Status contains only strings and numbers, so encoding cannot fail.
        let mut body = encoded.unwrap_or_default();
        body.push(b'\n');
        body.into()
    }
}

/// Escapes `&`, `<`, `>` as HTML entities, so that a browser that guesses the media type does not run scripts in an error text.
fn escape_html(text: &str) -> Cow<'_, str> {
    if !text.contains(['&', '<', '>']) {
        return Cow::Borrowed(text);
    }
    Cow::Owned(
        text.replace('&', "&amp;")
            .replace('<', "&lt;")
            .replace('>', "&gt;"),
    )
}

#[cfg(test)]
mod tests;
