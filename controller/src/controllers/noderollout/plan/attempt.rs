//! One started node of a rollout (`NodeAttempt`), and its next state (`Step`).
//!
//! The node's *entry* is its item in the rollout's `status.nodes`, and its *child* is the maintenance that the rollout has
//! created for it. The *action* is what the rollout does to the drained node, such as a reboot or a Job.

use drydock_client::nodemaintenance::NodeMaintenance;
use drydock_client::noderollout::{
    ActionResult, BlockedReason, Cause, MAX_NODE_MESSAGE_BYTES, NodeReason, NodeRollout, Phase,
    REBOOT_ANNOTATION, RolloutNode, Until,
};
use drydock_drain::nodes::is_cordoned;
use drydock_drain::placement::is_node_ready;
use drydock_drain::rollout::{ExecState, RolloutPool, has_failed_before, node_to_verify, until, uses_exec};
use drydock_machinery::excerpt::cut;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt;

use super::pass::{CheckFailure, NeedsRead, PlannerPass};
use super::quorum::QuorumChecks;
use crate::controllers::noderollout::children::{
    child_name, drained_since, is_ended, is_released, name_of, rollout_of, uid_of,
};
use crate::controllers::noderollout::model::Explanation;
use crate::runtime::conditions::whole_seconds;

/// How long a node that is going down may still look ready, in seconds.
pub(super) const SHUTDOWN_GRACE: i32 = 120;
const ENDED_RETRY: &str = "The retry ended before the rollout's action began, so the node stays cordoned after its earlier failure.";

/// What becomes of a started node.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Step {
    /// The node's new entry. An entry in the phase Done, Gone, Skipped or Pending is removed from the status.
    pub(super) entry: RolloutNode,
    /// Whether the node has passed verification, so that it is to be annotated as done.
    pub(super) is_verified: bool,
}

impl Step {
    pub(super) const fn of(entry: RolloutNode) -> Self {
        Self {
            entry,
            is_verified: false,
        }
    }

    /// Whether the node stays in the status.
    pub(super) fn is_listed(&self) -> bool {
        !matches!(
            self.entry.phase,
            Phase::Done | Phase::Gone | Phase::Skipped | Phase::Pending
        )
    }

    pub(super) fn because(mut self, reason: &str, explanation: impl Into<Explanation>) -> Self {
        let Explanation { message, cause, gate } = explanation.into();
        reason.clone_into(&mut self.entry.reason);
        (self.entry.cause, self.entry.gate) = (cause, gate);
        self.entry.message = cut(&message, MAX_NODE_MESSAGE_BYTES - "...".len()).into_owned();
        self
    }
}

/// A started node, from the caches or from live reads.
pub(super) struct NodeAttempt<'a> {
    pub(super) pass: &'a PlannerPass<'a>,
    pub(super) pool: &'a RolloutPool<'a>,
    pub(super) rollout: &'a NodeRollout,
    /// The node's entry in the rollout's status, with the UID of the maintenance added once the maintenance exists.
    pub(super) entry: RolloutNode,
    /// The node, or its replacement once it has one. `None` if it is deleted.
    pub(super) node: Option<&'a Node>,
    /// The maintenance that the entry names.
    pub(super) child: Option<&'a NodeMaintenance>,
    /// Whether `node` and `child` come from live reads.
    pub(super) is_live: bool,
}

/// Whether the node is cordoned, and the maintenance keeps it drained.
pub(super) fn is_drained(node: Option<&Node>, maintenance: Option<&NodeMaintenance>) -> bool {
    node.is_some_and(is_cordoned)
        && maintenance.is_some_and(|one| !is_ended(one) && drained_since(one).is_some())
}

impl<'a> NodeAttempt<'a> {
    /// The node and its maintenance as the caches show them.
    pub(super) fn cached(pass: &'a PlannerPass<'a>, pool: &'a RolloutPool<'a>, entry: &RolloutNode) -> Self {
        let nodes = [entry.name.as_str(), node_to_verify(entry)];
        let mut children = nodes
            .into_iter()
            .flat_map(|node| pass.index.children(pool.rollout, node));
        let child = children.find(|child| name_of(*child) == entry.maintenance);
        Self::new(pass, pool, entry, pass.index.node(node_to_verify(entry)), child)
    }

