//! What `preflight` predicts for generated workloads is what the drain then does.

use std::collections::BTreeSet;
use std::ops::Range;

use anyhow::{Context as _, Result, ensure};
use drydock_tests::clients::eventually;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::{Value, json};

use crate::fixture::{Cluster, SURGE, TIMEOUT, is_true};
use crate::plugin::workloads::{self, APPS, budget, settled_pods, start};
use crate::plugin::{NODE_ADMIN, Plugin};

const OPTIONS: [&str; 6] = [
    "--only-pods=app!=a",
    "--daemonset-pods=ignore",
    "--unmanaged-pods=block",
    "--emptydir-pods=block",
    "--entry-timeout=1s",
    "--ignore-pdbs-after=0s",
];

/// Returns the objects, and the options of the drain.
fn generate(seed: u64) -> (Vec<Value>, String) {
    let mut objects = Vec::new();
    let mut random = fastrand::Rng::with_seed(seed);
    for app in APPS {
        let kind =
            ["Deployment", "Deployment", "ReplicaSet", "DaemonSet", "Pod"][usize::from(random.u8(..5))];
        let is_surged = kind == "Deployment" && random.bool();
        let (mut annotations, mut spec) = (
            json!({SURGE: if is_surged { "always" } else { "false" }}),
            json!({}),
        );
        let room = random.u8(..4);
        if room == 0 || kind == "DaemonSet" {
            spec["nodeSelector"]["spare"] = json!("false");
            annotations[format!("{SURGE}-timeout")] = json!("1s");
        } else if room == 1 && !is_surged {
            spec["containers"] = json!([{"name": "main", "image": "main", "resources": {"limits": {format!("example.com/{app}"): "1"}}}]);
        }
        if random.u8(..4) == 0 {
            spec["priorityClassName"] = json!("system-cluster-critical");
        }
        if random.u8(..4) == 0 {
            spec["volumes"] = json!([{"name": "scratch", "emptyDir": {}}]);
        }
        let replicas = if kind == "DaemonSet" {
            1
        } else {
            random.u8(1..4).into()
        };
        objects.extend(workloads::app(kind, app, replicas, &annotations, &spec));
        let budgets = random.u8(..14);
        if budgets <= 3 {
            objects.push(budget(app, "minAvailable", 1));
        }
        if (3..=7).contains(&budgets) {
            objects.push(budget(app, "maxUnavailable", (budgets < 7).into()));
        }
    }
    let mut options: Vec<_> = OPTIONS.into_iter().filter(|_| random.u8(..4) == 0).collect();
    if !options.contains(&"--unmanaged-pods=block") {
        options.push("--unmanaged-pods=evict");
    }
    (objects, options.join(" "))
}

/// The workload of each pod: which of its replicas goes first is chance.
fn apps<'a>(pods: impl Iterator<Item = &'a str>) -> Vec<&'a str> {
    pods.collect::<BTreeSet<_>>()
        .into_iter()
        .filter_map(|name| name.split('-').next())
        .collect()
}

/// The DaemonSet controller recreates a pod if it sees the deletion before the node's taint. The taint keeps that pod pending.
fn awaits_its_node(pod: &Value) -> bool {
    pod["spec"]["nodeName"].is_null() && pod["metadata"]["ownerReferences"][0]["kind"] == "DaemonSet"
}

async fn check(cluster: &Cluster, plugin: &Plugin, seed: u64) -> Result<bool> {
    let (name, (objects, options)) = (&format!("predict-{seed}"), generate(seed));
    let scope = start(cluster, name, &objects).await?;
    let drain = scope.path("NodeMaintenance", name);
    let output = tokio::time::timeout(
        TIMEOUT,
        plugin
            .command(&format!("preflight {name} {options} -o json"))
            .output(),
    )
    .await??;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(errors.is_empty(), "the operator can check everything: {errors}");
    let findings: Vec<Value> = serde_json::from_slice(&output.stdout)?;
    let predicted = |words: &[&str]| {
        let found = findings.iter().filter(|one| {
            words
                .iter()
                .any(|word| one["severity"] == *word || one["check"] == *word)
        });
        let pods = found.filter_map(|one| one["pods"].as_array()).flatten();
        apps(pods.filter_map(|pod| pod.as_str()?.strip_prefix(&format!("{name}/"))))
    };
    let finishes = output.status.success();
    plugin
        .ok(&format!(
            "drain {name} --name {name} {options} --wait=false --as {NODE_ADMIN}"
        ))
        .await?;
    eventually(
        &format!("the prediction for {name} {options}"),
        // A drain has many steps in a row. A stalled surge still fails: its timeout is longer.
        TIMEOUT * 4,
        async || {
            let (maintenance, pods) = (scope.get(&drain).await?, settled_pods(&scope).await?);
            let status = &maintenance["status"];
            let on = |node: Value| {
                apps(
                    pods.iter()
                        .filter(|pod| pod["spec"]["nodeName"] == node && !awaits_its_node(pod))
                        .filter_map(|pod| pod["metadata"]["name"].as_str()),
                )
            };
            let left = on(json!(name));
            ensure!(
                left == predicted(&["Blocks", "NotReached", "NotSelected", "DaemonSetPod"]),
                "left: {left:?}: {status}"
            );
            ensure!(is_true(&maintenance, "Drained") == finishes, "{status}");
            if finishes {
                let pending = on(Value::Null);
                ensure!(pending == predicted(&["NoRoom"]), "pending: {pending:?}");
            } else {
                let blockers = status["blockers"].as_array().context("no blocker")?;
                let stuck = blockers.iter().filter(|one| one["request"].is_string()).count();
                ensure!(
                    status["drainStatus"]["activeEvictionRequests"]
                        .as_u64()
                        .unwrap_or_default()
                        <= stuck as u64,
                    "still moving: {status}"
                );
            }
            Ok(Some(()))
        },
    )
    .await
    .with_context(|| format!("{}\n{}", json!(findings), json!(objects)))?;
    scope.remove().await?;
    Ok(finishes)
}

async fn check_all(seeds: Range<u64>) -> Result<()> {
    let cluster = Cluster::shared().await?;
    let plugin = Plugin::new(&cluster).await?;
    let checks = stream::iter(seeds).map(async |seed| {
        check(&cluster, &plugin, seed)
            .await
            .context(format!("seed {seed}"))
    });
    let outcomes: BTreeSet<bool> = checks.buffer_unordered(4).try_collect().await?;
    ensure!(outcomes.len() == 2, "some drains finish, and some block");
    Ok(())
}

#[tokio::test]
async fn preflight_predicts_generated_drains() -> Result<()> {
    check_all(0..8).await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn preflight_predicts_many_generated_drains() -> Result<()> {
    check_all(8..48).await
}
