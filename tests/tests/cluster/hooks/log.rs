//! What the controller's log says about a drain.

use anyhow::{Result, ensure};
use drydock_tests::clients::eventually;
use drydock_tests::cluster::Part;
use serde_json::json;

use super::app::{App, DB, members};
use crate::bridge::{REQUESTER, bridged_scope, evict_until_requested};
use crate::fixture::{Build as _, Cluster, SURGE, TIMEOUT, deployment, maintenance, name, path_of, pod};

/// Waits until the lines with these fields have exactly these reasons. A watch can overtake a response, so their order varies.
async fn logs(cluster: &Cluster, fields: &str, expected: &[&str]) -> Result<()> {
    eventually(fields, TIMEOUT, async || {
        let log = std::fs::read_to_string(cluster.drydock.log(Part::Controller))?;
        let lines: Vec<_> = log.lines().filter(|line| line.contains(fields)).collect();
        let has = |reason: &&str| {
            lines
                .iter()
                .any(|line| line.contains(&format!("reason={reason:?}")))
        };
        ensure!(
            lines.len() == expected.len() && expected.iter().all(has),
            "{lines:#?}"
        );
        Ok(Some(()))
    })
    .await
}

fn fields(pod: &str, node: &str, requester: &str) -> String {
    format!("pod={pod:?} node={node:?} requester={requester:?}")
}

#[tokio::test]
async fn each_cordon_block_surge_and_eviction_is_one_line() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let mut app = App::new(&cluster, cluster.scope("logged").await?).await?;
    let web = app
        .deploy(deployment("web", 1).annotation(SURGE, "true"))
        .await?
        .remove(0);
    let node = app.node("a");
    let bare = app.run(pod("bare").on(&node)).await?;
    let drain = maintenance("logged", &[&node]).spec(json!({"unmanagedPods": "Block"}));
    let drain = path_of(&app.create(drain).await?);
    logs(&cluster, &fields("bare", &node, "logged"), &["Blocked"]).await?;
    app.delete(&path_of(&bare)).await?;
    let steps = ["SurgeStarted", "SurgeEnded", "Evicted", "PodDeleted"];
    logs(
        &cluster,
        &fields(name(&web), &node, "nodemaintenance.k8s.io"),
        &steps,
    )
    .await?;
    let (of_node, steps) = (
        fields("", &node, "logged"),
        ["MaintenanceStarted", "CordonRestored", "MaintenanceEnded"],
    );
    app.set_unschedulable(&node, false).await?;
    logs(&cluster, &of_node, &steps[..2]).await?;
    app.delete_and_wait(&drain).await?;
    logs(&cluster, &of_node, &steps).await?;
    app.remove().await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_failing_hook_warns_on_its_pod_and_its_retries_add_no_line() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let mut app = App::new(&cluster, bridged_scope(&cluster, "logged-hook").await?).await?;
    let member = app.deploy(members(1)).await?.remove(0);
    app.install_job("nobody", json!({})).await?;
    for phase in ["Failed", "Failed", "Succeeded"] {
        evict_until_requested(&app, name(&member)).await?;
        app.end(&app.runner().await?, phase).await?;
    }
    app.evicted(&member).await?;
    let warnings = format!(
        "{}?fieldSelector=involvedObject.name%3D{DB}-0,type%3DWarning",
        app.path("Event", "")
    );
    app.shows(&warnings, "EvictionBlocked").await?;
    let steps = [
        "InterceptorActivated",
        "HookStarted",
        "HookFailed",
        "EvictionBlocked",
        "HookSucceeded",
        "Evicted",
        "PodDeleted",
    ];
    logs(
        &cluster,
        &fields(name(&member), &app.node("a"), REQUESTER),
        &steps,
    )
    .await?;
    app.remove().await
}
