//! Whether the drain for which the eviction bridge has requested a pod is over.

use drydock_client::evictionhook::{Phase, hook_name};
use drydock_client::evictionrequest::{EvictionRequest, HPA_INTERCEPTOR};
use drydock_drain::hooks::{acts, slots};
use drydock_drain::node_drain::drainers::CLUSTER_AUTOSCALER;
use drydock_drain::node_drain::{self, terms};
use drydock_drain::pods::is_application_interceptor;
use drydock_drain::surge::Detachment;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;

use super::hand_over::HandOver;
use super::last_replica::has_lost_replacement;
use crate::cache::pod::Pod;
use crate::cache::stores::Stores;

/// Whether one withdrawal cancels the request.
pub(crate) fn ends_with_its_requester(request: &EvictionRequest) -> bool {
    request.spec.requesters.len() == 1 && !request.is_cancellation_forbidden()
}

/// Whether the pod is to stay, since its drainer has returned the node to service. Cluster Autoscaler does that after two minutes,
/// so a slow starter would never leave: there, a surge or hand-over that has begun goes on unless it fails, or loses its replacement.
#[must_use]
pub fn is_called_off(
    stores: &Stores,
    request: &EvictionRequest,
    pod: &Pod,
    node: &Node,
    drainer: &str,
) -> bool {
    let hand_over = HandOver::of(stores, pod);
    // A replacement that only has to stay ready is not lost.
    let is_lost = || has_lost_replacement(stores, request, pod, Timestamp::MAX);
    let goes_on = || {
        drainer == CLUSTER_AUTOSCALER.name
            && terms::gave_up(request).is_none()
            && has_begun(stores, request, pod)
            && (hand_over.has_taken_effect() || !is_lost())
    };
    node_drain::is_called_off(node, drainer) && !goes_on() && !hand_over.is_irreversible(request)
}

fn has_begun(stores: &Stores, request: &EvictionRequest, pod: &Pod) -> bool {
    let hooks = stores.hooks_holding(pod);
    let mut slots = hooks
        .iter()
        .filter(|hook| acts(&hook.spec))
        .flat_map(|hook| slots(hook));
    let mut reports = request.status.iter().flat_map(|status| &status.interceptors);
    // Of these, only the heartbeat shows that they are at work.
    let is_opaque = |name: &str| {
        name == HPA_INTERCEPTOR || (is_application_interceptor(name) && hook_name(name).is_none())
    };
    Detachment::of(&pod.metadata).is_some()
        || slots.any(|slot| slot.uid == pod.uid() && slot.phase != Phase::Pending)
        || reports.any(|report| is_opaque(&report.name) && report.heartbeat_time.is_some())
}
