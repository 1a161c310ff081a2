//! What the node agent publishes on its Node.

use crate::string_enum::string_enum;

/// The annotation of a Node that lists the [`Duty`] values of its agent, with commas.
pub const DUTIES_ANNOTATION: &str = "nodemaintenance.coordination.k8s.io/agent";
/// The annotation of a Node that names the pod of its agent, as `NAMESPACE/NAME`. The other annotations outlive an agent
/// that is removed, so they count only while this pod is ready.
pub const POD_ANNOTATION: &str = "nodemaintenance.coordination.k8s.io/agent-pod";
/// The annotation of a Node that lists the mirror pods that its agent would stop, as `NAMESPACE/NAME` with commas.
pub const STATIC_PODS_ANNOTATION: &str = "nodemaintenance.coordination.k8s.io/agent-static-pods";
/// The annotation of a maintenance that an agent created for a shutdown: the boot ID that ends.
pub const SHUTDOWN_ANNOTATION: &str = "nodemaintenance.coordination.k8s.io/shutdown";
/// The annotation that binds a maintenance to one Node object: its UID. Such a maintenance selects no other Node, even
/// of the same name, and the controller completes it when that Node is gone.
pub const NODE_UID_ANNOTATION: &str = "nodemaintenance.coordination.k8s.io/node-uid";
/// The condition of a Node while its agent delays a shutdown.
pub const SHUTDOWN_CONDITION: &str = "GracefulNodeShutdownInProgress";
/// The interceptor that stops static pods.
pub const STATIC_POD_INTERCEPTOR: &str = "kubelet.k8s.io";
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
