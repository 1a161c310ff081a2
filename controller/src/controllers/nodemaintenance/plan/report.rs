//! Builds the messages that describe a drain to people, in a NodeMaintenance's status and in a node's annotation.
//!
//! An *entry* is a step of a drain plan. When maintenances share a node, the one at the earliest entry sets the pace there, and
//! *limits* the others. The messages report that as follows:
//!
//! - A maintenance's message names the older maintenances that limit it. While the maintenance is still at its first entry, the
//!   message also names the younger ones that limit it.
//! - A node's message names all limiting maintenances in two cases: a limited maintenance has already passed an entry, or a
//!   limited maintenance is older than a limiting one.
//! - A node may have nothing left to do at its entry, and only wait to go on. Its message then names the maintenances that hold
//!   up the limiting ones.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use drydock_client::nodemaintenance::OWN_POD;
use drydock_drain::phrases;
use drydock_drain::plan::{DRAIN_LABEL, Exemption, SKIP};
use jiff::Timestamp;

use super::cluster::{Cluster, Maintenance};
use super::entries::NodeProgress;
use super::escalation::IgnoredPodReason;
use super::ids::MaintenanceId;
use super::progress::Progress;
use super::returning::ReturningController;
use super::volumes::DetachWait;
use crate::controllers::nodemaintenance::own_pods::decisions::OwnPodDecision;
use crate::controllers::nodemaintenance::successor::Origin;

/// How many DaemonSets or other controllers a message names.
const MAX_CONTROLLERS_NAMED: usize = 5;
/// How many names `first_names` lists, such as those of nodes, pods or volumes.
const MAX_NAMED: usize = 10;

/// The message of nodes whose pods are gone, during `loadBalancers.delaySeconds`.
fn load_balancer_message() -> String {
    phrases::node_wait("for load balancers")
}

/// The message of nodes whose pods are gone, while a workload controller may still recreate a pod there despite the cordon.
fn settling_message() -> String {
    phrases::node_wait("to see whether evicted pods come back")
}

/// The first `MAX_NAMED` names, separated by commas, and how many more there are.
pub(crate) fn first_names(names: impl IntoIterator<Item: ToString, IntoIter: ExactSizeIterator>) -> String {
    first(MAX_NAMED, names.into_iter())
}

fn first(limit: usize, names: impl ExactSizeIterator<Item: ToString>) -> String {
    let more = names.len().saturating_sub(limit);
    let mut texts: Vec<String> = names.take(limit).map(|name| name.to_string()).collect();
    if more > 0 {
        texts.push(format!("{more} more"));
    }
    texts.join(", ")
}

/// The drain message of a node; empty unless a maintenance drains it.
pub(super) fn node_message(progress: &Progress<'_>, one: NodeProgress<'_>) -> String {
    if one.node.drains.is_empty() {
        return String::new();
    }
    if one.is_drained() {
        return phrases::DRAINED.to_owned();
    }
    if one.awaits_load_balancers().is_some() {
        return load_balancer_message();
    }
    if one.remaining.is_only_settling() {
        return settling_message();
    }
    let limiting = progress.entries.limiting(one.node.id);
    if !one.has_targets() && one.node.unconfirmed.is_none() {
        let awaited = limiting.iter().flat_map(|id| &progress.awaited[*id]);
        return waiting_for(progress.cluster, &awaited.copied().collect());
    }
    let is_limited = one.node.drains.iter().any(|drain| {
        let is_older = limiting.last().is_some_and(|last| drain.id < *last);
        !limiting.contains(&drain.id) && (progress.entries.has_passed_any(drain.id) || is_older)
    });
    limited_by(
        progress.cluster,
        &if is_limited { limiting } else { BTreeSet::new() },
    )
}

