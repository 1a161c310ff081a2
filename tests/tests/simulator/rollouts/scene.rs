//! What a seed draws, and its objects. Scenes are small, because thousands are played.

use anyhow::{Result, ensure};
use drydock_drain::pods::own_pods::PART_OF;
use drydock_tests::cluster::NAMESPACE as OWN_NAMESPACE;
use drydock_tests::lock;
use fastrand::Rng;
use serde_json::{Value, json};

use super::deeds::Deed;
use super::{NAMESPACE, World};
use crate::batch::Batch;
use crate::fixture::{Build as _, is_true, node_selector, object, pdb, workload};
use crate::scenes::trial::serves;

/// The annotation of a rollout that `--exec` follows.
const USES_EXEC: &str = "noderollout.coordination.k8s.io/uses-exec";
/// The name of the StatefulSet of Drydock's own etcd.
pub(super) const STORE: &str = "store";
/// How many members the control plane and Drydock's etcd have.
pub(super) const MEMBERS: usize = 3;
pub(super) const DRAIN_SECONDS: i64 = 50;
pub(super) const RETURN_SECONDS: i64 = 30;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Until {
    Completed,
    Rebooted,
    Deleted,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Job { reboots: bool },
    Reboot,
    Exec(Until),
    External(Until),
}

/// How the script of a Job that reboots does so.
#[derive(Debug, Clone, Copy)]
pub(super) struct Script {
    /// Whether it reboots at once. Otherwise it schedules the reboot, and exits.
    pub(super) is_sudden: bool,
    /// Whether an `After` gate checks that the node runs the kernel that the script installs.
    pub(super) has_gate: bool,
}

#[derive(Debug)]
pub(super) struct Rollout {
    pub(super) name: &'static str,
    pub(super) nodes: Vec<String>,
    pub(super) action: Action,
    pub(super) script: Script,
    /// That of the Job's template.
    pub(super) backoff_limit: usize,
    pub(super) limit: usize,
    is_continuous: bool,
    pub(super) action_seconds: i64,
    max_failed: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Guard {
    None,
    Budget,
    Hook,
}

/// A StatefulSet.
#[derive(Debug)]
pub(super) struct Workload {
    pub(super) name: &'static str,
    replicas: usize,
    /// The node of each replica's local volume. Empty if the replicas can move.
    pub(super) volumes: Vec<String>,
    pub(super) max_unavailable: usize,
    guard: Guard,
}

#[derive(Debug)]
pub(super) struct Scene {
    pub(super) nodes: Vec<String>,
    pub(super) control_plane: Vec<String>,
    pub(super) workloads: Vec<Workload>,
    pub(super) rollouts: Vec<Rollout>,
    /// Whether the whole pool is cordoned beforehand.
    is_cordoned: bool,
    /// Whether the watches of pods and nodes are up to a second late throughout.
    pub(super) lags: bool,
    /// What can happen in this scene. Few kinds at a time reach deeper than all of them at once.
    pub(super) deeds: Vec<Deed>,
    /// The mean number of ticks between two deeds.
    pub(super) patience: u32,
}

impl Rollout {
    fn draw(name: &'static str, nodes: Vec<String>, has_store: bool, rng: &mut Rng) -> Self {
        let action = match rng.u32(..12) {
            0..3 => Action::Job { reboots: true },
            3..5 => Action::Job { reboots: false },
            5 => Action::Reboot,
            6 | 7 => Action::Exec(Until::Completed),
            8 => Action::Exec(Until::Rebooted),
            9 => Action::External(Until::Completed),
            // A rollout does not delete the node of a local volume of Drydock's own.
            10 if !has_store => Action::External(Until::Deleted),
            _ => Action::External(Until::Rebooted),
        };
        Self {
            name,
            nodes,
            action,
            script: Script {
                is_sudden: rng.bool(),
                has_gate: rng.bool() && action == Action::Job { reboots: true },
            },
            backoff_limit: rng.usize(..3),
            limit: rng.usize(1..=3),
            is_continuous: rng.u32(..8) == 0,
            action_seconds: if rng.u32(..8) == 0 { 150 } else { 40 },
            max_failed: rng.usize(..4),
        }
    }

