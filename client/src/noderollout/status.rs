//! The status of a rollout.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::phase::Phase;
use super::record::{ActionResult, FinishedNode, JobResult, NodeVersions, OutcomeGroup};
use super::trigger::BreakerStatus;
use crate::string_enum::string_enum;

string_enum! {
    /// The reason of the condition [`BLOCKED`](super::BLOCKED), unless it repeats the blocker of a node's maintenance.
    BlockedReason {
        /// `spec.paused` is set.
        Paused = "Paused",
        /// No window is open.
        Window = "Window",
        /// `spec.maxUnavailable` nodes are unavailable, or a control-plane node is.
        Limit = "Limit",
        /// The nodes that could start fail a `Before` gate.
        Gate = "Gate",
        /// The nodes that could start are under another maintenance.
        OtherMaintenance = "OtherMaintenance",
        /// Nodes have failed, and must be retried or skipped.
        NodeFailed = "NodeFailed",
        /// The CronJob is missing, not suspended, has changed, or the controller lacks permission for Jobs.
        JobTemplate = "JobTemplate",
        /// The nodes that could start have no node agent that reboots.
        NoAgent = "NoAgent",
        /// Drydock's store would lose its majority, or its only copy would be deleted or retired.
        OwnStore = "OwnStore",
        /// The rollout comes from a backup and is not confirmed.
        Restored = "Restored",
        /// The selector matches no node.
        NoNodeSelected = "NoNodeSelected",
        /// The controller cannot read nodes, pods, maintenances or Jobs.
        ReadFailed = "ReadFailed",
        /// Another control-plane node has a static pod that is not ready.
        ControlPlane = "ControlPlane",
        /// The nodes that could start have a systemd inhibitor that blocks a reboot.
        RebootBlocked = "RebootBlocked",
        /// The breaker has tripped, and somebody must resume the rollout.
        Breaker = "Breaker",
        /// The trigger cannot be evaluated, or the triggered nodes wait for `forSeconds` or for their backoff.
        Trigger = "Trigger",
    }
}

string_enum! {
    /// The reason of a node in `status.nodes`, unless it repeats the blocker of the node's maintenance.
    NodeReason {
        /// Its maintenance cannot be created.
        MaintenanceRejected = "MaintenanceRejected",
        /// Its Job cannot be created.
        JobTemplate = "JobTemplate",
        /// It has the only copy of Drydock's store.
        OwnStore = "OwnStore",
        /// The rollout is being deleted, so it returns to service.
        Canceled = "Canceled",
        /// The action has not ended.
        Action = "Action",
        /// Its maintenance has not uncordoned it yet.
        Returning = "Returning",
        /// It is not ready.
        NodeNotReady = "NodeNotReady",
        /// One of its DaemonSet pods is not ready.
        DaemonSetNotReady = "DaemonSetNotReady",
        /// An evicted workload has fewer ready pods than before.
        WorkloadNotReady = "WorkloadNotReady",
        /// It fails an `After` gate.
        Gate = "Gate",
        /// It has not been good for `spec.minReadySeconds`.
        MinReadySeconds = "MinReadySeconds",
        /// Its Node was deleted, and no new node matches the selector.
        NoReplacement = "NoReplacement",
        /// It missed `drainSeconds`, and returns to service.
        DrainTimeout = "DrainTimeout",
        /// Somebody ended its maintenance before the action, so it is in service.
        MaintenanceEnded = "MaintenanceEnded",
        /// It missed `actionSeconds`.
        ActionTimeout = "ActionTimeout",
        /// The external action reported a failure.
        ActionFailed = "ActionFailed",
        /// Its Job failed, was deleted, or left no proof of its success.
        JobFailed = "JobFailed",
        /// It missed `returnSeconds`.
        ReturnTimeout = "ReturnTimeout",
        /// Its action waits for another control-plane node.
        ControlPlane = "ControlPlane",
        /// One of its static pods is not ready.
        StaticPodNotReady = "StaticPodNotReady",
        /// A systemd inhibitor blocks its reboot, or logind rejects it.
        RebootBlocked = "RebootBlocked",
        /// It replaced a node that was deleted during its action, and was itself deleted during its action.
        ReplacementDeleted = "ReplacementDeleted",
        /// It is gone, because its Node was deleted.
        NodeDeleted = "NodeDeleted",
        /// It is gone, because it stopped matching the selector before it started.
        NotSelected = "NotSelected",
    }
}

