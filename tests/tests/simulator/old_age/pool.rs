//! A pool whose nodes join and are deleted, and the external program of its continuous rollout.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use drydock_client::nodeagent::NODE_UID_ANNOTATION;
use drydock_drain::rollout::RolloutNodeMetadata;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::fixture::{Build as _, is_cordoned, maintenance, name, node, path_of, pod, rollout, text};
use crate::scenes::history::uid;
use crate::scenes::moves;
use crate::scenes::plot::Drainer;
use crate::scenes::setup::capacity;
use crate::scenes::trial::{Trial, node_of};

/// How often kubectl and the external program poll, and how many times at most.
const POLL: Duration = Duration::from_secs(5);
const POLLS: usize = 100;
/// The name that three short-lived nodes get each day.
const REUSED: &str = "reused";

pub(super) async fn kubectl_drain(trial: &Trial<'_>, node: &str) -> Result<()> {
    moves::mark(trial, Drainer::Patient, &[node.to_owned()]).await?;
    for _ in 0..POLLS {
        let state = trial.history.present();
        let mut pods = state.all("Pod");
        pods.retain(|pod| node_of(pod) == Some(node));
        if pods.is_empty() {
            return Ok(());
        }
        moves::evict_all(trial, Drainer::Patient, &pods, true).await?;
        sleep(POLL).await;
    }
    bail!("the drain of {node} does not end")
}

pub(super) struct Pool<'a> {
    trial: &'a Trial<'a>,
    rollout: Value,
    /// The UIDs of the nodes that have had their action.
    acted: BTreeSet<String>,
}

impl<'a> Pool<'a> {
    pub(super) async fn start(trial: &'a Trial<'a>) -> Result<Self> {
        let spec = json!({
            "continuous": true, "maxFailed": 1, "action": {"external": {"until": "Completed"}}, "timeouts": {"drainSeconds": 45},
        });
        let rollout = trial
            .scope
            .create(rollout("standing", &trial.scope.name).spec(spec))
            .await?;
        let mut pool = Self {
            trial,
            rollout,
            acted: BTreeSet::new(),
        };
        pool.settle().await?;
        Ok(pool)
    }

    /// One day. The pool begins and ends it with two nodes.
    pub(super) async fn change(&mut self, day: usize) -> Result<()> {
        let (trial, scope) = (self.trial, &self.trial.scope);
        let [oldest, reinstalled, newest] = [0, 1, 2].map(|age| trial.node_name(day + age));

        // A node is deleted in mid-drain, after another has joined.
        self.join_stuck("Draining").await?;
        self.join(&newest).await?;
        self.delete(REUSED).await?;
        self.settle().await?;

        // A drain times out, and its node is deleted later.
        self.join_stuck("Failed").await?;
        self.delete(REUSED).await?;
        self.settle().await?;

        // The action replaces its node. Without a trigger, the replacement needs an action of its own.
        self.join(REUSED).await?;
        self.reaches("Acting").await?;
        self.join("made").await?;
        self.delete(REUSED).await?;
        self.settle().await?;
        self.delete("made").await?;

        kubectl_drain(trial, &oldest).await?;
        self.delete(&oldest).await?;

        // Nobody completes this maintenance, which is bound to its node as in the plugin's kubectl mode.
        let old = scope.get(&scope.path("Node", &reinstalled)).await?;
        self.drain(
            maintenance(&format!("reinstall{day}"), &[&reinstalled])
                .annotation(NODE_UID_ANNOTATION, uid(&old)),
        )
        .await?;
        self.delete(&reinstalled).await?;
        self.join(&reinstalled).await?;
        self.settle().await?;

        let repair = format!("repair{day}");
        self.drain(maintenance(&repair, &[&newest])).await?;
        self.complete(&repair).await
    }

    /// Does each action until the rollout calls all nodes done, and checks that this is true.
    pub(super) async fn settle(&mut self) -> Result<()> {
        let (scope, mut status) = (&self.trial.scope, Value::Null);
        for _ in 0..POLLS {
            sleep(POLL).await;
            status = scope.get(&path_of(&self.rollout)).await?["status"].take();
            let started = &status["nodes"][0];
            if started["phase"] == "Acting" {
                ensure!(
                    self.acted.insert(text(&started["uid"])?),
                    "a node gets a second action: {started}"
                );
                self.complete(&text(&started["maintenance"])?).await?;
            }
            if started.is_null() && status["counts"]["pending"] == 0 {
                return scope.nodes().await?.iter().try_for_each(|node| self.check(node));
            }
        }
        bail!("the rollout does not come to rest: {status}")
    }

    fn check(&self, node: &Value) -> Result<()> {
        let is_done =
            RolloutNodeMetadata::is_done(&serde_json::from_value(node.clone())?, uid(&self.rollout));
        ensure!(is_done, "the rollout leaves out {}", name(node));
        ensure!(
            self.acted.contains(uid(node)),
            "{} is done without its action",
            name(node)
        );
        ensure!(!is_cordoned(node), "{} is cordoned without a cause", name(node));
        Ok(())
    }

    async fn join(&self, name: &str) -> Result<()> {
        let joined = node(name).with(capacity(20));
        self.trial.scope.add_node(joined).await.map(drop)
    }

    /// Adds a node with a pod that no kubelet stops, and waits for this phase.
    async fn join_stuck(&self, phase: &str) -> Result<()> {
        self.trial.scope.create(pod("stuck").on(REUSED)).await?;
        self.join(REUSED).await?;
        self.reaches(phase).await
    }

    async fn reaches(&self, phase: &str) -> Result<()> {
        let has_phase = |rollout: &Value| rollout["status"]["nodes"][0]["phase"] == phase;
        self.trial.scope.until(&path_of(&self.rollout), has_phase).await?;
        sleep(POLL).await;
        Ok(())
    }

    async fn delete(&self, node: &str) -> Result<()> {
        moves::remove(self.trial, &[node.to_owned()]).await
    }

    async fn drain(&self, maintenance: Value) -> Result<()> {
        let scope = &self.trial.scope;
        let created = scope
            .create(maintenance.spec(json!({"ttlSecondsAfterComplete": 600})))
            .await?;
        scope
            .slow()
            .becomes(&path_of(&created), "Drained")
            .await
            .map(drop)
    }

    async fn complete(&self, maintenance: &str) -> Result<()> {
        let scope = &self.trial.scope;
        scope
            .patch(
                &scope.path("NodeMaintenance", maintenance),
                json!({"spec": {"stage": "Complete"}}),
            )
            .await
            .map(drop)
    }
}
