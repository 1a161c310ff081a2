//! Tests of the bridge while API calls are slow or fail, drydock-apiserver is unavailable, or the controller has no leader.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use drydock_drain::surge::DETACHED_KEY;
use http_body_util::BodyExt as _;

use super::drains::{all, at, cordoned, cordoned_by, node, replica, surging};
use super::*;
use crate::runtime::informer::Informer;
use crate::runtime::informer::recovery::WatchImportance;

/// Returns a bridge whose calls with this HTTP method take `delay`, the count of such calls that have ended, and its clock. Calls
/// to the path of the node `one` are not delayed.
pub(super) fn slow(
    stores: Stores,
    method: &'static str,
    delay: Duration,
) -> (Arc<Bridge>, Arc<AtomicUsize>, Arc<ManualClock>) {
    let (clock, ended, (fast, _)) = (clock_at(0), Arc::<AtomicUsize>::default(), api_double(answers));
    let counted = Arc::clone(&ended);
    let service = tower::service_fn(move |request: http::Request<kube::client::Body>| {
        let (fast, ended) = (fast.host.clone(), Arc::clone(&counted));
        async move {
            if request.method() == method && !request.uri().path().ends_with("/one") {
                tokio::time::sleep(delay).await;
                ended.fetch_add(1, Ordering::Relaxed);
            }
            fast.send(request).await
        }
    });
    let client = kube::Client::new(service, "default");
    let clients = Clients {
        host: client.clone(),
        drydock: client,
    };
    let mut bridge = Bridge::new(context(stores, clients.clone(), &clock), clients, options());
    bridge.options.mode = Mode::Drains;
    (Arc::new(bridge), ended, clock)
}

/// Posts a review for each of these pods at once, and asserts that all are answered within a second. Counts the responses by HTTP
/// status and by the code of the rejection, which is 0 if there is none.
async fn post(bridge: &Arc<Bridge>, pods: impl IntoIterator<Item = String>) -> BTreeMap<(u16, u64), usize> {
    let mut posts = tokio::task::JoinSet::new();
    for pod in pods {
        let bridge = Arc::clone(bridge);
        posts.spawn(async move {
            let peer = Peer {
                address: IpAddr::from([10, 0, 0, 1]),
                certificate_name: None,
            };
            let body = Full::<Bytes>::from(review::tests::body(&json!({"request": {"name": pod}})));
            let response = bridge
                .respond(Request::post(PATH).body(body).unwrap(), &peer)
                .await;
            let status = response.status().as_u16();
            let body = response.into_body().collect().await.unwrap().to_bytes();
            let body: Value = serde_json::from_slice(&body).unwrap_or_default();
            (
                status,
                body["response"]["status"]["code"].as_u64().unwrap_or_default(),
            )
        });
    }
    let (began, mut answers) = (Instant::now(), BTreeMap::new());
    for answer in posts.join_all().await {
        *answers.entry(answer).or_default() += 1;
    }
    assert!(began.elapsed() < Duration::from_secs(1), "{:?}", began.elapsed());
    answers
}

fn on_cordoned_node(stores: Stores) -> Stores {
    stores.nodes.put(typed(node(&cordoned())));
    stores
}

#[tokio::test(start_paused = true)]
async fn slow_writes_outlive_their_reviews_and_are_no_outage() {
    let (stores, names) = (on_cordoned_node(empty_stores()), || {
        (0..600).map(|number| format!("web-{number}"))
    });
    for name in names() {
        stores.pods.put(pod(&all(&[
            &intercepted(),
            &json!({"metadata": {"name": name, "uid": name}}),
        ])));
    }
    let (bridge, written, clock) = slow(stores, "PATCH", Duration::from_millis(1200));
    assert_eq!(post(&bridge, names()).await, [((200, 429), 600)].into());
    tokio::time::sleep(Duration::from_secs(15)).await;
    assert_eq!(written.load(Ordering::Relaxed), 600);
    clock.advance(Duration::from_mins(2));
    assert_eq!(post(&bridge, names()).await, [((200, 429), 600)].into());
}

