//! The event history: recent events, for watches that are behind and for lists at past revisions.
//!
//! The events are ordered by revision, and addressed by *position*, a sequence number within this cache. The history is bounded
//! in bytes and in time; the oldest events are dropped first. A watch that needs a dropped event tries to read it from the store.
//! A *frame* is a watch event in its wire format. A *selection* is a watch's scope and selectors.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use drydock_storage::Revision;
use tokio::time::Instant;

use super::encode_once::{EncodeError, EncodedFrames, EventEncoder, WatchKind};
use crate::cache::objects::object::CachedObject;
use crate::cache::objects::selection::Selection;

/// The estimated memory use of an event apart from object payloads: the event, its log entries, and its old object's attributes.
const EVENT_BYTES: u64 = 384;

/// One change of one object.
#[derive(Debug)]
pub(crate) struct CacheEvent {
    pub(crate) position: u64,
    pub(crate) revision: Revision,
    pub(crate) old: Option<Arc<CachedObject>>,
    pub(crate) new: Option<Arc<CachedObject>>,
    /// When the event entered the cache.
    pub(crate) at: Instant,
    encodings: EncodedFrames,
}

impl CacheEvent {
    /// The object after the change, or before if it was deleted.
    pub(crate) fn object(&self) -> Option<&Arc<CachedObject>> {
        self.new.as_ref().or(self.old.as_ref())
    }

    /// The kind of the event for a watch with this selection; none if neither the old nor the new object matches.
    pub(crate) fn kind_for(&self, selection: &Selection) -> Option<WatchKind> {
        kind_for(selection, self.old.as_deref(), self.new.as_deref())
    }

    /// The object to send in a watch event of type `kind`: the old state for `Deleted`, and otherwise the new state.
    fn object_to_send(&self, kind: WatchKind) -> Option<&CachedObject> {
        match kind {
            WatchKind::Added | WatchKind::Modified => self.new.as_deref(),
            WatchKind::Deleted => self.old.as_deref(),
        }
    }

    /// The event's frame for `encoder`, and whether it was already encoded. A deleted object gets the event's revision as its
    /// resourceVersion.
    pub(crate) fn frame(
        &self,
        kind: WatchKind,
        encoder: &dyn EventEncoder,
    ) -> (Result<Bytes, EncodeError>, bool) {
        self.encodings.get(encoder.id(), kind, || {
            let mut out = BytesMut::new();
            if let Some(object) = self.object_to_send(kind) {
                encoder.event(kind, object, self.revision, &mut out)?;
            }
            Ok(out.freeze())
        })
    }

    fn bytes(&self) -> u64 {
        EVENT_BYTES + self.old.as_ref().map_or(0, |old| old.payload_bytes())
    }
}

/// The watch event type of a change for a selection, decided by whether the old and the new object match; `None` if neither does.
pub(crate) fn kind_for(
    selection: &Selection,
    old: Option<&CachedObject>,
    new: Option<&CachedObject>,
) -> Option<WatchKind> {
    let matches = |object: Option<&CachedObject>| object.is_some_and(|object| selection.matches(object));
    match (matches(old), matches(new)) {
        (false, true) => Some(WatchKind::Added),
        (true, true) => Some(WatchKind::Modified),
        (true, false) => Some(WatchKind::Deleted),
        (false, false) => None,
    }
}

/// For each watch event type, when the first event of that type in one buffer of frames entered the cache. Used for the latency
/// metric `publish_to_socket_seconds`.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct FirstEventTimes([Option<Instant>; 3]);

impl FirstEventTimes {
    pub(crate) fn note(&mut self, kind: WatchKind, at: Instant) {
        let [added, modified, deleted] = &mut self.0;
        let of_kind = match kind {
            WatchKind::Added => added,
            WatchKind::Modified => modified,
            WatchKind::Deleted => deleted,
        };
        of_kind.get_or_insert(at);
    }

    /// Each event type in the buffer, with the time at which its first event entered the cache.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (WatchKind, Instant)> {
        let kinds = [WatchKind::Added, WatchKind::Modified, WatchKind::Deleted];
        kinds
            .into_iter()
            .zip(self.0)
            .filter_map(|(kind, at)| Some((kind, at?)))
    }
}

/// The recent events of one resource, in memory.
#[derive(Debug)]
pub(crate) struct History {
    log: RwLock<HistoryLog>,
    /// Bytes of the encoded frames of all events in memory.
    encoded: Arc<AtomicU64>,
    budget: u64,
    window: Duration,
}

#[derive(Debug)]
struct HistoryLog {
    /// The position of the first event held.
    first: u64,
    events: VecDeque<Arc<CacheEvent>>,
    bytes: u64,
    /// Every event after this revision is held.
    compaction_revision: Revision,
    /// When the cache reached `compaction_revision`. A client that was up to date at that time, or later, can resume its watch
    /// from memory.
    compacted_at: Instant,
}

impl HistoryLog {
    fn end(&self) -> u64 {
        self.first + u64::try_from(self.events.len()).unwrap_or(u64::MAX)
    }

    fn between(&self, after: Revision, through: Revision) -> Option<Range<usize>> {
        let index = |revision| self.events.partition_point(|event| event.revision <= revision);
        (after >= self.compaction_revision && through >= after).then(|| index(after)..index(through))
    }

    fn index(&self, position: u64) -> Option<usize> {
        usize::try_from(position.checked_sub(self.first)?).ok()
    }
}

