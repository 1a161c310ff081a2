//! The progress of a drain: which pods are left on which node, what blocks the drain, and how fast it goes.
//!
//! ```text
//! objects ──▶ DrainSnapshot ──▶ ProgressHistory (peaks, rate) ──▶ screen (a terminal) or lines (everything else)
//! ```
//!
//! Everything here is pure; `follow` reads the objects and the clock.
//!
//! A maintenance is a NodeMaintenance. An interceptor is a step that runs before a pod's eviction, such as a hook (an
//! EvictionHook). Drydock's "own pods" are those that Drydock needs in order to run. A drain may leave them on the node.

pub(crate) mod history;
pub(crate) mod lines;
pub(crate) mod screen;

use std::collections::{BTreeMap, BTreeSet};

use drydock_analysis::installation::liveness::{ControllerLiveness, WAITS_FOR_LEADER};
use drydock_analysis::missing_nodes::MissingNodes;
use drydock_client::evictionrequest::{DAEMON_SET_INTERCEPTOR, EvictionRequest, IMPERATIVE_EVICTION};
use drydock_client::nodemaintenance::{
    Blocker, DRAINED, MAX_BLOCKERS, NodeMaintenance, NodeMaintenanceStatus, OWN_POD, RELEASED, Stage,
};
use drydock_client::reason::Reason;
use drydock_drain::maintenance::{agent, node_record};
use drydock_drain::nodes::is_cordoned;
use drydock_drain::plan::DrainRules;
use drydock_drain::pods::{PodProfile, is_daemon_set_pod, pod_fields};
use drydock_drain::text::hints::{CONTROLLER_DOWN, hint};
use drydock_drain::text::times::timestamp;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Pod};
use serde::Serialize;

use crate::terminal::same_cluster::SameCluster;
use crate::terminal::{printable, wrap};

/// The state of a drain at one moment.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct DrainSnapshot {
    /// The name of the maintenance.
    pub(crate) maintenance: String,
    /// The maintenance's stage.
    #[serde(serialize_with = "stage_text")]
    pub(crate) stage: Stage,
    /// The maintenance's `spec.reason`.
    pub(crate) reason: String,
    /// The controller's message about the drain, from `status.drainStatus`.
    pub(crate) message: String,
    /// Whether the maintenance's `Drained` condition is true. In the stage `Drain`, the nodes and pods that were read must also
    /// agree with it.
    pub(crate) is_drained: bool,
    /// The message of the `Drained` condition.
    pub(crate) outcome: String,
    /// Whether the maintenance is being deleted.
    pub(crate) is_ending: bool,
    /// When the maintenance was created.
    pub(crate) since: Option<Timestamp>,
    /// The nodes. Those that pods must still leave come first.
    pub(crate) nodes: Vec<NodeProgress>,
    /// The number of selected nodes. It can exceed the length of `nodes` if the snapshot comes from the status alone.
    pub(crate) selected_nodes: usize,
    /// The number of drained nodes.
    pub(crate) drained_nodes: usize,
    /// What blocks the drain, the oldest first. A blocker that the plugin itself adds, such as `ControllerDown`, comes before
    /// those from the maintenance's status.
    pub(crate) blockers: Vec<DrainBlocker>,
    /// Drydock's own pods that stay on their nodes. They do not block the drain.
    pub(crate) staying: Vec<DrainBlocker>,
    /// A sample of the interceptors that the drain waits for.
    pub(crate) intercepted: Vec<ActiveInterceptor>,
    /// Sentences about the hooks that block the drain, each with a suggested command if there is one.
    #[serde(skip)]
    pub(crate) hook_hints: Vec<(String, Option<String>)>,
    /// A warning, if the maintenance names nodes that do not exist.
    #[serde(skip)]
    pub(crate) missing_nodes: Option<MissingNodes>,
    /// Whether the drain waits for a replica of the controller to become the leader.
    #[serde(skip)]
    pub(crate) is_leader_changing: bool,
    /// Once the drain has run for this many seconds, pods are deleted regardless of PDBs. `None` if the maintenance sets no such
    /// time.
    #[serde(skip)]
    pub(crate) ignore_budgets_after_seconds: Option<u64>,
    /// The user's connection flags, to add to suggested commands.
    #[serde(skip)]
    pub(crate) same_cluster: SameCluster,
}

