//! What a rollout costs per node, and how often it moves a pod compared with a loop of `kubectl drain` and `uncordon`.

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
use super::usage::{FLAT, describe, requests, served};
use super::workload::name_in;

/// The time between two polls of a rollout.
const POLL: Duration = Duration::from_millis(100);
/// The pool in which pod moves are counted, and its workloads.
const MOVES: &str = "moves";
const NODES: u64 = 10;
const DEPLOYMENTS: u64 = 20;
const REPLICAS: u64 = 5;
/// What is measured per node.
const COSTS: [(&str, Unit); 2] = [("writes", Unit::Ratio), ("controller CPU", Unit::Seconds)];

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

/// The spec of a rollout of the pool. With a trigger, it takes every node that lacks the label `repaired`.
pub(crate) fn spec(pool: &str, limit: u64, has_trigger: bool) -> Value {
    let term = json!({ "matchExpressions": [{ "key": "pool", "operator": "In", "values": [pool] }] });
    let selector = json!({ "nodeSelectorTerms": [term] });
    if !has_trigger {
        return json!({ "nodeSelector": selector, "maxUnavailable": limit });
    }
    // The controller may list Nodes without a further role.
    let objects = json!({ "apiVersion": "v1", "resource": "nodes", "name": name_in(pool, 0) });
    json!({
        "nodeSelector": selector, "maxUnavailable": limit, "continuous": true,
        "trigger": { "expression": "!has(node.metadata.labels.repaired)" },
        "breaker": { "maxTriggered": "100%" },
        "gates": [
            { "name": "node", "expression": "node.status.conditions.exists(one, one.type == 'Ready')" },
            { "name": "freeze", "objects": objects, "expression": "!has(object.metadata.labels.frozen)" },
        ],
    })
}

impl Bench<'_> {
    pub(crate) async fn measure_rollouts(&self, report: &mut Report) -> Result<()> {
        let mut first: Option<(String, [f64; 2])> = None;
        for (index, (nodes, limit)) in self.settings.rollouts.iter().copied().enumerate() {
            let pool = format!("pool{index}");
            self.create_pool(&pool, nodes).await?;
            let costs = self.measure_cost(report, &pool, nodes, limit).await?;
            self.delete_pool(&pool).await?;
            let size = format!("{nodes} nodes, {limit} at a time");
            let Some((first_size, first_costs)) = &first else {
                first = Some((size, costs));
                continue;
            };
            for (((measure, _), cost), first_cost) in COSTS.into_iter().zip(costs).zip(first_costs) {
                let what = format!("{measure} per node, {size} / {first_size}");
                report.row(&what, FLAT, cost / first_cost, &[]);
            }
        }
        Ok(())
    }

    pub(crate) async fn delete_pool(&self, pool: &str) -> Result<()> {
        let nodes = format!("/api/v1/nodes?labelSelector=pool%3D{pool}");
        send(&self.host, Call::delete(nodes)).await.map(drop)
    }

    /// A continuous rollout removes its marks from the nodes only when it is deleted.
    async fn delete_rollout(&self, name: &str) -> Result<()> {
        send(&self.ours, Call::delete(format!("{ROOT}/noderollouts/{name}"))).await?;
        let left = format!("{ROOT}/noderollouts?fieldSelector=metadata.name%3D{name}");
        eventually("the rollout to be deleted", PATIENCE, async || {
            Ok((count(&self.ours, &left).await? == 0).then_some(()))
        })
        .await
    }

    /// Runs a rollout, completing each maintenance as soon as its node is drained. Returns the time until all are done.
    async fn roll_out(&self, pool: &str, nodes: u64, limit: u64) -> Result<Duration> {
        let has_trigger = self.settings.has_trigger && pool != MOVES;
        let rollout = json!({
            "apiVersion": GROUP_VERSION,
            "kind": "NodeRollout",
            "metadata": { "name": format!("{pool}-{limit}") },
            "spec": spec(pool, limit, has_trigger),
        });
        let (rollouts, started) = (format!("{ROOT}/noderollouts"), Instant::now());
        send(
            &self.ours,
            Call::post(rollouts.clone(), rollout.to_string().into()),
        )
        .await?;
        let mut completed = BTreeSet::new();
        loop {
            let rollout = get(&self.ours, &format!("{rollouts}/{pool}-{limit}")).await?;
            let is_idle = has_trigger && rollout.pointer("/status/counts/done") == Some(&json!(nodes));
            if is_idle || is_true(&rollout, "Complete") {
                ensure!(completed.len() as u64 == nodes, "{rollout}");
                if is_idle {
                    self.delete_rollout(&format!("{pool}-{limit}")).await?;
                }
                return Ok(started.elapsed());
            }
            ensure!(
                !is_true(&rollout, "Failed") && started.elapsed() < PATIENCE,
                "{rollout}"
            );
            let status = serde_json::from_value::<NodeRollout>(rollout)?.status;
            for node in status.unwrap_or_default().nodes {
                if node.phase == Phase::Acting && completed.insert(node.name.clone()) {
                    if has_trigger {
                        let repaired =
                            json!({ "metadata": { "labels": { "repaired": "true" } } }).to_string();
                        let path = format!("/api/v1/nodes/{}", node.name);
                        send(&self.host, Call::merge_patch(path, repaired.into())).await?;
                    }
                    let path = format!("{ROOT}/nodemaintenances/{}", node.maintenance);
                    let complete = json!({ "spec": { "stage": "Complete" } }).to_string();
                    send(&self.ours, Call::merge_patch(path, complete.into())).await?;
                }
            }
            sleep(POLL).await;
        }
    }

    /// The writes of rollouts and maintenances, and those of Nodes by any client.
    async fn rollout_writes(&self) -> Result<f64> {
        Ok(self.our_writes("noderollouts", None).await?
            + self.our_writes("nodemaintenances", None).await?
            + requests(&self.host, "nodes", Some("")).await?)
    }

    /// Reports and returns the [`COSTS`] of one rollout.
    async fn measure_cost(
        &self,
        report: &mut Report,
        pool: &str,
        nodes: u64,
        limit: u64,
    ) -> Result<[f64; 2]> {
        self.drydock.start_controller(Road::Direct).await?;
        self.controller_is_idle().await?;
        let (host, ours) = (served(&self.host).await?, served(&self.ours).await?);
        let (writes, meter) = (self.rollout_writes().await?, self.read_meter()?);
        let time = self.roll_out(pool, nodes, limit).await?;
        let cpu = self.read_meter()?.since(meter).controller;
        let what = format!("rollout of {nodes} nodes, {limit} at a time");
        let totals = [self.rollout_writes().await? - writes, cpu.as_secs_f64()];
        let costs = totals.map(|total| total / nodes as f64);
        for ((measure, unit), value) in COSTS.into_iter().zip(costs) {
            report.row(
                &format!("{what}: {measure} per node"),
                Goal::None(unit),
                value,
                &[],
            );
        }
        report.note(format!(
            "{what}: {}; requests of all clients per node at kube-apiserver: {}; at drydock-apiserver: {}",
            show(time),
            describe(&host, &served(&self.host).await?, nodes),
            describe(&ours, &served(&self.ours).await?, nodes),
        ));
        self.drydock.stop_part(Part::Controller).await?;
        Ok(costs)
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
        let (moves, time) = self
            .count_moves(async || self.roll_out(MOVES, NODES, 1).await.map(drop))
            .await?;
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
