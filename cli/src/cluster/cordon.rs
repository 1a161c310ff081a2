//! Cordons nodes as kubectl does, for `cordon` and `drain --kubectl-compatible`. A NodeMaintenance ("maintenance") lets Drydock's
//! controller cordon the node, so the user needs no permission to patch nodes.

use drydock_analysis::node_state;
use drydock_client::nodemaintenance::{NodeMaintenance, NodeMaintenanceSpec, Stage};
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt as _;
use kube::api::ListParams;
use serde_json::json;

use crate::args::{COMPATIBLE_TTL_SECONDS, Format, NodesFlags, selectors};
use crate::cluster::maintenance::{self, is_active, name_for};
use crate::cluster::read;
use crate::connection::api::Session;
use crate::error::Error;
use crate::output::{list, print_as, print_step};
use crate::terminal::note;

/// Prints a line such as `node/NAME cordoned`, with kubectl's suffix in a dry run. The line goes to standard output, or to
/// standard error if `-o` reserves standard output for objects.
pub(crate) fn report(session: &Session, flags: &NodesFlags, line: &str) -> Result<(), Error> {
    let line = format!("{line}{}", session.dry_run.suffix());
    if matches!(flags.output, None | Some(Format::Wide)) {
        return print_step(&(line + "\n"));
    }
    note(&line);
    Ok(())
}

/// For `-o`: prints the nodes as they are now.
pub(crate) async fn print_nodes(session: &Session, flags: &NodesFlags) -> Result<(), Error> {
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
pub(crate) async fn targets(session: &Session, flags: &NodesFlags) -> Result<Vec<Node>, Error> {
    // Called only to reject a selector that is empty or invalid.
    flags.node_selector()?;
    let nodes = read::nodes(session, flags).await?;
    if nodes.is_empty() {
        note("Warning: the selector matches no node");
    }
    Ok(nodes)
}

/// Cordons the selected nodes, and waits until all are cordoned. Returns the Node objects from before the cordon.
pub(crate) async fn cordon_all(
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
pub(crate) fn ensure_replaceable(found: &NodeMaintenance, wanted: &NodeMaintenanceSpec) -> Result<(), Error> {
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
