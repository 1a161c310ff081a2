//! EvictionRequest: asks that one pod leaves its node. Interceptors act one at a time, in order; the last one calls the
//! eviction API.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, ObjectMeta, Time};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::metadata::lean;
use crate::reason::Reason;
use crate::resource::kubernetes_resource;
use crate::string_enum::string_enum;

/// Condition type: the target pod is gone.
pub const EVICTED: &str = "Evicted";
/// Condition type: the request is no longer processed.
pub const CANCELED: &str = "Canceled";
/// Condition type: the pod cannot leave. Its reason is what holds it.
pub const BLOCKED: &str = "Blocked";
/// Condition type: the active interceptor says what it waits for. The controller copies it to [`BLOCKED`].
pub const INTERCEPTOR_BLOCKED: &str = "InterceptorBlocked";
/// Reason of [`BLOCKED`]: the active interceptor has sent no heartbeat since its activation.
pub const INTERCEPTOR_SILENT: &str = Reason::InterceptorSilent.as_str();
/// The annotation of a request that was restored from a backup: the time. Removing it confirms the request.
pub const RESTORED_ANNOTATION: &str = "evictionrequest.coordination.k8s.io/restored";
/// Reason of [`BLOCKED`]: the request has [`RESTORED_ANNOTATION`].
pub const RESTORED: &str = Reason::Restored.as_str();
/// The finalizer of a request that was deleted as an Evacuation while it had requesters. Its eviction continues.
pub const INSTIGATORS_FINALIZER: &str = "evacuation.coordination.k8s.io/instigators";
/// The interceptor that calls the pod's eviction API; always the last one.
pub const IMPERATIVE_EVICTION: &str = "imperative-eviction.k8s.io";
/// The requester name that node maintenances use.
pub const NODE_MAINTENANCE_REQUESTER: &str = "nodemaintenance.k8s.io";
/// The requester name of evictions by programs that know nothing of EvictionRequests, such as `kubectl drain`.
pub const EVICTION_BRIDGE_REQUESTER: &str = "eviction-bridge.drydock";
/// The requester name of pods that the scheduler preempts.
pub const PREEMPTION_REQUESTER: &str = "preemption.drydock";
/// The requester name of pods whose toleration of a `NoExecute` taint is about to end.
pub const TAINT_REQUESTER: &str = "taint.drydock";
/// The annotation of a request that says who asked the eviction bridge last, and until when the request lives: JSON with the
/// members `by` and `until`.
pub const EVICTION_BRIDGE_ANNOTATION: &str = "evictionrequest.coordination.k8s.io/eviction-bridge";
/// The annotation in which the controller lists the request's interceptors that the deadline of [`EVICTION_BRIDGE_REQUESTER`]
/// does not skip, because they have `onFailure: Block`. Commas separate the names.
pub const BLOCKING_ANNOTATION: &str = "evictionrequest.coordination.k8s.io/blocking-interceptors";
/// The interceptor that evicts DaemonSet pods of a node under maintenance.
pub const DAEMON_SET_INTERCEPTOR: &str = "daemonset.apps.k8s.io";
/// The interceptor that starts a replacement before a Deployment's pod is evicted.
pub const DEPLOYMENT_INTERCEPTOR: &str = "deployment.apps.k8s.io";
/// The interceptor that lets a StatefulSet's pods go in order.
pub const STATEFUL_SET_INTERCEPTOR: &str = "statefulset.apps.k8s.io";
/// The interceptor that makes a scale-down prefer the requested pod.
pub const REPLICA_SET_INTERCEPTOR: &str = "replicaset.apps.k8s.io";
/// The interceptor that raises an autoscaler's `minReplicas` during an eviction.
pub const HPA_INTERCEPTOR: &str = "horizontalpodautoscaler.autoscaling.k8s.io";
/// The default of `spec.heartbeatDeadlineSeconds`.
pub const DEFAULT_HEARTBEAT_DEADLINE_SECONDS: i32 = 1200;
/// The allowed range of `spec.heartbeatDeadlineSeconds`.
pub const HEARTBEAT_DEADLINE_SECONDS: std::ops::RangeInclusive<i32> = 600..=86_400;
/// The maximum number of requesters of a request.
pub const MAX_REQUESTERS: usize = 100;
/// The maximum number of interceptors of a request: 15 declared ones and [`IMPERATIVE_EVICTION`].
pub const MAX_INTERCEPTORS: usize = 16;
/// The maximum length of an interceptor's message, in bytes.
pub const MAX_MESSAGE_BYTES: usize = 32_768;

