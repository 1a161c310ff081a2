//! Drains that would go well without Drydock, and must go as well with it. The unit tests of the bridge have the rules.

use anyhow::{Result, ensure};
use drydock_tests::calls::Caller;
use drydock_tests::clients::{Protocol, eventually};
use serde_json::{Value, json};

use crate::bridge::drains::{deletion_by, one_replica};
use crate::bridge::{SURGER, bridged_scope, evict, evict_until_requested, would_wait};
use crate::fixture::{
    Actor, Answer, Build as _, Cluster, GUARD, SURGE, Scope, TIMEOUT, Webhook, deployment, is_active,
    is_terminating, name, node, path_of, request_of,
};

const DETACHED: &str = "evictionrequest.coordination.k8s.io/surged";
const EVICTOR: &str = "imperative-eviction.k8s.io";
const SURGE_TIMEOUT: &str = "evictionrequest.coordination.k8s.io/surge-timeout";

/// Runs a single replica on a node that has no room for another, marks the node, and has the pod surged. Returns the pod.
async fn surging_without_room(scope: &Scope, marks: Value) -> Result<Value> {
    let full = json!({"status": {"allocatable": {"pods": "1"}, "capacity": {"pods": "1"}}});
    let node = path_of(&scope.add_node(node(&scope.name).with(full)).await?);
    let web = deployment("web", 1)
        .annotation(SURGE, "always")
        .annotation(SURGE_TIMEOUT, "10m");
    scope.create(web).await?;
    let web = scope.ready_pods(1).await?.remove(0);
    // The bridge lets a pod pass that its cache does not show as ready yet.
    would_wait(scope, name(&web), SURGER).await?;
    scope.patch(&node, marks).await?;
    evict_until_requested(scope, name(&web)).await?;
    scope.shows(&path_of(&web), DETACHED).await?;
    Ok(web)
}

async fn time_out(scope: &Scope) -> Result<()> {
    let timeout = json!({}).annotation(SURGE_TIMEOUT, "1s");
    scope
        .patch(&scope.path("Deployment", "web"), timeout)
        .await
        .map(drop)
}

fn cordon() -> Value {
    json!({"spec": {"unschedulable": true}})
}

fn with_taint(taint: Option<Value>) -> Value {
    let mut taints = Scope::taints();
    if let Some(all) = taints.as_array_mut() {
        all.extend(taint);
    }
    json!({"spec": {"taints": taints}})
}

/// Waits until the pod is its ReplicaSet's only one again.
async fn stays(scope: &Scope, pod: &Value) -> Result<()> {
    let is_alone = |list: &Value| matches!(list["items"].as_array().map(Vec::as_slice), Some([one]) if one["metadata"]["labels"][DETACHED].is_null());
    let pods = scope.until(&scope.path("Pod", ""), is_alone).await?;
    let left = &pods["items"][0];
    ensure!(name(left) == name(pod) && !is_terminating(left), "{left}");
    Ok(())
}

#[tokio::test]
async fn an_uncordon_cancels_a_surge_that_has_no_deadline() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let scope = bridged_scope(&cluster, "bridge-uncordon").await?;
    let web = surging_without_room(&scope, cordon()).await?;
    scope.set_unschedulable(&scope.name, false).await?;
    scope.becomes(&request_of(&web), "Canceled").await?;
    stays(&scope, &web).await?;
    scope.remove().await
}

#[tokio::test]
async fn a_surge_that_cluster_autoscaler_has_left_behind_keeps_the_pod_if_it_fails() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let scope = bridged_scope(&cluster, "bridge-postponed").await?;
    let taint = json!({"key": "ToBeDeletedByClusterAutoscaler", "effect": "NoSchedule"});
    let web = surging_without_room(&scope, with_taint(Some(taint))).await?;
    scope
        .patch(&scope.path("Node", &scope.name), with_taint(None))
        .await?;
    time_out(&scope).await?;
    scope.becomes(&request_of(&web), "Canceled").await?;
    stays(&scope, &web).await?;
    scope.remove().await
}

#[tokio::test]
async fn a_surge_does_not_count_on_an_unready_replacement_whose_eviction_has_passed() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let scope = bridged_scope(&cluster, "bridge-doomed").await?;
    let web = surging_without_room(&scope, cordon()).await?;
    let is_new = |pod: &&Value| name(pod) != name(&web);
    let new = eventually("the replacement", TIMEOUT, async || {
        Ok(scope.pods().await?.iter().find(is_new).cloned())
    })
    .await?;
    evict_until_requested(&scope, name(&new)).await?;
    scope
        .until(&request_of(&new), |request| is_active(request, EVICTOR))
        .await?;
    // Its eviction would pass now, and it becomes ready first.
    scope.set_ready(&new, true).await?;
    // The surge has seen that when it no longer waits for this pod to be scheduled.
    scope
        .shows(&request_of(&web), "Waiting for a replacement to be created")
        .await?;
    eventually("the next attempt to pass", TIMEOUT, async || {
        evict(&scope, name(&new)).await?.expect(201).map(Some)
    })
    .await?;
    scope.gone(&path_of(&new)).await?;
    ensure!(is_active(&scope.get(&request_of(&web)).await?, SURGER));
    scope.remove().await
}

