//! The history of drains, from the pods to `kubectl drydock report`. The twin scenes compare it with their watch too.

mod outages;
mod services;

use anyhow::{Context as _, Result, ensure};
use drydock_tests::clients::eventually;
use drydock_tests::cluster::{NAMESPACE, Part};
use serde_json::{Value, json};

use crate::bridge::bridged_scope;
use crate::fixture::{
    Build as _, Cluster, Scope, TIMEOUT, deployment, name, node, object, path, path_of, pod, texts, workload,
};
use crate::plugin::Plugin;

/// The JSON of the report on a namespace.
pub(crate) async fn report(plugin: &Plugin, namespace: &str) -> Result<Value> {
    Ok(serde_json::from_str(
        &plugin.ok(&format!("report -n {namespace} -o json")).await?,
    )?)
}

/// Waits until the plugin prints these words, wherever it breaks the lines.
async fn says(plugin: &Plugin, command: &str, words: &[&str]) -> Result<()> {
    eventually(command, TIMEOUT, async || {
        let text = plugin.ok(command).await?;
        let line = text.split_whitespace().collect::<Vec<_>>().join(" ");
        ensure!(words.iter().all(|words| line.contains(words)), "{text}");
        Ok(Some(()))
    })
    .await
}

/// A hook for an app that waits until its timeout, and then lets the pod go.
fn hook(app: &str, timeout: u32) -> Value {
    object("EvictionHook", app).spec(json!({
        "podSelector": {"matchLabels": {"app": app}}, "wait": {}, "timeoutSeconds": timeout, "onFailure": "Continue",
    }))
}

/// Adds a node to the pool, and returns its name.
async fn add_node(scope: &Scope, suffix: &str) -> Result<String> {
    Ok(name(&scope.add_node(node(&format!("{}-{suffix}", scope.name))).await?).to_owned())
}

#[tokio::test]
async fn a_plain_drain_is_reported_to_operators_and_owners() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let (plugin, scope) = (Plugin::new(&cluster).await?, cluster.scope("report-plain").await?);
    let (own, a) = (&scope.name, add_node(&scope, "a").await?);
    let web = scope.create(deployment("web", 1)).await?;
    for object in [
        workload("StatefulSet", "db", 1),
        deployment("retired", 1),
        workload("DaemonSet", "agent", 0),
        pod("bare"),
    ] {
        scope.create(object).await?;
    }
    scope.ready_pods(5).await?;

    plugin.kubectl_ends(&format!("cordon {a}"), 0).await?;
    // The recorder goes by the hooks and nodes that the controller has seen when a pod leaves.
    let hook = scope.create(hook("db", 600)).await?;
    scope.becomes(&path_of(&hook), "Accepted").await?;
    let no_replicas = json!({"spec": {"replicas": 0}});
    scope
        .patch(&scope.path("Deployment", "retired"), no_replicas)
        .await?;
    scope.ready_pods(4).await?;
    plugin
        .kubectl_ends(&format!("drain {a} --force --ignore-daemonsets"), 0)
        .await?;
    let lines = [
        "1 node drained, by kubectl. 4 pods of 3 workloads removed; 2 workloads were down.",
        &format!("{own}/web still down {a}"),
        "a StatefulSet's pod cannot be replaced before it stops; its hook was not run",
        &format!("Interrupted {own}/bare {a}"),
    ];
    says(&plugin, &format!("report {a}"), &lines).await?;
    says(
        &plugin,
        &format!("explain bare -n {own}"),
        &[&format!("Pod bare was removed from {a}")],
    )
    .await?;

    add_node(&scope, "b").await?;
    eventually("both to be up", TIMEOUT, async || {
        let report = report(&plugin, own).await?;
        ensure!(
            texts(&report["down"], "/until").len() == 2 && report["unconfirmed"] == json!([]),
            "{report}"
        );
        Ok(Some(()))
    })
    .await?;
    says(
        &plugin,
        &format!("explain deploy/web -n {own}"),
        &["of deployment/web", &format!("{own}/web was down for")],
    )
    .await?;
    // `kubectl describe` selects Events by the UID.
    let uid = web["metadata"]["uid"].as_str().context("a UID")?;
    let events = format!("/api/v1/events?fieldSelector=involvedObject.uid%3D{uid},type%3DWarning");
    let events = scope.until(&events, |list| list["items"][0].is_object()).await?;
    assert_eq!(texts(&events["items"], "/reason"), ["DownInDrain"]);
    let (_, error) = plugin.ends("report no-such-node", 3).await?;
    ensure!(error.contains("no node, maintenance or rollout"), "{error}");
    let (_, error) = plugin.ends("report -n no-such-namespace", 3).await?;
    ensure!(error.contains("there is no namespace"), "{error}");
    scope.remove().await
}

