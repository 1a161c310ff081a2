//! `cordon` and `uncordon`, which behave like kubectl's. `cordon` creates a NodeMaintenance ("maintenance") and lets Drydock's
//! controller cordon the node, so the user needs no permission to patch nodes.

use drydock_client::nodemaintenance::{NodeMaintenance, NodeMaintenanceSpec, Stage};
use drydock_drain::text::hints::BEFORE_RELEASE;
use drydock_machinery::clock::Clock;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt as _;
use kube::api::ListParams;
use serde_json::json;

use super::end;
use crate::api::{DryRun, Session};
use crate::args::{COMPATIBLE_TTL_SECONDS, CordonFlags, Format, NodesFlags};
use crate::cluster::maintenance::{self, is_active, name_for};
use crate::cluster::{other_drains, read, working_jobs};
use crate::error::Error;
use crate::node_state;
use crate::output::{list, print_as, print_step};
use crate::selectors;
use crate::terminal::note;

/// Prints a line such as `node/NAME cordoned`, with kubectl's suffix in a dry run. The line goes to standard output, or to
/// standard error if `-o` reserves standard output for objects.
pub(super) fn report(session: &Session, flags: &NodesFlags, line: &str) -> Result<(), Error> {
    let line = format!("{line}{}", session.dry_run.suffix());
    if matches!(flags.output, None | Some(Format::Wide)) {
        return print_step(&(line + "\n"));
    }
    note(&line);
    Ok(())
}

/// For `-o`: prints the nodes as they are now.
pub(super) async fn print_nodes(session: &Session, flags: &NodesFlags) -> Result<(), Error> {
    if flags.output.is_some() {
        let nodes = match &flags.selector {
            // Avoid `read::nodes`, which drops the large fields of listed nodes: `-o` prints whole objects.
            Some(selector) => {
                session
                    .list(None, &ListParams::default().labels(selector))
                    .await?
            }
            None => read::nodes(session, flags).await?,
        };
        print_as(
            flags.output,
            &list(nodes.iter().map(|node| json!(node)).collect()),
        )?;
    }
    Ok(())
}

/// The nodes that the flags select now. As in kubectl, an empty match is not an error.
async fn targets(session: &Session, flags: &NodesFlags) -> Result<Vec<Node>, Error> {
    // Called only to reject a selector that is empty or invalid.
    flags.node_selector()?;
    let nodes = read::nodes(session, flags).await?;
    if nodes.is_empty() {
        note("Warning: the selector matches no node");
    }
    Ok(nodes)
}

pub(super) async fn cordon(session: &Session, flags: &CordonFlags, reason: &str) -> Result<(), Error> {
    cordon_all(session, &flags.nodes, reason).await?;
    print_nodes(session, &flags.nodes).await
}

/// Cordons the selected nodes, and waits until all are cordoned. Returns the Node objects from before the cordon.
pub(super) async fn cordon_all(
    session: &Session,
    flags: &NodesFlags,
    reason: &str,
) -> Result<Vec<Node>, Error> {
    let nodes = targets(session, flags).await?;
    // Create all maintenances first, so that the controller cordons the other nodes while the plugin waits for the first.
    for node in &nodes {
        ensure_cordon(session, node, reason).await?;
    }
    for node in &nodes {
        let name = node.name_any();
        let problem = format!("the controller has yet to cordon node {name}");
        maintenance::until(session, &problem, async || {
            ensure_cordon(session, node, reason).await
        })
        .await?;
        let already = if node_state::is_cordoned(node) {
            "already "
        } else {
            ""
        };
        report(session, flags, &format!("node/{name} {already}cordoned"))?;
    }
    Ok(nodes)
}

