//! A person who steps in at any time. Once things have stopped going wrong, the person helps the rollouts to their end.

use std::collections::BTreeMap;

use drydock_client::noderollout::{BLOCKED, NodeRollout, Phase};
use drydock_drain::rollout::{condition, entries, is_complete, is_deleting, is_retried};
use fastrand::Rng;
use serde_json::json;

use super::Simulation;
use crate::controllers::noderollout::children::{name_of, node_of, rollout_of};

#[derive(Default)]
pub(super) struct Operator {
    /// The mean number of steps between two interventions, and until a failed node is retried.
    patience: u32,
    /// When each rollout was canceled.
    pub(super) canceled: BTreeMap<String, i64>,
    /// How often the operator has asked for a retry, by the names of the rollout and of the node.
    pub(super) retries: BTreeMap<(String, String), usize>,
    /// The maintenances of the failed nodes that were skipped, or whose rollout was canceled. They are the operator's to end.
    pub(super) kept: Vec<String>,
}

impl Operator {
    pub(super) fn draw(rng: &mut Rng) -> Self {
        Self {
            patience: [5, 10, 20, 60][rng.usize(..4)],
            ..Self::default()
        }
    }
}

impl Simulation {
    pub(super) fn operate(&mut self) {
        let mut running: Vec<_> = self.world.rollouts.values().cloned().collect();
        running.retain(|one| one.status.is_some() && !is_complete(one) && !is_deleting(one));
        for rollout in &running {
            if self.one_in(if self.is_chaos { self.operator.patience } else { 3 }) {
                self.retry(rollout);
                self.set_paused(rollout, false);
            }
        }
        if !self.is_chaos {
            // A rollout without members waits for ever.
            let is_empty =
                |one: &NodeRollout| condition(one, BLOCKED).is_some_and(|one| one.reason == "NoNodeSelected");
            for rollout in running.iter().filter(|one| is_empty(one)) {
                self.world.delete_rollout(name_of(&**rollout));
            }
            for name in std::mem::take(&mut self.operator.kept) {
                self.end_maintenance(&name, true);
            }
        } else if self.one_in(self.operator.patience) {
            match self.rng.choice(&running).filter(|_| self.one_in(3)) {
                Some(rollout) => self.change_rollout(rollout),
                None => self.change_node(),
            }
        }
    }

    fn change_rollout(&mut self, rollout: &NodeRollout) {
        let name = name_of(rollout);
        match self.rng.u32(..3) {
            0 => self.set_paused(rollout, true),
            1 => {
                // The plugin skips only pending and failed nodes, but a node may start at the same moment.
                let mut skipped = rollout.spec.skipped_nodes.clone();
                skipped.push(self.any_node());
                self.log(format_args!("{name} skips {skipped:?}"));
                self.world
                    .patch_rollout(name, &json!({"spec": {"skippedNodes": skipped}}));
            }
            _ => {
                self.log(format_args!("{name} is canceled"));
                self.operator.canceled.insert(name.to_owned(), self.world.now);
                self.count_cancellation(name);
                self.world.delete_rollout(name);
            }
        }
    }

    fn change_node(&mut self) {
        let all = self.world.maintenances.values();
        let children: Vec<_> = all.filter(|one| rollout_of(&***one).is_some()).cloned().collect();
        let Some(child) = self.rng.choice(children) else {
            return;
        };
        let (name, node) = (name_of(&*child), node_of(&child).unwrap());
        match self.rng.u32(..4) {
            0 => self.end_maintenance(name, false),
            1 => self.end_maintenance(name, true),
            2 => {
                self.log(format_args!("{node} is uncordoned"));
                self.world.cordon(node, false);
                self.unforeseen.extend(self.maintenances_of(node));
            }
            _ => {
                // A node's Job has the name of the maintenance that drains the node.
                self.log(format_args!("the Job {name} is deleted"));
                self.judge.created.remove(&format!("job/{name}"));
                self.world.jobs.remove(name);
            }
        }
    }

    fn end_maintenance(&mut self, name: &str, is_deleted: bool) {
        self.log(format_args!("the maintenance {name} is ended"));
        let patch = if is_deleted {
            self.judge.created.remove(name);
            json!({"metadata": {"deletionTimestamp": self.world.time()}})
        } else {
            json!({"spec": {"stage": "Complete"}})
        };
        self.world.patch_maintenance(name, &patch);
    }

    fn set_paused(&mut self, rollout: &NodeRollout, is_paused: bool) {
        if rollout.spec.paused.unwrap_or_default() != is_paused {
            self.world
                .patch_rollout(name_of(rollout), &json!({"spec": {"paused": is_paused}}));
        }
    }

    fn retry(&mut self, rollout: &NodeRollout) {
        let mut retries = json!(rollout.spec.retries).as_array().unwrap().clone();
        for entry in entries(rollout) {
            let is_skipped = rollout.spec.skipped_nodes.contains(&entry.name);
            if entry.phase == Phase::Failed && !is_skipped && !is_retried(rollout, entry) {
                retries.retain(|old| old["name"] != entry.name);
                retries.push(json!({"name": entry.name, "startTime": entry.start_time}));
                let key = (name_of(rollout).to_owned(), entry.name.clone());
                *self.operator.retries.entry(key).or_default() += 1;
                self.world
                    .patch_rollout(name_of(rollout), &json!({"spec": {"retries": retries}}));
            }
        }
    }
}
