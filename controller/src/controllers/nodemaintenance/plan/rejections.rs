//! The blockers for rejected writes to nodes and to NodeMaintenances. A rejection counts only while the plan still needs the write.

use std::collections::{BTreeSet, HashMap};

use drydock_client::nodemaintenance::{Blocker, MAX_BLOCKERS, NodeMaintenanceStatus};
use drydock_client::reason::Reason;

use super::blockers::blocker_of;
use super::cluster::{Cluster, Maintenance};
use super::ids::NodeId;
use crate::controllers::nodemaintenance::model::RequestObstacle;

/// The nodes whose planned change was rejected when it was last tried.
#[derive(Debug, Default)]
pub(super) struct RejectedNodes<'a> {
    obstacles: HashMap<NodeId, &'a RequestObstacle>,
    /// By the name of a maintenance: those of the nodes whose record names it. The maintenance must release them, even if it no
    /// longer selects them.
    recorded: HashMap<&'a str, Vec<NodeId>>,
}

impl<'a> RejectedNodes<'a> {
    /// Notes that the plan changes this node.
    pub(super) fn add_planned(&mut self, cluster: &Cluster<'a>, id: NodeId) {
        let node = cluster.nodes[id].facts;
        if let Some(obstacle) = cluster.state.rejected.nodes.get(&node.name) {
            self.obstacles.insert(id, obstacle);
            for one in node.record.iter().flat_map(|record| &record.maintenances) {
                self.recorded.entry(&one.name).or_default().push(id);
            }
        }
    }

    /// Adds the maintenance's rejected nodes to its blockers.
    pub(super) fn report(
        &self,
        cluster: &Cluster<'_>,
        maintenance: &Maintenance<'_>,
        status: &mut NodeMaintenanceStatus,
    ) {
        // A maintenance that has ended has nothing to do with a node that no longer records it.
        let selected = maintenance.nodes.iter().filter(|_| maintenance.is_active());
        let recorded = self.recorded.get(maintenance.name.as_str()).into_iter().flatten();
        let rejected = selected.chain(recorded).filter_map(|id| {
            let obstacle = self.obstacles.get(id)?;
            Some((obstacle.since, cluster.nodes[*id].name.as_str(), *id))
        });
        let oldest = rejected.collect::<BTreeSet<_>>().into_iter().take(MAX_BLOCKERS);
        let blockers = oldest.filter_map(|(_, name, id)| Some(blocker_of(name, self.obstacles.get(&id)?)));
        prefer(status, blockers.collect());
    }
}

/// Adds the rejection of a change of the maintenance itself, such as of its finalizer, to its blockers.
pub(super) fn report_own(obstacle: &RequestObstacle, status: &mut NodeMaintenanceStatus) {
    let reason = Reason::WriteRejected.as_str();
    status
        .blockers
        .retain(|one| one.reason != reason || !one.node.is_empty());
    prefer(status, vec![blocker_of("", obstacle)]);
}

/// Adds blockers that take precedence if there are too many: the other blockers may be their effects.
fn prefer(status: &mut NodeMaintenanceStatus, first: Vec<Blocker>) {
    if !first.is_empty() {
        status.blockers.splice(0..0, first);
        status.blockers.truncate(MAX_BLOCKERS);
        status.blockers.sort_by_key(|blocker| blocker.since.clone());
    }
}
