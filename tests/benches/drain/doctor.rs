//! What the rehearsal of surges adds to `doctor`, for an admin, if every namespace has a pod that would be surged.

use anyhow::{Result, ensure};
use drydock_tests::load::{Call, Goal, Report, Unit};

use super::Bench;
use super::calls::send;
use super::check::grow;
use super::plugin::{DIAGNOSED, Run, medians};

impl Bench<'_> {
    pub(crate) async fn measure_doctor(&self, report: &mut Report) -> Result<()> {
        let (plugin, namespaces) = (self.install().await?, self.settings.namespaces);
        grow(&self.host, 0..5, 0..namespaces, &[1]).await?;
        let admin = self.drydock.control_plane().admin();
        let rehearsing = Run(&plugin, &["doctor"], DIAGNOSED);
        // A rehearsal that is skipped or denied would look fast.
        rehearsing.seconds(&admin).await?;
        let rehearsed = self.dry_runs_of_pods().await?;
        ensure!(
            rehearsed >= namespaces,
            "doctor has rehearsed {rehearsed} replacements in {namespaces} namespaces"
        );
        let plain = Run(&plugin, &["doctor", "--no-rehearsal"], DIAGNOSED);
        let (with, without) = medians(&admin, rehearsing, plain).await?;
        report.row(
            &format!("doctor with a rehearsal in {namespaces} namespaces"),
            Goal::AtMost((3.0 * without).max(10.0), Unit::Seconds),
            with,
            &[format!("with --no-rehearsal {}", Unit::Seconds.show(without))],
        );
        Ok(())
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
