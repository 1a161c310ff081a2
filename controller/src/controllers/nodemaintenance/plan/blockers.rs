//! Computes a NodeMaintenance's `status.blockers`, such as targeted pods that cannot be evicted, attached volumes, and
//! controllers that keep recreating their pods on the node.
//!
//! A pod is *targeted* once the drain plan has reached it. A *request* is an EvictionRequest. If there are too many blockers, the
//! status normally keeps the oldest. Blockers carry no count of eviction attempts, so that the status does not change with each
//! retry.

use std::borrow::Cow;
use std::collections::HashSet;

use drydock_client::nodemaintenance::{
    Blocker, MAX_BLOCKER_MESSAGE_BYTES, MAX_BLOCKERS, OWN_POD, OWN_POD_WAITING, RELEASED,
    RELEASED_ANNOTATION, RESTORED, RESTORED_ANNOTATION,
};
use drydock_client::reason::Reason;
use jiff::Timestamp;

use super::cluster::{Maintenance, Pod};
use super::entries::NodeProgress;
use super::escalation::{IgnoredPodReason, ignored};
use super::ids::{ByNode, NodeId};
use super::progress::Progress;
use super::report;
use super::targets::ProtectionReason;
use super::timer::Timer;
use crate::controllers::nodemaintenance::model::{
    ClusterState, RequestFacts, RequestObstacle, RequestState, SkippedNodeReason, StaticPods,
};
use crate::controllers::nodemaintenance::own_pods::decisions::OwnPodDecision;
use crate::controllers::nodemaintenance::replacement::STUCK_AFTER;
use crate::runtime::conditions::whole_seconds;

/// The reason of a blocker for a request that is stuck in deletion, names the wrong pod, or has finished while its pod still
/// exists.
const OBSTRUCTED: &str = Reason::RequestObstructed.as_str();
/// The reason of the blocker for a maintenance that selects no node.
const NO_NODE_SELECTED: &str = Reason::NoNodeSelected.as_str();

/// What blocks the drain of a node. The derived `Ord` puts the oldest blocker first.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct NodeBlocker<'a> {
    since: Timestamp,
    node: &'a str,
    namespace: &'a str,
    pod: &'a str,
    request: &'a str,
    reason: &'a str,
    message: Cow<'a, str>,
}

/// A blocker's start time, reason and message.
type BlockerCause<'a> = (Timestamp, &'a str, Cow<'a, str>);

impl<'a> NodeBlocker<'a> {
    fn new(node: &'a str, pod: Option<Pod<'a>>, (since, reason, message): BlockerCause<'a>) -> Self {
        Self {
            since,
            node,
            namespace: pod.map_or("", |pod| &pod.facts.namespace),
            pod: pod.map_or("", |pod| &pod.facts.name),
            request: pod
                .filter(|pod| pod.request.is_some())
                .map_or("", |pod| &pod.facts.uid),
            reason,
            message,
        }
    }
}

/// The blockers of all nodes.
pub(super) type Blockers<'a> = ByNode<Vec<NodeBlocker<'a>>>;

/// `written` has the positions of the pods whose requests the plan writes.
pub(super) fn find<'a>(progress: &'a Progress<'a>, written: &HashSet<usize>) -> Blockers<'a> {
    progress
        .cluster
        .nodes
        .map(|node| of_node(progress, progress.node(node.id), written))
}

