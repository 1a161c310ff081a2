//! Makes one HTTP call from an EvictionHook to a pod. The call uses no proxy, follows no redirect, sends no credentials, and
//! never reads the body of the response.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use bytes::Bytes;
use drydock_drain::requests::request_labels::MANAGER;
use http::header::{CONNECTION, CONTENT_TYPE, HOST, RETRY_AFTER, USER_AGENT};
use http::{Method, Request, StatusCode};
use http_body_util::Full;
use hyper_util::rt::TokioIo;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::runtime::dialer::Dialer;
use crate::runtime::sync::lock;

const CALL_DEADLINE: Duration = Duration::from_secs(10);
/// The delay before a pod that is not done yet is called again, unless its `Retry-After` header gives a number of seconds.
pub(super) const ASK_AGAIN_AFTER: Duration = Duration::from_secs(2);
const SHORTEST_DELAY: Duration = Duration::from_secs(1);
const LONGEST_DELAY: Duration = Duration::from_mins(1);
const MAX_HEADER_BYTES: usize = 16 * 1024;
/// How many calls are in flight at most.
const CONCURRENT_CALLS: usize = 128;
/// How many concurrent calls one namespace may have, so that the unresponsive pods of one namespace cannot use up
/// `CONCURRENT_CALLS`.
const CALLS_PER_NAMESPACE: usize = 8;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Answer {
    Done,
    AskAgain(StatusCode, Duration),
    Rejected(StatusCode),
}

/// Why a call got no response. The messages never include text from the pod.
#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error("the path is not valid")]
    Path,
    #[error(
        "cannot connect: {0}; the pod may not listen on that port, or a NetworkPolicy may reject the call"
    )]
    Connect(std::io::ErrorKind),
    #[error("the connection was closed, or the response is not HTTP/1")]
    Protocol,
    #[error("no response within {} s; a NetworkPolicy may drop the call", CALL_DEADLINE.as_secs())]
    Timeout,
}

#[derive(Debug)]
pub(super) struct CallLimits {
    all: Arc<Semaphore>,
    namespaces: Mutex<HashMap<String, Weak<Semaphore>>>,
}

impl Default for CallLimits {
    fn default() -> Self {
        Self {
            all: Arc::new(Semaphore::new(CONCURRENT_CALLS)),
            namespaces: Mutex::default(),
        }
    }
}

impl CallLimits {
    /// Waits until the namespace may make a call. Hold the returned permits for the duration of the call.
    pub(super) async fn acquire(&self, namespace: &str) -> [Option<OwnedSemaphorePermit>; 2] {
        let own = {
            let mut namespaces = lock(&self.namespaces);
            namespaces
                .get(namespace)
                .and_then(Weak::upgrade)
                .unwrap_or_else(|| {
                    namespaces.retain(|_, other| other.strong_count() > 0);
                    let own = Arc::new(Semaphore::new(CALLS_PER_NAMESPACE));
                    namespaces.insert(namespace.to_owned(), Arc::downgrade(&own));
                    own
                })
        };
        let own = own.acquire_owned().await.ok();
        [own, Arc::clone(&self.all).acquire_owned().await.ok()]
    }
}

