//! What happens to pods besides the drains: probes fail, replacements crash, machines reboot, and tasks and fragile pods come and go.

use std::time::Duration;

use anyhow::Result;
use drydock_tests::calls::STRATEGIC_PATCH;
use futures_util::future::try_join_all;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::fixture::{Build as _, is_terminating, name, now, object, path_of, pod};
use crate::scenes::application::readiness;
use crate::scenes::fragile::Fragile;
use crate::scenes::history::uid;
use crate::scenes::scene::SIMULATED;
use crate::scenes::setup::containers;
use crate::scenes::trial::{Trial, node_of, serves};
use crate::scenes::twins::change::patch_pod;

/// How long a crash waits for a new pod.
const AMBUSH: Duration = Duration::from_mins(2);
const REBOOT_SECONDS: u64 = 40;
/// How long an owner leaves a fragile pod to the drains after annotating it. That is longer than Drydock may take to react.
const AFTER_CONSENT: Duration = Duration::from_secs(45);
/// Shorter than the longest task.
pub(super) const TASK_TIMEOUT: Duration = Duration::from_mins(1);

fn serving(trial: &Trial<'_>, is_chosen: impl Fn(&Value) -> bool) -> Vec<Value> {
    let state = trial.history.present();
    let pods = state.all("Pod").into_iter();
    pods.filter(|pod| serves(pod) && is_chosen(pod))
        .cloned()
        .collect()
}

/// A serving pod of the app: one on this node, if there is one.
pub(super) fn victim(trial: &Trial<'_>, app: &str, node: usize) -> Option<Value> {
    let node = trial.node_name(node);
    let pods = serving(trial, |pod| pod["metadata"]["labels"]["app"] == app);
    pods.into_iter().min_by_key(|pod| node_of(pod) != Some(&node))
}

pub(super) async fn fail_probe(trial: &Trial<'_>, pod: &Value, seconds: u64) -> Result<()> {
    patch_pod(trial, pod, "/status", json!({"status": readiness(false)})).await?;
    sleep(Duration::from_secs(seconds)).await;
    if trial.is_out_of_service(pod) {
        return Ok(());
    }
    patch_pod(trial, pod, "/status", json!({"status": readiness(true)})).await
}

pub(super) async fn crash(trial: &Trial<'_>, app: &str, after: u64, seconds: u64) -> Result<()> {
    let (earlier, began) = (trial.history.present(), Instant::now());
    let is_new = |pod: &Value| pod["metadata"]["labels"]["app"] == app && earlier.get(uid(pod)).is_none();
    while let Some(left) = AMBUSH.checked_sub(began.elapsed()).filter(|left| !left.is_zero()) {
        if let Some(pod) = serving(trial, is_new).first() {
            sleep(Duration::from_secs(after)).await;
            return fail_probe(trial, pod, seconds).await;
        }
        trial.history.next_change(left).await;
    }
    Ok(())
}

async fn set_ready(trial: &Trial<'_>, nodes: &[String], status: &str) -> Result<()> {
    let condition = json!({"type": "Ready", "status": status, "lastTransitionTime": format!("{:.0}", now())});
    for node in nodes {
        let path = trial.scope.path("Node", node) + "/status";
        let patch = json!({"status": {"conditions": [condition]}});
        let response = trial.scope.caller.patch(&path, STRATEGIC_PATCH, &patch).await?;
        anyhow::ensure!([200, 404].contains(&response.status), "{}", response.text());
    }
    Ok(())
}

pub(super) async fn reboot(trial: &Trial<'_>, nodes: &[String]) -> Result<()> {
    set_ready(trial, nodes, "False").await?;
    let pods = serving(trial, |pod| {
        trial.app_of(pod).is_some() && nodes.iter().any(|node| node_of(pod) == Some(node))
    });
    let pods = try_join_all(pods.iter().map(|pod| fail_probe(trial, pod, REBOOT_SECONDS)));
    let (returned, ()) = tokio::join!(pods, sleep(Duration::from_secs(REBOOT_SECONDS)));
    returned?;
    set_ready(trial, nodes, "True").await
}

fn has_node(trial: &Trial<'_>, node: &str) -> bool {
    let state = trial.history.present();
    state.all("Node").iter().any(|one| name(one) == node)
}

async fn create_within_quota(trial: &Trial<'_>, pod: Value) -> Result<Option<Value>> {
    match trial.scope.create(pod).await {
        Err(error) if error.to_string().contains("exceeded quota") => Ok(None),
        created => created.map(Some),
    }
}

pub(super) async fn run_fragile(
    trial: &Trial<'_>,
    (name, fragile): (&str, &Fragile),
    node: usize,
    seconds: u64,
    ends_with_consent: bool,
) -> Result<()> {
    let node = trial.node_name(node);
    if !has_node(trial, &node) {
        return Ok(());
    }
    if let Some(hook) = fragile.hook(name) {
        trial.apply(hook).await?;
    }
    let pod = fragile.pod(name).label(SIMULATED, "yes").on(&node);
    let Some(pod) = create_within_quota(trial, pod).await? else {
        return Ok(());
    };
    sleep(Duration::from_secs(seconds)).await;
    if ends_with_consent && trial.history.present().get(uid(&pod)).is_some() {
        trial.history.note(name, format!("== The owner gives up {name}"));
        patch_pod(trial, &pod, "", fragile.consent()).await?;
        sleep(AFTER_CONSENT).await;
    }
    trial.scope.caller.delete(&path_of(&pod)).await.map(drop)
}

/// Its owner is of a kind that the cluster does not know, so no garbage collector removes it.
pub(super) async fn run_task(
    trial: &Trial<'_>,
    task: &str,
    node: usize,
    seconds: u64,
    has_hook: bool,
) -> Result<()> {
    let (scope, node) = (&trial.scope, trial.node_name(node));
    if !has_node(trial, &node) {
        return Ok(());
    }
    if has_hook {
        let hook = object("EvictionHook", task).spec(json!({
            "podSelector": {"matchLabels": {"app": task}}, "wait": {},
            "timeoutSeconds": TASK_TIMEOUT.as_secs(), "onFailure": "Continue",
        }));
        trial.apply(hook).await?;
    }
    let owner = json!({"apiVersion": "ci.example.com/v1", "kind": "TaskRun", "metadata": {"name": task, "uid": task}});
    let spec =
        json!({"restartPolicy": "Never", "containers": containers(1), "terminationGracePeriodSeconds": 30});
    let pod = pod(task)
        .owned_by(&owner)
        .label(SIMULATED, "yes")
        .pod_spec(spec)
        .on(&node);
    let Some(pod) = create_within_quota(trial, pod).await? else {
        return Ok(());
    };
    sleep(Duration::from_secs(seconds)).await;
    if trial
        .history
        .present()
        .get(uid(&pod))
        .is_some_and(|pod| !is_terminating(pod))
    {
        let status = readiness(false).with(json!({"phase": "Succeeded"}));
        patch_pod(trial, &pod, "/status", json!({"status": status})).await?;
    }
    scope.caller.delete(&path_of(&pod)).await.map(drop)
}
