//! What changes between a surge and the eviction: a worker takes a task, its owner deploys, the drain is canceled.

use anyhow::{Context as _, Result, ensure};
use drydock_tests::clients::eventually;
use serde_json::{Value, json};

use super::app::{App, DB, hook};
use crate::bridge::{bridged_scope, evict, evict_until_requested};
use crate::fixture::{
    Build as _, Cluster, POOL, SURGE, Scope, TIMEOUT, deployment, is_terminating, maintenance, name, path_of,
    request_of, texts, workload,
};

const SAFE_TO_EVICT: &str = "cluster-autoscaler.kubernetes.io/safe-to-evict";
const RESUMED: &str = "The wait of EvictionHook idle has begun again";

fn surged(replicas: usize) -> Value {
    deployment(DB, replicas).annotation(SURGE, "always")
}

/// A worker on `NAME-a`. Its replacement cannot be scheduled until [`open`].
async fn worker(cluster: &Cluster, scope: Scope) -> Result<(App, Value)> {
    let mut app = App::new(cluster, scope).await?;
    let pod = app.deploy(surged(1)).await?.remove(0);
    for node in ["a", "b"] {
        app.set_unschedulable(&app.node(node), true).await?;
    }
    Ok((app, pod))
}

async fn open(app: &App) -> Result<()> {
    app.set_unschedulable(&app.node("b"), false).await
}

async fn install_idle(app: &App, timeout: i64) -> Result<()> {
    let wait = json!({"wait": {"until": "!('task' in pod.metadata.labels)"}, "timeoutSeconds": timeout});
    app.install(hook("idle", wait)).await.map(drop)
}

async fn set_task(app: &App, pod: &Value, task: Option<&str>) -> Result<()> {
    app.patch(&path_of(pod), json!({"metadata": {"labels": {"task": task}}}))
        .await
        .map(drop)
}

/// Gives the idle worker a task in the middle of its surge, and waits until that keeps it.
async fn takes_a_task(app: &App, pod: &Value) -> Result<()> {
    app.shows(&request_of(pod), "Waiting for the replacement").await?;
    set_task(app, pod, Some("1")).await?;
    open(app).await?;
    app.shows(&request_of(pod), RESUMED).await?;
    app.stays(pod).await
}

#[tokio::test]
async fn a_task_taken_during_the_surge_is_finished_whoever_evicts() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let (app, pod) = worker(&cluster, bridged_scope(&cluster, "hook-resumed").await?).await?;
    install_idle(&app, 600).await?;
    evict_until_requested(&app, name(&pod)).await?;
    takes_a_task(&app, &pod).await?;
    // The bridge's cache of requests may still show the surge.
    eventually("the bridge to name the wait", TIMEOUT, async || {
        let rejected = evict(&app, name(&pod)).await?.expect(429)?;
        ensure!(rejected.to_string().contains(RESUMED), "{rejected}");
        Ok(Some(()))
    })
    .await?;
    set_task(&app, &pod, None).await?;
    app.evicted(&pod).await?;
    app.remove().await
}

#[tokio::test]
async fn a_wait_that_has_begun_again_comes_before_a_job_and_ends_at_its_timeout() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let (app, pod) = worker(&cluster, cluster.scope("hook-resumed-job").await?).await?;
    install_idle(&app, 600).await?;
    app.install_job("nobody", json!({})).await?;
    app.request_eviction(&pod).await?;
    takes_a_task(&app, &pod).await?;
    ensure!(app.list(&app.path("Job", "")).await?.is_empty());
    app.patch(
        &app.path("EvictionHook", "idle"),
        json!({"spec": {"timeoutSeconds": 1}}),
    )
    .await?;
    app.end(&app.runner().await?, "Succeeded").await?;
    app.evicted(&pod).await?;
    app.remove().await
}

#[tokio::test]
async fn a_mark_that_a_pod_gets_during_its_surge_counts_as_that_of_a_busy_pod() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let (app, pod) = worker(&cluster, cluster.scope("hook-marked").await?).await?;
    app.create(maintenance(&app.name, &[&app.node("a")]).spec(json!({"busyPodTimeoutSeconds": 600})))
        .await?;
    app.shows(&request_of(&pod), "Waiting for the replacement")
        .await?;
    app.patch(&path_of(&pod), json!({}).annotation(SAFE_TO_EVICT, "false"))
        .await?;
    open(&app).await?;
    app.shows(&request_of(&pod), "while its eviction was in progress")
        .await?;
    app.stays(&pod).await?;
    app.patch(&path_of(&pod), json!({}).annotation(SAFE_TO_EVICT, "true"))
        .await?;
    app.evicted(&pod).await?;
    app.remove().await
}

