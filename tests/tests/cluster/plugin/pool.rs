//! Small pools of nodes with pods, for the drains of the plugin's tests.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result, ensure};
use drydock_tests::calls::{Caller, MERGE_PATCH};
use drydock_tests::clients::eventually;
use serde_json::{Value, json};

use crate::fixture::{Cluster, ROOT, TIMEOUT, is_true, text};

const PODS: &str = "/api/v1/namespaces/@/pods";
const PDBS: &str = "/apis/policy/v1/namespaces/@/poddisruptionbudgets";
const NODES: &str = "/api/v1/nodes?labelSelector=pool%3D@";

/// The nodes `NAME-0`, `NAME-1`, ... with the label `pool=NAME`, and their pods in the namespace `NAME`.
pub(crate) struct Pool<'a> {
    host: Caller,
    name: &'a str,
    /// The app of each pod at the start, by the pod's name.
    apps: BTreeMap<String, String>,
}

impl<'a> Pool<'a> {
    /// Each node has a list of apps with one pod each:
    ///
    /// - `web`, `daemon`: of a Deployment without surge, and of a DaemonSet; `pinned`: comes back despite a cordon
    /// - `bare`, `mirror`, `finished`: without a controller
    /// - `scratch`: with an emptyDir; `stuck`: with a finalizer; `intercepted`: by `pool.example.com`
    /// - `guarded`, `twice`: under one and two PDBs that allow nothing
    /// - any other: has a controller that does not replace it
    pub(crate) async fn new(cluster: &Cluster, name: &'a str, nodes: &[&str]) -> Result<Self> {
        cluster.namespace(name).await?;
        let mut pool = Self {
            host: cluster.host()?,
            name,
            apps: BTreeMap::new(),
        };
        let mut count = 0;
        for (number, apps) in nodes.iter().enumerate() {
            let node = format!("{name}-{number}");
            cluster.control_plane().add_node(&node, &[("pool", name)]).await?;
            for app in apps.split_whitespace() {
                pool.create(app, &node).await?;
                count += 1;
            }
        }
        let pods = eventually(
            "the pods to be ready and counted by their PDBs",
            TIMEOUT,
            async || {
                let pods = pool.items(PODS).await?;
                let ready = pods.iter().filter(|pod| is_true(pod, "Ready")).count();
                ensure!(ready == count, "{name}: {ready} of {count} pods are ready");
                // Of several PDBs, the disruption controller updates only one when their pod changes.
                let pdbs = pool.items(PDBS).await?;
                Ok(
                    (pdbs.is_empty() || pdbs.iter().any(|pdb| pdb["status"]["currentHealthy"] == 1))
                        .then_some(pods),
                )
            },
        )
        .await?;
        for pod in pods {
            pool.apps.insert(
                text(&pod["metadata"]["name"])?,
                text(&pod["metadata"]["labels"]["app"])?,
            );
        }
        if pool.apps.contains_key("finished") {
            let status = json!({"status": {"phase": "Succeeded"}});
            pool.host
                .patch(&(pool.expand(PODS) + "/finished/status"), MERGE_PATCH, &status)
                .await?
                .expect(200)?;
        }
        Ok(pool)
    }

