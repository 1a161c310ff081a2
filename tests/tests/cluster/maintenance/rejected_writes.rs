//! A drain whose cordon kube-apiserver rejects.

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use crate::fixture::{Cluster, is_cordoned, node, path_of};

#[tokio::test]
async fn a_node_without_room_for_annotations_blocks_its_drain_with_that_cause() -> Result<()> {
    const NAME: &str = "full-annotations";
    let cluster = Cluster::shared().await?;
    let scope = cluster.scope(NAME).await?;
    let node = path_of(&scope.add_node(node(NAME)).await?);
    let filler = |text: Value| json!({"metadata": {"annotations": {"example.com/filler": text}}});
    scope
        .patch(&node, filler(json!("x".repeat(256 * 1024 - 300))))
        .await?;
    let drain = scope.drain(json!({})).await?;
    let blocked = scope.shows(&drain, "WriteRejected").await?;
    let blocker = &blocked["status"]["blockers"][0];
    let message = blocker["message"].as_str().unwrap_or_default();
    ensure!(blocker["node"] == NAME && message.contains("262144"), "{blocker}");
    scope
        .shows(
            "/api/v1/events?fieldSelector=involvedObject.name=full-annotations",
            "WriteRejected",
        )
        .await?;
    ensure!(!is_cordoned(&scope.get(&node).await?));
    scope.patch(&node, filler(Value::Null)).await?;
    let drained = scope.becomes(&drain, "Drained").await?;
    ensure!(drained["status"]["blockers"].is_null(), "{drained}");
    scope.remove().await
}
