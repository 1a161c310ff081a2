//! Decides whether a pod is the last replica of its workload, that is, whether no other pod can stand in for it.
//!
//! A *request* is a pod's EvictionRequest. A *surge* starts a pod's replacement before the pod is evicted. A pod is *replaced*
//! once its surge has succeeded. A *drainer* is a program that drains a node, such as `kubectl drain`.
//!
//! Which other pods count depends on the decision, so each user of this module names its [`ReplicaScope`]. The Deployment
//! interceptor counts available replicas itself. It decides for all pods of a Deployment in one round, and lowers its
//! [`ReplicaCounts`](drydock_drain::surge::ReplicaCounts) for each pod that it releases for eviction.

use std::sync::Arc;

use drydock_client::evictionrequest::{DEPLOYMENT_INTERCEPTOR, EvictionRequest, HPA_INTERCEPTOR};
use drydock_drain::node_drain::{PAUSE, deadlines, is_being_drained};
use drydock_drain::phrases::InterceptorOutcome;
use drydock_drain::surge::Detachment;
use drydock_drain::text::times::plausible;
use jiff::Timestamp;

use super::caller::{idle_since, is_abandoned};
use super::hand_over::HandOver;
use super::worth_waiting::is_drain_under_way;
use crate::cache::pod::Pod;
use crate::cache::stores::Stores;

/// Which other replicas stand in for a pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReplicaScope {
    /// Replicas that are bound to a node, ready or not. This tells whether the cluster has capacity for the workload.
    Scheduled,
    /// Ready replicas. This tells whether the workload is down now, since traffic does not wait for `minReadySeconds`.
    Ready,
    /// Available replicas on another node that has no cordon or other sign of a drain.
    ///
    /// A pod that can run only on its own node is down until that node returns. A replica on a cordoned node may be evicted
    /// during that time, and so does not count.
    NodesInService,
    /// Available replicas on another node whose drain has not begun, even if that node is cordoned. An upgrade may cordon a whole
    /// pool first, and that must not delay the eviction of one pod of every workload.
    UndrainedNodes,
    /// For a node with a shutdown notice, as on a spot instance. As `NodesInService`, but if there is no such replica, only the
    /// available pod with the lowest UID counts as last.
    ///
    /// The notice leaves time for only one surge. Concurrent webhook calls must agree on which pod gets that surge, whichever
    /// replica of the controller answers them.
    UnderNotice,
    /// Available replicas that have not been replaced. Two replaced pods are both leaving, and must not count on each other.
    Unreplaced,
    /// Available replicas that are expected to stay. A replica is expected to leave if its surge has ended, and a drainer's next
    /// attempt will evict it.
    Staying,
}

impl ReplicaScope {
    /// Whether no other pod with the same controller can stand in for `pod`.
    pub(crate) fn is_last(self, stores: &Stores, pod: &Pod, now: Timestamp) -> bool {
        self.is_last_among(stores, pod, &stores.siblings(pod), now)
    }

    /// As `is_last`, but among the given pods, such as those of all ReplicaSets of a Deployment.
    pub(crate) fn is_last_among(
        self,
        stores: &Stores,
        pod: &Pod,
        replicas: &[Arc<Pod>],
        now: Timestamp,
    ) -> bool {
        !replicas
            .iter()
            .any(|other| other.uid() != pod.uid() && self.stands_in(stores, other, pod, now))
    }

    fn stands_in(self, stores: &Stores, other: &Pod, pod: &Pod, now: Timestamp) -> bool {
        // Rule out replicas on the pod's own node by the node's name, since the cache may not show that node's drain yet.
        let is_elsewhere = other.spec.node_name != pod.spec.node_name;
        let is_in_service =
            || is_elsewhere && stores.node_of(other).is_some_and(|node| !is_being_drained(&node));
        match self {
            Self::Scheduled => {
                other.spec.node_name.is_some() && !other.is_terminating() && !other.is_terminal()
            }
            Self::Ready => other.is_ready() && !other.is_terminating(),
            _ if !stores.is_available(other, now) => false,
            Self::NodesInService => is_in_service(),
            Self::UndrainedNodes => is_elsewhere && !is_drain_under_way(stores, other, now),
            Self::UnderNotice => is_in_service() || !stores.is_available(pod, now) || other.uid() < pod.uid(),
            Self::Unreplaced => stores
                .request_of(other)
                .is_none_or(|theirs| replaced_by(&theirs, other).is_none()),
            Self::Staying if !has_surge_ended(stores, other) => true,
            Self::Staying if is_elsewhere => is_abandoned(stores, other, now),
            // Of the pods on one node, count the one with the lowest UID as staying. A drainer may evict them all at once,
            // through different replicas of Drydock's eviction webhook, and those replicas must agree.
            Self::Staying => other.uid() < pod.uid(),
        }
    }
}

