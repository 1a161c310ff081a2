//! The progress of all drains: the levels of nodes, the entries that maintenances have passed, and which maintenances
//! hold back which. The terms are defined in [`super`].

mod counting;

use std::cell::{Cell, OnceCell};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use drydock_client::nodemaintenance::{DrainPlanEntry, PodType, Stage};
use drydock_client::reason::Reason;
use drydock_drain::plan::{Entry, Exemption, PlanPosition, Rules, TargetedFrom, entries, targeted_from};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::escalation::{self, Excuse};
use super::returning::{Returning, ReturningByController, count_lives, drain_start};
use super::volumes::{self, Detach};
use super::{groups, own_pods};
use crate::cache::node_state::DRAINED_MESSAGE;
use crate::controllers::nodemaintenance::model::{ClusterState, Maintenance, PodFacts, StaticPods};
use crate::controllers::nodemaintenance::own_pods::fates::Fate;

/// Whether this much time has passed.
pub(super) fn has_passed(since: Timestamp, span: Duration, now: Timestamp) -> bool {
    since.checked_add(span).is_ok_and(|until| until <= now)
}

/// The progress of all drains.
pub(super) struct DrainProgress<'a> {
    pub(super) state: &'a ClusterState,
    /// The draining maintenances, the oldest first: indexes into `state.maintenances`. A *drainer* is an index into
    /// this list.
    pub(super) drainers: Vec<usize>,
    /// How many entries are passed, by drainer.
    passed: Vec<usize>,
    /// The drainers of each node.
    node_drainers: Vec<Vec<usize>>,
    pub(super) nodes: Vec<NodeProgress<'a>>,
    /// The governors of the nodes that a drainer waits for, by drainer.
    awaited: Vec<BTreeSet<usize>>,
    /// The recorded targets of each node.
    recorded: Vec<Vec<Entry>>,
    /// The drain targets of each node, computed when they are first asked for.
    targets: Vec<OnceCell<Vec<DrainPlanEntry>>>,
    /// From when each pod is a drain target; `None` for pods that are not drained.
    pub(super) targeted_from: Vec<Option<TargetedFrom>>,
    /// The fates of Drydock's own pods on nodes that are drained, by pod.
    pub(super) fates: BTreeMap<usize, Fate>,
    /// The pods that block instead of being requested, each with the reason and the message of its blocker.
    pub(super) protected: BTreeMap<usize, (Reason, String)>,
    /// By pod that leaves with its group: the node whose drain is the cause.
    pub(super) leaving_for: BTreeMap<usize, usize>,
    /// When the drain of each node began.
    pub(super) starts: Vec<Option<Timestamp>>,
    pub(super) now: Timestamp,
    /// When to plan again without a change.
    pub(super) next: Cell<Option<Timestamp>>,
}

/// The progress of one node.
#[derive(Debug, Clone, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub(super) struct NodeProgress<'a> {
    pub(super) level: Option<PlanPosition>,
    is_unconfirmed: bool,
    /// The earliest among the pods that are left and count.
    next_target: Option<TargetedFrom>,
    /// The earliest among those that neither a PDB nor the pause of a successor holds.
    next_unblocked: Option<TargetedFrom>,
    /// Since when only PDBs hold the targeted pods, by the record.
    pub(super) stalled_since: Option<Timestamp>,
    /// Whether Default pods are left that count.
    pub(super) has_default_pods: bool,
    /// Whether DaemonSet pods are left to drain.
    pub(super) has_daemon_set_pods: bool,
    /// Whether a pod with a persistent volume had to leave.
    pub(super) had_claims: bool,
    pub(super) detach: Option<Detach>,
    /// As in the record.
    pub(super) groups: BTreeMap<String, Time>,
    /// Pods without an active request of ours.
    pub(super) pending: i32,
    /// Pods with an active request of ours.
    pub(super) requested: i32,
    /// Whether an own pod is on the node. DaemonSet pods, which it may need, are no targets meanwhile.
    pub(super) has_own_pods: bool,
    /// Whether one stays. DaemonSet pods do not count then.
    keeps_own_pods: bool,
    /// Static pods that do not count.
    pub(super) static_pods: usize,
    /// Pods that a plan leaves alone. They do not count.
    pub(super) spared: BTreeMap<Exemption, usize>,
    /// The UIDs of the DaemonSets among them that the taint would keep away.
    pub(super) spared_daemon_sets: Vec<&'a str>,
    /// Targeted pods that do not count.
    pub(super) excused: Vec<(&'a PodFacts, Excuse)>,
    /// DaemonSet pods that tolerate the drain taint, by namespace and name of the DaemonSet. They do not count.
    pub(super) tolerant_daemon_sets: BTreeMap<(&'a str, &'a str), usize>,
    /// The controllers whose pods have come back since the drain began.
    pub(super) returning: ReturningByController<'a>,
}

