//! What all clients of a load share.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::clients::Protocol;
use crate::ledger::run::Run;
use crate::ledger::wire::Place;
use crate::ledger::{ClassId, Ledger, Selection, Violation};
use crate::load::Histogram;
use crate::lock;
use crate::standalone::Standalone;

/// Watches opened at a time; one counts until its initial events have ended.
const OPENING: usize = 64;

/// A class of the ledger, and what it selects.
pub(crate) type Class = (ClassId, Selection);

/// The shape of a load.
#[derive(Clone, Debug)]
pub(crate) struct Profile {
    pub(crate) place: Place,
    pub(crate) objects: u32,
    /// The label values between which objects move.
    pub(crate) groups: u16,
    /// The time between two requests of a writer.
    pub(crate) beat: Duration,
    /// The shares of a writer's requests that are gets and deletes, and of its changes that choose a new group.
    pub(crate) get_percent: u8,
    pub(crate) delete_percent: u8,
    pub(crate) move_percent: u8,
    /// How often a watcher checks how far it is.
    pub(crate) check_every: Duration,
    /// How long anything may take.
    pub(crate) patience: Duration,
    pub(crate) seed: u64,
}

impl Profile {
    /// For how many changes a revision can be listed at least. The manual promises 128 MiB of old and new values.
    pub(crate) fn listable_changes(&self) -> u64 {
        // The server adds metadata and managed fields.
        let stored_bytes = self.place.object_bytes as u64 + 1024;
        (128 << 20) / (2 * stored_bytes)
    }
}

/// Counts since the start.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    pub(crate) writes: AtomicU64,
    pub(crate) removals: AtomicU64,
    /// Writes that were repeated or read back, since nobody knew whether they had happened.
    pub(super) doubts: AtomicU64,
    pub(super) gets: AtomicU64,
    pub(crate) lists: AtomicU64,
    pub(super) expired_lists: AtomicU64,
    pub(super) listed: AtomicU64,
    pub(crate) events: AtomicU64,
    pub(super) bookmarks: AtomicU64,
    pub(super) watches: AtomicU64,
    pub(crate) resumed: AtomicU64,
    pub(super) timed_out: AtomicU64,
    /// Watches whose start was compacted.
    pub(crate) expired: AtomicU64,
    /// Requests that were refused or not answered.
    pub(crate) refusals: AtomicU64,
    /// Of these, the writes that were refused because etcd is full.
    pub(crate) full: AtomicU64,
    /// Reads of past revisions.
    pub(crate) past: AtomicU64,
    pub(crate) backups: AtomicU64,
}

pub(crate) fn count(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}

pub(crate) fn read(counter: &AtomicU64) -> u64 {
    counter.load(Ordering::Relaxed)
}

impl fmt::Display for Counters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all = [
            (&self.writes, "writes"),
            (&self.removals, "deletes"),
            (&self.doubts, "writes in doubt"),
            (&self.gets, "gets"),
            (&self.lists, "lists"),
            (&self.expired_lists, "expired lists"),
            (&self.listed, "listed objects"),
            (&self.events, "events"),
            (&self.bookmarks, "bookmarks"),
            (&self.watches, "watches"),
            (&self.resumed, "resumed"),
            (&self.timed_out, "timed out"),
            (&self.expired, "expired"),
            (&self.refusals, "requests refused or unanswered"),
            (&self.full, "because etcd was full"),
            (&self.past, "reads of the past"),
            (&self.backups, "backups"),
        ];
        let all = all.map(|(counter, what)| format!("{} {what}", read(counter)));
        f.write_str(&all.join(", "))
    }
}

/// A number for each task, which says how far it is.
#[derive(Debug, Default)]
pub(crate) struct Progress(Mutex<Vec<Weak<AtomicU64>>>);

impl Progress {
    pub(super) fn add(&self) -> Arc<AtomicU64> {
        let number = Arc::default();
        lock(&self.0).push(Arc::downgrade(&number));
        number
    }

