//! The stored format of the drain history. Fields and pod outcomes may be added; other changes need a new version of the format.
//!
//! A *harm* is the history's entry for a workload that suffered in a drain. A *hook* is an EvictionHook. A *surge* starts a pod's
//! replacement before the eviction. A *task* is a pod that runs to completion.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use k8s_openapi::api::core::v1::ObjectReference;
use serde::{Deserialize, Serialize};

use super::availability::WorkloadImpact;
use super::outcome::PodOutcome;
use super::stop::DrainerStop;
use super::store_loss::HookInventory;
use super::workload::WorkloadRef;
use crate::surge::SurgeOptIn;

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// What drains did to workloads.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct History {
    /// When recording began.
    pub since: Timestamp,
    /// Whether this history replaced a corrupted one at `since`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub replaces_corrupted: bool,
    /// Up to when the cluster was observed. The period from `since` to this time was recorded, except for the `gaps`.
    pub observed_until: Timestamp,
    /// The resource version up to which changes of pods have been processed, so that the next controller replica does not count
    /// them again.
    #[serde(default, skip_serializing_if = "is_default")]
    pub revision: u64,
    /// The periods whose record may be incomplete, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub gaps: Vec<RecordingGap>,
    /// Whether the controller cannot watch Services, and so misses their outages.
    #[serde(default, skip_serializing_if = "is_default")]
    pub lacks_services: bool,
    /// Whether the cause is that kube-apiserver currently responds with 403.
    #[serde(default, skip_serializing_if = "is_default")]
    pub are_services_forbidden: bool,
    /// When the last period ended in which the controller could not watch Services.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lacked_services_until: Option<Timestamp>,
    /// The drains, in the order in which they were first seen.
    #[serde(default)]
    pub drains: Vec<DrainRecord>,
    /// What was removed from this history to keep it small.
    #[serde(default, skip_serializing_if = "is_default")]
    pub cuts: SizeLimitCuts,
    /// The EvictionHooks and EvictionInterceptors that drydock-apiserver should have, to detect that it has lost its data.
    #[serde(default, skip_serializing_if = "is_default")]
    pub inventory: HookInventory,
}

/// A period whose record may be incomplete, for example because no controller was recording, or a watch had missed changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordingGap {
    /// Its start.
    pub from: Timestamp,
    /// Its end.
    pub until: Timestamp,
}

/// What was removed from the history because it had too many bytes or too many drains.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SizeLimitCuts {
    /// The namespaces from which harms were removed, each with the end of the latest drain that had such a harm. If there are
    /// many, only those with the latest times are kept.
    pub namespaces: BTreeMap<String, Timestamp>,
    /// The end of the latest drain that was removed for one of these limits.
    pub drains_until: Option<Timestamp>,
}

/// The drain of one node.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DrainRecord {
    pub node: String,
    /// The name of the program that drained the node.
    pub drainer: String,
    /// The names of NodeMaintenances that drained the node. If many drain it at the same time, only a few of them are recorded.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub maintenances: BTreeSet<String>,
    /// The NodeRollout that created one of those NodeMaintenances.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollout: Option<String>,
    /// When the drain began: when it was first seen, or when one of its EvictionRequests was created, whichever is earlier. A
    /// request that is older than the node's cordon counts as created at the time of the cordon.
    pub started: Timestamp,
    /// When the last pod left. Until a pod has left, when the drain was first seen.
    pub ended: Timestamp,
    /// The workload of the last pod that left, as `NAMESPACE/NAME`. A long name is truncated.
    #[serde(default)]
    pub last: String,
    /// How many pods left.
    pub pods: usize,
    /// The workloads that are counted without their names, by effect. A workload that lost several pods can be counted under
    /// several effects, and be in `harms` too.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub tallies: BTreeMap<WorkloadEffect, WorkloadTally>,
    /// How many pods were replaced before they left, by the source of their opt-in.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub surged_pods: BTreeMap<SurgeOptIn, usize>,
    /// The workloads that suffered.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub harms: Vec<Harm>,
    /// The workloads with [`WorkloadEffect::Finished`]. They have a field of their own, because release 0.4 could not parse the
    /// history if `tallies` had an entry for that effect.
    #[serde(default, skip_serializing_if = "is_default")]
    pub finished: WorkloadTally,
    /// The operator-managed workloads that lost a replica without going down because of it, as `NAMESPACE/NAME`. They are named
    /// because that replica may have been their leader.
    #[serde(default, skip_serializing_if = "is_default")]
    pub operated: BTreeSet<String>,
    /// Whether names were removed from `operated` for the size limit.
    #[serde(default, skip_serializing_if = "is_default")]
    pub has_more_operated: bool,
    /// Whether the drain has not been seen to empty the node. Such a drain may still be under way, have been given up, or leave
    /// some pods on the node on purpose.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_unfinished: bool,
    /// When the drain was last seen to be under way.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub under_way: Option<Timestamp>,
    /// Set if the draining program gave up, or may have, after our eviction webhook had delayed its evictions. Only the latest
    /// such stop is kept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stop: Option<DrainerStop>,
}

/// What the loss of a pod did to its workload. The worst comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum WorkloadEffect {
    /// The workload had no ready pod, or one of its Services had no ready endpoint.
    Down,
    /// One of the pod's hooks did not complete. Also used if a task, or a pod without a controller, was stopped although no hook
    /// had completed for it.
    Interrupted,
    /// The pod's surge failed or the pod was preempted, but other replicas kept serving.
    Degraded,
    /// A replacement was ready before the pod left.
    Replaced,
    /// The pod's hook completed before the pod left.
    HandedOver,
    /// The pod ran to its end while the drain waited, or was presumably deleted by its owner during a hook's `wait` action.
    Finished,
    /// Other replicas kept serving.
    Served,
}

