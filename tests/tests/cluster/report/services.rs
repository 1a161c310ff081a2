//! The report on Services that lose their last endpoint, and on a controller that may not watch them.

use anyhow::{Result, ensure};
use drydock_tests::clients::eventually;
use drydock_tests::cluster::Options;
use serde_json::{Value, json};

use super::{add_node, report, says};
use crate::bridge::scraper;
use crate::fixture::{Build as _, Cluster, GUARD, TIMEOUT, object, path, texts, workload};
use crate::plugin::Plugin;

fn service(name: &str, key: &str, value: &str) -> Value {
    object("Service", name).spec(json!({"selector": {key: value}, "ports": [{"port": 80}]}))
}

#[tokio::test]
async fn a_drain_takes_down_the_services_of_a_primary_and_of_a_daemon_set() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let (plugin, scope) = (
        Plugin::new(&cluster).await?,
        cluster.scope("report-services").await?,
    );
    let a = add_node(&scope, "a").await?;
    for object in [
        service("primary", "statefulset.kubernetes.io/pod-name", "db-0"),
        service("ingress", "app", "ingress"),
        workload("StatefulSet", "db", 1),
        workload("DaemonSet", "ingress", 0).on(&a),
    ] {
        scope.create(object).await?;
    }
    scope.ready_pods(2).await?;
    scope.set_unschedulable(&a, true).await?;
    add_node(&scope, "b").await?;
    scope
        .patch(&scope.path("StatefulSet", "db"), json!({"spec": {"replicas": 2}}))
        .await?;
    scope.ready_pods(3).await?;
    plugin.ok(&format!("drain {a}")).await?;
    eventually("both outages", TIMEOUT, async || {
        let report = report(&plugin, &scope.name).await?;
        let down = &report["down"];
        ensure!(
            texts(down, "/name") == ["db", "ingress"]
                && texts(down, "/services/0") == ["ingress", "primary"]
                && texts(down, "/until").len() == 1,
            "{report}"
        );
        Ok(Some(()))
    })
    .await?;
    says(
        &plugin,
        &format!("report {a}"),
        &["2 workloads were down", "Service primary lost its last endpoint"],
    )
    .await?;
    let page = scraper(&cluster).await?.get("/metrics").await?.text();
    let mut counts = page
        .lines()
        .filter(|line| line.starts_with("drydock_controller_outages_total{"));
    ensure!(counts.any(|line| !line.ends_with(" 0")), "{page}");
    scope.remove().await
}

#[tokio::test]
async fn a_drain_that_deletes_pods_interrupts_the_interceptor_of_a_program() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let (plugin, scope) = (
        Plugin::new(&cluster).await?,
        cluster.scope("report-bypass").await?,
    );
    let a = add_node(&scope, "a").await?;
    scope
        .create(workload("StatefulSet", "db", 1).intercepted_by(GUARD))
        .await?;
    scope.ready_pods(1).await?;
    scope.set_unschedulable(&a, true).await?;
    add_node(&scope, "b").await?;
    scope
        .patch(&scope.path("StatefulSet", "db"), json!({"spec": {"replicas": 2}}))
        .await?;
    scope.ready_pods(2).await?;
    plugin
        .kubectl_ends(&format!("drain {a} --disable-eviction"), 0)
        .await?;
    says(
        &plugin,
        &format!("report {a}"),
        &["Interrupted report-bypass/db", "its interceptor was not run"],
    )
    .await?;
    scope.remove().await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn the_report_is_incomplete_while_the_controller_may_not_watch_services() -> Result<()> {
    let cluster = Cluster::start(Options::default()).await?;
    let (plugin, role) = (
        Plugin::new(&cluster).await?,
        path("ClusterRole", "", "drydock-controller"),
    );
    let rules = cluster.get(&role).await?["rules"].take();
    let all = rules.as_array().into_iter().flatten();
    let others: Vec<_> = all
        .filter(|rule| rule["resources"] != json!(["services"]))
        .collect();
    cluster.patch(&role, json!({"rules": others})).await?;
    cluster.restart_controller(&[]).await?;
    let has = async |expected: Value| {
        eventually("the report", TIMEOUT, async || {
            let report: Value = serde_json::from_str(&plugin.ok("report --since 1s -o json").await?)?;
            let found = json!([
                report["isComplete"],
                report["servicesNotObserved"],
                report["notObserved"]
            ]);
            ensure!(found == expected, "{report}");
            Ok(Some(()))
        })
        .await
    };
    has(json!([false, true, []])).await?;
    says(&plugin, "report", &["could not watch Services", "no permission"]).await?;
    let doctor = plugin
        .command("doctor --no-rehearsal -o json")
        .output()
        .await?
        .stdout;
    let doctor = String::from_utf8(doctor)?;
    ensure!(
        doctor.contains("drydock-controller may not list services, watch services"),
        "{doctor}"
    );
    cluster.patch(&role, json!({"rules": rules})).await?;
    has(json!([true, null, []])).await
}
