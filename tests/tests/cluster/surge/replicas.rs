//! A surge leaves the spread and the other replicas as it found them.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result, ensure};
use drydock_tests::clients::eventually;
use futures_util::future::try_join_all;
use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};

use super::controller::concurrent;
use super::workload::{MARK, SURGE_TIMEOUT, Workload, web};
use crate::fixture::{
    Build as _, Cluster, SURGE, TIMEOUT, deployment, is_terminating, name, node, now, object, path_of, pdb,
    request_of, text,
};
use crate::plugin::Plugin;

#[tokio::test]
async fn two_replicas_that_prefer_two_zones_keep_both() -> Result<()> {
    const APPS: usize = 6;
    let (_cluster, app) = concurrent("soft-spread").await?;
    app.patch(&app.path("Node", &app.name), json!({}).label("zone", "a"))
        .await?;
    app.add_node(node("soft-spread-b").label("zone", "b")).await?;
    for name in (0..APPS).map(|index| format!("web{index}")) {
        let spread = json!({
            "topologyKey": "zone", "maxSkew": 1, "whenUnsatisfiable": "ScheduleAnyway",
            "labelSelector": {"matchLabels": {"app": name}},
        });
        app.create(deployment(&name, 2).pod_spec(json!({"topologySpreadConstraints": [spread]})))
            .await?;
    }
    let mut leaving = app.ready_pods(2 * APPS).await?;
    leaving.retain(|pod| pod["spec"]["nodeName"] == app.name);
    app.add_node(node("soft-spread-a").label("zone", "a")).await?;
    app.set_unschedulable(&app.name, true).await?;
    try_join_all(leaving.iter().map(|pod| app.request_eviction(pod))).await?;
    for pod in &leaving {
        app.evicted(pod, "preferred topology spread").await?;
    }
    let pods = app.ready_pods(2 * APPS).await?;
    let places = pods.iter().map(|pod| {
        (
            pod["metadata"]["labels"]["app"].as_str(),
            pod["spec"]["nodeName"].as_str(),
        )
    });
    assert_eq!(places.collect::<BTreeSet<_>>().len(), 2 * APPS);
    Ok(())
}

/// Surges one of three replicas, and makes another unready. Returns these two, and the replacement, which is not started.
async fn failing(app: &Workload) -> Result<[Value; 3]> {
    let mut pods = app.deploy(web("Deployment", 3).annotation(SURGE, "true")).await?;
    app.protect(pdb("web", "maxUnavailable", 1), 3).await?;
    let (original, older) = (pods.remove(0), pods.remove(0));
    let created: Timestamp = text(&older["metadata"]["creationTimestamp"])?.parse()?;
    // Creation times have whole seconds.
    eventually("a later second", TIMEOUT, async || {
        Ok((now().as_second() > created.as_second() + 1).then_some(()))
    })
    .await?;
    app.request_eviction(&original).await?;
    app.reports(&original, "Waiting for the replacement web-").await?;
    app.set_ready(&older, false).await?;
    let mut pods = app.pods().await?.into_iter();
    let replacement = pods.find(|pod| pod["spec"]["nodeName"].is_null());
    Ok([original, older, replacement.context("the replacement")?])
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_replica_that_turns_unready_is_neither_taken_for_the_replacement_nor_deleted() -> Result<()> {
    // The plugin needs a controller that holds the Lease.
    let cluster = Cluster::shared().await?;
    let app = Workload::new(cluster.control_plane(), "older-unready").await?;
    let [original, older, replacement] = failing(&app).await?;
    let involved = json!({"kind": "Pod", "namespace": app.name, "name": name(&replacement), "uid": replacement["metadata"]["uid"]});
    let warning = json!({"type": "Warning", "reason": "FailedCreatePodSandBox", "message": "no IP addresses", "involvedObject": involved});
    app.create(object("Event", "sandbox").with(warning)).await?;
    app.becomes(&request_of(&original), "Blocked").await?;
    let command = format!("explain {} -n {} -o json", name(&original), app.name);
    let explained = Plugin::new(&cluster).await?.ok(&command).await?;
    ensure!(explained.contains("no IP addresses"), "{explained}");
    app.evicted(&original, "Replaced").await?;
    ensure!(!is_terminating(&app.get(&path_of(&older)).await?));
    app.remove().await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn after_a_cancellation_the_original_stays_until_that_replica_recovers() -> Result<()> {
    let (_cluster, app) = concurrent("older-recovers").await?;
    let [original, older, replacement] = failing(&app).await?;
    app.start_pods().await?;
    app.reports(&original, "the older replica").await?;
    app.cancel(&original).await?;
    app.becomes(&request_of(&original), "Canceled").await?;
    app.change("Deployment", json!({}).annotation(SURGE_TIMEOUT, "1s"))
        .await?;
    app.set_ready(&older, true).await?;
    app.gone(&path_of(&replacement)).await?;
    for pod in [&original, &older] {
        ensure!(!is_terminating(&app.get(&path_of(pod)).await?));
    }
    ensure!(!json!(app.pods().await?).to_string().contains(MARK));
    Ok(())
}
