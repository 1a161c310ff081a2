//! StatefulSets with local volumes, each under a PDB or a hook's group. An evicted pod runs again only on its own node.

use std::collections::BTreeSet;

use fastrand::Rng;
use serde_json::json;

use super::Simulation;
use crate::fixtures::typed;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Ready,
    /// The pod is deleted, and its successor does not exist yet.
    Absent,
    Unscheduled,
    Starting,
}

#[derive(Clone)]
struct Replica {
    node: String,
    state: State,
    /// Whether the replica has been evicted, and is not ready again. It then has a slot in its hook's group.
    is_evicted: bool,
}

pub(super) struct Workload {
    name: &'static str,
    has_pdb: bool,
    max_unavailable: usize,
    replicas: Vec<Replica>,
    /// Whether the status of the PDB or of the hook is behind.
    is_stale: bool,
}

impl Workload {
    /// No node has more replicas than may be unavailable, so one drain alone always ends.
    pub(super) fn draw(name: &'static str, nodes: &[String], rng: &mut Rng) -> Self {
        let max_unavailable = [1, 1, 2][rng.usize(..3)];
        let mut places: Vec<_> = (0..max_unavailable).flat_map(|_| nodes).collect();
        rng.shuffle(&mut places);
        places.truncate(rng.usize(2..=3) * max_unavailable);
        let replica = |node: &String| Replica {
            node: node.clone(),
            state: State::Ready,
            is_evicted: false,
        };
        Self {
            name,
            has_pdb: rng.bool(),
            max_unavailable,
            replicas: places.into_iter().map(replica).collect(),
            is_stale: true,
        }
    }

    fn unavailable(&self, counts: impl Fn(&Replica) -> bool) -> usize {
        let all = self.replicas.iter();
        all.filter(|one| one.state != State::Ready && counts(one)).count()
    }

    /// Whether a ready replica on `node` cannot be evicted before one of `nodes` is back in service.
    fn waits_for(&self, node: &str, nodes: &BTreeSet<String>) -> bool {
        let is_pinned = |one: &Replica| {
            nodes.contains(&one.node) && matches!(one.state, State::Absent | State::Unscheduled)
        };
        let mut all = self.replicas.iter();
        all.any(|one| one.node == node && one.state == State::Ready)
            && self.unavailable(is_pinned) >= self.max_unavailable
    }
}

impl Simulation {
    /// Each replica, as the index of its workload and its ordinal.
    fn replicas(&self) -> Vec<(usize, usize)> {
        let all = self.workloads.iter().enumerate();
        all.flat_map(|(index, one)| (0..one.replicas.len()).map(move |ordinal| (index, ordinal)))
            .collect()
    }

