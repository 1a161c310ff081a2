//! The interceptors for StatefulSets, autoscalers and ReplicaSets.

use anyhow::{Result, ensure};
use drydock_tests::cluster::ControlPlane;
use futures_util::FutureExt as _;
use serde_json::{Value, json};

use super::controller::concurrent;
use super::workload::{Workload, autoscaler_of, web};
use crate::fixture::{Build as _, SURGE, path_of, pdb};

const HPA: &str = "HorizontalPodAutoscaler";

#[tokio::test]
async fn the_pods_of_a_stateful_set_leave_one_by_one() -> Result<()> {
    let (_cluster, app) = concurrent("stateful-set").await?;
    let pods = app
        .deploy(web("StatefulSet", 3).annotation(SURGE, "true"))
        .await?;
    app.request_eviction(&pods[2]).await?;
    app.reports(&pods[2], "PodDeleted").await?;
    for pod in &pods[..2] {
        app.request_eviction(pod).await?;
        app.reports(pod, "the replacement web-2").await?;
    }
    app.start_pods().await?;
    app.reports(&pods[0], "the replacement web-1").await?;
    app.evicted(&pods[0], "this one is next").await?;
    app.ends(3, 2..=3).await
}

async fn raise(app: &Workload) -> Result<Value> {
    app.apply(autoscaler_of("ReplicaSet", 3)).await?;
    let pod = app.requested(web("ReplicaSet", 1)).await?;
    app.until(&app.path(HPA, "web"), |hpa| hpa["spec"]["minReplicas"] == 2)
        .await?;
    Ok(pod)
}

async fn is_restored(app: &Workload) -> Result<()> {
    let hpa = app
        .until(&app.path(HPA, "web"), |hpa| hpa["spec"]["minReplicas"] == 1)
        .await?;
    ensure!(hpa["metadata"]["annotations"] == json!({SURGE: "true"}), "{hpa}");
    Ok(())
}

#[tokio::test]
async fn an_autoscaler_is_raised_and_restored() -> Result<()> {
    let (_cluster, app) = concurrent("autoscaler").await?;
    let pod = raise(&app).await?;
    app.evicted(&pod, "An extra pod is ready").await?;
    is_restored(&app).await?;
    // Without metrics, the autoscaler does not scale down again.
    app.ends(2, 1..=2).await
}

/// Returns a pod with the lowest deletion cost, which its PDB keeps.
async fn lower_cost(app: &Workload) -> Result<Value> {
    app.create(pdb("web", "maxUnavailable", 0)).await?;
    let pod = app
        .requested(web("ReplicaSet", 1).annotation(SURGE, "true"))
        .await?;
    app.shows(&path_of(&pod), "-2147483648").await?;
    Ok(pod)
}

#[tokio::test]
async fn a_scale_down_of_a_replica_set_takes_the_requested_pod() -> Result<()> {
    let (_cluster, app) = concurrent("replica-set").await?;
    let pod = lower_cost(&app).await?;
    app.change("ReplicaSet", json!({"spec": {"replicas": 2}})).await?;
    app.until(&app.path("Pod", ""), |pods| pods["items"][1].is_object())
        .await?;
    app.start_pods().await?;
    app.until(&app.path("ReplicaSet", "web"), |set| {
        set["status"]["readyReplicas"] == 2
    })
    .await?;
    // By itself, a scale-down takes the newer pod.
    app.change("ReplicaSet", json!({"spec": {"replicas": 1}})).await?;
    app.evicted(&pod, "").await?;
    app.ends(1, 1..=2).await
}

/// Everything that the interceptors change: a released pod, a raised autoscaler and a lowered deletion cost.
pub(crate) struct Changes([(Workload, Value); 3]);

impl Changes {
    pub(crate) async fn make(plane: &ControlPlane) -> Result<Self> {
        let released = Workload::new(plane, "released").await?;
        let raised = Workload::new(plane, "raised").await?;
        let lowered = Workload::new(plane, "lowered").await?;
        let opt_in = json!({}).annotation(SURGE, "true");
        released
            .patch(&released.path("Namespace", "released"), opt_in)
            .await?;
        let pods = tokio::try_join!(
            released.surging(1).boxed_local(),
            raise(&raised).boxed_local(),
            lower_cost(&lowered).boxed_local()
        )?;
        Ok(Self([(released, pods.0), (raised, pods.1), (lowered, pods.2)]))
    }

    pub(super) async fn cancel(&self) -> Result<()> {
        for (app, pod) in &self.0 {
            app.cancel(pod).await?;
        }
        Ok(())
    }

    pub(crate) async fn are_undone(self) -> Result<()> {
        let [(released, pod), (raised, _), (lowered, _)] = self.0;
        released.stays(&pod).await?;
        released.ends(1, 1..=2).await?;
        is_restored(&raised).await?;
        lowered.ends(1, 1..=1).await
    }
}
