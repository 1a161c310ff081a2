//! The group of a hook as the drain uses it up: a slot is freed only by a replacement that runs. [`Group`] decides, as it
//! does in the controller.

use std::collections::{BTreeSet, HashMap, HashSet};

use drydock_client::evictionhook::EvictionHookSpec;
use drydock_machinery::interceptors::hook::Selection;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;

use super::capacity::Capacity;
use super::disruptions::is_stuck;
use crate::hooks::group::{self, Census, Group, Health, Member};
use crate::pod_fields;
use crate::scheduling_gate::GATE;

const LOST: &str = "gets no running replacement";

/// Why a pod gets no slot, as a clause.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum NoSlot {
    /// Until other members are ready.
    ForNow(String),
    /// As long as the drain lasts.
    ForGood(String),
}

/// The members under one assumption about those that are unavailable.
struct Outlook<'a> {
    members: Vec<Member<'a>>,
    /// Those that were evicted, and whose replacement cannot run.
    lost: Vec<Member<'a>>,
    group: Group,
}

pub(super) struct Groups<'a> {
    spec: &'a EvictionHookSpec,
    capacity: &'a Capacity<'a>,
    now: Timestamp,
    /// No member recovers.
    worst: Outlook<'a>,
    /// Each member recovers that still can.
    best: Outlook<'a>,
}

impl<'a> Groups<'a> {
    /// `pods` are those that the hook selects and that have not ended.
    pub(super) fn new(
        spec: &'a EvictionHookSpec,
        pods: &[&'a Pod],
        drained: &BTreeSet<&str>,
        capacity: &'a Capacity<'a>,
        now: Timestamp,
    ) -> Self {
        let (mut worst, mut best) = (Vec::new(), Vec::new());
        for pod in pods.iter().filter(|pod| !is_gated(pod)) {
            let member = member(spec, capacity, pod);
            // A pod that is evicted starts anew elsewhere.
            let stays_down = is_stuck(pod, now) && !drained.contains(pod_fields::node(pod));
            match member.health {
                Health::Terminating => {}
                health => best.push(Member {
                    health: if stays_down { health } else { Health::Ready },
                    ..member.clone()
                }),
            }
            worst.push(member);
        }
        let outlook = |members: Vec<Member<'a>>| Outlook {
            group: count(spec, &members, now),
            members,
            lost: Vec::new(),
        };
        Self {
            spec,
            capacity,
            now,
            worst: outlook(worst),
            best: outlook(best),
        }
    }

    /// Records that the pod is evicted, and that no replacement runs.
    pub(super) fn lose(&mut self, pod: &'a Pod) {
        let member = member(self.spec, self.capacity, pod);
        // A Job may be done, or else it creates a pod that counts as a member.
        let is_of_job = crate::pods::controller(&pod.metadata).is_some_and(|owner| owner.kind == "Job");
        let is_replacement_due = group::owner(&pod.metadata).is_some();
        for (outlook, is_lost) in [
            (&mut self.worst, is_replacement_due || is_of_job),
            (&mut self.best, is_replacement_due),
        ] {
            if is_lost {
                outlook.group.take(&member, LOST);
                outlook.lost.push(member.clone());
            }
        }
    }

    pub(super) fn check(&self, selection: &Selection, pod: &'a Pod, is_surged: bool) -> Option<NoSlot> {
        let member = member(self.spec, self.capacity, pod);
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
        count(self.spec, &members, self.now)
    }
}

fn count(spec: &EvictionHookSpec, members: &[Member<'_>], now: Timestamp) -> Group {
    Group::count(&Census {
        spec,
        members,
        slots: &[],
        replicas: &HashMap::new(),
        now,
    })
}

fn is_gated(pod: &Pod) -> bool {
    let mut gates = pod
        .spec
        .iter()
        .flat_map(|spec| spec.scheduling_gates.iter().flatten());
    gates.any(|gate| gate.name == GATE)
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
        ..Member::default()
    }
}
