//! Plans for Drydock's own pods on a node that is being drained. They are normally evicted after the other pods of type `Default`
//! (neither DaemonSet nor static pods), and before the node's DaemonSet pods. An *entry* is a step of the drain plan.

use std::collections::BTreeMap;

use drydock_client::nodemaintenance::PodType;
use drydock_drain::plan::{PlanPosition, TargetedFrom};

use super::cluster::{Node, Pod};
use super::escalation::ignored;
use super::ids::PodId;
use super::timer::Timer;
use crate::controllers::nodemaintenance::model::ClusterState;
use crate::controllers::nodemaintenance::own_pods::decisions::OwnPodDecision;

/// Drydock's own pods on one node.
#[derive(Debug, Default)]
pub(super) struct OwnPods {
    pub(super) decisions: BTreeMap<PodId, OwnPodDecision>,
    /// Whether a pod that Drydock needs may soon be recreated on this node. This is assumed if the node was drained with one of
    /// Drydock's pods still on it, and `OwnPodDecisions::is_recovering` is true.
    is_recreated: bool,
}

impl OwnPods {
    pub(super) fn of(state: &ClusterState, node: &Node<'_>, timer: &Timer) -> Self {
        let decisions = node
            .pods
            .iter()
            .filter_map(|pod| Some((pod.id, decide(state, node, *pod, timer)?)));
        let kept_one = node
            .record
            .as_ref()
            .is_some_and(|record| record.has_own_pods && record.is_drained());
        Self {
            decisions: decisions.collect(),
            is_recreated: kept_one && state.own_pods.is_recovering,
        }
    }

    /// Whether `decisions` has a pod, or one of Drydock's pods may soon be recreated on the node. Such a pod may need the node's
    /// DaemonSet pods, so the drain does not evict those meanwhile.
    pub(super) fn any(&self) -> bool {
        self.is_recreated || !self.decisions.is_empty()
    }

    /// Whether a pod of Drydock stays on the node, or may soon be recreated there. The DaemonSet pods then stay too, and do not
    /// keep the node from being `Drained`.
    pub(super) fn any_stays(&self) -> bool {
        self.is_recreated
            || self
                .decisions
                .values()
                .any(|decision| matches!(decision, OwnPodDecision::Stay(_)))
    }
}

/// Decides whether one of Drydock's own `Default` pods is evicted, waits or stays.
///
/// `None` for any other pod, and if no maintenance drains the node. Also `None` once the pod has ended, or the drain has stopped
/// waiting for it to terminate.
fn decide<'a>(state: &ClusterState, node: &Node<'a>, pod: Pod<'a>, timer: &Timer) -> Option<OwnPodDecision> {
    let decision = state.own_pods.of(&pod.namespace, &pod.labels, &pod.uid)?;
    if !pod.profile().is(&PodType::Default)
        || pod.is_terminal
        || node.drains.is_empty()
        || ignored(node, pod, timer).is_some()
    {
        return None;
    }
    if node.targeted_from(pod).is_none() {
        return Some(OwnPodDecision::Stay("the drain does not select it".to_owned()));
    }
    let came_back = pod.comes_back.is_some()
        && node.drain_start.is_some()
        && pod.created >= node.drain_start
        && !pod.is_requested();
    if came_back && !precedes_cordon(node, pod) && !matches!(decision, OwnPodDecision::Stay(_)) {
        return Some(OwnPodDecision::Stay(
            "it was scheduled to this node despite the cordon, as its replacement would be".to_owned(),
        ));
    }
    Some(decision)
}

/// The last entry for `Default` pods, which every drain plan has. The drain waits for Drydock's own pods at this entry, whatever
/// their priority, so that they delay no earlier entry.
pub(super) fn last_default_entry() -> TargetedFrom {
    TargetedFrom::Level(PlanPosition {
        priority: i32::MAX,
        is_unselective: true,
        ..PlanPosition::default()
    })
}

/// Drydock's unfinished pods on the node, sorted by UID.
pub(super) fn running<'a>(state: &ClusterState, node: &Node<'a>) -> Vec<Pod<'a>> {
    let is_own =
        |pod: &Pod<'_>| !pod.is_terminal && state.own_pods.scope.contains(&pod.namespace, &pod.labels);
    let mut own: Vec<_> = node.pods.iter().copied().filter(is_own).collect();
    own.sort_by(|a, b| a.uid.cmp(&b.uid));
    own
}

/// Whether this pod of Drydock was already on its node when a maintenance first cordoned the node. Call it only for a pod that
/// can bypass a cordon, because the node's annotation records the answer only for those pods.
///
/// The drain's start time cannot answer the question: a node can begin to match the maintenance's node selector long after the
/// drain began.
pub(super) fn precedes_cordon(node: &Node<'_>, pod: Pod<'_>) -> bool {
    let record = node.record.as_ref();
    record.is_none_or(|record| record.own_pods_before.contains(&pod.uid))
}