    async fn create(&self, app: &str, node: &str) -> Result<()> {
        let post = async |path: &str, object: Value| {
            self.host
                .post(&self.expand(path), &object)
                .await?
                .expect(201)
                .map(drop)
        };
        let selector = json!({"matchLabels": {"app": app}});
        let mut pod = json!({
            "metadata": {"name": app, "labels": {"app": app}},
            "spec": {
                "nodeSelector": {"kubernetes.io/hostname": node},
                "terminationGracePeriodSeconds": 1, "containers": [{"name": "main", "image": "main"}],
            },
        });
        match app {
            "pinned" => pod["spec"]["nodeName"] = json!(node),
            "scratch" => pod["spec"]["volumes"] = json!([{"name": "work", "emptyDir": {}}]),
            "stuck" => pod["metadata"]["finalizers"] = json!(["example.com/stuck"]),
            "mirror" => {
                pod["metadata"]["annotations"] = json!({"kubernetes.io/config.mirror": "x"});
                pod["spec"]["nodeName"] = json!(node);
            }
            "intercepted" => {
                pod["metadata"]["annotations"] =
                    json!({"evictionrequest.coordination.k8s.io/interceptors": "pool.example.com"});
            }
            "guarded" | "twice" => {
                for number in 0..=u8::from(app == "twice") {
                    let spec = json!({"minAvailable": 1, "selector": selector});
                    post(
                        PDBS,
                        json!({"metadata": {"name": format!("{app}-{number}")}, "spec": spec}),
                    )
                    .await?;
                }
            }
            _ => {}
        }
        let workload = json!({
            "metadata": {"name": app, "annotations": {"evictionrequest.coordination.k8s.io/surge": "false"}},
            "spec": {"selector": selector, "template": pod},
        });
        match app {
            "web" | "pinned" => post("/apis/apps/v1/namespaces/@/deployments", workload).await,
            "daemon" => post("/apis/apps/v1/namespaces/@/daemonsets", workload).await,
            "bare" | "mirror" | "finished" => post(PODS, pod).await,
            _ => {
                let uid = self.get("/api/v1/namespaces/@").await?["metadata"]["uid"].take();
                pod["metadata"]["ownerReferences"] = json!([{"apiVersion": "v1", "kind": "Namespace", "name": self.name, "uid": uid, "controller": true}]);
                post(PODS, pod).await
            }
        }
    }

    /// The text with the pool's name for each `@`.
    pub(crate) fn expand(&self, text: &str) -> String {
        text.replace('@', self.name)
    }

    /// The text without the names that differ from pool to pool.
    pub(crate) fn anonymous(&self, text: &str) -> String {
        self.apps
            .iter()
            .fold(text.replace(self.name, "@"), |text, (pod, app)| {
                text.replace(pod, app)
            })
    }

    pub(crate) async fn get(&self, path: &str) -> Result<Value> {
        self.host.get(&self.expand(path)).await?.expect(200)
    }

    async fn items(&self, path: &str) -> Result<Vec<Value>> {
        self.get(path).await?["items"]
            .as_array()
            .cloned()
            .context("a list")
    }

    /// The apps whose first pod still exists.
    pub(crate) async fn survivors(&self) -> Result<Vec<String>> {
        let pods = self.items(PODS).await?;
        Ok(pods
            .iter()
            .filter_map(|pod| self.apps.get(pod["metadata"]["name"].as_str()?).cloned())
            .collect())
    }

    pub(crate) async fn cordoned(&self) -> Result<Vec<bool>> {
        Ok(self
            .items(NODES)
            .await?
            .iter()
            .map(|node| node["spec"]["unschedulable"] == true)
            .collect())
    }

    async fn maintenances(&self) -> Result<Vec<Value>> {
        let mut all = self.items(&format!("{ROOT}/nodemaintenances")).await?;
        all.retain(|one| {
            one["spec"]["nodeSelector"]
                .to_string()
                .contains(&self.expand("\"@"))
        });
        Ok(all)
    }

    pub(crate) async fn active_maintenances(&self) -> Result<Vec<String>> {
        let mut all = self.maintenances().await?;
        all.retain(|one| one["spec"]["stage"] != "Complete" || one["metadata"]["finalizers"][0].is_string());
        all.iter().map(|one| text(&one["metadata"]["name"])).collect()
    }

    /// Waits until all maintenances have ended; then no node may be cordoned.
    pub(crate) async fn returns_to_service(&self) -> Result<()> {
        eventually("the maintenances to end", TIMEOUT, async || {
            let active = self.active_maintenances().await?;
            ensure!(active.is_empty(), "{active:?}");
            Ok(Some(()))
        })
        .await?;
        ensure!(
            !self.cordoned().await?.contains(&true),
            "{} is cordoned",
            self.name
        );
        Ok(())
    }

    /// Leaves nothing on the shared control plane.
    pub(crate) async fn remove(&self) -> Result<()> {
        for one in self.maintenances().await? {
            self.host
                .delete(&format!(
                    "{ROOT}/nodemaintenances/{}",
                    text(&one["metadata"]["name"])?
                ))
                .await?;
        }
        let released = json!({"metadata": {"finalizers": null}});
        self.host
            .patch(&(self.expand(PODS) + "/stuck"), MERGE_PATCH, &released)
            .await?;
        for path in ["/api/v1/namespaces/@", NODES] {
            self.host.delete(&self.expand(path)).await?.expect(200)?;
        }
        Ok(())
    }
}
