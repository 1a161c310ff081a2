//! A copy of the server's volume from the middle of two drains is put back after they have ended, without `storage mark-restored`.

use anyhow::{Result, ensure};
use drydock_client::evictionrequest;
use drydock_client::nodemaintenance::RESTORED_ANNOTATION;
use drydock_tests::cluster::Part;
use serde_json::{Value, json};
use tokio::process::Command;

use crate::fixture::{
    Build as _, Cluster, Scope, is_blocked_by, is_terminating, maintenance, node, now, path_of, pdb, pod,
    request_of, rollout,
};

/// Runs the script on the server's data directory, `$1`, while Drydock is down.
async fn offline(cluster: &Cluster, script: &str) -> Result<()> {
    let drydock = &cluster.drydock;
    for part in [Part::Controller, Part::ApiServer] {
        drydock.stop_part(part).await?;
    }
    let output = Command::new("sh")
        .args(["-c", script, "sh"])
        .arg(drydock.data_dir())
        .output()
        .await?;
    ensure!(output.status.success(), "{output:?}");
    drydock.start_part(Part::ApiServer).await?;
    drydock.available().await?;
    drydock.start_part(Part::Controller).await
}

/// A scope with one node that runs one pod. Returns that pod too.
async fn node_with_pod(cluster: &Cluster, name: &str) -> Result<(Scope, Value)> {
    let scope = cluster.scope(name).await?;
    scope.add_node(node(name)).await?;
    let running = scope.run(pod("db").on(name)).await?;
    Ok((scope, running))
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_restored_volume_drains_no_node_again_until_that_is_confirmed() -> Result<()> {
    let cluster = Cluster::exclusive().await?;
    let (by_hand, db) = node_with_pod(&cluster, "snapshot-drain").await?;
    let budget = by_hand.protect(pdb("db", "minAvailable", 1), 1).await?;
    // Creation times are whole seconds, and a node must be older than the drain.
    let later = now().as_second() + 1;
    by_hand
        .until(&path_of(&db), |_| now().as_second() >= later)
        .await?;
    let drain = path_of(
        &by_hand
            .create(maintenance(&by_hand.name, &[&by_hand.name]))
            .await?,
    );
    by_hand
        .until(&drain, |it| it["status"]["blockers"][0]["reason"] == "Budget")
        .await?;
    let (rolled, _) = node_with_pod(&cluster, "snapshot-rollout").await?;
    let pool = path_of(&rolled.create(rollout(&rolled.name, &rolled.name)).await?);
    let acting = rolled
        .until(&pool, |it| it["status"]["nodes"][0]["phase"] == "Acting")
        .await?;
    let child = acting["status"]["nodes"][0]["maintenance"].as_str();
    let child = rolled.path("NodeMaintenance", child.unwrap_or_default());

    offline(&cluster, r#"cp -a "$1" "$1.snapshot""#).await?;
    by_hand.delete_and_wait(&drain).await?;
    by_hand.becomes(&request_of(&db), "Canceled").await?;
    by_hand.delete_and_wait(&budget).await?;
    rolled
        .patch(&child, json!({"spec": {"stage": "Complete"}}))
        .await?;
    rolled.becomes(&pool, "Complete").await?;
    offline(&cluster, r#"rm -r "$1" && mv "$1.snapshot" "$1""#).await?;

    for path in [&drain, &child] {
        by_hand.shows(path, "was restored from a backup").await?;
    }
    rolled.until(&pool, |it| is_blocked_by(it, "Restored")).await?;
    by_hand.event(&by_hand.name, "RestoreNoticed").await?;
    let request = by_hand.becomes(&request_of(&db), "Canceled").await?;
    ensure!(
        request["metadata"]["annotations"][evictionrequest::RESTORED_ANNOTATION].is_string(),
        "{request}"
    );
    ensure!(!is_terminating(&by_hand.get(&path_of(&db)).await?));
    ensure!(by_hand.cordoned().await?.is_empty() && rolled.cordoned().await?.is_empty());

    let confirmation = json!({"metadata": {"annotations": {RESTORED_ANNOTATION: null}}});
    by_hand.patch(&drain, confirmation).await?;
    by_hand.becomes(&drain, "Drained").await?;
    by_hand.remove().await?;
    rolled.remove().await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_restored_volume_repeats_no_action_of_a_rollout_that_waited() -> Result<()> {
    let cluster = Cluster::exclusive().await?;
    let scope = cluster.scope("snapshot-waiting").await?;
    for name in ["waiting-1", "waiting-2"] {
        scope.add_node(node(name)).await?;
    }
    let pool = path_of(&scope.create(rollout(&scope.name, &scope.name)).await?);
    let finish = async |node: &str, is_paused: bool| -> Result<()> {
        let acting = scope
            .until(&pool, |it| it["status"]["nodes"][0]["phase"] == "Acting")
            .await?;
        let entry = &acting["status"]["nodes"][0];
        ensure!(entry["name"] == node, "{entry}");
        scope.patch(&pool, json!({"spec": {"paused": is_paused}})).await?;
        let child = scope.path(
            "NodeMaintenance",
            entry["maintenance"].as_str().unwrap_or_default(),
        );
        scope
            .patch(&child, json!({"spec": {"stage": "Complete"}}))
            .await
            .map(drop)
    };
    finish("waiting-1", true).await?;
    scope.until(&pool, |it| is_blocked_by(it, "Paused")).await?;

    offline(&cluster, r#"cp -a "$1" "$1.snapshot""#).await?;
    scope.patch(&pool, json!({"spec": {"paused": false}})).await?;
    finish("waiting-2", false).await?;
    scope.becomes(&pool, "Complete").await?;
    offline(&cluster, r#"rm -r "$1" && mv "$1.snapshot" "$1""#).await?;

    scope.until(&pool, |it| is_blocked_by(it, "Restored")).await?;
    let confirmation =
        json!({"metadata": {"annotations": {RESTORED_ANNOTATION: null}}, "spec": {"paused": false}});
    scope.patch(&pool, confirmation).await?;
    finish("waiting-2", false).await?;
    let complete = scope.becomes(&pool, "Complete").await?;
    ensure!(complete["status"]["counts"]["done"] == 2, "{complete}");
    scope.remove().await
}
