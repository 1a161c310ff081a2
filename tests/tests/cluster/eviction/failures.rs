//! Evictions that fail, and evictions that must not happen, on a real control plane.

use anyhow::{Context as _, Result, ensure};
use drydock_tests::calls::MERGE_PATCH;
use drydock_tests::clients::eventually;
use drydock_tests::cluster::Part;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::fixture::{
    Answer, Cluster, TIMEOUT, Webhook, condition, eviction_request, is_cordoned, is_true, node, path_of, pod,
    request_of, requests_of, signal, text,
};

/// Creates a pod that stays pending and a request for it. Returns the path of the request.
async fn request(cluster: &Cluster, namespace: &str, name: &str) -> Result<String> {
    let uid = cluster.pod(namespace, name).await?;
    Ok(path_of(
        &cluster.create(eviction_request(namespace, name, &uid)).await?,
    ))
}

fn refusals(request: &Value) -> u64 {
    request["status"]["podEvictionStatus"]["failedAPIEvictionCounter"]
        .as_u64()
        .unwrap_or_default()
}

/// Whether the request is blocked by the webhook, with this text, after more than so many refusals.
fn is_refused(request: &Value, text: &str, more_than: u64) -> bool {
    let blocked = condition(request, "Blocked");
    blocked.is_ok_and(|blocked| {
        blocked["status"] == "True"
            && blocked["reason"] == "Webhook"
            && blocked["message"]
                .as_str()
                .is_some_and(|message| message.contains(text))
    }) && refusals(request) > more_than
}

#[tokio::test]
async fn a_webhook_that_denies_fails_or_hangs_holds_the_pod_with_its_text() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let namespace = cluster.namespace("evictions-webhook").await?;
    let webhook = Webhook::start(&cluster, &namespace, Answer::Deny).await?;
    let path = request(&cluster, &namespace, "web").await?;
    let denied = cluster
        .until(&path, |request| {
            is_refused(request, "denied the request: not today", 0)
        })
        .await?;
    let since = condition(&denied, "Blocked")?["lastTransitionTime"].clone();
    let row = cluster
        .kubectl()
        .ok(&["get", "er", "-n", &namespace, "--no-headers"])
        .await?;
    ensure!(row.contains("Blocked"), "{row}");

    let mut last = denied;
    for (answer, text) in [
        (Answer::Fail, "failed calling webhook"),
        (Answer::Hang, "context deadline exceeded"),
    ] {
        webhook.answer(answer);
        let before = refusals(&last);
        last = cluster
            .until(&path, |request| is_refused(request, text, before))
            .await?;
    }
    assert_eq!(condition(&last, "Blocked")?["lastTransitionTime"], since);
    // Every attempt was told before the next one, and each was announced.
    let attempts = &last["status"]["podEvictionStatus"];
    ensure!(
        attempts["lastAttemptTime"].is_string() && attempts["nextAttemptTime"].is_string(),
        "{attempts}"
    );
    let calls = u64::try_from(webhook.calls())?;
    ensure!(
        (refusals(&last)..=refusals(&last) + 1).contains(&calls),
        "{calls} calls and {} refusals",
        refusals(&last)
    );

    webhook.answer(Answer::Allow);
    let evicted = cluster.becomes(&path, "Evicted").await?;
    assert_eq!(condition(&evicted, "Blocked")?["status"], "False");
    webhook.remove(&cluster).await
}

/// The result is written more than ten seconds after the attempt began, and the server accepts it.
#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_webhook_that_takes_twelve_seconds_is_told_and_counted() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let namespace = cluster.namespace("evictions-slow").await?;
    let webhook = Webhook::start_with(&cluster, &namespace, Answer::DenyLate, 14).await?;
    let path = request(&cluster, &namespace, "web").await?;
    let denied = cluster
        .until(&path, |request| {
            is_refused(request, "denied the request: not today", 0)
        })
        .await?;
    webhook.answer(Answer::Allow);
    assert_eq!(refusals(&denied), 1);
    cluster.becomes(&path, "Evicted").await?;
    webhook.remove(&cluster).await
}

/// Two unreachable webhooks with the default timeout delay each write as long. `kubectl drain` passes them.
#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_drain_passes_a_webhook_that_fails_open_after_twenty_seconds() -> Result<()> {
    const NAME: &str = "fails-open";
    let cluster = Cluster::shared().await?;
    let scope = cluster.scope(NAME).await?;
    let node = scope.add_node(node(NAME)).await?;
    let pod = scope.run(pod(NAME)).await?;
    let webhook = Webhook::start_with(&cluster, NAME, Answer::Allow, 20).await?;
    webhook.fail_open_for(&cluster, NAME).await?;
    eventually("a review of the node", TIMEOUT, async || {
        cluster.patch(&path_of(&node), json!({})).await?;
        Ok((webhook.calls() > 0).then_some(()))
    })
    .await?;
    webhook.answer(Answer::Hang);

    let drain = scope.drain(json!({})).await?;
    scope.slow().until(&path_of(&node), is_cordoned).await?;
    let evicted = scope.slow().becomes(&request_of(&pod), "Evicted").await?;
    assert_eq!(refusals(&evicted), 0, "{evicted}");
    scope.slow().becomes(&drain, "Drained").await?;
    webhook.remove(&cluster).await
}

