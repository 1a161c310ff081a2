use drydock_drain::pods::{self, pod_fields};
use drydock_drain::settings::{Settings, Source};
use drydock_drain::surge::SURGE_ANNOTATION;
use drydock_machinery::interceptors::LIST_ANNOTATION;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::*;
use crate::trim;
use crate::workloads::Workloads;

mod advice;
mod argo;
mod blocking;
mod check;
mod control_plane;
mod dice;
mod endpoints;
mod hooks;
mod indexes;
mod operators;
mod opt_in;
mod replacements;
mod resized;
mod sampling;
mod second_writer;
mod surges;
mod upgraders;

const PAST: &str = "2026-01-01T00:00:00Z";
const NOW: &str = "2026-01-01T01:00:00Z";

fn typed<T: DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

/// A test cluster as JSON. `scene` builds one with the drained node a, the node b and the Deployment web. Each letter of its
/// argument adds one pod on the node of that name.
#[derive(Clone)]
struct Scene(Value);

fn scene(pods: &str) -> Scene {
    let ready = json!([{"type": "Ready", "status": "True"}]);
    let node = |name| json!({"metadata": {"name": name, "labels": {"host": name}}, "status": {"conditions": ready, "allocatable": {"cpu": "4", "pods": "9"}}});
    let pod = |(index, node): (usize, char)| {
        json!({
            "metadata": {
                "name": format!("web-{index}"), "namespace": "shop", "uid": index.to_string(),
                "labels": {"app": "web", "pod-template-hash": "h"},
                "ownerReferences": [{"kind": "ReplicaSet", "name": "web-h", "controller": true}],
            },
            "spec": {"nodeName": node, "containers": [{}]},
            "status": {"phase": "Running", "conditions": ready},
        })
    };
    Scene(json!({
        "drain": ["a"], "spec": {}, "surge": "annotated", "nodes": [node("a"), node("b")], "namespace": {},
        "pods": pods.chars().enumerate().map(pod).collect::<Vec<_>>(),
        "deployment": {"metadata": {"name": "web", "namespace": "shop"}, "spec": {"replicas": pods.len()}},
        "budgets": [], "claims": [], "volumes": [], "quotas": [], "ranges": [], "services": [], "rules": [], "hooks": [], "webhooks": [], "deployments": [], "sets": [], "requests": [], "maintenances": [], "own": [],
    }))
}

fn set(target: &mut Value, path: &str, value: &Value) {
    let (key, rest) = path.split_once('.').unwrap_or((path, ""));
    match (key, key.parse::<usize>()) {
        ("", _) => target.clone_from(value),
        ("*", _) => target
            .as_array_mut()
            .unwrap()
            .iter_mut()
            .for_each(|one| set(one, rest, value)),
        (_, Ok(index)) => set(&mut target[index], rest, value),
        _ => set(&mut target[key], rest, value),
    }
}

impl Scene {
    fn with(&self, path: &str, value: impl Into<Value>) -> Self {
        let mut changed = self.clone();
        set(&mut changed.0, path, &value.into());
        changed
    }

    fn pdb(&self, healthy: i32, wanted: i32) -> Self {
        let mut changed = self.clone();
        changed.0["budgets"].as_array_mut().unwrap().push(json!({
            "metadata": {"name": "web", "namespace": "shop"},
            "spec": {"minAvailable": wanted, "selector": {"matchLabels": {"app": "web"}}},
            "status": {
                "currentHealthy": healthy, "desiredHealthy": wanted, "disruptionsAllowed": (healthy - wanted).max(0),
                "expectedPods": self.0["pods"].as_array().unwrap().len(),
            },
        }));
        changed
    }

    fn volume(&self, spec: &Value) -> Self {
        let mounts = json!([{"persistentVolumeClaim": {"claimName": "data"}}]);
        let claim = json!({"volumeName": "pv", "accessModes": ["ReadWriteOnce"]});
        self.with("pods.0.spec.volumes", mounts.clone())
            .with("deployment.spec.template.spec.volumes", mounts)
            .with(
                "claims",
                json!([{"metadata": {"name": "data", "namespace": "shop"}, "spec": claim}]),
            )
            .with("volumes", json!([{"metadata": {"name": "pv"}, "spec": spec}]))
    }

