//! A workload `web` on a few nodes, some of which are drained.

use std::time::Duration;

use fastrand::Rng;
use serde_json::{Value, json};

use crate::fixture::{Build as _, SURGE, object, workload};

/// Node `n` is in zone `n % ZONES`.
pub(super) const ZONES: usize = 3;
const HOSTNAME: &str = "kubernetes.io/hostname";

/// The scheduling rule of the pods.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Rule {
    None,
    NodeAntiAffinity,
    ZoneAntiAffinity,
    HostPort,
    ZoneSpread,
    NodeSpread,
}

impl Rule {
    pub(super) const fn spread_key(self) -> Option<&'static str> {
        match self {
            Self::ZoneSpread => Some("zone"),
            Self::NodeSpread => Some(HOSTNAME),
            _ => None,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Rollout {
    Complete,
    /// The pods of a new template match no node.
    Broken,
    /// The same, and then paused.
    Paused,
}

/// What the pods run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum App {
    /// A Deployment whose pods are ready at once.
    Plain,
    /// The same as an Argo Rollout.
    Rollout,
    /// Its readiness does not depend on the Lease that one pod may hold.
    SlowStarter { has_lease: bool },
    /// Only the holder of a Lease is ready.
    Leader,
    /// Behind a load balancer, perhaps with `externalTrafficPolicy: Local`.
    Gateway { is_local: bool },
}

impl App {
    /// How long a pod runs before it can be ready. A slow start is longer than the wait for a Lease.
    pub(super) const fn start(self) -> Duration {
        match self {
            Self::SlowStarter { .. } => Duration::from_secs(40),
            _ => Duration::ZERO,
        }
    }

    pub(super) const fn has_lease(self) -> bool {
        matches!(self, Self::Leader | Self::SlowStarter { has_lease: true })
    }

    /// Whether kwok cannot run it.
    pub(super) const fn needs_kubelet(self) -> bool {
        matches!(self, Self::Leader | Self::SlowStarter { .. })
    }
}

#[derive(Debug, Clone)]
pub(super) struct Scene {
    pub(super) app: App,
    pub(super) rule: Rule,
    pub(super) nodes: usize,
    /// The node of each replica.
    pub(super) placement: Vec<usize>,
    pub(super) drained: Vec<usize>,
    /// For how many more pods each node has CPU.
    pub(super) spare_cpu: usize,
    /// For how many more pods there is quota.
    pub(super) spare_quota: Option<usize>,
    /// Whether a `LimitRange` that is newer than the pods rejects their replacements.
    pub(super) has_limit_range: bool,
    /// The specs of the PDBs, without their selector.
    pub(super) pdbs: Vec<Value>,
    pub(super) rollout: Rollout,
    /// Whether the last replica is in `CrashLoopBackOff`.
    pub(super) has_failing_replica: bool,
    pub(super) lifts_guards: bool,
    pub(super) max_surge: Option<&'static str>,
}

impl Scene {
    pub(super) fn new(rule: Rule, nodes: usize, placement: &[usize], drained: &[usize]) -> Self {
        Self {
            app: App::Plain,
            rule,
            nodes,
            placement: placement.to_vec(),
            drained: drained.to_vec(),
            spare_cpu: 20,
            spare_quota: None,
            has_limit_range: false,
            pdbs: Vec::new(),
            rollout: Rollout::Complete,
            has_failing_replica: false,
            lifts_guards: false,
            max_surge: None,
        }
    }

    pub(super) fn with_pdb(mut self, field: &str, value: impl Into<Value>) -> Self {
        self.pdbs.push(Value::from_iter([(field, value)]));
        self
    }

    pub(super) fn generate(seed: u64) -> Self {
        let random = &mut Rng::with_seed(seed);
        let rule = match random.u8(..9) {
            0 => Rule::NodeAntiAffinity,
            1 => Rule::ZoneAntiAffinity,
            2 => Rule::HostPort,
            3 | 4 => Rule::ZoneSpread,
            5 => Rule::NodeSpread,
            _ => Rule::None,
        };
        let nodes = random.usize(2..=6);
        let most = match rule {
            Rule::NodeAntiAffinity | Rule::HostPort => nodes,
            Rule::ZoneAntiAffinity => nodes.min(ZONES),
            _ if random.bool() => 4,
            _ => 10,
        };
        let replicas = random.usize(1..=most);
        let used = random.usize(1..=nodes);
        let place = |replica: usize| match rule {
            Rule::None => replica % used,
            Rule::ZoneSpread => replica % nodes.min(ZONES),
            _ => replica % nodes,
        };
        let placement: Vec<_> = (0..replicas).map(place).collect();
        // The first node has a replica, and the last one stays.
        let drained: Vec<_> = (0..nodes - 1)
            .filter(|node| *node == 0 || random.u8(..4) == 0)
            .collect();
        let scene = Self {
            spare_cpu: match random.u8(..8) {
                spare @ (0 | 1) => spare.into(),
                _ => 20,
            },
            spare_quota: Some(random.usize(..8)).filter(|spare| *spare < 2),
            has_limit_range: random.u8(..12) == 0,
            rollout: match random.u8(..8) {
                0 => Rollout::Broken,
                1 => Rollout::Paused,
                _ => Rollout::Complete,
            },
            has_failing_replica: replicas > 1 && random.u8(..8) == 0,
            lifts_guards: random.u8(..4) == 0,
            max_surge: (random.u8(..4) == 0).then_some("100%"),
            ..Self::new(rule, nodes, &placement, &drained)
        };
        match random.u8(..16) {
            0 => scene.with_pdb("minAvailable", 1),
            1 => scene.with_pdb("minAvailable", replicas - 1),
            2 | 3 => scene.with_pdb("minAvailable", replicas),
            4 => scene.with_pdb("minAvailable", if random.bool() { "50%" } else { "100%" }),
            5 | 6 => scene.with_pdb("maxUnavailable", 1),
            7 => scene.with_pdb("maxUnavailable", if random.bool() { "50%" } else { "0%" }),
            8 if random.bool() => scene.with_pdb("minAvailable", 0).with_pdb("maxUnavailable", 1),
            _ => scene,
        }
    }

