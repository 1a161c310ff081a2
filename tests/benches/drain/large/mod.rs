//! What the plugin and the controller need in a large cluster, which a proxy adds to the lists of the small one.

mod controller;
mod generated;
mod plugin;
mod proxy;
mod templates;

use anyhow::{Context as _, Result};
use drydock_tests::cluster::{ChartDefaults, Part};
use drydock_tests::load::Report;

use self::generated::Generated;
use self::proxy::Proxy;
use super::Bench;

impl Bench<'_> {
    /// The control plane must have no nodes or workloads yet.
    pub(crate) async fn measure_large(&self, report: &mut Report) -> Result<()> {
        let installed = ChartDefaults::install(self.drydock, &["surge.mode=all"], |_| ()).await?;
        for &nodes in &self.settings.sizes {
            let cluster = Generated::new(nodes);
            let (_, pod) = cluster.leaving.first().context("a pod")?;
            report.note(format!(
                "{nodes} nodes: {} generated objects; a pod has {} bytes",
                cluster.count(),
                pod.json(false).len()
            ));
            let (proxy, _serving) = Proxy::start(self.drydock.control_plane(), cluster).await?;
            if self.settings.wants("large-controller") {
                let reviews = self.settings.reviews;
                controller::measure(self.drydock, &installed.flags(), &proxy, nodes, reviews, report).await?;
            }
            if self.settings.wants("large-plugin") {
                // The plugin only reads this controller's Lease.
                self.drydock
                    .start_part_with(Part::Controller, &installed.flags())
                    .await?;
                installed.await_bridge().await?;
                plugin::measure(self.drydock.control_plane(), &proxy, nodes, report).await?;
                self.drydock.stop_part(Part::Controller).await?;
            }
        }
        installed.remove().await
    }
}
