//! The pods of a scene: a kubelet for them, their answers to HTTP hooks, and the work of hooks' Jobs.

use std::time::Duration;

use anyhow::{Context as _, Result};
use drydock_tests::calls::STRATEGIC_PATCH;
use drydock_tests::clients::eventually;
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::time::{sleep, timeout};

use super::history::{Call, Change, Deed, State, uid};
use super::scene::{Action, App, Kind, Outcome, Pace, SIMULATED, Tie};
use super::trial::{Trial, active_interceptor, has_ended, has_unready_mark, is_finished, node_of, serves};
use crate::fixture::{self, Build as _, TIMEOUT, is_terminating, is_true, name, path_of};
use crate::stage::Listener;

/// How often the kubelet and the operator look at the history.
pub(crate) const TICK: Duration = Duration::from_millis(250);
/// After so long a silence the kubelet looks less often, which makes long waits cheap in the simulator.
const LULL: Duration = Duration::from_secs(40);
/// How long a kubelet takes to overwrite a condition that somebody else has written.
const STATUS_SYNC: Duration = Duration::from_secs(10);
/// How long a pod takes to stop while a Job for it has not begun. Then it is not a race whether that Job outlives it.
const SLOW_SHUTDOWN: Duration = Duration::from_secs(25);
/// How long after the disruption's start a Job finishes its work.
const WORK: Duration = Duration::from_secs(3);

fn now() -> String {
    fixture::now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string()
}

pub(crate) fn readiness(is_ready: bool) -> Value {
    let status = if is_ready { "True" } else { "False" };
    let conditions = ["Ready", "ContainersReady"]
        .map(|one| json!({"type": one, "status": status, "reason": null, "lastTransitionTime": now()}));
    // The scheduler's report that it found no node may arrive after the set-up has bound the pod.
    let scheduled = json!({"type": "PodScheduled", "status": "True", "reason": null, "message": null});
    json!({"conditions": [conditions[0], conditions[1], scheduled]})
}

fn ended(phase: &str) -> Value {
    readiness(false).with(json!({"phase": phase}))
}

fn started(trial: &Trial<'_>, is_ready: bool) -> Value {
    let container = json!({
        "name": "main", "image": "main", "imageID": "", "ready": is_ready, "restartCount": 0,
        "state": {"running": {"startedAt": now()}},
    });
    let address = trial.stage.pod_address();
    readiness(is_ready).with(json!({
        "phase": "Running", "startTime": now(), "containerStatuses": [container],
        "podIP": address, "podIPs": [{"ip": address}],
    }))
}

/// Patches a part of a pod, unless its UID or its version, as `unless` says, has changed. The next tick tries again.
async fn write(trial: &Trial<'_>, pod: &Value, unless: &str, patch: Value) -> Result<()> {
    let part = if patch["status"].is_null() { "" } else { "/status" };
    let patch = patch.with(json!({"metadata": {unless: pod["metadata"][unless]}}));
    let path = format!("{}{part}", path_of(pod));
    let response = trial.scope.caller.patch(&path, STRATEGIC_PATCH, &patch).await?;
    if ![200, 404, 409].contains(&response.status) {
        trial
            .history
            .note("kubelet", format!("{}: {}", response.what, response.text()));
    }
    Ok(())
}

async fn set_status(trial: &Trial<'_>, pod: &Value, status: Value) -> Result<()> {
    write(
        trial,
        pod,
        "resourceVersion",
        Value::from_iter([("status", status)]),
    )
    .await
}

fn pace_of(trial: &Trial<'_>, pod: &Value) -> Pace {
    trial.app_of(pod).map_or(Pace::QUICK, |app| app.pace)
}

/// One step of a pod that has never been ready.
async fn start(trial: &Trial<'_>, pod: &Value) -> Result<()> {
    let takes = pace_of(trial, pod).start;
    let is_running = |change: &Change| change.object["status"]["phase"] == "Running";
    let is_held = trial
        .app_of(pod)
        .is_some_and(|app| app.place().is_none() && trial.lacks_database(app));
    let status = match trial.history.first(pod, is_running) {
        Some(running) if running.seen.elapsed() >= takes && !is_held => readiness(true),
        None if trial.can_pull.get() || trial.app_of(pod).is_none() => started(trial, takes.is_zero()),
        None if pod["status"]["containerStatuses"].is_null() => {
            let container = json!({
                "name": "main", "image": "main", "imageID": "", "ready": false, "restartCount": 0,
                "state": {"waiting": {"reason": "ImagePullBackOff"}},
            });
            readiness(false).with(json!({"startTime": now(), "containerStatuses": [container]}))
        }
        _ => return Ok(()),
    };
    set_status(trial, pod, status).await
}

