//! What a rollout records about each of its nodes.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::phase::Phase;
use crate::string_enum::string_enum;

string_enum! {
    /// How the action on a node ended.
    ActionResult {
        /// It has succeeded.
        Succeeded = "Succeeded",
        /// Its Job or its command has failed, or the external program has reported a failure.
        Failed = "Failed",
        /// It missed `actionSeconds`.
        TimedOut = "TimedOut",
        /// Somebody ended the maintenance or the rollout, and the action did not take place.
        Canceled = "Canceled",
        /// The Node was deleted before the action ended.
        NodeDeleted = "NodeDeleted",
        /// The maintenance was deleted before the plugin had recorded the exit code of its command there.
        Unknown = "Unknown",
    }
}

string_enum! {
    /// What the pod of a node's Job has shown.
    JobResult {
        /// It has succeeded, and was neither deleted nor evicted.
        Succeeded = "Succeeded",
        /// It was killed or evicted, as by a reboot, so its exit code says nothing.
        Killed = "Killed",
    }
}

/// What a node runs, as its kubelet reports it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeVersions {
    /// The boot ID. Unless the action is reboot, +N is appended after N soft reboots that the node agent has seen.
    #[serde(default, rename = "bootID", skip_serializing_if = "String::is_empty")]
    pub boot_id: String,
    /// The version of the kubelet.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub kubelet_version: String,
    /// The version of the kernel.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub kernel_version: String,
}

/// The record of a node that the rollout has finished with.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct FinishedNode {
    /// The name of the node.
    #[serde(default)]
    #[schemars(extend("required" = true))]
    pub name: String,
    /// The UID of the node. Empty if the node never started.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub uid: String,
    /// Done, Skipped or Gone.
    #[serde(default)]
    #[schemars(extend("required" = true))]
    pub outcome: Phase,
    /// Why the node is gone, or why it had failed before it was skipped, in one word.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// The name of the node that replaces this one, after its Node was deleted.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub replacement: String,
    /// When the node's last drain began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::time")]
    pub start_time: Option<Time>,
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
    /// When the rollout finished with the node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::time")]
    pub end_time: Option<Time>,
}

/// The nodes that have one outcome.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct OutcomeGroup {
    /// Pending, Skipped or Done.
    #[serde(default)]
    #[schemars(extend("required" = true))]
    pub outcome: Phase,
    /// The names of the nodes. As in a shell, an item such as pool-{1,2}.example stands for pool-1.example and
    /// pool-2.example. An item has at most one pair of braces.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "atomic"))]
    pub names: Vec<String>,
}
