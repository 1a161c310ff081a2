//! Pods of DaemonSets on a drained node, on a real control plane.

use anyhow::{Result, ensure};
use drydock_tests::clients::{Kubectl, eventually};
use serde_json::{Value, json};

use crate::fixture::{Cluster, ROOT, TIMEOUT, is_true};

/// The name of the node, of its pool and of the maintenance.
const NAME: &str = "drain-tolerant";

/// It runs in the pool that has the name of its namespace.
fn daemon_set(namespace: &str, name: &str, tolerations: &Value) -> Value {
    json!({
        "apiVersion": "apps/v1",
        "kind": "DaemonSet",
        "metadata": { "name": name, "namespace": namespace },
        "spec": {
            "selector": { "matchLabels": { "app": name } },
            "template": {
                "metadata": { "labels": { "app": name } },
                "spec": {
                    "nodeSelector": { "pool": namespace },
                    "tolerations": tolerations,
                    "terminationGracePeriodSeconds": 1,
                    "containers": [{ "name": "main", "image": "main" }],
                },
            },
        },
    })
}

fn maintenance(name: &str) -> Value {
    let requirement = json!({ "key": "pool", "operator": "In", "values": [name] });
    json!({
        "apiVersion": "coordination.k8s.io/v1alpha3",
        "kind": "NodeMaintenance",
        "metadata": { "name": name },
        "spec": {
            "stage": "Drain",
            "nodeSelector": { "nodeSelectorTerms": [{ "matchExpressions": [requirement] }] },
        },
    })
}

/// The UIDs of the pods of a DaemonSet.
async fn uids(kubectl: &Kubectl, namespace: &str, app: &str) -> Result<String> {
    let selector = format!("app={app}");
    let columns = "jsonpath={.items[*].metadata.uid}";
    kubectl
        .ok(&["get", "pods", "-n", namespace, "-l", &selector, "-o", columns])
        .await
}

/// A node with a pod of a DaemonSet that tolerates every taint, and a pod of one that tolerates none.
async fn prepare(cluster: &Cluster) -> Result<String> {
    let namespace = cluster.namespace(NAME).await?;
    let kubectl = cluster.kubectl();
    cluster.control_plane().add_node(NAME, &[("pool", NAME)]).await?;
    for (name, tolerations) in [("proxy", json!([{ "operator": "Exists" }])), ("agent", json!([]))] {
        let object = daemon_set(&namespace, name, &tolerations);
        kubectl.apply(&object.to_string()).await?;
        let what = format!("daemonset/{name}");
        kubectl
            .ok(&["rollout", "status", &what, "-n", &namespace, "--timeout=55s"])
            .await?;
    }
    Ok(namespace)
}

/// A DaemonSet whose pods tolerate every taint creates them again on a drained node. So the drain leaves them alone: it
/// ends, names them, and evicts none of them.
#[tokio::test]
async fn pods_that_tolerate_every_taint_are_left_alone() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let namespace = prepare(&cluster).await?;
    let kubectl = cluster.kubectl();
    let proxy = uids(&kubectl, &namespace, "proxy").await?;
    ensure!(!proxy.is_empty(), "the DaemonSet has a pod");
    kubectl.apply(&maintenance(NAME).to_string()).await?;
    let name = format!("nm/{NAME}");
    kubectl.wait(&name, "", "condition=Drained").await?;

    let agent = uids(&kubectl, &namespace, "agent").await?;
    assert_eq!(agent, "", "the pod without tolerations has left");
    let left = uids(&kubectl, &namespace, "proxy").await?;
    assert_eq!(left, proxy, "the tolerant pod was not evicted");
    let path = "jsonpath={.status.conditions[?(@.type==\"Drained\")].message}";
    let message = kubectl.ok(&["get", &name, "-o", path]).await?;
    ensure!(
        message.contains("DaemonSetPod") && message.contains(&format!("{namespace}/proxy (1)")),
        "{message}"
    );
    let path = "jsonpath={.items[*].metadata.name}";
    let requests = kubectl.ok(&["get", "er", "-n", &namespace, "-o", path]).await?;
    ensure!(!requests.contains(&proxy), "{requests}");

    let patch = "{\"spec\":{\"stage\":\"Complete\"}}";
    kubectl.ok(&["patch", &name, "--type=merge", "-p", patch]).await?;
    kubectl.ok(&["delete", &name, "--timeout=50s"]).await?;
    Ok(())
}

