//! What the node agent publishes on its Node.

use crate::string_enum::string_enum;

/// The annotation of a Node that lists the [`Duty`] values of its agent, with commas.
pub const DUTIES_ANNOTATION: &str = "nodemaintenance.coordination.k8s.io/agent";
/// The label of a Node whose sentinel file exists. Its value is `true`.
pub const REBOOT_REQUIRED_LABEL: &str = "nodemaintenance.coordination.k8s.io/reboot-required";

string_enum! {
    /// Something that the agent of a node is configured to do.
    Duty {
        /// It stops static pods during a drain.
        StaticPods = "StaticPods",
        /// It delays a shutdown until the node is drained.
        Shutdown = "Shutdown",
        /// It reboots the node for a rollout.
        Reboot = "Reboot",
    }
}

impl Duty {
    /// Whether a value of [`DUTIES_ANNOTATION`] lists this duty.
    #[must_use]
    pub fn is_in(&self, annotation: &str) -> bool {
        annotation.split(',').any(|duty| duty.trim() == self.as_str())
    }
}
