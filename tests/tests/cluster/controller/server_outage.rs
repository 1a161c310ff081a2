//! The controller while Drydock's server is away for longer than `--watch-failure-deadline`.

use anyhow::Result;
use drydock_tests::clients::eventually;
use drydock_tests::cluster::Part;

use crate::fixture::{Cluster, TIMEOUT, node, pod, request_of};

/// The second turn also shows that the next test gets a working cluster, however late it comes.
#[tokio::test]
async fn a_leader_exits_in_a_long_outage_of_the_server_and_its_successor_evicts() -> Result<()> {
    let cluster = Cluster::exclusive().await?;
    cluster
        .restart_controller(&["--watch-failure-deadline=1s"])
        .await?;
    cluster.drydock.stop_part(Part::ApiServer).await?;
    eventually("the leader to give up the Lease", TIMEOUT, async || {
        Ok(cluster.leader().await?.is_empty().then_some(()))
    })
    .await?;
    drop(cluster);

    let cluster = Cluster::exclusive().await?;
    let scope = cluster.scope("long-outage").await?;
    scope.add_node(node("long-outage")).await?;
    let pod = scope.run(pod("web")).await?;
    scope.request_eviction(&pod).await?;
    scope.becomes(&request_of(&pod), "Evicted").await?;
    scope.remove().await
}
