//! Feeds the changes of Services and pods to the history's [`EndpointTracker`], and finds the Services that a pod has left
//! without a ready endpoint.

use std::collections::BTreeSet;
use std::sync::Arc;

use drydock_drain::history::{Endpoint, EndpointTracker};
use drydock_drain::pods::services::{CountedService, LabeledPod, counted_for};
use drydock_drain::surge::controller_of;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Service;

use super::leaving::{is_of_drydock, serves_only_its_node};
use crate::cache::pod::Pod;
use crate::cache::stores::Stores;
use crate::runtime::informer::store_index::Term;
use crate::runtime::informer::{Change, key_of};

/// How many Services an outage names. A tenant can put any number of them in front of one pod.
const MAX_SERVICES: usize = 5;

fn labeled(pod: &Pod) -> LabeledPod<'_> {
    LabeledPod {
        namespace: pod.namespace(),
        name: pod.name(),
        labels: pod.labels(),
    }
}

/// The pod as an endpoint, if it is one. If the pod or its Service is seen for the first time, it may have been one for long.
/// Otherwise it counts from `now`, so that the same clock times both ends of an outage.
fn endpoint(pod: &Pod, is_first_sight: bool, now: Timestamp) -> Option<Endpoint<'_>> {
    let ready_since = pod
        .ready_since()
        .filter(|_| !pod.is_terminating() && !pod.is_terminal())?;
    Some(Endpoint {
        pod: labeled(pod),
        since: if is_first_sight { ready_since.min(now) } else { now },
    })
}

pub(super) fn on_service(
    tracker: &mut EndpointTracker,
    stores: &Stores,
    change: &Change<Service>,
    now: Timestamp,
) {
    let Some(service) = change.new.as_deref().and_then(CountedService::of) else {
        if let Some((namespace, name)) = change.old.as_deref().map(key_of) {
            tracker.remove(&namespace, &name);
        }
        return;
    };
    if tracker.contains(&service) {
        return;
    }
    let terms = service
        .selector
        .iter()
        .map(|(key, value)| [Term::Label(key, value)]);
    let rarest = terms.min_by_key(|term| stores.pods.count(&service.namespace, term));
    let pods = rarest.map_or_else(Vec::new, |term| stores.pods.find(&service.namespace, &term));
    let candidates = pods
        .iter()
        .filter_map(|pod| endpoint(pod, change.old.is_none(), now));
    tracker.insert(service, candidates);
}

/// Records a pod's change. Returns the Services that have lost their last ready endpoint by it, and that count for the pod.
pub(super) fn on_pod(
    tracker: &mut EndpointTracker,
    stores: &Stores,
    own_namespace: &str,
    change: &Change<Pod>,
    now: Timestamp,
) -> BTreeSet<String> {
    let (old, new) = (change.old.as_deref(), change.new.as_deref());
    let before = old.and_then(|pod| endpoint(pod, false, now)).map(|one| one.pod);
    let lost = tracker.observe(before, new.and_then(|pod| endpoint(pod, old.is_none(), now)));
    let Some(pod) = old
        .filter(|pod| !(lost.is_empty() || is_of_drydock(pod, own_namespace) || serves_only_its_node(pod)))
    else {
        return BTreeSet::new();
    };
    let mut siblings: Vec<Arc<Pod>> = controller_of(&pod.metadata).map_or_else(Vec::new, |owner| {
        stores.pods.find(pod.namespace(), &[Term::Owner(&owner.uid)])
    });
    siblings.retain(|other| other.name() != pod.name() && !other.is_terminal());
    let siblings = siblings.iter().map(|other| labeled(other));
    let counted = counted_for(labeled(pod), siblings, |one| tracker.selecting(one));
    let names = counted.into_iter().map(|service| &service.name);
    let names: BTreeSet<_> = names.filter(|name| lost.contains(*name)).collect();
    names.into_iter().take(MAX_SERVICES).cloned().collect()
}
