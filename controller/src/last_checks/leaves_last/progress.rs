//! Finds out how far the eviction of a *neighbor* has got, and for how long that is worth waiting for.
//!
//! The eviction of a workload's last replica can wait for other pods on its node. Those pods are its neighbors.
//!
//! A *request* is a pod's EvictionRequest. A *drainer* is a program that drains a node, such as `kubectl drain`.

use drydock_client::evictionhook::hook_name;
use drydock_client::evictionrequest::EvictionRequest;
use drydock_client::reason::Reason;
use drydock_drain::hooks::EvictionRanking;
use drydock_drain::interceptors::is_postponed;
use drydock_drain::node_drain::deadlines::{self, delays_eviction};
use drydock_drain::pods::is_application_interceptor;
use drydock_drain::text::times::timestamp;
use jiff::Timestamp;
use kube::ResourceExt;

use super::drain::{CurrentDrain, EvictionOrder};
use super::interceptors::{interceptor_names, lists_interceptors};
use crate::cache::pod::Pod;
use crate::cache::stores::Stores;
use crate::last_checks::caller::idle_since;
use crate::last_checks::resumed::Rechecks;
use crate::last_checks::worth_waiting::{
    LONGEST_EVICTION_DELAY, WAIT_FOR_UNREQUESTED, blocked_reason, budget_peers, is_replacing, is_stuck,
    was_scheduled_despite_cordon,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NeighborProgress {
    /// A NodeMaintenance lets the pod finish its work before it requests the pod's eviction.
    Busy,
    /// The drain has not requested the pod's eviction. The drainer may be about to evict it, or may skip it.
    NotRequested,
    /// The pod's interceptors are not done, or its eviction is blocked for now, as by its PDB.
    Requested,
    /// Since the time `since`, the pod waits for the next attempt to evict it, and not for an interceptor.
    ///
    /// `has_starting_peer` says whether another pod of the same PDB is being replaced, so that the PDB may be about to allow the
    /// eviction.
    Due {
        since: Timestamp,
        has_starting_peer: bool,
    },
    /// Waiting cannot help, for one of these reasons:
    ///
    /// - The pod was scheduled in spite of the cordon, so a drainer may never try to evict it.
    /// - Its eviction is blocked, and no replacement is starting that would unblock it.
    /// - It may itself be waiting for the last replica.
    Stuck,
}

impl NeighborProgress {
    pub(super) fn is_worth_waiting(self, drain_start: Timestamp, now: Timestamp) -> bool {
        match self {
            Self::Busy | Self::Requested => true,
            Self::NotRequested => now.duration_since(drain_start) < WAIT_FOR_UNREQUESTED,
            // Limit the wait: a drainer that evicts one pod at a time does not retry this pod until the waiting last replica is
            // gone.
            Self::Due {
                since,
                has_starting_peer,
            } => {
                let limit = if has_starting_peer {
                    LONGEST_EVICTION_DELAY
                } else {
                    WAIT_FOR_UNREQUESTED
                };
                now.duration_since(since.max(drain_start)) < limit
            }
            Self::Stuck => false,
        }
    }

    pub(super) fn without_request(
        stores: &Stores,
        other: &Pod,
        drain: &CurrentDrain,
        now: Timestamp,
    ) -> Self {
        match &drain.order {
            EvictionOrder::Plans(plans) if plans.let_finish(other, now) => Self::Busy,
            _ if stores
                .node_of(other)
                .is_some_and(|node| was_scheduled_despite_cordon(other, &node)) =>
            {
                Self::Stuck
            }
            _ => Self::NotRequested,
        }
    }

    /// The progress of `other`, whose request is `request`. `staying` is the last replica that would wait for it.
    pub(super) fn of_request(
        stores: &Stores,
        rechecks: &Rechecks,
        request: &EvictionRequest,
        other: &Pod,
        staying: &Pod,
        now: Timestamp,
    ) -> Self {
        if !lists_interceptors(request) {
            return Self::Requested;
        }
        if is_stuck(stores, request, other, now) || may_await(stores, request, staying) {
            return Self::Stuck;
        }
        due_since(stores, rechecks, request, other)
            .filter(|since| *since <= now)
            .map_or(Self::Requested, |since| Self::Due {
                since,
                has_starting_peer: is_replacing(&budget_peers(stores, other), other, now),
            })
    }
}

/// From when the pod waits for the next attempt to evict it, and not for an interceptor. The time may be in the future, if it is
/// the request's deadline.
fn due_since(
    stores: &Stores,
    rechecks: &Rechecks,
    request: &EvictionRequest,
    pod: &Pod,
) -> Option<Timestamp> {
    let status = request.status.as_ref()?;
    let is_blocked_again = is_postponed(status)
        || blocked_reason(request)
            .is_some_and(|reason| Reason::is_by_budget(reason) || reason == Reason::HookFailed.as_str())
        || rechecks.is_waiting(&request.uid().unwrap_or_default());
    let evictors = status
        .interceptors
        .iter()
        .filter(|entry| !delays_eviction(&entry.name) && !is_blocked_again);
    let done = evictors.filter_map(|entry| timestamp(entry.activation_time.as_ref()));
    let idle = idle_since(stores, request, pod).filter(|_| deadlines::awaits_caller(request));
    done.chain(idle).chain(deadlines::deadline(request)).min()
}

/// Whether `theirs`, another pod's request, may be waiting for `pod` to be evicted.
fn may_await(stores: &Stores, theirs: &EvictionRequest, pod: &Pod) -> bool {
    let Some((own, status)) = stores.open_request_of(pod).zip(theirs.status.as_ref()) else {
        return false;
    };
    if blocked_reason(theirs) == Some(Reason::HookSlot.as_str())
        && theirs.metadata.namespace == pod.metadata.namespace
    {
        let mut hooks =
            interceptor_names(&own).filter_map(|name| stores.hooks.get(pod.namespace(), hook_name(name)?));
        return !stores.hooks_with_slot_for(pod).is_empty()
            || hooks.any(|hook| EvictionRanking::includes(&hook));
    }
    // Also assume a wait if both pods have the same custom interceptor (neither built in nor a hook), and it is active in
    // `theirs`. That interceptor may belong to an operator that moves its pods one at a time.
    let mut foreign =
        interceptor_names(&own).filter(|name| is_application_interceptor(name) && hook_name(name).is_none());
    foreign.any(|name| status.active_interceptors.iter().any(|active| active == name))
}
