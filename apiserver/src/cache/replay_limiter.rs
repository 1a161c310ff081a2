//! Limits how many watches read old events from the store at once. A watch does that when it is behind the events in memory.
//!
//! A watch holds a permit while it reads one buffer of events from the store, but not while its client reads that buffer. Between
//! two buffers, the watch's store stream is kept here (*parked*). A stream may hold events that it has read ahead, so only a few
//! streams are kept. A watch whose stream was dropped opens a new one where it left off.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::error::ReadError;
use super::lock::lock;

/// The permits and parked streams of one cache.
pub(super) struct ReplayLimiter<E> {
    permits: Arc<Semaphore>,
    parked: Mutex<ParkedStreams<E>>,
    /// How long a new watch waits for a permit before it is rejected.
    wait: Duration,
}

struct ParkedStreams<E> {
    capacity: usize,
    /// Each stream with the ID of its watch, in the order in which the streams were parked.
    streams: VecDeque<(u64, E)>,
}

impl<E> ReplayLimiter<E> {
    /// Allows `capacity` permits, and the same number of parked streams.
    pub(super) fn new(capacity: usize, wait: Duration) -> Self {
        Self {
            permits: Arc::new(Semaphore::new(capacity)),
            parked: Mutex::new(ParkedStreams {
                capacity,
                streams: VecDeque::new(),
            }),
            wait,
        }
    }

    /// Waits for a permit. Cancel safe.
    pub(super) async fn permit(&self) -> Option<OwnedSemaphorePermit> {
        // Ignore the error: the semaphore is never closed, and a watch that read without a permit would still be correct.
        Arc::clone(&self.permits).acquire_owned().await.ok()
    }

    /// Checks, for a new watch, that a permit becomes available within `wait`.
    pub(super) async fn check_admission(&self) -> Result<(), ReadError> {
        let permit = tokio::time::timeout(self.wait, self.permit()).await;
        match permit {
            Ok(_permit) => Ok(()),
            Err(_) => Err(ReadError::Busy {
                retry_after: Duration::from_secs(1),
            }),
        }
    }

    /// Keeps the stream of a watch. If `capacity` streams are parked already, drops the one that was parked first.
    pub(super) fn park(&self, watch: u64, stream: E) {
        let mut parked = lock(&self.parked);
        if parked.streams.len() >= parked.capacity {
            parked.streams.pop_front();
        }
        parked.streams.push_back((watch, stream));
    }

    /// Takes the stream of a watch back, if it is still there.
    pub(super) fn unpark(&self, watch: u64) -> Option<E> {
        let mut parked = lock(&self.parked);
        let index = parked.streams.iter().position(|(of, _)| *of == watch)?;
        parked.streams.remove(index).map(|(_, stream)| stream)
    }
}
