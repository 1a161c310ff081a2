//! Watchers. Each always has one watch open, and checks every event.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use bytes::Bytes;
use tokio::sync::{Notify, SemaphorePermit};
use tokio::task::JoinHandle;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use super::client::{Client, Opened};
use super::lists::list;
use super::state::{Class, Load, count, read};
use crate::clients::eventually;
use crate::ledger::run::Phase;
use crate::ledger::wire::frame;
use crate::ledger::{Checker, Event, Frame, Kind, Rule, Selection, Violation};
use crate::lines::Lines;
use crate::lock;

/// A slow reader pauses so often, then catches up, and starts over.
const PAUSES: u32 = 6;
/// What it reads between two pauses: more than its stream's window, so that the server sees progress.
const BURST_BYTES: usize = 96 << 10;
/// The shortest and the longest timeout of a watch, in seconds.
const SHORTEST: u64 = 240;
const LONGEST: u64 = 900;
/// How much before its timeout a watch may end.
const EARLY: Duration = Duration::from_secs(1);
/// The watch of everything must never have to list again. Of so many tries, one reaches a server that has the events.
const MOST_EXPIRED: usize = 3;

/// The watch of everything, from which the ledger takes the order of events.
pub(crate) struct Observer(Arc<Load>, JoinHandle<()>);

impl Observer {
    const NAME: &str = "the watch of everything";

    pub(crate) fn start(mut client: Client) -> Self {
        let load = Arc::clone(&client.load);
        let task = tokio::spawn(async move {
            if let Err(violation) = Self::run(&mut client).await {
                client.load.violation(Self::NAME, &violation);
                // No other watch can be checked without it.
                client.load.run.enter(Phase::Over);
            }
        });
        Self(load, task)
    }

    async fn run(client: &mut Client) -> Result<()> {
        let mut expired = 0;
        loop {
            let from = client.load.run.ledger().known_to();
            let parameters = format!("&allowWatchBookmarks=true&timeoutSeconds=1800&resourceVersion={from}");
            let Opened::Lines(mut lines) = client.watch(Selection::default(), &parameters).await? else {
                expired += 1;
                ensure!(expired <= MOST_EXPIRED, "every server has compacted {from}");
                client.fail_over(anyhow!("{from} is compacted")).await?;
                continue;
            };
            let cause = loop {
                match lines.next().await {
                    Ok(Some(line)) => match frame(&line)?.0 {
                        Frame::Error { code } => break Some(anyhow!("an ERROR event with code {code}")),
                        frame => client.load.run.observe(frame)?,
                    },
                    end => break end.err(),
                }
                expired = 0;
            };
            if let Some(cause) = cause {
                client.fail_over(cause).await?;
            }
        }
    }

    /// Waits until every write is acknowledged and observed, and closes the ledger. The watchers then end.
    pub(crate) async fn close(self) {
        let Self(load, task) = self;
        let settled = async || {
            let is_settled = load.run.ledger().unsettled() == 0 || load.run.phase() == Phase::Over;
            Ok(is_settled.then_some(()))
        };
        // If they do not come, the ledger says what is missing.
        eventually("the last events", load.profile.patience, settled)
            .await
            .ok();
        task.abort();
        task.await.ok();
        if let Err(violation) = load.run.close() {
            load.violation(Self::NAME, &violation.into());
        }
    }
}

/// How a watch starts.
#[derive(Clone, Copy, Debug)]
enum Start {
    After(u64),
    InitialEvents,
    List,
}

/// Why a watcher has woken up.
enum Wake {
    Line(Result<Option<Bytes>>),
    Check,
    Reconnect,
}

/// One open watch.
struct Watch<'a> {
    lines: Lines,
    checker: Checker,
    /// Held until the initial events have ended.
    permit: Option<SemaphorePermit<'a>>,
    /// The lag of writes before this time is not measured.
    live_since: u128,
    /// When it times out, at the earliest.
    end: Instant,
    /// The pauses that a slow reader has left, and the bytes that it has read since the last.
    pauses: u32,
    burst: usize,
}

