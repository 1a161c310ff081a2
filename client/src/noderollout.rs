//! NodeRollout: takes a pool of nodes through maintenance a few at a time, with one NodeMaintenance per node.

mod gate;
mod phase;
mod record;
mod status;
mod trigger;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta, Time};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use self::gate::{GATES_GUARD, Gate, GateObjects, GatePrometheus, GateTime, TRIGGER_GUARD};
pub use self::phase::Phase;
pub use self::record::{ActionResult, FinishedNode, JobResult, NodeVersions, OutcomeGroup};
pub use self::status::{
    BlockedReason, Cause, Counts, NodeReason, NodeRolloutStatus, ReadyAtStart, RolloutNode, Workload,
};
pub use self::trigger::{Breaker, BreakerStatus, NodeStart, Trigger};
use crate::metadata::lean;
use crate::nodemaintenance::LoadBalancers;
use crate::nodemaintenance::{DaemonSetPods, DrainPlanEntry, Escalation, NodeSelector, PodPolicy};
use crate::resource::kubernetes_resource;
use crate::string_enum::string_enum;

/// Condition type: every member is done, skipped or gone. It is final.
pub const COMPLETE: &str = "Complete";
/// Reason of [`COMPLETE`] while it is still False: every member is finished, and the marks on the nodes are being removed.
pub const CLEANING_UP: &str = "CleaningUp";
/// Condition type: more than `spec.maxFailed` nodes have failed, so no node starts.
pub const FAILED: &str = "Failed";
/// Condition type: the rollout waits, for a [`BlockedReason`] or for the blocker of a node's maintenance.
pub const BLOCKED: &str = "Blocked";
/// The finalizer that keeps a rollout until its running actions have ended and its marks on nodes are removed.
pub const FINALIZER: &str = "noderollout.coordination.k8s.io/cleanup";
/// The label of a rollout's maintenances and Jobs: the rollout's name.
pub const NAME_LABEL: &str = "noderollout.coordination.k8s.io/name";
/// The label of a rollout's maintenances and Jobs: the rollout's UID.
pub const UID_LABEL: &str = "noderollout.coordination.k8s.io/uid";
/// With a rollout's UID, the annotation of a Node that the rollout has finished with. Its value is a [`Phase`].
pub const FINISHED_ANNOTATION_PREFIX: &str = "finished.noderollout.coordination.k8s.io/";
/// With a rollout's UID, the annotation of a Node that records since when its trigger is true, and its backoff, as JSON.
pub const TRIGGER_ANNOTATION_PREFIX: &str = "trigger.noderollout.coordination.k8s.io/";
/// The annotation of a rollout's maintenance whose node is to reboot: the boot ID that is to end.
pub const REBOOT_ANNOTATION: &str = "noderollout.coordination.k8s.io/reboot";
/// The annotation of a rollout's maintenance by which an external action reports its failure. Its value is a message.
pub const FAILED_ANNOTATION: &str = "noderollout.coordination.k8s.io/failed";
/// The annotation of a rollout's maintenance for whose node `kubectl drydock rollout start --exec` has started its command.
pub const EXEC_ANNOTATION: &str = "noderollout.coordination.k8s.io/exec";
/// The value of [`EXEC_ANNOTATION`] once the command has exited with 0. Until then, the value identifies the plugin's process.
pub const EXEC_SUCCEEDED: &str = "succeeded";
/// The annotation of a rollout whose action is the command of `kubectl drydock rollout start --exec`. A node of that rollout is
/// done only if its maintenance reports [`EXEC_SUCCEEDED`].
pub const USES_EXEC_ANNOTATION: &str = "noderollout.coordination.k8s.io/uses-exec";
/// The annotation of a rollout's maintenance that names the node's Job, as `NAMESPACE/NAME`. No drain of the node evicts
/// the pods of that Job.
pub const JOB_ANNOTATION: &str = "noderollout.coordination.k8s.io/job";
/// The annotation of a rollout's maintenance with the UID of its Node. The maintenance selects no other Node of that name.
pub const MEMBER_UID_ANNOTATION: &str = "noderollout.coordination.k8s.io/member-uid";
/// The annotation of a rollout's maintenance that records, as JSON, the mutable fields of `spec.template` as the controller last
/// copied them. A field that somebody changes on the maintenance stays until that field changes in the template.
pub const TEMPLATE_ANNOTATION: &str = "noderollout.coordination.k8s.io/template";
/// The fields of `spec.template` that may change.
pub const MUTABLE_TEMPLATE_FIELDS: [&str; 4] = [
    "unmanagedPods",
    "emptyDirPods",
    "disposableVolumes",
    "busyPodTimeoutSeconds",
];
/// The taint of members until their action ends, so that evicted pods prefer nodes that are done.
pub const PENDING_TAINT: &str = "noderollout.coordination.k8s.io/pending";
/// The effect of [`PENDING_TAINT`].
pub const PENDING_TAINT_EFFECT: &str = "PreferNoSchedule";

