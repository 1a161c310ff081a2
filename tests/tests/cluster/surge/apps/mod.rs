//! Workloads whose surge depends on time, or on their endpoints: leaders, slow starters and gateways.

mod kubelet;

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use drydock_tests::cluster::{Options, Webhooks};
use futures_util::future::try_join_all;
use futures_util::{StreamExt as _, TryStreamExt as _};
use k8s_openapi::api::core::v1::Pod;
use kube::runtime::watcher::{Config, Event, watcher};
use kube::{Api, ResourceExt as _};
use serde_json::{Value, json};

use self::kubelet::Kubelet;
use crate::fixture::{Build as _, Cluster, Scope, TIMEOUT, deployment, is_true, node, object, text};
use crate::plugin::Plugin;

/// What the pods run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum App {
    /// Its readiness does not depend on the Lease that one pod may hold.
    SlowStarter { has_lease: bool },
    /// Only the holder of a Lease is ready.
    Leader,
    /// Behind a load balancer, perhaps with `externalTrafficPolicy: Local`.
    Gateway { is_local: bool },
}

impl App {
    /// How long a pod runs before it can be ready. A slow start is longer than the wait for a Lease.
    const fn start(self) -> Duration {
        match self {
            Self::SlowStarter { .. } => Duration::from_secs(40),
            _ => Duration::ZERO,
        }
    }

    const fn has_lease(self) -> bool {
        matches!(self, Self::Leader | Self::SlowStarter { has_lease: true })
    }

    /// Whether kwok cannot run it.
    const fn needs_kubelet(self) -> bool {
        matches!(self, Self::Leader | Self::SlowStarter { .. })
    }
}

/// What a drain did to a workload.
#[derive(Debug, PartialEq, Eq)]
struct Outcome {
    /// The lowest number of ready pods that were not terminating.
    lowest: usize,
    /// How often the last ready pod of a node became unready before it was terminating. Its endpoint does not serve then.
    cut_offs: usize,
}

/// Starts the workload on two nodes, and drains the node of a ready pod.
async fn drain(cluster: &Cluster, plugin: &Plugin, name: &str, app: App, replicas: usize) -> Result<Outcome> {
    let scope = cluster.scope(name).await?;
    let _kubelet = app.needs_kubelet().then(|| Kubelet::start(&scope, app, replicas));
    try_join_all(["a", "b"].map(|suffix| scope.add_node(node(&format!("{name}-{suffix}"))))).await?;
    let gates = app
        .needs_kubelet()
        .then(|| json!([{"name": "example.com/kubelet"}]));
    scope
        .create(deployment("web", replicas).pod_spec(json!({"schedulingGates": gates})))
        .await?;
    if let App::Gateway { is_local } = app {
        let service = object("Service", "web").spec(json!({
            "type": "LoadBalancer", "externalTrafficPolicy": if is_local { "Local" } else { "Cluster" },
            "selector": {"app": "web"}, "ports": [{"port": 80}],
        }));
        scope.create(service).await?;
    }
    scope
        .ready_pods(if app == App::Leader { 1 } else { replicas })
        .await?;
    let ready = scope.pods().await?.into_iter().find(|pod| is_true(pod, "Ready"));
    let drained = text(&ready.context("a ready pod")?["spec"]["nodeName"])?;
    let outcome = watch(cluster, &scope, plugin, &drained);
    // Much less than the default timeout of a surge, which a leader must not wait for.
    tokio::time::timeout(TIMEOUT * 2 + app.start(), outcome)
        .await
        .context(name.to_owned())?
}

/// Watches the pods until the node is drained, and a pod is ready elsewhere.
async fn watch(cluster: &Cluster, scope: &Scope, plugin: &Plugin, drained: &str) -> Result<Outcome> {
    let api = Api::<Pod>::namespaced(cluster.control_plane().client().await?, &scope.name);
    let (mut events, mut pods) = (watcher(api, Config::default()).boxed(), BTreeMap::new());
    loop {
        match events.try_next().await? {
            Some(Event::InitApply(pod)) => drop(pods.insert(pod.name_any(), json!(pod))),
            Some(Event::InitDone) => break,
            _ => {}
        }
    }
    let ready = |pods: &BTreeMap<String, Value>| pods.values().filter(|pod| is_true(pod, "Ready")).count();
    let mut outcome = Outcome {
        lowest: ready(&pods),
        cut_offs: 0,
    };
    plugin.ok(&format!("drain {drained} --wait=false")).await?;
    while ready(&pods) == 0 || pods.values().any(|pod| pod["spec"]["nodeName"] == drained) {
        match events.try_next().await? {
            Some(Event::Apply(pod)) if pod.metadata.deletion_timestamp.is_none() => {
                let after = json!(pod);
                let before = pods.insert(pod.name_any(), after.clone());
                let serves_node = |pod: &Value| {
                    is_true(pod, "Ready") && pod["spec"]["nodeName"] == after["spec"]["nodeName"]
                };
                let was_ready = before.is_some_and(|before| is_true(&before, "Ready"));
                outcome.cut_offs += usize::from(was_ready && !pods.values().any(serves_node));
            }
            Some(Event::Apply(pod) | Event::Delete(pod)) => drop(pods.remove(&pod.name_any())),
            _ => bail!("the watch has a gap"),
        }
        outcome.lowest = outcome.lowest.min(ready(&pods));
    }
    Ok(outcome)
}

/// Drains each workload under the chart's unready delay and these flags. A goal has the workload, its replicas and its outcome.
async fn reach(flags: &[&str], goals: &[(App, usize, Outcome)]) -> Result<()> {
    let cluster = &Cluster::start(Options::default()).await?;
    Webhooks::register(&cluster.drydock).await?;
    let plugin = &Plugin::new(cluster).await?;
    let usual = ["--surge=all", "--surge-unready-delay=2s"];
    cluster
        .restart_controller(&[&Webhooks::FLAGS[..], &usual, flags].concat())
        .await?;
    let drains = goals
        .iter()
        .enumerate()
        .map(async |(index, (app, replicas, goal))| {
            let outcome = Box::pin(drain(cluster, plugin, &format!("app-{index}"), *app, *replicas)).await?;
            ensure!(outcome == *goal, "{replicas} of {app:?}: {outcome:?}");
            Ok(())
        });
    try_join_all(drains).await.map(drop)
}

const fn goal(lowest: usize, cut_offs: usize) -> Outcome {
    Outcome { lowest, cut_offs }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: make test-all"]
async fn a_leader_is_evicted_although_its_replacement_cannot_become_ready() -> Result<()> {
    reach(&[], &[(App::Leader, 1, goal(0, 0)), (App::Leader, 3, goal(0, 0))]).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: make test-all"]
async fn a_gateway_with_local_traffic_serves_until_it_terminates() -> Result<()> {
    let gateway = |is_local| App::Gateway { is_local };
    reach(
        &[],
        &[(gateway(true), 1, goal(1, 0)), (gateway(false), 1, goal(1, 1))],
    )
    .await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: make test-all"]
async fn a_slow_starter_is_awaited_for_twice_the_timeout() -> Result<()> {
    let goals = [false, true].map(|has_lease| (App::SlowStarter { has_lease }, 1, goal(1, 0)));
    reach(&["--surge-timeout=20s"], &goals).await
}
