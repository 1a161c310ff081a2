//! The cost of a drain on a real control plane with kwok nodes, beside the floor: 32 clients that only post evictions.
//!
//! Everything runs on the same cores, so compare the ratios of one run; absolute numbers vary with the machine. CPU time
//! and memory are those of the processes, from `/proc`, and writes are counted by the servers' metrics: both say
//! something on a busy machine too, while times to the end say little there.
//!
//! | scenario | measures |
//! | --- | --- |
//! | `small` | one pod compared with a bare eviction, one node compared with `kubectl drain` |
//! | `bridge` | the eviction of a pod without interceptors or surge, with and without the bridge |
//! | `upgrade` | how many single replicas leave unsurged when `kubectl drain` takes all nodes at once through the bridge |
//! | `tenant` | the time of a drain with 100 usual hooks, with and without the 100 costliest hooks in another namespace |
//! | `drain` | one maintenance of all nodes, on both roads of the controller, beside the floor and beside `kubectl drain` |
//! | `rest` | what finished requests, and requests that wait for a silent interceptor, cost while nothing happens |
//! | `preemption` | the time to preempt a pod without interceptors, with and without the webhook |
//! | `moves` | pod moves and time of a rollout, compared with a loop of `kubectl drain` |
//! | `quorums` | a rollout of 100 nodes with quorums on local volumes, compared with its lower bound |
//! | `remote` | over 150 ms and 10 Mbit/s: the round trips of `check`, `doctor` and `drain`, and the time and bytes of `check`, compared with `kubectl get pods`; on loopback, `check` compared with an older plugin |
//! | `doctor` | the time of `doctor`, with and without its rehearsal of surges |
//! | `large-plugin` | memory of `drain`, `preflight` and `check` in generated clusters of 500 and 5,000 nodes |
//! | `large-controller` | the controller's start and memory in those, and reviews of pods with and without placement rules |
//! | `growth` | only if named, as by `make bench-growth`: how every command, controller and verb grows with ten times the input |
//!
//! ```text
//! DRYDOCK_DRAIN=drain,rest         only these scenarios
//! DRYDOCK_DRAIN_PODS=1000          the pods of a drain or a check (the goals are for 5000)
//! DRYDOCK_DRAIN_NODES=50           its nodes (250)
//! DRYDOCK_DRAIN_ROADS=direct,aggregator
//! DRYDOCK_DRAIN_REPEAT=1           how often each road, and the tenant, is measured, each time beside a floor of its own; medians are reported
//! DRYDOCK_DRAIN_KUBECTL=60         the seconds that kubectl drain gets; 0 leaves it out
//! DRYDOCK_DRAIN_FINISHED=2000      the finished requests at rest (the goals are for 150000 in all)
//! DRYDOCK_DRAIN_LIVE=500           the waiting ones
//! DRYDOCK_DRAIN_SECONDS=30         how long rest is measured
//! DRYDOCK_DRAIN_GROUPS=24          the groups of nodes for `quorums`, at most 24; the first has three nodes
//! DRYDOCK_DRAIN_SIZES=500,5000     the nodes of the generated clusters, from 500 to 10000
//! DRYDOCK_DRAIN_REVIEWS=300        the reviews that the controller gets at once in those
//! DRYDOCK_DRAIN_OLD_PLUGIN=/PATH   an older kubectl-drydock; without one, `remote` leaves the comparison on loopback out
//! DRYDOCK_DRAIN_LOOPBACK_PODS=10000   the pods of that comparison
//! DRYDOCK_DRAIN_NAMESPACES=100     the namespaces for `doctor`, at most 100
//! DRYDOCK_GROWTH=dump:,explain     only the rows of `growth` whose names contain one of these, with the rest of their scenes
//! DRYDOCK_GROWTH_SEED=1            draws the shapes of its workloads
//! DRYDOCK_GROWTH_PERCENT=100       scales all its sizes
//! DRYDOCK_BIN_DIR=bin              the folder of the programs
//! ```
//!
//! `make test-benchmarks` runs all scenarios but `growth` with small settings. Give a new setting a small value there.
#![expect(
    clippy::cast_precision_loss,
    reason = "a benchmark measures real time and prints a report"
)]

mod bridge;
mod calls;
mod check;
mod doctor;
mod drains;
mod growth;
mod large;
mod link;
mod plugin;
mod preemption;
mod quorums;
mod remote;
mod rest;
mod rollout;
mod settings;
mod small;
mod tenant;
mod upgrade;
mod usage;
mod workload;

