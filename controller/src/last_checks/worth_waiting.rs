//! Decides whether delaying one pod's eviction can help another pod.
//!
//! Drydock may delay the eviction of a workload's last replica, or of a sole drydock-apiserver pod, until other pods have been
//! evicted. These functions decide which of the other pods are worth waiting for.

use std::sync::Arc;

use drydock_client::evictionhook::{Phase, hook_name};
use drydock_client::evictionrequest::{BLOCKED, EvictionRequest};
use drydock_client::reason::Reason;
use drydock_drain::hooks::slots;
use drydock_drain::node_drain::{Attempts, is_being_drained, is_cordoned_or_tainted_after};
use drydock_drain::nodes::is_cordoned;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Node;

use crate::cache::pod::Pod;
use crate::cache::stores::Stores;

/// The longest delay of the drydock-apiserver pod's eviction, if the program that drains its node has no known time limit.
///
/// Also how long a new replacement counts as starting, and how long a last replica waits for another pod whose PDB is waiting for
/// such a replacement.
pub(crate) const LONGEST_EVICTION_DELAY: SignedDuration = SignedDuration::from_mins(10);
/// How long an eviction waits for pods that nobody has tried to evict yet. The program that drains their node may be about to
/// try, or may skip them.
///
/// Also used for other short waits, such as for a PDB's status to show that a pod has become ready.
pub(crate) const WAIT_FOR_UNREQUESTED: SignedDuration = SignedDuration::from_secs(30);
/// The uncertainty of a cordon's timestamp. A pod that was created less than this long before that timestamp counts as created
/// after the cordon.
const CORDON_TIME_SLACK: SignedDuration = SignedDuration::from_secs(5);
/// The priority of `system-cluster-critical`. That of `system-node-critical` is higher.
pub(crate) const CRITICAL_PRIORITY: i32 = 2_000_000_000;

/// The pod's tier in Karpenter's eviction order. Karpenter evicts a tier only when the pods of all lower tiers are gone.
pub(crate) fn karpenter_tier(pod: &Pod) -> (bool, bool) {
    (
        pod.spec.priority >= Some(CRITICAL_PRIORITY),
        pod.is_daemon_set_pod(),
    )
}

pub(crate) fn blocked_reason(request: &EvictionRequest) -> Option<&str> {
    let mut conditions = request.status.as_ref()?.conditions.iter();
    Some(
        &conditions
            .find(|one| one.type_ == BLOCKED && one.status == "True")?
            .reason,
    )
}

pub(super) fn budget_peers(stores: &Stores, pod: &Pod) -> Vec<Arc<Pod>> {
    let budgets = stores.budgets_of(pod);
    budgets
        .iter()
        .flat_map(|budget| stores.pods_of_budget(budget))
        .collect()
}

/// Whether an unready pod is expected to become ready. False if a container is failing, or if the pod is unschedulable and not
/// nominated to a node.
pub(crate) fn can_start(pod: &Pod) -> bool {
    let has_failed = pod.status.has_failing_container || pod.status.has_failing_init_container;
    !has_failed && (pod.unschedulable().is_none() || pod.status.nominated_node.is_some())
}

/// Whether the pod's EvictionRequest is blocked, and no replacement is under way that would unblock the request. Such a pod is
/// not worth waiting for.
///
/// This is true only if the request is blocked by the pod's PDB, or by an EvictionHook whose slots all wait for replacements. A
/// *slot* is a pod's entry in the hook's status.
pub(crate) fn is_stuck(stores: &Stores, request: &EvictionRequest, pod: &Pod, now: Timestamp) -> bool {
    let Some((status, reason)) = request.status.as_ref().zip(blocked_reason(request)) else {
        return false;
    };
    let peers = if Reason::is_by_budget(reason) {
        budget_peers(stores, pod)
    } else if reason == Reason::HookSlot.as_str()
        && let Some(name) = status
            .active_interceptors
            .first()
            .and_then(|name| hook_name(name))
        && let Some(hook) = stores.hooks.get(pod.namespace(), name)
        && !slots(&hook).is_empty()
        && slots(&hook).iter().all(|slot| slot.phase == Phase::Replacing)
    {
        stores.pods_of_owners(
            pod.namespace(),
            slots(&hook).iter().map(|slot| slot.owner_uid.as_str()),
        )
    } else {
        return false;
    };
    !is_replacing(&peers, pod, now)
}

/// Whether a replacement is under way among the pod's peers: a peer is terminating, or a new peer is starting or only just ready.
pub(super) fn is_replacing(peers: &[Arc<Pod>], pod: &Pod, now: Timestamp) -> bool {
    let is_new = |peer: &Pod| {
        let created = peer.metadata.creation_timestamp.as_ref();
        created.is_some_and(|time| now.duration_since(time.0) < LONGEST_EVICTION_DELAY)
    };
    // A peer still counts shortly after it has become ready, since the PDB's status and the pod's EvictionRequest are updated
    // with a delay.
    let is_just_ready = |peer: &Pod| {
        peer.ready_since()
            .is_some_and(|since| now.duration_since(since) < WAIT_FOR_UNREQUESTED)
    };
    let is_in_transition = |peer: &Pod| {
        peer.is_terminating()
            || (is_new(peer)
                && if peer.is_ready() {
                    is_just_ready(peer)
                } else {
                    can_start(peer)
                })
    };
    peers
        .iter()
        .any(|peer| peer.uid() != pod.uid() && !peer.is_terminal() && is_in_transition(peer))
}

/// Whether the pod was scheduled to the node in spite of the cordon. A program that listed the node's pods at the start of its
/// drain may have missed this pod, and then does not evict it.
///
/// Always false for a DaemonSet pod, a static pod, or a pod without a controller.
pub(crate) fn was_scheduled_despite_cordon(pod: &Pod, node: &Node) -> bool {
    let created = pod.metadata.creation_timestamp.as_ref();
    let created = created.and_then(|time| time.0.checked_add(CORDON_TIME_SLACK).ok());
    pod.comes_back().is_some() && is_cordoned(node) && !is_cordoned_or_tainted_after(node, created)
}

/// Whether the drain of this pod's node has begun, judging by the pod's own EvictionRequest and by the eviction attempts that
/// Drydock's webhook has recorded on the node. A cordon alone is not enough: an upgrade may cordon a whole node pool before it
/// drains the first node.
pub(crate) fn is_drain_under_way(stores: &Stores, pod: &Pod, now: Timestamp) -> bool {
    stores.node_of(pod).is_some_and(|node| {
        is_being_drained(&node)
            && (stores.open_request_of(pod).is_some() || !Attempts::all(&node, now).is_empty())
    })
}
