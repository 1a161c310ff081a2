//! EvictionHook: an interceptor without code. It waits, calls the pod or runs a Job before a selected pod is evicted.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, LabelSelector, ObjectMeta, Time};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::evictioninterceptor::DEFAULT_PRIORITY;
use crate::metadata::lean;
use crate::resource::kubernetes_resource;
use crate::string_enum::string_enum;

/// Condition type: the hook can work. Otherwise its reason is an [`AcceptedReason`] that says why not.
pub const ACCEPTED: &str = "Accepted";
/// Condition type: a PodDisruptionBudget selects the pods of the hook's group, so that direct evictions are limited too.
pub const PROTECTED: &str = "Protected";
/// Condition type: False while another hook wants other pods of the group last. It is absent otherwise.
pub const ORDERED: &str = "Ordered";
/// Condition type of an EvictionRequest: it cannot be canceled because the Job of a hook runs.
pub const JOB_RUNNING: &str = "HookJobRunning";
/// The domain of the interceptor names of hooks. The permission to act as this name covers all hooks.
pub const INTERCEPTOR_DOMAIN: &str = "hook.drydock";
/// The label of a hook's Jobs and their pods: the hook's name. No hook selects a pod that has it.
pub const NAME_LABEL: &str = "evictionhook.coordination.k8s.io/name";
/// The label of a hook's Jobs and their pods: the hook's UID.
pub const UID_LABEL: &str = "evictionhook.coordination.k8s.io/uid";
/// The label of a hook's Jobs and their pods: the UID of the EvictionRequest.
pub const REQUEST_UID_LABEL: &str = "evictionhook.coordination.k8s.io/request-uid";
/// The annotation of a hook's Jobs and their pods: the name of the pod that is to be evicted.
pub const POD_ANNOTATION: &str = "evictionhook.coordination.k8s.io/pod";

/// The maximum length of a hook's name, which is the value of a label.
pub const MAX_NAME_LENGTH: usize = 63;
/// The maximum number of entries in `status.slots`.
pub const MAX_SLOTS: usize = 500;
/// The maximum length of the message of an entry in `status.slots`, in bytes.
pub const MAX_SLOT_MESSAGE_BYTES: usize = 1024;

/// The name under which a hook appears among the interceptors of a request.
#[must_use]
pub fn interceptor_name(hook: &str) -> String {
    format!("{hook}.{INTERCEPTOR_DOMAIN}")
}

/// The name of the hook that an interceptor name stands for; `None` for other interceptors.
#[must_use]
pub fn hook_name(interceptor: &str) -> Option<&str> {
    let hook = interceptor.strip_suffix(INTERCEPTOR_DOMAIN)?.strip_suffix('.')?;
    (!hook.is_empty() && !hook.contains('/')).then_some(hook)
}

/// Whether an interceptor name is reserved for hooks, so that no pod and no EvictionInterceptor may declare it.
#[must_use]
pub fn is_reserved_name(interceptor: &str) -> bool {
    interceptor == INTERCEPTOR_DOMAIN || hook_name(interceptor).is_some()
}

/// Waits, calls the pod or runs a Job before a selected pod of its namespace is evicted.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct EvictionHook {
    /// Standard object metadata.
    #[serde(default)]
    pub metadata: ObjectMeta,
    /// The pods and the action.
    #[serde(default)]
    pub spec: EvictionHookSpec,
    /// The observed state.
    #[serde(default)]
    pub status: Option<EvictionHookStatus>,
}

kubernetes_resource!(EvictionHook, NamespaceResourceScope, "evictionhooks");
lean!(EvictionHook);

string_enum! {
    /// What follows a failed action or its timeout.
    #[non_exhaustive]
    FailurePolicy {
        /// The pod stays until the action has succeeded, even beyond a drainer's deadline.
        Block = "Block",
        /// The eviction continues.
        Continue = "Continue",
        /// The pod stays, and the action is retried with backoff until a drainer's deadline.
        Retry = "Retry",
    }
}

