//! A generated workload, and its objects.

use drydock_drain::pods::busy::SAFE_TO_EVICT;
use drydock_drain::surge::MAX_SURGE_ANNOTATION;
use serde_json::{Value, json};

use crate::fixture::{
    Build as _, GUARD, SURGE, deployment, is_terminating, is_true, node_selector, object, pdb, pod, workload,
};
use crate::surge::argo::HASH;

pub(super) const NODES: usize = 3;
pub(super) const ZONE: &str = "example.com/zone";
const HOSTNAME: &str = "kubernetes.io/hostname";

/// What becomes of a drained node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Nodes {
    Return,
    /// A copy is added before its drain, and it is deleted afterwards.
    Replaced,
}

/// What makes a workload hard to move.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Quirk {
    None,
    Recreate,
    NoSurge,
    OptedOut,
    Pinned,
    OnePerNode,
    HardSpread,
    /// A hard spread over two zones, of which the second has only the last node.
    ZoneSpread,
    /// Its annotation lets a drain replace all its pods at once.
    AllAtOnce,
    /// A Deployment that is paused after its pods have started.
    Paused,
    LocalVolume,
    NetworkVolume,
    /// Each node has room for one of its pods.
    Tight,
    /// Only its own node has room for its pods.
    Full,
    /// It is one of two on the first node, and the other nodes have CPU for one.
    Competes,
    /// A hook lets one pod go at a time.
    Group,
    /// Its only pod is not ready, and no replacement will be.
    Failing,
    /// One of its two pods on the first node is not ready.
    OneFailing,
    /// A StatefulSet with a member on a local volume of each node.
    LocalMembers,
    /// A server that could finish, and that asks not to be evicted.
    Busy,
    /// A server that could finish, and for whose end a hook waits.
    Awaited,
    /// A task whose hook calls a port that the pod lacks.
    HookWithoutPort,
    /// A task whose hook names a CronJob that does not exist.
    HookWithoutCronJob,
    HostPort,
    SidecarHostPort,
    /// It directly controls a pod that is none of its replicas.
    ControlsPod,
    ControlsDeployment,
    /// An Argo Rollout whose pods are a canary behind a traffic router.
    RoutedCanary,
    /// It writes to a `ReadWriteMany` volume.
    SharedVolume,
    /// It selects a label that only its own node has.
    OnlyNode,
    /// Its pod has another interceptor with the role `controller`.
    OtherController,
    /// It must run beside a pod that is pinned to its node.
    BesidePinned,
    /// A Service selects only its first pod. Its replicas never share a node.
    Primary,
    /// Pod Security is tightened after its pods have started, and rejects their replacements.
    Insecure,
    /// It runs on the first node, and each other node has a pod that [`Self::Repels`] it.
    Repelled,
    /// It is pinned, and has an anti-affinity to the workload that it is named after.
    Repels,
    /// A quota whose scope covers only its pods allows no further one.
    ScopedQuota,
    /// It is on a local volume, and shares a hook's group with the other workloads of its kind.
    LocalInGroup,
    /// It tolerates every taint, and so the cordon.
    Tolerant,
    /// A StatefulSet whose rolling update is stuck, since the pods of the new template match no node.
    StuckUpdate,
    /// A `LimitRange`'s default is raised after its pods have started, so that their replacements exceed its quota.
    RaisedDefault,
    /// It shares a node and a quota with a neighbour, and the quota has room for one more pod.
    SharedQuota,
}

impl Quirk {
    pub(super) const fn has_host_port(self) -> bool {
        matches!(self, Self::HostPort | Self::SidecarHostPort)
    }

    pub(super) const fn has_broken_hook(self) -> bool {
        matches!(self, Self::HookWithoutPort | Self::HookWithoutCronJob)
    }

    pub(super) const fn has_group(self) -> bool {
        matches!(self, Self::Group | Self::LocalInGroup)
    }

    /// Whether an evicted pod never gets a running replacement.
    pub(super) const fn is_never_replaced(self) -> bool {
        matches!(self, Self::Insecure | Self::StuckUpdate | Self::RaisedDefault)
    }

