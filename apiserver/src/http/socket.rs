//! Buffers small writes of a connection, and detects that the peer does not read.
//!
//! hyper writes and flushes each HTTP/2 DATA frame separately, unless the frame is very small. A watch event is such a frame, so
//! a hundred watchers of one connection would cost a hundred TLS records and system calls for one change. A [`Socket`] therefore
//! buffers what is written until the connection's task has nothing more to write and calls [`Socket::poll_sent`], or until the
//! buffer would exceed [`WRITE_BYTES`]. A single write above that size bypasses the buffer.

use std::{
    io,
    pin::Pin,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    task::{Context, Poll, ready},
};

use futures_util::task::AtomicWaker;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::rt::TokioIo;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    time::Instant,
};

/// The size of the buffer in bytes: four TLS records.
const WRITE_BYTES: usize = 64 * 1024;
/// The capacity that the write buffer shrinks to after it has been sent, in bytes.
const KEPT_BYTES: usize = 4 * 1024;
/// How many bytes of HTTP/1.1 responses may be unsent before streamed responses are paused.
const UNSENT_BYTES: usize = 128 * 1024;

/// Counts the unsent bytes of an HTTP/1.1 connection's streamed responses, to limit them. Without this limit, hyper would buffer
/// up to 1 MiB. Over HTTP/2, each stream has its own limit.
#[derive(Debug, Default)]
pub(super) struct UnsentBytes {
    bytes: AtomicUsize,
    waiting: AtomicWaker,
}

impl UnsentBytes {
    /// Returns `Pending` while [`UNSENT_BYTES`] or more are unsent.
    pub(super) fn poll_capacity(&self, context: &mut Context<'_>) -> Poll<()> {
        if self.bytes.load(Ordering::Acquire) < UNSENT_BYTES {
            return Poll::Ready(());
        }
        self.waiting.register(context.waker());
        if self.bytes.load(Ordering::Acquire) < UNSENT_BYTES {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    }

    pub(super) fn add(&self, bytes: usize) {
        self.bytes.fetch_add(bytes, Ordering::AcqRel);
    }

    /// Subtracts bytes that were sent. These include HTTP headers and chunk framing, which were never added, so the count
    /// saturates at zero.
    fn take(&self, bytes: usize) {
        let left = |unsent: usize| Some(unsent.saturating_sub(bytes));
        // `Err` does not occur, because `left` always returns `Some`.
        let before = match self.bytes.try_update(Ordering::AcqRel, Ordering::Acquire, left) {
            Ok(before) | Err(before) => before,
        };
        if before >= UNSENT_BYTES && before.saturating_sub(bytes) < UNSENT_BYTES {
            self.waiting.wake();
        }
    }
}

/// A connection's stream with a write buffer. hyper reads and writes through one clone, and the loop that polls hyper sends the
/// buffer through another. Both run in the connection's task, so the lock is never contended.
pub(super) struct Socket<S>(Arc<Mutex<Io<S>>>);

struct Io<S> {
    stream: TokioIo<S>,
    written: Vec<u8>,
    /// How many bytes of `written` were sent.
    sent: usize,
    /// Whether the stream may hold unflushed bytes.
    is_unflushed: bool,
    /// Whether the last write returned `Pending`. If so, a successful flush does not clear `blocked_since`: there may have been
    /// nothing to flush, so success does not prove that the peer reads.
    is_blocked: bool,
    /// Since when writing to the stream has been blocked, because the peer reads too slowly or not at all.
    blocked_since: Option<Instant>,
    unsent: Option<Arc<UnsentBytes>>,
}

impl<S> Clone for Socket<S> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Socket<S> {
    pub(super) fn new(stream: S, unsent: Option<Arc<UnsentBytes>>) -> Self {
        Self(Arc::new(Mutex::new(Io {
            stream: TokioIo::new(stream),
            written: Vec::new(),
            sent: 0,
            is_unflushed: false,
            is_blocked: false,
            blocked_since: None,
            unsent,
        })))
    }

    fn io(&self) -> MutexGuard<'_, Io<S>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends the buffer. Pending while the peer does not read.
    pub(super) fn poll_sent(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.io().poll_sent(context)
    }

    /// Whether the buffer has bytes to send, and the last write to the stream did not block.
    pub(super) fn can_send_buffer(&self) -> bool {
        let io = self.io();
        !io.written.is_empty() && !io.is_blocked
    }

    /// Since when writing to the stream has been blocked, because the peer reads too slowly or not at all.
    pub(super) fn blocked_since(&self) -> Option<Instant> {
        self.io().blocked_since
    }
}

impl<S: AsyncWrite + Unpin> Io<S> {
    /// Runs `write` on the stream, and records whether it blocked and how many bytes it sent.
    fn poll_recorded(
        &mut self,
        context: &mut Context<'_>,
        write: impl FnOnce(Pin<&mut TokioIo<S>>, &mut Context<'_>) -> Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        let result = write(Pin::new(&mut self.stream), context);
        self.is_blocked = result.is_pending();
        if self.is_blocked {
            self.blocked_since.get_or_insert_with(Instant::now);
        } else {
            self.blocked_since = None;
            self.is_unflushed = true;
        }
        if let (Some(unsent), Poll::Ready(Ok(count))) = (&self.unsent, &result) {
            unsent.take(*count);
        }
        result
    }

    /// Writes the whole buffer to the stream.
    fn poll_drained(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.sent < self.written.len() {
            let written = std::mem::take(&mut self.written);
            let rest = written.get(self.sent..).unwrap_or_default();
            let result = self.poll_recorded(context, |stream, context| stream.poll_write(context, rest));
            self.written = written;
            match ready!(result)? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                count => self.sent += count,
            }
        }
        self.written.clear();
        self.sent = 0;
        Poll::Ready(Ok(()))
    }

