//! Requests for `NoExecute` taints, with the real taint eviction controller.

use anyhow::{Result, ensure};
use drydock_tests::clients::eventually;
use drydock_tests::cluster::{Part, Process};
use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};

use crate::fixture::{
    Actor, Build as _, Cluster, GUARD, Scope, TIMEOUT, condition, is_active, is_terminating, node, path_of,
    pod, request_of, text,
};

const SPOT: &str = "example.com/spot";

fn controller(cluster: &Cluster, keys: &str) -> Result<Process> {
    let flag = format!("--notice-taints={keys}");
    cluster.controller("taints", &["--secure-port=0", "--leader-elect=false", &flag])
}

/// A scope with one node of the same name, in a cluster without a controller.
async fn one_node(name: &str) -> Result<(Cluster, Scope)> {
    let cluster = Cluster::exclusive().await?;
    cluster.drydock.stop_part(Part::Controller).await?;
    let scope = cluster.scope(name).await?;
    scope.add_node(node(name)).await?;
    Ok((cluster, scope))
}

fn tolerating(name: &str, seconds: Option<i64>) -> Value {
    let toleration =
        json!({"key": SPOT, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": seconds});
    pod(name).pod_spec(json!({"tolerations": [toleration]}))
}

async fn set_taint(scope: &Scope, is_set: bool) -> Result<()> {
    let mut taints = vec![Scope::taints()[0].take()];
    taints.extend(is_set.then(|| json!({"key": SPOT, "effect": "NoExecute"})));
    let patch = json!({"spec": {"taints": taints}});
    scope
        .patch(&scope.path("Node", &scope.name), patch)
        .await
        .map(drop)
}

fn second(time: &Value) -> Result<i64> {
    Ok(text(time)?.parse::<Timestamp>()?.as_second())
}

/// The time of the cluster.
async fn now(scope: &Scope) -> Result<i64> {
    second(&json!(scope.caller.get("/version").await?.time()?))
}

async fn passed(scope: &Scope, time: i64) -> Result<()> {
    let has_passed = async || Ok((now(scope).await? > time).then_some(()));
    eventually("the time to pass", TIMEOUT, has_passed).await
}

/// Waits until the pod's interceptor is active for the taint, and returns the deadline.
async fn requested(scope: &Scope, pod: &Value) -> Result<i64> {
    let request = scope
        .until(&request_of(pod), |request| {
            is_active(request, GUARD) && request["spec"]["requesters"][0].is_object()
        })
        .await?;
    let requester = &request["spec"]["requesters"][0];
    ensure!(
        requester["name"] == "taint.drydock" && request["metadata"].to_string().contains(SPOT),
        "{request}"
    );
    second(&requester["deadline"])
}

async fn stays(scope: &Scope, pod: &Value) -> Result<()> {
    scope.becomes(&request_of(pod), "Canceled").await?;
    ensure!(!is_terminating(&scope.get(&path_of(pod)).await?));
    Ok(())
}

#[tokio::test]
async fn a_request_lasts_as_long_as_its_taint() -> Result<()> {
    let (cluster, scope) = one_node("noticed").await?;
    let running = controller(&cluster, SPOT)?;
    let db = scope
        .run(tolerating("db", Some(600)).intercepted_by(GUARD))
        .await?;
    let before = now(&scope).await?;
    set_taint(&scope, true).await?;
    let deadline = requested(&scope, &db).await?;
    // The controller's clock follows the server's Date header, which has whole seconds.
    ensure!((before - 1..=now(&scope).await? + 1).contains(&(deadline - 600)));
    scope.event("db", "TaintNoticed").await?;
    set_taint(&scope, false).await?;
    stays(&scope, &db).await?;

    // A second taint replaces the canceled request. Under Forbid, its removal can only clear the deadline.
    set_taint(&scope, true).await?;
    requested(&scope, &db).await?;
    let guard = Actor::new(&scope, GUARD, &request_of(&db));
    guard
        .begin("saving", &json!({"evictionRequestCancellationPolicy": "Forbid"}))
        .await?;
    set_taint(&scope, false).await?;
    let has_no_deadline =
        |request: &Value| request["spec"]["requesters"] == json!([{"name": "taint.drydock"}]);
    scope.until(&guard.path, has_no_deadline).await?;
    guard.complete().await?;
    scope.becomes(&guard.path, "Evicted").await?;

    let cache = scope
        .run(tolerating("cache", Some(600)).intercepted_by(GUARD))
        .await?;
    set_taint(&scope, true).await?;
    requested(&scope, &cache).await?;
    drop(running);
    let _off = controller(&cluster, "")?;
    stays(&scope, &cache).await?;
    scope.remove().await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn interceptors_run_during_the_toleration_and_kubernetes_keeps_its_timer() -> Result<()> {
    let (cluster, scope) = one_node("tolerated").await?;
    let _controller = controller(&cluster, SPOT)?;
    let quick = scope
        .run(tolerating("quick", Some(600)).intercepted_by(GUARD))
        .await?;
    let silent = scope
        .run(tolerating("silent", Some(30)).intercepted_by(GUARD))
        .await?;
    let plain = scope.run(tolerating("plain", Some(30))).await?;
    let forever = scope
        .run(tolerating("forever", None).intercepted_by(GUARD))
        .await?;
    let tainted = now(&scope).await?;
    set_taint(&scope, true).await?;

    requested(&scope, &quick).await?;
    let guard = Actor::new(&scope, GUARD, &request_of(&quick));
    guard.begin("saving", &json!({})).await?;
    guard.complete().await?;
    scope.becomes(&guard.path, "Evicted").await?;

    let deadline = requested(&scope, &silent).await?;
    passed(&scope, deadline - 30).await?;
    let late = scope
        .run(tolerating("late", Some(40)).intercepted_by(GUARD))
        .await?;
    let ended = scope.becomes(&request_of(&silent), "Evicted").await?;
    ensure!(
        second(&condition(&ended, "Evicted")?["lastTransitionTime"])? >= tainted + 29,
        "{ended}"
    );
    scope.gone(&path_of(&plain)).await?;
    scope.event("plain", "TaintManagerEviction").await?;

    let bound = second(&late["metadata"]["creationTimestamp"])?;
    let request = scope.until(&request_of(&late), |_| true).await?;
    ensure!(
        second(&request["metadata"]["creationTimestamp"])? >= bound + 29,
        "{request}"
    );
    ensure!(
        second(&request["spec"]["requesters"][0]["deadline"])? >= bound + 40,
        "{request}"
    );
    for pod in [&plain, &forever] {
        scope.caller.get(&request_of(pod)).await?.expect(404)?;
    }
    scope.get(&path_of(&forever)).await?;
    scope.remove().await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_taint_that_goes_during_an_outage_evicts_nothing() -> Result<()> {
    let (cluster, scope) = one_node("untainted").await?;
    let running = controller(&cluster, SPOT)?;
    let db = scope
        .run(tolerating("db", Some(20)).intercepted_by(GUARD))
        .await?;
    set_taint(&scope, true).await?;
    let deadline = requested(&scope, &db).await?;
    drop(running);
    set_taint(&scope, false).await?;
    passed(&scope, deadline + 2).await?;
    let _controller = controller(&cluster, SPOT)?;
    stays(&scope, &db).await?;
    scope.remove().await
}
