//! The writes for a *stranded* pod: one that stays detached from its ReplicaSet although its EvictionRequest (its *request*) was
//! canceled.
//!
//! The pod was detached for a *surge*, so that its replacement would start before its eviction. It is not reattached, because
//! that would make the ReplicaSet delete an unready replica that is [older](super::older) than the surge.

use drydock_client::evictionrequest::CANCELED;
use drydock_drain::surge::{Detachment, ReplicaSetOwner};
use jiff::{SignedDuration, Timestamp};
use kube::api::ObjectMeta;

use crate::cache::pod::Pod;
use crate::cache::stores::Stores;
use crate::interceptors::workloads::model::WorkloadPod;
use crate::interceptors::workloads::own_request::OwnRequest;
use crate::interceptors::workloads::write::{WorkloadChange, WorkloadWrite};

/// How long after a cancellation the interceptor waits before it requests the pod's eviction itself.
const PAUSE_AFTER_CANCELLATION: SignedDuration = SignedDuration::from_secs(30);

/// The write that records the pod's new request in its detachment annotation, so that the surge continues for that request.
pub(super) fn resume(
    member: &WorkloadPod,
    pod: &Pod,
    owner: (ReplicaSetOwner, &ObjectMeta),
) -> Option<WorkloadWrite> {
    let detachment = Detachment {
        request_uid: member.request_uid.clone(),
        ..member.detachment.clone()?
    };
    let change = WorkloadChange::Pod(detachment.patch(&pod.metadata, owner));
    Some(WorkloadWrite::new(
        &pod.metadata,
        change,
        vec![member.uid.clone()],
    ))
}

/// A request for the stranded pod's eviction. The pod is not simply deleted, so that its hooks and its PDB apply.
///
/// `None` while a do-not-evict annotation or label still protects the pod, or the watch of requests fails. Also `None` until the
/// pod's previous request is gone, or was canceled `PAUSE_AFTER_CANCELLATION` ago.
///
/// The pause avoids a needless eviction. Sometimes the only reason to evict this pod is that another pod waits for it to leave. A
/// drain's requests are canceled one by one, so the other pod may be about to stop waiting.
pub(super) fn request(stores: &Stores, pod: &Pod, now: Timestamp) -> Option<OwnRequest> {
    let ended = stores.request_of(pod);
    let is_due = ended.as_ref().is_none_or(|request| {
        let mut conditions = request.status.iter().flat_map(|status| &status.conditions);
        request.metadata.deletion_timestamp.is_none()
            && conditions.any(|one| {
                one.type_ == CANCELED
                    && one.status == "True"
                    && now.duration_since(one.last_transition_time.0) >= PAUSE_AFTER_CANCELLATION
            })
    });
    let is_busy = pod
        .do_not_evict()
        .is_some_and(|do_not_evict| do_not_evict.lasts(now));
    let replaces = ended.and_then(|request| request.metadata.uid.clone());
    (is_due && !is_busy && stores.requests.failure().is_none()).then(|| OwnRequest {
        pod: pod.metadata.clone(),
        replaces,
    })
}

#[cfg(test)]
mod tests {
    use drydock_drain::busy::DO_NOT_DISRUPT;
    use serde_json::json;

    use super::*;
    use crate::fixtures::{empty_stores, pod, typed};
    use crate::interceptors::workloads::model::fixtures::at;

    #[test]
    fn a_pod_is_not_requested_while_it_is_busy_or_just_after_a_cancellation() {
        let (stores, idle) = (empty_stores(), pod(&json!({})));
        let busy = pod(
            &json!({"metadata": {"annotations": {DO_NOT_DISRUPT: "true"}}, "status": {"phase": "Running"}}),
        );
        assert_eq!(
            [&idle, &busy].map(|pod| request(&stores, pod, at(0)).is_some()),
            [true, false]
        );
        let canceled = json!({"type": CANCELED, "status": "True", "lastTransitionTime": at(0)});
        stores.requests.put(typed(
            json!({"metadata": {"name": "uid-1", "namespace": "shop"}, "status": {"conditions": [canceled]}}),
        ));
        assert_eq!(
            [29, 30].map(|now| request(&stores, &idle, at(now)).is_some()),
            [false, true]
        );
    }
}
