//! Tracks which events one watch has sent. A *frame* is a watch event in its wire format.

use drydock_storage::Revision;

use crate::cache::error::WatchEnd;
use crate::cache::events::encode_once::EventEncoder;
use crate::cache::events::history::FirstEventTimes;
use crate::cache::metrics::ResourceMetrics;

/// How far one watch has read and sent.
#[derive(Debug)]
pub(crate) struct WatchProgress {
    /// The position, in the event history, of the next event to read. Meaningful only while the watch reads from memory.
    pub(crate) next: u64,
    /// The watch needs no event up to this revision: each one has been sent, does not match the selection, or precedes the
    /// watch's start.
    pub(crate) seen: Revision,
    /// Whether a frame has been sent.
    pub(crate) has_begun: bool,
    /// When the first event of each type in the most recent buffer entered the cache. Once the connection has taken that buffer,
    /// the time since then is recorded in `publish_to_socket_seconds`. Initial events and replayed events are not measured.
    pub(crate) pending: FirstEventTimes,
}

impl WatchProgress {
    /// The encoder for the next frame. `frames` is how many frames the current buffer already has. A watch's first frame may need
    /// a different encoder: in a watch of tables, only that frame has the column definitions.
    pub(crate) fn encoder<'e>(&self, encoder: &'e dyn EventEncoder, frames: usize) -> &'e dyn EventEncoder {
        if self.has_begun || frames > 0 {
            encoder.for_later_frames().unwrap_or(encoder)
        } else {
            encoder
        }
    }

    /// Returns the error for a watch that cannot continue after `seen`, and counts the expiry in the metrics.
    pub(crate) fn expired(&self, oldest: Revision, metrics: &ResourceMetrics) -> WatchEnd {
        metrics.expired.inc();
        WatchEnd::Expired {
            since: self.seen,
            oldest,
        }
    }
}
