//! Upgrades a scene node by node, and records the harm.
//!
//! No outcome depends on time. A new pod starts only when the drainer can evict no further pod of its workload, as if starts
//! were slow. A workload blocks when nothing is left that could open its PDB; its pods are then deleted, so that the upgrade goes on.

use std::collections::BTreeMap;
use std::process::Stdio;

use anyhow::{Context as _, Result, ensure};
use drydock_client::evictionrequest::{
    DEPLOYMENT_INTERCEPTOR, IMPERATIVE_EVICTION, STATEFUL_SET_INTERCEPTOR,
};
use drydock_drain::surge::DETACHED_KEY;
use drydock_tests::clients::eventually;
use serde_json::{Value, json};

use super::app::{App, Budget, NODES, Nodes, Quirk};
use super::scene::{Scene, is_settled};
use crate::fixture::{
    Actor, GUARD, POOL, TIMEOUT, is_active, is_blocked_by, is_cordoned, is_true, name, path_of, text,
};
use crate::plugin::Plugin;

/// `check` assumes a drainer that evicts every pod. No pod of a scene ever finishes, so the length of the wait changes no outcome.
const OPTIONS: &str = "--unmanaged-pods=evict --emptydir-pods=evict --busy-pod-timeout 1s";

/// The worst is the greatest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Harm {
    Down,
    Blocks,
}

/// By the name of the workload.
pub(super) type Harms = BTreeMap<String, Harm>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Drainer {
    Kubectl,
    /// A rollout or, where nodes are replaced or pods are never replaced, a drain of each.
    Drydock,
}

impl Drainer {
    /// The field of its prediction.
    pub(super) const fn column(self) -> &'static str {
        match self {
            Self::Kubectl => "kubectlDrain",
            Self::Drydock => "drydock",
        }
    }

    pub(super) async fn upgrade(self, scene: &Scene, plugin: &Plugin) -> Result<Harms> {
        let mut upgrade = Upgrade {
            scene,
            drainer: self,
            harms: Harms::new(),
        };
        match (self, scene.nodes) {
            // A rollout would rightly stop, to wait for a workload that never recovers.
            (Self::Drydock, Nodes::Return) if !scene.apps.iter().any(|app| app.quirk.is_never_replaced()) => {
                Box::pin(upgrade.with_rollout(plugin)).await?;
            }
            _ => Box::pin(upgrade.node_by_node(plugin)).await?,
        }
        Ok(upgrade.harms)
    }
}

pub(super) fn is_detached(pod: &Value) -> bool {
    pod["metadata"]["annotations"][DETACHED_KEY].is_string()
}

struct Upgrade<'a> {
    scene: &'a Scene,
    drainer: Drainer,
    harms: Harms,
}