/// Whether the Deployment interceptor has completed for the pod's unfinished request, with any result.
fn has_surge_ended(stores: &Stores, pod: &Pod) -> bool {
    stores
        .open_request_of(pod)
        .is_some_and(|request| InterceptorOutcome::of_completed(&request, DEPLOYMENT_INTERCEPTOR).is_some())
}

/// The interceptor that has released the pod for eviction because the pod has a replacement, if any.
pub(crate) fn replaced_by(request: &EvictionRequest, pod: &Pod) -> Option<&'static str> {
    let ending = |name| Some(InterceptorOutcome::of_completed(request, name)?.0);
    if ending(DEPLOYMENT_INTERCEPTOR) == Some(InterceptorOutcome::Replaced)
        && Detachment::of(&pod.metadata).is_some()
    {
        return Some(DEPLOYMENT_INTERCEPTOR);
    }
    (ending(HPA_INTERCEPTOR) == Some(InterceptorOutcome::ExtraPodIsReady)).then_some(HPA_INTERCEPTOR)
}

/// Whether the pod was replaced, but at the time `at` no other pod of its owner can stand in for it: each is unavailable, or was
/// replaced too.
pub(super) fn has_lost_replacement(
    stores: &Stores,
    request: &EvictionRequest,
    pod: &Pod,
    at: Timestamp,
) -> bool {
    replaced_by(request, pod).is_some() && ReplicaScope::Unreplaced.is_last(stores, pod, at)
}

/// Whether the pod has become the last available replica since its surge ended, while it waits for the drainer's next attempt.
///
/// The pod then needs a new request, so that a new surge protects it. `replicas` returns the pods of its workload, or `None` if
/// no surge would protect the last of them.
pub(crate) fn has_become_last(
    stores: &Stores,
    request: &EvictionRequest,
    pod: &Pod,
    replicas: impl FnOnce() -> Option<Vec<Arc<Pod>>>,
    now: Timestamp,
) -> bool {
    let Some((ending, ended)) = InterceptorOutcome::of_completed(request, DEPLOYMENT_INTERCEPTOR) else {
        return false;
    };
    let is_untouched =
        pod.is_ready() && !HandOver::of(stores, pod).has_begun() && Detachment::of(&pod.metadata).is_none();
    if !is_untouched || idle_since(stores, request, pod).is_none() {
        return false;
    }
    let Some(mut others) = replicas() else {
        return false;
    };
    others.retain(|other| other.uid() != pod.uid());
    // Require that something has changed since the surge ended. Otherwise every new request would be replaced by yet another, and
    // the pod would never be evicted.
    let has_changed = match ending {
        // A surge normally ends as `NotReplaced` only while another replica serves. So if the pod is the last replica now, that
        // is a change.
        InterceptorOutcome::NotReplaced => true,
        // The surge may have been skipped because the pod was unready. It counts as a change if the pod has become ready since.
        InterceptorOutcome::Skipped => {
            pod.plausible_ready_since(now) >= Some(ended)
                && !deadlines::has_given_up(request, DEPLOYMENT_INTERCEPTOR)
        }
        // These outcomes can release even the last replica, so require that a replica was lost after the surge ended. Also wait
        // for `PAUSE`, so that pods which the drainer evicts together do not wait for each other.
        InterceptorOutcome::TimedOut | InterceptorOutcome::Stopped => {
            now.duration_since(ended) >= PAUSE && others.iter().any(|other| is_lost_since(other, ended, now))
        }
        _ => false,
    };
    has_changed && ReplicaScope::Staying.is_last_among(stores, pod, &others, now)
}

/// Whether the pod is not ready, and was created or became unready after `since`.
fn is_lost_since(pod: &Pod, since: Timestamp, now: Timestamp) -> bool {
    let created = pod.metadata.creation_timestamp.as_ref().map(|time| time.0);
    let unready = plausible(pod.unready_since, now);
    !pod.is_ready() && unready.max(created) > Some(since)
}

#[cfg(test)]
mod tests;
