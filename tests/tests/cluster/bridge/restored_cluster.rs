//! The cluster's etcd is restored from before a drain, and Drydock's store is not.

use anyhow::{Result, ensure};
use drydock_drain::pods::returned_pods::was_evicted_long_ago;
use drydock_tests::cluster::{Component, Options, Part};
use serde_json::Value;
use tokio::process::Command;

use super::{SURGER, bridged_scope, drain, would_wait};
use crate::fixture::{
    Build as _, Cluster, SURGE, Scope, deployment, name, node, now, path_of, pod, request_of, texts,
};
use crate::plugin::Plugin;

/// Runs the script in the control plane's directory while Kubernetes and the controller are down.
async fn offline(cluster: &Cluster, script: &str) -> Result<()> {
    use Component::{ApiServer, ControllerManager, Etcd, Kwok, Scheduler};
    let (plane, all) = (
        cluster.control_plane(),
        [Etcd, ApiServer, ControllerManager, Scheduler, Kwok],
    );
    cluster.drydock.stop_part(Part::Controller).await?;
    for component in all {
        plane.kill_component(component);
    }
    let output = Command::new("sh")
        .args(["-c", script])
        .current_dir(plane.folder().path())
        .output()
        .await?;
    ensure!(output.status.success(), "{output:?}");
    for component in all {
        plane.start_component(component).await?;
    }
    cluster.drydock.available().await?;
    cluster.drydock.start_part(Part::Controller).await
}

/// Evicts the pod `bare` with the plugin, and drains the node of `web` with kubectl. Returns the request of `web`.
async fn evict_both(cluster: &Cluster, scope: &Scope, web: &Value) -> Result<Value> {
    let plugin = Plugin::new(cluster).await?;
    plugin.ok(&format!("evict bare -n {} --wait", scope.name)).await?;
    scope.gone(&scope.path("Pod", "bare")).await?;
    would_wait(scope, name(web), SURGER).await?;
    let output = drain(&cluster.kubectl(), &["old"]).await?;
    ensure!(output.status.success(), "{output:?}");
    scope.becomes(&request_of(web), "Evicted").await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_returned_pod_is_surged_again() -> Result<()> {
    let cluster = Cluster::start(Options {
        etcd_fsync: true,
        ..Options::default()
    })
    .await?;
    let scope = bridged_scope(&cluster, "restored").await?;
    scope.add_node(node("old")).await?;
    scope
        .create(deployment("web", 1).annotation(SURGE, "true"))
        .await?;
    let web = scope.ready_pods(1).await?.remove(0);
    scope.add_node(node("spare")).await?;
    scope.run(pod("bare").on("spare")).await?;
    Plugin::new(&cluster).await?;

    offline(&cluster, "cp -a etcd backup").await?;
    let first = Box::pin(evict_both(&cluster, &scope, &web)).await?;
    offline(&cluster, "rm -r etcd && mv backup etcd").await?;
    ensure!(scope.get(&path_of(&web)).await?["metadata"]["uid"] == web["metadata"]["uid"]);
    let old = serde_json::from_value(first.clone())?;
    scope
        .slow()
        .until(&request_of(&web), |_| was_evicted_long_ago(&old, now()))
        .await?;

    let second = Box::pin(evict_both(&cluster, &scope, &web)).await?;
    ensure!(second["metadata"]["uid"] != first["metadata"]["uid"], "{second}");
    ensure!(
        texts(&second["status"]["processedInterceptors"], "").contains(&SURGER),
        "{second}"
    );
    Ok(())
}
