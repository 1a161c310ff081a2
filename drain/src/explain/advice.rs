//! What a person can do about a pod that does not leave, as sentences and commands. One arm per reason.
//!
//! Commands run as printed, and change no object that somebody else would change back. Sentences repeat no free text
//! of users.

use drydock_client::evictionhook::NAME_LABEL;
use drydock_client::evictionrequest::RESTORED_ANNOTATION;
use drydock_client::nodemaintenance::NodeMaintenance;
use drydock_client::reason::Reason;
use serde_json::{Value, json};

use super::steps::{Advice, does, patch, says};
use super::{Explanation, Facts, State, TurnState, blocker, budget, hooks, order, victims};
use crate::hints::hint;
use crate::pods::{self, ComesBack};
use crate::surge::Release;
use crate::times::until;
use crate::workloads::owner;
use crate::{budgets, pod_fields, shell};

/// What a person can do about the pod.
pub(super) fn advice(facts: &Facts<'_>, explanation: &Explanation) -> Vec<Advice> {
    if matches!(explanation.state, State::NotRequested | State::LeftAlone)
        && let Some(steps) = victims::advice(facts)
    {
        return steps;
    }
    let case = Case { facts, explanation };
    let Some(blocked) = &explanation.blocked else {
        return case.unblocked();
    };
    match Reason::parse(&blocked.reason) {
        _ if explanation.state == State::LeftAlone && blocker(facts).is_none() => {
            vec![says("Nothing to do: drains do not wait for it.")]
        }
        Some(reason) => case.for_reason(reason),
        None => case.about_drydock(&blocked.reason),
    }
}

struct Case<'a> {
    facts: &'a Facts<'a>,
    explanation: &'a Explanation,
}

fn set_option(maintenance: &NodeMaintenance, text: &str, spec: &Value) -> Advice {
    let name = maintenance.metadata.name.as_deref().unwrap_or_default();
    patch(
        text,
        &format!("nodemaintenances.coordination.k8s.io {name}"),
        &maintenance.metadata,
        spec,
    )
}

