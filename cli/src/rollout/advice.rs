//! What a person can do about a rollout that waits or has stopped.

use drydock_client::nodemaintenance::RESTORED_ANNOTATION;
use drydock_client::noderollout::{
    BlockedReason, GateTime, NodeReason, NodeRollout, Phase, RolloutNode, Until,
};
use drydock_drain::explain::{Advice, does, patch, says};
use drydock_drain::hints::{CONTROLLER_DOWN, DOCTOR, hint};
use drydock_drain::rollout::is_retried;
use drydock_machinery::rollout::max_unavailable;
use serde::Serialize;
use serde_json::json;

use super::progress::{Progress, State};
use crate::same_cluster::SameCluster;
use crate::terminal::{printable, quoted};

const RESOURCE: &str = "noderollouts.coordination.k8s.io";
/// How many nodes of a phase get advice of their own.
const MOST_NODES: usize = 3;

/// What `explain` and the web page show.
#[derive(Serialize)]
pub(crate) struct Explained {
    #[serde(flatten)]
    pub(crate) progress: Progress,
    pub(crate) advice: Vec<Advice>,
}

impl Explained {
    pub(crate) fn new(
        rollout: &NodeRollout,
        progress: Progress,
        next: Option<&str>,
        same_cluster: &SameCluster,
    ) -> Self {
        let mut advice = advise(rollout, &progress, next);
        for command in advice.iter_mut().flat_map(|one| &mut one.command) {
            *command = printable(&same_cluster.command(command));
        }
        Self { progress, advice }
    }
}

/// `next` is the pending node whose turn it is, if that is known.
pub(crate) fn advise(rollout: &NodeRollout, progress: &Progress, next: Option<&str>) -> Vec<Advice> {
    let adviser = Adviser {
        rollout,
        progress,
        next,
    };
    let reason = progress.blocked.as_ref().map(|blocked| blocked.reason.as_str());
    if let Some(CONTROLLER_DOWN) = reason {
        let found = hint(CONTROLLER_DOWN, &progress.name);
        return Vec::from_iter(found.map(|(text, command)| Advice { text, command }));
    }
    let mut advice = Vec::new();
    if progress.state != State::Canceling {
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
            .filter_map(look_at),
    );
    advice
}

/// Where to find the cause that a node's entry names.
fn look_at(node: &RolloutNode) -> Option<Advice> {
    let (text, command) = match NodeReason::from(node.reason.as_str()) {
        NodeReason::DrainTimeout => ("See what blocks a drain of", "kubectl drydock preflight "),
        NodeReason::DaemonSetNotReady => (
            "See the pods on",
            "kubectl get pods -A --field-selector spec.nodeName=",
        ),
        NodeReason::NodeNotReady | NodeReason::ActionTimeout | NodeReason::ReturnTimeout => {
            ("See the state of", "kubectl get node -o wide ")
        }
        _ => return None,
    };
    Some(does(
        format!("{text} {}:", node.name),
        format!("{command}{}", quoted(&node.name)),
    ))
}

struct Adviser<'a> {
    rollout: &'a NodeRollout,
    progress: &'a Progress,
    next: Option<&'a str>,
}

