//! `drydock-node-agent` under the chart's role and policy. The test stands in for the kubelet; the suite `nodes` has real ones.

use std::path::Path;

use anyhow::{Result, ensure};
use drydock_tests::clients::{Kubectl, eventually};
use drydock_tests::cluster::{helm, own_binaries};
use serde_json::{Value, json};
use tokio::process::Command;

use crate::fixture::{Cluster, Shell, TIMEOUT, fails};

/// The name of the node, of its pool, and of the namespace of the agent and of the static pods.
const NAME: &str = "with-agent";
const OTHER: &str = "without-agent";
const PREFIX: &str = "nodemaintenance.coordination.k8s.io";

/// Installs the agent's objects, and returns a kubectl with the token of its pod, and the name of that pod.
async fn install(cluster: &Cluster, shell: &Shell, directory: &Path) -> Result<(Kubectl, String)> {
    shell.link("helm", &helm().await?)?;
    let pod = shell
        .run(&format!(
            "helm template drydock deploy/chart --kube-version 1.32.0 --show-only 'templates/node-agent/*' \
               --set nodeAgent.enabled=true,nodeAgent.createNamespace=false,nodeAgent.namespace={NAME},nodeAgent.nodeSelector.pool={NAME} \
               --set nodeAgent.staticPods.enabled=true,nodeAgent.shutdown.enabled=true | kubectl apply -f - >&2
             kubectl -n {NAME} rollout status daemonset/drydock-node-agent --timeout=1m >&2
             kubectl -n {NAME} get pods -o 'jsonpath={{.items[0].metadata.name}}'"
        ))
        .await?;
    let token = format!(
        "kubectl -n {NAME} create token drydock-node-agent --bound-object-kind Pod --bound-object-name {pod}"
    );
    let mut config: Value = serde_json::from_str(
        &shell
            .run("kubectl config view --flatten --minify -o json")
            .await?,
    )?;
    config["users"][0]["user"] = json!({"token": shell.run(&token).await?.trim()});
    let mut kubectl = cluster.kubectl();
    kubectl.kubeconfig = directory.join(".kubeconfig");
    std::fs::write(&kubectl.kubeconfig, config.to_string())?;
    Ok((kubectl, pod))
}

async fn the_policy_confines_the_token(agent: &Kubectl) -> Result<()> {
    let label = json!({"metadata": {"labels": {format!("{PREFIX}/reboot-required"): "true"}}});
    let condition = |type_| json!({"status": {"conditions": [{"type": type_, "status": "False"}]}});
    let patch = async |node, is_status, change: &Value| -> Result<String> {
        let change = change.to_string();
        let mut arguments = vec!["patch", "node", node, "--dry-run=server", "-p", &change];
        if is_status {
            arguments.push("--subresource=status");
        }
        fails(agent, &arguments, "").await
    };
    eventually("the policy is enforced", TIMEOUT, async || {
        Ok(patch(OTHER, false, &label)
            .await?
            .contains("only the Node that its token")
            .then_some(()))
    })
    .await?;
    let shutdown = condition("GracefulNodeShutdownInProgress");
    let allowed = shutdown.to_string();
    agent
        .ok(&[
            "patch",
            "node",
            NAME,
            "--subresource=status",
            "--dry-run=server",
            "-p",
            &allowed,
        ])
        .await?;
    for (node, is_status, change) in [
        (OTHER, true, shutdown),
        (NAME, false, json!({"spec": {"unschedulable": true}})),
        (NAME, false, json!({"metadata": {"labels": {"pool": null}}})),
        (
            NAME,
            false,
            json!({"metadata": {"finalizers": ["example.com/a"]}}),
        ),
        (
            NAME,
            false,
            json!({"metadata": {"annotations": {format!("{PREFIX}/status"): "{}"}}}),
        ),
        (NAME, true, json!({"metadata": {"labels": {"pool": "other"}}})),
        (NAME, true, json!({"status": {"capacity": {"cpu": "12345"}}})),
        (NAME, true, condition("Ready")),
    ] {
        let error = patch(node, is_status, &change).await?;
        ensure!(
            error.contains("a node agent may change only"),
            "{change}: {error}"
        );
    }
    Ok(())
}

#[tokio::test]
async fn an_agent_stops_static_pods_for_a_drain_and_changes_nothing_else() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let (shell, directory) = (Shell::new(cluster.control_plane()).await?, tempfile::tempdir()?);
    cluster.namespace(NAME).await?;
    cluster
        .control_plane()
        .add_node(NAME, &[("pool", NAME), ("kubernetes.io/os", "linux")])
        .await?;
    cluster.control_plane().add_node(OTHER, &[]).await?;
    let (agent, pod) = install(&cluster, &shell, directory.path()).await?;
    the_policy_confines_the_token(&agent).await?;

    for name in ["web", "etcd"] {
        let mut pod = json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "namespace": NAME},
            "spec": {"nodeName": NAME, "automountServiceAccountToken": false, "containers": [{"name": "main", "image": "main"}]},
        });
        std::fs::write(directory.path().join(name), pod.to_string())?;
        pod["metadata"]["name"] = json!(format!("{name}-{NAME}"));
        pod["metadata"]["annotations"] = json!({"kubernetes.io/config.mirror": "x"});
        cluster.kubectl().apply(&pod.to_string()).await?;
    }
    let _agent = Command::new(own_binaries().await?.join("drydock-node-agent"))
        .args([
            "--node-name",
            NAME,
            "--pod",
            &format!("{NAME}/{pod}"),
            "--static-pod-dir=.",
            "--kubeconfig=.kubeconfig",
        ])
        .current_dir(directory.path())
        .kill_on_drop(true)
        .spawn()?;
    let has_web = async |wanted: bool| {
        let is_reached = async || Ok((directory.path().join("web").exists() == wanted).then_some(()));
        eventually("the manifest is moved", TIMEOUT, is_reached).await
    };
    let drained = format!(
        "kubectl get nodemaintenance {NAME} -o 'jsonpath={{.status.conditions[?(@.type==\"Drained\")].status}}'"
    );
    shell
        .run(&format!(
            "kubectl wait node/{NAME} --timeout=1m \
               '--for=jsonpath={{.metadata.annotations.nodemaintenance\\.coordination\\.k8s\\.io/agent-static-pods}}={NAME}/web-{NAME}'
             kubectl drydock drain {NAME} --name {NAME} --wait=false"
        ))
        .await?;
    has_web(false).await?;
    assert_eq!(shell.run(&drained).await?, "False");
    shell
        .run(&format!(
            "kubectl -n {NAME} delete pod web-{NAME} --force
             kubectl wait nodemaintenance/{NAME} --for=condition=Drained --timeout=1m
             kubectl -n {NAME} get pod {pod} etcd-{NAME}"
        ))
        .await?;
    ensure!(directory.path().join("etcd").exists() && !directory.path().join("web").exists());
    shell
        .run(&format!("kubectl delete nodemaintenance {NAME}"))
        .await?;
    has_web(true).await
}
