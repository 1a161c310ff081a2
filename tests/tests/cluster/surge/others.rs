//! The interceptors for StatefulSets, autoscalers and ReplicaSets.

use anyhow::{Result, ensure};
use drydock_tests::cluster::ControlPlane;
use futures_util::FutureExt as _;
use serde_json::{Value, json};

use super::deployments::stays;
use super::scene::{NODE, SURGE, Scene, autoscaler_of, name};

const HPA: &str = "HorizontalPodAutoscaler";

fn opt_in(object: &mut Value) {
    object["metadata"]["annotations"] = json!({SURGE: "true"});
}

pub(super) async fn stateful_set(scene: Scene<'_>) -> Result<()> {
    let pods = scene.create("StatefulSet", 3, opt_in).await?;
    scene.request(&pods[2]).await?;
    scene.reports(&pods[2], "PodDeleted").await?;
    for pod in &pods[..2] {
        scene.request(pod).await?;
        scene.reports(pod, "the replacement web-2").await?;
    }
    scene.start_pods().await?;
    scene.reports(&pods[0], "the replacement web-1").await?;
    scene.evicted(&pods[0], "this one is next").await?;
    scene.ends(3, 2..=3).await
}

async fn raise(scene: &Scene<'_>) -> Result<Value> {
    scene.apply(HPA, autoscaler_of("ReplicaSet", 3)).await?;
    let pod = scene.create("ReplicaSet", 1, |_| {}).await?.remove(0);
    scene.request(&pod).await?;
    scene
        .until(&scene.path(HPA, "web"), |hpa| hpa["spec"]["minReplicas"] == 2)
        .await?;
    Ok(pod)
}

async fn is_restored(scene: &Scene<'_>) -> Result<()> {
    let hpa = scene
        .until(&scene.path(HPA, "web"), |hpa| hpa["spec"]["minReplicas"] == 1)
        .await?;
    ensure!(hpa["metadata"]["annotations"] == json!({SURGE: "true"}), "{hpa}");
    Ok(())
}

pub(super) async fn autoscaler(scene: Scene<'_>) -> Result<()> {
    let pod = raise(&scene).await?;
    scene.evicted(&pod, "An extra pod is ready").await?;
    is_restored(&scene).await?;
    // Without metrics, the autoscaler does not scale down again.
    scene.ends(2, 1..=2).await
}

/// Returns a pod with the lowest deletion cost, which its PDB keeps.
async fn lower_cost(scene: &Scene<'_>) -> Result<Value> {
    scene.protect("maxUnavailable", 0).await?;
    let pod = scene.create("ReplicaSet", 1, opt_in).await?.remove(0);
    scene.request(&pod).await?;
    scene.shows(&scene.path("Pod", name(&pod)), "-2147483648").await?;
    Ok(pod)
}

pub(super) async fn replica_set(scene: Scene<'_>) -> Result<()> {
    let pod = lower_cost(&scene).await?;
    scene
        .patch("ReplicaSet", "web", json!({"spec": {"replicas": 2}}))
        .await?;
    scene
        .until(&scene.path("Pod", ""), |pods| pods["items"][1].is_object())
        .await?;
    scene.start_pods().await?;
    scene
        .until(&scene.path("ReplicaSet", "web"), |set| {
            set["status"]["readyReplicas"] == 2
        })
        .await?;
    // By itself, a scale-down takes the newer pod.
    scene
        .patch("ReplicaSet", "web", json!({"spec": {"replicas": 1}}))
        .await?;
    scene.evicted(&pod, "").await?;
    scene.ends(1, 1..=2).await
}

/// Everything that the interceptors change: a released pod, a raised autoscaler and a lowered deletion cost.
pub(crate) struct Changes<'a>([(Scene<'a>, Value); 3]);

impl<'a> Changes<'a> {
    pub(crate) async fn make(plane: &'a ControlPlane) -> Result<Self> {
        if !plane.kubectl(&["get", "node", NODE]).await?.status.success() {
            plane.add_node(NODE, &[]).await?;
        }
        let released = Scene::new(plane, "released").await?;
        let raised = Scene::new(plane, "raised").await?;
        let lowered = Scene::new(plane, "lowered").await?;
        plane
            .admin()
            .ok(&["annotate", "namespace", "released", &format!("{SURGE}=true")])
            .await?;
        let pods = tokio::try_join!(
            released.surging(1).boxed_local(),
            raise(&raised).boxed_local(),
            lower_cost(&lowered).boxed_local()
        )?;
        Ok(Self([(released, pods.0), (raised, pods.1), (lowered, pods.2)]))
    }

    pub(super) async fn cancel(&self) -> Result<()> {
        for (scene, pod) in &self.0 {
            scene.cancel(pod).await?;
        }
        Ok(())
    }

    pub(crate) async fn are_undone(self) -> Result<()> {
        let [(released, pod), (raised, _), (lowered, _)] = self.0;
        stays(&released, &pod).await?;
        released.ends(1, 1..=2).await?;
        is_restored(&raised).await?;
        lowered.ends(1, 1..=1).await
    }
}
