//! Tests of how waiting commands handle failed polls. Times are measured on tokio's paused clock.

use std::assert_matches;
use std::sync::{Arc, Mutex};

use clap::Parser as _;
use k8s_openapi::api::core::v1::Node;
use kube::client::Body;
use serde_json::{Value, json};

use super::interrupt::within;
use super::*;
use crate::args::ParsedArgs;
use crate::args::selectors::nodes_by_name;
use crate::cluster::maintenance::until;
use crate::commands::dispatch;
use crate::connection::transport::{Settings, Transport};
use crate::error::ExitStatus;
use crate::terminal::same_cluster::SameCluster;
use crate::testing::mock;

/// A cluster in which nothing ever finishes.
fn stuck(uri: &http::Uri) -> (u16, Value) {
    let metadata = |name: &str| json!({"name": name, "namespace": "default", "uid": "u", "finalizers": [drydock_client::nodemaintenance::COMPLETION_FINALIZER]});
    let words: Vec<&str> = uri.path().rsplit('/').collect();
    let object = match (words[1], words[0]) {
        ("nodemaintenances", name) => {
            json!({"metadata": metadata(name), "spec": {"stage": "Drain", "nodeSelector": nodes_by_name(vec!["a"])}})
        }
        ("noderollouts" | "nodes" | "pods" | "evictionrequests" | "namespaces", name) => {
            json!({"metadata": metadata(name), "spec": {}})
        }
        (_, name) if uri.query().is_none() && name != "v1alpha3" => {
            return (404, json!({"code": 404, "details": {"name": name}}));
        }
        _ => json!({"items": []}),
    };
    (200, object)
}

/// Runs a command until it fails, and returns its error and the seconds that it took; `None` if it still runs after 1,000 s.
/// During the seconds in `outage`, `reject` may replace the cluster's response to a path.
async fn run(
    line: &str,
    outage: std::ops::Range<u64>,
    reject: impl Fn(&str) -> Option<(u16, Value)> + Send + Sync + 'static,
) -> Option<(Error, u64)> {
    let began = Instant::now();
    let session = mock::session_with_bodies(move |uri, _| {
        let rejection = reject(uri.path()).filter(|_| outage.contains(&began.elapsed().as_secs()));
        rejection.unwrap_or_else(|| stuck(uri))
    });
    let program = ParsedArgs::parse_from(format!("d {line}").split(' '));
    let result = within(Duration::from_secs(1000), Box::pin(dispatch(&session, &program))).await?;
    Some((result.expect_err(line), began.elapsed().as_secs()))
}

fn with(code: u16) -> impl Fn(&str) -> Option<(u16, Value)> {
    move |_| Some((code, json!({"code": code})))
}

#[tokio::test(start_paused = true)]
async fn every_wait_tolerates_rejections_for_five_minutes_after_its_first_read() {
    for line in [
        "drain a --wait",
        "status m --watch",
        "status --watch",
        "complete m --wait",
        "cancel m --wait",
        "evict p --wait",
        "explain pod/p --watch",
        "explain nr/r --watch",
        "interceptors p --watch",
        "rollout status r --watch",
        "rollout status --watch",
    ] {
        for code in [401, 403, 404] {
            let (_, seconds) = run(line, 0..1000, with(code)).await.unwrap();
            assert_eq!(seconds, 0, "{line} {code}");
            let (error, seconds) = run(line, 2..1000, with(code)).await.unwrap();
            assert_matches!(error, Error::WaitEnded { .. }, "{line} {code}: {error}");
            assert_eq!(seconds, 302, "{line} {code}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_wait_outlasts_an_outage_but_not_its_timeout_or_its_object() {
    for (code, outage) in [(403, 2..290), (503, 2..1000)] {
        let (error, seconds) = run("drain a --wait --timeout 320s", outage, with(code))
            .await
            .unwrap();
        assert_eq!((error.exit_status(), seconds), (ExitStatus::TimedOut, 320));
    }
    let deleted = |_: &str| Some((404, json!({"code": 404, "details": {"name": "m"}})));
    let (error, seconds) = run("status m --watch", 2..1000, deleted).await.unwrap();
    assert_eq!((error.exit_status(), seconds), (ExitStatus::Ended, 2));
}

#[tokio::test(start_paused = true)]
async fn a_rejected_read_is_not_taken_for_a_missing_node_or_role() {
    for code in [403, 404] {
        let of_nodes = move |path: &str| with(code)(path).filter(|_| path.contains("/nodes/"));
        let (error, seconds) = run("status m --watch", 2..1000, of_nodes).await.unwrap();
        assert_eq!(seconds, 302);
        assert!(
            error.to_string().ends_with("kubectl drydock status m --watch"),
            "{error}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_read_that_was_never_permitted_ends_the_wait_at_once() {
    let session = mock::session(|_| (403, json!({"code": 403})));
    let began = Instant::now();
    let read = async || session.get::<Node>(None, "a").await.map(|_| true);
    let error = until(&session, "", read).await.unwrap_err();
    assert!(error.is_forbidden() && began.elapsed().is_zero(), "{error}");
}

#[tokio::test(start_paused = true)]
async fn an_outage_does_not_count_against_the_controller() {
    for (outage, status, seconds) in [
        (0..100, ExitStatus::TimedOut, 162),
        (0..1000, ExitStatus::Failure, 300),
    ] {
        let began = Instant::now();
        let session = mock::session(move |_| {
            let is_down = outage.contains(&began.elapsed().as_secs());
            if is_down {
                (500, json!({"code": 500}))
            } else {
                (200, json!({}))
            }
        });
        let read = async || session.get::<Node>(None, "a").await.map(|_| false);
        let error = until(&session, "", read).await.unwrap_err();
        assert_eq!(
            (error.exit_status(), began.elapsed().as_secs()),
            (status, seconds)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_login_backs_off_and_ends_the_wait_with_4() {
    let (began, logins) = (Instant::now(), Arc::new(Mutex::new(Vec::new())));
    let log = Arc::clone(&logins);
    let service = tower::service_fn(move |_: http::Request<Body>| {
        log.lock().unwrap().push(began.elapsed().as_secs());
        std::future::ready(Err::<http::Response<Body>, _>(drydock_connect::LoginFailed(
            "expired".to_owned(),
        )))
    });
    let transport = Transport::new(kube::Client::new(service, "default"), Settings::default());
    let session = Session::new(transport, SameCluster::default());
    let mut wait = Poller::new(&session, "Resume.");
    let error = loop {
        if let Err(error) = wait.poll(session.get_path("/version")).await {
            break error;
        }
    };
    assert_eq!(
        (error.exit_status(), began.elapsed()),
        (ExitStatus::Forbidden, TOLERANCE)
    );
    let text = error.to_string();
    assert!(
        text.starts_with("the login failed: expired") && text.ends_with("Resume."),
        "{text}"
    );
    assert_eq!(logins.lock().unwrap()[..6], [0, 7, 17, 37, 67, 97]);
}

#[tokio::test]
async fn minutes_offline_do_not_count() {
    let (mut outage, began) = (Outage::default(), Instant::now());
    for (minute, is_online, goes_on) in [
        (0, true, true),
        (3, true, true),
        (4, false, true),
        (60, false, true),
        (61, true, true),
        (62, true, true),
        (63, true, false),
    ] {
        let pause = outage.after(PollFailure::Login, is_online, began + Duration::from_mins(minute));
        assert_eq!(pause.is_some(), goes_on, "{minute}");
    }
}
