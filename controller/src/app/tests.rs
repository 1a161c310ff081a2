//! Tests that register all controllers together, against a fake API server.

mod odd_objects;

use std::collections::BTreeSet;
use std::time::Duration;

use drydock_client::evictionrequest::{DEPLOYMENT_INTERCEPTOR, HPA_INTERCEPTOR};
use drydock_client::nodemaintenance::STATUS_ANNOTATION;
use k8s_openapi::api::core::v1::ConfigMap;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use super::config::Config;
use crate::cache::stores::Cached;
use crate::controllers::evictionrequest::interceptors::InterceptorOrderer;
use crate::fixtures::{ReceivedRequest, api_double, clock_at, context, failure, registry, typed};
use crate::integrations::bridge;
use crate::integrations::descheduler::nominations;
use crate::registry::{Register, Registry};
use crate::runtime::api::Clients;
use crate::runtime::informer::watch_health::READY_GRACE;
use crate::runtime::work_queue::Outcome;

fn registered(clients: &Clients, flags: &[&str]) -> Registry {
    let arguments = ["drydock-controller"].iter().chain(flags).map(Into::into);
    let config = Config::from_arguments(arguments.collect(), |_| None).unwrap();
    let mut registry = registry(clients);
    config.controllers.register(&mut registry);
    registry
}

fn empty_list(_: &ReceivedRequest) -> (u16, Value) {
    (200, json!({"metadata": {"resourceVersion": "5"}, "items": []}))
}

/// The resources that a process with these flags watches.
async fn watched(flags: &[&str]) -> BTreeSet<String> {
    let (clients, received) = api_double(empty_list);
    let registry = registered(&clients, flags);
    let (stores, mut tasks) = (registry.context.stores.clone(), JoinSet::new());
    registry.start(&clients, &CancellationToken::new(), &mut tasks);
    stores.wait_until_synced().await;
    let received = received.lock().unwrap();
    let watches = received.iter().filter(|call| call.query.contains("watch=true"));
    watches.map(|call| call.last_segment().to_owned()).collect()
}

#[tokio::test(start_paused = true)]
async fn a_controller_that_is_off_watches_nothing() {
    let (off, on) = (watched(&["--surge=off"]).await, watched(&["--surge=all"]).await);
    for resource in [
        "deployments",
        "replicasets",
        "statefulsets",
        "horizontalpodautoscalers",
    ] {
        assert!(
            on.contains(resource) && !off.contains(resource),
            "{resource}: {on:?} {off:?}"
        );
    }
    let balanced = watched(&["--surge=off", "--balance", "--notice-taints=spot"]).await;
    assert!(balanced.difference(&off).eq(["deployments", "replicasets"]));
}

#[tokio::test]
async fn a_controller_that_is_off_serves_nothing() {
    let (clients, _) = api_double(empty_list);
    let paths = [bridge::PATH, nominations::PATH];
    let off = registered(&clients, &[]).secure_port;
    assert!(paths.iter().all(|path| off.route(path).is_none()));
    assert_eq!((off.client_authority, off.ready_grace.get()), (None, READY_GRACE));
    let flags = [
        "--descheduling",
        "--eviction-bridge",
        "--eviction-bridge-client-ca-file=ca.pem",
    ];
    let on = registered(&clients, &flags).secure_port;
    assert!(paths.iter().all(|path| on.route(path).is_some()));
    assert_eq!(
        (on.client_authority, on.ready_grace.get()),
        (Some("ca.pem".into()), bridge::READY_GRACE)
    );
}

#[tokio::test]
async fn the_self_test_needs_the_bridge_and_a_namespace() {
    let (clients, _) = api_double(empty_list);
    let loops = |flags: &[&str]| registered(&clients, flags).registrations.leading.len();
    for (bridge, namespace, added) in [(true, "default", 1), (true, "", 0), (false, "default", 0)] {
        let bridge = format!("--eviction-bridge={bridge}");
        let test = format!("--eviction-bridge-self-test-namespace={namespace}");
        assert_eq!(
            loops(&[&bridge, &test]),
            loops(&[&bridge]) + added,
            "{bridge} {test}"
        );
    }
}

impl Cached for ConfigMap {}

