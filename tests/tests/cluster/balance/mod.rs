//! Balanced scale-down, with the real scheduler and the real ReplicaSet controller.

use anyhow::{Result, ensure};
use drydock_tests::clients::eventually;
use drydock_tests::cluster::{ControlPlane, Part, Process};
use serde_json::{Value, json};

use crate::fixture::{
    Actor, Api, Build as _, Cluster, GUARD, SURGE, Scope, TIMEOUT, deployment, name, node, object, path_of,
    pdb, pod, request_of, workload,
};

const BALANCE: &str = "evictionrequest.coordination.k8s.io/balance";
const COST: &str = "controller.kubernetes.io/pod-deletion-cost";
const ZONE: &str = "example.com/zone";
/// Without costs, a ReplicaSet empties the zone with the fewest nodes first.
const NODES: [&str; 7] = ["a0", "b0", "b1", "c0", "c1", "c2", "c3"];

fn controller(cluster: &Cluster, flag: &str) -> Result<Process> {
    cluster.controller("balance", &["--secure-port=0", "--leader-elect=false", flag])
}

/// A scope with three zones, in a cluster without a controller.
async fn zones(name: &str) -> Result<(Cluster, Scope)> {
    let cluster = Cluster::exclusive().await?;
    cluster.drydock.stop_part(Part::Controller).await?;
    let scope = cluster.scope(name).await?;
    let nodes = NODES.map(|one| scope.add_node(node(&format!("{one}-{name}")).label(ZONE, &one[..1])));
    futures_util::future::try_join_all(nodes).await?;
    Ok((cluster, scope))
}

fn balanced(workload: Value) -> Value {
    let spread = json!({
        "topologyKey": ZONE, "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule",
        "labelSelector": {"matchLabels": {"app": "web"}},
    });
    let workload = workload.annotation(BALANCE, "true");
    workload.pod_spec(json!({"topologySpreadConstraints": [spread]}))
}

fn cost(pod: &Value) -> Option<&str> {
    pod["metadata"]["annotations"][COST].as_str()
}

/// Waits until these many pods are ready and these many of them have a cost, and returns them.
async fn costed(scope: &Scope, replicas: usize, costs: usize) -> Result<Vec<Value>> {
    eventually(&format!("{costs} costs"), TIMEOUT, async || {
        let pods = scope.ready_pods(replicas).await?;
        let marks = json!(pods).to_string().matches("/balance-cost\":\"").count();
        let found = pods.iter().filter_map(cost).count();
        ensure!(found == costs && marks <= costs, "{found} costs, {marks} marks");
        Ok(Some(pods))
    })
    .await
}

async fn scale(scope: &Scope, kind: &str, replicas: usize) -> Result<Vec<Value>> {
    scope
        .patch(&scope.path(kind, "web"), json!({"spec": {"replicas": replicas}}))
        .await?;
    costed(scope, replicas, replicas).await
}

/// The pods per zone, sorted.
fn spread(pods: &[Value]) -> [usize; 3] {
    let is_in = |pod: &Value, zone| {
        pod["spec"]["nodeName"]
            .as_str()
            .is_some_and(|node| node.starts_with(zone))
    };
    let mut sizes = ['a', 'b', 'c'].map(|zone| pods.iter().filter(|pod| is_in(pod, zone)).count());
    sizes.sort_unstable();
    sizes
}

/// Creates a pod with a cost as the controller stores it, and returns its path.
pub(crate) async fn leave_cost(plane: &ControlPlane) -> Result<String> {
    let costed = pod("costed")
        .annotation(COST, "999998")
        .annotation(&format!("{BALANCE}-cost"), "999998");
    let scope = Api::new(plane)?.scope("costed").await?;
    Ok(path_of(&scope.create(costed.unscheduled()).await?))
}

async fn warned(scope: &Scope, reason: &str, words: &str) -> Result<()> {
    let events = scope.path("Event", "");
    let path = format!("{events}?fieldSelector=type%3DWarning,reason%3D{reason},involvedObject.name%3Dweb");
    scope.shows(&path, words).await.map(drop)
}

