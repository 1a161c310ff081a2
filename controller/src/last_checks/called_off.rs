//! Decides whether to cancel a pod's request because the drain that caused it was called off.
//!
//! A *request* is a pod's EvictionRequest. A *drainer* is a program that drains a node, such as `kubectl drain`. Drydock's
//! eviction webhook makes the request when the drainer tries to evict the pod. A *surge* starts a pod's replacement before the
//! pod is evicted.

use drydock_client::evictionhook::hook_name;
use drydock_client::evictionrequest::{EvictionRequest, HPA_INTERCEPTOR};
use drydock_drain::hooks::{calls_or_runs_job, slots};
use drydock_drain::node_drain::drainers::CLUSTER_AUTOSCALER;
use drydock_drain::node_drain::{self, deadlines};
use drydock_drain::pods::is_application_interceptor;
use drydock_drain::surge::Detachment;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;

use super::hand_over::HandOver;
use super::last_replica::has_lost_replacement;
use crate::cache::pod::Pod;
use crate::cache::stores::Stores;

/// Whether the request has a single requester and may be canceled, so that one withdrawal cancels it.
pub(crate) fn ends_with_its_requester(request: &EvictionRequest) -> bool {
    request.spec.requesters.len() == 1 && !request.is_cancellation_forbidden()
}

/// Whether the pod's eviction should be canceled, because its drainer has returned the node to service.
///
/// False if a completed hook's Job has left the pod unready, because that replica recovers only when the pod is evicted and
/// recreated.
///
/// Cluster Autoscaler gives up on a node after two minutes by default. If that canceled the surge each time, a pod whose
/// replacement starts slowly would never leave. So for that drainer, the request continues once a surge, an `http` or `job`
/// EvictionHook, or an application's interceptor has begun. The request is still canceled if an interceptor fails, or if the pod
/// loses its replacement before a hook has taken effect.
pub(crate) fn is_called_off(
    stores: &Stores,
    request: &EvictionRequest,
    pod: &Pod,
    node: &Node,
    drainer: &str,
) -> bool {
    let hand_over = HandOver::of(stores, pod);
    // With `Timestamp::MAX`, a ready replacement counts even if its `minReadySeconds` have not passed yet.
    let is_lost = || has_lost_replacement(stores, request, pod, Timestamp::MAX);
    let goes_on = || {
        drainer == CLUSTER_AUTOSCALER.name
            && deadlines::gave_up(request).is_none()
            && has_begun(stores, request, pod)
            && (hand_over.has_taken_effect() || !is_lost())
    };
    node_drain::is_called_off(node, drainer) && !goes_on() && !hand_over.is_irreversible(request)
}

fn has_begun(stores: &Stores, request: &EvictionRequest, pod: &Pod) -> bool {
    let hooks = stores.hooks_with_slot_for(pod);
    let mut slots = hooks
        .iter()
        .filter(|hook| calls_or_runs_job(&hook.spec))
        .flat_map(|hook| slots(hook));
    let mut reports = request.status.iter().flat_map(|status| &status.interceptors);
    // The HPA interceptor and an application's own interceptors leave no record on the pod or in a hook's status, so count them
    // as begun once they have sent a heartbeat.
    let leaves_no_record = |name: &str| {
        name == HPA_INTERCEPTOR || (is_application_interceptor(name) && hook_name(name).is_none())
    };
    Detachment::of(&pod.metadata).is_some()
        // A hook that `spec.when` has skipped leaves a slot too, but without an attempt.
        || slots.any(|slot| slot.uid == pod.uid() && slot.attempt.is_some())
        || reports.any(|report| leaves_no_record(&report.name) && report.heartbeat_time.is_some())
}
