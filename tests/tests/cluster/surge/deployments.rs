//! What can happen to a Deployment during a surge.

use anyhow::{Result, ensure};
use drydock_tests::clients::eventually;
use serde_json::{Value, json};

use super::controller::concurrent;
use super::workload::{MARK, SURGE_TIMEOUT, Workload, autoscaler_of, web};
use crate::fixture::{
    Build as _, SURGE, TIMEOUT, deployment, is_blocked_by, maintenance, node, object, path_of, pdb,
    request_of,
};

/// Drains the first node, and completes the maintenance when the node is drained.
async fn drain_first_node(app: &Workload) -> Result<()> {
    let drain = path_of(&app.create(maintenance(&app.name, &[&app.name])).await?);
    app.becomes(&drain, "Drained").await?;
    app.patch(&drain, json!({"spec": {"stage": "Complete"}}))
        .await
        .map(drop)
}

/// Waits for these words in the request, then lets the timeout pass.
async fn time_out(app: &Workload, pod: &Value, words: &str) -> Result<()> {
    app.reports(pod, words).await?;
    app.change(
        "Deployment",
        json!({"metadata": {"annotations": {SURGE_TIMEOUT: "1s"}}}),
    )
    .await?;
    app.warned("SurgeTimedOut", words).await
}

#[tokio::test]
async fn a_drain_keeps_every_replica_ready() -> Result<()> {
    let (_cluster, app) = concurrent("drain").await?;
    app.deploy(deployment("web", 6)).await?;
    app.add_node(node("spare")).await?;
    drain_first_node(&app).await?;
    app.ends(6, 6..=8).await
}

/// All four are replaced while none of them is gone.
#[tokio::test]
async fn terminating_pods_do_not_count_against_max_surge() -> Result<()> {
    let (_cluster, app) = concurrent("slow-termination").await?;
    let pods = app.deploy(web("Deployment", 4)).await?;
    let finalizers = |names: &[&str]| json!({"metadata": {"finalizers": names}});
    for pod in &pods {
        app.patch(&path_of(pod), finalizers(&["example.com/slow"]))
            .await?;
        app.request_eviction(pod).await?;
    }
    eventually("four terminating pods", TIMEOUT * 2, async || {
        let mut pods = app.start_pods().await?;
        pods.retain(|pod| pod["metadata"]["deletionTimestamp"].is_string());
        Ok((pods.len() == 4).then_some(()))
    })
    .await?;
    for pod in &pods {
        app.patch(&path_of(pod), finalizers(&[])).await?;
    }
    app.ends(4, 4..=5).await
}

#[tokio::test]
async fn a_pod_that_matches_no_node_is_evicted_without_a_surge() -> Result<()> {
    let (_cluster, app) = concurrent("no-matching-node").await?;
    let selector = json!({"nodeSelector": {"zone": "drained"}});
    let pod = app.requested(web("Deployment", 1).pod_spec(selector)).await?;
    app.evicted(&pod, "the node selector").await?;
    app.ends(1, 0..=1).await
}

#[tokio::test]
async fn a_replacement_that_finds_no_room_times_out() -> Result<()> {
    let (_cluster, app) = concurrent("no-room").await?;
    // Only `always` waits for a node to be added.
    let pod = app
        .deploy(deployment("web", 1).annotation(SURGE, "always"))
        .await?
        .remove(0);
    tokio::try_join!(
        drain_first_node(&app),
        time_out(&app, &pod, "nodes are available")
    )?;
    app.ends(1, 0..=2).await
}

#[tokio::test]
async fn a_replacement_opens_a_pdb() -> Result<()> {
    let (_cluster, app) = concurrent("budget").await?;
    app.create(pdb("web", "minAvailable", 1)).await?;
    let pod = app.surging(1).await?;
    app.evicted(&pod, "Replaced").await?;
    app.ends(1, 1..=2).await
}

#[tokio::test]
async fn a_cancellation_gives_the_pod_its_owners_back() -> Result<()> {
    let (_cluster, app) = concurrent("cancellation").await?;
    let pod = app.deploy(web("Deployment", 1)).await?.remove(0);
    let other = app.create(object("ConfigMap", "web")).await?;
    let other =
        json!({"apiVersion": "v1", "kind": "ConfigMap", "name": "web", "uid": other["metadata"]["uid"]});
    let owners = [pod["metadata"]["ownerReferences"][0].clone(), other];
    app.patch(&path_of(&pod), json!({"metadata": {"ownerReferences": owners}}))
        .await?;
    app.request_eviction(&pod).await?;
    app.reports(&pod, "to become ready").await?;
    app.cancel(&pod).await?;
    let after = app.stays(&pod).await?;
    let after = after["metadata"]["ownerReferences"].as_array();
    ensure!(
        after.is_some_and(|after| owners.iter().all(|owner| after.contains(owner))),
        "{after:?}"
    );
    app.ends(1, 1..=2).await
}

