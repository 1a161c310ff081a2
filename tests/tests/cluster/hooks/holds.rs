//! What holds a pod before any hook is asked: the limit of interceptors, and the mark of a busy pod.

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::app::{App, DB, hook};
use crate::fixture::{Build as _, Cluster, path_of, pod, request_of, texts};
use crate::plugin::Plugin;

fn marked(name: &str) -> Value {
    pod(name)
        .annotation("karpenter.sh/do-not-disrupt", "true")
        .pod_spec(json!({"restartPolicy": "Never"}))
}

#[tokio::test]
async fn a_pod_with_too_many_hooks_leaves_when_they_are_deleted_or_skipped() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let app = App::new(&cluster, cluster.scope("hook-crowd").await?).await?;
    let freed = app.run(pod("freed").label("app", DB).label("tier", "a")).await?;
    let skipped = app
        .run(pod("skipped").label("app", DB).label("tier", "b"))
        .await?;
    let done = json!({"wait": {"until": "true"}});
    for number in 0..15 {
        app.own(hook(&format!("common-{number}"), done.clone())).await?;
    }
    let of_tier =
        |tier: &str| hook(tier, done.clone()).spec(json!({"podSelector": {"matchLabels": {"tier": tier}}}));
    let excess = app.own(of_tier("a")).await?;
    app.install(of_tier("b")).await?;

    let drain = app.drain(json!({})).await?;
    let are_obstructed = |it: &Value| texts(&it["status"]["blockers"], "/reason") == ["RequestObstructed"; 2];
    app.until(&drain, are_obstructed).await?;
    app.delete(&excess).await?;
    app.gone(&path_of(&freed)).await?;
    app.stays(&skipped).await?;
    let request = app.get(&request_of(&skipped)).await?;
    ensure!(
        request["status"].to_string().contains("ValidationFailed"),
        "{request}"
    );
    let skip = json!({"spec": {"escalation": {"skipInterceptorsAfterSeconds": 0}}});
    app.patch(&drain, skip).await?;
    app.becomes(&drain, "Drained").await?;
    app.remove().await
}

#[tokio::test]
async fn a_mark_holds_neither_a_pod_that_cannot_start_nor_one_that_a_hook_waits_for() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let plugin = Plugin::new(&cluster).await?;
    let app = App::new(&cluster, cluster.scope("hook-marks").await?).await?;
    let (node, waiting) = (app.node("a"), json!({"waiting": {"reason": "ImagePullBackOff"}}));
    let stuck = path_of(&app.run(marked("stuck")).await?);
    let main = json!({"name": "main", "image": "main", "ready": false, "state": waiting});
    app.patch(
        &format!("{stuck}/status"),
        json!({"status": {"containerStatuses": [main]}}),
    )
    .await?;
    let awaited = app.run(marked("awaited").label("app", DB)).await?;
    let wait =
        json!({"when": "pod.metadata.name == 'awaited'", "wait": {"until": "'done' in pod.metadata.labels"}});
    app.install(hook(DB, wait)).await?;
    let preflight = format!("preflight {node} -o wide --unmanaged-pods=evict");
    let prediction = plugin.ok(&preflight).await?;
    ensure!(!prediction.contains("is marked with"), "{prediction}");
    let exempt = app.run(marked("exempt").label("app", DB)).await?;
    plugin.prints(&preflight, 0, "is marked with").await?;
    let warning = "waits for them. (hook-marks/exempt)";
    plugin
        .prints(&format!("drain {node} --dry-run --force"), 0, warning)
        .await?;

    let drain = app.drain(json!({"busyPodTimeoutSeconds": 2700})).await?;
    app.gone(&stuck).await?;
    let is_asked = |it: &Value| it["status"]["activeInterceptors"][0] == "db.hook.drydock";
    app.until(&request_of(&awaited), is_asked).await?;
    app.stays(&awaited).await?;
    app.patch(&path_of(&awaited), json!({}).label("done", "true"))
        .await?;
    app.gone(&path_of(&awaited)).await?;
    app.shows(&drain, "BusyPod").await?;
    app.stays(&exempt).await?;
    app.remove().await
}
