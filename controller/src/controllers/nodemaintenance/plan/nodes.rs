//! Plans the write to a node: its cordon, its drain taint, its labels, and its *record*, the annotation that stores the state of
//! its NodeMaintenances. The *drain taint* keeps DaemonSet pods off the node. A maintenance is *active* while it keeps its nodes
//! cordoned.

use drydock_client::nodemaintenance::Stage;
use drydock_drain::plan::DrainRules;
use jiff::Timestamp;

use super::cluster::Node;
use super::cordon_owners::CordonOwners;
use super::entries::NodeProgress;
use super::progress::Progress;
use super::taint::{self, TaintDecision};
use super::{own_pods, report, volumes};
use crate::cache::node_state::{NodeAction, NodeRecord, OutdatedMetadata, vanished_message};
use crate::controllers::nodemaintenance::model::{LoadBalancing, MaintenanceEvent, RecordSource};
use crate::runtime::conditions::whole_seconds;

pub(super) fn plan(
    progress: &Progress<'_>,
    node: &Node<'_>,
    owners: &CordonOwners,
    taint: &TaintDecision,
    is_excluded: bool,
) -> (Option<NodeAction>, Vec<MaintenanceEvent>) {
    let fix_metadata = (node.stale_metadata != OutdatedMetadata::default())
        .then_some(NodeAction::FixMetadata(node.stale_metadata));
    if owners.active.is_empty() {
        return (plan_unselected(node, owners).or(fix_metadata), Vec::new());
    }
    if owners.awaits_cordoned_before || !owners.uncordoned.is_empty() {
        return (None, Vec::new());
    }
    let mut events = fast_forwards(progress, node);
    if node.record.is_some() && !node.is_unschedulable {
        events.push(MaintenanceEvent::CordonConflict {
            node: node.name.clone(),
            maintenances: owners.active.iter().map(|one| one.name.clone()).collect(),
        });
    }
    let mut recorded = node.record.iter();
    let was_tainted =
        recorded.any(|record| taint::is_reached(record.reached.as_ref()) && !record.omits_taint);
    // Do not restore a removed drain taint while one of Drydock's own pods is on the node. `nodemaintenance::own_pods::rescue`
    // may have removed the taint on purpose, so that the CSI or CNI DaemonSet pods that Drydock's pod needs can start.
    let is_taint_removed =
        was_tainted && !node.is_tainted && !own_pods::running(progress.cluster.state, node).is_empty();
    let is_tainted = taint.is_wanted && !is_taint_removed;
    let record = record(progress, node, owners, taint, is_excluded);
    let is_restored = node.record_source == RecordSource::Recovered;
    if node.record.as_ref() == Some(&record)
        && !is_restored
        && node.is_unschedulable
        && node.is_tainted == is_tainted
        && is_excluded == (node.load_balancing == LoadBalancing::Excluded)
    {
        return (fix_metadata, events);
    }
    let action = NodeAction::Cordon {
        record,
        is_tainted,
        is_restored,
    };
    (Some(action), events)
}

/// The new record, for the status annotation of a node that an active maintenance selects.
fn record(
    progress: &Progress<'_>,
    node: &Node<'_>,
    owners: &CordonOwners,
    taint: &TaintDecision,
    is_excluded: bool,
) -> NodeRecord {
    let one = progress.node(node.id);
    let remaining = one.remaining;
    let own = own_pods::running(progress.cluster.state, node).into_iter();
    NodeRecord {
        maintenances: owners.active.iter().chain(&owners.kept).cloned().collect(),
        targets: progress.drain_targets[node.id].clone(),
        message: report::node_message(progress, one),
        was_unschedulable: owners.was_unschedulable,
        vanished: owners.vanished.clone(),
        reached: one.reached.cloned(),
        complete_on_uncordon: !owners.reverts_uncordon,
        is_selective: if node.drains.is_empty() {
            node.record.iter().any(|record| record.is_selective)
        } else {
            node.rules().all(DrainRules::is_selective)
        },
        omits_taint: taint::is_reached(one.reached) && !taint.is_wanted,
        uses_gate: if node.drains.is_empty() {
            node.record.iter().any(|record| record.uses_gate)
        } else {
            taint::uses_gate(node)
        },
        spared_daemon_sets: taint.spared.clone(),
        stalled_since: stalled_since(one, progress.timer.now).map(whole_seconds),
        had_claims: remaining.had_pvcs && volumes::timeout(node).is_some(),
        detaching_since: remaining
            .detach
            .as_ref()
            .map(|detach| whole_seconds(detach.since)),
        groups: progress.groups.begun[node.id].clone(),
        excluded_since: remaining
            .exclusion
            .map(|exclusion| whole_seconds(exclusion.since)),
        is_excluded,
        has_own_pods: remaining.own.any(),
        own_pods_before: own
            .filter(|pod| pod.comes_back.is_some() && own_pods::precedes_cordon(node, *pod))
            .map(|pod| pod.uid.clone())
            .collect(),
    }
}

/// When the node's drain became stalled. `entryTimeoutSeconds` counts from that time. `None` if the drain is not stalled, or none
/// of the node's maintenances has that timeout.
///
/// A drain is stalled while its current step waits only for stalled pods. Those are pods that a PDB blocks, recreated pods whose
/// eviction waits for a backoff, and pods of an EvictionHook's Job that the drain lets finish.
fn stalled_since(one: NodeProgress<'_>, now: Timestamp) -> Option<Timestamp> {
    let has_timeout = one
        .node
        .rules()
        .any(|rules| rules.entry_timeout_seconds().is_some());
    (one.is_stalled() && has_timeout).then(|| one.node.stalled_since().unwrap_or(now))
}

/// What to do with a node that no active maintenance selects.
fn plan_unselected(node: &Node<'_>, owners: &CordonOwners) -> Option<NodeAction> {
    if owners.kept.is_empty() {
        let was_unschedulable = owners.was_unschedulable;
        let is_tainted_or_excluded = node.is_tainted || node.load_balancing == LoadBalancing::Excluded;
        let has_traces =
            node.record.is_some() || (is_tainted_or_excluded && node.record_source != RecordSource::Corrupt);
        return has_traces.then_some(NodeAction::Release { was_unschedulable });
    }
    let record = node.record.as_ref().filter(|_| !owners.vanished.is_empty())?;
    let noted = NodeRecord {
        maintenances: owners.kept.clone(),
        message: vanished_message(&owners.vanished),
        was_unschedulable: owners.was_unschedulable,
        vanished: owners.vanished.clone(),
        ..record.clone()
    };
    (noted != *record).then_some(NodeAction::WriteRecord { record: noted })
}

/// A `FastForwarded` Event for each maintenance that joins the node's drain late, when the node is already at a later step of the
/// drain plan than that maintenance.
fn fast_forwards(progress: &Progress<'_>, node: &Node<'_>) -> Vec<MaintenanceEvent> {
    let Some(record) = node.resumed else {
        return Vec::new();
    };
    let skipping = node.drains.iter().filter(|drain| {
        let mut named = record.maintenances.iter();
        let current = progress.entries.current(**drain);
        !named.any(|one| one.name == drain.facts.name && one.stage == Stage::Drain)
            && current.is_some_and(|current| Some(current) < record.reached.as_ref())
    });
    skipping
        .map(|drain| MaintenanceEvent::FastForwarded {
            maintenance: drain.facts.name.clone(),
            node: node.name.clone(),
        })
        .collect()
}
