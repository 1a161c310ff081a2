//! What a connection is doing, for the detection of slow and idle clients.

use std::sync::{
    Arc, Mutex, PoisonError,
    atomic::{AtomicUsize, Ordering},
};

use tokio::time::Instant;

use super::{connection_limits::ConnectionPriority, outgoing::OutgoingResponses};

/// The requests of a connection.
#[derive(Debug)]
pub(super) struct ConnectionActivity {
    /// How many are in flight.
    pub(super) requests: AtomicUsize,
    stage: Mutex<ActivityState>,
    priority: Arc<ConnectionPriority>,
    /// Their responses.
    pub(super) outgoing: OutgoingResponses,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ActivityState {
    /// No request is in flight, since then.
    Idle(Instant),
    /// Part of a header block has arrived, since then.
    ReadingHeaders(Instant),
    /// Requests are in flight.
    Busy,
}

impl ConnectionActivity {
    pub(super) fn new(
        stage: ActivityState,
        outgoing: OutgoingResponses,
        priority: Arc<ConnectionPriority>,
    ) -> Arc<Self> {
        Arc::new(Self {
            requests: AtomicUsize::new(0),
            stage: Mutex::new(stage),
            priority,
            outgoing,
        })
    }

    pub(super) fn set(&self, next: impl FnOnce(ActivityState) -> ActivityState) {
        let mut stage = self.stage.lock().unwrap_or_else(PoisonError::into_inner);
        *stage = next(*stage);
    }

    pub(super) fn stage(&self) -> ActivityState {
        *self.stage.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn begin(self: &Arc<Self>) -> InFlightGuard {
        self.priority.begin_request();
        if self.requests.fetch_add(1, Ordering::AcqRel) == 0 {
            self.set(|_| ActivityState::Busy);
        }
        InFlightGuard(Arc::clone(self))
    }
}

/// Held by a request and the body of its response.
pub(super) struct InFlightGuard(Arc<ConnectionActivity>);

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        self.0.priority.end_request();
        if self.0.requests.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.0.set(|_| ActivityState::Idle(Instant::now()));
        }
    }
}