/// Whether a Job for this pod could still get its first running pod.
fn awaits_job(trial: &Trial<'_>, present: &State, pod: &Value) -> bool {
    let ever = trial.history.ever();
    ever.hook_jobs().into_iter().any(|job| {
        let is_alive = present.get(uid(job)).is_some() && !is_finished(job);
        ever.served_by(job).is_some_and(|served| uid(served) == uid(pod))
            && ever.pods_of(job).into_iter().all(|one| node_of(one).is_none())
            && (is_alive || present.pods_of(job).into_iter().any(|one| !is_terminating(one)))
    })
}

async fn stop(trial: &Trial<'_>, present: &State, pod: &Value) -> Result<()> {
    let deleted = trial
        .history
        .first(pod, Change::is_deletion)
        .context("the deletion")?;
    let pace = pace_of(trial, pod);
    let takes = if awaits_job(trial, present, pod) {
        SLOW_SHUTDOWN.min(pace.grace)
    } else {
        pace.shutdown
    };
    if deleted.seen.elapsed() >= takes && pod["metadata"]["deletionGracePeriodSeconds"] != 0 {
        let options = json!({"gracePeriodSeconds": 0, "preconditions": {"uid": uid(pod)}});
        trial.scope.caller.delete_with(&path_of(pod), &options).await?;
    }
    Ok(())
}

/// One step of a running pod of a hook's Job.
async fn run_job(trial: &Trial<'_>, present: &State, runner: &Value) -> Result<()> {
    let ever = trial.history.ever();
    let owner = runner["metadata"]["ownerReferences"][0]["uid"].as_str();
    let job = owner.and_then(|owner| ever.get(owner));
    let Some((hook, served)) = job.and_then(|job| trial.hook_of(job).zip(ever.served_by(job))) else {
        return Ok(());
    };
    let is_over = trial.history.has(Deed::Releases) || present.get(uid(served)).is_none();
    if hook.ends_readiness && serves(served) && !is_over {
        return set_status(trial, served, readiness(false)).await;
    }
    let attempts = ever.hook_jobs().into_iter().filter(|other| {
        trial.hook_of(other).is_some_and(|its| its.name == hook.name) && ever.served_by(other) == Some(served)
    });
    let phase = match (hook.outcome, attempts.count()) {
        (Outcome::Hangs, _) if !is_over => return Ok(()),
        (Outcome::Fails, _) | (Outcome::FailsOnce, 1) => "Failed",
        _ => "Succeeded",
    };
    set_status(trial, runner, ended(phase)).await
}

/// One step of a running pod of an app.
async fn run_member(trial: &Trial<'_>, present: &State, pod: &Value, app: &App) -> Result<()> {
    let history = &trial.history;
    let has_worked = history
        .when(Deed::Disrupts)
        .is_some_and(|at| at.time.elapsed() > WORK);
    if matches!(app.kind, Kind::Job { finishes: true, .. }) && has_worked && !awaits_job(trial, present, pod)
    {
        return set_status(trial, pod, ended("Succeeded")).await;
    }
    if app.tie == Some(Tie::NeedsDatabaseToBeReady)
        && trial.lacks_database(app) == is_true(pod, "ContainersReady")
    {
        return set_status(trial, pod, readiness(!trial.lacks_database(app))).await;
    }
    if history.has(Deed::Releases) && !is_true(pod, "Ready") {
        return set_status(trial, pod, readiness(true)).await;
    }
    if has_unready_mark(pod) && is_true(pod, "ContainersReady") {
        let is_this = |change: &Change| change.object["status"] == pod["status"];
        if history
            .first(pod, is_this)
            .is_some_and(|mark| mark.seen.elapsed() >= STATUS_SYNC)
        {
            return set_status(trial, pod, readiness(true)).await;
        }
    }
    let is_late = app.hooks.iter().any(|hook| !hook.delay.is_zero());
    if is_late
        && is_true(pod, "ContainersReady")
        && !history.has(Deed::Releases)
        && trial.is_out_of_service(pod)
    {
        return set_status(trial, pod, readiness(false)).await;
    }
    if let Some(request) = present.request(pod)
        && let Some(hook) = trial.active_hook(request)
        && (hook.action, hook.outcome) == (Action::Wait, Outcome::Succeeds)
        && pod["metadata"]["labels"][&hook.name].is_null()
        && let Some(turn) = history.first(request, |change| {
            active_interceptor(&change.object) == active_interceptor(request)
        })
        && turn.seen.elapsed() >= hook.delay
    {
        return write(trial, pod, "resourceVersion", json!({}).label(&hook.name, "done")).await;
    }
    Ok(())
}

