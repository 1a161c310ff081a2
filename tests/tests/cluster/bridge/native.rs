//! Kubernetes' own eviction controller, whose evictor calls the eviction API, and the node conditions of `kubectl drain`.

use anyhow::{Result, ensure};
use drydock_tests::calls::APPLY_PATCH;
use drydock_tests::cluster::{Component, Options};
use drydock_tests::skip;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};
use tokio::process::Command;

use super::drains::{deletion_by, one_replica};
use crate::bridge::{ASKED, bridged_scope};
use crate::fixture::{
    Actor, Build as _, Cluster, GUARD, SURGE, Scope, condition, deployment, interceptor, is_terminating,
    name, node, object, path_of, pod, request_of, text,
};

const TOO_OLD: &str = "needs Kubernetes 1.38";
const GATE: &str = "--feature-gates=EvictionRequestAPI=true";
const API_VERSION: &str = "lifecycle.k8s.io/v1alpha1";
const RESPONDER: &str = "example.com/saver";

fn is_too_old() -> bool {
    Options::default().minor_release() < "1.38"
}

/// Creates Kubernetes' request for the eviction of a pod, and returns its path.
async fn request_natively(scope: &Scope, pod: &Value) -> Result<String> {
    let target = json!({"pod": {"name": name(pod), "uid": pod["metadata"]["uid"]}});
    let spec = json!({"target": target, "requester": "example.com/test", "intent": "Eviction"});
    let request = json!({"apiVersion": API_VERSION, "kind": "EvictionRequest", "spec": spec});
    Ok(path_of(&scope.create(request.named(name(pod))).await?))
}

/// The pod waits for its hook and for its replacement, and Kubernetes' request ends.
async fn gets_a_hook_and_a_surge(scope: &Scope, is_cordoned: bool) -> Result<()> {
    let web = one_replica(scope, deployment("web", 1).annotation(SURGE, "true")).await?;
    let hook = json!({
        "podSelector": {"matchLabels": {"app": "web"}}, "wait": {"until": "'idle' in pod.metadata.labels"}, "timeoutSeconds": 600,
    });
    let hook = scope.create(object("EvictionHook", "web").spec(hook)).await?;
    scope.becomes(&path_of(&hook), "Accepted").await?;
    let host = text(&web["spec"]["nodeName"])?;
    scope.set_unschedulable(&host, is_cordoned).await?;
    let evict = async {
        let native = request_natively(scope, &web).await?;
        let request = scope.shows(&request_of(&web), "Waiting for `").await?;
        let asked: Value = serde_json::from_str(&text(&request["metadata"]["annotations"][ASKED])?)?;
        let until: Timestamp = text(&asked["until"])?.parse()?;
        let created: Timestamp = text(&request["metadata"]["creationTimestamp"])?.parse()?;
        // The evictor may pause for ten minutes.
        ensure!(until > created + SignedDuration::from_mins(20), "{request}");
        let waiting = scope
            .patch(&path_of(&web), json!({}).label("idle", "yes"))
            .await?;
        ensure!(!is_terminating(&waiting), "{waiting}");
        scope.becomes(&native, "TargetEvicted").await.map(drop)
    };
    let (_, ready) = Box::pin(deletion_by(scope, &web, evict)).await?;
    ensure!(ready == 1, "{ready} replacements were ready at the eviction");
    Ok(())
}

/// Completes the pod's responder in Kubernetes' Eviction, once it is active there.
async fn respond(scope: &Scope, pod: &Value) -> Result<()> {
    let evictions = format!("/apis/{API_VERSION}/namespaces/{}/evictions", scope.name);
    let find = |list: &Value| {
        let mut all = list["items"].as_array()?.iter();
        let own = all.find(|one| one["spec"]["target"]["pod"]["name"] == name(pod))?;
        (own["status"]["targetResponders"][0]["state"] == "Active").then(|| name(own).to_owned())
    };
    let list = scope.until(&evictions, |list| find(list).is_some()).await?;
    let eviction = find(&list).unwrap_or_default();
    let now = scope.caller.get("/livez").await?.time()?;
    let report = json!({"name": RESPONDER, "heartbeatTime": now, "completionTime": now});
    let status = json!({"apiVersion": API_VERSION, "kind": "Eviction", "status": {"responders": [report]}});
    let path = format!("{evictions}/{eviction}/status?fieldManager=saver&force=true");
    let response = scope
        .caller
        .patch(&path, APPLY_PATCH, &status.named(&eviction))
        .await?;
    response.expect(200).map(drop)
}