/// The pods of a hook, and what happens before their eviction.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct EvictionHookSpec {
    /// Selects pods in the hook's namespace. An empty selector selects all of them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::label_selector", extend("required" = true))]
    pub pod_selector: Option<LabelSelector>,
    /// Orders the interceptors of a pod: the highest priority runs first. Any value from 0 to 100000 except 10000 is
    /// allowed. At equal priority, hooks with http or job run last. A surge runs before such a hook, unless the hook's
    /// priority is above 20000. Immutable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("default" = 20000))]
    pub priority: Option<i32>,
    /// A CEL expression over the variable `pod`, evaluated when the hook is about to act on the pod. If the expression is
    /// false, the hook skips its action. An evaluation error counts as a failure of the hook.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub when: String,
    /// How many seconds one attempt of the action may take. Time that the pod waits because of the group's limit does not
    /// count.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("required" = true))]
    pub timeout_seconds: Option<i32>,
    /// What happens when the action fails or times out. Continue lets the eviction proceed. Retry keeps the pod and
    /// retries the action, until the deadline of a drainer such as a managed upgrade. Block keeps the pod beyond that
    /// deadline, as a PodDisruptionBudget does, and also delays evictions from a node that is not being drained. The
    /// default is Continue for a wait hook, and Retry for other hooks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub on_failure: Option<FailurePolicy>,
    /// Delays the eviction until the pod ends, or until an expression is true. At most one of wait, http and job may be
    /// set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wait: Option<WaitAction>,
    /// Sends POST requests to the pod until it responds with 200. Requires permission to create and delete pods/proxy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub http: Option<HttpAction>,
    /// Runs a Job before the pod is evicted. Requires permission to create Jobs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job: Option<JobAction>,
    /// Limits how many of the selected pods are evicted at a time, and sets their order. If unset, a hook with http or
    /// job handles one pod at a time, and a wait hook has no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<Group>,
}

impl EvictionHookSpec {
    /// The priority, with its default.
    #[must_use]
    pub fn effective_priority(&self) -> i32 {
        self.priority.unwrap_or(DEFAULT_PRIORITY)
    }

    /// The policy in effect. A hook without an action cannot succeed, so it never has `Block`. A policy that this release
    /// does not know counts as `Block`.
    #[must_use]
    pub fn effective_failure_policy(&self) -> FailurePolicy {
        match &self.on_failure {
            Some(FailurePolicy::Continue) => FailurePolicy::Continue,
            None if self.wait.is_some() => FailurePolicy::Continue,
            Some(FailurePolicy::Block | FailurePolicy::Other(_)) if self.action_name().is_some() => {
                FailurePolicy::Block
            }
            _ => FailurePolicy::Retry,
        }
    }

    /// Whether a failure keeps the pod, as under `Retry` and `Block`.
    #[must_use]
    pub fn retries_on_failure(&self) -> bool {
        self.effective_failure_policy() != FailurePolicy::Continue
    }

    /// Whether the pod stays until the action has succeeded, even beyond a drainer's deadline.
    #[must_use]
    pub fn blocks_on_failure(&self) -> bool {
        self.effective_failure_policy() == FailurePolicy::Block
    }

    /// The group, with the default of the action; `None` if there is no limit.
    #[must_use]
    pub fn effective_group(&self) -> Option<Group> {
        let is_implied = self.http.is_some() || self.job.is_some();
        self.group.clone().or_else(|| is_implied.then(Group::default))
    }

    /// The name of the action's field; `None` for a hook that has only a group.
    #[must_use]
    pub fn action_name(&self) -> Option<&'static str> {
        let wait = self.wait.as_ref().map(|_| "wait");
        wait.or(self.http.as_ref().map(|_| "http"))
            .or(self.job.as_ref().map(|_| "job"))
    }
}

