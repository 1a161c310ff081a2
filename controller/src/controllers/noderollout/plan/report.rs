//! Sets the conditions in a rollout's status, and builds the Events about the rollout and its nodes.

use drydock_client::nodemaintenance::RESTORED_ANNOTATION;
use drydock_client::noderollout::{
    BLOCKED, BlockedReason, CLEANING_UP, COMPLETE, Counts, FAILED, NodeReason, NodeRollout,
    NodeRolloutStatus, Phase, RolloutNode,
};
use drydock_drain::rollout::{is_deleting, is_restored};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

use super::admit::{StartDecision, describe_failures, failures, is_stopped};
use crate::controllers::noderollout::children::name_of;
use crate::controllers::noderollout::model::Explanation;
use crate::runtime::conditions::{set_condition, whole_seconds};
use crate::runtime::events::EventContent;

/// The reason of the conditions `Complete` and `Blocked` when they are False because the rollout is simply under way.
const PROGRESSING: &str = "Progressing";
const NOT_BLOCKED: &str = "Nothing blocks the rollout.";

/// Sets the conditions of one rollout, and collects the Events about their changes.
pub(super) struct Report<'a> {
    pub(super) rollout: &'a NodeRollout,
    pub(super) status: &'a mut NodeRolloutStatus,
    pub(super) events: &'a mut Vec<EventContent>,
    pub(super) now: Timestamp,
}

impl Report<'_> {
    /// Sets a condition. Returns whether it has just become True.
    fn set(&mut self, type_: &str, is_true: bool, reason: &str, message: &str) -> bool {
        let condition = Condition {
            type_: type_.to_owned(),
            status: if is_true { "True" } else { "False" }.to_owned(),
            reason: reason.to_owned(),
            message: message.to_owned(),
            observed_generation: self.rollout.metadata.generation,
            last_transition_time: whole_seconds(self.now),
        };
        // Reset the transition time of Blocked when its reason changes, so that it shows how long the rollout has waited for this
        // reason.
        let is_new_cause =
            |old: &&mut Condition| type_ == BLOCKED && old.type_ == BLOCKED && old.reason != reason;
        if let Some(old) = self.status.conditions.iter_mut().find(is_new_cause) {
            old.last_transition_time = whole_seconds(self.now);
        }
        set_condition(&mut self.status.conditions, condition) && is_true
    }

    /// Sets the conditions of a rollout that is not finished.
    ///
    /// `decision` says which nodes start. It is `None` if that was not decided, for example because a live read is missing. The
    /// condition `Blocked` may then keep its old value.
    pub(super) fn running(&mut self, decision: Option<&StartDecision>, read_failure: Option<String>) {
        let (rollout, counts) = (self.rollout, self.status.counts);
        let is_continuous = rollout.spec.continuous == Some(true);
        let has_finished_all = counts.total > 0 && counts.pending == 0 && self.status.nodes.is_empty();
        let (reason, message) = if is_deleting(rollout) {
            (
                "Deleting",
                "The rollout will be deleted when the nodes in progress have finished.",
            )
        } else if rollout.spec.trigger.is_some() {
            (
                "Continuous",
                "The rollout keeps running, and processes each node whose trigger becomes true.",
            )
        } else if is_continuous {
            (
                "Continuous",
                "The rollout keeps running, and processes each node that matches its selector, now or later.",
            )
        } else if has_finished_all && !is_restored(rollout) {
            (CLEANING_UP, "All nodes are finished.")
        } else {
            (PROGRESSING, "Not all nodes are finished.")
        };
        self.set(COMPLETE, false, reason, message);

        let failed = failures(rollout, &self.status.nodes);
        let is_stopped = is_stopped(rollout, &failed);
        let (reason, message) = if failed.is_empty() {
            ("NoFailure", "No node has failed.".to_owned())
        } else {
            ("NodeFailed", describe_failures(&failed))
        };
        if self.set(FAILED, is_stopped, reason, &message) {
            self.events
                .push(EventContent::warning("RolloutFailed", "Stop", message));
        }

        let obstacle = decision.map(|one| one.obstacle.clone().filter(|_| counts.active == 0));
        let blocked = if is_restored(rollout) {
            let name = name_of(rollout);
            let message = format!(
                "The rollout was restored from a backup. A node that was done after the backup may get its action again. \
                 Delete the rollout, or confirm that it should continue: kubectl annotate noderollout {name} {RESTORED_ANNOTATION}-"
            );
            Some((BlockedReason::Restored.to_string(), message.into()))
        } else if let Some(breaker) = self.status.breaker.as_ref().filter(|one| one.trip_time.is_some()) {
            Some((BlockedReason::Breaker.to_string(), breaker.message.clone().into()))
        } else if let Some(message) = read_failure {
            Some((BlockedReason::ReadFailed.to_string(), message.into()))
        } else if counts.total == 0 && !is_continuous {
            let message = "The selector matches no node that existed when the rollout was created.";
            Some((BlockedReason::NoNodeSelected.to_string(), message.into()))
        } else if let Some(entry) = self.status.nodes.iter().find(|entry| is_blocked(entry)) {
            Some((entry.reason.clone(), explanation_of(entry)))
        } else if obstacle.is_none() && counts.active == 0 && !is_deleting(rollout) {
            return;
        } else {
            obstacle
                .flatten()
                .map(|(reason, explanation)| (reason.to_string(), explanation))
        };
        match blocked {
            Some((reason, explanation)) => self.set_blocked(true, &reason, explanation),
            None => self.set_blocked(false, PROGRESSING, NOT_BLOCKED.into()),
        }
    }

    fn set_blocked(&mut self, is_true: bool, reason: &str, explanation: Explanation) {
        self.set(BLOCKED, is_true, reason, &explanation.message);
        self.status.blocked_cause = explanation.cause;
        self.status.blocked_gate = explanation.gate;
    }

    /// Sets the conditions of a rollout that has finished and cleaned up.
    pub(super) fn complete(&mut self) {
        let Counts {
            done, skipped, gone, ..
        } = self.status.counts;
        let message = format!("Nodes: {done} done, {skipped} skipped, {gone} gone.");
        self.status.next_window = None;
        self.set_blocked(false, COMPLETE, NOT_BLOCKED.into());
        if self.set(COMPLETE, true, COMPLETE, &message) {
            self.events
                .push(EventContent::normal("RolloutComplete", "Complete", message));
        }
    }
}

