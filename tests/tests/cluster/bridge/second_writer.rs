//! A single replica on shared storage, that has opted in, as has its Namespace.

use anyhow::{Result, ensure};
use serde_json::json;

use super::drains::one_replica;
use crate::bridge::{SURGER, bridged_scope, evict, is_counted, would_wait};
use crate::fixture::{Build as _, Cluster, SURGE, deployment, name, object, pdb, request_of};
use crate::plugin::Plugin;

#[tokio::test]
async fn the_only_writer_of_a_volume_is_surged_only_if_it_says_always() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let scope = bridged_scope(&cluster, "writer").await?;
    let always = json!({}).annotation(SURGE, "always");
    scope
        .patch(&scope.path("Namespace", "writer"), always.clone())
        .await?;
    let web = deployment("web", 1).annotation(SURGE, "true").pod_spec(json!({
        "volumes": [{"name": "files", "csi": {"driver": "files.example.com"}}],
        "initContainers": [{"name": "migrate", "image": "main", "volumeMounts": [{"name": "files", "mountPath": "/data"}]}],
    }));
    let first = one_replica(&scope, web).await?;
    scope.set_unschedulable("writer-a", true).await?;
    evict(&scope, name(&first)).await?.expect(201)?;
    is_counted(&cluster, "outcome=\"not_surged\",cause=\"volume\"").await?;

    // As without Drydock, it is the PDB that rejects the eviction.
    scope
        .until(&scope.path("Pod", ""), |pods| {
            !pods.to_string().contains(name(&first))
        })
        .await?;
    let second = scope.ready_pods(1).await?.remove(0);
    scope.protect(pdb("web", "minAvailable", 1), 1).await?;
    scope.set_unschedulable("writer-a", false).await?;
    scope.set_unschedulable("writer-b", true).await?;
    let rejection = evict(&scope, name(&second)).await?.text();
    ensure!(rejection.contains("disruption budget"), "{rejection}");
    ensure!(scope.list(&scope.path("EvictionRequest", "")).await?.is_empty());
    let plugin = Plugin::new(&cluster).await?;
    let explained = plugin
        .ok(&format!("explain {} -n writer -o json", name(&second)))
        .await?;
    ensure!(explained.contains("volume files"), "{explained}");

    // The annotation reaches a request that is blocked already.
    scope.request_eviction(&second).await?;
    scope.shows(&request_of(&second), "volume files").await?;
    assert_eq!(scope.pods().await?.len(), 1);
    let workload = scope.path("Deployment", "web");
    scope.patch(&workload, always).await?;
    scope.becomes(&request_of(&second), "Evicted").await?;

    let target = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"});
    scope
        .patch(&workload, json!({"metadata": {"annotations": {SURGE: null}}}))
        .await?;
    scope
        .create(
            object("HorizontalPodAutoscaler", "web")
                .spec(json!({"scaleTargetRef": target, "maxReplicas": 2})),
        )
        .await?;
    let third = scope.ready_pods(1).await?.remove(0);
    would_wait(&scope, name(&third), SURGER).await?;
    scope.remove().await
}
