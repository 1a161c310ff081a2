//! Surges beside the real controller of Argo Rollouts.

use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use drydock_tests::clients::eventually;
use drydock_tests::cluster::{Component, Lifetime, Neighbour, Options, Process, argo_rollouts};
use futures_util::FutureExt as _;
use futures_util::future::join_all;
use serde_json::{Value, json};

use super::argo::{FLAG, HASH, rollout};
use super::workload::Workload;
use crate::fixture::{
    Build as _, Cluster, TIMEOUT, is_blocked_by, name, node, object, path_of, pdb, request_of, texts,
};
use crate::plugin::Plugin;

/// Installs Argo's CRDs, and starts its controller. Dropping the result ends it.
pub(super) async fn start_argo(cluster: &Cluster) -> Result<Process> {
    let (built, admin) = (argo_rollouts().await?, cluster.kubectl());
    let plane = cluster.control_plane();
    Neighbour::install_crds(plane, &built.join("crds")).await?;
    // kube-controller-manager learns of new kinds only every 30 s, and does not retry a PDB that it could not compute.
    plane.kill_component(Component::ControllerManager);
    plane.start_component(Component::ControllerManager).await?;
    let mut command = Command::new(built.join("rollouts-controller"));
    // Its two servers would listen on every address. With invalid ports it logs an error, and works without them.
    command
        .args(["--leader-elect=false", "--metricsPort=-1", "--healthzPort=-1"])
        .env_clear()
        .env("KUBECONFIG", &admin.kubeconfig);
    let folder = plane.folder().path();
    Process::spawn(command, "argo-rollouts", folder, Lifetime::WithParent)
}

fn hash(pod: &Value) -> &Value {
    &pod["metadata"]["labels"][HASH]
}

fn service(name: &str) -> Value {
    object("Service", name).spec(json!({"selector": {"app": "web"}, "ports": [{"port": 80}]}))
}

/// Deploys a Rollout, waits until Argo calls it healthy, and returns its pods.
async fn healthy(app: &Workload, rollout: Value) -> Result<Vec<Value>> {
    let pods = app.deploy(rollout).await?;
    app.until(&app.path("Rollout", "web"), |it| {
        it["status"]["phase"] == "Healthy"
    })
    .await?;
    Ok(pods)
}

/// A Rollout that has paused in an update, with a weight of 25% for the canary.
struct Update {
    status: Value,
    canary: Value,
    stable: Vec<Value>,
}

impl Update {
    /// `strategy` has further fields of the canary strategy, and `pods` is how many run during the pause.
    async fn start(app: &Workload, strategy: Value, pods: usize) -> Result<Self> {
        let strategy = strategy.with(json!({"steps": [{"setWeight": 25}, {"pause": {}}]}));
        healthy(app, rollout(4).spec(json!({"strategy": {"canary": strategy}}))).await?;
        let update = json!({"spec": {"template": {"metadata": {"annotations": {"version": "2"}}}}});
        app.change("Rollout", update).await?;
        let status = eventually("the pause", TIMEOUT * 2, async || {
            app.start_pods().await?;
            let status = app.get(&app.path("Rollout", "web")).await?["status"].take();
            ensure!(status["phase"] == "Paused", "{status}");
            Ok(Some(status))
        })
        .await?;
        let pods = app.settled(pods).await?.into_iter();
        let (stable, mut canary): (Vec<_>, Vec<_>) = pods.partition(|pod| *hash(pod) == status["stableRS"]);
        ensure!(canary.len() == 1, "{canary:?}");
        Ok(Self {
            status,
            canary: canary.remove(0),
            stable,
        })
    }

    /// Checks that the step, the pause, the weights and the split of the pods are as they were.
    async fn is_intact(&self, app: &Workload) -> Result<()> {
        let pods = app.settled(self.stable.len() + 1).await?;
        let canaries = pods.iter().filter(|pod| hash(pod) == hash(&self.canary));
        ensure!(canaries.count() == 1, "{pods:?}");
        let fields = [
            "phase",
            "currentStepIndex",
            "pauseConditions",
            "stableRS",
            "currentPodHash",
            "canary",
        ];
        app.until(&app.path("Rollout", "web"), |it| {
            fields
                .iter()
                .all(|field| it["status"][field] == self.status[field])
        })
        .await
        .with_context(|| format!("before: {}", self.status))
        .map(drop)
    }
}

