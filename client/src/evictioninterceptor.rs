//! EvictionInterceptor: registers an interceptor for all pods that match a rule, without editing the pods.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, LabelSelector, ObjectMeta};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::metadata::lean;
use crate::resource::kubernetes_resource;
use crate::string_enum::string_enum;

/// Condition type: the rule is valid and in effect.
pub const ACCEPTED: &str = "Accepted";
/// The priority of an interceptor without one.
pub const DEFAULT_PRIORITY: i32 = 20_000;
/// The priority reserved for the role `controller`.
pub const CONTROLLER_PRIORITY: i32 = 10_000;
/// The allowed range of priorities.
pub const PRIORITIES: std::ops::RangeInclusive<i32> = 0..=100_000;
/// The maximum number of match conditions.
pub const MAX_MATCH_CONDITIONS: usize = 64;

/// Registers an interceptor for all pods that match a rule. Its name is the interceptor's name with `/` replaced by `.`.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct EvictionInterceptor {
    /// Standard object metadata.
    #[serde(default)]
    pub metadata: ObjectMeta,
    /// The rule.
    #[serde(default)]
    pub spec: EvictionInterceptorSpec,
    /// The observed state of the rule.
    #[serde(default)]
    pub status: Option<EvictionInterceptorStatus>,
}

kubernetes_resource!(EvictionInterceptor, ClusterResourceScope, "evictioninterceptors");
lean!(EvictionInterceptor);

string_enum! {
    /// What follows a missed heartbeat deadline.
    #[non_exhaustive]
    FailurePolicy {
        /// The pod stays until the interceptor has completed, even beyond a drainer's deadline.
        Block = "Block",
        /// The eviction continues.
        Continue = "Continue",
    }
}

string_enum! {
    /// The role of an interceptor for its pods.
    InterceptorRole {
        /// The controller that owns the pods. Has priority 10000; a pod has at most one.
        Controller = "controller",
    }
}

/// Which pods get the interceptor, and when it runs among their other interceptors.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct EvictionInterceptorSpec {
    /// The name of the interceptor: a fully qualified domain name, optionally followed by a path.
    #[serde(default)]
    #[schemars(extend("required" = true))]
    pub interceptor_name: String,
    /// Selects the namespaces of the pods. If unset, all namespaces are selected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::label_selector")]
    pub namespace_selector: Option<LabelSelector>,
    /// Selects the pods. If unset, all pods are selected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::label_selector")]
    pub pod_selector: Option<LabelSelector>,
    /// CEL expressions over the variables `pod` and `namespace`. A pod gets the interceptor only if all expressions are
    /// true.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"],
        "x-kubernetes-patch-strategy" = "merge", "x-kubernetes-patch-merge-key" = "name"))]
    pub match_conditions: Vec<MatchCondition>,
    /// Orders the interceptors of a pod: the highest priority runs first. From 0 to 100000. The priority 10000 is
    /// reserved for the role controller.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub priority: Option<i32>,
    /// Set this to controller if the interceptor is the controller that owns the pods. Otherwise leave it unset.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<InterceptorRole>,
    /// How many seconds this interceptor may go without a heartbeat, from 600 to 86400. This replaces the default
    /// heartbeatDeadlineSeconds of an EvictionRequest. If a request has another value than that default, the shorter
    /// time applies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub heartbeat_deadline_seconds: Option<i32>,
    /// What happens when the interceptor misses its heartbeat deadline. Continue, the default, skips the interceptor.
    /// Block keeps the pod until the interceptor has completed. Like a PodDisruptionBudget, Block outlasts the deadline of a
    /// drainer such as a managed upgrade, and also delays evictions from a node that is not being drained.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub on_failure: Option<FailurePolicy>,
}

impl EvictionInterceptorSpec {
    /// Whether a missed heartbeat deadline keeps the pod. A policy that this release does not know does.
    #[must_use]
    pub fn blocks_on_failure(&self) -> bool {
        self.on_failure
            .as_ref()
            .is_some_and(|policy| *policy != FailurePolicy::Continue)
    }

    /// The priority, with the default of the role applied.
    #[must_use]
    pub fn effective_priority(&self) -> i32 {
        match (self.priority, &self.role) {
            (Some(priority), _) => priority,
            (None, Some(InterceptorRole::Controller)) => CONTROLLER_PRIORITY,
            (None, _) => DEFAULT_PRIORITY,
        }
    }
}

/// A named CEL expression.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MatchCondition {
    /// The name of the condition. Unique in the list.
    #[serde(default)]
    #[schemars(extend("required" = true))]
    pub name: String,
    /// The expression, over `pod` and `namespace`. Must evaluate to a boolean.
    #[serde(default)]
    #[schemars(extend("required" = true))]
    pub expression: String,
}

/// The observed state of the rule.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct EvictionInterceptorStatus {
    /// The number of pods that match.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub matched_pods: Option<i32>,
    /// The conditions of the rule. Accepted is True while the rule is valid and in effect.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "crate::schema::conditions")]
    pub conditions: Vec<Condition>,
}
