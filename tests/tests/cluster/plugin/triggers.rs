//! `rollout start --when` with its breaker and gates, under the shipped roles. Advice is followed as it is printed.

use anyhow::{Context as _, Result, ensure};
use drydock_tests::clients::eventually;
use drydock_tests::cluster::{NAMESPACE, Part};
use serde_json::{Value, json};

use crate::bridge::bridged_scope;
use crate::fixture::{Build as _, Cluster, TIMEOUT, node, object};
use crate::plugin::Plugin;

/// Plugins of other releases rely on both texts.
const BRIDGE_PROBE_POD: &str = "drydock-doctor-probe";
const BRIDGE_PROBE_REPLY: &str = "the eviction bridge has received the probe";

/// Waits until the plugin and kubectl both show this state, and returns the commands that `explain` advises.
async fn advice_in(plugin: &Plugin, rollout: &str, state: &str) -> Result<Vec<String>> {
    eventually(state, TIMEOUT, async || {
        let explained: Value =
            serde_json::from_str(&plugin.ok(&format!("explain nr/{rollout} -o json")).await?)?;
        let (row, _) = plugin
            .kubectl_ends(&format!("get nr {rollout} --no-headers"), 0)
            .await?;
        ensure!(explained["displayState"] == state, "{explained}");
        ensure!(row.split_whitespace().any(|cell| cell == state), "{row}");
        let advice = explained["advice"].as_array().into_iter().flatten();
        let commands = advice.filter_map(|one| one["command"].as_str()?.strip_prefix("kubectl "));
        Ok(Some(commands.map(str::to_owned).collect()))
    })
    .await
}

async fn follow(plugin: &Plugin, commands: &[String], words: &str) -> Result<()> {
    let command = commands.iter().find(|one| one.contains(words));
    let command = command.with_context(|| format!("no {words:?} in {commands:?}"))?;
    plugin.kubectl_ends(command, 0).await.map(drop)
}

#[tokio::test]
async fn a_triggered_rollout_is_resumed_after_its_breaker_and_counts_the_whole_pool() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let (plugin, scope) = (Plugin::new(&cluster).await?, cluster.scope("when").await?);
    for name in ["when-0", "when-1", "when-2"] {
        scope.add_node(node(name)).await?;
    }
    plugin.kubectl_ends("cordon when-2", 0).await?;
    plugin
        .kubectl_ends("taint node when-0 when-1 notice:PreferNoSchedule", 0)
        .await?;
    let start = "rollout start --name when -l pool=when --when taint=notice --until recovered";
    plugin
        .prints(
            start,
            0,
            "2 nodes match the trigger, but the breaker allows only 1",
        )
        .await?;

    follow(
        &plugin,
        &advice_in(&plugin, "when", "Blocked(Breaker)").await?,
        "rollout resume",
    )
    .await?;
    follow(
        &plugin,
        &advice_in(&plugin, "when", "Blocked(Limit)").await?,
        "rollout skip when when-2",
    )
    .await?;
    let rollout = scope.path("NodeRollout", "when");
    scope
        .until(&rollout, |it| it["status"]["nodes"][0]["phase"] == "Acting")
        .await?;
    advice_in(&plugin, "when", "Running").await?;
    plugin
        .prints("explain nr/when", 0, "when it no longer matches the trigger")
        .await?;
    plugin.kubectl_ends("taint node when-0 when-1 notice-", 0).await?;
    scope
        .until(&rollout, |it| it["status"]["counts"]["done"] == 1)
        .await?;
    scope.remove().await
}

#[tokio::test]
async fn gates_and_load_balancers_are_stored_as_the_flags_say() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let (plugin, scope) = (Plugin::new(&cluster).await?, cluster.scope("flags").await?);
    scope.add_node(node("flags-0")).await?;
    let service = object("Service", "web").spec(json!({"type": "NodePort", "ports": [{"port": 80}]}));
    scope.create(service).await?;
    let start = "rollout start --name flags -l pool=flags --until rebooted --paused";
    plugin
        .prints(
            &format!("{start} --block-on-alerts severity=critical"),
            0,
            "leaves external load balancers",
        )
        .await?;
    scope.delete(&scope.path("Service", "web")).await?;

    // The author of a gate must be allowed to list its objects.
    let freeze = format!("{start} --freeze-configmap flags/freeze");
    plugin.prints(&freeze, 4, "configmaps").await?;
    plugin
        .kubectl_ends(
            "create rolebinding view -n flags --clusterrole=view --user=plugin-operator",
            0,
        )
        .await?;
    eventually("the permission", TIMEOUT, async || {
        plugin.ok(&freeze).await.map(Some)
    })
    .await?;
    let spec = &scope.get(&scope.path("NodeRollout", "flags")).await?["spec"];
    assert_eq!(spec["loadBalancers"]["exclude"], true);
    assert_eq!(spec["gates"][0]["objects"]["name"], "freeze");
    assert_eq!(spec["gates"][1]["prometheus"]["source"], "main");
    advice_in(&plugin, "flags", "Paused").await?;
    scope.remove().await
}

#[tokio::test]
async fn the_probe_of_doctor_is_answered_only_where_the_bridge_is_called() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let eviction =
        json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": BRIDGE_PROBE_POD}});
    for (namespace, is_reached) in [
        (bridged_scope(&cluster, "probe").await?.name, true),
        ("default".to_owned(), false),
    ] {
        let path = format!("/api/v1/namespaces/{namespace}/pods/{BRIDGE_PROBE_POD}/eviction?dryRun=All");
        let status = cluster.host()?.post(&path, &eviction).await?.expect(404)?;
        assert_eq!(
            status.to_string().contains(BRIDGE_PROBE_REPLY),
            is_reached,
            "{status}"
        );
        assert_eq!(
            status["details"]["causes"][0]["reason"] == "DrydockEvictionBridge",
            is_reached,
            "{status}"
        );
    }
    Ok(())
}

#[tokio::test]
async fn a_missing_lease_does_not_fail_preflight() -> Result<()> {
    let cluster = Cluster::exclusive().await?;
    let (plugin, scope) = (Plugin::new(&cluster).await?, cluster.scope("no-lease").await?);
    scope.add_node(node("no-lease-0")).await?;
    cluster.drydock.stop_part(Part::Controller).await?;
    plugin
        .kubectl_ends(&format!("delete lease drydock-controller -n {NAMESPACE}"), 0)
        .await?;
    plugin
        .prints("preflight no-lease-0", 0, "it has no Lease")
        .await?;
    cluster.drydock.start_part(Part::Controller).await?;
    scope.remove().await
}
