//! How often a rollout moves a pod, compared with a loop of `kubectl drain` and `uncordon`.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Result, ensure};
use drydock_client::noderollout::{NodeRollout, Phase};
use drydock_tests::clients::eventually;
use drydock_tests::cluster::{Part, Road};
use drydock_tests::load::{Call, Goal, Report, Unit, show};
use drydock_tests::objects::{GROUP_VERSION, ROOT, is_true};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::Bench;
use super::calls::{PATIENCE, count, get, send, send_all};
use super::drains::pool_term;
use super::workload::name_in;

/// The time between two polls of a rollout.
const POLL: Duration = Duration::from_millis(100);
/// The pool in which pod moves are counted, and its workloads.
const MOVES: &str = "moves";
const NODES: u64 = 10;
const DEPLOYMENTS: u64 = 20;
const REPLICAS: u64 = 5;

fn deployment(number: u64) -> Value {
    let labels = json!({ "app": format!("web-{number}") });
    let spec =
        json!({ "nodeSelector": { "pool": MOVES }, "containers": [{ "name": "main", "image": "main" }] });
    json!({
        "metadata": { "name": format!("web-{number}") },
        "spec": {
            "replicas": REPLICAS,
            "selector": { "matchLabels": labels },
            "template": { "metadata": { "labels": labels }, "spec": spec },
        },
    })
}

/// The spec of a rollout of the pool.
pub(crate) fn spec(pool: &str, limit: u64) -> Value {
    json!({ "nodeSelector": { "nodeSelectorTerms": [pool_term(pool)] }, "maxUnavailable": limit })
}

impl Bench<'_> {
    pub(crate) async fn delete_pool(&self, pool: &str) -> Result<()> {
        let nodes = format!("/api/v1/nodes?labelSelector=pool%3D{pool}");
        send(&self.host, Call::delete(nodes)).await.map(drop)
    }

    /// Runs a rollout, completing each maintenance as soon as its node is drained.
    async fn roll_out(&self) -> Result<()> {
        let rollout = json!({
            "apiVersion": GROUP_VERSION,
            "kind": "NodeRollout",
            "metadata": { "name": MOVES },
            "spec": spec(MOVES, 1),
        });
        let (rollouts, started) = (format!("{ROOT}/noderollouts"), Instant::now());
        send(
            &self.ours,
            Call::post(rollouts.clone(), rollout.to_string().into()),
        )
        .await?;
        let mut completed = BTreeSet::new();
        loop {
            let rollout = get(&self.ours, &format!("{rollouts}/{MOVES}")).await?;
            if is_true(&rollout, "Complete") {
                ensure!(completed.len() as u64 == NODES, "{rollout}");
                return Ok(());
            }
            ensure!(
                !is_true(&rollout, "Failed") && started.elapsed() < PATIENCE,
                "{rollout}"
            );
            let status = serde_json::from_value::<NodeRollout>(rollout)?.status;
            for node in status.unwrap_or_default().nodes {
                if node.phase == Phase::Acting && completed.insert(node.name) {
                    let path = format!("{ROOT}/nodemaintenances/{}", node.maintenance);
                    let complete = json!({ "spec": { "stage": "Complete" } }).to_string();
                    send(&self.ours, Call::merge_patch(path, complete.into())).await?;
                }
            }
            sleep(POLL).await;
        }
    }

    async fn pods_run(&self, wanted: u64) -> Result<()> {
        let pods = format!("/api/v1/namespaces/{MOVES}/pods");
        let pending = format!("{pods}?fieldSelector=status.phase%3DPending");
        eventually("the pods to run", PATIENCE, async || {
            let run = count(&self.host, &pods).await? == wanted && count(&self.host, &pending).await? == 0;
            Ok(run.then_some(()))
        })
        .await
    }

    /// Runs a job over new Deployments. Returns the evictions per pod, and the time until all pods run again.
    async fn count_moves(&self, job: impl AsyncFnOnce() -> Result<()>) -> Result<(f64, Duration)> {
        let deployments = format!("/apis/apps/v1/namespaces/{MOVES}/deployments");
        let create = |number| Call::post(deployments.clone(), deployment(number).to_string().into());
        send_all(&self.host, DEPLOYMENTS, create, |_, _| Ok(())).await?;
        let pods = DEPLOYMENTS * REPLICAS;
        self.pods_run(pods).await?;
        let (before, started) = (self.posted_evictions().await?, Instant::now());
        job().await?;
        self.pods_run(pods).await?;
        let time = started.elapsed();
        let moves = self.posted_evictions().await? - before;
        send(&self.host, Call::delete(deployments)).await?;
        self.pods_run(0).await?;
        Ok((moves / pods as f64, time))
    }

    pub(crate) async fn measure_moves(&self, report: &mut Report) -> Result<()> {
        self.create_pool(MOVES, NODES).await?;
        self.create_namespace(MOVES).await?;
        let kubectl = self.drydock.control_plane().admin();
        let drain_each = async || {
            for node in (0..NODES).map(|number| name_in(MOVES, number)) {
                kubectl.ok(&["drain", &node]).await?;
                kubectl.ok(&["uncordon", &node]).await?;
            }
            Ok(())
        };
        let (their_moves, their_time) = self.count_moves(drain_each).await?;
        self.drydock.start_controller(Road::Direct).await?;
        self.controller_is_idle().await?;
        let (moves, time) = self.count_moves(async || self.roll_out().await).await?;
        report.row(
            "rollout of ten nodes: moves per pod",
            Goal::AtMost(1.2, Unit::Ratio),
            moves,
            &[format!("kubectl drain and uncordon {their_moves:.2}")],
        );
        report.row(
            "rollout of ten nodes: total time",
            Goal::None(Unit::Seconds),
            time.as_secs_f64(),
            &[format!("kubectl drain and uncordon {}", show(their_time))],
        );
        self.drydock.stop_part(Part::Controller).await?;
        self.delete_requests(MOVES).await?;
        self.delete_pool(MOVES).await
    }
}
