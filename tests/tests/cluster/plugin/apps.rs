//! Small pools of nodes with pods, for the drains of the plugin's tests.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use drydock_tests::clients::eventually;
use serde_json::{Value, json};

use crate::fixture::{
    Build as _, Cluster, SURGE, Scope, TIMEOUT, deployment, is_cordoned, name, node, pdb, pod, text, workload,
};

/// A scope with the nodes `NAME-0`, `NAME-1`, ..., and pods of various sorts on them.
pub(crate) struct Apps {
    pub(crate) scope: Scope,
    /// The app of each pod at the start, by the pod's name.
    apps: BTreeMap<String, String>,
}

/// Creates an app of [`Apps::new`] on a node.
async fn create(scope: &Scope, app: &str, node: &str) -> Result<()> {
    let owner = scope.get(&scope.path("Namespace", &scope.name)).await?;
    let owned = pod(app).owned_by(&owner);
    let object = match app {
        "web" => deployment(app, 1).annotation(SURGE, "false"),
        "pinned" => deployment(app, 1).annotation(SURGE, "false").on(node),
        "daemon" => workload("DaemonSet", app, 0),
        "bare" | "finished" => pod(app),
        "mirror" => pod(app).annotation("kubernetes.io/config.mirror", "x").on(node),
        "scratch" => owned.pod_spec(json!({"volumes": [{"name": "work", "emptyDir": {}}]})),
        "stuck" => owned.with(json!({"metadata": {"finalizers": ["example.com/stuck"]}})),
        "intercepted" => owned.intercepted_by("pool.example.com"),
        "guarded" | "twice" => {
            for number in 0..=u8::from(app == "twice") {
                scope
                    .create(pdb(app, "minAvailable", 1).named(&format!("{app}-{number}")))
                    .await?;
            }
            owned
        }
        _ => owned,
    };
    let selector = json!({"nodeSelector": {"kubernetes.io/hostname": node}});
    scope.create(object.pod_spec(selector)).await.map(drop)
}

impl Apps {
    /// Each node has a list of apps with one pod each:
    ///
    /// - `web`, `daemon`: of a Deployment without surge, and of a DaemonSet; `pinned`: comes back despite a cordon
    /// - `bare`, `mirror`, `finished`: without a controller
    /// - `scratch`: with an emptyDir; `stuck`: with a finalizer; `intercepted`: by `pool.example.com`
    /// - `guarded`, `twice`: under one and two PDBs that allow nothing
    /// - any other: has a controller that does not replace it
    pub(crate) async fn new(cluster: &Cluster, name: &str, nodes: &[&str]) -> Result<Self> {
        let scope = cluster.scope(name).await?;
        let mut count = 0;
        for (number, apps) in nodes.iter().enumerate() {
            let name = format!("{name}-{number}");
            scope.add_node(node(&name)).await?;
            for app in apps.split_whitespace() {
                create(&scope, app, &name).await?;
                count += 1;
            }
        }
        let mut apps = BTreeMap::new();
        for pod in scope.ready_pods(count).await? {
            apps.insert(
                text(&pod["metadata"]["name"])?,
                text(&pod["metadata"]["labels"]["app"])?,
            );
        }
        // Of several PDBs, the disruption controller updates only one when their pod changes.
        let is_counted = |list: &Value| {
            let pdbs = list["items"].as_array().map_or(&[][..], Vec::as_slice);
            pdbs.is_empty() || pdbs.iter().any(|pdb| pdb["status"]["currentHealthy"] == 1)
        };
        scope
            .until(&scope.path("PodDisruptionBudget", ""), is_counted)
            .await?;
        if apps.contains_key("finished") {
            let status = json!({"status": {"phase": "Succeeded"}});
            scope.patch(&scope.path("Pod", "finished/status"), status).await?;
        }
        Ok(Self { scope, apps })
    }

    /// The text with the pool's name for each `@`.
    pub(crate) fn expand(&self, text: &str) -> String {
        text.replace('@', &self.scope.name)
    }

    /// The text without the names that differ from pool to pool.
    pub(crate) fn anonymous(&self, text: &str) -> String {
        self.apps
            .iter()
            .fold(text.replace(&self.scope.name, "@"), |text, (pod, app)| {
                text.replace(pod, app)
            })
    }

    /// The apps whose first pod still exists.
    pub(crate) async fn survivors(&self) -> Result<Vec<String>> {
        let pods = self.scope.pods().await?;
        Ok(pods
            .iter()
            .filter_map(|pod| self.apps.get(name(pod)).cloned())
            .collect())
    }

    pub(crate) async fn cordoned(&self) -> Result<Vec<bool>> {
        Ok(self.scope.nodes().await?.iter().map(is_cordoned).collect())
    }

    pub(crate) async fn active_maintenances(&self) -> Result<Vec<String>> {
        let mut all = self.scope.selecting("NodeMaintenance").await?;
        all.retain(|one| one["spec"]["stage"] != "Complete" || one["metadata"]["finalizers"][0].is_string());
        Ok(all.iter().map(|one| name(one).to_owned()).collect())
    }

    /// Waits until all maintenances have ended; then no node may be cordoned.
    pub(crate) async fn returns_to_service(&self) -> Result<()> {
        eventually("the maintenances to end", TIMEOUT, async || {
            let active = self.active_maintenances().await?;
            ensure!(active.is_empty(), "{active:?}");
            Ok(Some(()))
        })
        .await?;
        assert_eq!(self.scope.cordoned().await?, [""; 0]);
        Ok(())
    }

    /// Leaves nothing on the shared control plane.
    pub(crate) async fn remove(&self) -> Result<()> {
        // Few pools have this pod.
        let released = json!({"metadata": {"finalizers": null}});
        self.scope
            .patch(&self.scope.path("Pod", "stuck"), released)
            .await
            .ok();
        self.scope.remove().await
    }
}
