//! Decides without an EvictionRequest whether a *surge* is done, that is, whether a pod's replacement has become available ahead
//! of the pod's eviction. While drydock-apiserver is unavailable, no EvictionRequest can report that.

use std::sync::Arc;

use drydock_drain::surge::{Detachment, ReplicaCounts};
use jiff::Timestamp;

use crate::cache::pod::Pod;
use crate::cache::stores::Stores;

/// Whether a surge has detached the pod from its ReplicaSet, and that ReplicaSet has enough available replicas without the pod.
/// Other detached pods count as replicas only if they were detached later, so that no two pods rely on each other.
pub(super) fn is_replaced(stores: &Stores, pod: &Pod, now: Timestamp) -> bool {
    let Some(own) = Detachment::of(&pod.metadata) else {
        return false;
    };
    let stays = |other: &Arc<Pod>| {
        Detachment::of(&other.metadata).is_none_or(|later| (later.time, other.uid()) > (own.time, pod.uid()))
    };
    let serving = stores
        .siblings(pod)
        .into_iter()
        .filter(|other| stores.is_available(other, now));
    let available = serving.filter(stays).count();
    own.replicas
        .is_some_and(|wanted| ReplicaCounts::of_one_set(wanted, available).is_replaced(own.unavailable))
}
