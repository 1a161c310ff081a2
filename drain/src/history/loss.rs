//! Records the indirect harm of a drain: what happens to a workload other than its pods leaving the drained node.
//!
//! A drain affects the workloads that have a pod on its node, and those whose pods a replacement preempts. Their outages are
//! recorded, whatever the cause, until the drain is over and they have been [stable](STABLE).

use jiff::Timestamp;
use k8s_openapi::api::core::v1::ObjectReference;

use super::census::{Impact, STABLE};
use super::outcome::{Account, Outcome};
use super::record::{Drain, Effect, Harm, History};
use super::site::Site;
use super::workload::Workload;

/// How many indirect outages of one workload a drain records separately. In a crash loop, the oldest are merged.
const MAX_RELAPSES: usize = 3;

/// A workload that a drain may have touched.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Suspect {
    /// The workload.
    pub workload: Workload,
    /// A node that is being drained, on which it has a pod.
    pub site: Option<Site>,
    /// Since when it has not been stable.
    pub unstable_since: Timestamp,
}

/// A pod was preempted, or its workload's last ready pod has stopped serving without leaving a drained node.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Loss {
    /// When the pod was lost.
    pub at: Timestamp,
    /// The resource version of that change.
    pub revision: u64,
    /// The pod.
    pub pod: String,
    /// Its node.
    pub node: String,
    /// Its workload.
    pub victim: Suspect,
    /// A reference to the workload, for an Event.
    pub regarding: ObjectReference,
    /// Whether the pod is a task, and not a replica of a service.
    pub is_task: bool,
    /// What its workload has lost.
    pub impact: Impact,
    /// Why the pod was lost.
    pub outcome: Outcome,
    /// The workloads for whose pods it may have been preempted.
    pub preemptors: Vec<Suspect>,
}

impl Suspect {
    /// Whether this drain affected the workload, and the workload has not been stable since.
    fn is_followed_by(&self, drain: &Drain, id: u32) -> bool {
        let harms = drain.harms.iter().filter(|harm| harm.workload == self.workload);
        let troubled = harms.map(|harm| match harm.until {
            None if harm.is_ongoing() => Timestamp::MAX,
            until => until.unwrap_or(harm.since),
        });
        let is_counted = drain.tallies.values().any(|tally| tally.ids.contains(&id));
        let mut ends = troubled.chain(is_counted.then_some(drain.ended));
        ends.any(|end| self.unstable_since.duration_since(end.max(drain.over())) <= STABLE)
    }
}

impl History {
    /// Records the loss if a drain has affected the pod's workload or its preemptor. Returns whether the loss was recorded.
    pub(super) fn add_loss(&mut self, loss: Loss) -> bool {
        let mut suspects = loss.preemptors.iter().chain([&loss.victim]);
        let found = suspects.find_map(|suspect| {
            let id = suspect.workload.id();
            let mut drains = self.drains.iter();
            let index = drains.rposition(|drain| suspect.is_followed_by(drain, id));
            (index.is_some() || suspect.site.is_some()).then_some((suspect, index))
        });
        let Some((suspect, index)) = found else {
            return false;
        };
        let is_by_replacement = suspect.workload != loss.victim.workload;
        let effect = match loss.impact.down_since {
            Some(_) => Effect::Down,
            None if !is_by_replacement => return false,
            None if loss.is_task => Effect::Interrupted,
            None if loss.impact.is_served => Effect::Degraded,
            None => return false,
        };
        let message = if is_by_replacement {
            format!(
                "The pod ran on {}, where a pod of {} needed room.",
                loss.node, suspect.workload
            )
        } else {
            format!("The pod ran on {}.", loss.node)
        };
        let drain = match &suspect.site {
            Some(site) => self.drain_at(site, loss.at),
            None => index.and_then(|index| self.drains.get_mut(index)),
        };
        let Some(drain) = drain else { return false };
        let harm = Harm {
            workload: loss.victim.workload.clone(),
            pod: loss.pod,
            effect,
            since: loss.impact.down_since.unwrap_or(loss.at),
            until: None,
            account: Account {
                message,
                ..loss.outcome.into()
            },
            is_task: loss.is_task,
            is_evicted: false,
            is_unconfirmed: effect == Effect::Down,
            regarding: (effect == Effect::Down).then(|| Box::new(loss.regarding)),
        };
        drain.add_indirect(harm, loss.impact)
    }
}

impl Drain {
    fn add_indirect(&mut self, mut harm: Harm, impact: Impact) -> bool {
        let is_alike = |other: &Harm| other.workload == harm.workload && other.effect == harm.effect;
        let is_known = |other: &Harm| other.effect != Effect::Down || other.is_outage_of(&harm.pod, impact);
        if self.harms.iter().any(|other| is_alike(other) && is_known(other)) {
            return false;
        }
        let has_event = self.harms.iter().any(is_alike);
        let relapses = self.harms.iter().enumerate();
        let relapses = relapses.filter(|(_, other)| is_alike(other) && other.is_indirect());
        let relapses: Vec<_> = relapses.map(|(index, _)| index).collect();
        if let [first, second, ..] = relapses[..]
            && relapses.len() >= MAX_RELAPSES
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