/// An interceptor that a pod's eviction is waiting for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ActiveInterceptor {
    /// The waiting pod and the interceptor's message. The field `reason` holds the interceptor's name.
    pub(crate) held: DrainBlocker,
    /// When the interceptor expects to be done. For a hook, this is usually the time at which it times out.
    pub(crate) expected_finish: Option<Timestamp>,
}

impl ActiveInterceptor {
    /// The active interceptor of the pod's EvictionRequest. The built-in interceptors that only evict the pod are left out,
    /// except while the controller has postponed the eviction.
    pub(crate) fn of(pod: &Pod, request: &EvictionRequest) -> Option<Self> {
        let status = request.status.as_ref().filter(|status| !status.is_finished())?;
        let active = status
            .interceptors
            .iter()
            .find(|one| status.active_interceptors.contains(&one.name) && one.completion_time.is_none())?;
        let message = match (
            drydock_analysis::explain::why_not_cancelable(status),
            active.message.trim_end_matches('.'),
        ) {
            (None, _) => active.message.clone(),
            (Some(note), "") => note.to_owned(),
            (Some(note), own) => format!("{own}. {note}"),
        };
        let only_evicts = [IMPERATIVE_EVICTION, DAEMON_SET_INTERCEPTOR].contains(&active.name.as_str());
        let waits =
            drydock_drain::interceptors::is_postponed(status) && pod.metadata.deletion_timestamp.is_none();
        (!only_evicts || waits).then(|| Self {
            held: DrainBlocker {
                node: pod_fields::node(pod).to_owned(),
                pod: pod_fields::full_name(pod),
                reason: active.name.clone(),
                message,
                since: timestamp(active.activation_time.as_ref()),
            },
            expected_finish: timestamp(active.expected_finish_time.as_ref()),
        })
    }
}

fn stage_text<S: serde::Serializer>(stage: &Stage, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(stage.as_str())
}

/// The progress of one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct NodeProgress {
    /// The node's name.
    pub(crate) name: String,
    /// How many pods must still leave the node.
    pub(crate) left: usize,
    /// How many of the pods in `left` are terminating. 0 if the snapshot comes from the status alone.
    pub(crate) terminating: usize,
    /// How many pods the drain leaves on the node, apart from finished pods. The status alone does not give this number.
    pub(crate) left_alone: usize,
    /// Whether the node is unschedulable. Assumed to be true if the snapshot comes from the status alone.
    pub(crate) is_cordoned: bool,
    /// The controller's message about the node's drain.
    pub(crate) message: String,
}

/// Something that blocks a drain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct DrainBlocker {
    /// The node's name; empty if the blocker concerns no single node, or if the pod's node is unknown.
    pub(crate) node: String,
    /// `NAMESPACE/POD`; empty if the blocker is not a pod.
    pub(crate) pod: String,
    /// The reason as one word, such as `Budget`.
    pub(crate) reason: String,
    /// The details, as a sentence.
    pub(crate) message: String,
    /// When the blocker began.
    pub(crate) since: Option<Timestamp>,
}

/// Whether a blocker with this reason is a normal wait in a healthy drain, and not a problem.
pub(crate) fn is_routine(reason: &str) -> bool {
    matches!(
        Reason::parse(reason),
        Some(
            Reason::OwnPodWaiting
                | Reason::BusyPod
                | Reason::HookJob
                | Reason::HookSlot
                | Reason::LoadBalancer
        )
    )
}

impl From<&Blocker> for DrainBlocker {
    fn from(blocker: &Blocker) -> Self {
        let pod = if blocker.pod.is_empty() {
            String::new()
        } else {
            format!("{}/{}", blocker.namespace, blocker.pod)
        };
        Self {
            node: blocker.node.clone(),
            pod,
            reason: blocker.reason.clone(),
            message: blocker.message.clone(),
            since: timestamp(blocker.since.as_ref()),
        }
    }
}

