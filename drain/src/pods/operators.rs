//! Detects that an operator manages a pod or a workload, from the custom resource that owns it.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};

use crate::pods;
use crate::pods::owner::ReplicaSetOwner;

/// Whether the owner is a custom resource. The API groups of Kubernetes' own workloads have no dot.
fn is_custom(owner: &OwnerReference) -> bool {
    owner.api_version.contains('.')
}

/// The custom resource that owns the object.
pub fn custom_owner(object: &ObjectMeta) -> Option<&OwnerReference> {
    let mut owners = pods::controller(object)
        .into_iter()
        .chain(object.owner_references.iter().flatten());
    owners.find(|owner| is_custom(owner))
}

/// The custom resource that manages the pod: the pod's controller, or any owner if the pod has no controller. An Argo Rollout as
/// the controller does not count, since it only takes the place of a Deployment.
pub fn of_pod(pod: &ObjectMeta) -> Option<&OwnerReference> {
    match pods::controller(pod) {
        Some(owner) => (is_custom(owner) && ReplicaSetOwner::of(owner).is_none()).then_some(owner),
        None => custom_owner(pod),
    }
}