/// A request that one pod leaves its node. Its name is the pod's UID.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct EvictionRequest {
    /// Standard object metadata.
    #[serde(default)]
    pub metadata: ObjectMeta,
    /// The desired eviction.
    #[serde(default)]
    pub spec: EvictionRequestSpec,
    /// The observed progress.
    #[serde(default)]
    pub status: Option<EvictionRequestStatus>,
}

kubernetes_resource!(EvictionRequest, NamespaceResourceScope, "evictionrequests");
lean!(EvictionRequest);

string_enum! {
    /// How a pod is evicted.
    #[derive(Default)]
    EvictionType {
        /// Interceptors act first, each within its deadlines.
        #[default]
        Soft = "Soft",
    }
}

string_enum! {
    /// Whether the request can still be canceled.
    #[derive(Default)]
    CancellationPolicy {
        /// Removing the last requester cancels the request.
        #[default]
        Allow = "Allow",
        /// The request can no longer be canceled.
        Forbid = "Forbid",
    }
}

/// The desired eviction.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct EvictionRequestSpec {
    /// How the pod is evicted. Only Soft is supported. Immutable.
    #[serde(rename = "type", default)]
    #[schemars(extend("default" = "Soft"))]
    pub type_: EvictionType,
    /// The object to evict. Its UID is the name of this request. Immutable.
    #[serde(default)]
    pub target: EvictionTarget,
    /// Who wants the pod evicted. A new request needs at least one requester, and may have 100. Removing the last
    /// requester cancels the request. Each requester manages its own entry, preferably with server-side apply.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"],
        "x-kubernetes-patch-strategy" = "merge", "x-kubernetes-patch-merge-key" = "name"))]
    pub requesters: Vec<Requester>,
    /// How many seconds the active interceptor may go without a heartbeat. After that, the next interceptor becomes
    /// active, unless the interceptor's EvictionInterceptor says otherwise. From 600 to 86400. Immutable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("default" = 1200))]
    pub heartbeat_deadline_seconds: Option<i32>,
    /// How long the finished request is kept, in seconds. If unset, the controller's default applies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl_seconds_after_finished: Option<i32>,
}

/// The object to evict. Exactly one field must be set.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct EvictionTarget {
    /// The pod to evict, in the namespace of the request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod: Option<PodReference>,
}

/// A pod in the namespace of the request.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PodReference {
    /// The name of the pod.
    #[serde(default)]
    #[schemars(extend("required" = true))]
    pub name: String,
    /// The UID of the pod.
    #[serde(default)]
    #[schemars(extend("required" = true))]
    pub uid: String,
}

/// A person or program that wants the pod evicted.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-map-type" = "atomic"))]
pub struct Requester {
    /// The name of the requester: a fully qualified domain name, optionally followed by a path. Unique in the list.
    #[serde(default)]
    #[schemars(extend("required" = true))]
    pub name: String,
    /// Overrides the pod's termination grace period, in seconds. If several requesters set this field, the shortest
    /// period applies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grace_period_seconds: Option<i64>,
    /// At this time, the remaining interceptors are skipped and the pod is evicted. If several requesters set this field,
    /// the earliest time applies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::time")]
    pub deadline: Option<Time>,
    /// From this time on, the pod is deleted instead of evicted, which bypasses PodDisruptionBudgets. If several
    /// requesters set this field, the earliest time applies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::time")]
    pub ignore_budgets_after: Option<Time>,
}

