//! The input and the output of the rollout planner.
//!
//! A *round* is one reconcile of all rollouts. A *gate* is a check that must pass, or be *open*, before a rollout starts
//! (`Before`) or finishes (`After`) its work on a node. A *trigger* says whether a node needs the rollout's *action*, such as a
//! reboot or a Job.

use std::cell::LazyCell;
use std::collections::{BTreeSet, HashMap};

use drydock_client::evictionhook::EvictionHook;
use drydock_client::nodemaintenance::NodeMaintenance;
use drydock_client::noderollout::{
    Cause, Gate, GateTime, NodeRollout, NodeRolloutStatus, NodeVersions, Phase,
};
use drydock_drain::nodes::node_conditions;
use drydock_drain::nodes::reboots::userspace_boot_id;
use drydock_drain::requests::request_labels::RequestLabels;
use drydock_machinery::rollout::Gates;
use jiff::Timestamp;
use k8s_openapi::api::batch::v1::{Job, JobTemplateSpec};
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::{Value, json};

use super::evaluator::{TriggerEvaluation, TriggerEvaluator};
use super::job_pods::{JobPods, JobScope};
use super::surges::SurgePredictor;
use super::workloads::{WorkloadKey, WorkloadPodCounts};
use crate::cache::pod::Pod;
use crate::cache::selectors::Selectors;
use crate::controllers::jobs;
use crate::controllers::nodemaintenance::ClusterIndex;
use crate::controllers::nodemaintenance::lookups::PodInterception;
use crate::controllers::nodemaintenance::own_pods::inventory::OwnPodInventory;
use crate::runtime::events::EventContent;
use crate::runtime::informer::{ObjectKey, Store};

/// The rollouts and the cached cluster state that a round plans with. `rollouts`, `nodes` and `maintenances` are copies from the
/// start of the round. The stores, `pods` and `workloads` keep following the watches during the round.
#[derive(Debug)]
pub(crate) struct Cluster<'a> {
    /// All rollouts, as the server listed them in this round.
    pub rollouts: Vec<&'a NodeRollout>,
    /// The cached nodes.
    pub nodes: Vec<&'a Node>,
    /// The cached maintenances.
    pub maintenances: Vec<&'a NodeMaintenance>,
    /// The cached pods, by node.
    pub pods: &'a ClusterIndex,
    /// The cached pods, by namespace.
    pub pod_store: &'a Store<Pod>,
    /// The cached PDBs.
    pub budgets: &'a Store<PodDisruptionBudget>,
    /// Predicts which pods would be surged, that is, get their replacement before their eviction.
    pub surges: &'a SurgePredictor,
    /// The compiled selectors of EvictionHooks and PDBs.
    pub selectors: &'a Selectors,
    /// The cached EvictionHooks.
    pub hooks: &'a Store<EvictionHook>,
    /// The number of ready and unready pods of each workload.
    pub workloads: &'a WorkloadPodCounts,
    /// The rollouts whose Jobs have a pod.
    pub job_pods: &'a JobPods,
    /// Drydock's own pods.
    pub own: &'a OwnPodInventory,
    /// Why the cache of nodes or of pods cannot be trusted, such as a watch that keeps failing; `None` if both can.
    pub watch_failure: Option<String>,
    /// Whether the cache of nodes is known to be current. If so, the planner does not need to list the nodes to confirm the
    /// cache.
    pub is_node_cache_current: bool,
    /// Decides which labels of a Job template are copied to the Job.
    pub labels: &'a RequestLabels,
    /// The current time.
    pub now: Timestamp,
}

/// Why a rollout or one of its nodes waits. `message` is for people, and the other fields are for programs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Explanation {
    pub message: String,
    /// The machine-readable cause, which is more specific than the reason in the status.
    pub cause: Option<Cause>,
    /// The name of the closed gate; empty if the wait is not for a gate.
    pub gate: String,
}

impl Explanation {
    pub(super) fn of_cause(cause: Cause, message: impl Into<String>) -> Self {
        Self {
            cause: Some(cause),
            ..Self::from(message)
        }
    }

