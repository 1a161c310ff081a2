//! The commands that `explain` prints are run in a shell, end the drain, and can be undone.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use drydock_tests::clients::eventually;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::fixture::{Cluster, SURGE, TIMEOUT, is_true};
use crate::plugin::Plugin;
use crate::plugin::workloads::{app, budget, settled_pods, start};

/// The case, words of its explanation, and words of the command that helps.
const CASES: [(&str, &str, &str); 5] = [
    ("deadlock", "deadlock", "entryTimeoutSeconds"),
    ("every-replica", "all of its 2 pods", "scale deployment/a"),
    ("sync-failed", "BudgetNotComputable", "patch pdb"),
    ("two-pdbs", "MultipleBudgets", "patch pdb"),
    ("unmanaged", "UnmanagedPod", "unmanagedPods"),
];
/// These have a pod that cannot be scheduled. For its first five minutes, the advice is to wait for an autoscaler.
const LATE_CASES: [(&str, &str, &str); 2] = [
    ("no-room", "cannot be scheduled", "patch pdb"),
    ("surge", "replacement a-", "skipInterceptorsAfterSeconds"),
];

fn objects(case: &str, node: &str) -> Vec<Value> {
    let (plain, pinned) = (json!({}), json!({"nodeSelector": {"spare": "false"}}));
    let annotations = match case {
        // No advice scales a Deployment that has opted out of a second instance.
        "every-replica" => json!({}),
        "surge" => json!({SURGE: "always"}),
        _ => json!({SURGE: "false"}),
    };
    let (kind, replicas, spec) = match case {
        "comes-back" => (
            "Deployment",
            1,
            json!({"nodeName": node, "tolerations": [{"operator": "Exists"}]}),
        ),
        "no-room" => ("Deployment", 2, pinned),
        "surge" => ("Deployment", 1, pinned),
        "sync-failed" => ("DaemonSet", 1, pinned),
        "unmanaged" => ("Pod", 1, plain),
        "two-pdbs" | "every-replica" => ("Deployment", 2, plain),
        _ => ("Deployment", 1, plain),
    };
    let mut objects = app(kind, "a", replicas, &annotations, &spec);
    if case == "every-replica" {
        objects.push(budget("a", "minAvailable", 2));
    }
    if ["deadlock", "no-room", "two-pdbs"].contains(&case) {
        objects.push(budget("a", "minAvailable", 1));
    }
    if ["sync-failed", "two-pdbs"].contains(&case) {
        objects.push(budget("a", "maxUnavailable", 1));
    }
    if case == "deadlock" {
        let critical = json!({"priorityClassName": "system-cluster-critical"});
        objects.extend(app("Deployment", "b", 1, &annotations, &critical));
    }
    objects
}

pub(crate) async fn shows(plugin: &Plugin, line: &str, words: &[&str]) -> Result<String> {
    eventually(&format!("{line} to show {words:?}"), TIMEOUT, async || {
        let text = plugin.ok(line).await?;
        let unwrapped = text.split_whitespace().collect::<Vec<_>>().join(" ");
        ensure!(words.iter().all(|word| unwrapped.contains(word)), "{text}");
        Ok(Some(text))
    })
    .await
}

