//! The built-in rules that require more permissions for a write than RBAC on its resource.

pub(super) mod agent_access;
pub(super) mod hook_access;
pub(super) mod node_access;
mod owner_references;
pub(super) mod rollout_access;
pub(super) mod status_access;
pub(super) mod target_access;
pub(super) mod wildcard_access;