    fn object(&self) -> Value {
        let action = match self.action {
            Action::Job { reboots } => {
                json!({"job": {"namespace": NAMESPACE, "fromCronJob": self.name, "expectReboot": reboots}})
            }
            Action::Reboot => json!({"reboot": {}}),
            Action::Exec(until) | Action::External(until) => {
                json!({"external": {"until": format!("{until:?}")}})
            }
        };
        let nodes: Vec<_> = self.nodes.iter().map(String::as_str).collect();
        let expression = format!("node.status.nodeInfo.kernelVersion.contains('{}')", self.name);
        let gate = json!({"name": "kernel", "when": "After", "expression": expression});
        let rollout = object("NodeRollout", self.name).spec(json!({
            "gates": Vec::from_iter(self.script.has_gate.then_some(gate)),
            "nodeSelector": node_selector("kubernetes.io/hostname", &nodes), "action": action,
            "maxUnavailable": self.limit, "maxFailed": self.max_failed, "continuous": self.is_continuous,
            "timeouts": {"drainSeconds": DRAIN_SECONDS, "actionSeconds": self.action_seconds, "returnSeconds": RETURN_SECONDS},
        }));
        match self.action {
            Action::Exec(_) => rollout.annotation(USES_EXEC, "true"),
            _ => rollout,
        }
    }

    fn cron_job(&self, rng: &mut Rng) -> Value {
        let pod = json!({
            "restartPolicy": if rng.u32(..3) == 0 { "OnFailure" } else { "Never" },
            "initContainers": [{"name": "init", "image": "main"}], "containers": [{"name": "main", "image": "main"}],
        });
        let job = json!({"backoffLimit": self.backoff_limit, "suspend": rng.u32(..20) == 0, "template": {"spec": pod}});
        object("CronJob", self.name)
            .spec(json!({"schedule": "@yearly", "suspend": true, "jobTemplate": {"spec": job}}))
    }
}

impl Workload {
    /// No node has more replicas than may be unavailable, so one drain alone always ends.
    fn draw(name: &'static str, nodes: &[String], rng: &mut Rng) -> Self {
        let max_unavailable = [1, 1, 2][rng.usize(..3)];
        let mut volumes: Vec<_> = (0..max_unavailable).flat_map(|_| nodes).cloned().collect();
        rng.shuffle(&mut volumes);
        volumes.truncate(rng.usize(2..=3) + max_unavailable - 1);
        Self {
            name,
            replicas: volumes.len(),
            volumes,
            max_unavailable,
            guard: if rng.bool() { Guard::Budget } else { Guard::Hook },
        }
    }

    fn unguarded(name: &'static str, replicas: usize, volumes: &[String]) -> Self {
        Self {
            name,
            replicas,
            volumes: volumes.to_vec(),
            max_unavailable: replicas,
            guard: Guard::None,
        }
    }

