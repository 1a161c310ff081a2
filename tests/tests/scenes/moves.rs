//! The drainers, imitated by what they do to the nodes and how they call the eviction API.

use anyhow::{Result, ensure};
use drydock_drain::nodes::AUTOSCALER_TAINT;
use drydock_tests::calls::STRATEGIC_PATCH;
use drydock_tests::clients::eventually;
use futures_util::future::try_join_all;
use serde_json::{Value, json};

use super::history::uid;
use super::plot::{Drainer, Notice};
use super::trial::Trial;
use crate::fixture::{
    Build as _, POOL, TIMEOUT, is_cordoned, is_terminating, maintenance, name, now, object, path_of,
};

/// The group of the callers whose evictions no webhook reviews.
pub(crate) const UNREVIEWED: &str = "unreviewed";
const USER: &str = "drainer";
/// The default service account of the spot handler. On a node that was cordoned already, nothing else shows who drains.
const HANDLER: &str = "system:serviceaccount:kube-system:aws-node-termination-handler";

/// What a drainer writes into the spec of a node.
struct Marks {
    manager: &'static str,
    cordons: bool,
    taint: Option<&'static str>,
}

fn marks_of(drainer: Drainer) -> Marks {
    let (manager, cordons, taint) = match drainer {
        Drainer::Autoscaler { .. } => ("cluster-autoscaler", false, Some(AUTOSCALER_TAINT)),
        _ if drainer.is_karpenter() => ("karpenter", false, Some("karpenter.sh/disrupted")),
        Drainer::NeverRetries => ("OpenAPI-Generator", true, None),
        Drainer::Relisting | Drainer::Limited => ("manager", true, None),
        Drainer::Eks => ("eks", true, Some("eks.amazonaws.com/nodegroup")),
        Drainer::Spot(Notice::AwsLabel) => ("node-termination-handler", true, None),
        Drainer::Spot(Notice::AwsTaint) => (
            "node-termination-handler",
            true,
            Some("aws-node-termination-handler/spot-itn"),
        ),
        Drainer::Spot(Notice::Azure) => ("remediator", true, None),
        _ => ("kubectl", true, None),
    };
    Marks {
        manager,
        cordons,
        taint,
    }
}

fn taints(node: &Value) -> impl Iterator<Item = &Value> {
    node["spec"]["taints"].as_array().into_iter().flatten()
}

/// Whether a node has the cordon or the taint of any drainer.
pub(crate) fn is_marked(node: &Value) -> bool {
    let is_mark = |key: &str| key != POOL && !key.starts_with("node.kubernetes.io/");
    is_cordoned(node) || taints(node).any(|taint| taint["key"].as_str().is_some_and(is_mark))
}

/// Patches a part of each node that exists. Other drainers may write it at the same time.
async fn edit(
    trial: &Trial<'_>,
    nodes: &[String],
    (part, manager): (&str, &str),
    patch: impl Fn(&Value) -> Value,
) -> Result<()> {
    let caller = &trial.scope.caller;
    for node in nodes {
        let path = trial.scope.path("Node", node);
        eventually(&path, TIMEOUT, async || {
            let found = caller.get(&path).await?;
            if found.status != 404 {
                let node = found.expect(200)?;
                let mut patch = patch(&node);
                patch["metadata"]["resourceVersion"] = node["metadata"]["resourceVersion"].clone();
                let path = format!("{path}{part}?fieldManager={manager}");
                caller.patch(&path, STRATEGIC_PATCH, &patch).await?.expect(200)?;
            }
            Ok(Some(()))
        })
        .await?;
    }
    Ok(())
}

/// Sets or removes the marks of a drainer, and leaves the taints of others.
async fn set_marks(trial: &Trial<'_>, drainer: Drainer, nodes: &[String], is_on: bool) -> Result<()> {
    let Marks {
        manager,
        cordons,
        taint,
    } = marks_of(drainer);
    let value = match drainer {
        Drainer::Eks => "unschedulable".to_owned(),
        _ => now().as_second().to_string(),
    };
    edit(trial, nodes, ("", manager), |node| {
        let mut spec = json!({});
        if cordons {
            spec["unschedulable"] = json!(is_on.then_some(true));
        }
        if let Some(key) = taint {
            let others = taints(node).filter(|other| other["key"] != key).cloned();
            let own = is_on.then(|| json!({"key": key, "value": value, "effect": "NoSchedule"}));
            spec["taints"] = others.chain(own).collect();
        }
        json!({"spec": spec})
    })
    .await
}

/// Gives the nodes the label that they have where this drainer works.
pub(crate) async fn label(trial: &Trial<'_>, drainer: Drainer, nodes: &[String]) -> Result<()> {
    let (key, value) = match drainer {
        Drainer::Spot(Notice::Azure) => ("kubernetes.azure.com/scalesetpriority", "spot"),
        Drainer::Spot(Notice::Karpenter) => ("karpenter.sh/capacity-type", "spot"),
        Drainer::Spot(_) => ("eks.amazonaws.com/capacityType", "SPOT"),
        _ => return Ok(()),
    };
    edit(trial, nodes, ("", "kubelet"), |_| json!({}).label(key, value)).await
}

