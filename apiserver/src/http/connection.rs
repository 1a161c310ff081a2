//! Serves one connection and decides when it is closed.
//!
//! ALPN selects HTTP/1.1 or HTTP/2. hyper's limits are set explicitly, because kube-apiserver's aggregator sends the requests of
//! all its users over a few connections, with many streams and large header blocks. Slow and idle clients are disconnected. A
//! connection that is upgraded to WebSocket continues in [`websocket`].

use std::{
    io,
    net::SocketAddr,
    pin::Pin,
    sync::{Arc, Mutex, PoisonError, atomic::Ordering},
    task::{Context, Poll},
    time::Duration,
};

use futures_util::FutureExt as _;
use http::{Request, Response, header};
use http_body::Body as _;
use hyper::upgrade::OnUpgrade;
use hyper::{
    body::Incoming,
    server::conn::{http1, http2},
    service::service_fn,
};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::Instant,
};
use tokio_util::sync::CancellationToken;

use super::{
    activity::{ActivityState, ConnectionActivity},
    body::{RequestBody, ResponseBody},
    certificate::PeerCertificates,
    connection_limits::ConnectionPriority,
    discard::DrainOnDropBody,
    observed::ObservedSocket,
    outgoing::OutgoingResponses,
    socket::{Socket, UnsentBytes},
    streams::{CancellationLimiter, PeerKind, StreamLimits},
    websocket::{self, Messages},
};

/// The largest HTTP/1.1 header block: 1 MiB, plus the 4 KiB of slack that Go's HTTP server adds.
const HEADER_BYTES: usize = 1_048_576 + 4096;
/// The value of `SETTINGS_MAX_HEADER_LIST_SIZE`, the same as kube-apiserver's. Go derives it from `MaxHeaderBytes`.
///
/// See <https://github.com/kubernetes/kubernetes/blob/v1.37.2/staging/src/k8s.io/apiserver/pkg/server/secure_serving.go>.
const HEADER_LIST_BYTES: u32 = 1_048_896;
/// The most lines of an HTTP/1.1 header block. kube-apiserver's aggregator sends a line for each group and extra attribute of a
/// user, so this is as high as the `http` crate's `HeaderMap` allows.
const HEADER_LINES: usize = 24_576;
/// Time limit for an HTTP/1.1 client to send a header block.
const HEADER_TIMEOUT: Duration = Duration::from_secs(32);
/// How long a connection may be idle. This exceeds the 90 s after which Go clients close idle connections by default, because a
/// Go client does not retry a POST or PUT that it sends just as we close the connection.
const IDLE_TIMEOUT: Duration = Duration::from_mins(2);
/// How often a connection is checked for being slow or idle.
const TICK: Duration = Duration::from_secs(4);
/// The most concurrent streams per HTTP/2 connection, the default of other aggregated API servers.
///
/// See <https://github.com/kubernetes/kubernetes/blob/v1.37.2/staging/src/k8s.io/apiserver/pkg/server/options/recommended.go>.
const STREAMS: u32 = 1000;
/// Receive window per stream.
const WINDOW_BYTES: u32 = 256 * 1024;
/// The largest HTTP/2 frame, kept at the protocol's default. The `h2` crate divides the header size limit by this size to limit
/// the frames per header block. A larger size would reject clients that send large header blocks in 16 KiB frames.
const FRAME_BYTES: u32 = 16 * 1024;
/// The receive window of a whole connection. It lets a hundred request bodies fill their stream windows at once.
const CONNECTION_WINDOW_BYTES: u32 = 100 * WINDOW_BYTES;
/// How many bytes of a response may be buffered per HTTP/2 stream before hyper stops polling the response's body. Each slow
/// watcher costs about this much memory.
const SEND_BYTES: usize = 128 * 1024;
/// How long an HTTP/2 peer may be silent before it is pinged. A peer that does not answer is disconnected, so that dead peers do
/// not keep watches open.
const PING_INTERVAL: Duration = Duration::from_secs(30);
/// Time limit for the response to a ping.
const PING_TIMEOUT: Duration = Duration::from_secs(15);
/// How long writes to a connection may block before the connection is closed.
///
/// This catches a peer that reads so slowly that the kernel's send buffer stays full. A peer that reads nothing at all is
/// detected by the kernel, through the TCP user timeout that the listener sets.
const STALL_TIMEOUT: Duration = Duration::from_mins(2);
/// Time limit to send the last bytes of a connection that has ended.
const FINAL_FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// The connection that a request arrived on, as the filters see it. It has no user, because each request is authenticated
/// separately.
#[derive(Debug)]
pub struct Connection {
    /// The client's address.
    pub remote: SocketAddr,
    /// Whether HTTP/2 is spoken.
    pub http2: bool,
    /// The client's certificates. The handshake has proved only that the client holds the key; issuer and validity are checked
    /// per request.
    pub certificates: Option<PeerCertificates>,
    /// The kind of client, judged by its certificate. Used only to choose limits, not for authentication.
    pub peer: PeerKind,
    closing: CancellationToken,
    priority: Arc<ConnectionPriority>,
}

