//! Tracks whether the watch of a kind works. A watch that cannot be opened is retried for ever, and its cache goes stale
//! meanwhile. Without this tracking, a leader with a stale cache would look healthy and do nothing.
//!
//! A server whose store was emptied, or restored from a backup, may accept a watch from a resource version that it has not
//! reached, and deliver nothing. So before a watch is resumed, [`observed_client`] asks the server for its current resource
//! version. For kube-apiserver's behavior, see `Cacher.Watch` in
//! <https://github.com/kubernetes/kubernetes/blob/v1.37.2/staging/src/k8s.io/apiserver/pkg/storage/cacher/cacher.go>.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use drydock_connect::objects::{self, is_unavailable};
use futures_util::FutureExt as _;
use http::{Request, Response};
use kube::Client;
use kube::client::Body;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::runtime::api::CALL_DEADLINE;
use crate::runtime::sync::lock;

/// How long a watch may fail before its cache counts as stale. A restart of an API server usually takes less time.
pub(crate) const READY_GRACE: Duration = Duration::from_secs(10);
/// How long a watch must be open without an error to count as working although nothing was delivered.
const STABLE_AFTER: Duration = Duration::from_secs(5);
/// Within this time after it is opened, a watch is assumed to have delivered the events that it missed, or to have ended with
/// 410.
pub(crate) const RESUME_TIME: Duration = Duration::from_secs(1);
/// The longest pause between two attempts to list or watch while the server is unavailable.
pub(crate) const LONGEST_PAUSE_IN_OUTAGE: Duration = Duration::from_secs(10);
/// How long it takes to know whether a retry has worked, after a watch has found the server unavailable. This covers the longest
/// pause before the retry, and the time until the new watch counts as working.
pub(crate) const RETRY_WINDOW: Duration =
    Duration::from_secs(LONGEST_PAUSE_IN_OUTAGE.as_secs() + STABLE_AFTER.as_secs() + 1);
/// How long a server may take to send the response headers of a list or a new watch. A resumed watch gets [`CALL_DEADLINE`].
const OPEN_DEADLINE: Duration = Duration::from_mins(1);
/// How long the body of one page of a list may take. By default kube-apiserver times out sooner, but a proxy may not.
const PAGE_DEADLINE: Duration = Duration::from_secs(90);
/// How long the process waits for the first list of a kind that it can work without, while an overloaded server or its load
/// balancer rejects the requests.
const OVERLOAD_GRACE: Duration = Duration::from_mins(2);

/// The server did not respond to a list or a watch in time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("no response from the API within {} s", .0.as_secs())]
struct NoResponse(Duration);

/// The current failure of a watch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WatchFailure {
    /// How long the watch has been failing.
    pub lasting: Duration,
    /// The last error.
    pub cause: String,
}

/// The state of the watch of one kind.
#[derive(Debug, Default)]
pub struct WatchHealth(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The time of the first error since the watch last worked, and the message of the latest error.
    failing: Option<(Instant, String)>,
    /// Since when a watch is open without an error.
    open_since: Option<Instant>,
    /// Whether a list or watch request is waiting for its response.
    is_opening: bool,
    /// The HTTP status code of the latest error.
    last_code: Option<u16>,
    was_delivered: bool,
    /// Whether any list or watch has got a 403.
    was_forbidden: bool,
    /// When the first list was complete, if errors came before it.
    listed_late_at: Option<Instant>,
    /// The time of the last error that further retries are unlikely to cure. See [`WatchHealth::is_overdue`].
    overdue_at: Option<Instant>,
    list: Option<ListProgress>,
    last_error: Option<Instant>,
    server: ServerContact,
    /// When `WatchHealth::reviewed` was first called after the watch began to fail, or after its list last made progress.
    reviewed_at: Option<Instant>,
}

/// The progress of an unfinished list, across all attempts at it.
#[derive(Debug)]
struct ListProgress {
    /// How many objects the current attempt has received; `None` after that attempt has failed.
    received: Option<usize>,
    /// The most objects that any attempt has received, and when. An attempt that gets no further does not count as progress.
    best_progress: (usize, Instant),
    has_failed: bool,
}

#[derive(Debug, Default, Clone, Copy)]
enum ServerContact {
    #[default]
    AlwaysAvailable,
    Unavailable,
    BackSince(Instant),
}

