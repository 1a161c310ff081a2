//! One copy of a scene, on nodes and in a namespace of its own, and what a drain does to it.

use std::collections::BTreeMap;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use drydock_tests::clients::eventually;
use futures_util::future::try_join_all;
use futures_util::{StreamExt as _, TryStreamExt as _};
use k8s_openapi::api::core::v1::Pod;
use kube::runtime::watcher::{Config, Event, watcher};
use kube::{Api, ResourceExt as _};
use serde_json::{Value, json};
use tokio::process::Command;
use tokio::time::{Instant, sleep_until};

use super::kubelet::Kubelet;
use super::scene::{Rollout, Rule, Scene, ZONES};
use crate::fixture::{
    Build as _, Cluster, Scope, TIMEOUT, is_cordoned, is_true, name, node, object, path_of,
};

/// After a drain, the scheduler has placed what it can when no pod has changed for this long. It retries within 10 s.
const SETTLED: Duration = Duration::from_secs(12);

/// What a drain did. The counts are of ready pods that are not terminating.
#[derive(Debug, Default)]
pub(super) struct Outcome {
    /// `None` if it did not finish.
    pub(super) duration: Option<Duration>,
    /// When a replacement last became ready during the drain.
    pub(super) last_progress: Duration,
    /// The second of each change, with the numbers of ready pods and of all pods after it.
    pub(super) history: Vec<(u64, usize, usize)>,
    pub(super) ready_before: usize,
    pub(super) lowest: usize,
    /// What stays if all pods on the drained nodes that the PDB allows are evicted at once.
    pub(super) guaranteed: usize,
    /// How many pods the PDBs keep.
    pub(super) protected: usize,
    pub(super) ready: usize,
    pub(super) ready_on_drained: usize,
    /// The most pods that existed at once, ready or not.
    pub(super) highest: usize,
    /// The pods that have a node at the end, ready or not.
    pub(super) placed: usize,
    pub(super) released: usize,
    pub(super) skew: usize,
    pub(super) was_aborted: bool,
    /// How often the last ready pod of a node became unready before it was terminating. Its endpoint does not serve then.
    pub(super) cut_offs: usize,
}

pub(super) struct Twin<'a> {
    scope: Scope,
    scene: &'a Scene,
    _kubelet: Option<Kubelet>,
}

fn count(value: &Value) -> usize {
    value
        .as_u64()
        .and_then(|count| count.try_into().ok())
        .unwrap_or_default()
}

/// The scheduler rewrites the message of a pending pod whenever another scene changes a node. That is no progress.
fn is_same(before: &Value, after: &Value) -> bool {
    before["spec"] == after["spec"]
        && before["metadata"]["ownerReferences"] == after["metadata"]["ownerReferences"]
        && before["status"]["conditions"].is_null() == after["status"]["conditions"].is_null()
        && is_true(before, "Ready") == is_true(after, "Ready")
}

fn is_cut_off(before: &Value, after: &Value, pods: &BTreeMap<String, Value>) -> bool {
    let serves_node =
        |pod: &Value| is_true(pod, "Ready") && pod["spec"]["nodeName"] == after["spec"]["nodeName"];
    is_true(before, "Ready") && !pods.values().any(serves_node)
}

impl<'a> Twin<'a> {
    /// The test binds the first pods itself while a taint keeps the scheduler away, so that both twins begin alike.
    pub(super) async fn build(cluster: &Cluster, name: String, scene: &'a Scene) -> Result<Self> {
        let (scope, app) = (cluster.scope(&name).await?, scene.app);
        let twin = Self {
            _kubelet: app
                .needs_kubelet()
                .then(|| Kubelet::start(&scope, app, scene.placement.len())),
            scope,
            scene,
        };
        let scope = &twin.scope;
        let nodes = try_join_all((0..scene.nodes).map(|index| scope.add_node(twin.node(index)))).await?;
        let uncordon = json!({}).spec(json!({"unschedulable": false}));
        for node in &nodes {
            scope.patch(&path_of(node), uncordon.clone()).await?;
        }
        scope.create(scene.workload()).await?;
        if let Some(service) = scene.service() {
            scope.create(service).await?;
        }
        twin.place_pods().await?;
        for node in &nodes {
            let taints = json!({"spec": {"taints": Scope::taints()}});
            scope.patch(&path_of(node), taints).await?;
        }
        let pods = twin.start_rollout().await?;
        twin.restrict(pods).await?;
        Ok(twin)
    }

    fn node_name(&self, index: usize) -> String {
        format!("{}-{index}", self.scope.name)
    }