impl Upgrade<'_> {
    async fn node_by_node(&mut self, plugin: &Plugin) -> Result<()> {
        let (scene, scope) = (self.scene, &self.scene.scope);
        for index in 0..NODES {
            let node = format!("{}-{index}", scope.name);
            if scene.nodes == Nodes::Replaced {
                scene.add_node(&format!("{node}-new"), index).await?;
            }
            let line = match self.drainer {
                Drainer::Kubectl => {
                    format!("drain {node} --ignore-daemonsets --delete-emptydir-data --force")
                }
                Drainer::Drydock => format!("drydock drain {node} {OPTIONS}"),
            };
            let mut command = plugin.kubectl_command(&line);
            let mut drain = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
            self.settle(Some(&node)).await?;
            // It may be waiting to retry the eviction of a pod that was deleted.
            drain.start_kill().ok();
            drain.wait().await.context("end the drain")?;
            match scene.nodes {
                Nodes::Return if self.drainer == Drainer::Drydock => {
                    plugin.ok(&format!("cancel {node} --wait")).await?;
                }
                Nodes::Return => scope.set_unschedulable(&node, false).await?,
                Nodes::Replaced => self.remove(&node).await?,
            }
            self.settle(None).await?;
        }
        Ok(())
    }

    /// Deletes the node once its last pod has terminated.
    async fn remove(&self, node: &str) -> Result<()> {
        let scope = &self.scene.scope;
        eventually(&format!("{node} to be empty"), TIMEOUT, async || {
            let pods = scope.pods().await?;
            Ok(pods
                .iter()
                .all(|pod| pod["spec"]["nodeName"] != node)
                .then_some(()))
        })
        .await?;
        scope.delete_and_wait(&scope.path("Node", node)).await
    }

    async fn with_rollout(&mut self, plugin: &Plugin) -> Result<()> {
        let scope = &self.scene.scope;
        let rollout = scope.path("NodeRollout", &scope.name);
        plugin
            .ok(&format!(
                "rollout start -l {POOL}={0} --name {0} {OPTIONS}",
                scope.name
            ))
            .await?;
        for done in 0..NODES {
            let has_next = |it: &Value| {
                it["status"]["counts"]["done"].as_u64().unwrap_or_default() == done as u64
                    && it["status"]["nodes"][0].is_object()
            };
            let entry = scope.until(&rollout, has_next).await?["status"]["nodes"][0].take();
            self.settle(Some(&text(&entry["name"])?)).await?;
            scope
                .until(&rollout, |it| it["status"]["nodes"][0]["phase"] == "Acting")
                .await?;
            let maintenance = scope.path("NodeMaintenance", &text(&entry["maintenance"])?);
            scope
                .patch(&maintenance, json!({"spec": {"stage": "Complete"}}))
                .await?;
        }
        scope.becomes(&rollout, "Complete").await.map(drop)
    }

    /// Waits until the node is empty and all pods have settled. Without a node, until all pods are ready.
    async fn settle(&mut self, node: Option<&str>) -> Result<()> {
        let scene = self.scene;
        let scope = &scene.scope;
        if let Some(node) = node {
            scope.until(&scope.path("Node", node), is_cordoned).await?;
        }
        eventually(&format!("{node:?} of {}", scope.name), TIMEOUT * 2, async || {
            // In this order, what the pods show has reached the others.
            let pods = scope.pods().await?;
            let budgets = scope.list(&scope.path("PodDisruptionBudget", "")).await?;
            let requests = match self.drainer {
                Drainer::Kubectl => Vec::new(),
                Drainer::Drydock => scope.list(&scope.path("EvictionRequest", "")).await?,
            };
            let mut changing = Vec::new();
            for app in &scene.apps {
                let budget = budgets.iter().find(|one| name(one) == app.name);
                if !self.step(app, node, &pods, budget, &requests).await? {
                    changing.push((app, budget.map(|one| one["status"].to_string())));
                }
            }
            ensure!(changing.is_empty(), "{changing:?}");
            Ok(Some(()))
        })
        .await
    }

    /// Lets the eviction continue if it waits for the interceptor [`GUARD`].
    async fn act_as_guard(&self, request: &Value) -> Result<()> {
        let mut reports = request["status"]["interceptors"].as_array().into_iter().flatten();
        if is_active(request, GUARD)
            && !reports.any(|one| one["name"] == GUARD && one["completionTime"].is_string())
        {
            let scope = &self.scene.scope;
            let actor = Actor::new(scope, GUARD, &scope.path("EvictionRequest", name(request)));
            actor.begin("", &json!({})).await?;
            actor.complete().await?;
        }
        Ok(())
    }

    /// Whether a workload under the same quota waits for its replacement to be admitted. A start outlasts that wait.
    fn has_waiting_neighbour(&self, app: &App, all_pods: &[Value]) -> bool {
        let mut others = self.scene.apps.iter().filter(|other| other.name != app.name);
        others.any(|other| {
            [app.quirk, other.quirk] == [Quirk::SharedQuota; 2]
                && matches!(&other.pods(all_pods)[..], [pod] if is_detached(pod))
        })
    }

    async fn start(&self, app: &App, drained: Option<&str>, pods: &[&Value]) -> Result<()> {
        // Whether such a pod lands on the cordoned node would be the scheduler's choice.
        if let Some(node) = drained.filter(|_| app.quirk == Quirk::Tolerant) {
            self.scene.keep_off(node, pods).await?;
        }
        self.scene.start_pods(pods).await
    }

    /// Returns whether the workload has left the node and has settled.
    async fn step(
        &mut self,
        app: &App,
        node: Option<&str>,
        all_pods: &[Value],
        budget: Option<&Value>,
        requests: &[Value],
    ) -> Result<bool> {
        let pods = &app.pods(all_pods);
        let ready = pods.iter().filter(|pod| is_true(pod, "Ready")).count();
        let is_failing = app.quirk == Quirk::Failing;
        if !pods.iter().any(|pod| app.serves(pod)) && !is_failing {
            self.harms.entry(app.name.clone()).or_insert(Harm::Down);
        }
        let mut left = pods.clone();
        left.retain(|pod| node.is_some_and(|node| pod["spec"]["nodeName"] == node));
        let is_closed = budget.is_some_and(|budget| {
            let status = &budget["status"];
            status["disruptionsAllowed"] == 0
                && status["currentHealthy"] == ready
                && (status["disruptedPods"].is_null()
                    || matches!(app.quirk, Quirk::LocalMembers | Quirk::StuckUpdate))
        });
        let has_two = app.budget == Some(Budget::Two);
        let is_surged = left.iter().copied().any(is_detached) && !self.has_waiting_neighbour(app, all_pods);
        let request_of = |pod: &Value| {
            requests
                .iter()
                .find(|one| one["metadata"]["name"] == pod["metadata"]["uid"])
        };
        let lacks_slot = left
            .iter()
            .any(|pod| request_of(pod).is_some_and(|one| is_blocked_by(one, "HookSlot")));
        let is_paced =
            |one: &Value| is_active(one, STATEFUL_SET_INTERCEPTOR) || is_active(one, DEPLOYMENT_INTERCEPTOR);
        let awaits_batch = app.is_paced() && left.iter().all(|pod| request_of(pod).is_some_and(is_paced));
        for request in left.iter().filter_map(|pod| request_of(pod)) {
            self.act_as_guard(request).await?;
        }
        if !is_failing && (left.is_empty() || is_closed || has_two || is_surged || lacks_slot || awaits_batch)
        {
            self.start(app, node, pods).await?;
        }
        let has_all = pods.len() == app.replicas
            || (app.kind == "Pod" && pods.is_empty())
            || matches!(app.quirk, Quirk::Insecure | Quirk::RaisedDefault);
        let has_settled = is_failing || (has_all && pods.iter().all(|pod| is_settled(pod)));
        if left.is_empty() {
            let may_stay_down = is_failing
                || app.quirk.is_never_replaced()
                || (app.is_tied() && self.scene.nodes == Nodes::Replaced);
            return Ok(has_settled && (node.is_some() || may_stay_down || ready == pods.len()));
        }
        // Behind a PDB that allows nothing, the surge keeps its turn in case the PDB is relaxed.
        let is_held = |one: &Value| is_active(one, IMPERATIVE_EVICTION) || is_blocked_by(one, "Budget");
        let awaits_eviction =
            |pod: &&Value| self.drainer == Drainer::Kubectl || request_of(pod).is_some_and(is_held);
        // No pod with two PDBs can be evicted, so the surge of its sibling would wait for it.
        if has_two {
            left.retain(awaits_eviction);
        }
        let is_surge_stuck = pods.len() > app.replicas && pods.iter().all(|pod| is_settled(pod));
        let is_stuck = has_two || (is_closed && (has_settled || is_surge_stuck));
        // The first shard has taken the group's only slot, and is lost with its node.
        let never_gets_slot = lacks_slot && app.quirk == Quirk::LocalInGroup;
        if never_gets_slot || (is_stuck && !left.is_empty() && left.iter().all(awaits_eviction)) {
            self.harms.insert(app.name.clone(), Harm::Blocks);
            for pod in left {
                self.scene.scope.delete(&path_of(pod)).await?;
            }
        }
        Ok(false)
    }
}
