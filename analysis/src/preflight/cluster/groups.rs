//! Simulates an EvictionHook's limit on unavailable pods during a drain.
//!
//! The hook's pods are the *members* of its *group*. Each takes a *slot* before it is evicted. If the member needs a replacement,
//! the slot is freed only if that replacement can run. [`HookGroup`] decides who gets a slot, as it does in the controller. A
//! *surge* starts a pod's replacement before the eviction.

use std::borrow::Cow;
use std::collections::{BTreeSet, HashMap, HashSet};

use drydock_client::evictionhook::{EvictionHook, EvictionHookSpec, Slot};
use drydock_drain::hooks::group::{self, GroupInput, HookGroup, HookGroupMember, MemberHealth};
use drydock_drain::hooks::{slots, waits_for_slot_without_limit};
use drydock_drain::pods::pod_fields;
use drydock_drain::surge::SurgeMode;
use drydock_machinery::interceptors::hook::Selection;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;

use super::group_census::GroupCensus;
use crate::preflight::capacity::ClusterCapacity;
use crate::preflight::input::facts::ClusterFacts;
use crate::preflight::input::pod_summary::{PodSummary, can_finish, is_probed};

const LOST: &str = "gets no running replacement";
const FAILING: &str = "is broken, and keeps its slot while its hook fails";

/// Why a pod gets no slot, as a clause.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum NoSlot {
    /// Other members are unavailable or have slots, but a slot may become free during the drain.
    Temporarily(String),
    /// No slot becomes free during the drain, even if every member that can recover does so.
    Permanently(String),
}

/// The owners of the pods of one namespace, by UID.
#[derive(Default)]
pub(crate) struct Owners<'a> {
    pods: HashMap<String, Vec<&'a PodSummary>>,
    /// Each owner's desired number of replicas, where that is known.
    replicas: HashMap<String, usize>,
}

impl<'a> Owners<'a> {
    /// Indexes the owners of `pods`, which must be all pods of the namespace. A pod left out could count as missing.
    pub(crate) fn new(facts: &ClusterFacts, pods: &[&'a PodSummary]) -> Self {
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
        // Use a workload's replica count only where the controller would too: with `--surge=off` it looks up none for hooks.
        // Also skip a workload with several ReplicaSets, as in a rolling update, since each one's share is unknown here.
        workloads.retain(|_, uids| facts.settings.surge != SurgeMode::Off && uids.len() == 1);
        for ((_, replicas), mut uids) in workloads {
            owners
                .replicas
                .extend(uids.pop_first().zip(usize::try_from(replicas).ok()));
        }
        owners
    }

    /// The hook's group before any drain. `selected` are the pods that the hook selects.
    pub(crate) fn group_pods(
        &self,
        hook: &'a EvictionHook,
        selected: &[&'a PodSummary],
        capacity: &ClusterCapacity<'a>,
        now: Timestamp,
    ) -> HookGroupPods<'a> {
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
        let replicas = replicas.map(|(uid, count)| (uid.clone(), *count)).collect();
        let siblings = owned
            .filter(|pod| !names.contains(&*pod.name))
            .map(|pod| HookGroupMember {
                is_selected: false,
                ..member_of_summary(&hook.spec, capacity, pod)
            });
        let selected = selected.iter().copied().filter(|pod| !pod.is_gated);
        let stuck = selected.clone().filter(|pod| !pod.is_ready && pod.is_stuck(now));
        let members = selected.map(|pod| member_of_summary(&hook.spec, capacity, pod));
        let slots: Vec<_> = slots(hook).iter().collect();
        HookGroupPods {
            census: GroupCensus::new(members.chain(siblings).collect(), &slots, &replicas),
            stuck: stuck.map(|pod| (&*pod.name, &*pod.node)).collect(),
            slots,
            replicas,
        }
    }
}

/// The group of a hook before any drain.
pub(crate) struct HookGroupPods<'a> {
    /// The unfinished pods that the hook selects, and those whose owner also owns a selected pod or is recorded in a slot.
    census: GroupCensus<'a>,
    /// By name, the nodes of the selected pods that are not expected to become ready.
    stuck: HashMap<&'a str, &'a str>,
    slots: Vec<&'a Slot>,
    replicas: HashMap<String, usize>,
}