async fn replace_all(app: &Workload, pods: &[Value]) -> Result<()> {
    for pod in pods {
        app.request_eviction(pod).await?;
    }
    for pod in pods {
        app.evicted(pod, "Replaced").await?;
    }
    Ok(())
}

async fn stable(app: Workload) -> Result<()> {
    let pods = healthy(&app, rollout(3)).await?;
    replace_all(&app, &pods).await?;
    app.until(&app.path("Rollout", "web"), |it| {
        it["status"]["phase"] == "Healthy"
    })
    .await?;
    app.ends(3, 3..=4).await
}

async fn single(app: Workload, plugin: &Plugin) -> Result<()> {
    let pod = healthy(&app, rollout(1)).await?.remove(0);
    app.protect(pdb("web", "minAvailable", 1), 1).await?;
    app.add_node(node("spare")).await?;
    let predicted = plugin.ok(&format!("preflight {}", app.name)).await?;
    ensure!(
        predicted.contains("rollout/web gets replacements first"),
        "{predicted}"
    );
    app.request_eviction(&pod).await?;
    app.reports(&pod, "Waiting for the replacement web-").await?;
    let explained = plugin
        .ok(&format!("explain {} -n {}", name(&pod), app.name))
        .await?;
    ensure!(explained.contains("rollout/web"), "{explained}");
    app.evicted(&pod, "Replaced").await?;
    app.ends(1, 1..=2).await
}

async fn blue_green(app: Workload) -> Result<()> {
    app.create(service("active")).await?;
    let strategy = json!({"canary": null, "blueGreen": {"activeService": "active"}});
    let pods = healthy(&app, rollout(1).spec(json!({"strategy": strategy}))).await?;
    replace_all(&app, &pods).await?;
    let active = app.get(&app.path("Service", "active")).await?;
    ensure!(active["spec"]["selector"][HASH] == *hash(&pods[0]), "{active}");
    app.ends(1, 1..=2).await
}

async fn mid_canary(app: Workload) -> Result<()> {
    let update = Update::start(&app, json!({}), 4).await?;
    replace_all(
        &app,
        &[&update.stable[..], std::slice::from_ref(&update.canary)].concat(),
    )
    .await?;
    update.is_intact(&app).await?;
    app.ends(4, 4..=5).await
}

async fn abort(app: Workload) -> Result<()> {
    let update = Update::start(&app, json!({}), 4).await?;
    app.request_eviction(&update.canary).await?;
    app.reports(&update.canary, "Waiting for the replacement web-")
        .await?;
    let status = format!("{}/status", app.path("Rollout", "web"));
    app.patch(&status, json!({"status": {"abort": true}})).await?;
    // The canary's replacement never starts, so nothing but the abort can end the detached pod.
    eventually("the end of the canary", TIMEOUT * 2, async || {
        let (stable, canary): (Vec<_>, Vec<_>) = app
            .pods()
            .await?
            .into_iter()
            .partition(|pod| *hash(pod) == update.status["stableRS"]);
        for pod in &stable {
            app.start_pod(pod).await?;
        }
        ensure!(canary.is_empty(), "{:?}", texts(&json!(canary), "/metadata/name"));
        Ok(Some(()))
    })
    .await?;
    // The detached pod and its replacement come on top of the Rollout's own extra pod.
    app.ends(4, 4..=6).await
}

