//! The commands with which `check` and `explain` opt workloads in to surges are run as printed.

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use super::Prediction;
use super::scene::Scene;
use crate::fixture::{Cluster, Shell, deployment, node, pdb, texts};
use crate::plugin::Plugin;
use crate::plugin::advice::{run, shows};

/// Runs the commands of the first prediction, which is that for the scene's pool, and repeats all predictions. Fails if a pod
/// restarts, or if the first prediction is not what it has promised.
pub(super) async fn as_proposed(
    shell: &Shell,
    plugin: &Plugin,
    scene: &Scene,
    before: &[Prediction],
) -> Result<Vec<Prediction>> {
    let (scope, promise) = (&scene.scope, &before[0]);
    let commands: Vec<_> = promise
        .workloads()
        .filter_map(|one| one["optInCommand"].as_str())
        .collect();
    ensure!(!commands.is_empty(), "nothing is proposed: {}", promise.report);
    let uids = async |kind: &str| {
        let all = Value::from(scope.list(&scope.path(kind, "")).await?);
        anyhow::Ok(texts(&all, "/metadata/uid").join(" "))
    };
    let running = (uids("ReplicaSet").await?, uids("Pod").await?);
    shell.run(&commands.join("\n")).await?;
    let is_observed = |list: &Value| {
        let mut all = list["items"].as_array().into_iter().flatten();
        all.all(|one| one["status"]["observedGeneration"] == one["metadata"]["generation"])
    };
    scope.until(&scope.path("Deployment", ""), is_observed).await?;
    ensure!(
        running == (uids("ReplicaSet").await?, uids("Pod").await?),
        "an opt-in has restarted pods"
    );

    let mut after = Vec::new();
    for one in before {
        after.push(Prediction::of(plugin, one.flags.clone(), one.can_read_nodes).await?);
    }
    for promised in promise.workloads() {
        let name = promised["name"].as_str().context("a name")?;
        let found = after[0].outcome(scene, name).context("a prediction")?;
        ensure!(
            found["drydock"] == promised["afterOptIn"],
            "{promised}\nbecame {found}"
        );
    }
    Ok(after)
}

/// Drains `nodes` of the scope, whose node `-a` has a single replica behind a PDB, and follows the advice of `explain`.
async fn follow_explain(
    cluster: &Cluster,
    plugin: &Plugin,
    name: &str,
    nodes: &str,
    cancel: &str,
) -> Result<()> {
    let scope = cluster.scope(name).await?;
    scope.add_node(node(&format!("{name}-a"))).await?;
    scope.create(deployment("web", 1)).await?;
    scope.ready_pods(1).await?;
    scope.protect(pdb("web", "minAvailable", 1), 1).await?;
    for suffix in ["b", "c"] {
        scope.add_node(node(&format!("{name}-{suffix}"))).await?;
    }
    plugin.ok(&format!("drain {nodes} --wait=false")).await?;
    let explain = format!("explain deploy/web -n {name}");
    let text = shows(plugin, &explain, &["has not opted in", cancel]).await?;
    let steps = ["kubectl annotate ", cancel, "kubectl drydock drain "];
    for line in text.lines().map(str::trim) {
        if steps.iter().any(|step| line.starts_with(step)) {
            run(plugin, line).await?;
        }
    }
    let host = format!("{name}-a");
    let has_moved = |pods: &Value| !texts(&pods["items"], "/spec/nodeName").contains(&host.as_str());
    scope.until(&scope.path("Pod", ""), has_moved).await?;
    plugin.ok(&format!("cancel {nodes} --wait")).await?;
    scope.remove().await
}

#[tokio::test]
async fn the_advice_to_opt_in_frees_a_drain_that_is_blocked_already() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let plugin = Plugin::new(&cluster).await?;
    tokio::try_join!(
        Box::pin(follow_explain(
            &cluster,
            &plugin,
            "late-one",
            "late-one-a",
            "kubectl drydock cancel"
        )),
        Box::pin(follow_explain(
            &cluster,
            &plugin,
            "late-two",
            "late-two-a late-two-b",
            "kubectl delete"
        )),
    )
    .map(drop)
}