/// The drain message of a maintenance.
pub(super) fn maintenance_message(progress: &Progress<'_>, maintenance: &Maintenance<'_>) -> String {
    let (id, nodes) = (maintenance.id, progress.nodes_of(maintenance));
    if !maintenance.skipped_nodes.is_empty() && nodes.iter().all(NodeProgress::is_drained) {
        return "Waiting for confirmation.".to_owned();
    }
    if nodes.is_empty() {
        return "No node is selected.".to_owned();
    }
    if nodes.iter().all(NodeProgress::is_out_of_service) {
        return phrases::DRAINED.to_owned();
    }
    if only_load_balancers_remain(&nodes) {
        return load_balancer_message();
    }
    if only_settling_remains(&nodes) {
        return settling_message();
    }
    if !nodes.iter().any(NodeProgress::has_targets) {
        let mut awaited = progress.awaited[id].clone();
        awaited.remove(&id);
        return waiting_for(progress.cluster, &awaited);
    }
    let current = progress.entries.current(maintenance.as_drain());
    let limiting = nodes
        .iter()
        .filter(|one| current.is_none() || one.reached < current)
        .flat_map(|one| progress.entries.limiting(one.node.id))
        .filter(|other| *other != id && (!progress.entries.has_passed_any(id) || *other < id));
    limited_by(progress.cluster, &limiting.collect())
}

