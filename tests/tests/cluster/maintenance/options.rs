//! The options of a maintenance, with the controller under its shipped role. Each test has a node, a namespace and a
//! maintenance of the same name.

use anyhow::{Result, ensure};
use drydock_tests::cluster::Options;
use serde_json::{Value, json};

use crate::fixture::{
    Build as _, Cluster, GUARD, Scope, interceptor, is_active, is_cordoned, is_true, name, node, object,
    path_of, pdb, pod, request_of, texts, workload,
};

const TAINT: &str = "nodemaintenance.coordination.k8s.io/drain";

/// A scope with one node, and the path of that node.
async fn one_node(cluster: &Cluster, name: &str) -> Result<(Scope, String)> {
    let scope = cluster.slow().scope(name).await?;
    let node = path_of(&scope.add_node(node(name)).await?);
    Ok((scope, node))
}

async fn change(scope: &Scope, options: Value) -> Result<()> {
    let path = scope.path("NodeMaintenance", &scope.name);
    scope.patch(&path, json!({}).spec(options)).await.map(drop)
}

async fn blocked_by(scope: &Scope, reason: &str) -> Result<Value> {
    let is_blocked =
        |it: &Value| texts(&it["status"]["blockers"], "/reason") == [reason] && !is_true(it, "Drained");
    scope
        .until(&scope.path("NodeMaintenance", &scope.name), is_blocked)
        .await
}

async fn has_pods(scope: &Scope, apps: &[&str]) -> Result<Value> {
    scope
        .until(&scope.path("Pod", ""), |list| {
            texts(&list["items"], "/metadata/labels/app") == apps
        })
        .await
}

async fn drained_except(scope: &Scope, apps: &[&str]) -> Result<Value> {
    scope
        .becomes(&scope.path("NodeMaintenance", &scope.name), "Drained")
        .await?;
    has_pods(scope, apps).await
}

#[tokio::test]
async fn pods_that_are_not_selected_stay_and_are_recreated() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let (scope, node) = one_node(&cluster, "options-selector").await?;
    for object in [
        pod("web"),
        pod("upgrade"),
        workload("DaemonSet", "rebooter", 0),
        workload("DaemonSet", "logs", 0),
    ] {
        scope.create(object).await?;
    }
    scope.ready_pods(4).await?;
    let staying = ["rebooter", "upgrade"];
    let expression = json!({"key": "app", "operator": "NotIn", "values": staying});
    scope
        .drain(json!({"podSelector": {"matchExpressions": [expression]}}))
        .await?;
    let pods = drained_except(&scope, &staying).await?;
    scope
        .delete_and_wait(&scope.path("Pod", name(&pods["items"][0])))
        .await?;
    scope.ready_pods(2).await?;
    scope
        .until(&node, |node| {
            texts(&node["spec"]["taints"], "/key").contains(&TAINT)
        })
        .await?;
    has_pods(&scope, &staying).await?;
    scope.remove().await
}

#[tokio::test]
async fn conditions_follow_a_drain_that_an_uncordon_ends() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let (scope, node) = one_node(&cluster, "options-uncordon").await?;
    scope
        .create(pod("notebook").pod_spec(json!({"volumes": [{"name": "work", "emptyDir": {}}]})))
        .await?;
    scope.create(workload("DaemonSet", "logs", 0)).await?;
    scope.ready_pods(2).await?;
    let by_name =
        json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": [scope.name]}]});
    let options = json!({
        "nodeSelector": {"nodeSelectorTerms": [by_name]},
        "stage": "Cordon", "daemonSetPods": "Ignore", "unmanagedPods": "Block", "emptyDirPods": "Block",
        "completeOnUncordon": true, "ttlSecondsAfterComplete": 0,
    });
    let drain = scope.drain(options).await?;
    scope.becomes(&node, "MaintenancePlanned").await?;
    change(&scope, json!({"stage": "Drain"})).await?;
    blocked_by(&scope, "UnmanagedPod").await?;
    scope.becomes(&node, "DrainInProgress").await?;
    change(&scope, json!({"unmanagedPods": "Evict"})).await?;
    blocked_by(&scope, "EmptyDirPod").await?;
    change(&scope, json!({"emptyDirPods": "Evict"})).await?;
    drained_except(&scope, &["logs"]).await?;
    let drained = scope.becomes(&node, "Drained").await?;
    ensure!(
        is_true(&drained, "MaintenanceInProgress") && !is_true(&drained, "DrainInProgress"),
        "{drained}"
    );
    ensure!(!texts(&drained["spec"]["taints"], "/key").contains(&TAINT));
    scope.set_unschedulable(&scope.name, false).await?;
    scope.gone(&drain).await?;
    let node = scope
        .until(&node, |node| {
            !node["status"].to_string().contains("DrydockMaintenance")
        })
        .await?;
    ensure!(!is_cordoned(&node) && is_true(&node, "Ready"), "{node}");
    scope.remove().await
}

#[tokio::test]
async fn storage_waits_for_its_user_and_the_node_is_deleted() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let (scope, node) = one_node(&cluster, "options-storage").await?;
    scope.run(pod("engine")).await?;
    scope
        .run(pod("vault").pod_spec(json!({"priorityClassName": "system-cluster-critical"})))
        .await?;
    let budget = scope.protect(pdb("engine", "minAvailable", 1), 1).await?;
    scope.drain(json!({"entryTimeoutSeconds": 1})).await?;
    has_pods(&scope, &["engine"]).await?;
    scope.delete(&budget).await?;
    drained_except(&scope, &[]).await?;
    scope.delete(&node).await?;
    let drain = blocked_by(&scope, "NoNodeSelected").await?;
    assert_eq!(
        drain["status"]["drainStatus"]["drainMessage"],
        "No node is selected."
    );
    scope.remove().await
}

