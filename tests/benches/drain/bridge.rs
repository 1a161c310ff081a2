//! What the eviction bridge costs a pod without interceptors or surge, on a node that is being drained.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use drydock_tests::clients::eventually;
use drydock_tests::cluster::{ChartDefaults, Part};
use drydock_tests::load::{Call, Report};
use futures_util::TryStreamExt as _;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, WatchEvent, WatchParams};
use serde_json::json;
use tokio::time::{Instant, sleep, timeout};

use super::Bench;
use super::calls::{PATIENCE, send};
use super::drains::workload;
use super::small::compare;
use super::workload::POOL;

const BRIDGED: &str = "drain-bridge";
/// The chart's values leave this namespace out.
const BARE: &str = "drain-bare";
const GOAL: f64 = 1.15;
/// The evictions in each. They alternate, so that both see the same load.
const PODS: u64 = 60;

fn eviction(namespace: &str, name: &str, query: &str) -> Call {
    let body = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}});
    let path = format!("/api/v1/namespaces/{namespace}/pods/{name}/eviction{query}");
    Call::post(path, body.to_string().into())
}

impl Bench<'_> {
    pub(crate) async fn measure_bridge(&self, report: &mut Report) -> Result<()> {
        let left_out = format!("bridge.excludedNamespaces={{{BARE}}}");
        let installed = ChartDefaults::install(self.drydock, &["surge.mode=all", &left_out], |_| ()).await?;
        self.create_namespace(BARE).await?;
        self.create_namespace(BRIDGED).await?;
        let pods = workload(BRIDGED, PODS);
        self.create_pods(pods).await?;
        self.create_pods(workload(BARE, PODS)).await?;
        self.drydock
            .start_part_with(Part::Controller, &installed.flags())
            .await?;
        self.controller_is_idle().await?;
        let before = eventually("kube-apiserver to call the bridge", PATIENCE, async || {
            send(&self.host, eviction(BRIDGED, &pods.pod_name(0), "?dryRun=All")).await?;
            self.bridge_reviews().await
        })
        .await?;

        self.kubectl_on_pool("cordon").await?;
        self.controller_is_idle().await?;
        let (mut bridged, mut bare) = (Vec::new(), Vec::new());
        for name in (0..PODS).map(|number| pods.pod_name(number)) {
            bridged.push(timeout(PATIENCE, self.time_eviction(BRIDGED, &name)).await??);
            bare.push(timeout(PATIENCE, self.time_eviction(BARE, &name)).await??);
        }
        // The webhook fails open, so a broken one would look fast.
        let after = self.bridge_reviews().await?;
        ensure!(
            after >= Some(before + PODS),
            "the bridge's reviews went from {before} to {after:?} in {PODS} evictions"
        );
        let (bridged_calls, bridged_ends) = bridged.into_iter().unzip();
        let (bare_calls, bare_ends) = bare.into_iter().unzip();
        let what = "an eviction call through the bridge, to a bare one";
        compare(report, what, GOAL, [bridged_calls, bare_calls]);
        let what = "from that call to the deleted pod, to a bare eviction";
        compare(report, what, GOAL, [bridged_ends, bare_ends]);
        self.kubectl_on_pool("uncordon").await?;
        installed.remove().await?;
        self.drydock.stop_part(Part::Controller).await?;
        Ok(())
    }

    /// Cordons or uncordons all nodes.
    pub(crate) async fn kubectl_on_pool(&self, verb: &str) -> Result<()> {
        let kubectl = self.drydock.control_plane().admin();
        kubectl
            .ok(&[verb, &format!("--selector=pool={POOL}")])
            .await
            .map(drop)
    }

    /// The time until the response, and until the pod is gone.
    async fn time_eviction(&self, namespace: &str, name: &str) -> Result<(Duration, Duration)> {
        let pods: Api<Pod> = Api::namespaced(self.drydock.control_plane().client().await?, namespace);
        let named = WatchParams::default().fields(&format!("metadata.name={name}"));
        let mut events = Box::pin(pods.watch_metadata(&named, "0").await?);
        // Neither the start of the watch nor what follows the last deletion must count against this pod.
        sleep(Duration::from_millis(100)).await;
        let started = Instant::now();
        send(&self.host, eviction(namespace, name, "")).await?;
        let responded = started.elapsed();
        while !matches!(
            events.try_next().await?.context("the watch ended")?,
            WatchEvent::Deleted(_)
        ) {}
        Ok((responded, started.elapsed()))
    }

    /// How many evictions the bridge has allowed, if any.
    async fn bridge_reviews(&self) -> Result<Option<u64>> {
        let sample = r#"apiserver_admission_webhook_request_total{code="200",name="eviction-bridge.drydock.local",operation="CREATE",rejected="false",type="validating"} "#;
        let metrics = send(&self.host, Call::get("/metrics")).await?.start;
        let metrics = String::from_utf8_lossy(&metrics);
        Ok(metrics
            .lines()
            .find_map(|line| line.strip_prefix(sample)?.parse().ok()))
    }
}
