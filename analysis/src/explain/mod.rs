//! Explains why a pod has not left its node: which interceptor is active and since when, what blocks the eviction, who requested
//! it, and what a person can do.
//!
//! A *request* is an EvictionRequest, and a *maintenance* a NodeMaintenance. A *drainer* is a program that calls the eviction
//! API, such as `kubectl drain`. The *bridge* is our eviction webhook, which rejects a drainer's attempts until the interceptors
//! are done. A *surge* starts a pod's replacement before the eviction.

mod advice;
mod blocked;
mod budget;
mod cancellation;
mod hook_failure;
mod hooks;
mod interceptor_progress;
mod limit;
mod neighbours;
mod no_surge;
mod opt_in;
mod order;
mod other_drainer;
mod replacement;
mod scheduling;
mod sentences;
mod steps;
mod transient;
mod victims;

use std::collections::HashMap;

use drydock_client::evictionhook::EvictionHook;
use drydock_client::evictioninterceptor::EvictionInterceptor;
use drydock_client::evictionrequest::{
    CANCELED, EVICTED, EVICTION_BRIDGE_ANNOTATION, EVICTION_BRIDGE_REQUESTER, EvictionRequest,
    EvictionRequestStatus, IMPERATIVE_EVICTION, NODE_MAINTENANCE_REQUESTER, PREEMPTION_REQUESTER,
    TAINT_REQUESTER,
};
use drydock_client::nodemaintenance::{
    Blocker, NodeMaintenance, OWN_POD, PodType, RELEASED, RESTORED, Stage,
};
use drydock_client::reason::Reason;
use drydock_drain::interceptors::HeartbeatPolicy;
use drydock_drain::node_drain::deadlines;
use drydock_drain::phrases;
use drydock_drain::pods::returned_pods::was_evicted_long_ago;
use drydock_drain::pods::{self, pod_fields};
use drydock_drain::requests::taints;
use drydock_drain::settings::Settings;
use drydock_drain::surge::Detachment;
use drydock_drain::text::times::timestamp;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Event, Namespace, Node, PersistentVolumeClaim, Pod};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use serde::Serialize;
use serde_json::Value;

pub use self::blocked::Blocked;
pub use self::cancellation::why_not_cancelable;
pub use self::hook_failure::{HookFailure, blocked_since};
pub use self::interceptor_progress::{InterceptorPhase, InterceptorProgress, is_accepted};
pub use self::neighbours::neighbour_filter;
pub(crate) use self::order::{is_drydock, why_it_stays};
pub use self::replacement::awaited_pod;
pub use self::steps::{Advice, LONG_WAIT, patch, text_only, with_command};
use crate::workloads::Workloads;

/// What is known about a pod. The pod's name comes from `pod`, or else from `request`.
#[derive(Debug, Clone, Copy)]
pub struct Facts<'a> {
    /// The pod; `None` when it is gone.
    pub pod: Option<&'a Pod>,
    /// The pod's EvictionRequest.
    pub request: Option<&'a EvictionRequest>,
    /// The pod's node.
    pub node: Option<&'a Node>,
    /// The PDBs that select the pod, and possibly others.
    pub budgets: &'a [PodDisruptionBudget],
    /// The maintenances that select the pod's node.
    pub maintenances: &'a [&'a NodeMaintenance],
    /// Further objects that concern the pod. They are used mainly for the advice.
    pub related: &'a RelatedObjects,
    /// Why no Drydock controller is active, if none is.
    pub controller_down: Option<&'a str>,
    /// The current time.
    pub now: Timestamp,
}

