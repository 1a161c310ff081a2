//! A drain that is called off while an interceptor works on the eviction of its pod.

use anyhow::{Result, ensure};
use drydock_tests::calls::{APPLY_PATCH, MERGE_PATCH};
use serde_json::{Value, json};

use crate::fixture::{
    Actor, Build as _, Cluster, Scope, is_active, is_cordoned, is_true, node, object, path_of, pod,
    request_of, text, texts,
};

const FIRST: &str = "first.example.com";
const SECOND: &str = "second.example.com";
const DRAIN: &str = "nodemaintenance.k8s.io";
const DESCHEDULER: &str = "descheduling.example.com";

/// Drains the node of a pod with two interceptors, until the first has begun with this cancellation policy. Returns the pod.
async fn intercepted(scope: &Scope, policy: &str) -> Result<Value> {
    scope.add_node(node(&scope.name)).await?;
    let web = pod("web")
        .interceptor_priority(FIRST, "30000")
        .interceptor_priority(SECOND, "20000");
    let web = scope.run(web).await?;
    scope.drain(json!({})).await?;
    let status = json!({"evictionRequestCancellationPolicy": policy});
    Actor::new(scope, FIRST, &request_of(&web))
        .begin("notifying users", &status)
        .await?;
    Ok(web)
}

async fn call_off(scope: &Scope) -> Result<()> {
    let complete = json!({"spec": {"stage": "Complete"}});
    scope
        .patch(&scope.path("NodeMaintenance", &scope.name), complete)
        .await?;
    scope
        .until(&scope.path("Node", &scope.name), |node| !is_cordoned(node))
        .await
        .map(drop)
}

/// The first interceptor completes, the second one takes over and deletes the pod, and the request is finished.
async fn is_evicted(scope: &Scope, web: &Value) -> Result<()> {
    let request = request_of(web);
    Actor::new(scope, FIRST, &request).complete().await?;
    Actor::new(scope, SECOND, &request)
        .begin("deleting the pod", &json!({}))
        .await?;
    scope.delete(&path_of(web)).await?;
    let evicted = scope.becomes(&request, "Evicted").await?;
    ensure!(!is_true(&evicted, "Canceled"), "{evicted}");
    assert_eq!(evicted["status"]["processedInterceptors"][0], FIRST);
    scope.remove().await
}

fn requesters(request: &Value) -> Vec<&str> {
    texts(&request["spec"]["requesters"], "/name")
}

#[tokio::test]
async fn a_drain_withdraws_only_its_own_entry_of_a_shared_request() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let scope = cluster.scope("called-off-shared").await?;
    let web = intercepted(&scope, "Allow").await?;
    let request = request_of(&web);
    let theirs = object("EvictionRequest", &text(&web["metadata"]["uid"])?)
        .spec(json!({"requesters": [{"name": DESCHEDULER}]}));
    let path = format!("{request}?fieldManager=descheduler");
    let both = scope
        .caller
        .patch(&path, APPLY_PATCH, &theirs)
        .await?
        .expect(200)?;
    assert_eq!(requesters(&both), [DESCHEDULER, DRAIN]);
    call_off(&scope).await?;
    let left = scope
        .until(&request, |it| requesters(it) == [DESCHEDULER])
        .await?;
    ensure!(is_active(&left, FIRST), "{left}");
    is_evicted(&scope, &web).await
}

#[tokio::test]
async fn an_eviction_continues_when_its_interceptor_forbids_the_cancellation() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let scope = cluster.scope("called-off-too-late").await?;
    let web = intercepted(&scope, "Forbid").await?;
    let request = request_of(&web);
    call_off(&scope).await?;
    let nobody = json!({"spec": {"requesters": []}});
    scope
        .caller
        .patch(&request, MERGE_PATCH, &nobody)
        .await?
        .expect(422)?;
    scope.caller.delete(&request).await?.expect(403)?;
    assert_eq!(requesters(&scope.get(&request).await?), [DRAIN]);
    is_evicted(&scope, &web).await
}
