//! Reads of nodes, pods, PDBs and NodeMaintenances ("maintenances") that several commands need.

use std::cell::RefCell;
use std::collections::BTreeSet;

use drydock_analysis::node_state::is_active_on;
use drydock_analysis::{restored, trim};
use drydock_client::nodemaintenance::{NodeMaintenance, NodeSelector};
use drydock_drain::hooks::{ExpressionBudget, wait_hooks};
use drydock_drain::maintenance::maintenance_nodes::MaintenanceNodes;
use drydock_drain::pods::{PodProfile, pod_fields};
use drydock_machinery::selector::NodeMatcher;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Event, Node, Pod};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::ListParams;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::args::NodesFlags;
use crate::connection::api::Session;
use crate::connection::concurrent::{each, try_each, try_flat};
use crate::error::Error;
use crate::terminal::note;
use crate::views::other_drains::{PodsLeft, has_to_leave};

/// For up to this many nodes, pods are listed node by node. For more, all pods of the cluster are listed at once.
pub(crate) const FEW_NODES: usize = 20;

/// Reads a node.
pub(crate) async fn node(session: &Session, name: &str) -> Result<Node, Error> {
    session.get(None, name).await
}

/// Lists the nodes that match the selectors, without their large fields.
pub(crate) async fn list_nodes(session: &Session, selectors: &ListParams) -> Result<Vec<Node>, Error> {
    session
        .list_trimmed(None, selectors, |node| Some(trim::node(node)))
        .await
}

/// Reads the nodes that a command line names or selects. Named nodes must exist, and are returned in the given order without
/// duplicates.
pub(crate) async fn nodes(session: &Session, flags: &NodesFlags) -> Result<Vec<Node>, Error> {
    if let Some(selector) = &flags.selector {
        return list_nodes(session, &ListParams::default().labels(selector)).await;
    }
    try_each(flags.names(), |name| node(session, name)).await
}

/// The nodes that a maintenance selects.
pub(crate) async fn selected_nodes(
    session: &Session,
    maintenance: &NodeMaintenance,
) -> Result<Vec<Node>, Error> {
    let Some(selector) = &maintenance.spec.node_selector else {
        return Ok(Vec::new());
    };
    NodeMatcher::try_from(selector).map_err(|errors| Error::Decode(errors.to_string()))?;
    let selection = MaintenanceNodes::of(maintenance);
    if let Some(names) = names_only(selector)
        && names.len() <= FEW_NODES
    {
        // Skip a named node that does not exist: a deleted node is no longer selected.
        let mut nodes = try_flat(names, |name| session.find::<Node>(None, name)).await?;
        nodes.retain(|node| !selection.leaves_out(node));
        return Ok(nodes);
    }
    let keep = |node| selection.contains(&node).then(|| trim::node(node));
    session.list_trimmed(None, &ListParams::default(), keep).await
}

/// Corrects the stale status of a maintenance that was restored from a backup. Like the controller, adds a `Restored` blocker for
/// each node that the maintenance skips until the user confirms the maintenance. Changes nothing if the nodes cannot be read.
pub(crate) async fn correct_restored_status(session: &Session, maintenance: &mut NodeMaintenance) {
    if restored::is_restored(&maintenance.metadata)
        && let Ok(nodes) = selected_nodes(session, maintenance).await
    {
        restored::add_restored_blockers(maintenance, &nodes);
    }
}

/// The node names in a selector that only lists nodes by name; `None` for any other selector.
fn names_only(selector: &NodeSelector) -> Option<BTreeSet<&str>> {
    let mut names = BTreeSet::new();
    for term in &selector.node_selector_terms {
        match term.match_fields.as_slice() {
            [field] if term.match_expressions.is_empty() && field.operator == "In" => {
                names.extend(field.values.iter().map(String::as_str));
            }
            _ => return None,
        }
    }
    Some(names)
}

/// Lists the pods on these nodes.
pub(crate) async fn pods_on(session: &Session, nodes: &[String]) -> Result<Vec<Pod>, Error> {
    pods_on_as(session, nodes, |pod| Some(trim::pod(&pod))).await
}

/// The pods that other programs' drains have yet to remove from the first [`FEW_NODES`] of these nodes. Callers poll this, so it
/// never lists all pods.
pub(crate) async fn pods_left_by_other_drains(session: &Session, nodes: Vec<String>) -> PodsLeft {
    let counts = |pod: Pod| has_to_leave(&pod).then(|| pod_fields::full_name(&pod));
    let read = each(nodes.into_iter().take(FEW_NODES), async |node| {
        let pods = pods_on_as(session, std::slice::from_ref(&node), counts).await;
        Some((node, pods.ok()?))
    });
    read.await.into_iter().map_while(|left| left).collect()
}

