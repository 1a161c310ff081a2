//! Computes how far each node has advanced through the drain plans of its NodeMaintenances. An *entry* is one step of a drain
//! plan.
//!
//! The entries of all drain plans have a common order ([`PlanPosition`]). A pod is *targeted*, and so due for eviction, if it
//! matches the entry that its node has *reached*, or an earlier entry. The reached entry is recorded on the node, and the next
//! plan normally continues from there. A node has *passed* an entry when it has reached a later entry, or has nothing left to
//! wait for at this one. The *current* entry of a maintenance is the first entry that one of its nodes has neither passed nor
//! timed out on.
//!
//! A node advances to the lowest current entry among the maintenances that drain it, so the slowest plan sets the pace of a
//! shared node. A maintenance *limits* the other maintenances on a node once the node has reached that maintenance's current
//! entry.

use std::collections::{BTreeMap, BTreeSet};

use drydock_client::nodemaintenance::{DrainPlanEntry, PodType};
use drydock_drain::plan::{DrainRules, PlanPosition, after};
use jiff::Timestamp;

use super::cluster::{Cluster, Drain, Maintenance, Node};
use super::ids::{ByMaintenance, ByNode, MaintenanceId, NodeId};
use super::remaining::Remaining;
use super::timer::Timer;

/// A node at the entry that it has reached.
#[derive(Debug, Clone, Copy)]
pub(super) struct NodeProgress<'a> {
    pub(super) node: &'a Node<'a>,
    pub(super) remaining: &'a Remaining<'a>,
    pub(super) reached: Option<&'a PlanPosition>,
}

impl NodeProgress<'_> {
    /// Whether the node still waits for a targeted pod, or for a volume to detach.
    pub(super) fn has_targets(&self) -> bool {
        self.remaining.has_targets_at(self.reached)
    }

    /// Whether targeted pods are left, and all of them are stalled. Stalled pods are those that a PDB blocks, recreated pods
    /// whose eviction waits for a backoff, and pods of an EvictionHook's Job that the drain lets finish.
    pub(super) fn is_stalled(&self) -> bool {
        self.remaining.is_stalled_at(self.reached)
    }

    /// Whether the drain no longer waits for any pod or volume on the node. False while the node is flagged as `unconfirmed`, as
    /// after a consistent read that failed or contradicted the cache.
    pub(super) fn is_vacated(&self) -> bool {
        self.remaining.is_empty() && self.node.unconfirmed.is_none()
    }

    /// Until when the drain waits for load balancers to stop sending traffic to the node. `None` until the node is vacated.
    pub(super) fn awaits_load_balancers(&self) -> Option<Timestamp> {
        self.remaining
            .exclusion?
            .waits_until
            .filter(|_| self.is_vacated())
    }

    pub(super) fn is_drained(&self) -> bool {
        self.is_vacated() && self.awaits_load_balancers().is_none()
    }

    /// Whether the node is drained, and the cache shows it as cordoned. A planned cordon is not enough, because its write may
    /// fail.
    pub(super) fn is_out_of_service(&self) -> bool {
        self.is_drained() && self.node.is_unschedulable
    }

    pub(super) fn has_passed(&self, entry: &PlanPosition) -> bool {
        let is_done = !self.has_targets() && self.node.unconfirmed.is_none();
        self.reached > Some(entry) || (self.reached == Some(entry) && is_done)
    }

    /// Whether the node is at this entry and [has been stalled](Self::is_stalled) for `entryTimeoutSeconds`, so that a later
    /// entry may start early. The stall may have begun at an earlier entry. False if the drain plan has no later entry for the
    /// pod type `Default`.
    fn has_timed_out(&self, rules: &DrainRules, entry: &PlanPosition, timer: &Timer) -> bool {
        let Some(since) = self.node.stalled_since().filter(|_| self.is_stalled()) else {
            return false;
        };
        let mut entries = rules.entries.iter();
        self.reached == Some(entry)
            && self.node.unconfirmed.is_none()
            && entries.any(|later| later.position > *entry && later.wire.pod_type == PodType::Default)
            && timer.is_due(after(since, rules.entry_timeout_seconds()))
    }

    /// The reached entries, merged for the node's annotation and the maintenance's status. The result has at most one entry for
    /// each pair of pod type and selector, with the highest priority that was reached.
    pub(super) fn drain_targets(&self) -> Vec<DrainPlanEntry> {
        let planned = self.node.rules().flat_map(|rules| &rules.entries);
        let planned = planned.map(|entry| (entry, Some(&entry.position) <= self.reached));
        let recorded = self.node.recorded_targets.iter().map(|entry| (entry, true));
        // By pod type and selector: the highest priority reached, and the entry.
        let mut priorities: BTreeMap<(usize, &str), i32> = BTreeMap::new();
        let mut wires: BTreeMap<(usize, &str), &DrainPlanEntry> = BTreeMap::new();
        for (entry, is_reached) in planned.chain(recorded) {
            let selection = (entry.position.pod_type, entry.position.selector.as_str());
            wires.entry(selection).or_insert(&entry.wire);
            if is_reached {
                let priority = priorities.entry(selection).or_insert(entry.position.priority);
                *priority = (*priority).max(entry.position.priority);
            }
        }
        wires
            .into_iter()
            .filter_map(|(selection, wire)| {
                let unselective = priorities.get(&(selection.0, ""));
                let pod_priority = *priorities.get(&selection).max(unselective)?;
                Some(DrainPlanEntry {
                    pod_priority,
                    ..wire.clone()
                })
            })
            .collect()
    }
}

