//! The real updater of the Vertical Pod Autoscaler. The test writes its recommendation, and a `LimitRange` applies that to new pods
//! in place of its admission controller.

use anyhow::{Result, ensure};
use drydock_tests::clients::eventually;
use drydock_tests::cluster::{self, Namespaces, Neighbour};
use drydock_tests::skip;
use serde_json::{Value, json};

use crate::bridge::bridged_scope;
use crate::fixture::{
    Build as _, Cluster, Cost, History, SURGE, Scope, TIMEOUT, deployment, node, object, path_of,
};

const DEPLOYMENTS: [(&str, usize); 2] = [("one", 1), ("four", 4)];

/// Waits until all pods request this much CPU, and returns the cost since the last call.
async fn all_request(scope: &Scope, history: &History, cpu: &str) -> Result<Cost> {
    eventually(cpu, TIMEOUT * 2, async || {
        for pod in scope.pods().await? {
            let resources = &pod["spec"]["containers"][0]["resources"];
            ensure!(resources["requests"]["cpu"] == cpu, "{}", history.describe());
        }
        history.take().map(Some)
    })
    .await
}

fn default_request(cpu: &str) -> Value {
    let limit = json!({"type": "Container", "defaultRequest": {"cpu": cpu}});
    object("LimitRange", "cpu").spec(json!({"limits": [limit]}))
}

/// Makes the updater resize the pods of the Deployments, and returns what that has cost.
async fn resize(cluster: &Cluster, scope: Scope) -> Result<Cost> {
    scope.add_node(node(&scope.name)).await?;
    scope.apply(default_request("100m")).await?;
    let history = History::of_pods(cluster.control_plane().client().await?, &scope.name);
    for (name, replicas) in DEPLOYMENTS {
        history.wants(name, replicas);
        let workload = deployment(name, replicas).spec(json!({"minReadySeconds": 2}));
        scope.create(workload.annotation(SURGE, "true")).await?;
    }
    all_request(&scope, &history, "100m").await?;
    scope.apply(default_request("500m")).await?;
    for (name, _) in DEPLOYMENTS {
        let spec = json!({
            "targetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": name},
            "updatePolicy": {"updateMode": "Recreate", "minReplicas": 1},
        });
        let vpa =
            json!({"apiVersion": "autoscaling.k8s.io/v1", "kind": "VerticalPodAutoscaler", "spec": spec});
        let path = path_of(&scope.create(vpa.named(name)).await?);
        let container = json!({
            "containerName": "main", "target": {"cpu": "500m"}, "lowerBound": {"cpu": "400m"}, "upperBound": {"cpu": "600m"},
        });
        let status = json!({"status": {"recommendation": {"containerRecommendations": [container]}}});
        scope.patch(&format!("{path}/status"), status).await?;
    }
    let cost = all_request(&scope, &history, "500m").await?;
    scope.remove().await?;
    Ok(cost)
}

#[tokio::test]
#[ignore = "needs VPA: make test-all"]
async fn the_updater_replaces_each_pod_once_and_no_replica_is_missing() -> Result<()> {
    if !Namespaces::are_possible() {
        return skip("VPA needs a network namespace");
    }
    let (built, cluster) = (cluster::vpa().await?, Cluster::shared().await?);
    let plane = cluster.control_plane();
    Neighbour::install_crds(plane, &built.join("crds")).await?;
    let flags = [
        "--kubeconfig=vpa.kubeconfig",
        "--updater-interval=1s",
        "--use-admission-controller-status=false",
        "--v=2",
    ];
    let _updater = Neighbour::start(plane, "vpa", &built.join("updater"), &flags).await?;
    let bridged = bridged_scope(&cluster, "vpa-bridged").await?;
    bridged.gone(&bridged.path("Pod", "probe")).await?;
    let plain = cluster.scope("vpa-plain").await?;
    let (bridged, plain) = tokio::try_join!(
        Box::pin(resize(&cluster, bridged)),
        Box::pin(resize(&cluster, plain))
    )?;
    assert_eq!(bridged, Cost::harmless(0, 5));
    ensure!(plain.short.len() == 2 && plain.down.contains("one"), "{plain:?}");
    Ok(())
}
