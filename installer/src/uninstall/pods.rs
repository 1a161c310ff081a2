//! Undoes what the controller has changed on pods. A list of all pods can take minutes, so selectors find what is urgent.

use drydock_connect::objects::Api;
use drydock_drain::autoscalers::scale_up_delay;
use drydock_drain::pods::scheduling_gate;
use drydock_drain::surge::{self, DETACHED_KEY, Detachment, balance, deletion_cost};
use k8s_openapi::api::apps::v1::ReplicaSet;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use kube::api::{ListParams, ObjectMeta, PartialObjectMeta};
use serde_json::{Map, Value, json};

use super::steps::undo;
use crate::Error;
use crate::host::{self, Host};

/// The bridge's annotations are the descheduler's, with this value; others may set the same keys.
const BRIDGE_VALUE: &str = "drydock";
const DESCHEDULER_PREFIX: &str = "descheduler.alpha.kubernetes.io/";

/// Returns surged pods to their ReplicaSets. Without Drydock, nothing would ever update or remove them.
pub(super) async fn reattach(host: &Host) -> Result<(), Error> {
    restore(host, ListParams::default().labels(DETACHED_KEY)).await
}

/// Lets the DaemonSet pods start that a drain has kept away.
pub(super) async fn remove_gates(host: &Host) -> Result<(), Error> {
    let unbound = ListParams::default().fields(scheduling_gate::UNBOUND);
    undo(host, unbound, scheduling_gate::is_gated, async |_| {
        Ok(scheduling_gate::removal())
    })
    .await
}

/// Restores what no selector finds: annotations, and surged pods that have lost their label.
pub(super) async fn restore_all(host: &Host) -> Result<(), Error> {
    restore(host, ListParams::default()).await
}

async fn restore(host: &Host, selector: ListParams) -> Result<(), Error> {
    let is_marked = |pod: &PartialObjectMeta<Pod>| {
        surge::has_detachment_metadata(&pod.metadata) || annotation_patch(&pod.metadata).is_some()
    };
    undo(host, selector, is_marked, async |pod| {
        // Deletion costs come first: the ReplicaSet reads them as soon as it has a pod too many.
        if let Some(patch) = annotation_patch(&pod.metadata) {
            return Ok(patch);
        }
        let sets = Api::<ReplicaSet>::namespaced(host.client.clone(), &pod.namespace().unwrap_or_default());
        let former = match Detachment::of(&pod.metadata) {
            Some(detachment) => host::get(&sets, &detachment.replica_set).await?,
            None => None,
        };
        Ok(surge::reattach(
            &pod.metadata,
            former.as_ref().map(|set| &set.metadata),
        ))
    })
    .await
}

/// The next patch of the annotations by which the controller steers ReplicaSets, Cluster Autoscaler and the descheduler.
fn annotation_patch(pod: &ObjectMeta) -> Option<Value> {
    if deletion_cost::is_lowered(pod) {
        Some(deletion_cost::restore(pod))
    } else if balance::has_cost_record(pod) {
        Some(balance::remove_cost(pod))
    } else if scale_up_delay::is_raised(pod) {
        Some(scale_up_delay::restore(pod))
    } else {
        let keys: Map<String, Value> = (pod.annotations.iter().flatten())
            .filter(|(key, value)| key.starts_with(DESCHEDULER_PREFIX) && *value == BRIDGE_VALUE)
            .map(|(key, _)| (key.clone(), Value::Null))
            .collect();
        (!keys.is_empty()).then(|| json!({ "metadata": { "annotations": keys } }))
    }
}
