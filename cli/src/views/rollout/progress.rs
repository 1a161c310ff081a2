//! Interprets a NodeRollout's status, for display and for exit codes.
//!
//! A rollout drains nodes a few at a time, and runs an action on each. A node is active from the start of its drain until it is
//! done or has failed. The trigger is a condition that a node must match to be drained.

use drydock_analysis::explain::Blocked;
use drydock_analysis::installation::liveness::ControllerLiveness;
use drydock_analysis::restored::is_restored;
use drydock_client::noderollout::{
    Action, BLOCKED, BlockedReason, COMPLETE, Counts, FAILED, NodeRollout, Phase, RolloutNode, Until,
};
use drydock_drain::rollout::{condition, entries, is_complete, is_retried};
use drydock_drain::text::hints::CONTROLLER_DOWN;
use drydock_drain::text::times::timestamp;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::ResourceExt as _;
use serde::Serialize;

use super::settings::{Setting, TRIGGER, settings};
use crate::output::abridged;

/// A rollout's state. The variants are ordered by urgency, the most urgent first. The JSON output uses their names, and people
/// see [`RolloutProgress::display_state`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(crate) enum RolloutState {
    /// Nodes have failed, and the rollout does not continue until the user retries or skips them.
    Stopped,
    /// Something is wrong: for example, a node's drain is blocked, the controller cannot read what it needs, or the controller is
    /// down.
    Blocked,
    Running,
    Canceling,
    Paused,
    /// No node is active and none can start, or the rollout was restored from a backup and awaits confirmation.
    Waiting,
    /// A continuous rollout has no node to process.
    Idle,
    Complete,
}

#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct RolloutProgress {
    pub(crate) name: String,
    pub(crate) state: RolloutState,
    /// The state as `kubectl get noderollouts` shows it, except that the plugin also detects a restored rollout and a controller
    /// that is down.
    pub(crate) display_state: String,
    pub(crate) reason: String,
    pub(crate) action: String,
    pub(crate) since: Option<Timestamp>,
    pub(crate) counts: Counts,
    /// The failed nodes, then the active ones.
    pub(crate) nodes: Vec<RolloutNode>,
    /// The nodes that still match the trigger after their action.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) still_triggered_nodes: Vec<String>,
    pub(crate) blocked: Option<Blocked>,
    pub(crate) next_window: Option<Timestamp>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) settings: Vec<Setting>,
}

impl RolloutProgress {
    pub(crate) fn of(rollout: &NodeRollout) -> Self {
        let status = rollout.status.clone().unwrap_or_default();
        let mut nodes = status.nodes;
        nodes.sort_by_key(|node| node.phase != Phase::Failed);
        // Drop each node's list of workloads: only the controller needs it, and it can be large.
        for node in &mut nodes {
            node.workloads.clear();
        }
        let blocked = blocked(rollout);
        Self {
            name: rollout.name_any(),
            state: state(rollout),
            display_state: display_state(rollout, blocked.as_ref()),
            reason: rollout.spec.template.reason.clone(),
            action: describe(&rollout.spec.action),
            since: timestamp(rollout.metadata.creation_timestamp.as_ref()),
            counts: status.counts,
            nodes,
            still_triggered_nodes: status.still_triggered_nodes,
            blocked,
            next_window: timestamp(status.next_window.as_ref()),
            settings: settings(&rollout.spec),
        }
    }

    /// If the controller is or may be down, shows an unfinished rollout as `Blocked(ControllerDown)`, since the rollout's stored
    /// status is then stale.
    pub(crate) fn with_controller(
        mut self,
        rollout: &NodeRollout,
        controller: &ControllerLiveness,
        now: Timestamp,
    ) -> Self {
        let is_seen = rollout
            .status
            .iter()
            .any(|status| status.observed_generation.is_some());
        if self.state != RolloutState::Complete
            && let Some(why) = controller.problem(self.since.filter(|_| !is_seen), now)
        {
            self.state = RolloutState::Blocked;
            self.display_state = format!("{BLOCKED}({CONTROLLER_DOWN})");
            self.blocked = Some(Blocked {
                reason: CONTROLLER_DOWN.to_owned(),
                since: None,
                message: why.to_owned(),
            });
        }
        self
    }

    pub(crate) fn trigger(&self) -> Option<&str> {
        let setting = self.settings.iter().find(|one| one.name == TRIGGER)?;
        Some(&setting.text)
    }

    /// What an idle rollout waits for. `None` if the rollout is not idle, or is blocked.
    pub(crate) fn awaited(&self) -> Option<String> {
        (self.state == RolloutState::Idle && self.blocked.is_none()).then(|| {
            self.trigger().map_or_else(
                || "a new node".to_owned(),
                |trigger| format!("the trigger {trigger}"),
            )
        })
    }

    /// Names the nodes that still match the trigger after their action, if there are any.
    pub(crate) fn describe_still_triggered(&self) -> Option<String> {
        let names = &self.still_triggered_nodes;
        (!names.is_empty()).then(|| format!("{} still triggered after the action", abridged(names)))
    }

