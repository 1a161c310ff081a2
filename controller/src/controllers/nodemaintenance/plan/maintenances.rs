//! Plans the change of a maintenance: its finalizer, its stage, its status and its deletion.

use drydock_client::nodemaintenance::{Stage, StageStatus};
use drydock_drain::plan::after;
use jiff::Timestamp;

use super::blockers::Blockers;
use super::cluster::{Cluster, Maintenance, Pod};
use super::cordon_owners::CordonOwners;
use super::ids::ByNode;
use super::progress::Progress;
use super::rejections::{self, RejectedNodes};
use super::{events, status};
use crate::controllers::nodemaintenance::model::{MaintenanceAction, MaintenanceEvent, NodeBinding};
use crate::runtime::conditions::whole_seconds;

pub(super) fn plan(
    progress: &Progress<'_>,
    cordon_owners: &ByNode<CordonOwners>,
    blockers: &Blockers<'_>,
    rejected: &RejectedNodes<'_>,
    maintenance: &Maintenance<'_>,
) -> (Option<MaintenanceAction>, Vec<MaintenanceEvent>) {
    let rejection = progress
        .cluster
        .state
        .rejected
        .maintenances
        .get(&maintenance.name);
    if let Some(action) = first_change(cordon_owners, maintenance) {
        let mut status = maintenance.status.clone();
        if let Some(rejection) = rejection {
            rejections::report_own(rejection, &mut status);
        }
        if status == maintenance.status {
            return (Some(action), Vec::new());
        }
        let events = events::of_new_blockers(maintenance, &status);
        return (Some(MaintenanceAction::WriteStatus(Box::new(status))), events);
    }
    let mut status = match maintenance.stage {
        Stage::Cordon | Stage::Drain if maintenance.is_deleting => return (None, Vec::new()),
        Stage::Cordon => status::of_cordon(progress, cordon_owners, maintenance),
        Stage::Drain => status::of_drain(progress, cordon_owners, blockers, maintenance),
        Stage::Complete => status::of_completion(progress, blockers, maintenance),
        Stage::Idle | Stage::Other(_) => return (None, Vec::new()),
    };
    let is_completed = || is_completed(progress.cluster, cordon_owners, maintenance);
    let is_releasable = maintenance.stage == Stage::Complete && maintenance.has_finalizer && is_completed();
    rejected.report(progress.cluster, maintenance, &mut status);
    if let Some(rejection) = rejection.filter(|_| is_releasable) {
        rejections::report_own(rejection, &mut status);
    }
    let mut events = match maintenance.stage {
        Stage::Drain => events::of_drain(progress, maintenance, &status),
        _ => events::of_new_blockers(maintenance, &status),
    };
    if !maintenance.has_started() {
        status.start_time = Some(whole_seconds(
            maintenance.start_time.unwrap_or(progress.timer.now),
        ));
    }
    if !maintenance.has_started_stage() {
        status.stage_statuses.push(StageStatus {
            name: maintenance.stage.clone(),
            start_timestamp: Some(whole_seconds(progress.timer.now)),
        });
        events.push(MaintenanceEvent::StageStarted {
            maintenance: maintenance.name.clone(),
            stage: maintenance.stage.clone(),
        });
    }
    let action = if status != maintenance.status {
        Some(MaintenanceAction::WriteStatus(Box::new(status)))
    } else if is_releasable {
        events.push(MaintenanceEvent::Completed {
            maintenance: maintenance.name.clone(),
        });
        Some(MaintenanceAction::RemoveFinalizer)
    } else {
        (progress.timer.is_due(expiry(maintenance)) && is_completed()).then_some(MaintenanceAction::Delete)
    };
    (action, events)
}

/// The change of the metadata or the stage that must be made before the maintenance goes on.
fn first_change(
    cordon_owners: &ByNode<CordonOwners>,
    maintenance: &Maintenance<'_>,
) -> Option<MaintenanceAction> {
    let first_node = maintenance.nodes.first();
    let is_uncordoned =
        first_node.is_some_and(|node| cordon_owners[*node].uncordoned.contains(&maintenance.id));
    match maintenance.stage {
        Stage::Cordon | Stage::Drain if maintenance.is_deleting => maintenance
            .has_finalizer
            .then_some(MaintenanceAction::SetStageComplete),
        Stage::Cordon | Stage::Drain if maintenance.binding == NodeBinding::Missing => {
            Some(MaintenanceAction::CompleteWithoutNode)
        }
        // This comes before any new status, which would no longer list the node.
        Stage::Cordon | Stage::Drain if maintenance.returned_node.is_some() => {
            Some(MaintenanceAction::MarkRestored)
        }
        Stage::Cordon | Stage::Drain if !maintenance.has_finalizer => Some(MaintenanceAction::AddFinalizer {
            is_restored: maintenance.has_started(),
        }),
        Stage::Cordon | Stage::Drain if is_uncordoned => Some(MaintenanceAction::SetStageComplete),
        // Remove the finalizer at once: a maintenance in the stage Idle has changed no node, so there is nothing to undo.
        Stage::Idle if maintenance.is_deleting && maintenance.has_finalizer => {
            Some(MaintenanceAction::RemoveFinalizer)
        }
        _ => None,
    }
}

/// When the `ttlSecondsAfterComplete` of a completed maintenance expires, so that the maintenance can be deleted.
fn expiry(maintenance: &Maintenance<'_>) -> Option<Timestamp> {
    let mut stages = maintenance.status.stage_statuses.iter();
    let complete = stages.find(|stage| stage.name == Stage::Complete)?;
    after(
        complete.start_timestamp.as_ref()?.0,
        maintenance.rules.spec.ttl_seconds_after_complete,
    )
    .filter(|_| maintenance.stage == Stage::Complete && !maintenance.is_deleting)
}

/// Whether the cleanup after the maintenance is finished: no node's status annotation names it, and no pod on its nodes has an
/// unfinished EvictionRequest from any maintenance.
///
/// A node's pods are not checked while another maintenance drains the node. Nor are they checked while the node's annotation
/// names a maintenance that is about to start, or that has disappeared without being completed.
fn is_completed(
    cluster: &Cluster<'_>,
    cordon_owners: &ByNode<CordonOwners>,
    maintenance: &Maintenance<'_>,
) -> bool {
    let mut recorded = cluster
        .recorded
        .get(maintenance.name.as_str())
        .into_iter()
        .flatten();
    let nodes = maintenance.nodes.iter().map(|node| &cluster.nodes[*node]);
    let free = nodes.filter(|node| node.drains.is_empty() && cordon_owners[node.id].kept.is_empty());
    !recorded.any(|one| one.is(&maintenance.name, &maintenance.uid))
        && !free.flat_map(|node| &node.pods).any(Pod::is_requested)
}
