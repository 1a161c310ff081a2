//! Drains of the nodes that our own servers run on.

use anyhow::Result;
use serde_json::{Value, json};

use crate::fixture::{Build as _, Cluster, is_blocked_by, node, page};

/// A maintenance of every node with a server of `deploy/etcd` takes one of them, and then waits for their PDB.
#[tokio::test]
async fn a_drain_never_takes_the_last_ready_server() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let scope = cluster.scope("our-servers").await?;
    for number in 0..3 {
        scope.add_node(node(&format!("our-servers-{number}"))).await?;
    }
    for document in page("deploy/etcd/apiserver.yaml")?.split("\n---\n") {
        // kubectl reads this as an octal number, and YAML 1.2 does not.
        let mut object: Value = serde_saphyr::from_str(&document.replace("0440", "288"))?;
        if object["kind"] == "Deployment" {
            object = object.pod_spec(json!({"serviceAccountName": "default"}));
        }
        scope.create(object).await?;
    }
    let allows_one =
        |pdb: &Value| pdb["status"]["currentHealthy"] == 3 && pdb["status"]["disruptionsAllowed"] == 1;
    scope
        .until(
            &scope.path("PodDisruptionBudget", "drydock-apiserver"),
            allows_one,
        )
        .await?;

    // No node takes a replacement, so the PDB allows no second eviction.
    scope.drain(json!({})).await?;
    let holds_two = |list: &Value| {
        let requests = list["items"].as_array().into_iter().flatten();
        requests.filter(|it| is_blocked_by(it, "Budget")).count() == 2
    };
    scope.until(&scope.path("EvictionRequest", ""), holds_two).await?;
    scope.ready_pods(2).await?;
    scope.remove().await
}