    /// It is cordoned: a schedulable node that is not ready yet would make the surges of all other scenes wait for it.
    fn node(&self, index: usize) -> Value {
        let pods = self.scene.placement.iter().filter(|node| **node == index).count();
        let cpu = json!({"cpu": (pods + self.scene.spare_cpu).to_string()});
        let drain = if self.scene.drained.contains(&index) {
            self.scope.name.as_str()
        } else {
            "no"
        };
        node(&self.node_name(index))
            .label("zone", &format!("zone-{}", index % ZONES))
            .label("drain", drain)
            .spec(json!({"unschedulable": true, "taints": [{"key": "setup", "effect": "NoSchedule"}]}))
            .with(json!({"status": {"capacity": cpu, "allocatable": cpu}}))
    }

    /// Selects the nodes to drain.
    pub(super) fn selector(&self) -> String {
        format!("drain={}", self.scope.name)
    }

    async fn place_pods(&self) -> Result<()> {
        let (scope, placement) = (&self.scope, &self.scene.placement);
        let pods = eventually("the first pods", TIMEOUT, async || {
            let mut pods = scope.pods().await?;
            pods.retain(|pod| pod["spec"]["schedulingGates"].is_null());
            Ok((pods.len() == placement.len()).then_some(pods))
        })
        .await?;
        for (pod, node) in pods.iter().zip(placement) {
            let target = json!({"target": {"name": self.node_name(*node)}});
            scope.create(object("Binding", name(pod)).with(target)).await?;
        }
        scope.ready_pods(self.scene.serving()).await.map(drop)
    }

    /// Returns how many pods exist afterwards.
    async fn start_rollout(&self) -> Result<usize> {
        let (scope, replicas) = (&self.scope, self.scene.placement.len());
        if self.scene.rollout == Rollout::Complete {
            return Ok(replicas);
        }
        let path = scope.path("Deployment", "web");
        let template = json!({"spec": {"nodeSelector": {"missing": "label"}}});
        scope
            .patch(&path, json!({"spec": {"template": template}}))
            .await?;
        let pods = replicas + replicas.div_ceil(4);
        scope
            .until(&path, |web| web["status"]["replicas"] == pods)
            .await?;
        if self.scene.rollout == Rollout::Paused {
            scope.patch(&path, json!({"spec": {"paused": true}})).await?;
        }
        Ok(pods)
    }

    /// Adds what is newer than the pods, and waits until Kubernetes has counted them.
    async fn restrict(&self, pods: usize) -> Result<()> {
        let (scope, scene) = (&self.scope, self.scene);
        if let Some(node) = scene.placement.last().filter(|_| scene.has_failing_replica) {
            let mut pods = scope.pods().await?.into_iter();
            let pod = pods.find(|pod| pod["spec"]["nodeName"] == self.node_name(*node));
            let container = json!({
                "name": "main", "image": "main", "imageID": "", "ready": false, "restartCount": 3,
                "state": {"waiting": {"reason": "CrashLoopBackOff"}},
            });
            let status = json!({"conditions": [{"type": "Ready", "status": "False"}], "containerStatuses": [container]});
            let path = format!("{}/status", path_of(&pod.context("the last replica")?));
            scope.patch(&path, json!({"status": status})).await?;
        }
        if let Some(spare) = scene.spare_quota {
            let hard = json!({"hard": {"pods": (pods + spare).to_string()}});
            let quota = scope.create(object("ResourceQuota", "web").spec(hard)).await?;
            let used = pods.to_string();
            scope
                .until(&path_of(&quota), |quota| quota["status"]["used"]["pods"] == used)
                .await?;
        }
        if scene.has_limit_range {
            let limits = json!({"limits": [{"type": "Container", "min": {"cpu": "2"}}]});
            scope.create(object("LimitRange", "web").spec(limits)).await?;
        }
        let healthy = scene.placement.len() - usize::from(scene.has_failing_replica);
        for budget in scene.budgets() {
            let path = path_of(&scope.create(budget).await?);
            scope
                .until(&path, |budget| budget["status"]["currentHealthy"] == healthy)
                .await?;
        }
        Ok(())
    }

