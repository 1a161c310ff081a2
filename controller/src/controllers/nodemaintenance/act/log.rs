//! Writes the log lines about NodeMaintenances. In these lines, the field `requester` names the maintenances.

use drydock_client::nodemaintenance::{NodeMaintenance, NodeMaintenanceStatus};
use drydock_client::reason::Reason;
use drydock_drain::nodes::is_cordoned;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt;

use crate::cache::node_state::{self, NodeAction};
use crate::runtime::action_log::{self, ActionLog, LogSubject};
use crate::runtime::events::EventContent;

/// Logs that a node was cordoned, or that its maintenance has ended. Call it only after the node was patched successfully, so
/// that retries log no duplicates. `node` is the object from before the patch.
pub(super) fn node_change(node: &Node, action: &NodeAction) {
    let before = node_state::record(node);
    let (record, content) = match action {
        NodeAction::Cordon { record, .. } if before.is_none() => (
            Some(record),
            EventContent::normal("MaintenanceStarted", "Cordon", "The node is cordoned."),
        ),
        NodeAction::Cordon { record, .. } if !is_cordoned(node) => {
            let message = "The node was uncordoned during its maintenance, and is cordoned again.";
            (
                Some(record),
                EventContent::warning("CordonRestored", "Cordon", message),
            )
        }
        NodeAction::Release { was_unschedulable } => {
            let message = if *was_unschedulable {
                "The node stays cordoned, because it was cordoned before the maintenance began."
            } else {
                "The node is uncordoned."
            };
            (
                before.as_ref(),
                EventContent::normal("MaintenanceEnded", "Uncordon", message),
            )
        }
        _ => return,
    };
    let subject = LogSubject {
        node: &node.name_any(),
        requester: &record.map_or_default(node_state::NodeRecord::names),
        ..LogSubject::default()
    };
    action_log::write(subject, &content);
}

/// Logs the blockers in the maintenance's status that no EvictionRequest reports, such as a volume that is still attached, or a
/// pod with a do-not-evict annotation.
pub(super) fn blockers(log: &ActionLog, maintenance: &NodeMaintenance, status: &NodeMaintenanceStatus) {
    for blocker in &status.blockers {
        // An unknown reason is an interceptor's own.
        let is_reason_of_request =
            Reason::parse(&blocker.reason).is_none_or(|reason| Reason::OF_REQUESTS.contains(&reason));
        if is_reason_of_request && !blocker.request.is_empty() {
            continue;
        }
        let subject = LogSubject {
            namespace: &blocker.namespace,
            pod: &blocker.pod,
            node: &blocker.node,
            requester: &maintenance.name_any(),
        };
        let key = (
            &maintenance.metadata.uid,
            subject.node,
            subject.namespace,
            subject.pod,
            &blocker.reason,
        );
        let message = format!("{}: {}", blocker.reason, blocker.message);
        log.write_once(key, subject, &EventContent::warning("Blocked", "Drain", message));
    }
}