    fn set_state(&mut self, (index, ordinal): (usize, usize), state: State) {
        let workload = &mut self.workloads[index];
        let (app, replica) = (workload.name, &mut workload.replicas[ordinal]);
        (replica.state, workload.is_stale) = (state, true);
        replica.is_evicted &= state != State::Ready;
        let (name, node) = (format!("{app}-{ordinal}"), replica.node.clone());
        self.log(format_args!("{name} of {node} is {state:?}"));
        if state == State::Absent {
            return self.world.delete_pod(&name);
        }
        let owner = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "name": app, "uid": app, "controller": true});
        let status = if state == State::Ready { "True" } else { "False" };
        let ready = json!({"type": "Ready", "status": status, "lastTransitionTime": self.world.time()});
        self.world.put_object(&json!({
            "metadata": {"name": name, "uid": name, "labels": {"app": app}, "ownerReferences": [owner]},
            "spec": {"nodeName": (state != State::Unscheduled).then_some(node)},
            "status": {"conditions": [ready]},
        }));
    }

    pub(super) fn start_workloads(&mut self) {
        for replica in self.replicas() {
            self.set_state(replica, State::Ready);
        }
        for index in 0..self.workloads.len() {
            self.publish(index);
        }
    }

    /// Writes the workload's PDB or hook, with a current status.
    fn publish(&mut self, index: usize) {
        let workload = &mut self.workloads[index];
        workload.is_stale = false;
        let (name, world) = (workload.name, &mut self.world);
        let metadata = json!({"name": name, "namespace": "shop", "uid": name});
        let selector = json!({"matchLabels": {"app": name}});
        if workload.has_pdb {
            let (expected, down) = (workload.replicas.len(), workload.unavailable(|_| true));
            let status = json!({
                "expectedPods": expected, "currentHealthy": expected - down,
                "desiredHealthy": expected - workload.max_unavailable,
                "disruptionsAllowed": workload.max_unavailable.saturating_sub(down),
            });
            world
                .budgets
                .retain(|one| one.metadata.name.as_deref() != Some(name));
            let budget = json!({"metadata": metadata, "spec": {"selector": selector}, "status": status});
            world.budgets.push(typed(budget));
        } else {
            let evicted = workload.replicas.iter().filter(|one| one.is_evicted);
            let slots: Vec<_> = evicted
                .map(|one| json!({"node": one.node, "phase": "Replacing"}))
                .collect();
            let spec =
                json!({"podSelector": selector, "group": {"maxUnavailable": workload.max_unavailable}});
            world
                .hooks
                .retain(|one| one.metadata.name.as_deref() != Some(name));
            let hook = json!({"metadata": metadata, "spec": spec, "status": {"slots": slots}});
            world.hooks.push(typed(hook));
        }
    }

    /// One step of the StatefulSet controller, the scheduler, the kubelets, and the controllers of PDBs and hooks.
    pub(super) fn run_workloads(&mut self) {
        for index in 0..self.workloads.len() {
            if self.workloads[index].is_stale && self.is_prompt(2) {
                self.publish(index);
            }
        }
        for (index, ordinal) in self.replicas() {
            let Replica { node, state, .. } = self.workloads[index].replicas[ordinal].clone();
            let is_schedulable = self.world.nodes.contains_key(&node) && !self.is_cordoned(&node);
            let next = match state {
                State::Absent => State::Unscheduled,
                State::Unscheduled if is_schedulable => State::Starting,
                State::Starting => State::Ready,
                _ => continue,
            };
            if self.is_prompt(2) {
                self.set_state((index, ordinal), next);
            }
        }
    }

    fn pods_on(&self, node: &str) -> Vec<(usize, usize)> {
        let mut all = self.replicas();
        all.retain(|(index, ordinal)| {
            let replica = &self.workloads[*index].replicas[*ordinal];
            replica.node == node && matches!(replica.state, State::Ready | State::Starting)
        });
        all
    }

    /// Tries to evict one of the node's stateful pods, in any order. Returns whether the node has none.
    pub(super) fn evict_from(&mut self, node: &str) -> bool {
        let pods = self.pods_on(node);
        let Some((index, ordinal)) = self.rng.choice(pods) else {
            return true;
        };
        let workload = &mut self.workloads[index];
        let is_ready = workload.replicas[ordinal].state == State::Ready;
        if workload.unavailable(|_| true) + usize::from(is_ready) <= workload.max_unavailable {
            workload.replicas[ordinal].is_evicted = true;
            self.set_state((index, ordinal), State::Absent);
        }
        false
    }

    /// Whether a replica is about to become ready on this node. A rollout records only the pods that are ready at the start.
    pub(super) fn expects_pod(&self, node: &str) -> bool {
        let mut all = self.workloads.iter().flat_map(|one| &one.replicas);
        all.any(|one| {
            let is_coming =
                one.state == State::Starting || (one.state != State::Ready && !self.is_cordoned(node));
            one.node == node && is_coming
        })
    }

    pub(super) fn lose_stateful_pods(&mut self, node: &str) {
        for replica in self.pods_on(node) {
            self.set_state(replica, State::Absent);
        }
    }

    /// Those of the draining nodes that cannot be drained before another of them is back in service.
    pub(super) fn deadlocked(&self, mut nodes: BTreeSet<String>) -> BTreeSet<String> {
        loop {
            let waits = |node: &&String| self.workloads.iter().any(|one| one.waits_for(node, &nodes));
            let waiting: BTreeSet<String> = nodes.iter().filter(waits).cloned().collect();
            if waiting == nodes {
                return nodes;
            }
            nodes = waiting;
        }
    }
}
