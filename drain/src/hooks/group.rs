//! Limits how many of an EvictionHook's pods are unavailable at once. Those pods are the *members* of the hook's *group*.
//!
//! Before a pod is disrupted it takes a *slot*, an entry in the hook's `status.slots`. This module counts the unavailable
//! members, and finds the slots that can be freed because a replacement is ready.
//!
//! A deleted pod and its unready replacement count as one unavailable member. Nothing links a replacement to the pod that it
//! replaces, so this module compares numbers: it matches the slots of an owner, such as a ReplicaSet, with that owner's unready
//! and missing pods.
//!
//! A *surge* starts a pod's replacement before the eviction. An *ungrouped replica* is a ReplicaSet's pod whose hook has no
//! explicit `spec.group`. A *clause* is a part of a message, such as "db-1 is not ready".

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, HashSet};

use drydock_client::evictionhook::{EvictionHookSpec, Phase, Slot};
use drydock_machinery::interceptors::hook::Selection;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::phrases::{NOT_READY, pod_state};
use crate::surge::controller_of;

/// How many unavailable members a message names.
const MAX_NAMED_MEMBERS: usize = 3;
/// A slot does not wait for the replacement of a pod whose controller has one of these kinds. A Job may need no further pod, and
/// a DaemonSet or static pod might not return until its node is back in service.
const NOT_REPLACING: [&str; 3] = ["Job", "DaemonSet", "Node"];

/// The state of a member.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum MemberHealth {
    /// The pod has not started.
    Pending,
    /// The pod runs and is not ready.
    Unready,
    /// The pod is ready.
    #[default]
    Ready,
    /// The pod is being deleted.
    Terminating,
}

impl MemberHealth {
    /// The health of a pod that has not ended.
    pub const fn new(is_terminating: bool, is_ready: bool, is_pending: bool) -> Self {
        if is_terminating {
            Self::Terminating
        } else if is_ready {
            Self::Ready
        } else if is_pending {
            Self::Pending
        } else {
            Self::Unready
        }
    }
}

/// A pod that can affect a group's count, such as one that the hook selects, or one with the same owner.
///
/// Callers leave out pods that have ended. They normally also leave out pods with Drydock's scheduling gate: those start only
/// after the drain, so the drain must not wait for them.
#[derive(Debug, Clone, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct HookGroupMember<'a> {
    pub name: &'a str,
    pub uid: &'a str,
    /// The UID of its [`owner`]; empty if no controller replaces the pod.
    pub owner: Cow<'a, str>,
    /// The member's [`zone`]; `None` if the pod is not scheduled yet, or its node is unknown.
    pub zone: Option<&'a str>,
    /// When the pod was created.
    pub created: Timestamp,
    /// Its state.
    pub health: MemberHealth,
    /// Whether the hook selects the pod.
    pub is_selected: bool,
    /// Whether all the pod's interceptors are done, so that it is about to be evicted.
    pub is_evicting: bool,
    /// Whether a surge has begun for this pod, so that its owner may have an extra pod.
    pub is_surged: bool,
    /// Whether the pod [is a task](is_task).
    pub is_task: bool,
    /// See [`is_ungrouped_replica`].
    pub is_ungrouped_replica: bool,
    /// How many further pods this member stands for. They are ready, have no slot, and differ only in name, UID and age.
    pub peers: usize,
}

impl HookGroupMember<'_> {
    /// Whether the group waits for this pod's replacement, provided that the pod has an `owner`.
    ///
    /// False for an ungrouped replica that is not ready. If a stuck rollout made that pod unready, its replacement would be stuck
    /// too.
    pub fn needs_replacement(&self) -> bool {
        !self.is_ungrouped_replica || self.health == MemberHealth::Ready
    }
}

/// Whether the pod belongs to a ReplicaSet, and the hook has no explicit `group`. A pod that a surge has taken out of its
/// ReplicaSet counts too.
///
/// An ungrouped replica counts as unavailable only while it has a slot. Otherwise a rollout that is stuck for days would block
/// every drain.
pub fn is_ungrouped_replica(spec: &EvictionHookSpec, pod: &ObjectMeta) -> bool {
    spec.group.is_none() && controller_of(pod).is_some_and(|owner| owner.kind == "ReplicaSet")
}

