//! Joins frames (watch events in their wire format) into buffers for the socket.

use bytes::{Bytes, BytesMut};

/// The target size of a buffer of frames. A buffer may exceed this size by at most one frame.
pub(crate) const BUFFER_BYTES: usize = 64 << 10;

/// Joins frames into one buffer. If there is only one frame, it becomes the buffer without being copied.
#[derive(Default)]
pub(crate) struct FramePacker {
    single: Option<Bytes>,
    joined: BytesMut,
}

impl FramePacker {
    /// Whether `frame` can be added without exceeding [`BUFFER_BYTES`].
    pub(crate) fn has_capacity(&self, frame: &Bytes) -> bool {
        let length = self.single.as_ref().map_or(self.joined.len(), Bytes::len);
        length + frame.len() <= BUFFER_BYTES
    }

    pub(crate) fn add(&mut self, frame: Bytes) {
        if self.joined.is_empty() && self.single.is_none() {
            self.single = Some(frame);
            return;
        }
        if let Some(single) = self.single.take() {
            self.joined.reserve((single.len() + frame.len()) * 2);
            self.joined.extend_from_slice(&single);
        }
        self.joined.extend_from_slice(&frame);
    }

    pub(crate) fn finish(self) -> Bytes {
        self.single.unwrap_or_else(|| self.joined.freeze())
    }
}
