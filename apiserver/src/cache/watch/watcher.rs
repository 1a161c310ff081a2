//! Serves one watch: sends each event that matches the watch's selection once, as fast as the client reads. A *frame* is a watch
//! event in its wire format.
//!
//! A watcher is a cursor and has no queue. Its unsent events are in the log of its *class* (the watches with the same selection)
//! or in the event history, and later only in the store. So a slow client blocks neither the updates of the cache nor other
//! watches.
//!
//! The main states of a watch:
//!
//! - `Initial`: sends the objects of a snapshot, and then switches to `Live`.
//! - `Live`: reads events from memory. Switches to `Replay` if only the store still has the next event.
//! - `Replay`: reads events from the store's history, until the watch has caught up with the events in memory.
//! - `Await`: waits for the cache to reach the watch's revision. The watch expires if a periodic check finds that the store has
//!   not reached that revision either.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use drydock_storage::{Revision, Store, StoreError};
use tokio::sync::watch;
use tokio::time::{Instant, Sleep};

use super::bookmark::BookmarkSchedule;
use super::live::{LiveRead, LiveReader};
use super::packer::BUFFER_BYTES;
use super::progress::WatchProgress;
use super::replay::{Replay, ReplayBuffer, ReplayEnd, ReplaySignal};
use crate::cache::error::{ReadError, WatchEnd};
use crate::cache::events::encode_once::{EventEncoder, WatchKind};
use crate::cache::events::history::FirstEventTimes;
use crate::cache::events::open_watches::{OpenedWatch, WatchCursor};
use crate::cache::events::watch_class::WatchClassMembership;
use crate::cache::objects::selection::Selection;
use crate::cache::parts::CacheParts;
use crate::cache::reads::CacheReader;
use crate::cache::snapshot::SnapshotObjects;
use crate::request::freshness::{Freshness, WatchStart};

/// How often a watch that waits for a future revision checks whether the store has reached that revision. This is ten times as
/// long as a get or list waits for a revision by default.
const STORE_REVISION_CHECK_PERIOD: Duration = Duration::from_secs(30);
/// How long a watch may still send pending events after the server's shutdown has ended it.
const DRAIN_TIME: Duration = Duration::from_secs(1);

/// What a watch asks for.
#[derive(Debug, Clone)]
pub struct WatchRequest {
    /// Scope and selectors.
    pub selection: Selection,
    /// Where the stream begins.
    pub start: WatchStart,
    /// Whether bookmarks are wanted, including the one after initial events.
    pub bookmarks: bool,
    /// How long the watch runs before it ends normally.
    pub timeout: Duration,
}

/// An open watch. Dropping it closes the watch.
pub struct Watcher<S: Store> {
    parts: Arc<CacheParts<S>>,
    /// Identifies the watch among all watches of the cache.
    id: u64,
    cursor: Arc<WatchCursor>,
    class: WatchClassMembership,
    woken: watch::Receiver<u64>,
    state: State<S>,
    /// The cache's generation when the watch began. The cache starts a new generation when its watches may have sent wrong or
    /// incomplete events. Watches of an older generation expire.
    generation: u64,
    progress: WatchProgress,
    bookmarks: Option<BookmarkSchedule>,
    deadline: Instant,
    /// A random number from 0 to 1. When many watches must end at once, it picks this watch's time within the window over which
    /// their ends are spread.
    stagger: f64,
    timer: Pin<Box<Sleep>>,
}

enum State<S: Store> {
    /// Nothing is sent until the cache has reached this revision. The `Instant` is when the watch next checks whether the store
    /// has reached the revision.
    Await(Revision, watch::Receiver<Revision>, Instant),
    /// Sends the objects of a snapshot as initial events. Holds the snapshot's revision.
    Initial(SnapshotObjects, Revision),
    Live,
    Replay(Replay<S::Events>),
    /// The watch will end with this error at this time.
    Failing(Option<WatchEnd>, Instant),
    Ended,
}

enum Step {
    Frames(Bytes),
    /// This step produced no frames, but the next step can run without waiting.
    Again,
    Wait,
    Failed(WatchEnd),
}

