//! Distinguishes a *task*, a pod that runs to completion, from a replica of a long-running service. The prediction and the
//! history of drains share this rule.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::pods::controller;
use crate::pods::owner::ReplicaSetOwner;
use crate::surge::has_detachment_metadata;

/// Whether a Deployment or an Argo Rollout directly controls a pod that is not one of its replicas, such as a worker that a
/// coordinator starts. Replicas are owned by a ReplicaSet, unless a surge has detached them.
///
/// Given a workload's metadata, this tells whether a Deployment or an Argo Rollout controls that workload.
pub fn is_worker_of_workload(pod: &ObjectMeta) -> bool {
    controller(pod).is_some_and(|owner| ReplicaSetOwner::of(owner).is_some()) && !has_detachment_metadata(pod)
}

/// Whether the pod is a task, whose work an eviction interrupts, and not a replica of a service.
///
/// `can_finish` says whether the pod's restart policy [lets it finish](crate::pods::busy::can_finish). That alone does not make a task,
/// because some operators give such a policy to servers. `serves` says whether anything, such as a Service that selects the pod,
/// shows that the pod is a server.
pub fn is_task(pod: &ObjectMeta, can_finish: bool, serves: impl FnOnce() -> bool) -> bool {
    controller(pod).is_some_and(|owner| owner.kind == "Job")
        || is_worker_of_workload(pod)
        || (can_finish && !serves())
}