/// How far each node and each maintenance has advanced through the drain plans.
#[derive(Debug)]
pub(super) struct EntryProgress<'a> {
    cluster: &'a Cluster<'a>,
    reached: ByNode<Option<&'a PlanPosition>>,
    /// For each maintenance: the number of its entries that every one of its nodes has passed or timed out on.
    passed: ByMaintenance<usize>,
}

impl<'a> EntryProgress<'a> {
    /// Advances the nodes from their recorded entries until none can go further.
    pub(super) fn advance(
        cluster: &'a Cluster<'a>,
        remaining: &ByNode<Remaining<'a>>,
        timer: &Timer,
    ) -> Self {
        let mut entries = Self {
            cluster,
            reached: cluster.nodes.map(Node::resumed_entry),
            passed: cluster.maintenances.map(|_| 0),
        };
        loop {
            entries.passed = cluster
                .maintenances
                .map(|one| entries.count_passed(one, remaining, timer));
            let mut has_advanced = false;
            for node in cluster.nodes.iter() {
                let allowed = entries.allowed(node);
                if allowed > entries.reached[node.id] {
                    entries.reached[node.id] = allowed;
                    has_advanced = true;
                }
            }
            if !has_advanced {
                return entries;
            }
        }
    }

    fn count_passed(
        &self,
        maintenance: &Maintenance<'_>,
        remaining: &ByNode<Remaining<'a>>,
        timer: &Timer,
    ) -> usize {
        if !maintenance.is_draining() || maintenance.nodes.is_empty() {
            return 0;
        }
        let rules = &*maintenance.rules;
        let passed = rules.entries.iter().take_while(|entry| {
            maintenance.nodes.iter().all(|node| {
                let node = self.node(*node, remaining);
                node.has_passed(&entry.position) || node.has_timed_out(rules, &entry.position, timer)
            })
        });
        passed.count()
    }

    /// The entry that the node may advance to: the lowest current entry of its drains. If every drain has passed all its entries,
    /// it is the highest entry of any of them.
    fn allowed(&self, node: &Node<'a>) -> Option<&'a PlanPosition> {
        let lowest = node.drains.iter().filter_map(|drain| self.current(*drain)).min();
        lowest.or_else(|| {
            node.rules()
                .filter_map(|rules| Some(&rules.entries.last()?.position))
                .max()
        })
    }

    pub(super) fn node<'b>(&'b self, id: NodeId, remaining: &'b ByNode<Remaining<'a>>) -> NodeProgress<'b> {
        NodeProgress {
            node: &self.cluster.nodes[id],
            remaining: &remaining[id],
            reached: self.reached[id],
        }
    }

    pub(super) fn reached(&self, node: NodeId) -> Option<&'a PlanPosition> {
        self.reached[node]
    }

    /// The current entry of a maintenance; `None` when it has passed all.
    pub(super) fn current<'b>(&self, drain: Drain<'b>) -> Option<&'b PlanPosition> {
        Some(&drain.facts.rules.entries.get(self.passed[drain.id])?.position)
    }

    /// Whether the maintenance has passed at least one entry.
    pub(super) fn has_passed_any(&self, maintenance: MaintenanceId) -> bool {
        self.passed[maintenance] > 0
    }

    /// The maintenances that limit the others on this node: those whose current entry is at or before the entry that the node has
    /// reached.
    pub(super) fn limiting(&self, node: NodeId) -> BTreeSet<MaintenanceId> {
        let is_reached = |entry| Some(entry) <= self.reached[node];
        let drains = self.cluster.nodes[node].drains.iter();
        let limiting = drains.filter(|drain| self.current(**drain).is_some_and(is_reached));
        limiting.map(|drain| drain.id).collect()
    }

    /// The maintenances that `maintenance` waits for, which can include itself. They are the limiting maintenances on those of
    /// its nodes that have not passed the current entry of `maintenance`.
    pub(super) fn awaited(
        &self,
        maintenance: &Maintenance<'_>,
        remaining: &ByNode<Remaining<'a>>,
    ) -> BTreeSet<MaintenanceId> {
        let Some(current) = self
            .current(maintenance.as_drain())
            .filter(|_| maintenance.is_draining())
        else {
            return BTreeSet::new();
        };
        let nodes = maintenance.nodes.iter();
        let behind = nodes.filter(|node| !self.node(**node, remaining).has_passed(current));
        behind.flat_map(|node| self.limiting(*node)).collect()
    }
}
