//! One rollout of two zones, from its closed window to its deletion.

use anyhow::{Context as _, Result, ensure};
use drydock_client::noderollout::{PENDING_TAINT, Phase, RolloutNode};
use drydock_tests::clients::eventually;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

use super::history::{self, Limit};
use super::pool::{POOL, Pool, rollouts, selector, status};
use crate::fixture::{Cluster, TIMEOUT, condition, is_true, text};

const NAME: &str = "rollout-plain";
/// By name alone, the zones would alternate.
const NODES: [&str; 6] = ["roll-1", "roll-2", "roll-3", "roll-4", "roll-5", "roll-6"];
const ZONES: [&str; 6] = ["a", "b", "a", "b", "a", "a"];

fn path() -> String {
    format!("{}/{NAME}", rollouts())
}

/// Waits until exactly these nodes have started and are not done.
async fn active(pool: &Pool, expected: &[(&str, Phase)]) -> Result<Vec<RolloutNode>> {
    eventually(&format!("{expected:?}"), TIMEOUT, async || {
        let status = status(&pool.host.get(&path()).await?.expect(200)?)?;
        let mut nodes = status.nodes.clone();
        nodes.sort_by(|a, b| a.name.cmp(&b.name));
        let found: Vec<_> = nodes
            .iter()
            .map(|node| (node.name.as_str(), node.phase.clone()))
            .collect();
        ensure!(found == expected, "{status:?}");
        let cordoned = pool.cordoned().await?;
        ensure!(
            cordoned.iter().eq(nodes.iter().map(|node| &node.name)),
            "cordoned: {cordoned:?}"
        );
        Ok(Some(nodes))
    })
    .await
}

async fn blocked(pool: &Pool, reason: &str) -> Result<Value> {
    pool.until(&path(), reason, |rollout| {
        is_true(rollout, "Blocked") && condition(rollout, "Blocked").is_ok_and(|it| it["reason"] == reason)
    })
    .await
}

/// Puts a pod on the node that a PDB keeps there.
async fn add_guarded_pod(cluster: &Cluster, pool: &Pool, node: &str) -> Result<String> {
    cluster.namespace(NAME).await?;
    let budget = json!({
        "metadata": {"name": "guarded"},
        "spec": {"minAvailable": 1, "selector": {"matchLabels": {"app": "guarded"}}},
    });
    let budgets = format!("/apis/policy/v1/namespaces/{NAME}/poddisruptionbudgets");
    pool.host.post(&budgets, &budget).await?.expect(201)?;
    let pod = json!({
        "metadata": {"name": "guarded", "labels": {"app": "guarded"}},
        "spec": {"nodeName": node, "containers": [{"name": "main", "image": "main"}]},
    });
    let pods = format!("/api/v1/namespaces/{NAME}/pods");
    pool.host.post(&pods, &pod).await?.expect(201)?;
    let is_counted = |budget: &Value| budget["status"]["currentHealthy"] == 1;
    pool.until(&format!("{budgets}/guarded"), "the PDB", is_counted)
        .await?;
    Ok(format!("{pods}/guarded"))
}

/// Creates the rollout with a window that opens in three days, and returns its first revision.
async fn start_outside_the_window(pool: &Pool) -> Result<String> {
    let now: Timestamp = pool.host.get("/livez").await?.time()?.parse()?;
    let day = now + SignedDuration::from_hours(72);
    let spec = json!({
        "nodeSelector": selector(POOL, NAME),
        "maxUnavailable": "45%",
        "topologyKey": "zone",
        "windows": [{"days": [day.strftime("%a").to_string()], "start": "12:00", "end": "13:00", "timeZone": "Asia/Tokyo"}],
        "gates": [{"name": "backup", "expression": "!('backup' in node.metadata.labels)"}],
    });
    let created = pool.start(NAME, &spec).await?;
    let waiting = blocked(pool, "Window").await?;
    let opening = day.strftime("%Y-%m-%dT03:00:00Z").to_string();
    ensure!(waiting["status"]["nextWindow"] == opening, "{waiting}");
    ensure!(status(&waiting)?.counts.pending == 6, "{waiting}");
    text(&created["metadata"]["resourceVersion"])
}

async fn set_backup(pool: &Pool, value: Value) -> Result<()> {
    let labels = json!({"metadata": {"labels": {"backup": value}}});
    pool.patch("/api/v1/nodes/roll-1", labels).await.map(drop)
}

/// Opens the window and the gate, completes the actions, and deletes the rollout while a PDB blocks it.
async fn operate(pool: &Pool, guarded: &str) -> Result<()> {
    active(pool, &[]).await?;

    // 45 % of six nodes is two. The gate passes over roll-1.
    pool.patch(&path(), json!({"spec": {"windows": null}})).await?;
    let first = active(pool, &[("roll-3", Phase::Acting), ("roll-5", Phase::Acting)]).await?;
    let is_tainted = |node: &Value| node["spec"].to_string().contains(PENDING_TAINT);
    pool.until("/api/v1/nodes/roll-2", "the taint", is_tainted)
        .await?;
    pool.complete(&first[0]).await?;
    for node in active(pool, &[("roll-5", Phase::Acting), ("roll-6", Phase::Acting)]).await? {
        pool.complete(&node).await?;
    }
    active(pool, &[]).await?;
    let waiting = blocked(pool, "Gate").await?;
    ensure!(
        text(&condition(&waiting, "Blocked")?["message"])?.contains("backup"),
        "{waiting}"
    );
    set_backup(pool, Value::Null).await?;
    pool.complete(&active(pool, &[("roll-1", Phase::Acting)]).await?[0])
        .await?;

    // The deletion returns the draining node, and waits for the action.
    active(pool, &[("roll-2", Phase::Acting), ("roll-4", Phase::Draining)]).await?;
    pool.until(&path(), "the blocker", |rollout| {
        condition(rollout, "Blocked").is_ok_and(|blocked| blocked.to_string().contains("guarded"))
    })
    .await?;
    pool.delete(&path()).await?;
    pool.complete(&active(pool, &[("roll-2", Phase::Acting)]).await?[0])
        .await?;
    pool.nothing_is_left(&[NAME]).await?;
    let pod = pool.host.get(guarded).await?.expect(200)?;
    ensure!(pod["metadata"]["deletionTimestamp"].is_null(), "{pod}");
    Ok(())
}

pub(super) async fn run(cluster: &Cluster) -> Result<()> {
    let pool = &Pool::new(cluster.control_plane(), NAME)?;
    for (node, zone) in NODES.into_iter().zip(ZONES) {
        pool.add_node(node, &[("zone", zone)]).await?;
    }
    set_backup(pool, json!("running")).await?;
    let guarded = add_guarded_pod(cluster, pool, "roll-4").await?;
    let since = start_outside_the_window(pool).await?;
    let limits = [Limit {
        rollout: NAME,
        nodes: &NODES,
        max_unavailable: 2,
    }];
    let (starts, ()) = tokio::try_join!(history::starts(pool, &since, &limits), operate(pool, &guarded))?;
    let order = starts.get(NAME).context("starts")?;
    ensure!(
        *order == ["roll-3", "roll-5", "roll-6", "roll-1", "roll-2", "roll-4"],
        "{order:?}"
    );
    Ok(())
}
