use std::assert_matches;
use std::net::IpAddr;

use bytes::Bytes;
use drydock_drain::node_drain::deadlines::GAVE_UP_ANNOTATION;
use drydock_machinery::clock::ManualClock;
use http::{Request, StatusCode};
use http_body_util::Full;
use hyper::body::Body;
use jiff::Timestamp;
use serde_json::{Value, json};

use super::*;
use crate::cache::stores::Stores;
use crate::fixtures::{
    Received, ReceivedRequest, api_double, clock_at, context, empty_stores, failure, merge, not_found, pod,
    typed,
};
use crate::integrations::temporary_requests::EvictionAttempt;
use crate::runtime::informer::{Change, Store};
use crate::runtime::listener::Peer;

mod blocking;
mod defaults;
mod drains;
mod leaves_last;
mod outages;
mod own_pods;
mod relists;
mod rollout_job;
mod stuck_drains;
mod upkeep;

const OWN: &str = "system:serviceaccount:drydock-system:drydock-controller";
const LIFETIME: Duration = Duration::from_mins(15);

fn options() -> Options {
    Options {
        mode: Mode::All,
        deadline: None,
        unprotected_managers: Vec::new(),
        client_names: None,
        lifetime: LIFETIME,
        descheduler_lifetime: Duration::from_hours(2),
    }
}

/// The default responses of the API double. The controller's user is `OWN`, no pod exists, and writes succeed.
fn answers(request: &ReceivedRequest) -> (u16, Value) {
    match (request.method.as_str(), request.path.as_str()) {
        ("POST", path) if path.ends_with("selfsubjectreviews") => {
            (201, json!({"status": {"userInfo": {"username": OWN}}}))
        }
        ("GET", path)
            if ["nodes", "events", "nodemaintenances"]
                .iter()
                .any(|kind| path.ends_with(kind)) =>
        {
            (200, json!({"metadata": {}, "items": []}))
        }
        ("GET", _) => not_found(),
        ("PATCH", path) if path.contains("/nodes/") => (200, json!({"metadata": {}})),
        ("DELETE", _) => (200, json!({"kind": "Status", "status": "Success"})),
        _ => (200, request.body.clone()),
    }
}

/// Returns a bridge with these caches, the calls that the API double receives, and a clock that stands at the Unix epoch.
fn bridge(
    stores: Stores,
    respond: impl Fn(&ReceivedRequest) -> (u16, Value) + Send + Sync + 'static,
) -> (Bridge, Received, Arc<ManualClock>) {
    let clock = clock_at(0);
    let (clients, received) = api_double(respond);
    let context = context(stores, clients.clone(), &clock);
    (Bridge::new(context, clients, options()), received, clock)
}

/// Stores with the pod `web`, changed by a merge patch, and its request, if there is one.
fn stores(patch: &Value, request: Option<Value>) -> Stores {
    let mut stores = empty_stores();
    stores.pods = Store::synced_with(vec![pod(patch)]);
    stores.requests = Store::synced_with(request.map(typed).into_iter().collect());
    stores
}

fn intercepted() -> Value {
    json!({"metadata": {"annotations": {"evictionrequest.coordination.k8s.io/interceptors": "a.example.com"}}})
}

fn ready_and_intercepted() -> Value {
    let mut pod = intercepted();
    pod["status"] = json!({"conditions": [{"type": "Ready", "status": "True"}]});
    pod
}

/// An EvictionRequest for the pod `web`, changed by a merge patch.
fn request(patch: &Value) -> Value {
    let mut request = json!({
        "metadata": {
            "name": "uid-1", "namespace": "shop", "uid": "request-1", "resourceVersion": "7",
            "creationTimestamp": "1970-01-01T00:00:00Z",
        },
        "spec": {"target": {"pod": {"name": "web", "uid": "uid-1"}}, "requesters": [{"name": "other.example.com"}]},
        "status": {
            "targetInterceptors": [{"name": "a.example.com"}, {"name": "imperative-eviction.k8s.io"}],
            "activeInterceptors": ["a.example.com"],
        },
    });
    merge(&mut request, patch);
    request
}

fn asked_until(second: i64) -> Value {
    let until = Timestamp::from_second(second).unwrap().to_string();
    let annotation = json!({"by": "admin", "byName": ["admin"], "until": until}).to_string();
    json!({
        "metadata": {"annotations": {REQUESTER.annotation: annotation}},
        "spec": {"requesters": [{"name": REQUESTER.name}]},
    })
}

