//! Decides when the controller leaves a pod's eviction to the bridge's *caller*: the program, such as `kubectl drain`, whose
//! eviction the bridge has rejected.
//!
//! The *bridge* is Drydock's eviction webhook. It rejects an eviction, and makes an EvictionRequest (a *request*) for the pod
//! instead. A *hook* is an EvictionHook.
//!
//! The controller does not evict a pod that is *left to its caller*. A caller that has stopped may no longer want the eviction,
//! so only its next attempt evicts the pod. A pod is left to its caller if the bridge is the only requester, the caller is a
//! program that retries rejected evictions, and one of these holds:
//!
//! - An interceptor has failed since the caller's last attempt.
//! - The request's spec has a deadline.
//! - The request has no interceptor that prepares the pod for its eviction.
//!
//! A pod that a hook may have made unready is normally not left to its caller: see `is_out_of_service`. Nor is a pod whose
//! hand-over has [taken a disruption](super::pdb_entries), once the caller has confirmed any failure: the PDB would reject the
//! caller's eviction.
//!
//! When Drydock decides whether another replica may be evicted, a pod that is left to its caller counts as leaving while the
//! caller's attempts keep arriving. Once they stop, the pod is *abandoned*, and normally counts as staying. Other replicas may
//! then be evicted, so an abandoned pod can be the last replica by the time a caller returns.

use drydock_client::evictionhook::hook_name;
use drydock_client::evictionrequest::{BLOCKED, DEPLOYMENT_INTERCEPTOR, EvictionRequest, InterceptorStatus};
use drydock_client::reason::Reason;
use drydock_drain::node_drain::deadlines::{self, DrainDeadlines};
use drydock_drain::node_drain::{self, Attempts, PAUSE};
use drydock_drain::pods::is_application_interceptor;
use drydock_drain::surge::Detachment;
use jiff::Timestamp;

use super::hand_over::HandOver;
use super::pdb_entries::has_entry;
use crate::cache::pod::Pod;
use crate::cache::stores::Stores;

/// Whether only the caller's next attempt may evict the pod, so that the controller must not.
pub(crate) fn is_left_to_caller(stores: &Stores, request: &EvictionRequest, pod: &Pod) -> bool {
    deadlines::is_left_to_caller(request, Detachment::of(&pod.metadata).is_some())
        && !is_out_of_service(stores, request, pod)
        && (deadlines::awaits_caller(request) || !has_entry(stores, pod))
}

/// Whether the pod's next interceptor must wait for the caller's next attempt. An interceptor that only evicts the pod is
/// activated regardless.
pub(crate) fn awaits_caller(stores: &Stores, request: &EvictionRequest, pod: &Pod) -> bool {
    deadlines::awaits_caller(request) && !is_out_of_service(stores, request, pod)
}

/// Whether a hook may have made the pod unready, so that the controller must evict the pod without waiting for the caller.
///
/// If the pod waited, it could stay down for ever, since its PDB may keep rejecting the caller's eviction of an unready pod.
///
/// False if the drain was called off and the hook's action can be undone, as when an HTTP hook tells the pod to resume.
fn is_out_of_service(stores: &Stores, request: &EvictionRequest, pod: &Pod) -> bool {
    let is_called_off = || {
        let drainer = DrainDeadlines::of(request)?.drainer?;
        let node = stores.node_of(pod)?;
        Some(node_drain::is_called_off(&node, &drainer))
    };
    let hand_over = HandOver::of(stores, pod);
    hand_over.may_keep_unready() && (is_called_off() != Some(true) || hand_over.is_irreversible(request))
}

/// Since when the request has only been waiting for the caller's next attempt; `None` if it is not waiting for the caller.
pub(crate) fn idle_since(stores: &Stores, request: &EvictionRequest, pod: &Pod) -> Option<Timestamp> {
    let entry = active_entry(request)?;
    if deadlines::delays_eviction(&entry.name) {
        let completed = entry.completion_time.as_ref()?.0;
        awaits_caller(stores, request, pod).then_some(completed)
    } else {
        let activated = entry.activation_time.as_ref()?.0;
        is_left_to_caller(stores, request, pod).then_some(activated)
    }
}

