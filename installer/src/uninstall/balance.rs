//! Removes the deletion costs of balanced scale-down.

use drydock_drain::balance;
use k8s_openapi::api::core::v1::Pod;
use kube::api::PartialObjectMeta;

use super::workloads::undo;
use crate::Error;
use crate::host::Host;

pub(super) async fn remove_costs(host: &Host) -> Result<(), Error> {
    undo(host, balance::is_marked, async |pod: &PartialObjectMeta<Pod>| {
        Ok(balance::remove_cost(&pod.metadata))
    })
    .await
}