pub(super) async fn send(
    Dialer(dial): &Dialer,
    target: SocketAddr,
    method: Method,
    path: &str,
    body: String,
) -> Result<Answer, Error> {
    let path = if path.is_empty() { "/" } else { path };
    let request = Request::builder()
        .method(method)
        .uri(path.parse::<http::uri::PathAndQuery>().map_err(|_| Error::Path)?)
        .header(HOST, target.to_string())
        .header(USER_AGENT, MANAGER)
        .header(CONTENT_TYPE, "application/json")
        .header(CONNECTION, "close")
        .body(Full::new(Bytes::from(body)))
        .map_err(|_| Error::Path)?;
    let exchange = async {
        let stream = dial(target).await.map_err(|error| Error::Connect(error.kind()))?;
        let mut builder = hyper::client::conn::http1::Builder::new();
        let handshake = builder
            .max_buf_size(MAX_HEADER_BYTES)
            .handshake(TokioIo::new(stream));
        let (mut sender, connection) = handshake.await.map_err(|_| Error::Protocol)?;
        // Poll the connection, but never let it complete the `select!`: it can end in the same poll that delivers the response.
        let driven = async {
            connection.await.ok();
            std::future::pending().await
        };
        tokio::select! {
            response = sender.send_request(request) => response.map_err(|_| Error::Protocol),
            never = driven => never,
        }
    };
    let response = tokio::time::timeout(CALL_DEADLINE, Box::pin(exchange)).await;
    let response = response.map_err(|_| Error::Timeout)??;
    Ok(match response.status() {
        StatusCode::OK => Answer::Done,
        status @ (StatusCode::ACCEPTED | StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE) => {
            let seconds = response.headers().get(RETRY_AFTER);
            let seconds = seconds.and_then(|value| value.to_str().ok()?.parse().ok());
            let delay = seconds.map_or(ASK_AGAIN_AFTER, Duration::from_secs);
            Answer::AskAgain(status, delay.clamp(SHORTEST_DELAY, LONGEST_DELAY))
        }
        status => Answer::Rejected(status),
    })
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use futures_util::FutureExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    /// Calls a server that responds with this text. Returns the call's result, and the request that the server received.
    async fn exchange(response: &str) -> (Result<Answer, Error>, String) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let serve = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut received = Vec::new();
            while !received.ends_with(b"{}") {
                received.push(stream.read_u8().await.unwrap());
            }
            stream.write_all(response.as_bytes()).await.unwrap();
            String::from_utf8(received).unwrap()
        };
        let target = listener.local_addr().unwrap();
        let dialer = Dialer::default();
        tokio::join!(
            send(&dialer, target, Method::POST, "/handover?now=1", "{}".to_owned()),
            serve
        )
    }

    #[tokio::test]
    async fn only_200_is_success_and_three_codes_ask_again() {
        let again = |code, seconds| {
            Answer::AskAgain(StatusCode::from_u16(code).unwrap(), Duration::from_secs(seconds))
        };
        for (head, expected) in [
            ("200 OK", Answer::Done),
            ("202 Accepted", again(202, 2)),
            ("429 Slow\r\nRetry-After: 7", again(429, 7)),
            ("503 Later\r\nRetry-After: 0", again(503, 1)),
            ("503 Later\r\nRetry-After: 86400", again(503, 60)),
            ("204 No Content", Answer::Rejected(StatusCode::NO_CONTENT)),
            (
                "307 Moved\r\nLocation: /other",
                Answer::Rejected(StatusCode::TEMPORARY_REDIRECT),
            ),
            ("500 Oops", Answer::Rejected(StatusCode::INTERNAL_SERVER_ERROR)),
        ] {
            // The body never arrives, and is not waited for.
            let (answer, received) = exchange(&format!("HTTP/1.1 {head}\r\nContent-Length: 9\r\n\r\n")).await;
            assert_eq!(answer.unwrap(), expected, "{head}");
            assert!(
                received.starts_with("POST /handover?now=1 HTTP/1.1\r\n"),
                "{received}"
            );
            assert!(!received.to_lowercase().contains("authorization"), "{received}");
        }
    }

    #[tokio::test]
    async fn what_another_protocol_answers_is_not_repeated() {
        let error = exchange("-ERR secret\r\n").await.0.unwrap_err();
        assert_matches!(error, Error::Protocol, "{error}");
    }

    #[tokio::test]
    async fn a_namespace_that_has_used_up_its_calls_delays_no_other() {
        let limits = CallLimits::default();
        let mut held = Vec::new();
        for _ in 0..CALLS_PER_NAMESPACE {
            held.push(limits.acquire("slow").await);
        }
        assert!(limits.acquire("slow").now_or_never().is_none());
        assert!(limits.acquire("other").now_or_never().is_some());
        held.pop();
        assert!(limits.acquire("slow").now_or_never().is_some());
    }
}