impl State {
    fn failing(&self, now: Instant) -> Option<&(Instant, String)> {
        self.failing.as_ref().filter(|_| !self.is_stable(now))
    }

    /// During a list, the time of that list's last progress. Otherwise the time since which the watch has been failing, if it
    /// fails.
    fn stalled_since(&self, now: Instant) -> Option<Instant> {
        let progress = self.list.as_ref().map(|list| list.best_progress.1);
        progress.or_else(|| Some(self.failing(now)?.0))
    }

    fn answered(&mut self) {
        self.is_opening = false;
        if matches!(self.server, ServerContact::Unavailable) {
            self.server = ServerContact::BackSince(Instant::now());
        }
    }

    /// Whether the watch has been open without an error for `STABLE_AFTER`. False during a list: a streamed list is an open watch
    /// too, but the cache stays stale until that list ends.
    fn is_stable(&self, now: Instant) -> bool {
        self.list.is_none()
            && self
                .open_since
                .is_some_and(|since| now.duration_since(since) >= STABLE_AFTER)
    }
}

impl WatchHealth {
    /// Records that the server accepted the watch. The server may still end the watch at once.
    pub fn opened(&self) {
        let now = Instant::now();
        let mut state = lock(&self.0);
        // Clear an old failure if the previous watch then stayed open long enough to count as working, but delivered no event.
        // Watches are reopened every few minutes, and resetting `open_since` below would otherwise revive that failure.
        if state.is_stable(now) {
            state.failing = None;
        }
        state.open_since = Some(now);
        state.answered();
    }

    /// Records that the watch has delivered a change or a complete list.
    pub fn delivered(&self) {
        let mut state = lock(&self.0);
        if !state.was_delivered && state.last_error.is_some() {
            state.listed_late_at = Some(Instant::now());
        }
        (state.failing, state.was_delivered, state.list) = (None, true, None);
        state.answered();
    }

    /// Records that a list has begun, or is about to.
    pub fn listing(&self) {
        let (now, mut state) = (Instant::now(), lock(&self.0));
        let best_progress = (0, state.stalled_since(now).unwrap_or(now));
        let list = state.list.get_or_insert(ListProgress {
            received: None,
            best_progress,
            has_failed: false,
        });
        list.received = Some(0);
    }

    /// Records that the list in progress has delivered an object.
    pub fn received(&self) {
        let mut state = lock(&self.0);
        state.answered();
        if let Some(ListProgress {
            received: Some(count),
            best_progress,
            ..
        }) = &mut state.list
        {
            *count += 1;
            if *count > best_progress.0 {
                *best_progress = (*count, Instant::now());
            }
        }
    }

    /// Whether a list is being received, or is about to begin.
    pub fn is_listing(&self) -> bool {
        lock(&self.0)
            .list
            .as_ref()
            .is_some_and(|list| list.received.is_some())
    }

    /// Whether a list is being received or is about to begin, and no attempt at it has failed.
    pub fn is_listing_without_error(&self) -> bool {
        lock(&self.0).list.as_ref().is_some_and(|list| !list.has_failed)
    }

    /// Whether the cache is up to date, apart from the usual lag of a watch. Also true before the informer has started.
    pub fn is_current(&self) -> bool {
        let state = lock(&self.0);
        let has_resumed = state.open_since.map(|since| since.elapsed() >= RESUME_TIME);
        state.list.is_none() && !state.is_opening && has_resumed.unwrap_or(state.failing.is_none())
    }

    /// How long the server has been responding since its last outage, or `Duration::MAX` if it has had none. `None` if the last
    /// attempt found the server unavailable.
    pub fn answered_for(&self) -> Option<Duration> {
        match lock(&self.0).server {
            ServerContact::AlwaysAvailable => Some(Duration::MAX),
            ServerContact::Unavailable => None,
            ServerContact::BackSince(at) => Some(at.elapsed()),
        }
    }

    /// Records a call to a route that a controller has registered, such as an admission webhook. The call is taken as a sign that
    /// kube-apiserver is running, even if this process cannot reach it.
    pub fn reviewed(&self) {
        let (now, mut state) = (Instant::now(), lock(&self.0));
        if state.reviewed_at < state.stalled_since(now) {
            state.reviewed_at = Some(now);
        }
    }

