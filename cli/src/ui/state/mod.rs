//! What the page shows, as a pure function of the cache. `cli/ui/src/types.ts` declares the same shapes.

mod nodes;
mod other_drains;
mod rollouts;

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use drydock_client::nodemaintenance::{NodeMaintenance, Stage};
use drydock_drain::history::DrainRecord;
use jiff::Timestamp;
use serde::Serialize;

use self::nodes::Zone;
use self::other_drains::OtherDrain;
use super::cache::{Cache, Eviction, Health, WatchStatus};

use crate::data_loss::{DataLossWarning, data_loss_warnings};
use crate::progress::{DrainBlocker, DrainSnapshot, is_routine};
use crate::restored;
use crate::rollout::advice::RolloutExplanation;
use crate::same_cluster::SameCluster;

/// The most rows that the browser gets in each of these lists: blockers, evictions, and other programs' drains.
const MAX_ROWS: usize = 200;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct State<'a> {
    sources: Sources<'a>,
    health: &'a Health,
    lost: Vec<DataLossWarning>,
    zones: Vec<Zone<'a>>,
    rollouts: Vec<RolloutExplanation>,
    maintenances: Vec<Maintenance>,
    other_drains: Oldest<OtherDrain<'a>>,
    blockers: Oldest<DrainBlocker>,
    /// The evictions that are not among the blockers.
    evictions: Oldest<Cow<'a, Eviction>>,
}

#[derive(Serialize)]
struct Sources<'a> {
    nodes: &'a WatchStatus,
    nodemaintenances: &'a WatchStatus,
    evictionrequests: &'a WatchStatus,
    noderollouts: &'a WatchStatus,
}

#[derive(Serialize)]
struct Oldest<T> {
    items: Vec<T>,
    total: usize,
}

impl<T> Oldest<T> {
    fn of(mut items: Vec<T>, since: impl Fn(&T) -> Option<Timestamp>) -> Self {
        let total = items.len();
        items.sort_by_key(|item| since(item).unwrap_or(Timestamp::MAX));
        items.truncate(MAX_ROWS);
        Self { items, total }
    }
}

/// The phase of a NodeMaintenance. Maintenances are listed in the order of these variants, so those that need attention come
/// first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
enum Phase {
    Blocked,
    Draining,
    Completing,
    Drained,
    Cordoned,
    Planned,
    Complete,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Maintenance {
    name: String,
    phase: Phase,
    reason: String,
    since: Option<Timestamp>,
    selected_nodes: usize,
    drained_nodes: usize,
    pods_left: i32,
    /// How many pods the drain has removed, according to the controller's drain history, which is some seconds behind.
    pods_removed: usize,
}

pub(crate) fn state<'a>(cache: &'a Cache, same_cluster: &SameCluster, now: Timestamp) -> State<'a> {
    let snapshot = |object: &NodeMaintenance| {
        if !restored::is_restored(object) {
            return DrainSnapshot::from_status(object);
        }
        let mut object = object.clone();
        restored::add_restored_blockers(&mut object, cache.nodes.values());
        DrainSnapshot::from_status(&object)
    };
    let snapshots: Vec<DrainSnapshot> = cache.maintenances.values().map(snapshot).collect();
    let mut drains: BTreeMap<&String, Vec<&DrainRecord>> = BTreeMap::new();
    for drain in &cache.drains {
        for name in &drain.maintenances {
            drains.entry(name).or_default().push(drain);
        }
    }
    let mut maintenances: Vec<Maintenance> = cache
        .maintenances
        .values()
        .zip(&snapshots)
        .map(|(object, snapshot)| {
            maintenance(
                object,
                snapshot,
                &drains.remove(&snapshot.maintenance).unwrap_or_default(),
            )
        })
        .collect();
    maintenances.sort_by_key(|one| (one.phase, Reverse(one.since)));

    // Remove duplicate blockers: maintenances that share a node report the same ones.
    let mut seen = BTreeSet::new();
    let reported = snapshots.iter().flat_map(|one| &one.blockers);
    let named: BTreeSet<&str> = reported.clone().map(|one| one.pod.as_str()).collect();
    let mut blockers: Vec<DrainBlocker> = reported
        .filter(|one| seen.insert((&one.node, &one.pod, &one.reason)))
        .cloned()
        .collect();
    take_times_from_requests(&mut blockers, cache);
    let mut evictions: Vec<Cow<'a, Eviction>> = Vec::new();
    for eviction in cache
        .requests
        .values()
        .filter(|one| !named.contains(one.pod.as_str()))
    {
        match eviction.blocked.clone() {
            None => evictions.push(Cow::Borrowed(eviction)),
            Some(blocked) => blockers.push(DrainBlocker {
                node: String::new(),
                pod: eviction.pod.clone(),
                reason: blocked.reason,
                message: blocked.message,
                since: blocked.since,
            }),
        }
    }
    let (waits, blockers): (Vec<DrainBlocker>, Vec<DrainBlocker>) = blockers
        .into_iter()
        .partition(|one| is_routine(&one.reason) && !one.pod.is_empty());
    evictions.extend(waits.into_iter().map(|one| Cow::Owned(Eviction::from(one))));
    let nodes: Vec<_> = cache.nodes.values().collect();
    let others = OtherDrain::all(&nodes, &cache.left_by_others, &blockers);
    let memberships = rollouts::memberships(cache.rollouts.values(), &nodes);
    State {
        sources: Sources {
            nodes: &cache.nodes.source,
            nodemaintenances: &cache.maintenances.source,
            evictionrequests: &cache.requests.source,
            noderollouts: &cache.rollouts.source,
        },
        health: &cache.health,
        lost: data_loss_warnings(
            cache.health.store_loss.as_ref(),
            nodes.iter().copied(),
            same_cluster,
        ),
        zones: nodes::zones(nodes.iter().copied(), &snapshots, &others, memberships),
        rollouts: rollouts::explained(cache.rollouts.values(), &nodes, same_cluster, now),
        maintenances,
        other_drains: Oldest::of(others, |one| one.since),
        blockers: Oldest::of(blockers, |one| one.since),
        evictions: Oldest::of(evictions, |one| one.since),
    }
}

