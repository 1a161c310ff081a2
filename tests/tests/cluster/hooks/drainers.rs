//! Hooks with `kubectl drain`, with rollouts, and with other interceptors.

use anyhow::{Result, ensure};
use drydock_tests::clients::eventually;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use serde_json::json;

use super::app::{App, DB, hook, members};
use crate::bridge::{bridged_scope, drain, evict};
use crate::fixture::{
    Build as _, Cluster, SURGE, TIMEOUT, deployment, name, path_of, pdb, request_of, rollout, text,
};

#[tokio::test]
async fn kubectl_drain_runs_the_job_and_does_not_evict_its_pod() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let mut app = App::new(&cluster, bridged_scope(&cluster, "hook-bridge").await?).await?;
    let pods = app.deploy(members(2)).await?;
    app.install_job("nobody", json!({})).await?;
    let operate = async {
        for _ in &pods {
            let runner = app.runner().await?;
            // As any client, it asks again if the bridge could not write the request in time.
            eventually("the request of the Job's pod", TIMEOUT, async || {
                let status = evict(&app, name(&runner)).await?.expect(429)?;
                ensure!(
                    status.to_string().contains("evacuation: waiting for hook db"),
                    "{status}"
                );
                Ok(Some(()))
            })
            .await?;
            app.shows(&request_of(&runner), "Waiting for Job").await?;
            app.end(&runner, "Succeeded").await?;
        }
        Ok(())
    };
    let (kubectl, node) = (cluster.kubectl(), app.node("a"));
    let arguments = [node.as_str()];
    let (output, ()) = tokio::try_join!(drain(&kubectl, &arguments), operate)?;
    ensure!(output.status.success(), "{output:?}");
    app.is_clean(0).await?;
    assert_eq!(app.evictions(&pods, 1).await?.len(), 2);
    app.remove().await
}

#[tokio::test]
async fn while_a_member_hands_over_its_disruption_is_not_given_to_another() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let mut app = App::new(&cluster, bridged_scope(&cluster, "hook-claim").await?).await?;
    let pods = app.deploy(members(3)).await?;
    app.protect(pdb(DB, "maxUnavailable", 1), 3).await?;
    // The other members have no interceptor, so nothing else holds their evictions.
    let leader = json!({"matchLabels": {"statefulset.kubernetes.io/pod-name": name(&pods[0])}});
    app.install_job("nobody", json!({"podSelector": leader})).await?;
    app.request_eviction(&pods[0]).await?;
    let runner = app.runner().await?;
    // The bridge reads the node first, and gives another reason if that is slow.
    let answer = eventually("the bridge to decide", TIMEOUT, async || {
        let answer = evict(&app, name(&pods[1])).await?;
        ensure!(!answer.text().contains("cannot read"), "{}", answer.text());
        Ok(Some(answer))
    })
    .await?;
    let rejection = answer.expect(429)?;
    ensure!(
        rejection
            .to_string()
            .contains("would violate the pod's disruption budget"),
        "{rejection}"
    );
    app.end(&runner, "Succeeded").await?;
    app.evicted(&pods[0]).await?;
    eventually("the next member to pass", TIMEOUT, async || {
        evict(&app, name(&pods[1])).await?.expect(201).map(Some)
    })
    .await?;
    app.remove().await
}

#[tokio::test]
async fn a_hook_expects_to_finish_no_later_than_a_requesters_deadline() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let mut app = App::new(&cluster, cluster.scope("hook-deadline").await?).await?;
    let pods = app.deploy(members(1)).await?;
    app.install(hook(DB, json!({"wait": {}, "timeoutSeconds": 3600})))
        .await?;
    let request = app.request_eviction(&pods[0]).await?;
    let (path, mut requester) = (path_of(&request), request["spec"]["requesters"][0].clone());
    app.shows(&path, "Waiting for the pod").await?;
    let created: Timestamp = text(&request["metadata"]["creationTimestamp"])?.parse()?;
    requester["deadline"] = json!(created + SignedDuration::from_mins(10));
    app.patch(&path, json!({"spec": {"requesters": [requester]}}))
        .await?;
    app.until(&path, |request| {
        request["status"]["interceptors"][0]["expectedFinishTime"] == requester["deadline"]
    })
    .await?;
    app.remove().await
}

