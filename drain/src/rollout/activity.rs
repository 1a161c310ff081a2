//! Which nodes are unavailable, across all NodeRollouts ("rollouts") and NodeMaintenances ("maintenances").
//!
//! A node *holds a slot* if its entry in a rollout's `status.nodes` counts against that rollout's `maxUnavailable`.

use std::collections::{HashMap, HashSet};
use std::fmt;

use drydock_client::nodemaintenance::{NodeMaintenance, Stage};
use drydock_client::noderollout::{NodeRollout, Phase, RolloutNode, UID_LABEL};
use k8s_openapi::api::core::v1::Node;

use super::state::{entries, holds_slot, name_of, node_to_verify};
use crate::maintenance::maintenance_nodes::MaintenanceNodes;
use crate::nodes::is_cordoned;
use crate::placement::is_node_ready;

/// Why a node counts against `maxUnavailable`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UnavailableReason<'a> {
    /// The node is in the phase `Draining`, `Acting` or `Verifying` of the rollout with this name.
    Active(&'a str),
    /// The node has failed in the rollout with this name.
    Failed(&'a str),
    /// The node is not ready.
    NotReady,
    /// A maintenance has cordoned the node, or is about to.
    Maintenance,
    /// The node is cordoned, but not by a maintenance.
    Cordoned,
}

impl fmt::Display for UnavailableReason<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Active(rollout) => write!(f, "in rollout {rollout}"),
            Self::Failed(rollout) => write!(f, "failed in rollout {rollout}"),
            Self::NotReady => f.write_str("not ready"),
            Self::Maintenance => f.write_str("under maintenance"),
            Self::Cordoned => f.write_str("cordoned"),
        }
    }
}

impl<'a> UnavailableReason<'a> {
    /// The reason for a node that holds a slot by this entry in the rollout's `status.nodes`.
    pub(super) fn in_rollout(rollout: &'a NodeRollout, entry: &RolloutNode) -> Self {
        let name = rollout.metadata.name.as_deref().unwrap_or_default();
        if entry.phase == Phase::Failed {
            Self::Failed(name)
        } else {
            Self::Active(name)
        }
    }
}

/// What rollouts and maintenances are doing to nodes. This adds what a Node object does not show yet, and covers deleted Nodes.
#[derive(Debug, Clone, Default)]
pub struct NodeActivity<'a> {
    /// The nodes that hold a slot of a rollout.
    slots: HashMap<&'a str, UnavailableReason<'a>>,
    /// The rollouts' entries that hold a slot, but whose Node is deleted.
    pub(super) deleted: Vec<(&'a NodeRollout, &'a RolloutNode)>,
    /// The nodes that a new maintenance selects, and so is about to cordon.
    about_to_cordon: HashSet<&'a str>,
    /// The nodes that are known to be cordoned, although a cache may not show it.
    cordoned: HashSet<&'a str>,
}

impl<'a> NodeActivity<'a> {
    /// Collects the activity of all rollouts and maintenances.
    pub fn of(rollouts: &[&'a NodeRollout], maintenances: &[&NodeMaintenance], nodes: &[&'a Node]) -> Self {
        let mut activity = Self::default();
        for rollout in rollouts {
            for entry in entries(rollout).iter().filter(|entry| holds_slot(entry)) {
                activity.add(
                    node_to_verify(entry),
                    UnavailableReason::in_rollout(rollout, entry),
                );
                activity.deleted.push((rollout, entry));
            }
        }
        let names = nodes.iter().map(|node| name_of(node));
        let present: HashSet<&str> = names.filter(|name| activity.slots.contains_key(name)).collect();
        activity
            .deleted
            .retain(|(_, entry)| !present.contains(node_to_verify(entry)));
        // Find the new maintenances, which have no node statuses yet. A maintenance lists a node in its status only once the Node
        // is annotated, so a listed Node already shows that it is under maintenance. Skip a rollout's own maintenance, since its
        // node already holds a slot.
        let new = maintenances.iter().filter(|one| {
            matches!(one.spec.stage, Stage::Cordon | Stage::Drain)
                && one.metadata.labels.iter().all(|all| !all.contains_key(UID_LABEL))
                && one.status.iter().all(|status| status.node_statuses.is_empty())
                && one.status.iter().all(|status| status.selected_nodes != Some(0))
        });
        for maintenance in new {
            let selection = MaintenanceNodes::of(maintenance);
            let selected = nodes.iter().filter(|node| selection.contains(node));
            activity
                .about_to_cordon
                .extend(selected.map(|node| name_of(node)));
        }
        activity
    }

    /// Records that the node holds a slot. If the node already has a reason, only `Active` replaces it.
    pub fn add(&mut self, node: &'a str, slot: UnavailableReason<'a>) {
        let known = self.slots.entry(node).or_insert(slot);
        if matches!(slot, UnavailableReason::Active(_)) {
            *known = slot;
        }
    }

    /// Records that these nodes are cordoned.
    pub fn add_cordoned(&mut self, nodes: impl IntoIterator<Item = &'a str>) {
        self.cordoned.extend(nodes);
    }

    /// Whether a maintenance has cordoned the node, or is about to.
    pub fn is_under_maintenance(&self, node: &Node) -> bool {
        crate::maintenance::node_record::is_under_maintenance(node)
            || self.about_to_cordon.contains(name_of(node))
    }

    /// Why the node is unavailable; `None` if it is in service.
    pub fn unavailable(&self, node: &Node) -> Option<UnavailableReason<'a>> {
        let is_cordoned = is_cordoned(node);
        if let Some(slot) = self.slots.get(name_of(node)) {
            Some(*slot)
        } else if !is_node_ready(node) {
            Some(UnavailableReason::NotReady)
        } else if self.is_under_maintenance(node) {
            Some(UnavailableReason::Maintenance)
        } else {
            (is_cordoned || self.cordoned.contains(name_of(node))).then_some(UnavailableReason::Cordoned)
        }
    }
}
