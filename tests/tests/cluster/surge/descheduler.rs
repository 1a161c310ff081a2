//! The annotation that tells the descheduler in advance which pods are surged.

use anyhow::Result;
use serde_json::json;

use super::controller::exclusive;
use super::workload::{Workload, web};
use crate::fixture::{Build as _, GUARD, SURGE, path_of, pod};

const EVICT_ONLY: &str = "descheduler.alpha.kubernetes.io/request-evict-only";

#[tokio::test]
async fn an_opt_in_annotates_running_pods_without_a_restart() -> Result<()> {
    let cluster = exclusive().await?;
    let app = Workload::new(cluster.control_plane(), "late-opt-in").await?;
    let replica = path_of(&app.deploy(web("Deployment", 1)).await?[0]);
    let flags = [
        "--secure-port=0",
        "--leader-elect=false",
        "--descheduler-annotations=intercepted",
    ];
    let _running = cluster.controller("surge-controller", &flags)?;
    // Once this later pod is annotated, the controller has dealt with the pods that it found at its start.
    let later = app.create(pod("later").intercepted_by(GUARD)).await?;
    app.shows(&path_of(&later), EVICT_ONLY).await?;
    for object in [app.path("Deployment", "web"), app.path("Namespace", &app.name)] {
        for value in [Some("true"), None] {
            app.patch(&object, json!({"metadata": {"annotations": {SURGE: value}}}))
                .await?;
            app.until(&replica, |pod| {
                pod["metadata"]["annotations"][EVICT_ONLY].is_string() == value.is_some()
            })
            .await?;
        }
    }
    app.delete_and_wait(&path_of(&later)).await?;
    app.ends(1, 1..=2).await
}