string_enum! {
    /// Which case of the reasons `OwnStore` and `JobTemplate` applies. The cases have different remedies.
    #[non_exhaustive]
    Cause {
        /// `OwnStore`: another member of Drydock's etcd is down.
        StoreQuorum = "StoreQuorum",
        /// `OwnStore`: the node has the only copy of the store.
        OnlyStoreCopy = "OnlyStoreCopy",
        /// `OwnStore`: the controller cannot read Drydock's own pods.
        OwnPodsUnreadable = "OwnPodsUnreadable",
        /// `JobTemplate`: the Job's pod is rejected, for example by Pod Security or a quota.
        PodRejected = "PodRejected",
        /// `JobTemplate`: no Job can be created from the CronJob.
        JobNotCreated = "JobNotCreated",
    }
}

/// The observed progress of the rollout.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeRolloutStatus {
    /// The generation of the spec that this status describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The number of the rollout's nodes in each phase.
    #[serde(default)]
    pub counts: Counts,
    /// The nodes in the phases Draining, Acting, Verifying and Failed. While the list has its maximum of 500 entries, the
    /// rollout starts no further node.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "atomic"))]
    pub nodes: Vec<RolloutNode>,
    /// When the next maintenance window opens. Set only while no window is open.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::time")]
    pub next_window: Option<Time>,
    /// A digest of the CronJob's job template when the rollout first read it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub job_template_hash: String,
    /// The conditions of the rollout: Complete, Failed and Blocked.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "crate::schema::conditions")]
    pub conditions: Vec<Condition>,
    /// The state of the breaker.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub breaker: Option<BreakerStatus>,
    /// The specific cause, while the condition Blocked has the reason `OwnStore` or `JobTemplate`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub blocked_cause: Option<Cause>,
    /// The name of the gate that does not pass, while the condition Blocked has the reason Gate.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub blocked_gate: String,
    /// The names of the nodes in counts.stillTriggered. At most 500.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "atomic"))]
    pub still_triggered_nodes: Vec<String>,
    /// The latest outcome of each of the rollout's nodes that exists and is not in status.nodes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "atomic"))]
    pub outcomes: Vec<OutcomeGroup>,
    /// The records of the 500 nodes that the rollout has finished with last, the oldest first. There are fewer if the
    /// status would otherwise exceed 1 MiB.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "atomic"))]
    pub finished_nodes: Vec<FinishedNode>,
}

/// The number of the rollout's nodes in each phase.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Counts {
    /// All nodes of the rollout: the sum of the phases.
    #[serde(default)]
    pub total: i32,
    /// Nodes that have not started.
    #[serde(default)]
    pub pending: i32,
    /// Nodes that are in progress: in the phase Draining, Acting or Verifying.
    #[serde(default)]
    pub active: i32,
    /// Nodes that are done. A node counts once, even if a continuous rollout has processed it several times.
    #[serde(default)]
    pub done: i32,
    /// Nodes that have failed.
    #[serde(default)]
    pub failed: i32,
    /// Nodes that are skipped.
    #[serde(default)]
    pub skipped: i32,
    /// Nodes that were deleted before they were done, or stopped matching the selector before they started.
    #[serde(default)]
    pub gone: i32,
    /// Nodes that are done, but whose trigger stayed true throughout the action, so the action did not help.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub still_triggered: Option<i32>,
}

