//! The definitions of release 0.1.0 of the types that have gained fields in [`drydock_client`].
//!
//! A new field breaks struct literals, so these never change. Version v1alpha1 serves [`Requester`] and
//! [`NodeMaintenanceSpec`] in this shape.

use drydock_client::evictionrequest::{EvictionRequestStatus, EvictionTarget, EvictionType};
use drydock_client::kubernetes_resource;
use drydock_client::nodemaintenance::{DrainPlanEntry, NodeMaintenanceStatus, NodeSelector, Stage};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A request that one pod leaves its node. Its name is the pod's UID.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct EvictionRequest {
    /// Standard object metadata, without managed fields.
    #[serde(
        default,
        deserialize_with = "drydock_client::metadata::without_managed_fields"
    )]
    pub metadata: ObjectMeta,
    /// The desired eviction.
    #[serde(default)]
    pub spec: EvictionRequestSpec,
    /// The observed progress.
    #[serde(default)]
    pub status: Option<EvictionRequestStatus>,
}

kubernetes_resource!(EvictionRequest, NamespaceResourceScope, "evictionrequests");

impl EvictionRequest {
    /// Whether the request is final: the pod is gone, or the request was canceled.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        self.status
            .as_ref()
            .is_some_and(EvictionRequestStatus::is_finished)
    }

    /// Whether the request can no longer be canceled.
    #[must_use]
    pub fn is_cancellation_forbidden(&self) -> bool {
        self.status
            .as_ref()
            .is_some_and(EvictionRequestStatus::is_cancellation_forbidden)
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
    /// active. From 600 to 86400. Immutable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("default" = 1200))]
    pub heartbeat_deadline_seconds: Option<i32>,
    /// How long the finished request is kept, in seconds. If unset, the controller's default applies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl_seconds_after_finished: Option<i32>,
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
}

/// Declares that nodes go out of service.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NodeMaintenance {
    /// Standard object metadata, without managed fields.
    #[serde(
        default,
        deserialize_with = "drydock_client::metadata::without_managed_fields"
    )]
    pub metadata: ObjectMeta,
    /// The desired maintenance.
    #[serde(default)]
    pub spec: NodeMaintenanceSpec,
    /// The observed progress.
    #[serde(default)]
    pub status: Option<NodeMaintenanceStatus>,
}

kubernetes_resource!(NodeMaintenance, ClusterResourceScope, "nodemaintenances");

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
