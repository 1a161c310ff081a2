//! What is left to drain on one node: its pods, its attached volumes, and the traffic of load balancers.
//!
//! An *entry* is a step of the drain plan, and a pod is *targeted*, or due for eviction, once the node has reached the pod's
//! entry. A pod *counts against* `Drained` if the node is not drained while the pod is there. `Remaining` is computed before the
//! planner decides how far the node advances.

use std::collections::BTreeMap;

use drydock_client::nodemaintenance::PodType;
use drydock_client::reason::Reason;
use drydock_drain::plan::{Exemption, PlanPosition, PodTreatment, TargetedFrom};
use jiff::Timestamp;

use super::cluster::{Node, Pod};
use super::escalation::{self, IgnoredPodReason};
use super::load_balancers::{self, Exclusion};
use super::own_pods::{OwnPods, last_default_entry};
use super::returning::{self, ReturningByController};
use super::timer::Timer;
use super::volumes::{self, DetachWait};
use crate::controllers::nodemaintenance::model::{ClusterState, StaticPods};
use crate::controllers::nodemaintenance::own_pods::decisions::OwnPodDecision;

#[derive(Debug, Default)]
pub(super) struct Remaining<'a> {
    /// The pods that the drain plan covers, each with the entry from which it is targeted. This leaves out the pods in `own`, and
    /// the DaemonSet pods that are kept on the node for Drydock's own pods.
    pub(super) planned: Vec<(Pod<'a>, TargetedFrom)>,
    /// Drydock's own pods that are to be evicted, and the DaemonSet pods that wait for them.
    pub(super) deferred: Vec<Pod<'a>>,
    /// The pods in `planned` that the drain has stopped waiting for, each with the reason. They do not count against `Drained`.
    pub(super) ignored: Vec<(Pod<'a>, IgnoredPodReason)>,
    /// The earliest entry that still has to wait for a pod or a volume.
    next_entry: Option<TargetedFrom>,
    /// Like `next_entry`, but ignoring *stalled* pods. A pod is stalled if a PDB blocks its eviction. Two more kinds of pod are
    /// stalled until their eviction is requested: a recreated pod in backoff, and the pod of an EvictionHook's Job.
    next_unstalled_entry: Option<TargetedFrom>,
    /// Whether pods of type `Default` (neither DaemonSet nor static pods) are left that count against `Drained`.
    pub(super) has_default_pods: bool,
    /// Whether the drain has to remove, or has removed, a pod with a PVC. Removed pods are remembered only while a maintenance of
    /// the node waits for volumes to detach (`volumeDetachTimeoutSeconds`).
    pub(super) had_pvcs: bool,
    pub(super) detach: Option<DetachWait<'a>>,
    pub(super) exclusion: Option<Exclusion>,
    /// How many pods are left to drain and have no unfinished EvictionRequest from a maintenance. On a node that is only
    /// cordoned, this counts the pods that a drain might have to remove.
    pub(super) pending: i32,
    /// How many pods are left to drain and have an unfinished EvictionRequest from a maintenance.
    pub(super) requested: i32,
    pub(super) own: OwnPods,
    /// Whether DaemonSet pods that the drain selects have to wait or stay for Drydock's own pods.
    pub(super) keeps_daemon_set_pods: bool,
    /// How many static pods the drain does not wait for, because no node agent will stop them.
    pub(super) static_pods: usize,
    /// How many pods the drain plan or an option excludes, by cause. They do not count against `Drained`.
    pub(super) excluded: BTreeMap<Exemption, usize>,
    /// The UIDs of the DaemonSets whose pods the drain excludes, and that do not tolerate the drain taint. The taint would keep
    /// these DaemonSets from recreating a lost pod.
    pub(super) excluded_daemon_sets: Vec<&'a str>,
    /// How many DaemonSet pods stay because they tolerate the drain taint, by namespace and name of their DaemonSet. They do not
    /// count against `Drained`.
    pub(super) tolerant_daemon_sets: BTreeMap<(&'a str, &'a str), usize>,
    /// The workload controllers that have recreated an evicted pod on this node despite the cordon, or may do so.
    pub(super) returning: ReturningByController<'a>,
}

impl<'a> Remaining<'a> {
    pub(super) fn of(
        state: &'a ClusterState,
        node: &Node<'a>,
        returning: ReturningByController<'a>,
        timer: &Timer,
    ) -> Self {
        let mut remaining = Self {
            had_pvcs: node.drain_record().is_some_and(|record| record.had_claims),
            own: OwnPods::of(state, node, timer),
            returning,
            ..Self::default()
        };
        for controller in remaining.returning.values() {
            timer.plan_again(controller.settled_at());
        }
        for pod in &node.pods {
            timer.plan_again(returning::backoff_end(node, &remaining.returning, *pod));
            remaining.add(state, node, *pod, timer);
        }
        if !remaining.has_default_pods {
            remaining.detach = volumes::detach(state, node, remaining.had_pvcs, timer);
        }
        if remaining
            .detach
            .as_ref()
            .is_some_and(|detach| !detach.has_timed_out)
        {
            remaining.delay(&last_default_entry(), false);
        }
        let is_vacated = remaining.is_empty() && node.unconfirmed.is_none();
        remaining.exclusion = load_balancers::exclusion(node, is_vacated, timer);
        remaining
    }

    /// Whether the drain waits for no pod, no volume, and no controller that may recreate an evicted pod. It may still wait for
    /// load balancers.
    pub(super) fn is_empty(&self) -> bool {
        self.next_entry.is_none() && !self.returning.values().any(|one| one.is_settling)
    }

    /// Whether no pod is left, but a controller may still recreate an evicted pod on the node.
    pub(super) fn is_only_settling(&self) -> bool {
        self.next_entry.is_none() && !self.is_empty()
    }

    /// Whether a node that has reached this entry still has to wait for a pod or a volume.
    pub(super) fn has_targets_at(&self, entry: Option<&PlanPosition>) -> bool {
        self.next_entry
            .as_ref()
            .is_some_and(|next| next.is_reached(entry))
    }

    /// Whether a node that has reached this entry still has to wait, but only for stalled pods (see `next_unstalled_entry`).
    pub(super) fn is_stalled_at(&self, entry: Option<&PlanPosition>) -> bool {
        let unblocked = self.next_unstalled_entry.as_ref();
        self.has_targets_at(entry) && !unblocked.is_some_and(|next| next.is_reached(entry))
    }

    /// Whether `planned` has a DaemonSet pod.
    pub(super) fn has_daemon_set_pods(&self) -> bool {
        self.planned
            .iter()
            .any(|(pod, _)| pod.profile().is(&PodType::DaemonSet))
    }

    /// Whether the pod was recreated on the node during the drain, and its eviction waits for a backoff.
    pub(super) fn is_in_backoff(&self, node: &Node<'_>, pod: Pod<'_>, now: Timestamp) -> bool {
        returning::backoff_end(node, &self.returning, pod).is_some_and(|until| until > now)
    }

    fn add(&mut self, state: &ClusterState, node: &Node<'a>, pod: Pod<'a>, timer: &Timer) {
        let from = node.targeted_from(pod);
        let serves_own_pod = self.own.any() && from.is_some() && pod.profile().is(&PodType::DaemonSet);
        self.keeps_daemon_set_pods |= serves_own_pod;
        let stays_for_drydock = match self.own.decisions.get(&pod.id) {
            Some(decision) => Some(matches!(decision, OwnPodDecision::Stay(_))),
            None => serves_own_pod.then(|| self.own.any_stays()),
        };
        match (stays_for_drydock, from) {
            (Some(false), _) => {
                self.count(state, pod, Some(&last_default_entry()), false);
                self.deferred.push(pod);
            }
            (None, Some(from)) => self.add_planned(state, node, pod, from, timer),
            (None, None) if !pod.is_terminal && !state.is_agent(&pod) => self.add_unplanned(state, node, pod),
            _ => {}
        }
    }

    fn add_planned(
        &mut self,
        state: &ClusterState,
        node: &Node<'a>,
        pod: Pod<'a>,
        from: TargetedFrom,
        timer: &Timer,
    ) {
        let ignored = escalation::ignored(node, pod, timer);
        if let Some(reason) = ignored {
            self.ignored.push((pod, reason));
        } else {
            // Count a pod in backoff, or a pod of an EvictionHook's Job, as stalled, so that `entryTimeoutSeconds` applies. A
            // hook's Job is recognized by a label that anybody can set, so its pod must delay later entries no longer than a PDB
            // could.
            let stalls_until_requested =
                self.is_in_backoff(node, pod, timer.now) || pod.profile().is_hook_job();
            self.count(state, pod, Some(&from), stalls_until_requested);
        }
        self.planned.push((pod, from));
        let controller = pod.facts.controller.as_ref();
        if let Some(returning) = controller.and_then(|one| self.returning.get_mut(one.uid.as_str())) {
            if ignored.is_some() {
                // The drain ignores this pod, which may never terminate. So stop waiting for the controller's evicted pods to
                // end. Wait for a recreated pod only if one of them has ended recently.
                returning.is_settling = returning.settled_at().is_some_and(|until| until > timer.now);
            } else if node.is_successor(pod) {
                returning.present.get_or_insert(pod);
            }
        }
    }

    /// Adds a pod that no entry of the node's drain plans targets.
    fn add_unplanned(&mut self, state: &ClusterState, node: &Node<'a>, pod: Pod<'a>) {
        let exemption = node.rules().find_map(|rules| match rules.treat(&pod.profile()) {
            PodTreatment::Stay(
                why
                @ (Exemption::NotSelected | Exemption::Ignored | Exemption::Skipped | Exemption::EmptyDir),
            ) => Some(why),
            _ => None,
        });
        let Some(exemption) = exemption else {
            return self.count(state, pod, None, false);
        };
        *self.excluded.entry(exemption).or_default() += 1;
        if pod.profile().is(&PodType::DaemonSet) && !pod.is_tolerant_daemon_set_pod {
            let controller = pod.facts.controller.as_ref();
            self.excluded_daemon_sets
                .extend(controller.map(|one| one.uid.as_str()));
        }
    }

    /// Adds the pod to one of the counts. If the pod is left to drain, the node waits for it at the entry `from`. With
    /// `stalls_until_requested`, the pod counts as stalled until its eviction is requested.
    fn count(
        &mut self,
        state: &ClusterState,
        pod: Pod<'a>,
        from: Option<&TargetedFrom>,
        stalls_until_requested: bool,
    ) {
        if pod.is_tolerant_daemon_set_pod && !(pod.has_opted_in && from.is_some()) {
            let name = pod.facts.controller.as_ref().map_or("", |one| one.name.as_str());
            *self
                .tolerant_daemon_sets
                .entry((&pod.facts.namespace, name))
                .or_default() += 1;
            return;
        }
        if state.is_unstoppable_static_pod(&pod) && state.static_pods == StaticPods::Reported {
            self.static_pods += 1;
            return;
        }
        let counter = if pod.is_requested() {
            &mut self.requested
        } else {
            &mut self.pending
        };
        *counter = counter.saturating_add(1);
        if let Some(from) = from {
            self.has_default_pods |= pod.profile().is(&PodType::Default);
            self.had_pvcs |= pod.has_pvcs;
            let is_by_budget = pod.blocked_reason().is_some_and(Reason::is_by_budget);
            self.delay(
                from,
                is_by_budget || (stalls_until_requested && !pod.is_requested()),
            );
        }
    }

    /// Records that the node has to wait at this entry. `is_stalled` says that the cause is a stalled pod.
    fn delay(&mut self, entry: &TargetedFrom, is_stalled: bool) {
        let lower = |next: &mut Option<TargetedFrom>| {
            if next.as_ref().is_none_or(|next| entry < next) {
                *next = Some(entry.clone());
            }
        };
        lower(&mut self.next_entry);
        if !is_stalled {
            lower(&mut self.next_unstalled_entry);
        }
    }
}