/// Whether the pod is a task: it runs to completion, and counts as unavailable only while it has a slot. A task may be Pending
/// for hours, or wait for the very node that is being drained.
///
/// A Job's pod is always a task. Any other pod is a task if its `restartPolicy` lets it finish, its first container has no
/// readiness probe, and the hook has no explicit `group`. A probe or an explicit group suggests that the pod is a server.
pub fn is_task(spec: &EvictionHookSpec, pod: &ObjectMeta, can_finish: bool, is_probed: bool) -> bool {
    controller_of(pod).is_some_and(|owner| owner.kind == "Job")
        || (spec.group.is_none() && can_finish && !is_probed)
}

/// The UID of the controller that replaces the pod. `None` for a pod without a controller, a Job's or DaemonSet's pod, and a
/// static pod.
pub fn owner(pod: &ObjectMeta) -> Option<Cow<'_, str>> {
    match controller_of(pod).filter(|owner| !NOT_REPLACING.contains(&owner.kind.as_str()))? {
        Cow::Borrowed(owner) => Some(Cow::Borrowed(&owner.uid)),
        Cow::Owned(owner) => Some(Cow::Owned(owner.uid)),
    }
}

/// The node's zone: the value of the label that the hook names in `group.topologyKey`. Empty if the hook names no label, or the
/// node lacks it.
pub fn zone<'a>(spec: &EvictionHookSpec, node: &'a Node) -> &'a str {
    let value = || {
        node.metadata
            .labels
            .as_ref()?
            .get(&spec.group.as_ref()?.topology_key)
    };
    value().map_or("", String::as_str)
}

/// The input of [`HookGroup::count`].
#[derive(Debug, Clone, Copy)]
pub struct GroupInput<'a> {
    pub spec: &'a EvictionHookSpec,
    /// The pods that can affect the group's count.
    pub members: &'a [HookGroupMember<'a>],
    /// The slots that are taken.
    pub slots: &'a [&'a Slot],
    /// How many pods each owner wants without a surge, by UID, where that is known.
    pub replicas: &'a HashMap<String, usize>,
    /// The current time.
    pub now: Timestamp,
}

/// The unavailable members of a group.
#[derive(Debug, Default)]
pub struct HookGroup {
    /// The unavailable members, by zone. The key is `None` if the zone is unknown, or the group has no topology key.
    unavailable: BTreeMap<Option<String>, Unavailable>,
    /// The UIDs of the pods that are counted as unavailable.
    counted: HashSet<String>,
    /// How many members each zone has, unavailable ones included.
    sizes: HashMap<Option<String>, usize>,
    /// The counts that the method `owner_pods` returns, by the owner's UID.
    owner_pods: HashMap<String, usize>,
    /// The pod UIDs of the slots that can be freed.
    replaced: HashSet<String>,
    has_zones: bool,
}

/// The unavailable members of one zone.
#[derive(Debug, Default)]
struct Unavailable {
    count: usize,
    /// The clauses that describe the first `MAX_NAMED_MEMBERS` of these members. The rest are only counted, because the number of
    /// missing pods comes from a user's spec and can be huge.
    clauses: Vec<String>,
}

impl Unavailable {
    /// Adds `count` members, each of which `clause` describes.
    fn add(&mut self, clause: String, count: usize) {
        let room = MAX_NAMED_MEMBERS.saturating_sub(self.clauses.len());
        self.clauses.extend(std::iter::repeat_n(clause, count.min(room)));
        self.count = self.count.saturating_add(count);
    }

    fn list(&self) -> String {
        let named = self.clauses.join("; ");
        match self.count.saturating_sub(self.clauses.len()) {
            0 => named,
            more => format!("{named}; {more} more are unavailable"),
        }
    }
}

/// The pods and slots of one owner.
#[derive(Default)]
struct OwnerPods<'a> {
    live: Vec<&'a HookGroupMember<'a>>,
    terminating: Vec<&'a HookGroupMember<'a>>,
    slots: Vec<&'a Slot>,
}

/// The unready and missing pods of an owner that are not yet matched with a slot.
struct Shortfall<'a> {
    /// The owner's pods that are not ready and have no slot, the newest last. Terminating pods and the extra pods of surges are
    /// left out.
    unready: Vec<&'a HookGroupMember<'a>>,
    /// How many of the expected pods do not exist or are terminating. For ungrouped replicas, unready pods count too.
    missing: usize,
    /// For ungrouped replicas only: the unready pods that no clause has named yet.
    unnamed: Vec<&'a HookGroupMember<'a>>,
    /// For ungrouped replicas only: how many pods the owner has yet to create.
    uncreated: usize,
}

