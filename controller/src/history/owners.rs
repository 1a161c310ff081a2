//! Reads a workload's scale subresource for the history of drains. A failed read is tolerated.

use drydock_connect::objects::Api;
use drydock_drain::history::{WantsReplicas, WorkloadRef};
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::autoscaling::v1::Scale;
use kube::Client;

use crate::cache::stores::Stores;
use crate::runtime::api::{Error, call};

/// Reads the workload's scale; `None` if the workload has an invalid name, or is not a Deployment, StatefulSet or ReplicaSet. The
/// controller's RBAC roles allow reading the scale of only those kinds.
async fn scale(host: &Client, workload: &WorkloadRef) -> Option<Result<Scale, Error>> {
    let (
        host,
        WorkloadRef {
            namespace,
            kind,
            name,
        },
    ) = (host.clone(), workload);
    // Validate the name: an owner reference can contain any text, and the name becomes part of a URL path.
    if !drydock_machinery::names::dns_subdomain_errors(name).is_empty() {
        return None;
    }
    Some(match kind.as_str() {
        "Deployment" => call(Api::<Deployment>::namespaced(host, namespace).get_scale(name)).await,
        "StatefulSet" => call(Api::<StatefulSet>::namespaced(host, namespace).get_scale(name)).await,
        "ReplicaSet" => call(Api::<ReplicaSet>::namespaced(host, namespace).get_scale(name)).await,
        _ => return None,
    })
}

/// Whether the workload should still have pods. It should not if it is gone or scaled to zero, or if its namespace is being
/// deleted or gone.
pub(super) async fn wants_replicas(host: &Client, stores: &Stores, workload: &WorkloadRef) -> WantsReplicas {
    let namespace = stores.namespaces.get("", &workload.namespace);
    let is_deleted = namespace.is_none_or(|one| one.metadata.deletion_timestamp.is_some());
    if is_deleted && stores.namespaces.is_synced() {
        return WantsReplicas::No;
    }
    match scale(host, workload).await {
        Some(Ok(scale)) if scale.spec.as_ref().and_then(|spec| spec.replicas) > Some(0) => WantsReplicas::Yes,
        Some(Ok(_)) => WantsReplicas::No,
        Some(Err(error)) if error.is_not_found() => WantsReplicas::No,
        Some(Err(_)) | None => WantsReplicas::Unknown,
    }
}

/// The workload's UID. `kubectl describe` does not show an Event about the workload unless the Event has this UID.
/// <https://github.com/kubernetes/kubernetes/blob/v1.37.2/staging/src/k8s.io/kubectl/pkg/describe/describe.go>
pub(super) async fn uid(host: &Client, workload: &WorkloadRef) -> Option<String> {
    scale(host, workload).await?.ok()?.metadata.uid
}
