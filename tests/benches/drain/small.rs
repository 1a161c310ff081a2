//! The latency of small jobs: one pod compared with a bare eviction, and one node compared with `kubectl drain`.

use std::time::Duration;

use anyhow::{Context as _, Result};
use drydock_tests::cluster::{Part, Road};
use drydock_tests::load::{Call, Goal, Report, Unit, show};
use drydock_tests::objects::{eviction_request, requests_of};
use futures_util::TryStreamExt as _;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, WatchEvent, WatchParams};
use serde_json::json;
use tokio::time::Instant;

use super::Bench;
use super::calls::send;
use super::drains::workload;
use super::usage::{describe, served};
use super::workload::node_name;

const NAMESPACE: &str = "drain-small";
const PODS: u64 = 30;
const NODE_ROUNDS: usize = 3;

pub(crate) fn compare(report: &mut Report, what: &str, goal: f64, samples: [Vec<Duration>; 2]) {
    let [ours, baseline] = samples.map(|mut times| {
        times.sort();
        times.get(times.len() / 2).copied().unwrap_or_default()
    });
    let medians = format!("medians {} and {}", show(ours), show(baseline));
    report.row(
        what,
        Goal::AtMost(goal, Unit::Ratio),
        ours.div_duration_f64(baseline),
        &[medians],
    );
}

impl Bench<'_> {
    pub(crate) async fn measure_small(&self, report: &mut Report) -> Result<()> {
        self.create_namespace(NAMESPACE).await?;
        self.measure_one_pod(report).await?;
        self.measure_one_node(report).await
    }

    async fn measure_one_pod(&self, report: &mut Report) -> Result<()> {
        let workload = workload(NAMESPACE, PODS);
        let pods = self.create_pods(workload).await?;
        self.drydock.start_controller(Road::Direct).await?;
        self.controller_is_idle().await?;
        let api: Api<Pod> = Api::namespaced(self.drydock.control_plane().client().await?, NAMESPACE);
        let mut events = Box::pin(api.watch_metadata(&WatchParams::default(), "0").await?);
        let (mut requested, mut bare) = (Vec::new(), Vec::new());
        for (name, uid) in pods {
            let (times, path, body) = if requested.len() < bare.len() {
                (
                    &mut requested,
                    requests_of(NAMESPACE),
                    eviction_request(NAMESPACE, &name, &uid),
                )
            } else {
                let eviction =
                    json!({ "apiVersion": "policy/v1", "kind": "Eviction", "metadata": { "name": name } });
                (
                    &mut bare,
                    format!("{}/{name}/eviction", workload.pods_path()),
                    eviction,
                )
            };
            let started = Instant::now();
            send(&self.host, Call::post(path, body.to_string().into())).await?;
            while !matches!(
                events.try_next().await?.context("the watch ended")?,
                WatchEvent::Deleted(_)
            ) {}
            times.push(started.elapsed());
            // What follows a deletion must not count against the next pod.
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        compare(
            report,
            "from a request to the deleted pod, to a bare eviction",
            4.0,
            [requested, bare],
        );
        self.drydock.stop_part(Part::Controller).await?;
        self.delete_requests(NAMESPACE).await
    }

    async fn measure_one_node(&self, report: &mut Report) -> Result<()> {
        let (workload, node) = (workload(NAMESPACE, PODS), node_name(0));
        let kubectl = self.drydock.control_plane().admin();
        let term = json!({ "matchFields": [{ "key": "metadata.name", "operator": "In", "values": [node] }] });
        let (mut ours, mut theirs) = (Vec::new(), Vec::new());
        for _ in 0..NODE_ROUNDS {
            self.create_pods_on(workload, 1).await?;
            let started = Instant::now();
            kubectl
                .ok(&["drain", &node, "--force", "--delete-emptydir-data"])
                .await?;
            theirs.push(started.elapsed());
            kubectl.ok(&["uncordon", &node]).await?;

            self.create_pods_on(workload, 1).await?;
            self.drydock.start_controller(Road::Direct).await?;
            self.controller_is_idle().await?;
            let (host, own) = (served(&self.host).await?, served(&self.ours).await?);
            ours.push(self.drain(NAMESPACE, &term).await?);
            report.note(format!(
                "requests a pod at kube-apiserver: {}; at drydock-apiserver: {}",
                describe(&host, &served(&self.host).await?, PODS),
                describe(&own, &served(&self.ours).await?, PODS)
            ));
            self.end_maintenance(NAMESPACE).await?;
        }
        compare(
            report,
            "one node of 30 pods, to kubectl drain",
            0.5,
            [ours, theirs],
        );
        Ok(())
    }
}