impl<S: Store> Watcher<S> {
    pub(crate) async fn begin(reads: &CacheReader<S>, request: WatchRequest) -> Result<Self, ReadError> {
        let parts = Arc::clone(reads.parts());
        // Read the generation before taking a snapshot. If the snapshot later turns out to be wrong, the cache starts a newer
        // generation, which expires this watch.
        let generation = parts.termination.generation();
        let newest = reads.newest()?;
        let deadline = Instant::now() + request.timeout;
        // Join the class before choosing the start position: from here on, the class log records the events for this watch.
        let class = parts.logs.join(&request.selection);
        let (next, seen) = (newest.position(), newest.revision());
        drop(newest);
        let OpenedWatch {
            id,
            cursor,
            mut random,
        } = parts.watches.open(class.class(), next, seen);
        parts.metrics.watchers.inc();
        let mut watcher = Self {
            parts,
            id,
            cursor,
            woken: class.subscribe(),
            class,
            state: State::Live,
            generation,
            progress: WatchProgress {
                next,
                seen,
                has_begun: false,
                pending: FirstEventTimes::default(),
            },
            bookmarks: None,
            deadline,
            stagger: random.f64(),
            timer: Box::pin(tokio::time::sleep_until(deadline)),
        };
        watcher
            .seek_to_start(reads, request.start, &request.selection)
            .await?;
        watcher.update_cursor();
        watcher.bookmarks = request
            .bookmarks
            .then(|| BookmarkSchedule::new(watcher.progress.seen, deadline, random));
        Ok(watcher)
    }

    async fn seek_to_start(
        &mut self,
        reads: &CacheReader<S>,
        start: WatchStart,
        selection: &Selection,
    ) -> Result<(), ReadError> {
        let freshness = match start {
            WatchStart::After(revision) => return self.seek_after(revision).await,
            WatchStart::InitialEvents(freshness) => freshness,
            WatchStart::Now => Freshness::MostRecent,
        };
        let snapshot = match reads.current(freshness).await {
            Err(ReadError::TooLargeResourceVersion { requested, current }) => {
                self.fail_at(
                    WatchEnd::TooLargeResourceVersion { requested, current },
                    Instant::now(),
                );
                return Ok(());
            }
            snapshot => snapshot?,
        };
        self.progress.next = snapshot.position();
        self.progress.seen = snapshot.revision();
        if start != WatchStart::Now {
            snapshot.check_readable(selection)?;
            self.state = State::Initial(snapshot.matches(selection), snapshot.revision());
        }
        Ok(())
    }

    async fn seek_after(&mut self, revision: Revision) -> Result<(), ReadError> {
        self.progress.seen = revision;
        if self.try_switch_to_live() {
            return Ok(());
        }
        if let Some(end) = self.expiry_error() {
            self.fail_at(end, Instant::now());
        } else {
            // If no permit to read the store's history becomes free in time, refuse the watch now instead of opening a silent
            // stream.
            self.parts.replays.check_admission().await?;
            self.state = State::Replay(Replay::new());
        }
        Ok(())
    }

    fn fail_at(&mut self, end: WatchEnd, at: Instant) {
        self.state = State::Failing(Some(end), at);
    }

    /// Switches to `Live`, or to `Await` if the cache has not reached `seen` yet. Returns false, and changes nothing, if the
    /// event history does not reach back to `seen`.
    fn try_switch_to_live(&mut self) -> bool {
        let seen = self.progress.seen;
        // The watch can be ahead of the cache, after a replay or if the client asked for a newer revision. It must then wait,
        // because the events after `seen` have no position in the event history yet.
        let mut applied = self.parts.published.subscribe();
        if seen > *applied.borrow_and_update() {
            self.state = State::Await(seen, applied, Instant::now() + STORE_REVISION_CHECK_PERIOD);
            return true;
        }
        let Some(position) = self.parts.logs.history().position_after(seen) else {
            return false;
        };
        self.progress.next = position;
        self.state = State::Live;
        true
    }