pub(crate) async fn run(plugin: &Plugin, command: &str) -> Result<()> {
    let output = timeout(
        TIMEOUT,
        plugin
            .program(Path::new("/bin/sh"))
            .args(["-c", command])
            .output(),
    )
    .await??;
    ensure!(
        output.status.success(),
        "{command}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(())
}

async fn advice(plugin: &Plugin, node: &str, words: &str, cure: &str) -> Result<String> {
    let explain = format!("explain node/{node}");
    if LATE_CASES.iter().any(|case| case.1 == words) {
        eventually(cure, TIMEOUT + Duration::from_mins(5), async || {
            Ok(plugin.ok(&explain).await?.contains(cure).then_some(()))
        })
        .await?;
    }
    shows(plugin, &explain, &[words, cure]).await
}

#[expect(clippy::too_many_lines, reason = "a few lines for each case")]
async fn check(cluster: &Cluster, plugin: &Plugin, (case, words, cure): (&str, &str, &str)) -> Result<()> {
    let name = &format!("advice-{case}");
    let scope = start(cluster, name, &objects(case, name)).await?;
    let drain = scope.path("NodeMaintenance", name);
    // Only a plan with an entry of its own is strict enough for a deadlock.
    let plan = if case == "deadlock" {
        "[{podType: Default, podPriority: 5}]"
    } else {
        ""
    };
    let flag = if plan.is_empty() { "" } else { "--plan -" };
    let start =
        format!("kubectl drydock drain {name} --name {name} --unmanaged-pods=block --wait=false {flag}");
    run(plugin, &format!("echo '{plan}' | {start}")).await?;
    let text = advice(plugin, name, words, cure).await?;
    if case == "surge" {
        shows(
            plugin,
            &format!("status {name} -o wide"),
            &[words, "to be scheduled"],
        )
        .await?;
    }
    let mut commands = text
        .lines()
        .map(str::trim)
        .filter(|line| line.starts_with("kubectl "));
    for command in commands.clone().filter(|line| {
        [" get ", " describe ", " status"]
            .iter()
            .any(|verb| line.contains(verb))
    }) {
        run(plugin, command).await?;
    }
    let specs = async || {
        let mut all = scope.list(&scope.path("PodDisruptionBudget", "")).await?;
        all.extend(scope.list(&scope.path("Deployment", "")).await?);
        anyhow::Ok(all.iter().map(|one| one["spec"].clone()).collect::<Vec<_>>())
    };
    let before = specs().await?;
    run(
        plugin,
        commands.find(|line| line.contains(cure)).context("a command")?,
    )
    .await?;
    if case == "two-pdbs" {
        // Kubernetes kept only one of the two up to date, and syncs the other at its next change.
        run(
            plugin,
            &format!("kubectl annotate pdb --all -n {name} synced=true"),
        )
        .await?;
    }
    // The storage of the deadlock would open its PDB once its user is gone.
    let stays = usize::from(case == "deadlock");
    eventually(&format!("the advice to work:\n{text}"), TIMEOUT, async || {
        let pods = settled_pods(&scope).await?;
        let left = pods.iter().filter(|pod| pod["spec"]["nodeName"] == *name).count();
        Ok((left == stays && (stays > 0 || is_true(&scope.get(&drain).await?, "Drained"))).then_some(()))
    })
    .await?;
    if case == "unmanaged" {
        for subject in [format!("{name}/a-0"), format!("a-0 -n {name}")] {
            shows(plugin, &format!("explain {subject}"), &["gone", "Evicted"]).await?;
        }
    }
    if case == "every-replica" {
        let pods = scope.ready_pods(3).await?;
        let pod = pods[0]["metadata"]["name"].as_str().context("a pod")?;
        run(
            plugin,
            &format!("kubectl create rolebinding view -n {name} --clusterrole=view --user=tenant"),
        )
        .await?;
        shows(
            plugin,
            &format!("interceptors {pod} -n {name} --as tenant"),
            &["imperative-eviction"],
        )
        .await?;
        plugin
            .ends(&format!("explain {pod} -n {name} --as nobody"), 4)
            .await?;
    } else {
        run(plugin, commands.next().context("an undo")?).await?;
        assert_eq!(specs().await?, before, "{text}");
    }
    scope.remove().await
}

#[tokio::test]
async fn the_advice_of_explain_works_as_printed() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let plugin = Plugin::new(&cluster).await?;
    stream::iter(CASES)
        .map(async |case| check(&cluster, &plugin, case).await.context(case.0))
        .buffer_unordered(4)
        .try_collect()
        .await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn the_advice_for_a_pod_without_a_node_works_after_five_minutes() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let plugin = Plugin::new(&cluster).await?;
    stream::iter(LATE_CASES)
        .map(async |case| check(&cluster, &plugin, case).await.context(case.0))
        .buffer_unordered(2)
        .try_collect()
        .await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn the_advice_for_a_pod_that_comes_back_works_as_printed() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let case = ("comes-back", "deployment/a recreates", "patch deployment/a");
    check(&cluster, &Plugin::new(&cluster).await?, case).await
}

#[tokio::test]
async fn the_advice_is_to_wait_while_a_member_is_starting() -> Result<()> {
    let (cluster, name) = (Cluster::shared().await?, "advice-starting");
    let plugin = Plugin::new(&cluster).await?;
    let mut objects = app("Deployment", "a", 3, &json!({SURGE: "false"}), &json!({}));
    objects.push(budget("a", "maxUnavailable", 1));
    let scope = start(&cluster, name, &objects).await?;
    let pods = scope.ready_pods(3).await?;
    scope.set_ready(&pods[0], false).await?;
    let pdb = scope.path("PodDisruptionBudget", "a-maxunavailable");
    scope
        .until(&pdb, |it| it["status"]["currentHealthy"] == 2)
        .await?;
    scope.request_eviction(&pods[1]).await?;
    let explain = format!("explain deploy/a -n {name}");
    let text = shows(&plugin, &explain, &["Blocked: Budget"]).await?;
    ensure!(
        text.contains("Wait,") && !text.contains("kubectl patch"),
        "{text}"
    );
    scope.remove().await
}
