//! What the plugin costs far from the cluster, and what its remedies for that cost on loopback.

use std::path::Path;

use anyhow::{Result, ensure};
use drydock_tests::clients::Kubectl;
use drydock_tests::load::{Goal, Report, Unit};

use super::Bench;
use super::check::{PODS_PER_NAMESPACE, REPLICAS, grow};
use super::link::Link;
use super::plugin::{CHECKED, DIAGNOSED, Run, medians};
use super::workload::node_name;

const PODS_PER_NODE: u64 = 20;
/// What `check` reads besides pods.
const OTHER_KINDS: &str = "no,ns,pdb,deploy,sts,hpa,svc,pvc,pv,quota,limits,validatingwebhookconfigurations,\
                           mutatingwebhookconfigurations,apiservices";

/// The nodes and namespaces of a cluster with about this many pods.
fn size(pods: u64) -> (u64, u64) {
    ((pods / PODS_PER_NODE).max(3), (pods / PODS_PER_NAMESPACE).max(1))
}

impl Bench<'_> {
    /// The admin at the far end of the link.
    fn admin_behind(&self, link: &Link) -> Result<Kubectl> {
        let plane = self.drydock.control_plane();
        let near = std::fs::read_to_string(plane.admin_kubeconfig())?;
        let far = near.replace(&plane.url(), &format!("https://{}", link.address));
        ensure!(far != near, "the admin's kubeconfig lacks {}", plane.url());
        Ok(plane.kubectl_as(plane.folder().write("remote.kubeconfig", far)?))
    }

    pub(crate) async fn measure_round_trips(&self, report: &mut Report) -> Result<()> {
        let plugin = self.install().await?;
        grow(&self.host, 0..4, 0..10, &[1, 2, 3]).await?;
        let (link, _serving) = Link::start(self.drydock.control_plane().apiserver_address()).await?;
        let (admin, node) = (self.admin_behind(&link)?, node_name(0));
        // The drain comes last, since it changes the cluster.
        for (command, run) in [
            ("check", Run(&plugin, &["check"], CHECKED)),
            ("doctor", Run(&plugin, &["doctor"], DIAGNOSED)),
            (
                "drain",
                Run(
                    &plugin,
                    &[
                        "drain",
                        &node,
                        "--wait=false",
                        "--unmanaged-pods=evict",
                        "--emptydir-pods=evict",
                    ],
                    &[0],
                ),
            ),
        ] {
            let (seconds, traffic) = link.count(run.seconds(&admin)).await?;
            report.row(
                &format!("remote {command} of 60 pods in 10 namespaces: round trips in sequence"),
                Goal::AtMost(30.0, Unit::Count),
                traffic.round_trips as f64,
                &[
                    Unit::Seconds.show(seconds),
                    Unit::Bytes.show(traffic.bytes as f64),
                ],
            );
        }
        Ok(())
    }

    pub(crate) async fn measure_transfer(&self, report: &mut Report) -> Result<()> {
        let plugin = self.install().await?;
        let (nodes, namespaces) = size(self.settings.pods);
        grow(&self.host, 0..nodes, 0..namespaces, &REPLICAS).await?;
        let (link, _serving) = Link::start(self.drydock.control_plane().apiserver_address()).await?;
        let admin = self.admin_behind(&link)?;
        let get_pods = Run(&admin.binary, &["get", "pods", "-A", "-o", "json"], &[0]);
        let get_others = Run(&admin.binary, &["get", OTHER_KINDS, "-A", "-o", "json"], &[0]);
        let check = Run(&plugin, &["check"], CHECKED);
        // This run also fills kubectl's cache of discovery, which a user has.
        get_pods.seconds(&admin).await?;
        let bytes = async |run: Run<'_>| anyhow::Ok(link.count(run.seconds(&admin)).await?.1.bytes as f64);
        let (ours, pods, others) = (
            bytes(check).await?,
            bytes(get_pods).await?,
            bytes(get_others).await?,
        );
        let what = format!("remote check of {} pods", namespaces * PODS_PER_NAMESPACE);
        report.row(
            &format!("{what}: bytes"),
            Goal::AtMost(2.0 * pods + others, Unit::Bytes),
            ours,
            &[
                format!("kubectl get pods {}", Unit::Bytes.show(pods)),
                format!("kubectl get of the other kinds {}", Unit::Bytes.show(others)),
            ],
        );
        let times = medians(&admin, check, get_pods).await?;
        compare(report, &format!("{what}: time, to kubectl get pods"), 2.0, times);
        match &self.settings.old_plugin {
            Some(old) => self.measure_loopback(check, old, report).await,
            None => Ok(()),
        }
    }

    async fn measure_loopback(&self, check: Run<'_>, old: &Path, report: &mut Report) -> Result<()> {
        let before = size(self.settings.pods);
        let (nodes, namespaces) = size(self.settings.loopback_pods.max(self.settings.pods));
        grow(&self.host, before.0..nodes, before.1..namespaces, &REPLICAS).await?;
        let admin = self.drydock.control_plane().admin();
        let times = medians(&admin, check, Run(old, &["check"], CHECKED)).await?;
        let pods = namespaces * PODS_PER_NAMESPACE;
        compare(
            report,
            &format!("check of {pods} pods on loopback: time, to the older plugin"),
            1.2,
            times,
        );
        Ok(())
    }
}

fn compare(report: &mut Report, what: &str, goal: f64, (ours, theirs): (f64, f64)) {
    let times = format!(
        "{} against {}",
        Unit::Seconds.show(ours),
        Unit::Seconds.show(theirs)
    );
    report.row(what, Goal::AtMost(goal, Unit::Ratio), ours / theirs, &[times]);
}