impl Adviser<'_> {
    fn blocked(&self, reason: &BlockedReason) -> Vec<Advice> {
        let (spec, name) = (&self.rollout.spec, &self.progress.name);
        let mut advice = match reason {
            BlockedReason::Paused => return vec![does("Continue:", self.command("resume"))],
            BlockedReason::Window => {
                return vec![
                    says("Wait: it continues when the next window opens."),
                    self.patch(
                        "Or, to start nodes at any time, remove the windows:",
                        &json!({"windows": null}),
                    ),
                ];
            }
            BlockedReason::Limit => return self.limit(),
            BlockedReason::NodeFailed => return Vec::new(),
            BlockedReason::JobTemplate => return self.job_template(),
            BlockedReason::Restored => {
                return vec![
                    does(
                        "It was restored from a backup. Confirm that it may take its nodes again:",
                        format!("kubectl annotate {RESOURCE} {name} {RESTORED_ANNOTATION}-"),
                    ),
                    does("Or end it:", self.command("cancel")),
                ];
            }
            BlockedReason::NoNodeSelected => {
                return vec![
                    does(
                        "Compare its selector with the labels of the nodes:",
                        "kubectl get nodes --show-labels",
                    ),
                    does(
                        "A selector cannot change. To start again with another:",
                        self.command("cancel"),
                    ),
                ];
            }
            BlockedReason::Other(word) if word == NodeReason::MaintenanceRejected.as_str() => {
                return vec![says(
                    "Change the admission policy, webhook or permission that the message names. The controller tries again.",
                )];
            }
            BlockedReason::ReadFailed => {
                return vec![does("Check the controller and its permissions:", DOCTOR)];
            }
            BlockedReason::Gate => {
                let after: Vec<_> = spec
                    .gates
                    .iter()
                    .filter(|gate| gate.when == GateTime::After)
                    .collect();
                vec![
                    does(
                        "A node starts as soon as it passes the Before gates. See them:",
                        format!("kubectl get {RESOURCE} {name} -o 'jsonpath={{.spec.gates}}'"),
                    ),
                    self.patch("If they are not needed, remove them:", &json!({"gates": after})),
                ]
            }
            BlockedReason::OtherMaintenance => vec![does(
                "A node starts when its other maintenance has ended. See the maintenances:",
                "kubectl drydock status",
            )],
            BlockedReason::NoAgent => vec![does(
                "Install the node agent with the chart values nodeAgent.enabled and nodeAgent.reboot.enabled. See where it runs:",
                "kubectl get pods -A -l app.kubernetes.io/name=drydock-node-agent -o wide",
            )],
            BlockedReason::OwnStore => vec![says(
                "Move Drydock's store to another node by a backup and a restore: see docs/operations/backup-restore.md.",
            )],
            _ => return self.draining(),
        };
        advice.extend(self.next.map(|node| {
            does(
                format!("Or continue without {node}{}:", self.how_long()),
                self.on_node("skip", node),
            )
        }));
        advice
    }

    fn limit(&self) -> Vec<Advice> {
        let total = usize::try_from(self.progress.counts.total).unwrap_or_default();
        let limit = max_unavailable(self.rollout.spec.max_unavailable.as_ref(), total).unwrap_or(1);
        vec![
            does(
                "Nodes that are not ready, cordoned or in a maintenance count as unavailable. Return them to service, or skip them:",
                "kubectl get nodes",
            ),
            self.patch(
                "Or allow one more; control-plane nodes still go one at a time:",
                &json!({"maxUnavailable": limit.saturating_add(1)}),
            ),
        ]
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
        vec![
            does(
                "The CronJob must exist and be suspended, and its namespace must be in the chart value rollouts.jobNamespaces. See it:",
                format!("kubectl get {cron_job}"),
            ),
            does(
                "If its job template has changed, change it back, or end this rollout and start another:",
                self.command("cancel"),
            ),
        ]
    }

    fn draining(&self) -> Vec<Advice> {
        let mut nodes: Vec<&RolloutNode> = self.progress.in_phase(Phase::Draining).collect();
        nodes.retain(|node| !node.reason.is_empty());
        if nodes.is_empty() {
            return vec![does("The cause is not in a drain. Check the controller:", DOCTOR)];
        }
        let explain = |node: &RolloutNode| {
            does(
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
            .filter(|node| !is_retried(self.rollout, node))
            .take(MOST_NODES)
        {
            let name = &node.name;
            advice.extend(self.logs(node).or_else(|| look_at(node)));
            advice.push(does(
                format!("Fix the cause, then drain {name} again and repeat its action:"),
                self.on_node("retry", name),
            ));
            advice.push(does(
                format!("Or leave {name} as it is{}, and continue:", self.how_long()),
                self.on_node("skip", name),
            ));
        }
        advice
    }

    fn acting(&self, node: &RolloutNode) -> Option<Advice> {
        let name = &node.name;
        let Some(external) = &self.rollout.spec.action.external else {
            return self.logs(node);
        };
        match external.until {
            Until::Completed => Some(does(
                format!(
                    "{name} is drained, and waits for your work or for rollout start --exec. When your work is done:"
                ),
                format!("kubectl drydock complete nm/{}", quoted(&node.maintenance)),
            )),
            Until::Rebooted => Some(says(format!(
                "{name} is drained, and waits for you or another program to reboot it."
            ))),
            Until::Deleted => Some(says(format!(
                "{name} is drained, and waits for you or another program to delete its Node."
            ))),
            Until::Drained | Until::Recovered | Until::Other(_) => None,
        }
    }

    fn logs(&self, node: &RolloutNode) -> Option<Advice> {
        let job = self
            .rollout
            .spec
            .action
            .job
            .as_ref()
            .filter(|_| !node.job.is_empty())?;
        Some(does(
            format!("See the output of the Job on {}:", node.name),
            format!(
                "kubectl logs job/{} -n {}",
                quoted(&node.job),
                quoted(&job.namespace)
            ),
        ))
    }

    /// How long a skip lasts, where that could surprise.
    fn how_long(&self) -> &'static str {
        if self.rollout.spec.continuous == Some(true) {
            " until you remove it from spec.skippedNodes"
        } else {
            ""
        }
    }

    fn command(&self, verb: &str) -> String {
        format!("kubectl drydock rollout {verb} {}", self.progress.name)
    }

    fn on_node(&self, verb: &str, node: &str) -> String {
        format!("{} {}", self.command(verb), quoted(node))
    }

    fn patch(&self, text: &str, spec: &serde_json::Value) -> Advice {
        patch(
            text,
            &format!("{RESOURCE} {}", self.progress.name),
            &self.rollout.metadata,
            spec,
        )
    }
}
