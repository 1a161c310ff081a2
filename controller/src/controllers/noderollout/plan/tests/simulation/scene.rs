//! Draws the nodes, the rollouts and the workloads of a seed.

use std::collections::BTreeMap;

use fastrand::Rng;
use serde_json::{Value, json};

use super::super::world::World;
use super::Simulation;
use super::workloads::Workload;

/// What stays the same during a run.
#[derive(Default)]
pub(super) struct Scene {
    pub(super) nodes: Vec<String>,
    /// Each rollout's `maxUnavailable`, by its name.
    pub(super) limits: BTreeMap<String, usize>,
    /// Whether the whole pool is cordoned beforehand, and stays so while things go wrong.
    pub(super) is_cordoned: bool,
    /// The nodes of the control plane, and those with a member of Drydock's store.
    pub(super) control_plane: Vec<String>,
    pub(super) store: Vec<String>,
}

/// Whether the rollout selects the node: `r` selects all nodes, and `s` those with an even number.
pub(super) fn selects(rollout: &str, node: &str) -> bool {
    rollout == "r" || node[1..].parse::<usize>().unwrap() % 2 == 0
}

fn action(rng: &mut Rng) -> Value {
    match rng.usize(..7) {
        number @ 0..3 => {
            let until = ["Completed", "Rebooted", "Deleted"][number];
            json!({"external": {"until": until}})
        }
        3 | 4 => json!({"reboot": {}}),
        _ => json!({"job": {"namespace": "ops", "fromCronJob": "patch", "expectReboot": rng.bool()}}),
    }
}

impl Simulation {
    pub(super) fn draw(seed: u64) -> Self {
        let mut rng = Rng::with_seed(seed);
        let (has_quorums, size) = (rng.u32(..4) == 0, rng.usize(3..=6));
        let size = if has_quorums { size + 2 } else { size };
        let limits = BTreeMap::from([
            ("r".to_owned(), rng.usize(1..=3)),
            ("s".to_owned(), rng.usize(1..=2)),
        ]);
        let mut spec = |name: &str| {
            let seconds = [40, 40, 150][rng.usize(..3)];
            json!({
                "maxUnavailable": limits[name], "maxFailed": rng.usize(..4), "action": action(&mut rng),
                "timeouts": {"drainSeconds": 40, "actionSeconds": seconds, "returnSeconds": 30},
            })
        };
        let (mut world, mut second) = (World::new(size, &spec("r")), spec("s"));
        second["nodeSelector"] =
            json!({"nodeSelectorTerms": [{"matchExpressions": [{"key": "half", "operator": "Exists"}]}]});
        world.now = rng.i64(99..=101);
        world.add_rollout("s", &second);
        world.now = 102;
        let nodes: Vec<String> = world.nodes.keys().cloned().collect();
        let mut quorum = || if has_quorums { [3, 5][rng.usize(..2)] } else { 0 };
        let scene = Scene {
            control_plane: nodes.iter().take(quorum()).cloned().collect(),
            store: nodes.iter().rev().take(quorum()).cloned().collect(),
            is_cordoned: rng.u32(..5) == 0,
            nodes,
            limits,
        };
        let names = ["x", "y", "z"].into_iter();
        let names = names.take(if has_quorums { 0 } else { rng.usize(..=3) });
        let mut simulation = Self {
            workloads: names
                .map(|name| Workload::draw(name, &scene.nodes, &mut rng))
                .collect(),
            operator: super::operator::Operator::draw(&mut rng),
            is_chaos: true,
            world,
            rng,
            scene,
            ..Self::default()
        };
        for node in simulation.scene.nodes.clone() {
            simulation.equip(&node);
            simulation.world.cordon(&node, simulation.scene.is_cordoned);
        }
        simulation.start_workloads();
        simulation
    }

    /// Gives a new node its label, its agent and its members of the quorums.
    pub(super) fn equip(&mut self, node: &str) {
        self.world.label(node, "half", selects("s", node).then_some(""));
        self.world.add_agent(node);
        if self.scene.control_plane.iter().any(|one| one == node) {
            self.world
                .label(node, "node-role.kubernetes.io/etcd", Some("true"));
        }
        self.set_members_ready(node, true);
    }
}