    fn poll_sent(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_drained(context))?;
        self.written.shrink_to(KEPT_BYTES);
        if self.is_unflushed {
            let result = Pin::new(&mut self.stream).poll_flush(context);
            if result.is_pending() {
                self.blocked_since.get_or_insert_with(Instant::now);
            } else {
                self.is_unflushed = false;
                self.blocked_since = self.blocked_since.filter(|_| self.is_blocked);
            }
            return result;
        }
        Poll::Ready(Ok(()))
    }

    fn poll_write(
        &mut self,
        context: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let length = buffers.iter().map(|buffer| buffer.len()).sum::<usize>();
        if self.written.len() + length > WRITE_BYTES {
            ready!(self.poll_drained(context))?;
            if length > WRITE_BYTES {
                return self.poll_recorded(context, |stream, context| {
                    stream.poll_write_vectored(context, buffers)
                });
            }
        }
        for buffer in buffers {
            self.written.extend_from_slice(buffer);
        }
        Poll::Ready(Ok(length))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Read for Socket<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io().stream).poll_read(context, buffer)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Write for Socket<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.io().poll_write(context, &[io::IoSlice::new(bytes)])
    }

    /// Ignores hyper's flush. The connection's task sends the buffer through [`Socket::poll_sent`] once hyper has nothing more to
    /// write.
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut io = self.io();
        ready!(io.poll_sent(context))?;
        Pin::new(&mut io.stream).poll_shutdown(context)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.io().poll_write(context, buffers)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::ReadBuf;

    use super::*;

    /// A stream that records the size of each write. It accepts `capacity` more bytes and then blocks; `None` means no limit.
    #[derive(Default)]
    struct Peer {
        writes: Arc<Mutex<Vec<usize>>>,
        capacity: Arc<Mutex<Option<usize>>>,
    }

    impl AsyncRead for Peer {
        fn poll_read(self: Pin<&mut Self>, _: &mut Context<'_>, _: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
            Poll::Pending
        }
    }

    impl AsyncWrite for Peer {
        fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
            let mut capacity = self.capacity.lock().unwrap();
            let count = capacity.map_or(bytes.len(), |capacity| capacity.min(bytes.len()));
            if count == 0 {
                return Poll::Pending;
            }
            *capacity = capacity.map(|capacity| capacity - count);
            self.writes.lock().unwrap().push(count);
            Poll::Ready(Ok(count))
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    fn write(socket: &mut Socket<Peer>, length: usize) -> Poll<io::Result<usize>> {
        let mut context = Context::from_waker(std::task::Waker::noop());
        let written = Pin::new(&mut *socket).poll_write(&mut context, &vec![b'x'; length]);
        assert!(Pin::new(socket).poll_flush(&mut context).is_ready());
        written
    }

    fn sent(socket: &Socket<Peer>) -> bool {
        let mut context = Context::from_waker(std::task::Waker::noop());
        socket.poll_sent(&mut context).is_ready()
    }

    #[test]
    fn small_writes_are_buffered_and_large_ones_are_not() {
        let peer = Peer::default();
        let writes = Arc::clone(&peer.writes);
        let mut socket = Socket::new(peer, None);
        for _ in 0..10 {
            assert!(write(&mut socket, 3000).is_ready());
        }
        assert_eq!(*writes.lock().unwrap(), [0_usize; 0]);
        assert!(sent(&socket));
        assert_eq!(*writes.lock().unwrap(), [30_000]);

        assert!(write(&mut socket, 10).is_ready());
        assert!(write(&mut socket, WRITE_BYTES + 1).is_ready());
        assert_eq!(*writes.lock().unwrap(), [30_000, 10, WRITE_BYTES + 1]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_full_peer_blocks_writers_until_it_reads() {
        let peer = Peer::default();
        let (writes, capacity) = (Arc::clone(&peer.writes), Arc::clone(&peer.capacity));
        *capacity.lock().unwrap() = Some(0);
        let mut socket = Socket::new(peer, None);
        assert!(write(&mut socket, WRITE_BYTES).is_ready());
        assert_eq!(socket.blocked_since(), None);
        let now = Instant::now();
        assert!(!sent(&socket));
        tokio::time::advance(std::time::Duration::from_secs(5)).await;
        assert!(write(&mut socket, 1).is_pending());
        assert_eq!(socket.blocked_since(), Some(now));

        *capacity.lock().unwrap() = Some(1);
        assert!(!sent(&socket));
        assert_eq!(socket.blocked_since(), Some(Instant::now()));
        *capacity.lock().unwrap() = None;
        assert!(sent(&socket));
        assert_eq!(socket.blocked_since(), None);
        assert_eq!(*writes.lock().unwrap(), [1, WRITE_BYTES - 1]);
    }
}
