//! The rules, and those checks of them that look at what happens to the machines, whatever a rollout's status says.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use drydock_client::noderollout::FINALIZER;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::World;
use super::machines::{Power, is_member};
use super::objects::{
    entries, held_by, is_done, is_out, is_restored, is_running, items, rollout_of, skips, word,
};
use super::scene::{Action, MEMBERS, Until};
use crate::fixture::{is_cordoned, is_terminating, is_true, name};
use crate::scenes::findings::Findings;
use crate::scenes::history::uid;
use crate::scenes::trial::serves;

/// How long a pod may still start after the controller could have stopped it: its watches lag by a second, it reads Jobs every
/// two, and the garbage collector and the kubelet need a tick each.
pub(super) const REACTION: Duration = Duration::from_secs(6);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rule {
    /// A node that counts as done had its action. A Job's script has run to its end, or a reboot has killed it and has brought the
    /// kernel for which a gate waited.
    DoneHadAction,
    /// Drydock ends no working script, and keeps the entry of its node.
    ScriptRunsOn,
    /// An action, or a Job's retry, begins only on a node that is cordoned and drained.
    OnlyOnDrainedNode,
    /// A rollout acts on a node once, and once more for each retry that the operator asks for. A Job does not repeat the
    /// work of a deleted pod, and starts its script no more often than the template's `backoffLimit` allows.
    OncePerAttempt,
    /// No action begins after its rollout was canceled.
    NoneAfterCancel,
    /// Rollouts keep no more nodes out of service than each `maxUnavailable` allows.
    LimitHolds,
    /// No two drains wait for each other.
    NoDeadlock,
    /// The controller does not uncordon a node while its action works, or has shut it down. It cordons a Node that
    /// registers again under a command.
    CordonedUntilBack,
    /// No start and no action takes the control plane or Drydock's store below its majority.
    QuorumHolds,
    /// No drain evicts a pod that lacks a controller or has a writable emptyDir, unless a declaration allows it.
    NothingIsDestroyed,
    /// A node fails only if something has gone wrong.
    FailureHasCause,
    /// No node outstays the timeout of its phase.
    TimeoutIsKept,
    /// The rollouts come to their end, and leave no maintenance, Job, pod, cordon, taint or annotation.
    NothingIsLeft,
}

impl Rule {
    pub(crate) const ALL: [Self; 13] = [
        Self::DoneHadAction,
        Self::ScriptRunsOn,
        Self::OnlyOnDrainedNode,
        Self::OncePerAttempt,
        Self::NoneAfterCancel,
        Self::LimitHolds,
        Self::NoDeadlock,
        Self::CordonedUntilBack,
        Self::QuorumHolds,
        Self::NothingIsDestroyed,
        Self::FailureHasCause,
        Self::TimeoutIsKept,
        Self::NothingIsLeft,
    ];
}

/// Something that can be true of a node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fact {
    Drained,
    /// Each quorum with a member there has a majority elsewhere.
    Dispensable,
    InService,
}

/// The name of a rollout, and the UID of a Node.
type Membership = (String, String);

#[derive(Default)]
pub(super) struct Judge {
    pub(super) findings: Findings,
    /// A clock that stands still while the controller cannot be expected to react.
    pub(super) attention: Duration,
    /// By the name of a node, the time and the `attention` of the last tick at which each fact was true.
    facts: BTreeMap<(Fact, String), (Instant, Duration)>,
    /// By a rule and its subject, the `attention` since which it has been broken.
    breaches: BTreeMap<(Rule, String), Duration>,
    /// The machines that had their action.
    acted: BTreeSet<Membership>,
    /// How many actions have begun, less the repeats that the operator has allowed.
    actions: BTreeMap<Membership, i32>,
    pub(super) started: BTreeSet<Membership>,
    /// The `attention` at which each rollout was canceled.
    canceled: BTreeMap<String, Duration>,
    /// Whether anything has gone wrong but a short lag, and the names of the nodes that were hit.
    pub(super) is_disturbed: bool,
    pub(super) disturbed: BTreeSet<String>,
    /// Until when a Job was unusually slow. A drain that shares a PDB with that Job's node has to wait for it.
    pub(super) delayed_until: Option<Instant>,
    /// The nodes that the operator has returned to service since they last started.
    pub(super) taken_over: BTreeSet<String>,
    /// The nodes whose pods have changed in a way that the controller could not foresee when it last started them.
    pub(super) unforeseen: BTreeSet<String>,
    /// The names of the rollout and of the node of each failure.
    pub(super) failed: BTreeSet<(String, String)>,
    pub(super) was_restored: bool,
    /// Each rollout as it was last judged, and how many changes of rollouts that makes.
    pub(super) rollouts: BTreeMap<String, Value>,
    pub(super) judged: usize,
}

