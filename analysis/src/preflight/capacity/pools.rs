//! Nodes that do not exist yet: the one that Karpenter would add for a replacement that fits nowhere, and the spare nodes of
//! an upgrade.

use std::collections::BTreeMap;

use drydock_client::nodemaintenance::DRAIN_TAINT;
use drydock_drain::autoscalers::karpenter::node_pool;
use drydock_drain::node_drain::is_drainer_taint;
use drydock_drain::pods::pod_fields;
use k8s_openapi::api::core::v1::{Node, NodeCondition, NodeSpec, NodeStatus, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::checks::Check;
use crate::preflight::finding::Finding;
use crate::preflight::finding::Severity::Notes;

pub(crate) const HOSTNAME: &str = "kubernetes.io/hostname";

/// The placeholder name of the node that Karpenter would add. No real node can have this name.
pub(crate) const NEW_NODE: &str = "(new)";

/// The labels for a copy of `node` that is called `name`. Every label value that is the node's name or hostname becomes `name`,
/// because the drivers of local volumes put the node's name into labels of their own.
fn renamed_labels(node: &Node, name: &str) -> BTreeMap<String, String> {
    let mut labels = node.metadata.labels.clone().unwrap_or_default();
    let old_names = [node.metadata.name.clone(), labels.get(HOSTNAME).cloned()];
    for value in labels.values_mut() {
        if old_names.iter().flatten().any(|old| old == value) {
            name.clone_into(value);
        }
    }
    labels
}

/// The empty node that Karpenter would add to the `NodePool` of `node`; `None` if `node` is in no such pool. The new node gets no
/// taints, since a pod that runs on `node` already tolerates the pool's taints.
pub(crate) fn next_of_pool(node: &Node) -> Option<Node> {
    node_pool(node)?;
    let mut labels = renamed_labels(node, NEW_NODE);
    labels.insert(HOSTNAME.to_owned(), NEW_NODE.to_owned());
    Some(Node {
        metadata: ObjectMeta {
            name: Some(NEW_NODE.to_owned()),
            labels: Some(labels),
            ..ObjectMeta::default()
        },
        ..Node::default()
    })
}

/// A spare node for an upgrade: a copy of the [`returned`] node under another name.
pub(crate) fn spare(node: &Node, number: usize) -> Node {
    let name = format!("(spare {number})");
    Node {
        metadata: ObjectMeta {
            labels: Some(renamed_labels(node, &name)),
            name: Some(name),
            ..ObjectMeta::default()
        },
        ..returned(node)
    }
}

/// The node once it is back in service: ready, and without the taints that come from a drain or from its conditions.
pub(crate) fn returned(node: &Node) -> Node {
    let mut taints = node
        .spec
        .as_ref()
        .and_then(|spec| spec.taints.clone())
        .unwrap_or_default();
    taints.retain(|taint| {
        !taint.key.starts_with("node.kubernetes.io/") && taint.key != DRAIN_TAINT && !is_drainer_taint(taint)
    });
    Node {
        metadata: ObjectMeta {
            name: node.metadata.name.clone(),
            labels: node.metadata.labels.clone(),
            ..ObjectMeta::default()
        },
        spec: Some(NodeSpec {
            taints: Some(taints),
            ..NodeSpec::default()
        }),
        status: Some(NodeStatus {
            allocatable: node.status.as_ref().and_then(|status| status.allocatable.clone()),
            conditions: Some(vec![NodeCondition {
                type_: "Ready".to_owned(),
                status: "True".to_owned(),
                ..NodeCondition::default()
            }]),
            ..NodeStatus::default()
        }),
    }
}

/// The finding that the pod's replacement needs a new node from the Karpenter pool of `node`.
pub(crate) fn finding(pod: &Pod, node: &Node) -> Option<Finding> {
    let message = format!(
        "A replacement for {} needs a new node. Karpenter adds one, unless the NodePool {} is at its limit.",
        pod_fields::workload(pod)?,
        node_pool(node)?
    );
    Some(
        Notes
            .finding(Check::NewNode, message)
            .because("a replacement needs a new node from Karpenter"),
    )
}
