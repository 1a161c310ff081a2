//! The rows that need a cluster. Scenes leave their nodes behind, so those with the most nodes come last.

use drydock_tests::load::Call;
use drydock_tests::objects::{GROUP_VERSION, eviction_request, merged, requests_of, uid};
use serde_json::{Value, json};

use super::shape::{ALL, Hook, Pool, Selector, Shape, Spread, interceptor};
use super::stage::Action::{
    Await, Browse, Create, Page, Rejected, Run, Send, StartController, StopController, Trickle, Watch,
};
use super::stage::Count::{Nodes, Pods, Times};
use super::stage::{Action, Program, Scene, Step};
use super::{AROUND, WORK};
use crate::workload::name_in;

const PLUGIN: &[Program] = &[Program::Plugin];
const CONTROLLER: &[Program] = &[Program::Controller];
const BOTH: &[Program] = &[Program::Plugin, Program::Controller];
const SERVER: &[Program] = &[Program::Server];

const REQUESTS: &str = "{root}/namespaces/server-0/evictionrequests";
const TARGET: &str = r#""target":"#;
const BLOCKED: &str = r#""reason":"Budget""#;
const BLOCKS: Shape = Shape {
    budget: Some(0),
    ..Shape::PLAIN
};
const HELD: Shape = Shape {
    replicas: 5,
    hook: Hook::Holds,
    ..Shape::PLAIN
};

const fn unmeasured(actions: &'static [Action]) -> Step {
    Step("between the rows", WORK, &[], actions)
}