#[tokio::test]
async fn only_volumes_of_pods_that_left_hold_the_drain() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let (scope, _) = one_node(&cluster, "options-volumes").await?;
    for name in ["options-goes", "options-stays"] {
        let claim = json!({"volumeName": name, "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
        scope
            .create(object("PersistentVolumeClaim", name).spec(claim))
            .await?;
        let spec = json!({"attacher": "disk.example.com", "nodeName": scope.name, "source": {"persistentVolumeName": name}});
        let attachment = path_of(&scope.create(object("VolumeAttachment", name).spec(spec)).await?);
        scope
            .patch(
                &format!("{attachment}/status"),
                json!({"status": {"attached": true}}),
            )
            .await?;
        let volumes = json!({"volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": name}}]});
        scope.run(pod(name).on(&scope.name).pod_spec(volumes)).await?;
    }
    let selector = json!({"matchLabels": {"app": "options-goes"}});
    scope
        .drain(json!({"podSelector": selector, "volumeDetachTimeoutSeconds": 3600}))
        .await?;
    let drain = blocked_by(&scope, "VolumeAttached").await?;
    ensure!(drain["status"]["blockers"].to_string().contains("options-goes"));
    scope
        .delete(&scope.path("VolumeAttachment", "options-goes"))
        .await?;
    drained_except(&scope, &["options-stays"]).await?;
    scope.remove().await
}

#[tokio::test]
async fn a_running_drain_is_escalated_step_by_step() -> Result<()> {
    const SILENT: &str = "options-silent.example.com";
    let cluster = Cluster::shared().await?;
    let (scope, _) = one_node(&cluster, "options-escalation").await?;
    let rule = interceptor(SILENT, &scope.name).spec(json!({"onFailure": "Block"}));
    let rule = scope.create(rule).await?;
    let request = request_of(&scope.run(pod(&scope.name)).await?);
    scope.protect(pdb(&scope.name, "minAvailable", 1), 1).await?;

    // The interceptor stands in for consent. An amended request can still be withdrawn.
    let drain = scope.drain(json!({"unmanagedPods": "Block"})).await?;
    scope.until(&request, |it| is_active(it, SILENT)).await?;
    change(&scope, json!({"gracePeriodSeconds": 2})).await?;
    scope
        .until(&request, |it| {
            it["spec"]["requesters"][0]["gracePeriodSeconds"] == 2
        })
        .await?;
    scope.delete_and_wait(&drain).await?;
    scope.becomes(&request, "Canceled").await?;

    scope.drain(json!({})).await?;
    scope.until(&request, |it| is_active(it, SILENT)).await?;
    change(&scope, json!({"escalation": {"skipInterceptorsAfterSeconds": 0}})).await?;
    blocked_by(&scope, "Budget").await?;
    change(&scope, json!({"escalation": {"ignoreBudgetsAfterSeconds": 0}})).await?;
    drained_except(&scope, &[]).await?;
    scope.delete(&path_of(&rule)).await?;
    scope.remove().await
}

#[tokio::test]
async fn forbid_on_another_request_does_not_defeat_the_escalation() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let (scope, _) = one_node(&cluster, "options-forbid").await?;
    let guarded = scope.run(pod("guarded").intercepted_by(GUARD)).await?;
    let request = path_of(&scope.request_eviction(&guarded).await?);
    scope.until(&request, |it| is_active(it, GUARD)).await?;
    let forbid = json!({"status": {"evictionRequestCancellationPolicy": "Forbid"}});
    scope.patch(&format!("{request}/status"), forbid).await?;

    scope
        .drain(json!({"escalation": {"skipInterceptorsAfterSeconds": 1}}))
        .await?;
    drained_except(&scope, &[]).await?;
    scope.remove().await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_group_leaves_together_also_without_permission_for_node_conditions() -> Result<()> {
    if Options::default().minor_release() < "1.37" {
        return drydock_tests::skip("pod groups need Kubernetes 1.37");
    }
    let flags = [
        "--feature-gates=GenericWorkload=true",
        "--runtime-config=scheduling.k8s.io/v1beta1=true",
    ];
    let options = Options {
        apiserver_flags: flags.map(str::to_owned).into(),
        ..Options::default()
    };
    let cluster = Cluster::start(options).await?;
    let (scope, _) = one_node(&cluster, "groups").await?;
    let role = scope.path("ClusterRole", "drydock-controller");
    let reduced = scope
        .get(&role)
        .await?
        .to_string()
        .replace("nodes/status", "nothing");
    scope.patch(&role, serde_json::from_str(&reduced)?).await?;
    cluster.add_node(node("other")).await?;
    for mode in ["all", "single"] {
        let spec = json!({"disruptionMode": {mode: {}}, "schedulingPolicy": {"gang": {"minCount": 2}}});
        let group = json!({"apiVersion": "scheduling.k8s.io/v1beta1", "spec": spec});
        scope.create(object("PodGroup", mode).with(group)).await?;
        for node in ["groups", "other"] {
            let member = json!({"schedulingGroup": {"podGroupName": mode}});
            scope
                .run(pod(&format!("{mode}-{node}")).on(node).pod_spec(member))
                .await?;
        }
    }
    scope.drain(json!({})).await?;
    drained_except(&scope, &["single-other"]).await?;
    scope
        .shows("/api/v1/events", "ConditionsNotWritten")
        .await
        .map(drop)
}
