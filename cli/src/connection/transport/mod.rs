//! The HTTP layer under the plugin's API calls. It adds deadlines, a limit on concurrent calls, compression and retries, and
//! prints the server's warnings. Some probes of `doctor` bypass this layer, because they use their own clients.
//!
//! A "login" is a run of the kubeconfig's credential plugin.

mod body;
mod login;
mod served;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use drydock_connect::{LoginFailed, Target};
use drydock_drain::phrases::BRIDGE_PROBE_REPLY;
use http::{HeaderValue, Request, Response};
use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimeParser;
use kube::Client;
use kube::client::Body;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tower::BoxError;

use self::body::in_time;
use self::login::Backoff;
use self::served::ServedReads;
use crate::connection::concurrent::MOST_CALLS;
use crate::error::Error;
use crate::terminal::{note, printable};

/// Without `--request-timeout`, how long a call waits for its response to begin, and then, unless it is a watch, for each further
/// part of the body.
const LONGEST_SILENCE: Duration = Duration::from_secs(30);
/// Without `--request-timeout`, how long a call may take, including its retries. The body of a watch has no such limit.
const LONGEST_CALL: Duration = Duration::from_mins(10);
/// The connect timeout of `Transport::is_online`, which checks after a failed login whether the cluster is reachable.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// How many times a request is retried at most.
const MAX_REPEATS: usize = 5;
/// The longest pause before a retry after a 429, whatever `Retry-After` says.
const LONGEST_PAUSE: Duration = Duration::from_secs(5);

/// The pauses before the retries of a read that has failed with 500, 502, 503 or 504, as when an API server or its load balancer
/// restarts. Used only after `Transport::retry_reads`.
const READ_PAUSES: [Duration; 3] = [
    Duration::from_millis(200),
    Duration::from_millis(600),
    Duration::from_millis(1800),
];

/// What the headers of responses have said.
#[derive(Debug, Default)]
pub(crate) struct ResponseInfo {
    /// The `Date` of the last response.
    pub(crate) date: Option<Timestamp>,
    /// The server's distinct warnings. Each is printed at most once.
    pub(crate) warnings: BTreeSet<String>,
    /// Whether the command prints its own warning about draining the node of Drydock's server. The server's shorter warning is
    /// then not printed.
    pub(crate) omits_own_node_warning: bool,
}

impl ResponseInfo {
    /// Records a warning, and returns whether it should be printed.
    fn add_warning(&mut self, text: &str) -> bool {
        let is_omitted = self.omits_own_node_warning && text.ends_with(drydock_connect::OWN_NODE_WARNING);
        self.warnings.insert(text.to_owned()) && !is_omitted
    }
}

/// The transport's settings, from the command line and the kubeconfig.
#[derive(Default)]
pub(crate) struct Settings {
    /// `--request-timeout`. It covers the whole response, except for a watch, where it covers only the headers.
    pub(crate) deadline: Option<Duration>,
    pub(crate) logs_calls: bool,
    pub(crate) asks_for_gzip: bool,
    pub(crate) target: Option<Target>,
}

/// The layer beneath [`drydock_connect::objects::Api`].
pub(crate) struct Transport {
    inner: Client,
    settings: Settings,
    permits: Semaphore,
    received: Mutex<ResponseInfo>,
    served: Mutex<ServedReads>,
    login: Mutex<Backoff>,
    retries_reads: AtomicBool,
}

/// Exists while a waiting command, such as `drain --wait`, polls the cluster once. During that time, calls can fail with
/// [`Error::NoLongerServed`].
pub(crate) struct PollGuard<'a>(&'a Transport);

