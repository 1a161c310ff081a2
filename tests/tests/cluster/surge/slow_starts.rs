//! Replacements that need longer than `--surge-timeout`.

use anyhow::{Context as _, Result, ensure};
use drydock_tests::clients::eventually;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

use super::controller::{controller, exclusive};
use super::workload::{Workload, web};
use crate::fixture::{Build as _, Cluster, SURGE, TIMEOUT, name, path_of, text};
use crate::plugin::Plugin;

/// A single replica whose replacement runs, and is not ready.
struct Waiting {
    app: Workload,
    old: Value,
    new: Value,
}

impl Waiting {
    /// The old pod has taken so many minutes to start.
    async fn new(cluster: &Cluster, scope: &str, minutes: i64, startup_probe: Value) -> Result<Self> {
        let app = Workload::new(cluster.control_plane(), scope).await?;
        let containers = json!([{"name": "main", "image": "main", "startupProbe": startup_probe}]);
        let deployment = web("Deployment", 1)
            .annotation(SURGE, "true")
            .pod_spec(json!({"containers": containers}));
        let old = app.deploy(deployment).await?.remove(0);
        let started: Timestamp = text(&old["status"]["startTime"])?.parse()?;
        let earlier = json!({"startTime": started - SignedDuration::from_mins(minutes)});
        set_status(&app, &old, earlier).await?;
        app.request_eviction(&old).await?;
        app.reports(&old, "Waiting for the replacement web-").await?;
        let mut pods = app.pods().await?.into_iter();
        let new = pods
            .find(|pod| name(pod) != name(&old))
            .context("the replacement")?;
        // kwok makes only pending pods ready.
        set_status(&app, &new, json!({"phase": "Running"})).await?;
        app.start_pods().await?;
        Ok(Self { app, old, new })
    }

    async fn explains(&self, plugin: &Plugin, why: &str) -> Result<()> {
        let explain = format!("explain pod/{} -n {}", name(&self.old), self.app.name);
        eventually(why, TIMEOUT, async || {
            let output = plugin.ok(&explain).await?;
            let words: Vec<_> = output.split_whitespace().filter(|word| *word != "|").collect();
            let words = words.join(" ");
            ensure!(
                words.contains("It waits until 2") && words.contains(why),
                "{output}"
            );
            Ok(Some(()))
        })
        .await
    }

    async fn ends_without_downtime(self) -> Result<()> {
        let ready = json!({"conditions": [{"type": "Ready", "status": "True"}]});
        set_status(&self.app, &self.new, ready).await?;
        self.app.evicted(&self.old, "Replaced").await?;
        self.app.ends(1, 1..=2).await
    }
}

async fn set_status(app: &Workload, pod: &Value, status: Value) -> Result<()> {
    let patch = Value::from_iter([("status", status)]);
    app.patch(&format!("{}/status", path_of(pod)), patch)
        .await
        .map(drop)
}

#[tokio::test]
async fn a_slow_starter_outlasts_the_flag_and_the_plugin_says_so() -> Result<()> {
    let cluster = exclusive().await?;
    let (plugin, running) = (Plugin::new(&cluster).await?, controller(&cluster, &[])?);
    let probe = json!({"tcpSocket": {"port": 80}, "failureThreshold": 120});
    let (fast, slow, probed) = tokio::try_join!(
        Box::pin(Waiting::new(&cluster, "starts-fast", 0, Value::Null)),
        Box::pin(Waiting::new(&cluster, "starts-slowly", 15, Value::Null)),
        Box::pin(Waiting::new(&cluster, "starts-probed", 0, probe)),
    )?;
    fast.explains(&plugin, "--surge-timeout is 10m").await?;
    slow.explains(&plugin, "took 15m to become ready").await?;
    probed.explains(&plugin, "the startup probe allows 20m").await?;
    for (pool, warns) in [("starts-fast", false), ("starts-slowly", true)] {
        let start = format!("rollout start -l pool={pool} --until drained --drain-timeout 25m --dry-run");
        let (_, notes) = plugin.ends(&start, 0).await?;
        ensure!(notes.contains("can delay the drain") == warns, "{pool}: {notes}");
    }

    drop(running);
    let _running = controller(&cluster, &["--surge-timeout=1s"])?;
    fast.app.evicted(&fast.old, "Timed out").await?;
    slow.ends_without_downtime().await?;
    probed.ends_without_downtime().await
}
