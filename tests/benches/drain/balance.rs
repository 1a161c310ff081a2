//! What balanced scale-down costs per pod for a small and a large Deployment.

use anyhow::{Result, ensure};
use drydock_tests::clients::eventually;
use drydock_tests::cluster::Part;
use drydock_tests::load::{Call, Goal, Report, Unit, show};
use serde_json::{Value, json};
use tokio::time::{Duration, Instant, sleep};

use super::Bench;
use super::calls::{PATIENCE, count, get, send, send_all};
use super::drains::workload;
use super::usage::{FLAT, served};
use super::workload::node_name;

/// The replicas of the larger Deployment, unless the settings have fewer pods. The smaller one has a tenth.
const REPLICAS: u64 = 1000;
const ZONES: u64 = 3;
const ZONE: &str = "example.com/zone";

/// Per pod.
struct Costs {
    patches: f64,
    memory: f64,
}

fn deployment(namespace: &'static str, replicas: u64) -> Value {
    let pod = workload(namespace, 1).pod_object(0, 1);
    let selector = json!({ "matchLabels": { "app": "web" } });
    let spread = json!({ "topologyKey": ZONE, "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule", "labelSelector": selector });
    json!({
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": { "name": "web", "annotations": { "evictionrequest.coordination.k8s.io/balance": "true" } },
        "spec": {
            "replicas": replicas,
            "selector": selector,
            "template": {
                "metadata": { "labels": { "app": "web" } },
                "spec": {
                    "containers": pod.pointer("/spec/containers"),
                    "volumes": pod.pointer("/spec/volumes"),
                    "topologySpreadConstraints": [spread],
                },
            },
        },
    })
}

impl Bench<'_> {
    pub(crate) async fn measure_balance(&self, report: &mut Report) -> Result<()> {
        let label = |number| {
            let patch = json!({ "metadata": { "labels": { ZONE: format!("zone-{}", number % ZONES) } } });
            Call::merge_patch(
                format!("/api/v1/nodes/{}", node_name(number)),
                patch.to_string().into(),
            )
        };
        send_all(&self.host, self.settings.nodes, label, |_, _| Ok(())).await?;
        let size = self.settings.pods.clamp(30, REPLICAS);
        let few = self.measure_replicas(report, "balance-few", size / 10).await?;
        let many = self.measure_replicas(report, "balance-many", size).await?;
        for (what, ratio) in [
            ("patches", many.patches / few.patches),
            ("controller memory", many.memory / few.memory),
        ] {
            let what = format!("balance: {what} per pod, {size} replicas / {}", size / 10);
            report.row(&what, FLAT, ratio, &[]);
        }
        Ok(())
    }

    /// The patches of pods that kube-apiserver has served, rejected ones included. Only the controller sends any.
    async fn pod_patches(&self) -> Result<f64> {
        let key = ("PATCH".to_owned(), "pods".to_owned(), String::new());
        Ok(served(&self.host).await?.get(&key).copied().unwrap_or_default())
    }

    /// Waits until there are these many pods, all with a cost. Returns the difference between the largest and the smallest zone.
    async fn skew_with_costs(&self, path: &str, replicas: u64) -> Result<usize> {
        eventually("the costs", PATIENCE, async || {
            // Listing all pods is expensive for the cluster that is being measured.
            sleep(Duration::from_secs(1)).await;
            if count(&self.host, path).await? != replicas {
                return Ok(None);
            }
            let list = get(&self.host, path).await?;
            let pods = list.get("items").and_then(Value::as_array).into_iter().flatten();
            let zones = pods.map(|pod| {
                pod.pointer("/metadata/annotations/controller.kubernetes.io~1pod-deletion-cost")?;
                let (_, number) = pod.pointer("/spec/nodeName")?.as_str()?.rsplit_once('-')?;
                Some(number.parse::<u64>().ok()? % ZONES)
            });
            Ok(zones.collect::<Option<Vec<_>>>().and_then(|zones| {
                let sizes = (0..ZONES).map(|zone| zones.iter().filter(|one| **one == zone).count());
                Some(sizes.clone().max()? - sizes.min()?)
            }))
        })
        .await
    }

    async fn measure_replicas(
        &self,
        report: &mut Report,
        namespace: &'static str,
        size: u64,
    ) -> Result<Costs> {
        self.create_namespace(namespace).await?;
        let mut command = self.drydock.command_of(Part::Controller);
        command.arg("--balance");
        self.drydock.start_command(Part::Controller, command).await?;
        self.controller_is_idle().await?;
        let (empty, meter) = (self.controller_peak()?, self.read_meter()?);
        let (before, began) = (self.pod_patches().await?, Instant::now());

        let deployments = format!("/apis/apps/v1/namespaces/{namespace}/deployments");
        let pods = workload(namespace, size).pods_path();
        let created = deployment(namespace, size).to_string();
        send(&self.host, Call::post(deployments.clone(), created.into())).await?;
        self.skew_with_costs(&pods, size).await?;
        let time = began.elapsed();
        self.controller_is_idle().await?;
        let numbered = self.pod_patches().await?;

        let remaining = size * 2 / 3;
        let scale = json!({ "spec": { "replicas": remaining } }).to_string();
        send(
            &self.host,
            Call::merge_patch(format!("{deployments}/web"), scale.into()),
        )
        .await?;
        let skew = self.skew_with_costs(&pods, remaining).await?;
        ensure!(
            skew <= 1,
            "the skew is {skew} after the scale-down to {remaining}"
        );
        self.controller_is_idle().await?;
        let (after, peak) = (self.pod_patches().await?, self.controller_peak()?);
        let cpu = self.read_meter()?.since(meter).controller;

        let per_pod = |total: f64| total / size as f64;
        let costs = Costs {
            patches: per_pod(after - before),
            memory: per_pod(peak.saturating_sub(empty) as f64),
        };
        let patches = format!("{} in the scale-down to {remaining}", after - numbered);
        let memory = format!(
            "idle {}, peak {}",
            Unit::Bytes.show(empty as f64),
            Unit::Bytes.show(peak as f64)
        );
        let time = format!("all pods had costs after {}", show(time));
        for (what, unit, value, beside) in [
            ("patches", Unit::Ratio, costs.patches, patches),
            ("controller memory above idle", Unit::Bytes, costs.memory, memory),
            ("controller CPU", Unit::Seconds, per_pod(cpu.as_secs_f64()), time),
        ] {
            let what = format!("balance, {size} replicas: {what} per pod");
            report.row(&what, Goal::None(unit), value, &[beside]);
        }
        self.drydock.stop_part(Part::Controller).await?;
        send(&self.host, Call::delete(deployments)).await?;
        let are_gone = async || Ok((count(&self.host, &pods).await? == 0).then_some(()));
        eventually("the pods to go", PATIENCE, are_gone).await?;
        Ok(costs)
    }
}
