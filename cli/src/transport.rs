//! What kubectl does for every call and kube does not: a deadline, retries of a 429, and the server's warnings.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use http::{Request, Response};
use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimeParser;
use kube::Client;
use kube::client::Body;
use tower::BoxError;

use crate::error::Error;
use crate::terminal::{note, printable};

/// How often a request is repeated that a busy server has refused.
const MAX_REPEATS: usize = 5;
/// The longest pause before that.
const LONGEST_PAUSE: Duration = Duration::from_secs(5);

/// The pauses before a read is repeated that an API server or its load balancer has failed, as one does when it restarts.
const READ_PAUSES: [Duration; 3] = [
    Duration::from_millis(200),
    Duration::from_millis(600),
    Duration::from_millis(1800),
];

/// What the headers of responses have said.
#[derive(Debug, Default)]
pub(crate) struct Received {
    /// The `Date` of the last response.
    pub(crate) date: Option<Timestamp>,
    /// Each is printed once.
    pub(crate) warnings: BTreeSet<String>,
    /// Whether the command has said what becomes of Drydock's own pods.
    pub(crate) has_named_own_pods: bool,
}

impl Received {
    /// Counts a warning, and returns whether it tells the user anything new.
    fn add_warning(&mut self, text: &str) -> bool {
        let is_said = self.has_named_own_pods && text.ends_with(drydock_connect::OWN_NODE_WARNING);
        self.warnings.insert(text.to_owned()) && !is_said
    }
}

/// The layer beneath [`kube::Api`]. The deadline covers the whole response, but of a watch only its headers.
pub(crate) struct Transport {
    inner: Client,
    deadline: Duration,
    logs_calls: bool,
    received: Mutex<Received>,
    retries_reads: AtomicBool,
}

impl Transport {
    pub(crate) fn new(inner: Client, deadline: Duration, logs_calls: bool) -> Arc<Self> {
        Arc::new(Self {
            inner,
            deadline,
            logs_calls,
            received: Mutex::default(),
            retries_reads: AtomicBool::new(false),
        })
    }

    /// A client whose calls pass through this layer.
    pub(crate) fn client(self: Arc<Self>) -> Client {
        let namespace = self.inner.default_namespace().to_owned();
        let service = tower::service_fn(move |request| Arc::clone(&self).call(request));
        Client::new(service, namespace)
    }

    /// For a command that makes many reads, and has nothing to show if one fails. Others report an outage at once.
    pub(crate) fn retry_reads(&self) {
        self.retries_reads.store(true, Ordering::Relaxed);
    }

    pub(crate) fn received(&self) -> MutexGuard<'_, Received> {
        self.received.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn call(self: Arc<Self>, request: Request<Body>) -> Result<Response<Body>, BoxError> {
        let response = tokio::time::timeout(self.deadline, self.exchange(request))
            .await
            .map_err(|_| Error::NoResponse(self.deadline.as_secs()))??;
        let headers = response.headers();
        let date = headers.get(http::header::DATE);
        self.received().date = date.and_then(|date| DateTimeParser::new().parse_timestamp(date).ok());
        for warning in headers.get_all(http::header::WARNING) {
            if let Some(text) = warning_text(&String::from_utf8_lossy(warning.as_bytes()))
                && self.received().add_warning(&text)
            {
                note(&format!("Warning: {}", printable(&text)));
            }
        }
        Ok(response)
    }

    async fn exchange(&self, request: Request<Body>) -> Result<Response<Body>, kube::Error> {
        let (head, body) = request.into_parts();
        let request = Request::from_parts(head, body.collect_bytes().await?);
        let query = request.uri().query().unwrap_or_default();
        let is_watch = query.split('&').any(|pair| pair == "watch=true");
        let mut repeats = 0;
        loop {
            let (head, body) = self
                .inner
                .send(request.clone().map(Body::from))
                .await?
                .into_parts();
            if self.logs_calls {
                note(&format!("{} {} {}", request.method(), request.uri(), head.status));
            }
            let is_transient = [500, 502, 503, 504].contains(&head.status.as_u16())
                && request.method() == http::Method::GET
                && self.retries_reads.load(Ordering::Relaxed);
            let pause = READ_PAUSES.get(repeats).copied().filter(|_| is_transient);
            match retry_after(&head).or(pause) {
                Some(pause) if repeats < MAX_REPEATS => tokio::time::sleep(pause).await,
                _ if is_watch && head.status.is_success() => return Ok(Response::from_parts(head, body)),
                _ => return Ok(Response::from_parts(head, body.collect_bytes().await?.into())),
            }
            repeats += 1;
        }
    }
}

/// How long a server that is too busy asks to wait before the same request is sent again.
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
        for has_named_own_pods in [false, true] {
            let mut received = Received {
                has_named_own_pods,
                ..Received::default()
            };
            let own = r#"spec.nodeSelector: matches node "a", which this server runs on"#;
            let printed = [own, "other", "other"].map(|text| received.add_warning(text));
            assert_eq!(
                (printed, received.warnings.len()),
                ([!has_named_own_pods, true, false], 2)
            );
        }
    }
}
