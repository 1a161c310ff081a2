//! Rollouts of kwok nodes, under the shipped roles.

mod admission;
mod crashes;
mod history;
mod plain;
mod pool;
mod rbac;

use anyhow::{Context as _, Result};
use drydock_tests::cluster::{ControlPlane, Drydock, Options};
use drydock_tests::environment::number;

use crate::fixture::Cluster;

#[tokio::test(flavor = "multi_thread")]
async fn a_rollout_is_validated_and_keeps_its_limit_zones_gate_and_window() -> Result<()> {
    let cluster = Cluster::shared().await?;
    admission::validation(&cluster).await.context("validation")?;
    admission::permissions(&cluster).await.context("permissions")?;
    Box::pin(plain::run(&cluster)).await
}

/// `DRYDOCK_FAULT_SEED` chooses the faults and their moments.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: make test-all"]
async fn overlapping_rollouts_survive_crashes_and_act_on_each_node_once() -> Result<()> {
    let plane = ControlPlane::start(Options::default()).await?;
    let drydock = Drydock::start(&plane).await?;
    let seed = number("DRYDOCK_FAULT_SEED", 1)?;
    Box::pin(crashes::run(&drydock, seed))
        .await
        .with_context(|| format!("seed {seed}"))
}
