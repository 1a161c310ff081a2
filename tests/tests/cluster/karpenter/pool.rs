//! A `NodePool` with a namespace of its own.

use std::ops::Deref;

use anyhow::{Context as _, Result, ensure};
use drydock_tests::clients::eventually;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

use crate::bridge::BRIDGED;
use crate::fixture::{
    Build as _, Cluster, Cost, History, POOL, Scope, TIMEOUT, deployment, is_terminating, is_true,
    maintenance, path_of, request_of, text,
};

pub(super) const DO_NOT_DISRUPT: &str = "karpenter.sh/do-not-disrupt";
/// The label of a pool's nodes that a drift changes.
const REVISION: &str = "revision";
/// The `minReadySeconds` with which a surge lasts until the test lowers them.
const HELD: u32 = 3600;

pub(super) struct Pool {
    scope: Scope,
    history: History,
}

impl Deref for Pool {
    type Target = Scope;

    fn deref(&self) -> &Scope {
        &self.scope
    }
}

impl Pool {
    /// Its nodes have room for four pods, join after five seconds, and are consolidated. `patch` changes the spec.
    /// Karpenter's evictions do not reach Drydock.
    pub(super) async fn unbridged(cluster: &Cluster, name: &str, patch: Value) -> Result<Self> {
        let class = json!({
            "apiVersion": "karpenter.kwok.sh/v1alpha1", "kind": "KWOKNodeClass", "spec": {"nodeRegistrationDelay": "5s"},
        });
        let one_of = |key: &str, value: &str| json!({"key": key, "operator": "In", "values": [value]});
        let spec = json!({
            "template": {
                "metadata": {"labels": {POOL: name, REVISION: "1"}},
                "spec": {
                    "nodeClassRef": {"group": "karpenter.kwok.sh", "kind": "KWOKNodeClass", "name": name},
                    "taints": Scope::taints(),
                    "requirements": [
                        one_of("node.kubernetes.io/instance-type", "c-4x-amd64-linux"),
                        one_of("karpenter.sh/capacity-type", "on-demand"),
                    ],
                },
            },
            "disruption": {"consolidateAfter": "10s", "budgets": [{"nodes": "50%"}]},
        });
        let pool = json!({"apiVersion": "karpenter.sh/v1", "kind": "NodePool", "spec": spec.with(patch)});
        cluster.create(class.named(name)).await?;
        cluster.create(pool.named(name)).await?;
        Ok(Self {
            scope: cluster.slow().scope(name).await?,
            history: History::of_pods(cluster.control_plane().client().await?, name).with_claims(),
        })
    }

    /// The same, but the bridge reviews its evictions.
    pub(super) async fn bridged(cluster: &Cluster, name: &str, patch: Value) -> Result<Self> {
        let pool = Self::unbridged(cluster, name, patch).await?;
        let label = json!({}).label(BRIDGED, "yes");
        pool.patch(&pool.path("Namespace", name), label).await?;
        Ok(pool)
    }

    /// Creates or scales a Deployment whose pods become available this long after they are ready.
    pub(super) async fn deploy(&self, name: &str, replicas: usize, min_ready_seconds: u32) -> Result<()> {
        self.history.wants(name, replicas);
        let container = json!({"name": "main", "image": "main", "resources": {"requests": {"cpu": "900m"}}});
        let workload = deployment(name, replicas)
            .pod_spec(json!({"containers": [container]}))
            .spec(json!({"minReadySeconds": min_ready_seconds, "progressDeadlineSeconds": 2 * HELD}));
        self.apply(workload).await.map(drop)
    }

    /// Runs the Deployment `web` on one node, and returns a pod of it.
    pub(super) async fn web(&self, replicas: usize) -> Result<Value> {
        self.deploy("web", replicas, 0).await?;
        self.rests(1, |_| true).await?;
        Ok(self.pods().await?.remove(0))
    }

    /// Runs one replica, whose surge will last until [`Self::finish_surge`]. Returns the pod.
    pub(super) async fn held_replica(&self) -> Result<Value> {
        let pod = self.web(1).await?;
        self.deploy("web", 1, HELD).await?;
        let is_held = |list: &Value| list["items"][0]["spec"]["minReadySeconds"] == HELD;
        self.until(&self.path("ReplicaSet", ""), is_held).await?;
        Ok(pod)
    }

    /// The path of the Events about surges that were aborted.
    pub(super) fn aborts(&self) -> String {
        format!("{}?fieldSelector=reason%3DSurgeAborted", self.path("Event", ""))
    }

    pub(super) fn node_of(&self, pod: &Value) -> Result<String> {
        Ok(self.path("Node", &text(&pod["spec"]["nodeName"])?))
    }

