//! Plans what to do with nodes under maintenance: a pure function of all maintenances, nodes, pods and requests. It
//! plans for all maintenances together, because those that share nodes wait for each other. Start at [`plan`].
//!
//! # Levels
//!
//! The entries of all drain plans have a common order ([`drydock_drain::plan::PlanPosition`]). The *level* of a node is the last entry it has
//! reached: pods that match it or an earlier entry are requested to leave. Levels are recorded on the node and never
//! move back. A node has *passed* an entry when its level is beyond it, or is that entry and no targeted pod is left.
//! The *current* entry of a maintenance is the first one that not all of its nodes have passed. The level of a node
//! rises to the lowest current entry among the maintenances that drain it, so the slowest plan determines the level of
//! a shared node.
//!
//! # Messages
//!
//! The *governors* of a node are the maintenances whose current entry it has reached. The other maintenances that drain
//! the node are *limited by* them. The message of a maintenance says so while it has not passed its first entry, or
//! when an older maintenance limits it; the message of the node says so when the limited maintenance is older or has
//! passed an entry. A node without targeted pods *waits for* the governors of the nodes that its own governors wait
//! for.
//!
//! # Pods that come back
//!
//! Successors ([`successor`](super::successor)) of a controller that has come back several times are requested to leave
//! with a growing pause after the end of the last one. They count as left. A node is not drained for a short time after
//! the end of a successor, as the next one may follow.

mod blockers;
mod escalation;
mod groups;
mod holds;
mod own_pods;
mod progress;
mod report;
mod requests;
mod returning;
mod taint;
mod vacancies;
mod volumes;

use std::collections::{BTreeSet, HashSet};

use drydock_client::nodemaintenance::{MAX_CORDONED_BEFORE, NodeMaintenanceStatus, Stage, StageStatus};
use drydock_drain::plan::{Rules, after};
use jiff::Timestamp;

use super::model::{
    ClusterState, Maintenance, MaintenanceAction, MaintenanceEvent, NodeFacts, Plan, RecordSource,
};
use crate::cache::node_state::{NodeAction, NodeRecord, Untidy, vanished_message};
use crate::runtime::conditions::whole_seconds;

use blockers::{BlockersByNode, find_blockers};
use holds::{Hold, find_holds};
use progress::DrainProgress;
pub(crate) use report::first_names;
use taint::Taint;

/// Plans what to do. After the plan is executed, the next plan contains nothing to do.
#[must_use]
pub fn plan(state: &ClusterState, now: Timestamp) -> Plan {
    let mut plan = Plan::default();
    let progress = DrainProgress::new(state, now);
    let holds = find_holds(state);
    let taints: Vec<_> = holds
        .iter()
        .enumerate()
        .map(|(index, hold)| taint::decide(&progress, index, hold))
        .collect();
    plan_nodes(&progress, &holds, &taints, &mut plan);
    requests::plan_requests(&progress, &holds, &taints, &mut plan);
    let blockers = find_blockers(&progress);
    for index in 0..state.maintenances.len() {
        plan_maintenance(&progress, &holds, &blockers, index, &mut plan);
    }
    plan.vacancies = vacancies::find(&progress);
    plan.next = plan.next.into_iter().chain(progress.next.get()).min();
    plan.leaving_for = progress.leaving_for;
    plan
}

