//! The report stays true when Drydock cannot protect anything, and when its own processes end.

use std::cell::RefCell;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use drydock_tests::clients::eventually;
use drydock_tests::cluster::{NAMESPACE, Options, Part};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, sleep_until};

use super::{add_node, hook, report, says};
use crate::fixture::{
    Build as _, Cluster, SURGE, Scope, TIMEOUT, deployment, path, path_of, text, texts, workload,
};
use crate::plugin::Plugin;
use crate::scenes::downtime;

/// How long evicted pods have no node. It is well above what the comparison tolerates.
const WITHOUT_NODE: Duration = Duration::from_secs(7);
const SERVER_OUTAGE: Duration = Duration::from_mins(5);
/// For a second controller, which starts without waiting for a Lease.
const ANY_PORT: &str = "--secure-port=0";

type Changes = RefCell<Vec<(Value, bool, Instant)>>;

async fn watch(scope: &Scope, changes: &Changes) -> Result<!> {
    let mut watch = scope
        .caller
        .watch(&format!("{}?watch=true", scope.path("Pod", "")))
        .await?;
    while let Some(line) = watch.lines.next().await? {
        let mut event: Value = serde_json::from_slice(&line)?;
        changes
            .borrow_mut()
            .push((event["object"].take(), event["type"] == "DELETED", Instant::now()));
    }
    bail!("the watch has ended")
}

/// Drains a node with `kubectl drain` and these flags, right after `before`. Returns the report once it agrees with a watch.
async fn drain(
    cluster: &Cluster,
    name: &str,
    flags: &str,
    before: impl AsyncFnOnce() -> Result<()>,
) -> Result<Value> {
    let (plugin, scope) = (Plugin::new(cluster).await?, cluster.scope(name).await?);
    let (a, b) = (add_node(&scope, "a").await?, add_node(&scope, "b").await?);
    scope.create(deployment("other", 1).on(&b)).await?;
    scope.set_unschedulable(&b, true).await?;
    for object in [
        deployment("web", 2).annotation(SURGE, "false"),
        workload("StatefulSet", "db", 1),
    ] {
        scope.create(object).await?;
    }
    scope.ready_pods(4).await?;
    let changes = Changes::default();
    let scene = async {
        eventually("the watch", TIMEOUT, async || {
            Ok((changes.borrow().len() >= 4).then_some(()))
        })
        .await?;
        before().await?;
        plugin.kubectl_ends(&format!("drain {a} {flags}"), 0).await?;
        sleep(WITHOUT_NODE).await;
        scope.set_unschedulable(&b, false).await?;
        scope.ready_pods(4).await?;
        eventually("the report to agree with the watch", TIMEOUT, async || {
            let report = report(&plugin, &scope.name).await?;
            let watched = downtime::outages(
                changes
                    .borrow()
                    .iter()
                    .map(|(pod, is_removal, seen)| (pod, *is_removal, *seen)),
            );
            for (app, outages) in &watched {
                ensure!(outages.len() == usize::from(app != "other"), "{app}: {outages:?}");
                downtime::agrees(&report, app, &Vec::from_iter(outages))?;
            }
            Ok(Some(report))
        })
        .await
    };
    tokio::select! {
        report = Box::pin(scene) => report,
        Err(error) = watch(&scope, &changes) => Err(error),
    }
}

