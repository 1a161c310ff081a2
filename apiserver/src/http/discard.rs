//! Reads and drops the rest of request bodies that no handler wants.
//!
//! A request may be rejected before its body has arrived. Without draining, an HTTP/1.1 connection would be closed with unread
//! bytes, and the resulting TCP reset would discard the response on the client's side. An HTTP/2 stream would be reset, and body
//! frames that arrive after the `h2` crate has forgotten the stream would count as protocol errors. Too many such errors close
//! the connection, which many users may share.

use std::{
    any::Any,
    fmt,
    future::poll_fn,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use tokio::{runtime::Handle, time::timeout};

use crate::error::BODY_LIMIT;

/// The most bytes of a body that are read and discarded. A client that sends more may get a broken connection instead of the
/// response.
const MAX_DISCARDED_BYTES: u64 = 4 * BODY_LIMIT as u64;
/// How long to wait for the rest of a body that is being discarded.
const TIME_LIMIT: Duration = Duration::from_secs(30);

/// A request body that drains itself when dropped: the unread rest is read and discarded, within limits of size and time. A body
/// that was created without a guard (see [`Self::new`]) is not drained.
pub(super) struct DrainOnDropBody(Option<RemainingBody>);

struct RemainingBody {
    body: Incoming,
    /// Held until the body has ended, so that the connection is not treated as idle. `None` disables the draining.
    guard: Option<Box<dyn Any + Send>>,
}

impl fmt::Debug for DrainOnDropBody {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DrainOnDropBody").finish_non_exhaustive()
    }
}

impl DrainOnDropBody {
    /// Wraps `body`, and holds `guard` until the body has ended. Without a guard, the body is not drained when dropped.
    pub(super) fn new(body: Incoming, guard: Option<impl Any + Send>) -> Self {
        Self(Some(RemainingBody {
            body,
            guard: guard.map(|guard| Box::new(guard) as Box<dyn Any + Send>),
        }))
    }
}

impl Body for DrainOnDropBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let Some(rest) = &mut self.0 else {
            return Poll::Ready(None);
        };
        let frame = ready!(Pin::new(&mut rest.body).poll_frame(context));
        if !matches!(frame, Some(Ok(_))) {
            self.0 = None;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.0.as_ref().is_none_or(|rest| rest.body.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        self.0
            .as_ref()
            .map_or_else(SizeHint::default, |rest| rest.body.size_hint())
    }
}

impl Drop for DrainOnDropBody {
    fn drop(&mut self) {
        let Some(RemainingBody {
            body,
            guard: Some(guard),
        }) = self.0.take()
        else {
            return;
        };
        // Drain the rest in a background task. If there is no runtime, the connection has ended too, and nothing needs draining.
        if let (false, Ok(runtime)) = (body.is_end_stream(), Handle::try_current()) {
            runtime.spawn(async move {
                let _guard = guard;
                if timeout(TIME_LIMIT, discard(body)).await.is_err() {
                    tracing::debug!("the rest of a request body took too long");
                }
            });
        }
    }
}

async fn discard<B: Body<Data = Bytes> + Unpin>(mut body: B) {
    let mut left = MAX_DISCARDED_BYTES;
    while let Some(Ok(frame)) = poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await {
        let length = frame.data_ref().map_or(0, |data| data.len() as u64);
        match left.checked_sub(length) {
            Some(rest) => left = rest,
            None => return,
        }
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    /// A body of 1 MiB chunks. The fields are how many chunks have been read, and how many there are.
    struct Chunks<'a>(&'a mut u64, u64);

    impl Body for Chunks<'_> {
        type Data = Bytes;
        type Error = !;

        fn poll_frame(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Bytes>, !>>> {
            if *self.0 == self.1 {
                return Poll::Ready(None);
            }
            *self.0 += 1;
            Poll::Ready(Some(Ok(Frame::data(Bytes::from(vec![0; 1 << 20])))))
        }
    }

    #[tokio::test]
    async fn a_bounded_part_of_a_body_is_read() {
        for (chunks, expected) in [(0, 0), (3, 3), (12, 12), (100, 13)] {
            let mut read = 0;
            discard(Chunks(&mut read, chunks)).await;
            assert_eq!(read, expected);
        }
    }
}
