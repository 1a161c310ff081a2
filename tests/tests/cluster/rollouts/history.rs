//! Replays every write of a test's rollouts, and checks each start against the limit at that revision.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use drydock_client::noderollout::NodeRolloutStatus;

use super::pool::{POOL, Pool, rollouts, status};
use crate::stage::text;

/// The annotation by which a test enters its own cordons into the history: node names with commas.
pub(super) const CORDONED: &str = "suite.example.com/cordoned";

/// A rollout's nodes, and how many of them may be unavailable.
pub(super) struct Limit<'a> {
    pub(super) rollout: &'a str,
    pub(super) nodes: &'a [&'a str],
    pub(super) max_unavailable: usize,
}

/// The nodes that each rollout started, in order. `since` is a revision before the first start; the rollouts are gone.
pub(super) async fn starts(
    pool: &Pool,
    since: &str,
    limits: &[Limit<'_>],
) -> Result<BTreeMap<String, Vec<String>>> {
    let query = format!(
        "watch=true&resourceVersion={since}&labelSelector={POOL}%3D{}",
        pool.name
    );
    let mut watch = pool.host.watch(&format!("{}?{query}", rollouts())).await?;
    let mut started = BTreeMap::<String, Vec<String>>::new();
    let mut latest = BTreeMap::<String, NodeRolloutStatus>::new();
    let mut deleted = 0;
    while deleted < limits.len() {
        let event = watch.event().await?;
        ensure!(event["type"] != "ERROR", "{event}");
        let metadata = &event["object"]["metadata"];
        let name = text(&metadata["name"])?;
        if event["type"] == "DELETED" {
            latest.remove(&name);
            deleted += 1;
            continue;
        }
        let now = status(&event["object"])?;
        let before = latest.insert(name.clone(), now.clone()).unwrap_or_default();

        let cordoned = metadata["annotations"][CORDONED].as_str().unwrap_or_default();
        let is_cordoned = |node: &str| cordoned.split(',').any(|one| one == node);
        let taken: Vec<_> = latest.values().flat_map(|status| &status.nodes).collect();
        let is_unavailable = |node: &&&str| is_cordoned(node) || taken.iter().any(|one| one.name == **node);
        let is_unfinished = |limit: &&Limit<'_>| {
            let counts = latest.get(limit.rollout).map(|status| status.counts);
            counts.is_some_and(|counts| counts.pending + counts.active + counts.failed > 0)
        };
        for node in &now.nodes {
            let earlier = before.nodes.iter().find(|earlier| earlier.uid == node.uid);
            if earlier.is_some_and(|earlier| earlier.start_time == node.start_time) {
                continue;
            }
            // A node that is unavailable already takes no further slot.
            let takes_slot = earlier.is_none() && !is_cordoned(&node.name);
            for limit in limits.iter().filter(is_unfinished) {
                let unavailable: Vec<_> = limit.nodes.iter().filter(is_unavailable).collect();
                let applies = takes_slot && limit.nodes.contains(&node.name.as_str());
                ensure!(
                    !applies || unavailable.len() <= limit.max_unavailable,
                    "{name} started {} with {unavailable:?} of {} unavailable: {event}",
                    node.name,
                    limit.rollout
                );
            }
            let holders = taken.iter().filter(|other| other.uid == node.uid).count();
            ensure!(
                holders == 1,
                "{name} started {}, which another rollout has: {taken:?}",
                node.name
            );
            started.entry(name.clone()).or_default().push(node.name.clone());
        }
    }
    Ok(started)
}
