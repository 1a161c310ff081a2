//! Faults: several servers over an etcd of three members, with a load that a ledger judges, while parts of both fail.
//!
//! ```text
//! writers, readers, watchers ──HTTP──►  three servers ──TLS──►  three members of etcd
//!        │ what they saw                      ▲ killed, paused        ▲ killed, paused, cut off, full, compacted
//!        ▼                                    └──────── injection ────┘
//!     Ledger: nothing acknowledged is lost, every list is a state, every watch is complete, revisions only grow
//! ```
//!
//! A client that gets no answer, or 504, does not know whether its write happened. It reads the object until it does, and
//! repeats the write on the condition that it did not. A 503 says that the write did not happen. Any other refusal of a
//! faultless request is a violation, above all 404 for an object that exists.
//!
//! Start at [`run`]; the faults are in `injection`.

mod injection;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use fastrand::Rng;
use futures_util::future::try_join_all;
use tokio::task::JoinSet;

use self::injection::{Injection, deck};
use crate::checked_load::{Client, Load, Observer, Profile, Watcher, Writers, list, lists};
use crate::cluster::Etcd;
use crate::ledger::run::Phase;
use crate::ledger::wire::Place;
use crate::ledger::{Group, Selection};
use crate::standalone::Standalone;

/// Servers, and members of etcd.
const SERVERS: usize = 3;
const MEMBERS: usize = 3;
const NAMESPACES: u32 = 2;
const WRITERS: usize = 6;
const OBJECTS: u32 = 48;
/// The pause between two lists of a reader.
const LISTS_EVERY: Duration = Duration::from_millis(150);
const GROUPS: u16 = 3;
const OBJECT_BYTES: usize = 2700;
/// The faults of a round. All kinds occur in five rounds.
const FAULTS_OF_A_ROUND: usize = 2;
/// Small, so that it is soon full; what is written between two compactions fits many times.
const QUOTA: &str = "--quota-backend-bytes=67108864";
/// How long anything may take that only waits for the machine.
const PATIENCE: Duration = Duration::from_mins(1);

/// What a run does.
#[derive(Clone, Debug)]
pub struct Settings {
    /// How many rounds of two faults.
    pub rounds: usize,
    /// The start of the pseudorandom numbers: which faults come when, and whom they hit.
    pub seed: u64,
    /// For how long the clients of other servers may wait when a server ends.
    pub server_bound: Duration,
    /// For how long clients may wait when the leader of etcd ends.
    pub leader_bound: Duration,
    /// For how long they may wait when it is cut off from the other members.
    pub cut_off_bound: Duration,
}

/// The outcome of a run.
#[derive(Debug)]
pub struct Summary {
    counts: String,
    lines: Vec<String>,
    violations: Vec<String>,
}

impl Summary {
    /// Whether no rule was broken.
    pub fn passed(&self) -> bool {
        self.violations.is_empty()
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for line in &self.lines {
            writeln!(f, "{line}")?;
        }
        writeln!(f, "{}", self.counts)?;
        for violation in &self.violations {
            writeln!(f, "VIOLATION {violation}")?;
        }
        write!(f, "{}", if self.passed() { "passed" } else { "FAILED" })
    }
}

/// Runs the rounds. `say` receives a line for each fault.
///
/// # Errors
/// Servers or etcd cannot be set up or do not recover. What clients saw is in the summary.
pub async fn run(settings: &Settings, say: impl Fn(&str)) -> Result<Summary> {
    let members = Etcd::start(MEMBERS, &[Etcd::NO_FSYNC, QUOTA]).await?;
    let mut flags = members.server_flags();
    flags.push("--etcd-compaction-interval=30s".to_owned());
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    let servers: Arc<[_]> = try_join_all((0..SERVERS).map(|_| Standalone::start_with(&flags)))
        .await?
        .into();
    let first = servers.first().context("a server")?;
    let load = Load::prepare(first, profile(settings.seed), &selections()).await?;
    let client = |number| Client::failover(&load, &servers, number);
    let observer = Observer::start(client(0));
    let (mut requests, mut watchers) = (JoinSet::new(), JoinSet::new());
    Writers::fill((0..WRITERS).map(client).collect())
        .await?
        .start(&mut requests);
    for home in 0..SERVERS {
        requests.spawn(lists(client(home), LISTS_EVERY));
    }
    for (number, class) in load.classes().into_iter().cycle().take(2 * SERVERS).enumerate() {
        watchers.spawn(Watcher::new(client(number), number, class).run());
    }
    let random = Rng::with_seed(settings.seed);
    let mut injection = Injection::new(Arc::clone(&load), Arc::clone(&servers), members, random);
    let faults = deck(
        settings.rounds * FAULTS_OF_A_ROUND,
        injection.can_cut_off(),
        &mut Rng::with_seed(settings.seed),
    );
    let mut lines = Vec::new();
    for (number, fault) in faults.into_iter().enumerate() {
        let line = match injection.inject(fault, settings).await {
            Ok(line) => line,
            // What clients and servers saw before tells more than what was waited for in vain.
            Err(error) => {
                let (counts, violations) = (load.counters.to_string(), load.run.faults().join("\n"));
                let state = injection.describe().await;
                let start = settings.seed;
                let detail =
                    format!("fault {number}, {fault:?}, seed {start}: {counts}\n{violations}\n{state}");
                return Err(error.context(detail));
            }
        };
        let line = format!("round {}: {line}", number / FAULTS_OF_A_ROUND + 1);
        say(&line);
        lines.push(line);
        if load.run.phase() == Phase::Over {
            break;
        }
    }
    injection.finish().await?;
    load.run.enter(Phase::Drain);
    requests.join_all().await;
    observer.close().await;
    watchers.join_all().await;
    for mut client in (0..SERVERS).map(client) {
        for class in load.classes() {
            if let Err(violation) = list(&mut client, class, None).await {
                load.violation(&format!("the last list of {:?}", class.1), &violation);
            }
        }
    }
    Ok(Summary {
        counts: load.counters.to_string(),
        lines,
        violations: load.run.faults(),
    })
}

/// What is watched: everything, each group, and one namespace.
fn selections() -> Vec<Selection> {
    let mut all = vec![Selection::default()];
    all.extend((0..GROUPS).map(|group| Selection {
        group: Some(Group::Is(group)),
        ..Selection::default()
    }));
    all.push(Selection {
        namespace: Some(1),
        ..Selection::default()
    });
    all
}

fn profile(seed: u64) -> Profile {
    Profile {
        place: Place {
            prefix: "faults-".to_owned(),
            namespaces: NAMESPACES,
            object_bytes: OBJECT_BYTES,
        },
        objects: OBJECTS,
        groups: GROUPS,
        beat: Duration::from_millis(60),
        get_percent: 25,
        delete_percent: 8,
        move_percent: 100,
        check_every: Duration::from_millis(200),
        patience: PATIENCE,
        seed,
    }
}
