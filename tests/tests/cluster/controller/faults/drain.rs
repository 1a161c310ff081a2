//! A drain under faults, and the checks of what it has done.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};

use super::supervisor::Supervisor;
use crate::fixture::{Build as _, GUARD, Scope, condition, is_true, node, path, pod, record, text};

/// How many calls of a test are in flight at a time.
const CONCURRENT_CALLS: usize = 16;

/// When the host received evictions of a pod.
#[derive(Debug, Default)]
pub(super) struct Evictions {
    pub(super) accepted: Vec<Timestamp>,
    /// With those that it refused.
    pub(super) all: Vec<Timestamp>,
}

/// The state of a request at the end of a run.
#[derive(Debug)]
pub(super) struct Ended {
    pub(super) pod: String,
    pub(super) is_evicted: bool,
    pub(super) created: Timestamp,
    pub(super) canceled_at: Option<Timestamp>,
    pub(super) intent: Option<Timestamp>,
}

/// A drain of two nodes of which the second one was cordoned by hand before.
pub(super) struct Drain<'a> {
    cluster: &'a Supervisor,
    pub(super) scope: Scope,
    pub(super) nodes: [String; 2],
    pub(super) maintenance: String,
}

impl<'a> Drain<'a> {
    /// Two nodes, and a namespace without pods.
    pub(super) async fn prepare(cluster: &'a Supervisor, name: &str) -> Result<Self> {
        let scope = cluster.slow().scope(name).await?;
        let nodes = ["a", "b"].map(|suffix| format!("{name}-{suffix}"));
        for name in &nodes {
            scope.add_node(node(name)).await?;
        }
        scope.set_unschedulable(&nodes[1], true).await?;
        Ok(Self {
            cluster,
            maintenance: scope.path("NodeMaintenance", name),
            scope,
            nodes,
        })
    }

    /// Creates pods of the app `web` on its nodes by turns, `pod-0` and so on. Those that `is_guarded` accepts have an interceptor.
    pub(super) async fn add_pods(
        &self,
        count: usize,
        is_guarded: impl Fn(usize) -> bool,
    ) -> Result<Vec<Value>> {
        let pods = (0..count).map(|number| {
            let pod = pod("web")
                .named(&format!("pod-{number}"))
                .on(&self.nodes[number % 2]);
            self.scope.create(if is_guarded(number) {
                pod.intercepted_by(GUARD)
            } else {
                pod
            })
        });
        stream::iter(pods).buffered(CONCURRENT_CALLS).try_collect().await
    }

    /// Creates the maintenance, once a controller leads.
    pub(super) async fn start(&self) -> Result<()> {
        self.cluster.leading_process().await?;
        self.scope.drain(json!({})).await.map(drop)
    }

    /// Waits until both nodes have a record, and the status names them.
    pub(super) async fn is_held(&self) -> Result<()> {
        let names_both = |it: &Value| {
            it["status"]["cordonedBefore"] == json!([self.nodes[1]])
                && it["status"]["nodeStatuses"][1].is_object()
        };
        self.cluster.until(&self.maintenance, names_both).await?;
        for name in &self.nodes {
            self.cluster
                .until(&path("Node", "", name), |node| !record(node).is_null())
                .await?;
        }
        Ok(())
    }

    pub(super) async fn is_drained(&self) -> Result<()> {
        self.cluster
            .until(&self.maintenance, |it| is_true(it, "Drained"))
            .await
            .map(drop)
    }

    /// Deletes the maintenance, and checks that its nodes are as they were before, without traces.
    pub(super) async fn ends_exactly(&self) -> Result<()> {
        self.scope.delete(&self.maintenance).await?;
        let is_gone = async || {
            self.scope
                .caller
                .get(&self.maintenance)
                .await?
                .expect(404)
                .map(Some)
        };
        self.cluster.eventually("the maintenance to end", is_gone).await?;
        assert_eq!(self.scope.cordoned().await?, self.nodes[1..]);
        let nodes = json!(self.scope.nodes().await?).to_string();
        ensure!(!nodes.contains("nodemaintenance.coordination.k8s.io/"), "{nodes}");
        Ok(())
    }

