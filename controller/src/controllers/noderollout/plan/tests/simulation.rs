//! Simulates two overlapping rollouts under seeded chaos: cordons and maintenances by others, nodes that fail or are replaced,
//! caches that lag or go back in time as after a change of the leader, and a crash between any two writes.
//!
//! In half of the runs the nodes also host a control plane and Drydock's store, whose members fail too.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use drydock_client::nodemaintenance::{NodeMaintenance, Stage};
use drydock_client::noderollout::{FAILED_ANNOTATION, NodeRollout, Phase, RolloutNode};
use drydock_drain::rollout::{entries, holds_slot, is_complete, is_control_plane, is_finished};
use drydock_machinery::placement::is_node_ready;
use fastrand::Rng;
use k8s_openapi::api::core::v1::Node;
use serde_json::json;

use super::world::{Call, Objects, World, is_cordoned};
use crate::controllers::noderollout::children::{
    drained_since, is_ended, name_of, node_of, rollout_of, uid_of,
};
use crate::controllers::noderollout::model::Write;

const SEEDS: u64 = 40;
const ETCD_ROLE: &str = "node-role.kubernetes.io/etcd";
const NODES: usize = 8;
const CHAOS_STEPS: usize = 150;
const CALM_STEPS: usize = 600;
/// How many steps the caches of nodes and maintenances may lag.
const MAX_LAG: usize = 6;

struct Simulation {
    world: World,
    rng: Rng,
    /// Each rollout's `maxUnavailable`, by its name. `r` selects all nodes, `s` those with the label `half`.
    limits: BTreeMap<&'static str, usize>,
    /// The nodes and maintenances at each step. `positions` has the steps that the two caches show.
    history: Vec<(Objects<Node>, Objects<NodeMaintenance>)>,
    positions: (usize, usize),
    /// How often each node has started, minus how often it has failed. The key is the rollout's name and the node's UID.
    starts: BTreeMap<(String, String), i32>,
    /// The maintenances of failed nodes that a deleted rollout has left behind.
    kept: Vec<String>,
    seen: BTreeSet<&'static str>,
    /// The nodes of the control plane, and those with a member of Drydock's store.
    control_plane: Vec<String>,
    store: Vec<String>,
}

impl Simulation {
    fn new(seed: u64) -> Self {
        let mut rng = Rng::with_seed(seed);
        let limits = BTreeMap::from([("r", rng.usize(1..=3)), ("s", rng.usize(1..=2))]);
        let timeouts = json!({"drainSeconds": 40, "actionSeconds": 40, "returnSeconds": 30});
        let until = ["Completed", "Rebooted", "Deleted"][rng.usize(..3)];
        let mut world = World::new(
            NODES,
            &json!({"maxUnavailable": limits["r"], "maxFailed": 1, "timeouts": timeouts, "action": {"external": {"until": until}}}),
        );
        for number in (2..=NODES).step_by(2) {
            world.label(&format!("n{number}"), "half", Some(""));
        }
        let half =
            json!({"nodeSelectorTerms": [{"matchExpressions": [{"key": "half", "operator": "Exists"}]}]});
        let action = json!({"job": {"namespace": "ops", "fromCronJob": "patch"}});
        let spec = json!({"maxUnavailable": limits["s"], "timeouts": timeouts, "nodeSelector": half, "action": action});
        world.now = rng.i64(99..=101);
        world.add_rollout("s", &spec);
        world.now = 102;
        Self {
            world,
            rng,
            limits,
            history: Vec::new(),
            positions: (0, 0),
            starts: BTreeMap::new(),
            kept: Vec::new(),
            seen: BTreeSet::new(),
            control_plane: Vec::new(),
            store: Vec::new(),
        }
    }

    /// Puts the control plane on the first three or five nodes, and Drydock's store on the last three or five. The two may
    /// overlap.
    fn with_quorums(mut self) -> Self {
        let names = || (1..=NODES).map(|number| format!("n{number}"));
        self.control_plane = names().take([3, 5][self.rng.usize(..2)]).collect();
        self.store = names().rev().take([3, 5][self.rng.usize(..2)]).collect();
        for name in names() {
            self.set_members_ready(&name, true);
        }
        self
    }

    fn set_members_ready(&mut self, name: &str, is_ready: bool) {
        let (world, is_here) = (&mut self.world, |nodes: &[String]| {
            nodes.iter().any(|node| node == name)
        });
        if is_here(&self.control_plane) {
            if world.nodes.get(name).is_some_and(|node| !is_control_plane(node)) {
                world.label(name, ETCD_ROLE, Some("true"));
            }
            if world.is_pod_ready(&format!("etcd-{name}")) != is_ready {
                world.put_static_pod(name, is_ready);
            }
        }
        if is_here(&self.store) && world.is_pod_ready(&format!("store-{name}")) != is_ready {
            world.put_store_member(name, is_ready);
        }
    }

