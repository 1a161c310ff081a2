//! Serves one HTTP/1.1 connection, the kind that kube-apiserver opens to a webhook behind a Service. The server normally lets the
//! client close the connection.
//!
//! kube-apiserver uses Go's HTTP client. If that client sends a POST on a connection that the server is just closing, it does not
//! retry, and the webhook fails open. So the server announces a close by `Connection: close` on a response, and its idle timeout
//! is longer than Go's.

use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::header::CONNECTION;
use http::{HeaderValue, Request, Response};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::server::conn::http1::Builder;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

/// The largest head of a request (its request line and headers). It bounds the buffer of each connection.
const MAX_HEAD_BYTES: usize = 32 * 1024;
/// How long the head of a request may take, from its first byte.
const HEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a connection may be idle, and also how long a request may take after its head. This exceeds the 90 s for which Go's
/// HTTP client keeps an idle connection. That client also keeps connections that it has opened but never used.
const IDLE_TIMEOUT: Duration = Duration::from_mins(2);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// Between requests. `was_read_request` is true if the last request was a read, such as a GET. In that case a shutdown closes
    /// the connection at once, because probes and scrapers repeat a lost request.
    Idle {
        was_read_request: bool,
    },
    Head,
    Answering,
}

/// Serves until the connection ends. A response has `Connection: close` if `old_at` has passed, if the replica is not an endpoint
/// of its Service, or if `shutdown` has fired.
pub(super) async fn serve<R: Future<Output = Response<Full<Bytes>>>>(
    stream: impl AsyncRead + AsyncWrite,
    respond: impl Fn(Request<Incoming>) -> R,
    is_in_service: impl Fn() -> bool,
    old_at: Instant,
    shutdown: &CancellationToken,
) -> hyper::Result<()> {
    let (stage, mut stages) = watch::channel(Stage::Idle {
        was_read_request: false,
    });
    let (reader, writer) = tokio::io::split(stream);
    let stream = tokio::io::join(FirstByteReader(reader, stage.clone()), writer);
    let (stage, is_in_service) = (&stage, &is_in_service);
    let service = service_fn(move |request: Request<Incoming>| {
        stage.send_replace(Stage::Answering);
        let was_read_request = request.method().is_safe();
        let response = respond(request);
        async move {
            let mut response = response.await;
            if shutdown.is_cancelled() || Instant::now() >= old_at || !is_in_service() {
                response
                    .headers_mut()
                    .insert(CONNECTION, HeaderValue::from_static("close"));
            }
            stage.send_replace(Stage::Idle { was_read_request });
            Ok::<_, !>(response)
        }
    });
    // Disable hyper's header timeout, which would count idle time too. The loop below enforces the timeouts.
    let connection = Builder::new()
        .header_read_timeout(None)
        .max_buf_size(MAX_HEAD_BYTES)
        .serve_connection(TokioIo::new(stream), service);
    let mut connection = pin!(connection);
    loop {
        let stage = *stages.borrow_and_update();
        let limit = if stage == Stage::Head {
            HEADER_TIMEOUT
        } else {
            IDLE_TIMEOUT
        };
        tokio::select! {
            biased;
            served = connection.as_mut() => return served,
            _ = stages.changed() => {}
            () = sleep(limit) => return Ok(()),
            () = shutdown.cancelled(), if stage == (Stage::Idle { was_read_request: true }) => break,
        }
    }
    connection.as_mut().graceful_shutdown();
    connection.await
}

/// A reader that moves the connection from `Stage::Idle` to `Stage::Head` at the first byte of each request.
struct FirstByteReader<R>(R, watch::Sender<Stage>);

