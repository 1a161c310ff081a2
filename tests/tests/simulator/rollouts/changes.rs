//! Judges each change of a rollout's status. Here the controller has no time to react: it reads the cluster before a step that
//! cannot be undone, so the step must be right when it is taken.

use std::time::Duration;

use jiff::Timestamp;
use serde_json::Value;
use tokio::time::Instant;

use super::objects::{entries, is_out, is_restored, is_running, skips, word};
use super::rules::{Fact, Rule};
use super::scene::{DRAIN_SECONDS, RETURN_SECONDS};
use super::{World, is_due};
use crate::fixture::{name, now};

/// The facts are known only at ticks, so one counts if it was true within this time before a change.
const BLUR: Duration = Duration::from_secs(2);

impl World<'_> {
    pub(super) fn judge_changes(&mut self) {
        let changes = self.history.changes("NodeRollout");
        for change in &changes[self.judge.judged..] {
            let new = &*change.object;
            let old = self
                .judge
                .rollouts
                .insert(name(new).to_owned(), new.clone())
                .unwrap_or_default();
            if !is_restored(new) {
                self.judge_change(&old, new, change.seen - BLUR);
            }
        }
        self.judge.judged = changes.len();
        let state = self.state.clone();
        for rollout in state.all("NodeRollout") {
            self.judge_timeouts(rollout);
        }
    }

    fn judge_change(&mut self, old: &Value, new: &Value, since: Instant) {
        let rollout = name(new);
        let done = |one: &Value| one["status"]["counts"]["done"].as_u64().unwrap_or_default();
        if done(new) > done(old) {
            let acted = self.judge.count_acted(rollout) as u64;
            self.check(Rule::DoneHadAction, done(new) <= acted, || {
                format!(
                    "{rollout} counts {} nodes as done, and {acted} had their action",
                    done(new)
                )
            });
            self.judge.findings.tally.count(Rule::FailureHasCause, None);
        }
        for entry in entries(new) {
            let known = entries(old).iter().find(|one| one["uid"] == entry["uid"]);
            let (node, phase) = (word(&entry["name"]), word(&entry["phase"]));
            self.history.note(
                &format!("{rollout} {node}"),
                format!("   {rollout} on {node}: {phase}. {}", word(&entry["message"])),
            );
            if known.is_some_and(|known| known["phase"] == phase) {
                continue;
            }
            if matches!(phase, "Draining" | "Acting") && self.has_member(node) {
                let holds = self.judge.was(Fact::Dispensable, node, since);
                self.check(Rule::QuorumHolds, holds, || {
                    format!("{node} enters {phase} in {rollout}")
                });
            }
            match phase {
                "Draining" => self.judge_start(new, entry, known.is_some(), since),
                "Failed" => self.judge_failure(rollout, entry),
                _ => {}
            }
        }
    }

    fn judge_start(&mut self, rollout: &Value, entry: &Value, is_retry: bool, since: Instant) {
        let (scene, node) = (self.scene.clone(), word(&entry["name"]));
        let is_first = self
            .judge
            .started
            .insert((name(rollout).to_owned(), word(&entry["uid"]).to_owned()));
        let may_start = is_first || is_retry || self.judge.was_restored;
        self.check(Rule::OncePerAttempt, may_start, || {
            format!("{} starts {node} again", name(rollout))
        });
        if self.is_idle(node) {
            self.judge.taken_over.remove(node);
        }
        self.foresee(node);
        // A node that is out of service needs no further slot.
        if is_retry || self.was_out(node, since) {
            return;
        }
        for drawn in scene
            .rollouts
            .iter()
            .filter(|one| one.nodes.iter().any(|it| it == node))
        {
            let Some(other) = self.judge.rollouts.get(drawn.name).filter(|one| is_running(one)) else {
                continue;
            };
            let is_active = |it: &str| {
                let mut all = self.judge.rollouts.values().flat_map(entries);
                // A deleted Node belongs to no pool, although its command may still run.
                all.any(|one| {
                    one["name"] == it
                        && matches!(word(&one["phase"]), "Draining" | "Acting")
                        && self.state.get(word(&one["uid"])).is_some()
                })
            };
            let has_slot = |it: &&String| is_active(it) || !self.judge.was(Fact::InService, it, since);
            let out: Vec<_> = drawn
                .nodes
                .iter()
                .filter(|it| !skips(other, it))
                .filter(has_slot)
                .cloned()
                .collect();
            self.check(Rule::LimitHolds, out.len() <= drawn.limit, || {
                format!("{node} starts beyond the limit of {}: {out:?}", drawn.name)
            });
        }
    }

    /// Whether the node was cordoned or unready just before a change.
    fn was_out(&self, node: &str, since: Instant) -> bool {
        let mut changes = self.history.changes("Node");
        changes.retain(|change| name(&change.object) == node && change.seen < since + BLUR);
        let first = changes
            .partition_point(|change| change.seen < since)
            .saturating_sub(1);
        changes[first..].iter().any(|change| is_out(&change.object))
    }

    fn judge_failure(&mut self, rollout: &str, entry: &Value) {
        let (node, reason) = (word(&entry["name"]), word(&entry["reason"]));
        self.judge.failed.insert((rollout.to_owned(), node.to_owned()));
        let drain = Duration::from_secs(DRAIN_SECONDS.unsigned_abs());
        let was_delayed = self.judge.delayed_until.is_some_and(|end| !is_due(end + drain));
        let has_cause = self.judge.disturbed.contains(node)
            || self.judge.is_canceled(rollout)
            || (was_delayed && matches!(reason, "DrainTimeout" | "ActionTimeout"))
            || (self.judge.is_disturbed && reason.ends_with("Timeout"));
        self.check(Rule::FailureHasCause, has_cause, || {
            format!(
                "{node} fails in {rollout} with {reason}: {}",
                word(&entry["message"])
            )
        });
    }

    fn judge_timeouts(&mut self, rollout: &Value) {
        let Some(action_seconds) = self.scene.rollout(name(rollout)).map(|one| one.action_seconds) else {
            return;
        };
        let overdue = entries(rollout).iter().find(|entry| {
            let seconds = match word(&entry["phase"]) {
                // After a cancellation or a completion, a drained node waits in this phase for an external action.
                "Draining" if entry["actionStartTime"].is_string() => action_seconds,
                "Draining" => DRAIN_SECONDS,
                "Acting" => action_seconds,
                "Verifying" => RETURN_SECONDS,
                _ => return false,
            };
            let since = word(&entry["phaseTime"]).parse::<Timestamp>();
            since.is_ok_and(|since| now().duration_since(since).as_secs() > seconds)
        });
        let applies = !entries(rollout).is_empty() && !is_restored(rollout);
        self.check_soon(
            Rule::TimeoutIsKept,
            name(rollout),
            applies.then_some(overdue.is_none()),
            || format!("{} still has {}", name(rollout), overdue.unwrap_or(&Value::Null)),
        );
    }
}
