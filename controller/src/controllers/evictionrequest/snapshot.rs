//! The input for the decision about one EvictionRequest ("request"), independent of the API version. [`super::observe`] fills it,
//! and [`mod@super::decide`] reads it.
//!
//! The *bridge* is our eviction webhook. It can reject another program's eviction call, and create a request for the pod instead.

use std::collections::BTreeMap;
use std::time::Duration;

use drydock_drain::interceptors::HeartbeatPolicy;
use drydock_drain::requests::request_labels::LabelChanges;
use jiff::Timestamp;

use super::budget::{Budget, KnownBudgets};
use super::interceptors::{InterceptorOrder, OrderError};
use super::refusal::Refusal;
use crate::cache::pod_groups::PodGroupDisruption;
use crate::runtime::conditions::whole_seconds;

/// The input of a decision.
#[derive(Debug)]
pub(crate) struct Snapshot<'a> {
    pub request: &'a Request,
    /// Its pod.
    pub target: &'a Target,
    /// The order of the pod's interceptors; `None` if no order is needed, as when the request's status already lists them.
    pub order: Option<&'a Result<InterceptorOrder, OrderError>>,
    /// This process's last attempt to evict the pod.
    pub attempt: Option<&'a LastEvictionAttempt>,
    /// The current time.
    pub now: Timestamp,
    /// A random number from 0 to 1: the jitter for the backoff between attempts.
    pub jitter: f64,
}

impl Snapshot<'_> {
    /// When the last eviction attempt ended or, if that is unknown, began, in whole seconds. The end is preferred because the
    /// pod's deletion becomes overdue a fixed time later, and a slow call would use up that time.
    pub(crate) fn last_attempt_at(&self) -> Option<Timestamp> {
        let began = self.request.last_attempt_at?;
        let ended = self.attempt.map(|attempt| whole_seconds(attempt.ended_at).0);
        ended.max(Some(began))
    }
}

/// The stored request.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Request {
    /// When it was created.
    pub created_at: Timestamp,
    /// Whether the request has a deletion timestamp, which stops the eviction. False while the older Evacuation API's finalizer
    /// `INSTIGATORS_FINALIZER` keeps the eviction going.
    pub is_aborted: bool,
    /// `metadata.generation`.
    pub generation: i64,
    /// `status.observedGeneration`.
    pub observed_generation: i64,
    /// The changes that bring its labels in line with the pod's.
    pub label_changes: LabelChanges,
    /// The annotations that the request should have, but lacks.
    pub missing_annotations: BTreeMap<String, String>,
    /// Whether it has requesters.
    pub has_requesters: bool,
    /// Whether the request's cancellation policy is `Forbid`.
    pub is_cancellation_forbidden: bool,
    /// `spec.heartbeatDeadlineSeconds`.
    pub heartbeat_deadline: Duration,
    /// `spec.ttlSecondsAfterFinished`; `None` uses the default. If the spec has no TTL, a canceled request from which Drydock has
    /// withdrawn can get a short one here.
    pub ttl: Option<Duration>,
    /// When `Evicted` or `Canceled` became true.
    pub finished_at: Option<Timestamp>,
    /// The interceptors in order; empty until the request's status lists them.
    pub interceptors: Vec<InterceptorState>,
    /// The active interceptor: an index into `interceptors`.
    pub active: Option<usize>,
    /// How many interceptors have been active and are no longer: the length of `status.processedInterceptors`.
    pub processed: usize,
    /// How many of this controller's eviction attempts were rejected or failed.
    pub failed_evictions: u32,
    /// When this controller last began an attempt to evict the pod. The DaemonSet interceptor's attempts are not recorded here.
    pub last_attempt_at: Option<Timestamp>,
    /// When the backoff after a rejected or failed call of the eviction API ends. `None` if no refusal of the last call is
    /// stored, as after an accepted eviction.
    pub next_attempt_at: Option<Timestamp>,
    /// The condition `Blocked`, if it is True.
    pub blocked: Option<StoredCondition>,
    /// Set if the request may no longer be wanted, and so must not proceed now.
    pub suspension: Option<Suspension>,
    /// The condition `InterceptorBlocked`, if it is True.
    pub interceptor_blocked: Option<StoredCondition>,
    /// The earliest deadline among the requesters, after which the remaining interceptors are skipped.
    pub deadline: Option<Timestamp>,
    /// The [deadline](drydock_drain::blocking::deadline) of the interceptors that have `onFailure: Block`.
    pub blocking_deadline: Option<Timestamp>,
    /// An interceptor with `onFailure: Block` that this request has missed, if Drydock will then make a new request that runs it.
    pub missed: Option<String>,
    /// `ignoreBudgetsAfter`: the time after which the pod is deleted directly, bypassing its PDBs.
    pub ignore_budgets_after: Option<Timestamp>,
    /// Which steps must wait for the program whose eviction call the bridge has rejected.
    pub caller: CallerDependency,
}

/// What a request leaves to its *caller*: the program, such as `kubectl drain`, whose eviction call the bridge has turned into
/// the request.
///
/// The caller may have stopped, and then nobody wants the eviction any more. So some steps wait for the caller's next attempt,
/// for example after an interceptor has failed. This applies only if the bridge is the only requester, and the caller is a
/// program that retries.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct CallerDependency {
    /// Whether the next interceptor has to wait for the caller's next attempt. `DAEMON_SET_INTERCEPTOR` and
    /// `IMPERATIVE_EVICTION`, which only evict the pod, are activated regardless.
    pub is_awaited: bool,
    /// Whether only the caller's next attempt may evict the pod, so that the controller must not.
    pub evicts: bool,
    /// The request's list of failed interceptors (the `gave-up` annotation) with the active interceptor added. It is written if
    /// that interceptor misses its heartbeat deadline.
    ///
    /// `None` if there is nothing to write, as when the annotation already has this value or the request has no caller.
    pub gave_up_annotation: Option<String>,
}

