//! The write for a *stranded* pod: one that stays detached from its ReplicaSet although its EvictionRequest (its *request*) was
//! canceled.
//!
//! The pod was detached for a *surge*, so that its replacement would start before its eviction. It is not reattached, because
//! that would make the ReplicaSet delete an unready replica that is [older](super::older) than the surge. Nor is it
//! evicted, since a cancellation is final. So it stays until that replica has recovered or is gone.

use drydock_drain::surge::{Detachment, ReplicaSetOwner};
use kube::api::ObjectMeta;

use crate::cache::pod::Pod;
use crate::interceptors::workloads::model::WorkloadPod;
use crate::interceptors::workloads::write::{WorkloadChange, WorkloadWrite};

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