#[tokio::test]
async fn a_rollout_waits_for_a_wait_hook() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let mut app = App::new(&cluster, cluster.scope("hook-rollout").await?).await?;
    let pods = app.deploy(members(1)).await?;
    app.install(hook(
        DB,
        json!({"wait": {"until": "!('busy' in pod.metadata.labels)"}}),
    ))
    .await?;
    app.patch(&path_of(&pods[0]), json!({}).label("busy", "yes"))
        .await?;
    // Members are older than their rollout, and creation times are whole seconds.
    let youngest = text(&app.get(&app.path("Node", &app.node("b"))).await?["metadata"]["creationTimestamp"])?;
    let is_later = async || Ok((app.caller.get("/livez").await?.time()? > youngest).then_some(()));
    eventually("the next second", TIMEOUT, is_later).await?;
    let action = json!({"action": {"external": {"until": "Completed"}}, "maxUnavailable": 2});
    app.create(rollout(&app.name, &app.name).spec(action)).await?;
    let request = app.shows(&request_of(&pods[0]), "Waiting for `").await?;
    ensure!(
        request["status"]["interceptors"][0]["expectedFinishTime"].is_string(),
        "{request}"
    );
    app.stays(&pods[0]).await?;
    app.patch(
        &path_of(&pods[0]),
        json!({"metadata": {"labels": {"busy": null}}}),
    )
    .await?;
    app.evicted(&pods[0]).await?;
    for maintenance in app.selecting("NodeMaintenance").await? {
        app.becomes(&path_of(&maintenance), "Drained").await?;
        app.patch(&path_of(&maintenance), json!({"spec": {"stage": "Complete"}}))
            .await?;
    }
    app.becomes(&app.path("NodeRollout", &app.name), "Complete")
        .await?;
    app.remove().await
}

#[tokio::test]
async fn two_hooks_and_the_stateful_set_interceptor_never_wait_for_each_other() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let mut app = App::new(&cluster, cluster.scope("hook-order").await?).await?;
    let pods = app.deploy(members(3).annotation(SURGE, "true")).await?;
    // The interceptor between the two hooks wants the highest ordinal first, and each hook wants another pod last.
    for (name, priority, last) in [("early", 20_000, "db-2"), ("late", 5000, "db-1")] {
        let last = json!({"matchLabels": {"statefulset.kubernetes.io/pod-name": last}});
        app.install(hook(name, json!({"priority": priority, "group": {"last": last}})))
            .await?;
    }
    for pod in &pods {
        app.request_eviction(pod).await?;
    }
    for pod in &pods {
        let request = app.evicted(pod).await?;
        ensure!(
            request["status"]["targetInterceptors"].as_array().map(Vec::len) == Some(4),
            "{request}"
        );
    }
    app.is_clean(0).await?;
    assert_eq!(app.evictions(&pods, 2).await?[2], "db-2");
    app.remove().await
}

#[tokio::test]
async fn a_surge_opens_a_closed_budget_for_the_hook_of_each_pod() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let mut app = App::new(&cluster, cluster.scope("hook-surge").await?).await?;
    let pods = app.deploy(deployment(DB, 2).annotation(SURGE, "true")).await?;
    app.protect(pdb(DB, "minAvailable", 2), 2).await?;
    app.install_job("default-scheduler", json!({})).await?;
    for pod in &pods {
        app.request_eviction(pod).await?;
    }
    for pod in &pods {
        app.evicted(pod).await?;
    }
    app.is_clean(0).await?;
    assert_eq!(app.evictions(&pods, 2).await?.len(), 2);
    app.remove().await
}