impl Facts<'_> {
    /// Drops a request that reported the eviction long ago, if the pod still exists and has not ended. A restore of etcd has
    /// brought such a pod back, so the request says nothing about it.
    fn without_outdated_request(mut self) -> Self {
        if self.pod.is_some_and(|pod| !pod_fields::is_terminal(pod)) {
            self.request = self.request.filter(|one| !was_evicted_long_ago(one, self.now));
        }
        self
    }

    fn draining(&self) -> impl Iterator<Item = &NodeMaintenance> {
        self.maintenances
            .iter()
            .copied()
            .filter(|one| one.spec.stage == Stage::Drain)
    }

    /// Whether only the pod's hooks and interceptors can tell if a drain protects it, since no status says so.
    pub fn may_be_protected(&self) -> bool {
        self.request.is_none() && blocker(self).is_none() && order::unreported_protection(self).is_some()
    }

    /// Whether a drain of the pod's node would wait for the pod, or lists it in `status.blockers`.
    pub fn concerns_drain(&self) -> bool {
        order::stays(self).is_none()
            || blocker(self).is_some_and(|(_, one)| self.pod.map(pod_fields::name) == Some(&one.pod))
    }
}

/// The other objects that a pod's explanation uses, as far as the user may read them. The caller may leave a field empty if no
/// explained pod needs it.
#[derive(Debug, Clone, Default)]
pub struct RelatedObjects {
    /// The pods of the pod's namespace, or at least those that pass [`neighbour_filter`].
    pub neighbours: Vec<Pod>,
    /// The unfinished pods on the nodes of all explained pods.
    pub on_nodes: Vec<Pod>,
    /// All nodes.
    pub nodes: Vec<Node>,
    /// The workloads of the pod's namespace, and possibly of other namespaces.
    pub workloads: Workloads,
    /// The PVCs of the pod's namespace. Needed only for a pod of a Deployment or an Argo Rollout that mounts one.
    pub claims: Vec<PersistentVolumeClaim>,
    /// By the UID of a pod of a Deployment or an Argo Rollout, a `ResourceQuota` that allows no further pod like it.
    pub full_quotas: HashMap<String, String>,
    /// The chart's settings. Needed only for a pod of a Deployment or an Argo Rollout.
    pub settings: Settings,
    /// The pod's Namespace, and possibly others.
    pub namespaces: Vec<Namespace>,
    /// Warning Events, including those of the unready pod that this pod waits for; see [`awaited_pod`].
    pub events: Vec<Event>,
    /// The EvictionHooks of the pod's namespace, and possibly of other namespaces.
    pub hooks: Vec<EvictionHook>,
    /// The EvictionInterceptors. Needed, with `hooks` and `namespaces`, if [`Facts::may_be_protected`].
    pub rules: Vec<EvictionInterceptor>,
    /// The EvictionRequests of other pods. Needed for a pod that preempts others, or that must be the last to leave its node.
    pub requests: Vec<EvictionRequest>,
    /// Whether `requests` covers all namespaces.
    pub has_all_requests: bool,
    /// What EvictionInterceptors say about missed heartbeats, by interceptor. Needed while an application's interceptor is active.
    pub heartbeat_policies: HashMap<String, HeartbeatPolicy>,
    /// Whether `heartbeat_policies` is needed, but could not be read.
    pub lacks_heartbeat_policies: bool,
}

/// How far a pod's eviction has progressed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub enum PodEvictionState {
    /// Nobody has requested the pod's eviction.
    NotRequested,
    /// The eviction is requested, and no interceptor is active yet.
    Pending,
    /// An interceptor is active.
    Intercepted,
    /// The interceptors are done or were skipped, and the eviction itself is due.
    Evicting,
    /// The pod is being deleted.
    Terminating,
    /// The pod is gone or has ended, or its request reports the eviction.
    Evicted,
    /// The pod's request was canceled.
    Canceled,
    /// Drains neither evict the pod nor wait for it.
    LeftAlone,
}

/// A requester of the eviction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct RequesterSummary {
    /// The name of the requester.
    pub name: String,
    /// If NodeMaintenances are the requester: their names and reasons.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub maintenances: Vec<String>,
    /// If the bridge is the requester: the user whose eviction attempt the bridge has recorded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// If a taint or a preemption is the cause: a phrase that names the taint or the preempting pod.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
    /// When Kubernetes is expected to delete the pod because of the taint or the preemption, regardless of the pod's interceptors
    /// and PDBs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deadline: Option<Timestamp>,
}