    /// The node and its maintenance as the API has them now.
    pub(super) fn live(
        pass: &'a PlannerPass<'a>,
        pool: &'a RolloutPool<'a>,
        entry: &RolloutNode,
    ) -> Result<Self, NeedsRead> {
        let node = pass.node(node_to_verify(entry));
        let child = match entry.maintenance.as_str() {
            "" => None,
            name => pass.maintenance(name)?,
        };
        Ok(Self {
            is_live: true,
            ..Self::new(pass, pool, entry, node?, child)
        })
    }

    fn new(
        pass: &'a PlannerPass<'a>,
        pool: &'a RolloutPool<'a>,
        entry: &RolloutNode,
        node: Option<&'a Node>,
        child: Option<&'a NodeMaintenance>,
    ) -> Self {
        let mut entry = entry.clone();
        let child = child
            .filter(|child| rollout_of(*child) == Some(uid_of(pool.rollout)))
            .filter(|child| entry.maintenance_uid.is_empty() || entry.maintenance_uid == uid_of(*child));
        if let Some(child) = child {
            uid_of(child).clone_into(&mut entry.maintenance_uid);
        }
        Self {
            pass,
            pool,
            rollout: pool.rollout,
            node: node.filter(|node| entry.replacement.is_empty() == (uid_of(*node) == entry.uid)),
            entry,
            child,
            is_live: false,
        }
    }

    /// The same attempt with a changed entry.
    pub(super) fn with(&self, entry: RolloutNode) -> Self {
        Self { entry, ..*self }
    }

    /// The entry, with the node's current boot as the one before the action.
    pub(super) fn with_current_boot(&self, node: &Node) -> Result<RolloutNode, NeedsRead> {
        let before = self.pass.details(node)?.versions(self.rollout);
        Ok(RolloutNode {
            boot_id: before.boot_id.clone(),
            before: Some(before),
            ..self.entry.clone()
        })
    }

    /// Whether the node's action has begun. The module `begin` finds that out.
    pub(super) const fn has_begun(&self) -> bool {
        self.entry.action_start_time.is_some()
    }

    /// How far the command of `rollout start --exec` has come; `None` if the action is no such command.
    pub(super) fn exec(&self) -> Option<ExecState> {
        until(self.rollout)?;
        let state = match self.child {
            Some(child) => ExecState::of(child),
            None if !uses_exec(self.rollout) => return None,
            None if self.entry.action_end_time.is_some() => ExecState::Succeeded,
            None if self.has_begun() => ExecState::Running,
            None => ExecState::Unclaimed,
        };
        (uses_exec(self.rollout) || state != ExecState::Unclaimed).then_some(state)
    }

    /// Whether the action is external and reports no start, so that it counts as begun once it may begin.
    pub(super) fn is_unobserved(&self) -> bool {
        until(self.rollout).is_some() && self.exec().is_none()
    }

    /// Whether the node's maintenance has been created, and has since been completed or deleted.
    pub(super) fn is_child_ended(&self) -> bool {
        self.child
            .map_or(!self.entry.maintenance_uid.is_empty(), is_ended)
    }

    /// Whether the node is cordoned, and its maintenance keeps it drained.
    pub(super) fn is_drained(&self) -> bool {
        is_drained(self.node, self.child)
    }

    /// Whether all maintenances that the rollout has created for the node have ended and lost their finalizer.
    pub(super) fn is_released(&self) -> bool {
        let nodes = [self.entry.name.as_str(), node_to_verify(&self.entry)];
        let others = nodes
            .into_iter()
            .flat_map(|node| self.pass.index.children(self.rollout, node));
        others.chain(self.child).all(is_released)
    }

