//! Rebuilds a node's lost *record* from the status of the node's maintenances. A pure function.
//!
//! The record is the node annotation that names the node's maintenances and stores the progress of its drain.
//!
//! A maintenance lists a node in its status only after the node has a record. So a listed node without a record has lost it or
//! is a new node of the same name, unless it has just been returned to service. Without recovery the drain would start again, and
//! it would be unknown whether the node was schedulable before.

use std::collections::{HashMap, HashSet};

use drydock_client::nodemaintenance::{DrainPlanEntry, Stage};
use drydock_drain::plan::{PlanEntry, PlanPosition, entries};

use crate::cache::node_state::{NodeRecord, RecordedMaintenance};
use crate::controllers::nodemaintenance::model::{ClusterState, Maintenance, RecordSource};

/// Fills in `record` for each node that has lost it while a maintenance still needs it.
pub(crate) fn recover_records(state: &mut ClusterState) {
    let lost: HashMap<&str, usize> = state
        .nodes
        .iter()
        .enumerate()
        .filter(|(_, node)| node.record.is_none())
        .map(|(index, node)| (node.name.as_str(), index))
        .collect();
    if lost.is_empty() {
        return;
    }
    let mut recovered: HashMap<usize, NodeRecord> = HashMap::new();
    for maintenance in &state.maintenances {
        let cordoned_before = maintenance.cordoned_before();
        for status in &maintenance.status.node_statuses {
            let name = status.node_ref.name.as_str();
            let Some(index) = lost.get(name).copied() else {
                continue;
            };
            if !should_recover(state, maintenance, &cordoned_before, index) {
                continue;
            }
            let record = recovered.entry(index).or_default();
            record.maintenances.push(RecordedMaintenance {
                name: maintenance.name.clone(),
                uid: maintenance.uid.clone(),
                stage: maintenance.stage.clone(),
            });
            record.targets.extend(status.drain_targets.iter().cloned());
            record.reached = record
                .reached
                .take()
                .max(last_reached(&maintenance.rules.entries, &status.drain_targets));
            record.is_selective |= maintenance.rules.is_selective();
            // Trust `cordonedBefore` only if the node is still unschedulable. A schedulable node is either a new node of the same
            // name, or was uncordoned on purpose.
            let is_unschedulable = state.nodes.get(index).is_some_and(|node| node.is_unschedulable);
            record.was_unschedulable |= is_unschedulable && cordoned_before.contains(name);
        }
    }
    for (index, record) in recovered {
        if let Some(node) = state.nodes.get_mut(index) {
            node.record = Some(record);
            node.record_source = RecordSource::Recovered;
        }
    }
}

/// Whether to recover the record of a node that the maintenance's status lists.
///
/// A maintenance that is cordoning or draining must still select the node. For a completing maintenance, the node must still have
/// the drain taint or that maintenance's cordon.
fn should_recover(
    state: &ClusterState,
    maintenance: &Maintenance,
    cordoned_before: &HashSet<&str>,
    index: usize,
) -> bool {
    let node = state.nodes.get(index);
    let Some(node) = node.filter(|node| maintenance.may_change(node)) else {
        return false;
    };
    if maintenance.is_active() {
        return maintenance.selects(index);
    }
    // Do not check the selector here. Once the stage Complete has started, the status lists only the maintenance's nodes that
    // have lost their record.
    let is_cordoned_by_it = node.is_unschedulable && !cordoned_before.contains(node.name.as_str());
    maintenance.stage == Stage::Complete
        && maintenance.has_started_stage()
        && (node.is_tainted || is_cordoned_by_it)
}

/// How far the node's drain had got: the last step of the drain plan that the node's `drainTargets` cover.
fn last_reached(plan: &[PlanEntry], targets: &[DrainPlanEntry]) -> Option<PlanPosition> {
    let targets = entries(targets);
    plan.iter()
        .rev()
        .map(|entry| &entry.position)
        .find(|position| {
            targets.iter().map(|target| &target.position).any(|target| {
                target.pod_type == position.pod_type
                    && target.selector == position.selector
                    && target.priority >= position.priority
            })
        })
        .cloned()
}