use anyhow::{Context as _, Result};
use drydock_tests::clients::Protocol;
use drydock_tests::cluster::{ControlPlane, Drydock, Options, Part};
use drydock_tests::load::Report;

use self::calls::Endpoint;
use self::settings::Settings;

/// What all scenarios use.
pub(crate) struct Bench<'a> {
    pub(crate) settings: &'a Settings,
    pub(crate) drydock: &'a Drydock<'a>,
    /// kube-apiserver.
    pub(crate) host: Endpoint,
    /// drydock-apiserver itself.
    pub(crate) ours: Endpoint,
}

fn main() -> Result<()> {
    // `cargo test` runs benchmarks too, without measuring.
    if !std::env::args().any(|argument| argument == "--bench") {
        return Ok(());
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    runtime.block_on(run(&Settings::from_environment()?))
}

async fn run(settings: &Settings) -> Result<()> {
    let load = std::fs::read_to_string("/proc/loadavg").context("read the load average")?;
    let cores = std::thread::available_parallelism().context("count the cores")?;
    let mut report = Report::default();
    report.note(format!(
        "{cores} cores; load average at the start {}; {settings}",
        load.trim()
    ));
    let failed = measure(settings, &mut report).await;
    println!("{report}");
    failed
}

async fn measure(settings: &Settings, report: &mut Report) -> Result<()> {
    if settings.wants("growth") {
        Box::pin(growth::measure(settings, report)).await?;
    }
    // The plugin reads the whole cluster, so these get clusters that no other scenario has used.
    if settings.wants("remote") {
        Box::pin(on_new_cluster(settings, async |bench| {
            bench.measure_round_trips(report).await
        }))
        .await?;
        Box::pin(on_new_cluster(settings, async |bench| {
            bench.measure_transfer(report).await
        }))
        .await?;
    }
    if settings.wants("doctor") {
        Box::pin(on_new_cluster(settings, async |bench| {
            bench.measure_doctor(report).await
        }))
        .await?;
    }
    if settings.wants_other_than(&["growth", "remote", "doctor"]) {
        Box::pin(on_new_cluster(settings, async |bench| bench.run(report).await)).await?;
    }
    Ok(())
}

/// The cluster has Drydock's server, and no controller yet.
async fn on_new_cluster(
    settings: &Settings,
    scenario: impl AsyncFnOnce(&Bench<'_>) -> Result<()>,
) -> Result<()> {
    let control_plane = ControlPlane::start(Options {
        frequent_cache_checks: false,
        etcd_fsync: true,
        // The audit log has only the requests of Drydock, which the floor does not send.
        apiserver_flags: ["--audit-log-path=", "--audit-policy-file="]
            .map(str::to_owned)
            .to_vec(),
        ..Options::default()
    })
    .await?;
    let drydock = Drydock::start(&control_plane).await?;
    drydock.stop_part(Part::Controller).await?;
    let admin = &control_plane.pki().admin;
    let host = control_plane.client_of(control_plane.apiserver_address(), Protocol::Http2)?;
    let bench = Bench {
        settings,
        drydock: &drydock,
        host: Endpoint::new(host),
        ours: Endpoint::new(drydock.raw_client(Some(admin), Protocol::Http2)?),
    };
    Box::pin(scenario(&bench)).await
}

impl Bench<'_> {
    async fn run(&self, report: &mut Report) -> Result<()> {
        if self.settings.wants("large-plugin") || self.settings.wants("large-controller") {
            Box::pin(self.measure_large(report)).await?;
        }
        if ["small", "bridge", "upgrade", "drain", "tenant"]
            .iter()
            .any(|scenario| self.settings.wants(scenario))
        {
            self.create_nodes().await?;
        }
        if self.settings.wants("small") {
            self.measure_small(report).await?;
        }
        if self.settings.wants("bridge") {
            self.measure_bridge(report).await?;
        }
        if self.settings.wants("upgrade") {
            Box::pin(self.measure_upgrade(report)).await?;
        }
        if self.settings.wants("drain") {
            self.measure_drains(report).await?;
        }
        if self.settings.wants("tenant") {
            self.measure_tenant(report).await?;
        }
        if self.settings.wants("preemption") {
            self.measure_preemption(report).await?;
        }
        if self.settings.wants("moves") {
            self.measure_moves(report).await?;
        }
        if self.settings.wants("quorums") {
            self.measure_quorums(report).await?;
        }
        if self.settings.wants("rest") {
            self.measure_rest(report).await?;
        }
        Ok(())
    }
}