fn finished(type_: &str) -> Value {
    json!({"status": {"conditions": [{
        "type": type_, "status": "True", "reason": "X", "message": "", "lastTransitionTime": "1970-01-01T00:00:00Z",
    }]}})
}

impl Bridge {
    /// Answers a review, and lets its background writes run. Tokio's time is paused, so the sleep ends only once no task can run.
    async fn ask(&self, review: &EvictionReview) -> Result<Reply, ReviewError> {
        let reply = self.answer(review, Instant::now()).await;
        tokio::time::sleep(Duration::from_millis(1)).await;
        reply
    }
}

fn review(patch: &Value) -> EvictionReview {
    review::decode(&review::tests::body(patch)).unwrap()
}

/// The calls that the API double has received, as `METHOD LAST_PATH_SEGMENT`. Calls for nodes and `SelfSubjectReview`s are left
/// out.
fn calls(received: &Received) -> Vec<String> {
    let received = received.lock().unwrap();
    received
        .iter()
        .filter(|request| !["selfsubjectreviews", "nodes", "one"].contains(&request.last_segment()))
        .map(|request| format!("{} {}", request.method, request.last_segment()))
        .collect()
}

#[tokio::test(start_paused = true)]
async fn evictions_of_pods_without_interceptors_pass_without_a_call() {
    let (bridge, received, _) = bridge(stores(&json!({}), None), answers);
    let (outcome, answer) = bridge.ask(&review(&json!({}))).await.unwrap();
    assert_eq!(
        (outcome, answer),
        ("no_interceptors", Answer::Allow { warning: None })
    );
    assert!(received.lock().unwrap().is_empty());
}

#[tokio::test(start_paused = true)]
async fn the_probe_of_the_leader_is_allowed_with_a_warning_and_that_of_doctor_is_rejected() {
    let (bridge, _, _) = bridge(empty_stores(), answers);
    bridge.server.probe().await;
    let warning = Some(BRIDGE_PROBE_REPLY.to_owned());
    for (user, is_dry_run, expected) in [
        (OWN, true, Answer::Allow { warning }),
        (OWN, false, Answer::Allow { warning: None }),
        ("admin", true, Answer::Probed),
    ] {
        let probe = json!({"name": BRIDGE_PROBE_POD, "dryRun": is_dry_run, "userInfo": {"username": user}});
        let (_, answer) = bridge.ask(&review(&json!({"request": probe}))).await.unwrap();
        assert_eq!(answer, expected, "{probe}");
    }
    let probe =
        json!({"name": BRIDGE_PROBE_POD, "dryRun": true, "object": drydock_drain::self_test::probe()});
    let (_, answer) = bridge.ask(&review(&json!({"request": probe}))).await.unwrap();
    assert_eq!(answer, Answer::Probed);
}

#[tokio::test(start_paused = true)]
async fn evictions_of_intercepted_pods_become_requests() {
    let (bridge, received, _) = bridge(stores(&intercepted(), None), answers);
    let (outcome, answer) = bridge.ask(&review(&json!({}))).await.unwrap();
    assert_eq!(outcome, "waiting");
    let Answer::RetryLater { message, .. } = &answer else {
        panic!("{answer:?}")
    };
    assert!(
        message.starts_with("Eviction triggered evacuation: waiting for a.example.com"),
        "{message}"
    );
    assert_eq!(calls(&received), ["PATCH uid-1"]);
    let written = received.lock().unwrap().last().cloned().unwrap();
    assert!(
        written.query.contains("fieldManager=drydock-eviction-bridge"),
        "{}",
        written.query
    );
    assert_eq!(
        written.body["spec"],
        json!({
            "target": {"pod": {"name": "web", "uid": "uid-1"}}, "requesters": [{"name": "eviction-bridge.drydock"}],
        })
    );
    let annotation = written.body["metadata"]["annotations"][REQUESTER.annotation]
        .as_str()
        .unwrap();
    let annotation: Value = serde_json::from_str(annotation).unwrap();
    assert_eq!(
        annotation,
        json!({"by": "admin", "byName": ["admin"], "until": "1970-01-01T00:15:00Z"})
    );
}