#[tokio::test]
async fn after_a_timeout_only_the_next_attempt_evicts_the_pod() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let scope = bridged_scope(&cluster, "bridge-unasked").await?;
    let web = surging_without_room(&scope, cordon()).await?;
    time_out(&scope).await?;
    let request = scope
        .until(&request_of(&web), |request| is_active(request, EVICTOR))
        .await?;
    // The write that makes it active would have the intent to evict.
    ensure!(
        request["status"]["podEvictionStatus"]["lastAttemptTime"].is_null(),
        "{request}"
    );
    stays(&scope, &web).await?;
    eventually("the next attempt to pass", TIMEOUT, async || {
        evict(&scope, name(&web)).await?.expect(201).map(Some)
    })
    .await?;
    scope.remove().await
}

#[tokio::test]
async fn a_pod_with_nothing_to_wait_for_passes_without_a_request() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let scope = bridged_scope(&cluster, "bridge-unsurged").await?;
    let web = deployment("web", 1)
        .annotation(SURGE, "true")
        .spec(json!({"strategy": {"type": "Recreate"}}));
    let web = one_replica(&scope, web).await?;
    scope.set_unschedulable("bridge-unsurged-a", true).await?;
    // The bridge rejects an eviction while it cannot read the pod in time.
    eventually("the eviction to pass", TIMEOUT, async || {
        evict(&scope, name(&web)).await?.expect(201).map(Some)
    })
    .await?;
    assert_eq!(scope.caller.get(&request_of(&web)).await?.status, 404);
    scope.remove().await
}

#[tokio::test]
async fn a_forged_review_does_not_shorten_the_grace_period() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let scope = bridged_scope(&cluster, "bridge-forged").await?;
    let web = deployment("web", 1)
        .intercepted_by(GUARD)
        .pod_spec(json!({"terminationGracePeriodSeconds": 30}));
    let web = one_replica(&scope, web).await?;
    scope.set_unschedulable("bridge-forged-a", true).await?;
    let review = json!({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "request": {
        "uid": "forged", "resource": {"resource": "pods"}, "subResource": "eviction", "operation": "CREATE",
        "namespace": scope.name, "name": name(&web), "object": {"deleteOptions": {"gracePeriodSeconds": 1}},
    }});
    // Whoever may read webhook configurations knows the path.
    let path = drydock_tests::cluster::secret_path(drydock_drain::webhooks::AdmissionWebhook::EVICTIONS);
    let stranger = Caller::new(cluster.drydock.controller_client(None, Protocol::Http1)?);
    let forge = async {
        eventually("the request", TIMEOUT, async || {
            stranger.post(&path, &review).await?.expect(200)?;
            scope.get(&request_of(&web)).await.map(Some)
        })
        .await?;
        let actor = Actor::new(&scope, GUARD, &request_of(&web));
        actor.begin("saving", &json!({})).await?;
        actor.complete().await
    };
    let (deleted, _) = Box::pin(deletion_by(&scope, &web, forge)).await?;
    assert_eq!(deleted["metadata"]["deletionGracePeriodSeconds"], 30);
    scope.remove().await
}

#[tokio::test]
async fn a_webhook_that_rewrites_an_older_pod_is_named_as_the_cause_of_the_wait() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let scope = bridged_scope(&cluster, "bridge-rewritten").await?;
    scope.add_node(node(&scope.name)).await?;
    scope
        .create(deployment("web", 1).annotation(SURGE, "always"))
        .await?;
    let web = scope.ready_pods(1).await?.remove(0);
    would_wait(&scope, name(&web), SURGER).await?;
    let webhook = Webhook::start_with(&cluster, "bridge-rewritten", Answer::Allow, 10).await?;
    let configuration = webhook.mutate_pod_updates(&cluster).await?;
    webhook.answer(Answer::RewriteImage);
    eventually("the webhook", TIMEOUT, async || {
        let updated = scope
            .patch(
                &format!("{}?dryRun=All", path_of(&web)),
                json!({}).label("a", "b"),
            )
            .await?;
        Ok((updated["spec"] != web["spec"]).then_some(()))
    })
    .await?;
    eventually("the cause", TIMEOUT, async || {
        let answer = evict(&scope, name(&web)).await?.expect(429)?.to_string();
        ensure!(answer.contains("a mutating webhook"), "{answer}");
        Ok(Some(()))
    })
    .await?;
    scope
        .shows(&request_of(&web), "limit that webhook to CREATE")
        .await?;
    cluster.delete(&configuration).await?;
    scope.shows(&request_of(&web), "Replaced").await?;
    scope.remove().await
}
