//! The hooks of `examples/` on simulated nodes. The suite `nodes` runs those that need containers.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use drydock_tests::manual;
use serde_json::{Deserializer, Value, json};

use crate::fixture::{
    Build as _, Cluster, ROOT, Scope, is_true, maintenance, node, page, repository, text, texts,
};

const ZONE: &str = "topology.kubernetes.io/zone";

/// Creates the objects that kubectl reads with `-f` or `-k` from this path below `examples/`.
async fn create(cluster: &Cluster, scope: &Scope, flag: &str, path: &str) -> Result<()> {
    let path = repository()?.join("examples").join(path).display().to_string();
    let arguments = ["create", "--dry-run=client", "--output=json", flag, &path];
    for object in Deserializer::from_str(&cluster.kubectl().ok(&arguments).await?).into_iter::<Value>() {
        scope.create(object?).await?;
    }
    Ok(())
}

fn hook_path(scope: &Scope, name: &str) -> String {
    format!("{ROOT}/namespaces/{}/evictionhooks/{name}", scope.name)
}

#[tokio::test]
async fn the_hooks_of_the_examples_are_accepted_and_select_their_pods() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let scope = cluster.scope("hook-examples").await?;
    for (flag, path) in [
        ("-f", "ci-job"),
        ("-k", "http-handover"),
        ("-k", "postgresql"),
        ("-f", "postgresql/hook.yaml"),
    ] {
        create(&cluster, &scope, flag, path).await?;
    }
    for (name, pods) in [("build", 1), ("worker", 2), ("postgres", 2)] {
        let works = |hook: &Value| is_true(hook, "Accepted") && hook["status"]["matchedPods"] == pods;
        scope.until(&hook_path(&scope, name), works).await?;
    }
    scope.remove().await
}

#[tokio::test]
async fn the_stateful_set_is_evicted_one_zone_at_a_time() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let scope = cluster.scope("hook-zones").await?;
    let add_node = async |age: &str, zone: &str| {
        let node = node(&format!("hook-zones-{age}-{zone}"));
        scope.add_node(node.label(ZONE, zone)).await
    };
    for zone in ["a", "b", "c"] {
        add_node("old", zone).await?;
    }
    create(&cluster, &scope, "-f", "zones").await?;
    scope.ready_pods(6).await?;
    let old = ["hook-zones-old-a", "hook-zones-old-b", "hook-zones-old-c"];
    scope.create(maintenance(&scope.name, &old)).await?;

    // Replacements stay Pending until the test adds a node, so each zone's turn lasts until it has been checked.
    let mut left = BTreeSet::from(["a", "b", "c"].map(str::to_owned));
    for waiting in [4, 2, 0] {
        let is_stalled = |hook: &Value| {
            let status = &hook["status"];
            status["waitingPods"].as_u64().unwrap_or_default() == waiting
                && texts(&status["slots"], "/phase") == ["Replacing", "Replacing"]
        };
        let hook = scope.until(&hook_path(&scope, "store"), is_stalled).await?;
        let zone = text(&hook["status"]["slots"][0]["zone"])?;
        ensure!(left.remove(&zone), "{hook}");
        let pods = json!(scope.ready_pods(4).await?);
        let mut nodes = texts(&pods, "/spec/nodeName");
        nodes.retain(|node| node.contains("-old-"));
        let expected = left
            .iter()
            .flat_map(|zone| vec![format!("hook-zones-old-{zone}"); 2]);
        assert_eq!(nodes, expected.collect::<Vec<_>>());
        add_node("new", &zone).await?;
    }
    scope.ready_pods(6).await?;
    scope
        .becomes(&scope.path("NodeMaintenance", &scope.name), "Drained")
        .await?;
    scope.remove().await
}

#[test]
fn the_guide_quotes_the_examples() -> Result<()> {
    for example in ["ci-job", "postgresql"] {
        let quoted = manual::block("docs/guides/hooks.md", example)?;
        let file = page(&format!("examples/{example}/hook.yaml"))?;
        ensure!(file.ends_with(&quoted), "{example}");
    }
    Ok(())
}