impl History {
    pub(crate) fn new(budget: u64, window: Duration) -> Self {
        Self {
            log: RwLock::new(HistoryLog {
                first: 0,
                events: VecDeque::new(),
                bytes: 0,
                compaction_revision: Revision(0),
                compacted_at: Instant::now(),
            }),
            encoded: Arc::default(),
            budget,
            window,
        }
    }

    fn read(&self) -> RwLockReadGuard<'_, HistoryLog> {
        self.log.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Empties the history, which then continues after `compaction_revision`. Call it when the cache is loaded, or otherwise
    /// skips events.
    ///
    /// Returns the position of the next event. One position is left unused, so that even a watch that was up to date sees a gap.
    pub(crate) fn restart(&self, compaction_revision: Revision) -> u64 {
        let mut log = self.log.write().unwrap_or_else(PoisonError::into_inner);
        let next = log.end() + 1;
        *log = HistoryLog {
            first: next,
            events: VecDeque::new(),
            bytes: 0,
            compaction_revision,
            compacted_at: Instant::now(),
        };
        next
    }

    /// Creates the event for `position`, without appending it yet.
    pub(crate) fn event(
        &self,
        position: u64,
        revision: Revision,
        old: Option<Arc<CachedObject>>,
        new: Option<Arc<CachedObject>>,
        at: Instant,
    ) -> Arc<CacheEvent> {
        Arc::new(CacheEvent {
            position,
            revision,
            old,
            new,
            at,
            encodings: EncodedFrames::new(Arc::clone(&self.encoded)),
        })
    }

    /// Appends events in order, and drops the oldest ones while the log is over its budget.
    pub(crate) fn append(&self, events: &[Arc<CacheEvent>]) {
        let gone = {
            let mut log = self.log.write().unwrap_or_else(PoisonError::into_inner);
            log.bytes += events.iter().map(|event| event.bytes()).sum::<u64>();
            log.events.extend(events.iter().cloned());
            self.shrink(&mut log, None)
        };
        // Freeing the events is slow, so it happens after the lock is released.
        drop(gone);
    }

    /// Drops events that are older than the window, and the oldest ones while the log is over its budget.
    pub(crate) fn trim(&self, now: Instant) {
        let gone = {
            let mut log = self.log.write().unwrap_or_else(PoisonError::into_inner);
            self.shrink(&mut log, Some(now))
        };
        drop(gone);
    }

    fn shrink(&self, log: &mut HistoryLog, now: Option<Instant>) -> Vec<Arc<CacheEvent>> {
        let mut gone = Vec::new();
        let mut encoded = self.encoded.load(Ordering::Relaxed);
        while let Some(oldest) = log.events.front() {
            let is_old = now.is_some_and(|now| now.duration_since(oldest.at) >= self.window);
            if !is_old && log.bytes + encoded <= self.budget {
                break;
            }
            let Some(event) = log.events.pop_front() else {
                break;
            };
            log.first += 1;
            log.bytes -= event.bytes();
            encoded = encoded.saturating_sub(event.encodings.bytes());
            log.compaction_revision = event.revision;
            log.compacted_at = event.at;
            gone.push(event);
        }
        gone
    }

    /// Up to `max` events from `position` on, but before `end`; `None` if the event at `position` has been dropped.
    pub(crate) fn range(&self, position: u64, end: u64, max: usize) -> Option<Vec<Arc<CacheEvent>>> {
        let log = self.read();
        let start = log.index(position)?;
        let end = log.index(end.min(log.end()))?.max(start);
        Some(
            log.events
                .range(start..end.min(start.saturating_add(max)))
                .cloned()
                .collect(),
        )
    }

    /// The events at the ascending `positions`. Stops at the first position that is not in the history.
    pub(crate) fn at(&self, positions: impl Iterator<Item = u64>) -> Vec<Arc<CacheEvent>> {
        let log = self.read();
        positions
            .map_while(|position| log.events.get(log.index(position)?).cloned())
            .collect()
    }

    /// The position of the first event after `revision`; none if any event after `revision` has been dropped.
    pub(crate) fn position_after(&self, revision: Revision) -> Option<u64> {
        let log = self.read();
        if revision < log.compaction_revision {
            return None;
        }
        let index = log.events.partition_point(|event| event.revision <= revision);
        Some(log.first + u64::try_from(index).unwrap_or(u64::MAX))
    }

    /// The events after revision `after`, up to and including `through`. `None` if `through` is before `after`, or if `after` is
    /// before the history's compaction revision.
    pub(crate) fn between(&self, after: Revision, through: Revision) -> Option<Vec<Arc<CacheEvent>>> {
        let log = self.read();
        Some(log.events.range(log.between(after, through)?).cloned().collect())
    }

    /// How many events [`History::between`] would return.
    pub(crate) fn count_between(&self, after: Revision, through: Revision) -> Option<usize> {
        self.read().between(after, through).map(|range| range.len())
    }

    /// The position of the oldest event held.
    pub(crate) fn first(&self) -> u64 {
        self.read().first
    }

    /// Every event after this revision is held.
    pub(crate) fn compaction_revision(&self) -> Revision {
        self.read().compaction_revision
    }

    /// The size of the log, with encoded frames.
    pub(crate) fn bytes(&self) -> u64 {
        self.read().bytes + self.encoded.load(Ordering::Relaxed)
    }

    /// How far back in time a watch can be resumed from memory. This span keeps growing until an event is dropped, even while no
    /// events arrive.
    pub(crate) fn window(&self, now: Instant) -> Duration {
        now.duration_since(self.read().compacted_at)
    }
}