/// A client that always has one watch open.
pub(crate) struct Watcher {
    load: Arc<Load>,
    client: Client,
    number: usize,
    class: Class,
    watched: Arc<AtomicU64>,
    /// When it saw that the ledger is closed.
    closed: Option<Instant>,
    /// Makes it a slow reader, which pauses this long between two bursts.
    pub(crate) pause: Option<Duration>,
    /// Makes it reconnect.
    pub(crate) reconnect: Arc<Notify>,
}

impl Watcher {
    pub(crate) fn new(client: Client, number: usize, class: Class) -> Self {
        Self {
            load: Arc::clone(&client.load),
            watched: client.load.watched.add(),
            client,
            number,
            class,
            closed: None,
            pause: None,
            reconnect: Arc::default(),
        }
    }

    /// Watches until every event has been delivered.
    pub(crate) async fn run(mut self) {
        let (mut turn, mut seen) = (self.number as u64, None);
        while self.load.run.phase() < Phase::Over {
            turn = turn.wrapping_add(1);
            let start = match seen {
                // Some clients lose their state when they reconnect.
                Some(revision) if !turn.is_multiple_of(5) => Start::After(revision),
                // A list may have to wait for an event, which only comes while the writers write.
                _ if turn.is_multiple_of(3) && self.load.run.phase() == Phase::Load => Start::List,
                _ => Start::InitialEvents,
            };
            seen = match self.watch(start, turn).await {
                Ok(Some(u64::MAX)) => return,
                Ok(seen) => seen,
                Err(violation) => {
                    let whose = format!("watch {} of {:?} from {start:?}", self.number, self.class.1);
                    self.load.violation(&whose, &violation);
                    if self.load.run.phase() > Phase::Load {
                        return;
                    }
                    None
                }
            };
        }
    }

    /// Runs one watch, and returns the revision after which the next one can resume: the largest one if nothing is left.
    async fn watch(&mut self, start: Start, turn: u64) -> Result<Option<u64>> {
        let load = Arc::clone(&self.load);
        let permit = load
            .opening
            .acquire()
            .await
            .context("the semaphore is never closed")?;
        let after = match start {
            Start::InitialEvents => None,
            Start::After(revision) => Some(revision),
            Start::List => list(&mut self.client, self.class, None).await?,
        };
        let (checker, from) = match after {
            Some(revision) => (
                Checker::after(self.class.0, revision, true),
                format!("resourceVersion={revision}"),
            ),
            None => (
                Checker::initial(self.class.0),
                "sendInitialEvents=true&resourceVersionMatch=NotOlderThan".to_owned(),
            ),
        };
        let seconds = SHORTEST + turn.wrapping_mul(7919) % (LONGEST - SHORTEST);
        let parameters = format!("&allowWatchBookmarks=true&timeoutSeconds={seconds}&{from}");
        let end = Instant::now() + Duration::from_secs(seconds) - EARLY;
        let Opened::Lines(lines) = self.client.watch(self.class.1, &parameters).await? else {
            count(&load.counters.expired);
            return Ok(None);
        };
        count(&load.counters.watches);
        let mut watch = Watch {
            lines,
            checker,
            permit: after.is_none().then_some(permit),
            live_since: load.run.now(),
            end,
            pauses: PAUSES,
            burst: 0,
        };
        self.follow(&mut watch).await
    }

    async fn follow(&mut self, watch: &mut Watch<'_>) -> Result<Option<u64>> {
        let load = Arc::clone(&self.load);
        let mut checks = interval(load.profile.check_every);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let faults = read(&load.faults);
        loop {
            let wake = tokio::select! {
                line = watch.lines.next() => Wake::Line(line),
                _ = checks.tick() => Wake::Check,
                () = self.reconnect.notified() => Wake::Reconnect,
            };
            match wake {
                Wake::Check if self.is_done(&mut watch.checker)? => return Ok(Some(u64::MAX)),
                // Every server has watches when the next fault comes.
                Wake::Check if read(&load.faults) != faults && self.client.return_home() => break,
                Wake::Check => {}
                Wake::Reconnect => break,
                Wake::Line(Ok(Some(line))) => match self.take_all(watch, line)? {
                    None => self.pace(watch).await?,
                    Some(410) => {
                        count(&load.counters.expired);
                        return Ok(None);
                    }
                    Some(code) => {
                        self.client
                            .fail_over(anyhow!("an ERROR event with code {code}"))
                            .await?;
                        break;
                    }
                },
                Wake::Line(Ok(None)) if Instant::now() >= watch.end => {
                    count(&load.counters.timed_out);
                    break;
                }
                Wake::Line(end) => {
                    let early =
                        || Violation::new(Rule::Open, "a watch ended before its timeout".to_owned()).into();
                    self.client.fail_over(end.err().unwrap_or_else(early)).await?;
                    break;
                }
            }
        }
        count(&load.counters.resumed);
        let seen = watch.checker.seen_to();
        if let Some(seen) = seen {
            load.known_to(seen)
                .await
                .context("an event that nobody else saw")?;
            watch.checker.settle(&load.run.ledger())?;
        }
        Ok(seen)
    }