impl Judge {
    pub(super) fn has_acted(&mut self, rollout: &str, node: &Value) {
        self.acted.insert((rollout.to_owned(), uid(node).to_owned()));
    }

    pub(super) fn count_acted(&self, rollout: &str) -> usize {
        self.acted.iter().filter(|(one, _)| one == rollout).count()
    }

    pub(super) fn allow_repeat(&mut self, rollout: &str, node_uid: &str) {
        let count = self
            .actions
            .entry((rollout.to_owned(), node_uid.to_owned()))
            .or_default();
        *count -= 1;
    }

    pub(super) fn disturb(&mut self, node: &str) {
        self.is_disturbed = true;
        self.disturbed.insert(node.to_owned());
        self.unforeseen.insert(node.to_owned());
    }

    pub(super) fn take_over(&mut self, node: &str) {
        self.disturb(node);
        self.taken_over.insert(node.to_owned());
    }

    /// Whether the rollout may leave the node's maintenance to the operator.
    pub(super) fn may_be_left(&self, rollout: &str, node: &str) -> bool {
        self.was_restored || self.failed.contains(&(rollout.to_owned(), node.to_owned()))
    }

    pub(super) fn is_canceled(&self, rollout: &str) -> bool {
        self.canceled.contains_key(rollout)
    }

    /// Whether the fact was true of the node at this time or later.
    pub(super) fn was(&self, fact: Fact, node: &str, since: Instant) -> bool {
        self.facts
            .get(&(fact, node.to_owned()))
            .is_some_and(|(time, _)| *time >= since)
    }

    /// Whether the fact is true, or the controller has had no time to react to its end.
    fn seems(&self, fact: Fact, node: &str) -> bool {
        let last = self.facts.get(&(fact, node.to_owned()));
        last.is_some_and(|(_, attention)| self.attention <= *attention + REACTION)
    }
}