    /// All requests of its namespace, finished.
    pub(super) async fn ended_requests(&self) -> Result<Vec<Ended>> {
        let path = self.scope.path("EvictionRequest", "");
        let are_finished = async || {
            let requests = self.scope.list(&path).await?;
            let open = requests
                .iter()
                .find(|one| !is_true(one, "Evicted") && !is_true(one, "Canceled"));
            ensure!(open.is_none(), "{open:?}");
            Ok(Some(requests))
        };
        let requests = self
            .cluster
            .eventually("every request to be finished", are_finished)
            .await?;
        requests.iter().map(ended).collect()
    }

    /// The evictions in its namespace of which the host accepted at least one, by the name of the pod.
    pub(super) fn evictions(&self) -> Result<BTreeMap<String, Evictions>> {
        let log =
            std::fs::read_to_string(self.cluster.control_plane().audit_log()).context("the audit log")?;
        let mut evictions = BTreeMap::<String, Evictions>::new();
        // The last line may be incomplete.
        for event in log
            .lines()
            .filter_map(|line| serde_json::from_str::<Value>(line).ok())
        {
            let object = &event["objectRef"];
            let is_accepted = event["responseStatus"]["code"]
                .as_u64()
                .is_some_and(|code| code < 300);
            if object["subresource"] == "eviction" && object["namespace"] == self.scope.name {
                let received = text(&event["requestReceivedTimestamp"])?.parse()?;
                let of_pod = evictions.entry(text(&object["name"])?).or_default();
                of_pod.all.push(received);
                of_pod.accepted.extend(is_accepted.then_some(received));
            }
        }
        evictions.retain(|_, of_pod| !of_pod.accepted.is_empty());
        Ok(evictions)
    }

    /// No pod was evicted without a request, an intent written before, and requesters: the audit log of the host says which
    /// evictions it accepted.
    pub(super) async fn every_eviction_was_requested(&self) -> Result<usize> {
        let requests = self.ended_requests().await?;
        let evictions = self.evictions()?;
        for (pod, of_pod) in &evictions {
            let request = requests.iter().find(|request| request.pod == *pod);
            let request = request.with_context(|| format!("pod {pod} was evicted without a request"))?;
            let first = of_pod.accepted.iter().min().context("an eviction")?;
            ensure!(request.created <= *first, "{of_pod:?}, {request:?}");
            // Where the host ended before it answered, the intent is that of another attempt, which finds no pod.
            let intent = request
                .intent
                .with_context(|| format!("{request:?} has no intent"))?;
            let is_followed = of_pod.all.iter().any(|received| intent <= *received);
            ensure!(is_followed, "{of_pod:?}, {request:?}");
            let last = of_pod.accepted.iter().max().context("an eviction")?;
            // Times in requests are whole seconds.
            let canceled = request.canceled_at.map(|at| at + Duration::from_secs(1));
            ensure!(
                canceled.is_none_or(|canceled| *last <= canceled),
                "{of_pod:?}, {request:?}"
            );
        }
        Ok(evictions.len())
    }
}

fn ended(request: &Value) -> Result<Ended> {
    let canceled = condition(request, "Canceled")
        .ok()
        .filter(|it| it["status"] == "True");
    let canceled_at = canceled.and_then(|it| it["lastTransitionTime"].as_str()?.parse().ok());
    let intent = request["status"]["podEvictionStatus"]["lastAttemptTime"].as_str();
    Ok(Ended {
        pod: text(&request["spec"]["target"]["pod"]["name"])?,
        is_evicted: is_true(request, "Evicted"),
        created: text(&request["metadata"]["creationTimestamp"])?.parse()?,
        canceled_at,
        intent: intent.map(str::parse).transpose()?,
    })
}
