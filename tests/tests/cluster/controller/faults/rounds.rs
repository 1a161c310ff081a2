//! Random faults in the middle of drains.

use std::io::Write as _;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use drydock_tests::cluster::{Component, Part};
use drydock_tests::environment::number;
use rustix::process::Signal;
use serde_json::json;

use super::drain::Drain;
use super::supervisor::Supervisor;
use crate::fixture::{Build as _, is_terminating, path_of, pdb, pod, request_of, signal};

/// How many pods that nothing holds each drain has.
const FREE_PODS: usize = 8;
/// The latest moment of a fault after the start of a drain, in milliseconds.
const LATEST: u64 = 1_500;

/// What is done to a part.
#[derive(Clone, Copy, Debug)]
enum Fault {
    KillServer,
    StopController,
    KillHost,
    KillController,
    StopServer,
    StopHost,
}

/// In the order of rounds.
const FAULTS: [Fault; 6] = [
    Fault::KillServer,
    Fault::StopController,
    Fault::KillHost,
    Fault::KillController,
    Fault::StopServer,
    Fault::StopHost,
];

impl Fault {
    async fn strike(self, cluster: &Supervisor, pause: Duration) -> Result<()> {
        let (plane, drydock) = (cluster.control_plane(), &cluster.drydock);
        match self {
            Self::KillServer => {
                drydock.kill_part(Part::ApiServer);
                tokio::time::sleep(pause).await;
                drydock.start_part(Part::ApiServer).await
            }
            Self::KillHost => {
                plane.kill_component(Component::ApiServer);
                plane.start_component(Component::ApiServer).await
            }
            Self::KillController => signal(Some(cluster.leading_process().await?), Signal::KILL),
            // For longer than the Lease lasts: another one leads when it goes on.
            Self::StopController => {
                stop_for(Some(cluster.leading_process().await?), Duration::from_secs(7)).await
            }
            Self::StopServer => stop_for(drydock.process_id(Part::ApiServer), pause).await,
            Self::StopHost => stop_for(plane.process_id(Component::ApiServer), pause).await,
        }
    }
}

async fn stop_for(process: Option<u32>, pause: Duration) -> Result<()> {
    signal(process, Signal::STOP)?;
    tokio::time::sleep(pause).await;
    signal(process, Signal::CONT)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: make test-all"]
async fn drains_survive_a_fault_of_any_part_at_a_random_moment() -> Result<()> {
    let cluster = &Supervisor::take().await?;
    let (rounds, seed) = (super::rounds()?, number("DRYDOCK_FAULT_SEED", 1)?);
    let mut random = fastrand::Rng::with_seed(seed);
    for round in 0..rounds {
        let fault = FAULTS[usize::try_from(round)? % FAULTS.len()];
        let moment = Duration::from_millis(random.u64(..LATEST));
        let pause = Duration::from_millis(random.u64(200..3_000));
        writeln!(
            std::io::stderr(),
            "round {round} of seed {seed}: {fault:?} after {moment:?}, for {pause:?}"
        )?;
        drain_with(cluster, &format!("round-{round}"), fault, moment, pause)
            .await
            .with_context(|| format!("round {round} of seed {seed}: {fault:?} after {moment:?}"))?;
    }
    Ok(())
}

async fn drain_with(
    cluster: &Supervisor,
    name: &str,
    fault: Fault,
    moment: Duration,
    pause: Duration,
) -> Result<()> {
    let drain = Drain::prepare(cluster, name).await?;
    drain.add_pods(FREE_PODS, |_| false).await?;
    let held = drain.scope.run(pod("held").on(&drain.nodes[0])).await?;
    let budget = drain.scope.protect(pdb("held", "minAvailable", 1), 1).await?;
    cluster
        .eventually("a request", async || {
            drain.scope.request_eviction(&held).await.map(Some)
        })
        .await?;
    drain.start().await?;
    tokio::time::sleep(moment).await;
    fault.strike(cluster, pause).await?;
    drain.is_held().await?;

    // The request of somebody else for the held pod is there, with both requesters, and its pod as well.
    let requesters = json!([{ "name": "suite.example.com" }, { "name": "nodemaintenance.k8s.io" }]);
    cluster
        .until(&request_of(&held), |it| it["spec"]["requesters"] == requesters)
        .await?;
    ensure!(!is_terminating(&cluster.get(&path_of(&held)).await?));
    cluster.delete(&budget).await?;
    drain.is_drained().await?;

    let requests = drain.ended_requests().await?;
    ensure!(requests.len() == FREE_PODS + 1, "{} requests", requests.len());
    let lost = requests
        .iter()
        .find(|request| !request.is_evicted || request.intent.is_none());
    ensure!(lost.is_none(), "{lost:?}");
    drain.every_eviction_was_requested().await?;
    drain.ends_exactly().await
}
