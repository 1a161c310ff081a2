//! The nodes that a NodeRollout ("rollout") works on, called its *members*: their phases, and the order in which they start.
//!
//! A *zone* is a value of the rollout's `spec.topologyKey`. With `spec.trigger`, a node becomes a member only once the trigger is
//! true for it. A *server* is a drydock-apiserver pod.

use std::collections::{BTreeMap, HashMap, HashSet};

use drydock_client::noderollout::{NodeRollout, Phase, RolloutNode, Until};
use drydock_machinery::rollout::{Windows, max_unavailable};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Node;

use super::activity::{NodeActivity, UnavailableReason};
use super::node_metadata::RolloutNodeMetadata;
use super::own_nodes::OwnNodes;
use super::postponed::PostponedNodes;
use super::state::{entries, holds_slot, is_finished, is_retried, name_of, node_to_verify, until};
use super::trigger::TriggerRecord;
use crate::nodes::NodeSelection;

/// The labels that mark a control plane node. The dedicated etcd nodes of k3s and RKE2 have only the role `etcd`, and RKE spells
/// its role `controlplane`.
const CONTROL_PLANE_LABELS: [&str; 4] = [
    "node-role.kubernetes.io/etcd",
    "node-role.kubernetes.io/controlplane",
    "node-role.kubernetes.io/control-plane",
    "node-role.kubernetes.io/master",
];

/// The nodes of one rollout.
#[derive(Debug, Clone)]
pub struct RolloutPool<'a> {
    pub rollout: &'a NodeRollout,
    /// Its members, unordered. A deleted node is among them only while it is in `status.nodes`.
    pub members: Vec<RolloutMember<'a>>,
    /// The nodes that `maxUnavailable` refers to: the members that still have a Node, and the matching nodes that are not
    /// members, such as those that are newer than the rollout or not triggered.
    pub selected: Vec<&'a Node>,
    /// The rollout's compiled node selector.
    pub selection: NodeSelection,
}

/// A node that a rollout has worked on, is working on, will work on, or skips.
#[derive(Debug, Clone)]
pub struct RolloutMember<'a> {
    pub name: &'a str,
    pub phase: Phase,
    /// The Node; `None` if it has been deleted.
    pub node: Option<&'a Node>,
    /// Its entry in `status.nodes`.
    pub entry: Option<&'a RolloutNode>,
}

/// The sort key of a zone. Fields are compared in order, and `true` or a later time sorts the zone later.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[expect(clippy::struct_excessive_bools, reason = "the fields of a sort key")]
struct ZoneRank {
    has_no_active_node: bool,
    first_window: Timestamp,
    has_not_begun: bool,
    has_waiting_server: bool,
    has_last_pod: bool,
    has_busy_pod: bool,
}

/// The sort key of a waiting member within its zone. Fields are compared in order, and `true` or a later time sorts later.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[expect(clippy::struct_excessive_bools, reason = "the fields of a sort key")]
pub struct MemberRank {
    is_first_attempt: bool,
    first_window: Timestamp,
    is_server: bool,
    is_worker: bool,
    has_last_pod: bool,
    has_busy_pod: bool,
    has_blocked_pod: bool,
}

impl MemberRank {
    /// The rank of a waiting member. `windows` are the [`RolloutPool::first_windows`].
    pub fn of(
        member: &RolloutMember<'_>,
        own: &OwnNodes,
        postponed: &PostponedNodes,
        windows: &HashMap<&str, Timestamp>,
    ) -> Self {
        let is_first_attempt = member.entry.is_none();
        Self {
            is_first_attempt,
            first_window: windows.get(member.name).copied().unwrap_or(Timestamp::MAX),
            is_server: is_first_attempt && own.servers.contains(member.name),
            is_worker: !member.node.is_some_and(is_control_plane),
            has_last_pod: postponed.last.contains(member.name),
            has_busy_pod: postponed.busy.contains(member.name),
            has_blocked_pod: postponed.blocked.contains(member.name)
                || postponed.finishing.contains(member.name),
        }
    }
}

/// Whether the node has a role of the control plane, which includes etcd.
pub fn is_control_plane(node: &Node) -> bool {
    let mut labels = node.metadata.labels.iter();
    labels.any(|all| CONTROL_PLANE_LABELS.iter().any(|key| all.contains_key(*key)))
}

