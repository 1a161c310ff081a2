//! Drydock beside the real Karpenter, with its kwok provider. Karpenter takes one decision at a time, and up to 15 s for each, so
//! each test has one of its own, and runs its scenes side by side, a `NodePool` each.

mod pool;
mod scenes;

use anyhow::{Result, ensure};
use drydock_tests::cluster::{self, Namespaces, Neighbour, Options, Part};
use drydock_tests::skip;
use serde_json::json;
use tokio::time::Instant;

use self::pool::Pool;
use crate::bridge::bridged_scope;
use crate::fixture::{Cluster, Cost, path_of};

const NO_NAMESPACES: &str = "Karpenter needs a network namespace";
/// As the chart sets them with `drainers/karpenter.yaml`.
const FLAGS: [&str; 2] = ["--surge=all", "--eviction-bridge-mode=drains"];
/// The replicas of Deployments that fill 20 nodes. Half of them, rounded up, fill 11.
const REPLICAS: [usize; 16] = [1, 1, 2, 2, 3, 3, 4, 4, 5, 5, 6, 7, 8, 9, 10, 10];

/// `None` where Karpenter cannot run.
async fn start() -> Result<Option<(Cluster, Neighbour)>> {
    if !Namespaces::are_possible() {
        return Ok(None);
    }
    let built = cluster::karpenter().await?;
    let cluster = Box::pin(Cluster::start(Options::default())).await?;
    // Registers the bridge, which shows that it is called only before it has the mode `drains`.
    bridged_scope(&cluster, "probe").await?;
    cluster.restart_controller(&FLAGS).await?;
    let (plane, program) = (cluster.control_plane(), built.join("kwok"));
    Neighbour::install_crds(plane, &built.join("crds")).await?;
    let karpenter = Neighbour::start(plane, "karpenter", &program, &["--disable-leader-election"]).await?;
    Ok(Some((cluster, karpenter)))
}

/// Replaces 20 nodes by drift, halves the Deployments, and consolidates. Returns the cost of the drift and of the consolidation.
async fn drift_and_consolidate(pool: &Pool) -> Result<[Cost; 2]> {
    let scale = async |divisor: usize| {
        for (index, replicas) in REPLICAS.iter().enumerate() {
            let name = format!("web-{index}");
            pool.deploy(&name, replicas.div_ceil(divisor), 5).await?;
        }
        pool.rests(20, |_| true).await
    };
    let consolidate_after = |duration: &str| json!({"disruption": {"consolidateAfter": duration}});
    scale(1).await?;
    let began = Instant::now();
    let drift = pool.drift(20).await?;
    println!("{}: drift in {:.0?}: {drift:?}", pool.name, began.elapsed());
    pool.change(consolidate_after("Never")).await?;
    scale(2).await?;
    pool.change(consolidate_after("10s")).await?;
    let began = Instant::now();
    let rest = pool.rests(11, |_| true).await?;
    println!(
        "{}: consolidation in {:.0?}: {rest:?}",
        pool.name,
        began.elapsed()
    );
    Ok([drift, rest])
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn twenty_nodes_drift_and_are_consolidated_without_a_missing_replica_or_an_extra_node() -> Result<()> {
    let Some((cluster, _karpenter)) = Box::pin(start()).await? else {
        return skip(NO_NAMESPACES);
    };
    let bridged = Pool::bridged(&cluster, "with-drydock", json!({})).await?;
    let plain = Pool::unbridged(&cluster, "without", json!({})).await?;
    let (surged, plain) = tokio::try_join!(
        Box::pin(drift_and_consolidate(&bridged)),
        Box::pin(drift_and_consolidate(&plain))
    )?;
    let aborts = json!(bridged.list(&bridged.aborts()).await?);
    for (surged, plain) in surged.iter().zip(&plain) {
        let both = format!("{surged:?} against {plain:?}, with these aborts: {aborts}");
        ensure!(surged.short.is_empty() && !plain.short.is_empty(), "{both}");
        ensure!(surged.launched_nodes <= plain.launched_nodes, "{both}");
    }
    Ok(())
}

/// One surge outlasts a restart of each program. The mark of another runs out while the controller is down.
#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_mark_outlasts_restarts_but_not_a_controller_that_stays_down() -> Result<()> {
    let Some((cluster, karpenter)) = Box::pin(start()).await? else {
        return skip(NO_NAMESPACES);
    };
    let surging = async |name: &str| {
        let pool = Pool::bridged(&cluster, name, json!({})).await?;
        let pod = pool.held_replica().await?;
        pool.delete(&pool.node_of(&pod)?).await?;
        pool.surges(&pod).await?;
        anyhow::Ok((pool, pod))
    };
    let ((kept, kept_pod), (abandoned, abandoned_pod)) =
        tokio::try_join!(Box::pin(surging("kept")), Box::pin(surging("abandoned")))?;

    cluster.drydock.kill_part(Part::ApiServer);
    cluster.drydock.start_part(Part::ApiServer).await?;
    cluster.drydock.available().await?;
    // Karpenter repeats an eviction that it has begun, marked or not. After its restart, only the mark holds it back.
    karpenter.restart().await?;
    cluster.drydock.stop_part(Part::Controller).await?;
    abandoned.age(&abandoned_pod, 300).await?;
    abandoned.gone(&path_of(&abandoned_pod)).await?;
    abandoned.gone(&abandoned.node_of(&abandoned_pod)?).await?;

    cluster.restart_controller(&FLAGS).await?;
    kept.renews_for_20_minutes(&kept_pod).await?;
    kept.finish_surge(&kept_pod).await
}
