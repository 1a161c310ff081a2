//! Remembers the writes that the servers have rejected, so that a maintenance can report them as blockers. A restart forgets them
//! only until the writes are tried again.

use std::collections::HashSet;

use drydock_client::reason::Reason;
use jiff::Timestamp;

use crate::controllers::nodemaintenance::model::{MaintenanceAction, Plan, RejectedWrites, RequestObstacle};
use crate::controllers::nodemaintenance::observe::ObservedCluster;
use crate::controllers::nodemaintenance::write_backoff::WriteTarget;
use crate::runtime::api::Error;

impl RejectedWrites {
    /// Records the result of a write. A success forgets the target's rejection, and a conflict changes nothing.
    pub(super) fn note(&mut self, target: &WriteTarget, error: Option<&Error>, now: Timestamp) {
        let (known, key, what) = match target {
            WriteTarget::Node(name) | WriteTarget::Repair(name) => {
                (&mut self.nodes, name, format!("change of node {name}"))
            }
            WriteTarget::Request(uid) => (&mut self.requests, uid, "eviction request".to_owned()),
            WriteTarget::Maintenance(name) => (
                &mut self.maintenances,
                name,
                "change of the maintenance".to_owned(),
            ),
            // A status cannot report that it was rejected itself. An Event does that.
            WriteTarget::Status(_) | WriteTarget::Completion(_) => return,
        };
        let Some(error) = error else {
            known.remove(key);
            return;
        };
        if let Some(reason) = reason(target, error).map(Reason::as_str) {
            let before = known.get(key).filter(|before| before.reason == reason);
            let obstacle = RequestObstacle {
                since: before.map_or(now, |before| before.since),
                reason: reason.to_owned(),
                message: format!("The {what} was rejected: {error}"),
            };
            known.insert(key.clone(), obstacle);
        }
    }

    /// Forgets the writes that the plan no longer needs.
    pub(super) fn retain_planned(&mut self, observed: &ObservedCluster, plan: &Plan) {
        let state = &observed.state;
        let nodes = plan.nodes.iter().filter_map(|(index, _)| state.nodes.get(*index));
        let nodes: HashSet<&String> = nodes.map(|node| &node.name).collect();
        self.nodes.retain(|name, _| nodes.contains(name));
        // A request is left out of a plan while a consistent read is due, so keep its rejection as long as its pod.
        let pods: HashSet<&String> = state.pods.iter().map(|pod| &pod.uid).collect();
        self.requests.retain(|uid, _| pods.contains(uid));
        let maintenances = plan.maintenances.iter();
        let maintenances = maintenances.filter_map(|(index, _)| state.maintenances.get(*index));
        let maintenances: HashSet<&String> = maintenances.map(|one| &one.name).collect();
        self.maintenances.retain(|name, _| maintenances.contains(name));
    }
}

/// What the backoff and the rejection of this change of a maintenance apply to.
pub(super) fn target_of(name: &str, action: &MaintenanceAction) -> WriteTarget {
    match action {
        MaintenanceAction::WriteStatus(_) => WriteTarget::Status(name.to_owned()),
        _ => WriteTarget::Maintenance(name.to_owned()),
    }
}

/// The reason of the blocker for a failed write; `None` if the server gave no answer, or the next plan resolves the failure.
fn reason(target: &WriteTarget, error: &Error) -> Option<Reason> {
    let status = error.status().filter(|_| !error.is_outdated())?;
    let mut causes = status.details.iter().flat_map(|details| &details.causes);
    Some(if !matches!(target, WriteTarget::Request(_)) {
        Reason::WriteRejected
    } else if causes.any(|cause| cause.reason == "NamespaceTerminating") {
        Reason::NamespaceTerminating
    } else if status.code == 429 {
        Reason::Throttled
    } else {
        Reason::RequestRefused
    })
}