impl<'a> HookGroupPods<'a> {
    /// The members in the best case. A stuck pod on a drained node recovers too, because it is evicted and starts anew elsewhere.
    fn recovered(
        &self,
        mut members: Vec<HookGroupMember<'a>>,
        drained: &BTreeSet<&str>,
    ) -> Vec<HookGroupMember<'a>> {
        members.retain(|one| one.is_selected && one.health != MemberHealth::Terminating);
        for member in &mut members {
            if self
                .stuck
                .get(member.name)
                .is_none_or(|node| drained.contains(node))
            {
                member.health = MemberHealth::Ready;
            }
        }
        members
    }
}

/// The group under one assumption, best case or worst case, about whether its unavailable members recover.
struct GroupScenario<'a> {
    /// The group's current slots and replica counts. `None` in the best case, where no slot counts as taken and no pod as missing.
    current: Option<&'a HookGroupPods<'a>>,
    /// The *lost* members: those that were evicted, and whose replacement cannot run.
    lost: Vec<HookGroupMember<'a>>,
    /// The members that stay unready, and keep their slots while their failed hook is retried. Used only in the best case, which
    /// ignores the current slots.
    failing: Vec<HookGroupMember<'a>>,
    group: HookGroup,
}

pub(crate) struct SimulatedGroup<'a> {
    spec: &'a EvictionHookSpec,
    capacity: &'a ClusterCapacity<'a>,
    pods: &'a HookGroupPods<'a>,
    drained: &'a BTreeSet<&'a str>,
    now: Timestamp,
    /// The UIDs of the pods that have a slot already.
    admitted: HashSet<&'a str>,
    /// The worst case: no member recovers, no missing one is created, and no slot is freed.
    worst: GroupScenario<'a>,
    /// The best case: every member that still can recover does so.
    best: GroupScenario<'a>,
}

impl<'a> SimulatedGroup<'a> {
    pub(crate) fn new(
        spec: &'a EvictionHookSpec,
        group_pods: &'a HookGroupPods<'a>,
        drained: &'a BTreeSet<&'a str>,
        capacity: &'a ClusterCapacity<'a>,
        now: Timestamp,
    ) -> Self {
        let retried = group_pods
            .slots
            .iter()
            .filter(|slot| drydock_drain::hooks::is_retried(spec, slot));
        let retried: HashSet<&str> = retried.map(|slot| slot.uid.as_str()).collect();
        let worst = group_pods.census.condensed(std::iter::empty());
        let is_failing = |one: &&HookGroupMember<'a>| {
            one.health == MemberHealth::Unready
                && group_pods.stuck.contains_key(one.name)
                && retried.contains(one.uid)
        };
        let failing = worst.iter().filter(is_failing).cloned().collect();
        let scenario =
            |members: &[HookGroupMember<'a>], group_pods: Option<&'a HookGroupPods<'a>>| GroupScenario {
                group: count(spec, members, group_pods, now),
                current: group_pods,
                lost: Vec::new(),
                failing: Vec::new(),
            };
        let mut best = GroupScenario {
            failing,
            ..scenario(&group_pods.recovered(worst.clone(), drained), None)
        };
        for member in &best.failing {
            best.group.take(member, FAILING);
        }
        Self {
            spec,
            capacity,
            pods: group_pods,
            drained,
            now,
            admitted: group_pods.slots.iter().map(|slot| slot.uid.as_str()).collect(),
            worst: scenario(&worst, Some(group_pods)),
            best,
        }
    }

    /// Records that the pod is evicted, and that no replacement runs.
    pub(crate) fn record_unreplaced(&mut self, pod: &'a Pod) {
        let member = member(self.spec, self.capacity, pod);
        // Count a Job's pod as lost only in the worst case, in which the Job creates a new pod that stays unready. In the best
        // case the Job is done.
        let is_task = drydock_drain::pods::controller(&pod.metadata).is_some_and(|owner| owner.kind == "Job");
        let is_replacement_due = group::owner(&pod.metadata).is_some() && member.needs_replacement();
        for (scenario, is_lost) in [
            (&mut self.worst, is_replacement_due || is_task),
            (&mut self.best, is_replacement_due),
        ] {
            if is_lost {
                scenario.group.take(&member, LOST);
                scenario.lost.push(member.clone());
            }
        }
    }

    /// How many members can be unavailable at once. `None` if there is no limit, or the pod would stop waiting for a slot and be
    /// evicted anyway.
    pub(crate) fn limit(&self, selection: &Selection, pod: &Pod) -> Option<usize> {
        let has_lost_another = self
            .best
            .lost
            .iter()
            .any(|member| member.uid != pod_fields::uid(pod));
        let limit_applies = waits_for_slot_without_limit(self.spec) || !has_lost_another;
        self.best.group.most_at_once(selection).filter(|_| limit_applies)
    }

    pub(crate) fn check(&self, selection: &Selection, pod: &'a Pod, is_surged: bool) -> Option<NoSlot> {
        let member = member(self.spec, self.capacity, pod);
        if self.admitted.contains(member.uid) {
            return None;
        }
        let why_blocked = |scenario: &GroupScenario<'a>| {
            let without_surge = scenario.group.why_no_slot(selection, &member)?;
            if is_surged {
                self.after_surge(scenario, &member)
                    .why_no_slot(selection, &member)
            } else {
                Some(without_surge)
            }
        };
        let for_good = why_blocked(&self.best).map(NoSlot::Permanently);
        for_good.or_else(|| why_blocked(&self.worst).map(NoSlot::Temporarily))
    }

    /// The group once the replacement of the pod is ready.
    fn after_surge(&self, scenario: &GroupScenario<'a>, surged: &HookGroupMember<'a>) -> HookGroup {
        let lost: HashSet<&str> = scenario.lost.iter().map(|one| one.uid).collect();
        let mut members = self
            .pods
            .census
            .condensed(lost.iter().copied().chain([surged.uid]));
        if scenario.current.is_none() {
            members = self.pods.recovered(members, self.drained);
        }
        for member in &mut members {
            member.is_surged = member.uid == surged.uid;
            if lost.contains(member.uid) {
                member.health = MemberHealth::Pending;
            }
        }
        members.push(HookGroupMember {
            uid: "replacement",
            ..surged.clone()
        });
        let mut group = count(self.spec, &members, scenario.current, self.now);
        for member in &scenario.failing {
            group.take(member, FAILING);
        }
        // Under a hook without `spec.group`, a ReplicaSet's lost pod counts as unavailable only while it has a slot, so take
        // those slots again. Skip the first such pod, because the surge's extra pod frees one slot.
        for member in scenario
            .lost
            .iter()
            .filter(|one| one.is_ungrouped_replica)
            .skip(1)
        {
            group.take(member, LOST);
        }
        group
    }
}

