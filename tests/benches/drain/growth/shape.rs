//! Generates a pool of nodes with its workloads, for a dump or for a cluster.

use drydock_tests::cluster::node;
use drydock_tests::objects::{GROUP_VERSION, merged};
use serde_json::{Value, json};

use crate::workload::name_in;

/// For `replicas` and `workloads_per_namespace`: there is only one.
pub(super) const ALL: u64 = u64::MAX;

/// How a PDB or a hook selects the pods of its workload.
#[derive(Clone, Copy, Debug)]
pub(super) enum Selector {
    Label,
    /// Also by two labels that all pods have.
    SharedLabels,
    In,
    Exists,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Spread {
    None,
    PreferZones,
    /// Over zones, counting the pods of all workloads.
    SharedLabel,
    /// Over racks of ten nodes.
    Racks,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Hook {
    None,
    /// Lets one pod go at a time.
    Group,
    /// Lets no pod go.
    Holds,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Shape {
    pub(super) replicas: u64,
    pub(super) workloads_per_namespace: u64,
    pub(super) selector: Selector,
    /// The `maxUnavailable` of each workload's PDB.
    pub(super) budget: Option<u64>,
    pub(super) spread: Spread,
    pub(super) hook: Hook,
    /// What each pod requests. In a dump, a node has four cores.
    pub(super) cpu: &'static str,
    /// The workloads are Deployments with this opt-in. Without one, they are pods that nothing replaces.
    pub(super) opt_in: Option<&'static str>,
}

impl Shape {
    pub(super) const PLAIN: Self = Self {
        replicas: 2,
        workloads_per_namespace: ALL,
        selector: Selector::Label,
        budget: None,
        spread: Spread::None,
        hook: Hook::None,
        cpu: "10m",
        opt_in: None,
    };

    /// The server accepts only 100 hooks in a namespace.
    pub(super) fn within_limits(mut self) -> Self {
        if !matches!(self.hook, Hook::None) {
            self.workloads_per_namespace = self.workloads_per_namespace.min(100);
        }
        self
    }

    pub(super) fn draw(random: &mut fastrand::Rng) -> Self {
        let selectors = [
            Selector::Label,
            Selector::SharedLabels,
            Selector::In,
            Selector::Exists,
        ];
        let spreads = [
            Spread::None,
            Spread::PreferZones,
            Spread::SharedLabel,
            Spread::Racks,
        ];
        Self {
            replicas: 5,
            workloads_per_namespace: if random.bool() { ALL } else { 4 },
            selector: random.choice(selectors).unwrap_or(Selector::Label),
            budget: Some(1),
            spread: random.choice(spreads).unwrap_or(Spread::None),
            hook: if random.bool() { Hook::Group } else { Hook::None },
            ..Self::PLAIN
        }
    }
}

/// Its nodes have the label `pool`, and its nodes and pods the label `scene`, both with its name as the value. Its namespaces are
/// `NAME-0`, `NAME-1` and so on.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pool {
    pub(super) name: &'static str,
    pub(super) nodes: u64,
    pub(super) pods: u64,
    pub(super) shape: Shape,
}

impl Pool {
    /// From the number `nodes` on, these are spare nodes: the pool's pods may run on them, but they lack the label `pool`.
    pub(super) fn node(&self, number: u64) -> Value {
        let (zone, rack) = (format!("zone-{}", number % 3), format!("rack-{}", number / 10));
        let mut labels = vec![("scene", self.name), ("zone", &zone), ("rack", &rack)];
        labels.extend((number < self.nodes).then_some(("pool", self.name)));
        json!(node(&name_in(self.name, number), &labels))
    }

    pub(super) fn workloads(&self) -> u64 {
        self.pods.div_ceil(self.shape.replicas)
    }

    pub(super) fn namespace(&self, workload: u64) -> String {
        format!("{}-{}", self.name, workload / self.shape.workloads_per_namespace)
    }

    fn object(&self, workload: u64, version: &str, kind: &str, spec: &Value) -> Value {
        let metadata = json!({"name": format!("app-{workload}"), "namespace": self.namespace(workload)});
        json!({"apiVersion": version, "kind": kind, "metadata": metadata, "spec": spec})
    }

    fn selector(&self, workload: u64) -> Value {
        let app = format!("app-{workload}");
        match self.shape.selector {
            Selector::Label => json!({"matchLabels": {"app": app}}),
            Selector::SharedLabels => json!({"matchLabels": {"all": "pods", "app": app, "scene": self.name}}),
            Selector::In => json!({"matchExpressions": [{"key": "app", "operator": "In", "values": [app]}]}),
            Selector::Exists => json!({"matchExpressions": [{"key": app, "operator": "Exists"}]}),
        }
    }

    pub(super) fn template(&self, workload: u64) -> Value {
        let app = format!("app-{workload}");
        let spread = |key: &str, when: &str, label: &str, value: &str| {
            let selector = json!({"matchLabels": {label: value}});
            json!([{"maxSkew": 1, "topologyKey": key, "whenUnsatisfiable": when, "labelSelector": selector}])
        };
        let spread: Value = match self.shape.spread {
            Spread::None => json!([]),
            Spread::PreferZones => spread("zone", "ScheduleAnyway", "app", app.as_str()),
            Spread::SharedLabel => spread("zone", "DoNotSchedule", "scene", self.name),
            Spread::Racks => spread("rack", "DoNotSchedule", "app", app.as_str()),
        };
        let notice =
            json!({"key": "notice", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 3600});
        json!({
            "metadata": {"labels": {"all": "pods", "app": app, &app: "", "scene": self.name}},
            "spec": {
                "containers": [{"name": "main", "image": "main", "resources": {"requests": {"cpu": self.shape.cpu}}}],
                "nodeSelector": {"scene": self.name}, "topologySpreadConstraints": spread, "tolerations": [notice],
            },
        })
    }

    pub(super) fn deployment(&self, workload: u64) -> Value {
        let replicas = self
            .shape
            .replicas
            .min(self.pods - workload * self.shape.replicas);
        let selector = json!({"matchLabels": {"app": format!("app-{workload}")}});
        let spec = json!({"replicas": replicas, "selector": selector, "template": self.template(workload)});
        let opt_in = self.shape.opt_in;
        let annotations =
            opt_in.map(|key| json!({format!("evictionrequest.coordination.k8s.io/{key}"): "true"}));
        let deployment = self.object(workload, "apps/v1", "Deployment", &spec);
        merged(deployment, json!({"metadata": {"annotations": annotations}}))
    }

    /// The garbage collector leaves the pod alone, since it does not know the owner's kind.
    pub(super) fn pod(&self, number: u64) -> Value {
        let workload = number / self.shape.replicas;
        let app = format!("app-{workload}");
        let owner = json!({"apiVersion": "example.com/v1", "kind": "App", "name": app, "uid": app, "controller": true});
        let pod = json!({
            "apiVersion": "v1", "kind": "Pod",
            "metadata": {"name": format!("pod-{number}"), "namespace": self.namespace(workload), "ownerReferences": [owner]},
            "spec": {"schedulerName": "none"},
        });
        merged(self.template(workload), pod)
    }

    pub(super) fn node_of(&self, pod: u64) -> String {
        name_in(self.name, pod % self.nodes.max(1))
    }

    /// Drydock would take a pod that is created with a `nodeName` for one that belongs to its node.
    pub(super) fn binding(&self, pod: u64) -> Value {
        let metadata =
            json!({"name": format!("pod-{pod}"), "namespace": self.namespace(pod / self.shape.replicas)});
        json!({"apiVersion": "v1", "kind": "Binding", "metadata": metadata, "target": {"name": self.node_of(pod)}})
    }

    /// The PDB and the hook of a workload, if it has them.
    pub(super) fn protections(&self, workload: u64) -> impl Iterator<Item = Value> {
        let selector = self.selector(workload);
        let budget = self.shape.budget.map(|allowed| {
            // Kubernetes cannot compute `maxUnavailable` for pods whose owner has no scale.
            let spec =
                json!({"selector": selector, "minAvailable": self.shape.replicas.min(self.pods) - allowed});
            self.object(workload, "policy/v1", "PodDisruptionBudget", &spec)
        });
        let hook = (self.shape.hook != Hook::None).then(|| {
            let is_group = self.shape.hook == Hook::Group;
            let until = format!(
                "pod.status.phase == '{}'",
                if is_group { "Running" } else { "Succeeded" }
            );
            let spec = json!({
                "podSelector": selector, "timeoutSeconds": 3600, "wait": {"until": until},
                "group": is_group.then(|| json!({"maxUnavailable": 1})),
            });
            self.object(workload, GROUP_VERSION, "EvictionHook", &spec)
        });
        budget.into_iter().chain(hook)
    }
}

/// An EvictionInterceptor with a condition in CEL, which holds for no pod.
pub(super) fn interceptor(number: u64) -> Value {
    let name = format!("rule-{number}.example.com");
    let condition =
        json!({"name": "leader", "expression": format!("'leader-{number}' in pod.metadata.labels")});
    json!({
        "apiVersion": GROUP_VERSION, "kind": "EvictionInterceptor", "metadata": {"name": name},
        "spec": {"interceptorName": name, "podSelector": {"matchLabels": {"all": "pods"}}, "matchConditions": [condition]},
    })
}