#[rustfmt::skip]
pub(super) const SCENES: &[Scene] = &[
    Scene { name: "server", size: (0, 200), shape: |_| Shape::PLAIN, steps: &[
        Step("create", WORK, SERVER, &[Create(Pods, |_, number| request("server-0", number))]),
        Step("get", WORK, SERVER, &[Send(Pods, |_, number| Call::get(request_path(number, "")))]),
        Step("list", WORK, SERVER, &[Await(REQUESTS, TARGET, Pods), Send(Times(20), |_, _| Call::get(requests_of("server-0")))]),
        Step("list in pages", WORK, SERVER, &[Page(REQUESTS, Pods, false)]),
        Step("watch", WORK, SERVER, &[Watch("{root}/namespaces/server-0/evictionrequests?watch=true", Pods)]),
        Step("update", WORK, SERVER, &[Page(REQUESTS, Pods, true)]),
        Step("patch", WORK, SERVER, &[Send(Pods, |_, number| patch(request_path(number, ""), &label("patched")))]),
        Step("apply", WORK, SERVER, &[Send(Pods, apply)]),
        unmeasured(&[Await(REQUESTS, r#""applied":"yes","patched":"yes","updated":"yes""#, Pods)]),
        Step("create, list and delete in another namespace", AROUND, SERVER, &[
            Create(Times(100), |_, number| request("default", number)),
            Send(Times(100), |_, _| Call::get(requests_of("default"))),
            Send(Times(1), |_, _| Call::delete(requests_of("default"))),
        ]),
        Step("delete", WORK, SERVER, &[Send(Pods, |_, number| Call::delete(request_path(number, "")))]),
        unmeasured(&[Create(Pods, |_, number| request("server-0", number))]),
        Step("deletecollection", WORK, SERVER, &[Send(Times(1), |_, _| Call::delete(requests_of("server-0")))]),
        unmeasured(&[Await(REQUESTS, TARGET, Times(0))]),
    ] },
    Scene { name: "preemption", size: (3, 3), shape: |_| Shape { replicas: 1, cpu: "1000", ..Shape::PLAIN }, steps: &[
        unmeasured(&[Create(Times(1), priority_class)]),
        Step("pods are preempted", WORK, CONTROLLER, &[
            Create(Pods, preemptor), Await("/api/v1/namespaces/preemption-0/pods?labelSelector=!scene", r#""phase":"Running""#, Pods),
            Await("/metrics", r#"request_total{code="200",name="preemption.drydock.local""#, Times(1)),
        ]),
    ] },
    Scene { name: "daemons", size: (4, 0), shape: |_| Shape::PLAIN, steps: &[
        unmeasured(&[Create(Times(1), daemon_set), Await("/api/v1/namespaces/daemons-0/pods", r#""phase":"Running""#, Nodes)]),
        Step("drain of DaemonSet pods, with the gate", WORK, CONTROLLER, &[
            Run("drain -l pool=daemons --name=daemons", "daemons: drained"),
            Await("/api/v1/namespaces/daemons-0/pods", r#""phase":"Running""#, Times(0)),
            Await("/metrics", r#"request_total{code="200",name="daemonset-gate.drydock.local""#, Times(1)),
        ]),
        unmeasured(&[Run("cancel daemons --wait", "daemons")]),
        unmeasured(&[Send(Times(1), |_, _| Call::delete("/apis/apps/v1/namespaces/daemons-0/daemonsets"))]),
    ] },
    Scene { name: "drain", size: (5, 50), shape: |drawn| Shape { budget: None, hook: Hook::None, ..drawn }, steps: &[
        Step("drain of the pool", WORK, BOTH, &[Run("drain -l pool=drain --name=drain", "drain: drained")]),
        Step("report", WORK, PLUGIN, &[Run("report nm/drain -o wide", "app-0")]),
        Step("complete", WORK, BOTH, &[Run("complete drain --wait", "drain")]),
    ] },
    Scene { name: "compatible", size: (1, 5), shape: |_| Shape::PLAIN, steps: &[
        Step("drain as kubectl does", WORK, PLUGIN, &[Run("drain -l pool=compatible --ignore-daemonsets", "node/{last} drained")]),
    ] },
    Scene { name: "surge", size: (2, 10), shape: |drawn| Shape { replicas: 1, spread: Spread::None, hook: Hook::None, opt_in: Some("surge"), budget: Some(0), ..drawn }, steps: &[
        unmeasured(&[Create(Nodes, spare_node)]),
        Step("drain of single replicas with PDBs", WORK, CONTROLLER, &[Run("drain -l pool=surge --name=surge", "surge: drained")]),
        unmeasured(&[Run("cancel surge --wait", "surge")]),
    ] },
    Scene { name: "hooks", size: (2, 20), shape: |drawn| Shape { replicas: 1, budget: None, hook: Hook::Group, ..drawn }, steps: &[
        Step("drain of pods with hooks", WORK, CONTROLLER, &[Run("drain -l pool=hooks --name=hooks", "hooks: drained")]),
        unmeasured(&[Run("cancel hooks --wait", "hooks")]),
    ] },
    Scene { name: "held", size: (2, 20), shape: |drawn| Shape { selector: drawn.selector, ..HELD }, steps: &[
        unmeasured(&[Send(Nodes, |pool, number| patch_node(pool, number, &json!({"unschedulable": true})))]),
        Step("evictions through the bridge, and the descheduler's annotations", WORK, CONTROLLER, &[
            Rejected(Pods, eviction, 429),
            Await("/api/v1/namespaces/held-0/pods", r#"eviction-in-progress":"drydock""#, Pods),
        ]),
        Step("Cluster Autoscaler removes the nodes", WORK, CONTROLLER, &[
            Send(Nodes, |pool, number| taint(pool, number, "ToBeDeletedByClusterAutoscaler", "NoSchedule")),
            Await("/api/v1/namespaces/held-0/pods", r#""876000h""#, Pods),
        ]),
        Step("the nodes get a notice taint", WORK, CONTROLLER, &[
            Send(Nodes, |pool, number| taint(pool, number, "notice", "NoExecute")),
            Await("{root}/namespaces/held-0/evictionrequests", r#""name":"taint.drydock""#, Pods),
        ]),
        Step("evict of all pods", WORK, PLUGIN, &[Run("evict -n held-0 {pod-names}", "pod-0")]),
        unmeasured(&[Send(Times(1), delete_pods)]),
    ] },
    Scene { name: "balance", size: (3, 0), shape: |_| Shape::PLAIN, steps: &[
        Step("deletion costs of a new Deployment", WORK, CONTROLLER, &[
            Create(Times(1), balanced), Await("/api/v1/namespaces/balance-0/pods", r#"pod-deletion-cost":""#, Nodes),
        ]),
    ] },
    Scene { name: "one-pdb", size: (5, 50), shape: |_| Shape { replicas: ALL, ..BLOCKS }, steps: &[
        Step("pods that their PDB blocks", WORK, CONTROLLER, &[
            Run("drain -l pool=one-pdb --name=one-pdb --wait=false", "one-pdb"),
            Await("{root}/evictionrequests?labelSelector=scene%3Done-pdb", BLOCKED, Pods),
        ]),
        unmeasured(&[Run("cancel one-pdb --wait", "one-pdb")]),
    ] },
    Scene { name: "many-pdbs", size: (10, 50), shape: |_| Shape { replicas: 1, selector: Selector::SharedLabels, ..BLOCKS }, steps: &[
        Step("pods that their PDBs block", WORK, CONTROLLER, &[
            Run("drain {node-names} --name=many-pdbs --wait=false", "many-pdbs"),
            Await("{root}/evictionrequests?labelSelector=scene%3Dmany-pdbs", BLOCKED, Pods),
        ]),
        Step("explain of a drain of named nodes", WORK, PLUGIN, &[Run("explain nm/many-pdbs --limit=0", "many-pdbs-0/pod-0")]),
        Step("explain of a node", AROUND, PLUGIN, &[Run("explain node/many-pdbs-0000", "many-pdbs-0/pod-0")]),
        Step("status", WORK, PLUGIN, &[Run("status", "many-pdbs")]),
        Step("status of a drain", WORK, PLUGIN, &[Run("status many-pdbs -o wide", "{last}")]),
        Step("ui", WORK, PLUGIN, &[Browse(&["state"])]),
        Step("release of a node", AROUND, PLUGIN, &[Run("release {last} --force", "{last}")]),
        Step("cancel", WORK, BOTH, &[Run("cancel many-pdbs --wait", "many-pdbs")]),
    ] },
    Scene { name: "rollout", size: (6, 0), shape: |_| Shape::PLAIN, steps: &[
        Step("a whole rollout, three nodes at a time", WORK, BOTH, &[
            Run("rollout start -l pool=rollout --name=whole --exec=true --max-unavailable=3", "{nodes} of {nodes} nodes done"),
        ]),
    ] },
    Scene { name: "shop", size: (10, 100), shape: |drawn| Shape { opt_in: Some("surge"), ..drawn }, steps: &[
        unmeasured(&[StopController]),
        Step("start", WORK, CONTROLLER, &[StartController, Run("cordon {last}", "{last}"), Run("uncordon {last}", "{last}")]),
        Step("check", WORK, PLUGIN, &[Run("check -l pool=shop -o json", r#""nodes": {nodes}"#)]),
        Step("preflight of the pool", WORK, PLUGIN, &[Run("preflight -l pool=shop", "{last}: ")]),
        Step("doctor", WORK, PLUGIN, &[Run("doctor", "Tried with dry runs")]),
        Step("cordon of the pool", WORK, BOTH, &[Run("cordon -l pool=shop", "node/{last} cordoned")]),
        Step("uncordon of the pool", WORK, BOTH, &[Run("uncordon -l pool=shop", "node/{last} uncordoned")]),
        Step("five EvictionInterceptors count their pods", WORK, CONTROLLER, &[
            Create(Times(5), |_, number| interceptor(number)), Await("{root}/evictioninterceptors", r#""matchedPods":0"#, Times(5)),
        ]),
        unmeasured(&[Create(Times(1), |_, _| SOLO.node(0)), Create(Times(SOLO.pods), |_, number| in_default(SOLO.pod(number)))]),
        unmeasured(&[Create(Times(SOLO.pods), |_, number| in_default(SOLO.binding(number)))]),
        unmeasured(&[Await("/api/v1/namespaces/default/pods", r#""phase":"Running""#, Times(SOLO.pods))]),
        Step("preflight of a node", AROUND, PLUGIN, &[Run("preflight solo-0000", "10 pods to evict")]),
        Step("interceptors of a pod", AROUND, PLUGIN, &[Run("interceptors pod-0 -n default", "imperative-eviction")]),
        Step("explain of a pod", AROUND, PLUGIN, &[Run("explain pod/pod-0 -n default", "pod-0")]),
        Step("evict of a pod", AROUND, BOTH, &[Run("evict pod-0 -n default --wait", "pod-0")]),
        Step("drain of a node", AROUND, BOTH, &[Run("drain solo-0000", "solo-0000: drained")]),
        Step("complete of a node", AROUND, BOTH, &[Run("complete solo-0000 --wait", "solo-0000")]),
    ] },
    Scene { name: "fleet", size: (100, 0), shape: |_| Shape::PLAIN, steps: &[
        unmeasured(&[Create(Times(1), cron_job)]),
        Step("rollout start --job, whose template names the nodes", WORK, PLUGIN, &[
            Run("rollout start -l pool=fleet --job=fleet-0/patch --dry-run=server", "cannot start on these nodes"),
        ]),
        Step("rollout start, until a node fails", WORK, BOTH, &[
            Run("rollout start -l pool=fleet --name=fleet --action-timeout=1s", "fleet created"),
            Await("{root}/noderollouts/fleet", r#""phase":"Failed""#, Times(1)),
        ]),
        Step("rollout status", WORK, PLUGIN, &[Run("rollout status fleet --nodes", "{last}")]),
        Step("explain of a rollout", WORK, PLUGIN, &[Run("explain nr/fleet", "fleet-0000")]),
        Step("rollout pause", WORK, PLUGIN, &[Run("rollout pause fleet", "paused")]),
        Step("rollout skip", WORK, PLUGIN, &[Run("rollout skip fleet {last}", "skip")]),
        Step("rollout retry", WORK, PLUGIN, &[Run("rollout retry fleet fleet-0000", "retried")]),
        Step("rollout resume", WORK, PLUGIN, &[Run("rollout resume fleet", "resumed")]),
        Step("rollout cancel", WORK, BOTH, &[Run("rollout cancel fleet --wait", "fleet")]),
        Step("a maintenance of each node completes", WORK, CONTROLLER, &[
            Create(Nodes, completed), Await("{root}/nodemaintenances?labelSelector=scene%3Dfleet", r#""name":"Complete""#, Nodes),
        ]),
        // The rollout has left its failed node drained.
        Step("eight nodes join, beside completed maintenances and a drain", AROUND, CONTROLLER, &[Trickle(Times(8), spare_node)]),
        unmeasured(&[Run("complete node/fleet-0000 --wait", "fleet-fleet-0000")]),
        Step("eight nodes join, beside completed maintenances", AROUND, CONTROLLER, &[
            Trickle(Times(8), |pool, number| spare_node(pool, 8 + number)),
        ]),
    ] },
];

/// One node with ten pods, at every size.
const SOLO: Pool = Pool {
    name: "solo",
    nodes: 1,
    pods: 10,
    shape: Shape::PLAIN,
};

fn in_default(object: Value) -> Value {
    merged(object, json!({"metadata": {"namespace": "default"}}))
}

fn spare_node(pool: &Pool, number: u64) -> Value {
    pool.node(pool.nodes + number)
}

fn request(namespace: &str, number: u64) -> Value {
    eviction_request(namespace, &format!("pod-{number}"), &uid(0, number))
}

fn request_path(number: u64, query: &str) -> String {
    format!("{}/{}{query}", requests_of("server-0"), uid(0, number))
}

fn label(key: &str) -> Value {
    json!({"metadata": {"labels": {key: "yes"}}})
}

fn apply(_: &Pool, number: u64) -> Call {
    let object = merged(request("server-0", number), label("applied"));
    Call::apply(
        request_path(number, "?fieldManager=growth"),
        object.to_string().into(),
    )
}

fn patch(path: String, body: &Value) -> Call {
    Call::merge_patch(path, body.to_string().into())
}

fn patch_node(pool: &Pool, number: u64, spec: &Value) -> Call {
    patch(
        format!("/api/v1/nodes/{}", name_in(pool.name, number)),
        &json!({"spec": spec}),
    )
}

fn taint(pool: &Pool, number: u64, key: &str, effect: &str) -> Call {
    patch_node(pool, number, &json!({"taints": [{"key": key, "effect": effect}]}))
}

fn eviction(pool: &Pool, number: u64) -> Call {
    let path = format!(
        "/api/v1/namespaces/{}/pods/pod-{number}/eviction",
        pool.namespace(0)
    );
    Call::post(
        path,
        json!({"metadata": {"name": format!("pod-{number}")}})
            .to_string()
            .into(),
    )
}

fn delete_pods(pool: &Pool, _: u64) -> Call {
    Call::delete(format!(
        "/api/v1/namespaces/{}/pods?gracePeriodSeconds=0",
        pool.namespace(0)
    ))
}

fn priority_class(pool: &Pool, _: u64) -> Value {
    let wait = json!({"evictionrequest.coordination.k8s.io/preemption-wait": "5m"});
    let metadata = json!({"name": pool.name, "annotations": wait});
    json!({"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": metadata, "value": 1000})
}

fn preemptor(pool: &Pool, number: u64) -> Value {
    let metadata = json!({"name": format!("preemptor-{number}"), "labels": null});
    let node = json!({"kubernetes.io/hostname": name_in(pool.name, number)});
    let spec = json!({"schedulerName": null, "nodeSelector": node, "priorityClassName": pool.name});
    merged(pool.pod(number), json!({"metadata": metadata, "spec": spec}))
}

fn daemon_set(pool: &Pool, _: u64) -> Value {
    let opt_in = json!({"metadata": {"annotations": {"evictionrequest.coordination.k8s.io/drain": "true"}}});
    let spec = json!({"replicas": null, "template": opt_in});
    merged(pool.deployment(0), json!({"kind": "DaemonSet", "spec": spec}))
}

/// With a replica for each node.
fn balanced(pool: &Pool, _: u64) -> Value {
    let shape = Shape {
        replicas: ALL,
        spread: Spread::SharedLabel,
        opt_in: Some("balance"),
        ..Shape::PLAIN
    };
    Pool {
        pods: pool.nodes,
        shape,
        ..*pool
    }
    .deployment(0)
}

/// Its pod may run on every other node.
fn cron_job(pool: &Pool, _: u64) -> Value {
    let names: Vec<_> = (0..pool.nodes)
        .step_by(2)
        .map(|number| name_in(pool.name, number))
        .collect();
    let term =
        json!({"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": names}]});
    let affinity = json!({"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}}});
    let template = merged(
        pool.template(0),
        json!({"spec": {"restartPolicy": "Never", "affinity": affinity}}),
    );
    json!({
        "apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "patch", "namespace": pool.namespace(0)},
        "spec": {"schedule": "@yearly", "suspend": true, "jobTemplate": {"spec": {"template": template}}},
    })
}

fn completed(pool: &Pool, number: u64) -> Value {
    let node = name_in(pool.name, number);
    let term = json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}]});
    json!({
        "apiVersion": GROUP_VERSION, "kind": "NodeMaintenance", "metadata": {"name": node, "labels": {"scene": pool.name}},
        "spec": {"stage": "Complete", "nodeSelector": {"nodeSelectorTerms": [term]}},
    })
}
