//! Reads the nodes that `explain` is asked about, or only their names for a user who may not read nodes.

use std::collections::BTreeSet;

use drydock_analysis::node_state::reported_nodes;
use drydock_client::nodemaintenance::NodeMaintenance;
use k8s_openapi::api::core::v1::{Node, Pod};

use crate::cluster::read::{pods_on, selected_nodes};
use crate::connection::api::Session;
use crate::error::Error;
use crate::output::counted;
use crate::views::progress::DrainSnapshot;

const NODES_UNREAD: &str = "You have no permission to read nodes, so cordons, node failures and drains by other programs are not shown.";

/// The pods and nodes that the argument of `explain` refers to.
#[derive(Default)]
pub(crate) struct SelectedObjects {
    pub(super) pods: Vec<Pod>,
    pub(super) nodes: Vec<Node>,
    /// The names of the nodes that the user may not read.
    pub(super) unread: BTreeSet<String>,
    /// A note on what the explanation omits because the user may not read nodes.
    pub(super) caveat: Option<String>,
}

impl From<Vec<Pod>> for SelectedObjects {
    fn from(pods: Vec<Pod>) -> Self {
        Self {
            pods,
            ..Self::default()
        }
    }
}

pub(super) async fn one_node(session: &Session, name: &str) -> Result<SelectedObjects, Error> {
    let mut selection = SelectedObjects::default();
    match session.get(None, name).await {
        // The user may not read the node, so accept its name only if a pod runs on it. Otherwise a mistyped name would look like
        // an empty node.
        Err(Error::Forbidden(_)) if !pods_on(session, &[name.to_owned()]).await?.is_empty() => {
            selection.unread.insert(name.to_owned());
            selection.caveat = Some(format!(
                "{NODES_UNREAD} Only the pods that a drain of {name} must evict are shown."
            ));
        }
        node => selection.nodes.push(node?),
    }
    Ok(selection)
}

pub(super) async fn nodes_under(session: &Session, name: &str) -> Result<SelectedObjects, Error> {
    let maintenance: NodeMaintenance = session.get(None, name).await?;
    let mut selection = SelectedObjects::default();
    match selected_nodes(session, &maintenance).await {
        Err(Error::Forbidden(_)) => {
            let stored = DrainSnapshot::from_status(&maintenance);
            selection.unread = reported_nodes(&maintenance).cloned().collect();
            selection.caveat = Some(format!(
                "The stored status of {name}: stage {}, {} of {} drained. {NODES_UNREAD} Pods are shown only for the nodes \
                 that this status lists.",
                stored.stage,
                stored.drained_nodes,
                counted(stored.selected_nodes, "node")
            ));
        }
        nodes => selection.nodes = nodes?,
    }
    Ok(selection)
}