#[tokio::test]
async fn a_scale_down_keeps_the_spread_and_opting_out_removes_the_costs() -> Result<()> {
    let (cluster, scope) = zones("balanced").await?;
    let _controller = controller(&cluster, "--balance")?;
    let web = path_of(&scope.create(balanced(deployment("web", 24))).await?);
    let before = costed(&scope, 24, 24).await?;
    assert_eq!(spread(&before), [8, 8, 8]);
    let after = scale(&scope, "Deployment", 16).await?;
    assert_eq!(spread(&after), [5, 5, 6]);
    let is_unchanged = |pod| {
        before
            .iter()
            .any(|old| name(old) == name(pod) && cost(old) == cost(pod))
    };
    ensure!(after.iter().all(is_unchanged));

    scope.patch(&web, json!({}).annotation(BALANCE, "ture")).await?;
    warned(&scope, "InvalidBalanceAnnotation", "ture").await?;
    costed(&scope, 16, 16).await?;
    scope
        .patch(&web, json!({"metadata": {"annotations": {BALANCE: null}}}))
        .await?;
    costed(&scope, 16, 0).await?;
    scope.remove().await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn the_skew_is_one_at_every_size_whoever_scales() -> Result<()> {
    let (cluster, scope) = zones("every-size").await?;
    let running = controller(&cluster, "--balance")?;
    scope.create(balanced(deployment("web", 24))).await?;
    costed(&scope, 24, 24).await?;
    for replicas in (1..24).rev().chain([12]) {
        let sizes = spread(&scale(&scope, "Deployment", replicas).await?);
        ensure!(sizes[2] - sizes[0] <= 1, "{replicas} replicas: {sizes:?}");
    }
    // The costs work without the controller. An autoscaler enforces its maximum without metrics.
    drop(running);
    let target = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"});
    let limits = json!({"scaleTargetRef": target, "minReplicas": 1, "maxReplicas": 3});
    scope
        .create(object("HorizontalPodAutoscaler", "web").spec(limits))
        .await?;
    assert_eq!(spread(&costed(&scope, 3, 3).await?), [1, 1, 1]);

    let _off = controller(&cluster, "--balance=false")?;
    costed(&scope, 3, 0).await?;
    scope.remove().await
}

async fn costs(scope: &Scope, pod: &Value, wanted: i32) -> Result<()> {
    let wanted = wanted.to_string();
    scope
        .until(&path_of(pod), |pod| cost(pod) == Some(&wanted))
        .await
        .map(drop)
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_scale_down_spares_a_requested_pod_until_its_interceptor_is_done() -> Result<()> {
    let (cluster, scope) = zones("requested").await?;
    let _controller = controller(&cluster, "--balance")?;
    // The ReplicaSet interceptor lowers the cost too.
    let web = workload("ReplicaSet", "web", 6).annotation(SURGE, "true");
    scope.create(balanced(web).intercepted_by(GUARD)).await?;
    let pods = costed(&scope, 6, 6).await?;
    scope.protect(pdb("web", "maxUnavailable", 0), 6).await?;
    let pod = pods
        .iter()
        .find(|pod| cost(pod) == Some("999999"))
        .unwrap_or(&Value::Null);
    scope.request_eviction(pod).await?;
    costs(&scope, pod, i32::MAX).await?;
    ensure!(
        scale(&scope, "ReplicaSet", 2)
            .await?
            .iter()
            .any(|one| name(one) == name(pod))
    );

    let guard = Actor::new(&scope, GUARD, &request_of(pod));
    guard.begin("saving", &json!({})).await?;
    guard.complete().await?;
    costs(&scope, pod, i32::MIN).await?;
    scope.shows(&request_of(pod), "lowest deletion cost").await?;
    scope
        .patch(&request_of(pod), json!({"spec": {"requesters": []}}))
        .await?;
    let is_numbered = |pod: &Value| matches!(cost(pod), Some("1000000" | "999999"));
    scope.until(&path_of(pod), is_numbered).await?;

    // Somebody else's cost is the only one that stays.
    scope
        .patch(&path_of(pod), json!({}).annotation(COST, "7"))
        .await?;
    warned(&scope, "ForeignDeletionCost", name(pod)).await?;
    costed(&scope, 2, 1).await?;
    costs(&scope, pod, 7).await?;
    scope.remove().await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_surged_pod_survives_the_cancellation_of_its_request() -> Result<()> {
    let (cluster, scope) = zones("surged").await?;
    let _controller = controller(&cluster, "--balance")?;
    // The guard acts after the surge, so that the replacement is ready and has a cost when the request is canceled.
    let web = deployment("web", 3)
        .annotation(BALANCE, "true")
        .annotation(SURGE, "true");
    scope.create(web.interceptor_priority(GUARD, "100")).await?;
    let pod = costed(&scope, 3, 3).await?.remove(0);
    scope.request_eviction(&pod).await?;
    costed(&scope, 4, 4).await?;
    costs(&scope, &pod, i32::MAX).await?;
    scope
        .patch(&request_of(&pod), json!({"spec": {"requesters": []}}))
        .await?;
    ensure!(
        costed(&scope, 3, 3)
            .await?
            .iter()
            .any(|one| name(one) == name(&pod))
    );
    scope
        .until(&path_of(&pod), |pod| {
            cost(pod).is_some_and(|cost| cost.len() <= 7)
        })
        .await?;
    scope.remove().await
}