    pub(super) fn of_gate(gate: &str, message: impl Into<String>) -> Self {
        Self {
            gate: gate.to_owned(),
            ..Self::from(message)
        }
    }
}

impl<Message: Into<String>> From<Message> for Explanation {
    fn from(message: Message) -> Self {
        Self {
            message: message.into(),
            ..Self::default()
        }
    }
}

/// By rollout UID: the rollout's compiled gates, and what they were compiled from. Complete rollouts, and those without gates,
/// are left out.
pub(crate) type CompiledGates = HashMap<String, (GateSource, Result<Gates, String>)>;
/// What compiled gates depend on: the gates, and whether their rollout has a trigger.
pub(crate) type GateSource = (Vec<Gate>, bool);

/// One rollout's `Before` gates or its `After` gates, which are checked together. The set has only the gates that check
/// Kubernetes objects or query Prometheus, not those that check the Node itself.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct GateSet {
    /// The UID of the rollout.
    pub rollout: String,
    /// Whether these are the rollout's `After` gates.
    pub is_after: bool,
}

impl GateSet {
    /// The gates of the rollout that are in this set.
    pub(crate) fn gates<'a>(&self, rollout: &'a NodeRollout) -> impl Iterator<Item = &'a Gate> + use<'a> {
        let is_after = self.is_after;
        let gates = rollout.spec.gates.iter();
        gates.filter(move |gate| !gate.is_on_node() && (gate.when == GateTime::After) == is_after)
    }
}

/// Which pods a read lists.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum PodScope {
    /// The pods on the node of this name.
    OnNode(String),
    /// The pods in this namespace.
    InNamespace(String),
}

/// Something that the planner has to know from the API, and not from a cache.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Read {
    /// The node of this name.
    Node(String),
    /// The maintenance of this name.
    Maintenance(String),
    /// The names of all cordoned nodes.
    Cordoned,
    /// The Jobs of a rollout.
    Jobs(JobScope),
    /// The Job template of the rollout of this UID.
    Template(String),
    /// The desired number of replicas of this workload.
    Replicas(WorkloadKey),
    /// The nodes that are not ready.
    UnreadyNodes,
    /// The maintenances that no rollout has created.
    OtherMaintenances,
    /// The pods on a node or in a namespace.
    Pods(PodScope),
    /// Why a Job cannot create its pod.
    PodRejection {
        /// The namespace of the Job.
        namespace: String,
        /// The UID of the Job.
        job: String,
    },
    /// Whether the gates of this set are open.
    Gates(GateSet),
    /// The interceptors of the protected pods on a rollout's waiting nodes.
    Interceptors {
        /// The UID of the rollout.
        rollout: String,
        /// The namespaces and names of the pods.
        pods: Vec<ObjectKey>,
    },
}

/// The results of [`Read`]s in this round. A failed read normally has no entry. Some fields store certain failures, as their
/// comments say.
#[derive(Debug, Default)]
pub(crate) struct LiveReads {
    /// All reads that were attempted in this round, including the failed ones. It also has the reads that were left for the next
    /// round.
    pub tried: BTreeSet<Read>,
    /// The error of the last failed read.
    pub failure: Option<String>,
    /// The nodes that were read, by name; `None` for a node that does not exist.
    pub nodes: HashMap<String, Option<Node>>,
    /// The maintenances that were read, by name; `None` for one that does not exist.
    pub maintenances: HashMap<String, Option<NodeMaintenance>>,
    /// The names of the cordoned nodes.
    pub cordoned: Option<Vec<String>>,
    /// Each rollout's Jobs, or why the controller may not list them.
    pub jobs: HashMap<JobScope, Result<Vec<Job>, String>>,
    /// Each rollout's Job template by the rollout's UID, or why no Job can be created from it.
    pub templates: HashMap<String, Result<JobTemplateSpec, Explanation>>,
    /// The desired replicas of each workload; 0 for a workload that does not exist. `None` if the kind is not supported, or the
    /// controller may not read its scale.
    pub replicas: HashMap<WorkloadKey, Option<i32>>,
    /// The nodes that are not ready, with only their metadata.
    pub unready_nodes: Option<Vec<Node>>,
    /// The metadata of the maintenances that no rollout has created.
    pub other_maintenances: Option<Vec<ObjectMeta>>,
    /// The pods that were listed.
    pub pods: HashMap<PodScope, Vec<Pod>>,
    /// The message of a Job's last Event `FailedCreate`, by the UID of the Job; `None` if there is none, or Events cannot be
    /// read.
    pub pod_rejections: HashMap<String, Option<String>>,
    /// For each set of gates, the first closed gate; `None` if all are open. A gate that cannot be evaluated counts as closed.
    pub gates: HashMap<GateSet, Option<Explanation>>,
    /// By the UID of a rollout and then of a protected pod: what the pod's interceptors mean for its drain.
    pub interceptors: HashMap<String, HashMap<String, PodInterception>>,
    /// The details of each node, by name. Unlike the other results, these are kept across rounds.
    pub details: HashMap<String, NodeDetails>,
    /// By the name of a maintenance or Job: why the server rejected its creation in the last round.
    pub rejections: HashMap<String, String>,
}

