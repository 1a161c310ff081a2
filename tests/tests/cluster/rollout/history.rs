//! Follows every write of a test's rollouts, and checks each start against the limit at that revision.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use drydock_client::noderollout::NodeRolloutStatus;
use drydock_tests::calls::Watch;
use drydock_tests::clients::eventually;
use serde_json::Value;

use super::operator::{rollouts, status};
use crate::fixture::{POOL, Scope, TIMEOUT, text};

/// The annotation by which a test enters its own cordons into the history: node names with commas.
pub(super) const CORDONED: &str = "suite.example.com/cordoned";

/// A rollout's nodes, and how many of them may be unavailable.
pub(super) struct Limit<'a> {
    pub(super) rollout: &'a str,
    pub(super) nodes: &'a [&'a str],
    pub(super) max_unavailable: usize,
}

/// The event after `revision`. A watch that ends, as when the server is killed, is resumed from there.
async fn next_event(pool: &Scope, watch: &mut Option<Watch>, revision: &str) -> Result<Value> {
    let path = format!(
        "{}?watch=true&resourceVersion={revision}&labelSelector={POOL}%3D{}",
        rollouts(),
        pool.name
    );
    eventually("a write of a rollout", TIMEOUT * 3, async || {
        let mut open = match watch.take() {
            Some(open) => open,
            None => pool.caller.watch(&path).await?,
        };
        let event = open.event().await?;
        ensure!(event["type"] != "ERROR", "{event}");
        *watch = Some(open);
        Ok(Some(event))
    })
    .await
}

/// The nodes that each rollout started, in order, once the rollouts are gone. `since` is a revision before the first start.
///
/// Run it beside the rollouts: on a disk with little free space the server keeps only 75 s of history.
pub(super) async fn starts(
    pool: &Scope,
    since: &str,
    limits: &[Limit<'_>],
) -> Result<BTreeMap<String, Vec<String>>> {
    let (mut watch, mut revision) = (None, since.to_owned());
    let mut started = BTreeMap::<String, Vec<String>>::new();
    let mut latest = BTreeMap::<String, NodeRolloutStatus>::new();
    let mut deleted = 0;
    while deleted < limits.len() {
        let event = next_event(pool, &mut watch, &revision).await?;
        let metadata = &event["object"]["metadata"];
        revision = text(&metadata["resourceVersion"])?;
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
