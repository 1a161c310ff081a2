//! A database that cannot move, beside an application that needs it. Their node returns soon after its drain.

use std::time::Duration;

use anyhow::{Result, ensure};
use futures_util::future::try_join_all;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::bridge::{SURGER, bridged_scope, drain, evict_until_requested, would_wait};
use crate::fixture::{
    Build as _, Cluster, SURGE, Scope, deployment, is_terminating, is_true, maintenance, name, node,
    node_selector, object, path_of, pdb, request_of, rollout, workload,
};
use crate::plugin::Plugin;

const REBOOT: Duration = Duration::from_secs(10);
const PROBE_PERIOD: Duration = Duration::from_millis(250);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Drainer {
    WithoutDrydock,
    Bridge,
    Maintenance,
}

/// Why the database can start only on its own node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Obstacle {
    LocalVolume,
    /// The spare node has no room for it.
    Room,
    /// The only other node that can use its volume has a taint.
    Taint,
}

/// Starts `db-0`, and one pod of `web` beside it. Returns both.
async fn deploy(scope: &Scope, obstacle: Obstacle, min_ready_seconds: u32) -> Result<[Value; 2]> {
    let host = &scope.name;
    let (spare, tainted) = (format!("{host}-spare"), format!("{host}-tainted"));
    let reach: &[&str] = match obstacle {
        Obstacle::LocalVolume => &[host],
        Obstacle::Room => &[host, &spare],
        Obstacle::Taint => &[host, &tainted],
    };
    let container = json!({"name": "db", "image": "db", "resources": {"requests": {"cpu": "2"}}});
    scope.add_node(node(host)).await?;
    let (size, access) = (
        json!({"storage": "1Gi"}),
        json!({"accessModes": ["ReadWriteOnce"], "storageClassName": ""}),
    );
    let volume = json!({
        "capacity": size, "local": {"path": "/data"}, "claimRef": {"namespace": host, "name": "data"},
        "nodeAffinity": {"required": node_selector("kubernetes.io/hostname", reach)},
    });
    for one in [
        object("PersistentVolume", host).spec(access.clone()).spec(volume),
        object("PersistentVolumeClaim", "data")
            .spec(access)
            .spec(json!({"resources": {"requests": size}})),
        workload("StatefulSet", "db", 1)
            .pod_spec(json!({"containers": [container]}))
            .pod_spec(json!({"volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]})),
        deployment("web", 1)
            .annotation(SURGE, "true")
            .spec(json!({"minReadySeconds": min_ready_seconds})),
    ] {
        scope.create(one).await?;
    }
    let mut pods = scope.ready_pods(2).await?;
    scope
        .add_node(node(&spare).with(json!({"status": {"allocatable": {"cpu": "1"}}})))
        .await?;
    if obstacle == Obstacle::Taint {
        let taints = json!({"taints": [{"key": "dedicated", "effect": "NoSchedule"}]});
        scope.add_node(node(&tainted).spec(taints)).await?;
    }
    Ok([pods.remove(0), pods.remove(0)])
}

async fn remove(scope: &Scope) -> Result<()> {
    scope.delete(&scope.path("PersistentVolume", &scope.name)).await?;
    scope.remove().await
}

/// Acts as the readiness probe of the pods that need the database, until that has been down and is back. Returns for how long.
async fn outage(scope: &Scope, needs_db: impl Fn(&Value) -> bool) -> Result<Duration> {
    let (start, mut down_since) = (Instant::now(), None);
    loop {
        ensure!(
            start.elapsed() < Duration::from_mins(3),
            "{} does not recover",
            scope.name
        );
        let mut pods = scope.pods().await?;
        pods.retain(|pod| !is_terminating(pod) && pod["status"]["phase"] == "Running");
        let is_up = pods.iter().any(|pod| name(pod) == "db-0");
        for pod in pods
            .iter()
            .filter(|pod| name(pod) != "db-0" && needs_db(pod) && is_true(pod, "Ready") != is_up)
        {
            // It may have been evicted meanwhile.
            scope.set_ready(pod, is_up).await.ok();
        }
        match (is_up, down_since) {
            (false, None) => down_since = Some(Instant::now()),
            (true, Some(since)) => return Ok(since.elapsed()),
            _ => {}
        }
        sleep(PROBE_PERIOD).await;
    }
}

/// With a PDB, `web` is ready only while the database is. Without one, it needs the database to start.
async fn reboot(
    cluster: &Cluster,
    drainer: Drainer,
    obstacle: Obstacle,
    has_budget: bool,
) -> Result<Duration> {
    let host = format!("last-{drainer:?}-{obstacle:?}-{has_budget}").to_lowercase();
    let scope = match drainer {
        Drainer::Bridge => bridged_scope(cluster, &host).await?,
        _ => cluster.scope(&host).await?,
    };
    let [_, web] = deploy(&scope, obstacle, 15).await?;
    scope
        .until(&scope.path("Deployment", "web"), |web| {
            web["status"]["availableReplicas"] == 1
        })
        .await?;
    if has_budget {
        scope.protect(pdb("web", "maxUnavailable", 1), 1).await?;
    }
    let operator = async {
        if drainer == Drainer::Maintenance {
            let path = path_of(&scope.create(maintenance(&host, &[&host])).await?);
            scope.becomes(&path, "Drained").await?;
            sleep(REBOOT).await;
            return scope.delete(&path).await;
        }
        let output = drain(&cluster.kubectl(), &[&host]).await?;
        ensure!(output.status.success(), "{output:?}");
        sleep(REBOOT).await;
        scope.set_unschedulable(&host, false).await
    };
    // A real probe is too slow to come between two evictions that are sent at once.
    let is_probed = has_budget && drainer != Drainer::WithoutDrydock;
    let (down, ()) = tokio::try_join!(
        outage(&scope, |pod| is_probed || name(pod) != name(&web)),
        operator
    )?;
    scope.ready_pods(2).await?;
    remove(&scope).await?;
    Ok(down)
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_database_that_fits_nowhere_else_is_down_about_as_long_as_without_drydock() -> Result<()> {
    let cluster = Cluster::shared().await?;
    for (obstacle, has_budget) in [
        (Obstacle::LocalVolume, true),
        (Obstacle::LocalVolume, false),
        (Obstacle::Room, true),
        (Obstacle::Room, false),
        (Obstacle::Taint, true),
    ] {
        let drainers = [Drainer::WithoutDrydock, Drainer::Bridge, Drainer::Maintenance];
        let down =
            try_join_all(drainers.map(|drainer| Box::pin(reboot(&cluster, drainer, obstacle, has_budget))))
                .await?;
        println!("{obstacle:?}, PDB: {has_budget}, {drainers:?}: {down:.1?}");
        ensure!(
            down.iter().all(|one| *one <= down[0] + Duration::from_secs(10)),
            "{down:?}"
        );
    }
    Ok(())
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn the_plugin_says_why_it_stays_and_an_uncordon_keeps_it() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let scope = bridged_scope(&cluster, "last-told").await?;
    let [db, web] = deploy(&scope, Obstacle::LocalVolume, 500).await?;
    would_wait(&scope, name(&web), SURGER).await?;
    let plugin = Plugin::new(&cluster).await?;
    let says = async |line: &str, words: &str| {
        let output = String::from_utf8(plugin.command(line).output().await?.stdout)?;
        ensure!(output.contains(words), "{output}");
        Ok(())
    };
    says(
        "preflight last-told -o json",
        "no other node can use its claim data",
    )
    .await?;
    says("check -n last-told -o json", "so it is evicted last").await?;

    scope.set_unschedulable(&scope.name, true).await?;
    for pod in [&db, &web] {
        evict_until_requested(&scope, name(pod)).await?;
    }
    scope.shows(&request_of(&db), "activeInterceptors").await?;
    says("explain db-0 -n last-told -o json", "leaves last").await?;
    scope.set_unschedulable(&scope.name, false).await?;
    scope.becomes(&request_of(&db), "Canceled").await?;

    let drain = path_of(&scope.create(maintenance(&scope.name, &[&scope.name])).await?);
    scope.shows(&request_of(&db), name(&web)).await?;
    says("explain db-0 -n last-told -o json", "leaves last").await?;
    scope.delete_and_wait(&drain).await?;
    let kept = scope.get(&path_of(&db)).await?;
    ensure!(kept["metadata"]["uid"] == db["metadata"]["uid"] && !is_terminating(&kept));
    remove(&scope).await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_rollout_of_a_full_pool_waits_only_a_minute_for_room_while_a_database_is_down() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let scope = cluster.scope("last-full").await?;
    let host = scope.name.as_str();
    scope.add_node(node(host)).await?;
    scope.create(workload("StatefulSet", "db", 1)).await?;
    // Without a hook, it would stay for the surge.
    let hook = json!({"podSelector": {"matchLabels": {"app": "db"}}, "wait": {"until": "true"}, "timeoutSeconds": 60});
    scope.create(object("EvictionHook", "db").spec(hook)).await?;
    // This also makes the node older than its rollout, as a member has to be.
    let web = deployment("web", 1)
        .annotation(SURGE, "true")
        .spec(json!({"minReadySeconds": 2}));
    scope
        .until(&path_of(&scope.create(web).await?), |web| {
            web["status"]["availableReplicas"] == 1
        })
        .await?;
    let web = scope.ready_pods(2).await?.remove(1);
    scope
        .add_node(node("last-full-spare").with(json!({"status": {"allocatable": {"pods": "0"}}})))
        .await?;
    let operator = async {
        let only_host = json!({"nodeSelector": node_selector("kubernetes.io/hostname", &[host])});
        scope.create(rollout(host, host).spec(only_host)).await?;
        scope
            .slow()
            .shows(&request_of(&web), "another workload is down")
            .await?;
        for child in scope.selecting("NodeMaintenance").await? {
            scope.becomes(&path_of(&child), "Drained").await?;
            sleep(REBOOT).await;
            scope
                .patch(&path_of(&child), json!({"spec": {"stage": "Complete"}}))
                .await?;
        }
        Ok(())
    };
    let (down, ()) = tokio::try_join!(outage(&scope, |_| false), operator)?;
    println!("in a full pool: {down:.1?}");
    ensure!(down <= Duration::from_mins(2), "{down:?}");
    scope.remove().await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_pod_that_can_run_only_beside_the_database_does_not_hold_the_node_for_a_surge() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let scope = cluster.scope("last-tied").await?;
    deploy(&scope, Obstacle::LocalVolume, 0).await?;
    let term =
        json!({"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": {"app": "db"}}});
    let beside =
        json!({"affinity": {"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}});
    scope
        .create(deployment("agent", 1).annotation(SURGE, "true").pod_spec(beside))
        .await?;
    scope.ready_pods(3).await?;
    let drain = scope.create(maintenance(&scope.name, &[&scope.name])).await?;
    scope.becomes(&path_of(&drain), "Drained").await?;
    remove(&scope).await
}

#[tokio::test]
async fn once_the_surges_have_ended_the_advice_is_to_drain_again() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let scope = bridged_scope(&cluster, "last-again").await?;
    let [db, web] = deploy(&scope, Obstacle::LocalVolume, 0).await?;
    would_wait(&scope, name(&web), SURGER).await?;
    scope.set_unschedulable(&scope.name, true).await?;
    for pod in [&db, &web] {
        evict_until_requested(&scope, name(pod)).await?;
    }
    scope.gone(&path_of(&web)).await?;
    let text = Plugin::new(&cluster)
        .await?
        .ok("explain db-0 -n last-again -o json")
        .await?;
    ensure!(
        text.contains("Drain the node again") && !text.contains("leaves last"),
        "{text}"
    );
    remove(&scope).await
}