impl DrainSnapshot {
    /// Builds a snapshot from a maintenance, its nodes, and the pods on them.
    pub(crate) fn new(maintenance: &NodeMaintenance, nodes: &[Node], pods: &[Pod]) -> Self {
        let empty = NodeMaintenanceStatus::default();
        let status = maintenance.status.as_ref().unwrap_or(&empty);
        let reported = Self::with_nodes(maintenance, Vec::new());
        // The controller leaves some pods on their nodes although the drain selects them, and reports why in `status.blockers`. A
        // full list (`MAX_BLOCKERS` entries) may omit some, and counting those would wrongly contradict `Drained`. So if a
        // drained maintenance's list is full, the count below ignores all pods on nodes that run Drydock's own pods. If that list
        // has a blocker with the reason `BudgetNotComputable`, the count also ignores all DaemonSet pods.
        let may_omit_blockers = reported.is_drained && status.blockers.len() >= MAX_BLOCKERS;
        let rules =
            DrainRules::of_maintenance(maintenance).with_gate(nodes.iter().any(node_record::uses_gate));
        // For terminating pods, use the time of the `Drained` condition's last transition instead of the current time. The
        // controller decided by its own clock when to stop waiting for such pods.
        let condition = status.conditions.iter().find(|one| one.type_ == DRAINED);
        let judged_at = condition.map_or(Timestamp::MIN, |one| one.last_transition_time.0);
        let leaves = |pod: &Pod| {
            let (name, is_agent) = (pod_fields::full_name(pod), is_daemon_set_pod(&pod.metadata));
            let is_own =
                |own: &DrainBlocker| own.node == pod_fields::node(pod) && (is_agent || own.pod == name);
            let is_given_up = |drain_blocker: &DrainBlocker| {
                is_agent
                    && drain_blocker.reason == Reason::BudgetNotComputable.as_str()
                    && (may_omit_blockers || drain_blocker.pod == name)
            };
            rules.has_to_leave(&PodProfile::of(pod), judged_at)
                && !reported.staying.iter().any(is_own)
                && !reported.blockers.iter().any(is_given_up)
        };
        let mut by_node: BTreeMap<&str, Vec<&Pod>> = BTreeMap::new();
        for pod in pods.iter().filter(|pod| !pod_fields::is_terminal(pod)) {
            by_node.entry(pod_fields::node(pod)).or_default().push(pod);
        }
        let is_drained = reported.is_drained;
        let progress = nodes
            .iter()
            .map(|node| {
                let name = node.metadata.name.clone().unwrap_or_default();
                let reported = status
                    .node_statuses
                    .iter()
                    .find(|status| status.node_ref.name == name);
                let on_node = || by_node.get(name.as_str()).into_iter().flatten();
                let skips_pod_check = may_omit_blockers && has_own_pods(node);
                let is_stopping = |pod: &Pod| {
                    !is_drained
                        && agent::stops(pod, Some(node), on_node().copied())
                        && rules.must_remove(&PodProfile::of(pod))
                };
                let leaving =
                    || on_node().filter(|pod| !skips_pod_check && (leaves(pod) || is_stopping(pod)));
                let left = leaving().count();
                NodeProgress {
                    left,
                    terminating: leaving()
                        .filter(|pod| pod.metadata.deletion_timestamp.is_some())
                        .count(),
                    left_alone: on_node().count() - left,
                    is_cordoned: is_cordoned(node),
                    message: reported.map_or_default(|status| status.drain_message.clone()),
                    name,
                }
            })
            .collect();
        let mut snapshot = Self::with_nodes(maintenance, progress);
        if snapshot.is_drained && snapshot.stage == Stage::Drain {
            // Verify `Drained` against the nodes. People rely on that condition to reboot nodes, but it goes stale while the
            // controller is down.
            snapshot.drained_nodes = snapshot.nodes.len();
            snapshot.is_drained = !snapshot.nodes.is_empty();
            for node in snapshot
                .nodes
                .iter_mut()
                .filter(|node| node.left > 0 || !node.is_cordoned)
            {
                "Not drained: the status is stale".clone_into(&mut node.message);
                snapshot.is_drained = false;
                snapshot.drained_nodes -= 1;
            }
        }
        snapshot
    }