#[tokio::test(start_paused = true)]
async fn the_descheduler_is_told_that_a_slow_write_is_an_eviction_in_progress() {
    let descheduler = json!({"requested-by": "sigs.k8s.io/descheduler"});
    for (annotations, has_failed_before, is_in_progress) in [
        (&descheduler, false, true),
        (&descheduler, true, true),
        (&json!({}), false, false),
        (&json!({}), true, false),
    ] {
        let stores = on_cordoned_node(stores(&intercepted(), None));
        let (bridge, _, _) = slow(stores, "PATCH", Duration::from_millis(1200));
        if has_failed_before {
            bridge
                .server
                .record_write("uid-1", Err(&crate::runtime::api::Error::Timeout(ANSWER_TIMEOUT)));
        }
        let asked = review(&json!({"request": {"object": {"metadata": {"annotations": annotations}}}}));
        let Ok((_, Answer::RetryLater { message })) = bridge.ask(&asked).await else {
            panic!("it waits")
        };
        assert_eq!(
            message.starts_with(verdict::IN_PROGRESS),
            is_in_progress,
            "{message}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_that_hangs_is_sent_once_and_counts_when_it_fails() {
    let (bridge, _, clock) = slow(
        on_cordoned_node(stores(&intercepted(), None)),
        "PATCH",
        Duration::from_hours(1),
    );
    let web = || vec!["web".to_owned(); 100];
    assert_eq!(post(&bridge, web()).await, [((200, 429), 100)].into());
    assert!(bridge.writer.is_writing("uid-1"));
    tokio::time::sleep(crate::runtime::api::CALL_DEADLINE).await;
    clock.advance(Duration::from_mins(1));
    assert_eq!(post(&bridge, web()).await, [((500, 0), 100)].into());
    let counted = bridge
        .context
        .stores
        .outcomes
        .take_admitted_eviction("uid-1", bridge.context.clock.now());
    assert_eq!(counted, Some(Outcome::BridgeFailed));
}

#[tokio::test(start_paused = true)]
async fn while_reads_are_slow_the_cache_decides_once_it_has_had_time_to_catch_up() {
    for (is_watched, lag) in [(true, 4), (false, 60)] {
        let stores = stores(&intercepted(), None);
        stores.nodes.put(typed(node(&json!({}))));
        if !is_watched {
            stores.nodes.health().failed("unavailable".to_owned());
        }
        let (bridge, _, clock) = slow(stores, "GET", Duration::from_secs(2));
        for (second, code) in [(0, 429), (lag - 1, 429), (lag, 0)] {
            clock.set(at(second));
            assert_eq!(
                post(&bridge, ["web".to_owned()]).await,
                [((200, code), 1)].into(),
                "{second}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_read_does_not_fail_a_drainer_that_never_retries() {
    let stores = stores(&intercepted(), None);
    stores.nodes.put(typed(node(&json!({}))));
    let (mut bridge, _, _) = slow(stores.clone(), "GET", Duration::from_secs(2));
    Arc::get_mut(&mut bridge).unwrap().options.unprotected_managers = vec!["python".to_owned()];
    let watch = async {
        tokio::time::sleep(Duration::from_millis(100)).await;
        stores.nodes.put(typed(node(&cordoned_by("python"))));
    };
    let caller = json!({});
    assert_eq!(tokio::join!(outcome(&bridge, &caller), watch).0, "unprotected");
}

/// A bridge for which drydock-apiserver has just gone down, and a flag that brings that server back.
pub(super) async fn without_server(stores: Stores) -> (Bridge, Arc<AtomicBool>, Arc<ManualClock>) {
    let is_back = Arc::<AtomicBool>::default();
    let switch = Arc::clone(&is_back);
    stores.requests.health().failed("unavailable".to_owned());
    let (bridge, _, clock) = bridge(on_cordoned_node(stores), move |request| {
        if request.path.contains("coordination.k8s.io") && !is_back.load(Ordering::Relaxed) {
            return unavailable();
        }
        answers(request)
    });
    bridge.server.probe().await;
    (bridge, switch, clock)
}

#[tokio::test(start_paused = true)]
async fn all_evictions_wait_the_same_minute_for_the_server_also_those_that_need_no_write() {
    for request in [None, Some(request(&asked_until(900)))] {
        let (bridge, is_back, clock) = without_server(stores(&intercepted(), request)).await;
        // The first review arrives only after 300 s, as if kube-apiserver had been down too.
        for second in [300, 359] {
            clock.set(at(second));
            bridge.server.probe().await;
            assert_eq!(outcome(&bridge, &json!({})).await, "refused");
        }
        clock.set(at(360));
        let failed = bridge.ask(&review(&json!({}))).await.unwrap_err();
        assert_eq!(failed.status(), StatusCode::INTERNAL_SERVER_ERROR);
        is_back.store(true, Ordering::Relaxed);
        bridge.server.probe().await;
        assert_eq!(outcome(&bridge, &json!({})).await, "waiting");
    }
}

#[tokio::test(start_paused = true)]
async fn evictions_wait_five_minutes_for_a_server_that_is_starting_on_another_node() {
    let crashes =
        json!({"status": {"containerStatuses": [{"state": {"waiting": {"reason": "CrashLoopBackOff"}}}]}});
    for (change, fail_open_timeout) in [
        (json!({}), 300),
        (json!({"spec": {"nodeName": null}}), 60),
        (json!({"spec": {"nodeName": "one"}}), 60),
        (json!({"metadata": {"namespace": "tenant"}}), 60),
        (crashes, 60),
    ] {
        let stores = stores(&intercepted(), None);
        let server = json!({
            "metadata": {"name": "server", "namespace": "drydock-system", "labels": {"app.kubernetes.io/name": "drydock-apiserver"}},
            "spec": {"nodeName": "two"},
        });
        stores.pods.put(pod(&all(&[&server, &change])));
        stores.nodes.put(typed(json!({"metadata": {"name": "two"}})));
        let (bridge, _, clock) = without_server(stores).await;
        for (second, waits) in [
            (0, true),
            (fail_open_timeout - 1, true),
            (fail_open_timeout, false),
        ] {
            clock.set(at(second));
            assert_eq!(
                bridge.ask(&review(&json!({}))).await.is_ok(),
                waits,
                "{change} {second}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_pods_of_kube_system_wait_half_a_minute_for_the_server() {
    let system = json!({"metadata": {"namespace": "kube-system"}});
    let (bridge, _, clock) = without_server(stores(&all(&[&intercepted(), &system]), None)).await;
    let eviction = review(&json!({"request": {"namespace": "kube-system"}}));
    for second in [100, 129] {
        clock.set(at(second));
        assert_eq!(bridge.ask(&eviction).await.unwrap().0, "refused");
    }
    clock.set(at(130));
    assert_eq!(
        bridge.ask(&eviction).await.unwrap().1,
        Answer::Allow { warning: None }
    );
}

/// A pod of a Deployment with two replicas. A surge has detached this pod from its ReplicaSet.
pub(super) fn detached(number: u8) -> Value {
    let record = json!({"replicaSet": "web-a", "replicaSetUid": "ReplicaSet", "replicas": 2, "requestUid": "request-1", "time": at(0)});
    let mark = json!({"metadata": {"annotations": {DETACHED_KEY: record.to_string()}}});
    all(&[&replica("Deployment", number, "one"), &mark])
}

#[tokio::test(start_paused = true)]
async fn without_the_server_each_ready_replacement_lets_one_detached_pod_without_a_hook_go() {
    for (replacements, has_hook, expected) in [
        (0, false, ["refused", "refused"]),
        (1, false, ["done", "refused"]),
        (2, false, ["done", "done"]),
        (2, true, ["refused", "done"]),
    ] {
        let first = if has_hook {
            request(&asked_until(900))
        } else {
            surging(1)
        };
        let stores = stores(&detached(1), Some(first));
        stores.pods.put(pod(&detached(2)));
        stores.requests.put(typed(surging(2)));
        for number in 0..replacements {
            stores.pods.put(pod(&replica("ReplicaSet", 3 + number, "two")));
        }
        let (bridge, _, _) = without_server(stores).await;
        let first = outcome(&bridge, &json!({})).await;
        let second = outcome(&bridge, &json!({"name": "web-2"})).await;
        assert_eq!([first, second], expected, "{replacements} {has_hook}");
    }
}

#[tokio::test(start_paused = true)]
async fn while_the_caches_catch_up_evictions_wait_until_the_list_stalls_also_those_that_seem_done() {
    let done = all(&[
        &asked_until(900),
        &json!({"status": {"processedInterceptors": ["a.example.com"]}}),
    ]);
    for (namespace, request) in [("shop", Some(request(&done))), ("kube-system", None)] {
        let web = all(&[&intercepted(), &json!({"metadata": {"namespace": namespace}})]);
        let stores = on_cordoned_node(stores(&web, request));
        let (informer, hooks) = Informer::<drydock_client::evictionhook::EvictionHook>::new(|_| {});
        drop(informer.of_server(&stores.servers.drydock, WatchImportance::Optional));
        hooks.health().listing();
        stores.servers.drydock.expired();
        let web = all(&[&json!({"metadata": {"name": "web", "uid": "uid-1"}}), &web]);
        let (bridge, _, clock) = bridge(stores, move |call| match call.last_segment() {
            "web" => (200, web.clone()),
            _ => answers(call),
        });
        let eviction = json!({"namespace": namespace});
        for pause in [50, 50, 50, 60].map(Duration::from_secs) {
            assert_eq!(outcome(&bridge, &eviction).await, "refused");
            hooks.health().received();
            clock.advance(pause);
            tokio::time::advance(pause).await;
        }
        assert!(bridge.ask(&review(&json!({"request": eviction}))).await.is_err());
        hooks.health().delivered();
        assert_ne!(outcome(&bridge, &eviction).await, "refused");
    }
}

#[tokio::test(start_paused = true)]
async fn without_the_server_a_mark_holds_karpenter_no_longer_than_the_bridge_would() {
    let mark =
        drydock_drain::autoscalers::karpenter::set_do_not_disrupt(&typed(json!({})), Some(at(0)), at(0));
    let marked = all(&[&detached(1), &json!({"metadata": {"annotations": mark}})]);
    for (replacements, second, expected) in [(0, 59, false), (0, 60, true), (2, 0, true)] {
        let stores = stores(&marked, Some(surging(1)));
        stores
            .nodes
            .put(typed(node(&drains::tainted(drains::KARPENTER, ""))));
        for number in 0..replacements {
            stores.pods.put(pod(&replica("ReplicaSet", 3 + number, "two")));
        }
        stores.requests.health().failed("unavailable".to_owned());
        let (bridge, received, clock) = bridge(stores, |call| match call.last_segment() {
            "nodemaintenances" => unavailable(),
            _ => answers(call),
        });
        bridge.server.probe().await;
        clock.set(at(second));
        bridge.release_annotated_pods().await;
        let patch = patch_of(&received, "web").unwrap_or_default();
        let removed =
            patch["metadata"]["annotations"].get(drydock_drain::autoscalers::karpenter::DO_NOT_DISRUPT);
        assert_eq!(removed == Some(&Value::Null), expected, "{replacements} {second}");
    }
}

#[tokio::test(start_paused = true)]
async fn evictions_pass_after_five_minutes_of_reviews_without_a_leader() {
    let (mut bridge, _, _) = bridge(on_cordoned_node(stores(&intercepted(), None)), answers);
    let fence = Arc::new(LeaseFence::closed());
    bridge.leaderless = LeaderlessTimer::new(Arc::clone(&fence));
    for _ in 0..2 {
        fence.saw_leader();
        // The first review comes just before kube-apiserver goes down for ten minutes.
        for (pause, expected) in [
            (2, Some("waiting")),
            (600, Some("waiting")),
            (299, Some("waiting")),
            (1, None),
        ] {
            tokio::time::advance(Duration::from_secs(pause)).await;
            let reply = bridge.ask(&review(&json!({}))).await;
            assert_eq!(reply.ok().map(|reply| reply.0), expected, "{pause}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_server_that_throttles_every_write_holds_evictions_for_five_minutes() {
    let (bridge, _, clock) = bridge(on_cordoned_node(stores(&intercepted(), None)), |_| {
        failure(429, "TooManyRequests", "later", json!({}))
    });
    for (second, waits) in [(0, true), (299, true), (300, false)] {
        clock.set(at(second));
        assert_eq!(bridge.ask(&review(&json!({}))).await.is_ok(), waits, "{second}");
    }
}

#[tokio::test(start_paused = true)]
async fn no_error_of_a_starting_kube_apiserver_says_that_a_pod_is_gone() {
    for (code, reason) in [(403, "Forbidden"), (404, "NotFound"), (500, "InternalError")] {
        let other = all(&[&intercepted(), &json!({"metadata": {"name": "other"}})]);
        let (bridge, _, _) = bridge(stores(&other, None), move |_| {
            failure(code, reason, "no", json!({}))
        });
        assert_eq!(outcome(&bridge, &json!({})).await, "refused", "{code}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_restart_of_the_server_does_not_cut_short_the_min_ready_seconds_of_a_replacement() {
    let stores = stores(&detached(1), Some(surging(1)));
    for number in [3, 4] {
        stores.pods.put(pod(&replica("ReplicaSet", number, "two")));
    }
    stores.min_ready.set("ReplicaSet", 30);
    let (bridge, _, clock) = without_server(stores).await;
    for (second, expected) in [(29, "refused"), (30, "done")] {
        clock.set(at(second));
        assert_eq!(outcome(&bridge, &json!({})).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn the_time_in_which_only_a_watch_has_failed_is_no_absence_of_the_server() {
    let (bridge, is_back, clock) = without_server(stores(&intercepted(), None)).await;
    for (pause, answers, expected) in [(0, true, "waiting"), (70, true, "waiting"), (2, false, "refused")] {
        clock.advance(Duration::from_secs(pause));
        tokio::time::advance(Duration::from_secs(pause)).await;
        is_back.store(answers, Ordering::Relaxed);
        bridge.server.probe().await;
        assert_eq!(outcome(&bridge, &json!({})).await, expected);
    }
}