    /// A task that has ended has the largest number, so nobody waits for it.
    pub(crate) fn read(&self) -> Vec<u64> {
        let number = |task: &Weak<AtomicU64>| task.upgrade().map_or(u64::MAX, |number| read(&number));
        lock(&self.0).iter().map(number).collect()
    }
}

/// One load.
pub(crate) struct Load {
    pub(crate) profile: Profile,
    pub(crate) run: Run,
    pub(crate) counters: Counters,
    /// How many requests of each writer and reader were answered.
    pub(crate) answered: Progress,
    /// The revision up to which each watcher has read.
    pub(crate) watched: Progress,
    /// Whether writers send large objects without a pause.
    pub(crate) is_hurried: AtomicBool,
    /// How many faults were injected.
    pub(crate) faults: AtomicU64,
    /// The highest revision that any response showed. None that is requested later may show a lower one.
    pub(super) newest: AtomicU64,
    pub(crate) opening: Semaphore,
    /// The known revision at each call of [`Self::mark`].
    marks: Mutex<VecDeque<(Instant, u64)>>,
    /// The longest wait for a success, by the server that the client prefers.
    pub(crate) waits: Mutex<BTreeMap<usize, Duration>>,
    /// How long writes took.
    pub(crate) latencies: Mutex<Histogram>,
    /// How long after its write an event arrived.
    pub(crate) lags: Mutex<Histogram>,
}

impl Load {
    /// Creates the namespaces on an empty server. Only `selections` can be listed and watched; the first selects everything.
    pub(crate) async fn prepare(
        server: &Standalone,
        profile: Profile,
        selections: &[Selection],
    ) -> Result<Arc<Self>> {
        let (caller, place) = (server.caller(Protocol::Http2)?, &profile.place);
        for number in 0..place.namespaces {
            let namespace = json!({ "metadata": { "name": place.namespace(number) } });
            caller.post("/api/v1/namespaces", &namespace).await?.expect(201)?;
        }
        let list = caller.get(&place.path(Selection::default())).await?.expect(200)?;
        ensure!(
            list.get("items") == Some(&json!([])),
            "the server has objects already"
        );
        let revision = list.pointer("/metadata/resourceVersion").and_then(Value::as_str);
        let revision = revision.context("a list has a revision")?.parse()?;
        Ok(Arc::new(Self {
            run: Run::new(Ledger::new(
                profile.objects,
                place.namespaces,
                selections,
                revision,
            )),
            profile,
            counters: Counters::default(),
            answered: Progress::default(),
            watched: Progress::default(),
            is_hurried: AtomicBool::default(),
            faults: AtomicU64::default(),
            newest: AtomicU64::new(revision),
            opening: Semaphore::new(OPENING),
            marks: Mutex::default(),
            waits: Mutex::default(),
            latencies: Mutex::default(),
            lags: Mutex::default(),
        }))
    }

    pub(crate) fn classes(&self) -> Vec<Class> {
        self.run.ledger().classes().collect()
    }

    /// Waits until the ledger knows everything up to a revision.
    pub(crate) async fn known_to(&self, revision: u64) -> Result<(), Violation> {
        self.run.known_to(revision, self.profile.patience).await
    }

    /// Records a broken rule; too many end the run.
    pub(crate) fn violation(&self, whose: &str, violation: &anyhow::Error) {
        match read(&self.faults) {
            0 => self.run.fault(whose, violation),
            fault => self
                .run
                .fault(&format!("during fault {fault}, {whose}"), violation),
        }
    }

    /// Records the revision that is known now, and drops the marks that are older than `kept`.
    pub(crate) fn mark(&self, kept: Duration) {
        let (now, mut marks) = (Instant::now(), lock(&self.marks));
        marks.push_back((now, *self.run.known().borrow()));
        while marks.front().is_some_and(|(at, _)| now - *at > kept) {
            marks.pop_front();
        }
    }

    /// The newest revision that was marked so long ago.
    pub(crate) fn revision_before(&self, ago: Duration) -> Option<u64> {
        let (now, marks) = (Instant::now(), lock(&self.marks));
        let index = marks.partition_point(|(at, _)| now - *at >= ago);
        Some(marks.get(index.checked_sub(1)?)?.1)
    }
}