#[tokio::test(start_paused = true)]
async fn an_optional_watch_that_fails_is_reported_and_stops_nothing() {
    for (code, is_waited_for) in [(403, false), (404, false), (503, true)] {
        let (clients, _) = api_double(move |_| failure(code, "Failed", "no config maps", json!({})));
        let mut registry = registry(&clients);
        // Use stores that are already synced and that no informer fills, so that only the watch of config maps is awaited.
        let stores = crate::fixtures::empty_stores();
        registry.context = context(stores.clone(), clients.clone(), &clock_at(0));
        let [first, second] = [(); 2].map(|()| registry.watch::<ConfigMap>().store());
        assert_eq!(stores.unsynced(), ["configmaps"], "one watch for both");

        let (began, mut tasks) = (Instant::now(), JoinSet::new());
        registry.start(&clients, &CancellationToken::new(), &mut tasks);
        stores.wait_until_synced().await;
        assert_eq!(began.elapsed() >= READY_GRACE, is_waited_for, "{code}");
        let gives_up_lease = stores.watch_failed_for(Duration::from_mins(2));
        assert!(timeout(Duration::from_mins(5), gives_up_lease).await.is_err());
        assert_eq!(stores.not_ready(Duration::ZERO), None);
        assert_eq!(stores.failing_watches()[0].0, "configmaps");
        assert_eq!(first.unavailable(), Some(format!("no config maps ({code})")));
        assert_eq!(second.unavailable(), first.unavailable());
    }
}

fn request(conditions: &Value) -> Value {
    json!({
        "metadata": {"name": "uid-1", "namespace": "shop"},
        "spec": {"requesters": [{"name": "r.example.com"}, {"name": "descheduler.k8s.io"}]},
        "status": {
            "targetInterceptors": [{"name": "a.example.com"}, {"name": "b.example.com"}],
            "activeInterceptors": ["b.example.com"],
            "processedInterceptors": ["a.example.com"],
            "conditions": conditions,
        },
    })
}

#[tokio::test]
async fn objects_are_counted_at_a_scrape_and_finished_requests_are_not() {
    let finished = json!([{
        "type": "Evicted", "status": "True", "reason": "PodDeleted", "message": "",
        "lastTransitionTime": "1970-01-01T00:00:00Z",
    }]);
    let mut second = request(&finished);
    second["metadata"]["name"] = json!("uid-2");
    let record = json!({"message": "Drained", "vanished": ["gone"]}).to_string();
    let context = registered(&api_double(empty_list).0, &[]).context;
    let stores = &context.stores;
    stores.requests.put(typed(request(&json!([]))));
    stores.requests.put(typed(second));
    stores.maintenances.put(typed(
        json!({"metadata": {"name": "m"}, "spec": {"stage": "Drain"}}),
    ));
    stores.nodes.put(typed(
        json!({"metadata": {"name": "one", "annotations": {STATUS_ANNOTATION: record}}}),
    ));
    stores.nodes.put(typed(json!({"metadata": {"name": "two"}})));
    let text = context.metrics.render();
    let (zeros, samples): (BTreeSet<_>, BTreeSet<_>) = text
        .lines()
        .filter(|line| line.contains('{') && !line.starts_with("workqueue"))
        .partition(|line| line.ends_with(" 0"));
    for zero in [
        "nodemaintenance_controller_blocked_since_seconds{maintenance=\"m\"} 0",
        // Counters must be exported while they are 0, or Prometheus would miss their first increment.
        "evictionrequest_controller_imperative_evictions{result=\"accepted\"} 0",
        "descheduling_nominations_total{outcome=\"Requested\"} 0",
        "pod_evacuations{requester=\"descheduler.k8s.io\"} 0",
    ] {
        assert!(zeros.contains(zero), "{zero} is not in {zeros:#?}");
    }
    assert_eq!(
        samples,
        BTreeSet::from([
            "evictionrequest_controller_active_interceptor{interceptor=\"b.example.com\"} 1",
            "evictionrequest_controller_processed_interceptor{interceptor=\"a.example.com\"} 1",
            "evictionrequest_controller_active_requester{requester=\"descheduler.k8s.io\"} 1",
            "evictionrequest_controller_active_requester{requester=\"r.example.com\"} 1",
            "evictionrequest_controller_pod_interceptors{interceptor=\"a.example.com\"} 1",
            "evictionrequest_controller_pod_interceptors{interceptor=\"b.example.com\"} 1",
            "evacuation_controller_active_evacuator{evacuator=\"b.example.com\"} 1",
            "evacuation_controller_active_instigator{instigator=\"descheduler.k8s.io\"} 1",
            "evacuation_controller_active_instigator{instigator=\"r.example.com\"} 1",
            "evacuation_controller_pod_evacuators{evacuator=\"a.example.com\"} 1",
            "evacuation_controller_pod_evacuators{evacuator=\"b.example.com\"} 1",
            "pod_evacuations_in_progress{requester=\"descheduler.k8s.io\"} 1",
            "nodemaintenance_controller_maintenances{stage=\"Drain\"} 1",
            "nodemaintenance_controller_nodes{drained=\"true\"} 1",
            "nodemaintenance_controller_held_nodes{cause=\"vanished\"} 1",
        ])
    );
}

