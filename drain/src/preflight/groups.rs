//! Simulates the slots of a hook's group during a drain: an evicted pod frees its slot only if its replacement can run. [`Group`]
//! decides who gets a slot, as it does in the controller.

use std::borrow::Cow;
use std::collections::{BTreeSet, HashMap, HashSet};

use drydock_client::evictionhook::{EvictionHook, EvictionHookSpec, Slot};
use drydock_machinery::interceptors::hook::Selection;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;

use super::capacity::Capacity;
use super::facts::Facts;
use super::resident::{Resident, can_finish, is_probed};
use crate::hooks::group::{self, Census, Group, Health, Member};
use crate::hooks::{slots, waits_for_slot_without_limit};
use crate::pod_fields;
use crate::surge::Mode;

const LOST: &str = "gets no running replacement";
const FAILING: &str = "is broken, and keeps its slot while its hook fails";

/// Why a pod gets no slot, as a clause.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum NoSlot {
    /// Until other members are ready.
    ForNow(String),
    /// As long as the drain lasts.
    ForGood(String),
}

/// The owners of the pods of one namespace, by UID.
#[derive(Default)]
pub(super) struct Owners<'a> {
    pods: HashMap<String, Vec<&'a Resident>>,
    /// Each owner's desired number of replicas, where that is known.
    replicas: HashMap<String, usize>,
}

impl<'a> Owners<'a> {
    /// `pods` must be all those of the namespace, or the others would count as missing.
    pub(super) fn new(facts: &Facts, pods: &[&'a Resident]) -> Self {
        let mut owners = Self::default();
        let mut workloads: HashMap<_, BTreeSet<String>> = HashMap::new();
        for pod in pods.iter().copied().filter(|pod| !pod.is_terminal) {
            let Some(owner) = group::owner(&pod.metadata).filter(|uid| !uid.is_empty()) else {
                continue;
            };
            if let Some(workload) = facts.workloads.of_metadata(&pod.metadata) {
                let uids = workloads.entry((&workload.name, workload.replicas));
                uids.or_default().insert(owner.to_string());
            }
            owners.pods.entry(owner.into_owned()).or_default().push(pod);
        }
        // Without surge the controller watches no workloads. In a rolling update, the share of each ReplicaSet is unknown here.
        workloads.retain(|_, uids| facts.surge != Mode::Off && uids.len() == 1);
        for ((_, replicas), mut uids) in workloads {
            owners
                .replicas
                .extend(uids.pop_first().zip(usize::try_from(replicas).ok()));
        }
        owners
    }

    /// The group of a hook that selects these pods.
    pub(super) fn roster(&self, hook: &'a EvictionHook, selected: Vec<&'a Resident>) -> Roster<'a> {
        let of_slots = slots(hook).iter().map(|slot| Cow::from(&slot.owner_uid));
        let of_pods = selected
            .iter()
            .copied()
            .filter_map(|pod| group::owner(&pod.metadata));
        let uids: BTreeSet<Cow<'a, str>> = of_slots.chain(of_pods).collect();
        let names: HashSet<&str> = selected.iter().map(|pod| &*pod.name).collect();
        let owned = uids
            .iter()
            .filter_map(|uid| self.pods.get(&**uid))
            .flatten()
            .copied();
        let replicas = uids.iter().filter_map(|uid| self.replicas.get_key_value(&**uid));
        Roster {
            siblings: owned.filter(|pod| !names.contains(&*pod.name)).collect(),
            replicas: replicas.map(|(uid, count)| (uid.clone(), *count)).collect(),
            slots: slots(hook).iter().collect(),
            selected,
        }
    }
}

/// The group of a hook before any drain.
pub(super) struct Roster<'a> {
    /// The pods that the hook selects, and that have not ended.
    pub(super) selected: Vec<&'a Resident>,
    /// The other pods of their owners.
    siblings: Vec<&'a Resident>,
    slots: Vec<&'a Slot>,
    replicas: HashMap<String, usize>,
}