#[tokio::test]
async fn an_eviction_takes_three_writes() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let namespace = cluster.namespace("evictions-writes").await?;
    let host = cluster.host()?;
    let uid = cluster.pod(&namespace, "web").await?;
    let mut object = eviction_request(&namespace, "web", &uid);
    object["metadata"]["annotations"] = json!({
        "argocd.argoproj.io/sync-options": "Prune=false",
        "argocd.argoproj.io/compare-options": "IgnoreExtraneous",
    });
    object["metadata"]["labels"] = json!({"velero.io/exclude-from-backup": "true"});
    let list = requests_of(&namespace);
    let version = host.get(&list).await?.expect(200)?["metadata"]["resourceVersion"].clone();
    let version = version.as_str().context("a version")?;
    let mut watch = host
        .watch(&format!("{list}?watch=true&resourceVersion={version}"))
        .await?;
    host.post(&list, &object).await?.expect(201)?;
    let mut states = Vec::new();
    loop {
        let event = watch.event().await?;
        let object = &event["object"];
        states.push(object["status"].clone());
        if is_true(object, "Evicted") {
            break;
        }
    }
    ensure!(states.len() == 3, "{states:?}");
    let intent = &states[1];
    assert_eq!(
        intent["activeInterceptors"],
        json!(["imperative-eviction.k8s.io"])
    );
    ensure!(
        intent["podEvictionStatus"]["lastAttemptTime"].is_string(),
        "{intent}"
    );
    Ok(())
}

/// Stops the controller while no eviction is in flight, and withdraws the request. Returns the time of its next attempt.
async fn stop_and_withdraw_between_attempts(cluster: &Cluster, path: &str) -> Result<String> {
    let controller = cluster.drydock.process_id(Part::Controller);
    eventually("a pause between two attempts", TIMEOUT, async || {
        let request = cluster.get(path).await?;
        ensure!(is_refused(&request, "not today", 0), "{request}");
        let due = text(&request["status"]["podEvictionStatus"]["nextAttemptTime"])?;
        signal(controller, Signal::STOP)?;
        // An attempt begins with a write, so this conflicts if one has begun.
        let withdrawn = json!({
            "metadata": {"resourceVersion": request["metadata"]["resourceVersion"]}, "spec": {"requesters": []},
        });
        let written = cluster.patch(path, withdrawn).await;
        if written.is_err() {
            signal(controller, Signal::CONT)?;
        }
        written.map(|_| Some(due))
    })
    .await
}

#[tokio::test]
async fn a_canceled_request_is_not_carried_out_after_the_server_or_the_controller_was_away() -> Result<()> {
    let cluster = Cluster::exclusive().await?;
    let namespace = cluster.namespace("evictions-canceled").await?;
    let webhook = Webhook::start(&cluster, &namespace, Answer::Deny).await?;
    let host = cluster.host()?;
    let (drydock, log) = (&cluster.drydock, cluster.drydock.log(Part::Controller));

    // While the server is away nothing is evicted, although the host would let the pod go.
    let path = request(&cluster, &namespace, "away").await?;
    cluster
        .until(&path, |request| is_refused(request, "not today", 0))
        .await?;
    drydock.kill_part(Part::ApiServer);
    let is_failure =
        |line: &&str| line.contains("reconciling an eviction request failed") && line.contains(&namespace);
    let failures = || std::fs::read_to_string(&log).map(|log| log.lines().filter(is_failure).count());
    let one_more_failure = async || {
        let before = failures()?;
        eventually("an attempt to fail without the server", TIMEOUT, async || {
            Ok((failures()? > before).then_some(()))
        })
        .await
    };
    // After this no eviction is in flight.
    one_more_failure().await?;
    webhook.answer(Answer::Allow);
    let calls = webhook.calls();
    one_more_failure().await?;
    assert_eq!(webhook.calls(), calls, "evicted without the server");
    cluster
        .get(&format!("/api/v1/namespaces/{namespace}/pods/away"))
        .await?;

    // Cancellations that the controller has not seen: it is stopped while they are written.
    webhook.answer(Answer::Deny);
    drydock.start_part(Part::ApiServer).await?;
    drydock.available().await?;
    let withdrawn = json!({ "spec": { "requesters": [] } });
    host.patch(&path, MERGE_PATCH, &withdrawn).await?.expect(200)?;
    cluster.becomes(&path, "Canceled").await?;
    let path = request(&cluster, &namespace, "unseen").await?;
    let due = stop_and_withdraw_between_attempts(&cluster, &path).await?;
    webhook.answer(Answer::Allow);
    let calls = webhook.calls();
    let waited = eventually("the next attempt to be due", TIMEOUT, async || {
        Ok((host.get(&path).await?.time()? > due).then_some(()))
    })
    .await;
    signal(drydock.process_id(Part::Controller), Signal::CONT)?;
    waited?;
    cluster.becomes(&path, "Canceled").await?;
    assert_eq!(webhook.calls(), calls, "evicted after its cancellation");
    cluster
        .get(&format!("/api/v1/namespaces/{namespace}/pods/unseen"))
        .await?;
    webhook.remove(&cluster).await
}
