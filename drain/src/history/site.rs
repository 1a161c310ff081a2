//! A node that is being drained, and its entry in the history.

use std::collections::BTreeSet;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;

use super::record::{Drain, History};
use crate::node_drain::{drainer_name, marked_at};
use crate::node_record::record;

/// How many maintenances of a node are recorded.
const MAX_MAINTENANCES: usize = 4;

/// A node that is being drained.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Site {
    /// Its name.
    pub node: String,
    /// Who drains it.
    pub drainer: String,
    /// When the node was cordoned, tainted or deleted for this drain, if that is known.
    pub marked: Option<Timestamp>,
    /// The maintenances that drain it.
    pub maintenances: BTreeSet<String>,
    /// The rollout that created one of those maintenances.
    pub rollout: Option<String>,
}

impl Site {
    /// `None` for a node in service. `rollout_of` looks up the rollout of a maintenance.
    #[must_use]
    pub fn of(node: &Node, rollout_of: impl Fn(&str) -> Option<String>) -> Option<Self> {
        let drainer = drainer_name(node)?.to_owned();
        let holders = record(node).unwrap_or_default();
        let maintenances = holders.drainers().take(MAX_MAINTENANCES);
        let maintenances: BTreeSet<_> = maintenances.map(|one| one.name.clone()).collect();
        Some(Self {
            node: node.metadata.name.clone()?,
            drainer,
            marked: marked_at(node),
            rollout: maintenances.iter().find_map(|name| rollout_of(name)),
            maintenances,
        })
    }

    /// Whether `drain`, the node's latest entry in the history, describes the drain that is going on now.
    pub(super) fn continues(&self, drain: &Drain) -> bool {
        drain.drainer == self.drainer
            && (drain.maintenances == self.maintenances
                || !drain.maintenances.is_disjoint(&self.maintenances))
            && self.marked.is_none_or(|marked| marked <= drain.ended)
    }

    /// The start of the drain, given the creation time of one of its requests. A request can be older than the drain, so the
    /// result is never before `marked`.
    pub(super) fn start_by(&self, requested: Timestamp) -> Timestamp {
        self.marked.map_or(requested, |marked| requested.max(marked))
    }
}

impl History {
    /// The entry of this drain. If there is none, one begins `now`.
    pub(super) fn drain_at(&mut self, site: &Site, now: Timestamp) -> Option<&mut Drain> {
        let latest = self.drains.iter().rposition(|drain| drain.node == site.node);
        let same = latest.filter(|index| self.drains.get(*index).is_some_and(|one| site.continues(one)));
        let index = same.unwrap_or(self.drains.len());
        if same.is_none() {
            self.drains.push(Drain {
                node: site.node.clone(),
                drainer: site.drainer.clone(),
                started: now,
                // `site.marked` comes from another machine's clock, which may be ahead of ours.
                ended: site.start_by(now),
                is_unfinished: true,
                ..Drain::default()
            });
        }
        let drain = self.drains.get_mut(index)?;
        drain.maintenances.extend(site.maintenances.iter().cloned());
        drain.rollout = drain.rollout.take().or_else(|| site.rollout.clone());
        Some(drain)
    }
}
