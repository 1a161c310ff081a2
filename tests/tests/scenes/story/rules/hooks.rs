//! [`Rule::HooksComeFirst`] and [`Rule::GroupHolds`], judged by the calls that the pods have received.

use std::time::Duration;

use serde_json::Value;
use tokio::time::Instant;

use super::drainers::Wait;
use super::{BLIND, Judge, Loss};
use crate::fixture::name;
use crate::scenes::findings::{Findings, first_of};
use crate::scenes::history::{Change, State, revision};
use crate::scenes::scene::{Action, Hook};
use crate::scenes::story::Rule;
use crate::scenes::story::mishaps::TASK_TIMEOUT;
use crate::scenes::trial::{applies, has_ended, serves};

/// Drydock stores times in whole seconds, and a call follows its slot.
const ROUNDING: Duration = Duration::from_millis(1500);
/// The least time for which a hook under `Continue` waits for its default group.
const SLOT_PATIENCE: Duration = Duration::from_secs(30);

impl Judge<'_> {
    pub(super) fn has_waited(&self, pod: &Value, at: Instant, time: Duration) -> bool {
        self.asked_since(pod, at)
            .is_some_and(|since| since + time <= at + ROUNDING)
    }

    fn has_let_go(&self, hook: &Hook, pod: &Value, at: Instant) -> bool {
        if hook.action == Action::Wait {
            let is_over = pod["metadata"]["labels"][&hook.name].is_string();
            return is_over || (!hook.retries && self.has_waited(pod, at, hook.timeout()));
        }
        let posts = self.trial.posts(pod, hook, revision(pod));
        posts.iter().any(|post| {
            // The timeout counts from the slot, and a fault can come between that and the call.
            let began = self.blind_since(post.at.time) + BLIND;
            let has_ended = post.status == 500 || began + hook.timeout() <= at + ROUNDING;
            post.status == 200 || (!hook.retries && has_ended)
        })
    }

    pub(super) fn hooks(&self, findings: &mut Findings, eviction: &Change) {
        let (pod, at) = (&*eviction.object, eviction.seen);
        let mut expect = |hook: &str, holds| {
            let excuse = || {
                let start = self
                    .trial
                    .history
                    .first(pod, |change| change.object["status"]["phase"] == "Running");
                // A hook has one turn in a request, and skips a pod that has not started by then.
                let asked = self.asked_since(pod, at).unwrap_or(at).min(self.blind_since(at));
                let has_not_started = start.is_none_or(|start| start.seen >= asked);
                first_of([(has_not_started, "not started")])
                    .or_else(|| self.unprotected(pod, at))
                    .or_else(|| self.deadline(pod, at, Wait::Hook))
            };
            let otherwise = format!("{} was evicted before its hook {hook} had ended", name(pod));
            findings.expect_unless(Rule::HooksComeFirst, holds, excuse, &otherwise);
        };
        let hooks = self.trial.app_of(pod).into_iter().flat_map(|app| &app.hooks);
        for hook in hooks.filter(|hook| hook.action != Action::None && applies(hook, pod)) {
            expect(&hook.name, self.has_let_go(hook, pod, at));
        }
        if self.facts.tasks.get(name(pod)) == Some(&true) {
            expect(
                name(pod),
                has_ended(pod) || self.has_waited(pod, at, TASK_TIMEOUT),
            );
        }
    }

    /// Whether the hook has taken out another pod before, and the app has not had as many ready ones since.
    fn follows_open_hand_over(&self, hook: &Hook, loss: &Loss<'_>, wanted: usize) -> bool {
        let (history, now) = (&self.trial.history, revision(&loss.change.object));
        let serving = |state: &State| {
            state
                .members(loss.app)
                .into_iter()
                .filter(|one| serves(one))
                .count()
        };
        let losses = self
            .losses
            .iter()
            .filter(|one| one.hook.is_some_and(|its| its.name == hook.name));
        losses.map(|one| revision(&one.change.object)).any(|then| {
            let before = serving(&history.at("Pod", then - 1)).min(wanted);
            then < now && (then..now).all(|at| serving(&history.at("Pod", at)) < before)
        })
    }

    pub(super) fn group(&self, findings: &mut Findings, loss: &Loss<'_>) {
        let Some(hook) = loss.hook else { return };
        let (pod, at, (others, wanted)) = (&*loss.change.object, loss.began, self.availability(loss));
        let members = self
            .trial
            .history
            .at("Pod", revision(pod))
            .members(loss.app)
            .len();
        // No group binds an eviction that the bridge passes by design, and the call was made before a watch showed it.
        let passed = self
            .lost_before(loss, self.instant_before(at))
            .filter(|one| self.unprotected(&one.change.object, one.change.seen).is_some());
        let excess = wanted.saturating_sub(others + passed.count() + hook.slots(members.max(wanted + 1)));
        let excuse = || {
            let gives_up = hook.group.is_none() && !hook.retries;
            first_of([
                (self.facts.is_doomed(pod, at), "spot notice"),
                (self.got_slot_unready(loss), "unready when its hook began"),
                (hook.group.is_some_and(|group| group.is_by_zone), "a zone at once"),
                (
                    loss.app.counts_only_slots(hook) && !self.follows_open_hand_over(hook, loss, wanted),
                    "unavailable without a slot",
                ),
                (
                    loss.app.counts_only_slots(hook) && self.facts.is_outdated(loss.app, pod) && excess == 1,
                    "a deploy freed the slot",
                ),
                (
                    gives_up && self.has_waited(pod, at, hook.timeout().max(SLOT_PATIENCE)),
                    "timeout",
                ),
            ])
            .or_else(|| self.deadline(pod, at, Wait::BeforeCall).filter(|_| gives_up))
        };
        let otherwise = format!("{} went out of service while {others} others served", name(pod));
        findings.expect_unless(Rule::GroupHolds, excess == 0, excuse, &otherwise);
    }
}