/// Ensures that the node has a maintenance that cordons it, and returns whether the cordon is in effect.
///
/// The caller polls this whole function. After a recent uncordon, the controller may still complete the existing maintenance,
/// which must then be replaced.
async fn ensure_cordon(session: &Session, target: &Node, reason: &str) -> Result<bool, Error> {
    let node = &target.name_any();
    let name = name_for("cordon", node);
    let spec = NodeMaintenanceSpec {
        node_selector: Some(selectors::nodes_by_name(vec![node])),
        stage: Stage::Cordon,
        reason: reason.to_owned(),
        complete_on_uncordon: Some(true),
        ttl_seconds_after_complete: Some(COMPATIBLE_TTL_SECONDS),
        ..NodeMaintenanceSpec::default()
    };
    if let Some(found) = session.find::<NodeMaintenance>(None, &name).await? {
        ensure_replaceable(&found, &spec)?;
        let node = read::node(session, node).await?;
        if node.uid() != target.uid() {
            return Err(Error::NotFound(format!(
                "node {} was deleted, and a new node has its name",
                node.name_any()
            )));
        }
        if is_active(&found) && !node_state::is_released_from(&node, &found) {
            if !reason.is_empty() && reason != found.spec.reason {
                maintenance::change(session, &found, json!({"reason": reason})).await?;
            }
            return Ok(
                node_state::is_cordoned(&node) && node_state::recorded_maintenances(&node).contains(&name)
            );
        }
        maintenance::remove(session, &found).await?;
    }
    match maintenance::create(session, &name, &spec, target.uid()).await {
        Ok(_) | Err(Error::Conflict(_)) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Fails unless the existing maintenance has ended or looks like one that this command creates. Any other maintenance is somebody
/// else's, and merely has the same name.
pub(super) fn ensure_replaceable(found: &NodeMaintenance, wanted: &NodeMaintenanceSpec) -> Result<(), Error> {
    let spec = &found.spec;
    let is_alike = spec.node_selector == wanted.node_selector && spec.stage == wanted.stage;
    if maintenance::has_ended(found) || (is_alike && spec.complete_on_uncordon == Some(true)) {
        return Ok(());
    }
    Err(Error::Refused(format!(
        "the maintenance {} exists, and this command did not create it",
        found.name_any()
    )))
}

/// Completes the maintenances of the nodes, and also removes a cordon that is not Drydock's.
pub(super) async fn uncordon(session: &Session, flags: &CordonFlags, clock: &dyn Clock) -> Result<(), Error> {
    let nodes = targets(session, &flags.nodes).await?;
    let found = end::confined_to(session, &nodes).await?;
    other_drains::warn(session, &nodes, clock).await;
    for one in found.iter().filter(|one| is_active(one)) {
        maintenance::change(session, one, json!({"stage": Stage::Complete})).await?;
        maintenance::note_forbidden_cancellations(session, one).await;
    }
    working_jobs::warn_for(session, &found).await;
    for node in &nodes {
        let name = node.name_any();
        let problem = format!("the controller has yet to release node {name}");
        maintenance::until(session, &problem, async || is_released(session, &name).await).await?;
        if session.dry_run == DryRun::None && node_state::is_cordoned(&read::node(session, &name).await?) {
            session
                .patch::<Node>(&name, &json!({"spec": {"unschedulable": null}}))
                .await?;
        }
        let already = if node_state::is_cordoned(node) {
            ""
        } else {
            "already "
        };
        report(session, &flags.nodes, &format!("node/{name} {already}uncordoned"))?;
    }
    print_nodes(session, &flags.nodes).await
}

async fn is_released(session: &Session, node: &str) -> Result<bool, Error> {
    let cordoning = async || {
        read::node(session, node)
            .await
            .map(|node| node_state::recorded_maintenances(&node))
    };
    let Some(cordoning_name) = cordoning().await?.pop() else {
        return Ok(true);
    };
    // Read the node again: the maintenance may have released the node and been deleted between the two reads.
    if session
        .find::<NodeMaintenance>(None, &cordoning_name)
        .await?
        .is_none()
        && cordoning().await?.contains(&cordoning_name)
    {
        let release = session.for_same_cluster(&format!("kubectl drydock release {node}"));
        return Err(Error::Refused(format!(
            "a maintenance of node {node} has vanished. {BEFORE_RELEASE} To return the node to service:\n  {release}"
        )));
    }
    Ok(false)
}
