//! What can happen to a Deployment during a surge.

use anyhow::{Result, ensure};
use drydock_tests::calls::MERGE_PATCH;
use drydock_tests::clients::eventually;
use serde_json::{Value, json};

use super::scene::{MARK, NODE, SURGE, SURGE_TIMEOUT, Scene, autoscaler_of, name, workload};
use crate::fixture::{ROOT, TIMEOUT, condition, idle_maintenance, is_true};

/// Drains a node that has all pods of a Deployment, which the real scheduler places.
async fn drain_pool(scene: &Scene<'_>, replicas: usize, has_spare: bool) -> Result<Vec<Value>> {
    let pool = [("pool", scene.name.as_str())];
    scene.plane.add_node(&scene.name, &pool).await?;
    let pods = scene.deploy(replicas, |deployment| {
        if !has_spare {
            // Only an opt-in waits for a node to be added.
            deployment["metadata"]["annotations"] = json!({SURGE: "true"});
        }
        let pod = &mut deployment["spec"]["template"]["spec"];
        pod["schedulerName"] = json!("default-scheduler");
        pod["nodeSelector"] = json!({"pool": scene.name});
    });
    let pods = pods.await?;
    if has_spare {
        scene.plane.add_node("spare", &pool).await?;
    }
    let mut maintenance = idle_maintenance(&scene.name, &scene.name);
    maintenance["spec"]["stage"] = json!("Drain");
    scene
        .host
        .post(&format!("{ROOT}/nodemaintenances"), &maintenance)
        .await?
        .expect(201)?;
    Ok(pods)
}

async fn complete_when_drained(scene: &Scene<'_>) -> Result<()> {
    let path = format!("{ROOT}/nodemaintenances/{}", scene.name);
    scene
        .until(&path, |maintenance| is_true(maintenance, "Drained"))
        .await?;
    let complete = json!({"spec": {"stage": "Complete"}});
    scene
        .host
        .patch(&path, MERGE_PATCH, &complete)
        .await?
        .expect(200)
        .map(drop)
}

/// Waits for these words in the request, then lets the timeout pass.
async fn time_out(scene: &Scene<'_>, pod: &Value, words: &str) -> Result<()> {
    scene.reports(pod, words).await?;
    scene
        .patch(
            "Deployment",
            "web",
            json!({"metadata": {"annotations": {SURGE_TIMEOUT: "1s"}}}),
        )
        .await?;
    scene.warned("SurgeTimedOut", words).await
}

pub(super) async fn drain(scene: Scene<'_>) -> Result<()> {
    drain_pool(&scene, 6, true).await?;
    complete_when_drained(&scene).await?;
    scene.ends(6, 6..=8).await
}

/// A terminating pod does not count against `maxSurge`: all four are replaced while none of them is gone.
pub(super) async fn slow_termination(scene: Scene<'_>) -> Result<()> {
    let pods = scene.deploy(4, |_| {}).await?;
    let finalizers = |names: &[&str]| json!({"metadata": {"finalizers": names}});
    for pod in &pods {
        scene
            .patch("Pod", name(pod), finalizers(&["example.com/slow"]))
            .await?;
        scene.request(pod).await?;
    }
    eventually("four terminating pods", TIMEOUT * 2, async || {
        let mut pods = scene.start_pods().await?;
        pods.retain(|pod| pod["metadata"]["deletionTimestamp"].is_string());
        Ok((pods.len() == 4).then_some(()))
    })
    .await?;
    for pod in &pods {
        scene.patch("Pod", name(pod), finalizers(&[])).await?;
    }
    scene.ends(4, 4..=5).await
}

pub(super) async fn no_node_left(scene: Scene<'_>) -> Result<()> {
    scene.plane.admin().ok(&["cordon", NODE]).await?;
    let pod = scene.deploy(1, |_| {}).await?.remove(0);
    scene.request(&pod).await?;
    scene.reports(&pod, "every node is cordoned").await?;
    scene.evicted(&pod, "").await?;
    scene.plane.admin().ok(&["uncordon", NODE]).await?;
    scene.ends(1, 0..=1).await
}

pub(super) async fn no_matching_node(scene: Scene<'_>) -> Result<()> {
    let selector = json!({"pool": "drained"});
    let pods = scene.deploy(1, |web| {
        web["spec"]["template"]["spec"]["nodeSelector"] = selector;
    });
    let pod = pods.await?.remove(0);
    scene.request(&pod).await?;
    scene.evicted(&pod, "the node selector").await?;
    scene.ends(1, 0..=1).await
}