impl<'a> OwnerPods<'a> {
    /// How many pods the owner should have according to its slots: their largest `owner_pods`. A slot that still waits for a
    /// replacement at its deadline is ignored, because the owner has then presumably scaled down.
    fn recorded_replicas(&self, now: Timestamp) -> usize {
        let is_awaited = |slot: &Slot| {
            slot.phase != Phase::Replacing || slot.deadline.as_ref().is_some_and(|at| at.0 > now)
        };
        let awaited = self.slots.iter().filter(|slot| is_awaited(slot));
        let most = awaited.filter_map(|slot| slot.owner_pods).max();
        usize::try_from(most.unwrap_or_default()).unwrap_or_default()
    }

    fn live_pods(&self) -> usize {
        self.live.iter().map(|one| 1 + one.peers).sum()
    }

    fn is_ungrouped(&self) -> bool {
        self.live
            .iter()
            .chain(&self.terminating)
            .any(|one| one.is_ungrouped_replica)
    }

    /// How many of the `desired` pods the group waits for. For ungrouped replicas, only as many as were ready when a slot was
    /// taken.
    fn awaited_replicas(&self, desired: usize) -> usize {
        if !self.is_ungrouped() {
            return desired;
        }
        let recorded = |slot: &Slot| usize::try_from(slot.owner_pods?).ok();
        let most = self
            .slots
            .iter()
            .map(|slot| recorded(slot).unwrap_or(desired))
            .max();
        most.unwrap_or_default().min(desired)
    }

    fn shortfall(&self, wanted: usize, holders: &HashSet<&str>) -> Shortfall<'a> {
        let mut unready = self.live.clone();
        unready.retain(|one| one.health != MemberHealth::Ready && !holders.contains(one.uid));
        unready.sort_by_key(|one| one.created);
        // Do not count the extra pods of surges while they are unready: they are in addition to the owner's replicas.
        let surged = self.live.iter().filter(|one| one.is_surged).count();
        let spare = surged.min(self.live_pods().saturating_sub(wanted));
        unready.truncate(unready.len().saturating_sub(spare));
        Shortfall {
            unready,
            missing: wanted.saturating_sub(self.live_pods()),
            unnamed: Vec::new(),
            uncreated: 0,
        }
    }

    /// The slots in the order in which they are matched with unready or missing pods.
    ///
    /// Only a slot in the phase `Replacing` that gets no match is freed, so the slots in that phase come last. Among them, and
    /// among the others, a slot comes later if a ready pod has the name of the slot's pod, as a StatefulSet's replacement does.
    fn slots_to_match(&self) -> Vec<&'a Slot> {
        let ready = self.live.iter().filter(|one| one.health == MemberHealth::Ready);
        let ready: HashSet<&str> = ready.map(|one| one.name).collect();
        let mut slots = self.slots.clone();
        slots.sort_by_key(|slot| {
            let has_ready_successor = ready.contains(slot.pod.as_str());
            (
                slot.phase == Phase::Replacing,
                has_ready_successor,
                Reverse(since(slot)),
            )
        });
        slots
    }
}

impl Shortfall<'_> {
    /// Matches the slot of a deleted pod with one unready or missing pod, and returns a clause that says so. `None` if no pod is
    /// missing, and no unready pod is new enough to be the replacement. The slot's replacement then counts as ready.
    fn match_with(&mut self, slot: &Slot) -> Option<String> {
        if let Some(new) = self.unready.pop_if(|one| Some(one.created) >= since(slot)) {
            self.unnamed.retain(|one| one.uid != new.uid);
            return Some(if new.name == slot.pod {
                format!("{} yet after it was recreated", pod_state(new.name, NOT_READY))
            } else {
                format!("{}, and replaces {}", pod_state(new.name, NOT_READY), slot.pod)
            });
        }
        self.missing = self.missing.checked_sub(1)?;
        if self.uncreated == 0
            && let Some(other) = self.unnamed.pop()
        {
            return Some(format!(
                "{}, so the slot of {} is not free yet",
                pod_state(other.name, NOT_READY),
                slot.pod
            ));
        }
        self.uncreated = self.uncreated.saturating_sub(1);
        Some(format!("{} has no replacement yet", slot.pod))
    }
}

impl HookGroup {
    /// Counts the unavailable members, and finds the slots that can be freed.
    pub fn count(input: &GroupInput<'_>) -> Self {
        let mut group = Self {
            has_zones: input.spec.group.iter().any(|one| !one.topology_key.is_empty()),
            ..Self::default()
        };
        let mut by_owner: BTreeMap<&str, OwnerPods<'_>> = BTreeMap::new();
        for member in input.members {
            let owned = by_owner.entry(&member.owner).or_default();
            match member.health {
                MemberHealth::Terminating => owned.terminating.push(member),
                _ => owned.live.push(member),
            }
        }
        for slot in input.slots {
            by_owner.entry(&slot.owner_uid).or_default().slots.push(slot);
        }
        let holders: HashSet<&str> = input.slots.iter().map(|slot| slot.uid.as_str()).collect();
        for (owner, owned) in &by_owner {
            group.count_owner_pods(input, owner, owned, &holders);
        }
        for member in input.members {
            if member.is_selected
                && member.health == MemberHealth::Ready
                && !group.counted.contains(member.uid)
            {
                *group.sizes.entry(group.zone(member.zone)).or_default() += 1 + member.peers;
            }
        }
        group
    }

