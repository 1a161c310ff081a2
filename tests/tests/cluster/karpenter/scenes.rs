//! Drifts, drains and rollouts of small pools.

use anyhow::{Result, ensure};
use drydock_tests::clients::eventually;
use drydock_tests::skip;
use futures_util::FutureExt as _;
use futures_util::future::join_all;
use serde_json::json;

use super::pool::{DO_NOT_DISRUPT, Pool};
use super::{NO_NAMESPACES, start};
use crate::fixture::{Build as _, Cluster, Cost, TIMEOUT, is_true, path_of, pdb, request_of, rollout, text};

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn small_pools_come_to_rest_without_a_needless_node() -> Result<()> {
    let Some((cluster, _karpenter)) = Box::pin(start()).await? else {
        return skip(NO_NAMESPACES);
    };
    let drifts = vec![
        ("full node", a_full_node_drifts(&cluster).boxed_local()),
        ("PDB", a_replica_drifts_under_its_pdb(&cluster).boxed_local()),
    ];
    let others = vec![
        ("deadline", a_grace_period_ends_a_surge(&cluster).boxed_local()),
        ("long drain", a_long_drain_is_left_alone(&cluster).boxed_local()),
        ("cancellation", a_drain_is_canceled(&cluster).boxed_local()),
        ("abort", a_refusal_aborts_a_surge(&cluster).boxed_local()),
        ("rollout", a_rollout_deletes_nodes(&cluster).boxed_local()),
    ];
    let mut failures = Vec::new();
    // For a drift, Karpenter also launches nodes for the pods of other pools that need one, even while its provisioner does the same.
    for scenes in [drifts, others] {
        let results = scenes.into_iter().map(|(title, scene)| async move {
            scene.await.err().map(|error| format!("{title}: {error:#}"))
        });
        failures.extend(join_all(results).await.into_iter().flatten());
    }
    ensure!(failures.is_empty(), "{}", failures.join("\n\n"));
    Ok(())
}

/// The pods become available later than a node joins, so a needless node would get the later replacements, and be consolidated.
async fn a_full_node_drifts(cluster: &Cluster) -> Result<()> {
    let pool = Pool::bridged(cluster, "full", json!({})).await?;
    pool.deploy("web", 4, 15).await?;
    pool.rests(1, |_| true).await?;
    let cost = pool.drift(1).await?;
    ensure!(cost == Cost::harmless(1, 4), "{cost:?}");
    Ok(())
}

/// Without a `terminationGracePeriod`, Karpenter would not begin.
async fn a_replica_drifts_under_its_pdb(cluster: &Cluster) -> Result<()> {
    let spec = json!({"template": {"spec": {"terminationGracePeriod": "1h"}}});
    let pool = Pool::bridged(cluster, "budget", spec).await?;
    pool.web(1).await?;
    pool.protect(pdb("web", "minAvailable", 1), 1).await?;
    let cost = pool.drift(1).await?;
    ensure!(cost == Cost::harmless(1, 1), "{cost:?}");
    Ok(())
}

/// The replacement is not available in time. Drydock evicts the pod before Karpenter would delete it.
async fn a_grace_period_ends_a_surge(cluster: &Cluster) -> Result<()> {
    let spec = json!({"template": {"spec": {"terminationGracePeriod": "2m"}}});
    let pool = Pool::bridged(cluster, "deadline", spec).await?;
    let pod = pool.held_replica().await?;
    pool.delete(&pool.node_of(&pod)?).await?;
    pool.surges(&pod).await?;
    let request = pool.becomes(&request_of(&pod), "Evicted").await?;
    ensure!(
        request["spec"]["requesters"][0]["deadline"].is_string(),
        "{request}"
    );
    pool.deploy("web", 1, 0).await?;
    let cost = pool.rests_without_node_of(&pod).await?;
    ensure!(cost == Cost::harmless(1, 1), "{cost:?}");
    // The reason of Karpenter's Event for a pod that it deletes.
    let deleted = format!("{}?fieldSelector=reason%3DDisrupted", pool.path("Event", ""));
    let deleted = pool.list(&deleted).await?;
    ensure!(deleted.is_empty(), "{deleted:?}");
    Ok(())
}

