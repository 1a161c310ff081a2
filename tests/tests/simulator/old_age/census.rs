//! Counts Drydock's objects, marks and metric series each morning, and finds those that keep growing.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result, ensure};
use drydock_tests::lock;
use serde_json::{Value, json};

use crate::fixture::path;
use crate::stage::Stage;

/// All days are alike, so a leak adds to its count on each of so many last days. The history is full before them.
const LAST_DAYS: usize = 3;

#[derive(Default)]
pub(super) struct Census(BTreeMap<String, Vec<usize>>);

/// The size of a value, whatever the length of its names and numbers.
fn leaves(value: &Value) -> usize {
    match value {
        Value::Array(items) => items.iter().map(leaves).sum(),
        Value::Object(fields) => fields.values().map(leaves).sum(),
        _ => 1,
    }
}

impl Census {
    fn add(&mut self, what: &str, count: usize) {
        self.0.entry(what.to_owned()).or_default().push(count);
    }

    /// A rollout records its newest 500 nodes, and these days bring fewer. So the record may grow, but only by new nodes.
    fn add_record(&mut self, record: &Value) -> Result<()> {
        let finished = record.as_array().context("a rollout has no record")?;
        let uids: BTreeSet<_> = finished.iter().map(|one| one["uid"].as_str()).collect();
        ensure!(uids.len() == finished.len(), "a node is recorded twice: {record}");
        let largest = finished.iter().map(leaves).max();
        self.add("fields of a finished node", largest.unwrap_or_default());
        Ok(())
    }

    pub(super) async fn take(&mut self, stage: &Stage) -> Result<()> {
        let all = async |kind| stage.cluster.list(&path(kind, "", "")).await;
        for kind in ["EvictionRequest", "NodeMaintenance"] {
            let left = all(kind).await?;
            ensure!(
                left.is_empty(),
                "objects have outlived their TTL: {}",
                json!(left)
            );
        }
        let mut rollouts = all("NodeRollout").await?;
        for rollout in &mut rollouts {
            self.add_record(&rollout["status"]["finishedNodes"].take())?;
        }
        for (kind, objects) in [
            ("NodeRollout", rollouts),
            ("EvictionHook", all("EvictionHook").await?),
        ] {
            self.add(&format!("fields of {kind}s"), objects.iter().map(leaves).sum());
        }
        for kind in ["Node", "Pod", "Deployment", "ReplicaSet", "Namespace"] {
            let marks = |one: &Value| {
                let all = json!([
                    one["metadata"]["labels"],
                    one["metadata"]["annotations"],
                    one["spec"]["taints"]
                ]);
                all.to_string().matches("coordination.k8s.io/").count()
            };
            self.add(
                &format!("marks on {kind}s"),
                all(kind).await?.iter().map(marks).sum(),
            );
        }
        let history = stage.history().await?;
        ensure!(!history.drains.is_empty(), "the history has no drain");
        self.add("drains in the history", history.drains.len());
        self.add(
            "other fields of the history",
            leaves(&json!([history.gaps, history.cuts, history.inventory])),
        );

        let replicas = lock(&stage.network.front.settings).service.endpoints.clone();
        let replicas = replicas
            .into_values()
            .map(|one| (format!("controller {}", one.replica), one.port));
        for (program, port) in replicas.chain([("the server".to_owned(), stage.cluster.caller.clone())]) {
            let response = port.get("/metrics").await?;
            ensure!(response.status == 200, "{program}: {}", response.text());
            let series = response
                .text()
                .lines()
                .filter(|line| !line.starts_with('#'))
                .count();
            self.add(&format!("series of {program}"), series);
        }
        Ok(())
    }

    /// Returns the counts as a table, unless one keeps growing.
    pub(super) fn judge(&self) -> Result<String> {
        let mut rows = Vec::new();
        for (what, counts) in &self.0 {
            let last = counts.last_chunk::<{ LAST_DAYS + 1 }>().context("too few days")?;
            ensure!(
                !last.is_sorted_by(|a, b| a < b),
                "the {what} keep growing: {counts:?}"
            );
            rows.push(format!("{what:30}{counts:5?}"));
        }
        Ok(rows.join("\n"))
    }
}
