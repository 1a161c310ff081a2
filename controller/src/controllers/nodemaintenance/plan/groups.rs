//! Plans the eviction of `PodGroup`s that can only be disrupted together. When one member is to be evicted, the others are
//! evicted too, on whichever node they run. If a member must stay, the group's eviction does not begin.
//!
//! A pod is *targeted* once the drain has reached it, and *protected* if it blocks the drain instead of being evicted.

use std::collections::{BTreeMap, BTreeSet};

use drydock_client::nodemaintenance::PodType;
use drydock_drain::plan::after;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::cluster::{Cluster, Node, Pod};
use super::ids::{ByNode, NodeId, PodId};
use super::remaining::Remaining;
use super::targets::{ProtectionReason, Targets};
use super::timer::Timer;
use super::waits;

/// How soon to plan again while a group's disruption mode is unknown. A timer is needed because no reconcile is triggered when
/// the `PodGroup` has been read.
const UNREAD_RETRY_SECONDS: i32 = 1;

/// The groups whose eviction has begun.
#[derive(Debug)]
pub(super) struct GroupEvictions {
    /// For each node, the groups that its drain evicts. They are stored in the node's annotation. Each group maps to the creation
    /// time of the member that was youngest when the group's eviction began. Members created later count as replacements, and are
    /// not evicted just for being members.
    pub(super) begun: ByNode<BTreeMap<String, Time>>,
    /// For each pod that is evicted only because of its group: the node whose drain causes the eviction.
    pub(super) causing_nodes: BTreeMap<PodId, NodeId>,
}

/// Targets all members of a group once one member is targeted. If a member must stay, protects the targeted members instead.
///
/// While a group's disruption mode is unknown, protects those targeted members whose eviction is not requested yet.
pub(super) fn target_whole_groups<'a>(
    cluster: &Cluster<'a>,
    remaining: &ByNode<Remaining<'a>>,
    mut targets: Targets<'a>,
    timer: &Timer,
) -> (Targets<'a>, GroupEvictions) {
    let together = &cluster.state.atomic_groups;
    let mut groups: BTreeMap<&'a str, Vec<Pod<'a>>> = BTreeMap::new();
    for pod in cluster.pods.iter().filter(|pod| !pod.is_terminal) {
        if let Some(group) = pod
            .facts
            .group
            .as_deref()
            .filter(|group| together.contains_key(*group))
        {
            groups.entry(group).or_default().push(*pod);
        }
    }
    let mut begun = cluster
        .nodes
        .map(|node| node.drain_record().map_or_default(|record| record.groups.clone()));
    let mut held_groups = BTreeSet::new();
    for (&group, members) in &groups {
        if let Some(Some(cause)) = together.get(group) {
            timer.plan_again(after(timer.now, Some(UNREAD_RETRY_SECONDS)));
            for pod in members
                .iter()
                .filter(|pod| targets.is_targeted[pod.id] && !pod.is_requested())
            {
                targets
                    .protected
                    .entry(pod.id)
                    .or_insert(ProtectionReason::GroupUnknown(cause));
            }
            continue;
        }
        let youngest = Time(
            members
                .iter()
                .filter_map(|pod| pod.created)
                .max()
                .unwrap_or_default(),
        );
        let due = members.iter().copied().filter(|pod| {
            pod.deleted.is_none()
                && targets.is_targeted[pod.id]
                && !remaining[pod.node].is_in_backoff(&cluster.nodes[pod.node], *pod, timer.now)
        });
        let due: Vec<_> = due.collect();
        let staying = staying_members(cluster, &targets, members, &due, timer);
        // If the drain of one member's node cannot evict the whole group, that member stays, and so must all others.
        let held = due
            .iter()
            .zip(&staying)
            .find_map(|(pod, other)| other.and(Some(*pod)));
        for (pod, other) in due.into_iter().zip(staying) {
            if let Some(other) = other.or(held) {
                let member = other.facts.name.as_str();
                targets
                    .protected
                    .entry(pod.id)
                    .or_insert(ProtectionReason::GroupMember { group, member });
            } else if begun[pod.node]
                .get(group)
                .is_none_or(|known| pod.created > Some(known.0))
            {
                begun[pod.node].insert(group.to_owned(), youngest.clone());
            }
        }
        held_groups.extend(held.map(|_| group));
    }
    groups.retain(|group, _| !held_groups.contains(group));
    let causing_nodes = evicted_with_group(cluster, &groups, &begun, &targets);
    for pod in causing_nodes.keys() {
        targets.is_targeted[*pod] = true;
    }
    (targets, GroupEvictions { begun, causing_nodes })
}

/// For each of the `due` members of a group: a member that the drains of its node must not evict, if there is one.
fn staying_members<'a>(
    cluster: &Cluster<'a>,
    targets: &Targets<'a>,
    members: &[Pod<'a>],
    due: &[Pod<'a>],
    timer: &Timer,
) -> Vec<Option<Pod<'a>>> {
    // The key is the list of maintenances that drain a node, because the result is the same for all nodes with the same list.
    let mut known = BTreeMap::new();
    let staying = due.iter().map(|pod| {
        let node = &cluster.nodes[pod.node];
        let drains: Vec<_> = node.drains.iter().map(|drain| drain.id).collect();
        *known.entry(drains).or_insert_with(|| {
            members.iter().copied().find(|other| {
                !may_leave(cluster, targets, node, *other) || waits::of(node, *other, timer).is_some()
            })
        })
    });
    staying.collect()
}

/// The pods that are evicted only because their group's eviction has begun, each with the node whose drain causes it.
fn evicted_with_group(
    cluster: &Cluster<'_>,
    groups: &BTreeMap<&str, Vec<Pod<'_>>>,
    begun: &ByNode<BTreeMap<String, Time>>,
    targets: &Targets<'_>,
) -> BTreeMap<PodId, NodeId> {
    let mut latest = BTreeMap::new();
    for node in cluster.nodes.iter() {
        for (group, youngest) in &begun[node.id] {
            let known = latest.entry(group.as_str()).or_insert((youngest.0, node.id));
            *known = (*known).max((youngest.0, node.id));
        }
    }
    let mut followers = BTreeMap::new();
    for (group, (youngest, node)) in latest {
        for &pod in groups.get(group).into_iter().flatten() {
            if pod.created <= Some(youngest)
                && !targets.is_targeted[pod.id]
                && may_leave(cluster, targets, &cluster.nodes[node], pod)
            {
                followers.insert(pod.id, node);
            }
        }
    }
    followers
}

/// Whether this member may be evicted with its group: the maintenances of `node` would evict it if it ran on `node`, and it is
/// neither protected nor held on its own node. Always false for a DaemonSet pod, a static pod, or one of Drydock's own pods.
fn may_leave(cluster: &Cluster<'_>, targets: &Targets<'_>, node: &Node<'_>, pod: Pod<'_>) -> bool {
    let profile = pod.profile();
    profile.is(&PodType::Default)
        && !targets.protected.contains_key(&pod.id)
        && (pod.is_requested() || !targets.held_nodes.contains(&pod.node))
        && !cluster.state.own_pods.scope.contains(&pod.namespace, &pod.labels)
        && node.rules().any(|rules| rules.must_remove(&profile))
        && node.protector(pod).is_none()
}