async fn recorder(cluster: &Cluster) -> Result<String> {
    text(&cluster.get(&path("Lease", NAMESPACE, "drydock-recorder")).await?["spec"]["holderIdentity"])
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn the_report_is_true_without_the_bridge_and_across_a_killed_recorder() -> Result<()> {
    let cluster = Cluster::start(Options::default()).await?;
    let plugin = Plugin::new(&cluster).await?;
    says(&plugin, "report", &["no drain is recorded"]).await?;
    let standby = cluster.controller("standby", &[ANY_PORT, "--eviction-bridge=false"])?;
    // The drain happens while the Lease of the dead recorder runs out.
    let kill = async || {
        sleep(WITHOUT_NODE).await;
        cluster.drydock.kill_part(Part::Controller);
        Ok(())
    };
    let report = drain(&cluster, "report-off", "", kill).await?;
    assert_eq!(texts(&report["down"], "/outcome"), ["BridgeOff"; 2], "{report}");
    assert_eq!(report["drains"][0]["pods"], 3, "{report}");
    // The time between the last heartbeat and the standby's start is a gap. The drain is not in one.
    let (gaps, started) = (
        texts(&report["notObserved"], "/until"),
        report["drains"][0]["started"].as_str(),
    );
    ensure!(gaps.iter().all(|until| Some(*until) < started), "{report}");
    let earlier_gaps = gaps.len();
    ensure!(recorder(&cluster).await?.starts_with("standby"));

    let report = drain(&cluster, "report-delete", "--disable-eviction", async || Ok(())).await?;
    assert_eq!(texts(&report["down"], "/outcome"), ["Deleted"; 2], "{report}");

    drop(standby);
    says(&plugin, "report", &["Not observed", "until now"]).await?;
    cluster.drydock.start_part(Part::Controller).await?;
    eventually("the gap to be recorded", TIMEOUT, async || {
        let report = super::report(&plugin, "default").await?;
        let ends = texts(&report["notObserved"], "/until");
        ensure!(
            ends.len() == earlier_gaps + 1 && ends.last().copied() < report["recordedUntil"].as_str(),
            "{report}"
        );
        Ok(Some(()))
    })
    .await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn the_report_is_true_while_the_server_is_down_for_five_minutes() -> Result<()> {
    let cluster = Cluster::start(Options::default()).await?;
    says(&Plugin::new(&cluster).await?, "report", &["no drain is recorded"]).await?;
    let _standby = cluster.controller("standby", &[ANY_PORT])?;
    let began = Instant::now();
    let kill = async || {
        cluster.drydock.kill_part(Part::ApiServer);
        Ok(())
    };
    let early = drain(&cluster, "report-early", "", kill).await?;
    sleep_until(began + SERVER_OUTAGE).await;
    // It was the leader and the recorder, and has given up.
    ensure!(!cluster.drydock.is_running(Part::Controller)?);
    let late = drain(&cluster, "report-late", "", async || Ok(())).await?;
    for report in [early, late] {
        assert_eq!(
            texts(&report["down"], "/outcome"),
            ["ServerUnavailable"; 2],
            "{report}"
        );
        assert_eq!(report["notObserved"], json!([]), "{report}");
    }
    Ok(())
}

/// Whether the recorder has noticed that the server is unavailable.
fn is_away(history: &Value) -> bool {
    history["data"]["history.json"]
        .as_str()
        .is_some_and(|text| text.contains("\"wasUnavailable\":true"))
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_server_that_comes_back_empty_is_noticed() -> Result<()> {
    let cluster = Cluster::start(Options::default()).await?;
    let (plugin, scope) = (Plugin::new(&cluster).await?, cluster.scope("report-lost").await?);
    let (drydock, history) = (&cluster.drydock, path("ConfigMap", NAMESPACE, "drydock-history"));
    for app in ["db", "retired"] {
        scope
            .becomes(&path_of(&scope.create(hook(app, 600)).await?), "Accepted")
            .await?;
    }
    let warns = async || {
        let output = plugin.command("doctor -o wide").output().await?;
        anyhow::Ok(String::from_utf8_lossy(&output.stdout).contains("came back without"))
    };
    // A restart and a deletion are no loss. A loss is noticed also by a controller that has started since.
    for loses_data in [false, true] {
        drydock.kill_part(Part::ApiServer);
        cluster.until(&history, is_away).await?;
        if loses_data {
            drydock.stop_part(Part::Controller).await?;
            std::fs::remove_dir_all(drydock.data_dir())?;
        }
        drydock.start_part(Part::ApiServer).await?;
        drydock.available().await?;
        if loses_data {
            drydock.start_part(Part::Controller).await?;
        } else {
            scope.delete(&scope.path("EvictionHook", "retired")).await?;
        }
        cluster.until(&history, |history| !is_away(history)).await?;
        assert_eq!(warns().await?, loses_data);
    }
    says(&plugin, "report", &[&format!("Missing: {}/db.", scope.name)]).await?;
    cluster.event("drydock-history", "StoreLost").await?;
    scope.create(hook("db", 600)).await?;
    says(&plugin, "report", &["Those objects exist again."]).await?;
    ensure!(!warns().await?);

    // The same under a controller that keeps running.
    drydock.kill_part(Part::ApiServer);
    cluster.until(&history, is_away).await?;
    std::fs::remove_dir_all(drydock.data_dir())?;
    drydock.start_part(Part::ApiServer).await?;
    drydock.available().await?;
    says(&plugin, "report", &[&format!("Missing: {}/db.", scope.name)]).await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_store_that_is_lost_while_no_controller_runs_is_noticed() -> Result<()> {
    let cluster = Cluster::start(Options::default()).await?;
    let (plugin, scope) = (Plugin::new(&cluster).await?, cluster.scope("replaced").await?);
    let (drydock, history) = (&cluster.drydock, path("ConfigMap", NAMESPACE, "drydock-history"));
    scope.create(hook("db", 600)).await?;
    let name = format!("{}/db", scope.name);
    cluster
        .until(&history, |history| history["data"].to_string().contains(&name))
        .await?;
    drydock.stop_part(Part::Controller).await?;
    drydock.kill_part(Part::ApiServer);
    std::fs::remove_dir_all(drydock.data_dir())?;
    drydock.start_part(Part::ApiServer).await?;
    drydock.available().await?;
    ensure!(!is_away(&scope.get(&history).await?));
    drydock.start_part(Part::Controller).await?;
    says(&plugin, "report", &[&format!("Missing: {name}.")]).await?;
    plugin.prints("doctor", 0, "has lost data").await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn after_a_loss_doctor_and_status_lead_to_the_backup_and_name_the_cordoned_node() -> Result<()> {
    let backups = tempfile::tempdir()?;
    let cluster = Cluster::start(Options {
        server_flags: vec![
            format!("--incremental-backup-dir={}", backups.path().display()),
            "--backup-interval=2s".to_owned(),
        ],
        ..Options::default()
    })
    .await?;
    let (plugin, scope) = (Plugin::new(&cluster).await?, cluster.scope("lost").await?);
    let (drydock, node) = (&cluster.drydock, add_node(&scope, "a").await?);
    scope.create(hook("db", 600)).await?;
    scope.becomes(&scope.drain(json!({})).await?, "Drained").await?;
    let (history, failures) = (path("ConfigMap", NAMESPACE, "drydock-history"), "backup failed");
    let doctor = async || {
        let output = plugin.command("doctor -o wide").output().await?;
        anyhow::Ok(String::from_utf8(output.stdout)?)
    };
    ensure!(!doctor().await?.contains(failures));

    drydock.kill_part(Part::ApiServer);
    cluster.until(&history, is_away).await?;
    std::fs::remove_dir_all(drydock.data_dir())?;
    drydock.start_part(Part::ApiServer).await?;
    drydock.available().await?;
    let release = format!("release {node}");
    says(&plugin, "status", &["Missing: lost/db.", &release]).await?;
    let status = plugin.ok("status").await?;
    ensure!(
        status.starts_with("Warning: ") && !status.contains("Start one"),
        "{status}"
    );
    eventually("the advice of doctor", TIMEOUT, async || {
        let text = doctor().await?;
        let places = [
            "restore it first",
            failures,
            "contains backups of the store",
            &release,
        ]
        .map(|words| text.find(words));
        ensure!(places[0].is_some() && places.is_sorted(), "{text}");
        Ok(Some(()))
    })
    .await?;
    plugin.ok(&release).await?;
    ensure!(!plugin.ok("status").await?.contains(&node));
    Ok(())
}
