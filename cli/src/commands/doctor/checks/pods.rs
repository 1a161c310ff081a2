//! Helpers that tell whether one of Drydock's pods is really running.

use drydock_drain::placement;
use drydock_drain::pods::pod_fields;
use k8s_openapi::api::core::v1::Pod;

use super::Facts;

pub(super) fn runs(pod: &Pod) -> bool {
    pod.status
        .iter()
        .flat_map(|status| status.container_statuses.iter().flatten())
        .any(|container| container.state.iter().any(|state| state.running.is_some()))
}

/// Whether the pod's node is not ready. The pod's status may then be stale, since the kubelet may have stopped reporting.
pub(super) fn is_on_unready_node(facts: &Facts, pod: &Pod) -> bool {
    let node = pod_fields::node(pod);
    let mut nodes = facts.nodes.iter().flatten();
    nodes.any(|one| one.metadata.name.as_deref() == Some(node) && !placement::is_node_ready(one))
}