impl<'a> NodeProgress<'a> {
    /// Whether a targeted pod is left.
    pub(super) fn has_targeted_pods(&self) -> bool {
        self.has_pods_at(self.level.as_ref())
    }

    /// Whether a pod is left that is targeted at this level.
    pub(super) fn has_pods_at(&self, level: Option<&PlanPosition>) -> bool {
        self.next_target
            .as_ref()
            .is_some_and(|next| next.is_reached(level))
    }

    /// Whether targeted pods are left, and PDBs or pauses hold all of them.
    pub(super) fn is_stalled(&self) -> bool {
        self.has_targeted_pods()
            && !self
                .next_unblocked
                .iter()
                .any(|next| next.is_reached(self.level.as_ref()))
    }

    /// Keeps the node from passing an entry.
    fn hold(&mut self, from: &TargetedFrom, is_stalled: bool) {
        let lower = |next: &mut Option<TargetedFrom>| {
            if next.as_ref().is_none_or(|next| from < next) {
                *next = Some(from.clone());
            }
        };
        lower(&mut self.next_target);
        if !is_stalled {
            lower(&mut self.next_unblocked);
        }
    }

    pub(super) fn is_drained(&self) -> bool {
        self.is_empty() && !self.is_unconfirmed
    }

    pub(super) fn is_empty(&self) -> bool {
        self.next_target.is_none() && !self.returning.values().any(|one| one.is_settling)
    }

    fn has_passed(&self, position: &PlanPosition) -> bool {
        self.level.as_ref().is_some_and(|level| {
            level > position || (level == position && !self.has_targeted_pods() && !self.is_unconfirmed)
        })
    }

    fn count_pod(
        &mut self,
        state: &ClusterState,
        pod: &'a PodFacts,
        from: Option<&TargetedFrom>,
        is_paused: bool,
    ) {
        if pod.is_tolerant_daemon_set_pod {
            let name = pod.controller.as_ref().map_or("", |one| one.name.as_str());
            *self
                .tolerant_daemon_sets
                .entry((&pod.namespace, name))
                .or_insert(0) += 1;
            return;
        }
        if state.is_unstoppable(pod) && state.static_pods == StaticPods::Reported {
            self.static_pods += 1;
            return;
        }
        let is_requested = state
            .requests
            .get(&pod.uid)
            .is_some_and(|request| request.is_active_for_maintenance());
        let counter = if is_requested {
            &mut self.requested
        } else {
            &mut self.pending
        };
        *counter = counter.saturating_add(1);
        if let Some(from) = from {
            self.has_default_pods |= pod.profile().is(&PodType::Default);
            self.had_claims |= pod.has_claims;
            let is_by_budget = state.blocked_reason(pod).is_some_and(Reason::is_by_budget);
            self.hold(from, is_by_budget || (is_paused && !is_requested));
        }
    }
}