/// Why a pod is still on its node.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Explanation {
    /// The namespace of the pod.
    pub namespace: String,
    /// The name of the pod.
    pub pod: String,
    /// The pod's node.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub node: String,
    /// The pod's workload, such as `deployment/web`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub workload: Option<String>,
    /// How far the pod's eviction has progressed.
    pub state: PodEvictionState,
    /// The name of the pod's request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request: Option<String>,
    /// When the pod's request was created.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub requested_at: Option<Timestamp>,
    /// The requesters of the eviction.
    pub asked_by: Vec<RequesterSummary>,
    /// The progress of each of the pod's interceptors, in order.
    pub turns: Vec<InterceptorProgress>,
    /// What blocks the pod's eviction.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub blocked: Option<Blocked>,
    /// Whether Drydock is waiting for the drainer to retry the eviction.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub awaits_caller: bool,
    /// Why the pod must be the last to leave its node, as a clause. Set only if that reason applied at the drainer's last
    /// attempt, and the pod may still be waiting for other pods to leave.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stays_because: Option<String>,
    /// Whether an interceptor forbids the cancellation of the request.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub cancellation_forbidden: bool,
    /// Why the request cannot be canceled, and what happens next, as a sentence.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cancellation_note: Option<&'static str>,
    /// From when Drydock may bypass the pod's PDBs by deleting the pod.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ignore_budgets_after: Option<Timestamp>,
    /// How many of the controller's attempts to evict the pod have failed. The DaemonSet interceptor's attempts are not counted.
    pub failed_attempts: i32,
    /// When the eviction API is called again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_attempt: Option<Timestamp>,
    /// The outcome of a request that has finished.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outcome: Option<String>,
    /// What the pod's PDBs allow, as sentences.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub budgets: Vec<String>,
    /// What the active EvictionHook does and which pods occupy its concurrency slots, as sentences.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub hook: Vec<String>,
    /// The pod's do-not-evict annotations for other programs, such as node autoscalers.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub habits: Vec<String>,
    /// How the pod's workload has opted in to surges, or that this is unknown, as a sentence.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub opt_in: Option<String>,
    /// What a person can do.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub advice: Vec<Advice>,
}

impl Explanation {
    /// Drops what the request still says about the rejections and waits of an eviction that has since happened.
    fn forget_past_obstacles(&mut self) {
        if !matches!(
            self.state,
            PodEvictionState::Terminating | PodEvictionState::Evicted
        ) {
            return;
        }
        self.next_attempt = None;
        for turn in &mut self.turns {
            if !deadlines::delays_eviction(&turn.name)
                && (phrases::is_rejection(&turn.message) || phrases::is_leaves_last(&turn.message))
            {
                turn.message.clear();
            }
        }
    }

    /// Drops the advice to run `explain` on the pod's node, for a user who is already doing that.
    pub fn omit_node_advice(&mut self) {
        let see_node = advice::see_node(&self.node);
        self.advice.retain(|one| one.text != see_node.text);
    }
}

