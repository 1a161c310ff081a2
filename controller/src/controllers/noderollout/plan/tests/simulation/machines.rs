//! The machines, which take time to reboot; the node agent with its inhibitors; and the program of an external action.

use std::collections::{BTreeMap, BTreeSet};

use drydock_client::nodemaintenance::NodeMaintenance;
use drydock_client::noderollout::{
    FAILED_ANNOTATION, NodeRollout, Phase, REBOOT_ANNOTATION, RolloutNode, Until,
};
use drydock_drain::reboots::{blocker, userspace_boot_id};
use drydock_drain::rollout::{entries, until};
use kube::ResourceExt;
use serde_json::json;

use super::Simulation;
use crate::controllers::noderollout::children::{drained_since, is_ended, name_of, uid_of};

/// The external program begins its work within this many steps after it may.
const EXTERNAL_DELAY: i64 = 3;

#[derive(Default)]
pub(super) struct Machines {
    /// For each machine that reboots: when its Node turns unready, and when the machine is back.
    reboots: BTreeMap<String, (i64, i64)>,
    /// When the external program first found the node of each maintenance in the phase Acting, by the UID of the maintenance.
    noticed: BTreeMap<String, i64>,
    /// The UIDs of the maintenances for which the external program has done its work.
    handled: BTreeSet<String>,
}

impl Machines {
    pub(super) fn is_rebooting(&self, node: &str) -> bool {
        self.reboots.contains_key(node)
    }

    pub(super) fn forget(&mut self, node: &str) {
        self.reboots.remove(node);
    }
}

impl Simulation {
    pub(super) fn begin_reboot(&mut self, node: &str) {
        self.log(format_args!("{node} shuts down"));
        // logind grants no inhibitor during a shutdown.
        self.world.inhibit(node, false);
        let down = self.world.now + self.rng.i64(1..=8);
        self.machines
            .reboots
            .insert(node.to_owned(), (down, down + self.rng.i64(1..=8)));
    }

    pub(super) fn run_machines(&mut self) {
        for (node, (down, up)) in self.machines.reboots.clone() {
            if self.world.now == down {
                self.world.set_ready(&node, false);
            } else if self.world.now == up {
                self.machines.forget(&node);
                self.world.boot(&node);
                self.world.add_agent(&node);
            }
        }
        for (name, node) in self.world.nodes.clone() {
            // An inhibitor matters most if it appears during the drain.
            let is_inhibited = blocker(&node).is_some();
            let changes = if is_inhibited {
                self.is_prompt(30)
            } else {
                self.is_chaos && self.is_held(&name) && !self.machines.is_rebooting(&name) && self.one_in(20)
            };
            if changes {
                self.log(format_args!("{name} is inhibited: {}", !is_inhibited));
                self.world.inhibit(&name, !is_inhibited);
            }
        }
        for rollout in self.world.rollouts.values().cloned().collect::<Vec<_>>() {
            for entry in entries(&rollout).iter().filter(|one| one.phase == Phase::Acting) {
                self.act(&rollout, entry);
            }
        }
    }

    /// What the node agent or the external program does about a node in the phase Acting. Neither looks for a cancellation, as
    /// an agent of an earlier release does not, so the controller alone has to stop them.
    fn act(&mut self, rollout: &NodeRollout, entry: &RolloutNode) {
        let (Some(node), Some(child)) = (
            self.world.nodes.get(&entry.name).cloned(),
            self.world.maintenances.get(&entry.maintenance).cloned(),
        ) else {
            return;
        };
        let is_due = !is_ended(&child) && drained_since(&child).is_some() && uid_of(&*node) == entry.uid;
        if let Some(until) = until(rollout) {
            let now = self.world.now;
            let since = *self
                .machines
                .noticed
                .entry(uid_of(&*child).to_owned())
                .or_insert(now);
            let waited = now - since;
            let begins = waited == EXTERNAL_DELAY || (waited < EXTERNAL_DELAY && self.is_prompt(3));
            if is_due && begins && self.machines.handled.insert(uid_of(&*child).to_owned()) {
                self.judge_action(name_of(rollout), &entry.name, None);
                self.work_externally(&until, &child, &entry.name);
            }
            return;
        }
        let is_asked = child.annotations().get(REBOOT_ANNOTATION) == Some(&userspace_boot_id(&node));
        let is_free = blocker(&node).is_none() && !self.machines.is_rebooting(&entry.name);
        if is_due && is_asked && is_free && self.is_prompt(2) {
            self.judge_action(name_of(rollout), &entry.name, None);
            self.begin_reboot(&entry.name);
        }
    }

    fn work_externally(&mut self, until: &Until, child: &NodeMaintenance, node: &str) {
        match until {
            _ if self.is_chaos && self.one_in(4) => {
                let failure = json!({"metadata": {"annotations": {FAILED_ANNOTATION: "exit 1"}}});
                self.world.patch_maintenance(name_of(child), &failure);
            }
            Until::Rebooted => self.begin_reboot(node),
            Until::Deleted => self.replace(node),
            _ => self
                .world
                .patch_maintenance(name_of(child), &json!({"spec": {"stage": "Complete"}})),
        }
    }
}
