//! A `kubectl drain` that is stuck on the PDB of a pod without surge or hook, as a real Prometheus and the pod's owner see it.

use anyhow::{Result, bail, ensure};
use drydock_tests::cluster::Folder;

use super::monitoring::{Prometheus, deployed};
use crate::bridge::{bridged_scope, drain};
use crate::fixture::{Cluster, node, pdb, pod, texts};
use crate::plugin::Plugin;

const FIRING: &str = r#"ALERTS{alertname="DrydockDrainStuck", alertstate="firing", node="stuck"}"#;
const OVER: &str = r#"absent(ALERTS{node="stuck"})"#;

#[tokio::test]
#[ignore = "needs Prometheus: make test-all"]
async fn the_alert_fires_only_while_kubectl_drain_keeps_trying() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let (folder, shipped) = (
        Folder::temporary()?,
        std::fs::read_to_string(deployed("alerts.yaml"))?,
    );
    let rules = folder.path().join("alerts.yaml");
    // Long enough to span two records of kubectl's attempts.
    std::fs::write(&rules, shipped.replace("for: 1h", "for: 15s"))?;
    let prometheus =
        Prometheus::with_rules(&cluster, &[cluster.drydock.controller_address()], &rules).await?;
    let (stuck, idle) = (
        bridged_scope(&cluster, "stuck").await?,
        bridged_scope(&cluster, "only-cordoned").await?,
    );
    let mut budgets = Vec::new();
    for scope in [&stuck, &idle] {
        scope.add_node(node(&scope.name)).await?;
        scope.run(pod("web")).await?;
        budgets.push(scope.protect(pdb("web", "minAvailable", 1), 1).await?);
    }
    let kubectl = cluster.kubectl();
    kubectl.ok(&["cordon", &idle.name]).await?;

    // Dropping the drain kills it.
    tokio::select! {
        ended = drain(&kubectl, &["stuck"]) => bail!("the drain has ended: {ended:?}"),
        fired = prometheus.holds(FIRING) => fired?,
    }
    prometheus.holds(OVER).await?;
    let stopped =
        "Node stuck is cordoned by kubectl. 1 pod left, 1 blocked. The last recorded eviction attempt was";
    Plugin::new(&cluster).await?.prints("status", 0, stopped).await?;

    let unblock = async {
        prometheus.holds(FIRING).await?;
        for (scope, count) in [(&stuck, 1), (&idle, 0)] {
            let path = format!(
                "/api/v1/namespaces/{}/events?fieldSelector=reason%3DEvictionBlocked",
                scope.name
            );
            let events = scope.get(&path).await?;
            let messages = texts(&events["items"], "/message");
            ensure!(
                messages.len() == count && messages.iter().all(|one| one.contains("PDB web")),
                "{events}"
            );
        }
        stuck.delete(&budgets[0]).await
    };
    let (drained, ()) = tokio::try_join!(drain(&kubectl, &["stuck"]), unblock)?;
    ensure!(drained.status.success());
    prometheus.holds(OVER).await?;
    ensure!(!prometheus.has_values(r#"ALERTS{node="only-cordoned"}"#).await?);
    stuck.remove().await?;
    idle.remove().await
}
