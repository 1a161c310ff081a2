//! What must be true of the whole history of a story. It is judged by the story's own clock and by what happened to the pods,
//! never by what Drydock says of itself.

mod canceled;
mod drained;
mod drainers;
mod fragile;
mod hooks;
mod last_replica;
mod surge;

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::Value;
use tokio::time::Instant;

pub(super) use self::drained::nodes_of;
pub(super) use self::surge::SURGE_TIMEOUT;
use super::Rule;
use super::facts::Facts;
use super::waits::REACTION;
use crate::fixture::{is_true, name};
use crate::scenes::findings::{Findings, first_of};
use crate::scenes::history::{Change, INSTANT, revision, uid};
use crate::scenes::moves::is_marked;
use crate::scenes::scene::{Action, App, Budget, Hook};
use crate::scenes::trial::{Trial, has_unready_mark, serves};
use crate::scenes::twins::twin::is_detached;

/// Nobody can know what has happened within this time.
pub(super) const BLIND: Duration = Duration::from_secs(3);
/// The unready mark comes so long before the eviction.
const MARK_DELAY: Duration = Duration::from_secs(2);
/// A rolling update cannot count as stalled before this time.
const UPDATE_STALL: Duration = Duration::from_secs(25);

pub(super) fn is_eviction(change: &Change) -> bool {
    change.is_deletion() && is_true(&change.object, "DisruptionTarget")
}

/// A change in which a pod stopped serving.
struct Loss<'a> {
    change: Change,
    app: &'a App,
    /// The hook whose call did that.
    hook: Option<&'a Hook>,
    /// When it could no longer be avoided: at that call, or else at the change.
    began: Instant,
}

impl Loss<'_> {
    /// Otherwise it was a probe, the owner, or the end of the machine.
    fn is_by_drain(&self) -> bool {
        self.hook.is_some() || is_eviction(&self.change) || has_unready_mark(&self.change.object)
    }
}

struct Judge<'a> {
    trial: &'a Trial<'a>,
    facts: &'a Facts,
    pods: Vec<Change>,
    nodes: Vec<Change>,
    losses: Vec<Loss<'a>>,
}

pub(super) fn judge(trial: &Trial<'_>, facts: &Facts) -> Findings {
    let [pods, nodes] = ["Pod", "Node"].map(|kind| trial.history.changes(kind));
    let (losses, mut findings) = (losses(trial, &pods), Findings::default());
    let judge = Judge {
        trial,
        facts,
        pods,
        nodes,
        losses,
    };
    for loss in judge.losses.iter().filter(|loss| loss.is_by_drain()) {
        judge.budget(&mut findings, loss);
        judge.group(&mut findings, loss);
        judge.surge(&mut findings, loss);
        judge.last_replica(&mut findings, loss);
        judge.canceled(&mut findings, loss);
    }
    for pod in trial.history.ever().all("Pod") {
        if let Some(eviction) = trial.history.first(pod, Change::is_deletion).filter(is_eviction) {
            judge.hooks(&mut findings, &eviction);
            judge.node_in_service(&mut findings, &eviction);
        }
    }
    judge.bystanders(&mut findings);
    judge.drained(&mut findings);
    judge.fragile(&mut findings);
    findings
}

fn losses<'a>(trial: &Trial<'a>, pods: &[Change]) -> Vec<Loss<'a>> {
    let (mut serving, mut losses) = (BTreeSet::new(), Vec::new());
    for change in pods {
        let pod = &*change.object;
        if serves(pod) && !change.is_removal {
            serving.insert(uid(pod));
        } else if let Some(app) = trial.app_of(pod).filter(|_| serving.remove(uid(pod))) {
            let mut hooks = app
                .hooks
                .iter()
                .filter(|hook| hook.ends_readiness && !change.is_deletion());
            let call = hooks.find_map(|hook| {
                let call = trial.posts(pod, hook, revision(pod)).first()?.at;
                // A call takes nothing from a pod that was not ready then.
                let served = trial
                    .history
                    .at("Pod", call.revision)
                    .get(uid(pod))
                    .is_some_and(serves);
                (served && call.time + hook.delay <= change.seen).then_some((hook, call.time))
            });
            let (hook, called) = call.unzip();
            losses.push(Loss {
                change: change.clone(),
                app,
                hook,
                began: called.unwrap_or(change.seen),
            });
        }
    }
    losses
}

