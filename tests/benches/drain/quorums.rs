//! How close a rollout comes to its lower bound when quorums on local volumes limit which nodes can go together.

use std::collections::{BTreeMap, BTreeSet};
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
use super::calls::{PATIENCE, get, send};
use super::rollout::spec;
use super::workload::name_in;

const SLOTS: u64 = 5;
/// How long the action on a node takes.
const ACTION: Duration = Duration::from_secs(4);
const POLL: Duration = Duration::from_millis(100);
/// How many groups of consecutive nodes there are, their size, and the quorums on each. That makes 100 nodes.
const GROUPS: [(usize, u64, usize); 3] = [(15, 3, 2), (8, 5, 1), (1, 15, 1)];

/// A member with its volume. It is a Deployment, like a Ceph monitor: kwok ends a pod at once, and a PDB that sees no gap before
/// a StatefulSet's next pod of that name counts it as disrupted for two minutes.
fn member(pool: &str, quorum: &str, node: &str) -> [(String, Value); 3] {
    let (name, size) = (format!("{quorum}-{node}"), json!({ "storage": "1Gi" }));
    let term = json!({ "matchExpressions": [{ "key": "kubernetes.io/hostname", "operator": "In", "values": [node] }] });
    let volume = json!({
        "accessModes": ["ReadWriteOnce"], "capacity": size, "claimRef": { "namespace": pool, "name": name },
        "local": { "path": "/data" }, "nodeAffinity": { "required": { "nodeSelectorTerms": [term] } },
    });
    let claim =
        json!({ "accessModes": ["ReadWriteOnce"], "resources": { "requests": size }, "volumeName": name });
    let labels = json!({ "quorum": quorum, "member": node });
    let pod = json!({
        "containers": [{ "name": "main", "image": "main" }],
        "volumes": [{ "name": "data", "persistentVolumeClaim": { "claimName": name } }],
    });
    let deployment = json!({
        "strategy": { "type": "Recreate" }, "selector": { "matchLabels": labels },
        "template": { "metadata": { "labels": labels }, "spec": pod },
    });
    [
        ("/api/v1/persistentvolumes".to_owned(), volume),
        (format!("/api/v1/namespaces/{pool}/persistentvolumeclaims"), claim),
        (format!("/apis/apps/v1/namespaces/{pool}/deployments"), deployment),
    ]
    .map(|(path, spec)| (path, json!({ "metadata": { "name": name }, "spec": spec })))
}

impl Bench<'_> {
    /// Creates a pool with a namespace of its name, and returns the number of nodes when every PDB allows a disruption.
    async fn create_quorums(&self, pool: &str, groups: &[(u64, usize)]) -> Result<u64> {
        let path = format!("/apis/policy/v1/namespaces/{pool}/poddisruptionbudgets");
        let (mut nodes, mut members, mut budgets) = (0, Vec::new(), Vec::new());
        for &(size, quorums) in groups {
            for quorum in (0..quorums).map(|number| format!("quorum-{nodes}-{number}")) {
                members.extend((nodes..nodes + size).map(|node| member(pool, &quorum, &name_in(pool, node))));
                let spec =
                    json!({ "minAvailable": size - 1, "selector": { "matchLabels": { "quorum": quorum } } });
                budgets.push((
                    path.clone(),
                    json!({ "metadata": { "name": quorum }, "spec": spec }),
                ));
            }
            nodes += size;
        }
        self.create_pool(pool, nodes).await?;
        self.create_namespace(pool).await?;
        // A claim that is created before its volume waits for the next resync.
        for kind in 0..3 {
            let objects: Vec<_> = members
                .iter()
                .filter_map(|member| member.get(kind))
                .cloned()
                .collect();
            self.host.create_all(&objects).await?;
        }
        self.host.create_all(&budgets).await?;
        eventually("the quorums to be complete", PATIENCE, async || {
            let list = get(&self.host, &path).await?;
            let mut all = list.get("items").and_then(Value::as_array).into_iter().flatten();
            Ok(all
                .all(|one| one.pointer("/status/disruptionsAllowed") == Some(&json!(1)))
                .then_some(()))
        })
        .await?;
        Ok(nodes)
    }

    /// Runs a rollout whose action takes [`ACTION`], and returns its time.
    async fn roll_out_with_action(&self, pool: &str, slots: u64) -> Result<Duration> {
        let rollout = json!({
            "apiVersion": GROUP_VERSION, "kind": "NodeRollout", "metadata": { "name": pool }, "spec": spec(pool, slots),
        });
        let (rollouts, started) = (format!("{ROOT}/noderollouts"), Instant::now());
        send(
            &self.ours,
            Call::post(rollouts.clone(), rollout.to_string().into()),
        )
        .await?;
        let (mut acting, mut completed) = (BTreeMap::new(), BTreeSet::new());
        loop {
            let rollout = get(&self.ours, &format!("{rollouts}/{pool}")).await?;
            if is_true(&rollout, "Complete") {
                return Ok(started.elapsed());
            }
            ensure!(
                !is_true(&rollout, "Failed") && started.elapsed() < PATIENCE,
                "{rollout}"
            );
            let nodes = serde_json::from_value::<NodeRollout>(rollout)?
                .status
                .unwrap_or_default()
                .nodes;
            for node in nodes.into_iter().filter(|node| node.phase == Phase::Acting) {
                let since = acting.entry(node.name.clone()).or_insert_with(Instant::now);
                if since.elapsed() >= ACTION && completed.insert(node.name) {
                    let path = format!("{ROOT}/nodemaintenances/{}", node.maintenance);
                    let complete = json!({ "spec": { "stage": "Complete" } }).to_string();
                    send(&self.ours, Call::merge_patch(path, complete.into())).await?;
                }
            }
            sleep(POLL).await;
        }
    }

    /// The lower bound is the time of a node that waits for no other, times the turns that the slots or the largest quorum need.
    pub(crate) async fn measure_quorums(&self, report: &mut Report) -> Result<()> {
        let few = self.create_quorums("alone", &[(3, 1)]).await?;
        let groups: Vec<_> = GROUPS
            .into_iter()
            .flat_map(|(count, size, quorums)| vec![(size, quorums); count])
            .take(self.settings.groups)
            .collect();
        let nodes = self.create_quorums("quorums", &groups).await?;
        self.drydock.start_controller(Road::Direct).await?;
        self.controller_is_idle().await?;
        let turn = self.roll_out_with_action("alone", 1).await?.div_f64(few as f64);
        let turns = groups
            .iter()
            .map(|(size, _)| *size)
            .fold(nodes.div_ceil(SLOTS), u64::max);
        let time = self.roll_out_with_action("quorums", SLOTS).await?;
        report.row(
            &format!("rollout of {nodes} nodes with quorums, {SLOTS} at a time, to its lower bound"),
            Goal::AtMost(1.15, Unit::Ratio),
            time.div_duration_f64(turn) / turns as f64,
            &[format!(
                "{}; {turns} turns of {}, of which the action takes {}",
                show(time),
                show(turn),
                show(ACTION)
            )],
        );
        self.drydock.stop_part(Part::Controller).await?;
        for pool in ["alone", "quorums"] {
            send(
                &self.host,
                Call::delete(format!("/apis/apps/v1/namespaces/{pool}/deployments")),
            )
            .await?;
            self.delete_requests(pool).await?;
            self.delete_pool(pool).await?;
        }
        Ok(())
    }
}
