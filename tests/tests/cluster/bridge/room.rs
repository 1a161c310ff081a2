//! Drains of a full pool, with the real timers.

use anyhow::{Context as _, Result, ensure};
use drydock_drain::surge::TIMEOUT_ANNOTATION;
use drydock_tests::clients::eventually;
use serde_json::{Value, json};

use crate::bridge::{SURGER, bridged_scope, drain, evict_until_requested, scraper, would_wait};
use crate::fixture::{
    Build as _, Cluster, SURGE, Scope, TIMEOUT, deployment, is_active, is_terminating, name, node, path_of,
    request_of, text,
};

const GPU: &str = "nvidia.com/gpu";
const EVICTOR: &str = "imperative-eviction.k8s.io";

/// Adds a node with one GPU for each suffix.
async fn add_nodes(scope: &Scope, suffixes: &[&str]) -> Result<()> {
    for suffix in suffixes {
        let gpu = json!({"status": {"allocatable": {GPU: "1"}, "capacity": {GPU: "1"}}});
        scope
            .add_node(node(&format!("{}-{suffix}", scope.name)).with(gpu))
            .await?;
    }
    Ok(())
}

/// Fills these new nodes with the replicas of one Deployment, and returns those.
async fn fill(scope: &Scope, suffixes: &[&str]) -> Result<Vec<Value>> {
    add_nodes(scope, suffixes).await?;
    let container = json!({"name": "main", "image": "main", "resources": {"limits": {GPU: "1"}}});
    let web = deployment("web", suffixes.len()).annotation(SURGE, "always");
    scope
        .create(web.pod_spec(json!({"containers": [container]})))
        .await?;
    let pods = scope.ready_pods(suffixes.len()).await?;
    for pod in &pods {
        would_wait(scope, name(pod), SURGER).await?;
    }
    Ok(pods)
}

async fn drain_node_of(cluster: &Cluster, pod: &Value) -> Result<()> {
    let output = drain(&cluster.kubectl(), &[&text(&pod["spec"]["nodeName"])?]).await?;
    ensure!(output.status.success(), "{output:?}");
    Ok(())
}

/// Begins to drain the pod's node, stops without an uncordon, and waits until the surge is aborted.
async fn abandon(scope: &Scope, pod: &Value) -> Result<()> {
    scope
        .set_unschedulable(&text(&pod["spec"]["nodeName"])?, true)
        .await?;
    evict_until_requested(scope, name(pod)).await?;
    scope
        .slow()
        .until(&request_of(pod), |request| is_active(request, EVICTOR))
        .await
        .map(drop)
}

/// Waits until the controller has counted at least this many last replicas without a replacement, and returns the count.
async fn unreplaced(cluster: &Cluster, at_least: u64) -> Result<u64> {
    let controller = scraper(cluster).await?;
    eventually("the count of unreplaced replicas", TIMEOUT, async || {
        let page = controller.get("/metrics").await?.text();
        let count = page
            .lines()
            .find_map(|line| line.strip_prefix("drydock_controller_unreplaced_last_replicas_total "));
        let count: u64 = count.context("no such series")?.parse()?;
        Ok((count >= at_least).then_some(count))
    })
    .await
}

#[tokio::test]
async fn a_last_replica_that_goes_without_its_replacement_is_counted() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let scope = bridged_scope(&cluster, "bridge-unreplaced").await?;
    let web = fill(&scope, &["a"]).await?.remove(0);
    let before = unreplaced(&cluster, 0).await?;
    scope
        .patch(
            &scope.path("Deployment", "web"),
            json!({}).annotation(TIMEOUT_ANNOTATION, "1s"),
        )
        .await?;
    scope.request_eviction(&web).await?;
    unreplaced(&cluster, before + 1).await?;
    scope.remove().await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_last_replica_does_not_wait_ten_minutes_for_a_gpu_that_is_not_coming() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let scope = bridged_scope(&cluster, "bridge-gpu").await?;
    let web = fill(&scope, &["a"]).await?.remove(0);
    let before = unreplaced(&cluster, 0).await?;
    drain_node_of(&cluster, &web).await?;
    unreplaced(&cluster, before + 1).await?;
    scope.event(name(&web), "SurgeAborted").await?;
    scope.set_unschedulable("bridge-gpu-a", false).await?;
    scope.ready_pods(1).await?;
    scope.remove().await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_pod_whose_drain_has_stopped_counts_as_a_replica_in_the_next_drain() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let scope = bridged_scope(&cluster, "bridge-stopped").await?;
    let pods = fill(&scope, &["a", "b"]).await?;
    abandon(&scope, &pods[0]).await?;
    add_nodes(&scope, &["c", "d"]).await?;
    drain_node_of(&cluster, &pods[1]).await?;
    ensure!(!is_terminating(&scope.get(&path_of(&pods[0])).await?));
    scope.ready_pods(2).await?;
    scope.remove().await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_pod_whose_drain_has_stopped_is_surged_again_if_it_has_become_the_last_replica() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let scope = bridged_scope(&cluster, "bridge-resumed").await?;
    let pods = fill(&scope, &["a", "b"]).await?;
    abandon(&scope, &pods[0]).await?;
    drain_node_of(&cluster, &pods[1]).await?;
    evict_until_requested(&scope, name(&pods[0])).await?;
    scope
        .until(&request_of(&pods[0]), |request| is_active(request, SURGER))
        .await?;
    add_nodes(&scope, &["c", "d"]).await?;
    drain_node_of(&cluster, &pods[0]).await?;
    scope.ready_pods(2).await?;
    scope.remove().await
}