    fn count_owner_pods(
        &mut self,
        input: &GroupInput<'_>,
        owner: &str,
        siblings: &OwnerPods<'_>,
        holders: &HashSet<&str>,
    ) {
        let known = input.replicas.get(owner).copied();
        let wanted = known.map_or_else(
            || siblings.recorded_replicas(input.now),
            |desired| siblings.awaited_replicas(desired),
        );
        let mut shortfall = siblings.shortfall(wanted, holders);
        let is_ungrouped = siblings.is_ungrouped();
        let pods = if is_ungrouped {
            wanted
        } else {
            wanted.max(siblings.live_pods())
        };
        self.owner_pods.insert(owner.to_owned(), pods);
        if is_ungrouped {
            // For ungrouped replicas, count unready pods as missing too. A pod's age alone cannot tell a replacement from a stuck
            // pod: the replacement that a failed surge left behind is older than the slot.
            let ready = siblings
                .live
                .iter()
                .filter(|one| one.health == MemberHealth::Ready);
            shortfall.missing = wanted.saturating_sub(ready.map(|one| 1 + one.peers).sum());
            shortfall.uncreated = known.unwrap_or(wanted).saturating_sub(siblings.live_pods());
            shortfall.unnamed.extend(
                siblings
                    .live
                    .iter()
                    .filter(|one| one.health != MemberHealth::Ready),
            );
            shortfall.unnamed.sort_by_key(|one| (one.created, one.name));
            if known.is_some() && shortfall.missing == 0 {
                shortfall.unready.clear();
            }
        }

        let present: HashSet<&str> = siblings.live.iter().map(|one| one.uid).collect();
        for slot in siblings.slots_to_match() {
            let is_replacement_due = !owner.is_empty() && !present.contains(slot.uid.as_str());
            let clause = match is_replacement_due.then(|| shortfall.match_with(slot)).flatten() {
                Some(clause) => clause,
                None if slot.phase == Phase::Replacing => {
                    self.replaced.insert(slot.uid.clone());
                    continue;
                }
                None => format!("{} has a slot", slot.pod),
            };
            self.counted.insert(slot.uid.clone());
            self.add(Some(&slot.zone), clause, 1);
        }

        if is_ungrouped {
            return;
        }
        let is_slotless =
            |one: &HookGroupMember<'_>| one.is_selected && !one.is_task && !holders.contains(one.uid);
        for one in shortfall.unready.iter().filter(|one| is_slotless(one)) {
            self.add_member(one, NOT_READY);
        }
        for one in siblings.live.iter().filter(|one| is_slotless(one)) {
            if one.health == MemberHealth::Ready && one.is_evicting {
                self.add_member(one, "is being evicted");
            }
        }
        let may_be_unreplaced = known.is_none() && !owner.is_empty();
        for one in siblings.terminating.iter().filter(|one| is_slotless(one)) {
            if shortfall.missing > 0 || may_be_unreplaced {
                shortfall.missing = shortfall.missing.saturating_sub(1);
                self.add_member(one, "is terminating");
            }
        }
        if shortfall.missing > 0 {
            self.add(None, "a pod is missing".to_owned(), shortfall.missing);
        }
    }

    fn zone(&self, zone: Option<&str>) -> Option<String> {
        if self.has_zones {
            zone.map(str::to_owned)
        } else {
            None
        }
    }

    fn add_member(&mut self, member: &HookGroupMember<'_>, state: &str) {
        self.counted.insert(member.uid.to_owned());
        self.add(member.zone, pod_state(member.name, state), 1);
    }

    fn add(&mut self, zone: Option<&str>, clause: String, count: usize) {
        let zone = self.zone(zone);
        *self.sizes.entry(zone.clone()).or_default() += count;
        self.unavailable.entry(zone).or_default().add(clause, count);
    }

    /// Whether the slot can be freed: its pod is gone, and a replacement is ready or none is due.
    pub fn is_replaced(&self, slot: &Slot) -> bool {
        self.replaced.contains(&slot.uid)
    }