    /// The time since `reviewed` was first called during the watch's current failure. During a list, whether or not the watch is
    /// failing, the first call after the list's last progress counts instead.
    pub fn reviewed_for(&self) -> Option<Duration> {
        let state = lock(&self.0);
        let since = state.stalled_since(Instant::now())?;
        state.reviewed_at.filter(|at| *at >= since).map(|at| at.elapsed())
    }

    /// Whether the watch has been [stalled](Self::stall) for `bound`, and a further attempt has failed since then. An attempt
    /// that hangs counts as failed once `bound` plus `RETRY_WINDOW` has passed.
    pub fn still_fails_after(&self, bound: Duration) -> bool {
        let Some(WatchFailure { lasting, .. }) = self.stall() else {
            return false;
        };
        let quiet = lock(&self.0).last_error.map_or(lasting, |at| at.elapsed());
        lasting.saturating_sub(quiet.min(RETRY_WINDOW)) >= bound
    }

    /// Whether the watch has ever delivered a change or a complete list.
    pub fn has_delivered(&self) -> bool {
        lock(&self.0).was_delivered
    }

    /// Records that a list or a watch has failed.
    pub fn failed(&self, cause: String) {
        self.fail(cause, READY_GRACE);
    }

    /// Records an error. Once errors have lasted for `grace`, the first list is [overdue](Self::is_overdue).
    fn fail(&self, cause: String, grace: Duration) {
        let now = Instant::now();
        let mut state = lock(&self.0);
        let since = state.failing(now).map_or(now, |(since, _)| *since);
        (state.failing, state.last_code) = (Some((since, cause)), None);
        (state.open_since, state.is_opening, state.last_error) = (None, false, Some(now));
        if let Some(list) = &mut state.list {
            (list.received, list.has_failed) = (None, true);
        }
        if now.duration_since(since) >= grace {
            state.overdue_at = Some(now);
        }
    }

    /// Records that a list or a watch has failed. `code` is the error's HTTP status code, if it has one.
    pub fn failed_with(&self, code: Option<u16>, cause: String) {
        let grace = match code {
            Some(403 | 404) => Duration::ZERO,
            Some(429 | 502..=504) => OVERLOAD_GRACE,
            _ => READY_GRACE,
        };
        self.fail(cause, grace);
        let mut state = lock(&self.0);
        state.was_forbidden |= code == Some(403);
        state.last_code = code;
        if is_unavailable(code) {
            state.server = ServerContact::Unavailable;
        } else {
            state.answered();
        }
    }

    /// Whether the first list has got a 403, and has not succeeded since.
    pub fn is_first_list_forbidden(&self) -> bool {
        let state = lock(&self.0);
        state.was_forbidden && !state.was_delivered
    }

    /// When the first list was complete, if errors came before it.
    pub fn listed_late_at(&self) -> Option<Instant> {
        lock(&self.0).listed_late_at
    }

    /// Whether the first list is no longer worth waiting for, because the kind is forbidden or not served, or its list has been
    /// failing for some time.
    ///
    /// Only an error after `outage_end` can make the list overdue, since an outage of the server may have caused the earlier
    /// ones.
    pub fn is_overdue(&self, outage_end: Option<Instant>) -> bool {
        lock(&self.0).overdue_at > outage_end
    }

    /// Like [`failure`](Self::failure), but during a list the time counts from the list's last progress. A list that has made no
    /// progress for `READY_GRACE` is reported even without an error.
    pub fn stall(&self) -> Option<WatchFailure> {
        let (now, state) = (Instant::now(), lock(&self.0));
        let lasting = now.duration_since(state.stalled_since(now)?);
        let cause = match state.failing(now) {
            Some((_, cause)) => cause.clone(),
            None if lasting >= READY_GRACE => "its list makes no progress".to_owned(),
            None => return None,
        };
        Some(WatchFailure { lasting, cause })
    }

    /// Whether the watch is failing, and its latest error is a 403.
    pub fn is_forbidden(&self) -> bool {
        let state = lock(&self.0);
        state.failing(Instant::now()).is_some() && state.last_code == Some(403)
    }