fn is_blocked(entry: &RolloutNode) -> bool {
    let unremarkable = ["", NodeReason::Canceled.as_str(), NodeReason::Action.as_str()];
    matches!(entry.phase, Phase::Draining | Phase::Acting) && !unremarkable.contains(&entry.reason.as_str())
}

fn explanation_of(entry: &RolloutNode) -> Explanation {
    Explanation {
        message: format!("Node {}: {}", entry.name, entry.message),
        cause: entry.cause.clone(),
        gate: entry.gate.clone(),
    }
}

/// The Event about a node that has just entered the phase in `entry`; `None` if that phase has no Event.
pub(super) fn event(entry: &RolloutNode) -> Option<EventContent> {
    let RolloutNode {
        name,
        maintenance,
        message,
        ..
    } = entry;
    Some(match entry.phase {
        Phase::Draining => {
            let note = format!("Maintenance {maintenance} drains node {name}.");
            EventContent::normal("NodeStarted", "Drain", note)
        }
        Phase::Acting => {
            EventContent::normal("NodeDrained", "Act", format!("Node {name} is drained. {message}"))
        }
        Phase::Done => EventContent::normal("NodeDone", "Finish", format!("Node {name} is done.")),
        Phase::Gone if entry.replacement.is_empty() => {
            EventContent::normal("NodeGone", "Finish", format!("Node {name} was deleted."))
        }
        Phase::Gone => {
            let note = format!("Node {name} was deleted, and {} replaces it.", entry.replacement);
            EventContent::normal("NodeGone", "Finish", note)
        }
        Phase::Failed => EventContent::warning(
            "NodeFailed",
            "Finish",
            format!("Node {name} has failed. {message}"),
        ),
        _ => return None,
    })
}
