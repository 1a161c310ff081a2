//! Control-plane nodes and autoscalers, which a rollout knows by labels, annotations and mirror pods.

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

use super::operator::{add_node, complete, start, status};
use crate::fixture::{Build as _, Cluster, is_blocked_by, path_of, pod};

const KARPENTER: &str = "karpenter.sh/do-not-disrupt";
const AUTOSCALER: &str = "cluster-autoscaler.kubernetes.io/scale-down-disabled";

fn is_acting(rollout: &Value, node: &str) -> bool {
    let first = &rollout["status"]["nodes"][0];
    first["name"] == node && first["phase"] == "Acting"
}

#[tokio::test]
async fn an_active_node_is_protected_from_autoscalers_and_its_removal_stops_nothing() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let scope = cluster.scope("scaled").await?;
    for name in ["scaled-0", "scaled-1"] {
        add_node(&scope, name, &[]).await?;
    }
    let (first, second) = (scope.path("Node", "scaled-0"), scope.path("Node", "scaled-1"));
    scope
        .patch(&second, json!({"metadata": {"annotations": {KARPENTER: "true"}}}))
        .await?;
    let rollout = path_of(&start(&scope, "scaled", json!({})).await?);
    let is_protected = |node: &Value| {
        [KARPENTER, AUTOSCALER]
            .iter()
            .all(|key| node["metadata"]["annotations"][*key] == "true")
    };
    scope.until(&first, is_protected).await?;
    scope.delete(&first).await?;
    let acting = scope.until(&rollout, |it| is_acting(it, "scaled-1")).await?;
    scope.until(&second, is_protected).await?;
    complete(&scope, status(&acting)?.nodes.first().context("a node")?).await?;
    let counts = status(&scope.becomes(&rollout, "Complete").await?)?.counts;
    ensure!((counts.done, counts.gone) == (1, 1), "{counts:?}");
    let annotations = scope.get(&second).await?["metadata"]["annotations"].take();
    ensure!(
        annotations[KARPENTER] == "true" && annotations[AUTOSCALER].is_null(),
        "{annotations}"
    );
    scope.remove().await
}

/// The control plane is that of the whole cluster, so no other test may add nodes to it meanwhile.
#[tokio::test]
async fn etcd_nodes_go_one_at_a_time_and_wait_for_each_others_static_pods() -> Result<()> {
    let cluster = Cluster::exclusive().await?;
    let scope = cluster.scope("quorum").await?;
    for name in ["quorum-0", "quorum-1", "quorum-2"] {
        add_node(&scope, name, &[("node-role.kubernetes.io/etcd", "true")]).await?;
        let mirror = pod(&format!("etcd-{name}"))
            .on(name)
            .annotation("kubernetes.io/config.mirror", "hash");
        scope.run(mirror).await?;
    }
    let set_ready = async |node: &str, status: &str| {
        let path = format!("{}/status", scope.path("Pod", &format!("etcd-{node}")));
        scope
            .patch(
                &path,
                json!({"status": {"conditions": [{"type": "Ready", "status": status}]}}),
            )
            .await
    };
    let rollout = path_of(&start(&scope, "quorum", json!({"maxUnavailable": 3})).await?);
    let acting = status(&scope.until(&rollout, |it| is_acting(it, "quorum-0")).await?)?;
    ensure!(acting.nodes.len() == 1, "{acting:?}");
    set_ready("quorum-0", "False").await?;
    complete(&scope, acting.nodes.first().context("a node")?).await?;
    scope.shows(&rollout, "StaticPodNotReady").await?;
    for node in ["quorum-1", "quorum-2"] {
        set_ready(node, "False").await?;
    }
    set_ready("quorum-0", "True").await?;
    scope
        .until(&rollout, |it| is_blocked_by(it, "ControlPlane"))
        .await?;
    ensure!(scope.cordoned().await?.is_empty());
    set_ready("quorum-2", "True").await?;
    let acting = status(&scope.until(&rollout, |it| is_acting(it, "quorum-1")).await?)?;
    complete(&scope, acting.nodes.first().context("a node")?).await?;
    scope.remove().await
}