    /// The 410 to end the watch with, if the store has compacted the next event that the watch needs, or if the events sent so
    /// far may be wrong.
    fn expiry_error(&self) -> Option<WatchEnd> {
        if let Some(end) = self.outdated_error() {
            return Some(end);
        }
        let oldest = self.parts.source.store.compaction_revisions().watchable_from;
        (self.progress.seen.next() < oldest).then(|| self.expired(oldest))
    }

    /// The 410 to end the watch with, if the cache has started a new generation since the watch began, for example because it
    /// differed from the store. The events sent so far may then be wrong.
    fn outdated_error(&self) -> Option<WatchEnd> {
        let oldest = || self.parts.logs.history().compaction_revision().next();
        self.is_outdated().then(|| self.expired(oldest()))
    }

    fn is_outdated(&self) -> bool {
        self.generation != self.parts.termination.generation()
    }

    fn expired(&self, oldest: Revision) -> WatchEnd {
        self.progress.expired(oldest, &self.parts.metrics)
    }

    /// Waits for the next frames, and returns them in one buffer. `None` when the watch has ended normally, or after it has
    /// returned an error. Cancel safe.
    pub async fn next_buffer(&mut self, encoder: &dyn EventEncoder) -> Option<Result<Bytes, WatchEnd>> {
        // A caller that asks for more has handed the previous buffer to the connection, so record the latency of its events.
        for (kind, at) in std::mem::take(&mut self.progress.pending).iter() {
            let metric = self.parts.metrics.publish_to_socket(kind);
            metric.observe(at.elapsed().as_secs_f64());
        }
        let next = self.take_next(encoder).await;
        self.update_cursor();
        next
    }

    fn update_cursor(&self) {
        let WatchProgress { next, seen, .. } = self.progress;
        match self.state {
            State::Live => self.cursor.set_live(next, seen),
            State::Await(..) | State::Initial(..) | State::Replay(_) => self.cursor.set_not_live(seen),
            State::Failing(..) | State::Ended => self.cursor.set_ended(seen),
        }
    }

    async fn take_next(&mut self, encoder: &dyn EventEncoder) -> Option<Result<Bytes, WatchEnd>> {
        loop {
            if let Some(ended_at) = self.ended_at() {
                let last = self.last_frames(encoder, ended_at);
                self.progress.has_begun |= last.is_some();
                return last.map(Ok);
            }
            let step = match &mut self.state {
                State::Ended => return None,
                State::Initial(..) => self.send_initial(encoder),
                State::Live => self.send_live(encoder),
                State::Replay(_) => self.replay(encoder).await,
                State::Await(revision, applied, ask_at) => {
                    let revision = *revision;
                    if *applied.borrow() >= revision {
                        if self.is_outdated() || !self.try_switch_to_live() {
                            self.switch_to_replay();
                        }
                        Step::Again
                    } else if *ask_at <= Instant::now() {
                        self.check_store_revision(revision).await
                    } else {
                        Step::Wait
                    }
                }
                State::Failing(end, at) => match end.take_if(|_| *at <= Instant::now()) {
                    Some(end) => Step::Failed(end),
                    None => Step::Wait,
                },
            };
            match step {
                Step::Frames(frames) => {
                    self.progress.has_begun = true;
                    return Some(Ok(frames));
                }
                Step::Again => {}
                Step::Wait => self.wait().await,
                Step::Failed(end) => {
                    self.state = State::Ended;
                    return Some(Err(end));
                }
            }
        }
    }

    /// Ends the watch if the store itself has not reached the requested revision.
    ///
    /// That revision then probably comes from another store, or from before a restore, and the watch would stay silent until this
    /// store reached it. Cancel safe: after a cancellation, the store is asked again.
    async fn check_store_revision(&mut self, requested: Revision) -> Step {
        let current = self.parts.source.store.current_revision().await;
        if let State::Await(_, _, ask_at) = &mut self.state {
            *ask_at = Instant::now() + STORE_REVISION_CHECK_PERIOD;
        }
        match current {
            Ok(current) if current < requested => {
                self.parts.metrics.expired.inc();
                Step::Failed(WatchEnd::NeverReached { requested, current })
            }
            // Keep waiting: either only the cache is behind, or the store's revision could not be read.
            Ok(_) | Err(_) => Step::Wait,
        }
    }

