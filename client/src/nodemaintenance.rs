//! NodeMaintenance: declares that nodes go out of service, with a plan for the order in which their pods are drained.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, LabelSelector, ObjectMeta, Time};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::kubernetes_resource;
use crate::metadata::lean;
use crate::reason::Reason;
use crate::string_enum::string_enum;

/// Condition type: every targeted pod of every selected node is gone.
pub const DRAINED: &str = "Drained";
/// The finalizer that keeps a maintenance until its nodes have been returned to service.
pub const COMPLETION_FINALIZER: &str = "nodemaintenance.k8s.io/maintenance-completion";
/// The annotation on a Node that records what maintenances have changed on it, as JSON.
pub const STATUS_ANNOTATION: &str = "nodemaintenance.coordination.k8s.io/status";
/// The label of a Node that has [`STATUS_ANNOTATION`]. Pods that tolerate a cordon can prefer nodes without it.
pub const HELD_LABEL: &str = "nodemaintenance.coordination.k8s.io/held";
/// The annotation of a Node that was released by force: the UIDs of the maintenances that leave it alone, with commas.
pub const RELEASED_ANNOTATION: &str = "nodemaintenance.coordination.k8s.io/released";
/// The annotation of a maintenance that was restored from a backup: the time. Removing it confirms the maintenance.
pub const RESTORED_ANNOTATION: &str = "nodemaintenance.coordination.k8s.io/restored";
/// Reason of a blocker: a pod that Drydock needs stays. It does not count against [`DRAINED`].
pub const OWN_POD: &str = Reason::OwnPod.as_str();
/// Reason of a blocker: a pod that Drydock needs waits for another replica.
pub const OWN_POD_WAITING: &str = Reason::OwnPodWaiting.as_str();
/// Reason of a blocker: a restored maintenance leaves the node alone until it is confirmed.
pub const RESTORED: &str = Reason::Restored.as_str();
/// Reason of a blocker: the node was released by force.
pub const RELEASED: &str = Reason::Released.as_str();
/// Kubernetes' label of a Node that load balancers send no traffic to.
pub const EXCLUDE_FROM_LOAD_BALANCERS_LABEL: &str = "node.kubernetes.io/exclude-from-external-load-balancers";
/// The label of a Node whose [`EXCLUDE_FROM_LOAD_BALANCERS_LABEL`] a maintenance has set.
pub const EXCLUDED_LABEL: &str = "nodemaintenance.coordination.k8s.io/excluded";
/// The taint that keeps DaemonSet pods from being recreated on the node.
pub const DRAIN_TAINT: &str = "nodemaintenance.coordination.k8s.io/drain";
/// The effect of [`DRAIN_TAINT`].
pub const DRAIN_TAINT_EFFECT: &str = "NoSchedule";
/// The pod priorities for which every plan has an entry per pod type: the highest of user-defined classes,
/// `system-cluster-critical`, `system-node-critical`, and the largest 32-bit integer.
pub const DEFAULT_PLAN_PRIORITIES: [i32; 4] = [1_000_000_000, 2_000_000_000, 2_000_001_000, i32::MAX];
/// The largest number of entries of a drain plan, the default ones included.
pub const MAX_PLAN_ENTRIES: usize = 64;
/// The largest size of a node selector: its terms, requirements and values together. Every node is compared with them.
pub const MAX_SELECTOR_SIZE: usize = 20_000;

/// The maximum number of blockers in a status.
pub const MAX_BLOCKERS: usize = 20;
/// The maximum length of a blocker's message, in bytes.
pub const MAX_BLOCKER_MESSAGE_BYTES: usize = 1024;

/// The maximum number of nodes in `status.cordonedBefore`.
pub const MAX_CORDONED_BEFORE: usize = 5000;

/// Declares that nodes go out of service.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NodeMaintenance {
    /// Standard object metadata.
    #[serde(default)]
    pub metadata: ObjectMeta,
    /// The desired maintenance.
    #[serde(default)]
    pub spec: NodeMaintenanceSpec,
    /// The observed progress.
    #[serde(default)]
    pub status: Option<NodeMaintenanceStatus>,
}

kubernetes_resource!(NodeMaintenance, ClusterResourceScope, "nodemaintenances");
lean!(NodeMaintenance);

string_enum! {
    /// The stage that a maintenance should reach. May only move forward.
    #[derive(Default)]
    Stage {
        /// Nothing is changed.
        #[default]
        Idle = "Idle",
        /// The nodes are cordoned.
        Cordon = "Cordon",
        /// The pods of the nodes are evicted.
        Drain = "Drain",
        /// The nodes return to service.
        Complete = "Complete",
    }
}

impl Stage {
    /// The position in the order of stages; `None` for a value this release does not know.
    #[must_use]
    pub fn rank(&self) -> Option<usize> {
        Self::KNOWN.iter().position(|known| *known == self.as_str())
    }
}