/// The group under one assumption, best case or worst case, about whether its unavailable members recover.
struct Outlook<'a> {
    members: Vec<Member<'a>>,
    /// The group's current slots and replica counts. With `None`, no slot counts as taken and no pod as missing.
    roster: Option<&'a Roster<'a>>,
    /// The members that were evicted, and whose replacement cannot run.
    lost: Vec<Member<'a>>,
    /// The members that are broken, and whose hook is retried without end.
    failing: Vec<Member<'a>>,
    group: Group,
}

pub(super) struct Groups<'a> {
    spec: &'a EvictionHookSpec,
    capacity: &'a Capacity<'a>,
    now: Timestamp,
    /// The UIDs of the pods that have a slot already.
    admitted: HashSet<&'a str>,
    /// No member recovers, no missing one is created, and no slot is freed.
    worst: Outlook<'a>,
    /// Each member recovers that still can.
    best: Outlook<'a>,
}

impl<'a> Groups<'a> {
    pub(super) fn new(
        spec: &'a EvictionHookSpec,
        roster: &'a Roster<'a>,
        drained: &BTreeSet<&str>,
        capacity: &'a Capacity<'a>,
        now: Timestamp,
    ) -> Self {
        let (mut worst, mut best, mut failing) = (Vec::new(), Vec::new(), Vec::new());
        let retried = roster
            .slots
            .iter()
            .filter(|slot| crate::hooks::is_retried(spec, slot));
        let retried: HashSet<&str> = retried.map(|slot| slot.uid.as_str()).collect();
        for pod in roster.selected.iter().filter(|pod| !pod.is_gated) {
            let member = resident_member(spec, capacity, pod);
            if member.health == Health::Unready && pod.is_stuck(now) && retried.contains(member.uid) {
                failing.push(member.clone());
            }
            // A pod that is evicted starts anew elsewhere.
            let stays_down = pod.is_stuck(now) && !drained.contains(&*pod.node);
            match member.health {
                Health::Terminating => {}
                health => best.push(Member {
                    health: if stays_down { health } else { Health::Ready },
                    ..member.clone()
                }),
            }
            worst.push(member);
        }
        worst.extend(roster.siblings.iter().map(|pod| Member {
            is_selected: false,
            ..resident_member(spec, capacity, pod)
        }));
        let outlook = |members: Vec<Member<'a>>, roster: Option<&'a Roster<'a>>| Outlook {
            group: count(spec, &members, roster, now),
            members,
            roster,
            lost: Vec::new(),
            failing: Vec::new(),
        };
        let mut best = Outlook {
            failing,
            ..outlook(best, None)
        };
        for member in &best.failing {
            best.group.take(member, FAILING);
        }
        Self {
            spec,
            capacity,
            now,
            admitted: roster.slots.iter().map(|slot| slot.uid.as_str()).collect(),
            worst: outlook(worst, Some(roster)),
            best,
        }
    }

    /// Records that the pod is evicted, and that no replacement runs.
    pub(super) fn lose(&mut self, pod: &'a Pod) {
        let member = member(self.spec, self.capacity, pod);
        // A Job's pod is lost only in the worst case: the Job may be done, or else it creates a pod that counts as a member.
        let is_task = crate::pods::controller(&pod.metadata).is_some_and(|owner| owner.kind == "Job");
        let is_replacement_due = group::owner(&pod.metadata).is_some() && member.needs_replacement();
        for (outlook, is_lost) in [
            (&mut self.worst, is_replacement_due || is_task),
            (&mut self.best, is_replacement_due),
        ] {
            if is_lost {
                outlook.group.take(&member, LOST);
                outlook.lost.push(member.clone());
            }
        }
    }

    /// How many members can be unavailable at once, if that holds until the pod has gone.
    pub(super) fn limit(&self, selection: &Selection, pod: &Pod) -> Option<usize> {
        let has_lost_another = self
            .best
            .lost
            .iter()
            .any(|member| member.uid != pod_fields::uid(pod));
        let holds = waits_for_slot_without_limit(self.spec) || !has_lost_another;
        self.best.group.most_at_once(selection).filter(|_| holds)
    }

    pub(super) fn check(&self, selection: &Selection, pod: &'a Pod, is_surged: bool) -> Option<NoSlot> {
        let member = member(self.spec, self.capacity, pod);
        if self.admitted.contains(member.uid) {
            return None;
        }
        let obstacle = |outlook: &Outlook<'a>| {
            let without_surge = outlook.group.obstacle(selection, &member)?;
            if is_surged {
                self.after_surge(outlook, &member).obstacle(selection, &member)
            } else {
                Some(without_surge)
            }
        };
        let for_good = obstacle(&self.best).map(NoSlot::ForGood);
        for_good.or_else(|| obstacle(&self.worst).map(NoSlot::ForNow))
    }

    /// The group once the replacement of the pod is ready.
    fn after_surge(&self, outlook: &Outlook<'a>, surged: &Member<'a>) -> Group {
        let lost: HashSet<&str> = outlook.lost.iter().map(|one| one.uid).collect();
        let mut members = outlook.members.clone();
        for member in &mut members {
            member.is_surged = member.uid == surged.uid;
            if lost.contains(member.uid) {
                member.health = Health::Pending;
            }
        }
        members.push(Member {
            uid: "replacement",
            ..surged.clone()
        });
        let mut group = count(self.spec, &members, outlook.roster, self.now);
        for member in &outlook.failing {
            group.take(member, FAILING);
        }
        // A lost member with `is_ungrouped_replica` counts only through its slot. The surge's extra pod frees one such slot, so
        // skip the first.
        for member in outlook.lost.iter().filter(|one| one.is_ungrouped_replica).skip(1) {
            group.take(member, LOST);
        }
        group
    }
}

