//! A pool with workloads from a seed.

use anyhow::{Result, ensure};
use drydock_tests::clients::eventually;
use serde_json::{Value, json};

use crate::fixture::{
    Api, Build as _, SURGE, Scope, TIMEOUT, condition, is_terminating, is_true, node, node_selector, object,
    path_of, pdb, pod, workload,
};

pub(super) const NODES: usize = 3;
const APPS: usize = 24;
const HOSTNAME: &str = "kubernetes.io/hostname";

/// What makes a workload hard to move.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Quirk {
    None,
    Recreate,
    NoSurge,
    OptedOut,
    Pinned,
    OnePerNode,
    Spread,
    LocalVolume,
    NetworkVolume,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Budget {
    MinAvailable(usize),
    MaxUnavailable(usize),
    /// Two PDBs select the same pods.
    Two,
}

#[derive(Debug)]
pub(super) struct App {
    pub(super) name: String,
    pub(super) kind: &'static str,
    pub(super) replicas: usize,
    pub(super) budget: Option<Budget>,
    quirk: Quirk,
    /// The newest node when it is created. The replicas of an early workload share a node.
    node: usize,
}

impl App {
    fn generate(number: usize, random: &mut fastrand::Rng) -> Self {
        use Quirk::{LocalVolume, NetworkVolume, NoSurge, OnePerNode, OptedOut, Pinned, Recreate, Spread};
        let kind = match random.u8(..12) {
            0 => "Pod",
            1 => "ReplicaSet",
            2 | 3 => "StatefulSet",
            _ => "Deployment",
        };
        let quirks = [
            Pinned,
            OnePerNode,
            Spread,
            LocalVolume,
            NetworkVolume,
            Recreate,
            NoSurge,
            OptedOut,
        ];
        let quirk = match (kind, usize::from(random.u8(..12))) {
            ("Deployment", index @ ..8) | ("ReplicaSet" | "StatefulSet", index @ ..5) => quirks[index],
            _ => Quirk::None,
        };
        let is_single = kind == "Pod" || matches!(quirk, LocalVolume | NetworkVolume);
        let replicas = if is_single {
            1
        } else {
            [1, 1, 2, 2, 3][usize::from(random.u8(..5))]
        };
        // A surge without room would wait for its timeout. And the PDB of a StatefulSet can count a pod that is quickly
        // recreated as disrupted for two minutes.
        let (has_room, may_open) = (quirk != OnePerNode || replicas < NODES, kind != "StatefulSet");
        let budget = match random.u8(..12) {
            0..3 if has_room => Some(Budget::MinAvailable(replicas)),
            3 => Some(Budget::MaxUnavailable(0)),
            4 if has_room => Some(Budget::Two),
            5 | 6 if may_open => Some(Budget::MaxUnavailable(1)),
            7 if may_open => Some(Budget::MinAvailable(1)),
            _ => None,
        };
        let first = usize::from(random.u8(..)) % NODES;
        Self {
            name: format!("app{number}"),
            node: if quirk == OnePerNode {
                first.max(replicas - 1)
            } else {
                first
            },
            kind,
            replicas,
            budget,
            quirk,
        }
    }

