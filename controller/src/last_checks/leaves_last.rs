//! Delays the eviction of a workload's last serving replica while other pods on its node wait for their surges or hooks. The
//! [rules](drydock_drain::leaves_last) call that *leaving last*.
//!
//! A *surge* starts a pod's replacement before the pod is evicted. A *hook* is an EvictionHook. A *request* is a pod's
//! EvictionRequest. A replica that can run on no other node, for example because its volume is local, is *pinned*.
//!
//! This module gathers the facts about each of the other pods, and two pure functions decide:
//! [`NeighborProgress::is_worth_waiting`] and [`stays_for`]. Finding out whether a replica is pinned can take an API call for
//! each of its volumes. So the decision makes those calls only after it has found another pod worth waiting for.

mod drain;
mod interceptors;
mod progress;

use std::sync::{Arc, Weak};
use std::time::Duration;

use drydock_client::evictionrequest::EvictionRequest;
use drydock_drain::history::is_replica;
use drydock_drain::leaves_last::{
    DelayReason, DelayedNeighbor, LeavesLast, NodePin, has_required_affinity, stays_for,
};
use drydock_drain::node_drain::deadlines;
use drydock_drain::pods::own_pods::PART_OF;
use drydock_drain::pods::workload;
use jiff::Timestamp;
use tokio::time::Instant;

pub(crate) use self::drain::{CurrentDrain, EvictionOrder};
pub(crate) use self::interceptors::InterceptorLookup;
use self::interceptors::{UnknownInterceptors, has_surge, predicted_delay};
use self::progress::NeighborProgress;
use super::LastChecks;
use super::hand_over::HandOver;
use super::last_replica::ReplicaScope;
use super::worth_waiting::WAIT_FOR_UNREQUESTED;
use crate::cache::context::Context;
use crate::cache::pod::Pod;
use crate::cache::stores::Stores;
use crate::runtime::informer::Watch as _;

/// The time limit for all API reads of one decision. Drydock's eviction webhook passes its own, shorter limit.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// Whether the pod may be ready by now, and so get a surge, although the cache shows it unready. This is possible while the watch
/// of pods is behind.
fn may_have_recovered(stores: &Stores, lookup: &dyn InterceptorLookup, other: &Pod) -> bool {
    !other.is_ready() && !stores.pods.state().is_current() && !lookup.workload_interceptors(other).is_empty()
}

/// Whether `other` has or may get a surge, and has no required pod affinity that could make the surge wait for another pod to
/// move. A last replica that is not pinned waits only for such pods. Makes no API call.
fn is_independent_surge(stores: &Stores, lookup: &dyn InterceptorLookup, other: &Arc<Pod>) -> bool {
    (has_surge(lookup, other, stores.open_request_of(other).as_deref())
        || may_have_recovered(stores, lookup, other))
        && !other.spec.placement().as_ref().is_some_and(has_required_affinity)
}

/// Whether the pod is a last replica without a surge of its own, and `is_independent_surge` is true for a pod of another workload
/// on its node. Makes no API call.
fn may_wait_for_surges(
    context: &Context,
    lookup: &dyn InterceptorLookup,
    pod: &Arc<Pod>,
    request: Option<&EvictionRequest>,
) -> bool {
    let (stores, now) = (&context.stores, context.clock.now());
    is_serving(pod)
        && !has_surge(lookup, pod, request)
        && neighbors(stores, pod)
            .iter()
            .any(|other| is_independent_surge(stores, lookup, other))
        && ReplicaScope::UndrainedNodes.is_last(stores, pod, now)
}

/// Whether the pod belongs to an application, and is not terminating or finished. DaemonSet pods, static pods and Drydock's own
/// pods do not count, since they may leave even later, or not at all.
fn is_application_pod(pod: &Pod) -> bool {
    let is_own = pod
        .labels()
        .get(PART_OF.0)
        .is_some_and(|value| value == PART_OF.1);
    !(pod.is_terminating() || pod.is_terminal() || pod.is_mirror() || pod.is_daemon_set_pod() || is_own)
}

/// The application pods on the pod's node that belong to other workloads.
fn neighbors(stores: &Stores, pod: &Pod) -> Vec<Arc<Pod>> {
    let mut others = stores.pods_on(pod.spec.node_name.as_deref().unwrap_or_default());
    others.retain(|other| {
        let is_sibling =
            other.namespace() == pod.namespace() && workload(&other.metadata) == workload(&pod.metadata);
        is_application_pod(other) && !is_sibling
    });
    others
}

fn is_serving(pod: &Pod) -> bool {
    pod.is_ready()
        && is_application_pod(pod)
        && pod.group_name().is_none()
        && is_replica(&pod.metadata, pod.spec.can_finish, pod.spec.is_probed)
}

/// Whether the pod is a ready replica, and its controller has no other available pod on a node that stays in service.
fn is_last_serving(stores: &Stores, pod: &Pod, now: Timestamp) -> bool {
    is_serving(pod) && ReplicaScope::NodesInService.is_last(stores, pod, now)
}