/// Whether the pod waits for a caller that has stopped retrying.
///
/// An annotation on the node records recent eviction attempts, but it can be missing. So the lack of a recent attempt is not
/// enough: the pod must also have been waiting for [`PAUSE`].
pub(crate) fn is_abandoned(stores: &Stores, pod: &Pod, now: Timestamp) -> bool {
    let request = stores.request_of(pod);
    let since = request.and_then(|request| idle_since(stores, &request, pod));
    since.is_some_and(|since| now.duration_since(since) >= PAUSE) && !has_recent_attempt(stores, pod, now)
}

fn has_recent_attempt(stores: &Stores, pod: &Pod, now: Timestamp) -> bool {
    let node = stores.node_of(pod);
    node.is_some_and(|node| Attempts::all(&node, now).values().any(|one| !one.has_paused(now)))
}

/// Whether somebody still waits for the pod's eviction.
///
/// False if the bridge is the only requester, its caller is a drainer that normally retries, and the node records no recent
/// eviction attempt.
pub(crate) fn is_wanted(stores: &Stores, request: &EvictionRequest, pod: &Pod, now: Timestamp) -> bool {
    !deadlines::has_retrying_caller(request)
        || !deadlines::is_for_drain(request)
        || has_recent_attempt(stores, pod, now)
}

/// Whether the caller has stopped retrying this pod's eviction, while the pod's request still blocks another pod's.
///
/// Until it is canceled, such a request keeps what it has taken: an extra replacement pod, its place in the eviction order of a
/// StatefulSet or a hook, or a slot among the pods that a hook may disrupt at once.
pub(crate) fn blocks_another_eviction(
    stores: &Stores,
    request: &EvictionRequest,
    pod: &Pod,
    now: Timestamp,
) -> bool {
    if !is_abandoned(stores, pod, now) {
        return false;
    }
    let order = request
        .status
        .iter()
        .flat_map(|status| &status.target_interceptors);
    // Ignore the Deployment interceptor unless it has detached the pod from its ReplicaSet. That interceptor normally counts an
    // abandoned pod that is not detached as staying, so that other pods do not wait for it there.
    let counts_as_staying =
        |name: &str| name == DEPLOYMENT_INTERCEPTOR && Detachment::of(&pod.metadata).is_none();
    let order: Vec<_> = order
        .map(|one| one.name.as_str())
        .filter(|name| deadlines::delays_eviction(name) && !counts_as_staying(name))
        .collect();
    let hooks = order
        .iter()
        .filter_map(|name| stores.hooks.get(pod.namespace(), hook_name(name)?));
    let members = hooks.flat_map(|hook| stores.candidates(pod.namespace(), hook.spec.pod_selector.as_ref()));
    members.chain(stores.siblings(pod)).any(|other| {
        let theirs = stores.request_of(&other);
        theirs.is_some_and(|theirs| {
            // Count the other pod only once it has been queued for `PAUSE`. By then, `is_wanted` is false for a caller that
            // retries only every few minutes. Two such callers would otherwise cancel each other's requests for ever.
            let is_blocked = queued_at(&theirs)
                .is_some_and(|(name, since)| order.contains(&name) && now.duration_since(since) >= PAUSE);
            is_blocked && !other.is_terminating() && is_wanted(stores, &theirs, &other, now)
        })
    })
}

/// The request's active interceptor and its activation time, if that interceptor may be making the pod wait for other pods.
fn queued_at(request: &EvictionRequest) -> Option<(&str, Timestamp)> {
    let (status, entry) = (request.status.as_ref()?, active_entry(request)?);
    let is_blocked_by_others = status.conditions.iter().any(|one| {
        let is_by_others = one.reason == Reason::HookSlot.as_str() || Reason::is_by_budget(&one.reason);
        one.type_ == BLOCKED && one.status == "True" && is_by_others
    });
    let is_queued = match hook_name(&entry.name) {
        Some(_) => is_blocked_by_others,
        None => !is_application_interceptor(&entry.name),
    };
    (is_queued && entry.completion_time.is_none()).then_some((&entry.name, entry.activation_time.as_ref()?.0))
}

fn active_entry(request: &EvictionRequest) -> Option<&InterceptorStatus> {
    let status = request.status.as_ref().filter(|_| !request.is_finished())?;
    let active = status.active_interceptors.first()?;
    status.interceptors.iter().find(|entry| entry.name == *active)
}

#[cfg(test)]
mod tests;
