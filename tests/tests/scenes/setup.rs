//! The objects of a scene. Every pod needs one CPU.

use anyhow::Result;
use drydock_tests::cluster::NAMESPACE;
use futures_util::future::try_join_all;
use serde_json::{Value, json};
use tokio::sync::Semaphore;

use super::scene::{
    Action, Amount, App, Budget, DEFAULT_PRIORITY, Hook, Kind, Outcome, Place, Room, SIMULATED, SPOT, Scene,
    Strategy,
};
use super::trial::{LEADER, Trial, serves};
use crate::fixture::{
    Build as _, POOL, SURGE, Scope, condition, is_true, name, node, object, path_of, workload,
};

/// For how long pods tolerate the notice taint.
pub(crate) const NOTICE_SECONDS: u64 = 48;
/// The memory of the first node, which is more than that of any other.
const LARGE: &str = "8Ti";
/// Scenes are set up a few at a time. Otherwise all begin at once, and starve the control plane.
static TURNS: Semaphore = Semaphore::const_new(3);

pub(crate) fn cpu_of(scene: &Scene, node: usize) -> usize {
    let placement = scene.apps.iter().flat_map(|app| &app.placement);
    let spare = match scene.room {
        Room::Plenty => 20,
        Room::One => usize::from(node + 1 == scene.nodes),
        Room::None => 0,
    };
    placement.filter(|one| **one == node).count() + spare
}

pub(crate) fn capacity(cpu: usize) -> Value {
    let cpu = json!({"cpu": cpu.to_string()});
    json!({"status": {"capacity": cpu, "allocatable": cpu}})
}

pub(crate) fn containers(cpu: usize) -> Value {
    json!([{"name": "main", "image": "main", "resources": {"requests": {"cpu": cpu.to_string()}}}])
}

fn amount(amount: Amount) -> Value {
    match amount {
        Amount::Pods(pods) => json!(pods),
        Amount::Percent(percent) => json!(format!("{percent}%")),
    }
}

