//! Creates, changes and deletes NodeMaintenances ("maintenances") for several commands.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use drydock_analysis::explain::why_not_cancelable;
use drydock_analysis::missing_nodes::MissingNodes;
use drydock_client::evictionrequest::EvictionRequest;
use drydock_client::nodeagent::NODE_UID_ANNOTATION;
use drydock_client::nodemaintenance::{NodeMaintenance, NodeMaintenanceSpec, Stage};
use drydock_drain::maintenance::maintenance_nodes::MaintenanceNodes;
use drydock_drain::pods::pod_fields;
use drydock_drain::text::hints::DOCTOR;
use drydock_drain::text::plain_names;
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::ResourceExt as _;
use kube::api::ObjectMeta;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::read;
use crate::connection::api::{DryRun, Session, optional};
use crate::connection::concurrent::{try_each, try_flat};
use crate::error::Error;
use crate::output::abridged;
use crate::terminal::{note, printable};
use crate::wait::{Poller, REPEAT};

/// How long the controller may take to cordon or release a node.
const CONTROLLER_DEADLINE: Duration = Duration::from_mins(1);
/// The poll interval while waiting for the controller.
const INTERVAL: Duration = Duration::from_millis(200);

/// `PREFIX-NODE`, or `PREFIX-HASH` if that would come close to the limit of 253 characters for an object's name.
pub(crate) fn name_for(prefix: &str, node: &str) -> String {
    if prefix.len() + node.len() <= 245 {
        format!("{prefix}-{node}")
    } else {
        hashed_name(prefix, node)
    }
}

/// `PREFIX-HASH`, with the FNV-1a hash of `text`, which is short and the same on every machine.
pub(crate) fn hashed_name(prefix: &str, text: &str) -> String {
    let hash = text.bytes().fold(0x811c_9dc5, |hash, byte| {
        (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193)
    });
    format!("{prefix}-{hash:08x}")
}

/// Whether the maintenance is completed or being deleted.
pub(crate) fn has_ended(maintenance: &NodeMaintenance) -> bool {
    maintenance.spec.stage == Stage::Complete || maintenance.metadata.deletion_timestamp.is_some()
}

/// Whether the maintenance keeps its nodes cordoned.
pub(crate) fn is_active(maintenance: &NodeMaintenance) -> bool {
    maintenance.spec.stage != Stage::Idle && !has_ended(maintenance)
}

/// Whether all of `nodes` are newer than the maintenance, which names them and so was made for their predecessors. Fails if only
/// some are: the maintenance would leave those in service, and replacing it would uncordon the others.
pub(crate) fn is_for_predecessors(maintenance: &NodeMaintenance, nodes: &[Node]) -> Result<bool, Error> {
    let selection = MaintenanceNodes::of(maintenance);
    let new = nodes.iter().filter(|node| selection.leaves_out(node));
    let new: Vec<String> = new.map(Node::name_any).collect();
    if new.is_empty() || new.len() == nodes.len() || has_ended(maintenance) {
        return Ok(!new.is_empty());
    }
    Err(Error::Refused(format!(
        "the maintenance {} exists, and leaves out the nodes that were created after it started ({}): choose another name with --name",
        maintenance.name_any(),
        abridged(&new)
    )))
}

/// Creates a maintenance. With `node_uid`, an annotation makes the maintenance end when that Node is deleted.
///
/// That annotation also lets anyone who may patch the node complete the maintenance. So the annotation is set only if the spec
/// has `completeOnUncordon`, which allows the same.
pub(crate) async fn create(
    session: &Session,
    name: &str,
    spec: &NodeMaintenanceSpec,
    node_uid: Option<String>,
) -> Result<Value, Error> {
    let node_uid = node_uid.filter(|_| spec.complete_on_uncordon == Some(true));
    let object = json!(NodeMaintenance {
        metadata: ObjectMeta {
            name: Some(name.to_owned()),
            annotations: node_uid.map(|uid| [(NODE_UID_ANNOTATION.to_owned(), uid)].into()),
            ..ObjectMeta::default()
        },
        spec: spec.clone(),
        status: None,
    });
    // Validate strictly: a server that dropped an unknown field could evict pods that the field protects.
    match session.create_strictly::<NodeMaintenance>(&object).await {
        // Ignore the conflict in a dry run: the maintenance that is being replaced was not really deleted.
        Err(Error::Conflict(_)) if session.dry_run != DryRun::None => Ok(object),
        created => created,
    }
}

/// Patches these fields of the spec and no others. The patch includes the UID, so it cannot change a newer maintenance of the
/// same name.
pub(crate) async fn change(
    session: &Session,
    maintenance: &NodeMaintenance,
    spec: Value,
) -> Result<Value, Error> {
    let patch = json!({"metadata": {"uid": maintenance.metadata.uid}, "spec": spec});
    session
        .patch::<NodeMaintenance>(&maintenance.name_any(), &patch)
        .await
}

/// Deletes a maintenance and waits until it is gone.
pub(crate) async fn remove(session: &Session, old: &NodeMaintenance) -> Result<(), Error> {
    if old.metadata.deletion_timestamp.is_none() {
        optional(session.delete(old).await)?;
    }
    note_forbidden_cancellations(session, old).await;
    let name = old.name_any();
    until(
        session,
        &format!("the maintenance {name} is still being deleted"),
        async || {
            let found = session.find::<NodeMaintenance>(None, &name).await?;
            Ok(found.is_none_or(|found| found.uid() != old.uid()))
        },
    )
    .await
}