/// Waits for the pod.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct WaitAction {
    /// A CEL expression over the variable `pod`. The wait ends when the expression is true. If empty, the hook waits
    /// until the pod ends.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub until: String,
}

/// Calls the pod at its own IP address.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct HttpAction {
    /// The name of a container port of the pod.
    #[serde(default)]
    #[schemars(extend("required" = true))]
    pub port: String,
    /// The path, with an optional query.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schemars(extend("default" = "/"))]
    pub path: String,
}

/// Runs a Job for each pod and attempt.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct JobAction {
    /// The name of a suspended CronJob in the hook's namespace, whose Job template is copied.
    #[serde(default)]
    #[schemars(extend("required" = true))]
    pub from_cron_job: String,
}

/// The limit and the order of evictions among the selected pods.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Group {
    /// How many selected pods may be unavailable, for whatever reason: a number, or a percentage that is rounded down
    /// and is at least 1. Defaults to 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::int_or_string")]
    pub max_unavailable: Option<IntOrString>,
    /// Groups the pods by this label of their nodes, such as topology.kubernetes.io/zone. Pods are evicted in one zone
    /// (one value of the label) at a time, and maxUnavailable applies within that zone.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub topology_key: String,
    /// Selects pods, such as a leader, that are evicted after the other pods whose eviction is requested. This order also
    /// applies to surges, and to the other hooks of those pods.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::label_selector")]
    pub last: Option<LabelSelector>,
}

string_enum! {
    /// The reason of the condition [`ACCEPTED`].
    #[non_exhaustive]
    AcceptedReason {
        /// The hook can work.
        Accepted = "Accepted",
        /// A selector or an expression does not compile.
        Invalid = "Invalid",
        /// The CronJob does not exist.
        CronJobNotFound = "CronJobNotFound",
        /// The CronJob is not suspended.
        CronJobNotSuspended = "CronJobNotSuspended",
        /// The labels of the CronJob's pods match the hook's selector, or its template cannot be used for another reason.
        InvalidJobTemplate = "InvalidJobTemplate",
        /// The controller may not read the CronJob or create Jobs in the namespace.
        Forbidden = "Forbidden",
        /// A selected pod has no container port of that name.
        PortNotFound = "PortNotFound",
        /// A selected pod uses the host's network, or has an address that is not called.
        AddressRefused = "AddressRefused",
    }
}

string_enum! {
    /// How far a hook is with a pod.
    #[derive(Default)]
    #[non_exhaustive]
    Phase {
        /// The pod has its slot. The action has not started, for example because its PodDisruptionBudget has no room.
        #[default]
        Pending = "Pending",
        /// The action runs.
        Running = "Running",
        /// The last attempt failed, and the action is retried.
        Failed = "Failed",
        /// The attempt timed out or the eviction was canceled, and the action is being ended.
        Canceling = "Canceling",
        /// The action has ended or was skipped, and the pod may be evicted.
        Evicting = "Evicting",
        /// The pod is gone, and its replacement is not ready.
        Replacing = "Replacing",
    }
}

string_enum! {
    /// Why the last attempt of a slot has failed.
    #[non_exhaustive]
    SlotCause {
        /// The Job ran and failed, so it has a log.
        JobFailed = "JobFailed",
        /// The attempt timed out.
        TimedOut = "TimedOut",
        /// The call failed, the Job could not be created, or the hook cannot be evaluated.
        Error = "Error",
    }
}

/// The observed state of a hook.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct EvictionHookStatus {
    /// The generation most recently processed by the controller.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The number of pods that the hook selects.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub matched_pods: Option<i32>,
    /// The number of pods that wait because of the group's limit or order.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waiting_pods: Option<i32>,
    /// The pods that the hook is working on. Each occupies one of the group's maxUnavailable slots. At most 500.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "atomic"))]
    pub slots: Vec<Slot>,
    /// Accepted is False while the hook cannot work. Protected is False while no PodDisruptionBudget selects the pods of
    /// the hook's group. Ordered is False while another hook's group.last selects other pods of the group.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "crate::schema::conditions")]
    pub conditions: Vec<Condition>,
}