    /// Checks this line and all others that have arrived. Returns the code of an ERROR event that a failing server may send.
    fn take_all(&self, watch: &mut Watch<'_>, first: Bytes) -> Result<Option<u16>> {
        let (load, mut next) = (&self.load, Some(first));
        while let Some(line) = next {
            watch.burst += line.len();
            let (frame, sent) = frame(&line)?;
            match frame {
                Frame::Error {
                    code: code @ (410 | 429 | 500 | 503 | 504),
                } if self.client.tolerates_faults() => {
                    return Ok(Some(code));
                }
                Frame::Event(Event { kind, .. }) => {
                    count(&load.counters.events);
                    // A deleted object carries the time of an earlier write, and slow readers lag on purpose.
                    let is_timed = watch.permit.is_none() && kind != Kind::Deleted && self.pause.is_none();
                    if let Some(sent) = sent.filter(|sent| is_timed && u128::from(*sent) >= watch.live_since)
                    {
                        lock(&load.lags)
                            .record(load.run.elapsed().saturating_sub(Duration::from_nanos(sent)));
                    }
                }
                Frame::Bookmark { .. } | Frame::Error { .. } => count(&load.counters.bookmarks),
            }
            watch.checker.take(frame)?;
            next = watch.lines.take();
        }
        watch.checker.settle(&load.run.ledger())?;
        if watch.checker.seen_to().is_some() && watch.permit.take().is_some() {
            watch.live_since = load.run.now();
        }
        Ok(None)
    }

    /// Lets a slow reader pause between bursts, and catch up after its last pause.
    async fn pace(&self, watch: &mut Watch<'_>) -> Result<()> {
        let Some(pause) = self
            .pause
            .filter(|_| watch.permit.is_none() && self.load.run.phase() == Phase::Load)
        else {
            return Ok(());
        };
        if watch.pauses > 0 && watch.burst >= BURST_BYTES {
            (watch.pauses, watch.burst) = (watch.pauses - 1, 0);
            sleep(pause).await;
        } else if watch.pauses == 0 && watch.checker.due(&self.load.run.ledger())?.is_none() {
            (watch.pauses, watch.burst) = (PAUSES, 0);
        }
        Ok(())
    }

    /// Publishes how far the watch is, and checks that no event is overdue. Returns whether the watcher can end.
    fn is_done(&mut self, checker: &mut Checker) -> Result<bool> {
        let (load, patience) = (&self.load, self.load.profile.patience);
        let overdue = load.revision_before(patience);
        let ledger = load.run.ledger();
        checker.settle(&ledger)?;
        if let Some(event) = checker
            .due(&ledger)?
            .filter(|event| Some(event.revision) <= overdue)
        {
            return Err(
                Violation::new(Rule::Complete, format!("{event:?} is overdue by {patience:?}")).into(),
            );
        }
        let known = ledger.known_to();
        let has_all = checker.has_all_to(known, &ledger)?;
        if has_all {
            self.watched.store(known, Ordering::Relaxed);
        }
        if *load.run.known().borrow() == u64::MAX
            && (has_all || self.closed.get_or_insert_with(Instant::now).elapsed() > patience)
        {
            checker.finish(known, &ledger)?;
            return Ok(true);
        }
        Ok(load.run.phase() == Phase::Over)
    }
}
