//! The descheduler of Kubernetes, unchanged, and the eviction bridge: what is in progress counts against its limits, also after
//! a restart, and nothing is evicted twice.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Stdio;

use anyhow::{Context as _, Result, ensure};
use drydock_tests::clients::eventually;
use drydock_tests::cluster;
use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};
use tokio::process::Command;
use tokio::time::timeout;

use crate::bridge::drains::{deletion_by, one_replica};
use crate::bridge::{REQUESTER, bridged_scope};
use crate::fixture::{Actor, Build as _, Cluster, GUARD, SURGE, Scope, TIMEOUT, deployment, is_true, node};

const IN_PROGRESS: &str = "descheduler.alpha.kubernetes.io/eviction-in-progress";
const EVICT_ONLY: &str = "descheduler.alpha.kubernetes.io/request-evict-only";
const REPLICAS: usize = 4;
/// From which age on the first strategy evicts pods.
const OLD_SECONDS: i64 = 1;

/// A strategy of the descheduler, with its arguments.
#[derive(Clone, Copy)]
enum Strategy {
    /// Every pod is too old.
    Age,
    /// The taints of the nodes are not tolerated.
    Taints,
}

/// The descheduler, confined to one scope.
struct Descheduler<'a> {
    cluster: &'a Cluster,
    scope: Scope,
}

impl<'a> Descheduler<'a> {
    /// For four intercepted pods on two nodes with a taint that none tolerates.
    async fn new(cluster: &'a Cluster, name: &str) -> Result<Self> {
        let scope = bridged_scope(cluster, name).await?;
        for suffix in ["a", "b"] {
            scope.add_node(node(&format!("{name}-{suffix}"))).await?;
        }
        scope
            .create(
                deployment("web", REPLICAS)
                    .intercepted_by(GUARD)
                    .pod_annotation(EVICT_ONLY, "true"),
            )
            .await?;
        scope.ready_pods(REPLICAS).await?;
        let descheduler = Self { cluster, scope };
        descheduler.pods_are_old().await?;
        let pool = format!("pool={name}");
        cluster
            .kubectl()
            .ok(&["taint", "nodes", "-l", &pool, "old=yes:NoSchedule"])
            .await?;
        Ok(descheduler)
    }

    /// Waits until every pod is too old for its strategy.
    async fn pods_are_old(&self) -> Result<()> {
        eventually("the pods to be old", TIMEOUT, async || {
            let list = self.scope.caller.get(&self.scope.path("Pod", "")).await?;
            let now: Timestamp = list.time()?.parse()?;
            let list = list.expect(200)?;
            let items = list["items"].as_array().context("items")?;
            let mut ages = Vec::new();
            for item in items {
                let created = item["metadata"]["creationTimestamp"].as_str().context("a time")?;
                ages.push(now.duration_since(created.parse()?).as_secs());
            }
            Ok((ages.len() == REPLICAS && ages.iter().all(|age| *age > OLD_SECONDS + 1)).then_some(()))
        })
        .await
    }

    /// One pass of a newly started descheduler. Returns its log.
    async fn pass(&self, strategy: Strategy, limits: &Value, gate: bool) -> Result<String> {
        let namespaces = json!({ "include": [self.scope.name] });
        let (plugin, arguments) = match strategy {
            Strategy::Age => (
                "PodLifeTime",
                json!({ "maxPodLifeTimeSeconds": OLD_SECONDS, "namespaces": namespaces }),
            ),
            Strategy::Taints => (
                "RemovePodsViolatingNodeTaints",
                json!({ "namespaces": namespaces }),
            ),
        };
        let mut policy = json!({
            "apiVersion": "descheduler/v1alpha2", "kind": "DeschedulerPolicy",
            "nodeSelector": format!("pool={}", self.scope.name),
            "profiles": [{
                "name": "suite",
                "pluginConfig": [
                    { "name": "DefaultEvictor", "args": { "nodeFit": false } },
                    { "name": plugin, "args": arguments },
                ],
                "plugins": { "deschedule": { "enabled": [plugin] } },
            }],
        });
        for (name, limit) in limits.as_object().into_iter().flatten() {
            policy[name] = limit.clone();
        }
        let folder = self.cluster.control_plane().folder();
        let policy = folder.write(&format!("{}-policy.yaml", self.scope.name), policy.to_string())?;
        let output = Command::new(cluster::descheduler().await?)
            .arg("--kubeconfig")
            .arg(self.cluster.control_plane().admin_kubeconfig())
            .arg("--policy-config-file")
            .arg(policy)
            .args(["--descheduling-interval", "0", "--secure-port", "0", "-v", "3"])
            .arg(format!("--feature-gates=EvictionsInBackground={gate}"))
            .stdin(Stdio::null())
            .kill_on_drop(true)
            .output();
        let output = timeout(TIMEOUT, output)
            .await
            .context("the descheduler did not end")??;
        let log = String::from_utf8_lossy(&output.stderr).into_owned();
        ensure!(output.status.success(), "{log}");
        Ok(log)
    }