impl Drop for PollGuard<'_> {
    fn drop(&mut self) {
        lock(&self.0.served).polls -= 1;
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Transport {
    pub(crate) fn new(inner: Client, settings: Settings) -> Arc<Self> {
        Arc::new(Self {
            inner,
            settings,
            permits: Semaphore::new(MOST_CALLS),
            received: Mutex::default(),
            served: Mutex::default(),
            login: Mutex::default(),
            retries_reads: AtomicBool::new(false),
        })
    }

    /// The cluster's connection settings; `None` if the responses come from a cluster dump or a mock.
    pub(crate) const fn target(&self) -> Option<&Target> {
        self.settings.target.as_ref()
    }

    /// Marks the calls that follow as one poll of a waiting command, such as `drain --wait`, until the guard is dropped.
    pub(crate) fn polling(&self) -> PollGuard<'_> {
        lock(&self.served).polls += 1;
        PollGuard(self)
    }

    /// Whether the cluster's address accepts a connection.
    pub(crate) async fn is_online(&self) -> bool {
        match self.target() {
            Some(target) => target.accepts_connections(PROBE_TIMEOUT).await,
            None => true,
        }
    }

    /// A client whose calls pass through this layer.
    pub(crate) fn client(self: Arc<Self>) -> Client {
        let namespace = self.inner.default_namespace().to_owned();
        let service = tower::service_fn(move |request| Arc::clone(&self).call(request));
        Client::new(service, namespace)
    }

    /// Turns on retries of reads after 500, 502, 503 or 504, for a command that makes many reads and has nothing to show if one
    /// fails. By default, such a response is returned to the caller at once.
    pub(crate) fn retry_reads(&self) {
        self.retries_reads.store(true, Ordering::Relaxed);
    }

    pub(crate) fn received(&self) -> MutexGuard<'_, ResponseInfo> {
        lock(&self.received)
    }

    async fn call(self: Arc<Self>, request: Request<Body>) -> Result<Response<Body>, BoxError> {
        // Acquire the concurrency permit before the deadline starts, so that queueing does not count against the deadline.
        let _permit = self.permits.acquire().await?;
        lock(&self.login).check(Instant::now())?;
        let deadline = self.settings.deadline.unwrap_or(LONGEST_CALL);
        let response = match in_time(deadline, self.exchange(request)).await {
            Ok(Ok(response)) => response,
            Ok(Err(error)) => return Err(self.blame_login(error)),
            Err(error) => return Err(self.blame_login(error.into())),
        };
        *lock(&self.login) = Backoff::default();
        let headers = response.headers();
        let date = headers.get(http::header::DATE);
        self.received().date = date.and_then(|date| DateTimeParser::new().parse_timestamp(date).ok());
        // The bridge's reply to the probe of `doctor` comes as a warning, but is not meant for the user.
        for warning in headers.get_all(http::header::WARNING) {
            if let Some(text) = warning_text(&String::from_utf8_lossy(warning.as_bytes()))
                && text != BRIDGE_PROBE_REPLY
                && self.received().add_warning(&text)
            {
                note(&format!("Warning: {}", printable(&text)));
            }
        }
        Ok(response)
    }

    /// Converts the error to [`Error::LoginFailed`] if the credential plugin has failed, or was still running when the call timed
    /// out.
    fn blame_login(&self, error: BoxError) -> BoxError {
        if let Some(kube::Error::Service(cause)) = error.downcast_ref()
            && let Some(LoginFailed(why)) = cause.downcast_ref()
        {
            return lock(&self.login).fail(why, Instant::now()).into();
        }
        match (error.downcast_ref(), self.target()) {
            (Some(Error::NoResponse(seconds)), Some(target)) if target.is_logging_in() => {
                Error::LoginFailed(format!("it has not finished within {seconds} s")).into()
            }
            _ => error,
        }
    }

    async fn exchange(&self, request: Request<Body>) -> Result<Response<Body>, BoxError> {
        let (head, body) = request.into_parts();
        let mut request = Request::from_parts(head, body.collect_bytes().await?);
        let query = request.uri().query().unwrap_or_default();
        let is_watch = query.split('&').any(|pair| pair == "watch=true");
        if self.settings.asks_for_gzip && !is_watch {
            let gzip = HeaderValue::from_static("gzip");
            request.headers_mut().insert(http::header::ACCEPT_ENCODING, gzip);
        }
        let silence = self.settings.deadline.unwrap_or(LONGEST_SILENCE);
        let mut repeats = 0;
        loop {
            let sent = self.inner.send(request.clone().map(Body::from));
            let (mut head, body) = in_time(silence, sent).await??.into_parts();
            if self.settings.logs_calls {
                note(&format!("{} {} {}", request.method(), request.uri(), head.status));
            }
            let is_transient = [500, 502, 503, 504].contains(&head.status.as_u16())
                && request.method() == http::Method::GET
                && self.retries_reads.load(Ordering::Relaxed);
            let pause = READ_PAUSES.get(repeats).copied().filter(|_| is_transient);
            match retry_after(&head).or(pause) {
                Some(pause) if repeats < MAX_REPEATS => tokio::time::sleep(pause).await,
                _ if is_watch && head.status.is_success() => return Ok(Response::from_parts(head, body)),
                _ => {
                    let body = body::read(&mut head.headers, body, silence).await?;
                    lock(&self.served).check(request.method(), request.uri(), head.status, &body)?;
                    return Ok(Response::from_parts(head, body.into()));
                }
            }
            repeats += 1;
        }
    }
}