/// Drains both nodes of a DaemonSet whose PDB has `field: 1`, until this many pods are left as blockers. Then escalates.
async fn drain_under_budget(
    cluster: &Cluster,
    field: &str,
    reason: &str,
    left: usize,
    is_drained: bool,
) -> Result<()> {
    let name = cluster
        .namespace(&format!("daemons-{}", field.to_lowercase()))
        .await?;
    let (kubectl, host) = (cluster.kubectl(), cluster.host()?);
    for node in ["a", "b"] {
        cluster
            .control_plane()
            .add_node(&format!("{name}-{node}"), &[("pool", &name)])
            .await?;
    }
    kubectl
        .apply(&daemon_set(&name, "ingress", &json!([])).to_string())
        .await?;
    kubectl
        .wait("daemonset/ingress", &name, "jsonpath={.status.numberReady}=2")
        .await?;
    let budget = json!({
        "apiVersion": "policy/v1", "kind": "PodDisruptionBudget",
        "metadata": { "name": "ingress", "namespace": name },
        "spec": { field: 1, "selector": { "matchLabels": { "app": "ingress" } } },
    });
    kubectl.apply(&budget.to_string()).await?;
    let mut drain = maintenance(&name);
    // Skipping interceptors must neither bypass the PDB, nor skip the only one that evicts these pods.
    drain["spec"]["escalation"] = json!({ "skipInterceptorsAfterSeconds": 0 });
    kubectl.apply(&drain.to_string()).await?;
    let settles = async |left: usize, is_drained: bool| {
        eventually(&format!("{left} pods under {reason}"), TIMEOUT, async || {
            let drain = host
                .get(&format!("{ROOT}/nodemaintenances/{name}"))
                .await?
                .expect(200)?;
            let blockers = drain["status"]["blockers"].as_array().into_iter().flatten();
            let named = blockers.filter(|blocker| blocker["reason"] == reason).count();
            ensure!(
                named == left && is_true(&drain, "Drained") == is_drained,
                "{}",
                drain["status"]
            );
            let pods = uids(&kubectl, &name, "ingress").await?;
            Ok((pods.split_whitespace().count() == left).then_some(()))
        })
        .await
    };
    settles(left, is_drained).await?;
    let escalation = json!({ "spec": { "escalation": { "ignoreBudgetsAfterSeconds": 0 } } });
    kubectl
        .ok(&[
            "patch",
            "nm",
            &name,
            "--type=merge",
            "-p",
            &escalation.to_string(),
        ])
        .await?;
    settles(0, true).await?;
    kubectl
        .ok(&["delete", "daemonset,pdb", "ingress", "-n", &name])
        .await?;
    kubectl.ok(&["delete", "nm", &name, "--timeout=50s"]).await?;
    Ok(())
}

/// `maxUnavailable` needs a scale subresource, which a DaemonSet lacks.
#[tokio::test]
async fn the_pdb_of_a_daemon_set_applies_until_the_drain_escalates() -> Result<()> {
    let cluster = Cluster::shared().await?;
    tokio::try_join!(
        Box::pin(drain_under_budget(&cluster, "minAvailable", "Budget", 1, false)),
        Box::pin(drain_under_budget(
            &cluster,
            "maxUnavailable",
            "BudgetNotComputable",
            2,
            true
        )),
    )?;
    Ok(())
}