impl<R: AsyncRead + Unpin> AsyncRead for FirstByteReader<R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.0).poll_read(context, buffer);
        if buffer.filled().len() > before && matches!(*self.1.borrow(), Stage::Idle { .. }) {
            self.1.send_replace(Stage::Head);
        }
        read
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt as _;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};

    use super::*;

    const AGE: Duration = Duration::from_mins(5);

    struct Client {
        stream: DuplexStream,
        unready: CancellationToken,
        shutdown: CancellationToken,
    }

    impl Client {
        fn connect() -> Self {
            let (stream, far) = tokio::io::duplex(4096);
            let (unready, shutdown) = (CancellationToken::new(), CancellationToken::new());
            let client = Self {
                stream,
                unready: unready.clone(),
                shutdown: shutdown.clone(),
            };
            let echo = |request: Request<Incoming>| async move {
                Response::new(Full::new(request.into_body().collect().await.unwrap().to_bytes()))
            };
            tokio::spawn(async move {
                serve(
                    far,
                    echo,
                    || !unready.is_cancelled(),
                    Instant::now() + AGE,
                    &shutdown,
                )
                .await
            });
            client
        }

        /// Sends a request after this many seconds. Returns whether the response leaves the connection open.
        async fn is_kept(&mut self, seconds: u64, method: &str) -> bool {
            sleep(Duration::from_secs(seconds)).await;
            let request = format!("{method} / HTTP/1.1\r\nhost: a\r\ncontent-length: 1\r\n\r\n!");
            self.stream.write_all(request.as_bytes()).await.unwrap();
            let mut response = String::new();
            while !response.ends_with('!') {
                response.push(self.stream.read_u8().await.unwrap().into());
            }
            !response.contains("connection: close")
        }

        async fn seconds_until_closed(mut self) -> u64 {
            let start = Instant::now();
            self.stream.read_to_end(&mut Vec::new()).await.unwrap();
            start.elapsed().as_secs()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_outlasts_the_idle_time_of_go_whether_used_or_not() {
        let mut client = Client::connect();
        for seconds in [100, 10, 100] {
            assert!(client.is_kept(seconds, "POST").await);
        }
        assert_eq!(client.seconds_until_closed().await, 120);
        assert_eq!(Client::connect().seconds_until_closed().await, 120);
    }

    #[tokio::test(start_paused = true)]
    async fn a_head_has_ten_seconds_from_its_first_byte() {
        let mut client = Client::connect();
        assert!(client.is_kept(0, "POST").await);
        for (seconds, part) in [(60, "P"), (4, "OST / HTTP/1.1\r\n"), (4, "host")] {
            sleep(Duration::from_secs(seconds)).await;
            client.stream.write_all(part.as_bytes()).await.unwrap();
        }
        assert_eq!(client.seconds_until_closed().await, 2);
    }

    #[tokio::test(start_paused = true)]
    async fn a_body_that_never_comes_ends_the_connection() {
        let mut client = Client::connect();
        client
            .stream
            .write_all(b"POST / HTTP/1.1\r\ncontent-length: 1\r\n\r\n")
            .await
            .unwrap();
        assert_eq!(client.seconds_until_closed().await, 120);
    }

    #[tokio::test(start_paused = true)]
    async fn an_old_connection_ends_with_a_response() {
        let mut client = Client::connect();
        for is_kept in [true, true, true, false] {
            assert_eq!(client.is_kept(80, "POST").await, is_kept);
        }
        assert_eq!(client.seconds_until_closed().await, 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_replica_that_is_unready_or_shuts_down_answers_once_more() {
        for is_shutdown in [false, true] {
            let mut client = Client::connect();
            assert!(client.is_kept(0, "POST").await);
            let event = if is_shutdown {
                &client.shutdown
            } else {
                &client.unready
            };
            event.cancel();
            assert!(!client.is_kept(10, "POST").await);
            assert_eq!(client.seconds_until_closed().await, 0);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_shutdown_does_not_wait_for_a_scraper() {
        let mut client = Client::connect();
        assert!(client.is_kept(0, "GET").await);
        client.shutdown.cancel();
        assert_eq!(client.seconds_until_closed().await, 0);
    }
}