    /// Asserts that each quorum with a member on `node` keeps a majority without that node. A member counts if it is really up,
    /// whatever the caches show, and no rollout is draining or acting on its node.
    fn check_quorums(&self, node: &str, rollouts: &Objects<NodeRollout>) {
        let started = rollouts.values().flat_map(|rollout| entries(rollout));
        let leaving = started.filter(|entry| matches!(entry.phase, Phase::Draining | Phase::Acting));
        let leaving: BTreeSet<&str> = leaving.map(|entry| entry.name.as_str()).chain([node]).collect();
        for (members, pod) in [(&self.control_plane, "etcd"), (&self.store, "store")] {
            let up = members.iter().filter(|name| {
                !leaving.contains(name.as_str())
                    && self
                        .world
                        .nodes
                        .get(*name)
                        .is_some_and(|node| is_node_ready(node))
                    && self.world.is_pod_ready(&format!("{pod}-{name}"))
            });
            let up: Vec<_> = up.collect();
            assert!(
                up.len() > members.len() / 2 || members.iter().all(|member| member != node),
                "without {node}, {pod} has only {up:?}"
            );
        }
    }

    fn one_in(&mut self, n: u32) -> bool {
        self.rng.u32(..n) == 0
    }

    fn step(&mut self, is_chaos: bool) {
        self.world.now += 1;
        if is_chaos {
            self.disturb();
        }
        for name in self.world.maintenances.keys().cloned().collect::<Vec<_>>() {
            if !is_chaos || self.one_in(2) {
                self.world.maintain(&name);
            }
        }
        self.operate(is_chaos);
        self.move_caches(is_chaos);
        let (mut calls, _) = self.world.plan();
        if is_chaos && !calls.is_empty() && self.one_in(3) {
            calls.truncate(self.rng.usize(..calls.len()));
        }
        for call in calls {
            self.check(&call);
            self.world.call(call);
        }
    }

    fn disturb(&mut self) {
        let name = format!("n{}", self.rng.usize(1..=NODES));
        let is_held = self
            .world
            .maintenances
            .values()
            .any(|one| node_of(one) == Some(&name));
        match self.rng.u32(..100) {
            0..=2 if !is_held => self.world.cordon(&name, true),
            3..=4 => self.world.set_ready(&name, false),
            5 if !self.world.maintenances.contains_key("theirs") => {
                self.world.add_maintenance("theirs", &name);
            }
            6 => self.world.stuck = vec![name],
            // Do not replace control-plane nodes. If one is deleted before the rollout starts it, the planner cannot tell that it
            // is missing.
            7 if !self.control_plane.contains(&name) => self.replace(&name),
            52..=61 => self.set_members_ready(&name, false),
            8..=50 => self.repair(&name),
            51 if self.one_in(4)
                && self
                    .world
                    .rollouts
                    .get("s")
                    .is_some_and(|one| one.status.is_some() && !is_complete(one)) =>
            {
                self.seen.insert("deletion");
                self.world.delete_rollout("s");
            }
            _ => {}
        }
    }

    /// Deletes the node. Its replacement has the same name and labels, and appears at once or with a later `repair`.
    fn replace(&mut self, name: &str) {
        self.world.nodes.remove(name);
        if self.one_in(2) {
            self.repair(name);
        }
    }

    fn repair(&mut self, name: &str) {
        let world = &mut self.world;
        if !world.nodes.contains_key(name) {
            world.add_node(name);
            world.label(name, "half", is_half(name).then_some(""));
        }
        let node = Arc::clone(&world.nodes[name]);
        world.stuck.retain(|stuck| stuck != name);
        if !is_node_ready(&node) {
            world.set_ready(name, true);
        }
        if world
            .maintenances
            .get("theirs")
            .is_some_and(|one| node_of(one) == Some(name))
        {
            world.patch_maintenance(
                "theirs",
                &json!({"metadata": {"deletionTimestamp": world.time()}}),
            );
        }
        if is_cordoned(&node) && world.maintenances.values().all(|one| node_of(one) != Some(name)) {
            world.cordon(name, false);
        }
        self.set_members_ready(name, true);
    }

    /// Simulates three actors: the program that performs the external action, the Jobs, and a user who retries failed nodes.
    fn operate(&mut self, is_chaos: bool) {
        for rollout in self.world.rollouts.values().cloned().collect::<Vec<_>>() {
            let failed = entries(&rollout)
                .iter()
                .filter(|entry| entry.phase == Phase::Failed);
            let retries = failed
                .map(|entry| json!({"name": entry.name, "startTime": entry.start_time}))
                .collect::<Vec<_>>();
            if !retries.is_empty() && self.one_in(4) {
                self.world
                    .patch_rollout(name_of(&*rollout), &json!({"spec": {"retries": retries}}));
            }
            for entry in entries(&rollout)
                .iter()
                .filter(|entry| entry.phase != Phase::Failed)
            {
                if !is_chaos || self.one_in(3) {
                    let fails = is_chaos && self.one_in(6);
                    self.act(&rollout, entry, fails);
                }
            }
        }
    }

