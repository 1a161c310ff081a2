//! Advice on what the user can do about a NodeRollout that waits or has stopped.
//!
//! A rollout drains nodes a few at a time, and runs an action on each, such as a Job or a reboot. Its trigger is a condition that
//! a node must match to be drained. Its gates are checks before or after each node, and a gate that fails is "closed".

mod overrides;

use std::collections::BTreeMap;

use drydock_analysis::explain::{Advice, text_only, with_command};
use drydock_client::nodemaintenance::RESTORED_ANNOTATION;
use drydock_client::noderollout::{
    BlockedReason, Cause, EXEC_ANNOTATION, EXEC_SUCCEEDED, Gate, GateTime, NodeReason, NodeRollout, Phase,
    RolloutNode, Until,
};
use drydock_drain::rollout::{
    NodeActivity, OwnNodes, PostponedNodes, RolloutPool, UnavailableReason, is_retried, uses_exec,
};
use drydock_drain::text::hints::{CONTROLLER_DOWN, DOCTOR, hint};
use drydock_drain::text::shell::job_log;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use serde::Serialize;

use super::progress::{RolloutProgress, RolloutState};
use super::settings::kubectl_arguments;
use crate::terminal::same_cluster::SameCluster;
use crate::terminal::{printable, quoted};

const RESOURCE: &str = "noderollouts.coordination.k8s.io";
/// At most this many nodes in each phase get individual advice.
const MOST_NODES: usize = 3;

/// What `explain` and the web page show.
#[derive(Serialize)]
pub(crate) struct RolloutExplanation {
    #[serde(flatten)]
    pub(crate) progress: RolloutProgress,
    /// What an idle rollout waits for.
    #[serde(skip_serializing_if = "Option::is_none")]
    awaited: Option<String>,
    pub(crate) advice: Vec<Advice>,
}

/// What the advice needs to know about the rollout's nodes, mainly so that it can offer to skip some. The fields are empty if the
/// caller has not read the nodes.
#[derive(Default)]
pub(crate) struct SkippableNodes {
    /// The node that the rollout would start next: a pending node, or a failed one that is being retried.
    pub(crate) next: Option<String>,
    /// The nodes that count against `maxUnavailable` and are unready, cordoned or under maintenance. That can include failed
    /// nodes. Empty while `maxUnavailable` is not used up.
    pub(crate) unavailable: Vec<String>,
    /// The rollout's `maxUnavailable` as a number of nodes. A percentage cannot always be resolved from the status: with a
    /// trigger, the status does not count all selected nodes.
    pub(crate) limit: Option<usize>,
    /// The nodes on which the Job's pod cannot start. Each value describes the pod's node selector or affinity that the node
    /// fails to match.
    pub(crate) unmatched: BTreeMap<String, String>,
}

impl SkippableNodes {
    pub(crate) fn of(
        rollout: &NodeRollout,
        nodes: &[&Node],
        own: &OwnNodes,
        postponed: &PostponedNodes,
    ) -> Self {
        let pool = RolloutPool::of(rollout, nodes);
        let mut unavailable = pool.unavailable(&NodeActivity::default());
        if unavailable.len() < pool.limit() {
            unavailable.clear();
        }
        unavailable
            .retain(|_, cause| !matches!(cause, UnavailableReason::Active(_) | UnavailableReason::Failed(_)));
        Self {
            next: pool
                .order(own, postponed)
                .first()
                .map(|member| member.name.to_owned()),
            unavailable: unavailable.into_keys().map(str::to_owned).collect(),
            limit: Some(pool.limit()),
            unmatched: BTreeMap::new(),
        }
    }
}

impl RolloutExplanation {
    pub(crate) fn new(
        rollout: &NodeRollout,
        progress: RolloutProgress,
        skippable: &SkippableNodes,
        same_cluster: &SameCluster,
        now: Timestamp,
    ) -> Self {
        let mut advice = advise(rollout, &progress, skippable, now);
        for command in advice.iter_mut().flat_map(|one| &mut one.command) {
            *command = printable(&same_cluster.command(command));
        }
        Self {
            awaited: progress.awaited(),
            progress,
            advice,
        }
    }
}