impl Connection {
    /// A connection from `remote`.
    pub fn new(remote: SocketAddr, http2: bool, certificates: Option<PeerCertificates>) -> Self {
        Self {
            remote,
            http2,
            certificates,
            peer: PeerKind::default(),
            closing: CancellationToken::new(),
            priority: Arc::default(),
        }
    }

    /// Sets the kind of client, which chooses the connection's limits. The default is a client without a trusted certificate.
    #[must_use]
    pub fn with_peer(self, peer: PeerKind) -> Self {
        Self { peer, ..self }
    }

    /// Sets the priority by which the listener's connection limiter chooses a connection to evict.
    pub(super) fn with_priority(self, priority: Arc<ConnectionPriority>) -> Self {
        Self { priority, ..self }
    }

    /// Records that the client has authenticated, so the connection limiter evicts unauthenticated connections before this one.
    pub fn set_authenticated(&self) {
        self.priority.set_authenticated();
    }

    /// Closes the connection after the responses in flight.
    pub fn close(&self) {
        self.closing.cancel();
    }

    /// Whether [`Self::close`] was called.
    #[cfg(test)]
    pub(crate) fn is_closing(&self) -> bool {
        self.closing.is_cancelled()
    }
}

/// Handles the requests of a connection.
pub trait Service: Send + Sync + 'static {
    /// Handles one request.
    fn serve(
        &self,
        connection: &Connection,
        request: Request<RequestBody>,
    ) -> impl Future<Output = Response<ResponseBody>> + Send;

    /// Classifies a client by its certificates, to choose the limits of its connection.
    fn peer(&self, certificates: &PeerCertificates) -> PeerKind {
        let _ = certificates;
        PeerKind::NoTrustedCertificate
    }

    /// Whether the server is ready.
    ///
    /// While the server is not ready, an HTTP/1.1 response closes its connection, so that the client can reconnect to a ready
    /// server. HTTP/1.1 has no GOAWAY with which the server could safely close the connection later.
    fn is_ready(&self) -> bool {
        true
    }
}

