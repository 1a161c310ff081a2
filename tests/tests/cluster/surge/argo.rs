//! Argo Rollouts without their controller: the test makes the ReplicaSet. `argo_controller` has the tests with the real one.

use anyhow::{Result, ensure};
use drydock_tests::clients::eventually;
use drydock_tests::cluster::{ControlPlane, NAMESPACE};
use serde_json::{Value, json};

use super::controller::{controller, exclusive};
use super::workload::{MARK, Workload, web};
use crate::fixture::{Api, Build as _, Cluster, SURGE, TIMEOUT, object, path, path_of, pdb, pod};

pub(crate) const HASH: &str = "rollouts-pod-template-hash";
pub(crate) const FLAG: &str = "--surge-argo-rollouts";

/// The Rollout `web`, which replaces its pods without steps.
pub(super) fn rollout(replicas: usize) -> Value {
    web("Rollout", replicas).spec(json!({"strategy": {"canary": {"maxUnavailable": 0}}}))
}

pub(crate) fn definition() -> Value {
    let schema = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
    object("CustomResourceDefinition", "rollouts.argoproj.io").spec(json!({
        "group": "argoproj.io",
        "scope": "Namespaced",
        "names": {"kind": "Rollout", "plural": "rollouts"},
        "versions": [{"name": "v1alpha1", "served": true, "storage": true, "schema": {"openAPIV3Schema": schema}}],
    }))
}

/// Whether a controller has ever listed or watched Rollouts.
fn has_watched(cluster: &Cluster) -> Result<bool> {
    let user = format!("system:serviceaccount:{NAMESPACE}:drydock-controller");
    let log = std::fs::read_to_string(cluster.control_plane().audit_log())?;
    Ok(log
        .lines()
        .filter(|line| line.contains("argoproj.io"))
        .filter_map(|line| serde_json::from_str::<Value>(line).ok())
        .any(|event| event["user"]["username"] == *user && event["objectRef"]["resource"] == "rollouts"))
}

/// Creates a Rollout that opts in, and its ReplicaSet as Argo would. Returns the pod.
pub(super) async fn deploy(app: &Workload) -> Result<Value> {
    let owner = app.create(rollout(1).annotation(SURGE, "true")).await?;
    let set = web("ReplicaSet", 1)
        .named("web-h")
        .annotation(SURGE, "true")
        .with_pod(json!({"metadata": {"labels": {HASH: "h"}}}))
        .owned_by(&owner);
    Ok(app.deploy(set).await?.remove(0))
}

#[tokio::test]
async fn rollouts_are_surged_with_the_flag_from_when_their_crd_exists() -> Result<()> {
    let cluster = exclusive().await?;
    let running = controller(&cluster, &[FLAG])?;
    let plain = Workload::new(cluster.control_plane(), "argo-absent").await?;
    plain.evicted(&plain.surging(1).await?, "Replaced").await?;
    ensure!(!has_watched(&cluster)?);

    let crd = path_of(&cluster.create(definition()).await?);
    eventually("the watch of Rollouts", TIMEOUT, async || {
        Ok(has_watched(&cluster)?.then_some(()))
    })
    .await?;
    let app = Workload::new(cluster.control_plane(), "argo-late").await?;
    let first = deploy(&app).await?;
    let budget = app.protect(pdb("web", "minAvailable", 1), 1).await?;
    app.request_eviction(&first).await?;
    app.reports(&first, "Waiting for the replacement web-h-").await?;
    app.evicted(&first, "Replaced").await?;

    // A controller without the flag reattaches what another one has detached, and says why it does not surge.
    let second = app.settled(1).await?.remove(0);
    app.request_eviction(&second).await?;
    app.reports(&second, "Waiting for the replacement web-h-").await?;
    drop(running);
    let running = controller(&cluster, &[])?;
    app.reports(&second, FLAG).await?;
    app.stays(&second).await?;
    app.warned("InvalidSurgeAnnotation", "surge.argoRollouts").await?;
    app.withdraw(&second).await?;
    app.delete(&budget).await?;
    app.ends(1, 1..=2).await?;
    drop(running);

    let role = path("ClusterRole", "", "drydock-controller-surge");
    let rules: Vec<Value> = serde_json::from_value(cluster.get(&role).await?["rules"].take())?;
    let mut others = rules.clone();
    others.retain(|rule| rule["apiGroups"][0] != "argoproj.io");
    cluster.patch(&role, json!({"rules": others})).await?;
    let forbidden = Box::pin(only_rollouts_lose_their_surge(&cluster)).await;
    cluster.patch(&role, json!({"rules": rules})).await?;
    cluster.delete_and_wait(&crd).await?;
    forbidden
}

/// For a controller that may not read Rollouts.
async fn only_rollouts_lose_their_surge(cluster: &Cluster) -> Result<()> {
    let user = format!("--as=system:serviceaccount:{NAMESPACE}:drydock-controller");
    eventually("the denial", TIMEOUT, async || {
        let output = cluster
            .kubectl()
            .run(&["auth", "can-i", "list", "rollouts.argoproj.io", &user])
            .await?;
        Ok(output.stdout.starts_with(b"no").then_some(()))
    })
    .await?;
    let _running = controller(cluster, &[FLAG])?;
    let plain = Workload::new(cluster.control_plane(), "argo-neighbor").await?;
    plain.evicted(&plain.surging(1).await?, "Replaced").await?;
    let app = Workload::new(cluster.control_plane(), "argo-forbidden").await?;
    let pod = deploy(&app).await?;
    app.request_eviction(&pod).await?;
    app.evicted(&pod, "").await?;
    app.warned("SurgeFailed", "cannot watch rollouts").await?;
    app.ends(1, 0..=1).await
}

/// Leaves a pod that was detached from the ReplicaSet of a Rollout, and returns its path. The garbage collector leaves both
/// alone, since it does not know the Rollout's kind.
pub(crate) async fn leave_detached_from_rollout(plane: &ControlPlane) -> Result<String> {
    let scope = Api::new(plane)?.scope("argo-detached").await?;
    let owner = rollout(1).with(json!({"metadata": {"uid": "7d3c6f0e-5f0b-4a51-9d55-0c1f6f7a2b10"}}));
    let set = scope
        .create(web("ReplicaSet", 1).named("web-h").owned_by(&owner))
        .await?;
    let record = json!({
        "replicaSet": "web-h", "replicaSetUid": set["metadata"]["uid"], "requestUid": "r", "time": "2026-01-01T00:00:00Z",
    });
    // The finalizer keeps it visible if the ReplicaSet deletes it in favor of its replacement.
    let detached = pod("web")
        .with(json!({"metadata": {"finalizers": ["example.com/keep"]}}))
        .label(MARK, "true")
        .annotation(MARK, &record.to_string())
        .owned_by(&owner);
    Ok(path_of(&scope.create(detached.unscheduled()).await?))
}
