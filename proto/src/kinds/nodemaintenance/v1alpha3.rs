//! Version v1alpha3. It is the stored form itself, so no conversion is needed.

use drydock_client::nodemaintenance::{NodeMaintenanceSpec, NodeMaintenanceStatus};

/// The JSON schema of `spec`.
pub fn spec_schema() -> serde_json::Value {
    crate::schema::inlined::<NodeMaintenanceSpec>()
}

/// The JSON schema of `status`.
pub(super) fn status_schema() -> serde_json::Value {
    crate::schema::inlined::<NodeMaintenanceStatus>()
}
