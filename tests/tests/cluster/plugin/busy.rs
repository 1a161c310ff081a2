//! Busy pods finish, with the plugin's defaults and under the shipped roles.

use anyhow::{Context as _, Result, ensure};
use drydock_tests::clients::eventually;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

use crate::fixture::{Build as _, Cluster, Scope, TIMEOUT, is_blocked_by, node, path_of, pod, text, texts};
use crate::plugin::Plugin;

const MARK: &str = "karpenter.sh/do-not-disrupt";

/// Returns the path of the pod.
async fn run_busy(scope: &Scope, name: &str, node: &str) -> Result<String> {
    let busy = pod(name)
        .on(node)
        .annotation(MARK, "true")
        .pod_spec(json!({"restartPolicy": "Never"}));
    Ok(path_of(&scope.run(busy).await?))
}

async fn finish(scope: &Scope, pod: &str) -> Result<()> {
    let succeeded = json!({"status": {"phase": "Succeeded"}});
    scope.patch(&format!("{pod}/status"), succeeded).await.map(drop)
}

#[tokio::test]
async fn a_drain_waits_for_busy_pods_whatever_its_timeout() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let (plugin, scope) = (Plugin::new(&cluster).await?, cluster.scope("busy").await?);
    scope.add_node(node("busy")).await?;
    let finishing = run_busy(&scope, "ci", "busy").await?;
    let unmarked = run_busy(&scope, "unmarked", "busy").await?;
    let endless = path_of(&scope.run(pod("endless").annotation(MARK, "true")).await?);
    plugin
        .prints(
            "preflight busy -o wide --unmanaged-pods=evict",
            0,
            "waits up to 45m",
        )
        .await?;
    plugin
        .prints("drain busy --dry-run --force", 0, "--busy-pod-timeout")
        .await?;

    plugin
        .ends("drain busy --unmanaged-pods=evict --timeout 1s", 6)
        .await?;
    scope.gone(&endless).await?;
    let maintenance = scope.path("NodeMaintenance", "drain-busy");
    let waits_for = |it: &Value| texts(&it["status"]["blockers"], "/pod") == ["ci", "unmarked"];
    let blocked = scope.until(&maintenance, waits_for).await?;
    let start: Timestamp = text(&blocked["status"]["blockers"][0]["since"])?.parse()?;
    let end = format!("until {}", start.checked_add(SignedDuration::from_mins(45))?);
    for line in ["status drain-busy", "explain ci -n busy"] {
        plugin.prints(line, 0, &end).await?;
    }
    scope
        .patch(&unmarked, json!({"metadata": {"annotations": {MARK: null}}}))
        .await?;
    scope.gone(&unmarked).await?;
    finish(&scope, &finishing).await?;
    scope.becomes(&maintenance, "Drained").await?;
    let finished = scope.get(&finishing).await?;
    ensure!(finished["metadata"]["deletionTimestamp"].is_null(), "{finished}");

    let late = run_busy(&scope, "late", "busy").await?;
    scope.shows(&maintenance, "BusyPod").await?;
    plugin.ok("drain busy --busy-pod-timeout 0").await?;
    scope.gone(&late).await?;
    scope.remove().await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_rollout_takes_a_busy_node_last_and_waits_beyond_its_drain_timeout() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let (plugin, scope) = (Plugin::new(&cluster).await?, cluster.scope("later").await?);
    for name in ["later-0", "later-1"] {
        scope.add_node(node(name)).await?;
    }
    let busy = run_busy(&scope, "ci", "later-0").await?;
    let start =
        "rollout start --name later -l pool=later --until drained --drain-timeout 8s --unmanaged-pods=evict";
    let order = plugin.ok(&format!("{start} --dry-run")).await?;
    let last = order
        .lines()
        .find(|line| line.starts_with('2'))
        .context("a second node")?;
    ensure!(
        last.contains("later-0") && last.contains("has a busy pod"),
        "{order}"
    );

    plugin.ok(start).await?;
    let rollout = scope.path("NodeRollout", "later");
    let waiting = scope.until(&rollout, |it| is_blocked_by(it, "BusyPod")).await?;
    ensure!(waiting["status"]["counts"]["done"] == 1, "{waiting}");
    let begun: Timestamp = text(&waiting["status"]["nodes"][0]["startTime"])?.parse()?;
    eventually("the drain timeout to pass", TIMEOUT, async || {
        let now: Timestamp = scope.caller.get("/livez").await?.time()?.parse()?;
        Ok((now.duration_since(begun).as_secs() > 10).then_some(()))
    })
    .await?;
    finish(&scope, &busy).await?;
    let complete = scope.becomes(&rollout, "Complete").await?;
    ensure!(complete["status"]["counts"]["done"] == 2, "{complete}");
    scope.remove().await
}