pub(crate) fn advise(
    rollout: &NodeRollout,
    progress: &RolloutProgress,
    skippable: &SkippableNodes,
    now: Timestamp,
) -> Vec<Advice> {
    let adviser = RolloutAdviser {
        rollout,
        progress,
        skippable,
        now,
    };
    let reason = progress.blocked.as_ref().map(|blocked| blocked.reason.as_str());
    if let Some(CONTROLLER_DOWN) = reason {
        let found = hint(CONTROLLER_DOWN, &progress.name);
        return Vec::from_iter(found.map(Advice::from));
    }
    if reason == Some(BlockedReason::Restored.as_str()) && progress.state != RolloutState::Canceling {
        return adviser.restored();
    }
    let mut advice = Vec::new();
    if progress.state != RolloutState::Canceling {
        advice.extend(adviser.failed());
        advice.extend(
            reason
                .into_iter()
                .flat_map(|reason| adviser.blocked(&reason.into())),
        );
    }
    advice.extend(
        progress
            .in_phase(Phase::Acting)
            .take(MOST_NODES)
            .filter_map(|node| adviser.acting(node)),
    );
    advice.extend(
        progress
            .in_phase(Phase::Verifying)
            .take(MOST_NODES)
            .flat_map(|node| adviser.verifying(node)),
    );
    let uncured = progress.still_triggered_nodes.iter().take(MOST_NODES);
    advice.extend(uncured.map(|name| still_triggered(name)));
    advice.dedup();
    advice
}

/// Suggests a command with which to investigate the node's `reason` from the rollout's status.
fn look_at(node: &RolloutNode) -> Option<Advice> {
    let (text, command) = match NodeReason::from(node.reason.as_str()) {
        NodeReason::DrainTimeout => ("See what blocks a drain of", "kubectl drydock preflight "),
        NodeReason::DaemonSetNotReady | NodeReason::StaticPodNotReady => (
            "See the pods on",
            "kubectl get pods -A --field-selector spec.nodeName=",
        ),
        NodeReason::NodeNotReady | NodeReason::ActionTimeout | NodeReason::ReturnTimeout => {
            ("See the state of", "kubectl get node -o wide ")
        }
        _ => return None,
    };
    Some(with_command(
        format!("{text} {}:", node.name),
        format!("{command}{}", quoted(&node.name)),
    ))
}

/// The command by which a person says that the command of `rollout start --exec` has succeeded on the node.
pub(crate) fn report_success(node: &RolloutNode) -> String {
    let maintenance = quoted(&node.maintenance);
    format!(
        "kubectl annotate nodemaintenances.coordination.k8s.io {maintenance} {EXEC_ANNOTATION}={EXEC_SUCCEEDED} --overwrite"
    )
}

fn awaits_command(node: &RolloutNode) -> Advice {
    let name = &node.name;
    let text = if node.action_start_time.is_some() {
        format!(
            "rollout start --exec has started its command for {name}, and has not reported the exit code. If that plugin has \
             died, and you know that the command has succeeded:"
        )
    } else {
        format!(
            "{name} is drained, and waits for you to repeat rollout start --exec. If you have done the work yourself:"
        )
    };
    with_command(text, report_success(node))
}

fn still_triggered(name: &str) -> Advice {
    with_command(
        format!(
            "{name} is back in service, but still matches the trigger. The rollout does not process the node again until \
             the trigger has been false. Find out why the action did not fix the node:"
        ),
        format!("kubectl get node {} -o yaml", quoted(name)),
    )
}

fn control_plane() -> Advice {
    with_command(
        "Another control-plane node must be healthy first, or the cluster could lose its quorum. Repair the node or the pod that the message names:",
        "kubectl get pods -n kube-system -o wide",
    )
}

fn own_store(cause: Option<&Cause>) -> Advice {
    match cause {
        None | Some(Cause::OnlyStoreCopy) => text_only(
            "Move Drydock's store to another node by a backup and a restore: see docs/operations/backup-restore.md.",
        ),
        Some(Cause::StoreQuorum) => with_command(
            "Repair the member of Drydock's etcd that is down, or its node. Neither skipping a node nor raising \
             --max-unavailable helps. Find the cause:",
            DOCTOR,
        ),
        Some(_) => with_command("Check the controller and its permissions:", DOCTOR),
    }
}

fn inhibited() -> Advice {
    text_only(
        "A program on the node inhibits shutdown, often a package upgrade. Wait for it to finish. To see which program, \
         run systemd-inhibit --list on the node. See docs/guides/node-agent.md#inhibitors.",
    )
}

/// The details that a rollout's status gives with a reason: a more specific cause, and the name of the closed gate.
#[derive(Default)]
struct Details<'a> {
    cause: Option<Cause>,
    gate: Option<&'a str>,
}

impl<'a> Details<'a> {
    fn of(cause: Option<&Cause>, gate: &'a str) -> Self {
        Self {
            cause: cause.cloned(),
            gate: Some(gate).filter(|gate| !gate.is_empty()),
        }
    }