impl Request {
    /// When an interceptor is skipped. `blocks` says whether it has `onFailure: Block`.
    pub(crate) fn deadline_for(&self, blocks: bool) -> Option<Timestamp> {
        if blocks {
            Some(self.deadline?.max(self.blocking_deadline?))
        } else {
            self.deadline
        }
    }

    /// Whether that time has passed.
    pub(crate) fn is_past_deadline(&self, blocks: bool, now: Timestamp) -> bool {
        self.deadline_for(blocks).is_some_and(|at| at <= now)
    }

    /// Whether the pod is to be deleted instead of evicted.
    pub(crate) fn ignores_budgets(&self, now: Timestamp) -> bool {
        self.ignore_budgets_after.is_some_and(|at| at <= now)
    }
}

/// Why a request must not proceed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Suspension {
    /// The request was restored from a backup, and no user has confirmed it yet.
    Restored,
    /// The reason for the eviction is gone, so the request's only requester is about to withdraw. For example, a user has
    /// released the node from its maintenance by force, or the node has lost its `NoExecute` taint.
    NoLongerWanted,
}

/// A stored condition whose status is True: `Blocked` or `InterceptorBlocked`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct StoredCondition {
    pub reason: String,
    pub message: String,
    /// Since when it is True.
    pub since: Timestamp,
}

/// An interceptor of a request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct InterceptorState {
    pub name: String,
    /// When it was activated.
    pub activated_at: Option<Timestamp>,
    /// Its last heartbeat.
    pub heartbeat_at: Option<Timestamp>,
    /// When it completed.
    pub completed_at: Option<Timestamp>,
    /// What its EvictionInterceptor says about missed heartbeats.
    pub policy: HeartbeatPolicy,
    /// Whether it is built in and turned off.
    pub is_off: bool,
}

/// The pod that the request names, in its current state.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Target {
    /// There is no pod of this name. Also used for a finished request, whose pod is not looked up.
    Absent {
        /// The pod name in the request.
        name: String,
    },
    /// A pod of this name exists with another UID.
    Replaced { name: String },
    /// The pod exists.
    Present(TargetPod),
}

/// A pod that exists.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct TargetPod {
    pub name: String,
    /// Whether its phase is Succeeded or Failed.
    pub is_terminal: bool,
    /// Whether its condition Ready is True.
    pub is_ready: bool,
    /// Set while it is being deleted.
    pub deletion: Option<PodDeletion>,
    /// Whether this request may evict the pod alone, or the pod's group must be disrupted together.
    pub disruption: PodGroupDisruption,
    /// Why this controller must not call the eviction API for the pod.
    pub exemption: Option<EvictionExemption>,
    /// The PDBs that select the pod. Empty for a pending pod, because the eviction API ignores its PDBs.
    pub budgets: Vec<Budget>,
    /// The names of the pod's hooks and interceptors that have `onFailure: Block`. Empty for a terminating pod, which has nothing
    /// left to protect.
    pub blocking: Vec<String>,
    /// Why PDBs cannot be watched, if they cannot. `budgets` is then empty.
    pub unwatched_budgets: Option<String>,
}

impl TargetPod {
    /// What is known about the pod's PDBs.
    pub(crate) fn known_budgets(&self) -> KnownBudgets<'_> {
        KnownBudgets {
            budgets: &self.budgets,
            unwatched: self.unwatched_budgets.as_deref(),
        }
    }
}

/// The state of a terminating pod.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct PodDeletion {
    /// When its grace period ends.
    pub ends_at: Timestamp,
    /// The finalizers that must be removed before the pod disappears.
    pub finalizers: Vec<String>,
    /// The pod's node, if it is not ready.
    pub unready_node: Option<String>,
}

/// Why this controller never calls the eviction API for a pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(clippy::enum_variant_names, reason = "the terms of Kubernetes")]
pub(crate) enum EvictionExemption {
    /// The pod's DaemonSet would create it again.
    DaemonSetPod,
    /// A DaemonSet pod that tolerates the taint which a maintenance puts on its node, and has not opted in to Drydock's
    /// scheduling gate. Not even a maintenance of its node evicts it.
    TolerantDaemonSetPod,
    /// A static pod, which only its node's kubelet can stop.
    StaticPod,
}

impl EvictionExemption {
    /// The message that the request's status shows for such a pod.
    pub(crate) const fn message(self) -> &'static str {
        match self {
            Self::DaemonSetPod => {
                "blocked: pods of DaemonSets are evicted only by a NodeMaintenance that drains their node"
            }
            Self::TolerantDaemonSetPod => {
                "blocked: the pod tolerates the drain taint, so its DaemonSet would create it again"
            }
            Self::StaticPod => "blocked: static pod",
        }
    }
}

/// This process's last attempt to evict a request's pod.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct LastEvictionAttempt {
    /// The pod's PDBs at the time of the attempt. After a rejection by a PDB, a change of these PDBs can allow a retry before the
    /// backoff ends.
    pub budgets: Vec<Budget>,
    /// Why the attempt was rejected or failed. Cleared once the controller has written this to the request's status.
    pub unwritten_refusal: Option<Refusal>,
    /// Whether `ignoreBudgetsAfter` had passed, so that the attempt was a deletion instead of an eviction.
    pub ignored_budgets: bool,
    /// When the attempt ended.
    pub ended_at: Timestamp,
}