impl World<'_> {
    pub(super) fn check(&mut self, rule: Rule, holds: bool, otherwise: impl FnOnce() -> String) {
        let otherwise = if holds { String::new() } else { otherwise() };
        if !holds {
            self.log(&format!("BROKEN {rule:?}: {otherwise}"));
        }
        self.judge.findings.expect(rule, holds, &otherwise);
    }

    /// Checks what the controller may take a moment to put right. Call it at each tick, with `None` if the rule does not apply.
    pub(super) fn check_soon(
        &mut self,
        rule: Rule,
        subject: &str,
        holds: Option<bool>,
        otherwise: impl FnOnce() -> String,
    ) {
        let (key, now) = ((rule, subject.to_owned()), self.judge.attention);
        if holds != Some(false) {
            self.judge.breaches.remove(&key);
        }
        if let Some(holds) = holds {
            let is_recent = holds || now <= *self.judge.breaches.entry(key).or_insert(now) + REACTION;
            self.check(rule, is_recent, otherwise);
        }
    }

    /// Whether the node is cordoned, and has no pod that a drain must remove.
    pub(super) fn is_drained(&self, node: &str) -> bool {
        let stays =
            |pod: &Value| is_member(pod) || rollout_of(pod).is_some() || name(pod).starts_with("agent");
        self.state.named("Node", node).is_some_and(is_cordoned)
            && self.state.pods_on(node).into_iter().all(stays)
    }

    /// A member of a quorum counts if it is ready, and no rollout is draining its node or acting on it.
    pub(super) fn is_dispensable(&self, node: &str) -> Option<bool> {
        let mut members = self.state.all("Pod");
        members.retain(|pod| is_member(pod) && pod["spec"]["nodeName"] != "elsewhere");
        let is_here = |pod: &&Value| pod["spec"]["nodeName"] == node && !is_terminating(pod);
        let started = self
            .state
            .all("NodeRollout")
            .into_iter()
            .filter(|one| !is_restored(one))
            .flat_map(entries);
        let leaving: Vec<_> = started
            .filter(|one| matches!(word(&one["phase"]), "Draining" | "Acting"))
            .collect();
        let is_up = |pod: &&&Value| {
            let on = word(&pod["spec"]["nodeName"]);
            on != node
                && serves(pod)
                && self
                    .state
                    .named("Node", on)
                    .is_some_and(|it| is_true(it, "Ready"))
                && leaving.iter().all(|entry| entry["name"] != on)
        };
        members
            .iter()
            .any(is_here)
            .then(|| members.iter().filter(is_up).count() > MEMBERS / 2)
    }

    pub(super) fn has_member(&self, node: &str) -> bool {
        self.is_dispensable(node).is_some()
    }

    /// Records the facts at the start of a tick, and judges the nodes.
    pub(super) fn observe(&mut self, tick: Duration) {
        if self.troubles.is_controller_fit() {
            self.judge.attention += tick;
        }
        let (scene, state) = (self.scene.clone(), self.state.clone());
        for node in &scene.nodes {
            let object = state.named("Node", node);
            for (fact, holds) in [
                (Fact::Drained, self.is_drained(node)),
                (Fact::Dispensable, self.is_dispensable(node) != Some(false)),
                (Fact::InService, !object.is_some_and(is_out)),
            ] {
                if holds {
                    self.judge
                        .facts
                        .insert((fact, node.clone()), (Instant::now(), self.judge.attention));
                }
            }
            // A new Node is schedulable until the controller has seen it.
            let is_reinstalled = self.machines[node].is_replacement
                && self.programs.has_command_on(node)
                && !self.judge.taken_over.contains(node)
                && !self.judge.was_restored;
            let is_kept_out = object.filter(|_| is_reinstalled).map(is_cordoned);
            self.check_soon(Rule::CordonedUntilBack, node, is_kept_out, || {
                format!("a command still runs on the new {node}")
            });
            let Some(object) = object else { continue };
            let machine = &self.machines[node];
            let acting = self
                .jobs
                .working_on(node)
                .or(self.programs.works_on(node))
                .or(machine.rebooted_by.as_deref())
                .or(machine.scheduled.as_ref().map(|(rollout, _)| rollout.as_str()));
            let is_deleted = matches!(machine.power, Power::Deleted(_)) || machine.is_replacement;
            if let Some(rollout) = acting
                .map(str::to_owned)
                .filter(|_| !is_deleted && !self.judge.taken_over.contains(node))
            {
                self.check(Rule::CordonedUntilBack, is_cordoned(object), || {
                    format!("{rollout} still acts on {node}")
                });
            }
            for rollout in state
                .all("NodeRollout")
                .into_iter()
                .filter(|one| is_done(object, one))
            {
                self.judge_done(name(rollout), object);
            }
        }
        // These actions are a reboot and nothing else, so any reboot of the drained node will do.
        for child in state.children() {
            let (node, rollout) = (held_by(child), rollout_of(child).unwrap_or_default());
            let action = scene.rollout(rollout).map(|one| one.action);
            if matches!(action, Some(Action::Reboot | Action::External(Until::Rebooted)))
                && self.is_drained(node)
            {
                self.machine(node).awaits_boot.insert(rollout.to_owned());
            }
        }
        for rollout in &scene.rollouts {
            let out = self.taken_out(rollout.name, &rollout.nodes);
            let holds = (out.len() >= rollout.limit).then_some(out.len() == rollout.limit);
            self.check_soon(Rule::LimitHolds, rollout.name, holds, || {
                format!("{rollout:?}, but out are {out:?}")
            });
        }
    }

    fn judge_done(&mut self, rollout: &str, node: &Value) {
        let Some(drawn) = self.scene.rollout(rollout) else {
            return;
        };
        let is_made_by_action =
            self.machines[name(node)].is_replacement && drawn.action == Action::External(Until::Deleted);
        if !is_made_by_action {
            let had = self
                .judge
                .acted
                .contains(&(rollout.to_owned(), uid(node).to_owned()));
            self.check(Rule::DoneHadAction, had, || {
                format!("{rollout} calls {} done", name(node))
            });
        }
    }

    /// The nodes of a running rollout's pool that running rollouts keep out of service, without the skipped ones.
    fn taken_out(&self, rollout: &str, pool: &[String]) -> BTreeSet<String> {
        let counts = |rollout: &str, node: &str| {
            let found = self.state.named("NodeRollout", rollout);
            found.is_some_and(|one| is_running(one) && !is_restored(one) && !skips(one, node))
        };
        let children = self.state.children().into_iter();
        let held = children.filter(|child| {
            let node = held_by(child);
            pool.iter().any(|one| one == node)
                && self.state.named("Node", node).is_some_and(is_cordoned)
                && counts(rollout, node)
                && counts(rollout_of(child).unwrap_or_default(), node)
        });
        held.map(|child| held_by(child).to_owned()).collect()
    }

    /// Judges an action that begins now. A Job's own retry is part of its action, and `worked` has the `attention` at which its
    /// last container ran. The controller leaves a working pod alone, so its time to react begins then.
    pub(super) fn judge_action(&mut self, rollout: &str, node: &str, worked: Option<Duration>) {
        self.log(&format!("{rollout} acts on {node}"));
        let now = self.judge.attention;
        let is_drained =
            self.judge.seems(Fact::Drained, node) || worked.is_some_and(|at| now <= at + REACTION);
        self.check(Rule::OnlyOnDrainedNode, is_drained, || {
            format!("{rollout} acts on {node}")
        });
        if worked.is_some() {
            return;
        }
        if self.has_member(node) {
            let holds = self.judge.seems(Fact::Dispensable, node);
            self.check(Rule::QuorumHolds, holds, || format!("{rollout} acts on {node}"));
        }
        let machine = self.state.named("Node", node).map_or_default(uid);
        let count = self
            .judge
            .actions
            .entry((rollout.to_owned(), machine.to_owned()))
            .or_default();
        *count += 1;
        let is_allowed = *count <= 1;
        self.check(Rule::OncePerAttempt, is_allowed, || {
            format!("{rollout} acts on {node} again")
        });
        if let Some(canceled) = self.judge.canceled.get(rollout).copied() {
            self.check(Rule::NoneAfterCancel, now <= canceled + REACTION, || {
                format!("{rollout} acts on {node}")
            });
        }
    }

    /// Counts a cancellation as a case for its rule if the rollout has a node on which an action could begin.
    pub(super) fn judge_cancellation(&mut self, rollout: &str) {
        self.judge
            .canceled
            .insert(rollout.to_owned(), self.judge.attention);
        if self
            .state
            .children()
            .into_iter()
            .any(|one| rollout_of(one) == Some(rollout))
        {
            self.judge.findings.tally.count(Rule::NoneAfterCancel, None);
        }
    }

    /// A deletion is the action of each rollout that waits for one, whoever does it.
    pub(super) fn judge_deletion(&mut self, node: &Value) {
        self.judge.disturb(name(node));
        for rollout in &self.scene.rollouts {
            if rollout.action == Action::External(Until::Deleted) {
                self.judge.has_acted(rollout.name, node);
            }
        }
    }

    /// After a restore, only the annotation of a done node keeps a rollout from repeating its action.
    pub(super) fn judge_restore(&mut self) {
        let state = self.state.clone();
        self.judge.was_restored = true;
        self.judge.canceled.clear();
        for node in state.all("Node") {
            self.judge.disturb(name(node));
            for rollout in state
                .all("NodeRollout")
                .into_iter()
                .filter(|one| !is_done(node, one))
            {
                self.judge.allow_repeat(name(rollout), uid(node));
            }
        }
    }

    /// What keeps the scene from ending.
    pub(super) fn leftovers(&self) -> Vec<String> {
        let mut left = self.state.all("NodeRollout");
        left.retain(|one| {
            !is_true(one, "Complete")
                || items(&one["metadata"]["finalizers"])
                    .iter()
                    .any(|it| it == FINALIZER)
        });
        left.extend(self.state.all("NodeMaintenance"));
        if left.is_empty() {
            let is_marked = |node: &&Value| {
                let marks = json!([
                    node["metadata"]["labels"],
                    node["metadata"]["annotations"],
                    node["spec"]
                ]);
                is_cordoned(node) || marks.to_string().contains("noderollout.coordination.k8s.io")
            };
            left.extend(self.state.all("Node").into_iter().filter(is_marked));
            left.extend(
                self.state
                    .all("Pod")
                    .into_iter()
                    .filter(|pod| rollout_of(pod).is_some()),
            );
        }
        let mut left: Vec<_> = left
            .into_iter()
            .map(|one| format!("{} {}", word(&one["kind"]), name(one)))
            .collect();
        left.extend(self.with_jobs(|jobs| jobs.keys().map(|job| format!("Job {job}")).collect::<Vec<_>>()));
        left.extend(self.is_restoring().then(|| "a restore".to_owned()));
        left
    }
}