fn of_node<'a>(
    progress: &Progress<'a>,
    one: NodeProgress<'a>,
    written: &HashSet<usize>,
) -> Vec<NodeBlocker<'a>> {
    let name = one.node.facts.name.as_str();
    let mut blockers = Vec::new();
    for &pod in &one.node.pods {
        // A rejected write comes first: it may be the escalation or the withdrawal that would end the pod's other blocker.
        let rejected = progress.cluster.state.rejected.requests.get(&pod.uid);
        let rejected = rejected.filter(|_| written.contains(&pod.position));
        let cause = rejected.map(of_obstacle).or_else(|| of_pod(progress, one, pod));
        blockers.extend(cause.map(|cause| NodeBlocker::new(name, Some(pod), cause)));
    }
    if let Some(detach) = one
        .remaining
        .detach
        .as_ref()
        .filter(|detach| !detach.has_timed_out)
    {
        let message = report::describe_detach(name, detach);
        let cause = (detach.since, Reason::VolumeAttached.as_str(), message.into());
        blockers.push(NodeBlocker::new(name, None, cause));
    }
    if let Some((exclusion, until)) = one.remaining.exclusion.zip(one.awaits_load_balancers()) {
        let message = format!(
            "The pods of node {name} are gone. Load balancers have until {until} to stop sending traffic to it."
        );
        let cause = (exclusion.since, Reason::LoadBalancer.as_str(), message.into());
        blockers.push(NodeBlocker::new(name, None, cause));
    }
    for controller in one.remaining.returning.values().filter(|one| one.is_blocking()) {
        let message = report::describe_returning(controller, progress.timer.now);
        let cause = (
            controller.first_requested_at,
            Reason::ComesBack.as_str(),
            message.into(),
        );
        blockers.push(NodeBlocker {
            namespace: &controller.last.namespace,
            ..NodeBlocker::new(name, controller.present, cause)
        });
    }
    blockers
}

fn of_pod<'a>(progress: &Progress<'a>, one: NodeProgress<'a>, pod: Pod<'a>) -> Option<BlockerCause<'a>> {
    let (node, timer) = (one.node, progress.timer);
    if let Some(protected) = progress.targets.protected.get(&pod.id) {
        // Use the current time if the drain's start is missing, as it is in the first plan of a drain.
        let start = node.drain_start.unwrap_or(timer.now);
        let since = pod.created.map_or(start, |created| created.max(start));
        Some(of_protected(pod, *protected, since))
    } else if progress.is_targeted(pod) {
        let cause = of_targeted(progress.cluster.state, pod, timer);
        cause.filter(|_| ignored(node, pod, timer) != Some(IgnoredPodReason::Terminating))
    } else if node.drains.is_empty() {
        of_forbidden_cancellation(pod)
    } else {
        let decision = one.remaining.own.decisions.get(&pod.id)?;
        // While a pod of Drydock is on the node, the drain does not evict the node's DaemonSet pods. So report the pod if the
        // drain selects either the pod itself or one of those DaemonSet pods.
        let matters = node.targeted_from(pod).is_some() || one.remaining.keeps_daemon_set_pods;
        of_own_pod(decision, node.drain_start.unwrap_or(timer.now)).filter(|_| matters)
    }
}

fn of_protected<'a>(pod: Pod<'_>, protected: ProtectionReason<'a>, since: Timestamp) -> BlockerCause<'a> {
    match protected {
        ProtectionReason::ByOption(protection, maintenance) => {
            let rules = &maintenance.rules;
            let loss = protection.describe(&rules.spec, &pod.profile(), &pod.lift);
            let advice = protection.advise(rules.options_owner(&maintenance.name));
            (
                since,
                protection.reason().as_str(),
                format!("{loss} {advice}").into(),
            )
        }
        ProtectionReason::Finishing(wait) => (since, wait.reason().as_str(), wait.describe().into()),
        ProtectionReason::GroupUnknown(cause) => (since, Reason::PodGroup.as_str(), cause.into()),
        ProtectionReason::GroupMember { group, member } => {
            let message = format!(
                "PodGroup {group} can only be disrupted together, and the drain's options do not allow \
                 the eviction of its pod {member}."
            );
            (since, Reason::PodGroup.as_str(), message.into())
        }
    }
}

/// The blocker for a request that cannot be withdrawn.
fn of_forbidden_cancellation(pod: Pod<'_>) -> Option<BlockerCause<'static>> {
    let request = pod
        .request
        .filter(|request| pod.is_requested() && request.is_cancellation_forbidden)?;
    let message = "The eviction cannot be canceled: a hook's Job is running, or an interceptor forbids cancellation. \
     The maintenance ends when the eviction can be canceled, or when the pod is gone.";
    Some((
        request.created,
        Reason::CancellationForbidden.as_str(),
        message.into(),
    ))
}

/// Why one of Drydock's own pods is not evicted.
fn of_own_pod(decision: &OwnPodDecision, since: Timestamp) -> Option<BlockerCause<'static>> {
    let (reason, message) = match decision {
        OwnPodDecision::Stay(cause) => (
            OWN_POD,
            format!(
                "Drydock needs this pod, and {cause}. The drain evicts neither this pod nor the node's DaemonSet pods."
            ),
        ),
        OwnPodDecision::Wait(Some(replica)) => (
            OWN_POD_WAITING,
            format!("Drydock needs this pod until replica {replica} is ready or has been replaced."),
        ),
        OwnPodDecision::Wait(None) | OwnPodDecision::Evict(_) => return None,
    };
    Some((since, reason, message.into()))
}

