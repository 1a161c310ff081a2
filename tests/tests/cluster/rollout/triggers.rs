//! Rollouts with a trigger and a breaker.

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

use super::operator::{complete, status};
use crate::fixture::{Build as _, Cluster, Scope, node, path_of, rollout};

/// Three nodes, and a rollout that keeps each drained while it has the label `broken`. Returns the path of the rollout.
async fn start(scope: &Scope, more: Value) -> Result<String> {
    for number in 1..=3 {
        scope.add_node(node(&format!("{}-{number}", scope.name))).await?;
    }
    let spec = json!({"continuous": true, "trigger": {"expression": "has(node.metadata.labels.broken)"},
        "action": {"external": {"until": "Recovered"}}});
    let created = scope
        .create(rollout(&scope.name, &scope.name).spec(spec).spec(more))
        .await?;
    Ok(path_of(&created))
}

async fn set_broken(scope: &Scope, name: &str, is_broken: bool) -> Result<()> {
    let patch = json!({"metadata": {"labels": {"broken": is_broken.then_some("true")}}});
    scope.patch(&scope.path("Node", name), patch).await.map(drop)
}

fn is_blocked(rollout: &Value, reason: &str, words: &str) -> bool {
    let mut conditions = rollout["status"]["conditions"].as_array().into_iter().flatten();
    conditions.any(|one| {
        one["reason"] == reason && one["message"].as_str().is_some_and(|text| text.contains(words))
    })
}

fn is_acting(rollout: &Value, name: &str) -> bool {
    let first = &rollout["status"]["nodes"][0];
    first["name"] == name && first["phase"] == "Acting"
}

#[tokio::test]
async fn a_triggered_node_waits_while_another_node_of_the_pool_is_out() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let scope = cluster.scope("trigger").await?;
    let path = start(&scope, json!({})).await?;
    let other = scope.path("Node", "trigger-3");
    scope
        .patch(&other, json!({"spec": {"unschedulable": true}}))
        .await?;
    set_broken(&scope, "trigger-1", true).await?;
    scope
        .until(&path, |it| is_blocked(it, "Limit", "trigger-3 (cordoned)"))
        .await?;
    scope
        .patch(&other, json!({"spec": {"unschedulable": null}}))
        .await?;
    scope.until(&path, |it| is_acting(it, "trigger-1")).await?;
    set_broken(&scope, "trigger-1", false).await?;
    let done = scope
        .until(&path, |it| it["status"]["counts"]["done"] == 1)
        .await?;
    ensure!(done["status"]["counts"]["total"] == 1, "{done}");
    scope.delete(&path).await?;
    scope.gone(&path).await?;
    for node in scope.nodes().await? {
        ensure!(
            !node["metadata"]["annotations"]
                .to_string()
                .contains("noderollout"),
            "{node}"
        );
    }
    scope.remove().await
}

#[tokio::test]
async fn the_status_names_a_node_that_its_action_did_not_cure() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let scope = cluster.scope("uncured").await?;
    let path = start(&scope, json!({"action": {"external": {"until": "Completed"}}})).await?;
    set_broken(&scope, "uncured-1", true).await?;
    let acting = scope.until(&path, |it| is_acting(it, "uncured-1")).await?;
    complete(&scope, status(&acting)?.nodes.first().context("a node")?).await?;
    let names = |it: &Value| it["status"]["stillTriggeredNodes"].clone();
    scope.until(&path, |it| names(it) == json!(["uncured-1"])).await?;
    let row = cluster.kubectl().ok(&["get", "nr", "uncured"]).await?;
    ensure!(row.contains(" 0/1 "), "{row}");
    set_broken(&scope, "uncured-1", false).await?;
    let counts = status(&scope.until(&path, |it| names(it).is_null()).await?)?.counts;
    ensure!(
        (counts.done, counts.total, counts.still_triggered) == (1, 1, None),
        "{counts:?}"
    );
    scope.remove().await
}

#[tokio::test]
async fn a_tripped_breaker_starts_nothing_until_it_is_reset() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let scope = cluster.scope("breaker").await?;
    let path = start(&scope, json!({"breaker": {"maxStarts": 1}})).await?;
    set_broken(&scope, "breaker-1", true).await?;
    scope.until(&path, |it| is_acting(it, "breaker-1")).await?;
    set_broken(&scope, "breaker-2", true).await?;
    set_broken(&scope, "breaker-1", false).await?;
    let tripped = scope
        .until(&path, |it| is_blocked(it, "Breaker", "breaker-2"))
        .await?;
    ensure!(tripped["status"]["counts"]["active"] == 0, "{tripped}");
    let reset = json!({"spec": {"breaker": {"resetTime": tripped["status"]["breaker"]["tripTime"]}}});
    scope.patch(&path, reset).await?;
    let resumed = scope.until(&path, |it| is_acting(it, "breaker-2")).await?;
    ensure!(
        resumed["status"]["breaker"].get("tripTime").is_none(),
        "{resumed}"
    );
    set_broken(&scope, "breaker-2", false).await?;
    scope.remove().await
}
