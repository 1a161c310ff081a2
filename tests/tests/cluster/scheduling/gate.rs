//! DaemonSet pods in a drain, with the scheduling gate.

use anyhow::{Context as _, Result, ensure};
use drydock_tests::clients::eventually;
use drydock_tests::cluster::{Part, Webhooks};
use rustix::process::Signal;
use serde_json::{Value, json};

use super::{counted, restart, with_webhooks};
use crate::fixture::{
    Actor, Build as _, Cluster, GUARD, Scope, TIMEOUT, is_terminating, is_true, node, object, path_of,
    record, request_of, signal, texts, workload,
};
use crate::plugin::Plugin;

/// The name of the gate, and the key of the taint.
const DRAIN: &str = "nodemaintenance.coordination.k8s.io/drain";
const OPT_IN: &str = "evictionrequest.coordination.k8s.io/drain";

fn daemon_set(name: &str) -> Value {
    workload("DaemonSet", name, 0)
}

fn tolerant(name: &str, opt_in: &str) -> Value {
    let everything = json!({"tolerations": [{"operator": "Exists"}]});
    daemon_set(name)
        .pod_spec(everything)
        .pod_annotation(OPT_IN, opt_in)
}

async fn one_node(cluster: &Cluster, name: &str) -> Result<Scope> {
    let scope = cluster.scope(name).await?;
    scope.add_node(node(name)).await?;
    Ok(scope)
}

/// Waits until the pods are exactly these, as `APP` if ready and as `APP gated`.
async fn pods_are(scope: &Scope, expected: &[&str]) -> Result<()> {
    eventually(&format!("{expected:?}"), TIMEOUT, async || {
        let state = |pod: &Value| {
            let app = pod["metadata"]["labels"]["app"].as_str().unwrap_or_default();
            if texts(&pod["spec"]["schedulingGates"], "/name").contains(&DRAIN) {
                format!("{app} gated")
            } else if is_true(pod, "Ready") && !is_terminating(pod) {
                app.to_owned()
            } else {
                format!("{app} changing")
            }
        };
        let mut found: Vec<String> = scope.pods().await?.iter().map(state).collect();
        found.sort();
        ensure!(found == expected, "{found:?}");
        Ok(Some(()))
    })
    .await
}

async fn pod_of(scope: &Scope, app: &str) -> Result<Value> {
    let mut pods = scope.pods().await?.into_iter();
    pods.find(|pod| pod["metadata"]["labels"]["app"] == app)
        .context("a pod of the DaemonSet")
}

async fn is_tainted(scope: &Scope) -> Result<bool> {
    let node = scope.get(&scope.path("Node", &scope.name)).await?;
    Ok(texts(&node["spec"]["taints"], "/key").contains(&DRAIN))
}

