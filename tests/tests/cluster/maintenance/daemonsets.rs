//! Pods of DaemonSets on a drained node, on a real control plane.

use anyhow::{Result, ensure};
use drydock_tests::clients::eventually;
use serde_json::json;

use crate::fixture::{
    Build as _, Cluster, TIMEOUT, condition, is_true, node, pdb, request_of, text, texts, workload,
};

/// A DaemonSet whose pods tolerate every taint creates them again on a drained node. So the drain leaves them alone: it
/// ends, names them, and evicts none of them.
#[tokio::test]
async fn pods_that_tolerate_every_taint_are_left_alone() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let scope = cluster.scope("drain-tolerant").await?;
    scope.add_node(node("drain-tolerant")).await?;
    let tolerant = json!({"tolerations": [{"operator": "Exists"}]});
    scope
        .create(workload("DaemonSet", "proxy", 0).pod_spec(tolerant))
        .await?;
    let proxy = scope.ready_pods(1).await?.remove(0);
    scope.create(workload("DaemonSet", "agent", 0)).await?;
    scope.ready_pods(2).await?;
    let drained = scope.becomes(&scope.drain(json!({})).await?, "Drained").await?;

    let left = json!(scope.pods().await?);
    assert_eq!(texts(&left, "/metadata/uid"), [text(&proxy["metadata"]["uid"])?]);
    let message = text(&condition(&drained, "Drained")?["message"])?;
    ensure!(
        message.contains("DaemonSetPod") && message.contains("drain-tolerant/proxy (1)"),
        "{message}"
    );
    scope.caller.get(&request_of(&proxy)).await?.expect(404)?;
    scope.remove().await
}

/// Drains both nodes of a DaemonSet whose PDB has `field: 1`, until this many pods are left as blockers. Then escalates.
async fn drain_under_budget(field: &str, reason: &str, left: usize, is_drained: bool) -> Result<()> {
    let cluster = Cluster::shared().await?;
    let scope = cluster
        .scope(&format!("daemons-{}", field.to_lowercase()))
        .await?;
    for suffix in ["a", "b"] {
        scope.add_node(node(&format!("{}-{suffix}", scope.name))).await?;
    }
    scope.create(workload("DaemonSet", "ingress", 0)).await?;
    scope.ready_pods(2).await?;
    scope.create(pdb("ingress", field, 1)).await?;
    // Skipping interceptors must neither bypass the PDB, nor skip the only one that evicts these pods.
    let drain = scope
        .drain(json!({"escalation": {"skipInterceptorsAfterSeconds": 0}}))
        .await?;
    let settles = async |left: usize, is_drained: bool| {
        eventually(&format!("{left} pods under {reason}"), TIMEOUT, async || {
            let drain = scope.get(&drain).await?;
            let reasons = texts(&drain["status"]["blockers"], "/reason");
            let named = reasons.iter().filter(|one| **one == reason).count();
            ensure!(
                named == left && is_true(&drain, "Drained") == is_drained,
                "{}",
                drain["status"]
            );
            Ok((scope.pods().await?.len() == left).then_some(()))
        })
        .await
    };
    settles(left, is_drained).await?;
    scope
        .patch(
            &drain,
            json!({"spec": {"escalation": {"ignoreBudgetsAfterSeconds": 0}}}),
        )
        .await?;
    settles(0, true).await?;
    scope.remove().await
}

#[tokio::test]
async fn the_pdb_of_a_daemon_set_applies_until_the_drain_escalates() -> Result<()> {
    drain_under_budget("minAvailable", "Budget", 1, false).await
}

/// `maxUnavailable` needs a scale subresource, which a DaemonSet lacks.
#[tokio::test]
async fn a_pdb_that_cannot_be_computed_holds_the_pods_but_not_the_drain() -> Result<()> {
    drain_under_budget("maxUnavailable", "BudgetNotComputable", 2, true).await
}