    /// The current failure; `None` while the watch works.
    pub fn failure(&self) -> Option<WatchFailure> {
        let now = Instant::now();
        let state = lock(&self.0);
        let (since, cause) = state.failing(now)?;
        Some(WatchFailure {
            lasting: now.duration_since(*since),
            cause: cause.clone(),
        })
    }
}

/// A client for the lists and watches of one kind. It reports each successful start of a watch to `health` and `opened`.
///
/// The headers of each response have a deadline, so that a server that accepts connections and never responds counts as
/// unavailable. If a watch asks for a resource version that the server has not reached, this client answers it with a 410 event,
/// which causes a relist.
pub(crate) fn observed_client(
    client: Client,
    health: Arc<WatchHealth>,
    opened: impl Fn() + Clone + Send + 'static,
) -> Client {
    let service = tower::service_fn(move |request: Request<Body>| {
        let (client, health, opened) = (client.clone(), Arc::clone(&health), opened.clone());
        async move {
            let query = request.uri().query().unwrap_or_default();
            let is_watch = is_watch(query);
            let from = resumed_from(query).filter(|_| is_watch);
            let path = request.uri().path().to_owned();
            lock(&health.0).is_opening = true;
            let response = match from {
                Some(from) if within(CALL_DEADLINE, is_behind(&client, &path, from).map(Ok)).await? => {
                    gone("the server has gone back to an earlier state")
                }
                Some(_) => within(CALL_DEADLINE, client.send(request)).await?,
                None => within(OPEN_DEADLINE, client.send(request)).await?,
            };
            if !is_watch {
                let (head, body) = response.into_parts();
                let page = within(PAGE_DEADLINE, body.collect_bytes()).await?;
                return kube::Result::<_>::Ok(Response::from_parts(head, Body::from(page)));
            }
            if response.status().is_success() {
                health.opened();
                opened();
            }
            Ok(response)
        }
    });
    Client::new(service, "default")
}

async fn within<T>(limit: Duration, response: impl Future<Output = kube::Result<T>>) -> kube::Result<T> {
    let response = tokio::time::timeout(limit, response).await;
    response.map_err(|_| kube::Error::Service(Box::new(NoResponse(limit))))?
}

/// Whether a request with this query begins a watch.
fn is_watch(query: &str) -> bool {
    query.split('&').any(|parameter| parameter == "watch=true")
}

/// The resource version that a watch resumes from; `None` if the watch starts from scratch.
fn resumed_from(query: &str) -> Option<u64> {
    let version = query
        .split('&')
        .find_map(|parameter| parameter.strip_prefix("resourceVersion="))?;
    version.parse().ok().filter(|version| *version > 0)
}

/// Whether the server reports an older resource version than `version`. `false` if this check fails, since the watch that follows
/// reports any error of the server.
async fn is_behind(client: &Client, path: &str, version: u64) -> bool {
    let Ok(request) = Request::get(format!("{path}?limit=1")).body(Vec::new()) else {
        return false;
    };
    let newest = objects::request::<Value>(client, request)
        .await
        .ok()
        .and_then(|list| {
            let newest = list.pointer("/metadata/resourceVersion")?.as_str()?;
            newest.parse::<u64>().ok()
        });
    let is_behind = newest.is_some_and(|newest| newest < version);
    if is_behind {
        tracing::warn!(
            path,
            version,
            newest,
            "the server has gone back to an earlier state; listing anew"
        );
    }
    is_behind
}

