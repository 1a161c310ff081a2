//! Limits the caution of the bridge (our eviction webhook) to where somebody has asked for protection: by an opt-in to surges, an
//! EvictionHook or an interceptor.
//!
//! When a read fails or a cache is incomplete, the bridge cannot tell whether an eviction has to wait, and rejects it for a while.
//! That must not happen to a pod which would never have waited, so the bridge first asks these functions. They read only the
//! caches. They scan a node or a namespace, so call them only when an eviction is about to be rejected.

use super::Bridge;
use super::review::EvictionReview;
use crate::cache::pod::Pod;
use crate::controllers::evictionrequest::interceptors::names_any;
use crate::integrations::lookup::may_delay_others;

impl Bridge {
    /// Whether the pod may have an interceptor that delays its eviction. That cannot be ruled out before the hooks have been listed.
    pub(super) fn may_be_protected(&self, pod: &Pod) -> bool {
        let stores = &self.context.stores;
        names_any(pod)
            || !stores.interceptors.is_empty()
            || !stores.hooks.is_synced()
            || !stores.hooks_concerning(&[pod]).is_empty()
            || stores
                .open_request_of(pod)
                .is_some_and(|request| may_delay_others(&request))
            || self.workloads.may_have_opted_in(pod)
    }

    /// Whether the pod may have to wait for its own interceptors, or for those of another pod on its node.
    pub(super) fn may_have_to_wait(&self, pod: &Pod) -> bool {
        let stores = &self.context.stores;
        let mut neighbors = pod.spec.node_name.iter().flat_map(|node| stores.pods_on(node));
        self.may_be_protected(pod) || neighbors.any(|other| self.may_be_protected(&other))
    }

    /// The same for the pod that a review names. If the cache lacks that pod, anything in its namespace that is protected counts.
    pub(super) fn may_delay(&self, review: &EvictionReview) -> bool {
        let (stores, namespace) = (&self.context.stores, &review.namespace);
        if let Some(pod) = stores.pods.get(namespace, &review.pod) {
            return self.may_have_to_wait(&pod);
        }
        !stores.interceptors.is_empty()
            || !stores.hooks.is_synced()
            || stores.hooks.len_in(namespace) > 0
            || self.workloads.has_opt_in(namespace)
            || stores
                .pods
                .in_namespace(namespace)
                .iter()
                .any(|pod| names_any(pod))
    }
}