/// The responder is also registered with Drydock, but answers only Kubernetes. One pod has an interceptor besides.
async fn a_responder_is_asked_once(scope: &Scope) -> Result<()> {
    scope.add_node(node(&scope.name)).await?;
    let rule =
        interceptor("example.com.saver", "no-pod-has-this-name").spec(json!({"interceptorName": RESPONDER}));
    scope
        .becomes(&path_of(&scope.create(rule).await?), "Accepted")
        .await?;
    let responders = json!({"evictionResponders": [{"name": RESPONDER, "priority": 20000}]});
    let plain = scope.run(pod("plain").spec(responders.clone())).await?;
    let guarded = scope
        .run(pod("guarded").spec(responders).intercepted_by(GUARD))
        .await?;
    let mut requests = Vec::new();
    for pod in [&plain, &guarded] {
        requests.push(request_natively(scope, pod).await?);
        respond(scope, pod).await?;
    }
    let guard = Actor::new(scope, GUARD, &request_of(&guarded));
    guard.begin("saving", &json!({})).await?;
    guard.complete().await?;
    for request in requests {
        scope.becomes(&request, "TargetEvicted").await?;
    }
    Ok(())
}

async fn passes_on_a_schedulable_node(scope: &Scope) -> Result<()> {
    scope.add_node(node(&scope.name)).await?;
    let guarded = scope.run(pod("guarded").intercepted_by(GUARD)).await?;
    let native = request_natively(scope, &guarded).await?;
    scope.becomes(&native, "TargetEvicted").await?;
    ensure!(scope.caller.get(&request_of(&guarded)).await?.status == 404);
    Ok(())
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_request_to_kubernetes_gets_hooks_and_surge_in_both_modes() -> Result<()> {
    if is_too_old() {
        return skip(TOO_OLD);
    }
    let options = Options {
        apiserver_flags: vec![GATE.to_owned(), format!("--runtime-config={API_VERSION}=true")],
        ..Options::default()
    };
    let cluster = Box::pin(Cluster::start(options)).await?;
    let (plane, manager) = (cluster.control_plane(), Component::ControllerManager);
    plane.kill_component(manager);
    plane.start_component_with(manager, &[GATE]).await?;
    let all = bridged_scope(&cluster, "all").await?;
    let responders = bridged_scope(&cluster, "responders").await?;
    let cordoned = bridged_scope(&cluster, "cordoned").await?;
    let schedulable = bridged_scope(&cluster, "schedulable").await?;
    tokio::try_join!(
        Box::pin(gets_a_hook_and_a_surge(&all, false)),
        Box::pin(a_responder_is_asked_once(&responders))
    )?;
    cluster
        .restart_controller(&["--eviction-bridge-mode=drains"])
        .await?;
    tokio::try_join!(
        Box::pin(gets_a_hook_and_a_surge(&cordoned, true)),
        Box::pin(passes_on_a_schedulable_node(&schedulable))
    )?;
    Ok(())
}

#[tokio::test]
async fn a_maintenance_takes_over_the_conditions_that_kubectl_has_left() -> Result<()> {
    if is_too_old() {
        return skip(TOO_OLD);
    }
    let cluster = Cluster::shared().await?;
    let scope = cluster.scope("kubectl-conditions").await?;
    let path = path_of(&scope.add_node(node(&scope.name)).await?);
    let kubectl = cluster.kubectl();
    for (verb, reason) in [
        ("drain", "KubectlDrainCompleted"),
        ("uncordon", "KubectlUncordoned"),
    ] {
        let output = Command::new(&kubectl.binary)
            .args([verb, &scope.name, "--request-timeout=1m"])
            .env("KUBECONFIG", &kubectl.kubeconfig)
            .env("HOME", &kubectl.home)
            .env("KUBECTL_DRAIN_NODE_CONDITIONS", "true")
            .output()
            .await?;
        ensure!(output.status.success(), "{output:?}");
        scope.shows(&path, reason).await?;
    }
    let guarded = scope.run(pod("guarded").intercepted_by(GUARD)).await?;
    let drain = scope.drain(json!({})).await?;
    let draining = scope.becomes(&path, "DrainInProgress").await?;
    assert_eq!(
        condition(&draining, "DrainInProgress")?["reason"],
        "DrydockMaintenance"
    );
    scope.delete(&path_of(&guarded)).await?;
    let drained = scope.becomes(&path, "Drained").await?;
    assert_eq!(condition(&drained, "Drained")?["reason"], "DrydockMaintenance");
    scope.delete_and_wait(&drain).await?;
    scope
        .until(&path, |node| condition(node, "Drained").is_err())
        .await?;
    scope.remove().await
}
