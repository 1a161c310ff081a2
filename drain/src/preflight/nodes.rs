//! Findings about the nodes to drain, about Drydock's controller, and about Drydock's own pods on those nodes.

use drydock_client::nodemaintenance::{RELEASED, RESTORED};
use k8s_openapi::api::core::v1::{Node, Pod};

use super::facts::ClusterFacts;
use super::report::Finding;
use super::report::Severity::{Blocks, Notes, Warns};
use crate::checks::Check;
use crate::hints::{DOCTOR, REBOOT, hint};
use crate::node_release::{Mark, release};
use crate::nodes::is_cordoned;
use crate::own_pods::{Verdict, verdict};
use crate::placement::{Pinned, Placement};
use crate::shell::quoted;

/// The finding for a pod that Drydock itself needs: whether the drain evicts that pod last, or leaves it on the node.
pub(super) fn own_pod(pod: &Pod, placement: &Placement<'_>) -> Finding {
    let (check, message) = match (verdict(pod, placement), placement.elsewhere(pod)) {
        (Verdict::Stay(cause @ Pinned::UnknownVolume(_)), _) => (
            Check::OwnPod,
            format!(
                "The pod may have to stay on the node: {cause}. The node's DaemonSet pods would then stay too. {REBOOT}"
            ),
        ),
        (Verdict::Stay(cause), _) => (
            Check::OwnPod,
            format!("The pod stays on the node: {cause}. The node's DaemonSet pods stay too. {REBOOT}"),
        ),
        (Verdict::Wait(other), _) => (
            Check::OwnServer,
            format!("The pod is evicted last, and waits for {other}, which is not ready."),
        ),
        (Verdict::Go, Ok(())) => (
            Check::OwnServer,
            "The pod is evicted last, and the drain may pause until its replacement runs on another node."
                .to_owned(),
        ),
        (Verdict::Go, Err(cause)) => (
            Check::OwnServer,
            format!(
                "The pod cannot move: {cause}. If all other replicas are ready, the pod is evicted last, and its \
                    replacement is Pending until the node returns. Otherwise the pod stays on the node."
            ),
        ),
    };
    Warns.finding(check, format!("Drydock needs this pod. {message}"))
}

/// The findings about the node itself, such as an existing cordon or NodeMaintenance. Includes a finding if Drydock's controller
/// is down.
pub(super) fn state(facts: &ClusterFacts, name: &str, node: Option<&Node>) -> Vec<Finding> {
    let mut findings = Vec::new();
    if let Some(why) = &facts.controller_down {
        findings.push(
            Blocks
                .finding(Check::ControllerDown, why)
                .with_command(DOCTOR.to_owned()),
        );
    }
    for maintenance in &facts.maintenances {
        for (reason, check) in [(RESTORED, Check::Restored), (RELEASED, Check::Released)] {
            let mut blockers = maintenance.status.iter().flat_map(|status| &status.blockers);
            if blockers.any(|one| one.reason == reason && one.node == name)
                && let Some((text, command)) =
                    hint(reason, maintenance.metadata.name.as_deref().unwrap_or_default())
            {
                findings.push(Warns.finding(check, text).with_command(command));
            }
        }
    }
    let Some(node) = node else { return findings };
    if let Some(existing) = release(node, Mark::Keep) {
        let message = format!(
            "The node is under maintenance already ({}). If a drain is running there, its plan and options apply too, and this prediction ignores them.",
            existing.maintenances.join(", ")
        );
        findings.push(
            Notes
                .finding(Check::UnderMaintenance, message)
                .with_command(format!("kubectl drydock explain node/{}", quoted(name))),
        );
    } else if is_cordoned(node) {
        findings.push(Notes.finding(
            Check::Cordoned,
            "The node is cordoned already, and stays cordoned after the maintenance.",
        ));
    }
    if node.metadata.deletion_timestamp.is_some() {
        findings.push(Warns.finding(
            Check::NodeDeleting,
            "The node is being deleted. Once the node is gone, Kubernetes deletes its pods regardless of PDBs and hooks.",
        ));
    }
    findings
}