    /// When the watch's timeout or the server's shutdown ended the watch; none if neither has.
    fn ended_at(&self) -> Option<Instant> {
        let now = Instant::now();
        let shutdown = self.parts.termination.shutdown_at(self.stagger);
        let end = shutdown.map_or(self.deadline, |at| at.min(self.deadline));
        (end <= now).then_some(end)
    }

    /// The frames to send once the server's shutdown or the watch's timeout is due. After the timeout, there are none.
    ///
    /// At a shutdown, a watch that reads from memory still sends its pending events, for up to [`DRAIN_TIME`]. If the client
    /// wants bookmarks, the watch may then send a last bookmark.
    fn last_frames(&mut self, encoder: &dyn EventEncoder, ended_at: Instant) -> Option<Bytes> {
        let is_live = matches!(self.state, State::Live);
        let now = Instant::now();
        if is_live && self.deadline > now && now < ended_at + DRAIN_TIME {
            loop {
                match self.pull(encoder) {
                    Ok(LiveRead::Frames(bytes)) => return Some(bytes),
                    Ok(LiveRead::NoMatch) => {}
                    Ok(LiveRead::CaughtUp(applied)) => {
                        self.state = State::Ended;
                        return self.bookmark(encoder, applied);
                    }
                    Ok(LiveRead::NotInMemory) | Err(_) => break,
                }
            }
        }
        self.state = State::Ended;
        None
    }

