//! Computes the status of a NodeMaintenance at each stage.
//!
//! A node's *record* is the annotation that names the node's maintenances and says whether the node was schedulable before them.

use std::collections::{BTreeSet, HashSet};

use drydock_client::nodemaintenance::{
    DRAINED, DrainStatus, MAX_CORDONED_BEFORE, MAX_LEFT_OUT_NODES, NodeMaintenanceStatus, NodeReference,
    NodeStatus,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

use super::blockers::{self, Blockers};
use super::cluster::{Cluster, Maintenance};
use super::cordon_owners::CordonOwners;
use super::entries::NodeProgress;
use super::ids::ByNode;
use super::progress::Progress;
use super::report;
use crate::runtime::conditions::{set_condition, whole_seconds};

/// The most bytes that `status.nodeStatuses` may take. It keeps a NodeMaintenance well below drydock-apiserver's size limit.
const MAX_NODE_STATUS_BYTES: usize = 600 * 1024;

pub(super) fn of_cordon(
    progress: &Progress<'_>,
    cordon_owners: &ByNode<CordonOwners>,
    maintenance: &Maintenance<'_>,
) -> NodeMaintenanceStatus {
    NodeMaintenanceStatus {
        selected_nodes: Some(selected_nodes(maintenance)),
        left_out_nodes: maintenance
            .left_out_nodes
            .iter()
            .take(MAX_LEFT_OUT_NODES)
            .cloned()
            .collect(),
        cordoned_before: cordoned_before(progress.cluster, cordon_owners, maintenance),
        node_statuses: node_statuses(progress, maintenance),
        blockers: blockers::of_skipped_nodes(maintenance, progress.timer.now),
        ..maintenance.status.clone()
    }
}

pub(super) fn of_drain(
    progress: &Progress<'_>,
    cordon_owners: &ByNode<CordonOwners>,
    blockers: &Blockers<'_>,
    maintenance: &Maintenance<'_>,
) -> NodeMaintenanceStatus {
    let mut status = of_cordon(progress, cordon_owners, maintenance);
    let nodes = progress.nodes_of(maintenance);
    let slowest = nodes.iter().min_by_key(|one| one.reached);
    status.drained_nodes = Some(wire_count(
        nodes.iter().filter(|one| one.is_out_of_service()).count(),
    ));
    status.drain_status = Some(DrainStatus {
        reached_drain_targets: slowest.map_or_default(|one| progress.drain_targets[one.node.id].clone()),
        drain_message: report::maintenance_message(progress, maintenance),
        pods_pending_eviction_request: nodes.iter().map(|one| one.remaining.pending).sum(),
        active_eviction_requests: nodes.iter().map(|one| one.remaining.requested).sum(),
    });
    status.blockers = blockers::of_drain(progress, blockers, maintenance);
    let (state, reason, message) = report::drained_condition(progress, maintenance);
    let condition = Condition {
        type_: DRAINED.to_owned(),
        status: state.to_owned(),
        reason: reason.to_owned(),
        message,
        observed_generation: maintenance.generation,
        last_transition_time: whole_seconds(progress.timer.now),
    };
    set_condition(&mut status.conditions, condition);
    status
}

pub(super) fn of_completion(
    progress: &Progress<'_>,
    blockers: &Blockers<'_>,
    maintenance: &Maintenance<'_>,
) -> NodeMaintenanceStatus {
    let mut status = maintenance.status.clone();
    status.selected_nodes = Some(selected_nodes(maintenance));
    status.drain_status = None;
    status.drained_nodes = status.drained_nodes.min(status.selected_nodes);
    let nodes = maintenance.nodes.iter().copied();
    let awaited =
        nodes.filter(|node| maintenance.has_finalizer && progress.cluster.nodes[*node].drains.is_empty());
    status.blockers = blockers::oldest(blockers, awaited);
    let mut conditions = status.conditions.iter_mut();
    if let Some(condition) = conditions.find(|one| one.type_ == DRAINED && one.reason == "Draining") {
        "Completed".clone_into(&mut condition.reason);
        "The maintenance was completed before its nodes were drained.".clone_into(&mut condition.message);
        condition.observed_generation = maintenance.generation;
    }
    if !status.node_statuses.is_empty() {
        let lost = lost_nodes(progress.cluster, maintenance);
        status
            .node_statuses
            .retain(|node| lost.contains(node.node_ref.name.as_str()));
    }
    status
}

/// The nodes that have no stored record, but may still have to be uncordoned or untainted. A completing maintenance does not drop
/// such a node from `status.nodeStatuses`, because the lost record is rebuilt from that list.
fn lost_nodes<'a>(cluster: &'a Cluster<'_>, maintenance: &Maintenance<'_>) -> HashSet<&'a str> {
    let before = maintenance.cordoned_before();
    cluster
        .unrecorded
        .iter()
        .filter(|node| maintenance.may_change(node))
        .filter(|node| node.is_tainted || (node.is_unschedulable && !before.contains(node.name.as_str())))
        .map(|node| node.name.as_str())
        .collect()
}

/// The selected nodes that were unschedulable before their first maintenance, up to `MAX_CORDONED_BEFORE`.
fn cordoned_before(
    cluster: &Cluster<'_>,
    cordon_owners: &ByNode<CordonOwners>,
    maintenance: &Maintenance<'_>,
) -> Vec<String> {
    let cordoned = maintenance
        .nodes
        .iter()
        .filter(|node| cordon_owners[**node].was_unschedulable);
    let names: BTreeSet<&String> = cordoned.map(|node| &cluster.nodes[*node].name).collect();
    names.into_iter().take(MAX_CORDONED_BEFORE).cloned().collect()
}

/// The statuses of as many nodes as fit into `MAX_NODE_STATUS_BYTES`. Nodes that wait for a pod or a volume at their current step
/// come first, and drained nodes last.
///
/// Only nodes whose record names this maintenance are listed, so that a listed node without a record shows a loss or a restore.
/// The record of another maintenance proves nothing: that one may end before this one has cordoned the node.
fn node_statuses(progress: &Progress<'_>, maintenance: &Maintenance<'_>) -> Vec<NodeStatus> {
    fn order<'a>(one: &NodeProgress<'a>) -> (bool, bool, &'a str) {
        (one.is_drained(), !one.has_targets(), &one.node.facts.name)
    }
    let mut nodes = progress.nodes_of(maintenance);
    nodes.retain(|one| one.node.facts.records(maintenance.facts));
    nodes.sort_by_key(order);
    let mut bytes = 0;
    nodes
        .into_iter()
        .map(|one| NodeStatus {
            node_ref: NodeReference {
                name: one.node.name.clone(),
            },
            drain_targets: progress.drain_targets[one.node.id].clone(),
            drain_message: report::node_message(progress, one),
            pods_pending_eviction_request: one.remaining.pending,
            active_eviction_requests: one.remaining.requested,
        })
        .take_while(|status| {
            bytes += serde_json::to_vec(status).map_or(0, |json| json.len() + 1);
            bytes <= MAX_NODE_STATUS_BYTES
        })
        .collect()
}

fn selected_nodes(maintenance: &Maintenance<'_>) -> i32 {
    wire_count(maintenance.nodes.len() + maintenance.skipped_nodes.len())
}

/// A count as the API's int32.
fn wire_count(count: usize) -> i32 {
    i32::try_from(count).unwrap_or(i32::MAX)
}
