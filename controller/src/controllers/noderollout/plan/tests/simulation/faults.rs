//! What goes wrong without the operator: other people's cordons and maintenances, nodes that fail or are replaced, members of
//! quorums that fail, caches that lag or go back in time as after a change of the leader, and crashes between two writes.

use std::collections::VecDeque;
use std::sync::Arc;

use drydock_client::nodemaintenance::NodeMaintenance;
use drydock_machinery::placement::is_node_ready;
use k8s_openapi::api::core::v1::Node;
use serde_json::json;

use super::super::world::{Objects, is_cordoned};
use super::Simulation;
use crate::controllers::noderollout::children::{is_released, node_of};

/// How many steps the caches of nodes and maintenances may lag.
pub(super) const MAX_LAG: usize = 6;

#[derive(Default)]
pub(super) struct Faults {
    /// The nodes and maintenances of the last steps, the newest first.
    history: VecDeque<(Objects<Node>, Objects<NodeMaintenance>)>,
    /// How many steps each of the two caches is behind.
    lags: [usize; 2],
    has_just_crashed: bool,
    /// The node whose drain a stateless pod blocks.
    pub(super) stuck: Option<String>,
}

impl Simulation {
    pub(super) fn any_node(&mut self) -> String {
        self.rng.choice(&self.scene.nodes).unwrap().clone()
    }

    pub(super) fn disturb(&mut self) {
        if !self.is_chaos {
            for name in self.scene.nodes.clone() {
                self.repair(&name);
            }
            return;
        }
        // A deleted control-plane node is replaced within `returnSeconds`. After that, a canceled rollout forgets it.
        let mut control_plane = self.scene.control_plane.iter();
        let deleted = control_plane
            .find(|name| !self.world.nodes.contains_key(*name))
            .cloned();
        if let Some(name) = deleted.filter(|_| self.world.now % 20 == 0) {
            self.repair(&name);
        }
        let name = self.any_node();
        match self.rng.u32(..100) {
            0..=1 if !self.is_held(&name) => self.world.cordon(&name, true),
            3..=4 => self.world.set_ready(&name, false),
            5 if !self.world.maintenances.contains_key("theirs") => {
                self.world.add_maintenance("theirs", &name);
            }
            6 => self.faults.stuck = Some(name),
            // Do not replace control-plane nodes. If one is deleted before the rollout starts it, the planner cannot tell that it
            // is missing.
            7 if !self.scene.control_plane.contains(&name) => self.replace(&name),
            8..=50 => self.repair(&name),
            52..=61 => self.set_members_ready(&name, false),
            _ => {}
        }
    }

    pub(super) fn maintenances_of(&self, node: &str) -> Vec<String> {
        let all = self.world.maintenances.iter();
        let own = all.filter(|(_, one)| node_of(one) == Some(node));
        own.map(|(name, _)| name.clone()).collect()
    }

    pub(super) fn is_held(&self, node: &str) -> bool {
        let mut all = self.world.maintenances.values();
        all.any(|one| node_of(one) == Some(node) && !is_released(one))
    }

    /// Deletes the node. Its replacement has the same name and labels, and appears at once or with a later `repair`.
    pub(super) fn replace(&mut self, name: &str) {
        self.log(format_args!("{name} is deleted"));
        self.world.nodes.remove(name);
        self.emptied.remove(name);
        self.unforeseen.extend(self.maintenances_of(name));
        self.machines.forget(name);
        self.kill_job_pods(name);
        self.lose_stateful_pods(name);
        if self.one_in(2) {
            self.repair(name);
        }
    }

    fn repair(&mut self, name: &str) {
        if !self.world.nodes.contains_key(name) {
            self.world.add_node(name);
            self.equip(name);
        }
        let node = Arc::clone(&self.world.nodes[name]);
        self.faults.stuck.take_if(|stuck| stuck == name);
        if !is_node_ready(&node) && !self.machines.is_rebooting(name) {
            self.world.set_ready(name, true);
        }
        let theirs = self.world.maintenances.get("theirs");
        if theirs.is_some_and(|one| node_of(one) == Some(name)) {
            let deletion = json!({"metadata": {"deletionTimestamp": self.world.time()}});
            self.world.patch_maintenance("theirs", &deletion);
        }
        let stays_cordoned = self.is_held(name) || (self.scene.is_cordoned && self.is_chaos);
        if is_cordoned(&node) && !stays_cordoned {
            self.world.cordon(name, false);
        }
        self.set_members_ready(name, true);
    }

    pub(super) fn set_members_ready(&mut self, name: &str, is_ready: bool) {
        let (world, is_here) = (&mut self.world, |nodes: &[String]| {
            nodes.iter().any(|node| node == name)
        });
        if is_here(&self.scene.control_plane) && world.is_pod_ready(&format!("etcd-{name}")) != is_ready {
            world.put_static_pod(name, is_ready);
        }
        if is_here(&self.scene.store) && world.is_pod_ready(&format!("store-{name}")) != is_ready {
            world.put_store_member(name, is_ready);
        }
    }

    /// Whether the controller crashes during this step's writes. It never does so twice in a row, which bounds its reaction.
    pub(super) fn crashes(&mut self) -> bool {
        self.faults.has_just_crashed = self.is_chaos && !self.faults.has_just_crashed && self.one_in(2);
        self.faults.has_just_crashed
    }

    pub(super) fn move_caches(&mut self) {
        let is_held = self.is_chaos && self.one_in(2);
        let is_new_leader = self.one_in(15);
        let (world, faults) = (&mut self.world, &mut self.faults);
        world.hold_pod_watch(is_held);
        faults
            .history
            .push_front((world.nodes.clone(), world.maintenances.clone()));
        faults
            .history
            .truncate(if self.is_chaos { MAX_LAG + 1 } else { 1 });
        let oldest = faults.history.len() - 1;
        for lag in &mut faults.lags {
            *lag = self.rng.usize(
                ..=if is_new_leader {
                    oldest
                } else {
                    oldest.min(*lag + 1)
                },
            );
        }
        world.cached_nodes = Some(faults.history[faults.lags[0]].0.clone());
        world.cached_maintenances = Some(faults.history[faults.lags[1]].1.clone());
    }
}
