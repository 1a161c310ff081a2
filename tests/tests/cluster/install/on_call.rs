//! The commands of `docs/operations/troubleshooting.md`. Pods are simulated, so nothing runs inside them.

use std::path::Path;

use anyhow::{Result, ensure};
use drydock_tests::cluster::Part;
use drydock_tests::manual;
use serde_json::{Value, json};

use super::chart::shell;
use super::pages::{bare_cluster, volume};
use crate::fixture::{
    Build as _, Cluster, Shell, is_blocked_by, is_terminating, node, path_of, pdb, pod, request_of, texts,
};

fn block(label: &str) -> Result<String> {
    manual::block("docs/operations/troubleshooting.md", label)
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn drains_that_are_deleted_while_the_controller_is_stopped_evict_nothing_more() -> Result<()> {
    let cluster = Cluster::exclusive().await?;
    let scope = cluster.scope("on-call").await?;
    scope.add_node(node("on-call")).await?;
    let database = scope.run(pod("db").label("app", "db")).await?;
    let budget = scope.protect(pdb("db", "minAvailable", 1), 1).await?;
    let drain = scope.drain(json!({})).await?;
    let is_blocked = |request: &Value| is_blocked_by(request, "Budget");
    scope.until(&request_of(&database), is_blocked).await?;

    cluster.drydock.stop_part(Part::Controller).await?;
    scope.delete_and_wait(&budget).await?;
    Shell::new(cluster.control_plane())
        .await?
        .run(&block("cancel")?)
        .await?;
    cluster.drydock.start_part(Part::Controller).await?;

    scope.gone(&drain).await?;
    ensure!(scope.cordoned().await?.is_empty());
    ensure!(!is_terminating(&scope.get(&path_of(&database)).await?));
    scope.remove().await
}

async fn spec_of(shell: &Shell, pod: &str) -> Result<Value> {
    let command = format!("kubectl -n drydock-system get pod {pod} -o 'jsonpath={{.spec}}'");
    Ok(serde_json::from_str(&shell.run(&command).await?)?)
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn the_rescue_pods_start_with_their_claims_in_a_restricted_namespace() -> Result<()> {
    if !Path::new("/usr/bin/jq").exists() {
        return drydock_tests::skip("jq is not installed");
    }
    let plane = bare_cluster("ReadWriteOnce").await?;
    let shell = shell(&plane).await?;
    let rescue = block("rescue")?;
    shell
        .run(
            "kubectl create namespace drydock-system
             kubectl label namespace drydock-system pod-security.kubernetes.io/enforce=restricted
             helm install drydock deploy/chart -n drydock-system --wait
             kubectl cordon node-a node-b",
        )
        .await?;
    shell.run(&block("pause")?).await?;
    shell.run(&format!("{rescue}{}", block("stop-server")?)).await?;
    let spec = spec_of(&shell, "rescue-drydock-apiserver-0").await?;
    let claims = texts(&spec["volumes"], "/persistentVolumeClaim/claimName");
    ensure!(claims.contains(&"data-drydock-apiserver-0"), "{spec}");
    shell.run("kubectl uncordon node-a node-b").await?;
    shell.run(&block("start-server")?).await?;
    shell.run(&block("resume")?).await?;

    let member = volume("data-drydock-etcd-0", "ReadWriteOnce");
    plane.admin().apply(&member.to_string()).await?;
    shell
        .run("helm upgrade drydock deploy/chart -n drydock-system --reset-then-reuse-values --wait --set storage.backend=etcd,etcd.members=1,apiserver.replicas=2")
        .await?;
    shell.run(&block("stop-etcd")?).await?;
    shell.run(&format!("{rescue}rescue drydock-etcd 0")).await?;
    let spec = spec_of(&shell, "rescue-drydock-etcd-0").await?;
    let claims = texts(&spec["volumes"], "/persistentVolumeClaim/claimName");
    ensure!(claims.contains(&"data-drydock-etcd-0"), "{spec}");
    shell.run(&format!("{rescue}{}", block("mark-restored")?)).await?;
    let spec = spec_of(&shell, "mark-restored").await?;
    let arguments = serde_json::from_value::<Vec<String>>(spec["containers"][0]["args"].clone())?.join(" ");
    let expected = "storage mark-restored --storage-backend=etcd --etcd-servers=";
    ensure!(
        arguments.starts_with(expected) && !arguments.contains("--tls"),
        "{arguments}"
    );
    shell
        .run("helm uninstall drydock -n drydock-system --no-hooks --wait")
        .await
        .map(drop)
}