/// Serves a connection until it ends. Disconnects a client that is idle, is too slow or cancels too many requests.
///
/// Once `closed` fires, the connection is closed after the responses in flight have been sent.
pub async fn serve<T, S>(stream: T, connection: Connection, service: Arc<S>, closed: CancellationToken)
where
    T: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    S: Service,
{
    let upgraded = Upgraded::default();
    let http2 = connection.http2;
    let now = Instant::now();
    let unsent = (!http2).then(Arc::<UnsentBytes>::default);
    let stage = if http2 {
        ActivityState::Idle(now)
    } else {
        ActivityState::ReadingHeaders(now)
    };
    let outgoing = OutgoingResponses::new(unsent.clone());
    let activity = ConnectionActivity::new(stage, outgoing, Arc::clone(&connection.priority));
    let socket = Socket::new(stream, unsent);
    let io = ObservedSocket::new(socket.clone(), Arc::clone(&activity), http2);
    let connection = Arc::new(connection);
    let limits = StreamLimits::of(connection.peer);
    let cancellations = CancellationLimiter::new(limits);
    let close_signals = CloseSignals {
        closing: connection.closing.clone(),
        closed,
        flooded: cancellations.flooded().clone(),
    };
    let handler = {
        let (activity, upgraded) = (Arc::clone(&activity), Arc::clone(&upgraded));
        service_fn(move |mut request: Request<Incoming>| {
            let busy = activity.begin();
            let upgrade = hyper::upgrade::on(&mut request);
            let request = with_body(request, &activity);
            let (activity, upgraded) = (Arc::clone(&activity), Arc::clone(&upgraded));
            let (connection, service) = (Arc::clone(&connection), Arc::clone(&service));
            let unanswered = cancellations.begin();
            // Box the future, which has several kilobytes: hyper and tokio move it a dozen times before they poll it.
            Box::pin(async move {
                let response = service.serve(&connection, request).await;
                unanswered.answered();
                let (mut response, messages) = websocket::take_messages(response);
                if let Some(messages) = messages {
                    *upgraded.lock().unwrap_or_else(PoisonError::into_inner) = Some((upgrade, messages));
                } else if !http2 && !service.is_ready() {
                    let close = header::HeaderValue::from_static("close");
                    response.headers_mut().insert(header::CONNECTION, close);
                }
                Ok::<_, !>(response.map(|body| activity.outgoing.track(body.with_guard(busy))))
            })
        })
    };
    if http2 {
        let served = http2_builder(limits).serve_connection(io, handler);
        let served = std::pin::pin!(served);
        drive(
            served,
            http2::Connection::graceful_shutdown,
            &socket,
            &activity,
            &close_signals,
        )
        .await;
    } else {
        let served = http1_builder().serve_connection(io, handler).with_upgrades();
        let served = std::pin::pin!(served);
        drive(
            served,
            http1::UpgradeableConnection::graceful_shutdown,
            &socket,
            &activity,
            &close_signals,
        )
        .await;
        let upgraded = upgraded.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some((upgrade, messages)) = upgraded
            && let Some(Ok(stream)) = upgrade.now_or_never()
        {
            // Count the WebSocket as a request in flight, so that the connection limiter does not treat the connection as idle.
            let _busy = activity.begin();
            let stream = TokioIo::new(stream);
            websocket::run(Unbuffered { stream, socket }, messages).await;
        }
    }
}

/// A pending WebSocket upgrade of the connection, and the messages to send once it completes.
type Upgraded = Arc<Mutex<Option<(OnUpgrade, Messages)>>>;

/// An upgraded connection on which a flush sends the buffered bytes. A plain [`Socket`] ignores flushes.
struct Unbuffered<S> {
    stream: TokioIo<hyper::upgrade::Upgraded>,
    socket: Socket<S>,
}

impl<S> AsyncRead for Unbuffered<S>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl<S> AsyncWrite for Unbuffered<S>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket.poll_sent(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

/// Wraps the request's body so that it is drained, within limits, even if no handler reads it. The connection counts as busy
/// until the body has ended.
///
/// The body of a request with an `Expect` header is not drained, and does not keep the connection busy.
fn with_body(request: Request<Incoming>, activity: &Arc<ConnectionActivity>) -> Request<RequestBody> {
    // Do not drain the body of a request with `Expect: 100-continue`: reading would tell the waiting client to send the body.
    let expects_continue = request.headers().contains_key(header::EXPECT);
    let guard = (!expects_continue && !request.body().is_end_stream()).then(|| activity.begin());
    request.map(|body| RequestBody::from_connection(DrainOnDropBody::new(body, guard)))
}

fn http2_builder(limits: StreamLimits) -> http2::Builder<TokioExecutor> {
    let mut builder = http2::Builder::new(TokioExecutor::new());
    builder
        .timer(TokioTimer::new())
        .max_concurrent_streams(STREAMS)
        .max_header_list_size(HEADER_LIST_BYTES)
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_frame_size(FRAME_BYTES)
        .max_send_buf_size(SEND_BYTES)
        .max_pending_accept_reset_streams(limits.pending_resets)
        .max_local_error_reset_streams(limits.local_resets)
        .keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_TIMEOUT);
    builder
}

fn http1_builder() -> http1::Builder {
    let mut builder = http1::Builder::new();
    builder
        .timer(TokioTimer::new())
        // hyper's timeout includes idle time, so it is only a backstop. `drive` enforces `HEADER_TIMEOUT`.
        .header_read_timeout(IDLE_TIMEOUT + TICK)
        .max_headers(HEADER_LINES)
        .max_header_size(HEADER_BYTES)
        .max_buf_size(HEADER_BYTES)
        .half_close(false)
        .keep_alive(true);
    builder
}