    fn act(&mut self, rollout: &NodeRollout, entry: &RolloutNode, fails: bool) {
        let world = &mut self.world;
        if world.jobs.get(&entry.job).is_some_and(|job| job.status.is_none()) {
            world.end_job(&entry.job, if fails { "Failed" } else { "Complete" });
        }
        let child = world.maintenances.get(&entry.maintenance);
        let is_due = child.is_some_and(|one| {
            let mut annotations = one.metadata.annotations.iter().flatten();
            let has_acted = annotations.any(|(key, _)| key == FAILED_ANNOTATION || key == "acted");
            drained_since(one).is_some() && !is_ended(one) && !has_acted
        });
        let is_same = world
            .nodes
            .get(&entry.name)
            .is_some_and(|node| uid_of(&**node) == entry.uid);
        let Some(external) = rollout
            .spec
            .action
            .external
            .as_ref()
            .filter(|_| is_due && is_same)
        else {
            return;
        };
        let key = if fails { FAILED_ANNOTATION } else { "acted" };
        world.patch_maintenance(
            &entry.maintenance,
            &json!({"metadata": {"annotations": {key: "yes"}}}),
        );
        match external.until.as_str() {
            _ if fails => {}
            "Completed" => {
                world.patch_maintenance(&entry.maintenance, &json!({"spec": {"stage": "Complete"}}));
            }
            "Rebooted" => world.boot(&entry.name),
            _ => self.replace(&entry.name),
        }
    }

    fn move_caches(&mut self, is_chaos: bool) {
        self.history
            .push((self.world.nodes.clone(), self.world.maintenances.clone()));
        let is_held = is_chaos && !self.store.is_empty() && self.one_in(2);
        self.world.hold_pod_watch(is_held);
        let last = self.history.len() - 1;
        let oldest = if is_chaos {
            last.saturating_sub(MAX_LAG)
        } else {
            last
        };
        let (nodes, maintenances) = if self.one_in(15) { (0, 0) } else { self.positions };
        self.positions = (
            self.rng.usize(nodes.max(oldest)..=last),
            self.rng.usize(maintenances.max(oldest)..=last),
        );
        self.world.cached_nodes = Some(self.history[self.positions.0].0.clone());
        self.world.cached_maintenances = Some(self.history[self.positions.1].1.clone());
    }

    /// The nodes that are really out of service, computed without the planner's code or caches.
    ///
    /// A deleted node counts only while a rollout's status lists it.
    fn unavailable(&self, rollouts: &Objects<NodeRollout>) -> BTreeSet<String> {
        let nodes = self.world.nodes.iter();
        let out = nodes.filter(|(_, node)| is_cordoned(node) || !is_node_ready(node));
        let started = rollouts.values().flat_map(|rollout| entries(rollout));
        let started =
            started.filter(|entry| !["DrainTimeout", "MaintenanceEnded"].contains(&entry.reason.as_str()));
        let started = started.map(|entry| {
            if entry.replacement.is_empty() {
                &entry.name
            } else {
                &entry.replacement
            }
        });
        out.map(|(name, _)| name).chain(started).cloned().collect()
    }

    fn check(&mut self, call: &Call) {
        match call {
            Call::Status(new, _) => self.check_status(new),
            Call::Write(_, Write::CreateMaintenance(child)) if child.spec.stage == Stage::Drain => {
                let stored = entries(&self.world.rollouts[rollout_of(&**child).unwrap()]);
                assert!(
                    stored.iter().any(|entry| entry.maintenance == name_of(&**child)),
                    "a drain without a slot"
                );
            }
            Call::Write(name, Write::CreateJob(job)) => {
                let mut stored = entries(&self.world.rollouts[name]).iter();
                let entry = stored.find(|entry| entry.job == name_of(&**job)).unwrap();
                self.check_quorums(&entry.name, &self.world.rollouts);
                let child = &self.world.maintenances[&entry.maintenance];
                assert!(
                    drained_since(child).is_some() && !is_ended(child),
                    "a Job on a node that is not drained"
                );
                assert_eq!(
                    uid_of(&*self.world.nodes[&entry.name]),
                    entry.uid,
                    "a Job on a replacement"
                );
            }
            _ => {}
        }
    }

