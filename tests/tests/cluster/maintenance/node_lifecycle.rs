//! A node's exclusion from load balancers, and its deletion, under the shipped roles.

use anyhow::{Result, ensure};
use drydock_client::nodemaintenance::EXCLUDE_FROM_LOAD_BALANCERS_LABEL as LABEL;
use serde_json::json;

use crate::fixture::{Build as _, Cluster, is_true, maintenance, node, path_of, pod, text};

#[tokio::test]
async fn a_drained_node_is_excluded_from_load_balancers_until_its_maintenance_is_deleted() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let scope = cluster.scope("excluded").await?;
    let drained = path_of(&scope.add_node(node("excluded-0")).await?);
    scope.add_node(node("excluded-1")).await?;
    scope.create(pod("web").on("excluded-0")).await?;
    scope.ready_pods(1).await?;

    let option = json!({"loadBalancers": {"exclude": true, "delaySeconds": 1}});
    let drain = path_of(
        &scope
            .create(maintenance("excluded", &["excluded-0"]).spec(option))
            .await?,
    );
    scope.until(&drain, |it| is_true(it, "Drained")).await?;
    ensure!(scope.get(&drained).await?["metadata"]["labels"][LABEL] == "true");

    scope.delete(&drain).await?;
    scope.gone(&drain).await?;
    ensure!(scope.get(&drained).await?["metadata"]["labels"][LABEL].is_null());
    scope.remove().await
}

#[tokio::test]
async fn a_maintenance_that_is_bound_to_a_deleted_node_leaves_the_next_one_alone() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let scope = cluster.scope("bound").await?;
    let first = scope.add_node(node("bound-0")).await?;
    let uid = text(&first["metadata"]["uid"])?;
    let bound =
        maintenance("bound", &["bound-0"]).annotation("nodemaintenance.coordination.k8s.io/node-uid", &uid);
    let drain = path_of(&scope.create(bound).await?);
    scope.until(&drain, |it| is_true(it, "Drained")).await?;

    scope.delete(&path_of(&first)).await?;
    let next = scope.add_node(node("bound-0")).await?;
    let is_completed = |it: &serde_json::Value| {
        it["spec"]["stage"] == "Complete" && it["metadata"]["finalizers"][0].is_null()
    };
    scope.until(&drain, is_completed).await?;
    ensure!(scope.get(&path_of(&next)).await?["spec"]["unschedulable"].is_null());
    scope.remove().await
}
