//! Replay: a watch reads old events from the store, because the cache's event history does not reach back to the watch's
//! revision. The history drops its oldest events, and starts empty whenever the cache is loaded.
//!
//! A *signal* is an item of the store's watch stream: an event, a progress notification or a compaction. A *frame* is a watch
//! event in its wire format.

use bytes::BytesMut;
use drydock_storage::{Event, Events, Revision, Signal, Store, StoreError};
use futures_util::FutureExt as _;
use tokio::sync::OwnedSemaphorePermit;

use super::packer::BUFFER_BYTES;
use super::progress::WatchProgress;
use crate::cache::error::WatchEnd;
use crate::cache::events::encode_once::{EventEncoder, WatchKind};
use crate::cache::events::history::kind_for;
use crate::cache::objects::selection::Selection;
use crate::cache::parts::CacheParts;

/// The store stream of a replaying watch. While the client reads a buffer, [`crate::cache::replay_limiter`] holds the stream instead.
pub(crate) struct Replay<E> {
    stream: Option<E>,
}

/// The result of waiting for the store's next signal.
pub(crate) enum ReplaySignal {
    /// The signal (`None` if the stream has ended), and a permit of the replay limiter. The watch holds the permit while it fills
    /// one buffer.
    Signal(Option<Signal>, Option<OwnedSemaphorePermit>),
    /// The store sent nothing within `read_wait`.
    Nothing,
}

/// A buffer of frames, and the reason why the replay ends after it, if it does.
pub(crate) struct ReplayBuffer {
    pub(crate) frames: BytesMut,
    pub(crate) end: Option<ReplayEnd>,
}

pub(crate) enum ReplayEnd {
    /// The store cannot deliver the next event, usually because it was compacted. Holds a later revision to watch from.
    Compacted(Revision),
    Failed(WatchEnd),
}

impl<E: Events> Replay<E> {
    /// A replay that has not opened a stream yet.
    pub(crate) fn new() -> Self {
        Self { stream: None }
    }

    pub(crate) fn has_stream(&self) -> bool {
        self.stream.is_some()
    }

    pub(crate) fn set_stream(&mut self, stream: Option<E>) {
        self.stream = stream;
    }

    pub(crate) fn take_stream(&mut self) -> Option<E> {
        self.stream.take()
    }

    /// Waits for a permit of the replay limiter, and then for the next signal after revision `seen`. Opens a stream if there is
    /// none. Cancel safe: a new stream is stored in `self` before anything else is awaited.
    pub(crate) async fn next<S: Store<Events = E>>(
        &mut self,
        cache: &CacheParts<S>,
        range: &drydock_storage::KeyRange,
        seen: Revision,
    ) -> Result<ReplaySignal, StoreError> {
        let permit = cache.replays.permit().await;
        let stream = if let Some(stream) = &mut self.stream {
            stream
        } else {
            let stream = cache.source.store.watch(range, seen.next()).await?;
            self.stream.insert(stream)
        };
        // A replaying watch is behind the cache, so the store should send a signal soon. If none arrives in time, release the
        // permit for other watches.
        match tokio::time::timeout(cache.limits.read_wait, stream.next()).await {
            Ok(signal) => Ok(ReplaySignal::Signal(signal, permit)),
            Err(_) => Ok(ReplaySignal::Nothing),
        }
    }

    /// Encodes the matching events into one buffer, beginning with the signal `first`. Stops when the buffer is full, when no
    /// further signal is ready, or when the replay cannot continue.
    pub(crate) fn fill<S: Store<Events = E>>(
        &mut self,
        first: Option<Signal>,
        cache: &CacheParts<S>,
        selection: &Selection,
        progress: &mut WatchProgress,
        encoder: &dyn EventEncoder,
    ) -> ReplayBuffer {
        let mut frames = BytesMut::new();
        let mut end = None;
        let mut count = 0;
        let mut signal = Some(first);
        while let Some(next) = signal {
            match next {
                Some(Signal::Change(event)) => {
                    let revision = event.revision;
                    let encoder = progress.encoder(encoder, count);
                    match append(cache, selection, progress, event, encoder, &mut frames) {
                        Ok(matched) => {
                            count += usize::from(matched);
                            progress.seen = revision;
                        }
                        Err(error) => end = Some(ReplayEnd::Failed(error)),
                    }
                }
                Some(Signal::Progress(revision)) => progress.seen = progress.seen.max(revision),
                Some(Signal::Compacted(oldest)) => end = Some(ReplayEnd::Compacted(oldest)),
                // The stream ended. The next call to `next` opens a new one after `seen`.
                None => self.stream = None,
            }
            signal = match &mut self.stream {
                Some(stream) if end.is_none() && frames.len() < BUFFER_BYTES => stream.next().now_or_never(),
                _ => None,
            };
        }
        ReplayBuffer { frames, end }
    }
}

/// Appends the frame of one event if its old or new object matches `selection`. Returns whether a frame was appended. On an
/// error, `out` is left unchanged.
fn append<S: Store>(
    cache: &CacheParts<S>,
    selection: &Selection,
    progress: &WatchProgress,
    event: Event,
    encoder: &dyn EventEncoder,
    out: &mut BytesMut,
) -> Result<bool, WatchEnd> {
    let Event {
        revision,
        key,
        new,
        old,
        ..
    } = event;
    if old.as_ref().is_some_and(|old| old.value.is_unreadable()) && selection.may_match(&key) {
        // The object's old value cannot be read, so it can neither be matched against selectors nor be sent in a DELETED event.
        // Expire the watch, so that the client lists again.
        return Err(progress.expired(revision.next(), &cache.metrics));
    }
    let object = |entry| cache.source.object(key.clone(), entry);
    let (old, new) = (old.map(object), new.map(object));
    let Some(kind) = kind_for(selection, old.as_ref(), new.as_ref()) else {
        return Ok(false);
    };
    let shown = if kind == WatchKind::Deleted { old } else { new };
    let Some(shown) = shown else { return Ok(false) };
    let before = out.len();
    let result = encoder.event(kind, &shown, revision, out);
    result.inspect_err(|_| out.truncate(before))?;
    Ok(true)
}