    async fn wait(&mut self) {
        self.set_timer();
        let revision = async {
            match &mut self.state {
                State::Await(revision, applied, _) => {
                    let revision = *revision;
                    // Ignore the error: the channel cannot close, because its sender lives as long as the cache.
                    let _closed = applied.wait_for(|applied| *applied >= revision).await.is_err();
                }
                _ => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            _ = self.woken.changed() => {}
            () = revision => {}
            () = self.timer.as_mut() => {}
        }
    }

    /// Sets the timer to the next time at which the watch must act even without an event, such as for a bookmark or its timeout.
    fn set_timer(&mut self) {
        let state_due = match (&self.state, &self.bookmarks) {
            (State::Live, Some(bookmarks)) => Some(bookmarks.next_at()),
            (State::Failing(_, at) | State::Await(_, _, at), _) => Some(*at),
            _ => None,
        };
        let shutdown = self.parts.termination.shutdown_at(self.stagger);
        let others = [shutdown, state_due].into_iter().flatten();
        let target = others.fold(self.deadline, Ord::min);
        if self.timer.deadline() != target {
            self.timer.as_mut().reset(target);
        }
    }

    fn send_initial(&mut self, encoder: &dyn EventEncoder) -> Step {
        let mut out = BytesMut::with_capacity(BUFFER_BYTES);
        let mut count = 0;
        while out.len() < BUFFER_BYTES {
            let State::Initial(objects, revision) = &mut self.state else {
                break;
            };
            let encoder = self.progress.encoder(encoder, count);
            let Some(object) = objects.next() else {
                if self.bookmarks.is_some() {
                    encoder.bookmark(*revision, true, &mut out);
                }
                self.state = State::Live;
                break;
            };
            let before = out.len();
            match encoder.event(WatchKind::Added, &object, object.modified(), &mut out) {
                Ok(()) => count += 1,
                Err(error) => {
                    out.truncate(before);
                    self.fail_at(error.into(), Instant::now());
                }
            }
        }
        let sent = u64::try_from(count).unwrap_or(u64::MAX);
        self.parts.metrics.initial_events.inc_by(sent);
        frames_or_again(out)
    }

    fn pull(&mut self, encoder: &dyn EventEncoder) -> Result<LiveRead, WatchEnd> {
        let parts = &*self.parts;
        let head = parts.published.head();
        let live = LiveReader {
            history: parts.logs.history(),
            metrics: &parts.metrics,
            class: &self.class,
            progress: &mut self.progress,
            encoder,
        };
        live.pull(head)
    }

    fn send_live(&mut self, encoder: &dyn EventEncoder) -> Step {
        match self.pull(encoder) {
            Ok(LiveRead::Frames(bytes)) => Step::Frames(bytes),
            Ok(LiveRead::NoMatch) => Step::Again,
            Ok(LiveRead::CaughtUp(applied)) => {
                let due = self.bookmarks.as_ref().map(BookmarkSchedule::next_at);
                if due.is_none_or(|due| due > Instant::now()) {
                    return Step::Wait;
                }
                self.bookmark(encoder, applied).map_or(Step::Wait, Step::Frames)
            }
            Ok(LiveRead::NotInMemory) => {
                self.switch_to_replay();
                Step::Again
            }
            Err(end) => Step::Failed(end),
        }
    }

    fn bookmark(&mut self, encoder: &dyn EventEncoder, applied: Revision) -> Option<Bytes> {
        let bookmarks = self.bookmarks.as_mut()?;
        let revision = bookmarks.take_due(Instant::now(), applied, self.progress.seen)?;
        let mut out = BytesMut::new();
        let encoder = self.progress.encoder(encoder, 0);
        encoder.bookmark(revision, false, &mut out);
        Some(out.freeze())
    }

    /// Switches to reading events from the store's history, or expires the watch if it cannot continue from there.
    fn switch_to_replay(&mut self) {
        match self.expiry_error() {
            Some(end) => self.expire(end),
            None => self.state = State::Replay(Replay::new()),
        }
    }

    async fn replay(&mut self, encoder: &dyn EventEncoder) -> Step {
        let State::Replay(replay) = &mut self.state else {
            return Step::Again;
        };
        if !replay.has_stream() {
            replay.set_stream(self.parts.replays.unpark(self.id));
        }
        if let Some(end) = self.outdated_error() {
            self.expire(end);
            return Step::Again;
        }
        if self.try_switch_to_live() {
            return Step::Again;
        }
        self.set_timer();
        let State::Replay(replay) = &mut self.state else {
            return Step::Again;
        };
        let range = self.class.selection.range();
        let next = tokio::select! {
            biased;
            next = replay.next(&self.parts, range, self.progress.seen) => next,
            () = self.timer.as_mut() => return Step::Again,
        };
        let (signal, _permit) = match next {
            Ok(ReplaySignal::Signal(signal, permit)) => (signal, permit),
            Ok(ReplaySignal::Nothing) => return Step::Again,
            Err(StoreError::Compacted {
                compaction_revision, ..
            }) => {
                self.expire(self.expired(compaction_revision));
                return Step::Again;
            }
            Err(error) => return Step::Failed(WatchEnd::Store(error)),
        };
        let selection = &self.class.selection;
        let ReplayBuffer { frames, end } =
            replay.fill(signal, &self.parts, selection, &mut self.progress, encoder);
        // The client may be slow to read the frames, so park the store stream in the replay limiter, which bounds the number of
        // idle streams. `_permit` is released on return, so that other watches can read the store's history.
        if !frames.is_empty()
            && end.is_none()
            && let Some(stream) = replay.take_stream()
        {
            self.parts.replays.park(self.id, stream);
        }
        match end {
            Some(ReplayEnd::Compacted(oldest)) => self.expire(self.expired(oldest)),
            Some(ReplayEnd::Failed(end)) => self.fail_at(end, Instant::now()),
            None => {}
        }
        frames_or_again(frames)
    }

    fn expire(&mut self, end: WatchEnd) {
        self.fail_at(end, self.parts.termination.expire_at(self.stagger));
    }
}

fn frames_or_again(frames: BytesMut) -> Step {
    if frames.is_empty() {
        Step::Again
    } else {
        Step::Frames(frames.freeze())
    }
}

impl<S: Store> Drop for Watcher<S> {
    fn drop(&mut self) {
        drop(self.parts.replays.unpark(self.id));
        self.parts.watches.close(self.id);
        self.parts.metrics.watchers.dec();
    }
}