/// The maximum length of a rollout's name, which is the value of a label.
pub const MAX_NAME_LENGTH: usize = 63;
/// The maximum number of windows.
pub const MAX_WINDOWS: usize = 32;
/// The maximum number of gates.
pub const MAX_GATES: usize = 16;
/// The maximum number of nodes in `status.nodes`, `status.finishedNodes`, `spec.skippedNodes` and `spec.retries`.
pub const MAX_LISTED_NODES: usize = 500;
/// The maximum length of a node's message, in bytes.
pub const MAX_NODE_MESSAGE_BYTES: usize = 512;

/// Takes a pool of nodes through maintenance, a few at a time.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NodeRollout {
    /// Standard object metadata.
    #[serde(default)]
    pub metadata: ObjectMeta,
    /// The desired rollout.
    #[serde(default)]
    pub spec: NodeRolloutSpec,
    /// The observed progress.
    #[serde(default)]
    pub status: Option<NodeRolloutStatus>,
}

kubernetes_resource!(NodeRollout, ClusterResourceScope, "noderollouts");
lean!(NodeRollout);

/// The desired rollout.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeRolloutSpec {
    /// Selects the pool of nodes. The rollout's members are the matching nodes that are older than the rollout; a
    /// continuous rollout also includes newer nodes. Immutable.
    #[serde(default)]
    pub node_selector: Option<NodeSelector>,
    /// The options of each node's NodeMaintenance. Only unmanagedPods, emptyDirPods, disposableVolumes and
    /// busyPodTimeoutSeconds may change.
    /// A change also applies to the nodes that are being drained.
    #[serde(default)]
    pub template: MaintenanceTemplate,
    /// How many selected nodes may be unavailable, for whatever reason: a number, or a percentage that is rounded down
    /// and is at least 1. Defaults to 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::int_or_string")]
    pub max_unavailable: Option<IntOrString>,
    /// Groups the nodes by this label, such as topology.kubernetes.io/zone. The rollout works on one group at a time. It
    /// finishes each group before it starts the next, unless the rollout has both a trigger and windows.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub topology_key: String,
    /// The maintenance windows in which a node's drain may start. If empty, a drain may start at any time. A node that is
    /// in progress still finishes after its window has closed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "atomic"))]
    pub windows: Vec<Window>,
    /// What happens to each drained node. By default, the action is external: the rollout waits until somebody completes
    /// the node's maintenance. Immutable.
    #[serde(default)]
    pub action: Action,
    /// Checks that must pass before a node's drain starts, or before a node counts as done.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]))]
    pub gates: Vec<Gate>,
    /// After a node returns to service, the node and its DaemonSet pods must be ready, and its After gates must pass, for
    /// this many seconds before the node counts as done.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min_ready_seconds: Option<i32>,
    /// How long each phase may take before the rollout marks the node as failed.
    #[serde(default)]
    pub timeouts: Timeouts,
    /// The rollout starts no further node while more nodes than this have failed. Defaults to 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_failed: Option<i32>,
    /// Pauses the rollout. Nodes that are in progress still finish.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paused: Option<bool>,
    /// Keeps the rollout running indefinitely. Each time a node begins to match the selector, the rollout drains that
    /// node and runs the action. Immutable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub continuous: Option<bool>,
    /// The names of pending or failed nodes that the rollout is to leave as they are. A skipped node counts neither as
    /// failed nor as unavailable.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "set"))]
    pub skipped_nodes: Vec<String>,
    /// Failed nodes to retry. The rollout drains each of these nodes again, and repeats the action.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]))]
    pub retries: Vec<Retry>,
    /// Runs the action only on the nodes for which an expression becomes true. Unavailable nodes of the pool count
    /// against maxUnavailable even if they are not triggered. Requires continuous to be true. A trigger cannot be
    /// removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trigger: Option<Trigger>,
    /// A circuit breaker, which stops the rollout when too many nodes are triggered. Requires a trigger.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub breaker: Option<Breaker>,
    /// Takes drained nodes out of external load balancers. A change applies only to nodes that start afterwards.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub load_balancers: Option<LoadBalancers>,
}

