//! Two controllers and one Lease, on a real control plane: at no time do both act.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use drydock_tests::cluster::{Part, Process};
use rustix::process::Signal;
use serde_json::json;

use crate::fixture::{Cluster, eviction_request, path, path_of, texts};

/// Starts a controller that gives up its Lease two seconds after its last renewal; others wait for three.
fn start(cluster: &Cluster, name: &str) -> Result<Process> {
    let flags = [
        "--secure-port=0",
        "--leader-elect-lease-duration=3s",
        "--leader-elect-renew-deadline=2s",
        "--leader-elect-retry-period=500ms",
    ];
    cluster.controller(name, &flags)
}

#[tokio::test]
async fn a_leader_that_was_stopped_writes_nothing_when_it_goes_on() -> Result<()> {
    let cluster = Cluster::exclusive().await?;
    let namespace = cluster.namespace("leases").await?;
    cluster.drydock.stop_part(Part::Controller).await?;
    let first = start(&cluster, "lease-first")?;
    cluster.leads("lease-first").await?;
    // A follower waits for the duration that is stored in the Lease, so this one needs no short deadlines of its own.
    let second = cluster.controller("lease-second", &["--secure-port=0"])?;

    // The first one is stopped while it has an eviction request to carry out, for longer than the Lease lasts.
    first.signal(Signal::STOP)?;
    let uid = cluster.pod(&namespace, "web").await?;
    let request = cluster.create(eviction_request(&namespace, "web", &uid)).await?;
    cluster.leads("lease-second").await?;
    cluster.becomes(&path_of(&request), "Evicted").await?;

    let log = first.log().to_owned();
    first.signal(Signal::CONT)?;
    let end = first.ended(Duration::from_secs(30)).await?;
    ensure!(!end.success(), "the first has ended with {end}");
    let log = std::fs::read_to_string(&log).context("the log of the first")?;
    ensure!(log.contains("leadership was lost"), "{log}");
    let events = json!(cluster.list(&path("Event", &namespace, "")).await?);
    let instances = texts(&events, "/reportingInstance");
    ensure!(
        !instances.iter().any(|it| it.starts_with("lease-first")),
        "{events}"
    );
    cluster.leads("lease-second").await?;

    second.terminate(Duration::from_secs(30)).await.map(drop)
}
