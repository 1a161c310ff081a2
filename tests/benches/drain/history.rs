//! What the history of drains adds to the controller in a drain of all nodes, and how large it gets.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use drydock_drain::history::{CONFIG_MAP, History, MAX_BYTES, WorkloadEffect};
use drydock_tests::clients::eventually;
use drydock_tests::cluster::{NAMESPACE, Part};
use drydock_tests::load::{Call, Goal, Report, Unit};
use k8s_openapi::api::core::v1::ConfigMap;
use serde_json::json;
use tokio::time::sleep;

use super::Bench;
use super::calls::{PATIENCE, count, get, send, send_all};
use super::drains::{pool_term, workload};
use super::workload::POOL;

const DRAINED: &str = "drain-history";
/// The replicas of a workload in each measured drain. None is replaced, so every workload goes down.
const REPLICAS: [u64; 2] = [20, 1];
/// Longer than the pause between two writes of a full history.
const LAST_WRITE: Duration = Duration::from_secs(15);
const MIB: f64 = 1024.0 * 1024.0;

/// The controller's CPU seconds and peak bytes.
type Cost = (f64, f64);

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied().unwrap_or(f64::NAN)
}

fn history_path() -> String {
    format!("/api/v1/namespaces/{NAMESPACE}/configmaps/{CONFIG_MAP}")
}

impl Bench<'_> {
    /// Measures each drain right after the same one without the history.
    pub(crate) async fn measure_history(&self, report: &mut Report) -> Result<()> {
        self.create_namespace(DRAINED).await?;
        for replicas in REPLICAS {
            let (mut runs, mut size) = (Vec::new(), 0);
            for _ in 0..self.settings.repeat {
                let without = self
                    .drain_workloads(replicas, &["--debug-without-history"])
                    .await?;
                runs.push((without, self.drain_workloads(replicas, &[]).await?));
                size = size.max(self.history_size(replicas).await?);
            }
            let each = |unit: Unit, part: fn(&Cost) -> f64| {
                let show = |(without, with): &(Cost, Cost)| {
                    format!("{} to {}", unit.show(part(without)), unit.show(part(with)))
                };
                runs.iter().map(show).collect::<Vec<_>>()
            };
            let case = format!("{} workloads go down", self.settings.pods.div_ceil(replicas));
            report.row(
                &format!("controller CPU with the history, beside without; {case}"),
                Goal::AtMost(1.05, Unit::Ratio),
                median(runs.iter().map(|(without, with)| with.0 / without.0).collect()),
                &each(Unit::Seconds, |cost| cost.0),
            );
            report.row(
                &format!("controller memory that the history adds; {case}"),
                Goal::AtMost(10.0 * MIB, Unit::Bytes),
                median(
                    runs.iter()
                        .map(|(without, with)| (with.1 - without.1).max(0.0))
                        .collect(),
                ),
                &each(Unit::Bytes, |cost| cost.1),
            );
            let limit = Goal::AtMost(MAX_BYTES as f64, Unit::Bytes);
            report.row(&format!("size of the history; {case}"), limit, size as f64, &[]);
        }
        Ok(())
    }

    async fn drain_workloads(&self, replicas: u64, flags: &[&str]) -> Result<Cost> {
        let pods = workload(DRAINED, self.settings.pods);
        let create = |number| {
            let (mut pod, name) = (
                pods.pod_object(number, self.settings.nodes),
                format!("app-{}", number / replicas),
            );
            // The garbage collector leaves the pods of an unknown kind alone.
            let owner = json!({"apiVersion": "example.com/v1", "kind": "App", "name": name, "uid": name, "controller": true});
            if let Some(metadata) = pod
                .get_mut("metadata")
                .and_then(|metadata| metadata.as_object_mut())
            {
                metadata.insert("ownerReferences".to_owned(), json!([owner]));
            }
            Call::post(pods.pods_path(), pod.to_string().into())
        };
        send_all(&self.host, pods.count, create, |_, _| Ok(())).await?;
        let pending = format!("{}?fieldSelector=status.phase%3DPending", pods.pods_path());
        eventually("all pods to run", PATIENCE, async || {
            Ok((count(&self.host, &pending).await? == 0).then_some(()))
        })
        .await?;
        send(
            &self.host,
            Call::merge_patch(history_path(), r#"{"data": null}"#.into()),
        )
        .await?;
        self.drydock.start_part_with(Part::Controller, flags).await?;
        self.controller_is_idle().await?;
        let before = self.read_meter()?;
        self.drain(DRAINED, &pool_term(POOL)).await?;
        self.writes_when_quiet().await?;
        sleep(LAST_WRITE).await;
        let cost = (
            self.read_meter()?.since(before).controller.as_secs_f64(),
            self.controller_peak()? as f64,
        );
        self.end_maintenance(DRAINED).await?;
        Ok(cost)
    }

    /// The bytes of the history. It must have every pod and every workload, by name or in its counts.
    async fn history_size(&self, replicas: u64) -> Result<usize> {
        let stored: ConfigMap = serde_json::from_value(get(&self.host, &history_path()).await?)?;
        let history = History::from_data(stored.data.as_ref()).context("the history")?;
        let (mut pods, mut down) = (0, 0);
        for drain in &history.drains {
            pods += drain.pods as u64;
            down += (drain.harms.len()
                + drain
                    .tallies
                    .get(&WorkloadEffect::Down)
                    .map_or(0, |tally| tally.others)) as u64;
        }
        let expected = (self.settings.pods, self.settings.pods.div_ceil(replicas));
        ensure!(
            (pods, down) == expected,
            "the history has {pods} pods and {down} outages, not {expected:?}"
        );
        Ok(stored
            .data
            .iter()
            .flatten()
            .map(|(key, value)| key.len() + value.len())
            .sum())
    }
}
