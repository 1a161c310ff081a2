//! The trigger of a rollout, and its breaker.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Which nodes of the pool need the action.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Trigger {
    /// A boolean CEL expression over the variable node. When it is true for a node, the rollout drains that node and runs
    /// the action. The node is triggered again only after the expression has been false. If the expression cannot be
    /// evaluated for a node, that node does not start.
    #[serde(default)]
    #[schemars(extend("required" = true))]
    pub expression: String,
    /// How many seconds the expression must stay true before the node's drain starts. Defaults to 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub for_seconds: Option<i32>,
}

/// If either limit is exceeded, the rollout starts no further node until somebody resumes it. One node alone never trips
/// the breaker.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Breaker {
    /// The breaker trips when more nodes than this are triggered at once: a number, or a percentage of the pool that is
    /// rounded down and is at least 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::int_or_string")]
    pub max_triggered: Option<IntOrString>,
    /// The breaker trips when more than this many different nodes would start within perSeconds. At most 500.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_starts: Option<i32>,
    /// The period in which maxStarts counts nodes, in seconds. Defaults to 3600.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub per_seconds: Option<i32>,
    /// Resets the breaker: triggers and starts up to this time no longer count. To resume a stopped rollout, set a time
    /// at or after status.breaker.tripTime. The rollout resumes once that time has passed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::time")]
    pub reset_time: Option<Time>,
}

impl Breaker {
    /// The default of `perSeconds`.
    pub const PER_SECONDS: i32 = 3600;
}

/// The state of the breaker.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct BreakerStatus {
    /// When the breaker tripped. While this field is set, the rollout starts no further node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::time")]
    pub trip_time: Option<Time>,
    /// Why the breaker tripped.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// The latest spec.breaker.resetTime that took effect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::time")]
    pub reset_time: Option<Time>,
    /// The nodes that count against maxStarts, each with the time of its last start.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "atomic"))]
    pub starts: Vec<NodeStart>,
    /// With until: Deleted, the latest nodes in a row that were already triggered when they joined after a deletion, each
    /// with the time of its creation. Three trip the breaker, even without spec.breaker.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "atomic"))]
    pub triggered_new_nodes: Vec<NodeStart>,
}

/// When a node started.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct NodeStart {
    /// The name of the node.
    #[serde(default)]
    #[schemars(extend("required" = true))]
    pub name: String,
    /// When the node started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::time")]
    pub time: Option<Time>,
}
