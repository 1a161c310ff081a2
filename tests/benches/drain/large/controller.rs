//! The controller's start, its reviews, and its memory.

use std::time::Duration;

use anyhow::{Result, ensure};
use drydock_drain::webhooks::AdmissionWebhook;
use drydock_tests::clients::{Connection, Protocol, RawClient, eventually};
use drydock_tests::cluster::{Drydock, Lifetime, Part, Process, secret_path};
use drydock_tests::load::{Goal, Report, Unit, Usage, peak_bytes, resident_bytes, show};
use futures_util::future::try_join_all;
use http::header::CONTENT_TYPE;
use http::{Request, StatusCode};
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::generated::Object;
use super::proxy::Proxy;
use super::templates::App;
use crate::calls::PATIENCE;

/// One burst of plain reviews takes only a few ticks of the CPU clock.
const BURSTS: u32 = 10;
const WEBHOOK_TIMEOUT: Duration = Duration::from_secs(3);
/// The controller rests if it uses less than a tenth of a core for this long.
const REST: Duration = Duration::from_secs(5);

pub(super) async fn measure(
    drydock: &Drydock<'_>,
    flags: &[&str],
    proxy: &Proxy,
    nodes: u64,
    reviews: usize,
    report: &mut Report,
) -> Result<()> {
    let mut row = |what: &str, goal, measured, beside: &[String]| {
        report.row(&format!("{nodes} nodes: {what}"), goal, measured, beside);
    };
    let mut command = drydock.command_of(Part::Controller);
    command.args(flags).arg("--kubeconfig").arg(&proxy.kubeconfig);
    let folder = drydock.control_plane().folder().path();
    let all_listed = proxy.sent() + proxy.cluster.count();
    let mut process = Process::spawn(command, "large-controller", folder, Lifetime::WithParent)?;
    let (id, client) = (process.id(), drydock.controller_client(None, Protocol::Http1)?);
    let is_ready =
        async || Ok(proxy.sent() >= all_listed && client.get("/readyz").await?.status().is_success());
    process.ready(PATIENCE, is_ready).await?;
    let ready = Usage::of(&[id])?.cpu;
    let rested = [format!("until it rests {}", show(await_rest(id).await?))];
    row(
        "controller's CPU until ready",
        Goal::None(Unit::Seconds),
        ready.as_secs_f64(),
        &rested,
    );
    let bytes = Goal::None(Unit::Bytes);
    row(
        "controller's memory at rest",
        bytes,
        resident_bytes(id)? as f64,
        &[],
    );
    row(
        "controller's peak at the start",
        bytes,
        peak_bytes(id)? as f64,
        &[],
    );

    let (plain, beside) = bursts(&client, id, proxy, App::Plain, reviews).await?;
    row(
        &format!("CPU of {reviews} plain reviews"),
        Goal::None(Unit::Seconds),
        plain,
        &beside,
    );
    for (app, rule) in [
        (App::Apart, "anti-affinity"),
        (App::Spread, "a spread over zones"),
        (App::Guarded, "a preferred spread"),
        (App::Worker, "a spread over nodes"),
    ] {
        let (cpu, beside) = bursts(&client, id, proxy, app, reviews).await?;
        row(
            &format!("reviews with {rule}, to plain ones"),
            Goal::AtMost(5.0, Unit::Ratio),
            cpu / plain,
            &beside,
        );
    }

    let all_listed = proxy.sent() + proxy.cluster.count();
    proxy.expiry.cancel();
    process
        .ready(PATIENCE, async || Ok(proxy.sent() >= all_listed))
        .await?;
    await_rest(id).await?;
    let after = [format!(
        "afterwards {}",
        Unit::Bytes.show(resident_bytes(id)? as f64)
    )];
    row(
        "controller's peak in a relist",
        bytes,
        peak_bytes(id)? as f64,
        &after,
    );
    process.terminate(PATIENCE).await.map(drop)
}

/// Returns the CPU time that the process had used by then.
async fn await_rest(process: u32) -> Result<Duration> {
    eventually("the controller to rest", PATIENCE, async || {
        let before = Usage::of(&[process])?;
        sleep(REST).await;
        Ok((Usage::of(&[process])?.since(before) < REST / 10).then_some(before.cpu))
    })
    .await
}

/// The mean CPU seconds of a burst of reviews, without their TLS handshakes, and details for the report.
async fn bursts(
    client: &RawClient,
    process: u32,
    proxy: &Proxy,
    app: App,
    size: usize,
) -> Result<(f64, [String; 3])> {
    let pods = proxy.cluster.leaving.iter().filter(|(of, _)| *of == app);
    let reviews: Vec<_> = pods.cycle().take(size).map(|(_, pod)| review(pod)).collect();
    let (mut total, mut most, mut in_time) = (Duration::ZERO, Duration::ZERO, Vec::new());
    for _ in 0..BURSTS {
        let mut connections = try_join_all(reviews.iter().map(|_| client.connect())).await?;
        // The server ends its side of a handshake later than the client.
        for connection in &mut connections {
            connection.send(Request::get("/readyz").body("")?).await?;
        }
        let before = Usage::of(&[process])?;
        let calls = connections.iter_mut().zip(&reviews);
        tokio::select! {
            answers = try_join_all(calls.map(|(connection, review)| post(connection, review))) => in_time.extend(answers?),
            failed = proxy.keep_changing_node() => failed?,
        }
        let cpu = Usage::of(&[process])?.since(before);
        (total, most) = (total + cpu, most.max(cpu));
    }
    let late = in_time.iter().filter(|is_in_time| !**is_in_time).count();
    ensure!(late < in_time.len(), "no review was answered in time");
    let beside = [
        format!("mean {}", show(total / BURSTS)),
        format!("costliest burst {}", show(most)),
        format!("{late} of {} timed out", in_time.len()),
    ];
    Ok(((total / BURSTS).as_secs_f64(), beside))
}

/// A dry run, which gets the same verdict and writes no request.
fn review(pod: &Object) -> String {
    let request = json!({
        "uid": "review", "operation": "CREATE", "dryRun": true, "userInfo": {"username": "drainer"},
        "resource": {"group": "", "version": "v1", "resource": "pods"}, "subResource": "eviction",
        "namespace": *pod.namespace, "name": pod.text(["metadata", "name"]),
    });
    json!({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "request": request}).to_string()
}

/// Whether the review is answered in time. The answer must be that the pod waits for its Deployment's interceptor.
async fn post(connection: &mut Connection, review: &str) -> Result<bool> {
    let request =
        Request::post(secret_path(AdmissionWebhook::EVICTIONS)).header(CONTENT_TYPE, "application/json");
    let started = Instant::now();
    let response = connection.send(request.body(review.to_owned())?).await?;
    if response.status() == StatusCode::GATEWAY_TIMEOUT {
        return Ok(false);
    }
    let answer = String::from_utf8_lossy(response.body());
    ensure!(answer.contains("its replacement"), "{review} got {answer}");
    Ok(started.elapsed() < WEBHOOK_TIMEOUT)
}
