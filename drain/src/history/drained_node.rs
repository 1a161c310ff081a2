//! A node that is being drained, and its entry in the drain history. A *maintenance* is a NodeMaintenance.

use std::collections::BTreeSet;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Node;

use super::record::{DrainRecord, History};
use crate::maintenance::node_record::record;
use crate::node_drain::{drainer_name, signaled_at};

/// How many maintenances a `DrainedNode` lists at most.
const MAX_MAINTENANCES: usize = 4;

/// How long ago a drain that is under way was last noted as such, at most.
const LONGEST_TICK: SignedDuration = SignedDuration::from_secs(3);

/// A node that is being drained.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DrainedNode {
    /// The node's name.
    pub node: String,
    /// The name of the program that drains the node.
    pub drainer: String,
    /// When the node was cordoned, tainted or deleted for this drain, if that is known.
    pub signaled_at: Option<Timestamp>,
    /// The maintenances that drain the node, up to `MAX_MAINTENANCES`.
    pub maintenances: BTreeSet<String>,
    /// The NodeRollout that created one of those maintenances.
    pub rollout: Option<String>,
}

impl DrainedNode {
    /// The drain of this node; `None` for a node in service. `rollout_of` looks up the NodeRollout that created a maintenance.
    pub fn of(node: &Node, rollout_of: impl Fn(&str) -> Option<String>) -> Option<Self> {
        let drainer = drainer_name(node)?.to_owned();
        let node_record = record(node).unwrap_or_default();
        let maintenances = node_record.drainers().take(MAX_MAINTENANCES);
        let maintenances: BTreeSet<_> = maintenances.map(|one| one.name.clone()).collect();
        Some(Self {
            node: node.metadata.name.clone()?,
            drainer,
            signaled_at: signaled_at(node),
            rollout: maintenances.iter().find_map(|name| rollout_of(name)),
            maintenances,
        })
    }

    /// Whether `drain`, one of this node's entries in the history, describes the drain that is going on now.
    pub(super) fn continues(&self, drain: &DrainRecord) -> bool {
        // Until a node has its cordon taint, each write of its record moves the time of its cordon.
        let is_rewritten = |signaled: Timestamp| {
            !self.maintenances.is_empty()
                && drain.is_unfinished
                && signaled.duration_since(drain.ended_at()) <= LONGEST_TICK
        };
        drain.drainer == self.drainer
            && (drain.maintenances == self.maintenances
                || !drain.maintenances.is_disjoint(&self.maintenances))
            && self
                .signaled_at
                .is_none_or(|signaled| signaled <= drain.ended || is_rewritten(signaled))
    }

    /// The start of the drain, given the creation time of one of its EvictionRequests. A request can be older than the drain, so
    /// the result is never before `signaled_at`.
    pub(super) fn drain_start(&self, requested: Timestamp) -> Timestamp {
        self.signaled_at
            .map_or(requested, |signaled| requested.max(signaled))
    }
}

impl History {
    /// The history's entry for the node's current drain. If there is none, adds one that starts at `now`.
    pub(super) fn drain_entry(
        &mut self,
        drained_node: &DrainedNode,
        now: Timestamp,
    ) -> Option<&mut DrainRecord> {
        let latest = self
            .drains
            .iter()
            .rposition(|drain| drain.node == drained_node.node);
        let same = latest.filter(|index| {
            self.drains
                .get(*index)
                .is_some_and(|one| drained_node.continues(one))
        });
        let index = same.unwrap_or(self.drains.len());
        if same.is_none() {
            self.drains.push(DrainRecord {
                node: drained_node.node.clone(),
                drainer: drained_node.drainer.clone(),
                started: now,
                // `ended` must not be earlier than `signaled_at`, or `continues` would reject this entry. `signaled_at` comes
                // from another machine's clock, which may be ahead of ours.
                ended: drained_node.drain_start(now),
                is_unfinished: true,
                ..DrainRecord::default()
            });
        }
        let drain = self.drains.get_mut(index)?;
        drain
            .maintenances
            .extend(drained_node.maintenances.iter().cloned());
        drain.rollout = drain.rollout.take().or_else(|| drained_node.rollout.clone());
        Some(drain)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_time_of_the_cordon_splits_no_drain_that_a_maintenance_has_under_way() {
        let at = |second| Timestamp::from_second(second).unwrap();
        for (maintenance, signaled, entries) in [(Some("m"), 11, 1), (Some("m"), 60, 2), (None, 11, 2)] {
            let mut history = History::default();
            let mut node = DrainedNode {
                signaled_at: Some(at(0)),
                maintenances: maintenance.into_iter().map(str::to_owned).collect(),
                ..DrainedNode::default()
            };
            history.drain_entry(&node, at(0)).unwrap().under_way = Some(at(10));
            node.signaled_at = Some(at(signaled));
            history.drain_entry(&node, at(signaled));
            assert_eq!(history.drains.len(), entries, "{maintenance:?} {signaled}");
        }
    }
}
