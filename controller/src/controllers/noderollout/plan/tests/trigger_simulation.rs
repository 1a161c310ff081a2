//! Simulates a rollout with a trigger and a circuit breaker under seeded chaos: triggers that flap, cordons by others, a cache
//! that lags, and a crash between any two writes.

use std::collections::{BTreeMap, BTreeSet};

use drydock_client::noderollout::{NodeRollout, Phase};
use drydock_drain::rollout::entries;
use fastrand::Rng;
use kube::ResourceExt;
use serde_json::json;

use super::triggers::triggered;
use super::world::{Call, World, is_cordoned};
use crate::controllers::noderollout::children::node_of;

const SEEDS: u64 = 12;
const NODES: usize = 6;
const STEPS: usize = 250;
const LIMIT: usize = 2;
const MAX_STARTS: usize = 3;
const PERIOD: i64 = 300;

struct Simulation {
    world: World,
    /// The nodes whose trigger has not been false since the rollout last added them to its status.
    spent: BTreeSet<String>,
    /// When the rollout last added each node to its status. `maxStarts` limits these additions. Cleared when the breaker is
    /// reset.
    starts: BTreeMap<String, i64>,
    /// When each node last left the status.
    ends: BTreeMap<String, i64>,
    repeats: usize,
}

fn is_tripped(rollout: &NodeRollout) -> bool {
    let breaker = rollout.status.as_ref().and_then(|status| status.breaker.as_ref());
    breaker.is_some_and(|breaker| breaker.trip_time.is_some())
}

impl Simulation {
    fn disturb(&mut self, rng: &mut Rng) {
        let (world, name) = (&mut self.world, format!("n{}", rng.usize(1..=NODES)));
        let is_free = world.maintenances.values().all(|one| node_of(one) != Some(&name));
        match rng.u32(..20) {
            0..=3 => world.label(&name, "broken", Some("true")),
            4..=8 => {
                world.label(&name, "broken", None);
                self.spent.remove(&name);
            }
            9..=14 if is_free => world.cordon(&name, rng.u32(..6) == 0),
            15 if is_tripped(&world.rollouts["r"]) => {
                world.resume();
                self.starts.clear();
            }
            _ => {}
        }
        let listed = entries(&world.rollouts["r"]).to_vec();
        for entry in listed
            .iter()
            .filter(|entry| entry.phase == Phase::Acting && rng.bool())
        {
            world.patch_maintenance(&entry.maintenance, &json!({"spec": {"stage": "Complete"}}));
        }
        for name in world.maintenances.keys().cloned().collect::<Vec<_>>() {
            world.maintain(&name);
        }
    }

    fn check(&mut self, new: &NodeRollout) {
        let (world, now) = (&self.world, self.world.now);
        let names = |rollout| {
            entries(rollout)
                .iter()
                .map(|entry| entry.name.clone())
                .collect::<BTreeSet<_>>()
        };
        let (before, after) = (names(&world.rollouts["r"]), names(new));
        self.ends
            .extend(before.difference(&after).map(|name| (name.clone(), now)));
        for name in after.difference(&before) {
            let node = &world.nodes[name];
            assert!(node.labels().contains_key("broken"), "{name} is not triggered");
            assert!(self.spent.insert(name.clone()), "{name} has not been false");
            // The backoff of 300 s begins a few steps before the node leaves the status, so require only half of that time.
            assert!(
                self.ends.get(name).is_none_or(|end| now - end > 150),
                "{name} is in backoff"
            );
            self.repeats += usize::from(self.ends.contains_key(name));
            let out = world
                .nodes
                .iter()
                .filter(|(name, node)| is_cordoned(node) || after.contains(*name));
            assert!(
                is_cordoned(node) || out.count() <= LIMIT,
                "{name} exceeds the limit"
            );
            self.starts.insert(name.clone(), now);
            let recent = self.starts.values().filter(|start| now - **start < PERIOD);
            assert!(recent.count() <= MAX_STARTS, "{name} exceeds maxStarts");
            let old = &world.rollouts["r"];
            let reset = |one: &NodeRollout| one.status.as_ref()?.breaker.as_ref()?.reset_time.clone();
            assert!(
                !is_tripped(old) || reset(old) != reset(new),
                "{name} starts after a trip"
            );
        }
    }
}

#[test]
fn only_triggered_nodes_start_and_only_within_limit_backoff_and_breaker() {
    let (mut repeats, mut trips) = (0, 0);
    for seed in 0..SEEDS {
        println!("seed {seed}");
        let mut rng = Rng::with_seed(seed);
        let breaker = json!({"maxTriggered": 4, "maxStarts": MAX_STARTS, "perSeconds": PERIOD});
        let mut simulation = Simulation {
            world: triggered(NODES, &json!({"maxUnavailable": LIMIT, "breaker": breaker})),
            spent: BTreeSet::new(),
            starts: BTreeMap::new(),
            ends: BTreeMap::new(),
            repeats: 0,
        };
        for _ in 0..STEPS {
            simulation.world.now += 5;
            simulation.disturb(&mut rng);
            if rng.u32(..3) > 0 {
                simulation.world.cached_nodes = Some(simulation.world.nodes.clone());
            }
            let (mut calls, _) = simulation.world.plan();
            if rng.u32(..4) == 0 {
                calls.truncate(rng.usize(..=calls.len()));
            }
            for call in calls {
                if let Call::Status(new, _) = &call {
                    simulation.check(new);
                }
                simulation.world.call(call);
            }
        }
        let world = &mut simulation.world;
        repeats += simulation.repeats;
        trips += world
            .events
            .iter()
            .filter(|event| **event == "BreakerTripped")
            .count();
        world.cached_nodes = None;
        world.delete_rollout("r");
        world.settle();
        for entry in world
            .rollouts
            .get("r")
            .map_or_default(|one| entries(one).to_vec())
        {
            world.patch_maintenance(&entry.maintenance, &json!({"spec": {"stage": "Complete"}}));
        }
        assert_eq!(world.pass(1).leftovers(), [""; 0]);
    }
    assert!(
        repeats > 0 && trips > 0,
        "{repeats} nodes taken again, {trips} trips"
    );
}
