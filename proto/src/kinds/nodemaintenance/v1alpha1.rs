//! Version v1alpha1, as Kubernetes' KEP-4212 proposes it: a spec without the options of a drain, and a status without the
//! drain of each node, counts of nodes, and blockers.

use drydock_client::nodemaintenance::{DrainPlanEntry, NodeSelector, Stage, StageStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::kinds::hidden::{hide, keep_hidden, members_mut};
use crate::kinds::{Context, Conversion, ConversionError, Version};

/// The version.
pub(super) const VERSION: Version = Version {
    name: "v1alpha1",
    alias: None,
    spec: spec_schema,
    status: status_schema,
    conversion: Conversion::Functions { to_hub, from_hub },
    paths: &[],
};

/// The members of `spec` in this version.
const SPEC: &[&str] = &["nodeSelector", "stage", "drainPlan", "reason"];
/// The members of `status` in this version.
const STATUS: &[&str] = &["stageStatuses", "drainStatus", "conditions"];
/// The members of `status.drainStatus` in this version.
const DRAIN_STATUS: &[&str] = &[
    "reachedDrainTargets",
    "podsPendingEvictionRequest",
    "activeEvictionRequests",
];

/// The desired maintenance.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeMaintenanceSpec {
    /// The nodes to take out of service. May change only while the stage is Idle.
    #[serde(default)]
    pub node_selector: Option<NodeSelector>,
    /// The stage that the maintenance is to reach. Idle changes nothing, Cordon cordons the nodes, Drain also evicts
    /// their pods, and Complete returns the nodes to service. The stage may only move forward, and may skip stages.
    #[serde(default)]
    #[schemars(extend("default" = "Idle"))]
    pub stage: Stage,
    /// The steps of the drain, which set the order in which pods are evicted. When the maintenance is created, the server
    /// adds default entries and sorts the plan. Immutable.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "atomic"))]
    pub drain_plan: Vec<DrainPlanEntry>,
    /// A human readable reason. Shown in events and messages.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
}

/// The observed progress of the maintenance.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeMaintenanceStatus {
    /// The stages that have started, in order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]))]
    pub stage_statuses: Vec<StageStatus>,
    /// The progress of the drain, summed over all selected nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drain_status: Option<DrainStatus>,
    /// The conditions of the maintenance. Drained is True when the selected nodes are drained.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "crate::schema::conditions")]
    pub conditions: Vec<Condition>,
}

/// The progress of the drain, summed over all selected nodes.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DrainStatus {
    /// The entries of the drain plan that the drain has reached on all selected nodes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "atomic"))]
    pub reached_drain_targets: Vec<DrainPlanEntry>,
    /// The number of pods that the drain is to evict, and that have no EvictionRequest yet.
    #[serde(default)]
    pub pods_pending_eviction_request: i32,
    /// The number of active EvictionRequests for pods that the drain is to evict.
    #[serde(default)]
    pub active_eviction_requests: i32,
}

/// The JSON schema of `spec`.
fn spec_schema() -> Value {
    crate::schema::inlined::<NodeMaintenanceSpec>()
}

/// The JSON schema of `status`.
fn status_schema() -> Value {
    crate::schema::inlined::<NodeMaintenanceStatus>()
}

#[expect(clippy::unnecessary_wraps, reason = "a conversion has this type")]
fn to_hub(object: &mut Value, context: &Context<'_>) -> Result<(), ConversionError> {
    if let Some(spec) = context.stored.and_then(|stored| stored.get("spec")) {
        keep_hidden(members_mut(object, "spec"), Some(spec), SPEC);
    }
    let stored = context.stored.and_then(|stored| stored.get("status"));
    if stored.is_none() {
        return Ok(());
    }
    let status = members_mut(object, "status");
    keep_hidden(status, stored, STATUS);
    if let Some(drain) = stored.and_then(|stored| stored.get("drainStatus"))
        && let Some(shown) = status.get_mut("drainStatus").and_then(Value::as_object_mut)
    {
        keep_hidden(shown, Some(drain), DRAIN_STATUS);
    }
    Ok(())
}

#[expect(clippy::unnecessary_wraps, reason = "a conversion has this type")]
fn from_hub(object: &mut Value) -> Result<(), ConversionError> {
    hide(object.get_mut("spec"), SPEC);
    hide(object.get_mut("status"), STATUS);
    hide(object.pointer_mut("/status/drainStatus"), DRAIN_STATUS);
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn what_this_version_does_not_show_is_kept_from_the_stored_object() {
        let stored = json!({"spec": {"stage": "Drain", "podSelector": {}},
            "status": {"selectedNodes": 2, "nodeStatuses": [{}],
            "drainStatus": {"drainMessage": "Draining", "activeEvictionRequests": 1}}});
        let mut shown = stored.clone();
        from_hub(&mut shown).unwrap();
        assert_eq!(
            shown,
            json!({"spec": {"stage": "Drain"}, "status": {"drainStatus": {"activeEvictionRequests": 1}}})
        );
        shown["status"]["drainStatus"]["activeEvictionRequests"] = json!(0);
        let context = Context {
            stored: Some(&stored),
            now: "2026-06-01T12:00:00Z",
        };
        to_hub(&mut shown, &context).unwrap();
        let mut expected = stored.clone();
        expected["status"]["drainStatus"]["activeEvictionRequests"] = json!(0);
        assert_eq!(shown, expected);
    }
}
