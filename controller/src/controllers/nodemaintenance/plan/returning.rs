//! Controllers whose pods come back to a node that is drained. The terms are defined in
//! [`successor`](crate::controllers::nodemaintenance::successor).
//!
//! After a controller has come back several times, its successors are evicted with a growing backoff, and count as left
//! meanwhile. A node is not drained for a short time after the end of a successor, as the next one may follow.

use std::collections::{BTreeMap, HashMap};

use jiff::Timestamp;

use super::cluster::{Cluster, Node, Pod};
use super::ids::ByNode;
use crate::controllers::nodemaintenance::successor::{LIVES_UNTIL_PAUSE, Life, SETTLING, pause};

/// The successors of one controller on one node.
#[derive(Debug, Clone)]
pub(super) struct Returning<'a> {
    /// The last of them, for the names in it.
    pub(super) last: &'a Life,
    /// When one ended last.
    ended_at: Option<Timestamp>,
    /// When one ended last, or the eviction of one was requested that has not ended.
    last_at: Timestamp,
    /// For how many an eviction was requested. Those that have not ended count: a controller creates the next pod as soon as
    /// one is being deleted, and that may take long.
    pub(super) recreations: u32,
    /// When the eviction of the first one was requested.
    pub(super) first_requested_at: Timestamp,
    /// One that is on the node and is to be evicted.
    pub(super) present: Option<Pod<'a>>,
    /// Whether one ended only now or is about to end, so that another may follow.
    pub(super) is_settling: bool,
}

impl Returning<'_> {
    /// Whether it blocks the drain and is to be reported.
    pub(super) fn is_blocking(&self) -> bool {
        self.recreations >= LIVES_UNTIL_PAUSE && (self.present.is_some() || self.is_settling)
    }

    /// From when the node counts as drained if no successor is left.
    pub(super) fn settled_at(&self) -> Option<Timestamp> {
        self.ended_at?.checked_add(SETTLING).ok()
    }

    /// Until when no successor's eviction is requested.
    pub(super) fn backoff_end(&self) -> Option<Timestamp> {
        self.last_at.checked_add(pause(self.recreations)).ok()
    }
}

/// The controllers that come back to one node, by UID.
pub(super) type ReturningByController<'a> = BTreeMap<&'a str, Returning<'a>>;

/// Until when the pod's eviction is not requested, if it is a successor.
pub(super) fn backoff_end(
    node: &Node<'_>,
    returning: &ReturningByController<'_>,
    pod: Pod<'_>,
) -> Option<Timestamp> {
    let controller = pod.controller.as_ref().filter(|_| node.is_successor(pod))?;
    returning.get(controller.uid.as_str())?.backoff_end()
}

/// The controllers that have come back since the drain of each node began.
pub(super) fn find<'a>(cluster: &Cluster<'a>, now: Timestamp) -> ByNode<ReturningByController<'a>> {
    let mut returning = cluster.nodes.map(|_| ReturningByController::new());
    if cluster.state.lives.is_empty() {
        return returning;
    }
    let nodes: HashMap<&str, &Node<'_>> = cluster
        .nodes
        .iter()
        .map(|node| (node.name.as_str(), node))
        .collect();
    for life in &cluster.state.lives {
        let node = nodes.get(life.origin.node.as_str());
        let Some(node) = node.filter(|node| node.drain_start.is_some_and(|start| life.requested_at >= start))
        else {
            continue;
        };
        let entry = returning[node.id].entry(&life.origin.uid).or_insert(Returning {
            last: life,
            ended_at: None,
            last_at: life.requested_at,
            recreations: 0,
            first_requested_at: life.requested_at,
            present: None,
            is_settling: false,
        });
        if life.requested_at > entry.last.requested_at {
            entry.last = life;
        }
        entry.last_at = entry.last_at.max(life.ended_at.unwrap_or(life.requested_at));
        entry.ended_at = entry.ended_at.max(life.ended_at);
        entry.is_settling |= life.ended_at.is_none() || entry.settled_at().is_some_and(|until| until > now);
        if !life.origin.is_first {
            entry.first_requested_at = match entry.recreations {
                0 => life.requested_at,
                _ => entry.first_requested_at.min(life.requested_at),
            };
            entry.recreations = entry.recreations.saturating_add(1);
        }
    }
    returning
}
