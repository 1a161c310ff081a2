//! Encodes each event in the cache's history once per encoding, however many watches send it.
//!
//! A *frame* is a watch event in its wire format. Each event in the history holds its own frames, one for each encoder and watch
//! event type: depending on a watch's selectors, the same change can be `ADDED`, `MODIFIED` or `DELETED`. The first watch that
//! needs a frame encodes it. Other watches wait for the frame and share its bytes. Frames count towards the memory budget of the
//! event history, and are dropped with their event.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::{Bytes, BytesMut};
use drydock_storage::Revision;
use thiserror::Error;

use crate::cache::objects::object::CachedObject;
use crate::request::negotiate::MediaType;
use crate::request::projection::Projection;

/// The type of a watch event: what happened to an object, from the view of one watch and its selectors.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum WatchKind {
    /// It was created, or began to match.
    Added,
    /// It was changed and still matches.
    Modified,
    /// It was deleted, or stopped matching.
    Deleted,
}

/// Identifies an encoding. Watches of a resource whose encoders have equal IDs share their encoded events.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct EncoderId {
    /// The ID of the served API version to which objects are converted.
    pub served_version: &'static str,
    /// Whether the client gets the whole object, a Table or only the metadata.
    pub projection: Projection,
    /// The wire format, such as JSON or protobuf.
    pub media_type: MediaType,
}

/// An object could not be encoded as requested.
#[derive(Debug, Clone, Error)]
#[error("object {key} cannot be encoded")]
pub struct EncodeError {
    /// The object's key.
    pub key: String,
    /// The underlying error.
    #[source]
    pub source: Arc<dyn std::error::Error + Send + Sync>,
}

/// Encodes the frames of a watch: events with their framing, ready for the socket.
pub trait EventEncoder: Send + Sync {
    /// The ID under which this encoder's frames are shared between watches. See [`EncoderId`].
    fn id(&self) -> EncoderId;

    /// Appends the frame of one event to `out`.
    ///
    /// `revision` is the resourceVersion that the object gets in the frame. For [`WatchKind::Deleted`], `object` is the last
    /// state that matched the watch, and `revision` is that of the event. Otherwise `revision` is the object's own.
    ///
    /// # Errors
    /// When the object cannot be encoded as requested; the caller then drops what was appended.
    fn event(
        &self,
        kind: WatchKind,
        object: &CachedObject,
        revision: Revision,
        out: &mut BytesMut,
    ) -> Result<(), EncodeError>;

    /// Appends a bookmark; with `ends_initial_events`, it has the annotation `k8s.io/initial-events-end`.
    fn bookmark(&self, revision: Revision, ends_initial_events: bool, out: &mut BytesMut);

    /// The encoder for all frames of a watch except the first; `None` if this encoder serves for those too. In a watch of tables,
    /// only the first frame has the column definitions.
    fn for_later_frames(&self) -> Option<&dyn EventEncoder> {
        None
    }
}

/// The encoded frames of one event: a list that only grows and is read without locks.
#[derive(Debug)]
pub(crate) struct EncodedFrames {
    first: OnceLock<Box<EncodedFrame>>,
    /// A counter shared by all events of the cache: the total size of their frames, in bytes.
    total_bytes: Arc<AtomicU64>,
}

#[derive(Debug)]
struct EncodedFrame {
    encoder: EncoderId,
    kind: WatchKind,
    frame: OnceLock<Result<Bytes, EncodeError>>,
    next: OnceLock<Box<EncodedFrame>>,
}

impl EncodedFrames {
    pub(crate) fn new(total_bytes: Arc<AtomicU64>) -> Self {
        Self {
            first: OnceLock::new(),
            total_bytes,
        }
    }

    /// The frame of `encoder` for `kind`, and whether it already existed. If it did not, `encode` creates it.
    pub(crate) fn get(
        &self,
        encoder: EncoderId,
        kind: WatchKind,
        encode: impl FnOnce() -> Result<Bytes, EncodeError>,
    ) -> (Result<Bytes, EncodeError>, bool) {
        let slot = self.find_or_insert(encoder, kind);
        let mut existed = true;
        let frame = slot.frame.get_or_init(|| {
            existed = false;
            let frame = encode();
            self.total_bytes.fetch_add(length(&frame), Ordering::Relaxed);
            frame
        });
        (frame.clone(), existed)
    }

    fn find_or_insert(&self, encoder: EncoderId, kind: WatchKind) -> &EncodedFrame {
        let mut cell = &self.first;
        loop {
            let slot = cell.get_or_init(|| {
                Box::new(EncodedFrame {
                    encoder,
                    kind,
                    frame: OnceLock::new(),
                    next: OnceLock::new(),
                })
            });
            if slot.encoder == encoder && slot.kind == kind {
                return slot;
            }
            cell = &slot.next;
        }
    }

    /// The total size of this event's frames, in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        let mut bytes = 0;
        let mut cell = self.first.get();
        while let Some(slot) = cell {
            bytes += slot.frame.get().map_or(0, length);
            cell = slot.next.get();
        }
        bytes
    }
}

impl Drop for EncodedFrames {
    fn drop(&mut self) {
        self.total_bytes.fetch_sub(self.bytes(), Ordering::Relaxed);
    }
}

fn length(frame: &Result<Bytes, EncodeError>) -> u64 {
    let length = frame.as_ref().map_or(0, Bytes::len);
    u64::try_from(length).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_encoder_and_kind_is_encoded_once_by_any_number_of_threads() {
        let total_bytes = Arc::new(AtomicU64::new(0));
        let encodings = EncodedFrames::new(Arc::clone(&total_bytes));
        let calls = AtomicU64::new(0);
        std::thread::scope(|scope| {
            for thread in 0..8 {
                let (encodings, calls) = (&encodings, &calls);
                scope.spawn(move || {
                    for round in 0..100 {
                        let served_version = ["a", "b", "c", "d", "e"][(round + thread) % 5];
                        let projection = Projection::Object;
                        let id = EncoderId {
                            served_version,
                            projection,
                            media_type: MediaType::Json,
                        };
                        let kind = [WatchKind::Added, WatchKind::Deleted][round % 2];
                        let (frame, _) = encodings.get(id, kind, || {
                            calls.fetch_add(1, Ordering::Relaxed);
                            Ok(format!("{served_version} {kind:?}").into())
                        });
                        assert_eq!(frame.unwrap(), format!("{served_version} {kind:?}"));
                    }
                });
            }
        });
        assert_eq!(calls.load(Ordering::Relaxed), 10);
        assert_eq!(total_bytes.load(Ordering::Relaxed), encodings.bytes());
        assert_eq!(encodings.bytes(), 5 * 7 + 5 * 9);
        drop(encodings);
        assert_eq!(total_bytes.load(Ordering::Relaxed), 0);
    }
}
