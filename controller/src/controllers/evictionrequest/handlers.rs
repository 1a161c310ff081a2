//! The informer handlers that queue an EvictionRequest ("request") for reconciliation.

use std::sync::Arc;

use drydock_client::evictionhook::EvictionHook;
use drydock_client::evictioninterceptor::EvictionInterceptor;
use drydock_client::evictionrequest::{BLOCKED, EvictionRequest};
use drydock_client::reason::Reason;
use drydock_drain::budgets::{EvictionHealth, exempts};
use drydock_drain::hooks;
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;

use super::broker::PdbBroker;
use super::gone_pods::GonePods;
use super::observe::{budget_of, selector_of, selects};
use super::undelivered_writes::UndeliveredWrites;
use crate::cache::pod::Pod;
use crate::cache::stores::{Informers, Stores, is_ready};
use crate::runtime::informer::{Change, ObjectKey, key_of};
use crate::runtime::work_queue::WorkQueue;

/// Adds the handlers that queue a request after a change of the request, of its pod, or of what blocks it. They also keep
/// `gone_pods` and `writes` up to date.
pub(crate) fn add_handlers(
    informers: &mut Informers,
    stores: &Stores,
    queue: &Arc<WorkQueue<ObjectKey>>,
    broker: &Arc<PdbBroker>,
    gone_pods: &Arc<GonePods>,
    writes: &Arc<UndeliveredWrites>,
) {
    informers.requests.add_handler({
        let (queue, writes) = (Arc::clone(queue), Arc::clone(writes));
        move |change: &Change<EvictionRequest>| {
            let Some(request) = change.latest() else { return };
            let key = key_of(&**request);
            // Skip the controller's own writes: the reconcile that made the write has already decided the next step.
            let is_own = change.new.is_some() && writes.delivered(&key, request);
            if !is_own {
                queue.add(key);
            }
        }
    });
    informers.pods.add_deletion_handler({
        let (requests, gone_pods) = (stores.requests.clone(), Arc::clone(gone_pods));
        move |pod: &Pod| {
            if requests.get(pod.namespace(), pod.uid()).is_some() {
                gone_pods.deleted(pod);
            }
        }
    });
    informers.pods.add_handler({
        let (queue, requests) = (Arc::clone(queue), stores.requests.clone());
        let gone_pods = Arc::clone(gone_pods);
        move |change: &Change<Pod>| {
            if let Some(pod) = &change.new {
                gone_pods.exists(pod);
            }
            // Queue the pod's request, if it has one. A request is named after its pod's UID.
            for pod in change.states() {
                if requests.get(pod.namespace(), pod.uid()).is_some() {
                    queue.add((pod.namespace().to_owned(), pod.uid().to_owned()));
                }
            }
        }
    });
    informers.nodes.add_handler({
        let (queue, stores) = (Arc::clone(queue), stores.clone());
        move |change: &Change<Node>| {
            let was_ready = change.old.as_deref().map(is_ready);
            if was_ready.is_some() && was_ready != change.new.as_deref().map(is_ready) {
                queue_terminating_pods_of(&queue, &stores, change);
            }
        }
    });
    informers.budgets.add_handler({
        let (queue, stores, broker) = (Arc::clone(queue), stores.clone(), Arc::clone(broker));
        move |change: &Change<PodDisruptionBudget>| on_budget_change(&queue, &stores, &broker, change)
    });
    informers.hooks.add_handler({
        let (queue, requests) = (Arc::clone(queue), stores.requests.clone());
        move |change: &Change<EvictionHook>| {
            // A hook with `onFailure: Block` decides whether a request may skip ahead, or has to start again.
            let [old, new] = [&change.old, &change.new].map(|hook| hook.as_ref().map(|hook| &hook.spec));
            if let Some(hook) = change
                .states()
                .find(|hook| old != new && hook.spec.blocks_on_failure())
            {
                let all = requests.in_namespace(hooks::namespace(hook));
                for request in all.iter().filter(|request| !request.is_finished()) {
                    queue.add(key_of(&**request));
                }
            }
        }
    });
    informers.interceptors.add_handler({
        let (queue, requests) = (Arc::clone(queue), stores.requests.clone());
        move |change: &Change<EvictionInterceptor>| {
            for request in requests.all() {
                if affects_request(change, &request) {
                    queue.add(key_of(&*request));
                }
            }
        }
    });
}