pub(super) async fn no_room(scene: Scene<'_>) -> Result<()> {
    let pod = drain_pool(&scene, 1, false).await?.remove(0);
    time_out(&scene, &pod, "nodes are available").await?;
    complete_when_drained(&scene).await?;
    scene.ends(1, 0..=2).await
}

pub(super) async fn budget(scene: Scene<'_>) -> Result<()> {
    scene.protect("minAvailable", 1).await?;
    let pod = scene.surging(1).await?;
    scene.evicted(&pod, "Replaced").await?;
    scene.ends(1, 1..=2).await
}

pub(super) async fn cancellation(scene: Scene<'_>) -> Result<()> {
    let pod = scene.deploy(1, |_| {}).await?.remove(0);
    let other = scene.apply("ConfigMap", json!({})).await?;
    let other =
        json!({"apiVersion": "v1", "kind": "ConfigMap", "name": "web", "uid": other["metadata"]["uid"]});
    let owners = [pod["metadata"]["ownerReferences"][0].clone(), other];
    scene
        .patch(
            "Pod",
            name(&pod),
            json!({"metadata": {"ownerReferences": owners}}),
        )
        .await?;
    scene.request(&pod).await?;
    scene.reports(&pod, "to become ready").await?;
    scene.cancel(&pod).await?;
    let after = stays(&scene, &pod).await?;
    let after = after["metadata"]["ownerReferences"].as_array();
    ensure!(
        after.is_some_and(|after| owners.iter().all(|owner| after.contains(owner))),
        "{after:?}"
    );
    scene.ends(1, 1..=2).await
}

/// Waits until the replacement is gone, and the pod is the only one again.
pub(super) async fn stays(scene: &Scene<'_>, pod: &Value) -> Result<Value> {
    let is_alone = |list: &Value| list["items"][1].is_null() && name(&list["items"][0]) == name(pod);
    Ok(scene.until(&scene.path("Pod", ""), is_alone).await?["items"][0].take())
}

pub(super) async fn rollout(scene: Scene<'_>) -> Result<()> {
    let pod = scene.surging(1).await?;
    let template = json!({"spec": {"template": {"metadata": {"labels": {"version": "2"}}}}});
    scene.patch("Deployment", "web", template).await?;
    scene.reports(&pod, "to finish rolling out").await?;
    scene
        .until(&scene.path("Pod", ""), |list| {
            list["items"][2].is_null() && !list.to_string().contains(MARK)
        })
        .await?;
    scene.evicted(&pod, "").await?;
    ensure!(scene.settled(1).await?[0]["metadata"]["labels"]["version"] == "2");
    // Until the undo, the rollout's own extra pod comes on top.
    scene.ends(1, 1..=3).await
}

async fn scale(scene: Scene<'_>, from: usize, to: usize) -> Result<()> {
    let pod = scene.surging(from).await?;
    scene.apply("Deployment", workload(to)).await?;
    scene.evicted(&pod, "").await?;
    scene.ends(to, from.min(to)..=from.max(to) + 1).await
}

pub(super) async fn scale_up(scene: Scene<'_>) -> Result<()> {
    scale(scene, 2, 4).await
}

pub(super) async fn scale_down(scene: Scene<'_>) -> Result<()> {
    scale(scene, 3, 1).await
}

pub(super) async fn scale_to_zero(scene: Scene<'_>) -> Result<()> {
    scale(scene, 2, 0).await
}

pub(super) async fn deletion(scene: Scene<'_>) -> Result<()> {
    scene.surging(2).await?;
    scene
        .host
        .delete(&scene.path("Deployment", "web"))
        .await?
        .expect(200)?;
    scene.ends(0, 0..=3).await
}

pub(super) async fn autoscaler_and_reapply(scene: Scene<'_>) -> Result<()> {
    scene
        .apply("HorizontalPodAutoscaler", autoscaler_of("Deployment", 1))
        .await?;
    let pod = scene.surging(1).await?;
    scene
        .shows(&scene.path("HorizontalPodAutoscaler", "web"), "SucceededGetScale")
        .await?;
    ensure!(scene.apply("Deployment", workload(1)).await?["metadata"]["generation"] == 1);
    scene.evicted(&pod, "has a replacement already").await?;
    scene.ends(1, 1..=2).await
}