impl WorkloadEffect {
    /// Whether this effect is a harm, for which the history names the workload instead of only counting it.
    pub fn is_harm(self) -> bool {
        self < Self::Replaced
    }
}

/// Counts workloads by storing their IDs instead of their names.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct WorkloadTally {
    /// The [`WorkloadRef::id`] of each workload.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub ids: BTreeSet<u32>,
    /// How many IDs and harms were removed for the size limit. The same workload may be counted more than once.
    #[serde(skip_serializing_if = "is_default")]
    pub others: usize,
}

/// The entry for a workload that suffered in a drain, for example by having no ready pod.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct Harm {
    #[serde(flatten)]
    pub workload: WorkloadRef,
    /// The pod whose loss caused the harm.
    pub pod: String,
    /// See [`other_owner`](super::other_owner).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// What the pod's loss did to the workload.
    pub effect: WorkloadEffect,
    /// The Services that lost their last ready endpoint. Empty while the workload has no ready pod either.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub services: BTreeSet<String>,
    /// Those Services while the workload has no ready pod. The outage goes on for the ones that its recovery leaves down.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub awaited_services: BTreeSet<String>,
    /// When the harm began.
    pub since: Timestamp,
    /// When a workload that was down had a ready pod again, or was removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<Timestamp>,
    /// How the pod left its node, or why it stopped serving.
    #[serde(flatten)]
    pub pod_outcome: PodOutcome,
    /// Whether the pod was a task or had no controller. Release 0.4 did not store this field.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_task: bool,
    /// Whether the pod left the drained node through the eviction API. False for a pod that was evicted from another node.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_evicted: bool,
    /// Whether the outage is still unconfirmed, because the workload may have been deleted or scaled to zero on purpose, or a
    /// hook may be handing its Service over to another pod. Until that is ruled out, the workload does not count as down.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_unconfirmed: bool,
    /// Whether this is an outage that the controller's metrics have not counted to its end.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_metering: bool,
    /// How many of its seconds they have counted meanwhile. `None` if they have not counted the outage at all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metered_seconds: Option<u64>,
    /// The object to which the Event about this harm will refer. `None` if the harm gets no Event, or
    /// [`History::take_due_events`] has already handled the harm.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub regarding: Option<Box<ObjectReference>>,
}

impl Harm {
    /// Whether the workload still has no ready pod.
    pub fn is_ongoing(&self) -> bool {
        self.effect == WorkloadEffect::Down && self.until.is_none()
    }

    /// When the harm ended, or `now` while the workload is still down.
    pub(super) fn active_until(&self, now: Timestamp) -> Timestamp {
        self.until
            .unwrap_or(if self.is_ongoing() { now } else { self.since })
    }

    /// The cause of the harm, as a phrase.
    pub fn cause(&self) -> String {
        let owner = self.owner.as_ref();
        let by_owner = owner.map(|owner| format!("only its owner, {owner}, can replace the pod"));
        let is_down = self.effect == WorkloadEffect::Down;
        let limitation = by_owner
            .as_deref()
            .or_else(|| self.workload.limitation(self.is_task, is_down));
        let cause = self.pod_outcome.cause(limitation.filter(|_| !self.is_indirect()));
        let names = self
            .services
            .iter()
            .map(String::as_str)
            .collect::<Vec<_>>()
            .join(", ");
        match self.services.len() {
            0 => cause,
            1 => format!("Service {names} lost its last endpoint; {cause}"),
            _ => format!("Services {names} lost their last endpoint; {cause}"),
        }
    }

    /// Whether the pod was lost in another way than by leaving the drained node, such as by preemption.
    pub const fn is_indirect(&self) -> bool {
        self.pod_outcome.outcome.is_indirect()
    }

    /// Whether this harm is the outage that `pod` began, and the workload has not been up since.
    pub(super) fn is_outage_of(&self, pod: &str, impact: WorkloadImpact) -> bool {
        self.is_ongoing() && self.services.is_empty() && self.pod == pod && impact.up_since <= self.since
    }

    pub(super) fn end(&mut self, at: Timestamp) {
        (self.until, self.is_unconfirmed) = (Some(at.max(self.since)), false);
    }
}

impl DrainRecord {
    /// The counted workloads by effect: `tallies` and `finished` together.
    pub fn all_tallies(&self) -> impl Iterator<Item = (WorkloadEffect, &WorkloadTally)> {
        let tallies = self.tallies.iter().map(|(effect, tally)| (*effect, tally));
        tallies.chain((!is_default(&self.finished)).then_some((WorkloadEffect::Finished, &self.finished)))
    }

    pub(super) fn tally(&mut self, effect: WorkloadEffect) -> &mut WorkloadTally {
        match effect {
            WorkloadEffect::Finished => &mut self.finished,
            _ => self.tallies.entry(effect).or_default(),
        }
    }

    /// When the last pod left, or when the drain was last seen to be under way, whichever is later.
    pub(super) fn ended_at(&self) -> Timestamp {
        self.under_way.map_or(self.ended, |at| at.max(self.ended))
    }

    /// When the drain or the last of its harms ended; `now` while a workload is still down.
    pub fn active_until(&self, now: Timestamp) -> Timestamp {
        let harms = self.harms.iter().filter(|harm| !harm.is_unconfirmed);
        let ends = harms.map(|harm| harm.active_until(now));
        ends.fold(self.ended_at(), Timestamp::max)
    }
}
