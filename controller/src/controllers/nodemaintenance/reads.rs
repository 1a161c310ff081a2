//! Consistent reads of nodes and pods, for the decisions that must not rely on a cache.

use std::collections::BTreeSet;

use drydock_client::nodemaintenance::{NodeMaintenance, NodeSelector};
use drydock_connect::objects::Api;
use drydock_drain::maintenance::maintenance_nodes::MaintenanceNodes;
use drydock_machinery::names::label_value_errors;
use drydock_machinery::selector::NodeMatcher;
use k8s_openapi::api::core::v1::Node;
use kube::Client;
use kube::api::ListParams;

use super::model::NodeBinding;
use crate::cache::pod::Pod;
use crate::runtime::api::{Error, call, for_each_listed};

/// If a selector names at most this many nodes, each is read by its name. Otherwise the nodes are listed.
const MAX_SINGLE_READS: usize = 10;

/// Which nodes a read has to return.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NodeReadScope {
    /// The nodes that the maintenance selects now.
    Selected,
    /// The nodes that the maintenance selects now, or may have selected before their labels changed.
    EverSelected,
}

/// Calls `visit` for each node in `scope`, and possibly for others. The second argument of `visit` says whether the maintenance
/// selects the node.
pub(super) async fn visit_nodes(
    host: &Client,
    maintenance: &NodeMaintenance,
    scope: NodeReadScope,
    mut visit: impl FnMut(&Node, bool),
) -> Result<(), Error> {
    let selector = maintenance.spec.node_selector.as_ref();
    let selector = selector.filter(|selector| NodeMatcher::try_from(*selector).is_ok());
    let selection = MaintenanceNodes::of(maintenance);
    // If the selector names a few nodes, read only those: a rollout has a maintenance for each node, and must not list the whole
    // cluster for each. The named nodes are also enough for `EverSelected`, because the selector cannot change after the stage
    // Idle.
    let lists = match selector.and_then(listed_nodes) {
        Some(names) if names.len() <= MAX_SINGLE_READS => names.into_iter().map(by_name).collect(),
        _ => vec![ListParams {
            label_selector: selector
                .filter(|_| scope == NodeReadScope::Selected)
                .and_then(required_label),
            ..ListParams::default()
        }],
    };
    let nodes: Api<Node> = Api::all(host.clone());
    let binding = NodeBinding::of(maintenance);
    for list in lists {
        for_each_listed(&nodes, list, |node| {
            let is_allowed = binding.allows(node.metadata.uid.as_deref().unwrap_or_default());
            visit(&node, is_allowed && selection.contains(&node));
        })
        .await?;
    }
    Ok(())
}

/// The node of this name, if it exists.
pub(super) async fn node(host: &Client, name: &str) -> Result<Option<Node>, Error> {
    let mut found = None;
    for_each_listed(&Api::<Node>::all(host.clone()), by_name(name), |node| {
        found = Some(node);
    })
    .await?;
    Ok(found)
}

/// A list of one object. Only the RBAC role for rollouts grants `get` on nodes and maintenances, and drains must work without
/// that role.
pub(super) fn by_name(name: &str) -> ListParams {
    ListParams::default().fields(&format!("metadata.name={name}"))
}

/// The names of the only nodes that a valid selector can select; `None` unless each of its `nodeSelectorTerms` names a node.
fn listed_nodes(selector: &NodeSelector) -> Option<BTreeSet<&str>> {
    let terms = selector.node_selector_terms.iter();
    let names = terms.map(|term| {
        let field = term.match_fields.iter().find(|field| field.operator == "In")?;
        field.values.first().map(String::as_str)
    });
    names.collect()
}

/// A label selector that every selected node matches, if there is a simple one.
fn required_label(selector: &NodeSelector) -> Option<String> {
    let [term] = selector.node_selector_terms.as_slice() else {
        return None;
    };
    let label = term.match_expressions.iter().find(|one| one.operator == "In")?;
    let is_plain = |value: &String| !value.is_empty() && label_value_errors(value).is_empty();
    (label.values.iter().all(is_plain)).then(|| format!("{} in ({})", label.key, label.values.join(",")))
}

/// The pods that are bound to the node. The list is not paginated, because kube-apiserver does not use its index by node for the
/// pages after the first.
/// <https://github.com/kubernetes/kubernetes/blob/v1.37.2/staging/src/k8s.io/apiserver/pkg/storage/cacher/watch_cache.go>
pub(super) async fn pods_on(host: &Client, node: &str) -> Result<Vec<Pod>, Error> {
    let params = ListParams::default().fields(&format!("spec.nodeName={node}"));
    Ok(call(Api::<Pod>::all(host.clone()).list(&params)).await?.items)
}
