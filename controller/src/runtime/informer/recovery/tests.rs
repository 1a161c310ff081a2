use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use http::{Request, Response};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::Client;
use kube::client::Body;
use serde_json::json;
use tokio::time::{advance, sleep};
use tokio_util::sync::CancellationToken;

use super::*;
use crate::runtime::informer::Informer;

/// A server that answers 503 until `is_up`, and then lists nothing and ends each watch after a minute.
fn server(is_up: &Arc<AtomicBool>) -> Client {
    let is_up = Arc::clone(is_up);
    let service = tower::service_fn(move |request: Request<Body>| {
        let is_up = is_up.load(Ordering::SeqCst);
        async move {
            let query = request.uri().query().unwrap_or_default();
            let (code, body) = match (is_up, query.contains("watch=true")) {
                (false, _) => (503, json!({"kind": "Status", "status": "Failure", "code": 503})),
                (true, false) => (200, json!({"metadata": {"resourceVersion": "5"}, "items": []})),
                (true, true) => {
                    let quiet = futures_util::stream::once(async {
                        sleep(Duration::from_mins(1)).await;
                        Ok::<_, std::io::Error>(hyper::body::Frame::data(bytes::Bytes::new()))
                    });
                    let body = http_body_util::StreamBody::new(quiet);
                    return Response::builder().body(http_body_util::Either::Left(body));
                }
            };
            let body = http_body_util::Full::new(bytes::Bytes::from(body.to_string()));
            Response::builder()
                .status(code)
                .body(http_body_util::Either::Right(body))
        }
    });
    Client::new(service, "default")
}

#[tokio::test(start_paused = true)]
async fn the_first_success_after_an_outage_ends_the_backoff_of_all_watches_once() {
    let (recovery, is_up, cancel) = (
        Arc::<ServerRecovery>::default(),
        Arc::default(),
        CancellationToken::new(),
    );
    let returns = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&returns);
    recovery.on_return(move || _ = counted.fetch_add(1, Ordering::SeqCst));
    let mut stores = Vec::new();
    for _ in 0..5 {
        let (informer, store) = Informer::<ConfigMap>::new(|_| {});
        let informer = informer.of_server(&recovery, WatchImportance::Essential);
        tokio::spawn(informer.run_as(std::convert::identity, server(&is_up), cancel.clone()));
        stores.push(store);
        sleep(Duration::from_secs(1)).await;
    }
    sleep(Duration::from_secs(94)).await;
    is_up.store(true, Ordering::SeqCst);
    let back = Instant::now();
    recovery.returned().await;
    assert!(back.elapsed() <= Duration::from_secs(10), "{:?}", back.elapsed());
    sleep(Duration::from_millis(1)).await;
    assert!(
        stores
            .iter()
            .all(|store| store.is_synced() && store.failure().is_none())
    );
    sleep(Duration::from_mins(10)).await;
    assert_eq!(returns.load(Ordering::SeqCst), 1);
}

#[tokio::test(start_paused = true)]
async fn after_a_410_the_caches_are_current_when_each_kind_that_can_be_read_is() {
    let recovery = ServerRecovery::default();
    let [first, second, optional] = [
        WatchImportance::Essential,
        WatchImportance::Essential,
        WatchImportance::Optional,
    ]
    .map(|need| {
        let health = Arc::<WatchHealth>::default();
        health.failed("unavailable (503)".to_owned());
        recovery.add_watch(Arc::clone(&health), need);
        health
    });
    assert_eq!(recovery.catching_up(), None, "an outage alone changes no object");
    recovery.expired();
    first.delivered();
    advance(READY_GRACE).await;
    assert_eq!(recovery.catching_up(), Some(READY_GRACE));
    second.delivered();
    optional.listing();
    assert!(recovery.catching_up().is_some());
    optional.failed("forbidden (403)".to_owned());
    assert_eq!(recovery.catching_up(), None);
    first.failed("unavailable (503)".to_owned());
    assert_eq!(recovery.catching_up(), None, "that is another outage");
}

#[tokio::test(start_paused = true)]
async fn work_that_the_return_wakes_waits_for_a_410_that_follows_it() {
    let (recovery, health) = (ServerRecovery::default(), Arc::<WatchHealth>::default());
    recovery.add_watch(Arc::clone(&health), WatchImportance::Essential);
    recovery.unavailable();
    recovery.succeeded();
    let began = Instant::now();
    let relist = async {
        sleep(Duration::from_millis(100)).await;
        health.listing();
        recovery.expired();
        sleep(Duration::from_secs(5)).await;
        health.delivered();
    };
    let work = async {
        recovery.until_current().await;
        began.elapsed().as_secs()
    };
    assert_eq!(tokio::join!(work, relist).0, 5);
}
