//! Rejections by admission policies of the cluster.

use std::borrow::Cow;

use super::{ApiError, Reason, StatusCause, limits};

/// The Status reason of a rejection by an admission policy. If a `ValidatingAdmissionPolicy` rejects the request, the reason also
/// decides the HTTP code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PolicyReason {
    /// HTTP code 401.
    Unauthorized,
    /// HTTP code 403.
    Forbidden,
    /// HTTP code 422. The default for a validation that names no reason.
    Invalid,
    /// HTTP code 413.
    RequestEntityTooLarge,
}

impl PolicyReason {
    /// Parses the `reason` of a policy's validation; `Invalid` if it is missing or unknown.
    pub fn of(name: Option<&str>) -> Self {
        match name {
            Some("Unauthorized") => Self::Unauthorized,
            Some("Forbidden") => Self::Forbidden,
            Some("RequestEntityTooLarge") => Self::RequestEntityTooLarge,
            _ => Self::Invalid,
        }
    }

    const fn reason(self) -> Reason {
        match self {
            Self::Unauthorized => Reason::Unauthorized,
            Self::Forbidden => Reason::Forbidden,
            Self::Invalid => Reason::Invalid,
            Self::RequestEntityTooLarge => Reason::RequestEntityTooLarge,
        }
    }
}

impl ApiError {
    /// Turns this error, a 403 from admission, into a rejection by a `ValidatingAdmissionPolicy`. `reason` sets the HTTP code,
    /// and `message` becomes the only entry of `details.causes`.
    #[must_use]
    pub fn denied_by_policy(mut self, reason: PolicyReason, message: String) -> Self {
        let reason = reason.reason();
        self.0.status.reason = Cow::Borrowed(reason.as_str());
        self.0.status.code = reason.code().as_u16();
        self.causes([StatusCause {
            message,
            ..StatusCause::default()
        }])
    }

    /// Turns this error, a 403 from admission, into a rejection by `MutatingAdmissionPolicy` objects that failed.
    ///
    /// `messages` become the `details.causes`, and the first is also the Status message. The code stays 403, whatever `reason`
    /// is.
    #[must_use]
    pub fn failed_by_policies(mut self, reason: Option<PolicyReason>, messages: Vec<String>) -> Self {
        if let Some(reason) = reason {
            self.0.status.reason = Cow::Borrowed(reason.reason().as_str());
        }
        let mut message = Cow::Owned(messages.first().cloned().unwrap_or_default());
        limits::truncate_message(&mut message);
        self.0.status.message = message;
        self.causes(messages.into_iter().map(|message| StatusCause {
            message,
            ..StatusCause::default()
        }))
    }
}