/// Takes a blocker's start time from the pod's EvictionRequest, if both give the same reason. The EvictionRequest's time covers
/// the whole wait, whereas the time in the maintenance's status restarts with each retry of an EvictionHook.
fn take_times_from_requests(blockers: &mut [DrainBlocker], cache: &Cache) {
    let requests = cache.requests.values();
    let blocked: BTreeMap<_, _> = requests
        .filter_map(|one| Some((&one.pod, one.blocked.as_ref()?)))
        .collect();
    for blocker in blockers {
        if let Some(own) = blocked
            .get(&blocker.pod)
            .filter(|own| own.reason == blocker.reason)
        {
            blocker.since = own.since;
        }
    }
}

fn maintenance(object: &NodeMaintenance, snapshot: &DrainSnapshot, drains: &[&DrainRecord]) -> Maintenance {
    let phase = match snapshot.stage {
        _ if snapshot.is_ending => Phase::Completing,
        Stage::Complete if object.metadata.finalizers.iter().all(Vec::is_empty) => Phase::Complete,
        Stage::Complete => Phase::Completing,
        Stage::Drain if snapshot.is_drained => Phase::Drained,
        Stage::Drain | Stage::Cordon if snapshot.blockers.iter().any(|one| !is_routine(&one.reason)) => {
            Phase::Blocked
        }
        Stage::Drain => Phase::Draining,
        Stage::Cordon => Phase::Cordoned,
        _ => Phase::Planned,
    };
    // Use the status's total, not the sum over its nodes: the status of a large maintenance does not list every node.
    let drain = object
        .status
        .as_ref()
        .and_then(|status| status.drain_status.as_ref());
    // Ignore drains that ended before this maintenance was created: an earlier maintenance may have had the same name.
    let own = drains.iter().filter(|one| Some(one.ended) >= snapshot.since);
    Maintenance {
        pods_removed: own.map(|one| one.pods).sum(),
        name: snapshot.maintenance.clone(),
        phase,
        reason: snapshot.reason.clone(),
        since: snapshot.since,
        selected_nodes: snapshot.selected_nodes,
        drained_nodes: snapshot.drained_nodes,
        pods_left: drain.map_or(0, |one| {
            one.pods_pending_eviction_request
                .saturating_add(one.active_eviction_requests)
        }),
    }
}

#[cfg(test)]
mod tests;
