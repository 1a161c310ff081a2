//! The advice of `kubectl drydock explain` for a pod that has not left its node: sentences and commands for each blocking reason.
//!
//! When you add advice: its command must run as printed, and must not make a change that a tool, such as Helm, would revert. Its
//! sentence must not quote free text that users wrote. If waiting is an alternative, mark a step that removes a protection or
//! data as [risky](Advice::risky).
//!
//! A *request* is an EvictionRequest. A *surge* starts a pod's replacement before the eviction. A *hook* is an EvictionHook, and
//! its *slots* limit how many pods it handles at a time. The *bridge* is our eviction webhook.

mod protected;

use drydock_client::evictionhook::NAME_LABEL;
use drydock_client::evictionrequest::RESTORED_ANNOTATION;
use drydock_client::nodemaintenance::NodeMaintenance;
use drydock_client::reason::Reason;
use drydock_drain::pods::{self, CordonBypass, pod_fields};
use drydock_drain::surge::Detachment;
use drydock_drain::surge::ReplicaSetOwner;
use drydock_drain::text::hints::{CONTROLLER_DOWN, hint};
use drydock_drain::text::shell;
use drydock_drain::text::times::until;
use drydock_drain::{budgets, phrases};
use serde_json::{Value, json};

use super::replacement::{awaited_pod, for_changed_spec, retry_now};
use super::steps::{Advice, LONG_WAIT, patch, text_only, with_command, with_undo};
use super::{
    Explanation, Facts, PodEvictionState, blocker, budget, hooks, last_reason_to_leave_last, limit, order,
    sentences as text, victims,
};
use crate::missing_nodes::MissingNodes;
use crate::readiness;
use crate::workloads::owner;

const GET_ADMISSION: &str =
    "kubectl get validatingwebhookconfigurations,mutatingwebhookconfigurations,validatingadmissionpolicies";
const GET_READINESS: &str = "kubectl get --raw '/readyz?verbose'";
const GET_RULES: &str = "kubectl get evictioninterceptors -o wide";
const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service=nodeshutdown:NoExecute";

/// What a person can do about the pod.
pub(super) fn advice(facts: &Facts<'_>, explanation: &Explanation) -> Vec<Advice> {
    if matches!(
        explanation.state,
        PodEvictionState::NotRequested | PodEvictionState::LeftAlone
    ) && let Some(steps) = victims::advice(facts)
    {
        return steps;
    }
    let case = PodAdviser { facts, explanation };
    let Some(blocked) = &explanation.blocked else {
        return case
            .while_awaiting_drainer()
            .unwrap_or_else(|| case.without_blocker());
    };
    match Reason::parse(&blocked.reason) {
        _ if explanation.state == PodEvictionState::LeftAlone && blocker(facts).is_none() => {
            vec![text_only("Nothing to do: drains do not wait for this pod.")]
        }
        Some(reason) => case.for_reason(reason),
        None if explanation.state == PodEvictionState::Intercepted && blocked.reason != CONTROLLER_DOWN => {
            case.intercepted(case.list_interceptors(text::ASK_ABOUT_INTERCEPTOR))
        }
        None => case.about_drydock(&blocked.reason),
    }
}

pub(super) fn see_node(node: &str) -> Advice {
    with_command(
        "See the other pods on the same node:",
        format!("kubectl drydock explain node/{node}"),
    )
}

struct PodAdviser<'a> {
    facts: &'a Facts<'a>,
    explanation: &'a Explanation,
}

fn set_option(maintenance: &NodeMaintenance, text: &str, spec: &Value) -> Vec<Advice> {
    let name = maintenance.metadata.name.as_deref().unwrap_or_default();
    patch(
        text,
        &format!("nodemaintenances.coordination.k8s.io {name}"),
        &maintenance.metadata,
        &maintenance.spec,
        spec,
    )
}