/// Starts, runs and stops the pods that kwok leaves alone.
pub(crate) async fn kubelet(trial: &Trial<'_>) -> Result<!> {
    loop {
        let present = trial.history.present();
        for pod in present.all("Pod") {
            if node_of(pod).is_none() || pod["metadata"]["labels"][SIMULATED].is_null() {
                continue;
            }
            match trial.app_of(pod) {
                _ if is_terminating(pod) => stop(trial, &present, pod).await?,
                _ if has_ended(pod) => {}
                _ if !trial.has_been_ready(pod) => start(trial, pod).await?,
                Some(app) => run_member(trial, &present, pod, app).await?,
                None => run_job(trial, &present, pod).await?,
            }
        }
        sleep(TICK).await;
        if trial.history.silence() > LULL {
            trial.history.next_change(TICK * 20).await;
        }
    }
}

/// The text of a call, which ends with its JSON body.
async fn receive(stream: &mut (impl AsyncRead + Unpin)) -> Result<String> {
    let (mut reader, mut received) = (BufReader::new(stream), Vec::new());
    while !received.ends_with(b"}") {
        received.push(reader.read_u8().await?);
    }
    Ok(String::from_utf8(received)?)
}

/// Records a call, has its effect, and returns the status of the response and its `Retry-After`.
async fn answer(trial: &Trial<'_>, received: &str) -> Result<(u16, u8)> {
    let at = trial.now().await?;
    let (method, rest) = received.split_once(" /").context("a method")?;
    let hook = rest.split(' ').next().and_then(|path| trial.scene.hook(path));
    let hook = hook.context("the path of a hook")?;
    let body: Value = serde_json::from_str(rest.split_once("\r\n\r\n").context("a body")?.1)?;
    let pod = eventually("the request of a call", TIMEOUT, async || {
        Ok(trial.history.ever().requested_pod(&body["uid"]).cloned())
    })
    .await?;
    let calls = trial.history.calls();
    let is_first = !calls
        .iter()
        .any(|call| call.pod == uid(&pod) && call.hook == hook.name);
    let response = match (method, hook.outcome) {
        ("DELETE", _) => (200, 1),
        (_, Outcome::Hangs) => (202, 5),
        _ if is_first => (202, 1),
        (_, Outcome::Fails) => (500, 1),
        (_, Outcome::FailsOnce) if body["attempt"] == 1 => (500, 1),
        _ => (200, 1),
    };
    let subject = format!("{} at {}", hook.name, name(&pod));
    trial
        .history
        .note(&subject, format!("{method} of {subject}: {}", response.0));
    trial.history.add_call(Call {
        pod: uid(&pod).to_owned(),
        hook: hook.name.clone(),
        method: method.to_owned(),
        status: response.0,
        at,
    });
    let is_ready = method == "DELETE";
    let is_due = hook.ends_readiness && (is_ready || hook.delay.is_zero());
    if is_due && !is_terminating(&pod) && is_true(&pod, "ContainersReady") != is_ready {
        write(trial, &pod, "uid", json!({"status": readiness(is_ready)})).await?;
    }
    Ok(response)
}

/// Answers for all pods. A controller that is killed hangs up at any point.
pub(crate) async fn serve(trial: &Trial<'_>, listener: &Listener) -> Result<!> {
    loop {
        let (mut stream, _) = listener.accept().await?;
        if let Ok(Ok(received)) = timeout(TIMEOUT, receive(&mut stream)).await {
            let (status, seconds) = answer(trial, &received).await?;
            let response =
                format!("HTTP/1.1 {status} X\r\nRetry-After: {seconds}\r\nContent-Length: 0\r\n\r\n");
            stream.write_all(response.as_bytes()).await.ok();
        }
    }
}