    /// Whether a right prediction needs the cluster's nodes.
    pub(super) const fn needs_nodes(self) -> bool {
        self.has_host_port()
            || matches!(
                self,
                Self::Tight
                    | Self::Full
                    | Self::Competes
                    | Self::HardSpread
                    | Self::ZoneSpread
                    | Self::OnlyNode
                    | Self::BesidePinned
                    | Self::Repelled
            )
    }

    /// Draws [`App::node`], so that all replicas fit on the nodes up to that one.
    pub(super) fn first_node(self, replicas: usize, random: &mut fastrand::Rng) -> usize {
        let first = usize::from(random.u8(..)) % NODES;
        let is_kept_apart = self.has_host_port()
            || matches!(self, Self::OnePerNode | Self::Tight | Self::Primary)
            || (self == Self::HardSpread && replicas == NODES);
        if matches!(self, Self::Repelled | Self::SharedQuota | Self::AllAtOnce) {
            0
        } else if self == Self::ZoneSpread {
            NODES - 1
        } else if is_kept_apart {
            first.max(replicas - 1)
        } else {
            first
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Budget {
    MinAvailable(usize),
    MaxUnavailable(usize),
    /// `minAvailable: 100%`.
    All,
    /// Two PDBs select the same pods.
    Two,
}

#[derive(Debug)]
pub(super) struct App {
    pub(super) name: String,
    pub(super) kind: &'static str,
    pub(super) replicas: usize,
    pub(super) budget: Option<Budget>,
    pub(super) quirk: Quirk,
    /// Whether it has `surge: always`, which lifts the guards or, for a StatefulSet, asks for batches.
    pub(super) is_always: bool,
    /// The newest node when it is created. The replicas of an early workload share a node.
    pub(super) node: usize,
}

impl App {
    pub(super) fn generate(number: usize, random: &mut fastrand::Rng) -> Self {
        use Quirk as Q;
        let kind = match random.u8(..12) {
            0 => "Pod",
            1 => "ReplicaSet",
            2 | 3 => "StatefulSet",
            _ => "Deployment",
        };
        let quirks = [
            Q::Pinned,
            Q::OnePerNode,
            Q::HardSpread,
            Q::LocalVolume,
            Q::NetworkVolume,
            Q::Tight,
            Q::Full,
            Q::Recreate,
            Q::NoSurge,
            Q::OptedOut,
        ];
        let quirk = match (kind, usize::from(random.u8(..13))) {
            ("Deployment", index @ ..10) | ("ReplicaSet" | "StatefulSet", index @ ..7) => quirks[index],
            _ => Q::None,
        };
        let is_single = kind == "Pod" || matches!(quirk, Q::LocalVolume | Q::NetworkVolume | Q::Full);
        let replicas = if is_single {
            1
        } else {
            [1, 1, 2, 2, 3][usize::from(random.u8(..5))]
        };
        let mut app = Self {
            name: format!("app{number}"),
            node: quirk.first_node(replicas, random),
            is_always: false,
            kind,
            replicas,
            budget: None,
            quirk,
        };
        // A surge without room would wait for its timeout. And the PDB of a StatefulSet can count a pod that is quickly
        // recreated as disrupted for two minutes.
        let (has_room, may_open) = (!app.lacks_room(), kind != "StatefulSet");
        app.budget = match random.u8(..12) {
            0..3 if has_room => Some(Budget::MinAvailable(replicas)),
            3 => Some(Budget::MaxUnavailable(0)),
            4 if has_room => Some(Budget::Two),
            5..8 if may_open && replicas > 1 => Some(Budget::MaxUnavailable(1)),
            8 if may_open && (has_room || replicas > 1) => Some(Budget::MinAvailable(1)),
            _ => None,
        };
        app
    }

    /// The workloads that every scene has, so that each tests where a prediction is hardest.
    pub(super) fn fixed(nodes: Nodes) -> Vec<Self> {
        let app = |name: &str, kind, replicas, quirk, node, budget| Self {
            name: name.to_owned(),
            kind,
            replicas,
            budget,
            quirk,
            is_always: false,
            node,
        };
        let mut apps = vec![
            app("rival-a", "Deployment", 1, Quirk::Competes, 0, None),
            app("rival-b", "Deployment", 1, Quirk::Competes, 0, None),
            app("full", "Deployment", 1, Quirk::Full, 1, None),
            app(
                "spread",
                "Deployment",
                2,
                Quirk::HardSpread,
                1,
                Some(Budget::MinAvailable(2)),
            ),
            app("grouped", "ReplicaSet", 2, Quirk::Group, 0, None),
            app("failing", "ReplicaSet", 1, Quirk::Failing, 1, None),
            app(
                "kept-failing",
                "ReplicaSet",
                1,
                Quirk::Failing,
                1,
                Some(Budget::MinAvailable(1)),
            ),
            app("primary", "StatefulSet", 2, Quirk::Primary, 1, None),
            app("one-failing", "Deployment", 2, Quirk::OneFailing, 0, None),
        ];
        if nodes == Nodes::Replaced {
            apps.push(app(
                "members",
                "StatefulSet",
                NODES,
                Quirk::LocalMembers,
                NODES - 1,
                Some(Budget::MaxUnavailable(1)),
            ));
            apps.extend((0..NODES).map(|node| {
                app(
                    &format!("shard{node}"),
                    "StatefulSet",
                    1,
                    Quirk::LocalInGroup,
                    node,
                    None,
                )
            }));
        }
        apps
    }

    /// Whether no further pod may fit while its own node is cordoned, unless a node is added.
    fn lacks_room(&self) -> bool {
        match self.quirk {
            Quirk::OnePerNode | Quirk::Tight | Quirk::HardSpread => self.replicas == NODES,
            Quirk::Full | Quirk::Competes | Quirk::OnlyNode | Quirk::Repelled | Quirk::ZoneSpread => true,
            quirk => quirk.has_host_port() && self.replicas == NODES,
        }
    }

    /// Whether its pods can run only on their own nodes.
    pub(super) fn is_tied(&self) -> bool {
        matches!(
            self.quirk,
            Quirk::Pinned
                | Quirk::LocalVolume
                | Quirk::LocalInGroup
                | Quirk::LocalMembers
                | Quirk::BesidePinned
                | Quirk::Repels
        )
    }

    /// Whether its pods are evicted in batches, each after the replacements of the one before.
    pub(super) fn is_paced(&self) -> bool {
        self.is_always && (self.kind == "StatefulSet" || self.quirk == Quirk::NoSurge)
    }

    /// The name of the workload beside which it must run.
    pub(super) fn neighbour(&self) -> String {
        format!("{}-neighbour", self.name)
    }

    /// The label that only it selects, if this node has it.
    pub(super) fn node_label(&self, node: usize) -> Option<String> {
        (self.quirk == Quirk::OnlyNode && node == self.node).then(|| format!("example.com/{}", self.name))
    }

    /// A list with one port, whose number on the host no other workload of the scene has.
    fn host_ports(&self) -> Value {
        let row: u16 = self
            .name
            .trim_start_matches(char::is_alphabetic)
            .parse()
            .unwrap_or_default();
        json!([{"containerPort": 80, "hostPort": 20_000 + row}])
    }

    /// The resource that only it uses, and how much of that a node has.
    pub(super) fn resource(&self, node: usize) -> Option<(String, usize)> {
        let amount = match self.quirk {
            Quirk::Tight => 1,
            Quirk::Full => usize::from(node == self.node),
            _ => return None,
        };
        Some((format!("example.com/{}", self.name), amount))
    }

    /// The workload without its quirk.
    fn base(&self, nodes: Nodes) -> Value {
        let name = self.name.as_str();
        let mut base = match self.kind {
            "Pod" => pod(name),
            "StatefulSet" => {
                workload(self.kind, name, self.replicas).spec(json!({"podManagementPolicy": "Parallel"}))
            }
            "Rollout" => workload(self.kind, name, self.replicas).spec(json!({"strategy": {"canary": {}}})),
            kind => workload(kind, name, self.replicas),
        };
        base = base.pod_spec(json!({"schedulingGates": [{"name": "example.com/start"}]}));
        if (self.lacks_room() && nodes == Nodes::Return && !self.is_paced())
            || matches!(
                self.quirk,
                Quirk::Insecure | Quirk::ScopedQuota | Quirk::RaisedDefault | Quirk::SharedQuota
            )
        {
            // The prediction for these pods holds however long their surge waits.
            base = base.annotation(&format!("{SURGE}-timeout"), "3s");
        }
        if self.is_always {
            base = base.annotation(SURGE, "always");
        }
        base
    }

    /// The workload, after the objects that it needs.
    pub(super) fn objects(&self, scope: &str, nodes: Nodes) -> Vec<Value> {
        let (name, host) = (self.name.as_str(), format!("{scope}-{}", self.node));
        let (base, own) = (self.base(nodes), json!({"matchLabels": {"app": name}}));
        let mount = json!({"volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": name}}]});
        let can_finish = json!({"restartPolicy": "Never"});
        let needs = |resource: &str| json!({"containers": [{"name": "main", "image": "main", "resources": {"limits": {resource: "1"}}}]});
        let mut objects = Vec::new();
        let one = match self.quirk {
            Quirk::None | Quirk::Group | Quirk::Failing | Quirk::OneFailing | Quirk::ControlsPod | Quirk::ControlsDeployment | Quirk::Repelled | Quirk::StuckUpdate | Quirk::Paused => base,
            Quirk::AllAtOnce => base.annotation(MAX_SURGE_ANNOTATION, "100%"),
            Quirk::Tolerant => base.pod_spec(json!({"tolerations": [{"operator": "Exists"}]})),
            Quirk::RaisedDefault | Quirk::SharedQuota => base.pod_spec(json!({"priorityClassName": self.priority_class()})),
            Quirk::Recreate => base.spec(json!({"strategy": {"type": "Recreate"}})),
            Quirk::NoSurge => base.spec(json!({"strategy": {"rollingUpdate": {"maxSurge": 0, "maxUnavailable": 1}}})),
            Quirk::OptedOut => base.annotation(SURGE, "false"),
            Quirk::Pinned => base.pod_spec(json!({"nodeSelector": {HOSTNAME: host}})),
            Quirk::OnePerNode => base.pod_spec(away_from(name)),
            Quirk::Repels => base.pod_spec(away_from(name.split('-').next().unwrap_or_default())).pod_spec(json!({"nodeSelector": {HOSTNAME: host}})),
            Quirk::Primary => {
                let selector = json!({"statefulset.kubernetes.io/pod-name": format!("{name}-0")});
                objects.push(object("Service", name).spec(json!({"selector": selector, "ports": [{"port": 80}]})));
                base.pod_spec(away_from(name))
            }
            Quirk::Insecure => base.pod_spec(json!({"hostPID": true})),
            Quirk::HardSpread | Quirk::ZoneSpread => base.pod_spec(json!({"topologySpreadConstraints": [
                {"maxSkew": 1, "topologyKey": if self.quirk == Quirk::ZoneSpread { ZONE } else { HOSTNAME }, "whenUnsatisfiable": "DoNotSchedule", "labelSelector": own},
            ]})),
            Quirk::Tight | Quirk::Full => base.pod_spec(needs(&format!("example.com/{name}"))),
            Quirk::Competes => base.pod_spec(needs("cpu")),
            Quirk::ScopedQuota => {
                objects.push(object("ResourceQuota", name).spec(json!({"hard": {"pods": self.replicas.to_string()}, "scopes": ["CrossNamespacePodAffinity"]})));
                let term = json!({"topologyKey": HOSTNAME, "labelSelector": own, "namespaces": ["absent"]});
                base.pod_spec(json!({"affinity": {"podAntiAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 1, "podAffinityTerm": term}]}}}))
            }
            Quirk::LocalVolume | Quirk::LocalInGroup | Quirk::NetworkVolume => {
                objects.extend(volume(scope, name, (self.quirk != Quirk::NetworkVolume).then_some(host.as_str())));
                base.pod_spec(mount)
            }
            Quirk::LocalMembers => {
                for index in 0..NODES {
                    objects.extend(volume(scope, &format!("data-{name}-{index}"), Some(&format!("{scope}-{index}"))));
                }
                let claim = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
                base.spec(json!({"volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": claim}]}))
            }
            Quirk::SharedVolume => {
                objects.extend(volume(scope, name, None).map(|one| one.spec(json!({"accessModes": ["ReadWriteMany"]}))));
                let writer = json!({"name": "main", "image": "main", "volumeMounts": [{"name": "data", "mountPath": "/data"}]});
                base.pod_spec(mount).pod_spec(json!({"containers": [writer]}))
            }
            Quirk::Busy | Quirk::Awaited => {
                objects.push(object("Service", name).spec(json!({"selector": {"app": name}, "ports": [{"port": 80}]})));
                let is_evictable = self.quirk != Quirk::Busy;
                base.pod_spec(can_finish).pod_annotation(SAFE_TO_EVICT, &is_evictable.to_string())
            }
            Quirk::HookWithoutPort | Quirk::HookWithoutCronJob => base.pod_spec(can_finish),
            Quirk::HostPort => base.pod_spec(json!({"containers": [{"name": "main", "image": "main", "ports": self.host_ports()}]})),
            Quirk::SidecarHostPort => base.pod_spec(json!({"initContainers": [
                {"name": "sidecar", "image": "main", "restartPolicy": "Always", "ports": self.host_ports()},
            ]})),
            Quirk::RoutedCanary => base.with(json!({
                "spec": {"strategy": {"canary": {"trafficRouting": {"nginx": {}}}}},
                "status": {"currentPodHash": "h", "stableRS": "older"},
            })),
            Quirk::OnlyNode => base.pod_spec(json!({"nodeSelector": {format!("example.com/{name}"): "true"}})),
            Quirk::OtherController => base.interceptor_priority(GUARD, "10000/controller"),
            Quirk::BesidePinned => base.pod_spec(json!({"affinity": {"podAffinity": {
                "requiredDuringSchedulingIgnoredDuringExecution": [{"topologyKey": HOSTNAME, "labelSelector": {"matchLabels": {"app": self.neighbour()}}}],
            }}})),
        };
        objects.push(one);
        objects
    }

    /// The class by which its quota selects its pods, and its neighbour's.
    fn priority_class(&self) -> String {
        format!("check-{}", self.name.trim_end_matches("-neighbour"))
    }

    /// What has to exist before any pod of the scene. Other scenes and workloads may need the same objects.
    pub(super) fn prerequisites(&self) -> Vec<Value> {
        let (hard, range) = match self.quirk {
            Quirk::RaisedDefault => (
                json!({"requests.memory": format!("{}Mi", self.replicas)}),
                Some(default_memory(1)),
            ),
            Quirk::SharedQuota => (json!({"pods": "3"}), None),
            _ => return Vec::new(),
        };
        let name = self.priority_class();
        let class = object("PriorityClass", &name).label("app.kubernetes.io/part-of", "drydock");
        let scope = json!({"scopeName": "PriorityClass", "operator": "In", "values": [name]});
        let quota = object("ResourceQuota", &name)
            .spec(json!({"hard": hard, "scopeSelector": {"matchExpressions": [scope]}}));
        [class.with(json!({"value": 0})), quota]
            .into_iter()
            .chain(range)
            .collect()
    }

    /// What the workload controls without Kubernetes' help. `workload` is the object as it was created.
    pub(super) fn dependent(&self, workload: &Value) -> Option<Value> {
        let worker = format!("{}-worker", self.name);
        // A worker that ran would be evicted too, and the outcome would depend on which pod left first.
        let dependent = match (self.kind, self.quirk) {
            (_, Quirk::ControlsPod) => pod(&worker).unscheduled(),
            (_, Quirk::ControlsDeployment) => deployment(&worker, 0),
            ("Rollout", _) => object("ReplicaSet", &format!("{}-h", self.name))
                .spec(workload["spec"].clone().with(json!({"strategy": null})))
                .with(json!({"metadata": {"annotations": workload["metadata"]["annotations"]}}))
                .with_pod(json!({"metadata": {"labels": {HASH: "h"}}})),
            _ => return None,
        };
        Some(dependent.owned_by(workload))
    }

    pub(super) fn budgets(&self) -> Vec<Value> {
        match self.budget {
            None => Vec::new(),
            Some(Budget::MinAvailable(pods)) => vec![pdb(&self.name, "minAvailable", pods)],
            Some(Budget::MaxUnavailable(pods)) => vec![pdb(&self.name, "maxUnavailable", pods)],
            Some(Budget::All) => {
                vec![pdb(&self.name, "minAvailable", 1).spec(json!({"minAvailable": "100%"}))]
            }
            Some(Budget::Two) => {
                let one = pdb(&self.name, "maxUnavailable", 1);
                vec![one.clone().named(&format!("{}-other", self.name)), one]
            }
        }
    }

    pub(super) fn hook(&self) -> Option<Value> {
        let spec = match self.quirk {
            Quirk::Group => json!({"group": {"maxUnavailable": 1}, "timeoutSeconds": 600}),
            Quirk::LocalInGroup if self.node == 0 => {
                let shards: Vec<_> = (0..NODES).map(|node| format!("shard{node}")).collect();
                let selector =
                    json!({"matchExpressions": [{"key": "app", "operator": "In", "values": shards}]});
                let spec =
                    json!({"group": {"maxUnavailable": 1}, "timeoutSeconds": 600, "podSelector": selector});
                return Some(object("EvictionHook", "shards").spec(spec));
            }
            Quirk::Awaited => json!({"wait": {}, "timeoutSeconds": 1, "onFailure": "Continue"}),
            Quirk::HookWithoutPort => {
                json!({"http": {"port": "absent", "path": "/"}, "timeoutSeconds": 1, "onFailure": "Continue"})
            }
            Quirk::HookWithoutCronJob => {
                json!({"job": {"fromCronJob": "absent"}, "timeoutSeconds": 1, "onFailure": "Continue"})
            }
            _ => return None,
        };
        let selector = json!({"podSelector": {"matchLabels": {"app": self.name}}});
        Some(object("EvictionHook", &self.name).spec(spec).spec(selector))
    }

    /// Whether its clients can use this pod of it.
    pub(super) fn serves(&self, pod: &Value) -> bool {
        is_true(pod, "Ready")
            && (self.quirk != Quirk::Primary || pod["metadata"]["name"] == format!("{}-0", self.name))
    }

    /// Those of the pods that are its own and not terminating.
    pub(super) fn pods<'a>(&self, all: &'a [Value]) -> Vec<&'a Value> {
        let own = all
            .iter()
            .filter(|pod| pod["metadata"]["labels"]["app"] == self.name);
        own.filter(|pod| !is_terminating(pod)).collect()
    }
}