    /// Consecutive seeds give each of the other workloads in turn.
    pub(super) fn generate_app(seed: u64) -> Self {
        let (any, random) = (Self::generate(seed), &mut Rng::with_seed(seed));
        // Where a replacement cannot start, the short timeout of slow starters would end a wait that others sit out.
        let with_room = |app, random: &mut Rng| {
            let placement: Vec<_> = (0..random.usize(1..=3)).map(|replica| replica % 2).collect();
            Self {
                app,
                lifts_guards: any.lifts_guards,
                max_surge: any.max_surge,
                ..Self::new(Rule::None, any.nodes, &placement, &any.drained)
            }
        };
        match seed % 4 {
            0 => Self {
                app: App::Rollout,
                rollout: Rollout::Complete,
                ..any
            },
            1 => Self {
                app: App::Gateway { is_local: true },
                ..any
            },
            2 => with_room(App::Leader, random),
            _ => {
                let has_lease = seed % 8 == 7;
                with_room(App::SlowStarter { has_lease }, random)
            }
        }
    }

    /// How many replicas are ready when all have started.
    pub(super) fn serving(&self) -> usize {
        if self.app == App::Leader {
            1
        } else {
            self.placement.len()
        }
    }

    pub(super) fn pods_to_evict(&self) -> usize {
        self.placement
            .iter()
            .filter(|node| self.drained.contains(node))
            .count()
    }

    pub(super) fn workload(&self) -> Value {
        let selector = json!({"matchLabels": {"app": "web"}});
        let apart = |key: &str| {
            let terms = json!([{"topologyKey": key, "labelSelector": selector}]);
            json!({"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": terms}})
        };
        let spread = |key| json!([{"maxSkew": 1, "topologyKey": key, "whenUnsatisfiable": "DoNotSchedule", "labelSelector": selector}]);
        let ports = (self.rule == Rule::HostPort).then(|| json!([{"containerPort": 80, "hostPort": 80}]));
        let pod = json!({
            "containers": [{"name": "main", "image": "main", "ports": ports, "resources": {"requests": {"cpu": "1"}}}],
            "schedulingGates": self.app.needs_kubelet().then(|| json!([{"name": "example.com/kubelet"}])),
            "topologySpreadConstraints": self.rule.spread_key().map(spread),
            "affinity": match self.rule {
                Rule::NodeAntiAffinity => apart(HOSTNAME),
                Rule::ZoneAntiAffinity => apart("zone"),
                _ => Value::Null,
            },
        });
        let annotations = json!({
            SURGE: self.lifts_guards.then_some("always"),
            "evictionrequest.coordination.k8s.io/max-surge": self.max_surge,
        });
        // Otherwise the rollout would delete pods, and other ones in each twin.
        let strategy =
            (self.rollout != Rollout::Complete).then(|| json!({"rollingUpdate": {"maxUnavailable": 0}}));
        let (kind, strategy) = match self.app {
            App::Rollout => ("Rollout", Some(json!({"canary": {}}))),
            _ => ("Deployment", strategy),
        };
        workload(kind, "web", self.placement.len())
            .with(json!({"metadata": {"annotations": annotations}, "spec": {"strategy": strategy}}))
            .pod_spec(pod)
    }

    pub(super) fn service(&self) -> Option<Value> {
        let App::Gateway { is_local } = self.app else {
            return None;
        };
        Some(object("Service", "web").spec(json!({
            "type": "LoadBalancer", "externalTrafficPolicy": if is_local { "Local" } else { "Cluster" },
            "selector": {"app": "web"}, "ports": [{"port": 80}],
        })))
    }

    pub(super) fn budgets(&self) -> impl Iterator<Item = Value> {
        self.pdbs.iter().enumerate().map(|(index, spec)| {
            object("PodDisruptionBudget", &format!("web-{index}"))
                .spec(spec.clone())
                .spec(json!({"selector": {"matchLabels": {"app": "web"}}}))
        })
    }
}
