//! NodeMaintenance: declares that nodes go out of service, with a plan for the order in which their pods are drained.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, LabelSelector, ObjectMeta, Time};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::metadata::lean;
use crate::reason::Reason;
use crate::resource::kubernetes_resource;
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
/// The annotation that a maintenance or a rollout gets together with [`RESTORED_ANNOTATION`], and keeps after it is confirmed.
pub const WAS_RESTORED_ANNOTATION: &str = "nodemaintenance.coordination.k8s.io/was-restored";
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
/// The default of `entryTimeoutSeconds`, for a plan without entries of its own and for rollouts.
pub const ENTRY_TIMEOUT_SECONDS: i32 = 30;
/// The default of `volumeDetachTimeoutSeconds`.
pub const VOLUME_DETACH_TIMEOUT_SECONDS: i32 = 300;
/// The default of `busyPodTimeoutSeconds`.
pub const BUSY_POD_TIMEOUT_SECONDS: i32 = 45 * 60;

/// The maximum number of names in `status.leftOutNodes`.
pub const MAX_LEFT_OUT_NODES: usize = 100;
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
    /// Limits the drain to pods that match this selector. Other pods stay on the node. May change only before the stage
    /// Drain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::label_selector")]
    pub pod_selector: Option<LabelSelector>,
    /// Whether the drain includes DaemonSet pods and static pods: Drain (the default) or Ignore. With Ignore, those pods
    /// keep running, and the node gets no drain taint. May change only before the stage Drain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub daemon_set_pods: Option<DaemonSetPods>,
    /// What happens to running pods that have no controller: Block or Evict. With Block, no eviction starts on a node while
    /// it has such a pod. Unset is like Block, but evicts a pod whose annotation
    /// cluster-autoscaler.kubernetes.io/safe-to-evict is "true". An EvictionHook or an EvictionInterceptor for the pod lifts
    /// the block once it has succeeded, if it has onFailure: Block, a podSelector that is not empty, and no when.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("enum" = PodPolicy::FOR_UNMANAGED_PODS))]
    pub unmanaged_pods: Option<PodPolicy>,
    /// What happens to running pods that have an emptyDir volume: EvictDisposable (the default), Block or Evict. With
    /// EvictDisposable, a pod is evicted only if it lists each writable emptyDir volume in its annotation
    /// cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes, or if its annotation safe-to-evict of that domain is
    /// "true". The volumes that Istio and Linkerd inject need no entry. Block heeds no annotation. A pod that is not evicted
    /// blocks its node's drain, as with unmanagedPods. A DaemonSet pod keeps running instead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub empty_dir_pods: Option<PodPolicy>,
    /// If true, uncordoning the node completes the maintenance. Otherwise Drydock cordons the node again. Only for a
    /// maintenance of one node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub complete_on_uncordon: Option<bool>,
    /// If nothing but PodDisruptionBudgets has blocked an entry of the drain plan for this many seconds, the next entry
    /// starts early. Applies only to entries with the podType Default. Defaults to 30, unless the drain plan has entries
    /// of its own: then no entry starts early.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub entry_timeout_seconds: Option<i32>,
    /// The longest wait, in seconds, for the volumes of evicted pods to detach before the condition Drained becomes True.
    /// Defaults to 300. With 0, the drain does not wait for volumes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volume_detach_timeout_seconds: Option<i32>,
    /// Overrides the termination grace period of the pods, in seconds. Requires permission to delete pods in all
    /// namespaces.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grace_period_seconds: Option<i64>,
    /// Timeouts after which the drain skips interceptors, bypasses PodDisruptionBudgets, or stops waiting for terminating
    /// pods. Each applies to every pod on every selected node. Requires permission to delete pods in all namespaces.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub escalation: Option<Escalation>,
    /// Deletes the maintenance this many seconds after it is completed. If unset, the maintenance is kept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl_seconds_after_complete: Option<i32>,
    /// Takes drained nodes out of external load balancers. May change only before the stage Drain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub load_balancers: Option<LoadBalancers>,
    /// The longest wait, in seconds, for a busy pod to finish before it is evicted. A busy pod is one that can finish,
    /// such as a Job's, and has a do-not-evict mark, such as karpenter.sh/do-not-disrupt. Defaults to 2700, which is
    /// 45 minutes. With 0, the drain does not wait for busy pods.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub busy_pod_timeout_seconds: Option<i32>,
    /// The emptyDir volumes that this drain may destroy, as if their pods had declared them disposable. An entry is VOLUME
    /// or NAMESPACE/VOLUME, in which * matches any text. At most 256 entries, with at most 63 characters in each part.
    /// Ignored if emptyDirPods is Block.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-kubernetes-list-type" = "atomic"))]
    pub disposable_volumes: Option<Vec<String>>,
}