#[tokio::test]
async fn a_mark_that_a_pod_gets_during_its_surge_outlasts_a_timeout() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let (app, pod) = worker(&cluster, cluster.scope("hook-marked-timeout").await?).await?;
    app.create(maintenance(&app.name, &[&app.node("a")]).spec(json!({"busyPodTimeoutSeconds": 600})))
        .await?;
    app.shows(&request_of(&pod), "Waiting for the replacement")
        .await?;
    app.patch(&path_of(&pod), json!({}).annotation(SAFE_TO_EVICT, "false"))
        .await?;
    let timeout = json!({}).annotation("evictionrequest.coordination.k8s.io/surge-timeout", "1s");
    app.patch(&app.path("Deployment", DB), timeout).await?;
    app.shows(&request_of(&pod), "while its eviction was in progress")
        .await?;
    app.stays(&pod).await?;
    app.remove().await
}

/// The owner changes a Deployment whose detached pod a failing hook keeps.
async fn overtakes_a_hook(cluster: &Cluster, scope: &str, change: Value) -> Result<()> {
    let mut app = App::new(cluster, cluster.scope(scope).await?).await?;
    let pod = app.deploy(surged(1)).await?.remove(0);
    app.install_job("nobody", json!({"onFailure": "Block"})).await?;
    app.request_eviction(&pod).await?;
    app.end(&app.runner().await?, "Failed").await?;
    app.blocked(&pod, "HookFailed", "failed").await?;
    app.patch(&app.path("Deployment", DB), change).await?;
    app.evicted(&pod).await?;
    app.remove().await
}

#[tokio::test]
async fn a_deploy_or_a_scale_to_zero_ends_a_pod_that_its_hook_keeps() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let deploy = json!({"spec": {"template": {"metadata": {"labels": {"version": "2"}}}}});
    tokio::try_join!(
        Box::pin(overtakes_a_hook(&cluster, "hook-deploy", deploy)),
        Box::pin(overtakes_a_hook(
            &cluster,
            "hook-scale-zero",
            json!({"spec": {"replicas": 0}})
        )),
    )
    .map(drop)
}

#[tokio::test]
async fn a_cancellation_deletes_the_replacements_and_keeps_the_workers() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let mut app = App::new(&cluster, cluster.scope("hook-canceled").await?).await?;
    let strategy = json!({"strategy": {"rollingUpdate": {"maxSurge": 2}}});
    let pods = app.deploy(surged(2).spec(strategy)).await?;
    // The port does not exist, so both stay at the hook.
    let failing = hook(DB, json!({"http": {"port": "admin"}, "onFailure": "Block"}));
    // The condition, although false, shows that the controller knows the hook.
    app.shows(&app.own(failing).await?, "Accepted").await?;
    // With a node each, the replacements are the last that the ReplicaSet would choose.
    app.add_node(crate::fixture::node(&app.node("c"))).await?;
    app.set_unschedulable(&app.node("a"), true).await?;
    for pod in &pods {
        app.request_eviction(pod).await?;
    }
    for pod in &pods {
        app.shows(&request_of(pod), "Replaced").await?;
    }
    for pod in &pods {
        app.withdraw(pod).await?;
    }
    let originals: Vec<_> = pods.iter().map(name).collect();
    app.until(&app.path("Pod", ""), |list| {
        texts(&list["items"], "/metadata/name") == originals
    })
    .await?;
    app.remove().await
}

#[tokio::test]
async fn under_a_deadline_a_surge_without_room_leaves_the_hook_its_time() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let (app, pod) = worker(&cluster, cluster.scope("hook-no-room").await?).await?;
    app.install_job("nobody", json!({})).await?;
    let escalation = json!({"escalation": {"skipInterceptorsAfterSeconds": 24}});
    app.create(maintenance(&app.name, &[&app.node("a")]).spec(escalation))
        .await?;
    app.slow()
        .shows(&request_of(&pod), "needs the time that is left")
        .await?;
    app.end(&app.runner().await?, "Succeeded").await?;
    let request = app.evicted(&pod).await?;
    ensure!(request.to_string().contains("succeeded"), "{request}");
    app.remove().await
}

#[tokio::test]
async fn the_hook_of_a_daemon_set_runs_when_another_program_drains_its_node() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let app = App::new(&cluster, bridged_scope(&cluster, "hook-agent").await?).await?;
    let everywhere =
        json!({"nodeSelector": {POOL: app.name}, "tolerations": [{"key": POOL, "operator": "Exists"}]});
    app.create(
        workload("DaemonSet", DB, 1)
            .spec(json!({"replicas": null}))
            .pod_spec(everywhere),
    )
    .await?;
    let pod = app.ready_pods(1).await?.pop().context("the agent")?;
    app.install_job("nobody", json!({})).await?;
    app.set_unschedulable(&app.node("a"), true).await?;
    evict_until_requested(&app, name(&pod)).await?;
    app.end(&app.runner().await?, "Succeeded").await?;
    eventually("the eviction", TIMEOUT, async || {
        Ok((evict(&app, name(&pod)).await?.status == 201).then_some(()))
    })
    .await?;
    let is_gone = |list: &Value| {
        let mut pods = list["items"].as_array().into_iter().flatten();
        pods.all(|other| other["metadata"]["uid"] != pod["metadata"]["uid"] || is_terminating(other))
    };
    app.until(&app.path("Pod", ""), is_gone).await?;
    app.remove().await
}
