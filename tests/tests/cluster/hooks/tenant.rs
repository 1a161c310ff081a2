//! A hook gives a tenant with the role `edit` nothing that it does not have already.

use anyhow::{Result, ensure};
use drydock_tests::calls::MERGE_PATCH;
use futures_util::FutureExt as _;
use serde_json::json;
use tokio::net::TcpListener;

use super::app::{App, DB, hook, job_hook, members};
use super::http::{http_hook, member_at};
use crate::fixture::{Build as _, Cluster, maintenance, object, path_of, pod};

#[tokio::test]
async fn a_hook_reaches_no_other_namespace_and_no_address_of_the_host() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let app = App::new(&cluster, cluster.scope("hook-tenant").await?).await?;
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let local = member_at(&app, pod("local"), listener.local_addr()?).await?;
    let host = member_at(
        &app,
        pod("host").spec(json!({"hostNetwork": true})),
        listener.local_addr()?,
    )
    .await?;
    let own = app
        .own(http_hook().spec(json!({"group": {"maxUnavailable": 2}})))
        .await?;
    app.rejects(&own, "AddressRefused").await?;
    for (member, words) in [(&local, "loopback"), (&host, "the host's network")] {
        app.request_eviction(member).await?;
        app.blocked(member, "HookFailed", words).await?;
    }
    ensure!(
        listener.accept().now_or_never().is_none(),
        "a refused address was called"
    );

    for path in [&own, &path_of(&local)] {
        let patch = json!({"status": {"conditions": null}});
        app.tenant
            .patch(&format!("{path}/status"), MERGE_PATCH, &patch)
            .await?
            .expect(403)?;
    }
    let other = cluster.scope("hook-neighbor").await?;
    app.tenant
        .post(&other.path("EvictionHook", ""), &http_hook())
        .await?
        .expect(403)?;
    let neighbor = other.create(pod(DB).unscheduled()).await?;
    let request = other
        .becomes(&path_of(&other.request_eviction(&neighbor).await?), "Evicted")
        .await?;
    ensure!(!request.to_string().contains("hook.drydock"), "{request}");
    other.remove().await?;
    app.remove().await
}

#[tokio::test]
async fn a_job_needs_the_administrators_consent_and_obeys_pod_security() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let mut app = App::new(&cluster, cluster.scope("hook-consent").await?).await?;
    let pods = app.deploy(members(1)).await?;
    // As with a level that is the default of the cluster, the Job itself gets no warning.
    let level = json!({})
        .label("pod-security.kubernetes.io/enforce", "baseline")
        .label("pod-security.kubernetes.io/warn", "privileged");
    app.patch(&app.path("Namespace", &app.name), level).await?;
    let host = json!({"jobTemplate": {"spec": {"template": {"spec": {"hostPID": true}}}}});
    app.own(app.cron_job("nobody").spec(host)).await?;
    let hook = app.own(job_hook(json!({}))).await?;
    app.tenant
        .post(&app.path("RoleBinding", ""), &object("RoleBinding", "mine"))
        .await?
        .expect(403)?;
    app.request_eviction(&pods[0]).await?;
    app.blocked(&pods[0], "HookFailed", "drydock-job-runner").await?;
    app.allow_jobs().await?;
    app.rejects(&hook, "InvalidJobTemplate").await?;
    app.blocked(&pods[0], "HookJobPending", "violates PodSecurity")
        .await?;
    assert_eq!(app.pods().await?.len(), 1);
    app.remove().await
}

#[tokio::test]
async fn an_escalation_ends_a_failing_hook_and_the_wait_for_a_slot() -> Result<()> {
    let cluster = Cluster::shared().await?;
    for (name, policy, step) in [
        ("hook-skip", "Block", "skipInterceptorsAfterSeconds"),
        ("hook-ignore", "Retry", "ignoreBudgetsAfterSeconds"),
    ] {
        let mut app = App::new(&cluster, cluster.scope(name).await?).await?;
        let pods = app.deploy(members(2)).await?;
        let never = json!({"wait": {}, "timeoutSeconds": 1, "onFailure": policy, "group": {}});
        app.install(hook(DB, never)).await?;
        let drain = path_of(&app.create(maintenance(name, &[&app.node("a")])).await?);
        app.shows(&drain, "HookFailed").await?;
        app.shows(&drain, "HookSlot").await?;
        app.patch(&drain, json!({"spec": {"escalation": {step: 0}}}))
            .await?;
        app.becomes(&drain, "Drained").await?;
        for pod in &pods {
            app.evicted(pod).await?;
        }
        app.is_clean(0).await?;
        app.remove().await?;
    }
    Ok(())
}

#[tokio::test]
async fn a_mistaken_or_costly_expression_keeps_the_pod() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let mut app = App::new(&cluster, cluster.scope("hook-mistake").await?).await?;
    let pods = app.deploy(members(1)).await?;
    let marks = json!({})
        .label("leader", "true")
        .annotation("x", &"ab".repeat(50_000));
    app.patch(&path_of(&pods[0]), marks).await?;
    let mistaken = json!({"wait": {"until": "pod.metadata.labels.leader != true"}});
    let own = app.install(hook(DB, mistaken)).await?;
    app.request_eviction(&pods[0]).await?;
    app.blocked(&pods[0], "HookFailed", "cannot compare string with bool")
        .await?;
    let until = |source: &str| json!({"spec": {"wait": {"until": source}}});
    app.patch(
        &own,
        until("pod.metadata.annotations.x.matches('a([ab]{999}){10}[0-9]')"),
    )
    .await?;
    app.blocked(&pods[0], "HookFailed", "cost limit").await?;
    app.stays(&pods[0]).await?;
    app.patch(&own, until("pod.metadata.labels.leader == 'true'"))
        .await?;
    app.evicted(&pods[0]).await?;
    app.remove().await
}
