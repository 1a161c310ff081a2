//! Drops streamed responses whose clients have stopped reading.
//!
//! The body of such a response is no longer polled, so it cannot time out by itself. Meanwhile it holds resources, such as a
//! list's snapshot or the guard that counts the request as in flight. Over HTTP/1.1 the whole connection stalls, and is closed.
//! An HTTP/2 connection also serves other requests, so only the body is dropped. If the client reads again, it finds the stream
//! reset, and resumes its watch or repeats its list.

use std::{
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError, TryLockError, Weak},
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use http_body::Body as _;
use tokio::time::Instant;

use super::{
    body::{ResponseBody, Truncated},
    socket::UnsentBytes,
};

/// How long a client may read nothing of a response.
pub(super) const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// The most bytes that are passed to the connection at once. An HTTP/2 client that reads less than this within [`READ_TIMEOUT`]
/// may count as having stopped reading.
const PIECE_BYTES: usize = 128 * 1024;

/// The streamed responses of a connection that are in flight.
#[derive(Debug)]
pub(super) struct OutgoingResponses {
    streams: Mutex<Vec<Weak<Mutex<TrackedResponse>>>>,
    unsent: Option<Arc<UnsentBytes>>,
}

#[derive(Debug)]
struct TrackedResponse {
    /// `None` once the body has been dropped because the client stopped reading.
    body: Option<ResponseBody>,
    /// The part of the body's current frame that has not been passed to the connection yet.
    remaining: Bytes,
    /// When bytes were last passed to the connection. The connection polls again as soon as it has room, so an old time means
    /// that the client is not reading. `None` while the body has no data ready. Always `None` over HTTP/1.1.
    handed_at: Option<Instant>,
    unsent: Option<Arc<UnsentBytes>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl OutgoingResponses {
    /// Creates the tracker of one connection. Over HTTP/1.1, `unsent` counts the connection's unsent bytes.
    pub(super) fn new(unsent: Option<Arc<UnsentBytes>>) -> Self {
        Self {
            streams: Mutex::default(),
            unsent,
        }
    }

    /// Wraps a streamed body so that [`Self::drop_stalled`] can drop it, with its guards, while hyper holds the wrapper. Other
    /// bodies are returned unchanged.
    pub(super) fn track(&self, body: ResponseBody) -> ResponseBody {
        if !body.is_stream() {
            return body;
        }
        let tracked = Arc::new(Mutex::new(TrackedResponse {
            body: Some(body),
            remaining: Bytes::new(),
            handed_at: None,
            unsent: self.unsent.clone(),
        }));
        lock(&self.streams).push(Arc::downgrade(&tracked));
        ResponseBody::abortable_stream(futures_util::stream::poll_fn(move |context| {
            lock(&tracked).poll_next(context)
        }))
    }

    /// Drops the bodies of HTTP/2 responses whose clients have read nothing for [`READ_TIMEOUT`]. Returns false if a streamed
    /// HTTP/1.1 response is still unfinished after its deadline, in which case the caller must close the connection.
    pub(super) fn drop_stalled(&self) -> bool {
        let mut abandoned = Vec::new();
        let mut in_time = true;
        lock(&self.streams).retain(|tracked| {
            let Some(tracked) = tracked.upgrade() else {
                return false;
            };
            // Skip a response that is locked: it is being polled, so it is not stalled.
            let mut tracked = match tracked.try_lock() {
                Ok(tracked) => tracked,
                Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
                Err(TryLockError::WouldBlock) => return true,
            };
            let deadline = tracked.body.as_ref().and_then(ResponseBody::deadline);
            if tracked.unsent.is_some() && deadline.is_some_and(|deadline| deadline <= Instant::now()) {
                in_time = false;
            }
            if tracked.handed_at.is_some_and(|at| at.elapsed() >= READ_TIMEOUT) {
                abandoned.extend(tracked.body.take());
            }
            tracked.body.is_some()
        });
        if !abandoned.is_empty() {
            tracing::debug!(
                responses = abandoned.len(),
                "responses dropped: their clients stopped reading"
            );
        }
        in_time
    }
}

impl TrackedResponse {
    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Bytes, Truncated>>> {
        let Some(body) = &mut self.body else {
            return Poll::Ready(Some(Err(Truncated("the client stopped reading"))));
        };
        if let Some(unsent) = &self.unsent {
            ready!(unsent.poll_capacity(context));
        }
        if self.remaining.is_empty() {
            self.handed_at = None;
            self.remaining = match ready!(Pin::new(body).poll_frame(context)) {
                Some(Ok(frame)) => frame.into_data().unwrap_or_default(),
                Some(Err(error)) => return Poll::Ready(Some(Err(error))),
                None => return Poll::Ready(None),
            };
        }
        let piece = self.remaining.split_to(self.remaining.len().min(PIECE_BYTES));
        match &self.unsent {
            Some(unsent) => unsent.add(piece.len()),
            None => self.handed_at = Some(Instant::now()),
        }
        Poll::Ready(Some(Ok(piece)))
    }
}