    /// Puts the blocker `ControllerDown` before all others if the controller is or may be down. Also sets `is_leader_changing`.
    /// Neither applies to a maintenance that is idle or finished.
    #[must_use]
    pub(crate) fn with_controller(
        mut self,
        maintenance: &NodeMaintenance,
        controller: &ControllerLiveness,
        now: Timestamp,
    ) -> Self {
        let is_seen = maintenance
            .status
            .iter()
            .any(|status| !status.stage_statuses.is_empty());
        let is_finished =
            self.stage == Stage::Complete && maintenance.metadata.finalizers.iter().all(Vec::is_empty);
        let is_waiting = self.stage != Stage::Idle && !is_finished;
        self.is_leader_changing = is_waiting && *controller == ControllerLiveness::Handover;
        if is_waiting && let Some(why) = controller.problem(self.since.filter(|_| !is_seen), now) {
            let drain_blocker = DrainBlocker {
                node: String::new(),
                pod: String::new(),
                reason: CONTROLLER_DOWN.to_owned(),
                message: why.to_owned(),
                since: None,
            };
            self.blockers.insert(0, drain_blocker);
        }
        self
    }

    /// The lines that follow the progress. They name Drydock's own pods that stay on their nodes, report a change of the leading
    /// controller, and then give advice.
    ///
    /// The advice covers missing nodes, hooks, the blockers that concern Drydock itself, and nodes that the maintenance skips
    /// after a restore from a backup or a forced release.
    pub(crate) fn hints(&self, columns: usize) -> Vec<String> {
        let mut lines = Vec::new();
        for own in &self.staying {
            lines.extend(wrap(
                &format!("{} stays on {} ({OWN_POD}): {}", own.pod, own.node, own.message),
                columns,
            ));
        }
        if self.is_leader_changing {
            lines.extend(wrap(WAITS_FOR_LEADER, columns));
        }
        let mut seen = BTreeSet::new();
        let distinct = self
            .staying
            .iter()
            .chain(&self.blockers)
            .filter(|drain_blocker| seen.insert(&drain_blocker.reason));
        let hints = distinct.filter_map(|drain_blocker| hint(&drain_blocker.reason, &self.maintenance));
        let hints = hints.chain(self.missing_nodes.clone().map(MissingNodes::into_hint));
        let hints = hints.map(|(text, command)| (text, command.map(|one| self.same_cluster.command(&one))));
        for (text, command) in hints.chain(self.hook_hints.iter().cloned()) {
            lines.extend(wrap(&text, columns));
            lines.extend(command.map(|command| format!("  {}", printable(&command))));
        }
        lines
    }

    /// Whether the maintenance cannot become `Drained`, because `kubectl drydock release --force` has released all its undrained
    /// nodes.
    pub(crate) fn is_given_up(&self, maintenance: &NodeMaintenance) -> bool {
        let released = self
            .blockers
            .iter()
            .filter(|drain_blocker| drain_blocker.reason == RELEASED)
            .count();
        // A full list of blockers may not name every released node. In that case, check whether any pods are left according to
        // the controller's counts, which leave out the released nodes.
        let mut drain = maintenance.status.iter().flat_map(|status| &status.drain_status);
        let is_rest_empty =
            drain.any(|one| one.pods_pending_eviction_request == 0 && one.active_eviction_requests == 0);
        (released > 0 && self.drained_nodes + released >= self.selected_nodes)
            || (released >= MAX_BLOCKERS && is_rest_empty)
    }

    fn has_ended(&self) -> bool {
        self.stage == Stage::Complete || self.is_ending
    }

