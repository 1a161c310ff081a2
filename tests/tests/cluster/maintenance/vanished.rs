//! What a drain survives on a real control plane: lost finalizers, lost annotations, and a maintenance that vanishes
//! without having been completed.

use anyhow::{Result, ensure};
use drydock_tests::clients::eventually;
use serde_json::{Value, json};

use crate::fixture::{
    Build as _, Cluster, POOL, RECORD, Scope, TIMEOUT, idle_maintenance, is_cordoned, is_terminating, name,
    node, path_of, pdb, pod, record, request_of, texts,
};

const FINALIZER: &str = "nodemaintenance.k8s.io/maintenance-completion";

/// Starts a drain of two nodes, of which the second was cordoned by hand, with a pod on each that a PDB holds. Returns the path
/// of the maintenance.
async fn mid_drain(cluster: &Cluster, name: &str) -> Result<(Scope, String)> {
    let scope = cluster.scope(name).await?;
    let nodes = ["a", "b"].map(|suffix| format!("{name}-{suffix}"));
    for one in &nodes {
        scope.add_node(node(one)).await?;
        let selector = json!({"nodeSelector": {"kubernetes.io/hostname": one}});
        scope.run(pod("held").named(one).pod_spec(selector)).await?;
    }
    scope.protect(pdb("held", "minAvailable", 2), 2).await?;
    scope.set_unschedulable(&nodes[1], true).await?;
    let drain = scope.drain(json!({})).await?;
    scope
        .until(&scope.path("EvictionRequest", ""), |list| {
            list["items"][1].is_object()
        })
        .await?;
    let names_both = |it: &Value| {
        it["status"]["cordonedBefore"] == json!([nodes[1]]) && it["status"]["nodeStatuses"][1].is_object()
    };
    scope.until(&drain, names_both).await?;
    Ok((scope, drain))
}

/// Both nodes are cordoned and have a record, and both requests have the requester of maintenances.
async fn is_held(scope: &Scope) -> Result<()> {
    for node in scope.nodes().await? {
        ensure!(is_cordoned(&node) && !record(&node).is_null(), "{node}");
        let request = scope
            .get(&request_of(&scope.get(&scope.path("Pod", name(&node))).await?))
            .await?;
        let requesters = texts(&request["spec"]["requesters"], "/name");
        ensure!(
            requesters == ["nodemaintenance.k8s.io"] && !is_terminating(&request),
            "{request}"
        );
    }
    Ok(())
}

/// Completes the maintenance: the first node takes pods again, and the second one stays cordoned.
async fn completes(scope: &Scope, drain: &str) -> Result<()> {
    scope.patch(drain, json!({"spec": {"stage": "Complete"}})).await?;
    for node in scope.nodes().await? {
        scope
            .until(&path_of(&node), |node| record(node).is_null())
            .await?;
    }
    assert_eq!(scope.cordoned().await?, [format!("{}-b", scope.name)]);
    scope.delete(drain).await
}

async fn remove_record(scope: &Scope, node: &Value) -> Result<()> {
    let patch = json!({"metadata": {"annotations": {RECORD: null}}});
    scope.patch(&path_of(node), patch).await.map(drop)
}

#[tokio::test]
async fn finalizer_that_a_put_takes_away_comes_back_and_nothing_else_changes() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let (scope, drain) = mid_drain(&cluster, "lost-finalizer").await?;
    eventually("a put without finalizers to be accepted", TIMEOUT, async || {
        let bare = scope
            .get(&drain)
            .await?
            .with(json!({"metadata": {"finalizers": []}}));
        scope.caller.put(&drain, &bare).await?.expect(200).map(Some)
    })
    .await?;
    scope
        .until(&drain, |it| it["metadata"]["finalizers"] == json!([FINALIZER]))
        .await?;
    scope.event("lost-finalizer", "FinalizerRestored").await?;
    is_held(&scope).await?;
    completes(&scope, &drain).await
}

#[tokio::test]
async fn annotation_that_is_removed_in_mid_drain_comes_back() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let (scope, drain) = mid_drain(&cluster, "lost-record").await?;
    for before in scope.nodes().await? {
        remove_record(&scope, &before).await?;
        let is_restored = |node: &Value| {
            let (now, before) = (record(node), record(&before));
            !now.is_null()
                && ["wasUnschedulable", "targets"]
                    .iter()
                    .all(|key| now[key] == before[key])
        };
        scope.until(&path_of(&before), is_restored).await?;
        scope.event(name(&before), "RecordRestored").await?;
    }
    is_held(&scope).await?;
    completes(&scope, &drain).await
}

#[tokio::test]
async fn nodes_of_a_maintenance_that_vanished_stay_until_their_annotation_is_removed() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let (scope, drain) = mid_drain(&cluster, "vanished").await?;
    // Deleted only while it has no finalizer, so that the controller never gets to complete it.
    eventually("the maintenance to vanish", TIMEOUT, async || {
        let bare = scope
            .patch(&drain, json!({"metadata": {"finalizers": null}}))
            .await?;
        let options = json!({"preconditions": {"resourceVersion": bare["metadata"]["resourceVersion"]}});
        scope
            .caller
            .delete_with(&drain, &options)
            .await?
            .expect(200)
            .map(Some)
    })
    .await?;
    scope.event("vanished-a", "MaintenanceVanished").await?;
    for pod in scope.pods().await? {
        scope
            .until(&request_of(&pod), |it| it["spec"]["requesters"][0].is_null())
            .await?;
    }
    for node in scope.nodes().await? {
        let marked = scope
            .until(&path_of(&node), |node| {
                record(node)["vanished"] == json!(["vanished"])
            })
            .await?;
        ensure!(is_cordoned(&marked), "{marked}");
        remove_record(&scope, &node).await?;
        let left = scope
            .until(&path_of(&node), |node| record(node).is_null())
            .await?;
        ensure!(is_cordoned(&left), "{left}");
    }
    scope.remove().await
}

/// Nodes are deleted in mid-drain, and others come under their names. They are held as well, and take pods in the end: the
/// one whose predecessor was cordoned before, too.
#[tokio::test]
async fn nodes_created_under_the_names_of_deleted_ones_are_held_and_come_back() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let (scope, drain) = mid_drain(&cluster, "new-nodes").await?;
    let nodes = scope.nodes().await?;
    for old in &nodes {
        scope.delete_and_wait(&path_of(old)).await?;
        scope.create(node(name(old)).label(POOL, &scope.name)).await?;
    }
    for old in &nodes {
        let is_held = |node: &Value| {
            let record = record(node);
            record["maintenances"][0]["name"] == "new-nodes" && record["wasUnschedulable"] == false
        };
        scope.until(&path_of(old), is_held).await?;
    }
    scope
        .until(&drain, |it| it["status"]["cordonedBefore"][0].is_null())
        .await?;
    scope.delete_and_wait(&drain).await?;
    assert_eq!(scope.cordoned().await?, [""; 0]);
    Ok(())
}

#[tokio::test]
async fn idle_maintenance_from_an_exported_manifest_can_be_deleted() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let exported =
        idle_maintenance("exported", "exported").with(json!({"metadata": {"finalizers": [FINALIZER]}}));
    cluster
        .delete_and_wait(&path_of(&cluster.create(exported).await?))
        .await
}