/// What the planner needs to know from one version of a full Node. The node cache cannot provide this, because it drops fields
/// such as the boot ID.
#[derive(Debug, Clone, Default)]
pub(crate) struct NodeDetails {
    /// The Node's resource version.
    pub version: Option<String>,
    pub kernel_boot_id: String,
    /// A boot ID that also changes with a soft reboot, if the node agent has seen that reboot.
    pub userspace_boot_id: String,
    pub kubelet_version: String,
    pub kernel_version: String,
    /// When the kubelet last reported the condition Ready.
    pub heartbeat: Option<Timestamp>,
    /// When the condition Ready last changed.
    pub ready_since: Option<Timestamp>,
    /// The first gate that the node fails, by the rollout's UID and the gate's `when`.
    pub closed_gates: HashMap<(String, GateTime), Explanation>,
    /// By the rollout's UID, the [`gate_digest`] of each `After` gate that the node fails. A rollout is missing if that is unknown.
    pub false_gates: HashMap<String, Vec<String>>,
    /// The result of each rollout's trigger on the node.
    pub triggers: Vec<TriggerEvaluation>,
}

impl NodeDetails {
    /// The boot ID that must change for the node to count as rebooted. A reboot by the node agent is meant to load a new kernel,
    /// so a soft reboot does not count for that action.
    pub(crate) fn boot_id(&self, rollout: &NodeRollout) -> &str {
        if rollout.spec.action.reboot.is_some() {
            &self.kernel_boot_id
        } else {
            &self.userspace_boot_id
        }
    }

    /// What the node runs, for the rollout's record.
    pub(crate) fn versions(&self, rollout: &NodeRollout) -> NodeVersions {
        NodeVersions {
            boot_id: self.boot_id(rollout).to_owned(),
            kubelet_version: self.kubelet_version.clone(),
            kernel_version: self.kernel_version.clone(),
        }
    }

