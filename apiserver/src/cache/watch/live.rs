//! Fills one buffer for a *live* watch, which reads events from memory. The events come from the log that all watches with the
//! same selection (a *class*) share, or from the event history if the class log does not reach back far enough. A *frame* is a
//! watch event in its wire format.

use std::sync::Arc;

use bytes::Bytes;
use drydock_storage::Revision;

use super::packer::FramePacker;
use super::progress::WatchProgress;
use crate::cache::error::WatchEnd;
use crate::cache::events::encode_once::{EncoderId, EventEncoder, WatchKind};
use crate::cache::events::history::{CacheEvent, History};
use crate::cache::events::watch_class::{ClassLogRead, SharedBuffer, WatchClass};
use crate::cache::metrics::ResourceMetrics;

/// The most events that are examined to fill one buffer.
const MAX_EVENTS: usize = 256;

/// The result of one read from the in-memory logs.
pub(crate) enum LiveRead {
    Frames(Bytes),
    /// None of the events that were read matches the watch's selection. More events may follow.
    NoMatch,
    /// The watch has caught up: every event up to this revision of the cache has been sent.
    CaughtUp(Revision),
    /// The next event is not in memory any more.
    NotInMemory,
}

struct PackedFrames {
    bytes: Bytes,
    count: usize,
}

/// What a watch needs to read its next events from memory.
pub(crate) struct LiveReader<'a> {
    pub(crate) history: &'a History,
    pub(crate) metrics: &'a ResourceMetrics,
    pub(crate) class: &'a WatchClass,
    pub(crate) progress: &'a mut WatchProgress,
    pub(crate) encoder: &'a dyn EventEncoder,
}

impl LiveReader<'_> {
    /// Takes the next events, up to one buffer. `head` is the revision of the newest published snapshot, and the log position of
    /// the first event after it. The caller reads `head` before this call, so that all events of that snapshot are already in the
    /// logs.
    pub(crate) fn pull(mut self, head: Option<(Revision, u64)>) -> Result<LiveRead, WatchEnd> {
        let progress = &mut *self.progress;
        let (applied, position) = head.unwrap_or((progress.seen, progress.next));
        let id = progress.encoder(self.encoder, 0).id();
        match self.class.take(progress.next, id, MAX_EVENTS) {
            ClassLogRead::Nothing => {
                progress.next = progress.next.max(position);
                progress.seen = progress.seen.max(applied);
                Ok(LiveRead::CaughtUp(applied))
            }
            ClassLogRead::Buffer(chunk) => {
                progress.next = chunk.last + 1;
                progress.seen = chunk.last_revision;
                progress.pending = chunk.first_event_times;
                Ok(LiveRead::Frames(chunk.bytes))
            }
            ClassLogRead::Entries(entries) => {
                let events = self.history.at(entries.iter().map(|entry| entry.position));
                if events.is_empty() {
                    return Ok(LiveRead::NotInMemory);
                }
                let kinds = entries.iter().map(|entry| entry.kind);
                let wanted: Vec<_> = events.into_iter().zip(kinds).collect();
                let packed = self.pack(&wanted)?;
                if self.progress.has_begun || self.encoder.for_later_frames().is_none() {
                    self.share(&wanted, &packed, id);
                }
                Ok(LiveRead::Frames(packed.bytes))
            }
            ClassLogRead::CoveredFrom(covered) => self.pull_from_history(covered),
        }
    }

    /// Reads from the event history, for a watch that is before `covered`, the position at which the class log begins.
    fn pull_from_history(&mut self, covered: u64) -> Result<LiveRead, WatchEnd> {
        let Some(events) = self.history.range(self.progress.next, covered, MAX_EVENTS) else {
            return Ok(LiveRead::NotInMemory);
        };
        let Some(last) = events.last().map(|event| event.position) else {
            self.progress.next = covered;
            return Ok(LiveRead::NoMatch);
        };
        let wanted: Vec<_> = events
            .into_iter()
            .filter_map(|event| Some((Arc::clone(&event), event.kind_for(&self.class.selection)?)))
            .collect();
        if wanted.is_empty() {
            self.progress.next = last + 1;
            return Ok(LiveRead::NoMatch);
        }
        let packed = self.pack(&wanted)?;
        if packed.count == wanted.len() {
            self.progress.next = last + 1;
        }
        Ok(LiveRead::Frames(packed.bytes))
    }

    /// Packs the frames of `wanted` into one buffer until it is full, and advances the watch past the last packed event.
    ///
    /// If an event cannot be encoded, returns the frames before it. The error is returned only if there are no such frames.
    fn pack(&mut self, wanted: &[(Arc<CacheEvent>, WatchKind)]) -> Result<PackedFrames, WatchEnd> {
        let progress = &mut *self.progress;
        let mut packer = FramePacker::default();
        let mut count = 0;
        for (event, kind) in wanted {
            let (frame, was_encoded) = event.frame(*kind, progress.encoder(self.encoder, count));
            self.metrics.count_frame(was_encoded);
            let frame = match frame {
                Ok(frame) => frame,
                Err(_) if count > 0 => break,
                Err(error) => return Err(error.into()),
            };
            if count > 0 && !packer.has_capacity(&frame) {
                break;
            }
            packer.add(frame);
            count += 1;
            progress.next = event.position + 1;
            progress.seen = event.revision;
            progress.pending.note(*kind, event.at);
        }
        Ok(PackedFrames {
            bytes: packer.finish(),
            count,
        })
    }

    /// Offers a packed buffer to the other watches of the class, so that they need not pack the same frames.
    fn share(&self, wanted: &[(Arc<CacheEvent>, WatchKind)], packed: &PackedFrames, encoder: EncoderId) {
        let events = wanted.get(..packed.count).unwrap_or_default();
        let (Some((first, _)), Some((last, _))) = (events.first(), events.last()) else {
            return;
        };
        self.class.share(SharedBuffer {
            encoder,
            from: first.position,
            last: last.position,
            last_revision: last.revision,
            first_event_times: self.progress.pending,
            bytes: packed.bytes.clone(),
        });
    }
}
