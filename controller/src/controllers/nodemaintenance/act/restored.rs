//! Annotates what a snapshot of the store has brought back, as `drydock-apiserver storage mark-restored` would have done.

use drydock_client::evictionrequest::{self, EvictionRequest};
use drydock_client::nodemaintenance::{NodeMaintenance, RESTORED_ANNOTATION, WAS_RESTORED_ANNOTATION};
use drydock_client::noderollout::{NAME_LABEL, NodeRollout, UID_LABEL};
use drydock_connect::objects::Api;
use drydock_drain::rollout::{is_complete, is_restored};
use kube::ResourceExt;
use serde_json::json;

use super::run_concurrently;
use crate::cache::context::Context;
use crate::controllers::nodemaintenance::model::{ClusterState, Maintenance, PodFacts};
use crate::controllers::nodemaintenance::observe::ObservedCluster;
use crate::runtime::api::{Error, call, merge_patch};
use crate::runtime::conditions::whole_seconds;
use crate::runtime::events::{EventContent, object_reference};

/// Annotates the maintenance with this index, its rollout and its unfinished requests.
///
/// The maintenance comes last, so that the next plan repeats everything after a failure or a restart.
pub(super) async fn mark(context: &Context, observed: &ObservedCluster, index: usize) -> Result<(), Error> {
    let found = observed.state.maintenances.get(index);
    let Some((maintenance, object)) = found.zip(observed.maintenances.get(index)) else {
        return Ok(());
    };
    let now = whole_seconds(context.clock.now()).0.to_string();
    mark_rollout(context, object, &now).await?;
    let pods = requested_pods(&observed.state, maintenance);
    let requests: Vec<_> = pods.map(|pod| mark_request(context, pod, &now)).collect();
    for result in run_concurrently(requests.into_iter()).await {
        result?;
    }
    let patch = json!({"metadata": {
        "resourceVersion": object.metadata.resource_version,
        "annotations": {RESTORED_ANNOTATION: now, WAS_RESTORED_ANNOTATION: now},
    }});
    let maintenances: Api<NodeMaintenance> = Api::all(context.clients.drydock.clone());
    merge_patch(&maintenances, &maintenance.name, &patch).await?;
    let note = format!(
        "Node {} is back in service, although the maintenance had cordoned it and has not ended. Drydock concludes that \
         a backup was restored, and waits for you to confirm or complete the maintenance.",
        maintenance.returned_node.as_deref().unwrap_or_default()
    );
    let event = EventContent::warning("RestoreNoticed", "Cordon", note);
    context.events.publish(&object_reference(&**object), event);
    Ok(())
}

/// The pods on the maintenance's nodes that have an unfinished request from maintenances.
fn requested_pods<'a>(
    state: &'a ClusterState,
    maintenance: &'a Maintenance,
) -> impl Iterator<Item = &'a PodFacts> {
    state.pods.iter().filter(|pod| {
        let (node, request) = (state.nodes.get(pod.node), state.requests.get(&pod.uid));
        let is_skipped = node.is_some_and(|node| maintenance.skipped_nodes.contains_key(&node.name));
        (is_skipped || maintenance.selects(pod.node))
            && request.is_some_and(|request| request.is_active_for_maintenance())
    })
}

async fn mark_request(context: &Context, pod: &PodFacts, now: &str) -> Result<(), Error> {
    let requests: Api<EvictionRequest> = Api::namespaced(context.clients.drydock.clone(), &pod.namespace);
    let patch = json!({"metadata": {"annotations": {evictionrequest::RESTORED_ANNOTATION: now}}});
    match merge_patch(&requests, &pod.uid, &patch).await {
        Err(error) if !error.is_not_found() => Err(error),
        _ => Ok(()),
    }
}

/// Annotates the unfinished rollout that has created the maintenance, if there is one.
async fn mark_rollout(context: &Context, maintenance: &NodeMaintenance, now: &str) -> Result<(), Error> {
    let labels = maintenance.labels();
    let Some((name, uid)) = labels.get(NAME_LABEL).zip(labels.get(UID_LABEL)) else {
        return Ok(());
    };
    let rollouts: Api<NodeRollout> = Api::all(context.clients.drydock.clone());
    let rollout = call(rollouts.get_opt(name)).await?;
    if rollout
        .is_none_or(|one| one.metadata.uid.as_ref() != Some(uid) || is_complete(&one) || is_restored(&one))
    {
        return Ok(());
    }
    // The precondition is the UID. A resource version would lose against the status writes of the rollout that is to be stopped.
    let annotations = json!({RESTORED_ANNOTATION: now, WAS_RESTORED_ANNOTATION: now});
    let patch = json!({"metadata": {"uid": uid, "annotations": annotations}});
    merge_patch(&rollouts, name, &patch).await.map(drop)
}