fn only_load_balancers_remain(nodes: &[NodeProgress<'_>]) -> bool {
    nodes.iter().all(NodeProgress::is_vacated) && !nodes.iter().all(NodeProgress::is_drained)
}

fn only_settling_remains(nodes: &[NodeProgress<'_>]) -> bool {
    let mut left = nodes.iter().filter(|one| !one.remaining.is_empty()).peekable();
    left.peek().is_some() && left.all(|one| one.remaining.is_only_settling())
}

fn names(cluster: &Cluster<'_>, maintenances: &BTreeSet<MaintenanceId>) -> String {
    let names = maintenances
        .iter()
        .map(|id| cluster.maintenances[*id].name.as_str());
    names.collect::<Vec<_>>().join(", ")
}

fn limited_by(cluster: &Cluster<'_>, limiting: &BTreeSet<MaintenanceId>) -> String {
    if limiting.is_empty() {
        return "Draining".to_owned();
    }
    format!("Draining (limited by {})", names(cluster, limiting))
}

fn waiting_for(cluster: &Cluster<'_>, awaited: &BTreeSet<MaintenanceId>) -> String {
    if awaited.is_empty() {
        return "Draining".to_owned();
    }
    phrases::node_wait(format!("for {}", names(cluster, awaited)))
}

/// Status, reason and message of the condition `Drained`.
pub(super) fn drained_condition(
    progress: &Progress<'_>,
    maintenance: &Maintenance<'_>,
) -> (&'static str, &'static str, String) {
    let nodes = progress.nodes_of(maintenance);
    let (status, reason, summary) = summarize(maintenance, &nodes);
    let detach = nodes
        .iter()
        .find_map(|one| Some(describe_detach(&one.node.name, one.remaining.detach.as_ref()?)));
    let unconfirmed = nodes.iter().find_map(|one| {
        let (name, cause) = (&one.node.name, one.node.unconfirmed.as_ref()?);
        Some(format!(
            "The drain waits to confirm the state of node {name}: {cause}."
        ))
    });
    let returning = describe_all_returning(&nodes, progress.timer.now).map(|text| format!("{text}."));
    let staying: Vec<String> = describe_tolerant(&nodes)
        .into_iter()
        .chain(describe_excluded(&nodes))
        .chain(describe_own(progress.cluster, &nodes))
        .collect();
    let staying = (!staying.is_empty()).then(|| format!("Left alone: {}.", staying.join("; ")));
    let sentences = [
        Some(summary),
        detach,
        unconfirmed,
        returning,
        staying,
        describe_left_out(maintenance),
    ];
    (
        status,
        reason,
        sentences.into_iter().flatten().collect::<Vec<_>>().join(" "),
    )
}

fn summarize(
    maintenance: &Maintenance<'_>,
    nodes: &[NodeProgress<'_>],
) -> (&'static str, &'static str, String) {
    if !maintenance.skipped_nodes.is_empty() {
        let names = first_names(maintenance.skipped_nodes.keys());
        return (
            "False",
            "NodesSkipped",
            format!("Selected nodes are not drained: {names}."),
        );
    }
    if nodes.is_empty() {
        return ("False", "NoNodes", "No node is selected.".to_owned());
    }
    if !nodes.iter().all(NodeProgress::is_out_of_service) {
        let is_detaching =
            |one: &NodeProgress<'_>| one.remaining.detach.iter().any(|detach| !detach.has_timed_out);
        let message: &str = if only_load_balancers_remain(nodes) {
            &load_balancer_message()
        } else if only_settling_remains(nodes) {
            &settling_message()
        } else if nodes.iter().all(|one| one.remaining.is_empty()) {
            if nodes.iter().all(|one| one.node.is_unschedulable) {
                "The controller sees no pods to evict on the selected nodes."
            } else {
                "Selected nodes are not cordoned."
            }
        } else if nodes
            .iter()
            .all(|one| one.remaining.is_empty() || is_detaching(one))
        {
            "Waiting for volumes to detach."
        } else {
            "Pods that the drain must remove are still on the selected nodes."
        };
        return ("False", "Draining", message.to_owned());
    }
    let static_pods: usize = nodes.iter().map(|one| one.remaining.static_pods).sum();
    let message = if static_pods > 0 {
        format!(
            "All targeted pods are gone, except static pods ({static_pods} in total), which only the kubelet can stop."
        )
    } else {
        "All targeted pods are gone from all selected nodes.".to_owned()
    };
    ("True", "Drained", message)
}

pub(super) fn describe_detach(node: &str, detach: &DetachWait<'_>) -> String {
    match detach.attached {
        Ok(volumes) => format!(
            "Volumes are still attached to node {node}: {}.",
            first_names(volumes)
        ),
        Err(cause) => format!("It is unknown whether volumes are still attached to node {node}: {cause}"),
    }
}

/// Describes the pods that the drain excludes or no longer waits for, with one text for each cause.
fn describe_excluded(nodes: &[NodeProgress<'_>]) -> Vec<String> {
    let mut texts = Vec::new();
    let skipped = format!("pods that the plan leaves out by {DRAIN_LABEL}={SKIP}");
    for (exemption, what) in [
        (Exemption::Skipped, skipped.as_str()),
        (Exemption::NotSelected, "pods that do not match the podSelector"),
        (
            Exemption::Ignored,
            "DaemonSet or static pods (daemonSetPods: Ignore)",
        ),
        (
            Exemption::EmptyDir,
            "DaemonSet pods with emptyDir data (emptyDirPods)",
        ),
    ] {
        let count: usize = nodes
            .iter()
            .filter_map(|one| one.remaining.excluded.get(&exemption))
            .sum();
        texts.extend((count > 0).then(|| format!("{count} {what}")));
    }
    for (reason, what) in [
        (IgnoredPodReason::Terminating, "pods that are still terminating"),
        (
            IgnoredPodReason::BudgetNotComputable,
            "DaemonSet pods whose PDB cannot be computed",
        ),
    ] {
        let pods = nodes
            .iter()
            .flat_map(|one| &one.remaining.ignored)
            .filter(|one| one.1 == reason);
        let mut names: Vec<_> = pods
            .map(|(pod, _)| format!("{}/{}", pod.namespace, pod.name))
            .collect();
        names.sort_unstable();
        texts.extend((!names.is_empty()).then(|| format!("{what}: {}", first_names(&names))));
    }
    texts
}

/// Describes Drydock's own pods that stay on the nodes; `None` if there are none.
fn describe_own(cluster: &Cluster<'_>, nodes: &[NodeProgress<'_>]) -> Option<String> {
    let decisions = nodes.iter().flat_map(|one| &one.remaining.own.decisions);
    let staying = decisions.filter(|(_, decision)| matches!(decision, OwnPodDecision::Stay(_)));
    let mut names: Vec<&str> = staying.map(|(pod, _)| cluster.pods[*pod].name.as_str()).collect();
    names.sort_unstable();
    (!names.is_empty()).then(|| format!("pods that Drydock needs ({OWN_POD}): {}", first_names(&names)))
}

/// Names the nodes that the selector lists, but that are newer than the maintenance; `None` if there are none.
pub(super) fn describe_left_out(maintenance: &Maintenance<'_>) -> Option<String> {
    let names = &maintenance.left_out_nodes;
    (!names.is_empty()).then(|| {
        format!(
            "Not selected, because they were created after the maintenance started: {}.",
            first_names(names)
        )
    })
}

/// Names the nodes that the maintenance's stored status lists, but that are gone or no longer selected; `None` if there are none.
pub(super) fn describe_vanished(cluster: &Cluster<'_>, maintenance: &Maintenance<'_>) -> Option<String> {
    let nodes = maintenance.nodes.iter();
    let selected: HashSet<&str> = nodes.map(|node| cluster.nodes[*node].name.as_str()).collect();
    let listed = maintenance.status.node_statuses.iter();
    let vanished: Vec<&str> = listed
        .map(|status| status.node_ref.name.as_str())
        .filter(|name| !selected.contains(name) && !maintenance.skipped_nodes.contains_key(*name))
        .collect();
    (!vanished.is_empty()).then(|| first_names(&vanished))
}

/// Describes how many pods stay because they tolerate the drain taint, and names their DaemonSets; `None` if there are none.
pub(super) fn describe_tolerant(nodes: &[NodeProgress<'_>]) -> Option<String> {
    let mut counts: BTreeMap<(&str, &str), usize> = BTreeMap::new();
    for (daemon_set, count) in nodes.iter().flat_map(|one| &one.remaining.tolerant_daemon_sets) {
        *counts.entry(*daemon_set).or_insert(0) += count;
    }
    let total: usize = counts.values().sum();
    let names = counts
        .iter()
        .map(|((namespace, name), count)| format!("{namespace}/{name} ({count})"));
    let names = first(MAX_CONTROLLERS_NAMED, names);
    (total > 0)
        .then(|| format!("{total} pods of DaemonSets that tolerate the drain taint (DaemonSetPod): {names}"))
}

/// Describes the controllers that block the drain by recreating their pods on its nodes; `None` if there are none.
pub(super) fn describe_all_returning(nodes: &[NodeProgress<'_>], now: Timestamp) -> Option<String> {
    let all = nodes.iter().flat_map(|one| one.remaining.returning.values());
    let blocking: Vec<_> = all.filter(|controller| controller.is_blocking()).collect();
    let texts = blocking
        .iter()
        .map(|controller| describe_returning(controller, now));
    (!blocking.is_empty()).then(|| first(MAX_CONTROLLERS_NAMED, texts))
}

/// Describes which controller has recreated its pod on which node, how often, and when the pod is evicted again.
pub(super) fn describe_returning(controller: &ReturningController<'_>, now: Timestamp) -> String {
    let Origin {
        node,
        kind,
        name,
        deployment,
        cause,
        ..
    } = &controller.last.origin;
    let (kind, name) = deployment
        .as_ref()
        .map_or((kind.as_str(), name), |name| ("Deployment", name));
    let cause = cause.as_ref().map_or_default(|cause| format!(": {cause}"));
    let (namespace, count) = (&controller.last.namespace, controller.recreations);
    let again = controller.backoff_end().filter(|until| *until > now);
    let again = again.map(|until| format!("; its eviction is requested again at {until}"));
    format!(
        "{kind} {namespace}/{name} has come back to node {node} {count} times (ComesBack){cause}{}",
        again.unwrap_or_default()
    )
}
