//! Whether the bridge keeps up when an upgrade drains all nodes at once, each with a `kubectl drain` of its own.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Stdio;

use anyhow::{Context as _, Result, bail, ensure};
use drydock_tests::clients::eventually;
use drydock_tests::cluster::{ChartDefaults, Part};
use drydock_tests::load::{Call, Goal, Report, Unit, show};
use futures_util::future::try_join_all;
use futures_util::{Stream, StreamExt as _, TryStreamExt as _};
use k8s_openapi::api::core::v1::Pod;
use kube::runtime::watcher::{self, Config, Event};
use kube::{Api, ResourceExt as _};
use serde_json::{Value, json};
use tokio::process::Command;
use tokio::time::timeout;

use super::Bench;
use super::calls::{PATIENCE, count, send, send_all};
use super::drains::workload;
use super::workload::node_name;

const NAMESPACE: &str = "upgrade";
/// The pool of the new nodes.
const SPARE: &str = "spare";

/// A single replica that opts in to surges.
fn deployment(number: u64) -> Value {
    let pod = workload(NAMESPACE, 1).pod_object(number, 1);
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

/// The serving pods of each Deployment.
#[derive(Default)]
struct Census {
    serving: BTreeMap<String, BTreeSet<String>>,
    /// The pods that exist, ready or not.
    existing: BTreeSet<String>,
    /// The Deployments that have lost their last serving pod at some time.
    down: BTreeSet<String>,
}

impl Census {
    fn add(&mut self, pod: &Pod, exists: bool) {
        let app = pod.labels().get("app").cloned().unwrap_or_default();
        let mut conditions = pod
            .status
            .iter()
            .flat_map(|status| status.conditions.iter().flatten());
        let is_ready = conditions.any(|one| one.type_ == "Ready" && one.status == "True");
        let serving = self.serving.entry(app.clone()).or_default();
        if exists && is_ready && pod.metadata.deletion_timestamp.is_none() {
            serving.insert(pod.name_any());
        } else if serving.remove(&pod.name_any()) && serving.is_empty() {
            self.down.insert(app);
        }
        if exists {
            self.existing.insert(pod.name_any());
        } else {
            self.existing.remove(&pod.name_any());
        }
    }

    /// Counts events until the condition holds.
    async fn follow(
        &mut self,
        events: &mut (impl Stream<Item = watcher::Result<Event<Pod>>> + Unpin),
        holds: impl Fn(&Self) -> bool,
    ) -> Result<()> {
        while !holds(self) {
            match events.try_next().await?.context("the watch ended")? {
                Event::Apply(pod) | Event::InitApply(pod) => self.add(&pod, true),
                Event::Delete(pod) => self.add(&pod, false),
                Event::Init if !self.existing.is_empty() => bail!("the watch has a gap"),
                Event::Init | Event::InitDone => {}
            }
        }
        Ok(())
    }
}

impl Bench<'_> {
    pub(crate) async fn measure_upgrade(&self, report: &mut Report) -> Result<()> {
        let (size, nodes) = (self.settings.pods, self.settings.nodes);
        let installed = ChartDefaults::install(self.drydock, &["surge.mode=all"], |_| ()).await?;
        self.create_namespace(NAMESPACE).await?;
        let deployments = format!("/apis/apps/v1/namespaces/{NAMESPACE}/deployments");
        let create = |number| Call::post(deployments.clone(), deployment(number).to_string().into());
        send_all(&self.host, size, create, |_, _| Ok(())).await?;
        let pods: Api<Pod> = Api::namespaced(self.drydock.control_plane().client().await?, NAMESPACE);
        let (mut events, mut census) = (
            watcher::watcher(pods, Config::default()).boxed(),
            Census::default(),
        );
        let all_serve = |census: &Census| census.serving.values().flatten().count() as u64 == size;
        timeout(PATIENCE, census.follow(&mut events, all_serve)).await??;
        self.create_pool(SPARE, nodes).await?;
        self.drydock
            .start_part_with(Part::Controller, &installed.flags())
            .await?;
        installed.await_bridge().await?;
        self.controller_is_idle().await?;

        let (originals, meter) = (census.existing.clone(), self.read_meter()?);
        self.kubectl_on_pool("cordon").await?;
        let drains = try_join_all((0..nodes).map(|number| self.kubectl_drain(number)));
        let recorded = census.follow(&mut events, |census| census.existing.is_disjoint(&originals));
        timeout(PATIENCE, async { tokio::try_join!(drains, recorded) }).await??;
        let cpu = self.read_meter()?.since(meter);
        report.row(
            &format!("single replicas that leave unsurged, of {size} on {nodes} nodes"),
            Goal::AtMost(0.0, Unit::Count),
            census.down.len() as f64,
            &[
                format!("in {}", show(cpu.elapsed)),
                format!(
                    "CPU of the controller {}, of kube-apiserver {}",
                    show(cpu.controller),
                    show(cpu.host)
                ),
            ],
        );

        self.kubectl_on_pool("uncordon").await?;
        installed.remove().await?;
        self.drydock.stop_part(Part::Controller).await?;
        self.delete_requests(NAMESPACE).await?;
        send(&self.host, Call::delete(deployments)).await?;
        let pods = format!("/api/v1/namespaces/{NAMESPACE}/pods");
        let are_gone = async || Ok((count(&self.host, &pods).await? == 0).then_some(()));
        eventually("the pods to be gone", PATIENCE, are_gone).await?;
        let spare = format!("/api/v1/nodes?labelSelector=pool%3D{SPARE}");
        send(&self.host, Call::delete(spare)).await.map(drop)
    }

    async fn kubectl_drain(&self, number: u64) -> Result<()> {
        let kubectl = self.drydock.control_plane().admin();
        let mut command = Command::new(&kubectl.binary);
        command
            .args(["drain", "--force", "--delete-emptydir-data", &node_name(number)])
            .env("KUBECONFIG", &kubectl.kubeconfig)
            .env("HOME", &kubectl.home)
            .stdin(Stdio::null())
            .kill_on_drop(true);
        let output = command.output().await.context("run kubectl")?;
        let errors = String::from_utf8_lossy(&output.stderr);
        let last = errors.lines().last().unwrap_or_default();
        ensure!(
            output.status.success(),
            "the drain of {} failed: {last}",
            node_name(number)
        );
        Ok(())
    }
}
