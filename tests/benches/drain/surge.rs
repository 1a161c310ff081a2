//! What surging costs per pod when many Deployments of one replica are drained at once.

use anyhow::Result;
use drydock_tests::clients::eventually;
use drydock_tests::cluster::Road;
use drydock_tests::load::{Call, Goal, Report, Unit, show};
use serde_json::{Value, json};

use super::Bench;
use super::calls::{PATIENCE, count, send, send_all};
use super::drains::workload;
use super::usage::{describe, served};
use super::workload::node_name;

fn deployment(namespace: &'static str, number: u64) -> Value {
    let pod = workload(namespace, 1).pod_object(number, 1);
    let labels = json!({ "app": format!("web-{number}") });
    json!({
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {
            "name": format!("web-{number}"),
            "annotations": { "evictionrequest.coordination.k8s.io/surge": "true" },
        },
        "spec": {
            "selector": { "matchLabels": labels },
            "template": {
                "metadata": { "labels": labels },
                "spec": { "containers": pod.pointer("/spec/containers"), "volumes": pod.pointer("/spec/volumes") },
            },
        },
    })
}

impl Bench<'_> {
    pub(crate) async fn measure_surge(&self, report: &mut Report) -> Result<()> {
        for (namespace, size) in [("surge-few", 100), ("surge-many", 1000)] {
            self.measure_deployments(report, namespace, size).await?;
        }
        Ok(())
    }

    /// Labels the first half of the nodes, and cordons or uncordons the second half.
    async fn split_nodes(&self, cordon: bool) -> Result<()> {
        let patch = |number| {
            let patch = if number < self.settings.nodes / 2 {
                json!({ "metadata": { "labels": { "half": "first" } } })
            } else {
                json!({ "spec": { "unschedulable": cordon } })
            };
            Call::merge_patch(
                format!("/api/v1/nodes/{}", node_name(number)),
                patch.to_string().into(),
            )
        };
        send_all(&self.host, self.settings.nodes, patch, |_, _| Ok(())).await?;
        Ok(())
    }

    async fn measure_deployments(
        &self,
        report: &mut Report,
        namespace: &'static str,
        size: u64,
    ) -> Result<()> {
        self.create_namespace(namespace).await?;
        self.split_nodes(true).await?;
        self.drydock.start_controller(Road::Direct).await?;
        self.controller_is_idle().await?;
        let empty = self.controller_peak()?;
        let deployments = format!("/apis/apps/v1/namespaces/{namespace}/deployments");
        let create = |number| {
            Call::post(
                deployments.clone(),
                deployment(namespace, number).to_string().into(),
            )
        };
        send_all(&self.host, size, create, |_, _| Ok(())).await?;
        let pods = workload(namespace, size).pods_path();
        let pending = format!("{pods}?fieldSelector=status.phase%3DPending");
        let running = async |wanted: u64| {
            eventually("the pods to run", PATIENCE, async || {
                Ok(
                    (count(&self.host, &pods).await? == wanted && count(&self.host, &pending).await? == 0)
                        .then_some(()),
                )
            })
            .await
        };
        running(size).await?;
        self.split_nodes(false).await?;
        self.controller_is_idle().await?;

        let (host, meter) = (served(&self.host).await?, self.read_meter()?);
        let writes = self.our_writes("evictionrequests", None).await?;
        let term = json!({ "matchExpressions": [{ "key": "half", "operator": "Exists" }] });
        let time = self.drain(namespace, &term).await?;
        let writes = self.writes_when_quiet().await? - writes;
        let (cpu, peak) = (self.read_meter()?.since(meter), self.controller_peak()?);
        for (what, unit, total) in [
            ("writes of requests", Unit::Ratio, writes),
            ("controller CPU", Unit::Seconds, cpu.controller.as_secs_f64()),
            (
                "added controller memory",
                Unit::Bytes,
                peak.saturating_sub(empty) as f64,
            ),
        ] {
            report.row(
                &format!("{size} Deployments: {what} per pod"),
                Goal::None(unit),
                total / size as f64,
                &[],
            );
        }
        report.note(format!(
            "{size} Deployments: {}, peak memory {}; requests of all clients per pod at kube-apiserver: {}",
            show(time),
            Unit::Bytes.show(peak as f64),
            describe(&host, &served(&self.host).await?, size)
        ));
        self.end_maintenance(namespace).await?;
        send(&self.host, Call::delete(deployments)).await?;
        running(0).await
    }
}
