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
    /// A CEL expression over the variable node that yields a boolean. A node is taken when it is true, and again only
    /// after it has been false. A node on which it cannot be evaluated does not start.
    #[serde(default)]
    #[schemars(extend("required" = true))]
    pub expression: String,
    /// How many seconds the expression must be true before the node starts. Defaults to 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub for_seconds: Option<i32>,
}

/// Above either limit no node starts until somebody resumes the rollout. One node alone never trips it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Breaker {
    /// How many nodes may be triggered at a time: a number, or a percentage of the pool that is rounded down and is at
    /// least 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::int_or_string")]
    pub max_triggered: Option<IntOrString>,
    /// How many different nodes may start within perSeconds. At most 500.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_starts: Option<i32>,
    /// The period of maxStarts. Defaults to 3600.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub per_seconds: Option<i32>,
    /// Triggers and starts up to this time no longer count. A time that is not before status.breaker.tripTime resumes
    /// the rollout, once it has passed.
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
    /// When the breaker tripped. While it is set, no node starts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::time")]
    pub trip_time: Option<Time>,
    /// Why it tripped.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// The latest spec.breaker.resetTime that took effect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::time")]
    pub reset_time: Option<Time>,
    /// The last start of each node that counts against maxStarts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "atomic"))]
    pub starts: Vec<NodeStart>,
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
    /// When it started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::time")]
    pub time: Option<Time>,
}