/// Explains a pod.
pub fn explain(facts: &Facts<'_>) -> Explanation {
    let facts = &facts.without_outdated_request();
    let reference = facts.request.and_then(|request| request.spec.target.pod.as_ref());
    let pod_name = facts.pod.map_or_else(
        || reference.map_or_default(|pod| pod.name.clone()),
        |pod| pod_fields::name(pod).to_owned(),
    );
    let metadata = facts.pod.map(|pod| &pod.metadata);
    let metadata = metadata.or(facts.request.map(|request| &request.metadata));
    let namespace = metadata.and_then(|one| one.namespace.clone()).unwrap_or_default();
    let state = state(facts);
    let empty = EvictionRequestStatus::default();
    let status = facts
        .request
        .and_then(|request| request.status.as_ref())
        .unwrap_or(&empty);
    let is_final = matches!(state, PodEvictionState::Evicted | PodEvictionState::Canceled);
    let eviction = status.pod_eviction_status.clone().unwrap_or_default();
    let budgets = facts
        .pod
        .map_or_else(Vec::new, |pod| drydock_drain::budgets::of_pod(pod, facts.budgets));
    let mut explanation = Explanation {
        namespace,
        pod: pod_name,
        node: facts.pod.map_or_default(pod_fields::node).to_owned(),
        workload: facts.pod.and_then(pod_fields::workload),
        state,
        request: facts.request.and_then(|request| request.metadata.name.clone()),
        requested_at: facts
            .request
            .and_then(|request| timestamp(request.metadata.creation_timestamp.as_ref())),
        asked_by: facts
            .request
            .map_or_else(Vec::new, |request| requester_summaries(request, facts)),
        turns: facts.request.map_or_else(Vec::new, |request| {
            interceptor_progress::interceptor_progress(request, status, &facts.related.heartbeat_policies)
        }),
        blocked: blocked::blocked(facts, state),
        awaits_caller: awaits_caller(facts, state),
        stays_because: last_reason_to_leave_last(facts).filter(|_| has_pod_ahead(facts)),
        cancellation_forbidden: !is_final && status.is_cancellation_forbidden(),
        cancellation_note: why_not_cancelable(status).filter(|_| !is_final),
        ignore_budgets_after: facts
            .request
            .filter(|_| !is_final)
            .and_then(|request| request.spec.ignore_budgets_after()),
        failed_attempts: eviction.failed_api_eviction_counter,
        next_attempt: timestamp(eviction.next_attempt_time.as_ref()).filter(|_| !is_final),
        outcome: outcome(status),
        budgets: budgets
            .into_iter()
            .map(drydock_drain::budgets::describe)
            .collect(),
        hook: if is_final {
            Vec::new()
        } else {
            hooks::sentences(facts)
        },
        habits: facts
            .pod
            .map_or_else(Vec::new, pod_fields::do_not_evict_annotations),
        opt_in: None,
        advice: Vec::new(),
    };
    explanation.forget_past_obstacles();
    if explanation.blocked.is_none() {
        explanation.blocked = other_drainer::blocked(facts, &explanation);
    }
    with_advice(facts, explanation)
}

fn with_advice(facts: &Facts<'_>, mut explanation: Explanation) -> Explanation {
    explanation.advice = advice::advice(facts, &explanation);
    if explanation.blocked.is_some() {
        explanation.advice.splice(0..0, scheduling::spread_advice(facts));
    }
    let of_surge = replacement::advice(facts, &explanation);
    explanation.advice.extend(of_surge);
    explanation.blocked = explanation
        .blocked
        .map(|blocked| replacement::with_warning(facts, blocked));
    if !matches!(
        explanation.state,
        PodEvictionState::Terminating | PodEvictionState::Evicted | PodEvictionState::LeftAlone
    ) {
        explanation.opt_in = no_surge::opt_in_source(facts);
        let of_drainer = other_drainer::advice(facts, &explanation);
        let of_workload = no_surge::advice(facts, &explanation);
        explanation
            .advice
            .extend(of_drainer.into_iter().chain(of_workload));
    }
    harmless_first(facts, explanation)
}

/// Puts the risky advice last. If the pod's wait is about to end by itself, drops the risky advice instead.
fn harmless_first(facts: &Facts<'_>, mut explanation: Explanation) -> Explanation {
    if transient::is_about_to_end(facts, &explanation) {
        explanation.advice.retain(|one| !one.is_risky);
    }
    explanation.advice.sort_by_key(|one| one.is_risky);
    explanation
}

/// Explains a maintenance's blocker that concerns a node or the maintenance itself, not a pod.
pub fn explain_blocker(
    maintenance: &NodeMaintenance,
    node: &str,
    blocked: Blocked,
    now: Timestamp,
) -> Explanation {
    let facts = Facts {
        pod: None,
        request: None,
        node: None,
        budgets: &[],
        maintenances: &[maintenance],
        related: &RelatedObjects::default(),
        controller_down: None,
        now,
    };
    let mut explanation = Explanation {
        node: node.to_owned(),
        state: PodEvictionState::NotRequested,
        blocked: Some(blocked),
        ..explain(&facts)
    };
    explanation.advice = advice::advice(&facts, &explanation);
    harmless_first(&facts, explanation)
}