    fn owned_by(&self, kind: &str) -> Self {
        self.with("pods.*.metadata.ownerReferences.0.kind", kind)
    }

    fn predict(&self) -> Prediction {
        self.verdict(|facts| predict_with_advice(facts, NOW.parse().unwrap()))
    }

    /// Runs `judge` on the scene. Also asserts that the result stays the same if the objects are trimmed, as the kubectl plugin
    /// trims them to save memory.
    fn verdict<T: PartialEq + std::fmt::Debug>(&self, judge: impl Fn(&mut ClusterFacts) -> T) -> T {
        let (mut whole, mut trimmed) = (self.facts(), self.facts());
        for (resident, pod) in std::sync::Arc::make_mut(&mut whole.all_pods)
            .iter_mut()
            .zip(self.0["pods"].as_array().unwrap())
        {
            resident.metadata = std::sync::Arc::new(typed(pod["metadata"].clone()));
        }
        trimmed.all_nodes = trimmed.all_nodes.iter().cloned().map(trim::node).collect();
        trimmed.services = trimmed.services.into_iter().map(trim::service).collect();
        trimmed.claims = trimmed.claims.into_iter().map(trim::claim).collect();
        trimmed.volumes = trimmed.volumes.into_iter().map(trim::volume).collect();
        for budget in &mut trimmed.budgets {
            trim::metadata(&mut budget.metadata);
        }
        let verdict = judge(&mut trimmed);
        assert_eq!(verdict, judge(&mut whole));
        verdict
    }

    fn facts(&self) -> ClusterFacts {
        let part = |name: &str| self.0[name].clone();
        let nodes: Vec<String> = typed(part("drain"));
        let (pods, mut packer) = (typed::<Vec<ParsedPod>>(part("pods")), PodPacker::default());
        ClusterFacts {
            settings: Settings {
                source: if part("assumed") == true {
                    Source::Assumed
                } else {
                    Source::Published
                },
                surge: part("surge").as_str().unwrap().parse().unwrap(),
                surge_workloads: part("listed").as_str().unwrap_or_default().parse().ok(),
                surges_rollouts: part("argo") == true,
                max_surge: part("maxSurge").as_str().map(|text| text.parse().unwrap()),
                has_gate: part("gate") == true,
                ..Settings::default()
            },
            spec: typed(part("spec")),
            pods: pods
                .iter()
                .filter(|one| nodes.iter().any(|node| node == pod_fields::node(&one.pod)))
                .map(|found| packer.pack(found))
                .collect(),
            nodes,
            all_pods: pods.iter().map(|found| packer.summarize(&found.pod)).collect(),
            all_nodes: typed::<Vec<_>>(part("nodes")).into(),
            budgets: typed(part("budgets")),
            claims: typed(part("claims")),
            quotas: typed(part("quotas")),
            limit_ranges: typed(part("ranges")),
            services: typed(part("services")),
            workloads: Workloads::new(
                &[vec![typed(part("deployment"))], typed(part("deployments"))].concat(),
                typed::<Option<_>>(part("rollout")).as_slice(),
                &typed::<Vec<_>>(part("sets")),
                typed::<Option<_>>(part("hpa")).map(trim::autoscaler).as_slice(),
            ),
            volumes: typed(part("volumes")),
            namespaces: [("shop".to_owned(), typed(part("namespace")))].into(),
            rules: typed(part("rules")),
            hooks: typed(part("hooks")),
            requests: typed(part("requests")),
            maintenances: typed(part("maintenances")),
            webhooks: typed(part("webhooks")),
            own_pods: typed(part("own")),
            controller_down: typed(part("down")),
            ..ClusterFacts::default()
        }
    }