impl Requester {
    /// A requester without a grace period or deadlines.
    #[must_use]
    pub fn named(name: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            ..Self::default()
        }
    }
}

impl EvictionRequestSpec {
    /// The shortest grace period among the requesters.
    #[must_use]
    pub fn grace_period_seconds(&self) -> Option<i64> {
        self.requesters
            .iter()
            .filter_map(|entry| entry.grace_period_seconds)
            .min()
    }

    /// The earliest deadline among the requesters.
    #[must_use]
    pub fn deadline(&self) -> Option<Timestamp> {
        self.requesters
            .iter()
            .filter_map(|entry| Some(entry.deadline.as_ref()?.0))
            .min()
    }

    /// The earliest deadline among the requesters other than [`EVICTION_BRIDGE_REQUESTER`].
    #[must_use]
    pub fn deadline_without_bridge(&self) -> Option<Timestamp> {
        self.requesters
            .iter()
            .filter(|entry| entry.name != EVICTION_BRIDGE_REQUESTER)
            .filter_map(|entry| Some(entry.deadline.as_ref()?.0))
            .min()
    }

    /// The earliest time from which a requester bypasses PodDisruptionBudgets.
    #[must_use]
    pub fn ignore_budgets_after(&self) -> Option<Timestamp> {
        self.requesters
            .iter()
            .filter_map(|entry| Some(entry.ignore_budgets_after.as_ref()?.0))
            .min()
    }
}

/// The observed progress of the eviction.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct EvictionRequestStatus {
    /// The generation most recently processed by the controller. Never decreases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The controller sets the conditions Evicted, Canceled and Blocked. Evicted and Canceled never change once they are
    /// True. Blocked is True while the pod cannot be evicted. Interceptors may set conditions of other types.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "crate::schema::conditions")]
    pub conditions: Vec<Condition>,
    /// The interceptors in the order in which they become active; imperative-eviction.k8s.io is the last. Set once by
    /// the controller.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"],
        "x-kubernetes-patch-strategy" = "merge", "x-kubernetes-patch-merge-key" = "name"))]
    pub target_interceptors: Vec<TargetInterceptor>,
    /// The interceptor that is running now. The list has at most one entry.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "set"))]
    pub active_interceptors: Vec<String>,
    /// The interceptors that are no longer active. Entries are never removed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "set"))]
    pub processed_interceptors: Vec<String>,
    /// The reports of the interceptors. Only the entry of the active interceptor may change.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"],
        "x-kubernetes-patch-strategy" = "merge", "x-kubernetes-patch-merge-key" = "name"))]
    pub interceptors: Vec<InterceptorStatus>,
    /// Whether the request can still be canceled: Allow or Forbid. Set by the active interceptor.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub eviction_request_cancellation_policy: Option<CancellationPolicy>,
    /// The calls to the pod's eviction API.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod_eviction_status: Option<PodEvictionStatus>,
}

/// A declared interceptor.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-map-type" = "atomic"))]
pub struct TargetInterceptor {
    /// The name of the interceptor. Unique in the list.
    #[serde(default)]
    #[schemars(extend("required" = true))]
    pub name: String,
}

/// The report of one interceptor.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct InterceptorStatus {
    /// The name of the interceptor.
    #[serde(default)]
    #[schemars(extend("required" = true))]
    pub name: String,
    /// When the controller made the interceptor active. The deadline for the first heartbeat counts from this time. If an
    /// update omits this field, the server keeps its value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::time")]
    pub activation_time: Option<Time>,
    /// When the interceptor started. Set together with the first heartbeat. Immutable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::time")]
    pub start_time: Option<Time>,
    /// The last heartbeat of the interceptor. An update must move this time forward by at least 60 seconds, or by any
    /// amount if the update also sets completionTime.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::time")]
    pub heartbeat_time: Option<Time>,
    /// When the interceptor expects to finish.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::time")]
    pub expected_finish_time: Option<Time>,
    /// When the interceptor finished, whether or not the pod is gone. Immutable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::time")]
    pub completion_time: Option<Time>,
    /// A human readable message. At most 32768 bytes.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
}

