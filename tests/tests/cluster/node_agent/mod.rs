//! `drydock-node-agent` under the chart's role and policy. The test stands in for the kubelet; the suite `nodes` has real ones.

use std::path::Path;

use anyhow::{Result, ensure};
use drydock_drain::pods::scheduling_gate::DRAIN_ANNOTATION;
use drydock_tests::clients::{Kubectl, eventually};
use drydock_tests::cluster::{ControlPlane, helm, own_binaries};
use serde_json::{Value, json};
use tokio::process::{Child, Command};

use crate::fixture::{Api, Cluster, Shell, TIMEOUT, fails, path};

/// The name of the node, of its pool, and of the namespace of the agent and of the static pods.
const NAME: &str = "with-agent";
const OTHER: &str = "without-agent";
const PREFIX: &str = "nodemaintenance.coordination.k8s.io";

/// Adds a node with an agent, and returns a kubectl with the token of the agent's pod, and the name of that pod. `name` is that of
/// the node and of the namespace, which must exist.
pub(crate) async fn install(plane: &ControlPlane, name: &str, directory: &Path) -> Result<(Kubectl, String)> {
    let labels = [("pool", name), ("kubernetes.io/os", "linux")];
    plane.add_node(name, &labels).await?;
    let shell = Shell::new(plane).await?;
    shell.link("helm", &helm().await?)?;
    let pod = shell
        .run(&format!(
            "helm template drydock deploy/chart --kube-version 1.32.0 --show-only 'templates/node-agent/*' \
               --set nodeAgent.enabled=true,nodeAgent.createNamespace=false,nodeAgent.namespace={name},nodeAgent.nodeSelector.pool={name} \
               --set nodeAgent.staticPods.enabled=true,nodeAgent.shutdown.enabled=true | kubectl apply -f - >&2
             kubectl -n {name} rollout status daemonset/drydock-node-agent --timeout=1m >&2
             kubectl -n {name} get pods -o 'jsonpath={{.items[0].metadata.name}}'"
        ))
        .await?;
    let token = format!(
        "kubectl -n {name} create token drydock-node-agent --bound-object-kind Pod --bound-object-name {pod}"
    );
    let mut config: Value = serde_json::from_str(
        &shell
            .run("kubectl config view --flatten --minify -o json")
            .await?,
    )?;
    config["users"][0]["user"] = json!({"token": shell.run(&token).await?.trim()});
    let mut kubectl = plane.admin();
    kubectl.kubeconfig = directory.join(".kubeconfig");
    std::fs::write(&kubectl.kubeconfig, config.to_string())?;
    Ok((kubectl, pod))
}

/// Writes the manifests of the static pods `web` and `etcd`, and starts the agent that [`install`] has prepared. Returns when the
/// agent has reported on its node.
pub(crate) async fn start(plane: &ControlPlane, name: &str, pod: &str, directory: &Path) -> Result<Child> {
    for app in ["web", "etcd"] {
        let mut pod = json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": {"name": app, "namespace": name},
            "spec": {"nodeName": name, "automountServiceAccountToken": false, "containers": [{"name": "main", "image": "main"}]},
        });
        pod["metadata"]["annotations"] = json!({DRAIN_ANNOTATION: (app == "web").to_string()});
        std::fs::write(directory.join(app), pod.to_string())?;
        pod["metadata"]["name"] = json!(format!("{app}-{name}"));
        pod["metadata"]["annotations"]["kubernetes.io/config.mirror"] = json!("x");
        plane.admin().apply(&pod.to_string()).await?;
    }
    let agent = Command::new(own_binaries().await?.join("drydock-node-agent"))
        .args(["--node-name", name, "--pod", &format!("{name}/{pod}")])
        .args(["--static-pod-dir=.", "--kubeconfig=.kubeconfig"])
        .current_dir(directory)
        .kill_on_drop(true)
        .spawn()?;
    let (key, web) = (
        format!("{PREFIX}/agent-static-pods"),
        format!("{name}/web-{name}"),
    );
    let has_reported = |node: &Value| node["metadata"]["annotations"][&key] == web;
    Api::new(plane)?
        .until(&path("Node", "", name), has_reported)
        .await?;
    Ok(agent)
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
    cluster.control_plane().add_node(OTHER, &[]).await?;
    let (agent, pod) = install(cluster.control_plane(), NAME, directory.path()).await?;
    the_policy_confines_the_token(&agent).await?;

    let _agent = start(cluster.control_plane(), NAME, &pod, directory.path()).await?;
    let has_web = async |wanted: bool| {
        let is_reached = async || Ok((directory.path().join("web").exists() == wanted).then_some(()));
        eventually("the manifest is moved", TIMEOUT, is_reached).await
    };
    let drained = format!(
        "kubectl get nodemaintenance {NAME} -o 'jsonpath={{.status.conditions[?(@.type==\"Drained\")].status}}'"
    );
    shell
        .run(&format!(
            "kubectl drydock drain {NAME} --name {NAME} --wait=false"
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