    /// How many pods the owner has when none is missing. For ungrouped replicas, how many pods the owner's slots wait for.
    pub fn owner_pods(&self, owner: &str) -> Option<usize> {
        self.owner_pods.get(owner).copied()
    }

    /// Why the group's limits deny the member a slot now, as a clause. They do not apply to a member that is not ready.
    pub fn why_no_slot(&self, selection: &Selection, member: &HookGroupMember<'_>) -> Option<String> {
        if member.health != MemberHealth::Ready {
            return None;
        }
        let zone = self.zone(member.zone);
        if let Some((other, unavailable)) = self.unavailable.iter().find(|(other, _)| **other != zone) {
            let other = other
                .as_ref()
                .map_or("an unknown zone".to_owned(), |name| format!("zone {name:?}"));
            return Some(format!(
                "pods are evicted in one zone at a time, and in {other} {}",
                unavailable.list()
            ));
        }
        let unavailable = self.unavailable.get(&zone)?;
        let limit = self.limit(selection, zone.as_deref())?;
        (unavailable.count >= limit).then(|| format!("maxUnavailable is {limit}, and {}", unavailable.list()))
    }

    /// How many members of the zone may be unavailable. A percentage refers to the members in that zone.
    fn limit(&self, selection: &Selection, zone: Option<&str>) -> Option<usize> {
        let size = self.sizes.get(&zone.map(str::to_owned));
        selection.max_unavailable(size.copied().unwrap_or_default())
    }

    /// How many members can be unavailable at once, given that only one zone is disrupted at a time. `None` if the group has no
    /// limit or no members.
    pub fn most_at_once(&self, selection: &Selection) -> Option<usize> {
        let zones = self.sizes.iter();
        zones
            .filter_map(|(zone, size)| Some(self.limit(selection, zone.as_deref())?.min(*size)))
            .max()
    }

    /// Counts the member as unavailable from now on. `state` is the text after the member's name in messages, such as "has a
    /// slot".
    pub fn take(&mut self, member: &HookGroupMember<'_>, state: &str) {
        if self.counted.insert(member.uid.to_owned()) {
            let unavailable = self.unavailable.entry(self.zone(member.zone)).or_default();
            unavailable.add(format!("{} {state}", member.name), 1);
        }
    }
}

fn since(slot: &Slot) -> Option<Timestamp> {
    slot.since.as_ref().map(|time| time.0)
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn every_missing_pod_counts_as_unavailable() {
        let members = ["db-0", "db-1"].map(|name| HookGroupMember {
            name,
            uid: name,
            owner: Cow::Borrowed("db"),
            is_selected: true,
            ..HookGroupMember::default()
        });
        for (replicas, limit, unnamed) in [
            (2, json!(1), None),
            (6, json!(5), None),
            (7, json!(5), Some(2)),
            (10, json!("90%"), None),
            (100, json!("90%"), Some(95)),
            (1_000_000_000, json!(5), Some(999_999_995)),
        ] {
            let spec = json!({"podSelector": {}, "group": {"maxUnavailable": limit}});
            let hook: drydock_client::evictionhook::EvictionHook = from_value(json!({"spec": spec})).unwrap();
            let group = HookGroup::count(&GroupInput {
                spec: &hook.spec,
                members: &members,
                slots: &[],
                replicas: &HashMap::from([("db".to_owned(), replicas)]),
                now: Timestamp::UNIX_EPOCH,
            });
            let why = group.why_no_slot(&Selection::of(&hook).unwrap(), &members[0]);
            assert_eq!(
                why.as_deref().and_then(|why| why.rsplit("; ").next()),
                unnamed
                    .map(|more: usize| format!("{more} more are unavailable"))
                    .as_deref(),
                "{replicas} {limit}"
            );
        }
    }

    #[test]
    fn a_pod_that_can_finish_is_a_task_unless_a_probe_or_a_group_shows_a_server() {
        for (kind, group, can_finish, is_probed, expected) in [
            ("Job", json!({}), true, true, true),
            ("Workflow", json!(null), true, false, true),
            ("Workflow", json!({}), true, false, false),
            ("EtcdCluster", json!(null), true, true, false),
            ("StatefulSet", json!(null), false, false, false),
        ] {
            let pod = from_value(json!({"ownerReferences": [{"kind": kind, "controller": true}]})).unwrap();
            let spec = from_value(json!({"selector": {}, "group": group})).unwrap();
            assert_eq!(
                is_task(&spec, &pod, can_finish, is_probed),
                expected,
                "{kind} {group}"
            );
        }
    }
}
