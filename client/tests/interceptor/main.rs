//! The interceptor SDK against an API double, in simulated time. The cluster suite runs it against the real server.
#![cfg(test)]
#![cfg(feature = "sdk")]

mod server;

use std::future::{pending, ready};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use drydock_client::evictionrequest::{
    BLOCKING_ANNOTATION, EVICTION_BRIDGE_REQUESTER, MAX_MESSAGE_BYTES, RESTORED_ANNOTATION,
};
use drydock_client::interceptor::{self, BoxError, End, Feed, Turn};
use drydock_client::reason::Reason;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use kube::Api;
use serde_json::{Value, json};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use self::server::{NAME, Server};

async fn advance(seconds: u64) {
    tokio::time::sleep(Duration::from_secs(seconds)).await;
}

/// A call of the interceptor's function, which returns the message that the test sends.
type Call = (Turn, oneshot::Sender<String>);

#[derive(Clone, Default)]
struct Calls(Arc<Mutex<Vec<Call>>>);

impl Calls {
    fn function(&self) -> impl Fn(Turn) -> BoxFuture<'static, Result<String, BoxError>> + use<> {
        let calls = self.clone();
        move |turn| {
            let (complete, message) = oneshot::channel();
            calls.0.lock().unwrap().push((turn, complete));
            async { Ok(message.await?) }.boxed()
        }
    }

    async fn next(&self) -> Option<Call> {
        advance(5).await;
        self.0.lock().unwrap().pop()
    }
}

fn spawn<Fut>(
    server: &Server,
    feed: &Feed,
    intercept: impl Fn(Turn) -> Fut + Send + Sync + 'static,
) -> JoinHandle<()>
where
    Fut: Future<Output = Result<String, BoxError>> + Send + 'static,
{
    let (server, feed, client) = (server.clone(), feed.clone(), server.client());
    tokio::spawn(async move {
        feed.run(client, Some(Arc::new(move || server.now())), intercept)
            .await;
    })
}

/// An interceptor whose turn it is in the request `a`.
fn started() -> (Server, Feed, Calls) {
    let (server, feed, calls) = (Server::new(), Feed::new(NAME), Calls::default());
    feed.observe(&server.create("a"));
    spawn(&server, &feed, calls.function());
    (server, feed, calls)
}

fn with_condition(type_: &str) -> Value {
    json!({"status": {"conditions": [{
        "type": type_, "status": "True", "reason": "Any", "message": "", "lastTransitionTime": "1970-01-01T00:00:00Z",
    }]}})
}

fn endings() -> [(Value, End); 8] {
    let time = "1970-01-01T00:00:00Z";
    let completed = json!([{"name": NAME, "completionTime": time}]);
    [
        (json!({"spec": {"requesters": []}}), End::Canceled),
        (with_condition("Canceled"), End::Canceled),
        (json!({"metadata": {"deletionTimestamp": time}}), End::Canceled),
        (json!({"metadata": {"uid": "second"}}), End::Canceled),
        (with_condition("Evicted"), End::PodGone),
        (
            json!({"status": {"activeInterceptors": ["next.example.com"]}}),
            End::Skipped,
        ),
        (json!({"status": {"interceptors": completed}}), End::Skipped),
        (
            json!({"metadata": {"annotations": {RESTORED_ANNOTATION: time}}}),
            End::Stopped,
        ),
    ]
}

#[tokio::test(start_paused = true)]
async fn thousands_of_turns_that_complete_at_once_cost_one_write_each() {
    let (server, feed) = (Server::new(), Feed::new(NAME));
    for number in 0..3000 {
        feed.observe(&server.create(&number.to_string()));
    }
    spawn(&server, &feed, |turn| {
        turn.progress("Checking.");
        ready(Ok("Nothing to do.".to_owned()))
    });
    advance(600).await;
    assert_eq!(server.state().writes.len(), 3000);
    assert_eq!(server.state().most_in_flight, 16);
    assert_eq!(server.entry("2999")["message"], "Nothing to do.");
    assert!(server.entry("2999")["completionTime"].is_string());
}

#[tokio::test(start_paused = true)]
async fn a_waiting_turn_sends_heartbeats_and_repeats_no_message() {
    let (server, feed) = (Server::new(), Feed::new(NAME));
    feed.observe(&server.create("a"));
    spawn(&server, &feed, |turn| async move {
        turn.expect_finish(turn.now() - Duration::from_secs(5));
        for _ in 0..1000 {
            turn.progress("Waiting.");
            advance(1).await;
        }
        pending().await
    });
    advance(3590).await;
    assert_eq!(server.state().writes.len(), 20);
    assert_eq!(server.state().invalid_writes, 0);
    assert_eq!(server.entry("a")["heartbeatTime"], "1970-01-01T00:57:01Z");
}

