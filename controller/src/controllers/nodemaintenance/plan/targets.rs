//! Finds the pods that are to be evicted now, and those that block the drain instead.
//!
//! A drain plan is a list of *entries*, which a node passes in order. A pod is *targeted* once its node has reached the pod's
//! entry. *Default* pods are those that are neither DaemonSet pods nor static pods.

use std::collections::{BTreeMap, BTreeSet};

use drydock_client::nodemaintenance::PodType;
use drydock_client::reason::Reason;
use drydock_drain::plan::{CompletionWait, Protection};

use super::cluster::{Cluster, Node, Pod};
use super::entries::EntryProgress;
use super::ids::{ByNode, ByPod, NodeId, PodId};
use super::remaining::Remaining;
use super::timer::Timer;
use super::waits;
use crate::controllers::nodemaintenance::model::Maintenance;
use crate::controllers::nodemaintenance::own_pods::decisions::OwnPodDecision;

/// Why a pod blocks the drain instead of being evicted.
#[derive(Debug, Clone, Copy)]
pub(super) enum ProtectionReason<'a> {
    /// An option of a maintenance, such as `emptyDirPods`, forbids the eviction.
    ByOption(Protection, &'a Maintenance),
    /// The drain waits for the pod to finish.
    Finishing(CompletionWait),
    /// It is unknown whether the pod's `PodGroup` can only be disrupted as a whole. The string says why.
    GroupUnknown(&'a str),
    /// The pod's group can only be disrupted as a whole, and `member` must not be evicted.
    GroupMember { group: &'a str, member: &'a str },
}

#[derive(Debug)]
pub(super) struct Targets<'a> {
    /// For each pod, whether it is targeted. Drydock's own pods, and the members of a `PodGroup` that is evicted as a whole, are
    /// targeted by rules of their own.
    pub(super) is_targeted: ByPod<bool>,
    pub(super) protected: BTreeMap<PodId, ProtectionReason<'a>>,
    /// The nodes with a pod that an option protects. No eviction starts there: the node cannot be drained, and a workload that
    /// can run only on that node would stay down for as long as the drain is blocked.
    pub(super) held_nodes: BTreeSet<NodeId>,
}

impl<'a> Targets<'a> {
    pub(super) fn find(
        cluster: &Cluster<'a>,
        remaining: &ByNode<Remaining<'a>>,
        entries: &EntryProgress<'_>,
        timer: &Timer,
    ) -> Self {
        let mut is_targeted = cluster.pods.map(|_| false);
        let mut protected = BTreeMap::new();
        for node in cluster.nodes.iter() {
            let Remaining {
                planned, deferred, ..
            } = &remaining[node.id];
            for (pod, from) in planned {
                is_targeted[pod.id] = from.is_reached(entries.reached(node.id));
            }
            let taken = planned.iter().map(|(pod, _)| pod).chain(deferred);
            protected.extend(taken.filter_map(|pod| Some((pod.id, protection(node, *pod, timer)?))));
        }
        for pod in due_own_pods(cluster, remaining, &is_targeted) {
            is_targeted[pod] = true;
        }
        let by_option = protected
            .iter()
            .filter(|(_, why)| matches!(why, ProtectionReason::ByOption(..)));
        let held_nodes: BTreeSet<NodeId> = by_option.map(|(pod, _)| cluster.pods[*pod].node).collect();
        for pod in held_nodes.iter().flat_map(|node| &cluster.nodes[*node].pods) {
            is_targeted[pod.id] &= pod.is_requested();
        }
        Self {
            is_targeted,
            protected,
            held_nodes,
        }
    }
}

/// Why the pod must not be evicted now.
fn protection<'a>(node: &Node<'a>, pod: Pod<'_>, timer: &Timer) -> Option<ProtectionReason<'a>> {
    node.protector(pod)
        .map(|(maintenance, protection)| ProtectionReason::ByOption(protection, maintenance))
        .or_else(|| waits::of(node, pod, timer).map(ProtectionReason::Finishing))
}

/// The state of a node's Default pods other than Drydock's own.
#[derive(Debug, Clone, Copy, Default)]
struct OtherDefaultPods {
    are_leaving: bool,
    are_blocked_by_budget: bool,
    await_later_entry: bool,
}

impl OtherDefaultPods {
    fn of(node: &Node<'_>, remaining: &Remaining<'_>, is_targeted: &ByPod<bool>) -> Self {
        let mut others = Self {
            are_leaving: node.unconfirmed.is_some(),
            ..Self::default()
        };
        let ignored: BTreeSet<PodId> = remaining.ignored.iter().map(|(pod, _)| pod.id).collect();
        let pods = remaining.planned.iter().map(|(pod, _)| pod);
        for pod in pods.filter(|pod| pod.profile().is(&PodType::Default) && !ignored.contains(&pod.id)) {
            let obstacle = pod.request.and_then(|request| request.obstacle.as_ref());
            if !is_targeted[pod.id] {
                others.await_later_entry = true;
            } else if obstacle.is_some_and(|one| Reason::is_by_budget(&one.reason)) {
                others.are_blocked_by_budget = true;
            } else {
                others.are_leaving = true;
            }
        }
        others
    }
}

/// Drydock's own pods to evict now, one replica at a time.
///
/// Such a pod waits for the other Default pods on its node, and for the targeted Default pods on the other nodes of the same
/// maintenances. It does not wait for pods that a PDB blocks, nor for the later entries that those pods hold up.
fn due_own_pods(
    cluster: &Cluster<'_>,
    remaining: &ByNode<Remaining<'_>>,
    is_targeted: &ByPod<bool>,
) -> Vec<PodId> {
    let decisions: BTreeMap<&PodId, &OwnPodDecision> =
        remaining.iter().flat_map(|node| &node.own.decisions).collect();
    if decisions.is_empty() {
        return Vec::new();
    }
    let others = cluster
        .nodes
        .map(|node| OtherDefaultPods::of(node, &remaining[node.id], is_targeted));
    // Do not wait for pods that a PDB blocks, nor for the later entries that those pods hold up. Waiting could deadlock: the PDB
    // of a storage pod may block until drydock-apiserver's volume has left the node.
    let may_evict = |node: NodeId| {
        let drains = cluster.nodes[node].drains.iter();
        let nodes = drains.flat_map(|drain| &cluster.maintenances[drain.id].nodes);
        let mut all = nodes.map(|node| others[*node]);
        !all.clone().any(|one| one.are_leaving)
            && (!others[node].await_later_entry || all.any(|one| one.are_blocked_by_budget))
    };
    let mut due = Vec::new();
    let mut waiting_replicas = BTreeSet::new();
    for (id, decision) in decisions {
        let (OwnPodDecision::Evict(replicas), pod) = (decision, cluster.pods[*id]) else {
            continue;
        };
        if pod.is_requested() {
            due.push(pod.id);
        } else if may_evict(pod.node) && !waiting_replicas.contains(&pod.facts.uid) {
            due.push(pod.id);
            waiting_replicas.extend(replicas);
        }
    }
    due
}
