//! The soak: hours of load on one server, with every watch event and list checked while it runs.
//!
//! Writers create, change and delete objects at a steady rate. Thousands of watches of namespaces, groups, single
//! objects and everything are open; some read slowly, some reconnect. Lists, reads of past revisions and backups run
//! at the same time. A ledger checks every event, bookmark and list in bounded memory. The first faults are kept
//! with their evidence; the soak ends after twenty.
//!
//! It also checks that a watch ends only at its timeout, that revisions within the history window can be watched and
//! much older ones cannot, and that the server's memory does not grow after a warm-up.
//!
//! Start at [`run`].

mod checks;
mod memory;
mod settings;

use std::collections::{HashMap, HashSet};
use std::fmt;
use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use fastrand::Rng;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{Instant, interval};

use self::memory::{Memory, Trend};
pub use self::settings::Settings;
use crate::checked_load::{Client, Load, Observer, Watcher, Writers, lists, read};
use crate::clients::{Protocol, RawClient};
use crate::ledger::run::Phase;
use crate::ledger::{Group, Selection};
use crate::load::{Pool, resident_bytes};
use crate::lock;
use crate::standalone::Standalone;

/// One watch of so many is of everything, of a group, of one object; the rest are of a namespace.
const OF_EVERYTHING: usize = 2500;
const OF_A_GROUP: usize = 25;
const OF_AN_OBJECT: usize = 100;
/// Connections of the writers.
const WRITING: usize = 4;
/// Watches per connection.
const SHARE: usize = 100;
/// The flow-control window of a slow reader's stream, the default of HTTP/2: two dozen events fill it. The server
/// drops streams whose client reads nothing for 30 s.
const SLOW_WINDOW_BYTES: u32 = 64 << 10;

/// The outcome of a soak.
#[derive(Debug)]
pub struct Summary {
    counts: String,
    memory: Trend,
    faults: Vec<String>,
    fault_count: u64,
}

impl Summary {
    /// Whether no rule was broken.
    pub fn passed(&self) -> bool {
        self.fault_count == 0
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.counts)?;
        writeln!(f, "resident memory: {}", self.memory)?;
        for fault in &self.faults {
            writeln!(f, "FAULT {fault}")?;
        }
        if self.passed() {
            write!(f, "passed: no rule was broken")
        } else {
            write!(f, "FAILED: {} faults", self.fault_count)
        }
    }
}

/// Starts a server with an empty store and no limit on its objects.
pub async fn server(settings: &Settings) -> Result<Standalone> {
    let window = format!("{}s", settings.window.as_secs());
    let checks = format!("{}s", settings.reports_every.as_secs());
    Standalone::start_with(&[
        "--history-window",
        &window,
        "--storage-object-bytes-limit",
        "0",
        "--debug-cache-check-period",
        &checks,
    ])
    .await
}

/// Runs the load against a server that [`server`] has started. `say` receives the lines of progress.
///
/// # Errors
/// The load cannot be set up. Faults of the server are in the summary.
pub async fn run(server: &Standalone, settings: &Settings, say: impl Fn(&str)) -> Result<Summary> {
    let client = server.raw_client(Protocol::Http2)?;
    let process = server.process_id().context("the server runs")?;
    let chosen: Vec<_> = (0..settings.watchers)
        .map(|number| selection(number, settings))
        .collect();
    let (mut selections, mut seen) = ([&[Selection::default()], &*chosen].concat(), HashSet::new());
    selections.retain(|selection| seen.insert(*selection));
    let load = Load::prepare(server, settings.profile(), &selections).await?;
    let single = |pool: &Pool, number| pool.sender(number).map(|sender| Client::single(&load, sender));

    let observing = Pool::open(&client, 1).await?;
    let observer = Observer::start(single(&observing, 0)?);
    let (writing, started) = (Pool::open(&client, WRITING).await?, Instant::now());
    let lanes = (0..settings.lanes() as usize).map(|number| single(&writing, number));
    let writers = Writers::fill(lanes.collect::<Result<_>>()?).await?;
    say(&format!(
        "{} objects created in {:.0?}",
        settings.objects,
        started.elapsed()
    ));
    let watchers = Watching::start(&load, settings, &client, chosen).await?;
    let mut requests = JoinSet::new();
    // These share the writers' connections, because the server closes one that is idle for two minutes.
    requests.spawn(lists(single(&writing, 0)?, settings.lists_every));
    requests.spawn(checks::past(single(&writing, 1)?, settings.clone()));
    requests.spawn(checks::backups(single(&writing, 2)?, settings.backups_every));
    writers.start(&mut requests);
    let memory = supervise(&load, settings, process, &watchers.reconnects, &say).await;

    load.run.enter(Phase::Drain);
    requests.join_all().await;
    observer.close().await;
    watchers.tasks.join_all().await;
    let trend = memory.trend();
    if let Err(fault) = trend.check(settings.growth_per_hour) {
        load.run.fault("the server", &fault);
    }
    Ok(Summary {
        counts: format!("in {:.0?}: {}", started.elapsed(), load.counters),
        memory: trend,
        faults: load.run.faults(),
        fault_count: load.run.fault_count(),
    })
}

/// The number of slow readers.
fn slow(settings: &Settings) -> usize {
    settings.watchers * settings.slow_per_thousand / 1000
}

/// Whether a watcher reads slowly; slow readers are spread evenly over all watchers.
fn is_slow(number: usize, settings: &Settings) -> bool {
    let slow_before = |number| number * slow(settings) / settings.watchers;
    slow_before(number) != slow_before(number + 1)
}