impl PodAdviser<'_> {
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

    /// Returns `first`, followed by the advice to end the pod's wait by applying the patch `spec` to each NodeMaintenance that
    /// drains the node.
    fn or_patch_maintenances(&self, first: Advice, text: &str, spec: &Value) -> Vec<Advice> {
        std::iter::once(first)
            .chain(self.facts.draining().flat_map(|one| set_option(one, text, spec)))
            .collect()
    }

    /// Returns `first`, followed by the advice to skip interceptors in each NodeMaintenance that drains the node.
    ///
    /// Skipping can do harm. So if the pod waits without a known fault, that advice is omitted until the request is `LONG_WAIT`
    /// old.
    fn or_skip(&self, first: Advice) -> Vec<Advice> {
        let blocked = self.explanation.blocked.as_ref();
        let is_healthy = blocked.is_none_or(|one| {
            matches!(
                Reason::parse(&one.reason),
                Some(Reason::HookSlot | Reason::HookJob)
            )
        });
        let since = self.explanation.requested_at.or_else(|| blocked?.since);
        if is_healthy && since.is_some_and(|since| self.facts.now.duration_since(since) < LONG_WAIT) {
            return vec![first];
        }
        let mut advice = vec![first];
        if !order::protections(self.facts).is_empty() {
            advice.push(text_only(text::NOT_SKIPPED));
            advice.extend(self.declare_volumes().into_iter().chain(self.change_options()));
        }
        let skip = json!({"escalation": {"skipInterceptorsAfterSeconds": 0}});
        let waits = |one: &&NodeMaintenance| {
            let escalation = one.spec.escalation.as_ref();
            escalation.is_none_or(|steps| steps.skip_interceptors_after_seconds != Some(0))
        };
        let waiting = self.facts.draining().filter(waits);
        advice.extend(waiting.flat_map(|one| set_option(one, text::SKIP_INTERCEPTORS, &skip)));
        advice
    }

    fn or_stop_waiting(&self, first: Advice) -> Vec<Advice> {
        self.or_patch_maintenances(
            first,
            text::IGNORE_TERMINATING,
            &json!({"escalation": {"ignoreTerminatingAfterSeconds": 0}}),
        )
    }

    fn for_reason(&self, reason: Reason) -> Vec<Advice> {
        let Explanation { namespace, node, .. } = self.explanation;
        match reason {
            Reason::Budget
            | Reason::MultipleBudgets
            | Reason::BudgetNotObserved
            | Reason::BudgetNotComputable => self
                .deadlock()
                .chain(self.awaited_surge(reason))
                .chain(budget::advice(self.facts, reason))
                .collect(),
            Reason::Webhook => vec![with_command(text::ASK_ABOUT_WEBHOOK, GET_ADMISSION)],
            Reason::RequestRefused => vec![with_command(text::REQUEST_IS_REJECTED, GET_ADMISSION)],
            Reason::WriteRejected => vec![with_command(text::WRITE_IS_REJECTED, GET_ADMISSION)],
            Reason::Throttled | Reason::EvictionFailed => {
                vec![with_command(text::EVICTION_IS_RETRIED, GET_READINESS)]
            }
            Reason::NamespaceTerminating => vec![with_command(
                text::NAMESPACE_IS_DELETED,
                format!("kubectl get namespace {namespace} -o jsonpath='{{.status.conditions}}'"),
            )],
            Reason::Finalizers => self.or_stop_waiting(with_command(
                text::SEE_FINALIZERS,
                format!(
                    "kubectl get {} -o jsonpath='{{.metadata.finalizers}}'",
                    self.pod()
                ),
            )),
            Reason::StuckTerminating => self.or_stop_waiting(self.describe_pod(text::KUBELET_IS_STUCK)),
            Reason::NotDeleting => self
                .interrupted_eviction()
                .unwrap_or_else(|| vec![self.describe_pod(text::NOT_DELETED)]),
            Reason::NodeUnreachable => self.unreachable_node(),
            Reason::InterceptorSilent => self.intercepted(self.list_interceptors(text::REPAIR_INTERCEPTOR)),
            Reason::InterceptorAnnotation => vec![self.list_interceptors(text::CORRECT_ANNOTATION)],
            Reason::InterceptorRule => vec![with_command(text::REPAIR_RULE, GET_RULES)],
            Reason::ReplacementUnschedulable if let Some(advice) = for_changed_spec(self.explanation) => {
                self.intercepted(advice)
            }
            Reason::ReplacementUnschedulable => {
                let mut advice = self.replacement(text::ADD_CAPACITY);
                advice.splice(1..1, retry_now(self.facts));
                advice
            }
            Reason::ReplacementNotReady => self.replacement("Find out why the replacement is not ready."),
            Reason::StaticPod => vec![text_only(format!(
                "To stop this static pod, move its manifest out of the kubelet's directory on {node}, often \
                 /etc/kubernetes/manifests. The pod may be part of the control plane, and nothing replaces it until \
                 you move the file back."
            ))],
            Reason::DaemonSetPod => vec![text_only(text::ONLY_BY_DRAIN), see_node(node)],
            Reason::ClockSkew => vec![text_only(text::COMPARE_CLOCKS)],
            Reason::Restored if self.explanation.request.is_some() => self.restored(),
            Reason::Restored | Reason::Released | Reason::OwnPod | Reason::OwnPodWaiting => {
                self.about_drydock(reason.as_str())
            }
            Reason::RequestObstructed => self.obstructed(),
            Reason::ComesBack => self
                .for_returning_pod()
                .unwrap_or_else(|| vec![text_only(text::CORRECT_TEMPLATE)]),
            Reason::NoNodeSelected => self.no_node_selected(),
            Reason::VolumeAttached => self.attached_volumes(),
            Reason::UnmanagedPod | Reason::EmptyDirPod => self.for_protected_pod(),
            Reason::LoadBalancer => vec![text_only(text::AWAIT_LOAD_BALANCERS)],
            Reason::HookSlot | Reason::HookFailed => self.for_hooks(),
            Reason::HookJobPending => self.intercepted(with_command(
                text::ADD_CAPACITY_FOR_JOB,
                format!("kubectl describe jobs -n {namespace} -l {NAME_LABEL}"),
            )),
            Reason::HookJob => self.hook_job(),
            Reason::BusyPod => self.busy(),
            Reason::PodGroup => vec![with_command(
                "If another pod of the same PodGroup cannot be evicted, unblock that pod first. See the pods:",
                format!("kubectl get pods -n {namespace} -o wide"),
            )],
            Reason::CancellationForbidden => vec![self.list_interceptors(text::AWAIT_CANCELLATION)],
        }
    }

    /// The advice while Drydock waits for the drainer, such as `kubectl drain`, to retry the eviction that the bridge has rejected.
    fn while_awaiting_drainer(&self) -> Option<Vec<Advice>> {
        self.explanation.awaits_caller.then(|| {
            if self.explanation.stays_because.is_some() {
                // Do not offer an eviction: this pod is meant to be the last to leave its node. Requesting its eviction would end
                // that wait and take the workload down early.
                return vec![
                    text_only(text::AWAIT_OTHER_PODS),
                    see_node(&self.explanation.node),
                ];
            }
            if last_reason_to_leave_last(self.facts).is_some() {
                return vec![text_only(text::DRAIN_AGAIN)];
            }
            vec![
                text_only(text::AWAIT_CALLER),
                self.evict(text::EVICT_UNPREPARED).risky(),
            ]
        })
    }

    fn describe_pod(&self, text: &str) -> Advice {
        with_command(text, format!("kubectl describe {}", self.pod()))
    }

    fn unreachable_node(&self) -> Vec<Advice> {
        let node = &self.explanation.node;
        let mut advice = self.or_stop_waiting(with_command(
            "See the node:",
            format!("kubectl describe node {node}"),
        ));
        advice.extend(with_undo(
            text::TAINT_DEAD_NODE,
            format!("kubectl taint node {node} {OUT_OF_SERVICE} --overwrite"),
            format!("kubectl taint node {node} {OUT_OF_SERVICE}-"),
        ));
        advice
    }

    fn restored(&self) -> Vec<Advice> {
        let request = self.request();
        vec![
            with_command(
                "To keep the pod, delete its EvictionRequest:",
                format!("kubectl delete {request}"),
            ),
            with_command(
                "Or confirm that the pod is still to be evicted, which cannot be undone:",
                format!("kubectl annotate {request} {RESTORED_ANNOTATION}-"),
            )
            .risky(),
        ]
    }

    fn obstructed(&self) -> Vec<Advice> {
        let Some(request) = self.facts.request else {
            let command = format!("kubectl get evictionrequests -n {}", self.explanation.namespace);
            return vec![with_command(text::REMOVE_OBSTRUCTION, command)];
        };
        let look = with_command(
            "See the EvictionRequest that is in the way:",
            format!("kubectl get {} -o yaml", self.request()),
        );
        // A drain that skips interceptors replaces a canceled request, such as one that was canceled because its pod has too many
        // interceptors. So offer to skip them.
        let is_replaceable = self.explanation.state == PodEvictionState::Canceled
            && request.metadata.deletion_timestamp.is_none()
            && !request.is_cancellation_forbidden();
        if is_replaceable
            && request
                .spec
                .deadline()
                .is_none_or(|deadline| self.facts.now < deadline)
        {
            return self.or_skip(look);
        }
        vec![look]
    }

    fn no_node_selected(&self) -> Vec<Advice> {
        if let Some(missing) = self.facts.draining().find_map(MissingNodes::of) {
            return vec![missing.into_hint().into()];
        }
        vec![
            with_command(
                "Compare the maintenance's node selector with the nodes' labels:",
                "kubectl get nodes --show-labels",
            ),
            with_command(
                "The maintenance will drain any node that matches later. If you do not want that, cancel the maintenance:",
                format!("kubectl drydock cancel {}", self.maintenance()),
            ),
        ]
    }

    fn attached_volumes(&self) -> Vec<Advice> {
        let node = &self.explanation.node;
        let text = format!(
            "The CSI driver has not detached the volumes of node {node} yet. See which volumes are attached:"
        );
        self.or_patch_maintenances(
            with_command(text, "kubectl get volumeattachments"),
            "Or stop waiting for the volumes. If the node is shut down before they are detached, the pods that use \
             them may be unable to start on another node for minutes:",
            &json!({"volumeDetachTimeoutSeconds": 0}),
        )
    }

    fn hook_job(&self) -> Vec<Advice> {
        let Explanation { pod, namespace, .. } = self.explanation;
        let log = format!("kubectl logs {pod} -n {namespace}");
        if hooks::runs_job_of_pod(self.facts) {
            return self.or_skip(with_command(text::AWAIT_HOOK_JOB, log));
        }
        let mut advice = self.or_skip(with_command(text::JOB_WITHOUT_HOOK, log));
        advice.insert(1, self.evict(text::EVICT_BUSY).risky());
        advice
    }

    fn busy(&self) -> Vec<Advice> {
        let left = order::wait(self.facts).and_then(|wait| until(wait.until()?, self.facts.now));
        let left = left.map_or_default(|left| {
            format!(" If the pod is still busy, its eviction is requested in {left}.")
        });
        let mut advice = self.or_patch_maintenances(
            self.evict(text::EVICT_BUSY).risky(),
            "Or stop waiting for all busy pods of the drain, and lose their work for good:",
            &json!({"busyPodTimeoutSeconds": 0}),
        );
        advice.insert(
            0,
            text_only(format!("Wait for the pod to finish its work.{left}")),
        );
        advice
    }

    fn for_hooks(&self) -> Vec<Advice> {
        let all = || {
            with_command(
                "See the hooks:",
                format!("kubectl get evictionhooks -n {}", self.explanation.namespace),
            )
        };
        self.for_active_hook(
            self.describe_awaited_pod()
                .or_else(|| hooks::first_diagnostic_step(self.facts))
                .unwrap_or_else(all),
        )
    }

    /// The advice for a pod that waits for a hook or another interceptor. If a hook fails for a pod that has a failing container,
    /// advice about that pod comes first, since that pod is the likely cause.
    fn for_active_hook(&self, look: Advice) -> Vec<Advice> {
        let mut advice = hooks::broken_pod(self.facts).unwrap_or_default();
        advice.extend(self.intercepted(look));
        advice
    }

    /// The advice to describe another pod, if the blocker's message says that the hook waits for that pod to be ready.
    fn describe_awaited_pod(&self) -> Option<Advice> {
        let blocked = self.explanation.blocked.as_ref()?;
        let pod = awaited_pod(self.facts.pod?, blocked, &self.facts.related.neighbours)?;
        let name = pod_fields::name(pod);
        phrases::says_not_ready(&blocked.message, name).then(|| {
            with_command(
                format!("The hook waits for {name} to be ready. See that pod:"),
                format!("kubectl describe pod {name} -n {}", self.explanation.namespace),
            )
        })
    }

    fn interrupted_eviction(&self) -> Option<Vec<Advice>> {
        let selecting = budgets::of_pod(self.facts.pod?, self.facts.budgets);
        budget::interrupted_eviction(self.facts, selecting.first()?)
    }

    /// The advice for a pod without a known blocker.
    fn without_blocker(&self) -> Vec<Advice> {
        match self.explanation.state {
            PodEvictionState::NotRequested | PodEvictionState::Canceled if self.awaits_drain() => {
                let why = order::protected_neighbour(self.facts)
                    .map_or_default(|pod| format!(": no eviction starts on this node while {pod} blocks the drain"));
                let first = with_command(
                    format!("The drain has not requested this pod's eviction yet{why}. See what the drain is waiting for:"),
                    format!("kubectl drydock explain nm/{}", self.maintenance()),
                );
                std::iter::once(first)
                    .chain(self.deadlock())
                    .chain(self.change_options())
                    .collect()
            }
            PodEvictionState::Canceled => vec![self.evict("If the pod still has to be evicted, request its eviction again:")],
            PodEvictionState::Intercepted => {
                self.for_active_hook(hooks::first_diagnostic_step(self.facts).unwrap_or_else(|| text_only("Wait for the active step of the eviction.")))
            }
            PodEvictionState::Evicting if self.is_postponed() => self.or_skip(text_only(
                "Wait: Drydock has postponed the eviction. The message of the eviction step says what Drydock is \
                 waiting for.",
            )),
            PodEvictionState::Pending | PodEvictionState::Evicting => {
                vec![text_only("Wait: the controller is about to act on the request.")]
            }
            PodEvictionState::Terminating => self.terminating(),
            PodEvictionState::NotRequested | PodEvictionState::Evicted | PodEvictionState::LeftAlone => Vec::new(),
        }
    }

    fn terminating(&self) -> Vec<Advice> {
        let Facts { pod, now, .. } = *self.facts;
        if pod.is_some_and(|pod| readiness::is_stuck_terminating(pod, now)) {
            return self.for_reason(Reason::StuckTerminating);
        }
        let end = pod.and_then(|pod| pod.metadata.deletion_timestamp.as_ref());
        vec![match end.and_then(|end| until(end.0, now)) {
            Some(left) => text_only(format!("Wait: the pod's grace period ends in {left}.")),
            None => {
                text_only("Wait: the pod's grace period has just ended, and the kubelet is removing the pod.")
            }
        }]
    }

    /// Whether a NodeMaintenance drains the pod's node, and waits for the pod or lists it as a blocker.
    fn awaits_drain(&self) -> bool {
        self.facts.draining().next().is_some() && self.facts.concerns_drain()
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
        let unknown =
            || text_only("This version of the plugin does not know that reason. Update the plugin.");
        vec![hint(reason, self.maintenance()).map_or_else(unknown, Advice::from)]
    }

    fn evict(&self, text: &str) -> Advice {
        with_command(
            text,
            format!(
                "kubectl drydock evict {} -n {}",
                self.explanation.pod, self.explanation.namespace
            ),
        )
    }

    fn list_interceptors(&self, text: &str) -> Advice {
        with_command(
            text,
            format!(
                "kubectl drydock interceptors {} -n {} -o wide",
                self.explanation.pod, self.explanation.namespace
            ),
        )
    }

    fn deadlock(&self) -> impl Iterator<Item = Advice> {
        self.facts.draining().filter_map(|maintenance| {
            let text = format!(
                "The drain plan evicts {} only after other pods, which PDBs block. If those pods are in turn waiting \
                 for that pod, as storage waits for the pods that use it, the drain is in a deadlock. You can start \
                 the plan's next step early, but the blocked pods may still need the pods that this step evicts:",
                pod_fields::full_name(order::pod_in_possible_deadlock(self.facts, maintenance)?)
            );
            Some(set_option(maintenance, &text, &json!({"entryTimeoutSeconds": 5})))
        }).flatten()
    }

    fn intercepted(&self, first: Advice) -> Vec<Advice> {
        let mut advice = self.or_skip(first);
        advice.splice(1..1, limit::advice(self.facts, self.explanation));
        advice
    }

    /// The advice for a pod that a PDB blocks while the pod's surge is still in progress.
    fn awaited_surge(&self, reason: Reason) -> Vec<Advice> {
        let is_intercepted = self.explanation.state == PodEvictionState::Intercepted;
        // With any other reason, the PDB's numbers are not what rejects the eviction.
        if !is_intercepted || !budget::has_tried_surge(self.facts) || reason != Reason::Budget {
            return Vec::new();
        }
        if let Some(why) = budget::why_no_surge_opens(self.facts) {
            return vec![text_only(format!("No surge can open this PDB: {why}."))];
        }
        if let Some(advice) = for_changed_spec(self.explanation) {
            return vec![advice];
        }
        let look = self.describe_pod(
            "The PDB will allow the eviction once an extra pod is ready (a surge). Remove the obstacle that the \
             blocker's message names. See the pod's events:",
        );
        std::iter::once(look).chain(retry_now(self.facts)).collect()
    }

    fn is_postponed(&self) -> bool {
        let mut statuses = self.facts.request.iter().flat_map(|request| &request.status);
        statuses.any(drydock_drain::interceptors::is_postponed)
    }

    fn replacement(&self, text: &str) -> Vec<Advice> {
        self.intercepted(with_command(
            format!(
                "{text} Drydock waits for the replacement only for a limited time. After that, only a PDB \
                protects this pod. See the details:"
            ),
            self.see_replacement(),
        ))
    }

    /// The command that shows the pod's unready replacement. If no such replacement is known, the command shows the pod's
    /// ReplicaSet. If the surge has not detached the pod from its ReplicaSet, the command lists the namespace's pods.
    fn see_replacement(&self) -> String {
        let namespace = &self.explanation.namespace;
        let Some(detachment) = self.facts.pod.and_then(|pod| Detachment::of(&pod.metadata)) else {
            return format!("kubectl get pods -n {namespace} -o wide");
        };
        let waiting = self.facts.pod.zip(self.explanation.blocked.as_ref());
        let replacement =
            waiting.and_then(|(pod, blocked)| awaited_pod(pod, blocked, &self.facts.related.neighbours));
        match replacement {
            Some(pod) => format!("kubectl describe pod {} -n {namespace}", pod_fields::name(pod)),
            None => format!(
                "kubectl describe {}",
                shell::object("replicaset", &detachment.replica_set, namespace)
            ),
        }
    }

    fn for_returning_pod(&self) -> Option<Vec<Advice>> {
        let pod = self.facts.pod?;
        let (workload, why) = (
            self.facts.related.workloads.of(pod)?,
            pod_fields::cordon_bypass(pod)?,
        );
        let text = format!("{} recreates the pod on this node: {why}.", workload.name);
        if let Some(owner) = owner(&workload.metadata) {
            return Some(vec![text_only(format!(
                "{text} {owner} manages it, so remove that setting there."
            ))]);
        }
        let mut steps = Vec::new();
        if why == CordonBypass::NamesNode {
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
            // The `test` operation makes the patch fail if the template's toleration differs from the pod's.
            let path = format!("/spec/template/spec/tolerations/{index}");
            steps.extend([
                json!({"op": "test", "path": path, "value": toleration}),
                json!({"op": "remove", "path": path}),
            ]);
        }
        let object = format!("{} -n {}", workload.name, self.explanation.namespace);
        let undo = match workload.deployment.as_ref().map(|one| one.kind) {
            Some(ReplicaSetOwner::Rollout) => {
                format!(
                    "kubectl argo rollouts undo {}",
                    object.trim_start_matches("rollout/")
                )
            }
            Some(ReplicaSetOwner::Deployment) | None => format!("kubectl rollout undo {object}"),
        };
        Some(with_undo(
            format!(
                "{text} Remove that setting from the pod template. The change replaces all pods of the workload. The \
                 new pods need room on another node, and local data stays behind:"
            ),
            format!(
                "kubectl patch {object} --type=json -p {}",
                shell::quoted(&json!(steps).to_string())
            ),
            undo,
        ))
    }
}