    /// The label "back in service", if the maintenance has ended and the node is uncordoned.
    fn returned(&self, node: &NodeProgress) -> Option<&'static str> {
        (self.has_ended() && !node.is_cordoned).then_some("back in service")
    }

    /// If the maintenance has ended, sets each node's `left` to 0 and empties `staying`, because no pod has to leave any more.
    #[must_use]
    pub(crate) fn without_ended_drain(mut self) -> Self {
        if self.has_ended() {
            self.staying.clear();
            for node in &mut self.nodes {
                node.left_alone += std::mem::take(&mut node.left);
                node.terminating = 0;
            }
        }
        self
    }

    /// Builds a snapshot from the maintenance's status alone, as is done for a drain with too many nodes to read. A node's `left`
    /// is then the controller's count of the pods that are left to drain.
    pub(crate) fn from_status(maintenance: &NodeMaintenance) -> Self {
        let statuses = maintenance.status.iter().flat_map(|status| &status.node_statuses);
        let progress = statuses
            .map(|status| NodeProgress {
                name: status.node_ref.name.clone(),
                left: count(Some(
                    status
                        .pods_pending_eviction_request
                        .saturating_add(status.active_eviction_requests),
                )),
                terminating: 0,
                left_alone: 0,
                is_cordoned: true,
                message: status.drain_message.clone(),
            })
            .collect();
        Self::with_nodes(maintenance, progress)
    }

    fn with_nodes(maintenance: &NodeMaintenance, mut progress: Vec<NodeProgress>) -> Self {
        let status = maintenance.status.clone().unwrap_or_default();
        let drained = status
            .conditions
            .iter()
            .find(|condition| condition.type_ == DRAINED);
        let drain = status.drain_status.as_ref();
        let (staying, blockers) = status
            .blockers
            .iter()
            .map(DrainBlocker::from)
            .partition(|drain_blocker| drain_blocker.reason == OWN_POD);
        progress.sort_by(|a, b| (a.left == 0, &a.name).cmp(&(b.left == 0, &b.name)));
        Self {
            maintenance: maintenance.metadata.name.clone().unwrap_or_default(),
            stage: maintenance.spec.stage.clone(),
            reason: maintenance.spec.reason.clone(),
            message: drain.map_or_default(|drain| drain.drain_message.clone()),
            is_drained: drained.is_some_and(|condition| condition.status == "True"),
            outcome: drained.map_or_default(|condition| condition.message.clone()),
            is_ending: maintenance.metadata.deletion_timestamp.is_some(),
            since: timestamp(maintenance.metadata.creation_timestamp.as_ref()),
            selected_nodes: count(status.selected_nodes).max(progress.len()),
            drained_nodes: count(status.drained_nodes),
            nodes: progress,
            blockers,
            staying,
            intercepted: Vec::new(),
            hook_hints: Vec::new(),
            same_cluster: SameCluster::default(),
            missing_nodes: MissingNodes::of(maintenance),
            is_leader_changing: false,
            ignore_budgets_after_seconds: maintenance
                .spec
                .escalation
                .as_ref()
                .and_then(|steps| u64::try_from(steps.ignore_budgets_after_seconds?).ok()),
        }
    }

    /// How many nodes a maintenance selects, according to its status.
    pub(crate) fn selected(maintenance: &NodeMaintenance) -> usize {
        count(
            maintenance
                .status
                .as_ref()
                .and_then(|status| status.selected_nodes),
        )
    }

    /// How many pods must still leave, summed over `nodes`. If the snapshot comes from the status alone, the sum can be too low,
    /// because the status of a very large maintenance omits some nodes.
    pub(crate) fn left(&self) -> usize {
        self.nodes.iter().map(|node| node.left).sum()
    }
}

/// Whether one of Drydock's own pods is on the node, or may soon be recreated there. The controller records that in an annotation
/// of the node.
fn has_own_pods(node: &Node) -> bool {
    node_record::record(node).is_some_and(|record| record.has_own_pods)
}

/// Converts a count from the API. A missing or negative count is 0.
fn count(number: Option<i32>) -> usize {
    usize::try_from(number.unwrap_or_default()).unwrap_or_default()
}

#[cfg(test)]
mod tests;