    fn of_node(node: &'a RolloutNode) -> Self {
        Self::of(node.cause.as_ref(), &node.gate)
    }
}

struct RolloutAdviser<'a> {
    rollout: &'a NodeRollout,
    progress: &'a RolloutProgress,
    skippable: &'a SkippableNodes,
    now: Timestamp,
}

impl RolloutAdviser<'_> {
    fn blocked(&self, reason: &BlockedReason) -> Vec<Advice> {
        let mut advice = match reason {
            BlockedReason::Paused => {
                return vec![with_command("Resume the rollout:", self.command("resume"))];
            }
            BlockedReason::Window => return self.window(),
            BlockedReason::Limit => return self.limit(),
            BlockedReason::NodeFailed => return Vec::new(),
            BlockedReason::JobTemplate => return self.job_template(),
            BlockedReason::Restored => return self.restored(),
            BlockedReason::Breaker => return self.breaker(),
            BlockedReason::Trigger => {
                return vec![text_only(
                    "The rollout starts a node once the node has matched the trigger for --when-for. A node that was \
                     processed recently also waits for a backoff. If the trigger cannot be evaluated, repeat rollout \
                     start with a corrected --when.",
                )];
            }
            BlockedReason::ControlPlane => return vec![control_plane()],
            BlockedReason::RebootBlocked => vec![inhibited()],
            BlockedReason::NoNodeSelected => {
                return vec![
                    with_command(
                        "Compare the rollout's selector with the labels of the nodes:",
                        "kubectl get nodes --show-labels",
                    ),
                    with_command(
                        "The selector cannot be changed. To use a different selector, cancel this rollout and start a new one:",
                        self.command("cancel"),
                    ),
                ];
            }
            BlockedReason::Other(word) if word == NodeReason::MaintenanceRejected.as_str() => {
                return vec![text_only(
                    "Change the admission policy, webhook or permission that the message names. The controller tries again.",
                )];
            }
            BlockedReason::ReadFailed => {
                return vec![with_command("Check the controller and its permissions:", DOCTOR)];
            }
            BlockedReason::Other(word) => return self.by_pod(word),
            BlockedReason::Gate => return self.before_gates(),
            BlockedReason::OtherMaintenance => vec![with_command(
                "The rollout does not start a node until the node's other maintenance has ended. See the maintenances:",
                "kubectl drydock status",
            )],
            BlockedReason::NoAgent => vec![with_command(
                "Install the node agent with the chart values nodeAgent.enabled and nodeAgent.reboot.enabled. See where it runs:",
                "kubectl get pods -A -l app.kubernetes.io/name=drydock-node-agent -o wide",
            )],
            BlockedReason::OwnStore => match self.details().cause {
                cause @ (None | Some(Cause::OnlyStoreCopy)) => vec![own_store(cause.as_ref())],
                // Do not offer to skip the next node: that would not fix the cause, such as an etcd member that is down.
                cause => return vec![own_store(cause.as_ref())],
            },
        };
        advice.extend(self.skip_next());
        advice
    }

    /// The cause and the gate of the rollout's condition `Blocked`.
    fn details(&self) -> Details<'_> {
        match (&self.rollout.status, &self.progress.blocked) {
            (Some(status), Some(_)) => Details::of(status.blocked_cause.as_ref(), &status.blocked_gate),
            _ => Details::default(),
        }
    }

    fn skip_next(&self) -> Option<Advice> {
        let node = self.skippable.next.as_ref()?;
        Some(with_command(
            format!(
                "Or continue without {node}, and skip that node's action{}:",
                self.undo_skip_hint()
            ),
            self.on_node("skip", node),
        ))
    }

    fn restored(&self) -> Vec<Advice> {
        vec![
            with_command(
                "The rollout was restored from a backup. If you no longer want it, cancel it:",
                self.command("cancel"),
            ),
            with_command(
                "Or confirm the rollout. It then drains its nodes again and runs its action, which cannot be undone:",
                format!(
                    "kubectl annotate {RESOURCE} {} {RESTORED_ANNOTATION}-",
                    self.progress.name
                ),
            ),
        ]
    }

    fn gates(&self, when: &GateTime) -> Vec<&Gate> {
        let all = self.rollout.spec.gates.iter();
        all.filter(|gate| gate.when == *when && !gate.is_guard())
            .collect()
    }

    /// The gate that the status names as closed. `None` if it names none, or one that the spec no longer has.
    fn closed_gate(&self, when: &GateTime, details: &Details<'_>) -> Option<&Gate> {
        let name = details.gate?;
        self.gates(when).into_iter().find(|gate| gate.name == name)
    }

    /// Explains all gates that are checked at `when`, without offering to remove any. Used if the closed gate is unknown.
    fn all_gates(&self, when: &GateTime) -> Vec<Advice> {
        self.gates(when).into_iter().map(|gate| self.gate(gate)).collect()
    }

    fn before_gates(&self) -> Vec<Advice> {
        let Some(closed) = self.closed_gate(&GateTime::Before, &self.details()) else {
            return self.all_gates(&GateTime::Before);
        };
        let mut advice = vec![self.gate(closed)];
        // Offer to skip the node only if the gate's expression is about the node. Other gates would block the next node too.
        if closed.is_on_node() {
            advice.extend(self.skip_next());
        }
        advice.extend(self.without_gate(closed));
        advice
    }

    fn gate(&self, gate: &Gate) -> Advice {
        let name = &gate.name;
        match (&gate.objects, &gate.prometheus) {
            (Some(objects), _) => with_command(
                format!(
                    "The gate {name} passes when its objects exist, the controller may list them (chart value \
                     rollouts.gateRules), and the gate's expression is true for all of them. See the objects:"
                ),
                format!("kubectl get {} -o yaml", kubectl_arguments(objects)),
            ),
            (_, Some(_)) => text_only(format!(
                "The gate {name} passes when its query returns nothing. Its Prometheus must be listed in the chart value \
                 rollouts.prometheus.sources, and must have had data for a few minutes. Pending alerts count too, and \
                 silences in Alertmanager have no effect."
            )),
            _ => with_command(
                format!("The gate {name} passes when its expression is true for the node. See the gates:"),
                format!(
                    "kubectl get {RESOURCE} {} -o 'jsonpath={{.spec.gates}}'",
                    self.progress.name
                ),
            ),
        }
    }

    fn verifying(&self, node: &RolloutNode) -> Vec<Advice> {
        if node.reason != NodeReason::Gate.as_str() {
            return Vec::from_iter(look_at(node));
        }
        match self.closed_gate(&GateTime::After, &Details::of_node(node)) {
            Some(closed) => vec![self.gate(closed)],
            None => self.all_gates(&GateTime::After),
        }
    }

    fn job_template(&self) -> Vec<Advice> {
        let Some(job) = &self.rollout.spec.action.job else {
            return Vec::new();
        };
        let cron_job = format!(
            "cronjob/{} -n {}",
            quoted(&job.from_cron_job),
            quoted(&job.namespace)
        );
        let namespace = quoted(&job.namespace);
        if self.details().cause == Some(Cause::PodRejected) {
            return vec![
                with_command(
                    "Pod Security, a quota or a missing ServiceAccount rejects the Job's pod. Fix what the message \
                     names; a privileged pod needs a namespace that allows it. See the namespace's labels:",
                    format!("kubectl get namespace {namespace} --show-labels"),
                ),
                with_command(
                    "To change the job template, cancel this rollout and start a new one. The new rollout also repeats \
                     the nodes that are already done:",
                    self.command("cancel"),
                ),
            ];
        }
        vec![
            with_command(
                "The CronJob must exist and be suspended, and its namespace must be in the chart value \
                 rollouts.jobNamespaces. See the CronJob:",
                format!("kubectl get {cron_job}"),
            ),
            with_command(
                "If the CronJob's job template has changed, change it back. Or cancel this rollout and start a new one, \
                 which also repeats the nodes that are already done:",
                self.command("cancel"),
            ),
        ]
    }

    fn draining(&self) -> Vec<Advice> {
        let mut nodes: Vec<&RolloutNode> = self.progress.in_phase(Phase::Draining).collect();
        nodes.retain(|node| !node.reason.is_empty());
        if nodes.is_empty() {
            return vec![with_command(
                "No node's drain reports a cause. Check the controller:",
                DOCTOR,
            )];
        }
        let explain = |node: &RolloutNode| {
            with_command(
                format!("See what the drain of {} waits for:", node.name),
                format!("kubectl drydock explain node/{}", quoted(&node.name)),
            )
        };
        nodes.into_iter().take(MOST_NODES).map(explain).collect()
    }

    fn failed(&self) -> Vec<Advice> {
        let mut advice = Vec::new();
        let failed = self.progress.in_phase(Phase::Failed);
        for node in failed
            .filter(|node| {
                !is_retried(self.rollout, node) && !self.rollout.spec.skipped_nodes.contains(&node.name)
            })
            .take(MOST_NODES)
        {
            let name = &node.name;
            if node.reason == NodeReason::ReplacementDeleted.as_str() {
                advice.push(with_command(
                    "If the action replaces its node, cancel the rollout. Start one with a trigger or a selector that the \
                     replacements do not match, or with --until deleted:",
                    self.command("cancel"),
                ));
            }
            // An empty `maintenance` means that the Node was deleted: the controller clears that field if a failed node no longer
            // exists.
            if node.maintenance.is_empty() {
                advice.extend(self.logs(node));
                advice.push(with_command(
                    format!("Node {name} was deleted. Once you know why the node failed, retry: the rollout checks the node's \
                        workloads again, and continues:"),
                    self.on_node("retry", name),
                ));
                advice.push(with_command(
                    format!(
                        "Or continue without that check, and skip the name {name}{}:",
                        self.undo_skip_hint()
                    ),
                    self.on_node("skip", name),
                ));
                continue;
            }
            advice.extend(self.logs(node).or_else(|| look_at(node)));
            let retry = match node.replacement.as_str() {
                "" => format!("Fix the cause, then drain {name} again and repeat its action:"),
                new => format!(
                    "Repair the new Node {new}, then return it to service. The action is not repeated:"
                ),
            };
            advice.push(with_command(retry, self.on_node("retry", name)));
            advice.push(with_command(
                format!("Or leave {name} as it is{}, and continue:", self.undo_skip_hint()),
                self.on_node("skip", name),
            ));
        }
        advice
    }

    fn acting(&self, node: &RolloutNode) -> Option<Advice> {
        let name = &node.name;
        match NodeReason::from(node.reason.as_str()) {
            NodeReason::RebootBlocked => return Some(inhibited()),
            NodeReason::ControlPlane => return Some(control_plane()),
            NodeReason::OwnStore => return Some(own_store(Details::of_node(node).cause.as_ref())),
            // Give no advice here, since the Job usually has no pod and so no log to suggest. `job_template` gives advice if the
            // rollout's `Blocked` condition also has the reason `JobTemplate`.
            NodeReason::JobTemplate => return None,
            _ => {}
        }
        let Some(external) = &self.rollout.spec.action.external else {
            return self.logs(node);
        };
        if uses_exec(self.rollout) && node.action_end_time.is_none() {
            return Some(awaits_command(node));
        }
        match external.until {
            Until::Completed => Some(with_command(
                format!("{name} is drained, and waits for your work. When that is done:"),
                format!("kubectl drydock complete nm/{}", quoted(&node.maintenance)),
            )),
            Until::Rebooted => Some(text_only(format!(
                "{name} is drained, and waits for you or another program to reboot it."
            ))),
            Until::Deleted => Some(text_only(format!(
                "{name} is drained, and waits for you or another program to delete its Node object."
            ))),
            Until::Recovered => Some(text_only(format!(
                "{name} is drained, and returns to service when it no longer matches the trigger. Repair the node."
            ))),
            Until::Drained | Until::Other(_) => None,
        }
    }

    /// The command that shows the output of the node's Job, or advice on why the Job's pod cannot start.
    fn logs(&self, node: &RolloutNode) -> Option<Advice> {
        if let Some(rule) = self.skippable.unmatched.get(&node.name) {
            return Some(with_command(
                format!(
                    "The Job's pod has the {}, which {} does not match, so the pod cannot start. Label the node, or skip \
                     it. See the node's labels:",
                    printable(rule),
                    node.name
                ),
                format!("kubectl get node {} --show-labels", quoted(&node.name)),
            ));
        }
        let job = self
            .rollout
            .spec
            .action
            .job
            .as_ref()
            .filter(|_| !node.job.is_empty())?;
        Some(with_command(
            format!(
                "See the output of the Job on {} (you need get on jobs and pods/log in the Job's namespace, which the role view grants):",
                node.name
            ),
            job_log(&job.namespace, &node.job),
        ))
    }

    /// A remark in parentheses that tells the user how to undo `rollout skip`.
    fn undo_skip_hint(&self) -> &'static str {
        if self.rollout.spec.continuous == Some(true) {
            " (a skip lasts until you edit spec.skippedNodes)"
        } else {
            " (undo: edit spec.skippedNodes before the rollout ends)"
        }
    }

    fn command(&self, verb: &str) -> String {
        format!("kubectl drydock rollout {verb} {}", self.progress.name)
    }

    fn on_node(&self, verb: &str, node: &str) -> String {
        format!("{} {}", self.command(verb), quoted(node))
    }
}