    /// Asserts the check names of the predicted findings, in order. `!` marks a finding that blocks the drain, and `?` a warning.
    #[track_caller]
    fn finds(&self, expected: &str) -> &Self {
        let findings = self.predict().findings;
        let says = |words: &str| findings.iter().any(|one| one.message.contains(words));
        assert!(
            !(says("The eviction waits") && says("No replacement starts first")),
            "{findings:#?}"
        );
        let found: Vec<_> = findings
            .iter()
            .map(|one| format!("{}{}", ["!", "?", ""][one.severity as usize], one.check))
            .collect();
        assert_eq!(found.join(" "), expected, "{findings:#?}");
        self
    }

    #[track_caller]
    fn says(&self, words: &str) -> &Self {
        let all = format!("{:?}", self.predict());
        assert!(all.contains(words), "{all}");
        self
    }
}

fn anti_affinity() -> Value {
    let term = json!({"topologyKey": "host", "labelSelector": {"matchLabels": {"app": "web"}}});
    json!({"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}})
}

#[test]
fn anti_affinity_counts_the_pods_of_the_namespaces_that_it_names() {
    // The argument `other` is the namespace of the pod on node b, the only node that the replacement could go to.
    let fits = |other: &str, scope: (&str, Value)| {
        let mut affinity = anti_affinity();
        affinity["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"][0][scope.0] = scope.1;
        let scene = scene("ab")
            .with("pods.0.spec.affinity", affinity)
            .with("pods.1.metadata.namespace", other);
        !format!("{:?}", scene.predict()).contains("anti-affinity")
    };
    assert!(!fits("shop", ("namespaces", json!(["shop"]))));
    assert!(fits("shop", ("namespaces", json!(["blog"]))));
    assert!(!fits("blog", ("namespaces", json!(["blog"]))));
    assert!(fits("blog", ("namespaces", json!([]))));
    assert!(!fits("blog", ("namespaceSelector", json!({}))));
}

#[test]
fn each_workload_is_surged_protected_or_down() {
    scene("abb").finds("FewerReplicas").says("keeps 2 of 3");
    scene("a").finds("?SingleReplica").says("command: None");
    scene("aa").finds("?AllReplicas").says(SURGE_ANNOTATION);
    scene("aa").pdb(2, 1).finds("Protected");
    scene("aa").pdb(2, 0).finds("?AllReplicas");
    let starting = scene("ab").with("pods.1.status.conditions.0.status", "False");
    starting.finds("?SingleReplica");
    starting.pdb(1, 1).finds("?BudgetExhausted Protected");
    scene("ab")
        .with("drain", json!(["a", "b"]))
        .finds("?AllReplicas ?NoRoom ?AllReplicas ?NoRoom");
}

#[test]
fn a_surge_opens_a_pdb_only_where_it_can_succeed() {
    let surged = scene("a").pdb(1, 1).with("surge", "all");
    surged.finds("Surged");
    let down = "!BudgetNever ?SingleReplica";
    surged.with("surge", "off").finds(down).says("--surge=off");
    surged
        .with("deployment.spec.strategy.type", "Recreate")
        .finds(down)
        .says("Recreate");
    surged.with("budgets.0.spec.minAvailable", "100%").finds(down);
    surged
        .with(
            "namespace.metadata.annotations",
            json!({SURGE_ANNOTATION: "false"}),
        )
        .finds(down);
    surged
        .with("spec.escalation.skipInterceptorsAfterSeconds", 0)
        .finds(down);
    surged.volume(&json!({})).finds(down).says("ReadWriteOnce");
    let late = "!BudgetNever ?ReplacementUnschedulable ?SingleReplica";
    let quota = json!([{"metadata": {"namespace": "shop"}, "status": {"hard": {"pods": "2"}, "used": {"pods": "1"}}}]);
    surged
        .with("quotas", quota)
        .finds("Surged")
        .with("quotas.0.status.used.pods", "2")
        .finds(late)
        .says("quota");
    // Once both nodes have the same `host` label, the old pod occupies the only topology domain.
    surged
        .with("pods.0.spec.affinity", anti_affinity())
        .finds("Surged")
        .with("nodes.1.metadata.labels.host", "a")
        .finds(late);
}

#[test]
fn a_closed_pdb_of_an_operator_is_a_warning() {
    let owned = |api_version: &str| {
        let owners = json!([{"apiVersion": api_version, "kind": "Cluster", "name": "pg"}]);
        scene("ab")
            .pdb(2, 2)
            .with("budgets.0.metadata.ownerReferences", owners)
    };
    owned("postgresql.cnpg.io/v1").says("severity: Warns, check: BudgetNever");
    owned("postgresql.cnpg.io/v1").says("unless the operator of Cluster relaxes");
    owned("apps/v1").says("severity: Blocks, check: BudgetNever");
}

#[test]
fn replacements_without_room_use_up_a_pdb() {
    let two = scene("aa").pdb(2, 1);
    let cpu = "pods.*.spec.containers.0.resources.requests.cpu";
    for (path, value, why) in [
        ("nodes.1.spec.unschedulable", json!(true), "no other node"),
        (
            "nodes.1.status.conditions.0.status",
            json!("Unknown"),
            "no other node",
        ),
        (
            "nodes.1.spec.taints",
            json!([{"key": "k", "effect": "NoSchedule"}]),
            "tolerations",
        ),
        ("pods.*.spec.nodeSelector.host", json!("a"), "selector"),
        (cpu, json!("4001m"), "free cpu"),
        (
            "pods.*.spec.initContainers",
            json!([{"resources": {"requests": {"gpu": "1"}}}]),
            "free gpu",
        ),
    ] {
        two.with(path, value)
            .finds("!BudgetUsedUp ?NoRoom Protected")
            .says(why);
    }
    two.with(cpu, "2").finds("Protected");
    // The first replacement fits, so the PDB allows the second pod's eviction.
    two.with(cpu, "3").finds("?NoRoom Protected");
    two.with("pods.*.spec.affinity", anti_affinity())
        .finds("?NoRoom Protected");
    two.with("pods.*.spec.containers.0.ports", json!([{"hostPort": 80}]))
        .says("host port 80/TCP");
    scene("ab")
        .with(cpu, "3")
        .finds("?NoRoom FewerReplicas")
        .with("pods.0.spec.priority", 1)
        .finds("FewerReplicas");
    let term = json!({"matchExpressions": [{"key": "host", "operator": "In", "values": ["a"]}]});
    for volume in [
        json!({"nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}}),
        json!({"hostPath": {}}),
    ] {
        scene("a").volume(&volume).finds("?PinnedVolume ?SingleReplica");
    }
}

#[test]
fn the_rules_of_the_eviction_api_decide_what_blocks() {
    let closed = scene("ab").pdb(2, 2);
    closed.finds("!BudgetNever Protected");
    closed
        .with("budgets.0.metadata.generation", 2)
        .finds("?BudgetNotObserved Protected");
    closed
        .with("spec.escalation.ignoreBudgetsAfterSeconds", 9)
        .finds("?BudgetIgnored FewerReplicas");
    closed.with("pods.0.status.phase", "Succeeded").finds("");
    closed
        .with("pods.0.metadata.deletionTimestamp", "2026-01-01T01:00:00Z")
        .finds("");
    closed
        .with("namespace.metadata.deletionTimestamp", PAST)
        .finds("NamespaceTerminating");
    closed
        .pdb(2, 1)
        .finds("!MultipleBudgets Protected")
        .with("pods.0.status", json!({"phase": "Pending"}))
        .finds("");
    let failed = json!([{"reason": "SyncFailed", "status": "False", "lastTransitionTime": PAST}]);
    let failed = closed.with("budgets.0.status.conditions", failed);
    failed.finds("!BudgetNotComputable Protected");
    failed
        .owned_by("DaemonSet")
        .finds("DaemonSetPod")
        .says("leaving: 0, staying: 1");
    scene("ab")
        .pdb(2, 1)
        .owned_by("DaemonSet")
        .finds("")
        .with("drain", json!(["a", "b"]))
        .finds("!BudgetUsedUp");

    let unready = scene("ab").with("pods.0.status.conditions.0.status", "False");
    unready.pdb(1, 1).finds("");
    unready
        .pdb(1, 2)
        .finds("!BudgetNever")
        .with("budgets.0.spec.unhealthyPodEvictionPolicy", "AlwaysAllow")
        .finds("");
    let starting = scene("abb")
        .pdb(2, 2)
        .with("pods.2.status.conditions.0.status", "False");
    starting.finds("?BudgetExhausted Protected");
    starting
        .with("pods.2.status.conditions.0.lastTransitionTime", PAST)
        .finds("!BudgetExhausted Protected");
    starting
        .with("pods.2.status.conditions.0.type", "PodScheduled")
        .finds("!BudgetExhausted Protected");
}

#[test]
fn a_daemon_set_pod_that_tolerates_everything_leaves_only_with_the_gate_and_its_consent() {
    let agent = scene("a")
        .owned_by("DaemonSet")
        .with("pods.0.spec.tolerations", json!([{"operator": "Exists"}]));
    let consent = json!({drydock_drain::pods::scheduling_gate::DRAIN_ANNOTATION: "true"});
    let willing = agent.with("pods.0.metadata.annotations", consent);
    agent.with("gate", true).finds("DaemonSetPod");
    willing.finds("DaemonSetPod");
    willing.with("gate", true).finds("");
}

#[test]
fn the_state_of_the_node_decides_whether_pods_terminate() {
    let agent = scene("a").owned_by("DaemonSet");
    let ready = "nodes.0.status.conditions.0.status";
    let give_up = "spec.escalation.ignoreTerminatingAfterSeconds";
    agent.with(ready, "False").finds("?NodeNotReady");
    let lost = agent.with(ready, "Unknown");
    lost.finds("!NodeUnreachable")
        .with(give_up, 5)
        .finds("?NodeUnreachable");
    lost.with("pods.0.spec.terminationGracePeriodSeconds", 0)
        .finds("");
    lost.with(
        "nodes.0.spec.taints",
        json!([{"key": "node.kubernetes.io/out-of-service"}]),
    )
    .finds("?NodeNotReady");
    agent.with("nodes.0.spec.unschedulable", true).finds("Cordoned");
    agent
        .with("nodes.0.metadata.deletionTimestamp", PAST)
        .finds("?NodeDeleting");
    agent
        .with("pods.0.metadata.deletionTimestamp", PAST)
        .finds("!StuckTerminating")
        .with(give_up, 5)
        .finds("?StuckTerminating");
    agent
        .with("pods.0.metadata.finalizers", json!(["a/b"]))
        .finds("?Finalizers")
        .with("pods.0.metadata.deletionTimestamp", PAST)
        .finds("!Finalizers");
    agent
        .with("pods.0.spec.terminationGracePeriodSeconds", 3600)
        .finds("?LongGracePeriod")
        .with("spec.gracePeriodSeconds", 5)
        .finds("");
    let blockers = json!([{"node": "a", "reason": "Restored"}, {"node": "b", "reason": "Released"}]);
    agent
        .with("down", "")
        .with("maintenances", json!([{"status": {"blockers": blockers}}]))
        .finds("!ControllerDown ?Restored");
}

#[test]
fn options_decide_which_pods_stay_or_block() {
    let kept = scene("a").with("pods.0.metadata.ownerReferences", json!([]));
    kept.with("spec.unmanagedPods", "Evict").finds("?Unmanaged");
    kept.finds("!UnmanagedPod")
        .with("spec.podSelector.matchLabels.app", "db")
        .finds("NotSelected");
    kept.with(
        "pods.0.metadata.annotations",
        json!({LIST_ANNOTATION: "a.example.com"}),
    )
    .finds("!UnmanagedPod")
    .says("no EvictionInterceptor with onFailure: Block")
    .with("spec.unmanagedPods", "Evict")
    .finds("?Unmanaged InterceptorUnknown");
    scene("a")
        .owned_by("Node")
        .finds("?Unmanaged")
        .with(
            "pods.0.metadata.annotations",
            json!({pods::MIRROR_ANNOTATION: "x"}),
        )
        .finds("StaticPod");
    scene("a").owned_by("Job").finds("?Job");
    let agent = scene("a").owned_by("DaemonSet");
    agent
        .with("pods.0.spec.volumes", json!([{"name": "a", "emptyDir": {}}]))
        .finds("ScratchVolume")
        .with(
            "pods.0.spec.containers.0.volumeMounts",
            json!([{"name": "a", "mountPath": "/work"}]),
        )
        .finds("DaemonSetPod")
        .with("spec.emptyDirPods", "Evict")
        .finds("EmptyDir")
        .with("pods.0.spec.containers.0.volumeMounts.0.mountPath", "/data")
        .finds("?EmptyDir")
        .with("spec.emptyDirPods", Value::Null)
        .owned_by("Job")
        .finds("!EmptyDirPod")
        .says("would be lost: a. ")
        .with(
            "pods.0.metadata.annotations",
            json!({drydock_drain::pods::empty_dirs::DISPOSABLE_VOLUMES: "a"}),
        )
        .finds("?Job ScratchVolume");
    agent.with("spec.daemonSetPods", "Ignore").finds("DaemonSetPod");
    agent
        .with("pods.0.spec.schedulingGroup", json!({}))
        .finds("?PodGroup");
    agent
        .with(
            "pods.0.metadata.annotations",
            json!({"karpenter.sh/do-not-disrupt": "true"}),
        )
        .finds("Annotated");
    let tolerant = scene("ab").with("pods.0.spec.tolerations", json!([{"operator": "Exists"}]));
    tolerant
        .finds("?ToleratesEverything FewerReplicas")
        .owned_by("DaemonSet")
        .finds("DaemonSetPod");
    tolerant
        .with("pods.0.spec.nodeSelector.host", "a")
        .finds("!ComesBack FewerReplicas");
    let later = scene("aa")
        .pdb(1, 2)
        .with("pods.1.spec.priority", 2_000_000_000)
        .with("pods.1.metadata.labels.app", "db");
    later
        .finds("!BudgetNever Protected")
        .with(
            "spec.drainPlan",
            json!([{"podType": "Default", "podPriority": 5}]),
        )
        .finds("!BudgetNever NotReached Protected")
        .says("--entry-timeout")
        .with("spec.entryTimeoutSeconds", 30)
        .finds("!BudgetNever Protected");
}

#[test]
fn an_own_pod_stays_unless_it_can_run_elsewhere() {
    let pinned = scene("aa")
        .with("pods.1.metadata.ownerReferences.0.kind", "DaemonSet")
        .volume(&json!({"hostPath": {}}));
    // The `part-of` label alone does not make a pod one of Drydock's own, because any tenant can set it.
    pinned
        .with(
            "pods.0.metadata.labels",
            json!({"app.kubernetes.io/part-of": "drydock"}),
        )
        .finds("?PinnedVolume ?SingleReplica");
    let own = pinned.with("own", json!([pinned.0["pods"][0]]));
    own.finds("?OwnPod").says("leaving: 0, staying: 2");
    own.with("volumes.0.spec", json!({}))
        .finds("?OwnServer")
        .with("drain", json!(["a", "b"]))
        .finds("?OwnPod")
        .says("reboot");
}

#[test]
fn interceptors_and_blocked_requests_are_found() {
    let agent = scene("a").owned_by("DaemonSet");
    let ruled = agent.with("rules", json!([{"spec": {"interceptorName": "a.example.com"}}]));
    let silent = json!([{"status": {"interceptors": [{"name": "a.example.com", "activationTime": PAST}]}}]);
    ruled
        .finds("InterceptorUnknown")
        .with("requests", silent)
        .finds("?InterceptorSilent")
        .with("requests.0.status.interceptors.0.heartbeatTime", PAST)
        .finds("");
    ruled
        .with("rules.0.spec.onFailure", "Block")
        .finds("?InterceptorFailsClosed")
        .says("a.example.com has onFailure: Block");
    ruled
        .with(
            "rules.0.spec.matchConditions",
            json!([{"name": "c", "expression": "pod."}]),
        )
        .finds("!InterceptorRule");
    let listed = |names: &str| agent.with("pods.0.metadata.annotations", json!({LIST_ANNOTATION: names}));
    listed("nodots").finds("?InterceptorAnnotation");
    listed(
        &(0..16)
            .map(|index| format!("i{index}.example.com"))
            .collect::<Vec<_>>()
            .join(","),
    )
    .says("TooManyInterceptors");
    let blocked =
        json!([{"type": "Blocked", "status": "True", "reason": "Webhook", "lastTransitionTime": PAST}]);
    agent
        .with(
            "requests",
            json!([{"metadata": {"name": "0"}, "status": {"conditions": blocked}}]),
        )
        .finds("!Webhook");
}

#[test]
fn only_an_opt_in_waits_when_the_other_node_is_tainted() {
    let tainted = scene("a").with("surge", "all").with(
        "nodes.1.spec.taints",
        json!([{"key": "control-plane", "effect": "NoSchedule"}]),
    );
    tainted.says("ruled out by taints");
    tainted
        .with(
            "deployment.metadata.annotations",
            json!({SURGE_ANNOTATION: "always"}),
        )
        .says("ReplacementUnschedulable");
}

#[test]
fn an_escalation_counts_from_the_start_of_the_drain() {
    let skip = "spec.escalation.skipInterceptorsAfterSeconds";
    let closed = scene("ab").pdb(2, 2);
    let listed = |names: &str| closed.with("pods.0.metadata.annotations", json!({LIST_ANNOTATION: names}));
    closed
        .with("spec.escalation.ignoreBudgetsAfterSeconds", 30)
        .says("30 s after the drain's start (at once if");
    listed("a.example.com")
        .with(skip, 9)
        .says("skipped 9 s after the drain's start");
    listed("nodots").says("20 minutes by default");
    for names in ["a.example.com", "nodots"] {
        let skipped = listed(names).with(skip, 0);
        skipped.finds("!BudgetNever Protected");
        assert!(!format!("{:?}", skipped.predict()).contains("may still let the eviction succeed"));
    }
    let single = scene("a").with(skip, 0);
    single.says("skips interceptors");
    single
        .owned_by("StatefulSet")
        .says("only Deployments and Argo Rollouts get");
}

#[test]
fn a_static_pod_leaves_only_if_a_ready_agent_stops_it() {
    use drydock_client::nodeagent::{POD_ANNOTATION, STATIC_POD_INTERCEPTOR, STATIC_PODS_ANNOTATION};
    let published = |listed| json!({POD_ANNOTATION: "shop/web-1", STATIC_PODS_ANNOTATION: listed});
    let stopped = scene("aa")
        .owned_by("DaemonSet")
        .with("pods.1.spec.tolerations", json!([{"operator": "Exists"}]))
        .with(
            "pods.0.metadata.annotations",
            json!({pods::MIRROR_ANNOTATION: "x"}),
        )
        .with("nodes.0.metadata.annotations", published("shop/web-0"));
    let request = |names: &[&str], active: &str| {
        let entries: Vec<_> = names.iter().map(|name| json!({"name": name})).collect();
        let status = json!({"interceptors": entries, "activeInterceptors": [active]});
        stopped.with("requests", json!([{"metadata": {"name": "0"}, "status": status}]))
    };
    let both = [STATIC_POD_INTERCEPTOR, "imperative-eviction.k8s.io"];
    stopped.says("StaticPodStopped");
    for (scene, leaving) in [
        (stopped.clone(), 1),
        (request(&both, both[0]), 1),
        (request(&both, both[1]), 0),
        (request(&["a.example.com"], "a.example.com"), 0),
        (stopped.with("spec.daemonSetPods", "Ignore"), 0),
        (stopped.with("pods.1.status.conditions", json!([])), 0),
        (
            stopped.with("nodes.0.metadata.annotations", published("shop/other")),
            0,
        ),
    ] {
        assert_eq!(scene.predict().nodes["a"].leaving, leaving, "{}", scene.0);
    }
}
