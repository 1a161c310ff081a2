//! The warnings that `status` and the web page show first when Drydock's server has lost stored objects.
//!
//! A hook is an EvictionHook, and a maintenance is a NodeMaintenance.

use drydock_drain::history::StoreLoss;
use drydock_drain::maintenance::node_record::record;
use drydock_drain::nodes::is_cordoned;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt as _;
use serde::Serialize;

use crate::output::abridged;
use crate::terminal::same_cluster::SameCluster;
use crate::terminal::{printable, quoted};

/// The advice for lost hooks. It tells the user to restore a backup first, since a restore would overwrite any objects that the
/// user has applied again.
pub(crate) const RESTORE_FIRST: &str = "Pods are now evicted without those hooks and interceptors. If there is a backup, restore it first: see \
    docs/operations/backup-restore.md. Otherwise apply the missing objects again.";

/// A warning about lost objects, with advice. Its text is safe to print on a terminal.
#[derive(Debug, Serialize)]
pub(crate) struct DataLossWarning {
    pub(crate) message: String,
    pub(crate) advice: &'static str,
    pub(crate) command: Option<String>,
}

/// Warnings about lost hooks and interceptors, and about cordoned nodes whose maintenances no longer exist. If the server had
/// stored no hooks or interceptors, those nodes may be the only sign that it has lost data.
pub(crate) fn data_loss_warnings<'a>(
    loss: Option<&StoreLoss>,
    nodes: impl IntoIterator<Item = &'a Node>,
    same_cluster: &SameCluster,
) -> Vec<DataLossWarning> {
    let hooks = loss
        .filter(|loss| !loss.missing.is_empty())
        .map(|loss| DataLossWarning {
            message: printable(&loss.message()),
            advice: RESTORE_FIRST,
            command: None,
        });
    let names: Vec<_> = nodes
        .into_iter()
        .filter(|node| stays_cordoned(node))
        .map(Node::name_any)
        .collect();
    let nodes = names.first().map(|first| DataLossWarning {
        message: printable(&format!(
            "These nodes stay cordoned, since their maintenances no longer exist: {}.",
            abridged(&names)
        )),
        advice: "Unless a restore brings the maintenances back, return each node to service once nobody is working on it (undo: kubectl cordon):",
        command: Some(same_cluster.command(&format!("kubectl drydock release {}", quoted(first)))),
    });
    hooks.into_iter().chain(nodes).collect()
}

/// Whether the node is cordoned, and the controller has recorded in the node's annotation that a maintenance has vanished.
///
/// Comparing the lists of nodes and maintenances instead would wrongly flag a maintenance that has just been created.
fn stays_cordoned(node: &Node) -> bool {
    is_cordoned(node) && record(node).is_some_and(|record| !record.vanished.is_empty())
}