/// The calls to the pod's eviction API.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PodEvictionStatus {
    /// How many calls the eviction API has rejected. Never decreases.
    #[serde(default, rename = "failedAPIEvictionCounter")]
    #[schemars(extend("required" = true))]
    pub failed_api_eviction_counter: i32,
    /// When the eviction API was last called. The controller writes this time before the call, so that it does not evict
    /// the pod if the request has changed in the meantime. May only move forward.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::time")]
    pub last_attempt_time: Option<Time>,
    /// When the eviction API may be called again. Set only after a call that did not delete the pod.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::time")]
    pub next_attempt_time: Option<Time>,
}

impl EvictionRequestStatus {
    /// Whether the condition of this type is True.
    #[must_use]
    pub fn is_condition_true(&self, type_: &str) -> bool {
        self.conditions
            .iter()
            .any(|condition| condition.type_ == type_ && condition.status == "True")
    }

    /// Whether [`EVICTED`] or [`CANCELED`] is True.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        self.is_condition_true(EVICTED) || self.is_condition_true(CANCELED)
    }

    /// Whether the cancellation policy is `Forbid`.
    #[must_use]
    pub fn is_cancellation_forbidden(&self) -> bool {
        self.eviction_request_cancellation_policy == Some(CancellationPolicy::Forbid)
    }

    /// The names of the active interceptor and of those after it, in order.
    pub fn pending_interceptors(&self) -> impl Iterator<Item = &str> {
        // An interceptor that a deadline has passed over is neither processed nor still to come.
        let mut names = self.target_interceptors.iter().map(|target| &target.name);
        let passed = names.position(|name| self.active_interceptors.contains(name));
        let names = self.target_interceptors.iter().map(|target| &target.name);
        names
            .skip(passed.unwrap_or_default())
            .filter(|name| !self.processed_interceptors.contains(name))
            .map(String::as_str)
    }
}

impl EvictionRequest {
    /// When the request was deleted, unless its eviction continues because of [`INSTIGATORS_FINALIZER`].
    #[must_use]
    pub fn aborted_at(&self) -> Option<Timestamp> {
        let deleted = self.metadata.deletion_timestamp.as_ref()?;
        let mut finalizers = self.metadata.finalizers.iter().flatten();
        let continues = !self.is_finished() && finalizers.any(|name| name == INSTIGATORS_FINALIZER);
        (!continues).then_some(deleted.0)
    }

    /// Whether [`BLOCKING_ANNOTATION`] lists the interceptor.
    #[must_use]
    pub fn is_blocking(&self, interceptor: &str) -> bool {
        let annotations = self.metadata.annotations.as_ref();
        let names = annotations.and_then(|all| all.get(BLOCKING_ANNOTATION));
        names.is_some_and(|names| names.split(',').any(|name| name == interceptor))
    }

    /// When the interceptor will be skipped: the earliest deadline among the requesters that applies to it.
    #[must_use]
    pub fn deadline_for(&self, interceptor: &str) -> Option<Timestamp> {
        if self.is_blocking(interceptor) {
            self.spec.deadline_without_bridge()
        } else {
            self.spec.deadline()
        }
    }

    /// Whether the request is final: the pod is gone, or the request was canceled.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        self.status
            .as_ref()
            .is_some_and(EvictionRequestStatus::is_finished)
    }

    /// Whether [`EVICTED`] is True: the pod is gone, or has ended.
    #[must_use]
    pub fn is_evicted(&self) -> bool {
        self.status
            .as_ref()
            .is_some_and(|status| status.is_condition_true(EVICTED))
    }

    /// Whether the request can no longer be canceled.
    #[must_use]
    pub fn is_cancellation_forbidden(&self) -> bool {
        self.status
            .as_ref()
            .is_some_and(EvictionRequestStatus::is_cancellation_forbidden)
    }
}
