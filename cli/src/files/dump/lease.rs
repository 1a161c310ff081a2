//! Finds the Lease of Drydock's controller in a dump. Its name is not enough, since a tenant can give a Lease any name.

use drydock_analysis::installation::components::{DEFAULT_NAMESPACE, NAME_LABEL};
use drydock_analysis::installation::liveness::{CONTROLLER, lease_namespace};
use drydock_analysis::preflight::PackedPod;
use drydock_machinery::names::API_SERVICE;
use jiff::Timestamp;
use serde_json::Value;

use super::api::Objects;

/// When the controller last renewed its Lease.
pub(super) fn last_renewal(objects: &Objects, pods: &[PackedPod]) -> Option<Timestamp> {
    let field = |plural: &str, namespace: &str, name: &str, pointer: &str| {
        let json = objects
            .get(plural)?
            .get(&(namespace.to_owned(), name.to_owned()))?;
        let object: Value = serde_json::from_str(&json.text()).ok()?;
        Some(object.pointer(pointer)?.as_str()?.to_owned())
    };
    let installed_in = field("apiservices", "", API_SERVICE, "/spec/service/namespace");
    let installed_in = installed_in.as_deref().unwrap_or(DEFAULT_NAMESPACE);
    let is_controller = |pod: &&PackedPod| {
        pod.summary.namespace() == installed_in
            && pod
                .summary
                .labels()
                .get(NAME_LABEL)
                .is_some_and(|name| name == CONTROLLER)
    };
    let controllers: Vec<_> = pods
        .iter()
        .filter(is_controller)
        .map(|pod| pod.unpack().pod)
        .collect();
    field(
        "leases",
        lease_namespace(&controllers, installed_in),
        CONTROLLER,
        "/spec/renewTime",
    )?
    .parse()
    .ok()
}