fn count(
    spec: &EvictionHookSpec,
    members: &[HookGroupMember<'_>],
    group_pods: Option<&HookGroupPods<'_>>,
    now: Timestamp,
) -> HookGroup {
    let unknown = HashMap::new();
    HookGroup::count(&GroupInput {
        spec,
        members,
        slots: group_pods.map_or_default(|group_pods| group_pods.slots.as_slice()),
        replicas: group_pods.map_or(&unknown, |group_pods| &group_pods.replicas),
        now,
    })
}

fn member_of_summary<'a>(
    spec: &EvictionHookSpec,
    capacity: &ClusterCapacity<'a>,
    pod: &'a PodSummary,
) -> HookGroupMember<'a> {
    HookGroupMember {
        name: &pod.name,
        uid: &pod.uid,
        owner: group::owner(&pod.metadata).unwrap_or_default(),
        zone: capacity.node(&pod.node).map(|node| group::zone(spec, node)),
        created: pod.created,
        health: MemberHealth::new(
            pod.metadata.deletion_timestamp.is_some(),
            pod.is_ready,
            pod.is_pending,
        ),
        is_selected: true,
        is_task: group::is_task(spec, &pod.metadata, pod.can_finish, pod.is_probed),
        is_ungrouped_replica: group::is_ungrouped_replica(spec, &pod.metadata),
        ..HookGroupMember::default()
    }
}

fn member<'a>(
    spec: &EvictionHookSpec,
    capacity: &'a ClusterCapacity<'a>,
    pod: &'a Pod,
) -> HookGroupMember<'a> {
    let metadata = &pod.metadata;
    HookGroupMember {
        name: pod_fields::name(pod),
        uid: pod_fields::uid(pod),
        owner: group::owner(metadata).unwrap_or_default(),
        zone: capacity.node_of(pod).map(|node| group::zone(spec, node)),
        created: metadata.creation_timestamp.as_ref().map_or_default(|time| time.0),
        health: MemberHealth::new(
            metadata.deletion_timestamp.is_some(),
            pod_fields::is_ready(pod),
            pod_fields::phase(pod) == "Pending",
        ),
        is_selected: true,
        is_task: group::is_task(spec, metadata, can_finish(pod), is_probed(pod)),
        is_ungrouped_replica: group::is_ungrouped_replica(spec, metadata),
        ..HookGroupMember::default()
    }
}
