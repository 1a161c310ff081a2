//! Advice for blockers that concern Drydock itself, shared by several commands of the kubectl plugin. Also the constants of the
//! probe that tests whether kube-apiserver reaches the *bridge*, our eviction webhook.

use drydock_client::nodemaintenance::{OWN_POD, OWN_POD_WAITING, RELEASED, RESTORED, RESTORED_ANNOTATION};

/// The blocking reason that the plugin reports while no Drydock controller is active.
pub const CONTROLLER_DOWN: &str = "ControllerDown";
/// The command that diagnoses problems of Drydock itself, such as a controller that is down.
pub const DOCTOR: &str = "kubectl drydock doctor";
/// The pod name in the probe: a dry-run eviction that `kubectl drydock doctor` and the leading controller send.
pub const BRIDGE_PROBE_POD: &str = "drydock-doctor-probe";
/// The reason in `details.causes` of the 404 with which the bridge answers the probe. It distinguishes that response from
/// kube-apiserver's own 404 for the missing pod.
pub const BRIDGE_PROBE_CAUSE: &str = "DrydockEvictionBridge";
/// Advice for a node that still runs one of Drydock's own pods.
pub const REBOOT: &str = "Once all other workloads have left the node, you can reboot the node, but Drydock may be \
    unavailable while the node is down. Do not delete the node.";
/// A warning to show before `kubectl drydock release`, since the plugin cannot tell whether the work on a node is done.
pub const BEFORE_RELEASE: &str = "Make sure that nobody works on the machine: once the node is released, pods can start on it until you run \
     kubectl cordon.";

/// A sentence and an optional command for a NodeMaintenance's blocker. `None` unless the reason is `OwnPod`, `OwnPodWaiting`,
/// `ControllerDown`, `Restored` or `Released`.
pub fn hint(reason: &str, maintenance: &str) -> Option<(String, Option<String>)> {
    let (text, command) = match reason {
        OWN_POD => return Some((REBOOT.to_owned(), None)),
        OWN_POD_WAITING => ("One of Drydock's own pods waits for another replica before it is evicted. If the wait \
            continues, find the cause:".to_owned(), DOCTOR.to_owned()),
        CONTROLLER_DOWN => (
            "While the controller is down, Drydock cordons no node, evicts no pod and returns no node to service, and \
             the status is stale. Find the cause:".to_owned(),
            DOCTOR.to_owned(),
        ),
        RESTORED => (
            format!(
                "{maintenance} was restored from a backup and skips nodes that are back in service. Cancel the \
                 maintenance, or confirm that it may cordon those nodes again and evict their pods:"
            ),
            format!("kubectl annotate nodemaintenances.coordination.k8s.io {maintenance} {RESTORED_ANNOTATION}-"),
        ),
        RELEASED => (
            format!("{maintenance} skips nodes that were released by force. Complete the maintenance before you drain \
                those nodes again. That also returns its other nodes to service, so finish the work on them first:"),
            format!("kubectl drydock complete {maintenance}"),
        ),
        _ => return None,
    };
    Some((text, Some(command)))
}