    /// Extracts the details from a full Node, and evaluates each rollout's gates and trigger on it. CPU-bound, so call it on a
    /// blocking thread.
    pub(super) fn of<'a>(
        node: &Node,
        gates: impl IntoIterator<Item = (&'a str, &'a Result<Gates, String>)>,
        triggers: &TriggerEvaluator,
    ) -> Self {
        let (mut closed_gates, mut false_gates) = (HashMap::new(), HashMap::new());
        let value = LazyCell::new(|| json!(node));
        for (uid, gates) in gates {
            if let Some(found) = gates.as_ref().ok().and_then(|gates| gates.false_after(&value)) {
                false_gates.insert(uid.to_owned(), found.into_iter().map(gate_digest).collect());
            }
            for when in [GateTime::Before, GateTime::After] {
                let cause = match gates {
                    Ok(gates) => {
                        let closed_gates = gates.check(&when, &value).err();
                        closed_gates.map(|gate| Explanation::of_gate(&gate.name, gate.to_string()))
                    }
                    Err(error) => Some(format!("the gates do not compile: {error}").into()),
                };
                closed_gates.extend(cause.map(|cause| ((uid.to_owned(), when), cause)));
            }
        }
        let ready = node_conditions::find(node, "Ready");
        let info = node.status.as_ref().and_then(|status| status.node_info.as_ref());
        Self {
            version: node.metadata.resource_version.clone(),
            kernel_boot_id: info.map_or_default(|info| info.boot_id.clone()),
            userspace_boot_id: userspace_boot_id(node),
            kubelet_version: version(info.map(|info| &info.kubelet_version)),
            kernel_version: version(info.map(|info| &info.kernel_version)),
            heartbeat: ready.and_then(|ready| Some(ready.last_heartbeat_time.as_ref()?.0)),
            ready_since: ready.and_then(|ready| Some(ready.last_transition_time.as_ref()?.0)),
            closed_gates,
            false_gates,
            triggers: triggers.evaluate(node, || &*value),
        }
    }
}

/// Identifies a gate by its expression, since a gate can be edited and keep its name.
pub(crate) fn gate_digest(expression: &str) -> String {
    const LENGTH: usize = 8;
    jobs::hex_digest(expression).chars().take(LENGTH).collect()
}

/// A version as a kubelet reports it, cut and cleaned so that no node can make the rollout's status too large.
fn version(reported: Option<&String>) -> String {
    const MAX_BYTES: usize = 64;
    let all = reported.into_iter().flat_map(|text| text.chars());
    let plain = all.filter(|one| one.is_ascii_graphic() && !matches!(one, '"' | '\\'));
    plain.take(MAX_BYTES).collect()
}

/// The planner's result: the reads that it still needs, or the writes to make.
#[derive(Debug, Default)]
pub(crate) struct Plan<'a> {
    /// What to read before planning again. The plan is complete only if this is empty.
    pub reads: BTreeSet<Read>,
    /// The plan for each rollout. The running rollouts come first, from the oldest to the newest.
    pub rollouts: Vec<RolloutPlan<'a>>,
    /// The namespaces and names of the Jobs to delete, among those of rollouts that have vanished or wait for confirmation after a
    /// restore.
    pub orphaned_jobs: Vec<(&'a str, &'a str)>,
    /// Merge patches of nodes, the most urgent first.
    pub nodes: Vec<(&'a Node, Value)>,
    /// The names of the nodes that these patches annotate as done.
    pub done: Vec<String>,
    /// When to plan again even if no watched object changes.
    pub next: Option<Timestamp>,
}

/// What to do for one rollout.
#[derive(Debug)]
pub(crate) struct RolloutPlan<'a> {
    /// The rollout. Its resource version is the precondition for writing its status and its finalizer.
    pub rollout: &'a NodeRollout,
    /// The new status, if it has changed. If writing it fails, `writes`, `events` and `results` are discarded.
    pub status: Option<NodeRolloutStatus>,
    /// The writes that follow from the status. They may run in any order.
    pub writes: Vec<Write>,
    /// Events about the rollout.
    pub events: Vec<EventContent>,
    /// For the metrics: the final phase (Done, Failed or Gone) of each node that has ended in this round.
    pub results: Vec<Phase>,
}

/// A write that is safe to repeat.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Write {
    /// Replaces the rollout's finalizers.
    Finalizers(Vec<String>),
    /// Annotates the rollout as restored at this time.
    MarkRestored(Timestamp),
    CreateMaintenance(Box<NodeMaintenance>),
    /// Deletes a maintenance. The nodemaintenance controller completes it before it is gone.
    DeleteMaintenance {
        name: String,
        uid: String,
    },
    /// Patches a maintenance: completes it, copies changes of the template, or sets or removes the request for a reboot.
    PatchMaintenance {
        /// The name of the maintenance.
        name: String,
        /// The merge patch.
        patch: Value,
    },
    CreateJob(Box<Job>),
    /// Deletes a Job with its pods.
    DeleteJob {
        namespace: String,
        name: String,
    },
}