/// The tokens that close a connection when they fire.
struct CloseSignals {
    /// Fires when a request filter calls [`Connection::close`].
    closing: CancellationToken,
    /// Fires when the server's shutdown closes the listener.
    closed: CancellationToken,
    /// Fires when the client has cancelled more requests than the limits allow.
    flooded: CancellationToken,
}

/// Runs a connection until it ends.
async fn drive<C, E, S>(
    mut served: Pin<&mut C>,
    shut_down: impl Fn(Pin<&mut C>),
    socket: &Socket<S>,
    activity: &ConnectionActivity,
    close_signals: &CloseSignals,
) where
    C: Future<Output = Result<(), E>>,
    E: std::error::Error,
    S: AsyncRead + AsyncWrite + Unpin,
{
    let mut is_shutting_down = false;
    let mut tick = tokio::time::interval(TICK);
    loop {
        tokio::select! {
            result = run(served.as_mut(), socket, activity) => {
                if let Err(error) = result {
                    tracing::debug!(error, "connection ended with an error");
                }
                break;
            }
            () = close_signals.flooded.cancelled() => {
                tracing::warn!("connection closed: the client cancelled too many requests");
                return;
            }
            () = close_signals.closing.cancelled(), if !is_shutting_down => {
                is_shutting_down = true;
                shut_down(served.as_mut());
            }
            () = close_signals.closed.cancelled(), if !is_shutting_down => {
                is_shutting_down = true;
                shut_down(served.as_mut());
            }
            _ = tick.tick() => {
                if socket.blocked_since().is_some_and(|since| since.elapsed() >= STALL_TIMEOUT) {
                    tracing::debug!("connection closed: the peer stopped reading");
                    return;
                }
                if !activity.outgoing.drop_stalled() {
                    tracing::debug!("connection closed: the peer reads its response too slowly");
                    return;
                }
                match activity.stage() {
                    ActivityState::ReadingHeaders(since) if since.elapsed() >= HEADER_TIMEOUT => {
                        tracing::debug!("connection closed: the header block took too long");
                        return;
                    }
                    ActivityState::Idle(since) if since.elapsed() >= IDLE_TIMEOUT && !is_shutting_down => {
                        is_shutting_down = true;
                        shut_down(served.as_mut());
                    }
                    ActivityState::Idle(since) if since.elapsed() >= IDLE_TIMEOUT + PING_TIMEOUT => return,
                    _ => {}
                }
            }
        }
    }
    let rest = std::future::poll_fn(|context| socket.poll_sent(context));
    if !matches!(tokio::time::timeout(FINAL_FLUSH_TIMEOUT, rest).await, Ok(Ok(()))) {
        tracing::debug!("the last bytes of a connection could not be sent");
    }
}

/// Polls hyper's connection until it ends. Whenever hyper has nothing more to write, sends the socket's buffer.
///
/// If several responses are in flight, this yields once before sending, so that other ready tasks can add their frames. The
/// events that one change causes for all watchers on the connection can then leave in one write.
async fn run<C, E, S>(
    mut served: Pin<&mut C>,
    socket: &Socket<S>,
    activity: &ConnectionActivity,
) -> Result<(), String>
where
    C: Future<Output = Result<(), E>>,
    E: std::error::Error,
    S: AsyncRead + AsyncWrite + Unpin,
{
    let mut has_yielded = false;
    std::future::poll_fn(|context| {
        if let Poll::Ready(result) = served.as_mut().poll(context) {
            return Poll::Ready(result.map_err(|error| error.to_string()));
        }
        let has_others = activity.requests.load(Ordering::Relaxed) > 1;
        has_yielded = !has_yielded && has_others && socket.can_send_buffer();
        if has_yielded {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        match socket.poll_sent(context) {
            Poll::Ready(Err(error)) => Poll::Ready(Err(error.to_string())),
            Poll::Ready(Ok(())) | Poll::Pending => Poll::Pending,
        }
    })
    .await
}