/// The options of a NodeMaintenance that a rollout creates.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MaintenanceTemplate {
    /// The order in which pods are evicted, as in a NodeMaintenance.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "atomic"))]
    pub drain_plan: Vec<DrainPlanEntry>,
    /// A human readable reason. Shown in events and messages.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// Limits each drain to pods that match this selector. Other pods stay on the node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::label_selector")]
    pub pod_selector: Option<LabelSelector>,
    /// Whether each drain includes DaemonSet pods and static pods: Drain or Ignore. Unlike in a NodeMaintenance, the
    /// default is Ignore, because Jobs and a booting node need the DaemonSet pods.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub daemon_set_pods: Option<DaemonSetPods>,
    /// Whether pods without a controller block the drain (Block) or are evicted (Evict), as in a NodeMaintenance. Unset
    /// is like Block, but heeds the pod's annotation cluster-autoscaler.kubernetes.io/safe-to-evict.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("enum" = PodPolicy::FOR_UNMANAGED_PODS))]
    pub unmanaged_pods: Option<PodPolicy>,
    /// What happens to pods with an emptyDir volume, as in a NodeMaintenance: EvictDisposable (the default), Block or
    /// Evict.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub empty_dir_pods: Option<PodPolicy>,
    /// If true, uncordoning a node completes its maintenance. Allowed only if action.external.until is Completed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub complete_on_uncordon: Option<bool>,
    /// If nothing but PodDisruptionBudgets has blocked an entry of the drain plan for this many seconds, the next entry
    /// starts early, as in a NodeMaintenance. Defaults to 30.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub entry_timeout_seconds: Option<i32>,
    /// The longest wait, in seconds, for the volumes of evicted pods to detach. Defaults to 300.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volume_detach_timeout_seconds: Option<i32>,
    /// Overrides the termination grace period of the pods, in seconds, as in a NodeMaintenance.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grace_period_seconds: Option<i64>,
    /// Timeouts after which a node's drain skips interceptors, bypasses PodDisruptionBudgets, or stops waiting for
    /// terminating pods, as in a NodeMaintenance.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub escalation: Option<Escalation>,
    /// The longest wait, in seconds, for a job that is marked do-not-disrupt, as in a NodeMaintenance. This wait does not
    /// count against timeouts.drainSeconds. Defaults to 2700, which is 45 minutes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub busy_pod_timeout_seconds: Option<i32>,
    /// The emptyDir volumes that each drain may destroy, as in a NodeMaintenance: entries of the form VOLUME or
    /// NAMESPACE/VOLUME, in which * matches any text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-kubernetes-list-type" = "atomic"))]
    pub disposable_volumes: Option<Vec<String>>,
}