fn plan_nodes(progress: &DrainProgress<'_>, holds: &[Hold], taints: &[Taint], plan: &mut Plan) {
    let state = progress.state;
    let own_by_node = own_pods::by_node(state);
    let nodes = state.nodes.iter().zip(&progress.nodes);
    for (index, ((node, drain), (hold, taint))) in nodes.zip(holds.iter().zip(taints)).enumerate() {
        let tidy = (node.untidy != Untidy::default()).then_some(NodeAction::Tidy(node.untidy));
        if hold.active.is_empty() {
            let action = plan_unheld(node, hold).or(tidy);
            plan.nodes.extend(action.map(|action| (index, action)));
            continue;
        }
        if hold.is_unrecorded || !hold.uncordoned.is_empty() {
            continue;
        }
        add_fast_forwards(progress, index, node, plan);
        if node.record.is_some() && !node.is_unschedulable {
            plan.events.push(MaintenanceEvent::CordonConflict {
                node: node.name.clone(),
                maintenances: hold.active.iter().map(|one| one.name.clone()).collect(),
            });
        }
        let own = own_by_node.get(&index).map(Vec::as_slice).unwrap_or_default();
        let was_tainted = node
            .record
            .iter()
            .any(|record| taint::is_reached(record.reached.as_ref()) && !record.omits_taint);
        // The rescue of an own pod removes the taint, to let the DaemonSet pods that it needs start.
        let is_lifted = was_tainted && !node.is_tainted && !own.is_empty();
        let is_tainted = taint.is_wanted && !is_lifted;
        let record = NodeRecord {
            maintenances: hold.active.iter().chain(&hold.kept).cloned().collect(),
            targets: progress.targets(index),
            message: progress.node_message(index),
            was_unschedulable: hold.was_unschedulable,
            vanished: hold.vanished.clone(),
            reached: drain.level.clone(),
            complete_on_uncordon: !hold.reverts_uncordon,
            is_selective: match progress.drainers_of(index) {
                [] => node.record.iter().any(|record| record.is_selective),
                _ => progress.plans_of(index).all(Rules::is_selective),
            },
            omits_taint: taint::is_reached(drain.level.as_ref()) && !taint.is_wanted,
            spared_daemon_sets: taint.spared.clone(),
            stalled_since: escalation::stalled_since(progress, index).map(whole_seconds),
            had_claims: drain.had_claims && volumes::timeout(progress, index).is_some(),
            detaching_since: drain.detach.as_ref().map(|detach| whole_seconds(detach.since)),
            groups: drain.groups.clone(),
            has_own_pods: drain.has_own_pods,
            own_pods_before: own
                .iter()
                .filter(|pod| pod.comes_back.is_some() && own_pods::precedes_cordon(state, pod))
                .map(|pod| pod.uid.clone())
                .collect(),
        };
        let is_restored = node.record_source == RecordSource::Recovered;
        if node.record.as_ref() != Some(&record)
            || is_restored
            || !node.is_unschedulable
            || node.is_tainted != is_tainted
        {
            let action = NodeAction::Hold {
                record,
                is_tainted,
                is_restored,
            };
            plan.nodes.push((index, action));
        } else {
            plan.nodes.extend(tidy.map(|action| (index, action)));
        }
    }
}

/// What to do with a node that no active maintenance selects.
fn plan_unheld(node: &NodeFacts, hold: &Hold) -> Option<NodeAction> {
    if hold.kept.is_empty() {
        let was_unschedulable = hold.was_unschedulable;
        let has_traces =
            node.record.is_some() || (node.is_tainted && node.record_source != RecordSource::Damaged);
        return has_traces.then_some(NodeAction::Release { was_unschedulable });
    }
    let record = node.record.as_ref().filter(|_| !hold.vanished.is_empty())?;
    let noted = NodeRecord {
        maintenances: hold.kept.clone(),
        message: vanished_message(&hold.vanished),
        was_unschedulable: hold.was_unschedulable,
        vanished: hold.vanished.clone(),
        ..record.clone()
    };
    (noted != *record).then_some(NodeAction::Note { record: noted })
}

/// Adds an Event for every maintenance that begins to drain the node when its level is already beyond the
/// maintenance's current entry.
fn add_fast_forwards(progress: &DrainProgress<'_>, index: usize, node: &NodeFacts, plan: &mut Plan) {
    let Some(record) = &node.record else { return };
    for drainer in progress.drainers_of(index) {
        let name = progress.name(*drainer);
        let is_new = !record
            .maintenances
            .iter()
            .any(|one| one.name == name && one.stage == Stage::Drain);
        let is_behind = match (progress.current(*drainer), &record.reached) {
            (Some(current), Some(reached)) => current < reached,
            _ => false,
        };
        if is_new && is_behind && !progress.starts_anew(index) {
            plan.events.push(MaintenanceEvent::FastForwarded {
                maintenance: name.to_owned(),
                node: node.name.clone(),
            });
        }
    }
}