    /// Starts a maintenance of the pod's node, and returns its path.
    pub(super) async fn drain_node_of(&self, pod: &Value) -> Result<String> {
        let node = self.get(&self.node_of(pod)?).await?;
        let host = text(&node["metadata"]["labels"]["kubernetes.io/hostname"])?;
        Ok(path_of(&self.create(maintenance(&self.name, &[&host])).await?))
    }

    /// Waits until the only replica is marked, and its replacement runs on a new node.
    pub(super) async fn surges(&self, pod: &Value) -> Result<()> {
        self.shows(&path_of(pod), DO_NOT_DISRUPT).await?;
        self.ready_pods(2).await.map(drop)
    }

    /// Makes the pod older, which shortens its mark as the passing of time does: both programs count from its start.
    /// Returns the former value of the mark.
    pub(super) async fn age(&self, pod: &Value, seconds: i64) -> Result<Value> {
        let now = self.get(&path_of(pod)).await?;
        let started: Timestamp = text(&now["status"]["startTime"])?.parse()?;
        let status = json!({"status": {"startTime": started - SignedDuration::from_secs(seconds)}});
        self.patch(&format!("{}/status", path_of(pod)), status).await?;
        Ok(now["metadata"]["annotations"][DO_NOT_DISRUPT].clone())
    }

    /// Lets 20 minutes pass for a marked pod, in steps after which a renewal is due and the mark still lasts.
    pub(super) async fn renews_for_20_minutes(&self, pod: &Value) -> Result<()> {
        for _ in 0..10 {
            let before = self.age(pod, 120).await?;
            let is_renewed = |pod: &Value| pod["metadata"]["annotations"][DO_NOT_DISRUPT] != before;
            self.until(&path_of(pod), is_renewed).await?;
        }
        Ok(())
    }

    /// Checks that the pod has waited until now, and makes its replacement available. That must have cost one node and one pod.
    pub(super) async fn finish_surge(&self, pod: &Value) -> Result<()> {
        ensure!(!is_terminating(&self.get(&path_of(pod)).await?));
        self.deploy("web", 1, 0).await?;
        self.shows(&request_of(pod), "Replaced: 1 of 1").await?;
        let cost = self.rests_without_node_of(pod).await?;
        ensure!(cost == Cost::harmless(1, 1), "{cost:?}");
        Ok(())
    }

    /// Patches the spec of the `NodePool`.
    pub(super) async fn change(&self, spec: Value) -> Result<()> {
        let path = format!("/apis/karpenter.sh/v1/nodepools/{}", self.name);
        self.patch(&path, json!({}).spec(spec)).await.map(drop)
    }

    /// Makes all nodes drift, and waits until these many new ones are left.
    pub(super) async fn drift(&self, nodes: usize) -> Result<Cost> {
        self.change(json!({"template": {"metadata": {"labels": {REVISION: "2"}}}}))
            .await?;
        self.rests(nodes, |claim| claim["metadata"]["labels"][REVISION] == "2")
            .await
    }

    pub(super) async fn rests_without_node_of(&self, pod: &Value) -> Result<Cost> {
        self.rests(1, |claim| claim["status"]["nodeName"] != pod["spec"]["nodeName"])
            .await
    }

    /// Waits until the pool has these many nodes, all as expected and none disrupted, and every Deployment has exactly its replicas,
    /// all available and unmarked. Returns the cost since the last call.
    pub(super) async fn rests(&self, nodes: usize, is_expected: impl Fn(&Value) -> bool) -> Result<Cost> {
        let claims = format!(
            "/apis/karpenter.sh/v1/nodeclaims?labelSelector={POOL}%3D{}",
            self.name
        );
        let is_settled = |claim: &&Value| {
            is_expected(claim)
                && is_true(claim, "Initialized")
                && !is_true(claim, "DisruptionReason")
                && !is_terminating(claim)
        };
        let what = format!("{nodes} nodes at rest");
        // Karpenter disrupts one drifted node at a time, also across pools.
        let timeout = TIMEOUT * 4 + TIMEOUT / 2 * u32::try_from(nodes)?;
        let rested = eventually(&what, timeout, async || {
            let claims = self.list(&claims).await?;
            let (all, settled) = (claims.len(), claims.iter().filter(is_settled).count());
            ensure!(all == nodes && settled == nodes, "{settled} of {all} are");
            for one in self.list(&self.path("Deployment", "")).await? {
                let status = &one["status"];
                ensure!(status["availableReplicas"] == one["spec"]["replicas"], "{status}");
            }
            for pod in self.pods().await? {
                let metadata = &pod["metadata"];
                ensure!(metadata["annotations"][DO_NOT_DISRUPT].is_null(), "{metadata}");
            }
            self.history.take().map(Some)
        });
        Box::pin(rested).await.with_context(|| self.history.describe())
    }
}