impl Judge<'_> {
    /// From when on the controller may not have known what happened, at that time.
    fn blind_since(&self, at: Instant) -> Instant {
        let faults = self.facts.faults.iter().filter(|fault| fault.reaches(at, BLIND));
        faults.map(|fault| fault.since).fold(at, Instant::min) - BLIND
    }

    /// The same without a margin: only a fault or the delay of a watch hides what came later.
    fn instant_before(&self, at: Instant) -> Instant {
        self.blind_since(at) + BLIND - INSTANT
    }

    /// Whether no node was schedulable at some time between then and this change of a pod.
    fn had_no_node(&self, since: Instant, pod: &Value) -> bool {
        let states = self.trial.history.states("Node", since, revision(pod));
        states.iter().any(|(state, _)| {
            state
                .all("Node")
                .into_iter()
                .all(|node| is_marked(node) || !is_true(node, "Ready"))
        })
    }

    /// How many other pods served after a loss and how many were wanted, as far as the controller could know.
    fn availability(&self, loss: &Loss<'_>) -> (usize, usize) {
        // A pod under a spot notice does not leave a slot to a hook that has begun.
        let began = self
            .trial
            .history
            .calls_of(&loss.change.object)
            .first()
            .map(|call| call.at.time);
        self.availability_except(loss, |other| {
            let Change { object, seen, .. } = &other.change;
            self.is_unknown(loss, other)
                || (self.facts.is_doomed(object, *seen) && began.is_some_and(|began| began <= *seen))
        })
    }

    /// Whether the other loss had another cause than a drain, and came too late for the controller to prevent this one.
    fn is_unknown(&self, loss: &Loss<'_>, other: &Loss<'_>) -> bool {
        !other.is_by_drain() && self.blind_since(loss.began) <= other.change.seen
    }

    /// Whether the other loss is a deletion during the hand-over, by a rolling update for which that should have waited.
    fn was_foreseeable(&self, loss: &Loss<'_>, other: &Loss<'_>) -> bool {
        let mut deploys = self.facts.deploys.get(loss.app.name).into_iter().flatten();
        loss.began < other.change.seen
            && other.change.is_deletion()
            && self.facts.is_outdated(loss.app, &other.change.object)
            && deploys.any(|at| *at < self.blind_since(loss.began) && loss.began < *at + UPDATE_STALL)
    }

    /// How many other pods served and how many were wanted, as if the pods of the exempt losses still served.
    fn availability_except(&self, loss: &Loss<'_>, is_exempt: impl Fn(&Loss<'_>) -> bool) -> (usize, usize) {
        let (app, pod, at) = (loss.app, &*loss.change.object, loss.change.seen);
        let (blind, state) = (
            self.blind_since(loss.began),
            self.trial.history.at("Pod", revision(pod)),
        );
        let unseen = self
            .losses
            .iter()
            .filter(|other| other.app.name == app.name && other.change.seen <= at && is_exempt(other));
        let serving = state.siblings(app, pod).into_iter().filter(|other| serves(other));
        // A pod that has failed its probe and recovered is among both.
        let mut others: BTreeSet<_> = serving.map(uid).collect();
        others.extend(unseen.map(|other| uid(&other.change.object)));
        others.remove(uid(pod));
        (
            others.len(),
            self.facts.replicas(app, at).min(self.facts.replicas(app, blind)),
        )
    }

    fn budget(&self, findings: &mut Findings, loss: &Loss<'_>) {
        let pod = &*loss.change.object;
        let (others, wanted) = self.availability_except(loss, |other| {
            self.is_unknown(loss, other) && !self.was_foreseeable(loss, other)
        });
        // Under a notice, a hook asks each PDB by itself. `Two` forbids evictions only as a pair: each allows every disruption.
        let starts_under_notice = others + 1 >= wanted || loss.app.budget == Budget::Two;
        let excuse = || {
            first_of([
                (
                    self.facts.is_doomed(pod, loss.change.seen) && starts_under_notice,
                    "spot notice",
                ),
                (self.got_slot_unready(loss), "unready when its hook began"),
            ])
        };
        let otherwise = format!("{} went out of service while {others} others served", name(pod));
        if loss.app.budget != Budget::None {
            findings.expect_unless(
                Rule::BudgetHolds,
                loss.app.budget_allows_of(wanted, others),
                excuse,
                &otherwise,
            );
        }
    }

    fn last_change(&self, pod: &Value, at: Instant) -> Option<&Change> {
        let mut changes = self.pods.iter();
        changes.rfind(|change| change.seen <= at && uid(&change.object) == uid(pod))
    }

    /// What the same app lost between that time and this loss.
    fn lost_before(&self, loss: &Loss<'_>, since: Instant) -> impl Iterator<Item = &Loss<'_>> {
        let (app, time) = (loss.app.name, since..loss.change.seen);
        self.losses
            .iter()
            .filter(move |one| one.app.name == app && time.contains(&one.change.seen))
    }

    /// Whether a fault came between the slot and the call, and the pod recovered meanwhile. The call may have been sent before.
    fn got_slot_unready(&self, loss: &Loss<'_>) -> bool {
        let pod = uid(&loss.change.object);
        let has_slot = |change: &Change| {
            let mut slots = change.object["status"]["slots"].as_array().into_iter().flatten();
            slots.any(|slot| slot["uid"] == pod)
        };
        let mut changes = self.trial.history.changes("EvictionHook");
        changes.retain(|one| {
            one.seen <= loss.began && loss.hook.is_some_and(|hook| hook.name == name(&one.object))
        });
        changes.dedup_by_key(|one| has_slot(one));
        changes.pop().filter(has_slot).is_some_and(|slot| {
            let then = self.last_change(&loss.change.object, slot.seen);
            then.is_some_and(|one| !serves(&one.object))
                && self
                    .facts
                    .faults
                    .iter()
                    .any(|fault| fault.reaches(slot.seen, BLIND) && fault.reaches(loss.began, REACTION))
        })
    }

    /// Whether another pod has become ready since this one was detached.
    fn is_replaced(&self, app: &App, pod: &Value) -> bool {
        let history = &self.trial.history;
        let Some(detach) = history.first(pod, |change| is_detached(&change.object)) else {
            return false;
        };
        let (since, earlier) = (
            revision(&detach.object),
            history.at("Pod", revision(&detach.object)),
        );
        self.pods.iter().map(|change| &*change.object).any(|other| {
            other["metadata"]["labels"]["app"] == app.name
                && serves(other)
                && (since..revision(pod)).contains(&revision(other))
                && !earlier.get(uid(other)).is_some_and(serves)
        })
    }

    /// Whether what had begun when the node returned to service has succeeded. A hook that follows a failed surge had not begun.
    fn has_succeeded(&self, app: &App, pod: &Value, returned: &Change) -> bool {
        let history = &self.trial.history;
        let mut calls = history.calls_of(pod);
        calls.retain(|call| call.method == "POST");
        let has_begun = calls
            .iter()
            .any(|call| self.blind_since(call.at.time) <= returned.seen);
        let pods = history.at("Pod", revision(&returned.object));
        let was_in_surge = pods.get(uid(pod)).is_some_and(is_detached) && !has_begun;
        let has_waited =
            |hook: &Hook| hook.action == Action::Wait && pod["metadata"]["labels"][&hook.name].is_string();
        let has_handed_over = app.hooks.iter().any(has_waited) || calls.iter().any(|call| call.status == 200);
        self.is_replaced(app, pod) || (has_handed_over && !was_in_surge)
    }

    /// After a reattachment, a ReplicaSet deletes a pod past its PDB and its hooks. That must be none that nobody has asked for.
    fn bystanders(&self, findings: &mut Findings) {
        let (trial, facts) = (self.trial, self.facts);
        let is_changed = |app: &App| {
            facts.deploys.contains_key(app.name)
                || facts
                    .scales
                    .iter()
                    .any(|(name, _, replicas)| *name == app.name && *replicas != app.replicas())
        };
        for app in trial.scene.apps.iter().filter(|app| !is_changed(app)) {
            for pod in trial.originals().members(app) {
                if let Some(deletion) = trial
                    .history
                    .first(pod, Change::is_deletion)
                    .filter(|one| !is_eviction(one))
                {
                    let at = deletion.seen;
                    let node = self.states_of_node(pod, at + INSTANT).pop();
                    if node.is_some_and(|node| node.is_removal) {
                        continue;
                    }
                    let is_drained = self.asked_since(pod, at).is_some() || !self.marks(pod, at).is_empty();
                    let has_just_failed = |loss: &Loss<'_>| {
                        uid(&loss.change.object) == uid(pod)
                            && (self.blind_since(at)..at).contains(&loss.change.seen)
                    };
                    let excuse = || {
                        first_of([(
                            self.losses.iter().any(has_just_failed),
                            "probe failed at the reattachment",
                        )])
                    };
                    findings.expect_unless(
                        Rule::NodeInServiceKeepsPods,
                        is_drained,
                        excuse,
                        &format!("{} was deleted", name(pod)),
                    );
                }
            }
        }
    }

    fn node_in_service(&self, findings: &mut Findings, eviction: &Change) {
        let (pod, at) = (&*eviction.object, eviction.seen);
        let blind = self.blind_since(at) - MARK_DELAY;
        let Some(app) = self.trial.app_of(pod) else { return };
        let states = self.states_of_node(pod, at);
        let last_mark = states.iter().rposition(|change| is_marked(&change.object));
        let returned = states.get(last_mark.map_or(0, |index| index + 1));
        let Some(returned) = returned.filter(|change| change.seen < blind) else {
            return;
        };
        let is_asked =
            self.facts.passed.contains(uid(pod)) || self.facts.is_asked(self.trial, pod, at, at - blind);
        // The owner has scaled down, and the other pods are enough.
        let state = self.trial.history.at("Pod", revision(pod));
        let others = state.siblings(app, pod).into_iter().filter(|other| serves(other));
        let wanted = self.facts.replicas(app, at);
        let is_surplus = wanted < self.facts.replicas(app, returned.seen) && others.count() >= wanted;
        let holds = is_asked || is_surplus || self.has_succeeded(app, pod, returned);
        let otherwise = format!("{} was evicted, and nobody asked for it", name(pod));
        findings.expect(Rule::NodeInServiceKeepsPods, holds, &otherwise);
    }
}
