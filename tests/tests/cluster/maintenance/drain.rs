//! Node drains on a real control plane: the order of pods, what holds them, and how a maintenance ends.

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use crate::fixture::{
    Actor, Build as _, Cluster, GUARD, deployment, is_blocked_by, is_cordoned, is_true, node, path_of, pdb,
    pod, request_of, text, texts, workload,
};

/// The apps of the pods that are on a node.
fn placed(list: &Value) -> Vec<String> {
    let pods = list["items"].as_array().into_iter().flatten();
    let placed = pods.filter(|pod| pod["spec"]["nodeName"].is_string());
    let mut apps: Vec<_> = placed
        .filter_map(|pod| text(&pod["metadata"]["labels"]["app"]).ok())
        .collect();
    apps.sort();
    apps
}

/// The row of an object in `kubectl get -o wide`.
async fn row(cluster: &Cluster, kind: &str, name: &str) -> Result<String> {
    cluster
        .kubectl()
        .ok(&["get", kind, name, "-n", "drain", "-owide", "--no-headers"])
        .await
}

/// The guarded pod stays until its interceptor has completed, and the database as long as its PDB holds it.
async fn held_pods_stay(cluster: &Cluster, guarded: &Value, database: &Value) -> Result<()> {
    let guard = Actor::new(cluster, GUARD, &request_of(guarded));
    guard.begin("saving what is in memory", &json!({})).await?;
    let intercepted = row(cluster, "er", &text(&guarded["metadata"]["uid"])?).await?;
    for word in [GUARD, "Intercepted", "saving what is in memory"] {
        ensure!(intercepted.contains(word), "{word}: {intercepted}");
    }
    cluster
        .until(&request_of(database), |it| is_blocked_by(it, "Budget"))
        .await?;
    let blocked = row(cluster, "er", &text(&database["metadata"]["uid"])?).await?;
    ensure!(
        blocked.contains("keep-the-database") && blocked.contains("Blocked"),
        "{blocked}"
    );
    cluster.get(&path_of(guarded)).await?;

    guard.complete().await?;
    cluster.gone(&path_of(guarded)).await?;
    cluster.becomes(&request_of(guarded), "Evicted").await?;
    cluster.get(&path_of(database)).await.map(drop)
}

#[tokio::test]
async fn two_nodes_are_drained_and_come_back() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let scope = cluster.scope("drain").await?;
    let (first, pods) = (scope.path("Node", "drain-a"), scope.path("Pod", ""));
    for name in ["drain-a", "drain-b"] {
        scope.add_node(node(name)).await?;
    }
    scope.create(deployment("web", 3)).await?;
    scope.create(workload("DaemonSet", "agent", 0)).await?;
    let database = scope.run(pod("database")).await?;
    let guarded = scope
        .run(pod("guarded").interceptor_priority(GUARD, "20000"))
        .await?;
    let budget = scope
        .protect(pdb("database", "minAvailable", 1).named("keep-the-database"), 1)
        .await?;
    scope.ready_pods(7).await?;
    scope.set_unschedulable("drain-b", true).await?;

    let drain = scope.drain(json!({"reason": "disks are to be replaced"})).await?;
    scope.until(&first, is_cordoned).await?;
    scope
        .until(&pods, |list| {
            placed(list) == ["agent", "agent", "database", "guarded"]
        })
        .await?;
    held_pods_stay(&cluster, &guarded, &database).await?;
    ensure!(
        !is_true(&scope.get(&drain).await?, "Drained"),
        "drained with the database still there"
    );
    scope.delete(&budget).await?;

    // The pods of the DaemonSet leave last and do not come back.
    scope.becomes(&drain, "Drained").await?;
    assert_eq!(placed(&scope.get(&pods).await?), [""; 0]);
    let drained = row(&cluster, "nm", "drain").await?;
    ensure!(drained.contains("2/2"), "{drained}");
    let taints = scope.get(&first).await?["spec"]["taints"].take();
    ensure!(
        texts(&taints, "/key").contains(&"nodemaintenance.coordination.k8s.io/drain"),
        "{taints}"
    );

    // The node that was cordoned before the maintenance stays cordoned.
    scope
        .patch(&drain, json!({"spec": {"stage": "Complete"}}))
        .await?;
    scope.until(&first, |node| !is_cordoned(node)).await?;
    scope.ready_pods(5).await?;
    assert_eq!(scope.cordoned().await?, ["drain-b"]);
    let returned = scope.get(&first).await?;
    let traces = json!([returned["metadata"]["annotations"], returned["spec"]["taints"]]);
    ensure!(
        !traces.to_string().contains("nodemaintenance.coordination.k8s.io"),
        "{traces}"
    );
    scope.remove().await
}

#[tokio::test]
async fn a_deleted_maintenance_cancels_its_requests_and_uncordons() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let scope = cluster.scope("drain-deleted").await?;
    scope.add_node(node("drain-deleted")).await?;
    let held = scope.run(pod("held")).await?;
    scope
        .protect(pdb("held", "minAvailable", 1).named("the-budget"), 1)
        .await?;
    let drain = scope.drain(json!({})).await?;
    let request = scope
        .until(&request_of(&held), |it| {
            it["status"].to_string().contains("the-budget")
        })
        .await?;
    assert_eq!(
        request["spec"]["requesters"],
        json!([{"name": "nodemaintenance.k8s.io"}])
    );
    assert_eq!(scope.cordoned().await?, ["drain-deleted"]);

    scope.delete_and_wait(&drain).await?;
    scope.becomes(&request_of(&held), "Canceled").await?;
    assert_eq!(scope.cordoned().await?, [""; 0]);
    scope.get(&path_of(&held)).await.map(drop)
}