/// The blocker that a maintenance reports for the pod, and the name of that maintenance.
///
/// A pod that has neither a request nor a blocker of its own gets a blocker of its node with the reason `Restored`, `Released`
/// or `WriteRejected`. If it is a DaemonSet pod, the reason may also be `OwnPod`.
fn blocker<'a>(facts: &Facts<'a>) -> Option<(&'a str, &'a Blocker)> {
    let pod = facts.pod?;
    let mut all = facts.maintenances.iter().flat_map(|maintenance| {
        let name = maintenance.metadata.name.as_deref().unwrap_or_default();
        maintenance
            .status
            .iter()
            .flat_map(|status| &status.blockers)
            .map(move |blocker| (name, blocker))
    });
    let of_pod = all
        .clone()
        .find(|(_, one)| one.namespace == pod_fields::namespace(pod) && one.pod == pod_fields::name(pod));
    let of_node = all.find(|(_, one)| {
        one.node == pod_fields::node(pod)
            && ([RESTORED, RELEASED, Reason::WriteRejected.as_str()].contains(&one.reason.as_str())
                || (one.reason == OWN_POD && pods::is_daemon_set_pod(&pod.metadata)))
    });
    of_pod.or(of_node.filter(|_| facts.request.is_none()))
}

fn state(facts: &Facts<'_>) -> PodEvictionState {
    let status = facts.request.and_then(|request| request.status.as_ref());
    let is = |type_: &str| status.is_some_and(|status| status.is_condition_true(type_));
    if is(EVICTED) || facts.pod.is_none_or(pod_fields::is_terminal) {
        return PodEvictionState::Evicted;
    }
    if is(CANCELED) {
        return PodEvictionState::Canceled;
    }
    if facts
        .pod
        .is_some_and(|pod| pod.metadata.deletion_timestamp.is_some())
    {
        return PodEvictionState::Terminating;
    }
    let active = status.and_then(|status| status.active_interceptors.first());
    match (facts.request, active) {
        (None, _) if order::stays(facts).is_some() => PodEvictionState::LeftAlone,
        (None, _) if blocker(facts).is_some_and(|(_, blocker)| blocker.reason == OWN_POD) => {
            PodEvictionState::LeftAlone
        }
        (None, _) => PodEvictionState::NotRequested,
        (Some(_), None) => PodEvictionState::Pending,
        (Some(_), Some(active)) if active == IMPERATIVE_EVICTION => PodEvictionState::Evicting,
        (Some(_), Some(_)) => PodEvictionState::Intercepted,
    }
}

fn awaits_caller(facts: &Facts<'_>, state: PodEvictionState) -> bool {
    facts
        .request
        .zip(facts.pod)
        .is_some_and(|(request, pod)| match state {
            PodEvictionState::Evicting => {
                deadlines::is_left_to_caller(request, Detachment::of(&pod.metadata).is_some())
            }
            // After an interceptor has failed, the controller normally starts the next one only when the drainer retries. But if
            // a hook may have made the pod unready, the next interceptor starts at once. The pod then waits for that interceptor,
            // and not for the drainer.
            PodEvictionState::Pending | PodEvictionState::Intercepted => {
                deadlines::awaits_caller(request) && !is_interceptor_running(request)
            }
            _ => false,
        })
}

/// Why the pod had to leave its node last, as of the drainer's last eviction attempt. The reason may no longer apply.
fn last_reason_to_leave_last(facts: &Facts<'_>) -> Option<String> {
    let request = facts.request.filter(|_| awaits_caller(facts, state(facts)))?;
    deadlines::DrainDeadlines::of(request)?.stays_because
}