/// The blockers of a draining maintenance, the oldest first. If there are too many, those from `of_skipped_nodes` take
/// precedence, because only a user can resolve them.
pub(super) fn of_drain(
    progress: &Progress<'_>,
    blockers: &Blockers<'_>,
    maintenance: &Maintenance<'_>,
) -> Vec<Blocker> {
    if maintenance.nodes.is_empty() && maintenance.skipped_nodes.is_empty() {
        return vec![no_node_selected(progress, maintenance)];
    }
    let mut all = of_skipped_nodes(maintenance, progress.timer.now);
    all.extend(oldest(blockers, maintenance.nodes.iter().copied()));
    all.truncate(MAX_BLOCKERS);
    all.sort_by_key(|blocker| blocker.since.clone());
    all
}

/// The blocker of a maintenance that selects no node. Its message names the nodes that were selected before, if any.
fn no_node_selected(progress: &Progress<'_>, maintenance: &Maintenance<'_>) -> Blocker {
    let mut known = maintenance.status.blockers.iter();
    let known = known.find(|known| known.reason == NO_NODE_SELECTED);
    let left_out = report::describe_left_out(maintenance);
    if let Some(known) = known.filter(|_| left_out.is_none() && maintenance.status.left_out_nodes.is_empty())
    {
        return known.clone();
    }
    let now = progress.timer.now;
    let vanished = report::describe_vanished(progress.cluster, maintenance);
    let since = maintenance
        .drain_start()
        .filter(|_| vanished.is_none())
        .unwrap_or(now);
    let since = known
        .and_then(|known| known.since.as_ref())
        .map_or(since, |known| known.0);
    let message = match (left_out, vanished) {
        (Some(left_out), _) => format!("No node is selected. {left_out}"),
        (None, Some(names)) => format!("No node is selected any more. Selected before: {names}."),
        (None, None) => "No node is selected.".to_owned(),
    };
    Blocker {
        reason: NO_NODE_SELECTED.to_owned(),
        message,
        since: Some(whole_seconds(since)),
        ..Blocker::default()
    }
}

/// A blocker for each node that the maintenance selects but must leave alone. Either the maintenance was restored from a backup,
/// or a user has released the node by force.
pub(super) fn of_skipped_nodes(maintenance: &Maintenance<'_>, now: Timestamp) -> Vec<Blocker> {
    let name = &maintenance.name;
    let blocker = |(node, why): (&String, &SkippedNodeReason)| {
        let (reason, message) = match why {
            SkippedNodeReason::Restored => (
                RESTORED,
                format!(
                    "The maintenance was restored from a backup, and node {node} has no record of it. \
                     Complete the maintenance, or confirm that it should continue: kubectl annotate \
                     nodemaintenance {name} {RESTORED_ANNOTATION}-"
                ),
            ),
            SkippedNodeReason::Released => (
                RELEASED,
                format!(
                    "Node {node} was released by force. Complete the maintenance, or put the node under \
                     maintenance again: kubectl annotate node {node} {RELEASED_ANNOTATION}-"
                ),
            ),
        };
        let mut known = maintenance.status.blockers.iter();
        let known = known.find(|known| known.node == *node && known.reason == reason);
        Blocker {
            node: node.clone(),
            reason: reason.to_owned(),
            message,
            since: known.map_or(Some(whole_seconds(now)), |known| known.since.clone()),
            ..Blocker::default()
        }
    };
    maintenance
        .skipped_nodes
        .iter()
        .take(MAX_BLOCKERS)
        .map(blocker)
        .collect()
}

