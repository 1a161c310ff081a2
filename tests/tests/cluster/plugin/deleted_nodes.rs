//! Nodes are deleted under drains and rollouts, and new ones get their names.

use std::time::Duration;

use anyhow::{Result, ensure};
use drydock_tests::clients::eventually;
use serde_json::{Value, json};

use super::Plugin;
use crate::fixture::{
    Build as _, Cluster, Scope, is_cordoned, is_true, node, path_of, pdb, pod, rollout, texts,
};

/// Adds the node again, and checks that these maintenances end without cordoning it.
async fn returns_in_service(scope: &Scope, maintenances: &[Value], name: &str) -> Result<()> {
    ensure!(!maintenances.is_empty(), "{name} had no maintenance");
    scope.add_node(node(name)).await?;
    let has_ended =
        |it: &Value| it["spec"]["stage"] == "Complete" && it["metadata"]["finalizers"][0].is_null();
    for one in maintenances {
        scope.until(&path_of(one), has_ended).await?;
    }
    ensure!(scope.cordoned().await?.is_empty());
    scope.remove().await
}

/// Adds a node with a pod that its PDB keeps.
async fn add_blocked_node(scope: &Scope, name: &str) -> Result<()> {
    scope.add_node(node(name)).await?;
    scope.run(pod(name).on(name)).await?;
    scope.protect(pdb(name, "minAvailable", 1), 1).await.map(drop)
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_drain_in_kubectls_mode_ends_with_its_node() -> Result<()> {
    const NAME: &str = "deleted-kubectl";
    let cluster = Cluster::shared().await?;
    let (scope, plugin) = (cluster.scope(NAME).await?, Plugin::new(&cluster).await?);
    add_blocked_node(&scope, NAME).await?;
    let deletes = async {
        let drain = scope.path("NodeMaintenance", &format!("kubectl-drain-{NAME}"));
        scope.shows(&drain, "Budget").await?;
        scope.delete(&scope.path("Node", NAME)).await?;
        scope
            .until(&drain, |it| it["spec"]["stage"] == "Complete")
            .await?;
        scope
            .delete(&(scope.path("Pod", "") + "?gracePeriodSeconds=0"))
            .await
    };
    let line = format!("drain {NAME} --kubectl-compatible --force --ignore-daemonsets");
    tokio::try_join!(plugin.ok(&line), deletes)?;
    returns_in_service(&scope, &scope.selecting("NodeMaintenance").await?, NAME).await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn the_maintenance_of_a_retired_node_ends_with_it_after_the_rollout() -> Result<()> {
    const NAME: &str = "deleted-retired";
    let cluster = Cluster::shared().await?;
    let (scope, plugin) = (cluster.scope(NAME).await?, Plugin::new(&cluster).await?);
    scope.add_node(node(NAME)).await?;
    plugin
        .ok(&format!("rollout start -l pool={NAME} --until drained --wait"))
        .await?;
    let maintenances = scope.selecting("NodeMaintenance").await?;
    scope.delete(&scope.path("Node", NAME)).await?;
    returns_in_service(&scope, &maintenances, NAME).await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn another_drain_says_that_its_node_is_gone_and_leaves_the_next_node_alone() -> Result<()> {
    const NAME: &str = "deleted-plain";
    let cluster = Cluster::shared().await?;
    let (scope, plugin) = (cluster.scope(NAME).await?, Plugin::new(&cluster).await?);
    let path = path_of(&scope.add_node(node(NAME)).await?);
    plugin.ok(&format!("drain {NAME} --wait")).await?;
    scope.delete(&path).await?;
    scope
        .shows(
            &scope.path("NodeMaintenance", &format!("drain-{NAME}")),
            "NoNodeSelected",
        )
        .await?;
    for line in [
        "status",
        &format!("status drain-{NAME}"),
        "doctor",
        &format!("explain nm/drain-{NAME}"),
        &format!("status {NAME}"),
        &format!("complete {NAME}"),
    ] {
        let output = plugin.output(&format!("drydock {line}")).await?;
        let text = String::from_utf8([output.stdout, output.stderr].concat())?;
        let ends_it = |line: &str| line.contains("drydock complete") && line.contains(NAME);
        ensure!(text.lines().any(ends_it), "{line}: {text}");
    }
    let drain = scope.path("NodeMaintenance", &format!("drain-{NAME}"));
    let started: jiff::Timestamp =
        serde_json::from_value(scope.get(&drain).await?["status"]["startTime"].clone())?;
    // Kubernetes stores whole seconds.
    #[expect(
        clippy::disallowed_methods,
        reason = "kube-apiserver stamps the Node with the real time"
    )]
    let next_second = async || Ok((jiff::Timestamp::now().as_second() > started.as_second()).then_some(()));
    eventually("the next second", Duration::from_secs(5), next_second).await?;
    scope.add_node(node(NAME)).await?;
    scope
        .until(&drain, |it| it["status"]["leftOutNodes"] == json!([NAME]))
        .await?;
    ensure!(scope.cordoned().await?.is_empty());
    plugin.ok(&format!("drain {NAME} --wait")).await?;
    scope.until(&path, is_cordoned).await?;
    scope.remove().await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_node_that_joins_while_a_draining_one_is_deleted_gets_its_action() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let scope = cluster.scope("deleted-draining").await?;
    add_blocked_node(&scope, "draining-a").await?;
    let standing = rollout(&scope.name, &scope.name).spec(json!({"continuous": true}));
    let standing = path_of(&scope.create(standing).await?);
    scope.shows(&standing, "Budget").await?;
    scope.add_node(node("draining-b")).await?;
    scope.delete(&scope.path("Node", "draining-a")).await?;
    let acting = scope.shows(&standing, "Acting").await?;
    ensure!(
        texts(&acting["status"]["nodes"], "/name") == ["draining-b"],
        "{acting}"
    );
    scope.remove().await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_continuous_rollout_resumes_when_the_nodes_whose_drains_timed_out_are_deleted() -> Result<()> {
    const FAILING: [&str; 2] = ["timed-out-a", "timed-out-b"];
    let cluster = Cluster::shared().await?;
    let scope = cluster.scope("deleted-failed").await?;
    for name in FAILING {
        add_blocked_node(&scope, name).await?;
    }
    let spec = json!({"continuous": true, "maxFailed": 1, "timeouts": {"drainSeconds": 10}});
    let standing = path_of(&scope.create(rollout(&scope.name, &scope.name).spec(spec)).await?);
    scope.becomes(&standing, "Failed").await?;
    scope.add_node(node("timed-out-c")).await?;
    for name in FAILING {
        scope.delete(&scope.path("Node", name)).await?;
    }
    let has_resumed =
        |it: &Value| !is_true(it, "Failed") && texts(&it["status"]["nodes"], "/name") == ["timed-out-c"];
    scope.until(&standing, has_resumed).await?;
    scope.remove().await
}
