//! Checks each write of the controller against the real state of the cluster. Here the controller has no time to react: a step
//! that cannot be undone must be right when it is taken.

use std::collections::BTreeSet;
use std::sync::Arc;

use drydock_client::nodemaintenance::Stage;
use drydock_client::noderollout::{NodeRollout, Phase, RolloutNode};
use drydock_drain::node_record::is_under_maintenance;
use drydock_drain::rollout::{entries, holds_slot, is_deleting, is_finished, node_to_verify};
use drydock_machinery::placement::is_node_ready;

use super::super::world::{Call, Objects, is_cordoned};
use super::Simulation;
use super::drains::is_holding;
use super::rules::Rule;
use super::scene::selects;
use crate::controllers::noderollout::children::{drained_since, is_ended, name_of, node_of, uid_of};
use crate::controllers::noderollout::model::Write;

impl Simulation {
    pub(super) fn judge_write(&mut self, call: &Call) {
        match call {
            Call::Status(new, _) => self.judge_status(new),
            Call::Write(name, Write::CreateMaintenance(child)) => {
                let child_name = name_of(&**child);
                let mut stored = entries(&self.world.rollouts[name]).iter();
                let has_slot =
                    child.spec.stage != Stage::Drain || stored.any(|one| one.maintenance == child_name);
                self.check(Rule::LimitHolds, has_slot, |_| {
                    format!("{child_name} has no slot")
                });
                if !self.world.maintenances.contains_key(child_name) {
                    self.judge_creation(child_name);
                }
            }
            Call::Write(name, Write::CreateJob(job)) => self.judge_job(name, name_of(&**job)),
            Call::Write(_, Write::DeleteJob { name, .. }) => {
                self.log(format_args!("the controller deletes the Job {name}"));
                // The controller may withdraw a Job and create it again, as long as the action begins only once.
                self.judge.created.remove(&format!("job/{name}"));
            }
            Call::Write(_, Write::DeleteMaintenance { name, .. }) => self.judge_release(name),
            _ => {}
        }
    }

    fn judge_creation(&mut self, name: &str) {
        self.log(format_args!("the controller creates {name}"));
        let is_new = self.judge.created.insert(name.to_owned());
        self.check(Rule::OncePerAttempt, is_new, |_| {
            format!("{name} is created again")
        });
    }

    fn judge_job(&mut self, rollout: &str, job: &str) {
        let rollouts = self.world.rollouts.clone();
        let entry = entries(&rollouts[rollout])
            .iter()
            .find(|one| one.job == job)
            .unwrap();
        self.judge_creation(&format!("job/{job}"));
        self.judge_quorums(&entry.name, &rollouts);
        let child = &self.world.maintenances[&entry.maintenance];
        let is_drained = drained_since(child).is_some()
            && !is_ended(child)
            && uid_of(&*self.world.nodes[&entry.name]) == entry.uid;
        self.check(Rule::OnlyOnDrainedNode, is_drained, |_| {
            format!("the Job {job} is created")
        });
    }

    fn judge_release(&mut self, name: &str) {
        let maintenances = &self.world.maintenances;
        let Some(child) = maintenances.get(name).filter(|one| is_holding(one)) else {
            return;
        };
        let node = node_of(child).unwrap().to_owned();
        let holders = maintenances.values();
        let holders = holders.filter(|one| is_holding(one) && node_of(one) == Some(&node));
        let is_safe = holders.count() > 1 || !self.machines.is_rebooting(&node);
        self.check(Rule::CordonedUntilBack, is_safe, |_| format!("{name} is deleted"));
    }

    fn judge_status(&mut self, new: &NodeRollout) {
        let name = name_of(new);
        let old = Arc::clone(&self.world.rollouts[name]);
        let mut after = self.world.rollouts.clone();
        after.insert(name.to_owned(), Arc::new(new.clone()));
        let failed = entries(&old).iter();
        let failed = failed.filter(|one| one.phase == Phase::Failed && holds_slot(one));
        let left = failed.filter(|one| entries(new).iter().all(|listed| listed.uid != one.uid));
        for entry in left {
            let own = self.maintenances_of(node_to_verify(entry)).into_iter();
            let own = own.filter(|one| one.starts_with(&format!("{name}-")));
            self.operator.kept.extend(own.chain([entry.maintenance.clone()]));
        }
        for entry in entries(new) {
            let reasons = ["ControlPlane", "OwnStore", "RebootBlocked"].into_iter();
            self.judge.seen.extend(reasons.filter(|one| *one == entry.reason));
            let known = entries(&old).iter().find(|one| one.uid == entry.uid);
            if known.is_none_or(|known| (&known.phase, &known.message) != (&entry.phase, &entry.message)) {
                let RolloutNode { phase, message, .. } = entry;
                self.log(format_args!("{name}: {} is {phase}. {message}", entry.name));
            }
            if known.is_some_and(|known| known.phase == entry.phase) {
                continue;
            }
            let child = self.world.maintenances.get(&entry.maintenance);
            match entry.phase {
                Phase::Draining => self.judge_start(new, entry, &after),
                Phase::Acting if child.is_some_and(|child| !is_ended(child)) => {
                    self.judge_quorums(&entry.name, &after);
                }
                Phase::Failed => drop(self.judge.started.remove(&(name.to_owned(), entry.uid.clone()))),
                _ => {}
            }
        }
    }

