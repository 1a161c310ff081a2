//! What a rollout does about PDBs that allow no disruption.

use anyhow::{Context as _, Result, ensure};
use drydock_client::noderollout::Phase;
use drydock_tests::clients::eventually;
use serde_json::json;

use super::operator::{add_node, complete, start, status};
use crate::fixture::{Build as _, Cluster, POOL, SURGE, TIMEOUT, deployment, is_cordoned, path_of, pdb, pod};
use crate::plugin::Plugin;

#[tokio::test]
async fn a_node_whose_pdb_no_surge_opens_goes_last() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let pool = &cluster.scope("rollout-order").await?;
    add_node(pool, "order-2", &[]).await?;
    pool.create(deployment("web", 1).annotation(SURGE, "true"))
        .await?;
    pool.protect(pdb("web", "minAvailable", 1), 1).await?;
    add_node(pool, "order-1", &[]).await?;
    pool.run(pod("db").on("order-1")).await?;
    let budget = pool.protect(pdb("db", "minAvailable", 1), 1).await?;
    add_node(pool, "order-3", &[]).await?;
    let expected = ["order-2", "order-3", "order-1"];

    let line = format!(
        "rollout start -l {POOL}={} --dry-run --unmanaged-pods=evict",
        pool.name
    );
    let preview = Plugin::new(&cluster).await?.ok(&line).await?;
    let listed = preview
        .split_whitespace()
        .filter(|word| word.starts_with("order-"));
    ensure!(listed.eq(expected), "{preview}");

    let rollout = path_of(&start(pool, &pool.name, json!({})).await?);
    for name in expected {
        if name == "order-1" {
            // Some operators open their PDB only when they see the cordon.
            pool.until(&pool.path("Node", name), is_cordoned).await?;
            pool.delete(&budget).await?;
        }
        let node = eventually(&format!("the action of {name}"), TIMEOUT, async || {
            let nodes = status(&pool.get(&rollout).await?)?.nodes;
            let node = nodes.first().context("no node is active")?;
            ensure!(node.name == name && node.phase == Phase::Acting, "{nodes:?}");
            Ok(Some(node.clone()))
        })
        .await?;
        complete(pool, &node).await?;
    }
    pool.becomes(&rollout, "Complete").await?;
    pool.remove().await
}

#[tokio::test]
async fn starting_a_rollout_names_the_pdb_that_will_block_it() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let (plugin, pool) = (
        Plugin::new(&cluster).await?,
        cluster.scope("rollout-alone").await?,
    );
    add_node(&pool, "rollout-alone", &[]).await?;
    pool.create(deployment("dns", 2)).await?;
    pool.create(deployment("app", 1)).await?;
    pool.protect(pdb("dns", "minAvailable", 1).named("resolvers"), 2)
        .await?;
    pool.ready_pods(3).await?;
    for flag in ["--dry-run", ""] {
        let line = format!(
            "rollout start -l {POOL}={0} --name {0} --until rebooted {flag}",
            pool.name
        );
        let (output, warnings) = plugin.ends(&line, 0).await?;
        ensure!(
            warnings.contains("resolvers")
                && warnings.contains("rollout-alone/app")
                && !output.contains("resolvers"),
            "{line}:\n{output}\n{warnings}"
        );
    }
    pool.remove().await
}