    /// Checks with consistent reads whether the drained node's action may begin. Returns `None` if it may, and otherwise the step
    /// that keeps the node waiting.
    pub(super) fn step_if_action_blocked(&self) -> Result<Option<Step>, NeedsRead> {
        let node = self.pass.node(&self.entry.name)?;
        let node = node
            .filter(|node| uid_of(*node) == self.entry.uid)
            .ok_or(NeedsRead)?;
        if !is_cordoned(node) {
            return Ok(Some(self.stay().because("", "The node is no longer cordoned.")));
        }
        self.step_if_quorum_at_risk(node)
    }

    /// Like [`Self::step_if_action_blocked`], for a node in the phase Acting, which may have got a pod since its drain.
    pub(super) fn step_if_not_ready_for_action(&self) -> Result<Option<Step>, NeedsRead> {
        let undrained = || {
            let message = "Waiting for the node to be drained again.";
            (!self.is_drained()).then(|| self.wait(&NodeReason::Action, message))
        };
        Ok(self.step_if_action_blocked()?.or_else(undrained))
    }

    /// The step that keeps the node waiting, unless the control plane and Drydock's store can do without it.
    pub(super) fn step_if_quorum_at_risk(&self, node: &Node) -> Result<Option<Step>, NeedsRead> {
        let (pass, pool) = (self.pass, Some(self.pool));
        if pass.index.cluster.own.is_incomplete {
            pass.poll(1);
            let message = "The controller cannot read Drydock's own pods.";
            let explanation = Explanation::of_cause(Cause::OwnPodsUnreadable, message);
            return Ok(Some(self.wait(&NodeReason::OwnStore, explanation)));
        }
        let quorum = QuorumChecks {
            pass,
            pool,
            activity: &pass.index.activity,
        };
        match quorum.check(node) {
            Ok(()) => Ok(None),
            Err(CheckFailure::NeedsRead) => Err(NeedsRead),
            Err(CheckFailure::Because(BlockedReason::OwnStore, explanation)) => {
                Ok(Some(self.wait(&NodeReason::OwnStore, explanation)))
            }
            Err(CheckFailure::Because(_, explanation)) => {
                Ok(Some(self.wait(&NodeReason::ControlPlane, explanation)))
            }
        }
    }

    /// Whether the node's maintenance asks the node agent for a reboot, with the boot ID that the entry records.
    pub(super) fn is_reboot_requested(&self) -> bool {
        let request = self
            .child
            .and_then(|child| child.annotations().get(REBOOT_ANNOTATION));
        request == Some(&self.entry.boot_id)
    }

    /// Whether the node has another boot ID, and has reported since the action began that it is ready.
    pub(super) fn has_rebooted(&self, node: &Node) -> Result<bool, NeedsRead> {
        let details = self.pass.details(node)?;
        let begun = self.entry.phase_time.as_ref().map(|time| time.0);
        let boot_id = details.boot_id(self.rollout);
        let is_new_boot = !boot_id.is_empty() && boot_id != self.entry.boot_id;
        Ok(is_new_boot && is_node_ready(node) && details.heartbeat.is_none_or(|at| Some(at) >= begun))
    }

    /// Whether `seconds` have passed since the entry's `phase_time`, from which the timeout of the current phase counts.
    pub(super) fn is_overdue(&self, seconds: i32) -> bool {
        self.pass.has_passed(self.entry.phase_time.as_ref(), seconds)
    }

    pub(super) fn stay(&self) -> Step {
        Step::of(self.entry.clone())
    }

    pub(super) fn wait(&self, reason: &NodeReason, explanation: impl Into<Explanation>) -> Step {
        self.stay().because(reason.as_str(), explanation)
    }

    pub(super) fn await_action(&self) -> Step {
        self.wait(&NodeReason::Action, self.action_wait_message())
    }

