//! `cordon` and `uncordon`, which behave like kubectl's. A *maintenance* is a NodeMaintenance.

use drydock_analysis::node_state;
use drydock_client::nodemaintenance::{NodeMaintenance, Stage};
use drydock_drain::text::hints::BEFORE_RELEASE;
use drydock_machinery::clock::Clock;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt as _;
use serde_json::json;

use crate::args::CordonFlags;
use crate::cluster::cordon::{cordon_all, print_nodes, report, targets};
use crate::cluster::maintenance::{self, is_active};
use crate::cluster::{other_drains, read, working_jobs};
use crate::connection::api::{DryRun, Session};
use crate::error::Error;

pub(super) async fn cordon(session: &Session, flags: &CordonFlags, reason: &str) -> Result<(), Error> {
    cordon_all(session, &flags.nodes, reason).await?;
    print_nodes(session, &flags.nodes).await
}

/// Completes the maintenances of the nodes, and also removes a cordon that is not Drydock's.
pub(super) async fn uncordon(session: &Session, flags: &CordonFlags, clock: &dyn Clock) -> Result<(), Error> {
    let nodes = targets(session, &flags.nodes).await?;
    let found = maintenance::confined_to(session, &nodes).await?;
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
