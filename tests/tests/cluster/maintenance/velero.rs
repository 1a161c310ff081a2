//! A Velero restore, imitated: it creates each object again without its status, and labels it.

use anyhow::{Result, ensure};
use drydock_client::nodemaintenance::RESTORED_ANNOTATION;
use serde_json::{Value, json};

use crate::fixture::{
    Build as _, Cluster, GUARD, Scope, is_active, is_blocked_by, is_cordoned, maintenance, node, object,
    path_of, pod, rollout,
};

const RESTORE: &str = "velero.io/restore-name";
const NO_BACKUP: &str = "velero.io/exclude-from-backup";

fn is_marked(object: &Value) -> bool {
    object["metadata"]["annotations"]
        .to_string()
        .contains("/restored")
}

async fn restore(scope: &Scope, object: Value) -> Result<Value> {
    scope.create(object.label(RESTORE, "monday")).await
}

/// Removes the annotation. The label stays, and must not bring it back.
async fn confirm(scope: &Scope, path: &str) -> Result<()> {
    let patch = json!({"metadata": {"annotations": {RESTORED_ANNOTATION: null}}});
    ensure!(!is_marked(&scope.patch(path, patch).await?));
    Ok(())
}

#[tokio::test]
async fn restored_orders_wait_until_they_are_confirmed() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let scope = cluster.scope("velero-orders").await?;
    let own = scope.name.as_str();
    let node = path_of(&scope.add_node(node(own)).await?);
    let hook =
        object("EvictionHook", "db").spec(json!({"podSelector": {}, "wait": {}, "timeoutSeconds": 60}));
    let ended = maintenance(&format!("{own}-ended"), &[own]).spec(json!({"stage": "Complete"}));
    for harmless in [hook, ended] {
        ensure!(!is_marked(&restore(&scope, harmless).await?));
    }

    let drain = path_of(&restore(&scope, maintenance(own, &[own])).await?);
    let pool = path_of(&restore(&scope, rollout(own, own)).await?);
    scope.shows(&drain, "was restored from a backup").await?;
    scope.until(&pool, |pool| is_blocked_by(pool, "Restored")).await?;
    ensure!(!is_cordoned(&scope.get(&node).await?));

    confirm(&scope, &drain).await?;
    scope.becomes(&drain, "Drained").await?;
    scope.delete_and_wait(&drain).await?;
    confirm(&scope, &pool).await?;
    let is_acting = |pool: &Value| pool["status"]["nodes"][0]["phase"] == "Acting";
    scope.until(&pool, is_acting).await?;
    ensure!(is_cordoned(&scope.get(&node).await?));
    scope.remove().await
}

#[tokio::test]
async fn requests_stay_out_of_backups_and_a_restored_pod_holds_up_none() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let scope = cluster.scope("velero-requests").await?;
    let web = pod("web")
        .unscheduled()
        .intercepted_by(GUARD)
        .label(NO_BACKUP, "false");
    let web = restore(&scope, web).await?;
    let request = path_of(&scope.request_eviction(&web).await?);
    let active = scope.until(&request, |request| is_active(request, GUARD)).await?;
    ensure!(!is_marked(&active));
    assert_eq!(
        active["metadata"]["labels"],
        json!({"app": "web", NO_BACKUP: "true"})
    );

    let relabel = json!({"metadata": {"labels": {"app": null, NO_BACKUP: null}}});
    scope.patch(&path_of(&web), relabel).await?;
    let is_synced = |request: &Value| request["metadata"]["labels"] == json!({NO_BACKUP: "true"});
    scope.until(&request, is_synced).await?;
    scope.remove().await
}