    /// The workload, after the objects that it needs.
    fn objects(&self, scope: &str) -> Vec<Value> {
        let (name, host) = (self.name.as_str(), format!("{scope}-{}", self.node));
        let base = match self.kind {
            "Pod" => pod(name),
            "StatefulSet" => {
                workload(self.kind, name, self.replicas).spec(json!({"podManagementPolicy": "Parallel"}))
            }
            kind => workload(kind, name, self.replicas),
        };
        let base = base.pod_spec(json!({"schedulingGates": [{"name": "example.com/start"}]}));
        let own = json!({"matchLabels": {"app": name}});
        let one = match self.quirk {
            Quirk::None => base,
            Quirk::Recreate => base.spec(json!({"strategy": {"type": "Recreate"}})),
            Quirk::NoSurge => base.spec(json!({"strategy": {"rollingUpdate": {"maxSurge": 0, "maxUnavailable": 1}}})),
            Quirk::OptedOut => base.annotation(SURGE, "false"),
            Quirk::Pinned => base.pod_spec(json!({"nodeSelector": {HOSTNAME: host}})),
            Quirk::OnePerNode => base.pod_spec(json!({"affinity": {"podAntiAffinity": {
                "requiredDuringSchedulingIgnoredDuringExecution": [{"topologyKey": HOSTNAME, "labelSelector": own}],
            }}})),
            Quirk::Spread => base.pod_spec(json!({"topologySpreadConstraints": [
                {"maxSkew": 1, "topologyKey": HOSTNAME, "whenUnsatisfiable": "ScheduleAnyway", "labelSelector": own},
            ]})),
            Quirk::LocalVolume | Quirk::NetworkVolume => {
                let volumes = json!({"volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": name}}]});
                let [volume, claim] = self.volume(scope, &host);
                return vec![volume, claim, base.pod_spec(volumes)];
            }
        };
        vec![one]
    }

    fn volume(&self, scope: &str, host: &str) -> [Value; 2] {
        let (name, size) = (format!("{scope}-{}", self.name), json!({"storage": "1Gi"}));
        let source = if self.quirk == Quirk::LocalVolume {
            json!({"local": {"path": "/data"}, "nodeAffinity": {"required": node_selector(HOSTNAME, &[host])}})
        } else {
            json!({"nfs": {"server": "storage.example.com", "path": "/data"}})
        };
        let owner = json!({"namespace": scope, "name": self.name});
        let volume = object("PersistentVolume", &name)
            .spec(json!({"accessModes": ["ReadWriteOnce"], "capacity": size, "claimRef": owner}))
            .spec(source);
        let claim = object("PersistentVolumeClaim", &self.name).spec(
            json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": size}, "volumeName": name}),
        );
        [volume, claim]
    }

    fn budgets(&self) -> Vec<Value> {
        match self.budget {
            None => Vec::new(),
            Some(Budget::MinAvailable(pods)) => vec![pdb(&self.name, "minAvailable", pods)],
            Some(Budget::MaxUnavailable(pods)) => vec![pdb(&self.name, "maxUnavailable", pods)],
            Some(Budget::Two) => {
                let one = pdb(&self.name, "maxUnavailable", 1);
                vec![one.clone().named(&format!("{}-other", self.name)), one]
            }
        }
    }

    /// Those of the pods that are its own and not terminating.
    pub(super) fn pods<'a>(&self, all: &'a [Value]) -> Vec<&'a Value> {
        let own = all
            .iter()
            .filter(|pod| pod["metadata"]["labels"]["app"] == self.name);
        own.filter(|pod| !is_terminating(pod)).collect()
    }
}

/// Whether the pod is ready, or no node takes it.
pub(super) fn is_settled(pod: &Value) -> bool {
    is_true(pod, "Ready") || condition(pod, "PodScheduled").is_ok_and(|it| it["reason"] == "Unschedulable")
}

/// Every new pod has a scheduling gate, so that the test decides how long a start takes.
pub(super) struct Scene {
    pub(super) scope: Scope,
    pub(super) apps: Vec<App>,
}

impl Scene {
    pub(super) async fn build(api: &Api, name: String, seed: u64) -> Result<Self> {
        let mut random = fastrand::Rng::with_seed(seed);
        let scene = Self {
            scope: api.scope(&name).await?,
            apps: (0..APPS)
                .map(|number| App::generate(number, &mut random))
                .collect(),
        };
        let (scope, mut count) = (&scene.scope, 0);
        for index in 0..NODES {
            scope.add_node(node(&format!("{name}-{index}"))).await?;
            for app in scene.apps.iter().filter(|app| app.node == index) {
                count += app.replicas;
                for object in app.objects(&name) {
                    scope.create(object).await?;
                }
            }
            eventually(&format!("{count} pods in {name}"), TIMEOUT, async || {
                let pods = scope.pods().await?;
                scene.start_pods(&Vec::from_iter(&pods)).await?;
                let unready: Vec<_> = pods.iter().filter(|pod| !is_true(pod, "Ready")).collect();
                ensure!(pods.len() == count && unready.is_empty(), "{}", json!(unready));
                Ok(Some(()))
            })
            .await?;
        }
        // A change of a pod updates only one of its PDBs, so they come last.
        let mut budgets = Vec::new();
        for app in &scene.apps {
            for budget in app.budgets() {
                budgets.push((path_of(&scope.create(budget).await?), app.replicas));
            }
        }
        for (path, replicas) in budgets {
            scope
                .until(&path, |pdb| pdb["status"]["currentHealthy"] == replicas)
                .await?;
        }
        Ok(scene)
    }

    /// Removes the scheduling gates.
    pub(super) async fn start_pods(&self, pods: &[&Value]) -> Result<()> {
        for pod in pods
            .iter()
            .filter(|pod| pod["spec"]["schedulingGates"].is_array())
        {
            let patch =
                json!({"metadata": {"uid": pod["metadata"]["uid"]}, "spec": {"schedulingGates": null}});
            self.scope.patch(&path_of(pod), patch).await?;
        }
        Ok(())
    }
}
