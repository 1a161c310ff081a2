//! A hand-over takes its disruption in the PDB, where every other eviction sees it. No bridge reviews these evictions.

use std::time::Duration;

use anyhow::{Result, ensure};
use drydock_tests::clients::eventually;
use drydock_tests::cluster::Part;
use futures_util::future::try_join_all;
use serde_json::{Value, json};

use super::app::{App, DB, members};
use super::plugin::shows;
use crate::bridge::evict;
use crate::fixture::{Cluster, TIMEOUT, is_blocked_by, is_true, name, path, pdb, request_of};
use crate::plugin::Plugin;

/// Five members that may lose two, and get no replacements. The Job hook selects only the first.
async fn quorum(cluster: &Cluster, scope: &str) -> Result<(App, Vec<Value>, String)> {
    let mut app = App::new(cluster, cluster.scope(scope).await?).await?;
    let pods = app.deploy(members(5)).await?;
    let budget = app.protect(pdb(DB, "maxUnavailable", 2), 5).await?;
    let first = json!({"matchLabels": {"statefulset.kubernetes.io/pod-name": name(&pods[0])}});
    app.install_job("nobody", json!({"podSelector": first})).await?;
    for node in ["a", "b"] {
        app.set_unschedulable(&app.node(node), true).await?;
    }
    Ok((app, pods, budget))
}

/// Evicts the other four members at once, and returns how many evictions were accepted.
async fn evict_others(app: &App, pods: &[Value]) -> Result<usize> {
    let answers = try_join_all(pods[1..].iter().map(|pod| evict(app, name(pod)))).await?;
    Ok(answers.iter().filter(|answer| answer.status == 201).count())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: make test-all"]
async fn a_hand_over_races_four_evictions_and_keeps_its_disruption_when_the_leader_dies() -> Result<()> {
    let cluster = Cluster::exclusive().await?;
    cluster.drydock.stop_part(Part::Controller).await?;
    let flags = [
        "--secure-port=0",
        "--leader-elect-lease-duration=15s",
        "--leader-elect-renew-deadline=10s",
    ];
    let leader = cluster.controller("race-first", &flags)?;
    cluster.leads("race-first").await?;
    let standby = cluster.controller("race-second", &flags)?;

    for delay in [0, 20, 40, 60, 80, 120, 200, 400] {
        let (app, pods, _) = quorum(&cluster, &format!("hook-race-{delay}")).await?;
        app.request_eviction(&pods[0]).await?;
        tokio::time::sleep(Duration::from_millis(delay)).await;
        let evicted = evict_others(&app, &pods).await?;
        let has_job = eventually("the hook to start, or to wait", TIMEOUT, async || {
            let has_job = !app.list(&app.path("Job", "")).await?.is_empty();
            let waits = is_blocked_by(&app.get(&request_of(&pods[0])).await?, "Budget");
            Ok((has_job || (waits && evicted > 1)).then_some(has_job))
        })
        .await?;
        eprintln!("after {delay} ms: {evicted} evictions, hand-over: {has_job}");
        assert_eq!(evicted + usize::from(has_job), 2);
        app.remove().await?;
    }

    let (app, pods, budget) = quorum(&cluster, "hook-race-leader").await?;
    // The chart grants this by default, and the suite's roles do not.
    let statuses = json!([{"apiGroups": [""], "resources": ["pods/status"], "verbs": ["patch"]}]);
    let controller = "system:serviceaccount:drydock-system:drydock-controller";
    app.grant(&app.name, controller, &statuses).await?;
    app.request_eviction(&pods[0]).await?;
    let runner = app.runner().await?;
    let entry = |budget: &Value| budget["status"]["disruptedPods"][name(&pods[0])].clone();
    let taken = entry(&app.get(&budget).await?);
    // Kills it.
    drop(leader);
    assert_eq!(evict_others(&app, &pods).await?, 1);
    cluster.leads("race-second").await?;
    app.until(&budget, |it| entry(it).is_string() && entry(it) != taken)
        .await?;
    app.end(&runner, "Succeeded").await?;
    app.evicted(&pods[0]).await?;
    assert_eq!(app.evictions(&pods, 3).await?.len(), 2);
    let is_marked = |event: &Value| {
        event["object"]["metadata"]["uid"] == pods[0]["metadata"]["uid"]
            && is_true(&event["object"], "DisruptionTarget")
    };
    ensure!(app.history("Pod").await?.iter().any(is_marked));
    app.remove().await?;
    standby.terminate(TIMEOUT).await.map(drop)
}

#[tokio::test]
async fn a_hand_over_waits_for_a_rolling_update_until_that_has_reached_its_partition() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let (app, pods, _) = quorum(&cluster, "hook-update").await?;
    let (set, hook) = (app.path("StatefulSet", DB), app.path("EvictionHook", DB));
    app.patch(&hook, json!({"spec": {"group": {"maxUnavailable": 2}}}))
        .await?;
    let template = json!({"metadata": {"labels": {"version": "2"}}});
    app.patch(&set, json!({"spec": {"template": template}})).await?;
    app.shows(&app.path("Pod", ""), "Unschedulable").await?;
    app.request_eviction(&pods[0]).await?;
    app.shows(&request_of(&pods[0]), "when the rolling update")
        .await?;
    ensure!(app.list(&app.path("Job", "")).await?.is_empty());
    let partition = json!({"updateStrategy": {"rollingUpdate": {"partition": 4}}});
    app.patch(&set, json!({"spec": partition})).await?;
    tokio::time::timeout(Duration::from_secs(15), app.runner()).await??;
    app.remove().await
}

#[tokio::test]
async fn without_the_permission_a_hand_over_waits_and_doctor_names_it() -> Result<()> {
    const RESOURCE: &str = "poddisruptionbudgets/status";
    let cluster = Cluster::exclusive().await?;
    let (app, pods, _) = quorum(&cluster, "hook-denied").await?;
    let role = path("ClusterRole", "", "drydock-controller");
    let rules = cluster.get(&role).await?["rules"].take();
    let fewer = rules
        .as_array()
        .into_iter()
        .flatten()
        .filter(|rule| rule["resources"] != json!([RESOURCE]));
    cluster
        .patch(&role, json!({"rules": fewer.collect::<Vec<_>>()}))
        .await?;
    let waits = async {
        shows(
            &Plugin::new(&cluster).await?,
            "doctor",
            "patch poddisruptionbudgets.policy/status",
        )
        .await?;
        app.request_eviction(&pods[0]).await?;
        app.blocked(&pods[0], "BudgetNotObserved", RESOURCE).await?;
        ensure!(app.list(&app.path("Job", "")).await?.is_empty());
        Ok(())
    };
    let waited = Box::pin(waits).await;
    cluster.patch(&role, json!({"rules": rules})).await?;
    waited?;
    app.end(&app.runner().await?, "Succeeded").await?;
    app.evicted(&pods[0]).await?;
    app.remove().await
}
