//! Records the indirect harm of a drain: a workload loses a pod, but not because that pod leaves the drained node.
//!
//! A drain affects the workloads that have a pod on its node, and those whose pods are preempted by an evicted pod's replacement.
//! An affected workload's outages are recorded whatever their cause, until the drain is over and the workload has become
//! [stable](STABLE_AFTER).

use std::collections::BTreeSet;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::ObjectReference;

use super::availability::{STABLE_AFTER, WorkloadImpact};
use super::drained_node::DrainedNode;
use super::outcome::{Outcome, PodOutcome};
use super::record::{DrainRecord, Harm, History, WorkloadEffect};
use super::workload::WorkloadRef;
use crate::phrases;

/// How many indirect outages of one workload a drain records separately. In a crash loop, the oldest are merged.
const MAX_INDIRECT_OUTAGES: usize = 3;

/// A workload that a drain may have affected.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct AffectedWorkload {
    pub workload: WorkloadRef,
    /// A node with a current or recent drain. The node has or recently had a pod of the workload.
    pub drained_node: Option<DrainedNode>,
    /// When the workload last stopped being stable. If its availability is not tracked, as for a Job or Drydock's own pods, this
    /// is the time of the loss.
    pub unstable_since: Timestamp,
}

/// The loss of a pod other than by leaving a drained node. Either the pod was preempted, or it was the last ready pod of its
/// workload or of a Service, and has stopped serving.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct IndirectLoss {
    /// When the pod was lost.
    pub at: Timestamp,
    /// The resource version of that change.
    pub revision: u64,
    /// The pod's name.
    pub pod: String,
    /// The name of the pod's node.
    pub node: String,
    /// The pod's workload.
    pub victim: AffectedWorkload,
    /// A reference to the workload, for an Event.
    pub regarding: ObjectReference,
    /// See [`other_owner`](super::other_owner).
    pub owner: Option<String>,
    /// Whether the pod is not a replica of a service, because it runs to completion or has no controller.
    pub is_task: bool,
    /// What the loss means for the workload's availability.
    pub impact: WorkloadImpact,
    /// The Services that have lost their last ready endpoint.
    pub services: BTreeSet<String>,
    /// Why the pod was lost.
    pub outcome: Outcome,
    /// The workloads whose pods may have preempted this pod.
    pub preemptors: Vec<AffectedWorkload>,
}

impl AffectedWorkload {
    /// Whether this drain affected the workload, and still counts as the cause of its instability. It counts unless
    /// `unstable_since` is more than `STABLE_AFTER` past the end of both the drain and its harms to the workload.
    fn is_affected_by(&self, drain: &DrainRecord, id: u32) -> bool {
        let harms = drain.harms.iter().filter(|harm| harm.workload == self.workload);
        let harm_ends = harms.map(|harm| match harm.until {
            None if harm.is_ongoing() => Timestamp::MAX,
            until => until.unwrap_or(harm.since),
        });
        let is_counted = drain.tallies.values().any(|tally| tally.ids.contains(&id));
        let mut ends = harm_ends.chain(is_counted.then_some(drain.ended));
        ends.any(|end| self.unstable_since.duration_since(end.max(drain.ended_at())) <= STABLE_AFTER)
    }
}

impl History {
    /// Records the loss if it is a new harm to the pod's workload, and a drain has affected the workload of a possible preemptor.
    /// If a drain has affected only the pod's own workload, records only a new outage. Returns whether the loss was recorded.
    pub(super) fn add_loss(&mut self, loss: IndirectLoss) -> bool {
        let mut candidates = loss.preemptors.iter().chain([&loss.victim]);
        let found = candidates.find_map(|affected| {
            let id = affected.workload.id();
            let mut drains = self.drains.iter();
            let index = drains.rposition(|drain| affected.is_affected_by(drain, id));
            (index.is_some() || affected.drained_node.is_some()).then_some((affected, index))
        });
        let Some((affected, index)) = found else {
            return false;
        };
        let is_by_replacement = affected.workload != loss.victim.workload;
        let effect = match loss.impact.down_since {
            Some(_) => WorkloadEffect::Down,
            None if !loss.services.is_empty() => WorkloadEffect::Down,
            None if !is_by_replacement => return false,
            None if loss.is_task => WorkloadEffect::Interrupted,
            None if loss.impact.is_served => WorkloadEffect::Degraded,
            None => return false,
        };
        let message = if is_by_replacement {
            phrases::with_preemptor(&format!("The pod ran on {}", loss.node), &affected.workload)
        } else {
            format!("The pod ran on {}.", loss.node)
        };
        let drain = match &affected.drained_node {
            Some(drained_node) => self.drain_entry(drained_node, loss.at),
            None => index.and_then(|index| self.drains.get_mut(index)),
        };
        let Some(drain) = drain else { return false };
        let (services, awaited_services) = loss.impact.split(loss.services);
        let harm = Harm {
            workload: loss.victim.workload.clone(),
            pod: loss.pod,
            effect,
            services,
            awaited_services,
            since: loss.impact.down_since.unwrap_or(loss.at),
            until: None,
            pod_outcome: PodOutcome {
                message,
                ..loss.outcome.into()
            },
            owner: loss.owner,
            is_task: loss.is_task,
            is_evicted: false,
            is_unconfirmed: effect == WorkloadEffect::Down,
            is_metering: effect == WorkloadEffect::Down,
            metered_seconds: None,
            regarding: (effect == WorkloadEffect::Down).then(|| Box::new(loss.regarding)),
        };
        drain.add_indirect(harm, loss.impact)
    }
}

impl Harm {
    /// The message for the workload's owners, who must not learn the names in other namespaces.
    pub(super) fn message_for_owners(&self) -> String {
        phrases::without_foreign_preemptor(&self.pod_outcome.message, &self.workload.namespace)
    }
}

impl DrainRecord {
    fn add_indirect(&mut self, mut harm: Harm, impact: WorkloadImpact) -> bool {
        let is_alike = |other: &Harm| {
            other.workload == harm.workload && other.effect == harm.effect && other.services == harm.services
        };
        let is_known =
            |other: &Harm| other.effect != WorkloadEffect::Down || other.is_outage_of(&harm.pod, impact);
        if self.harms.iter().any(|other| is_alike(other) && is_known(other)) {
            return false;
        }
        let has_event = self.harms.iter().any(is_alike);
        let indirect_outages = self.harms.iter().enumerate();
        let indirect_outages = indirect_outages.filter(|(_, other)| is_alike(other) && other.is_indirect());
        let indirect_outages: Vec<_> = indirect_outages.map(|(index, _)| index).collect();
        if let [first, second, ..] = indirect_outages[..]
            && indirect_outages.len() >= MAX_INDIRECT_OUTAGES
        {
            let until = self.harms.remove(second).until;
            if let Some(first) = self.harms.get_mut(first) {
                first.until = until;
            }
        }
        harm.regarding.take_if(|_| has_event);
        self.harms.push(harm);
        true
    }
}
