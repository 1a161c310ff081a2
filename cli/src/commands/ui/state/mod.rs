//! What the page shows, as a pure function of the cache. `cli/ui/src/types.ts` declares the same shapes.

mod nodes;
mod other_drains;
mod rollouts;

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use drydock_analysis::restored;
use drydock_client::nodemaintenance::{MAX_BLOCKERS, NodeMaintenance, Stage};
use drydock_drain::history::DrainRecord;
use jiff::Timestamp;
use serde::Serialize;

use self::nodes::Zone;
use self::other_drains::OtherDrain;
use self::rollouts::ShownRollout;
use super::cache::{Cache, Eviction, Health, WatchStatus};
use crate::terminal::same_cluster::SameCluster;
use crate::views::data_loss::{DataLossWarning, data_loss_warnings};
use crate::views::progress::{DrainBlocker, DrainSnapshot, is_routine};
use crate::views::standing::Standing;

/// The most rows that the browser gets in each of these lists: blockers, evictions, and other programs' drains.
const MAX_ROWS: usize = 200;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct State<'a> {
    sources: Sources<'a>,
    health: &'a Health,
    lost: Vec<DataLossWarning>,
    zones: Vec<Zone<'a>>,
    rollouts: Vec<ShownRollout>,
    maintenances: Vec<Maintenance>,
    other_drains: Oldest<OtherDrain<'a>>,
    blockers: Oldest<ShownBlocker<'a>>,
    /// Whether the blockers on some nodes that other programs drain are not known.
    may_miss_blockers: bool,
    /// Whether a maintenance reports as many blockers as its status can hold, and so may have more.
    has_full_blocker_list: bool,
    /// The evictions that are not among the blockers.
    evictions: Oldest<Cow<'a, Eviction>>,
}

#[derive(Serialize)]
struct ShownBlocker<'a> {
    /// The maintenance that reports the blocker, if one does.
    maintenance: Option<&'a str>,
    standing: Standing,
    #[serde(flatten)]
    blocker: DrainBlocker,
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
        if !restored::is_restored(&object.metadata) {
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

    let (blockers, evictions) = blockers_and_evictions(cache, &snapshots);
    let nodes: Vec<_> = cache.nodes.values().collect();
    let others = OtherDrain::all(cache, blockers.iter().map(|one| &one.blocker), now);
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
        blockers: Oldest::of(blockers, |one| one.blocker.since),
        may_miss_blockers: cache.other_blockers.is_partial,
        has_full_blocker_list: snapshots
            .iter()
            .any(|one| !one.is_drained && one.blockers.len() + one.staying.len() >= MAX_BLOCKERS),
        evictions: Oldest::of(evictions, |one| one.since),
    }
}

/// Lists each pod once, as blocked or as an eviction in progress. `snapshots` are those of the cached maintenances, in order.
fn blockers_and_evictions<'a>(
    cache: &'a Cache,
    snapshots: &[DrainSnapshot],
) -> (Vec<ShownBlocker<'a>>, Vec<Cow<'a, Eviction>>) {
    let requests: BTreeMap<&String, &Eviction> = cache.requests.values().map(|one| (&one.pod, one)).collect();
    let of_maintenances = cache
        .maintenances
        .values()
        .zip(snapshots)
        .flat_map(|(object, snapshot)| {
            let name = object.metadata.name.as_deref();
            snapshot.blockers.iter().map(move |one| (name, one))
        });
    let of_others = cache.other_blockers.pods.iter().filter(|one| {
        // The watch is ahead of the poll, so prefer what the request says.
        requests
            .get(&one.pod)
            .is_none_or(|request| request.blocked.is_none())
    });
    let (mut seen, mut named, mut blockers) = (BTreeSet::new(), BTreeSet::new(), Vec::new());
    for (maintenance, one) in of_maintenances.chain(of_others.map(|one| (None, one))) {
        // Maintenances that share a node report the same blockers.
        let own = maintenance.filter(|_| one.node.is_empty() && one.pod.is_empty());
        if !seen.insert((own, &one.node, &one.pod, &one.reason)) {
            continue;
        }
        named.insert(&one.pod);
        // The request's time covers the whole wait, whereas the maintenance's restarts with each retry of an EvictionHook.
        let condition = requests
            .get(&one.pod)
            .and_then(|request| request.blocked.as_ref());
        let since = condition
            .filter(|own| own.reason == one.reason)
            .map_or(one.since, |own| own.since);
        let blocker = DrainBlocker { since, ..one.clone() };
        blockers.push(ShownBlocker {
            maintenance,
            standing: Standing::of_reason(&one.reason),
            blocker,
        });
    }
    let mut evictions = Vec::new();
    for eviction in cache.requests.values().filter(|one| !named.contains(&one.pod)) {
        match eviction.blocked.clone() {
            None if cache.other_blockers.terminating.contains(&eviction.pod) => {
                let mut own = eviction.clone();
                own.standing = Standing::Terminating;
                evictions.push(Cow::Owned(own));
            }
            None => evictions.push(Cow::Borrowed(eviction)),
            Some(blocked) => blockers.push(ShownBlocker {
                maintenance: None,
                standing: Standing::of_reason(&blocked.reason),
                blocker: DrainBlocker {
                    node: String::new(),
                    pod: eviction.pod.clone(),
                    reason: blocked.reason,
                    message: blocked.message,
                    since: blocked.since,
                },
            }),
        }
    }
    let is_wait =
        |one: &mut ShownBlocker<'_>| one.standing == Standing::Waiting && !one.blocker.pod.is_empty();
    for ShownBlocker { blocker, .. } in blockers.extract_if(.., is_wait) {
        let request = requests.get(&blocker.pod);
        let mut wait = Eviction::from(blocker);
        wait.interceptor = request.and_then(|one| one.interceptor.clone());
        evictions.push(Cow::Owned(wait));
    }
    (blockers, evictions)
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