/// A node that has started and is not finished.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RolloutNode {
    /// The name of the node.
    #[serde(default)]
    #[schemars(extend("required" = true))]
    pub name: String,
    /// The UID of the node.
    #[serde(default)]
    #[schemars(extend("required" = true))]
    pub uid: String,
    /// Draining, Acting, Verifying or Failed.
    #[serde(default)]
    #[schemars(extend("required" = true))]
    pub phase: Phase,
    /// When this attempt started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::time")]
    pub start_time: Option<Time>,
    /// When the phase started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::time")]
    pub phase_time: Option<Time>,
    /// The name of the node's NodeMaintenance.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub maintenance: String,
    /// The name of the node's Job.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub job: String,
    /// The boot ID of the node when the action started.
    #[serde(default, rename = "bootID", skip_serializing_if = "String::is_empty")]
    pub boot_id: String,
    /// When the node became healthy after its return to service. spec.minReadySeconds counts from this time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::time")]
    pub ready_time: Option<Time>,
    /// Why the node failed, or what it waits for, in one word.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// A human readable message that names the objects involved. At most 512 bytes.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// The UID of the NodeMaintenance, once it exists. If the NodeMaintenance is deleted, the rollout does not create it
    /// again.
    #[serde(default, rename = "maintenanceUID", skip_serializing_if = "String::is_empty")]
    pub maintenance_uid: String,
    /// The UID of the Job, once it exists. If the Job is deleted, the rollout does not create it again.
    #[serde(default, rename = "jobUID", skip_serializing_if = "String::is_empty")]
    pub job_uid: String,
    /// The name of the node that replaces this one, after its Node was deleted.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub replacement: String,
    /// The workloads that had a ready pod on the node when its drain started. These workloads must recover before the
    /// node counts as done.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "atomic"))]
    pub workloads: Vec<Workload>,
    /// The DaemonSets and static pods that had a ready pod on the node when its drain started. The node counts as done
    /// only when these are ready again; others are not waited for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ready_at_start: Option<ReadyAtStart>,
    /// The specific cause, while the node's reason is `OwnStore` or `JobTemplate`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<Cause>,
    /// The name of the gate that does not pass, while the node's reason is Gate.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub gate: String,
    /// Set by releases before 0.12, and ignored.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub replacement_needs_action: bool,
    /// When the node's drain ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::time")]
    pub drain_end_time: Option<Time>,
    /// When the action began: when the Job's first container started, the rollout asked the node agent for the reboot, or the
    /// plugin claimed the node for its command. Any other external action begins when the node is drained and the quorum
    /// check has passed. A node is done only if its action has begun and succeeded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::time")]
    pub action_start_time: Option<Time>,
    /// When the action ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::time")]
    pub action_end_time: Option<Time>,
    /// How the action ended: Succeeded, Failed, TimedOut, Canceled, NodeDeleted or Unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub action_result: Option<ActionResult>,
    /// What the node ran before the action.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before: Option<NodeVersions>,
    /// What the node, or its replacement, ran after the action.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<NodeVersions>,
    /// When the node's maintenance was completed or deleted, if that happened during the action.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::time")]
    pub maintenance_end_time: Option<Time>,
    /// True if this node of a continuous rollout may replace a node that was deleted during its action. If this node is
    /// deleted during its action too, it fails, and the rollout stops.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_replacement: bool,
    /// What the Job's pod has shown, which may be gone after the reboot: Succeeded or, with expectReboot, Killed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job_result: Option<JobResult>,
    /// With expectReboot, a digest of each After gate on the node that was false when the Job was created. Only these gates
    /// can show that a killed Job has done its work.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "atomic"))]
    pub false_gates: Vec<String>,
}

/// A workload whose pods a drain evicts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Workload {
    /// The namespace of the workload.
    #[serde(default)]
    pub namespace: String,
    /// The kind of the workload, such as Deployment.
    #[serde(default)]
    pub kind: String,
    /// The name of the workload.
    #[serde(default)]
    pub name: String,
    /// How many pods of the workload were ready when the node's drain started.
    #[serde(default)]
    pub ready: i32,
}

/// The pods that belong to a node and were ready when it started.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct ReadyAtStart {
    /// The DaemonSets, as NAMESPACE/NAME.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "atomic"))]
    pub daemon_sets: Vec<String>,
    /// The static pods, as NAMESPACE/NAME.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "atomic"))]
    pub static_pods: Vec<String>,
    /// Whether the node was part of the control plane.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub control_plane: bool,
    /// Whether the node belonged to the pool of a node autoscaler, which decides whether it is replaced.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub autoscaled: bool,
}
