//! When Drydock's own pods are evicted: after the other Default pods, one replica at a time, before the node's DaemonSet pods.

use std::collections::{BTreeMap, BTreeSet};

use drydock_client::nodemaintenance::PodType;
use drydock_client::reason::Reason;
use drydock_drain::plan::{PlanPosition, TargetedFrom};
use jiff::Timestamp;

use crate::controllers::nodemaintenance::model::{ClusterState, PodFacts};
use crate::controllers::nodemaintenance::own_pods::fates::Fate;

/// The last Default entry, which every plan has. An own pod holds up no earlier one, whatever its priority.
pub(super) fn last_default_entry() -> TargetedFrom {
    TargetedFrom::Level(PlanPosition {
        priority: i32::MAX,
        is_unselective: true,
        ..PlanPosition::default()
    })
}

fn is_default(pod: &PodFacts) -> bool {
    Some(pod.pod_type) == PodType::Default.rank()
}

pub(super) fn is_requested(state: &ClusterState, pod: &PodFacts) -> bool {
    state
        .requests
        .get(&pod.uid)
        .is_some_and(|request| request.is_active_for_maintenance())
}

/// The own pods that have not finished, by node, in the order of their UIDs.
pub(super) fn by_node(state: &ClusterState) -> BTreeMap<usize, Vec<&PodFacts>> {
    let is_own =
        |pod: &&PodFacts| !pod.is_terminal && state.own_pods.scope.contains(&pod.namespace, &pod.labels);
    let mut own: Vec<_> = state.pods.iter().filter(is_own).collect();
    own.sort_by(|a, b| a.uid.cmp(&b.uid));
    let mut nodes: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for pod in own {
        nodes.entry(pod.node).or_default().push(pod);
    }
    nodes
}

/// Whether the pod was there when its node was cordoned. With a label selector, that can be long after the drain began.
pub(super) fn precedes_cordon(state: &ClusterState, pod: &PodFacts) -> bool {
    let record = state.nodes.get(pod.node).and_then(|node| node.record.as_ref());
    record.is_none_or(|record| record.own_pods_before.contains(&pod.uid))
}

/// The fate of a pod on a node whose drain began at `start`; `None` unless it is Drydock's.
pub(super) fn fate(state: &ClusterState, pod: &PodFacts, start: Option<Timestamp>) -> Option<Fate> {
    let fate = state.own_pods.of(&pod.namespace, &pod.labels, &pod.uid);
    let fate = fate.filter(|_| is_default(pod) && !pod.is_terminal)?;
    let came_back =
        pod.comes_back.is_some() && start.is_some() && pod.created >= start && !is_requested(state, pod);
    if came_back && !precedes_cordon(state, pod) && !matches!(fate, Fate::Stay(_)) {
        return Some(Fate::Stay(
            "it was scheduled here in spite of the cordon, and would be again".to_owned(),
        ));
    }
    Some(fate)
}

/// The own pods to evict now. All numbers are indexes of pods. `others` are the other pods that are left to drain, each with
/// whether its entry is reached.
pub(super) fn due(
    state: &ClusterState,
    fates: &BTreeMap<usize, Fate>,
    others: impl Iterator<Item = (usize, bool)>,
) -> Vec<usize> {
    // Nodes with pods that are leaving, that a PDB blocks, and that wait for a later entry.
    let (mut busy, mut blocked, mut later) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
    for (index, is_reached) in others {
        let Some(pod) = state.pods.get(index).filter(|pod| is_default(pod)) else {
            continue;
        };
        let obstacle = state
            .requests
            .get(&pod.uid)
            .and_then(|request| request.obstacle.as_ref());
        match (
            is_reached,
            obstacle.is_some_and(|one| Reason::is_by_budget(&one.reason)),
        ) {
            (false, _) => later.insert(pod.node),
            (true, true) => blocked.insert(pod.node),
            (true, false) => busy.insert(pod.node),
        };
    }
    let nodes = state.nodes.iter().enumerate();
    busy.extend(nodes.filter_map(|(index, node)| node.unconfirmed.as_ref().map(|_| index)));
    // The PDB of a storage pod may wait for the server's volume, and later entries wait for that pod.
    let has_turn = |node: usize| {
        let drainers = state
            .maintenances
            .iter()
            .filter(|one| one.is_draining() && one.selects(node));
        let mut nodes = drainers.flat_map(|one| &one.nodes);
        !nodes.clone().any(|node| busy.contains(node))
            && (!later.contains(&node) || nodes.any(|node| blocked.contains(node)))
    };
    let mut due = Vec::new();
    let mut behind = BTreeSet::new();
    for (index, fate) in fates {
        let (Fate::Go(replicas), Some(pod)) = (fate, state.pods.get(*index)) else {
            continue;
        };
        if is_requested(state, pod) {
            due.push(*index);
        } else if has_turn(pod.node) && !behind.contains(&pod.uid) {
            due.push(*index);
            behind.extend(replicas);
        }
    }
    due
}