/// A `LimitRange` under which containers request this many MiB by default.
pub(super) fn default_memory(mebibytes: usize) -> Value {
    let item = json!({"type": "Container", "defaultRequest": {"memory": format!("{mebibytes}Mi")}});
    object("LimitRange", "defaults").spec(json!({"limits": [item]}))
}

/// The part of a pod's spec that keeps it off the nodes of this workload.
fn away_from(app: &str) -> Value {
    let term = json!({"topologyKey": HOSTNAME, "labelSelector": {"matchLabels": {"app": app}}});
    json!({"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}})
}

/// A claim and its volume, which is on this host or on the network.
fn volume(scope: &str, claim: &str, host: Option<&str>) -> [Value; 2] {
    let (name, size) = (format!("{scope}-{claim}"), json!({"storage": "1Gi"}));
    let source = match host {
        Some(host) => {
            json!({"local": {"path": "/data"}, "nodeAffinity": {"required": node_selector(HOSTNAME, &[host])}})
        }
        None => json!({"nfs": {"server": "storage.example.com", "path": "/data"}}),
    };
    let owner = json!({"namespace": scope, "name": claim});
    let volume = object("PersistentVolume", &name)
        .spec(json!({"accessModes": ["ReadWriteOnce"], "capacity": size, "claimRef": owner}))
        .spec(source);
    let claim = object("PersistentVolumeClaim", claim)
        .spec(json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": size}, "volumeName": name}));
    [volume, claim]
}
