//! Workloads on a node that is to be drained, and a spare node. A taint keeps the pods of other tests away.

use anyhow::{Context as _, Result, ensure};
use drydock_tests::clients::eventually;
use drydock_tests::cluster::node;
use serde_json::{Value, json};

use crate::fixture::{Cluster, ROOT, TIMEOUT};

pub(crate) const SURGE: &str = "evictionrequest.coordination.k8s.io/surge";
/// The names of workloads. Each is also a resource under `example.com/`, of which the spare node has one.
pub(crate) const APPS: [&str; 4] = ["a", "b", "c", "d"];

/// Its name is that of the namespace, the node and the maintenance.
pub(crate) struct Scene<'a> {
    cluster: &'a Cluster,
    pub(crate) name: String,
    pub(crate) objects: Vec<Value>,
    pods: usize,
}

impl<'a> Scene<'a> {
    pub(crate) fn new(cluster: &'a Cluster, name: String) -> Self {
        Self {
            cluster,
            name,
            objects: Vec::new(),
            pods: 0,
        }
    }

    /// `more` are fields of the pod spec. Pods with the node selector `spare: "false"` cannot move.
    ///
    /// Avoid a `StatefulSet`: its PDB can count a pod that is quickly recreated as disrupted for two minutes.
    pub(crate) fn workload(
        &mut self,
        kind: &str,
        app: &str,
        replicas: usize,
        annotations: &Value,
        more: &Value,
    ) {
        let mut spec = json!({
            "terminationGracePeriodSeconds": 1, "containers": [{"name": "main", "image": "main"}],
            "tolerations": [{"key": "scene", "operator": "Exists"}],
        });
        for (key, value) in more.as_object().into_iter().flatten() {
            spec[key] = value.clone();
        }
        spec["nodeSelector"]["scene"] = json!(self.name);
        let labels = json!({"app": app});
        let metadata = |name: &str| json!({"name": name, "namespace": self.name, "labels": labels, "annotations": annotations});
        self.pods += replicas;
        if kind == "Pod" {
            let pod = |index| json!({"apiVersion": "v1", "kind": kind, "metadata": metadata(&format!("{app}-{index}")), "spec": spec});
            self.objects.extend((0..replicas).map(pod));
            return;
        }
        let mut spec = json!({"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": spec}});
        if kind != "DaemonSet" {
            spec["replicas"] = json!(replicas);
        }
        self.objects
            .push(json!({"apiVersion": "apps/v1", "kind": kind, "metadata": metadata(app), "spec": spec}));
    }

    pub(crate) fn pdb(&mut self, app: &str, field: &str, value: u32) {
        self.objects.push(json!({
            "apiVersion": "policy/v1", "kind": "PodDisruptionBudget",
            "metadata": {"name": format!("{app}-{}", field.to_lowercase()), "namespace": self.name},
            "spec": {field: value, "selector": {"matchLabels": {"app": app}}},
        }));
    }

    async fn add_node(&self, name: &str, is_spare: bool) -> Result<()> {
        let mut object = json!(node(
            name,
            &[("scene", &self.name), ("spare", &is_spare.to_string())]
        ));
        let taints = json!([{"key": "scene", "effect": "NoSchedule"}]);
        object["spec"]["taints"] = taints.clone();
        for app in APPS {
            for field in ["allocatable", "capacity"] {
                object["status"][field][format!("example.com/{app}")] =
                    json!(if is_spare { "1" } else { "9" });
            }
        }
        self.cluster
            .host()?
            .post("/api/v1/nodes", &object)
            .await?
            .expect(201)?;
        eventually("the node to be ready", TIMEOUT, async || {
            Ok((self.get(&format!("/api/v1/nodes/{name}")).await?["spec"]["taints"] == taints).then_some(()))
        })
        .await
    }

    /// Returns when all pods are ready on the first node, the PDBs know that, and the spare node has joined.
    pub(crate) async fn start(&self) -> Result<()> {
        let (name, host) = (&self.name, self.cluster.host()?);
        self.cluster.namespace(name).await?;
        self.add_node(name, false).await?;
        for object in &self.objects {
            let kind = object["kind"].as_str().context("a kind")?.to_lowercase();
            let root = if kind == "pod" { "api" } else { "apis" };
            let version = object["apiVersion"].as_str().context("a version")?;
            host.post(&format!("/{root}/{version}/namespaces/{name}/{kind}s"), object)
                .await?
                .expect(201)?;
        }
        eventually(&format!("{name} to start"), TIMEOUT, async || {
            let pods = self.settled_pods().await?;
            Ok((pods.iter().filter(|pod| has(pod, "Ready", "True")).count() == self.pods).then_some(()))
        })
        .await?;
        self.add_node(&format!("{name}-spare"), true).await
    }

    async fn get(&self, path: &str) -> Result<Value> {
        self.cluster.host()?.get(path).await?.expect(200)
    }

    /// The pods; an error while one starts or terminates, or a PDB lags behind them.
    pub(crate) async fn settled_pods(&self) -> Result<Vec<Value>> {
        let list = self
            .get(&format!("/api/v1/namespaces/{}/pods", self.name))
            .await?;
        let pods = list["items"].as_array().context("pods")?;
        for pod in pods {
            let is_settled = has(pod, "Ready", "True") || has(pod, "PodScheduled", "False");
            ensure!(
                is_settled && pod["metadata"]["deletionTimestamp"].is_null(),
                "{} is changing",
                pod["metadata"]["name"]
            );
        }
        let list = self
            .get(&format!(
                "/apis/policy/v1/namespaces/{}/poddisruptionbudgets",
                self.name
            ))
            .await?;
        for pdb in list["items"].as_array().context("PDBs")? {
            let (app, status) = (&pdb["spec"]["selector"]["matchLabels"]["app"], &pdb["status"]);
            let ready = pods
                .iter()
                .filter(|pod| pod["metadata"]["labels"]["app"] == *app && has(pod, "Ready", "True"));
            let is_agent = self
                .objects
                .iter()
                .any(|one| one["kind"] == "DaemonSet" && one["metadata"]["name"] == *app);
            let has_failed = status["conditions"][0]["reason"] == "SyncFailed";
            let is_current = if has_failed {
                is_agent
            } else {
                status["currentHealthy"] == ready.count()
            };
            // A change of a pod makes the disruption controller sync only one of its PDBs.
            let mut others = list["items"]
                .as_array()
                .into_iter()
                .flatten()
                .filter(|other| *other != pdb);
            let is_shared = others.any(|other| other["spec"]["selector"] == pdb["spec"]["selector"]);
            ensure!(is_current || is_shared, "{app}: {status}");
        }
        Ok(pods.clone())
    }

    pub(crate) async fn maintenance(&self) -> Result<Value> {
        self.get(&format!("{ROOT}/nodemaintenances/{}", self.name)).await
    }

    pub(crate) async fn remove(&self) -> Result<()> {
        let (name, host) = (&self.name, self.cluster.host()?);
        let maintenance = format!("{ROOT}/nodemaintenances/{name}");
        eventually("the maintenance to end", TIMEOUT, async || {
            Ok((host.delete(&maintenance).await?.status == 404).then_some(()))
        })
        .await?;
        for path in [
            format!("namespaces/{name}"),
            format!("nodes/{name}"),
            format!("nodes/{name}-spare"),
        ] {
            host.delete(&format!("/api/v1/{path}")).await?;
        }
        Ok(())
    }
}

pub(crate) fn has(object: &Value, condition: &str, status: &str) -> bool {
    let mut all = object["status"]["conditions"].as_array().into_iter().flatten();
    all.any(|one| one["type"] == condition && one["status"] == status)
}
