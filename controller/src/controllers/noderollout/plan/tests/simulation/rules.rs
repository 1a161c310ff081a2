//! The rules, and those checks of them that look only at what happens to the nodes, whatever a rollout's status says.

use std::collections::{BTreeMap, BTreeSet};

use drydock_drain::rollout::{is_deleting, is_finished};

use super::Simulation;
use super::drains::is_holding;
use super::faults::MAX_LAG;
use super::jobs::COLLECTION_STEPS;
use super::scene::selects;
use crate::controllers::noderollout::children::{node_of, rollout_of};

/// How many steps the controller has to react: its caches lag, it may crash once in each of two writes, and the pods of a
/// deleted Job remain for a moment.
const REACTION: usize = MAX_LAG + 2 * 2 + COLLECTION_STEPS;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rule {
    /// An action, or a Job's retry, begins only on a node that is cordoned and drained.
    OnlyOnDrainedNode,
    /// A rollout acts on a node once, and once more for each retry that the operator asks for.
    OncePerAttempt,
    /// No action begins after its rollout was canceled.
    NoneAfterCancel,
    /// Rollouts keep no more nodes out of service than each `maxUnavailable` allows.
    LimitHolds,
    /// No two drains wait for each other.
    NoDeadlock,
    /// The controller does not uncordon a node that is shutting down.
    CordonedUntilBack,
    /// No start and no action takes the control plane or Drydock's store below its majority.
    QuorumHolds,
    /// The rollouts come to their end, and leave no maintenance, Job, pod, cordon, taint or annotation.
    NothingIsLeft,
}

impl Rule {
    pub(super) const ALL: [Self; 8] = [
        Self::OnlyOnDrainedNode,
        Self::OncePerAttempt,
        Self::NoneAfterCancel,
        Self::LimitHolds,
        Self::NoDeadlock,
        Self::CordonedUntilBack,
        Self::QuorumHolds,
        Self::NothingIsLeft,
    ];
}

#[derive(Default)]
pub(super) struct Judge {
    pub(super) applied: BTreeMap<Rule, usize>,
    /// The first violation of each rule.
    pub(super) broken: BTreeMap<Rule, String>,
    /// The reasons of the Events and of the nodes' entries that occurred.
    pub(super) seen: BTreeSet<&'static str>,
    /// The names of the maintenances and Jobs that the controller has created, and must not create again.
    pub(super) created: BTreeSet<String>,
    /// The UIDs of the nodes that each rollout has started, and that have not failed since.
    pub(super) started: BTreeSet<(String, String)>,
    /// How many actions have begun, by the names of the rollout and of the node.
    actions: BTreeMap<(String, String), usize>,
    /// For how many steps each node has not been drained. A node that was never drained is missing.
    undrained: BTreeMap<String, usize>,
    /// For how many steps each rollout's limit has been exceeded.
    excess: BTreeMap<String, usize>,
}

impl Simulation {
    pub(super) fn check(&mut self, rule: Rule, holds: bool, how: impl FnOnce(&Self) -> String) {
        *self.judge.applied.entry(rule).or_default() += 1;
        if !holds && !self.judge.broken.contains_key(&rule) {
            let how = format!("at {}: {}", self.world.now, how(self));
            self.log(format_args!("BROKEN: {rule:?} {how}"));
            self.judge.broken.insert(rule, how);
        }
    }

    /// Judges an action that begins now. A Job's own retry is part of its action, and has in `worked_at` when its last
    /// container ran. The controller leaves a working pod alone, so its time to react begins then.
    pub(super) fn judge_action(&mut self, rollout: &str, node: &str, worked_at: Option<i64>) {
        self.log(format_args!("{rollout} acts on {node}"));
        let steps = self.judge.undrained.get(node).copied();
        let has_just_worked =
            worked_at.is_some_and(|at| usize::try_from(self.world.now - at).unwrap() <= REACTION);
        self.check(
            Rule::OnlyOnDrainedNode,
            self.is_drained(node) || has_just_worked || steps.is_some_and(|steps| steps <= REACTION),
            |_| format!("{rollout} acts on {node}, which has not been drained for {steps:?} steps"),
        );
        if worked_at.is_some() {
            return;
        }
        let key = (rollout.to_owned(), node.to_owned());
        let allowed = 1 + self.operator.retries.get(&key).unwrap_or(&0);
        let count = self.judge.actions.entry(key).or_default();
        *count += 1;
        let is_allowed = *count <= allowed;
        self.check(Rule::OncePerAttempt, is_allowed, |_| {
            format!("{rollout} acts on {node} again")
        });
        if let Some(canceled) = self.operator.canceled.get(rollout) {
            let steps = usize::try_from(self.world.now - canceled).unwrap();
            self.check(Rule::NoneAfterCancel, steps <= REACTION, |_| {
                format!("{rollout} acts on {node}, {steps} steps after it was canceled")
            });
        }
    }

    /// Counts a cancellation as a case for its rule if the rollout has a drained node, on which an action could begin.
    pub(super) fn count_cancellation(&mut self, rollout: &str) {
        let all = self.world.maintenances.values();
        let mut own = all.filter(|one| is_holding(one) && rollout_of(&***one) == Some(rollout));
        if own.any(|one| self.is_drained(node_of(one).unwrap())) {
            *self.judge.applied.entry(Rule::NoneAfterCancel).or_default() += 1;
        }
    }

    /// Judges the state of the nodes after a step.
    pub(super) fn judge_nodes(&mut self) {
        for node in self.scene.nodes.clone() {
            if self.is_drained(&node) {
                self.judge.undrained.insert(node, 0);
            } else if let Some(steps) = self.judge.undrained.get_mut(&node) {
                *steps += 1;
            }
        }
        for (name, limit) in self.scene.limits.clone() {
            let out = self.taken_out(&name);
            let steps = self.judge.excess.entry(name.clone()).or_default();
            *steps = if out.len() > limit { *steps + 1 } else { 0 };
            let is_within = *steps <= REACTION;
            if out.len() >= limit {
                self.check(Rule::LimitHolds, is_within, |_| {
                    format!("{name} allows {limit}: {out:?}")
                });
            }
        }
        let draining = self.draining_nodes();
        if draining.len() > 1 && !self.workloads.is_empty() {
            let waiting = self.deadlocked(draining);
            self.check(Rule::NoDeadlock, waiting.is_empty(), |_| format!("{waiting:?}"));
        }
    }

    /// The nodes of a running rollout's pool that running rollouts keep out of service, without the skipped ones.
    fn taken_out(&self, name: &str) -> BTreeSet<String> {
        let running = |name: &str| {
            let rollout = self.world.rollouts.get(name);
            rollout.filter(|one| !is_deleting(one) && !is_finished(one))
        };
        let counts = |rollout: &str, node: &str| {
            running(rollout).is_some_and(|one| one.spec.skipped_nodes.iter().all(|skipped| skipped != node))
        };
        let holding = self.world.maintenances.values().filter(|one| is_holding(one));
        let held = holding.filter_map(|one| Some((rollout_of(&**one)?, node_of(one)?)));
        held.filter(|(holder, node)| selects(name, node) && counts(name, node) && counts(holder, node))
            .map(|(_, node)| node.to_owned())
            .collect()
    }
}