/// A watch response whose only event is a 410 error, which makes the watcher relist.
fn gone(message: &str) -> Response<Body> {
    let event = json!({"type": "ERROR", "object": {
        "kind": "Status", "apiVersion": "v1", "status": "Failure", "code": 410, "reason": "Expired",
        "message": message,
    }});
    Response::new(Body::from(format!("{event}\n").into_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::silent_api;

    async fn advance(seconds: u64) {
        tokio::time::advance(Duration::from_secs(seconds)).await;
    }

    fn lasting(health: &WatchHealth) -> Option<u64> {
        health.failure().map(|failure| failure.lasting.as_secs())
    }

    #[tokio::test(start_paused = true)]
    async fn renewing_a_quiet_watch_does_not_bring_back_an_old_failure() {
        let health = WatchHealth::default();
        health.failed("connection refused".to_owned());
        health.opened();
        tokio::time::advance(Duration::from_secs(290)).await;
        health.opened();
        assert_eq!(health.failure(), None);
    }

    #[tokio::test(start_paused = true)]
    async fn watch_fails_from_its_first_error_until_something_is_delivered() {
        let health = WatchHealth::default();
        assert_eq!(lasting(&health), None);
        health.failed("forbidden (403)".to_owned());
        advance(30).await;
        health.failed("unauthorized (401)".to_owned());
        assert_eq!(lasting(&health), Some(30));
        assert_eq!(health.failure().unwrap().cause, "unauthorized (401)");
        health.delivered();
        assert_eq!(lasting(&health), None);
        health.failed("again".to_owned());
        assert_eq!(lasting(&health), Some(0), "it worked in between");
    }

    #[tokio::test(start_paused = true)]
    async fn quiet_watch_works_when_it_stays_open() {
        let health = WatchHealth::default();
        health.failed("unavailable (503)".to_owned());
        advance(20).await;
        health.opened();
        advance(4).await;
        assert_eq!(lasting(&health), Some(24), "it may end at once");
        advance(1).await;
        assert_eq!(lasting(&health), None);
        health.failed("unavailable (503)".to_owned());
        assert_eq!(lasting(&health), Some(0));
    }

    #[tokio::test(start_paused = true)]
    async fn watch_that_is_accepted_and_ended_again_and_again_fails() {
        let health = WatchHealth::default();
        for _ in 0..10 {
            health.opened();
            advance(1).await;
            health.failed("cannot be decoded".to_owned());
            advance(4).await;
        }
        assert_eq!(lasting(&health), Some(49));
    }

    #[tokio::test(start_paused = true)]
    async fn server_that_never_responds_fails_after_a_deadline() {
        let (silent, _) = silent_api();
        let health = Arc::new(WatchHealth::default());
        let client = observed_client(silent, Arc::clone(&health), || {});
        let request = Request::get("/api/v1/pods?&watch=true")
            .body(Body::empty())
            .unwrap();
        let error = client.send(request).await.unwrap_err();
        let error = std::error::Error::source(&error).unwrap().to_string();
        assert_eq!(error, "no response from the API within 60 s");
    }

    const RESUMED: &str = "/api/v1/pods?&watch=true&resourceVersion=5";

    async fn get(client: Client, uri: &str) -> kube::Result<Value> {
        let client = observed_client(client, Arc::default(), || {});
        let response = client.request(Request::get(uri).body(Vec::new()).unwrap());
        tokio::time::timeout(Duration::from_mins(2), response)
            .await
            .unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn no_lost_request_delays_the_resumption_of_a_watch_for_longer_than_a_call() {
        let ((silent, calls), start) = (silent_api(), Instant::now());
        get(silent, RESUMED).await.unwrap_err();
        assert_eq!(*lock(&calls), [start], "no watch begins unchecked");
        assert_eq!(start.elapsed(), CALL_DEADLINE);
    }

    #[tokio::test(start_paused = true)]
    async fn a_page_that_never_ends_fails() {
        let service = tower::service_fn(|_: Request<Body>| async {
            let frames = futures_util::stream::pending::<std::io::Result<hyper::body::Frame<bytes::Bytes>>>();
            Response::builder().body(http_body_util::StreamBody::new(frames))
        });
        get(Client::new(service, "default"), "/api/v1/pods")
            .await
            .unwrap_err();
    }

    #[tokio::test(start_paused = true)]
    async fn a_streamed_list_ends_a_failure_only_when_it_is_complete() {
        let health = WatchHealth::default();
        health.failed_with(Some(410), "too old".to_owned());
        health.opened();
        health.listing();
        advance(20).await;
        health.received();
        assert_eq!(lasting(&health), Some(20));
        assert_eq!(health.stall().unwrap().lasting, Duration::ZERO);
        health.delivered();
        assert_eq!(lasting(&health), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_first_list_is_waited_for_longer_under_overload() {
        for (code, seconds) in [
            (403, 0),
            (500, 10),
            (429, 120),
            (502, 120),
            (503, 120),
            (504, 120),
        ] {
            let health = WatchHealth::default();
            for second in 0..=seconds {
                health.failed_with(Some(code), "no".to_owned());
                assert_eq!(health.is_overdue(None), second == seconds, "{code} {second}");
                advance(1).await;
            }
        }
    }
}
