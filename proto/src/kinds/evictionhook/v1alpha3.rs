//! Version v1alpha3. It is the stored form itself, so no conversion is needed.

use drydock_client::evictionhook::{EvictionHookSpec, EvictionHookStatus};

/// The JSON schema of `spec`.
pub(super) fn spec_schema() -> serde_json::Value {
    crate::schema::inlined::<EvictionHookSpec>()
}

/// The JSON schema of `status`.
pub(super) fn status_schema() -> serde_json::Value {
    crate::schema::inlined::<EvictionHookStatus>()
}