/// Why a targeted pod is not evicted; `None` if there is no blocker to report.
fn of_targeted<'a>(state: &'a ClusterState, pod: Pod<'a>, timer: &Timer) -> Option<BlockerCause<'a>> {
    if state.is_unstoppable_static_pod(&pod) {
        let message = Cow::Borrowed("This is a static pod, which only the kubelet of its node can stop.");
        // A static pod that no node agent will stop is a blocker only with `--static-pods=required`. The blocker begins when the
        // pod's request was created, or else when its namespace was deleted. Without either time, report no blocker.
        let since = pod
            .request
            .map(|request| request.created)
            .or(pod.namespace_deleted);
        return since
            .filter(|_| state.static_pods == StaticPods::Required)
            .map(|since| (since, Reason::StaticPod.as_str(), message));
    }
    let found = pod.request.and_then(|request| of_request(pod, request, timer));
    let terminating = || {
        let message = Cow::Borrowed(
            "The pod's namespace is being deleted. The drain waits until Kubernetes deletes the pod too.",
        );
        pod.namespace_deleted
            .map(|since| (since, Reason::NamespaceTerminating.as_str(), message))
    };
    found.or_else(terminating)
}

/// Why the request has not evicted its pod.
fn of_request<'a>(pod: Pod<'_>, request: &'a RequestFacts, timer: &Timer) -> Option<BlockerCause<'a>> {
    if let Some(deletion) = &request.deletion {
        let is_late = timer.has_passed(deletion.since, STUCK_AFTER);
        let message = format!(
            "The deletion of the pod's eviction request is blocked by finalizers: {}.",
            deletion.finalizers.join(", ")
        );
        return is_late.then_some((deletion.since, OBSTRUCTED, Cow::Owned(message)));
    }
    if let Some(other) = &request.other_pod {
        let message = format!(
            "The eviction request has the UID of pod {}, but the name of pod {other}.",
            pod.name
        );
        let since = request.ended.unwrap_or(request.created);
        return Some((since, OBSTRUCTED, Cow::Owned(message)));
    }
    match (request.state, &request.obstacle) {
        // Do not report a pod's first canceled request, because the planner replaces it with a new request. A request with the
        // cancellation policy `Forbid` cannot be replaced, so it is reported.
        (RequestState::Canceled, _) if request.replaced == 0 && !request.is_cancellation_forbidden => None,
        (_, Some(obstacle)) => Some(of_obstacle(obstacle)),
        (RequestState::Evicted, None) => {
            let since = request.ended?;
            let message = Cow::Borrowed("The eviction request is finished, but its pod is still there.");
            timer
                .has_passed(since, STUCK_AFTER)
                .then_some((since, OBSTRUCTED, message))
        }
        _ => None,
    }
}

fn of_obstacle(obstacle: &RequestObstacle) -> BlockerCause<'_> {
    (
        obstacle.since,
        obstacle.reason.as_str(),
        Cow::Borrowed(obstacle.message.as_str()),
    )
}

/// The oldest blockers of these nodes, as the API shows them.
pub(super) fn oldest(blockers: &Blockers<'_>, nodes: impl Iterator<Item = NodeId>) -> Vec<Blocker> {
    let mut found: Vec<&NodeBlocker<'_>> = nodes.flat_map(|node| &blockers[node]).collect();
    found.sort();
    found.into_iter().take(MAX_BLOCKERS).map(Blocker::from).collect()
}

/// The blocker for a rejected write that concerns no pod.
pub(super) fn blocker_of(node: &str, obstacle: &RequestObstacle) -> Blocker {
    Blocker::from(&NodeBlocker::new(node, None, of_obstacle(obstacle)))
}

impl From<&NodeBlocker<'_>> for Blocker {
    fn from(blocker: &NodeBlocker<'_>) -> Self {
        let end = blocker.message.floor_char_boundary(MAX_BLOCKER_MESSAGE_BYTES);
        Self {
            node: blocker.node.to_owned(),
            namespace: blocker.namespace.to_owned(),
            pod: blocker.pod.to_owned(),
            request: blocker.request.to_owned(),
            reason: blocker.reason.to_owned(),
            message: blocker.message.get(..end).unwrap_or_default().to_owned(),
            since: Some(whole_seconds(blocker.since)),
        }
    }
}