impl<'a> DrainProgress<'a> {
    pub(super) fn new(state: &'a ClusterState, now: Timestamp) -> Self {
        let drainers = state.by_age(Maintenance::is_draining);
        let mut progress = Self {
            state,
            passed: vec![0; drainers.len()],
            node_drainers: vec![Vec::new(); state.nodes.len()],
            nodes: Vec::new(),
            awaited: Vec::new(),
            recorded: Vec::new(),
            targets: vec![OnceCell::new(); state.nodes.len()],
            targeted_from: Vec::new(),
            fates: BTreeMap::new(),
            starts: Vec::new(),
            now,
            next: Cell::default(),
            protected: BTreeMap::new(),
            leaving_for: BTreeMap::new(),
            drainers,
        };
        for drainer in 0..progress.drainers.len() {
            let nodes = progress.maintenance(drainer).map(|one| one.nodes.as_slice());
            for node in nodes.unwrap_or_default() {
                if let Some(drainers) = progress.node_drainers.get_mut(*node) {
                    drainers.push(drainer);
                }
            }
        }
        progress.resume();
        progress.starts = (0..state.nodes.len())
            .map(|node| {
                let drainers = progress.drainers_of(node).iter();
                drain_start(drainers.filter_map(|drainer| progress.maintenance(*drainer)))
            })
            .collect();
        let returning = count_lives(state, &progress.starts, now);
        for (node, returning) in progress.nodes.iter_mut().zip(returning) {
            node.returning = returning;
        }
        progress.next.set(progress.find_next());
        progress.find_fates();
        progress.count_pods();
        progress.wait_for_volumes();
        progress.advance();
        progress.target_own_pods();
        groups::spread(&mut progress);
        progress.awaited = (0..progress.drainers.len())
            .map(|drainer| progress.find_awaited(drainer))
            .collect();
        progress
    }

    /// Takes over what the records of the nodes say.
    fn resume(&mut self) {
        for (index, facts) in self.state.nodes.iter().enumerate() {
            let (mut node, mut targets) = (NodeProgress::default(), Vec::new());
            node.is_unconfirmed = facts.unconfirmed.is_some();
            if let Some(record) = &facts.record {
                if !self.starts_anew(index) {
                    node.level.clone_from(&record.reached);
                    node.stalled_since = record.stalled_since.as_ref().map(|time| time.0);
                    targets = entries(&record.targets);
                }
                if !self.drainers_of(index).is_empty() {
                    node.had_claims = record.had_claims;
                    node.groups.clone_from(&record.groups);
                }
            }
            self.nodes.push(node);
            self.recorded.push(targets);
        }
    }

    /// Whether a drain begins on a node that only selective ones have drained. If it were fast-forwarded, the pods that
    /// they left out would go all at once, storage and network agents among them.
    pub(super) fn starts_anew(&self, node: usize) -> bool {
        let record = self.state.nodes.get(node).and_then(|node| node.record.as_ref());
        record.filter(|record| record.is_selective).is_some_and(|record| {
            self.maintenances_of(node).any(|one| {
                let mut named = record.maintenances.iter();
                !named.any(|named| named.is(&one.name, &one.uid) && named.stage == Stage::Drain)
            })
        })
    }

    /// Whether the node is drained and its cordon has been observed. The write of a planned cordon may fail.
    pub(super) fn is_out_of_service(&self, node: usize) -> bool {
        self.nodes.get(node).is_some_and(NodeProgress::is_drained)
            && self
                .state
                .nodes
                .get(node)
                .is_some_and(|facts| facts.is_unschedulable)
    }

    pub(super) fn plan_again(&self, at: Option<Timestamp>) {
        self.next.set(self.next.get().into_iter().chain(at).min());
    }

    /// Whether the time has come. If it is still to come, there is another plan then.
    pub(super) fn is_due(&self, at: Option<Timestamp>) -> bool {
        let later = at.filter(|at| *at > self.now);
        self.plan_again(later);
        at.is_some() && later.is_none()
    }

