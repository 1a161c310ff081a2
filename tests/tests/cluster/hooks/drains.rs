//! Hooks in a drain that escalates, has the DaemonSet gate or several hooks, and under a notice taint.

use anyhow::{Result, ensure};
use drydock_tests::cluster::Part;
use serde_json::{Value, json};

use super::app::{App, DB, hook, members};
use crate::fixture::{
    Build as _, Cluster, SURGE, Scope, condition, deployment, maintenance, node, path_of, request_of,
    workload,
};
use crate::plugin::Plugin;
use crate::scheduling::with_webhooks;

fn skip_interceptors() -> Value {
    json!({"spec": {"escalation": {"skipInterceptorsAfterSeconds": 0}}})
}

#[tokio::test]
async fn a_job_that_has_not_begun_does_not_start_in_the_room_that_its_pod_leaves() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let mut app = App::new(&cluster, cluster.scope("hook-skipped").await?).await?;
    let pods = app.deploy(members(1)).await?;
    for (suffix, room) in [("a", "1"), ("b", "0")] {
        let status = format!("{}/status", app.path("Node", &app.node(suffix)));
        app.patch(&status, json!({"status": {"allocatable": {"pods": room}}}))
            .await?;
    }
    app.install_job("default-scheduler", json!({})).await?;
    let drain = path_of(&app.create(maintenance(&app.name, &[&app.node("a")])).await?);
    app.blocked(&pods[0], "HookJobPending", "nodes are available")
        .await?;
    let runner = app.runner().await?;
    app.patch(&drain, skip_interceptors()).await?;
    app.becomes(&drain, "Drained").await?;
    app.gone(&path_of(&runner)).await?;
    ensure!(app.list(&app.path("Job", "")).await?.is_empty());
    for event in app.history("Pod").await? {
        let pod = &event["object"];
        ensure!(
            pod["metadata"]["labels"]["app"] == DB || pod["spec"]["nodeName"].is_null(),
            "{pod}"
        );
    }
    app.remove().await
}

#[tokio::test]
async fn a_pending_job_is_replaced_by_one_that_avoids_a_node_that_was_drained_meanwhile() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let mut app = App::new(&cluster, cluster.scope("hook-misplaced").await?).await?;
    let pods = app.deploy(members(1)).await?;
    app.install_job("nobody", json!({})).await?;
    app.request_eviction(&pods[0]).await?;
    let first = app.runner().await?;
    app.create(maintenance(&app.name, &[&app.node("b")])).await?;
    app.gone(&path_of(&first)).await?;
    let second = app.runner().await?;
    let required =
        &second["spec"]["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"];
    ensure!(required.to_string().contains(&app.node("b")), "{second}");
    app.stays(&pods[0]).await?;
    app.end(&second, "Succeeded").await?;
    app.evicted(&pods[0]).await?;
    app.remove().await
}

#[tokio::test]
async fn ignoring_pdbs_does_not_end_a_wait_as_preflight_says_and_skipping_interceptors_does() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let plugin = Plugin::new(&cluster).await?;
    let mut app = App::new(&cluster, cluster.scope("hook-ignored").await?).await?;
    let pods = app.deploy(members(2)).await?;
    app.install(hook(DB, json!({"wait": {}, "group": {}}))).await?;
    let line = "preflight hook-ignored-a --ignore-pdbs-after 0";
    plugin.prints(line, 0, "EvictionHook hook-ignored/db").await?;
    let ignoring = json!({"escalation": {"ignoreBudgetsAfterSeconds": 0}});
    let drain = path_of(
        &app.create(maintenance(&app.name, &[&app.node("a")]).spec(ignoring))
            .await?,
    );
    for pod in &pods {
        app.shows(&request_of(pod), "Waiting for the pod to end").await?;
        app.stays(pod).await?;
    }
    app.patch(&drain, skip_interceptors()).await?;
    app.becomes(&drain, "Drained").await?;
    app.remove().await
}

#[tokio::test]
async fn a_group_does_not_wait_for_a_daemon_set_pod_that_the_drain_has_gated() -> Result<()> {
    with_webhooks(async |cluster, _| {
        let app = App::new(cluster, cluster.scope("hook-gate").await?).await?;
        app.add_node(node(&app.node("b"))).await?;
        app.create(workload("DaemonSet", DB, 0)).await?;
        app.ready_pods(2).await?;
        app.install(hook(DB, json!({"group": {}}))).await?;
        let plan = json!({"drainPlan": [{"podType": "DaemonSet", "podPriority": 1000}]});
        app.becomes(&app.drain(plan).await?, "Drained").await?;
        app.remove().await
    })
    .await
}

#[tokio::test]
async fn an_earlier_hook_keeps_the_order_of_a_later_one_or_both_say_that_it_cannot() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let mut app = App::new(&cluster, cluster.scope("hook-ranks").await?).await?;
    let pods = app.deploy(members(3)).await?;
    let last =
        |pod: &str| json!({"group": {"last": {"matchLabels": {"statefulset.kubernetes.io/pod-name": pod}}}});
    let flush = app.install(hook("flush", json!({"group": {}}))).await?;
    let postgres = app.install(hook("postgres", last("db-2"))).await?;
    let drain = path_of(&app.create(maintenance(&app.name, &[&app.node("a")])).await?);
    app.becomes(&drain, "Drained").await?;
    assert_eq!(app.evictions(&pods, 2).await?[2], "db-2");

    app.patch(&flush, json!({"spec": last("db-0")})).await?;
    for hook in [flush, postgres] {
        let conflicts = |hook: &Value| condition(hook, "Ordered").is_ok_and(|it| it["status"] == "False");
        app.until(&hook, conflicts).await?;
    }
    app.remove().await
}

#[tokio::test]
async fn under_a_notice_taint_a_job_needs_no_replacement_or_slot_and_the_first_needs_no_disruption()
-> Result<()> {
    const SPOT: &str = "example.com/spot";
    let cluster = Cluster::exclusive().await?;
    let tested = async {
        cluster
            .restart_controller(&[&format!("--notice-taints={SPOT}")])
            .await?;
        for (scope, has_pdb, jobs) in [("hook-notice", false, 2), ("hook-notice-pdb", true, 1)] {
            let mut app = App::new(&cluster, cluster.scope(scope).await?).await?;
            let toleration =
                json!({"key": SPOT, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 20});
            let workload = deployment(DB, 2).annotation(SURGE, "true");
            let pods = app
                .deploy(workload.pod_spec(json!({"tolerations": [toleration]})))
                .await?;
            app.patch(
                &app.path("Deployment", DB),
                json!({"spec": {"minReadySeconds": 300}}),
            )
            .await?;
            if has_pdb {
                app.protect(crate::fixture::pdb(DB, "minAvailable", 9), 2).await?;
            }
            app.install_job("nobody", json!({})).await?;
            let taints = json!([Scope::taints()[0], {"key": SPOT, "effect": "NoExecute"}]);
            app.patch(
                &app.path("Node", &app.node("a")),
                json!({"spec": {"taints": taints}}),
            )
            .await?;
            if has_pdb {
                app.shows(
                    &app.path("EvictionRequest", ""),
                    "The hook starts when PodDisruptionBudget",
                )
                .await?;
            }
            let have_started = |list: &Value| list["items"].as_array().is_some_and(|all| all.len() == jobs);
            app.until(&app.path("Job", ""), have_started).await?;
            for pod in &pods {
                app.stays(pod).await?;
            }
            app.remove().await?;
        }
        anyhow::Ok(())
    };
    let result = Box::pin(tested).await;
    cluster.drydock.stop_part(Part::Controller).await?;
    result
}