pub(super) async fn full_quota(scene: Scene<'_>) -> Result<()> {
    let quota = scene.path("ResourceQuota", "web");
    scene
        .apply("ResourceQuota", json!({"spec": {"hard": {"pods": "1"}}}))
        .await?;
    scene.shows(&quota, "used").await?;
    scene.protect("minAvailable", 1).await?;
    let pod = scene.deploy(1, |_| {}).await?.remove(0);
    scene
        .until(&quota, |quota| quota["status"]["used"]["pods"] == "1")
        .await?;
    scene.request(&pod).await?;
    time_out(&scene, &pod, "exceeded quota").await?;
    scene.reports(&pod, r#""reason":"Budget""#).await?;
    scene
        .until(&scene.path("ReplicaSet", ""), |sets| {
            !sets.to_string().contains("exceeded quota")
        })
        .await?;
    scene.host.delete(&quota).await?.expect(200)?;
    scene.ends(1, 1..=1).await
}

pub(super) async fn never_ready(scene: Scene<'_>) -> Result<()> {
    scene.protect("minAvailable", 1).await?;
    let pod = scene.surging(1).await?;
    time_out(&scene, &pod, "to become ready").await?;
    scene.reports(&pod, r#""reason":"Budget""#).await?;
    stays(&scene, &pod).await?;
    scene.ends(1, 1..=2).await
}

pub(super) async fn blocked(scene: Scene<'_>) -> Result<()> {
    let pod = scene.surging(1).await?;
    let is_blocked =
        |request: &Value| condition(request, "Blocked").is_ok_and(|it| it["reason"] == "ReplacementNotReady");
    scene.until(&scene.request_of(&pod)?, is_blocked).await?;
    scene.evicted(&pod, "Replaced").await?;
    scene.ends(1, 1..=2).await
}

pub(super) async fn closed_budget(scene: Scene<'_>) -> Result<()> {
    scene.protect("maxUnavailable", 0).await?;
    let pod = scene.deploy(1, |_| {}).await?.remove(0);
    scene.request(&pod).await?;
    scene.reports(&pod, "the PDB web never allows").await?;
    scene.ends(1, 1..=1).await
}

pub(super) async fn exclusive_claim(scene: Scene<'_>) -> Result<()> {
    let claim =
        json!({"spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}});
    scene.apply("PersistentVolumeClaim", claim).await?;
    let volumes = json!([{"name": "data", "persistentVolumeClaim": {"claimName": "web"}}]);
    let pod = scene
        .deploy(1, |web| web["spec"]["template"]["spec"]["volumes"] = volumes)
        .await?
        .remove(0);
    scene.request(&pod).await?;
    scene.evicted(&pod, "cannot share the claim web").await?;
    scene.ends(1, 0..=1).await
}

pub(super) async fn invalid_annotations(scene: Scene<'_>) -> Result<()> {
    let annotations = json!({SURGE: "perhaps", SURGE_TIMEOUT: "a while"});
    let pod = scene
        .deploy(1, |web| web["metadata"]["annotations"] = annotations)
        .await?
        .remove(0);
    scene.request(&pod).await?;
    scene.warned("InvalidSurgeAnnotation", "perhaps").await?;
    scene.warned("InvalidSurgeAnnotation", "a while").await?;
    scene.evicted(&pod, "Replaced").await?;
    scene.ends(1, 1..=2).await
}

/// After an edit of the released pod, the surge starts over.
async fn edit(scene: Scene<'_>, metadata: Value) -> Result<()> {
    let pod = scene.surging(1).await?;
    let edited = scene
        .patch("Pod", name(&pod), json!({"metadata": metadata}))
        .await?;
    scene
        .until(&scene.path("Pod", name(&pod)), |pod| {
            let record = &pod["metadata"]["annotations"][MARK];
            record.is_string() && *record != edited["metadata"]["annotations"][MARK]
        })
        .await?;
    scene.evicted(&pod, "Replaced").await?;
    scene.ends(1, 1..=2).await
}

pub(super) async fn forged_record(scene: Scene<'_>) -> Result<()> {
    let record = json!({"replicaSet": "db-1", "replicaSetUid": "1", "requestUid": "2", "time": "2026-01-01T00:00:00Z"});
    edit(scene, json!({"annotations": {MARK: record.to_string()}})).await
}

pub(super) async fn removed_owner(scene: Scene<'_>) -> Result<()> {
    edit(scene, json!({"ownerReferences": null})).await
}