impl LastChecks {
    /// Whether the pod could have to wait for other pods in a drain. A cheap test that makes no API call.
    pub(crate) fn may_leave_last(
        &self,
        context: &Context,
        pod: &Arc<Pod>,
        request: Option<&EvictionRequest>,
        lookup: &dyn InterceptorLookup,
    ) -> bool {
        let (stores, node) = (&context.stores, pod.spec.node_name.as_deref().unwrap_or_default());
        let may_stay = match self.pins.known(stores, pod, node) {
            Some(_) => is_last_serving(stores, pod, context.clock.now()),
            None => may_wait_for_surges(context, lookup, pod, request),
        };
        may_stay && !HandOver::of(stores, pod).has_begun()
    }

    /// Whether the pod's affinity lets a replacement run only beside a pod that is pinned to the same node, and the request is
    /// part of a drain of that node.
    pub(crate) async fn is_tied_to_drained_node(
        &self,
        context: &Context,
        request: &EvictionRequest,
        pod: &Pod,
    ) -> bool {
        let until = Instant::now() + READ_TIMEOUT;
        deadlines::is_for_drain(request)
            && self
                .pins
                .is_tied(context, pod, NodePin::lasts_for_drain, until)
                .await
    }

    /// As [`Self::leaves_last`], in the drain that has made the request.
    pub(super) async fn requested_leaves_last(
        &self,
        context: &Context,
        request: &EvictionRequest,
        pod: &Arc<Pod>,
    ) -> Option<LeavesLast> {
        let lookup = self
            .lookup
            .get()
            .and_then(Weak::upgrade)
            .unwrap_or_else(|| Arc::new(UnknownInterceptors));
        if !self.may_leave_last(context, pod, Some(request), &*lookup) {
            return None;
        }
        let drain = CurrentDrain::of(&context.stores, request, pod, context.clock.now())?;
        Box::pin(self.leaves_last(
            context,
            pod,
            Some(request),
            &drain,
            &*lookup,
            Instant::now() + READ_TIMEOUT,
        ))
        .await
    }

    /// Why a pod that [may have to leave last](Self::may_leave_last) must wait now; `None` if it need not wait. A pod whose
    /// volume cannot be read by `until` is assumed to be pinned. A pod whose interceptors cannot be read is assumed to be delayed
    /// by them.
    pub(crate) async fn leaves_last(
        &self,
        context: &Context,
        pod: &Arc<Pod>,
        request: Option<&EvictionRequest>,
        drain: &CurrentDrain,
        lookup: &dyn InterceptorLookup,
        until: Instant,
    ) -> Option<LeavesLast> {
        let (stores, now, node) = (
            &context.stores,
            context.clock.now(),
            pod.spec.node_name.as_deref()?,
        );
        let own_delay = predicted_delay(lookup, pod, request, until).await;
        let stays_for_surges = !drain.may_be_spot
            && own_delay != Some(DelayReason::HookOrWork)
            && may_wait_for_surges(context, lookup, pod, request);
        let is_early = now.duration_since(drain.since) < WAIT_FOR_UNREQUESTED;
        let mut pin = self.pins.known(stores, pod, node);
        let mut others = neighbors(stores, pod);
        others.retain(|other| drain.can_evict_before(other, pod));
        // Sort, so that the status message keeps naming the same pod. Each change of the message costs a write.
        others.sort_by(|a, b| a.uid().cmp(b.uid()));
        for other in others {
            let is_awaited_surge = stays_for_surges && is_independent_surge(stores, lookup, &other);
            if pin.is_none() && !is_awaited_surge {
                continue;
            }
            // Ignore the other pod's request unless it is part of a drain, or can no longer be canceled. The drain cannot add
            // itself as a requester to a request that can no longer be canceled, so treat such a request as the drain's own.
            let theirs = stores
                .open_request_of(&other)
                .filter(|one| deadlines::is_for_drain(one) || one.is_cancellation_forbidden());
            let progress = match &theirs {
                Some(theirs) => {
                    NeighborProgress::of_request(stores, &self.rechecks, theirs, &other, pod, now)
                }
                None => NeighborProgress::without_request(stores, &other, drain, now),
            };
            let delay_reason = match progress {
                _ if !progress.is_worth_waiting(drain.since, now) => None,
                NeighborProgress::Busy => Some(DelayReason::HookOrWork),
                _ if is_early && may_have_recovered(stores, lookup, &other) => Some(DelayReason::Unknown),
                _ => predicted_delay(lookup, &other, theirs.as_deref(), until).await,
            };
            let Some(delay_reason) = delay_reason else {
                continue;
            };
            pin = self.pins.read(context, pod, node, until).await;
            let their_pin = if is_last_serving(stores, &other, now) {
                self.pins.read(context, &other, node, until).await
            } else {
                None
            };
            let neighbor = DelayedNeighbor {
                delay: delay_reason,
                pin: their_pin,
                has_independent_surge: is_awaited_surge,
                is_tied: pin.is_some()
                    && delay_reason == DelayReason::Surge
                    && self.pins.is_tied(context, &other, |_, _| true, until).await,
            };
            if stays_for(pin.as_ref(), own_delay.is_some(), &neighbor) {
                let after = (other.namespace() == pod.namespace()).then(|| other.name().to_owned());
                return Some(LeavesLast { pin, after });
            }
        }
        None
    }
}

#[cfg(test)]
mod tests;
