//! What the rehearsal of surges adds to `doctor`, for an admin, if every namespace has five Deployments that would be surged.

use anyhow::{Result, ensure};
use drydock_tests::clients::eventually;
use drydock_tests::load::{Call, Goal, Report, Unit};

use super::Bench;
use super::calls::{PATIENCE, send};
use super::check::grow;
use super::plugin::{DIAGNOSED, Run, medians};

/// The replicas of each namespace's Deployments.
const SIZES: [u64; 5] = [1; 5];

impl Bench<'_> {
    pub(crate) async fn measure_doctor(&self, report: &mut Report) -> Result<()> {
        let (plugin, namespaces) = (self.install().await?, self.settings.namespaces);
        let workloads = namespaces * SIZES.len() as u64;
        grow(&self.host, 0..10, 0..namespaces, &SIZES).await?;
        self.await_ready_deployments().await?;
        let admin = self.drydock.control_plane().admin();
        let rehearsing = Run(&plugin, &["doctor"], DIAGNOSED);
        // A rehearsal that is skipped or denied would look fast.
        rehearsing.seconds(&admin).await?;
        let rehearsed = self.dry_runs_of_pods().await?;
        ensure!(
            rehearsed >= workloads,
            "doctor has rehearsed the replacements of {rehearsed} of {workloads} Deployments"
        );
        let plain = Run(&plugin, &["doctor", "--no-rehearsal"], DIAGNOSED);
        let (with, without) = medians(&admin, rehearsing, plain).await?;
        report.row(
            &format!("doctor with a rehearsal of {workloads} Deployments in {namespaces} namespaces"),
            Goal::AtMost(10.0, Unit::Seconds),
            with,
            &[format!("with --no-rehearsal {}", Unit::Seconds.show(without))],
        );
        Ok(())
    }

    /// `doctor` tries only workloads whose status shows a ready pod, and the status lags behind the pods.
    async fn await_ready_deployments(&self) -> Result<()> {
        let admin = self.drydock.control_plane().admin();
        let format = "jsonpath={range .items[*]}[{.status.readyReplicas}]{end}";
        eventually("all Deployments to be ready", PATIENCE, async || {
            let counts = admin.ok(&["get", "deployments", "-A", "-o", format]).await?;
            Ok((!counts.contains("[]")).then_some(()))
        })
        .await
    }

    /// How many dry runs of a pod's creation kube-apiserver has accepted.
    async fn dry_runs_of_pods(&self) -> Result<u64> {
        let metrics = send(&self.host, Call::get("/metrics")).await?.start;
        let labels = [
            r#"code="201""#,
            r#"dry_run="All""#,
            r#",resource="pods""#,
            r#"subresource="""#,
        ];
        Ok(String::from_utf8_lossy(&metrics)
            .lines()
            .filter(|line| line.starts_with("apiserver_request_total{"))
            .filter(|line| labels.iter().all(|label| line.contains(label)))
            .filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok())
            .sum())
    }
}