fn workload_of(scene: &Scene, app: &App, port: u16) -> Value {
    let of_kind = |kind| workload(kind, app.name, app.replicas());
    let workload = match app.kind {
        Kind::Deployment(strategy) => {
            let opt_in = (scene.opts_in && strategy != Strategy::OptedOut).then_some("true");
            let strategy = match strategy {
                Strategy::Surge | Strategy::OptedOut => Value::Null,
                Strategy::NoSurge => json!({"rollingUpdate": {"maxSurge": 0, "maxUnavailable": 1}}),
                Strategy::Recreate => json!({"type": "Recreate"}),
            };
            // A surge that can succeed gets all the time that it needs.
            let timeout = (!scene.fits_replacements()).then_some("6s");
            of_kind("Deployment")
                .spec(json!({"strategy": strategy}))
                .with(json!({"metadata": {"annotations": {SURGE: opt_in, format!("{SURGE}-timeout"): timeout}}}))
        }
        Kind::StatefulSet => of_kind("StatefulSet").spec(json!({"podManagementPolicy": "Parallel"})),
        Kind::DaemonSet => of_kind("DaemonSet"),
        Kind::Job { is_busy, .. } => of_kind("Job")
            .spec(json!({"replicas": null, "selector": null}))
            .pod_spec(json!({"restartPolicy": "Never"}))
            .with_pod(json!({"metadata": {"annotations": {"karpenter.sh/do-not-disrupt": is_busy.then_some("true")}}})),
    };
    let mut containers = containers(1);
    containers[0]["ports"] = json!([{"name": "admin", "containerPort": port}]);
    if app.place() == Some(Place::LargeNode) {
        containers[0]["resources"]["requests"]["memory"] = json!(LARGE);
    }
    let notice = json!({"key": SPOT, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": NOTICE_SECONDS});
    workload.with_pod(json!({
        "metadata": {"labels": {SIMULATED: "yes"}},
        "spec": {"containers": containers, "tolerations": [notice], "terminationGracePeriodSeconds": app.pace.grace.as_secs()},
    }))
}

fn budgets_of(app: &App) -> Vec<Value> {
    let specs = match app.budget {
        Budget::None => Vec::new(),
        Budget::MinAvailable(pods) => vec![json!({"minAvailable": amount(pods)})],
        Budget::MaxUnavailable(pods) => vec![json!({"maxUnavailable": amount(pods)})],
        Budget::Two => vec![json!({"minAvailable": 0}); 2],
    };
    let common = json!({
        "selector": {"matchLabels": {"app": app.name}},
        "unhealthyPodEvictionPolicy": app.lets_unready_go.then_some("AlwaysAllow"),
    });
    let budgets = specs.into_iter().enumerate().map(|(index, spec)| {
        object("PodDisruptionBudget", &format!("{}{index}", app.name))
            .spec(spec)
            .spec(common.clone())
    });
    budgets.collect()
}

fn hook_of(app: &App, hook: &Hook) -> Value {
    let awaits_end = matches!(app.kind, Kind::Job { finishes: true, .. });
    let action = match hook.action {
        Action::None => json!({}),
        Action::Wait if awaits_end => json!({"wait": {}}),
        Action::Wait => json!({"wait": {"until": format!("'{}' in pod.metadata.labels", hook.name)}}),
        Action::Http => json!({"http": {"port": "admin", "path": format!("/{}", hook.name)}}),
        Action::Job => json!({"job": {"fromCronJob": hook.name}}),
    };
    let group = hook.group.map(|group| {
        json!({
            "maxUnavailable": amount(group.max_unavailable),
            "last": group.leader_is_last.then(|| json!({"matchLabels": {LEADER: "yes"}})),
            "topologyKey": group.is_by_zone.then_some("zone"),
        })
    });
    let on_failure = if hook.retries { "Retry" } else { "Continue" };
    object("EvictionHook", &hook.name).spec(action).spec(json!({
        "podSelector": {"matchLabels": {"app": app.name}},
        "priority": (hook.priority != DEFAULT_PRIORITY).then_some(hook.priority),
        "when": hook.is_for_leader.then(|| format!("'{LEADER}' in pod.metadata.labels")),
        "group": group,
        "onFailure": (hook.action != Action::None).then_some(on_failure),
        "timeoutSeconds": hook.timeout().as_secs(),
    }))
}

fn cron_job_of(hook: &Hook, pool: &str) -> Value {
    let pod = json!({
        "metadata": {"labels": {SIMULATED: "yes"}},
        "spec": {
            "restartPolicy": "Never", "containers": containers(1), "nodeSelector": {POOL: pool},
            "tolerations": [{"key": POOL, "operator": "Exists"}, {"key": SPOT, "operator": "Exists"}],
        },
    });
    // A Job that does not fail by itself replaces a pod that is evicted.
    let retries = u8::from(matches!(hook.outcome, Outcome::Succeeds | Outcome::Hangs));
    object("CronJob", &hook.name).spec(json!({
        "schedule": "@yearly", "suspend": true, "jobTemplate": {"spec": {"backoffLimit": retries, "template": pod}},
    }))
}

async fn allow_jobs(trial: &Trial<'_>) -> Result<()> {
    let role = "drydock-job-runner";
    let binding = object("RoleBinding", role).with(json!({
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": role},
        "subjects": [{"kind": "ServiceAccount", "name": "drydock-controller", "namespace": NAMESPACE}],
    }));
    trial.apply(binding).await?;
    for hook in trial.scene.apps.iter().flat_map(|app| &app.hooks) {
        if hook.action == Action::Job {
            trial.apply(cron_job_of(hook, &trial.scope.name)).await?;
        }
    }
    Ok(())
}

/// Binds the first pods while a taint keeps the scheduler away. Each node is a zone.
async fn place(trial: &Trial<'_>, port: u16) -> Result<()> {
    let (scene, scope) = (trial.scene, &trial.scope);
    let nodes = (0..scene.nodes).map(|index| {
        let mut closed = node(&trial.node_name(index))
            .label("zone", &index.to_string())
            .with(capacity(cpu_of(scene, index)))
            .spec(json!({"taints": [{"key": "setup", "effect": "NoSchedule"}]}));
        if index == 0 {
            closed = closed
                .with(json!({"status": {"capacity": {"memory": LARGE}, "allocatable": {"memory": LARGE}}}));
        }
        scope.add_node(closed)
    });
    let nodes = try_join_all(nodes).await?;
    for app in &scene.apps {
        let only = match app.place() {
            Some(Place::Pinned) => json!({"kubernetes.io/hostname": trial.node_name(0)}),
            Some(Place::Zone) => json!({"zone": "0"}),
            _ => json!({}),
        };
        trial
            .apply(workload_of(scene, app, port).pod_spec(json!({"nodeSelector": only})))
            .await?;
    }
    for app in scene.apps.iter().filter(|app| app.kind != Kind::DaemonSet) {
        let is_member = |pod: &Value| pod["metadata"]["labels"]["app"] == app.name;
        let pods = trial.shows(app.replicas(), "Pod", is_member).await?;
        for (pod, node) in pods.iter().zip(&app.placement) {
            let target = json!({"target": {"name": trial.node_name(*node)}});
            scope.create(object("Binding", name(pod)).with(target)).await?;
        }
    }
    for node in &nodes {
        let open = json!({"spec": {"taints": Scope::taints()}});
        scope.patch(&path_of(node), open).await?;
    }
    Ok(())
}

/// Returns when all pods are ready, and Kubernetes and Drydock have taken note of every object. The pods listen at this port.
pub(crate) async fn build(trial: &Trial<'_>, port: u16) -> Result<()> {
    let turn = TURNS.acquire().await?;
    allow_jobs(trial).await?;
    place(trial, port).await?;
    // Waiting for pods that start slowly puts no load on the control plane.
    let is_quick = trial.scene.apps.iter().all(|app| app.pace.start.is_zero());
    let _turn = is_quick.then_some(turn);
    let (mut budgets, mut hooks) = (0, 0);
    for app in &trial.scene.apps {
        let is_member = |pod: &Value| pod["metadata"]["labels"]["app"] == app.name && serves(pod);
        let pods = trial.shows(app.replicas(), "Pod", is_member).await?;
        let leads = json!({}).label(LEADER, "yes");
        trial.scope.patch(&path_of(&pods[app.leader]), leads).await?;
        for budget in budgets_of(app) {
            trial.apply(budget).await?;
            budgets += 1;
        }
        for hook in &app.hooks {
            trial.apply(hook_of(app, hook)).await?;
            hooks += 1;
        }
    }
    let is_counted = |budget: &Value| {
        let mut apps = trial.scene.apps.iter();
        apps.any(|app| {
            name(budget).starts_with(app.name) && budget["status"]["currentHealthy"] == app.replicas()
        }) || condition(budget, "DisruptionAllowed").is_ok_and(|it| it["reason"] == "SyncFailed")
    };
    trial.shows(budgets, "PodDisruptionBudget", is_counted).await?;
    let is_accepted = |hook: &Value| is_true(hook, "Accepted");
    trial.shows(hooks, "EvictionHook", is_accepted).await.map(drop)
}
