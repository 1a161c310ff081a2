//! Why a read was refused, and why a watch ended early.

use std::sync::Arc;
use std::time::Duration;

use drydock_storage::{Key, Revision, StoreError};
use thiserror::Error;

use super::events::encode_once::EncodeError;

/// Why a get, list or watch was refused before it began.
#[derive(Debug, Error)]
pub enum ReadError {
    /// The cache has not been filled yet: 429.
    #[error("storage is (re)initializing")]
    NotReady {
        /// How long the client should wait before retrying. Grows with the time since the cache was created.
        retry_after: Duration,
    },
    /// The cache did not reach the store's revision in time, or too many requests are reading the store's history: 429.
    #[error("the cache is busy")]
    Busy {
        /// How long the client should wait before retrying.
        retry_after: Duration,
    },
    /// The requested revision was not reached in time: 504 with cause `ResourceVersionTooLarge`, retry after 1 s.
    #[error("Too large resource version: {requested}, current: {current}")]
    TooLargeResourceVersion {
        requested: Revision,
        /// The cache's revision, or the store's while the cache has not been filled.
        current: Revision,
    },
    /// The requested revision has been compacted: 410.
    #[error("revision {requested} has expired, the oldest is {oldest}")]
    Expired {
        requested: Revision,
        /// The oldest revision that can be listed.
        oldest: Revision,
    },
    /// Some objects of the list cannot be decrypted: 500, rather than an incomplete list. Holds up to 100 of their keys, each
    /// with the reason.
    #[error("values cannot be decrypted")]
    Undecryptable(Vec<(Key, Arc<str>)>),
    /// The store failed, or a stored value cannot be read.
    #[error("the store cannot be read")]
    Store(#[from] StoreError),
}

/// Why a watch ended early; sent to the client as an ERROR event.
#[derive(Debug, Error)]
pub enum WatchEnd {
    /// The watch cannot continue after `since`: 410, so that the client lists again. For example, the next event has been
    /// compacted, or the cache was found to differ from the store.
    #[error("too old resource version: {since} ({})", oldest.0.saturating_sub(1))]
    Expired {
        /// The revision that the watch had reached.
        since: Revision,
        /// The oldest revision from which events can still be sent.
        oldest: Revision,
    },
    /// The watch's resourceVersion is higher than the store's current revision: 410, so that the client lists again.
    #[error("the resource version {requested} is not of this storage, which is at {current}: list again")]
    NeverReached {
        requested: Revision,
        /// The store's revision.
        current: Revision,
    },
    /// The cache did not reach the resourceVersion requested for the initial events within 3 s: 504.
    #[error("Too large resource version: {requested}, current: {current}")]
    TooLargeResourceVersion {
        requested: Revision,
        /// The cache's revision.
        current: Revision,
    },
    /// An object cannot be encoded as requested: 500.
    #[error(transparent)]
    Encode(#[from] EncodeError),
    /// The store failed while events were replayed from it: 500.
    #[error("the store cannot be read")]
    Store(#[source] StoreError),
}