#[tokio::test]
async fn a_report_right_after_a_drain_has_its_outage() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let (plugin, scope) = (
        Plugin::new(&cluster).await?,
        cluster.scope("report-at-once").await?,
    );
    let a = add_node(&scope, "a").await?;
    scope.create(workload("StatefulSet", "db", 1)).await?;
    scope.ready_pods(1).await?;
    // A recorder that is still to take over would make the report incomplete instead.
    eventually("the recorder", TIMEOUT, async || {
        let text = plugin.ok("report --since 1s -o json").await?;
        Ok((serde_json::from_str::<Value>(&text)?["isComplete"] == true).then_some(()))
    })
    .await?;
    plugin.kubectl_ends(&format!("drain {a}"), 0).await?;
    let report = report(&plugin, &scope.name).await?;
    let named = [
        texts(&report["down"], "/name"),
        texts(&report["unconfirmed"], "/name"),
    ];
    assert_eq!(named.concat(), ["db"], "{report}");
    scope.remove().await
}

#[tokio::test]
async fn a_drainer_that_gives_up_on_held_pods_is_reported() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let (plugin, scope) = (
        Plugin::new(&cluster).await?,
        bridged_scope(&cluster, "report-stopped").await?,
    );
    let a = add_node(&scope, "a").await?;
    scope.run(pod("build")).await?;
    let hook = scope.create(hook("build", 600)).await?;
    scope.becomes(&path_of(&hook), "Accepted").await?;
    plugin
        .kubectl_ends(&format!("drain {a} --force --timeout=1s"), 1)
        .await?;
    let command = format!("report {a}");
    says(&plugin, &command, &["by kubectl, and not drained."]).await?;
    let waiting = format!("Node {a} is being drained by kubectl. 1 pod left, 1 waiting");
    says(&plugin, "status", &[&waiting]).await?;
    plugin.kubectl_ends(&format!("uncordon {a}"), 0).await?;
    let stopped = format!("The drain of {a} by kubectl stopped after");
    says(&plugin, &command, &[&stopped, "bridge.deadline"]).await?;
    cluster.event(&a, "DrainerStopped").await?;
    scope.remove().await
}

#[tokio::test]
async fn a_hook_that_timed_out_is_not_shown_as_completed() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let (plugin, scope) = (Plugin::new(&cluster).await?, cluster.scope("report-hook").await?);
    let own = &scope.name;
    add_node(&scope, "a").await?;
    scope.run(pod("build")).await?;
    let hook = scope.create(hook("build", 1)).await?;
    scope.becomes(&path_of(&hook), "Accepted").await?;
    scope.becomes(&scope.drain(json!({})).await?, "Drained").await?;
    says(
        &plugin,
        &format!("report nm/{own}"),
        &[&format!("{own}/build"), "its hook failed or timed out"],
    )
    .await?;
    eventually("the request to say so", TIMEOUT, async || {
        let (table, _) = plugin
            .kubectl_ends(&format!("get er -o wide -n {own}"), 0)
            .await?;
        ensure!(
            table.contains("HookFailed: its hook failed or timed out."),
            "{table}"
        );
        Ok(Some(()))
    })
    .await?;
    says(
        &plugin,
        &format!("explain build -n {own}"),
        &["hook build failed"],
    )
    .await?;
    let events = scope.list(&scope.path("Event", "")).await?;
    ensure!(
        !json!(events).to_string().contains("Step done: hook build"),
        "{events:?}"
    );
    scope.event("build", "HookLostInDrain").await?;
    scope.remove().await
}

#[tokio::test]
async fn a_history_that_cannot_be_read_gets_a_message_and_stops_nothing() -> Result<()> {
    let cluster = Cluster::exclusive().await?;
    let (plugin, scope) = (
        Plugin::new(&cluster).await?,
        cluster.scope("report-unreadable").await?,
    );
    let history = path("ConfigMap", NAMESPACE, "drydock-history");
    add_node(&scope, "a").await?;
    scope.run(pod("web")).await?;
    cluster.drydock.stop_part(Part::Controller).await?;
    cluster.delete(&history).await?;
    ensure!(
        plugin
            .ends("report", 3)
            .await?
            .1
            .contains("drydock-history does not exist")
    );
    cluster
        .create(object("ConfigMap", "drydock-history").namespace(NAMESPACE))
        .await?;
    ensure!(
        plugin
            .ends("report", 1)
            .await?
            .1
            .contains("No controller has written it")
    );
    let later = json!({"version": "2", "history.json": "later"});
    for (data, words) in [
        (json!({"version": "1", "history.json": "{"}), "it is corrupted"),
        (later.clone(), "Upgrade this plugin"),
    ] {
        cluster.patch(&history, json!({"data": data})).await?;
        let (_, error) = plugin.ends("report", 1).await?;
        ensure!(error.contains(words), "{error}");
    }
    // An earlier test may have killed its holder.
    cluster
        .delete(&path("Lease", NAMESPACE, "drydock-recorder"))
        .await
        .ok();
    cluster.drydock.start_part(Part::Controller).await?;
    scope.drain(json!({})).await?;
    plugin.ok(&format!("status {} --watch", scope.name)).await?;
    scope.remove().await?;
    // A recorder writes once more when it stops.
    cluster.drydock.stop_part(Part::Controller).await?;
    let kept = cluster.get(&history).await?;
    cluster.patch(&history, json!({"data": null})).await?;
    assert_eq!(kept["data"], later);
    Ok(())
}