async fn announce_interruption(trial: &Trial<'_>, nodes: &[String]) -> Result<()> {
    let (state, now) = (trial.history.present(), format!("{:.0}", now()));
    for node in state
        .all("Node")
        .into_iter()
        .filter(|node| nodes.iter().any(|one| one == name(node)))
    {
        let event = object("Event", name(node)).namespace("default").with(json!({
            "involvedObject": {"apiVersion": "v1", "kind": "Node", "name": name(node), "uid": uid(node)},
            "type": "Warning", "reason": "SpotInterrupted", "source": {"component": "karpenter"},
            "firstTimestamp": now, "lastTimestamp": now, "count": 1,
        }));
        let response = trial
            .scope
            .caller
            .post("/api/v1/namespaces/default/events", &event)
            .await?;
        ensure!([201, 409].contains(&response.status), "{}", response.text());
    }
    Ok(())
}

/// Marks the nodes as the drainer does. A maintenance has the name of the scope.
pub(crate) async fn mark(trial: &Trial<'_>, drainer: Drainer, nodes: &[String]) -> Result<()> {
    match drainer {
        Drainer::Drydock { .. } => {
            let nodes: Vec<&str> = nodes.iter().map(String::as_str).collect();
            let options = json!({"busyPodTimeoutSeconds": 5, "unmanagedPods": null});
            return trial
                .apply(maintenance(&trial.scope.name, &nodes).spec(options))
                .await;
        }
        Drainer::Spot(Notice::Karpenter) => announce_interruption(trial, nodes).await?,
        Drainer::Spot(Notice::Azure) => {
            let condition = json!({
                "type": "VMEventScheduled", "status": "True", "reason": "VMEventScheduled",
                "message": "Preempt scheduled", "lastTransitionTime": format!("{:.0}", now()),
            });
            let status = |_: &Value| json!({"status": {"conditions": [condition]}});
            edit(trial, nodes, ("/status", "node-problem-detector"), status).await?;
        }
        _ => {}
    }
    set_marks(trial, drainer, nodes, true).await
}

/// Undoes that.
pub(crate) async fn unmark(trial: &Trial<'_>, drainer: Drainer, nodes: &[String]) -> Result<()> {
    if !drainer.is_drydock() {
        return set_marks(trial, drainer, nodes, false).await;
    }
    let scope = &trial.scope;
    let path = scope.path("NodeMaintenance", &scope.name);
    eventually(&path, TIMEOUT, async || scope.delete(&path).await.map(Some)).await
}

/// The machines vanish, and Kubernetes deletes their pods.
pub(crate) async fn remove(trial: &Trial<'_>, nodes: &[String]) -> Result<()> {
    let scope = &trial.scope;
    for node in nodes {
        let response = scope.caller.delete(&scope.path("Node", node)).await?;
        ensure!([200, 404].contains(&response.status), "{}", response.text());
        let query = format!("fieldSelector=spec.nodeName%3D{node}&gracePeriodSeconds=0");
        scope
            .delete(&format!("{}?{query}", scope.path("Pod", "")))
            .await?;
    }
    Ok(())
}

/// Calls the eviction API, and returns whether the pod is going.
pub(crate) async fn evict(trial: &Trial<'_>, user: &str, pod: &Value, is_reviewed: bool) -> Result<bool> {
    let caller = trial.scope.caller.clone().with_header("impersonate-user", user)?;
    let mut caller = caller.with_header("impersonate-group", "system:masters")?;
    if !is_reviewed {
        caller = caller.with_header("impersonate-group", UNREVIEWED)?;
    }
    let eviction = json!({"deleteOptions": {"preconditions": {"uid": uid(pod)}}}).named(name(pod));
    let response = caller
        .post(&format!("{}/eviction", path_of(pod)), &eviction)
        .await?;
    let status = response.json().unwrap_or_default();
    // Later words have times, which would make a drain that rests look busy.
    let message: String = status["message"]
        .as_str()
        .unwrap_or_default()
        .chars()
        .take(170)
        .collect();
    let subject = format!("{user} evicts {}", name(pod));
    trial
        .history
        .note(&subject, format!("{subject}: {} {message}", response.status));
    Ok([201, 404].contains(&response.status))
}

/// The result of one attempt at every pod.
#[derive(Default)]
pub(crate) struct Round {
    /// The UIDs of the pods that are going.
    pub(crate) passed: Vec<String>,
    /// Whether the drainer has given up.
    pub(crate) has_failed: bool,
}

pub(crate) async fn evict_all(
    trial: &Trial<'_>,
    drainer: Drainer,
    pods: &[&Value],
    is_reviewed: bool,
) -> Result<Round> {
    let is_protected = |pod: &Value| pod["metadata"]["annotations"]["karpenter.sh/do-not-disrupt"] == "true";
    let is_skipped = |pod: &Value| {
        drainer.is_drydock() || is_terminating(pod) || (drainer.is_karpenter() && is_protected(pod))
    };
    let pods: Vec<_> = pods.iter().filter(|pod| !is_skipped(pod)).collect();
    let is_brittle = drainer == Drainer::NeverRetries;
    let is_handler = matches!(drainer, Drainer::Spot(Notice::AwsLabel | Notice::AwsTaint));
    let user = if is_handler { HANDLER } else { USER };
    let mut round = Round::default();
    for batch in pods.chunks(if is_brittle { 1 } else { usize::MAX }) {
        let results = try_join_all(batch.iter().map(|pod| evict(trial, user, pod, is_reviewed))).await?;
        let passed = batch.iter().zip(&results).filter(|(_, is_going)| **is_going);
        round.passed.extend(passed.map(|(pod, _)| uid(pod).to_owned()));
        if is_brittle && results.contains(&false) {
            round.has_failed = true;
            break;
        }
    }
    Ok(round)
}