    /// The requests that have not ended, by the UID of their pod.
    async fn live(&self) -> Result<BTreeSet<String>> {
        let items = self.scope.list(&self.request("")).await?;
        Ok(items
            .iter()
            .filter(|item| !is_true(item, "Canceled") && !is_true(item, "Evicted"))
            .filter(|item| item["spec"]["requesters"] == json!([{ "name": REQUESTER }]))
            .filter_map(|item| item["metadata"]["name"].as_str().map(str::to_owned))
            .collect())
    }

    /// The pods, and those of them whose eviction is in progress, by UID.
    async fn pods(&self) -> Result<[BTreeSet<String>; 2]> {
        let items = self.scope.pods().await?;
        let uids = |is_wanted: &dyn Fn(&Value) -> bool| {
            let items = items.iter().filter(|item| is_wanted(item));
            items
                .filter_map(|item| item["metadata"]["uid"].as_str().map(str::to_owned))
                .collect()
        };
        Ok([
            uids(&|_| true),
            uids(&|pod| pod["metadata"]["annotations"][IN_PROGRESS].is_string()),
        ])
    }

    /// Waits until so many evictions are in progress, each of them annotated. Returns their pods.
    async fn in_progress(&self, count: usize) -> Result<BTreeSet<String>> {
        eventually(&format!("{count} evictions in progress"), TIMEOUT, async || {
            let (live, [_, annotated]) = (self.live().await?, self.pods().await?);
            ensure!(
                live == annotated && live.len() == count,
                "{live:?}, {annotated:?}"
            );
            Ok(Some(live))
        })
        .await
    }

    /// The UIDs of the pods of each node.
    async fn pods_by_node(&self) -> Result<BTreeMap<String, BTreeSet<String>>> {
        let mut nodes: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for item in self.scope.pods().await? {
            let node = item["spec"]["nodeName"].as_str().context("a node")?;
            let uid = item["metadata"]["uid"].as_str().context("a UID")?;
            nodes.entry(node.to_owned()).or_default().insert(uid.to_owned());
        }
        Ok(nodes)
    }

    /// The nodes with a pod whose UID is wanted.
    async fn nodes(&self, is_wanted: impl Fn(&String) -> bool) -> Result<BTreeSet<String>> {
        let nodes = self.pods_by_node().await?.into_iter();
        Ok(nodes
            .filter(|(_, pods)| pods.iter().any(&is_wanted))
            .map(|(node, _)| node)
            .collect())
    }

    fn request(&self, uid: &str) -> String {
        self.scope.path("EvictionRequest", uid)
    }
}

#[tokio::test]
#[ignore = "needs the descheduler: make test-all"]
async fn limits_of_the_descheduler_hold_across_restarts() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let descheduler = Descheduler::new(&cluster, "descheduler").await?;
    let [all, none] = descheduler.pods().await?;
    ensure!(none.is_empty(), "{none:?}");
    // In all, also the evictions of other tests count.
    let limits = json!({ "maxNoOfPodsToEvictPerNamespace": 2 });
    let log = descheduler.pass(Strategy::Age, &limits, true).await?;
    ensure!(log.contains("Eviction in background assumed"), "{log}");
    let first = descheduler.in_progress(2).await?;

    // A descheduler that was restarted finds them, asks for none again, and has no place for others.
    for (strategy, limits) in [
        (Strategy::Age, limits.clone()),
        (Strategy::Taints, limits.clone()),
        (Strategy::Taints, json!({ "maxNoOfPodsToEvictTotal": 2 })),
    ] {
        let log = descheduler.pass(strategy, &limits, true).await?;
        ensure!(!log.contains("Eviction in background assumed"), "{log}");
        assert_eq!(descheduler.in_progress(2).await?, first);
    }

    // A request that ends without its pod frees its place, and what the user wrote stays.
    let ended = first.first().context("a request")?;
    let withdrawn = json!({ "spec": { "requesters": [] } });
    cluster.patch(&descheduler.request(ended), withdrawn).await?;
    let rest = descheduler.in_progress(1).await?;
    descheduler.pass(Strategy::Taints, &limits, true).await?;
    let second = descheduler.in_progress(2).await?;
    ensure!(second.is_superset(&rest), "{second:?} without {rest:?}");

    // A pod whose interceptor is done leaves once, and frees its place.
    let leaving = rest.first().context("a request")?;
    let actor = Actor::new(&cluster, GUARD, &descheduler.request(leaving));
    actor.begin("moving", &json!({})).await?;
    actor.complete().await?;
    eventually("the pod to be gone", TIMEOUT, async || {
        Ok((!descheduler.pods().await?[0].contains(leaving)).then_some(()))
    })
    .await?;
    let left = descheduler.pods().await?[0].clone();
    assert_eq!(
        all.difference(&left).collect::<Vec<_>>(),
        [leaving],
        "evicted twice"
    );
    descheduler.pass(Strategy::Age, &limits, true).await?;
    descheduler.in_progress(2).await?;
    descheduler.scope.remove().await
}

