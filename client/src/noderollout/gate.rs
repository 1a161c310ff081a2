//! The gates of a rollout.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::string_enum::string_enum;

/// The name of the gate that Drydock 0.11 and earlier added to a rollout with a trigger, and that stored rollouts still have. Its
/// expression is `false`. It is ignored as long as the rollout has its trigger.
pub const TRIGGER_GUARD: &str = "trigger-requires-v0.2";
/// Like [`TRIGGER_GUARD`], for a rollout with an `After` gate on objects or on Prometheus.
pub const GATES_GUARD: &str = "gates-require-v0.2";

/// A condition on the node, on other objects, or on Prometheus.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Gate {
    /// The name of the gate, which messages show.
    #[serde(default)]
    #[schemars(extend("required" = true))]
    pub name: String,
    /// When the gate is checked. Before: a node's drain starts only if the gate passes. After: a node that has returned
    /// to service counts as done only if the gate passes.
    #[serde(default)]
    #[schemars(extend("default" = "Before"))]
    pub when: GateTime,
    /// A CEL expression that must be true for the gate to pass. It reads the variable node or, if the field objects is
    /// set, the variable object. An evaluation error counts as false. Required, unless the field prometheus is set.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub expression: String,
    /// Selects objects to check instead of the node. The gate passes if the expression is true for every selected object,
    /// and fails if no object is selected. Requires permission to list the objects.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub objects: Option<GateObjects>,
    /// A Prometheus query. The gate passes while the query returns no series.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prometheus: Option<GatePrometheus>,
}

impl Gate {
    /// Whether its expression is over the variable `node`.
    #[must_use]
    pub const fn is_on_node(&self) -> bool {
        self.objects.is_none() && self.prometheus.is_none()
    }

    /// Whether it is [`TRIGGER_GUARD`] or [`GATES_GUARD`].
    #[must_use]
    pub fn is_guard(&self) -> bool {
        self.name == TRIGGER_GUARD || self.name == GATES_GUARD
    }
}

/// The objects that a gate reads.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct GateObjects {
    /// The API group and version of the objects, such as v1 or ceph.rook.io/v1.
    #[serde(default)]
    #[schemars(extend("required" = true))]
    pub api_version: String,
    /// The plural resource name of the objects, such as configmaps. Secrets are not allowed.
    #[serde(default)]
    #[schemars(extend("required" = true))]
    pub resource: String,
    /// The namespace of the objects. Leave it empty for all namespaces, or for a cluster-scoped resource.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    /// Selects only objects with this name.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// Selects only objects with these labels.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::label_selector")]
    pub label_selector: Option<LabelSelector>,
}

// A label selector consists of strings, although k8s-openapi does not derive `Eq` for it.
impl Eq for GateObjects {}

impl GateObjects {
    /// The group, which is empty for the core group, and the version.
    #[must_use]
    pub fn group_version(&self) -> (&str, &str) {
        self.api_version
            .split_once('/')
            .unwrap_or(("", &self.api_version))
    }
}

/// The Prometheus query of a gate.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct GatePrometheus {
    /// The name of a Prometheus source in the controller's configuration.
    #[serde(default)]
    #[schemars(extend("required" = true))]
    pub source: String,
    /// The gate passes while this query returns no series.
    #[serde(default)]
    #[schemars(extend("required" = true))]
    pub query: String,
}

string_enum! {
    /// When a gate is checked.
    #[derive(Default)]
    GateTime {
        /// Before the node starts.
        #[default]
        Before = "Before",
        /// After the node has returned to service.
        After = "After",
    }
}