    fn judge_start(&mut self, rollout: &NodeRollout, entry: &RolloutNode, after: &Objects<NodeRollout>) {
        let node = &entry.name;
        self.judge_quorums(node, after);
        if self.expects_pod(node) {
            self.unforeseen.insert(entry.maintenance.clone());
        }
        let active = after.values().flat_map(|one| entries(one));
        let is_first = self
            .judge
            .started
            .insert((name_of(rollout).to_owned(), entry.uid.clone()))
            && self.world.nodes[node].metadata.creation_timestamp <= rollout.metadata.creation_timestamp
            && active
                .filter(|one| one.name == *node && one.phase != Phase::Failed)
                .count()
                == 1;
        self.check(Rule::OncePerAttempt, is_first, |_| format!("{node} starts again"));
        if self.unavailable(&self.world.rollouts).contains(node) {
            return;
        }
        for (name, other) in after {
            if selects(name, node) && !is_finished(other) && !is_deleting(other) {
                let mut out = self.unavailable(after);
                out.retain(|one| selects(name, one) && !other.spec.skipped_nodes.contains(one));
                self.check(Rule::LimitHolds, out.len() <= self.scene.limits[name], |_| {
                    format!("{node} starts beyond the limit of {name}: {out:?}")
                });
            }
        }
    }

    /// The nodes that are really out of service, computed without the planner's code or caches.
    ///
    /// A deleted node counts only while the status of a rollout lists it, and that rollout has another node. Nothing else could
    /// tell the planner which pools the deleted node was in.
    fn unavailable(&self, rollouts: &Objects<NodeRollout>) -> BTreeSet<String> {
        let nodes = self.world.nodes.iter();
        let out =
            nodes.filter(|(_, node)| is_cordoned(node) || is_under_maintenance(node) || !is_node_ready(node));
        let cached = self.world.cached_nodes.as_ref().unwrap();
        let has_node = |rollout: &str| cached.keys().any(|node| selects(rollout, node));
        let known = rollouts.iter().filter(|(name, _)| has_node(name));
        let started = known.flat_map(|(_, rollout)| entries(rollout));
        let started =
            started.filter(|entry| !["DrainTimeout", "MaintenanceEnded"].contains(&entry.reason.as_str()));
        let names = out
            .map(|(name, _)| name.as_str())
            .chain(started.map(node_to_verify));
        names.map(str::to_owned).collect()
    }

    /// Checks that each quorum with a member on `node` keeps a majority without that node. A member counts if it is really up,
    /// whatever the caches show, and no rollout is draining or acting on its node.
    fn judge_quorums(&mut self, node: &str, rollouts: &Objects<NodeRollout>) {
        let started = rollouts.values().flat_map(|rollout| entries(rollout));
        let leaving = started.filter(|entry| matches!(entry.phase, Phase::Draining | Phase::Acting));
        let leaving: BTreeSet<&str> = leaving.map(|entry| entry.name.as_str()).chain([node]).collect();
        for (members, pod) in [
            (self.scene.control_plane.clone(), "etcd"),
            (self.scene.store.clone(), "store"),
        ] {
            let is_up = |name: &&String| {
                !leaving.contains(name.as_str())
                    && self
                        .world
                        .nodes
                        .get(*name)
                        .is_some_and(|node| is_node_ready(node))
                    && self.world.is_pod_ready(&format!("{pod}-{name}"))
            };
            let up: Vec<_> = members.iter().filter(is_up).collect();
            if members.iter().any(|member| member == node) {
                self.check(Rule::QuorumHolds, up.len() > members.len() / 2, |_| {
                    format!("without {node}, {pod} has only {up:?}")
                });
            }
        }
    }
}