    fn maintenance(&self, drainer: usize) -> Option<&'a Maintenance> {
        self.state.maintenances.get(*self.drainers.get(drainer)?)
    }

    /// The name of a drainer.
    pub(super) fn name(&self, drainer: usize) -> &'a str {
        self.maintenance(drainer).map_or("", |one| one.name.as_str())
    }

    pub(super) fn drainers_of(&self, node: usize) -> &[usize] {
        self.node_drainers
            .get(node)
            .map(Vec::as_slice)
            .unwrap_or_default()
    }

    pub(super) fn nodes_of(&self, drainer: usize) -> impl Iterator<Item = (usize, &NodeProgress<'a>)> {
        let nodes = self.maintenance(drainer).map(|one| one.nodes.as_slice());
        nodes
            .unwrap_or_default()
            .iter()
            .filter_map(|index| Some((*index, self.nodes.get(*index)?)))
    }

    /// Whether a drainer has passed an entry.
    fn has_begun(&self, drainer: usize) -> bool {
        self.passed.get(drainer).is_some_and(|passed| *passed > 0)
    }

    /// The current entry of a drainer; `None` when it has passed all.
    pub(super) fn current(&self, drainer: usize) -> Option<&'a PlanPosition> {
        let entries = &self.maintenance(drainer)?.rules.entries;
        entries
            .get(*self.passed.get(drainer)?)
            .map(|entry| &entry.position)
    }

    /// Whether the pod, with this index in the cluster state, is to leave at the level that its node has reached.
    pub(super) fn is_targeted(&self, index: usize, pod: &PodFacts) -> bool {
        let level = self.nodes.get(pod.node).and_then(|node| node.level.as_ref());
        let from = self.targeted_from.get(index).and_then(Option::as_ref);
        from.is_some_and(|from| from.is_reached(level))
    }

    /// Whether the pod was created after the drain of its node began.
    pub(super) fn is_successor(&self, pod: &PodFacts) -> bool {
        match (pod.created, self.starts.get(pod.node).copied().flatten()) {
            (Some(created), Some(start)) => created > start,
            _ => false,
        }
    }

    /// Whether the pod is a successor that is not requested to leave before a pause has passed.
    pub(super) fn is_paused(&self, pod: &PodFacts) -> bool {
        self.is_successor(pod)
            && self
                .returning(pod)
                .and_then(Returning::paused_until)
                .is_some_and(|until| until > self.now)
    }

    fn returning(&self, pod: &PodFacts) -> Option<&Returning<'a>> {
        let controller = pod.controller.as_ref()?;
        self.nodes.get(pod.node)?.returning.get(controller.uid.as_str())
    }

    /// The next time at which a pause or a settling ends.
    fn find_next(&self) -> Option<Timestamp> {
        let settled = self
            .nodes
            .iter()
            .flat_map(|node| node.returning.values())
            .filter_map(Returning::settled_at);
        let resumed = self
            .state
            .pods
            .iter()
            .filter(|pod| self.is_successor(pod))
            .filter_map(|pod| self.returning(pod)?.paused_until());
        settled.chain(resumed).filter(|at| *at > self.now).min()
    }

    /// The maintenances that drain a node.
    fn maintenances_of(&self, node: usize) -> impl Iterator<Item = &'a Maintenance> + Clone {
        self.drainers_of(node)
            .iter()
            .filter_map(|drainer| self.maintenance(*drainer))
    }

    /// Those of the pod's node that want it to leave.
    pub(super) fn takers(&self, pod: &PodFacts) -> impl Iterator<Item = &'a Maintenance> {
        self.maintenances_of(pod.node)
            .filter(move |one| one.rules.takes(&pod.profile()))
    }

    /// The plans that drain a node.
    pub(super) fn plans_of(&self, node: usize) -> impl Iterator<Item = &'a Rules> + Clone {
        self.maintenances_of(node).map(|one| &*one.rules)
    }

    fn find_targeted_from(&self, pod: &PodFacts) -> Option<TargetedFrom> {
        targeted_from(
            &pod.profile(),
            self.recorded_targets(pod.node),
            self.plans_of(pod.node),
        )
    }

    /// Raises the levels of nodes until none changes.
    fn advance(&mut self) {
        loop {
            self.passed = (0..self.drainers.len())
                .map(|drainer| self.count_passed(drainer))
                .collect();
            let mut has_changed = false;
            for node in 0..self.nodes.len() {
                has_changed |= self.raise(node);
            }
            if !has_changed {
                return;
            }
        }
    }

    fn count_passed(&self, drainer: usize) -> usize {
        let Some(maintenance) = self.maintenance(drainer).filter(|one| !one.nodes.is_empty()) else {
            return 0;
        };
        maintenance
            .rules
            .entries
            .iter()
            .take_while(|entry| {
                self.nodes_of(drainer).all(|(_, node)| {
                    node.has_passed(&entry.position)
                        || (!node.is_unconfirmed
                            && escalation::has_timed_out(self, maintenance, node, &entry.position))
                })
            })
            .count()
    }

    /// Raises the level of a node to the lowest current entry among its drainers. Returns whether it changed.
    fn raise(&mut self, node: usize) -> bool {
        let drainers = self.drainers_of(node);
        let lowest = drainers.iter().filter_map(|drainer| self.current(*drainer)).min();
        // Drainers that have passed all entries are ignored. When all have, the level is the last of their entries.
        let last = || {
            let entries = drainers
                .iter()
                .filter_map(|drainer| self.maintenance(*drainer)?.rules.entries.last());
            entries.map(|entry| &entry.position).max()
        };
        let Some(lowest) = lowest.or_else(last).cloned() else {
            return false;
        };
        let Some(node) = self.nodes.get_mut(node) else {
            return false;
        };
        let is_higher = node.level.as_ref().is_none_or(|level| *level < lowest);
        if is_higher {
            node.level = Some(lowest);
        }
        is_higher
    }

    /// The drainers whose current entry the node has reached.
    fn governors(&self, node: usize) -> BTreeSet<usize> {
        let level = self.nodes.get(node).and_then(|node| node.level.as_ref());
        let governs = |drainer: &usize| match (self.current(*drainer), level) {
            (Some(current), Some(level)) => current <= level,
            _ => false,
        };
        self.drainers_of(node).iter().copied().filter(governs).collect()
    }

    fn find_awaited(&self, drainer: usize) -> BTreeSet<usize> {
        let Some(current) = self.current(drainer) else {
            return BTreeSet::new();
        };
        self.nodes_of(drainer)
            .filter(|(_, node)| !node.has_passed(current))
            .flat_map(|(index, _)| self.governors(index))
            .collect()
    }

    fn names(&self, drainers: &BTreeSet<usize>) -> String {
        let names: Vec<_> = drainers.iter().map(|drainer| self.name(*drainer)).collect();
        names.join(", ")
    }

    fn draining_message(&self, limiters: &BTreeSet<usize>) -> String {
        if limiters.is_empty() {
            return "Draining".to_owned();
        }
        format!("Draining (limited by {})", self.names(limiters))
    }

    fn waiting_message(&self, awaited: &BTreeSet<usize>) -> String {
        if awaited.is_empty() {
            return "Draining".to_owned();
        }
        format!("Waiting for {}.", self.names(awaited))
    }

    pub(super) fn node_message(&self, index: usize) -> String {
        let drainers = self.drainers_of(index);
        let Some(node) = self.nodes.get(index).filter(|_| !drainers.is_empty()) else {
            return String::new();
        };
        if node.is_drained() {
            return DRAINED_MESSAGE.to_owned();
        }
        let governors = self.governors(index);
        if !node.has_targeted_pods() && !node.is_unconfirmed {
            let awaited = governors
                .iter()
                .filter_map(|drainer| self.awaited.get(*drainer))
                .flatten()
                .copied()
                .collect();
            return self.waiting_message(&awaited);
        }
        let is_limited = drainers.iter().any(|drainer| {
            let is_older = governors.last().is_some_and(|last| drainer < last);
            !governors.contains(drainer) && (self.has_begun(*drainer) || is_older)
        });
        let limiters = if is_limited { governors } else { BTreeSet::new() };
        self.draining_message(&limiters)
    }

    pub(super) fn maintenance_message(&self, drainer: usize) -> String {
        let has_withheld = self
            .maintenance(drainer)
            .is_some_and(|one| !one.withheld.is_empty());
        if has_withheld && self.nodes_of(drainer).all(|(_, node)| node.is_drained()) {
            return "Waiting for confirmation.".to_owned();
        }
        if self.nodes_of(drainer).next().is_none() {
            return "No node is selected.".to_owned();
        }
        if self
            .nodes_of(drainer)
            .all(|(index, _)| self.is_out_of_service(index))
        {
            return DRAINED_MESSAGE.to_owned();
        }
        if !self.nodes_of(drainer).any(|(_, node)| node.has_targeted_pods()) {
            let mut awaited = self.awaited.get(drainer).cloned().unwrap_or_default();
            awaited.remove(&drainer);
            return self.waiting_message(&awaited);
        }
        let has_begun = self.has_begun(drainer);
        let current = self.current(drainer);
        let limiters = self
            .nodes_of(drainer)
            .filter(|(_, node)| {
                current.is_none_or(|current| node.level.as_ref().is_none_or(|level| level < current))
            })
            .flat_map(|(index, _)| self.governors(index))
            .filter(|limiter| *limiter != drainer && (!has_begun || *limiter < drainer))
            .collect();
        self.draining_message(&limiters)
    }

    /// The drain targets of a node: per pod type the entry without a selector, then one entry per selector.
    pub(super) fn targets(&self, index: usize) -> Vec<DrainPlanEntry> {
        let cached = self.targets.get(index);
        cached
            .map(|targets| targets.get_or_init(|| self.find_targets(index)).clone())
            .unwrap_or_default()
    }

    fn recorded_targets(&self, node: usize) -> &[Entry] {
        self.recorded.get(node).map(Vec::as_slice).unwrap_or_default()
    }

    fn find_targets(&self, index: usize) -> Vec<DrainPlanEntry> {
        let level = self.nodes.get(index).and_then(|node| node.level.as_ref());
        let recorded = self.recorded_targets(index);
        let planned = self
            .drainers_of(index)
            .iter()
            .filter_map(|drainer| self.maintenance(*drainer))
            .flat_map(|maintenance| maintenance.rules.entries.iter())
            .map(|entry| (entry, level.is_some_and(|level| entry.position <= *level)));
        // By pod type and selector: the highest priority reached, and the entry.
        let mut priorities: BTreeMap<(usize, &str), i32> = BTreeMap::new();
        let mut wires: BTreeMap<(usize, &str), &DrainPlanEntry> = BTreeMap::new();
        for (entry, is_reached) in planned.chain(recorded.iter().map(|entry| (entry, true))) {
            let selection = (entry.position.pod_type, entry.position.selector.as_str());
            wires.entry(selection).or_insert(&entry.wire);
            if is_reached {
                let priority = priorities.entry(selection).or_insert(entry.position.priority);
                *priority = (*priority).max(entry.position.priority);
            }
        }
        wires
            .into_iter()
            .filter_map(|(selection, wire)| {
                let unselective = priorities.get(&(selection.0, ""));
                let pod_priority = *priorities.get(&selection).max(unselective)?;
                Some(DrainPlanEntry {
                    pod_priority,
                    ..wire.clone()
                })
            })
            .collect()
    }
}
