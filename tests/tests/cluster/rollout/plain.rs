//! One rollout of two zones, from its closed window to its deletion.

use anyhow::{Context as _, Result, ensure};
use drydock_client::noderollout::{PENDING_TAINT, Phase, RolloutNode};
use drydock_tests::clients::eventually;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

use super::history::{self, Limit};
use super::operator::{add_node, complete, nothing_is_left, rollouts, start, status};
use crate::fixture::{
    Build as _, Cluster, Scope, TIMEOUT, condition, is_blocked_by, path_of, pdb, pod, text,
};

const NAME: &str = "rollout-plain";
/// By name alone, the zones would alternate.
const NODES: [&str; 6] = ["roll-1", "roll-2", "roll-3", "roll-4", "roll-5", "roll-6"];
const ZONES: [&str; 6] = ["a", "b", "a", "b", "a", "a"];

fn path() -> String {
    format!("{}/{NAME}", rollouts())
}

/// Waits until exactly these nodes have started and are not done.
async fn active(pool: &Scope, expected: &[(&str, Phase)]) -> Result<Vec<RolloutNode>> {
    eventually(&format!("{expected:?}"), TIMEOUT, async || {
        let status = status(&pool.get(&path()).await?)?;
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

async fn blocked(pool: &Scope, reason: &str) -> Result<Value> {
    pool.until(&path(), |rollout| is_blocked_by(rollout, reason))
        .await
}

/// Creates the rollout with a window that opens in three days, and returns its first revision.
async fn start_outside_the_window(pool: &Scope) -> Result<String> {
    let now: Timestamp = pool.caller.get("/livez").await?.time()?.parse()?;
    let day = now + SignedDuration::from_hours(72);
    let spec = json!({
        "maxUnavailable": "45%",
        "topologyKey": "zone",
        "windows": [{"days": [day.strftime("%a").to_string()], "start": "12:00", "end": "13:00", "timeZone": "Asia/Tokyo"}],
        "gates": [{"name": "backup", "expression": "!('backup' in node.metadata.labels)"}],
    });
    let created = start(pool, NAME, spec).await?;
    let waiting = blocked(pool, "Window").await?;
    let opening = day.strftime("%Y-%m-%dT03:00:00Z").to_string();
    ensure!(waiting["status"]["nextWindow"] == opening, "{waiting}");
    ensure!(status(&waiting)?.counts.pending == 6, "{waiting}");
    text(&created["metadata"]["resourceVersion"])
}

async fn set_backup(pool: &Scope, value: Value) -> Result<()> {
    let labels = json!({"metadata": {"labels": {"backup": value}}});
    pool.patch("/api/v1/nodes/roll-1", labels).await.map(drop)
}

/// Opens the window and the gate, completes the actions, and deletes the rollout while a PDB blocks it.
async fn operate(pool: &Scope, guarded: &str) -> Result<()> {
    active(pool, &[]).await?;

    // 45 % of six nodes is two. The gate passes over roll-1.
    pool.patch(&path(), json!({"spec": {"windows": null}})).await?;
    let first = active(pool, &[("roll-3", Phase::Acting), ("roll-5", Phase::Acting)]).await?;
    let is_tainted = |node: &Value| node["spec"].to_string().contains(PENDING_TAINT);
    pool.until("/api/v1/nodes/roll-2", is_tainted).await?;
    complete(pool, &first[0]).await?;
    for node in active(pool, &[("roll-5", Phase::Acting), ("roll-6", Phase::Acting)]).await? {
        complete(pool, &node).await?;
    }
    active(pool, &[]).await?;
    let waiting = blocked(pool, "Gate").await?;
    ensure!(
        text(&condition(&waiting, "Blocked")?["message"])?.contains("backup"),
        "{waiting}"
    );
    set_backup(pool, Value::Null).await?;
    complete(pool, &active(pool, &[("roll-1", Phase::Acting)]).await?[0]).await?;

    // The deletion returns the draining node, and waits for the action.
    active(pool, &[("roll-2", Phase::Acting), ("roll-4", Phase::Draining)]).await?;
    pool.until(&path(), |rollout| {
        condition(rollout, "Blocked").is_ok_and(|blocked| blocked.to_string().contains("guarded"))
    })
    .await?;
    pool.delete(&path()).await?;
    complete(pool, &active(pool, &[("roll-2", Phase::Acting)]).await?[0]).await?;
    nothing_is_left(pool, &[NAME]).await?;
    let pod = pool.get(guarded).await?;
    ensure!(pod["metadata"]["deletionTimestamp"].is_null(), "{pod}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rollout_keeps_its_limit_zones_gate_and_window() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let pool = &cluster.scope(NAME).await?;
    for (node, zone) in NODES.into_iter().zip(ZONES) {
        add_node(pool, node, &[("zone", zone)]).await?;
    }
    set_backup(pool, json!("running")).await?;
    let guarded = path_of(&pool.run(pod("guarded").on("roll-4")).await?);
    pool.protect(pdb("guarded", "minAvailable", 1), 1).await?;
    let since = start_outside_the_window(pool).await?;
    let limits = [Limit {
        rollout: NAME,
        nodes: &NODES,
        max_unavailable: 2,
    }];
    let (starts, ()) = tokio::try_join!(
        history::starts(pool, &since, &limits),
        Box::pin(operate(pool, &guarded))
    )?;
    let order = starts.get(NAME).context("starts")?;
    ensure!(
        *order == ["roll-3", "roll-5", "roll-6", "roll-1", "roll-2", "roll-4"],
        "{order:?}"
    );
    Ok(())
}
