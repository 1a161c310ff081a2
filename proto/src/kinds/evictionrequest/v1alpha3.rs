//! Version v1alpha3. It is the stored form itself, so no conversion is needed.

use drydock_client::evictionrequest::{EvictionRequestSpec, EvictionRequestStatus};

/// The JSON schema of `spec`.
#[must_use]
pub(super) fn spec_schema() -> serde_json::Value {
    crate::schema::inlined::<EvictionRequestSpec>()
}

/// The JSON schema of `status`.
#[must_use]
pub(super) fn status_schema() -> serde_json::Value {
    crate::schema::inlined::<EvictionRequestStatus>()
}