/// A pod that occupies a slot of the group. The entry is stored before the action starts, so that a restarted controller
/// can continue the action.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Slot {
    /// The name of the pod.
    #[serde(default)]
    #[schemars(extend("required" = true))]
    pub pod: String,
    /// The UID of the pod, which is the name of its EvictionRequest.
    #[serde(default)]
    #[schemars(extend("required" = true))]
    pub uid: String,
    /// The UID of the EvictionRequest.
    #[serde(default, rename = "requestUID", skip_serializing_if = "String::is_empty")]
    pub request_uid: String,
    /// The UID of the pod's controller, which is to replace it.
    #[serde(default, rename = "ownerUID", skip_serializing_if = "String::is_empty")]
    pub owner_uid: String,
    /// The number of pods of the owning workload at the time when this pod got its slot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner_pods: Option<i32>,
    /// The node of the pod.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub node: String,
    /// The node's value of the group's topologyKey.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub zone: String,
    /// Pending, Running, Failed, Canceling, Evicting or Replacing.
    #[serde(default)]
    #[schemars(extend("required" = true))]
    pub phase: Phase,
    /// When the slot was taken.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::time")]
    pub start_time: Option<Time>,
    /// When the phase began. The phase Replacing keeps the time at which Evicting began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::time")]
    pub since: Option<Time>,
    /// The number of the current or last attempt, from 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub attempt: Option<i32>,
    /// The name of that attempt's Job.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub job: String,
    /// The HTTP endpoint that the hook called. After a cancellation, the hook sends DELETE to this endpoint, even if its
    /// spec has changed since.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub http: Option<HttpAction>,
    /// When the attempt, or the wait for a replacement, times out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::time")]
    pub deadline: Option<Time>,
    /// When the failed action is retried.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::time")]
    pub next_attempt_time: Option<Time>,
    /// What the hook waits for, or why the attempt failed. At most 1024 bytes.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// Why the last attempt has failed: `JobFailed`, `TimedOut` or `Error`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<SlotCause>,
    /// When the hook first started a Job or an HTTP call for the pod while the pod was ready. If the pod becomes unready
    /// after this time, the hook may be the cause.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::time")]
    pub hand_over_time: Option<Time>,
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    #[test]
    fn only_names_under_the_domain_stand_for_hooks() {
        assert_eq!(hook_name(&interceptor_name("db.leader")), Some("db.leader"));
        for other in [
            "hook.drydock",
            ".hook.drydock",
            "webhook.drydock",
            "a.io/b.hook.drydock",
        ] {
            assert_eq!(hook_name(other), None, "{other}");
        }
        assert!(is_reserved_name("hook.drydock") && !is_reserved_name("webhook.drydock"));
    }

    #[test]
    fn defaults_depend_on_the_action() {
        let defaults = |spec: Value| {
            let spec: EvictionHookSpec = from_value(spec).unwrap();
            (spec.effective_failure_policy(), spec.effective_group().is_some())
        };
        for (spec, policy, has_group) in [
            (json!({"wait": {}}), "Continue", false),
            (json!({"wait": {}, "onFailure": "Retry"}), "Retry", false),
            (json!({"http": {}}), "Retry", true),
            (json!({"job": {}}), "Retry", true),
            (json!({"job": {}, "onFailure": "Continue"}), "Continue", true),
            (json!({"job": {}, "onFailure": "Block"}), "Block", true),
            (
                json!({"wait": {}, "onFailure": "New", "group": {}}),
                "Block",
                true,
            ),
            (json!({"group": {}}), "Retry", true),
            (json!({"group": {}, "onFailure": "Block"}), "Retry", true),
        ] {
            assert_eq!(defaults(spec.clone()), (policy.into(), has_group), "{spec}");
        }
    }
}