#[tokio::test]
async fn a_rollout_of_the_deployment_ends_the_surge() -> Result<()> {
    let (_cluster, app) = concurrent("rollout").await?;
    let pod = app.surging(1).await?;
    let template = json!({"spec": {"template": {"metadata": {"labels": {"version": "2"}}}}});
    app.change("Deployment", template).await?;
    app.reports(&pod, "to finish rolling out").await?;
    app.until(&app.path("Pod", ""), |list| {
        list["items"][2].is_null() && !list.to_string().contains(MARK)
    })
    .await?;
    app.evicted(&pod, "").await?;
    ensure!(app.settled(1).await?[0]["metadata"]["labels"]["version"] == "2");
    // Until the undo, the rollout's own extra pod comes on top.
    app.ends(1, 1..=3).await
}

/// The new ReplicaSet can run nowhere, which says nothing about the old pod.
#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_pod_is_judged_by_its_own_template() -> Result<()> {
    let (_cluster, app) = concurrent("own-template").await?;
    let pod = app.surging(1).await?;
    let nowhere = json!({"nodeSelector": {"zone": "none"}, "schedulerName": "default-scheduler"});
    app.change("Deployment", json!({"spec": {"template": {"spec": nowhere}}}))
        .await?;
    app.reports(&pod, "to finish rolling out").await?;
    app.evicted(&pod, "Replaced").await?;
    app.delete(&app.path("Deployment", "web")).await
}

async fn scale(app: Workload, from: usize, to: usize) -> Result<()> {
    let pod = app.surging(from).await?;
    app.apply(web("Deployment", to)).await?;
    app.evicted(&pod, "").await?;
    app.ends(to, from.min(to)..=from.max(to) + 1).await
}

#[tokio::test]
async fn a_surge_follows_a_scale_up() -> Result<()> {
    let (_cluster, app) = concurrent("scale-up").await?;
    scale(app, 2, 4).await
}

#[tokio::test]
async fn a_surge_follows_a_scale_down() -> Result<()> {
    let (_cluster, app) = concurrent("scale-down").await?;
    scale(app, 3, 1).await
}

#[tokio::test]
async fn a_surge_follows_a_scale_to_zero() -> Result<()> {
    let (_cluster, app) = concurrent("scale-to-zero").await?;
    scale(app, 2, 0).await
}

#[tokio::test]
async fn the_detached_pod_is_deleted_with_its_deployment() -> Result<()> {
    let (_cluster, app) = concurrent("deletion").await?;
    app.surging(2).await?;
    app.delete(&app.path("Deployment", "web")).await?;
    app.ends(0, 0..=3).await
}

#[tokio::test]
async fn a_surge_leaves_the_deployment_to_its_autoscaler_and_to_gitops() -> Result<()> {
    let (_cluster, app) = concurrent("autoscaler-and-reapply").await?;
    app.apply(autoscaler_of("Deployment", 1)).await?;
    let pod = app.surging(1).await?;
    app.shows(&app.path("HorizontalPodAutoscaler", "web"), "SucceededGetScale")
        .await?;
    ensure!(app.apply(web("Deployment", 1)).await?["metadata"]["generation"] == 1);
    app.evicted(&pod, "has a replacement already").await?;
    app.ends(1, 1..=2).await
}