/// The pause that a 429 asks for in `Retry-After`, capped at [`LONGEST_PAUSE`]. `None` for another status code, or if the header
/// is missing or is not a number of seconds.
fn retry_after(head: &http::response::Parts) -> Option<Duration> {
    if head.status != http::StatusCode::TOO_MANY_REQUESTS {
        return None;
    }
    let header = head.headers.get(http::header::RETRY_AFTER)?;
    let seconds = header.to_str().ok()?.parse().ok()?;
    Some(Duration::from_secs(seconds).min(LONGEST_PAUSE))
}

/// The text in a warning header: `299 - "text"`.
fn warning_text(header: &str) -> Option<String> {
    let quoted = header.strip_prefix("299 ")?.split_once(" \"")?.1;
    Some(
        quoted
            .strip_suffix('"')?
            .replace("\\\"", "\"")
            .replace("\\\\", "\\"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_are_unquoted() {
        assert_eq!(
            warning_text(r#"299 - "selects \"all\" nodes""#).as_deref(),
            Some(r#"selects "all" nodes"#)
        );
        assert_eq!(warning_text("199 - \"x\""), None);
    }

    #[test]
    fn a_warning_that_the_command_has_given_is_counted_and_not_repeated() {
        for omits_own_node_warning in [false, true] {
            let mut received = ResponseInfo {
                omits_own_node_warning,
                ..ResponseInfo::default()
            };
            let own = r#"spec.nodeSelector: matches node "a", which this server runs on"#;
            let printed = [own, "other", "other"].map(|text| received.add_warning(text));
            assert_eq!(
                (printed, received.warnings.len()),
                ([!omits_own_node_warning, true, false], 2)
            );
        }
    }

    /// Reads from a fake server that sends one byte after each of the `pauses`, in seconds. Returns the body's length, or the
    /// seconds of the timeout that expired.
    async fn read_slowly(deadline: Option<u64>, pauses: Vec<u64>) -> Result<usize, u64> {
        use futures_util::StreamExt as _;
        let service = tower::service_fn(move |_: Request<Body>| {
            let frames = futures_util::stream::iter(pauses.clone()).then(|seconds| async move {
                tokio::time::sleep(Duration::from_secs(seconds)).await;
                http_body_util::BodyExt::frame(&mut Body::from(vec![b'x']))
                    .await
                    .unwrap()
            });
            std::future::ready(Response::builder().body(http_body_util::StreamBody::new(frames)))
        });
        let settings = Settings {
            deadline: deadline.map(Duration::from_secs),
            ..Settings::default()
        };
        let client = Transport::new(Client::new(service, "default"), settings).client();
        let read = client.request_text(Request::new(Vec::new())).await;
        read.map(|text| text.len())
            .map_err(|error| match Error::of_call(&error, false) {
                Error::NoResponse(seconds) => seconds,
                error => panic!("{error}"),
            })
    }

    #[tokio::test(start_paused = true)]
    async fn a_body_that_keeps_arriving_gets_minutes_unless_a_timeout_is_given() {
        assert_eq!(read_slowly(None, vec![20; 10]).await, Ok(10));
        assert_eq!(read_slowly(None, vec![20, 31]).await, Err(30));
        assert_eq!(read_slowly(None, vec![20; 31]).await, Err(600));
        assert_eq!(read_slowly(Some(30), vec![20; 2]).await, Err(30));
        assert_eq!(read_slowly(Some(900), vec![800]).await, Ok(1));
    }

    #[tokio::test]
    async fn responses_are_compressed_on_request_but_no_watch() {
        for (asks_for_gzip, uri, expected) in [
            (true, "/pods", "was compressed"),
            (true, "/pods?&watch=true", "plain"),
            (false, "/pods", "plain"),
        ] {
            let service = tower::service_fn(|request: Request<Body>| {
                std::future::ready(match request.headers().get("accept-encoding") {
                    Some(gzip) => Response::builder()
                        .header("content-encoding", gzip)
                        .body(Body::from(body::tests::gzip(b"was compressed"))),
                    None => Response::builder().body(Body::from(b"plain".to_vec())),
                })
            });
            let settings = Settings {
                asks_for_gzip,
                ..Settings::default()
            };
            let client = Transport::new(Client::new(service, "default"), settings).client();
            let request = Request::get(uri).body(Vec::new()).unwrap();
            assert_eq!(client.request_text(request).await.unwrap(), expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn calls_beyond_the_limit_wait_for_a_slot_without_timing_out() {
        let session = crate::testing::mock::distant_session(Duration::from_secs(20), |_, _| {
            (200, serde_json::json!({}))
        });
        let began = Instant::now();
        let calls = (0..=MOST_CALLS * 2).map(|_| session.get_path("/version"));
        futures_util::future::try_join_all(calls).await.unwrap();
        assert_eq!(began.elapsed().as_secs(), 60);
    }
}