#[tokio::test]
async fn each_daemon_set_leaves_at_its_step_and_the_others_keep_running() -> Result<()> {
    with_webhooks(async |cluster, _| {
        let scope = one_node(cluster, "gate-steps").await?;
        scope
            .apply(object("PriorityClass", "gate-late").with(json!({"value": 5000})))
            .await?;
        for daemon_set in [
            daemon_set("early"),
            tolerant("logs", "true"),
            daemon_set("late").pod_spec(json!({"priorityClassName": "gate-late"})),
            tolerant("network", "yes"),
            daemon_set("slow").intercepted_by(GUARD),
        ] {
            scope.create(daemon_set).await?;
        }
        let all = ["early", "late", "logs", "network", "slow"];
        pods_are(&scope, &all).await?;
        scope.event("network", "InvalidAnnotation").await?;
        let (network, slow) = (pod_of(&scope, "network").await?, pod_of(&scope, "slow").await?);
        let drain = scope
            .drain(json!({"drainPlan": [{"podType": "DaemonSet", "podPriority": 1000}]}))
            .await?;

        let first_step = ["early gated", "late", "logs gated", "network", "slow"];
        pods_are(&scope, &first_step).await?;
        ensure!(!is_tainted(&scope).await?);
        scope
            .delete_and_wait(&path_of(&pod_of(&scope, "late").await?))
            .await?;
        pods_are(&scope, &first_step).await?;

        let actor = Actor::new(&scope, GUARD, &request_of(&slow));
        actor.begin("flushing", &json!({})).await?;
        actor.complete().await?;
        scope.becomes(&drain, "Drained").await?;
        pods_are(&scope, &["logs gated", "network"]).await?;
        ensure!(is_tainted(&scope).await?);
        counted(cluster, r#"action="deleted""#).await?;

        scope
            .patch(&drain, json!({"spec": {"stage": "Complete"}}))
            .await?;
        pods_are(&scope, &all).await?;
        scope.get(&path_of(&network)).await?;
        scope.remove().await
    })
    .await
}

/// A drained node with one gated pod.
async fn drained(cluster: &Cluster, name: &str) -> Result<Scope> {
    let scope = one_node(cluster, name).await?;
    scope.create(tolerant("logs", "true")).await?;
    pods_are(&scope, &["logs"]).await?;
    scope.becomes(&scope.drain(json!({})).await?, "Drained").await?;
    pods_are(&scope, &["logs gated"]).await?;
    Ok(scope)
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn gates_are_removed_without_the_server_without_the_controller_and_when_turned_off() -> Result<()> {
    with_webhooks(async |cluster, webhooks| {
        let (uncordoned, forced, turned_off) = tokio::try_join!(
            drained(cluster, "gate-uncordon"),
            drained(cluster, "gate-force"),
            drained(cluster, "gate-off"),
        )?;
        let plugin = Plugin::new(cluster).await?;
        cluster.drydock.kill_part(Part::ApiServer);
        cluster.set_unschedulable(&uncordoned.name, false).await?;
        pods_are(&uncordoned, &["logs"]).await?;

        cluster.drydock.stop_part(Part::Controller).await?;
        plugin.ok("release gate-force --force").await?;
        pods_are(&forced, &["logs"]).await?;
        pods_are(&turned_off, &["logs gated"]).await?;

        cluster.drydock.start_part(Part::ApiServer).await?;
        cluster.drydock.available().await?;
        webhooks.remove(&cluster.kubectl()).await?;
        restart(cluster, &[]).await?;
        pods_are(&turned_off, &["logs"]).await?;
        let node = turned_off.path("Node", &turned_off.name);
        cluster
            .until(&node, |node| record(node)["usesGate"].is_null())
            .await?;
        tokio::try_join!(uncordoned.remove(), forced.remove(), turned_off.remove()).map(drop)
    })
    .await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn pods_are_created_and_the_taint_takes_over_while_the_webhook_does_not_answer() -> Result<()> {
    with_webhooks(async |cluster, _| {
        let scope = one_node(cluster, "gate-outage").await?;
        let controller = cluster.drydock.process_id(Part::Controller);
        signal(controller, Signal::STOP)?;
        scope.create(daemon_set("frozen")).await?;
        let created = pods_are(&scope, &["frozen"]).await;
        cluster.drydock.kill_part(Part::Controller);
        created?;
        scope.create(daemon_set("killed")).await?;
        pods_are(&scope, &["frozen", "killed"]).await?;

        // The controller relies on a webhook that kube-apiserver does not call.
        let configuration = scope.path("MutatingWebhookConfiguration", "drydock-daemonset-gate");
        cluster.delete(&configuration).await?;
        restart(cluster, &Webhooks::FLAGS).await?;
        // It holds the drain at the step, so that the evicted pods have the time to come back.
        let slow = daemon_set("slow").intercepted_by(GUARD);
        scope.create(slow).await?;
        pods_are(&scope, &["frozen", "killed", "slow"]).await?;
        scope.drain(json!({})).await?;
        eventually("the taint", TIMEOUT, async || {
            Ok(is_tainted(&scope).await?.then_some(()))
        })
        .await?;
        pods_are(&scope, &["slow"]).await?;
        scope.remove().await
    })
    .await
}
