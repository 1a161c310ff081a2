//! Findings about the nodes to drain, about Drydock's controller, and about Drydock's own pods on those nodes.

use std::collections::{BTreeMap, BTreeSet};

use drydock_client::nodemaintenance::{RELEASED, RESTORED};
use drydock_drain::maintenance::node_release::{Mark, release};
use drydock_drain::nodes::is_cordoned;
use drydock_drain::placement::{Pinned, Placement};
use drydock_drain::pods::own_pods::{Verdict, verdict};
use drydock_drain::rollout::{NodeActivity, control_plane};
use drydock_drain::text::hints::{DOCTOR, REBOOT, hint};
use drydock_drain::text::shell::quoted;
use k8s_openapi::api::core::v1::{Node, Pod};

use crate::checks::Check;
use crate::preflight::finding::Finding;
use crate::preflight::finding::Severity::{Blocks, Notes, Warns};
use crate::preflight::input::facts::ClusterFacts;

/// The finding for a pod that Drydock itself needs: whether the drain evicts that pod last, or leaves it on the node.
pub(crate) fn own_pod(pod: &Pod, placement: &Placement<'_>) -> Finding {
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

/// The warning that the control plane cannot do without this node, which is among the nodes to drain.
pub(crate) fn control_plane_risk(facts: &ClusterFacts, node: &Node) -> Option<Finding> {
    let peers = control_plane::peers(node, &*facts.all_nodes);
    if peers.is_empty() {
        return None;
    }
    let maintenances: Vec<_> = facts.maintenances.iter().collect();
    let activity = NodeActivity::of(&[], &maintenances, &peers);
    let broken_pods = facts.all_pods.iter().filter(|pod| pod.is_broken_static_pod);
    let broken_pods: Vec<_> = broken_pods.collect();
    let cause = peers.iter().find_map(|peer| {
        let name = peer.metadata.name.as_deref()?;
        if facts.nodes.iter().any(|drained| drained == name) {
            return Some(format!("{name} is drained at the same time"));
        }
        if let Some(cause) = control_plane::outage(&activity, peer) {
            return Some(format!("{name} is {cause}"));
        }
        let broken = broken_pods.iter().find(|pod| &*pod.node == name)?;
        Some(format!(
            "{name} has the unready static pod {}/{}",
            broken.namespace(),
            broken.name
        ))
    })?;
    let message = format!(
        "Control-plane node {cause}. Do not power off or reboot a second one: etcd could lose its quorum."
    );
    Some(Warns.finding(Check::ControlPlane, message))
}

/// What the cluster's NodeMaintenances and Drydock's controller mean for each node.
pub(crate) struct NodeStates<'a> {
    controller_down: Option<&'a str>,
    /// By node, the findings about maintenances that leave it alone.
    skipped: BTreeMap<&'a str, Vec<Finding>>,
}

impl<'a> NodeStates<'a> {
    pub(crate) fn new(facts: &'a ClusterFacts) -> Self {
        let mut skipped = BTreeMap::<_, Vec<_>>::new();
        for maintenance in &facts.maintenances {
            let name = maintenance.metadata.name.as_deref().unwrap_or_default();
            for (reason, check) in [(RESTORED, Check::Restored), (RELEASED, Check::Released)] {
                let blockers = maintenance.status.iter().flat_map(|status| &status.blockers);
                let nodes = blockers
                    .filter(|one| one.reason == reason)
                    .map(|one| one.node.as_str());
                for node in nodes.collect::<BTreeSet<_>>() {
                    let finding = hint(reason, name)
                        .map(|(text, command)| Warns.finding(check, text).with_command(command));
                    skipped.entry(node).or_default().extend(finding);
                }
            }
        }
        Self {
            controller_down: facts.controller_down.as_deref(),
            skipped,
        }
    }

    /// The findings about the node itself, such as an existing cordon or NodeMaintenance. Includes a finding if Drydock's
    /// controller is down.
    pub(crate) fn findings(&self, name: &str, node: Option<&Node>) -> Vec<Finding> {
        let down = self
            .controller_down
            .map(|why| Blocks.finding(Check::ControllerDown, why));
        let mut findings = Vec::from_iter(down.map(|finding| finding.with_command(DOCTOR.to_owned())));
        findings.extend(self.skipped.get(name).into_iter().flatten().cloned());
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
}