#[tokio::test]
async fn a_full_quota_times_out_and_the_pdb_holds() -> Result<()> {
    let (_cluster, app) = concurrent("full-quota").await?;
    let quota = app.path("ResourceQuota", "web");
    app.create(object("ResourceQuota", "web").spec(json!({"hard": {"pods": "1"}})))
        .await?;
    app.shows(&quota, "used").await?;
    app.create(pdb("web", "minAvailable", 1)).await?;
    let pod = app.deploy(web("Deployment", 1)).await?.remove(0);
    app.until(&quota, |quota| quota["status"]["used"]["pods"] == "1")
        .await?;
    app.request_eviction(&pod).await?;
    time_out(&app, &pod, "exceeded quota").await?;
    app.reports(&pod, r#""reason":"Budget""#).await?;
    app.until(&app.path("ReplicaSet", ""), |sets| {
        !sets.to_string().contains("exceeded quota")
    })
    .await?;
    app.delete(&quota).await?;
    app.ends(1, 1..=1).await
}

#[tokio::test]
async fn a_replacement_that_never_gets_ready_times_out_and_is_removed() -> Result<()> {
    let (_cluster, app) = concurrent("never-ready").await?;
    app.create(pdb("web", "minAvailable", 1)).await?;
    let pod = app.surging(1).await?;
    time_out(&app, &pod, "to become ready").await?;
    app.reports(&pod, r#""reason":"Budget""#).await?;
    app.stays(&pod).await?;
    app.ends(1, 1..=2).await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_long_wait_is_reported_as_blocked() -> Result<()> {
    let (_cluster, app) = concurrent("blocked").await?;
    let pod = app.surging(1).await?;
    app.until(&request_of(&pod), |it| is_blocked_by(it, "ReplacementNotReady"))
        .await?;
    app.evicted(&pod, "Replaced").await?;
    app.ends(1, 1..=2).await
}

#[tokio::test]
async fn a_pdb_that_never_allows_an_eviction_prevents_the_surge_until_it_is_relaxed() -> Result<()> {
    let (_cluster, app) = concurrent("closed-budget").await?;
    let budget = app.create(pdb("web", "maxUnavailable", 0)).await?;
    let pod = app.requested(web("Deployment", 1)).await?;
    app.reports(&pod, "the PDB web never allows").await?;
    app.stays(&pod).await?;
    let relaxed = json!({"spec": {"maxUnavailable": null, "minAvailable": 1}});
    app.patch(&crate::fixture::path_of(&budget), relaxed).await?;
    app.evicted(&pod, "Replaced").await?;
    app.ends(1, 1..=2).await
}

#[tokio::test]
async fn a_pod_with_an_exclusive_claim_is_evicted_without_a_surge() -> Result<()> {
    let (_cluster, app) = concurrent("exclusive-claim").await?;
    let claim =
        json!({"spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}});
    app.create(object("PersistentVolumeClaim", "web").with(claim))
        .await?;
    let volumes = json!({"volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "web"}}]});
    let pod = app.requested(web("Deployment", 1).pod_spec(volumes)).await?;
    app.evicted(&pod, "cannot share the claim web").await?;
    app.ends(1, 0..=1).await
}

#[tokio::test]
async fn invalid_annotations_are_reported_and_an_invalid_opt_in_opts_out() -> Result<()> {
    let (_cluster, app) = concurrent("invalid-annotations").await?;
    let invalid = web("Deployment", 1)
        .annotation(SURGE, "perhaps")
        .annotation(SURGE_TIMEOUT, "a while");
    let pod = app.requested(invalid).await?;
    app.warned("InvalidSurgeAnnotation", "perhaps").await?;
    app.warned("InvalidSurgeAnnotation", "a while").await?;
    app.evicted(&pod, "Evicted").await?;
    app.ends(1, 0..=1).await
}

/// After an edit of the detached pod, the surge starts over.
async fn edit(app: Workload, metadata: Value) -> Result<()> {
    let pod = app.surging(1).await?;
    let edited = app.patch(&path_of(&pod), json!({"metadata": metadata})).await?;
    app.until(&path_of(&pod), |pod| {
        let record = &pod["metadata"]["annotations"][MARK];
        record.is_string() && *record != edited["metadata"]["annotations"][MARK]
    })
    .await?;
    app.evicted(&pod, "Replaced").await?;
    app.ends(1, 1..=2).await
}

#[tokio::test]
async fn a_forged_record_starts_the_surge_over() -> Result<()> {
    let (_cluster, app) = concurrent("forged-record").await?;
    let record = json!({"replicaSet": "db-1", "replicaSetUid": "1", "requestUid": "2", "time": "2026-01-01T00:00:00Z"});
    edit(app, json!({"annotations": {MARK: record.to_string()}})).await
}

#[tokio::test]
async fn a_removed_owner_starts_the_surge_over() -> Result<()> {
    let (_cluster, app) = concurrent("removed-owner").await?;
    edit(app, json!({"ownerReferences": null})).await
}