#[tokio::test(start_paused = true)]
async fn reports_are_coalesced_truncated_and_keep_other_conditions() {
    let (server, _, calls) = started();
    let (turn, complete) = calls.next().await.unwrap();
    for percent in 0..=100 {
        turn.progress(format!("{percent} %"));
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    advance(5).await;
    assert_eq!(server.entry("a")["message"], "100 %");
    assert_eq!(server.state().writes.len(), 3);

    let other = with_condition("Other");
    server.change("a", &other);
    turn.blocked(Reason::ReplacementNotReady, "Not ready.");
    advance(5).await;
    let condition = &server.status("a")["conditions"][1];
    assert_eq!(condition["type"], "InterceptorBlocked");
    assert_eq!(condition["reason"], "ReplacementNotReady");
    assert_eq!(condition["message"], "Not ready.");
    for (reason, written) in [
        ("NoShardTarget", "NoShardTarget"),
        ("no target", "InterceptorBlocked"),
    ] {
        turn.blocked(reason, "No node has room.");
        advance(5).await;
        assert_eq!(server.status("a")["conditions"][1]["reason"], written);
    }

    complete.send("€".repeat(MAX_MESSAGE_BYTES)).unwrap();
    assert_eq!(turn.ended().await, End::Completed);
    assert_eq!(server.entry("a")["message"], "€".repeat(MAX_MESSAGE_BYTES / 3));
    assert_eq!(server.status("a")["conditions"], other["status"]["conditions"]);
    assert_eq!(server.state().invalid_writes, 0);
}

#[tokio::test(start_paused = true)]
async fn a_blocking_interceptor_outlasts_the_deadline_of_the_bridge() {
    let (server, feed, calls) = started();
    let (turn, _complete) = calls.next().await.unwrap();
    let [soon, late] = [60, 3600].map(|seconds| server.now() + Duration::from_secs(seconds));
    let requesters = json!([{"name": EVICTION_BRIDGE_REQUESTER, "deadline": soon}, {"name": "a.example.com", "deadline": late}]);
    for (blocking, expected) in [("other".to_owned(), soon), (format!("other,{NAME}"), late)] {
        let change = json!({"metadata": {"annotations": {BLOCKING_ANNOTATION: blocking}}, "spec": {"requesters": requesters}});
        feed.observe(&server.change("a", &change));
        advance(1).await;
        assert_eq!(turn.deadline(), Some(expected), "{blocking}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_end_of_a_turn_drops_its_future() {
    for (change, end) in endings() {
        let (server, feed, calls) = started();
        let (turn, complete) = calls.next().await.unwrap();
        feed.observe(&server.change("a", &change));
        let is_replaced = change["metadata"]["uid"].is_string();
        assert_eq!(calls.next().await.is_some(), is_replaced, "{change}");
        assert_eq!(turn.ended().now_or_never(), Some(end), "{change}");
        assert!(complete.is_closed(), "{change}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_fence_finds_an_end_that_the_watch_has_not_delivered() {
    for (change, end) in endings() {
        let (server, _, calls) = started();
        let (turn, _complete) = calls.next().await.unwrap();
        server.change("a", &change);
        assert_eq!(turn.fence().await, Err(end), "{change}");
        assert_eq!(server.state().writes.len(), 1, "{change}");
    }
    let (server, _, calls) = started();
    let (turn, _complete) = calls.next().await.unwrap();
    server.state().requests.clear();
    assert_eq!(turn.fence().await, Err(End::Canceled));
}

#[tokio::test(start_paused = true)]
async fn a_fence_after_an_outage_waits_for_no_backoff() {
    let (server, _, calls) = started();
    let (turn, _complete) = calls.next().await.unwrap();
    server.state().outage = Some(503);
    turn.progress("Waiting.");
    advance(20).await;
    server.state().outage = None;
    let fenced = tokio::time::timeout(Duration::from_secs(1), turn.fence()).await;
    assert_eq!(fenced, Ok(Ok(())));
}

#[tokio::test(start_paused = true)]
async fn forbidding_returns_only_when_it_is_stored() {
    for code in [403, 404, 409, 429, 503] {
        let (server, _, calls) = started();
        let (turn, _complete) = calls.next().await.unwrap();
        server.state().outage = Some(code);
        let mut forbidding = Box::pin(turn.forbid_cancellation());
        let waited = tokio::time::timeout(Duration::from_mins(5), &mut forbidding).await;
        assert!(waited.is_err(), "{code}");
        server.state().outage = None;
        assert_eq!(forbidding.await, Ok(()));
        assert_eq!(server.status("a")["evictionRequestCancellationPolicy"], "Forbid");
        turn.allow_cancellation().await.unwrap();
        assert_eq!(server.status("a")["evictionRequestCancellationPolicy"], "Allow");
    }
}

#[tokio::test(start_paused = true)]
async fn late_events_do_not_repeat_a_completed_turn() {
    let (server, feed, calls) = started();
    let (turn, complete) = calls.next().await.unwrap();
    complete.send("Done.".to_owned()).unwrap();
    turn.ended().await;
    let events = server.state().writes.clone();
    for event in events {
        feed.observe(&event);
        assert!(calls.next().await.is_none());
    }
}

#[tokio::test(start_paused = true)]
async fn errors_and_panics_are_reported_and_retried_with_backoff() {
    for (panics, cause) in [(false, "disk full"), (true, "the interceptor panicked")] {
        let (server, feed, attempts) = (Server::new(), Feed::new(NAME), AtomicUsize::new(0));
        feed.observe(&server.create("a"));
        spawn(&server, &feed, move |_| {
            match attempts.fetch_add(1, Ordering::Relaxed) {
                0..5 if panics => panic!("a bug"),
                0..5 => ready(Err(cause.into())),
                _ => ready(Ok("Done.".to_owned())),
            }
        });
        advance(30).await;
        assert_eq!(
            server.entry("a")["message"],
            format!("Retrying after an error: {cause}")
        );
        assert!(server.entry("a")["completionTime"].is_null());
        advance(2).await;
        assert!(server.entry("a")["completionTime"].is_string());
    }
}

#[tokio::test(start_paused = true)]
async fn a_stopped_turn_is_resumed_with_its_report() {
    let (server, feed, calls) = (Server::new(), Feed::new(NAME), Calls::default());
    feed.observe(&server.create("a"));
    let running = spawn(&server, &feed, calls.function());
    let (first, _complete) = calls.next().await.unwrap();
    first.blocked(Reason::ReplacementNotReady, "Not ready.");
    first.forbid_cancellation().await.unwrap();
    running.abort();
    assert_eq!(first.ended().await, End::Stopped);
    let before = server.status("a");

    spawn(&server, &feed, calls.function());
    let (second, _complete) = calls.next().await.unwrap();
    second.fence().await.unwrap();
    assert!(second.is_resumed() && !first.is_resumed());
    assert_eq!(server.status("a"), before);
}

#[tokio::test(start_paused = true)]
async fn run_learns_the_servers_time_and_notices_deletions_between_lists() {
    let (server, calls) = (Server::new(), Calls::default());
    server.create("a");
    let (function, stored) = (calls.function(), server.clone());
    tokio::spawn(interceptor::run(Api::all(server.client()), NAME, move |turn| {
        turn.progress(format!("after {} write", stored.state().writes.len()));
        function(turn)
    }));
    let (turn, _complete) = calls.next().await.unwrap();
    assert!(calls.next().await.is_none());
    assert_eq!(
        server.entry("a")["message"],
        "after 1 write",
        "the fence comes first"
    );
    advance(200).await;
    assert_eq!(server.state().invalid_writes, 1);
    assert_ne!(server.entry("a")["heartbeatTime"], server.entry("a")["startTime"]);
    assert_eq!(turn.ended().now_or_never(), None);
    server.state().requests.clear();
    advance(60).await;
    assert_eq!(turn.ended().now_or_never(), Some(End::Canceled));
}

#[tokio::test(start_paused = true)]
async fn run_fails_without_permission_and_outlasts_an_outage() {
    for (code, failure) in [(401, Some(401)), (403, Some(403)), (404, None), (503, None)] {
        let server = Server::new();
        server.state().outage = Some(code);
        let running = interceptor::run(Api::all(server.client()), NAME, |_| pending());
        let ended = tokio::time::timeout(Duration::from_mins(10), running).await;
        assert_eq!(ended.ok().and_then(|ended| ended.unwrap_err().code()), failure);
    }
}