/// Whether Drydock may still be moving a pod of another workload off the node. Also true if that is unknown, as when the node's
/// pods could not be read.
fn has_pod_ahead(facts: &Facts<'_>) -> bool {
    let Some(pod) = facts.pod else { return false };
    let related = facts.related;
    let requests = related.requests.iter();
    let requests: HashMap<_, _> = requests.map(|one| (one.metadata.name.as_deref(), one)).collect();
    let is_ahead = |other: &Pod| {
        let is_sibling = other.metadata.namespace == pod.metadata.namespace
            && pods::workload(&other.metadata) == pods::workload(&pod.metadata);
        if is_sibling || pods::pod_type(&other.metadata) != PodType::Default || is_drydock(other) {
            return false;
        }
        let theirs = Facts {
            pod: Some(other),
            request: requests.get(&other.metadata.uid.as_deref()).copied(),
            ..*facts
        };
        match state(&theirs) {
            open @ (PodEvictionState::Pending
            | PodEvictionState::Intercepted
            | PodEvictionState::Evicting) => !awaits_caller(&theirs, open),
            PodEvictionState::NotRequested => !related.has_all_requests,
            PodEvictionState::Terminating
            | PodEvictionState::Evicted
            | PodEvictionState::Canceled
            | PodEvictionState::LeftAlone => false,
        }
    };
    let mut on_node = related
        .on_nodes
        .iter()
        .filter(|other| pod_fields::node(other) == pod_fields::node(pod));
    related.on_nodes.is_empty() || on_node.any(is_ahead)
}

/// Whether the active interceptor has neither completed nor failed.
fn is_interceptor_running(request: &EvictionRequest) -> bool {
    request.status.iter().any(|status| {
        let mut entries = status.interceptors.iter();
        entries.any(|entry| {
            status.active_interceptors.contains(&entry.name)
                && entry.completion_time.is_none()
                && !deadlines::has_given_up(request, &entry.name)
        })
    })
}

fn requester_summaries(request: &EvictionRequest, facts: &Facts<'_>) -> Vec<RequesterSummary> {
    // Read the preemptor from the request's preemption record, not from `spec.requesters`: the cancellation policy `Forbid` can
    // keep the preemptor out of that list, but its deadline still applies.
    let preemption =
        drydock_drain::requests::preemption::Preemption::of(request).filter(|one| !one.is_withdrawn);
    let preemptor = preemption.map(|one| RequesterSummary {
        name: PREEMPTION_REQUESTER.to_owned(),
        maintenances: Vec::new(),
        user: None,
        cause: Some(format!("preempted by {}", one.preemptor())),
        deadline: Some(one.deadline),
    });
    let has_preemptor = preemptor.is_some();
    let requesters = request.spec.requesters.iter();
    requesters
        .filter(|requester| !has_preemptor || requester.name != PREEMPTION_REQUESTER)
        .map(|requester| {
            let mut maintenances = Vec::new();
            if requester.name == NODE_MAINTENANCE_REQUESTER {
                for maintenance in facts.draining() {
                    let name = maintenance.metadata.name.clone().unwrap_or_default();
                    let reason = &maintenance.spec.reason;
                    maintenances.push(if reason.is_empty() {
                        name
                    } else {
                        format!("{name}: {reason}")
                    });
                }
            }
            let is_bridge = requester.name == EVICTION_BRIDGE_REQUESTER;
            let is_taint = requester.name == TAINT_REQUESTER;
            let taint = is_taint.then(|| taints::requested_taint_key(request)).flatten();
            RequesterSummary {
                cause: taint.map(|key| format!("the node's taint {key}")),
                deadline: timestamp(requester.deadline.as_ref()).filter(|_| is_taint),
                name: requester.name.clone(),
                maintenances,
                user: is_bridge.then(|| asked_by_user(request)).flatten(),
            }
        })
        .chain(preemptor)
        .collect()
}

/// The user whose eviction attempt the bridge has recorded in its annotation on the request.
fn asked_by_user(request: &EvictionRequest) -> Option<String> {
    let annotations = request.metadata.annotations.as_ref()?;
    let asked: Value = serde_json::from_str(annotations.get(EVICTION_BRIDGE_ANNOTATION)?).ok()?;
    asked.get("by")?.as_str().map(str::to_owned)
}

fn outcome(status: &EvictionRequestStatus) -> Option<String> {
    let condition = status.conditions.iter().find(|condition| {
        condition.status == "True" && [EVICTED, CANCELED].contains(&condition.type_.as_str())
    })?;
    Some(format!(
        "{} ({}): {}",
        condition.type_, condition.reason, condition.message
    ))
}