/// The selection of a watcher. A slow reader watches more than it can read during its pauses.
fn selection(number: usize, settings: &Settings) -> Selection {
    let (mut random, mut selection) = (Rng::with_seed(number as u64), Selection::default());
    if is_slow(number, settings) || number % OF_A_GROUP == 2 {
        selection.group = Some(Group::Is(random.u16(..settings.groups())));
    } else if number % OF_AN_OBJECT == 3 {
        selection.object = Some(random.u32(..settings.objects));
    } else if number % OF_EVERYTHING != 1 {
        selection.namespace = Some(random.u32(..settings.namespaces()));
    }
    selection
}

/// The running watchers.
struct Watching {
    tasks: JoinSet<()>,
    /// Makes a quick reader reconnect.
    reconnects: Vec<Arc<Notify>>,
    _pools: [Pool; 2],
}

impl Watching {
    /// Starts a watcher for each selection.
    async fn start(
        load: &Arc<Load>,
        settings: &Settings,
        client: &RawClient,
        chosen: Vec<Selection>,
    ) -> Result<Self> {
        let classes: HashMap<_, _> = load.classes().into_iter().map(|class| (class.1, class)).collect();
        let quick_pool = Pool::open(client, settings.watchers.div_ceil(SHARE)).await?;
        let slow_connections = slow(settings).div_ceil(SHARE).max(1);
        let slow_pool = Pool::open_with_window(client, slow_connections, SLOW_WINDOW_BYTES).await?;
        let (mut tasks, mut reconnects) = (JoinSet::new(), Vec::new());
        for (number, selection) in chosen.into_iter().enumerate() {
            let is_slow = is_slow(number, settings);
            let sender = if is_slow { &slow_pool } else { &quick_pool }.sender(number)?;
            let class = *classes.get(&selection).context("every selection has a class")?;
            let mut watcher = Watcher::new(Client::single(load, sender), number, class);
            watcher.pause = is_slow.then_some(settings.pause);
            reconnects.extend((!is_slow).then(|| Arc::clone(&watcher.reconnect)));
            tasks.spawn(watcher.run());
        }
        Ok(Self {
            tasks,
            reconnects,
            _pools: [quick_pool, slow_pool],
        })
    }
}

/// Runs once a second until the load ends: samples memory, makes watches reconnect, reports.
async fn supervise(
    load: &Load,
    settings: &Settings,
    process: u32,
    reconnects: &[Arc<Notify>],
    say: &impl Fn(&str),
) -> Memory {
    let (mut memory, mut last) = (Memory::default(), [0; 4]);
    // Creating the objects is not part of the report.
    line(load, &mut last, Duration::ZERO, Duration::ZERO, 0);
    let (started, mut reported) = (Instant::now(), Instant::now());
    let mut beats = interval(Duration::from_secs(1));
    let mut phases = load.run.phases();
    let mut next = reconnects.iter().cycle();
    let (mut due, mut said) = (0, 0);
    loop {
        let over = started + settings.time;
        tokio::select! {
            _ = beats.tick() => {}
            () = tokio::time::sleep_until(over) => return memory,
            _ = phases.wait_for(|phase| *phase > Phase::Load) => return memory,
        }
        for fault in load.run.faults().iter().skip(said) {
            say(&format!("FAULT {fault}"));
            said += 1;
        }
        load.mark(2 * settings.memory() + 2 * settings.window);
        if let Some(revision) = load.revision_before(settings.memory()) {
            load.run.ledger().forget_before(revision);
        }
        due += settings.watchers * settings.reconnects_per_thousand;
        // On a slow machine, more would queue up with their watches closed, until their revisions had left the history window.
        let count = (due / 1000).min(load.opening.available_permits());
        for watcher in next.by_ref().take(count) {
            watcher.notify_one();
        }
        due %= 1000;
        let resident = match resident_bytes(process) {
            Ok(resident) => resident,
            Err(gone) => {
                load.run.fault("the server", &gone);
                load.run.enter(Phase::Over);
                return memory;
            }
        };
        if started.elapsed() >= settings.warm_up {
            memory.record(started.elapsed(), resident);
        }
        if reported.elapsed() >= settings.reports_every {
            say(&line(
                load,
                &mut last,
                started.elapsed(),
                reported.elapsed(),
                resident,
            ));
            reported = Instant::now();
        }
    }
}

/// A line of progress. `last` has the writes, events, resumed watches and lists that earlier lines have reported.
fn line(load: &Load, last: &mut [u64; 4], at: Duration, over: Duration, resident: u64) -> String {
    let counters = &load.counters;
    let mut new = [
        &counters.writes,
        &counters.events,
        &counters.resumed,
        &counters.lists,
    ]
    .map(read);
    for (new, last) in new.iter_mut().zip(last) {
        *new -= std::mem::replace(last, *new);
    }
    let ([writes, events, resumed, lists], seconds) = (new, over.as_secs().max(1));
    let [latency, lag] = [&load.latencies, &load.lags].map(|times| take(&mut *lock(times)).quantile(990));
    format!(
        "{:>4} min: {} writes/s (p99 {latency:.1?}), {} events/s (lag p99 {lag:.1?}), {resumed} watches resumed, {lists} lists, {} MiB, {} faults",
        at.as_secs() / 60,
        writes / seconds,
        events / seconds,
        resident >> 20,
        load.run.fault_count()
    )
}