    /// Runs a drain until its pods have settled. It counts as blocked if no pod changes for `quiet`.
    pub(super) async fn drain(
        &self,
        cluster: &Cluster,
        mut command: Command,
        quiet: Duration,
    ) -> Result<Outcome> {
        let api = Api::<Pod>::namespaced(cluster.control_plane().client().await?, &self.scope.name);
        let mut events = watcher(api, Config::default()).boxed();
        let mut pods = BTreeMap::new();
        loop {
            match events.try_next().await? {
                Some(Event::InitApply(pod)) => drop(pods.insert(pod.name_any(), json!(pod))),
                Some(Event::InitDone) => break,
                _ => {}
            }
        }
        let before = self.outcome(&pods);
        let (existing, mut duration) = (pods.len(), None);
        let protected = self.protected().await?;
        let (mut last_progress, mut history, mut cut_offs) = (Duration::ZERO, Vec::new(), 0);
        let mut child = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
        self.await_cordon().await?;
        let (began, mut is_running) = (Instant::now(), true);
        let mut changed = began;
        loop {
            let now = self.outcome(&pods);
            let is_whole = now.ready >= self.scene.serving()
                && now.placed >= self.scene.placement.len()
                && now.ready_on_drained == 0;
            if is_whole && !is_running {
                break;
            }
            let wait = if is_running { quiet } else { SETTLED };
            tokio::select! {
                biased;
                event = events.try_next() => match event? {
                    Some(Event::Apply(pod)) if pod.metadata.deletion_timestamp.is_none() => {
                        let after = json!(pod);
                        match pods.insert(pod.name_any(), after.clone()) {
                            Some(before) if is_same(&before, &after) => continue,
                            Some(before) => cut_offs += usize::from(is_cut_off(&before, &after, &pods)),
                            None => {}
                        }
                    }
                    Some(Event::Apply(pod) | Event::Delete(pod)) => drop(pods.remove(&pod.name_any())),
                    _ => bail!("the watch has a gap"),
                },
                status = child.wait(), if is_running => {
                    is_running = false;
                    duration = status?.success().then(|| began.elapsed());
                }
                () = sleep_until(changed + wait + self.scene.app.start()) => break,
            }
            changed = Instant::now();
            let ready = self.outcome(&pods).ready;
            if is_running && ready > now.ready {
                last_progress = began.elapsed();
            }
            history.push((began.elapsed().as_secs(), ready, pods.len()));
        }
        history.dedup();
        let after = self.outcome(&pods);
        ensure!(
            duration.is_none() || after.ready_on_drained == 0,
            "a pod is left: {after:?}"
        );
        let events = self.scope.list(&self.scope.path("Event", "")).await?;
        Ok(Outcome {
            duration,
            ready_before: before.ready,
            last_progress,
            lowest: history
                .iter()
                .map(|change| change.1)
                .fold(before.ready, usize::min),
            highest: history.iter().map(|change| change.2).fold(existing, usize::max),
            history,
            cut_offs,
            protected,
            guaranteed: (before.ready - before.ready_on_drained).max(protected),
            was_aborted: events.iter().any(|event| event["reason"] == "SurgeAborted"),
            ..after
        })
    }

    /// A drain is timed from its cordon: on a busy machine a program takes a while to start.
    async fn await_cordon(&self) -> Result<()> {
        eventually("a cordon", TIMEOUT, async || {
            Ok(self.scope.nodes().await?.iter().any(is_cordoned).then_some(()))
        })
        .await
    }

    /// How many pods the PDBs keep.
    async fn protected(&self) -> Result<usize> {
        let path = self.scope.path("PodDisruptionBudget", "");
        let budgets = self.scope.list(&path).await?;
        let counts = budgets.iter().map(|one| count(&one["status"]["desiredHealthy"]));
        Ok(counts.max().unwrap_or_default())
    }

    /// What these pods show.
    fn outcome(&self, pods: &BTreeMap<String, Value>) -> Outcome {
        let scene = self.scene;
        let mut outcome = Outcome::default();
        let domain = |node: usize| {
            if scene.rule == Rule::ZoneSpread {
                node % ZONES
            } else {
                node
            }
        };
        let mut domains: BTreeMap<_, usize> = (0..scene.nodes).map(|node| (domain(node), 0)).collect();
        for pod in pods.values() {
            let Some(node) = (0..scene.nodes).find(|node| pod["spec"]["nodeName"] == self.node_name(*node))
            else {
                continue;
            };
            let is_ready = is_true(pod, "Ready");
            *domains.entry(domain(node)).or_default() += 1;
            outcome.placed += 1;
            outcome.ready += usize::from(is_ready);
            outcome.ready_on_drained += usize::from(is_ready && scene.drained.contains(&node));
            outcome.released += usize::from(pod["metadata"]["ownerReferences"][0]["kind"] != "ReplicaSet");
        }
        if scene.rule.spread_key().is_some() {
            let (most, fewest) = (domains.values().max(), domains.values().min());
            outcome.skew = most.zip(fewest).map_or(0, |(most, fewest)| most - fewest);
        }
        outcome
    }

    /// What the interceptors last reported, for a failure's message.
    pub(super) async fn request_messages(&self) -> Result<Vec<String>> {
        let requests = self.scope.list(&self.scope.path("EvictionRequest", "")).await?;
        let entries = requests
            .iter()
            .filter_map(|request| request["status"]["interceptors"].as_array());
        Ok(entries
            .flatten()
            .map(|entry| entry["message"].to_string())
            .collect())
    }

    pub(super) async fn remove(&self) -> Result<()> {
        self.scope.remove().await
    }
}
