//! Simulates two overlapping rollouts, second by second, with the real planner and a seeded model of everything around it.
//!
//! | module | models |
//! | --- | --- |
//! | `scene` | the nodes, rollouts and workloads that a seed draws |
//! | `faults` | nodes and quorum members that fail, other people's cordons, and caches that lag |
//! | `operator` | a person who steps in at any time |
//! | `drains`, `workloads` | the nodemaintenance controller, and StatefulSets with local volumes |
//! | `jobs`, `machines` | the actions: Jobs, reboots and an external program |
//! | `rules`, `writes` | what must hold for the nodes, and for each write of the controller |
//!
//! `DRYDOCK_ROLLOUT_SEEDS=0..5000` chooses other seeds. A range of one seed prints its timeline.

mod drains;
mod faults;
mod jobs;
mod machines;
mod operator;
mod rules;
mod scene;
mod workloads;
mod writes;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use drydock_drain::rollout::is_complete;
use fastrand::Rng;

use self::rules::{Judge, Rule};
use super::world::{World, is_cordoned};

const SEEDS: Range<u64> = 0..100;
const CHAOS_STEPS: usize = 150;
const CALM_STEPS: usize = 1500;

#[derive(Default)]
struct Simulation {
    world: World,
    rng: Rng,
    scene: scene::Scene,
    faults: faults::Faults,
    operator: operator::Operator,
    /// The nodes that a drain has emptied, and that have been cordoned ever since. This stands for all stateless pods.
    emptied: BTreeSet<String>,
    /// The maintenances whose node has got stateful pods that the planner could not foresee when it started the drain. The node was
    /// uncordoned or replaced, or its pods were about to return from an earlier drain.
    unforeseen: BTreeSet<String>,
    workloads: Vec<workloads::Workload>,
    /// The pods of Jobs, by the UID of the Job.
    runs: BTreeMap<String, jobs::Run>,
    machines: machines::Machines,
    judge: Judge,
    /// Whether things still go wrong. Afterwards, the rollouts have to come to their end.
    is_chaos: bool,
    is_verbose: bool,
}

impl Simulation {
    fn one_in(&mut self, n: u32) -> bool {
        self.rng.u32(..n) == 0
    }

    /// True once in `n` times while things go wrong, and always afterwards.
    fn is_prompt(&mut self, n: u32) -> bool {
        !self.is_chaos || self.one_in(n)
    }

    fn log(&self, text: std::fmt::Arguments<'_>) {
        if self.is_verbose {
            println!("{}: {text}", self.world.now);
        }
    }

    fn step(&mut self) {
        self.world.now += 1;
        self.disturb();
        self.operate();
        self.run_workloads();
        self.run_drains();
        self.run_jobs();
        self.run_machines();
        self.judge_nodes();
        self.move_caches();
        let (mut calls, _) = self.world.plan();
        if self.crashes() {
            calls.truncate(self.rng.usize(..=calls.len()));
        }
        for call in calls {
            self.judge_write(&call);
            self.world.call(call);
        }
    }

    fn is_at_rest(&self) -> bool {
        let world = &self.world;
        world.rollouts.values().all(|one| is_complete(one))
            && world.leftovers().is_empty()
            && world.nodes_where(is_cordoned).is_empty()
            && self.runs.is_empty()
    }

    fn play(seed: u64, is_verbose: bool) -> Judge {
        let mut simulation = Self::draw(seed);
        simulation.is_verbose = is_verbose;
        for _ in 0..CHAOS_STEPS {
            simulation.step();
        }
        simulation.is_chaos = false;
        let has_ended = (0..CALM_STEPS).any(|_| {
            simulation.step();
            simulation.is_at_rest()
        });
        simulation.check(Rule::NothingIsLeft, has_ended, |simulation| {
            format!("{:?} are left", simulation.world.leftovers())
        });
        let events = std::mem::take(&mut simulation.world.events);
        simulation.judge.seen.extend(events);
        simulation.judge
    }
}

fn seeds() -> Range<u64> {
    let Ok(text) = std::env::var("DRYDOCK_ROLLOUT_SEEDS") else {
        return SEEDS;
    };
    let (start, end) = text.split_once("..").expect("a range such as 0..5000");
    start.parse().unwrap()..end.parse().unwrap()
}

#[test]
fn rollouts_keep_their_rules_whatever_the_operator_does() {
    let seeds = seeds();
    let is_single = seeds.end - seeds.start == 1;
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let share = |first| {
        let own = seeds.clone().skip(first).step_by(threads);
        own.map(|seed| (seed, Simulation::play(seed, is_single)))
            .collect::<Vec<_>>()
    };
    let judges: BTreeMap<u64, Judge> = std::thread::scope(|scope| {
        let running: Vec<_> = (0..threads)
            .map(|first| scope.spawn(move || share(first)))
            .collect();
        running.into_iter().flat_map(|one| one.join().unwrap()).collect()
    });
    let (mut applied, mut seen, mut broken) = (BTreeMap::new(), BTreeSet::new(), Vec::new());
    for (seed, judge) in judges {
        for (rule, count) in judge.applied {
            *applied.entry(rule).or_insert(0) += count;
        }
        seen.extend(judge.seen);
        let failures = judge.broken.into_iter();
        broken.extend(failures.map(|(rule, how)| format!("seed {seed} breaks {rule:?} {how}")));
    }
    println!("how often each rule applied: {applied:?}");
    assert!(broken.is_empty(), "{}", broken.join("\n"));
    if !is_single {
        assert_eq!(
            applied.into_keys().collect::<Vec<_>>(),
            Rule::ALL,
            "a rule never applied"
        );
        for expected in [
            "ControlPlane",
            "OwnStore",
            "RebootBlocked",
            "NodeGone",
            "RolloutFailed",
        ] {
            assert!(seen.contains(expected), "no seed leads to {expected}");
        }
    }
}