string_enum! {
    /// Which pods an entry of a drain plan selects.
    #[derive(Default)]
    PodType {
        /// All pods except static pods and those of DaemonSets.
        #[default]
        Default = "Default",
        /// Pods of DaemonSets.
        DaemonSet = "DaemonSet",
        /// Static pods.
        Static = "Static",
    }
}

impl PodType {
    /// The position in the order of a plan; `None` for a value this release does not know.
    #[must_use]
    pub fn rank(&self) -> Option<usize> {
        Self::KNOWN.iter().position(|known| *known == self.as_str())
    }
}

/// The desired maintenance.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeMaintenanceSpec {
    /// The nodes to take out of service. May change only while the stage is Idle.
    #[serde(default)]
    pub node_selector: Option<NodeSelector>,
    /// Idle, Cordon, Drain or Complete. May only move forward; stages may be skipped.
    #[serde(default)]
    #[schemars(extend("default" = "Idle"))]
    pub stage: Stage,
    /// The order in which pods are drained. On creation the server adds default entries and sorts the plan. Immutable.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "atomic"))]
    pub drain_plan: Vec<DrainPlanEntry>,
    /// A human readable reason. Shown in events and messages.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// Only pods that match are drained; the others stay. May change only before the stage Drain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::label_selector")]
    pub pod_selector: Option<LabelSelector>,
    /// Drain (if unset) or Ignore. Ignore leaves DaemonSet pods and static pods alone, and sets no taint. May change
    /// only before the stage Drain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub daemon_set_pods: Option<DaemonSetPods>,
    /// Evict (if unset) or Block. With Block, a running pod without a controller and without an interceptor of its own
    /// stays and blocks the drain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unmanaged_pods: Option<PodPolicy>,
    /// Evict (if unset) or Block. With Block, a running pod with an emptyDir volume and without an interceptor of its
    /// own stays and blocks the drain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub empty_dir_pods: Option<PodPolicy>,
    /// For a maintenance of one node: uncordoning the node completes the maintenance instead of being reverted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub complete_on_uncordon: Option<bool>,
    /// When only PodDisruptionBudgets have blocked a Default entry of the plan for this many seconds, the next Default
    /// entry starts too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub entry_timeout_seconds: Option<i32>,
    /// How many seconds at most the condition Drained waits for the volumes of evicted pods to detach. If unset, it
    /// does not wait.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volume_detach_timeout_seconds: Option<i32>,
    /// Overrides the termination grace period of the pods, in seconds. Requires permission to delete pods in all
    /// namespaces.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grace_period_seconds: Option<i64>,
    /// When the drain stops waiting. Requires permission to delete pods in all namespaces.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub escalation: Option<Escalation>,
    /// How many seconds the completed maintenance is kept. If unset, it is not deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl_seconds_after_complete: Option<i32>,
    /// Takes drained nodes out of external load balancers. May change only before the stage Drain.
    #[cfg(feature = "v0_2")]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub load_balancers: Option<LoadBalancers>,
    /// How many seconds at most the drain waits for a pod that can finish and is marked as not to be disrupted. If
    /// unset, it does not wait.
    #[cfg(feature = "v0_2")]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub busy_pod_timeout_seconds: Option<i32>,
}

/// How a drained node leaves external load balancers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct LoadBalancers {
    /// Once its pods are gone and until it returns, the node has the label
    /// node.kubernetes.io/exclude-from-external-load-balancers. The last eligible node is never labeled.
    #[serde(default)]
    pub exclude: bool,
    /// How many seconds after that label the node counts as drained. Defaults to 30.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delay_seconds: Option<i32>,
}

impl LoadBalancers {
    /// The default of `delaySeconds`.
    pub const DELAY_SECONDS: i32 = 30;

    /// The delay in seconds, with its default. It is 0 unless nodes are excluded.
    #[must_use]
    pub fn delay(&self) -> i32 {
        if self.exclude {
            self.delay_seconds.unwrap_or(Self::DELAY_SECONDS)
        } else {
            0
        }
    }
}

string_enum! {
    /// Whether a drain includes DaemonSet pods and static pods.
    #[derive(Default)]
    DaemonSetPods {
        /// They are drained after all other pods.
        #[default]
        Drain = "Drain",
        /// They stay.
        Ignore = "Ignore",
    }
}

string_enum! {
    /// What a drain does with pods whose eviction loses something.
    #[derive(Default)]
    PodPolicy {
        /// They are evicted.
        #[default]
        Evict = "Evict",
        /// They stay and block the drain.
        Block = "Block",
    }
}

/// When a drain stops waiting.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Escalation {
    /// This many seconds after the stage Drain started, interceptors are skipped and pods are evicted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub skip_interceptors_after_seconds: Option<i32>,
    /// This many seconds after the stage Drain started, pods are deleted instead of evicted, which bypasses
    /// PodDisruptionBudgets.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ignore_budgets_after_seconds: Option<i32>,
    /// This many seconds after a pod's deletionTimestamp, the drain no longer waits for it. It is never force-deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ignore_terminating_after_seconds: Option<i32>,
}