/// Lists the pods on these nodes, and collects what `keep` returns for each.
pub(crate) async fn pods_on_as<P: DeserializeOwned, T>(
    session: &Session,
    nodes: &[String],
    keep: impl FnMut(P) -> Option<T>,
) -> Result<Vec<T>, Error> {
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct Bound {
        spec: Binding,
    }
    #[derive(Default, Deserialize)]
    #[serde(default, rename_all = "camelCase")]
    struct Binding {
        node_name: String,
    }
    let names: BTreeSet<&String> = nodes.iter().collect();
    let keep = RefCell::new(keep);
    let read = |json: &str| {
        if !names.contains(&serde_json::from_str::<Bound>(json)?.spec.node_name) {
            return Ok(None);
        }
        trim::parse(json).map(&mut *keep.borrow_mut())
    };
    if nodes.len() > FEW_NODES {
        return session
            .list_with::<Pod, T>(None, &ListParams::default(), read)
            .await;
    }
    try_flat(nodes, async |name| {
        let query = ListParams::default().fields(&format!("spec.nodeName={name}"));
        session.list_with::<Pod, T>(None, &query, read).await
    })
    .await
}

/// The maintenances that select a node, and are neither idle nor complete.
pub(crate) async fn maintenances_of(session: &Session, node: &Node) -> Result<Vec<NodeMaintenance>, Error> {
    let all: Vec<NodeMaintenance> = session.all(None).await?;
    Ok(all
        .into_iter()
        .filter(|maintenance| is_active_on(maintenance, node))
        .collect())
}

/// The names of the nodes that a maintenance selects.
pub(crate) async fn node_names_of(
    session: &Session,
    maintenance: &NodeMaintenance,
) -> Result<BTreeSet<String>, Error> {
    let nodes = selected_nodes(session, maintenance).await?;
    Ok(nodes.into_iter().filter_map(|node| node.metadata.name).collect())
}

/// The PDBs in the namespaces of these pods. PDBs that the user may not read are silently omitted.
pub(crate) async fn budgets_of(session: &Session, pods: &[Pod]) -> Result<Vec<PodDisruptionBudget>, Error> {
    let namespaces: BTreeSet<&str> = pods
        .iter()
        .map(drydock_drain::pods::pod_fields::namespace)
        .collect();
    try_flat(namespaces, async |namespace| {
        match session
            .list_trimmed(Some(namespace), &ListParams::default(), Some)
            .await
        {
            Err(error) if error.is_forbidden() => Ok(Vec::new()),
            found => found,
        }
    })
    .await
}

/// The busy pods for which no EvictionHook waits. A busy pod runs to completion, and has a do-not-evict annotation or label.
/// Hooks that the user may not read do not count.
pub(crate) async fn busy_pods_without_hook<'a>(
    session: &Session,
    pods: impl IntoIterator<Item = &'a Pod>,
    now: Timestamp,
) -> Vec<&'a Pod> {
    let mut busy: Vec<&Pod> = pods
        .into_iter()
        .filter(|pod| PodProfile::of(pod).is_busy(now))
        .collect();
    let namespaces: BTreeSet<&str> = busy.iter().map(|pod| pod_fields::namespace(pod)).collect();
    let hooks = each(namespaces, |namespace| session.all(Some(namespace))).await;
    let hooks: Vec<_> = hooks.into_iter().flatten().flatten().collect();
    let allowance = ExpressionBudget::default();
    busy.retain(|pod| wait_hooks::profile(pod, &hooks, &allowance).is_busy(now));
    busy
}

/// The Warning Events of the pods in these namespaces, as far as they can be read.
pub(crate) async fn pod_warnings(session: &Session, namespaces: BTreeSet<&str>) -> Vec<Event> {
    let of_pods = ListParams::default().fields("type=Warning,involvedObject.kind=Pod");
    let mut events = Vec::new();
    for read in each(namespaces, |namespace| {
        session.list::<Event>(Some(namespace), &of_pods)
    })
    .await
    {
        match read {
            Ok(found) => events.extend(found),
            Err(error) => note(&format!("the Events of pods are not shown: {error}")),
        }
    }
    events
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::mock;

    #[tokio::test]
    async fn a_list_of_all_pods_leaves_only_those_on_the_nodes() {
        let items = json!([{"spec": {"nodeName": "1"}}, {"spec": {"nodeName": "other"}}, {"spec": {}}]);
        let session = mock::session(move |_| (200, json!({"items": items})));
        let nodes: Vec<_> = (0..=FEW_NODES).map(|number| number.to_string()).collect();
        let pods = pods_on(&session, &nodes).await.unwrap();
        assert_eq!(pods.iter().map(pod_fields::node).collect::<Vec<_>>(), ["1"]);
    }
}