/// Polls `is_done`, to wait for the controller to act on a change that the caller has made. After a timeout, the error message
/// starts with `problem`. In a dry run, returns at once.
pub(crate) async fn until(
    session: &Session,
    problem: &str,
    mut is_done: impl AsyncFnMut() -> Result<bool, Error>,
) -> Result<(), Error> {
    if session.dry_run != DryRun::None {
        return Ok(());
    }
    let mut wait = Poller::new(session, REPEAT).give_up_when_unreachable();
    let mut deadline = Instant::now() + CONTROLLER_DEADLINE;
    loop {
        let began = Instant::now();
        match wait.poll(Box::pin(is_done())).await? {
            Some(true) => return Ok(()),
            Some(false) if Instant::now() >= deadline => {
                let doctor = session.for_same_cluster(DOCTOR);
                return Err(Error::TimedOut(format!(
                    "{problem} after {} s. See: {doctor}",
                    CONTROLLER_DEADLINE.as_secs()
                )));
            }
            Some(false) => tokio::time::sleep(INTERVAL).await,
            // The poll has failed, as it does while the API is down. Extend the deadline by the time lost, since the controller
            // cannot act during an outage either.
            None => deadline += began.elapsed(),
        }
    }
}

/// Prints the evictions that cannot be canceled, and so delay the maintenance's end. Failed reads are ignored, since ending a
/// maintenance needs no permission to read EvictionRequests.
pub(crate) async fn note_forbidden_cancellations(session: &Session, maintenance: &NodeMaintenance) {
    if maintenance.finalizers().is_empty() || maintenance.spec.stage == Stage::Cordon {
        return;
    }
    for (pod, why) in forbidden_cancellations(session, maintenance)
        .await
        .unwrap_or_default()
    {
        note(&printable(&format!(
            "{} waits for the eviction of {pod}. {why}",
            maintenance.name_any()
        )));
    }
}

async fn forbidden_cancellations(
    session: &Session,
    maintenance: &NodeMaintenance,
) -> Result<Vec<(String, &'static str)>, Error> {
    let nodes = read::node_names_of(session, maintenance).await?;
    let mut namespaces = BTreeSet::new();
    let named = |pod: Pod| {
        namespaces.insert(pod_fields::namespace(&pod).to_owned());
        Some((pod_fields::uid(&pod).to_owned(), pod_fields::full_name(&pod)))
    };
    let by_uid = BTreeMap::from_iter(read::pods_on_as(session, &Vec::from_iter(nodes), named).await?);
    let mut forbidden = Vec::new();
    for request in try_flat(&namespaces, |namespace| {
        session.all::<EvictionRequest>(Some(namespace))
    })
    .await?
    {
        if let (Some(pod), Some(status)) = (by_uid.get(request.name_any().as_str()), &request.status)
            && let Some(why) = why_not_cancelable(status)
        {
            let step = status.active_interceptors.first();
            let step = step.map(|name| format!(" ({})", plain_names::interceptor(name)));
            forbidden.push((format!("{pod}{}", step.unwrap_or_default()), why));
        }
    }
    Ok(forbidden)
}

/// If `node` was not found but a maintenance still names it, replaces `error` with a message about that maintenance. A bare "not
/// found" would suggest that nothing is left of the drain.
pub(crate) async fn explain_deleted_node(session: &Session, node: &str, error: Error) -> Error {
    if !error.is_not_found() {
        return error;
    }
    let all = session.all::<NodeMaintenance>(None).await.unwrap_or_default();
    all.iter()
        .find_map(|one| MissingNodes::naming(one, node))
        .map_or(error, |one| {
            let command = session.for_same_cluster(&one.command);
            Error::NotFound(format!("{} {}\n  {command}", one.message, one.advice))
        })
}

/// The maintenances that select some of these nodes and no others, and are not in the stage `Idle`.
///
/// Fails if an active maintenance selects both one of these nodes and another node. Ending that maintenance would return the
/// other node to service, although it may be powered off.
pub(crate) async fn confined_to(session: &Session, nodes: &[Node]) -> Result<Vec<NodeMaintenance>, Error> {
    let given: BTreeSet<String> = nodes.iter().map(Node::name_any).collect();
    let mut found = Vec::new();
    let mut all = session.all::<NodeMaintenance>(None).await?;
    // The name of a reinstalled machine still finds the maintenance of its predecessor.
    all.retain(|one| {
        let selection = MaintenanceNodes::of(one);
        one.spec.stage != Stage::Idle && nodes.iter().any(|node| selection.matches(node))
    });
    let selected = try_each(&all, |one| read::node_names_of(session, one)).await?;
    for (one, selected) in all.into_iter().zip(selected) {
        let others = Vec::from_iter(&selected - &given);
        if others.is_empty() {
            found.push(one);
        } else if is_active(&one) && !selected.is_disjoint(&given) {
            let name = one.name_any();
            return Err(Error::Refused(format!(
                "the maintenance {name} also selects {}. To return all its nodes to service:\n  {}",
                abridged(&others),
                session.for_same_cluster(&format!("kubectl drydock complete {name}"))
            )));
        }
    }
    Ok(found)
}