    /// For each of `nodes`, its name, and this progress without what concerns other nodes.
    pub(crate) fn of_each_node(&self) -> impl Iterator<Item = (String, Self)> {
        let mut empty = self.clone();
        empty.nodes.clear();
        empty.still_triggered_nodes.clear();
        // Until a restored rollout is confirmed, no other advice applies to any node.
        empty
            .blocked
            .take_if(|one| one.reason != BlockedReason::Restored.as_str());
        self.nodes.iter().map(move |node| {
            let nodes = vec![node.clone()];
            (
                node.name.clone(),
                Self {
                    nodes,
                    ..empty.clone()
                },
            )
        })
    }

    pub(crate) fn in_phase(&self, phase: Phase) -> impl Iterator<Item = &RolloutNode> {
        self.nodes.iter().filter(move |node| node.phase == phase)
    }
}

fn true_condition<'a>(rollout: &'a NodeRollout, type_: &str) -> Option<&'a Condition> {
    condition(rollout, type_).filter(|one| one.status == "True")
}

fn blocked(rollout: &NodeRollout) -> Option<Blocked> {
    let reported = true_condition(rollout, BLOCKED).map(|one| Blocked {
        reason: one.reason.clone(),
        since: Some(one.last_transition_time.0),
        message: one.message.clone(),
    });
    if !is_restored(&rollout.metadata) || is_complete(rollout) {
        return reported;
    }
    // Show a restored rollout as blocked even if its status does not say so: until the controller has processed the rollout, the
    // status is that of the backup, or is missing.
    let restored = reported.filter(|one| one.reason == BlockedReason::Restored.as_str());
    Some(restored.unwrap_or_else(|| Blocked {
        reason: BlockedReason::Restored.to_string(),
        since: None,
        message: "The rollout was restored from a backup, and is not confirmed. A node that was done after the backup may get \
                  its action again.".to_owned(),
    }))
}

/// The state to show to people. It follows the same rule as the server's column in `kubectl get noderollouts`.
fn display_state(rollout: &NodeRollout, blocked: Option<&Blocked>) -> String {
    let is_seen = rollout
        .status
        .iter()
        .any(|status| status.observed_generation.is_some());
    let name = match blocked {
        _ if rollout.metadata.deletion_timestamp.is_some() => "Terminating",
        _ if is_complete(rollout) => COMPLETE,
        _ if true_condition(rollout, FAILED).is_some() => FAILED,
        _ if rollout.spec.paused == Some(true) => "Paused",
        Some(blocked) => return format!("{BLOCKED}({})", blocked.reason),
        None if is_seen => "Running",
        None => "Pending",
    };
    name.to_owned()
}

fn state(rollout: &NodeRollout) -> RolloutState {
    let status = rollout.status.as_ref();
    let is_current = status.and_then(|status| status.observed_generation) >= rollout.metadata.generation;
    let is_active = entries(rollout).iter().any(|node| node.phase != Phase::Failed);
    let reason = true_condition(rollout, BLOCKED).map(|one| BlockedReason::from(one.reason.as_str()));
    match reason {
        _ if rollout.metadata.deletion_timestamp.is_some() => RolloutState::Canceling,
        _ if is_complete(rollout) => RolloutState::Complete,
        _ if is_restored(&rollout.metadata) => RolloutState::Waiting,
        _ if is_current && !is_active && waits_for_decision(rollout) => RolloutState::Stopped,
        Some(BlockedReason::ReadFailed | BlockedReason::Other(_)) => RolloutState::Blocked,
        _ if rollout.spec.paused == Some(true) => RolloutState::Paused,
        _ if is_active || !is_current => RolloutState::Running,
        Some(BlockedReason::Breaker | BlockedReason::Trigger) => RolloutState::Waiting,
        _ if rollout.spec.continuous == Some(true)
            && status.is_some_and(|one| one.counts.pending + one.counts.failed == 0) =>
        {
            RolloutState::Idle
        }
        Some(_) => RolloutState::Waiting,
        None => RolloutState::Running,
    }
}

/// Whether failed nodes block the rollout, and none of them is about to be retried or skipped.
fn waits_for_decision(rollout: &NodeRollout) -> bool {
    // Ignore conditions from an older generation: the user may have retried or skipped the node since.
    let current = |type_| {
        true_condition(rollout, type_).filter(|one| {
            one.observed_generation.is_none() || one.observed_generation >= rollout.metadata.generation
        })
    };
    let is_decided =
        |node: &RolloutNode| is_retried(rollout, node) || rollout.spec.skipped_nodes.contains(&node.name);
    let is_failed = current(FAILED).is_some()
        || current(BLOCKED).is_some_and(|one| one.reason == BlockedReason::NodeFailed.as_str());
    is_failed && !entries(rollout).is_empty() && !entries(rollout).iter().any(is_decided)
}

/// An action in a few words.
pub(crate) fn describe(action: &Action) -> String {
    match (&action.job, &action.reboot, &action.external) {
        (Some(job), ..) => format!("Job from {}/{}", job.namespace, job.from_cron_job),
        (_, Some(_), _) => "reboot".to_owned(),
        (.., external) => {
            let until = external.as_ref().map_or(&Until::Completed, |one| &one.until);
            format!("external, until {}", until.as_str().to_lowercase())
        }
    }
}