impl Case<'_> {
    fn pod(&self) -> String {
        shell::object("pod", &self.explanation.pod, &self.explanation.namespace)
    }

    fn request(&self) -> String {
        let name = self.explanation.request.as_deref().unwrap_or_default();
        shell::object(
            "evictionrequests.coordination.k8s.io",
            name,
            &self.explanation.namespace,
        )
    }

    /// The step, and the option that ends the wait in each drain of the node.
    fn or_option(&self, first: Advice, text: &str, spec: &Value) -> Vec<Advice> {
        std::iter::once(first)
            .chain(self.facts.draining().map(|one| set_option(one, text, spec)))
            .collect()
    }

    fn or_skip(&self, first: Advice) -> Vec<Advice> {
        self.or_option(
            first,
            "Or skip the interceptors of all pods of the drain, at the risk of downtime or lost data (needs drydock-node-admin):",
            &json!({"escalation": {"skipInterceptorsAfterSeconds": 0}}),
        )
    }

    fn or_stop_waiting(&self, first: Advice) -> Vec<Advice> {
        self.or_option(
            first,
            "Or stop waiting for pods past their grace period, which may still run (needs drydock-node-admin):",
            &json!({"escalation": {"ignoreTerminatingAfterSeconds": 0}}),
        )
    }

    fn for_reason(&self, reason: Reason) -> Vec<Advice> {
        let (pod, namespace, node) = (self.pod(), &self.explanation.namespace, &self.explanation.node);
        match reason {
            Reason::Budget | Reason::MultipleBudgets | Reason::BudgetNotObserved | Reason::BudgetNotComputable => {
                self.deadlock().chain(budget::advice(self.facts, reason)).collect()
            }
            Reason::Webhook => vec![does("Ask who runs the webhook or policy, or see its rules:", "kubectl get validatingwebhookconfigurations,mutatingwebhookconfigurations,validatingadmissionpolicies")],
            Reason::Throttled | Reason::EvictionFailed => vec![does("The eviction is retried. If it keeps failing, check kube-apiserver:", "kubectl get --raw '/readyz?verbose'")],
            Reason::NamespaceTerminating => vec![does(
                "Its namespace is being deleted, and its pods with it. See what that waits for:",
                format!("kubectl get namespace {namespace} -o jsonpath='{{.status.conditions}}'"),
            )],
            Reason::Finalizers => self.or_stop_waiting(does(
                "See the finalizers, and why their controllers do not remove them:",
                format!("kubectl get {pod} -o jsonpath='{{.metadata.finalizers}}'"),
            )),
            Reason::StuckTerminating => self.or_stop_waiting(does("The kubelet cannot stop a container or unmount a volume. See the pod's events:", format!("kubectl describe {pod}"))),
            Reason::NotDeleting => self.interrupted().unwrap_or_else(|| vec![does("The eviction was accepted and the pod was not deleted. See its events:", format!("kubectl describe {pod}"))]),
            Reason::NodeUnreachable => {
                let mut advice = self.or_stop_waiting(does("See the node:", format!("kubectl describe node {node}")));
                advice.push(does(
                    "Only if the machine is off for good, release its pods and volumes:",
                    format!("kubectl taint node {node} node.kubernetes.io/out-of-service=nodeshutdown:NoExecute --overwrite"),
                ));
                advice
            }
            Reason::InterceptorSilent => self.intercepted(self.sources("Start or repair the program of the active interceptor. What declares it:")),
            Reason::InterceptorAnnotation => vec![self.sources("Correct the annotation on the pod, and in its workload's template. Then check how it is read:")],
            Reason::InterceptorRule => vec![does(
                "Repair the rule, or delete it: while it is unknown whether it has an interceptor for the pod, the pod stays:",
                "kubectl get evictioninterceptors -o wide",
            )],
            Reason::ReplacementUnschedulable => self.replacement("Make room for the replacement: add or return a node, or raise the quota."),
            Reason::ReplacementNotReady => self.replacement("Find out why the replacement is not ready."),
            Reason::StaticPod => vec![says(format!("To end it, take its manifest off the node {node} (often /etc/kubernetes/manifests)."))],
            Reason::DaemonSetPod => vec![does(
                "Only a drain of its node evicts it, after the other pods, and not if it tolerates the drain taint. See the node:",
                format!("kubectl drydock explain node/{node}"),
            )],
            Reason::ClockSkew => vec![says(
                "Compare the clocks of the machines that run drydock-apiserver and drydock-controller: they differ by more than 10 s.",
            )],
            Reason::Restored if self.explanation.request.is_some() => vec![
                does("Confirm that the pod is still to be evicted:", format!("kubectl annotate {} {RESTORED_ANNOTATION}-", self.request())),
                does("Or keep the pod:", format!("kubectl delete {}", self.request())),
            ],
            Reason::Restored | Reason::Released | Reason::OwnPod | Reason::OwnPodWaiting => self.about_drydock(reason.as_str()),
            Reason::RequestObstructed if self.explanation.request.is_some() => vec![does("See the request:", format!("kubectl get {} -o yaml", self.request()))],
            Reason::RequestObstructed => vec![does("Delete the request that is in the way, or remove its finalizer:", format!("kubectl get evictionrequests -n {namespace}"))],
            Reason::RequestRefused => vec![does(
                "The request cannot be created. Look for the admission webhook or policy that the message names:",
                "kubectl get validatingwebhookconfigurations,mutatingwebhookconfigurations,validatingadmissionpolicies",
            )],
            Reason::ComesBack => vec![self.comes_back().unwrap_or_else(|| says("Remove nodeName, or the toleration of the cordon, from the template of that workload."))],
            Reason::NoNodeSelected => vec![
                does("Compare the selector with the nodes' labels:", "kubectl get nodes --show-labels"),
                does("It drains every node that comes to match. If that is not meant:", format!("kubectl drydock cancel {}", self.maintenance())),
            ],
            Reason::VolumeAttached => self.or_option(
                does(format!("The CSI driver has not detached the volumes of node {node} yet:"), "kubectl get volumeattachments"),
                "Or stop waiting for them:",
                &json!({"volumeDetachTimeoutSeconds": 0}),
            ),
            Reason::UnmanagedPod | Reason::EmptyDirPod => std::iter::once(self.evict("Save its data, then evict this pod:")).chain(self.consent()).collect(),
            Reason::LoadBalancer => vec![says("Wait: the node counts as drained when spec.loadBalancers.delaySeconds has passed.")],
            Reason::HookSlot | Reason::HookFailed => self.hooked(),
            Reason::HookJobPending => self.intercepted(does(
                "Make room for the pod of the hook's Job, or correct its CronJob. See the Jobs of hooks:",
                format!("kubectl describe jobs -n {namespace} -l {NAME_LABEL}"),
            )),
            Reason::HookJob => self.or_skip(does("Wait: the Job ends, at the latest at its hook's timeout. See its log:", format!("kubectl logs {} -n {namespace}", self.explanation.pod))),
            Reason::BusyPod => self.busy(),
            Reason::PodGroup => vec![does("Unblock the member of its group that must stay:", format!("kubectl get pods -n {namespace} -o wide"))],
            Reason::CancellationForbidden => vec![self.sources("Wait until the interceptor allows the cancellation, or the pod is gone. See who it is:")],
        }
    }

    fn busy(&self) -> Vec<Advice> {
        let left = order::wait(self.facts).and_then(|wait| until(wait.until()?, self.facts.now));
        let left = left
            .map(|left| format!(", or its eviction is requested in {left}"))
            .unwrap_or_default();
        let mut advice = self.or_option(
            self.evict("Or evict it now, and lose its work:"),
            "Or stop waiting for all busy pods of the drain:",
            &json!({"busyPodTimeoutSeconds": 0}),
        );
        advice.insert(0, says(format!("Wait: the pod finishes{left}.")));
        advice
    }

    fn hooked(&self) -> Vec<Advice> {
        let all = || {
            does(
                "See the hooks:",
                format!("kubectl get evictionhooks -n {}", self.explanation.namespace),
            )
        };
        self.intercepted(hooks::look(self.facts).unwrap_or_else(all))
    }

    fn interrupted(&self) -> Option<Vec<Advice>> {
        let selecting = budgets::of_pod(self.facts.pod?, self.facts.budgets);
        budget::interrupted(self.facts, selecting.first()?)
    }

    /// For a pod that nothing is known to block.
    fn unblocked(&self) -> Vec<Advice> {
        match self.explanation.state {
            State::NotRequested | State::Canceled
                if self.facts.draining().next().is_some() && self.facts.concerns_drain() =>
            {
                let first = does(
                    "The drain has not requested its eviction yet. See what comes before it:",
                    format!("kubectl drydock explain nm/{}", self.maintenance()),
                );
                std::iter::once(first)
                    .chain(self.deadlock())
                    .chain(self.consent())
                    .collect()
            }
            State::Canceled => vec![self.evict("Request it again, if the pod still has to be evicted:")],
            State::Intercepted => self.intercepted(
                hooks::look(self.facts).unwrap_or_else(|| says("Wait for the active interceptor.")),
            ),
            State::Pending | State::Evicting => {
                vec![says("Wait: the controller is about to act on the request.")]
            }
            State::Terminating
                if self
                    .facts
                    .pod
                    .is_some_and(|pod| pods::is_stuck_terminating(pod, self.facts.now)) =>
            {
                self.for_reason(Reason::StuckTerminating)
            }
            State::Terminating => {
                let end = self
                    .facts
                    .pod
                    .and_then(|pod| until(pod.metadata.deletion_timestamp.as_ref()?.0, self.facts.now));
                vec![end.map_or_else(
                    || says("Wait: its grace period has just ended, and the kubelet is removing it."),
                    |end| says(format!("Wait: its grace period ends in {end}.")),
                )]
            }
            State::NotRequested | State::Evicted | State::LeftAlone => Vec::new(),
        }
    }

    fn maintenance(&self) -> &str {
        let first = self
            .facts
            .draining()
            .chain(self.facts.maintenances.iter().copied())
            .find_map(|one| one.metadata.name.as_deref());
        blocker(self.facts)
            .map(|(name, _)| name)
            .or(first)
            .unwrap_or_default()
    }

    fn about_drydock(&self, reason: &str) -> Vec<Advice> {
        let unknown = || says("This plugin does not know the reason: update it.");
        vec![
            hint(reason, self.maintenance()).map_or_else(unknown, |(text, command)| Advice { text, command }),
        ]
    }

    fn evict(&self, text: &str) -> Advice {
        does(
            text,
            format!(
                "kubectl drydock evict {} -n {}",
                self.explanation.pod, self.explanation.namespace
            ),
        )
    }

    fn sources(&self, text: &str) -> Advice {
        does(
            text,
            format!(
                "kubectl drydock interceptors {} -n {} -o wide",
                self.explanation.pod, self.explanation.namespace
            ),
        )
    }

    fn consent(&self) -> impl Iterator<Item = Advice> {
        order::protections(self.facts).map(|(maintenance, protection)| {
            let text = format!(
                "{} is Block. To evict all such pods and lose their data:",
                protection.field()
            );
            set_option(maintenance, &text, &json!({protection.field(): "Evict"}))
        })
    }

    fn deadlock(&self) -> impl Iterator<Item = Advice> {
        self.facts.draining().filter_map(|maintenance| {
            let text = format!(
                "The plan takes {} only after pods that PDBs block. If those wait for it, as storage waits for its users, \
                 that is a deadlock. Let the next entry start:",
                pod_fields::full_name(order::waits_behind_budgets(self.facts, maintenance)?)
            );
            Some(set_option(maintenance, &text, &json!({"entryTimeoutSeconds": 5})))
        })
    }

    fn intercepted(&self, first: Advice) -> Vec<Advice> {
        let mut advice = self.or_skip(first);
        let active = self
            .explanation
            .turns
            .iter()
            .find(|turn| turn.state == TurnState::Active);
        let deadline = active.and_then(|turn| turn.deadline);
        if let Some(next) = deadline.and_then(|at| until(at, self.facts.now)) {
            let text = if deadline == self.facts.request.and_then(|request| request.spec.deadline()) {
                format!("It is skipped in {next}, at a requester's deadline.")
            } else {
                format!("Without a heartbeat, it is skipped in {next}.")
            };
            advice.insert(1, says(text));
        }
        advice
    }

    fn replacement(&self, text: &str) -> Vec<Advice> {
        let namespace = &self.explanation.namespace;
        let release = self.facts.pod.and_then(|pod| Release::of(&pod.metadata));
        let mut unready = self
            .facts
            .surroundings
            .neighbours
            .iter()
            .filter(|one| !pod_fields::is_ready(one));
        let command = match release.map(|release| {
            unready
                .find(|one| release.is_replacement(&one.metadata))
                .ok_or(release)
        }) {
            Some(Ok(pod)) => format!("kubectl describe pod {} -n {namespace}", pod_fields::name(pod)),
            Some(Err(release)) => format!(
                "kubectl describe replicaset {} -n {namespace}",
                release.replica_set
            ),
            None => format!("kubectl get pods -n {namespace} -o wide"),
        };
        self.or_skip(does(
            format!("{text} After the surge timeout, only a PDB protects the pod. See:"),
            command,
        ))
    }

    fn comes_back(&self) -> Option<Advice> {
        let pod = self.facts.pod?;
        let (workload, why) = (
            self.facts.surroundings.workloads.of(pod)?,
            pod_fields::comes_back(pod)?,
        );
        let text = format!("{} recreates the pod on this node: {why}.", workload.name);
        if let Some(owner) = owner(&workload.metadata) {
            return Some(says(format!("{text} {owner} manages it: remove that there.")));
        }
        let mut steps = Vec::new();
        if why == ComesBack::NamesNode {
            steps.push(json!({"op": "remove", "path": "/spec/template/spec/nodeName"}));
        }
        let tolerations = pod
            .spec
            .as_ref()?
            .tolerations
            .as_deref()
            .unwrap_or_default()
            .iter()
            .enumerate();
        for (index, toleration) in tolerations.rev().filter(|(_, one)| pods::tolerates_cordon(one)) {
            // The test fails the patch if the template differs from the pod.
            let path = format!("/spec/template/spec/tolerations/{index}");
            steps.extend([
                json!({"op": "test", "path": path, "value": toleration}),
                json!({"op": "remove", "path": path}),
            ]);
        }
        Some(does(
            format!("{text} Remove that. It starts a rollout, which needs room on another node:"),
            format!(
                "kubectl patch {} -n {} --type=json -p {}",
                workload.name,
                self.explanation.namespace,
                shell::quoted(&json!(steps).to_string())
            ),
        ))
    }
}