/// A weekly period in which nodes may start.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Window {
    /// The days on which the window opens: Mon, Tue, Wed, Thu, Fri, Sat or Sun. If empty, every day.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "atomic"))]
    pub days: Vec<String>,
    /// When the window opens, as HH:MM.
    #[serde(default)]
    #[schemars(extend("required" = true))]
    pub start: String,
    /// When the window closes, as HH:MM. If this time is not later than start, the window closes on the next day.
    #[serde(default)]
    #[schemars(extend("required" = true))]
    pub end: String,
    /// An IANA time zone, such as Europe/Berlin. If empty, UTC.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub time_zone: String,
}

/// What happens to a drained node. Exactly one field is set.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-map-type" = "atomic"))]
pub struct Action {
    /// A person or another program works on the node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub external: Option<ExternalAction>,
    /// A Job runs on the node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job: Option<JobAction>,
    /// The node agent reboots the node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reboot: Option<RebootAction>,
}

/// Work on the node that Drydock only waits for.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ExternalAction {
    /// What the rollout waits for after it has drained a node. Completed: somebody completes the node's maintenance.
    /// Rebooted: the node has rebooted. Deleted: the Node object is deleted. Drained: nothing, and the node stays out of
    /// service. Recovered: the trigger is false again.
    #[serde(default)]
    #[schemars(extend("default" = "Completed"))]
    pub until: Until,
}

string_enum! {
    /// What ends an external action.
    #[derive(Default)]
    Until {
        /// Somebody completes the node's maintenance.
        #[default]
        Completed = "Completed",
        /// The node has a new boot ID and is ready.
        Rebooted = "Rebooted",
        /// The Node is deleted.
        Deleted = "Deleted",
        /// The node is drained, and stays out of service.
        Drained = "Drained",
        /// The trigger is false again for the node.
        Recovered = "Recovered",
    }
}

/// A Job on each drained node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct JobAction {
    /// The namespace of the CronJob and of the Jobs.
    #[serde(default)]
    #[schemars(extend("required" = true))]
    pub namespace: String,
    /// The name of a suspended CronJob, from whose job template each Job is created. If that template changes during the
    /// rollout, the rollout starts no further node.
    #[serde(default)]
    #[schemars(extend("required" = true))]
    pub from_cron_job: String,
    /// Set this if the Job reboots the node. The Job must succeed first, and the action ends when the node then has a new
    /// boot ID and is ready. If the reboot kills the Job's pod, an After gate on the node has to show the success.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expect_reboot: Option<bool>,
}

/// A reboot by the node agent. It has no options.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RebootAction {}

/// How long each phase of a node may take. No timeout bypasses a PodDisruptionBudget.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Timeouts {
    /// How many seconds a node's drain may take. After that, the node is marked as failed and returns to service.
    /// Defaults to 3600.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drain_seconds: Option<i32>,
    /// How many seconds the action on a node may take. After that, the node is marked as failed and stays cordoned.
    /// Defaults to 1800.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub action_seconds: Option<i32>,
    /// How many seconds the node (or its replacement) and the evicted workloads have to become ready after the action.
    /// After that, the node is marked as failed and is cordoned again. Defaults to 900.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub return_seconds: Option<i32>,
}

impl Timeouts {
    /// The default of `drainSeconds`.
    pub const DRAIN_SECONDS: i32 = 3600;
    /// The default of `actionSeconds`.
    pub const ACTION_SECONDS: i32 = 1800;
    /// The default of `returnSeconds`.
    pub const RETURN_SECONDS: i32 = 900;
}

/// Asks for another attempt on a failed node.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Retry {
    /// The name of the node.
    #[serde(default)]
    #[schemars(extend("required" = true))]
    pub name: String,
    /// The startTime of the failed attempt, copied from status.nodes. It identifies the attempt, so that each failure is
    /// retried only once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("required" = true), schema_with = "crate::schema::time")]
    pub start_time: Option<Time>,
}
