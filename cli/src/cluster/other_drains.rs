//! Reads what programs other than Drydock are doing to some nodes.

use std::collections::BTreeMap;

use drydock_drain::node_drain::{OtherDrain, RemainingPods};
use drydock_drain::pods::pod_fields;
use drydock_machinery::clock::Clock;
use k8s_openapi::api::core::v1::{Node, Pod};

use super::{installation, read};
use crate::connection::api::Session;
use crate::terminal::note;
use crate::views::other_drains::{describe, has_to_leave, marked_nodes, remedy};

/// For each of these nodes whose drain `is_meant`, printable lines that say who drains the node and how to stop that. `None` if
/// there is no such node. Failed reads only make the lines less exact.
pub(crate) async fn report(
    session: &Session,
    nodes: &[Node],
    is_meant: impl Fn(&OtherDrain<'_>) -> bool,
    clock: &dyn Clock,
) -> Option<String> {
    let now = session.cluster_time(clock);
    let names = marked_nodes(nodes, now);
    if names.is_empty() {
        return None;
    }
    let deadline = Box::pin(installation::settings(session)).await.bridge_deadline;
    let terminating = Box::pin(are_pods_terminating(session, &names)).await;
    let lines = |node: &Node| {
        let pods = terminating.as_ref().zip(node.metadata.name.as_ref());
        let pods = pods.map(|(by_node, name)| by_node.get(name).map_or_default(Vec::as_slice));
        let pods = pods.map(|pods| RemainingPods::of(pods, |is_terminating| *is_terminating, |_| false));
        let drain = OtherDrain::of(node, pods, deadline, now).filter(&is_meant)?;
        let remedy = remedy(&drain, session.same_cluster());
        Some(format!("{}\n{remedy}", describe(&drain, [], now)))
    };
    let texts: Vec<String> = nodes.iter().filter_map(lines).collect();
    (!texts.is_empty()).then(|| texts.join("\n"))
}

/// By node, whether each of the pods that have to leave it is terminating.
async fn are_pods_terminating(session: &Session, nodes: &[String]) -> Option<BTreeMap<String, Vec<bool>>> {
    let state = |pod: Pod| {
        let is_terminating = pod.metadata.deletion_timestamp.is_some();
        has_to_leave(&pod).then(|| (pod_fields::node(&pod).to_owned(), is_terminating))
    };
    let mut by_node: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (node, is_terminating) in read::pods_on_as(session, nodes, state).await.ok()? {
        by_node.entry(node).or_default().push(is_terminating);
    }
    Some(by_node)
}

/// As [`report`], for the drains that are under way.
pub(crate) async fn report_under_way(session: &Session, nodes: &[Node], clock: &dyn Clock) -> Option<String> {
    Box::pin(report(
        session,
        nodes,
        |drain| drain.activity.is_draining(),
        clock,
    ))
    .await
}

/// Warns that returning these nodes to service stops no other program's drain. This is not an error, because a drain that the
/// user has just stopped still looks as if it were under way.
pub(crate) async fn warn(session: &Session, nodes: &[Node], clock: &dyn Clock) {
    if let Some(drains) = report_under_way(session, nodes, clock).await {
        note(&format!(
            "Warning: another program may go on evicting pods.\n{drains}"
        ));
    }
}