    /// The message that says what the action waits for.
    pub(super) fn action_wait_message(&self) -> String {
        let RolloutNode { maintenance, job, .. } = &self.entry;
        match (until(self.rollout), &self.rollout.spec.action.job) {
            _ if self.exec() == Some(ExecState::Unclaimed) => {
                "Waiting for rollout start --exec to start its command.".to_owned()
            }
            _ if self.exec() == Some(ExecState::Running) => {
                "Waiting for the command of rollout start --exec to end.".to_owned()
            }
            (Some(Until::Rebooted), _) | (None, None) => {
                "Waiting for the node to reboot and be ready.".to_owned()
            }
            (Some(Until::Recovered), _) => "Waiting for the trigger to be false.".to_owned(),
            (Some(Until::Deleted), _) => "Waiting for the Node to be deleted.".to_owned(),
            (Some(_), _) => format!("Waiting for maintenance {maintenance} to be completed."),
            (None, Some(action)) if action.expect_reboot == Some(true) => {
                format!("Waiting for Job {}/{job} to reboot the node.", action.namespace)
            }
            (None, Some(action)) => format!("Waiting for Job {}/{job}.", action.namespace),
        }
    }

    pub(super) fn enter(&self, phase: Phase) -> Step {
        let entry = RolloutNode {
            phase,
            phase_time: Some(whole_seconds(self.pass.now)),
            ready_time: None,
            ..self.entry.clone()
        };
        Step::of(entry).because("", "")
    }

    /// Records the end of the action, unless it has a result already.
    pub(super) fn with_result(&self, result: ActionResult) -> Self {
        let mut entry = self.entry.clone();
        if entry.action_result.is_none() {
            entry.action_result = Some(result);
            entry.action_end_time = Some(whole_seconds(self.pass.now));
        }
        self.with(entry)
    }

    /// The step of a node whose action has succeeded.
    pub(super) fn succeed(&self) -> Step {
        self.with_result(ActionResult::Succeeded).enter(Phase::Verifying)
    }

    /// The maintenance that is left from the node's failed attempt. `None` unless a retry is draining the node.
    pub(super) fn earlier_child(&self) -> Option<&'a NodeMaintenance> {
        let mut children = self
            .pass
            .index
            .children(self.rollout, &self.entry.name)
            .into_iter();
        let earlier = children.find(|child| name_of(*child) != self.entry.maintenance && !is_ended(child));
        earlier.filter(|_| self.entry.phase == Phase::Draining)
    }

    pub(super) fn ended_before_action(&self) -> Step {
        let name = &self.entry.maintenance;
        let message = format!("Maintenance {name} was ended before the rollout's action began on the node.");
        self.abort(&NodeReason::MaintenanceEnded, &message)
    }

    /// Ends the attempt of a canceled rollout whose action has certainly not begun. The node returns to service, which the phase
    /// Verifying waits for, unless an earlier attempt has failed on it.
    pub(super) fn canceled_before_action(&self) -> Step {
        if has_failed_before(self.rollout, &self.entry) {
            return self.fail(&NodeReason::ActionFailed, ENDED_RETRY);
        }
        self.enter(Phase::Verifying)
    }

    /// Fails the node before its action. The node returns to service, unless an earlier failure keeps it cordoned.
    pub(super) fn abort(&self, reason: &NodeReason, message: &str) -> Step {
        let mut step = self.enter(Phase::Failed);
        let Some(earlier) = self.earlier_child() else {
            return step.because(reason.as_str(), message);
        };
        name_of(earlier).clone_into(&mut step.entry.maintenance);
        uid_of(earlier).clone_into(&mut step.entry.maintenance_uid);
        step.because(
            NodeReason::ActionFailed.as_str(),
            format!("{ENDED_RETRY} {message}"),
        )
    }

    /// Fails the node and, unless it is deleted, leaves it cordoned. If its maintenance has ended, the entry gets the name of a
    /// new maintenance, which will cordon the node.
    pub(super) fn fail(&self, reason: &NodeReason, message: &str) -> Step {
        let mut step = self.enter(Phase::Failed).because(reason.as_str(), message);
        if self.node.is_none() {
            step.entry.maintenance.clear();
            step.entry.maintenance_uid.clear();
        } else if self.child.is_none_or(is_ended) {
            step.entry.maintenance = child_name(self.rollout, &step.entry);
            step.entry.maintenance_uid.clear();
        }
        step
    }
}
