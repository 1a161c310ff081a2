//! What an operator does to the nodes and rollouts of a scope.

use anyhow::{Context as _, Result, ensure};
use drydock_client::noderollout::{NAME_LABEL, NodeRolloutStatus, RolloutNode};
use drydock_tests::clients::eventually;
use serde_json::{Value, json};

use crate::fixture::{Build as _, POOL, ROOT, Scope, TIMEOUT, is_true, node, path, path_of, rollout, texts};

pub(super) fn rollouts() -> String {
    path("NodeRollout", "", "")
}

pub(super) fn status(rollout: &Value) -> Result<NodeRolloutStatus> {
    let status = serde_json::from_value::<Option<_>>(rollout["status"].clone())?;
    Ok(status.unwrap_or_default())
}

/// Adds a node that has a boot ID and these labels.
pub(super) async fn add_node(scope: &Scope, name: &str, labels: &[(&str, &str)]) -> Result<()> {
    let booted = node(name).with(json!({"status": {"nodeInfo": {"bootID": "first"}}}));
    let labeled = labels
        .iter()
        .fold(booted, |node, (key, value)| node.label(key, value));
    scope.add_node(labeled).await.map(drop)
}

/// Creates a rollout with the label of the pool, and returns it.
pub(super) async fn start(scope: &Scope, name: &str, spec: Value) -> Result<Value> {
    // Members are older than their rollout, and creation times are whole seconds.
    let nodes = json!(scope.nodes().await?);
    let youngest = texts(&nodes, "/metadata/creationTimestamp")
        .pop()
        .context("a node")?;
    eventually("the next second", TIMEOUT, async || {
        Ok((scope.caller.get("/livez").await?.time()?.as_str() > youngest).then_some(()))
    })
    .await?;
    scope
        .create(rollout(name, &scope.name).label(POOL, &scope.name).spec(spec))
        .await
}

/// Ends an external action, which must have been given a drained node.
pub(super) async fn complete(scope: &Scope, node: &RolloutNode) -> Result<()> {
    let path = scope.path("NodeMaintenance", &node.maintenance);
    let completed = scope.patch(&path, json!({"spec": {"stage": "Complete"}})).await?;
    ensure!(is_true(&completed, "Drained"), "{completed}");
    Ok(())
}

/// Waits until these deleted rollouts and their maintenances are gone, and the nodes are as they were added.
pub(super) async fn nothing_is_left(scope: &Scope, names: &[&str]) -> Result<()> {
    for name in names {
        scope.gone(&scope.path("NodeRollout", name)).await?;
        let children = format!("{ROOT}/nodemaintenances?labelSelector={NAME_LABEL}%3D{name}");
        scope.until(&children, |list| list["items"][0].is_null()).await?;
    }
    let is_clean = |node: &Value| {
        let marks = json!([node["metadata"]["labels"], node["metadata"]["annotations"]]);
        !marks.to_string().contains("coordination.k8s.io")
            && node["spec"] == json!({"taints": Scope::taints()})
    };
    for node in scope.nodes().await? {
        scope.until(&path_of(&node), is_clean).await?;
    }
    Ok(())
}