/// Whether a change of an EvictionInterceptor can affect the request.
///
/// Only unfinished requests are affected. A changed spec affects every request whose interceptors are not ordered yet. It also
/// affects a request whose active interceptor is the spec's `interceptorName`, because the spec can set that interceptor's
/// heartbeat deadline. A spec with `onFailure: Block` affects all, since it can keep any pod.
pub(super) fn affects_request(change: &Change<EvictionInterceptor>, request: &EvictionRequest) -> bool {
    // Ignore an update of only the EvictionInterceptor's status, which changes whenever the number of matching pods does.
    let specs: Vec<_> = change.states().map(|object| &object.spec).collect();
    if matches!(specs.as_slice(), [old, new] if old == new) || request.is_finished() {
        return false;
    }
    let Some(status) = request
        .status
        .as_ref()
        .filter(|status| !status.target_interceptors.is_empty())
    else {
        return true;
    };
    specs
        .into_iter()
        .any(|spec| spec.blocks_on_failure() || status.active_interceptors.contains(&spec.interceptor_name))
}

/// Queues the requests of the node's terminating pods.
pub(super) fn queue_terminating_pods_of(
    queue: &WorkQueue<ObjectKey>,
    stores: &Stores,
    change: &Change<Node>,
) {
    let Some(node) = change.latest() else { return };
    for pod in stores.pods_on(node.metadata.name.as_deref().unwrap_or_default()) {
        if pod.is_terminating() && stores.request_of(&pod).is_some() {
            queue.add((pod.namespace().to_owned(), pod.uid().to_owned()));
        }
    }
}

/// Queues the requests that a change of the PDB may unblock. That is normally one request for each allowed disruption. If the PDB
/// was deleted or its spec has changed, all requests that it blocks are queued.
pub(super) fn on_budget_change(
    queue: &WorkQueue<ObjectKey>,
    stores: &Stores,
    broker: &PdbBroker,
    change: &Change<PodDisruptionBudget>,
) {
    let Some(latest) = change.latest() else { return };
    let is_gone = change.new.is_none();
    let has_new_spec = change.old.as_ref().is_some_and(|old| old.spec != latest.spec);
    if is_gone || has_new_spec {
        queue_blocked(queue, stores, change, |_| true);
    } else {
        // If the PDB has begun to let unready pods be evicted without an allowed disruption, queue their requests here.
        // `PdbBroker` wakes requests only for allowed disruptions.
        if exempts(latest, EvictionHealth::Unready)
            && change.states().any(|old| !exempts(old, EvictionHealth::Unready))
        {
            queue_blocked(queue, stores, change, |pod| !pod.is_ready());
        }
        // A pod that holds a disruption needs no allowed one either.
        let namespace = key_of(&**latest).0;
        let listed = latest
            .status
            .iter()
            .flat_map(|status| &status.disrupted_pods)
            .flatten();
        for (name, _) in listed.filter(|(name, _)| drydock_drain::budgets::holds_disruption(latest, name)) {
            let pod = stores
                .pods
                .get(&namespace, name)
                .filter(|pod| !pod.is_terminating());
            if let Some(request) = pod.and_then(|pod| stores.open_request_of(&pod)) {
                queue.add(key_of(&*request));
            }
        }
        let allowed = budget_of(latest, &Pod::default()).allowed_disruptions();
        for request in broker.changed(&key_of(&**latest), allowed) {
            queue.add(request);
        }
    }
}

/// Queues requests that are `Blocked` by any PDB. The old or new version of the changed PDB must select the request's pod, and
/// `is_concerned` must accept that pod.
fn queue_blocked(
    queue: &WorkQueue<ObjectKey>,
    stores: &Stores,
    change: &Change<PodDisruptionBudget>,
    is_concerned: fn(&Pod) -> bool,
) {
    // Not `pods_of_budget`, which would cache the selector of a version that is gone.
    let selected = change.states().flat_map(|budget| {
        let (written, selector) = (
            budget.spec.as_ref().and_then(|spec| spec.selector.as_ref()),
            selector_of(budget),
        );
        let pods = stores.candidates(&key_of(&**budget).0, written).into_iter();
        pods.filter(move |pod| selects(selector.as_ref(), pod))
    });
    let requests = selected
        .filter(|pod| is_concerned(pod))
        .filter_map(|pod| stores.open_request_of(&pod));
    for request in requests {
        let mut conditions = request.status.iter().flat_map(|status| &status.conditions);
        if conditions.any(|condition| {
            condition.type_ == BLOCKED
                && condition.status == "True"
                && Reason::is_by_budget(&condition.reason)
        }) {
            queue.add(key_of(&*request));
        }
    }
}
