//! A spot node that was cordoned long before its notice, as aws-node-termination-handler does on a rebalance recommendation.

use anyhow::{Result, ensure};
use drydock_tests::calls::MERGE_PATCH;
use drydock_tests::clients::eventually;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

use crate::bridge::{ASKED, SURGER, bridged_scope, evict, evict_until_requested, would_wait};
use crate::fixture::{
    Build as _, Cluster, SURGE, Scope, TIMEOUT, deployment, name, node, path_of, request_of, text,
};

const RECORD: &str = "evictionrequest.coordination.k8s.io/bridged-drain";
const CORDON_TAINT: &str = "node.kubernetes.io/unschedulable";

/// Cordons the node as the handler does, and dates that five minutes back.
async fn cordon_early(scope: &Scope, node: &Value, taint: Option<&str>) -> Result<()> {
    let path = path_of(node);
    let as_handler = async |patch: Value| {
        let path = format!("{path}?fieldManager=node-termination-handler");
        scope.caller.patch(&path, MERGE_PATCH, &patch).await?.expect(200)
    };
    as_handler(json!({"spec": {"unschedulable": true}})).await?;
    let created: Timestamp = text(&node["metadata"]["creationTimestamp"])?.parse()?;
    let early = created.checked_sub(SignedDuration::from_mins(5))?;
    scope.shows(&path, CORDON_TAINT).await?;
    let cordon = json!({"key": CORDON_TAINT, "effect": "NoSchedule", "timeAdded": early});
    let mut taints = vec![Scope::taints()[0].take(), cordon];
    taints.extend(taint.map(|key| json!({"key": key, "effect": "NoSchedule"})));
    as_handler(json!({"spec": {"taints": taints}})).await.map(drop)
}

/// Three replicas whose replacements never get ready: two leave at once, and the last one waits as long as its notice allows.
async fn all_replicas_leave_in_time(scope_name: &str, taint: Option<&str>) -> Result<()> {
    let cluster = Cluster::shared().await?;
    let scope = bridged_scope(&cluster, scope_name).await?;
    let spot = node(&scope.name).label("eks.amazonaws.com/capacityType", "SPOT");
    let spot = scope.add_node(spot).await?;
    let web = deployment("web", 3)
        .annotation(SURGE, "always")
        .annotation(&format!("{SURGE}-timeout"), "10m")
        .pod_spec(json!({"terminationGracePeriodSeconds": 30}));
    scope.create(web).await?;
    let mut pods = scope.ready_pods(3).await?;
    pods.sort_by_key(|pod| pod["metadata"]["uid"].to_string());
    for pod in &pods {
        would_wait(&scope, name(pod), SURGER).await?;
    }
    cordon_early(&scope, &spot, taint).await?;

    // The replica with the lowest UID keeps the workload up.
    let last = pods.remove(0);
    for pod in &pods {
        eventually("a replica to pass without a surge", TIMEOUT, async || {
            evict(&scope, name(pod)).await?.expect(201).map(Some)
        })
        .await?;
    }
    let record = scope.shows(&path_of(&spot), RECORD).await?;
    let record: Value = serde_json::from_str(&text(&record["metadata"]["annotations"][RECORD])?)?;
    let first_attempt: Timestamp = text(&record["admin"]["since"])?.parse()?;
    evict_until_requested(&scope, name(&last)).await?;
    let request = scope.get(&request_of(&last)).await?;
    let terms: Value = serde_json::from_str(&text(&request["metadata"]["annotations"][ASKED])?)?;
    let deadline: Timestamp = text(&terms["deadline"])?.parse()?;
    let (margin, grace) = (12, 30);
    assert_eq!(
        deadline.duration_since(first_attempt).as_secs(),
        120 - margin - grace
    );
    ensure!(terms["notice"].is_string() == taint.is_some(), "{terms}");
    scope.remove().await
}

#[tokio::test]
async fn a_guess_lasts_from_the_first_attempt() -> Result<()> {
    all_replicas_leave_in_time("bridge-spot-guess", None).await
}

#[tokio::test]
async fn a_notice_without_a_time_lasts_from_the_first_attempt() -> Result<()> {
    all_replicas_leave_in_time("bridge-spot-taint", Some("aws-node-termination-handler/spot-itn")).await
}