#[tokio::test(start_paused = true)]
async fn own_evictions_and_dry_runs_write_nothing() {
    let (bridge, received, _) = bridge(stores(&intercepted(), None), answers);
    bridge.server.probe().await;
    let own = review(&json!({"request": {"userInfo": {"username": OWN}}}));
    assert_eq!(bridge.ask(&own).await.unwrap().0, "own");
    let (outcome, answer) = bridge
        .ask(&review(&json!({"request": {"dryRun": true}})))
        .await
        .unwrap();
    assert_eq!(outcome, "dry_run");
    assert_matches!(answer, Answer::Allow { warning: Some(warning) } if warning.contains("a.example.com"));
    assert_eq!(calls(&received), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn asking_again_writes_only_when_a_third_of_the_lifetime_is_over() {
    let (bridge, received, clock) = bridge(stores(&intercepted(), Some(request(&asked_until(900)))), answers);
    for (advance, expected) in [(0, 0), (300, 0), (1, 1)] {
        clock.advance(Duration::from_secs(advance));
        let (outcome, _) = bridge.ask(&review(&json!({}))).await.unwrap();
        assert_eq!((outcome, calls(&received).len()), ("waiting", expected));
    }
}

#[tokio::test(start_paused = true)]
async fn the_descheduler_has_more_time() {
    let (bridge, received, _) = bridge(stores(&intercepted(), Some(request(&asked_until(900)))), answers);
    let patch = json!({"request": {"object": {"metadata": {"annotations": {"requested-by": "sigs.k8s.io/descheduler"}}}}});
    let (_, answer) = bridge.ask(&review(&patch)).await.unwrap();
    assert_matches!(&answer, Answer::RetryLater { message } if message.contains("triggered evacuation"));
    let written = received.lock().unwrap().last().cloned().unwrap();
    let annotation = written.body["metadata"]["annotations"][REQUESTER.annotation].to_string();
    assert!(annotation.contains("1970-01-01T02:00:00Z"), "{annotation}");
}

#[test]
fn a_request_outlives_the_longest_pause_of_the_evictor_of_kubernetes() {
    let review = review(&json!({"request": {"userInfo": {"username": "system:kube-controller-manager"}}}));
    assert!(options().lifetime_of(&review) * 2 / 3 > Duration::from_mins(11));
}

#[tokio::test(start_paused = true)]
async fn requests_of_others_are_joined_unless_they_cannot_be_canceled() {
    let forbidden = json!({"status": {"evictionRequestCancellationPolicy": "Forbid"}});
    for (patch, is_joined) in [(json!({}), true), (forbidden.clone(), false)] {
        let (bridge, received, _) = bridge(stores(&intercepted(), Some(request(&patch))), answers);
        let (outcome, _) = bridge.ask(&review(&json!({}))).await.unwrap();
        assert_eq!(outcome, "waiting");
        assert_eq!(calls(&received), ["PATCH uid-1"]);
        assert_eq!(
            last_body(&received)["spec"].get("requesters").is_some(),
            is_joined
        );
    }
    let (bridge, _, clock) = bridge(stores(&intercepted(), Some(request(&forbidden))), |request| {
        if request.method == "PATCH" {
            unavailable()
        } else {
            answers(request)
        }
    });
    for _ in 0..2 {
        assert_eq!(outcome(&bridge, &json!({})).await, "waiting");
        clock.advance(Duration::from_mins(2));
    }
}

#[tokio::test(start_paused = true)]
async fn requests_that_ended_without_the_pod_are_replaced() {
    let (bridge, received, _) = bridge(
        stores(&intercepted(), Some(request(&finished("Canceled")))),
        answers,
    );
    let (outcome, _) = bridge.ask(&review(&json!({}))).await.unwrap();
    assert_eq!(outcome, "waiting");
    assert_eq!(calls(&received), ["DELETE uid-1", "PATCH uid-1"]);
    let deleted = received.lock().unwrap()[1].body.clone();
    assert_eq!(
        deleted,
        json!({"preconditions": {"uid": "request-1", "resourceVersion": "7"}})
    );
}

#[tokio::test(start_paused = true)]
async fn a_pod_that_returned_after_its_eviction_gets_a_new_request() {
    let mut alive = json!({"metadata": {"name": "web", "namespace": "shop", "uid": "uid-1"}, "spec": {"nodeName": "one"}});
    merge(&mut alive, &intercepted());
    let mut terminating = alive.clone();
    terminating["metadata"]["deletionTimestamp"] = json!("1970-01-01T00:00:00Z");
    for (age, read, is_dry_run, expected) in [
        (61, (200, alive.clone()), false, "waiting"),
        (61, (200, alive.clone()), true, "dry_run"),
        (59, (200, alive), false, "done"),
        (61, (200, terminating), false, "not_applicable"),
        (61, not_found(), false, "absent"),
        (
            61,
            failure(500, "InternalError", "down", json!({})),
            false,
            "refused",
        ),
    ] {
        let stores = stores(&intercepted(), Some(request(&finished("Evicted"))));
        let (bridge, received, clock) = bridge(stores, move |call| match call.last_segment() {
            "web" => read.clone(),
            _ => answers(call),
        });
        clock.advance(Duration::from_secs(age));
        let review = review(&json!({"request": {"dryRun": is_dry_run}}));
        assert_eq!(bridge.ask(&review).await.unwrap().0, expected);
        let writes: &[&str] = if expected == "waiting" {
            &["DELETE uid-1", "PATCH uid-1"]
        } else {
            &[]
        };
        assert_eq!(calls(&received)[1..], *writes, "{expected}");
    }
}

#[tokio::test(start_paused = true)]
async fn evictions_pass_when_the_interceptors_are_done() {
    let done = json!({"status": {"processedInterceptors": ["a.example.com"], "activeInterceptors": ["imperative-eviction.k8s.io"]}});
    let mut expiring = asked_until(60);
    merge(&mut expiring, &done);
    for (patch, expected) in [
        (done, vec!["GET web"]),
        (expiring, vec!["GET web", "PATCH uid-1"]),
    ] {
        let (bridge, received, _) =
            bridge(
                stores(&intercepted(), Some(request(&patch))),
                |request| match request.last_segment() {
                    "web" => (
                        200,
                        json!({"metadata": {"name": "web", "namespace": "shop", "uid": "uid-1"}}),
                    ),
                    _ => answers(request),
                },
            );
        assert_eq!(outcome(&bridge, &json!({})).await, "done");
        assert_eq!(calls(&received), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn the_host_is_asked_for_pods_that_the_watch_may_not_have_delivered() {
    let terminating = json!({"metadata": {"deletionTimestamp": "1970-01-01T00:00:00Z"}});
    let absent = json!({"metadata": {"name": "other"}});
    for patch in [terminating, absent] {
        let (bridge, received, _) = bridge(stores(&patch, None), answers);
        assert_eq!(bridge.ask(&review(&json!({}))).await.unwrap().0, "absent");
        assert_eq!(calls(&received), ["GET web"]);
    }
    // A StatefulSet has recreated the pod with a new UID, and the cache still has the old pod.
    let (bridge, received, _) = bridge(stores(&intercepted(), None), |request| {
        match request.method.as_str() {
            "GET" => {
                let mut pod = json!({
                    "metadata": {"name": "web", "namespace": "shop", "uid": "uid-2"}, "status": {"phase": "Running"},
                });
                merge(&mut pod, &intercepted());
                (200, pod)
            }
            _ => answers(request),
        }
    });
    let patch = json!({"request": {"object": {"deleteOptions": {"preconditions": {"uid": "uid-2"}}}}});
    assert_eq!(bridge.ask(&review(&patch)).await.unwrap().0, "waiting");
    assert_eq!(calls(&received), ["GET web", "PATCH uid-2"]);
}

#[tokio::test(start_paused = true)]
async fn too_many_interceptors_are_told_and_never_requested() {
    let list: Vec<_> = (0..16).map(|index| format!("i{index}.example.com")).collect();
    let patch = json!({"metadata": {"annotations": {"evictionrequest.coordination.k8s.io/interceptors": list.join(",")}}});
    let (bridge, received, _) = bridge(stores(&patch, None), answers);
    let (outcome, answer) = bridge.ask(&review(&json!({}))).await.unwrap();
    assert_eq!(outcome, "refused");
    assert_matches!(&answer, Answer::RetryLater { message, .. } if message.contains("16 interceptors") && !message.contains("triggered"));
    assert_eq!(calls(&received), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn each_pod_is_waited_for_by_itself() {
    let other = json!({"metadata": {"name": "other", "uid": "uid-2"}});
    let mut of_other = intercepted();
    merge(&mut of_other, &other);
    let mut stores = stores(&intercepted(), None);
    stores.pods = Store::synced_with(vec![pod(&intercepted()), pod(&of_other)]);
    let (bridge, _, clock) = bridge(stores, |request| match request.method.as_str() {
        // An admission policy denies the EvictionRequest of the pod `other` every time.
        "PATCH" if request.last_segment() == "uid-2" => failure(422, "Invalid", "denied", json!({})),
        "PATCH" => failure(503, "ServiceUnavailable", "away", json!({})),
        _ => answers(request),
    });
    let of_other = review(&json!({"request": {"name": "other"}}));
    assert_eq!(bridge.ask(&of_other).await.unwrap().0, "refused");
    clock.advance(Duration::from_secs(59));
    assert_eq!(bridge.ask(&of_other).await.unwrap().0, "refused");
    clock.advance(Duration::from_secs(1));
    assert!(bridge.ask(&of_other).await.is_err());
    assert_eq!(bridge.ask(&review(&json!({}))).await.unwrap().0, "refused");
}

#[tokio::test(start_paused = true)]
async fn a_request_that_is_held_after_its_end_holds_its_pod_for_a_minute() {
    let deleted = json!({"metadata": {
        "deletionTimestamp": "1970-01-01T00:00:00Z", "finalizers": ["other.example.com/keep"],
    }});
    for state in [finished("Canceled"), json!({})] {
        let mut patch = deleted.clone();
        merge(&mut patch, &state);
        let (bridge, received, clock) = bridge(stores(&intercepted(), Some(request(&patch))), answers);
        clock.advance(Duration::from_secs(59));
        assert_eq!(bridge.ask(&review(&json!({}))).await.unwrap().0, "refused");
        clock.advance(Duration::from_secs(1));
        let failed = bridge.ask(&review(&json!({}))).await.unwrap_err();
        assert_matches!(failed, ReviewError::StuckOnFinalizers, "{failed}");
        assert_eq!(calls(&received), [""; 0]);
    }
}

/// A body that never comes to its end.
struct Endless;

impl Body for Endless {
    type Data = Bytes;
    type Error = !;

    fn poll_frame(
        self: std::pin::Pin<&mut Self>,
        _: &mut std::task::Context<'_>,
    ) -> std::task::Poll<Option<Result<hyper::body::Frame<Bytes>, Self::Error>>> {
        std::task::Poll::Pending
    }
}

#[tokio::test(start_paused = true)]
async fn slow_posts_of_one_address_leave_permits_for_others() {
    let (bridge, _, _) = bridge(stores(&json!({}), None), answers);
    let bridge = Arc::new(bridge);
    let peer = |last| Peer {
        address: IpAddr::from([10, 0, 0, last]),
        certificate_name: None,
    };
    for _ in 0..1000 {
        let (bridge, peer) = (Arc::clone(&bridge), peer(1));
        tokio::spawn(async move {
            bridge
                .respond(Request::post(PATH).body(Endless).unwrap(), &peer)
                .await
        });
    }
    tokio::task::yield_now().await;
    let began = tokio::time::Instant::now();
    let body = Full::<Bytes>::from(review::tests::body(&json!({})));
    let answered = bridge
        .respond(Request::post(PATH).body(body).unwrap(), &peer(2))
        .await;
    assert_eq!(
        (answered.status(), began.elapsed()),
        (StatusCode::OK, Duration::ZERO)
    );
    // A client that sends its body too slowly gets a 504.
    let slow = bridge
        .respond(Request::post(PATH).body(Endless).unwrap(), &peer(3))
        .await;
    assert_eq!(slow.status(), StatusCode::GATEWAY_TIMEOUT);
}

#[tokio::test(start_paused = true)]
async fn nothing_is_answered_before_the_initial_lists() {
    let (_, unsynced) = crate::cache::stores::Informers::new();
    let (bridge, _, _) = bridge(unsynced, answers);
    let failed = bridge.ask(&review(&json!({}))).await.unwrap_err();
    assert_eq!(failed.status(), StatusCode::SERVICE_UNAVAILABLE);
}

#[tokio::test(start_paused = true)]
async fn clients_are_authenticated_where_an_authority_is_configured() {
    let (mut bridge, _, _) = bridge(empty_stores(), answers);
    let peer = |name: Option<&str>| Peer {
        address: IpAddr::from([10, 0, 0, 1]),
        certificate_name: name.map(str::to_owned),
    };
    assert!(bridge.authorize_client(&peer(None)).is_ok());
    bridge.options.client_names = Some(Vec::new());
    let refused = bridge.authorize_client(&peer(None)).unwrap_err();
    assert_eq!(refused.status(), StatusCode::UNAUTHORIZED);
    assert!(bridge.authorize_client(&peer(Some("any"))).is_ok());
    bridge.options.client_names = Some(vec!["kube-apiserver".to_owned()]);
    assert!(bridge.authorize_client(&peer(Some("kube-apiserver"))).is_ok());
    let refused = bridge.authorize_client(&peer(Some("any"))).unwrap_err();
    assert_eq!(refused.status(), StatusCode::FORBIDDEN);
    for (names, accepts_nameless) in [
        (&[][..], true),
        (&[""], true),
        (&["a"], false),
        (&["a", ""], false),
    ] {
        bridge.options.client_names = Some(names.iter().map(|name| (*name).to_owned()).collect());
        assert_eq!(bridge.authorize_client(&peer(Some(""))).is_ok(), accepts_nameless);
        assert!(bridge.authorize_client(&peer(Some("a"))).is_ok(), "{names:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn writes_are_limited() {
    let (bridge, received, _) = bridge(stores(&intercepted(), None), answers);
    while bridge.writer.rate.take(Timestamp::UNIX_EPOCH) {}
    assert_eq!(bridge.ask(&review(&json!({}))).await.unwrap().0, "throttled");
    assert_eq!(calls(&received), [""; 0]);
}

fn last_body(received: &Received) -> Value {
    received.lock().unwrap().last().unwrap().body.clone()
}

fn unavailable() -> (u16, Value) {
    failure(503, "ServiceUnavailable", "unavailable", json!({}))
}

/// The outcome of a review whose `request` is changed by a merge patch.
async fn outcome(bridge: &Bridge, patch: &Value) -> &'static str {
    bridge.ask(&review(&json!({ "request": patch }))).await.unwrap().0
}

#[tokio::test(start_paused = true)]
async fn a_caller_without_a_certificate_cannot_shorten_the_grace_period_of_the_request() {
    for (is_authenticated, stored, sent, written) in [
        (false, None, Some(600), Some(json!(600))),
        (false, None, Some(30), Some(json!(30))),
        (false, None, Some(29), None),
        (false, Some(600), Some(1), Some(Value::Null)),
        (true, None, Some(0), Some(json!(1))),
        (true, None, Some(-5), Some(json!(1))),
        (true, Some(600), Some(600), None),
        (true, Some(5), None, Some(Value::Null)),
    ] {
        let mut existing = request(&asked_until(900));
        existing["spec"]["requesters"][0]["gracePeriodSeconds"] = json!(stored);
        let (mut bridge, received, _) = bridge(stores(&intercepted(), Some(existing)), answers);
        bridge.options.client_names = is_authenticated.then(Vec::new);
        outcome(
            &bridge,
            &json!({"object": {"deleteOptions": {"gracePeriodSeconds": sent}}}),
        )
        .await;
        let body = patch_of(&received, "uid-1");
        assert_eq!(
            body.map(|body| body["spec"]["requesters"][0]["gracePeriodSeconds"].clone()),
            written,
            "{stored:?} {sent:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn faulty_annotations_keep_a_pod_protected() {
    let list = "evictionrequest.coordination.k8s.io/interceptors";
    for (key, value) in [
        (list, " a.example.com b.example.com"),
        (list, "???"),
        (list, "mine.k8s.io"),
        ("evictionrequest.coordination.k8s.io/interceptor", "a.example.com"),
        (
            "interceptor.evictionrequest.coordination.k8s.io/priority_a.example.com",
            "high",
        ),
    ] {
        let patch = json!({"metadata": {"annotations": {key: value}}});
        let (bridge, received, _) = bridge(stores(&patch, None), answers);
        assert_eq!(outcome(&bridge, &json!({})).await, "waiting", "{patch}");
        assert_eq!(calls(&received), ["PATCH uid-1"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_pod_whose_group_is_not_known_yet_stays_protected() {
    let mut patch = intercepted();
    patch["spec"] = json!({"schedulingGroup": {"podGroupName": "unknown"}});
    let (bridge, _, _) = bridge(stores(&patch, None), answers);
    assert_eq!(outcome(&bridge, &json!({})).await, "waiting");
}

/// A bridge that still caches the pod that `admin` has evicted, while kube-apiserver has a new pod of that name on a node with
/// this spec. With `None`, reading the node fails.
fn after_recreation(node: Option<Value>) -> (Bridge, Arc<ManualClock>) {
    let mut evicted = request(&asked_until(900));
    merge(&mut evicted, &finished("Evicted"));
    let mut successor = json!({"metadata": {"name": "web", "namespace": "shop", "uid": "uid-2"}, "spec": {"nodeName": "two"}});
    merge(&mut successor, &intercepted());
    let (bridge, _, clock) = bridge(
        stores(&intercepted(), Some(evicted.clone())),
        move |request| match (request.last_segment(), &node) {
            ("web", _) => (200, successor.clone()),
            ("nodes", Some(spec)) => (200, json!({"metadata": {}, "items": [{"spec": spec}]})),
            ("nodes", None) => unavailable(),
            _ => answers(request),
        },
    );
    bridge.retries.observe(&Change {
        old: None,
        new: Some(Arc::new(typed(evicted))),
    });
    (bridge, clock)
}

#[tokio::test(start_paused = true)]
async fn a_retry_by_name_does_not_evict_the_successor() {
    let (bridge, clock) = after_recreation(Some(json!({})));
    for new_eviction in [
        json!({"userInfo": {"username": "other"}}),
        json!({"object": {"deleteOptions": {"preconditions": {"uid": "uid-2"}}}}),
        json!({"object": {"metadata": {"annotations": {"requested-by": "sigs.k8s.io/descheduler"}}}}),
    ] {
        assert_eq!(outcome(&bridge, &new_eviction).await, "waiting", "{new_eviction}");
    }
    for (seconds, expected) in [(0, "evicted"), (59, "evicted"), (1, "waiting")] {
        clock.advance(Duration::from_secs(seconds));
        assert_eq!(outcome(&bridge, &json!({})).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_drain_of_the_next_node_is_not_told_that_the_successor_is_gone() {
    for (node, expected) in [
        (Some(json!({"unschedulable": true})), "waiting"),
        (None, "refused"),
    ] {
        assert_eq!(outcome(&after_recreation(node).0, &json!({})).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_second_caller_is_recorded_and_does_not_shorten_the_lifetime() {
    let (bridge, received, _) = bridge(stores(&intercepted(), Some(request(&asked_until(7200)))), answers);
    outcome(&bridge, &json!({"userInfo": {"username": "other"}})).await;
    let asked = written(&received).unwrap();
    assert_eq!(asked.by_name, ["admin", "other"]);
    assert_eq!(asked.until.as_second(), 7200);
}

/// The body of the last patch of the object with this name.
fn patch_of(received: &Received, name: &str) -> Option<Value> {
    let received = received.lock().unwrap();
    let mut patches = received.iter().rev();
    let patch = patches.find(|one| one.method == "PATCH" && one.last_segment() == name)?;
    Some(patch.body.clone())
}

/// The eviction attempt that the bridge last wrote to the EvictionRequest of the pod `web`.
fn written(received: &Received) -> Option<EvictionAttempt> {
    REQUESTER.recorded_attempt(&typed(patch_of(received, "uid-1")?))
}

#[tokio::test(start_paused = true)]
async fn only_a_rejected_attempt_confirms_that_the_caller_accepts_a_failure() {
    for (processed, expected) in [(json!([]), Some("surge")), (json!(["a.example.com"]), None)] {
        let mut failed = request(&asked_until(60));
        failed["metadata"]["annotations"][GAVE_UP_ANNOTATION] = json!("surge");
        failed["status"]["processedInterceptors"] = processed;
        let (bridge, received, _) = bridge(stores(&intercepted(), Some(failed)), |request| {
            match request.last_segment() {
                "web" => (
                    200,
                    json!({"metadata": {"name": "web", "namespace": "shop", "uid": "uid-1"}}),
                ),
                _ => answers(request),
            }
        });
        outcome(&bridge, &json!({})).await;
        assert_eq!(
            written(&received).unwrap().deadlines.asked_after.as_deref(),
            expected
        );
    }
}

/// The outcome of an eviction of `web` on a node with this spec, while the bridge has an EvictionRequest, changed by `patch`, for
/// another pod of the same StatefulSet.
async fn beside_a_sibling(node: Value, is_cached: bool, patch: &Value, caller: &Value) -> &'static str {
    let owner = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "web", "uid": "set", "controller": true});
    let mut member = ready_and_intercepted();
    merge(
        &mut member,
        &json!({"metadata": {"ownerReferences": [owner], "labels": {"app": "web"}}}),
    );
    let mut stores = stores(&member, None);
    merge(
        &mut member,
        &json!({"metadata": {"name": "web-2", "uid": "uid-2"}}),
    );
    stores.pods.put(pod(&member));
    stores.nodes = Store::synced_with(vec![typed(json!({"metadata": {"name": "one"}, "spec": node}))]);
    let mut other = request(&asked_until(900));
    let target = json!({"pod": {"name": "web-2", "uid": "uid-2"}});
    merge(
        &mut other,
        &json!({"metadata": {"name": "uid-2"}, "spec": {"target": target}}),
    );
    merge(&mut other, patch);
    if is_cached {
        stores.requests.put(typed(other.clone()));
    }
    let (bridge, received, _) = bridge(stores, move |request| match request.last_segment() {
        "evictionrequests" => (200, json!({"metadata": {}, "items": [other]})),
        _ => answers(request),
    });
    let (outcome, answer) = bridge.ask(&review(caller)).await.unwrap();
    let Answer::RetryLater { message } = answer else {
        panic!("{answer:?}")
    };
    let is_requested = calls(&received).contains(&"PATCH uid-1".to_owned());
    assert_eq!(is_requested, outcome == "waiting");
    assert_eq!(message.contains("web-2"), !is_requested, "{message}");
    outcome
}

#[tokio::test(start_paused = true)]
async fn one_pod_of_a_workload_is_requested_at_a_time_also_when_the_cache_lags() {
    let none = json!({});
    for is_cached in [true, false] {
        assert_eq!(
            beside_a_sibling(json!({}), is_cached, &none, &none).await,
            "throttled"
        );
        let canceled = finished("Canceled");
        assert_eq!(
            beside_a_sibling(json!({}), is_cached, &canceled, &none).await,
            "waiting"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn drains_and_the_descheduler_request_all_pods_of_a_workload_at_once() {
    let none = json!({});
    let tainted = |key: &str| json!({"taints": [{"key": key, "effect": "NoSchedule"}]});
    for node in [
        json!({"unschedulable": true}),
        tainted("ToBeDeletedByClusterAutoscaler"),
        tainted("karpenter.sh/disrupted"),
    ] {
        assert_eq!(beside_a_sibling(node, true, &none, &none).await, "waiting");
    }
    let vpa = json!({"request": {"userInfo": {"username": "system:serviceaccount:kube-system:vpa-updater"}}});
    let cordoned = json!({"unschedulable": true});
    assert_eq!(beside_a_sibling(cordoned, true, &none, &vpa).await, "throttled");
    let descheduler = json!({"request": {"object": {"metadata": {"annotations": {"requested-by": "sigs.k8s.io/descheduler"}}}}});
    assert_eq!(
        beside_a_sibling(json!({}), true, &none, &descheduler).await,
        "waiting"
    );
}

#[tokio::test(start_paused = true)]
async fn the_replica_sets_of_one_owner_are_one_workload() {
    let owner = |kind: &str, name: &str| json!([{"apiVersion": "v1", "kind": kind, "name": name, "uid": name, "controller": true}]);
    let member = |name: &str, uid: &str, set: &str| {
        let mut member = ready_and_intercepted();
        let metadata = json!({"name": name, "uid": uid, "ownerReferences": owner("ReplicaSet", set)});
        merge(&mut member, &json!({ "metadata": metadata }));
        member
    };
    let set = |name: &str, rollout: &str| {
        let metadata = json!({"name": name, "namespace": "shop", "uid": name, "ownerReferences": owner("Rollout", rollout)});
        typed(json!({"metadata": metadata, "spec": {"selector": {}}}))
    };
    for (rollout, expected) in [("web", "throttled"), ("other", "waiting")] {
        let mut other = request(&asked_until(900));
        merge(&mut other, &json!({"metadata": {"name": "uid-2"}}));
        let stores = stores(&member("web", "uid-1", "stable"), Some(other));
        stores.pods.put(pod(&member("web-2", "uid-2", "canary")));
        stores.nodes.put(typed(json!({"metadata": {"name": "one"}})));
        let (bridge, _, _) = bridge(stores, answers);
        let sets = Store::synced_with(vec![set("stable", "web"), set("canary", rollout)]);
        bridge.writer.replica_sets.set(sets).unwrap();
        assert_eq!(outcome(&bridge, &json!({})).await, expected);
    }
}
