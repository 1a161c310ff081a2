//! A role for all resources of `coordination.k8s.io`, as leader election often has, gives no say over pods or nodes.

use anyhow::{Result, ensure};
use drydock_tests::calls::{Caller, MERGE_PATCH, Response};
use drydock_tests::clients::eventually;
use serde_json::{Value, json};

use crate::fixture::{
    Actor, Build as _, Cluster, GUARD, Scope, TIMEOUT, collection_of, idle_maintenance, interceptor,
    is_active, now, object, path_of, pod, rollout,
};
use crate::hooks::app::hook;

fn wildcard() -> Value {
    json!({"apiGroups": ["coordination.k8s.io"], "resources": ["*"], "verbs": ["*"]})
}

/// A user with these rules in a namespace, or without one everywhere.
async fn user(cluster: &Cluster, scope: &Scope, name: &str, namespace: &str, rules: Value) -> Result<Caller> {
    cluster.grant(namespace, name, &rules).await?;
    let caller = cluster.host()?.with_header("impersonate-user", name)?;
    eventually("the role to be in force", TIMEOUT, async || {
        caller
            .get(&scope.path("EvictionHook", ""))
            .await?
            .expect(200)
            .map(Some)
    })
    .await?;
    Ok(caller)
}

fn is_refused(response: &Response) -> Result<()> {
    let error = response.expect(403)?.to_string();
    let names_pods_or_nodes = [
        "cannot delete resource \\\"pods",
        "cannot maintain resource \\\"nodes",
    ];
    ensure!(names_pods_or_nodes.iter().any(|it| error.contains(it)), "{error}");
    Ok(())
}

/// The path of a request whose interceptor is active.
async fn intercepted(scope: &Scope) -> Result<String> {
    let guarded = scope
        .create(pod("guarded").unscheduled().intercepted_by(GUARD))
        .await?;
    let request = path_of(&scope.request_eviction(&guarded).await?);
    scope.until(&request, |it| is_active(it, GUARD)).await?;
    Ok(request)
}

#[tokio::test]
async fn no_write_of_any_kind_passes() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let scope = cluster.scope("wildcard").await?;
    let elector = user(&cluster, &scope, "elector", "", json!([wildcard()])).await?;
    let label = json!({}).label("changed", "yes");
    let status = json!({"status": {"conditions": [
        {"type": "example.com/Mine", "status": "True", "reason": "Test", "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"},
    ]}});
    for object in [
        hook("wildcard", json!({"wait": {}})).namespace(&scope.name),
        interceptor("wildcard.example.com", "wildcard"),
        idle_maintenance("wildcard", "none"),
        rollout("wildcard", "none").spec(json!({"paused": true})),
    ] {
        is_refused(&elector.post(&collection_of(&object), &object).await?)?;
        let path = path_of(&cluster.create(object).await?);
        elector.get(&path).await?.expect(200)?;
        is_refused(&elector.patch(&path, MERGE_PATCH, &label).await?)?;
        is_refused(
            &elector
                .patch(&format!("{path}/status"), MERGE_PATCH, &status)
                .await?,
        )?;
        is_refused(&elector.delete(&path).await?)?;
        cluster.delete_and_wait(&path).await?;
    }
    let request = intercepted(&scope).await?;
    let mut entries = scope.get(&request).await?["status"]["interceptors"].take();
    let time = json!(now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string());
    for field in ["startTime", "heartbeatTime", "completionTime"] {
        entries[0][field] = time.clone();
    }
    for patch in [status, json!({"status": {"interceptors": entries}})] {
        is_refused(
            &elector
                .patch(&format!("{request}/status"), MERGE_PATCH, &patch)
                .await?,
        )?;
    }
    is_refused(&elector.delete(&request).await?)?;
    scope.remove().await
}

#[tokio::test]
async fn an_interceptor_an_owner_of_pods_and_kubernetes_controllers_go_on() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let scope = cluster.scope("wildcard-kept").await?;
    let by_name = json!([{
        "apiGroups": ["coordination.k8s.io"], "resources": ["evictioninterceptors"], "resourceNames": [GUARD], "verbs": ["intercept"],
    }]);
    cluster.grant("", "elected-guard", &by_name).await?;
    let caller = user(
        &cluster,
        &scope,
        "elected-guard",
        &scope.name,
        json!([wildcard()]),
    )
    .await?;
    let (name, path) = (GUARD, intercepted(&scope).await?);
    let actor = Actor { caller, name, path };
    actor.begin("saving", &json!({})).await?;
    actor.complete().await?;

    let pods = json!({"apiGroups": [""], "resources": ["pods"], "verbs": ["delete"]});
    let owner = user(
        &cluster,
        &scope,
        "elected-owner",
        &scope.name,
        json!([wildcard(), pods]),
    )
    .await?;
    let kept = hook("kept", json!({"wait": {}}));
    owner
        .post(&scope.path("EvictionHook", ""), &kept)
        .await?
        .expect(201)?;

    // The garbage collector and the namespace controller have wildcards.
    let parent = scope.create(object("ConfigMap", "parent")).await?;
    let child = scope.create(kept.named("child").owned_by(&parent)).await?;
    scope.delete(&path_of(&parent)).await?;
    scope.slow().gone(&path_of(&child)).await?;
    scope
        .slow()
        .delete_and_wait(&scope.path("Namespace", &scope.name))
        .await
}
