//! A surge that ends without a replacement.

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

use super::controller::concurrent;
use super::workload::{MARK, Workload};
use crate::fixture::{Build as _, name, object, path_of, text};

/// Surges one of two replicas, and reports as a scheduler that no node fits. Returns the pod and its replacement.
async fn unschedulable(app: &Workload) -> Result<(Value, Value)> {
    let pod = app.surging(2).await?;
    let mut pods = app.pods().await?.into_iter();
    let replacement = pods.find(|pod| pod["spec"]["nodeName"].is_null());
    let replacement = replacement.context("the replacement")?;
    let condition = json!({"type": "PodScheduled", "status": "False", "message": "No room."});
    let status = json!({"status": {"conditions": [condition]}});
    let path = format!("{}/status", path_of(&replacement));
    app.patch(&path, status).await?;
    Ok((pod, replacement))
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_surge_is_not_aborted_while_a_node_autoscaler_adds_a_node() -> Result<()> {
    let (cluster, scaling) = concurrent("scaling-up").await?;
    let (pod, replacement) = unschedulable(&scaling).await?;
    let involved = json!({
        "kind": "Pod", "namespace": scaling.name, "name": name(&replacement), "uid": replacement["metadata"]["uid"],
    });
    let event = json!({"reason": "TriggeredScaleUp", "involvedObject": involved});
    scaling.create(object("Event", "scale-up").with(event)).await?;
    // This surge begins later, so the first one has waited longer when this one is aborted.
    let full = Workload::new(cluster.control_plane(), "not-scaling-up").await?;
    unschedulable(&full).await?;
    full.warned("SurgeAborted", "No room").await?;
    full.ends(2, 1..=3).await?;
    scaling.evicted(&pod, "Replaced").await?;
    scaling.ends(2, 2..=3).await
}

#[tokio::test]
async fn a_release_with_the_uid_in_its_label_is_undone() -> Result<()> {
    let (_cluster, app) = concurrent("uid-label").await?;
    let pod = app.surging(1).await?;
    let metadata = app.get(&path_of(&pod)).await?["metadata"].take();
    ensure!(metadata["labels"][MARK] == "true", "{metadata}");
    // The mark as earlier releases wrote it.
    let record: Value = serde_json::from_str(&text(&metadata["annotations"][MARK])?)?;
    let record = record.with(json!({"podUid": null, "unavailable": null}));
    let mark = json!({})
        .label(MARK, &text(&metadata["uid"])?)
        .annotation(MARK, &record.to_string());
    app.patch(&path_of(&pod), mark).await?;
    app.cancel(&pod).await?;
    app.stays(&pod).await?;
    app.ends(1, 1..=2).await
}