    fn check_status(&mut self, new: &NodeRollout) {
        let name = name_of(new);
        let old = Arc::clone(&self.world.rollouts[name]);
        let mut after = self.world.rollouts.clone();
        after.insert(name.to_owned(), Arc::new(new.clone()));
        let reasons = entries(new).iter().map(|entry| entry.reason.as_str());
        self.seen.extend(reasons.filter_map(|reason| {
            ["ControlPlane", "OwnStore"]
                .into_iter()
                .find(|one| *one == reason)
        }));
        let failed = entries(&old)
            .iter()
            .filter(|one| one.phase == Phase::Failed && holds_slot(one));
        let left = failed.filter(|one| entries(new).iter().all(|listed| listed.uid != one.uid));
        self.kept.extend(left.map(|one| one.maintenance.clone()));
        for entry in entries(new) {
            let known = entries(&old).iter().find(|one| one.uid == entry.uid);
            if known.is_some_and(|known| known.phase == entry.phase) {
                continue;
            }
            let child = self.world.maintenances.get(&entry.maintenance);
            let is_released_to_act =
                entry.phase == Phase::Acting && child.is_some_and(|child| !is_ended(child));
            if entry.phase == Phase::Draining || is_released_to_act {
                self.check_quorums(&entry.name, &after);
            }
            let starts = self
                .starts
                .entry((name.to_owned(), entry.uid.clone()))
                .or_default();
            *starts += i32::from(entry.phase == Phase::Draining) - i32::from(entry.phase == Phase::Failed);
            assert!(*starts <= 1, "{} starts again without a failure", entry.name);
            if entry.phase != Phase::Draining {
                continue;
            }
            assert!(
                self.world.nodes[&entry.name].metadata.creation_timestamp <= new.metadata.creation_timestamp
            );
            self.seen.insert(if known.is_some() { "retry" } else { "start" });
            let counted_before = self.unavailable(&self.world.rollouts).contains(&entry.name);
            let running = after
                .iter()
                .filter(|(_, one)| !is_finished(one) && one.metadata.deletion_timestamp.is_none());
            for (other, _) in running {
                let selects = |node: &str| other == "r" || is_half(node);
                let out = self
                    .unavailable(&after)
                    .into_iter()
                    .filter(|node| selects(node))
                    .collect::<Vec<_>>();
                let is_within = out.len() <= self.limits[other.as_str()];
                assert!(
                    counted_before || is_within || !selects(&entry.name),
                    "{} exceeds the limit of {other}: {out:?}",
                    entry.name
                );
            }
            let active = after.values().flat_map(|one| entries(one));
            assert_eq!(
                active
                    .filter(|one| one.name == entry.name && one.phase != Phase::Failed)
                    .count(),
                1
            );
        }
    }
}

fn is_half(node: &str) -> bool {
    node[1..].parse::<usize>().unwrap() % 2 == 0
}

/// Runs the simulation for each seed. Returns the names of the situations and Events that occurred in any run.
fn simulate(start: fn(u64) -> Simulation) -> BTreeSet<&'static str> {
    let mut seen = BTreeSet::new();
    for seed in 0..SEEDS {
        println!("seed {seed}");
        let mut simulation = start(seed);
        for _ in 0..CHAOS_STEPS {
            simulation.step(true);
        }
        for _ in 0..CALM_STEPS {
            for number in 1..=NODES {
                simulation.repair(&format!("n{number}"));
            }
            simulation.step(false);
            let world = &mut simulation.world;
            // Delete the maintenances of failed nodes that a deleted rollout has left behind, as a user would.
            for name in std::mem::take(&mut simulation.kept) {
                world.patch_maintenance(&name, &json!({"metadata": {"deletionTimestamp": world.time()}}));
            }
            if world.rollouts.values().all(|one| is_complete(one)) {
                break;
            }
        }
        let world = &mut simulation.world;
        (world.cached_nodes, world.cached_maintenances) = (None, None);
        assert!(
            world.settle().rollouts.values().all(|one| is_complete(one)),
            "{:#?}",
            world.rollouts
        );
        assert_eq!(world.leftovers(), [""; 0]);
        let distinct: BTreeSet<_> = world.created.iter().collect();
        assert_eq!(
            distinct.len(),
            world.created.len(),
            "created twice: {:?}",
            world.created
        );
        seen.extend(simulation.seen.iter().chain(&world.events).copied());
    }
    seen
}

#[test]
fn no_start_and_no_action_takes_the_control_plane_or_the_store_below_its_majority() {
    let seen = simulate(|seed| Simulation::new(seed).with_quorums());
    for expected in ["ControlPlane", "OwnStore", "retry"] {
        assert!(seen.contains(expected), "no seed leads to {expected}");
    }
}

#[test]
fn no_start_exceeds_the_limit_no_node_is_acted_on_twice_and_nothing_is_left() {
    let seen = simulate(Simulation::new);
    for expected in ["deletion", "retry", "NodeFailed", "NodeGone", "RolloutFailed"] {
        assert!(seen.contains(expected), "no seed leads to {expected}");
    }
}