/// Drydock drains a pool's only node, without the bridge. The new node has room for the detached pod too, which makes the drained
/// node underutilized. A second pool, whose pod and node lose their marks, shows what Karpenter does then, and that it has had the time.
async fn a_long_drain_is_left_alone(cluster: &Cluster) -> Result<()> {
    let surging = async |name: &str| {
        let pool = Pool::unbridged(cluster, name, json!({})).await?;
        let pod = pool.held_replica().await?;
        pool.drain_node_of(&pod).await?;
        pool.surges(&pod).await?;
        anyhow::Ok((pool, pod))
    };
    let ((marked, marked_pod), (unmarked, unmarked_pod)) =
        tokio::try_join!(Box::pin(surging("marked")), Box::pin(surging("unmarked")))?;
    marked.renews_for_20_minutes(&marked_pod).await?;
    let (path, node) = (path_of(&unmarked_pod), unmarked.node_of(&unmarked_pod)?);
    eventually("Karpenter to evict the unmarked pod", TIMEOUT * 4, async || {
        if unmarked.caller.get(&path).await?.status == 404 {
            return Ok(Some(()));
        }
        let unmark = json!({"metadata": {"annotations": {DO_NOT_DISRUPT: null}}});
        unmarked.patch(&node, unmark.clone()).await?;
        unmarked.patch(&path, unmark).await?;
        Ok(None)
    })
    .await?;
    marked.finish_surge(&marked_pod).await
}

/// The mark goes, and Karpenter removes one of the two nodes.
async fn a_drain_is_canceled(cluster: &Cluster) -> Result<()> {
    let pool = Pool::bridged(cluster, "canceled", json!({})).await?;
    let pod = pool.held_replica().await?;
    let drain = pool.drain_node_of(&pod).await?;
    pool.surges(&pod).await?;
    pool.delete_and_wait(&drain).await?;
    pool.ready_pods(1).await?;
    pool.deploy("web", 1, 0).await?;
    let cost = pool.rests(1, |_| true).await?;
    // If the new node has been empty too briefly for removal, Karpenter moves the pod there, with a second surge.
    ensure!(
        cost == Cost::harmless(1, 1) || cost == Cost::harmless(1, 2),
        "{cost:?}"
    );
    Ok(())
}

/// The pool is at its limit, which Karpenter says in an Event. The last replica waits until the pool may grow.
async fn a_refusal_aborts_a_surge(cluster: &Cluster) -> Result<()> {
    let pool = Pool::bridged(cluster, "limited", json!({"limits": {"cpu": 4}})).await?;
    let pod = pool.web(2).await?;
    pool.drain_node_of(&pod).await?;
    pool.shows(&pool.aborts(), "SurgeAborted").await?;
    pool.ready_pods(1).await?;
    pool.change(json!({"limits": {"cpu": 8}})).await?;
    let cost = pool.rests_without_node_of(&pod).await?;
    ensure!(cost.launched_nodes == 1 && cost.down.is_empty(), "{cost:?}");
    Ok(())
}

/// The pods fit on one of two nodes, so Karpenter replaces only the second.
async fn a_rollout_deletes_nodes(cluster: &Cluster) -> Result<()> {
    let spec = json!({"disruption": {"consolidateAfter": "Never"}});
    let pool = Pool::bridged(cluster, "rollout", spec).await?;
    // The seconds also make the nodes older than the rollout, as its members must be.
    for replicas in [5, 2] {
        pool.deploy("web", replicas, 2).await?;
        pool.rests(2, |_| true).await?;
    }
    let action = json!({"action": {"external": {"until": "Deleted"}}});
    let path = path_of(&pool.create(rollout(&pool.name, &pool.name).spec(action)).await?);
    eventually("the rollout to complete", TIMEOUT * 4, async || {
        let rollout = pool.get(&path).await?;
        for node in rollout["status"]["nodes"].as_array().into_iter().flatten() {
            if node["phase"] == "Acting" {
                pool.delete(&pool.path("Node", &text(&node["name"])?)).await?;
            }
        }
        ensure!(is_true(&rollout, "Complete"), "{}", rollout["status"]);
        Ok(Some(()))
    })
    .await?;
    let cost = pool.rests(1, |_| true).await?;
    ensure!(cost.launched_nodes == 1 && cost.short.is_empty(), "{cost:?}");
    Ok(())
}