#[tokio::test]
#[ignore = "needs the descheduler: make test-all"]
async fn the_limit_of_the_descheduler_per_node_counts_what_is_in_progress() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let descheduler = Descheduler::new(&cluster, "descheduler-nodes").await?;
    let limits = json!({ "maxNoOfPodsToEvictPerNode": 1 });
    descheduler.pass(Strategy::Age, &limits, true).await?;
    // The scheduler may have put all pods on one of the nodes.
    let nodes = descheduler.nodes(|_| true).await?;
    let first = descheduler.in_progress(nodes.len()).await?;
    assert_eq!(
        descheduler.nodes(|uid| first.contains(uid)).await?,
        nodes,
        "one on each node"
    );

    // Also after a restart, and by another strategy, nothing is added.
    for strategy in [Strategy::Age, Strategy::Taints] {
        descheduler.pass(strategy, &limits, true).await?;
        assert_eq!(descheduler.in_progress(nodes.len()).await?, first);
    }
    let more = json!({ "maxNoOfPodsToEvictPerNode": 2 });
    descheduler.pass(Strategy::Taints, &more, true).await?;
    let count: usize = descheduler
        .pods_by_node()
        .await?
        .values()
        .map(|pods| pods.len().min(2))
        .sum();
    ensure!(descheduler.in_progress(count).await?.is_superset(&first));
    descheduler.scope.remove().await
}

#[tokio::test]
#[ignore = "needs the descheduler: make test-all"]
async fn without_the_feature_gate_the_descheduler_evicts_no_intercepted_pod_either() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let descheduler = Descheduler::new(&cluster, "descheduler-plain").await?;
    let [all, _] = descheduler.pods().await?;
    let limits = json!({ "maxNoOfPodsToEvictPerNamespace": 2 });
    for strategy in [Strategy::Age, Strategy::Taints] {
        let log = descheduler.pass(strategy, &limits, false).await?;
        ensure!(log.contains("Eviction triggered evacuation"), "{log}");
        // It takes the answers for failures, which its limits do not count: every pod is requested to leave, once.
        let live = descheduler.in_progress(REPLICAS).await?;
        assert_eq!(
            [live, descheduler.pods().await?[0].clone()],
            [all.clone(), all.clone()]
        );
    }
    descheduler.scope.remove().await
}

#[tokio::test]
#[ignore = "needs the descheduler: make test-all"]
async fn the_descheduler_gets_a_ready_replacement_first() -> Result<()> {
    let cluster = Cluster::shared().await?;
    for gate in [false, true] {
        let scope = bridged_scope(&cluster, &format!("descheduler-surge-{gate}")).await?;
        let web = one_replica(&scope, deployment("web", 1).annotation(SURGE, "true")).await?;
        let node = format!("{}-a", scope.name);
        cluster
            .kubectl()
            .ok(&["taint", "node", &node, "old=yes:NoSchedule"])
            .await?;
        let descheduler = Descheduler {
            cluster: &cluster,
            scope,
        };
        let pass = async {
            descheduler
                .pass(Strategy::Taints, &json!({}), gate)
                .await
                .map(drop)
        };
        let (_, ready) = deletion_by(&descheduler.scope, &web, pass).await?;
        assert_eq!(ready, 1, "ready replacements when the pod was evicted");
        descheduler.scope.remove().await?;
    }
    Ok(())
}