impl NodeMaintenanceSpec {
    /// Sets `unmanagedPods`, `emptyDirPods` and `busyPodTimeoutSeconds`, where they are unset, to the values with which no pod
    /// blocks or delays the drain. Such a drain deletes pods without a controller, emptyDir data and running work.
    #[must_use]
    pub fn evicting_every_pod(mut self) -> Self {
        self.unmanaged_pods.get_or_insert(PodPolicy::Evict);
        self.empty_dir_pods.get_or_insert(PodPolicy::Evict);
        self.busy_pod_timeout_seconds.get_or_insert(0);
        self
    }
}

/// How a drained node leaves external load balancers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct LoadBalancers {
    /// If true, a node gets the label node.kubernetes.io/exclude-from-external-load-balancers once its pods are gone, and
    /// keeps the label until it returns to service. The last node that load balancers can use is never labeled.
    #[serde(default)]
    pub exclude: bool,
    /// How many seconds the drain waits after it excludes a node from load balancers, before the node counts as drained.
    /// Defaults to 30.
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
        Evict = "Evict",
        /// They stay and block the drain.
        #[default]
        Block = "Block",
        /// Only for `emptyDirPods`: a pod is evicted if it declares its emptyDir volumes disposable, and blocks the drain otherwise.
        EvictDisposable = "EvictDisposable",
    }
}

impl PodPolicy {
    /// The values that `unmanagedPods` accepts.
    pub const FOR_UNMANAGED_PODS: &'static [&'static str] = &["Evict", "Block"];
}

/// When a drain stops waiting.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Escalation {
    /// This many seconds after the stage Drain started, pods are evicted without waiting for surges, hooks or other
    /// interceptors. This also evicts pods that are marked do-not-disrupt. PodDisruptionBudgets still apply.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub skip_interceptors_after_seconds: Option<i32>,
    /// This many seconds after the stage Drain started, pods are deleted instead of evicted, including pods that are
    /// marked do-not-disrupt. This bypasses PodDisruptionBudgets.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ignore_budgets_after_seconds: Option<i32>,
    /// The drain stops waiting for a terminating pod this many seconds after the pod's deletionTimestamp. The pod is
    /// never force-deleted, and its processes may still run.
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
    /// The type of pods that this entry selects: DaemonSet, Static, or Default for all other pods.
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
    /// When the maintenance left the stage Idle.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::time")]
    pub start_time: Option<Time>,
    /// The progress of the drain, summed over all selected nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drain_status: Option<DrainStatus>,
    /// The progress of the drain on each node. Nodes that are not yet drained come first. If there are very many nodes,
    /// drained nodes are left out.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "atomic"))]
    pub node_statuses: Vec<NodeStatus>,
    /// The number of selected nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub selected_nodes: Option<i32>,
    /// The number of selected nodes that are drained.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drained_nodes: Option<i32>,
    /// The nodes that the selector lists by name or hostname, but that were created after startTime. The maintenance does
    /// not select them. At most 100.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "atomic"))]
    pub left_out_nodes: Vec<String>,
    /// What blocks the drain now, the oldest first. At most 20.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "atomic"))]
    pub blockers: Vec<Blocker>,
    /// The selected nodes that were already cordoned before any maintenance changed them. These nodes stay cordoned when
    /// the maintenance completes. At most 5000.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "set"))]
    pub cordoned_before: Vec<String>,
    /// The conditions of the maintenance. Drained is True when the selected nodes are drained.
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

/// The progress of the drain, summed over all selected nodes.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DrainStatus {
    /// The entries of the drain plan that the drain has reached on all selected nodes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "atomic"))]
    pub reached_drain_targets: Vec<DrainPlanEntry>,
    /// A human readable message: what the drain does or waits for.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub drain_message: String,
    /// The number of pods that the drain is to evict, and that have no EvictionRequest yet.
    #[serde(default)]
    pub pods_pending_eviction_request: i32,
    /// The number of active EvictionRequests for pods that the drain is to evict.
    #[serde(default)]
    pub active_eviction_requests: i32,
}

/// The progress of the drain on one node.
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
    /// The number of pods that the drain is to evict, and that have no EvictionRequest yet.
    #[serde(default)]
    pub pods_pending_eviction_request: i32,
    /// The number of active EvictionRequests for pods that the drain is to evict.
    #[serde(default)]
    pub active_eviction_requests: i32,
}

/// Something that blocks the drain.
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
    /// A human readable message that names the objects involved. At most 1024 bytes.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// When this blocker first appeared.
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