/// A node selector: a node is selected when at least one term matches it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-map-type" = "atomic"))]
pub struct NodeSelector {
    /// A node is selected when any term matches it.
    #[serde(default)]
    #[schemars(extend("required" = true, "x-kubernetes-list-type" = "atomic"))]
    pub node_selector_terms: Vec<NodeSelectorTerm>,
}

/// Requirements that must all be satisfied. An empty term matches no node.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-map-type" = "atomic"))]
pub struct NodeSelectorTerm {
    /// Requirements on labels.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "atomic"))]
    pub match_expressions: Vec<NodeSelectorRequirement>,
    /// Requirements on fields. Only metadata.name is supported.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "atomic"))]
    pub match_fields: Vec<NodeSelectorRequirement>,
}

/// One requirement of a term.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeSelectorRequirement {
    /// The label key or the field.
    #[serde(default)]
    #[schemars(extend("required" = true))]
    pub key: String,
    /// `In`, `NotIn`, `Exists`, `DoesNotExist`, `Gt` or `Lt`.
    #[serde(default)]
    #[schemars(extend("required" = true))]
    pub operator: String,
    /// The values that the operator compares with.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "atomic"))]
    pub values: Vec<String>,
}

/// One entry of a drain plan: pods of a type up to a priority.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DrainPlanEntry {
    /// Default, DaemonSet or Static.
    #[serde(default)]
    #[schemars(extend("required" = true))]
    pub pod_type: PodType,
    /// Selects pods with this priority or a lower one.
    #[serde(default)]
    #[schemars(extend("required" = true))]
    pub pod_priority: i32,
    /// Restricts the entry to pods that match this label selector.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::label_selector")]
    pub pod_selector: Option<LabelSelector>,
}

/// The observed progress of the maintenance.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeMaintenanceStatus {
    /// The stages that have started, in order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]))]
    pub stage_statuses: Vec<StageStatus>,
    /// The drain of all selected nodes together.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drain_status: Option<DrainStatus>,
    /// The drain of each node. Nodes that are not drained come first; with very many nodes, only those are listed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "atomic"))]
    pub node_statuses: Vec<NodeStatus>,
    /// The number of selected nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub selected_nodes: Option<i32>,
    /// The number of selected nodes that are drained.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drained_nodes: Option<i32>,
    /// What blocks the drain now, the oldest first. At most 20.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "atomic"))]
    pub blockers: Vec<Blocker>,
    /// The selected nodes that were unschedulable before this maintenance, or any other one, touched them. They stay
    /// unschedulable when it completes. At most 5000.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "set"))]
    pub cordoned_before: Vec<String>,
    /// Drained, and other conditions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "crate::schema::conditions")]
    pub conditions: Vec<Condition>,
}

/// A stage that has started.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct StageStatus {
    /// The stage.
    #[serde(default)]
    #[schemars(extend("required" = true))]
    pub name: Stage,
    /// When the stage started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::time")]
    pub start_timestamp: Option<Time>,
}

/// The drain of all selected nodes together.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DrainStatus {
    /// The drain targets that all selected nodes have reached.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "atomic"))]
    pub reached_drain_targets: Vec<DrainPlanEntry>,
    /// A human readable message: what the drain does or waits for.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub drain_message: String,
    /// The number of targeted pods without an EvictionRequest.
    #[serde(default)]
    pub pods_pending_eviction_request: i32,
    /// The number of active EvictionRequests of targeted pods.
    #[serde(default)]
    pub active_eviction_requests: i32,
}

/// The drain of one node.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeStatus {
    /// The node.
    #[serde(default)]
    pub node_ref: NodeReference,
    /// The entries of the drain plan that currently apply to the node.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "atomic"))]
    pub drain_targets: Vec<DrainPlanEntry>,
    /// A human readable message: what the drain does or waits for.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub drain_message: String,
    /// The number of targeted pods without an EvictionRequest.
    #[serde(default)]
    pub pods_pending_eviction_request: i32,
    /// The number of active EvictionRequests of targeted pods.
    #[serde(default)]
    pub active_eviction_requests: i32,
}

/// Something that holds the drain.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Blocker {
    /// The name of the node.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub node: String,
    /// The namespace of the pod.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    /// The name of the pod.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub pod: String,
    /// The name of the EvictionRequest.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub request: String,
    /// Why the drain is blocked, in one word.
    #[serde(default)]
    #[schemars(extend("required" = true))]
    pub reason: String,
    /// A human readable message with names. At most 1024 bytes.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// Since when the drain is blocked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("required" = true), schema_with = "crate::schema::time")]
    pub since: Option<Time>,
}

/// A reference to a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeReference {
    /// The name of the node.
    #[serde(default)]
    #[schemars(extend("required" = true))]
    pub name: String,
}
