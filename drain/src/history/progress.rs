//! Tracks for the drain history whether a drain is under way, and whether it has emptied its node.
//!
//! A *drainer* is the program that drains a node, such as `kubectl drain`. The *bridge* is our eviction webhook, which delays a
//! drainer's eviction of a pod while the interceptors of the pod's EvictionRequest (its *request*) run.

use std::collections::{HashMap, HashSet};

use drydock_client::evictionrequest::{BLOCKED, EvictionRequest};
use drydock_client::reason::Reason;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Node;

use super::availability::STABLE_AFTER;
use super::drained_node::DrainedNode;
use super::occupancy::NodeOccupancy;
use super::record::History;
use crate::node_drain::drainers::{Drainer, UNKNOWN};
use crate::node_drain::{Attempts, deadlines, drainer_of};
use crate::text::times::timestamp;

/// How long a drain still counts as under way after its last activity, if its node has not returned to service. The time is long
/// because the drainer may still be retrying: without the bridge, nothing records a rejected eviction.
const IDLE_TIMEOUT: SignedDuration = SignedDuration::from_mins(5);

/// The present state of a node that is being drained.
#[derive(Debug)]
pub struct NodeDrainProgress {
    pub(super) drained_node: DrainedNode,
    pub(super) drainer: &'static Drainer,
    /// The eviction attempts of the user who tried most recently.
    pub(super) attempts: Option<Attempts>,
    /// When the oldest unfinished request of this drain was created.
    requested: Option<Timestamp>,
    /// Since when the bridge has been delaying a drainer that retries its evictions: the creation time of the oldest request that
    /// the drainer waits for. A request that a PDB blocks does not count. Always `None` in a node autoscaler's drain.
    pub(super) delayed_since: Option<Timestamp>,
    /// Whether any request that counts for `delayed_since` has a deadline.
    pub(super) has_deadline: bool,
}

impl NodeDrainProgress {
    /// The state of a node before its requests are added.
    pub fn new(drained_node: DrainedNode, node: &Node, now: Timestamp) -> Self {
        Self {
            drained_node,
            drainer: drainer_of(node).unwrap_or(&UNKNOWN),
            attempts: Attempts::all(node, now).into_values().max_by_key(|one| one.last),
            requested: None,
            delayed_since: None,
            has_deadline: false,
        }
    }

    /// Whether the caller must [`add`](Self::add) the node's requests. They are not needed if the node's annotation already shows
    /// that a NodeMaintenance drains it.
    pub fn needs_requests(&self) -> bool {
        self.drained_node.maintenances.is_empty()
    }

    /// Takes into account the unfinished request of a pod that is on this node and not terminating.
    pub fn add(&mut self, request: &EvictionRequest) {
        if !self.needs_requests() || !deadlines::is_for_drain(request) {
            return;
        }
        let created = timestamp(request.metadata.creation_timestamp.as_ref());
        self.requested = self.requested.into_iter().chain(created).min();
        let is_waiting = request.status.as_ref().is_none_or(|status| {
            status.target_interceptors.is_empty()
                || status.pending_interceptors().any(deadlines::delays_eviction)
        });
        // Do not blame the bridge for an interceptor that waits for a PDB: the PDB would reject the eviction without the bridge
        // too.
        let mut conditions = request.status.iter().flat_map(|status| &status.conditions);
        let is_blocked_by_pdb = conditions
            .any(|one| one.type_ == BLOCKED && one.status == "True" && Reason::is_by_budget(&one.reason));
        if is_waiting
            && !is_blocked_by_pdb
            && !self.drainer.is_autoscaler()
            && deadlines::has_retrying_caller(request)
        {
            self.delayed_since = self.delayed_since.into_iter().chain(created).min();
            self.has_deadline |= deadlines::deadline(request).is_some();
        }
    }

    /// Whether a request or a NodeMaintenance is waiting for pods to leave. A cordon alone does not count as a drain.
    fn is_waiting(&self) -> bool {
        self.requested.is_some() || !self.needs_requests()
    }

    /// Whether the drainer has just tried to evict a pod. That attempt can be the only difference between a drain and a mere
    /// cordon, as when a PDB rejects the eviction of a pod that has no request.
    fn is_attempted(&self, now: Timestamp) -> bool {
        let mut recent = self.attempts.iter().filter(|one| !one.has_paused(now));
        recent.any(|one| Some(one.last) >= self.drained_node.signaled_at)
    }
}

impl History {
    /// Records which drains have begun, continue, or are done. Returns whether a drain was added or marked as finished, so that
    /// the history should be written soon.
    pub fn update_drains(
        &mut self,
        nodes: &[NodeDrainProgress],
        occupancy: &NodeOccupancy,
        now: Timestamp,
    ) -> bool {
        let mut has_changed = false;
        let latest = self.drains.iter().enumerate();
        let latest = latest.filter(|_| !nodes.is_empty());
        let latest: HashMap<_, _> = latest.map(|(index, one)| (one.node.clone(), index)).collect();
        for progress in nodes {
            let drained_node = &progress.drained_node;
            let known = latest
                .get(&drained_node.node)
                .and_then(|index| self.drains.get_mut(*index));
            let mut drain = known.filter(|drain| drained_node.continues(drain));
            let has_begun = progress.is_waiting() || progress.is_attempted(now);
            if drain.is_none() && has_begun && !occupancy.was_empty(&drained_node.node, now) {
                (drain, has_changed) = (self.drain_entry(drained_node, now), true);
            }
            let Some(drain) = drain.filter(|drain| drain.is_unfinished) else {
                continue;
            };
            if let Some(requested) = progress.requested {
                drain.started = drain.started.min(drained_node.drain_start(requested));
            }
            let attempted = progress.attempts.as_ref().map(|one| one.last);
            let last_sign = attempted.map_or(drain.ended, |at| at.max(drain.ended));
            if progress.is_waiting()
                || now.duration_since(last_sign) < IDLE_TIMEOUT
                || occupancy.has_terminating(&drained_node.node)
                || occupancy.was_empty(&drained_node.node, drain.ended)
            {
                drain.under_way = Some(now);
            }
        }
        let mut drained_later = HashSet::new();
        for drain in self.drains.iter_mut().rev() {
            // Mark a drain as finished only if it is its node's latest, and was active recently. Otherwise an abandoned drain
            // would count as finished when a later drain empties the node.
            if now.duration_since(drain.ended_at()) <= STABLE_AFTER
                && drained_later.insert(drain.node.clone())
                && drain.is_unfinished
                && occupancy.was_empty(&drain.node, drain.ended)
            {
                (drain.is_unfinished, has_changed) = (false, true);
            }
        }
        has_changed
    }
}
