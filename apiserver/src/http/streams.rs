//! Limits on the reset and cancelled streams of an HTTP/2 connection, which tolerate a burst but disconnect a client that floods.
//!
//! The front proxy (kube-apiserver's aggregator) sends the requests of all its users over a few connections. If one user could
//! reach a limit there, everybody's watches would end. So the limits of a verified front proxy are far above normal use. Any
//! other connection normally carries one user, and has lower limits.

use std::sync::Arc;

use drydock_machinery::token_bucket::TokenBucket;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// The kind of client on a connection, judged by its certificate. It chooses the connection's limits, but does not identify a
/// user: each request is authenticated separately.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PeerKind {
    /// A front proxy, which carries the requests of many users.
    FrontProxy,
    /// A client whose certificate was issued by one of the CAs for users.
    Client,
    /// Any other client, such as one with a bearer token or a health probe.
    #[default]
    NoTrustedCertificate,
}

/// The limits of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct StreamLimits {
    /// The most streams that the client may reset before this server has accepted them. Each such stream stays in memory with its
    /// header block. The limit must be high, because streams pile up unaccepted while the server gets no CPU time.
    pub(super) pending_resets: usize,
    /// The most streams that the `h2` crate resets because of the client's errors, before it closes the connection. The count
    /// covers the connection's whole life, so a front proxy needs a very high limit. [`super::discard`] drains unread request
    /// bodies, so that their frames do not count as errors.
    pub(super) local_resets: usize,
    cancelled_at_once: u32,
    cancelled_per_second: u32,
}

impl StreamLimits {
    /// The limits of a peer.
    pub(super) const fn of(peer: PeerKind) -> Self {
        match peer {
            PeerKind::FrontProxy => Self {
                pending_resets: 10_000,
                local_resets: 1_000_000,
                cancelled_at_once: 100_000,
                cancelled_per_second: 5_000,
            },
            PeerKind::Client | PeerKind::NoTrustedCertificate => Self {
                pending_resets: 4_000,
                local_resets: 1_024,
                cancelled_at_once: 10_000,
                cancelled_per_second: 500,
            },
        }
    }
}

/// Counts the requests of a connection that were cancelled before their response began.
#[derive(Debug)]
pub(super) struct CancellationLimiter {
    rate: TokenBucket<Instant>,
    flooded: CancellationToken,
}

impl CancellationLimiter {
    pub(super) fn new(limits: StreamLimits) -> Arc<Self> {
        Arc::new(Self {
            rate: TokenBucket::new(
                limits.cancelled_per_second.into(),
                limits.cancelled_at_once,
                Instant::now(),
            ),
            flooded: CancellationToken::new(),
        })
    }

    /// A token that fires once the client has cancelled more requests than the limits allow.
    pub(super) fn flooded(&self) -> &CancellationToken {
        &self.flooded
    }

    /// Returns the guard for a new request. The request counts as cancelled if the guard is dropped without a call to
    /// [`UnansweredRequest::answered`].
    pub(super) fn begin(self: &Arc<Self>) -> UnansweredRequest {
        UnansweredRequest(Some(Arc::clone(self)))
    }
}

/// A guard for a request whose response has not begun. Dropping it counts the request as cancelled.
pub(super) struct UnansweredRequest(Option<Arc<CancellationLimiter>>);

impl UnansweredRequest {
    /// Records that the response has begun, so that a later reset or disconnect does not count as a cancellation.
    pub(super) fn answered(mut self) {
        self.0 = None;
    }
}

impl Drop for UnansweredRequest {
    fn drop(&mut self) {
        if let Some(cancellations) = self.0.take()
            && !cancellations.rate.take(Instant::now())
        {
            cancellations.flooded.cancel();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn bursts_pass_and_floods_do_not() {
        for peer in [
            PeerKind::FrontProxy,
            PeerKind::Client,
            PeerKind::NoTrustedCertificate,
        ] {
            let limits = StreamLimits::of(peer);
            let cancellations = CancellationLimiter::new(limits);
            for _ in 0..limits.cancelled_at_once {
                cancellations.begin().answered();
                drop(cancellations.begin());
            }
            assert!(!cancellations.flooded().is_cancelled(), "{peer:?}");
            // Ten more seconds of cancelling at the allowed rate do not trip the limit.
            for _ in 0..10 {
                tokio::time::advance(Duration::from_secs(1)).await;
                for _ in 0..limits.cancelled_per_second {
                    drop(cancellations.begin());
                }
            }
            assert!(!cancellations.flooded().is_cancelled(), "{peer:?}");
            drop(cancellations.begin());
            assert!(cancellations.flooded().is_cancelled(), "{peer:?}");
        }
    }
}
