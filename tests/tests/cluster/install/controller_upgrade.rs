//! An installer that starts while controllers of two revisions run. The scenario `adoption` tests it under Helm.

use anyhow::{Result, ensure};
use drydock_tests::clients::eventually;
use drydock_tests::cluster::NAMESPACE;

use super::installer::{CURRENT, with_cluster};
use crate::fixture::{Build as _, TIMEOUT, path, pod};

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn during_a_stuck_rollout_the_installer_is_unready_and_polls_only_the_pods() -> Result<()> {
    with_cluster(async |cluster| {
        cluster.admit_any_pod().await?;
        for revision in ["old", "new"] {
            let controller = pod(revision)
                .label("app.kubernetes.io/name", "drydock-controller")
                .label("pod-template-hash", revision);
            cluster
                .create(controller.namespace(NAMESPACE).unscheduled())
                .await?;
        }
        let earlier = cluster.calls()?.len();
        let installer = cluster.run("--certificates=external")?;
        installer
            .reports("the old pods of drydock-controller to end")
            .await?;

        // Each whole pass reads the APIService, and lists the pods once.
        eventually("polls between the passes", TIMEOUT, async || {
            let calls = cluster.calls()?.split_off(earlier);
            let count = |start: &str, part: &str| {
                let matches = |call: &&String| call.starts_with(start) && call.contains(part);
                calls.iter().filter(matches).count()
            };
            let (polls, passes) = (count("list", "drydock-controller"), count("get", CURRENT));
            ensure!(passes > 0 && polls >= passes + 3, "{calls:#?}");
            Ok(Some(()))
        })
        .await?;

        cluster.delete_and_wait(&path("Pod", NAMESPACE, "old")).await?;
        installer.finish().await
    })
    .await
}