fn count(
    spec: &EvictionHookSpec,
    members: &[Member<'_>],
    roster: Option<&Roster<'_>>,
    now: Timestamp,
) -> Group {
    let unknown = HashMap::new();
    Group::count(&Census {
        spec,
        members,
        slots: roster.map(|roster| roster.slots.as_slice()).unwrap_or_default(),
        replicas: roster.map_or(&unknown, |roster| &roster.replicas),
        now,
    })
}

fn resident_member<'a>(spec: &EvictionHookSpec, capacity: &'a Capacity<'a>, pod: &'a Resident) -> Member<'a> {
    Member {
        name: &pod.name,
        uid: &pod.uid,
        owner: group::owner(&pod.metadata).unwrap_or_default(),
        zone: capacity.node(&pod.node).map(|node| group::zone(spec, node)),
        created: pod.created,
        health: Health::new(
            pod.metadata.deletion_timestamp.is_some(),
            pod.is_ready,
            pod.is_pending,
        ),
        is_selected: true,
        is_task: group::is_task(spec, &pod.metadata, pod.can_finish, pod.is_probed),
        is_ungrouped_replica: group::is_ungrouped_replica(spec, &pod.metadata),
        ..Member::default()
    }
}

fn member<'a>(spec: &EvictionHookSpec, capacity: &'a Capacity<'a>, pod: &'a Pod) -> Member<'a> {
    let metadata = &pod.metadata;
    Member {
        name: pod_fields::name(pod),
        uid: pod_fields::uid(pod),
        owner: group::owner(metadata).unwrap_or_default(),
        zone: capacity.node_of(pod).map(|node| group::zone(spec, node)),
        created: metadata
            .creation_timestamp
            .as_ref()
            .map(|time| time.0)
            .unwrap_or_default(),
        health: Health::new(
            metadata.deletion_timestamp.is_some(),
            pod_fields::is_ready(pod),
            pod_fields::phase(pod) == "Pending",
        ),
        is_selected: true,
        is_task: group::is_task(spec, metadata, can_finish(pod), is_probed(pod)),
        is_ungrouped_replica: group::is_ungrouped_replica(spec, metadata),
        ..Member::default()
    }
}