async fn under_budget(app: Workload, replicas: usize, limit: Value, is_surged: bool) -> Result<()> {
    let pod = healthy(&app, rollout(replicas)).await?.remove(0);
    let budget = pdb("web", "maxUnavailable", 0).spec(json!({"maxUnavailable": limit}));
    let budget = app.protect(budget, replicas).await?;
    app.request_eviction(&pod).await?;
    if is_surged {
        app.until(&budget, |it| it["status"]["expectedPods"] == 2 * replicas)
            .await?;
        app.evicted(&pod, "Replaced").await?;
        return app.ends(replicas, replicas..=replicas + 1).await;
    }
    app.evicted(&pod, "replicas twice, so the PDB web").await?;
    app.ends(replicas, replicas - 1..=replicas).await
}

/// The PDB becomes one that counts twice while it holds the detached pod back.
async fn closed_later(app: Workload) -> Result<()> {
    let pod = healthy(&app, rollout(4)).await?.remove(0);
    let budget = app.protect(pdb("web", "minAvailable", 5), 4).await?;
    app.request_eviction(&pod).await?;
    app.reports(&pod, "Waiting for the replacement web-").await?;
    app.start_pods().await?;
    app.until(&request_of(&pod), |it| is_blocked_by(it, "Budget"))
        .await?;
    app.patch(
        &budget,
        json!({"spec": {"minAvailable": null, "maxUnavailable": 1}}),
    )
    .await?;
    app.evicted(&pod, "").await?;
    app.ends(4, 3..=5).await
}

/// Argo writes the weights for NGINX into an Ingress, so no router needs to run.
async fn routed(app: Workload) -> Result<()> {
    let backend = json!({"service": {"name": "stable", "port": {"number": 80}}});
    let paths = json!([{"path": "/", "pathType": "Prefix", "backend": backend}]);
    let ingress = object("Ingress", "web")
        .spec(json!({"ingressClassName": "nginx", "rules": [{"http": {"paths": paths}}]}));
    for object in [service("stable"), service("canary"), ingress] {
        app.create(object).await?;
    }
    let routing = json!({"nginx": {"stableIngress": "web"}});
    let strategy = json!({"stableService": "stable", "canaryService": "canary", "trafficRouting": routing});
    let update = Update::start(&app, strategy, 5).await?;
    ensure!(
        update.status["canary"]["weights"]["canary"]["weight"] == 25,
        "{}",
        update.status
    );
    replace_all(&app, &update.stable[..1]).await?;
    update.is_intact(&app).await?;
    app.request_eviction(&update.canary).await?;
    app.gone(&path_of(&update.canary)).await?;
    app.evicted(&update.canary, "traffic router").await?;
    update.is_intact(&app).await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn rollouts_keep_their_replicas_their_step_and_their_split() -> Result<()> {
    let cluster = Cluster::start(Options::default()).await?;
    let _argo = start_argo(&cluster).await?;
    cluster.restart_controller(&["--surge=all", FLAG]).await?;
    let plugin = Plugin::new(&cluster).await?;
    let app = async |name| Workload::new(cluster.control_plane(), name).await;
    let scenes = [
        ("stable", stable(app("stable").await?).boxed_local()),
        ("single", single(app("single").await?, &plugin).boxed_local()),
        ("blue-green", blue_green(app("blue-green").await?).boxed_local()),
        ("mid-canary", mid_canary(app("mid-canary").await?).boxed_local()),
        ("abort", abort(app("abort").await?).boxed_local()),
        (
            "closed-later",
            closed_later(app("closed-later").await?).boxed_local(),
        ),
        ("routed", routed(app("routed").await?).boxed_local()),
        (
            "one-of-four",
            under_budget(app("one-of-four").await?, 4, json!(1), false).boxed_local(),
        ),
        (
            "one-of-one",
            under_budget(app("one-of-one").await?, 1, json!(1), true).boxed_local(),
        ),
        (
            "half",
            under_budget(app("half").await?, 4, json!("50%"), true).boxed_local(),
        ),
    ];
    let results = join_all(scenes.map(async |(name, scene)| scene.await.context(name))).await;
    let failures: Vec<_> = results.into_iter().filter_map(Result::err).collect();
    ensure!(failures.is_empty(), "{failures:#?}");
    Ok(())
}
