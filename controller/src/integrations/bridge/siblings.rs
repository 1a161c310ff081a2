//! Limits the bridge (our eviction webhook) to one EvictionRequest for each workload at a time, mainly for evictions that are not
//! part of a node's drain. [`is_one_at_a_time`] says which evictions are limited.
//!
//! Some callers, such as VPA's updater, limit a disruption by counting the evictions that succeed, and try the next pod after a
//! rejection. The bridge rejects an eviction and carries it out later, so without this limit such a caller would evict every
//! replica.

use std::collections::HashSet;

use drydock_client::evictionrequest::EvictionRequest;
use drydock_connect::objects::Api;
use drydock_drain::pods::controller;
use drydock_drain::surge::controller_of;
use kube::Client;
use kube::api::ListParams;

use super::is_bridged;
use super::review::EvictionReview;
use crate::cache::context::Context;
use crate::cache::pod::Pod;
use crate::interceptors::workloads::objects::{ReplicaSet, Slim};
use crate::runtime::api::{Error, call};
use crate::runtime::informer::Store;
use crate::runtime::informer::store_index::Term;

pub(super) type ReplicaSets = Store<Slim<ReplicaSet>>;

/// Whether this eviction is limited to one pod of the workload at a time, since its caller may count only successful evictions.
///
/// The limit normally applies to a pod whose node is not being drained. The descheduler is exempt, because it can be configured
/// to count evictions in progress too. VPA's updater is limited on every node, since it also evicts from a node that is merely
/// cordoned, which looks like a drain. It is recognized by the name of its service account.
pub(super) fn is_one_at_a_time(review: &EvictionReview, pod: &Pod, is_drained: bool) -> bool {
    let is_vpa = review.user.ends_with("vpa-updater") || review.user.ends_with("autoscaler-updater");
    pod.spec.node_name.is_some() && !review.is_by_descheduler && (!is_drained || is_vpa)
}

pub(super) fn are_siblings(replica_sets: Option<&ReplicaSets>, pod: &Pod, other: &Pod) -> bool {
    let own = workload(replica_sets, pod);
    other.uid() != pod.uid()
        && other.namespace() == pod.namespace()
        && own.is_some()
        && workload(replica_sets, other) == own
}

/// The name of another pod of the same workload whose eviction through the bridge is in progress; `None` if there is none.
///
/// # Errors
///
/// [`Error`] if listing the EvictionRequests fails.
pub(super) async fn in_progress(
    context: &Context,
    drydock: &Client,
    replica_sets: Option<&ReplicaSets>,
    pod: &Pod,
) -> Result<Option<String>, Error> {
    let stores = &context.stores;
    let Some(owner) = workload(replica_sets, pod) else {
        return Ok(None);
    };
    let sets = replica_sets.map(|sets| sets.find(pod.namespace(), &[Term::Owner(&owner)]));
    let owners = sets
        .iter()
        .flatten()
        .filter_map(|set| set.metadata.uid.as_deref());
    // Add the pod's own ReplicaSet: the index lacks a ReplicaSet that was fetched directly and not delivered by the watch.
    let own = controller_of(&pod.metadata);
    let owners = owners
        .chain(own.iter().map(|own| own.uid.as_str()))
        .chain([owner.as_str()]);
    let mut siblings = stores.pods_of_owners(pod.namespace(), owners);
    siblings.retain(|other| are_siblings(replica_sets, pod, other));
    if siblings.is_empty() {
        return Ok(None);
    }
    let mut cached = siblings.iter().filter_map(|other| stores.request_of(other));
    if let Some(name) = cached.find_map(|request| bridged_pod(&request)) {
        return Ok(Some(name));
    }
    // The caller may have tried to evict a sibling milliseconds ago, perhaps through another controller replica. The cache may
    // lack that EvictionRequest, so list the requests from the server.
    let mut shared = context.labels.of_pod(pod.labels());
    shared.retain(|key, value| {
        siblings
            .iter()
            .all(|other| other.labels().get(key) == Some(value))
    });
    let selector: Vec<_> = shared
        .iter()
        .map(|(key, value)| format!("{key}={value}"))
        .collect();
    let requests: Api<EvictionRequest> = Api::namespaced(drydock.clone(), pod.namespace());
    let requests = call(requests.list(&ListParams::default().labels(&selector.join(",")))).await?;
    let uids: HashSet<_> = siblings.iter().map(|other| other.uid()).collect();
    Ok(requests
        .iter()
        .filter(|request| uids.contains(request.metadata.name.as_deref().unwrap_or_default()))
        .find_map(bridged_pod))
}

/// The UID of the pod's workload: the controller of its ReplicaSet if `replica_sets` shows one, or else the pod's own controller.
/// A Deployment or an Argo Rollout can have several ReplicaSets.
fn workload(replica_sets: Option<&ReplicaSets>, pod: &Pod) -> Option<String> {
    let owner = controller_of(&pod.metadata)?;
    let set = replica_sets
        .and_then(|sets| sets.get(pod.namespace(), &owner.name))
        .filter(|set| set.metadata.uid.as_ref() == Some(&owner.uid));
    let set_owner = set.as_ref().and_then(|set| controller(&set.metadata));
    Some(set_owner.unwrap_or(&owner).uid.clone())
}

fn bridged_pod(request: &EvictionRequest) -> Option<String> {
    let pod = request.spec.target.pod.as_ref()?;
    is_bridged(request).then(|| pod.name.clone())
}
