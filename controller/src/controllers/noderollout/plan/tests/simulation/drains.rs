//! The nodemaintenance controller: it reverts an uncordon, evicts pods, and says whether a node is drained.

use std::collections::BTreeSet;

use drydock_client::nodemaintenance::{NodeMaintenance, Stage};
use serde_json::json;

use super::super::world::is_cordoned;
use super::Simulation;
use crate::controllers::noderollout::children::{drained_since, has_finalizer, is_ended, name_of, node_of};

/// Whether the maintenance keeps its node cordoned.
pub(super) fn is_holding(maintenance: &NodeMaintenance) -> bool {
    has_finalizer(maintenance) && !is_ended(maintenance)
}

fn is_evicting(maintenance: &NodeMaintenance) -> bool {
    is_holding(maintenance) && maintenance.spec.stage == Stage::Drain
}

impl Simulation {
    pub(super) fn is_cordoned(&self, node: &str) -> bool {
        self.world.nodes.get(node).is_some_and(|node| is_cordoned(node))
    }

    /// Whether the node is cordoned, and runs no pod that a drain would evict.
    pub(super) fn is_drained(&self, node: &str) -> bool {
        self.is_cordoned(node) && self.emptied.contains(node)
    }

    /// The nodes on which a maintenance evicts pods, unless those were unforeseen.
    pub(super) fn draining_nodes(&self) -> BTreeSet<String> {
        let all = self.world.maintenances.iter();
        let evicting = all.filter(|(name, one)| is_evicting(one) && !self.unforeseen.contains(*name));
        evicting
            .map(|(_, one)| node_of(one).unwrap().to_owned())
            .collect()
    }

    pub(super) fn run_drains(&mut self) {
        for node in self.scene.nodes.clone() {
            if !self.is_cordoned(&node) {
                self.emptied.remove(&node);
            }
        }
        for one in self.world.maintenances.values().cloned().collect::<Vec<_>>() {
            let (name, node) = (name_of(&*one), node_of(&one).unwrap());
            if is_evicting(&one) && drained_since(&one).is_some() && !self.is_drained(node) {
                self.world
                    .patch_maintenance(name, &json!({"status": {"conditions": null}}));
            }
            if !self.is_prompt(2) {
                continue;
            }
            if is_holding(&one) && !self.is_cordoned(node) {
                self.world.update_node_record(node);
            } else if is_evicting(&one) && self.evict_from(node) && self.faults.stuck.as_deref() != Some(node)
            {
                self.emptied.insert(node.to_owned());
            }
            self.world.stuck = Vec::from_iter((!self.is_drained(node)).then(|| node.to_owned()));
            self.world.maintain(name);
        }
    }
}