impl<'a> RolloutPool<'a> {
    /// Finds the members among all nodes. A node that is in `status.nodes`, or is annotated as done, stays a member even if it
    /// stops matching the selector.
    pub fn of(rollout: &'a NodeRollout, nodes: &[&'a Node]) -> Self {
        let selection = NodeSelection::of(rollout.spec.node_selector.as_ref());
        let uid = rollout.metadata.uid.as_deref().unwrap_or_default();
        let is_continuous = rollout.spec.continuous == Some(true);
        let has_trigger = rollout.spec.trigger.is_some();
        let is_finished = is_finished(rollout);
        let skipped: HashSet<&str> = rollout.spec.skipped_nodes.iter().map(String::as_str).collect();
        let mut listed: HashMap<&str, &RolloutNode> = entries(rollout)
            .iter()
            .map(|one| (one.uid.as_str(), one))
            .collect();
        let taken: HashSet<&str> = entries(rollout)
            .iter()
            .flat_map(|one| [one.name.as_str(), node_to_verify(one)])
            .collect();
        let (mut members, mut selected) = (Vec::new(), Vec::new());
        for node in nodes.iter().copied() {
            let name = name_of(node);
            let is_taken = taken.contains(name);
            let entry = node.metadata.uid.as_deref().filter(|_| is_taken);
            let entry = entry.and_then(|uid| listed.remove(uid));
            let is_done = RolloutNodeMetadata::is_done(node, uid);
            if entry.is_none() && !is_done && !selection.contains(node) {
                continue;
            }
            selected.push(node);
            let created = rollout.metadata.creation_timestamp.as_ref();
            let is_younger = created.is_some() && node.metadata.creation_timestamp.as_ref() > created;
            let phase = match entry {
                Some(entry) => entry.phase.clone(),
                None if is_taken || (is_younger && !is_continuous) => continue,
                None if is_done => Phase::Done,
                None if has_trigger && !TriggerRecord::is_triggered(node, uid) => continue,
                None if skipped.contains(name) => Phase::Skipped,
                None if is_finished => Phase::Done,
                None => Phase::Pending,
            };
            let node = Some(node);
            members.push(RolloutMember {
                name,
                phase,
                node,
                entry,
            });
        }
        members.extend(listed.into_values().map(|entry| RolloutMember {
            name: &entry.name,
            phase: entry.phase.clone(),
            node: None,
            entry: Some(entry),
        }));
        Self {
            rollout,
            members,
            selected,
            selection,
        }
    }

    /// `maxUnavailable` as a number.
    pub fn limit(&self) -> usize {
        max_unavailable(self.rollout.spec.max_unavailable.as_ref(), self.selected.len()).unwrap_or(1)
    }

    /// The member's zone. Empty if the rollout has no topology key, or the member's Node is deleted or lacks that label.
    pub fn zone(&self, member: &RolloutMember<'a>) -> &'a str {
        let key = Some(&self.rollout.spec.topology_key).filter(|key| !key.is_empty());
        let value = key.and_then(|key| member.node?.metadata.labels.as_ref()?.get(key));
        value.map_or("", String::as_str)
    }

    /// Whether the member waits for its start: it is pending, or has failed and is to be retried.
    pub fn is_waiting(&self, member: &RolloutMember<'_>) -> bool {
        let is_retried = member.entry.is_some_and(|entry| is_retried(self.rollout, entry));
        member.phase == Phase::Pending || (is_retried && member.node.is_some())
    }

    /// For each waiting member, by name, the start of the first maintenance window in which it could have started. Empty if the
    /// rollout has no trigger or no windows.
    ///
    /// Nodes that are retried get the earliest of these times, so that they stay at the front. So do control plane nodes that run
    /// no server, because they must be upgraded before the workers. A rollout that only reboots changes no Kubernetes version, so
    /// its control plane nodes get no such priority.
    pub fn first_windows(&self, own: &OwnNodes) -> HashMap<&'a str, Timestamp> {
        let spec = &self.rollout.spec;
        let Some(trigger) = spec.trigger.as_ref().filter(|_| !spec.windows.is_empty()) else {
            return HashMap::new();
        };
        let windows = Windows::parse(&spec.windows).unwrap_or_default();
        let delay = SignedDuration::from_secs(trigger.for_seconds.unwrap_or_default().into());
        let first_window = |member: &RolloutMember<'a>| {
            let since = TriggerRecord::of(member.node?, self.rollout.metadata.uid.as_ref()?).since?;
            Some((member.name, windows.opening(since.0.checked_add(delay).ok()?)?))
        };
        let keeps_position = |member: &&RolloutMember<'a>| {
            let is_ahead = member.node.is_some_and(is_control_plane) && !own.servers.contains(member.name);
            member.entry.is_some() || (is_ahead && spec.action.reboot.is_none())
        };
        let waiting = || self.members.iter().filter(|member| self.is_waiting(member));
        let mut all: HashMap<_, _> = waiting().filter_map(first_window).collect();
        if let Some(earliest) = all.values().min().copied() {
            all.extend(
                waiting()
                    .filter(keeps_position)
                    .map(|member| (member.name, earliest)),
            );
        }
        all
    }

    /// The waiting members, in the order in which they should start. The controller may still reorder members of equal
    /// `MemberRank`, for example so that concurrent drains do not wait for the same PDB.
    ///
    /// A zone with an active node comes first. Then zones and nodes are ordered by their [first window](Self::first_windows).
    /// Without that, short maintenance windows would reach the same few nodes each time.
    ///
    /// Among zones that tie, a zone in which the rollout has begun comes first, and a zone with a server on a waiting node comes
    /// last. Among a zone's nodes that tie, retries come first and nodes with a server come last. Apart from that, control plane
    /// nodes come before workers, because a worker's version must not be newer than the control plane's.
    ///
    /// Among nodes that still tie, [`PostponedNodes`] come last. A node in `busy` or `last` also puts its zone behind the zones
    /// with which it would tie. The nodes in `protected` follow all zones, and do not count for the order of their own.
    pub fn order(&self, own: &OwnNodes, postponed: &PostponedNodes) -> Vec<&RolloutMember<'a>> {
        let mut zones: BTreeMap<&str, (ZoneRank, Vec<_>)> = BTreeMap::new();
        let windows = self.first_windows(own);
        let untouched = ZoneRank {
            has_no_active_node: true,
            first_window: Timestamp::MAX,
            has_not_begun: true,
            has_waiting_server: false,
            has_last_pod: false,
            has_busy_pod: false,
        };
        let mut protected = Vec::new();
        for member in self.members.iter().filter(|member| member.node.is_some()) {
            let (zone, waiting) = zones.entry(self.zone(member)).or_insert((untouched, Vec::new()));
            zone.has_no_active_node &= !member.is_active();
            zone.has_not_begun &= matches!(member.phase, Phase::Pending | Phase::Skipped);
            if self.is_waiting(member) && postponed.protected.contains(member.name) {
                protected.push(member);
            } else if self.is_waiting(member) {
                zone.has_waiting_server |= own.servers.contains(member.name);
                let rank = MemberRank::of(member, own, postponed, &windows);
                zone.first_window = zone.first_window.min(rank.first_window);
                zone.has_last_pod |= rank.has_last_pod;
                zone.has_busy_pod |= rank.has_busy_pod;
                waiting.push((rank, member));
            }
        }
        let mut zones: Vec<_> = zones.into_values().collect();
        zones.sort_by_key(|(rank, _)| *rank);
        let mut order = Vec::new();
        for (_, mut waiting) in zones {
            waiting.sort_unstable_by_key(|(rank, member)| {
                (*rank, postponed.stateful.contains(member.name), member.name)
            });
            order.extend(waiting.into_iter().map(|(_, member)| member));
        }
        protected.sort_unstable_by_key(|member| member.name);
        order.extend(protected);
        order
    }

    /// The names of the nodes that are skipped, or that the rollout has left drained for good. They do not count against
    /// `maxUnavailable`, unless they are active in some rollout. A skipped node whose Job still works keeps its entry, and with
    /// that its slot.
    pub fn exempt(&self) -> HashSet<&'a str> {
        let is_retiring = until(self.rollout) == Some(Until::Drained);
        let members = self.members.iter();
        let retired = members.filter(|member| is_retiring && member.phase == Phase::Done);
        let skipped = self.rollout.spec.skipped_nodes.iter().map(String::as_str);
        let mut exempt: HashSet<_> = retired.map(|member| member.name).chain(skipped).collect();
        for entry in entries(self.rollout).iter().filter(|entry| !entry.job.is_empty()) {
            exempt.remove(entry.name.as_str());
        }
        exempt
    }

    /// The nodes that count against `maxUnavailable`, by name.
    pub fn unavailable(&self, activity: &NodeActivity<'a>) -> BTreeMap<&'a str, UnavailableReason<'a>> {
        let selected = self.selected.iter().copied();
        let mut all: BTreeMap<_, _> = selected
            .filter_map(|node| Some((name_of(node), activity.unavailable(node)?)))
            .collect();
        for entry in entries(self.rollout).iter().filter(|entry| holds_slot(entry)) {
            let slot = UnavailableReason::in_rollout(self.rollout, entry);
            all.entry(node_to_verify(entry)).or_insert(slot);
        }
        // Count a node that was deleted during a rollout if that rollout's selector matches any of this rollout's nodes. The
        // deleted node's own labels are unknown.
        let mut overlaps = HashMap::new();
        for (other, entry) in activity.deleted.iter().copied() {
            let is_overlapping = overlaps.entry(&other.metadata.uid).or_insert_with(|| {
                let selection = NodeSelection::of(other.spec.node_selector.as_ref());
                self.selected.iter().any(|node| selection.contains(node))
            });
            if *is_overlapping {
                let slot = UnavailableReason::in_rollout(other, entry);
                all.entry(node_to_verify(entry)).or_insert(slot);
            }
        }
        let exempt = self.exempt();
        all.retain(|name, cause| matches!(cause, UnavailableReason::Active(_)) || !exempt.contains(name));
        all
    }
}

impl RolloutMember<'_> {
    /// Whether the node is in the phase `Draining`, `Acting` or `Verifying`.
    pub fn is_active(&self) -> bool {
        self.entry.is_some() && self.phase != Phase::Failed
    }
}