fn plan_maintenance(
    progress: &DrainProgress<'_>,
    holds: &[Hold],
    blockers: &BlockersByNode<'_>,
    index: usize,
    plan: &mut Plan,
) {
    let state = progress.state;
    let Some(maintenance) = state.maintenances.get(index) else {
        return;
    };
    let mut status = maintenance.status.clone();
    status.selected_nodes = Some(report::wire_count(
        maintenance.nodes.len() + maintenance.withheld.len(),
    ));
    let hold = maintenance.nodes.first().and_then(|node| holds.get(*node));
    let is_uncordoned = hold.is_some_and(|hold| hold.uncordoned.contains(&index));
    match maintenance.stage {
        Stage::Cordon | Stage::Drain if maintenance.is_deleting => {
            if maintenance.has_finalizer {
                plan.maintenances
                    .push((index, MaintenanceAction::SetStageComplete));
            }
            return;
        }
        Stage::Cordon | Stage::Drain if !maintenance.has_finalizer => {
            let is_restored = maintenance.has_started();
            let action = MaintenanceAction::AddFinalizer { is_restored };
            plan.maintenances.push((index, action));
            return;
        }
        Stage::Cordon | Stage::Drain if is_uncordoned => {
            plan.maintenances
                .push((index, MaintenanceAction::SetStageComplete));
            return;
        }
        Stage::Cordon => {
            status.cordoned_before = cordoned_before(state, holds, maintenance);
            status.node_statuses = report::node_statuses(progress, &maintenance.nodes);
            status.blockers = blockers::withheld(maintenance, progress.now);
            plan.events
                .extend(report::new_blockers(maintenance, &status.blockers));
        }
        Stage::Drain => {
            status.cordoned_before = cordoned_before(state, holds, maintenance);
            let events = report::report_drain(progress, blockers, index, maintenance, &mut status);
            plan.events.extend(events);
            escalation::announce(progress, maintenance, plan);
        }
        Stage::Complete => {
            report::report_completion(progress, blockers, maintenance, &mut status);
            keep_lost_nodes(state, maintenance, &mut status);
        }
        // It has touched nothing.
        Stage::Idle if maintenance.is_deleting && maintenance.has_finalizer => {
            plan.maintenances
                .push((index, MaintenanceAction::RemoveFinalizer));
            return;
        }
        Stage::Idle | Stage::Other(_) => return,
    }
    if !maintenance.has_started_stage() {
        status.stage_statuses.push(StageStatus {
            name: maintenance.stage.clone(),
            start_timestamp: Some(whole_seconds(progress.now)),
        });
        plan.events.push(MaintenanceEvent::StageStarted {
            maintenance: maintenance.name.clone(),
            stage: maintenance.stage.clone(),
        });
    }
    if status != maintenance.status {
        let action = MaintenanceAction::WriteStatus(Box::new(status));
        plan.maintenances.push((index, action));
    } else if maintenance.stage == Stage::Complete
        && maintenance.has_finalizer
        && is_completed(progress, holds, maintenance)
    {
        plan.events.push(MaintenanceEvent::Completed {
            maintenance: maintenance.name.clone(),
        });
        plan.maintenances
            .push((index, MaintenanceAction::RemoveFinalizer));
    } else if progress.is_due(expiry(maintenance)) && is_completed(progress, holds, maintenance) {
        plan.maintenances.push((index, MaintenanceAction::Delete));
    }
}

/// When a completed maintenance is deleted.
fn expiry(maintenance: &Maintenance) -> Option<Timestamp> {
    let mut stages = maintenance.status.stage_statuses.iter();
    let complete = stages.find(|stage| stage.name == Stage::Complete)?;
    after(
        complete.start_timestamp.as_ref()?.0,
        maintenance.rules.spec.ttl_seconds_after_complete,
    )
    .filter(|_| maintenance.stage == Stage::Complete && !maintenance.is_deleting)
}

/// The selected nodes that were unschedulable before their first maintenance.
fn cordoned_before(state: &ClusterState, holds: &[Hold], maintenance: &Maintenance) -> Vec<String> {
    let names: BTreeSet<&str> = maintenance
        .nodes
        .iter()
        .filter(|index| holds.get(**index).is_some_and(|hold| hold.was_unschedulable))
        .filter_map(|index| Some(state.nodes.get(*index)?.name.as_str()))
        .collect();
    names
        .into_iter()
        .take(MAX_CORDONED_BEFORE)
        .map(str::to_owned)
        .collect()
}

/// Leaves those nodes in the status of a completing maintenance whose record was lost and that are to be released.
fn keep_lost_nodes(state: &ClusterState, maintenance: &Maintenance, status: &mut NodeMaintenanceStatus) {
    if status.node_statuses.is_empty() {
        return;
    }
    let before = maintenance.cordoned_before();
    let lost: HashSet<&str> = state
        .nodes
        .iter()
        .filter(|node| !maintenance.withheld.contains_key(&node.name))
        .filter(|node| node.record.is_none() || node.record_source == RecordSource::Recovered)
        .filter(|node| node.is_tainted || (node.is_unschedulable && !before.contains(node.name.as_str())))
        .map(|node| node.name.as_str())
        .collect();
    status
        .node_statuses
        .retain(|node| lost.contains(node.node_ref.name.as_str()));
}

/// Whether the maintenance holds no node any more, and no request made for it is left on its nodes.
fn is_completed(progress: &DrainProgress<'_>, holds: &[Hold], maintenance: &Maintenance) -> bool {
    let state = progress.state;
    let holds_nodes = state
        .nodes
        .iter()
        .filter_map(|node| node.record.as_ref())
        .any(|record| {
            let mut names = record.maintenances.iter();
            names.any(|one| one.is(&maintenance.name, &maintenance.uid))
        });
    let is_free = |node: usize| {
        progress.drainers_of(node).is_empty() && holds.get(node).is_some_and(|hold| hold.kept.is_empty())
    };
    let has_requests = state.pods.iter().any(|pod| {
        let request = state.requests.get(&pod.uid);
        maintenance.selects(pod.node)
            && is_free(pod.node)
            && request.is_some_and(|request| request.is_active_for_maintenance())
    });
    !holds_nodes && !has_requests
}

#[cfg(test)]
mod tests;