#[tokio::test(start_paused = true)]
async fn an_interceptor_is_off_until_the_verb_intercept_is_granted() {
    let (grant, is_granted) = tokio::sync::watch::channel(false);
    let (clients, _) = api_double(move |call| {
        let access = &call.body["spec"]["resourceAttributes"];
        if access["verb"] != "intercept" {
            return (403, Value::Null);
        }
        let allowed = *is_granted.borrow() || access["name"] == HPA_INTERCEPTOR;
        (201, json!({"spec": {}, "status": {"allowed": allowed}}))
    });
    let mut registry = registered(&clients, &[]);
    let (orders, mut tasks) = (registry.shared::<InterceptorOrderer>(), JoinSet::new());
    registry.start(&clients, &CancellationToken::new(), &mut tasks);
    for is_off in [true, false] {
        // Let the background tasks do their work: the paused clock advances only when every task is idle.
        tokio::time::sleep(Duration::from_mins(1)).await;
        assert_eq!(orders.is_off(DEPLOYMENT_INTERCEPTOR), is_off);
        assert!(!orders.is_off(HPA_INTERCEPTOR));
        grant.send_replace(true);
    }
}

#[tokio::test]
async fn each_webhook_is_known_as_one() {
    let (clients, _) = api_double(empty_list);
    let has_webhook = |flag| {
        let flags = [flag, "--tls-cert-file=tls.crt", "--tls-private-key-file=tls.key"];
        registered(&clients, &flags).secure_port.has_webhook()
    };
    let flags = [
        "--eviction-bridge",
        "--daemonset-gate",
        "--preemption-bridge",
        "--balance",
    ];
    assert_eq!(flags.map(has_webhook), [true, true, true, false]);
}

#[tokio::test(start_paused = true)]
async fn workers_wait_behind_a_closed_fence_and_do_not_delay_a_shutdown_there() {
    let (clients, _) = api_double(empty_list);
    let (mut registry, cancel) = (registry(&clients), CancellationToken::new());
    let (queue, fence) = (registry.queue("test", |_: &u8| false), registry.fence.clone());
    let (sender, mut reconciled) = tokio::sync::mpsc::channel(2);
    registry.evicting_workers(1, queue.clone(), sender, |sender, key| async move {
        sender.send(key).await.unwrap();
        Outcome::Wait(None)
    });
    let (_, mut leading) = registry.start(&clients, &cancel, &mut JoinSet::new());
    let workers = tokio::spawn(leading.remove(0)(cancel.clone()));
    let minute = Duration::from_mins(1);
    fence.close();
    queue.add(1);
    assert!(timeout(minute, reconciled.recv()).await.is_err());
    fence.open_until(Instant::now() + minute);
    assert_eq!(timeout(minute, reconciled.recv()).await, Ok(Some(1)));
    fence.close();
    queue.add(2);
    assert!(timeout(minute, reconciled.recv()).await.is_err());
    cancel.cancel();
    timeout(Duration::from_secs(1), workers).await.unwrap().unwrap();
    assert!(reconciled.is_empty());
}