    fn objects(&self) -> Vec<Value> {
        let mut set = workload("StatefulSet", self.name, self.replicas)
            .pod_spec(json!({"terminationGracePeriodSeconds": 30}));
        for (ordinal, node) in self.volumes.iter().enumerate() {
            set = set.annotation(&format!("{}-{ordinal}", self.name), node);
        }
        if self.name == STORE {
            let own = json!({}).label(PART_OF.0, PART_OF.1);
            return vec![set.with_pod(own).namespace(OWN_NAMESPACE)];
        }
        let guard = match self.guard {
            Guard::None => None,
            Guard::Budget => Some(pdb(self.name, "maxUnavailable", self.max_unavailable)),
            Guard::Hook => Some(object("EvictionHook", self.name).spec(json!({
                "podSelector": {"matchLabels": {"app": self.name}}, "group": {"maxUnavailable": self.max_unavailable},
                "timeoutSeconds": 600,
            }))),
        };
        let all = [set].into_iter().chain(guard);
        all.map(|one| one.namespace(NAMESPACE)).collect()
    }
}

impl Scene {
    pub(super) fn draw(rng: &mut Rng) -> Self {
        let kind = rng.u32(..10);
        let (has_control_plane, has_store, has_databases) = (kind < 3, kind == 3, kind == 4);
        let size = match kind {
            0..4 => rng.usize(MEMBERS..=MEMBERS + usize::from(kind >= 2)),
            4 => rng.usize(3..=4),
            _ => rng.usize(2..=3),
        };
        let nodes: Vec<_> = (1..=size).map(|number| format!("n{number}")).collect();
        let workloads = if has_databases {
            let names = ["x", "y", "z"].into_iter().take(rng.usize(1..=3));
            names.map(|name| Workload::draw(name, &nodes, rng)).collect()
        } else if has_store {
            vec![Workload::unguarded(STORE, MEMBERS, &nodes[..MEMBERS])]
        } else {
            Vec::from_iter((rng.u32(..3) == 0).then(|| Workload::unguarded("web", 2, &[])))
        };
        // A scene costs as much as its rollouts have nodes, and only databases need many to go wrong.
        let pool = if has_databases {
            size
        } else {
            [1, 1, 2, 2, size][rng.usize(..5)]
        };
        let mut rollouts = vec![Rollout::draw("r", nodes[..pool].to_vec(), has_store, rng)];
        if rng.u32(..6) == 0 {
            let first = (pool - 1).min(size - 2);
            let overlapping = nodes[first..first + 2].to_vec();
            rollouts.push(Rollout::draw("s", overlapping, has_store, rng));
        }
        let mut deeds = Deed::ALL.to_vec();
        rng.shuffle(&mut deeds);
        deeds.truncate(rng.usize(..=4));
        let own = match rollouts[0].action {
            Action::Job { .. } => [Deed::Reboot, Deed::DeletePod],
            Action::Reboot => [Deed::Reboot, Deed::Inhibit],
            Action::Exec(_) => [Deed::StopPlugin, Deed::Replace],
            Action::External(_) => [Deed::Reboot, Deed::Replace],
        };
        // Prefer the deeds that can interfere with the scene's action or quorum.
        deeds.extend(own.get(rng.usize(..4)));
        if matches!(rollouts[0].action, Action::Job { .. }) {
            deeds.extend([Deed::CutPower, Deed::Evict, Deed::Dawdle, Deed::FailAction].get(rng.usize(..5)));
        }
        deeds.extend((kind < 4 && rng.bool()).then_some(Deed::FailMember));
        deeds.extend(rng.bool().then_some(Deed::Complete).filter(|_| !deeds.is_empty()));
        Self {
            control_plane: nodes[..if has_control_plane { MEMBERS } else { 0 }].to_vec(),
            nodes,
            workloads,
            rollouts,
            is_cordoned: rng.u32(..10) == 0,
            lags: rng.u32(..3) == 0,
            deeds,
            patience: [4, 8, 16][rng.usize(..3)],
        }
    }

    pub(super) fn rollout(&self, name: &str) -> Option<&Rollout> {
        self.rollouts.iter().find(|one| one.name == name)
    }

    pub(super) fn has_agents(&self) -> bool {
        self.rollouts.iter().any(|one| one.action == Action::Reboot)
    }
}

impl World<'_> {
    /// Starts the rollouts once all pods are ready.
    pub(super) async fn build(&mut self) -> Result<()> {
        let (scene, mut batch) = (self.scene.clone(), Batch::default());
        if !scene.control_plane.is_empty() {
            self.create(&object("Namespace", "kube-system")).await?;
        }
        for node in &scene.nodes {
            self.join(node, false).await?;
        }
        for object in scene.workloads.iter().flat_map(Workload::objects) {
            self.create(&object).await?;
        }
        let replicas: usize = scene.workloads.iter().map(|one| one.replicas).sum();
        let daemons = scene.control_plane.len() + scene.nodes.len() * usize::from(scene.has_agents());
        for tick in 0.. {
            self.pause().await;
            if self
                .state
                .all("Pod")
                .into_iter()
                .filter(|pod| serves(pod))
                .count()
                == replicas + daemons
            {
                break;
            }
            ensure!(tick < 100, "the pods do not start");
            self.run_machines().await?;
        }
        self.run_fragile_pods().await?;
        for node in self.state.all("Node") {
            ensure!(is_true(node, "Ready"), "{node}");
            if scene.is_cordoned {
                self.judge.is_disturbed = true;
                self.patch(node, json!({"spec": {"unschedulable": true}})).await?;
            }
        }
        for rollout in &scene.rollouts {
            batch
                .cron_jobs
                .insert(rollout.name.to_owned(), rollout.cron_job(&mut self.rng));
        }
        lock(&self.stage.network.front.settings).batch = Some(batch);
        for rollout in &scene.rollouts {
            self.create(&rollout.object()).await?;
        }
        Ok(())
    }
}
