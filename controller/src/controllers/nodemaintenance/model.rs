//! The input and output of the planner of NodeMaintenances: the state of maintenances, nodes, pods and EvictionRequests
//! ("requests"), and the plan for them.
//!
//! A node's *record* is the annotation that stores the state of its maintenances. An *entry* is a step of a drain plan. The
//! *maintenance requester* is the one item in a request's `spec.requesters` that all maintenances share. The *drain taint* keeps
//! DaemonSet pods off a node. So does the optional *scheduling gate*, which Drydock's webhook adds to new DaemonSet pods. The
//! *node agent* is Drydock's optional DaemonSet, which can stop static pods.

mod event;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use drydock_client::nodemaintenance::{DRAINED, NodeMaintenance, NodeMaintenanceStatus, PodType, Stage};
use drydock_client::noderollout::UID_LABEL;
use drydock_drain::interceptors::ProtectionLift;
use drydock_drain::maintenance::agent::Agent;
use drydock_drain::maintenance::maintenance_nodes::bound_uid;
use drydock_drain::plan::DrainRules;
use drydock_drain::pods::busy::DoNotEvict;
use drydock_drain::pods::empty_dirs::EmptyDirs;
use drydock_drain::pods::{CordonBypass, PodProfile};
use jiff::Timestamp;

pub(crate) use self::event::MaintenanceEvent;
use super::own_pods::decisions::OwnPodDecisions;
use super::shared::CowArc;
use super::successor::RecordedEviction;
use crate::cache::node_state::{NodeAction, NodeRecord, OutdatedMetadata};

/// Whether the static pods that no node agent stops count against the `Drained` condition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, clap::ValueEnum)]
pub(crate) enum StaticPods {
    /// The node counts as drained, and the status reports the static pods.
    #[default]
    Reported,
    /// Static pods keep the node from counting as drained, unless the maintenance excludes them.
    Required,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Maintenance {
    pub name: String,
    pub uid: String,
    /// When it was created. The planner orders maintenances by age.
    pub created: Timestamp,
    pub generation: Option<i64>,
    /// `spec.stage`.
    pub stage: Stage,
    /// Whether it is being deleted.
    pub is_deleting: bool,
    /// Whether it has the finalizer that delays its deletion until its nodes are returned to service.
    pub has_finalizer: bool,
    /// Its drain plan and its options.
    pub rules: Arc<DrainRules>,
    /// The nodes it selects: ascending indexes into [`ClusterState::nodes`].
    pub nodes: Vec<usize>,
    /// The stored status.
    pub status: NodeMaintenanceStatus,
    /// Whether it was restored from a backup, and no user has confirmed yet that it should continue.
    pub is_restored: bool,
    /// The name of a node in service that suggests that the maintenance was restored, although nobody has annotated it. The
    /// maintenance is then treated as restored, until it has the annotation or the caches have caught up.
    pub returned_node: Option<String>,
    /// By node name: the nodes that its selector matches but that it must not change, each with the reason. They are not in
    /// `nodes`.
    pub skipped_nodes: BTreeMap<String, SkippedNodeReason>,
    /// When it left the stage Idle, if that is known yet.
    pub start_time: Option<Timestamp>,
    /// The nodes that its selector names, but that were created after `start_time`. They are not in `nodes`.
    pub left_out_nodes: BTreeSet<String>,
    /// Whether it is restricted to one Node object.
    pub binding: NodeBinding,
}

/// Whether a maintenance is bound to one Node object.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(crate) enum NodeBinding {
    /// The maintenance applies to whichever nodes its selector matches.
    #[default]
    Unbound,
    /// The maintenance is bound to the node with this UID.
    Node(String),
    /// A NodeRollout created the maintenance without recording the node's UID. The maintenance is then bound to whichever node it
    /// selects.
    Selected,
    /// The maintenance's node seems to be gone: the cache has no node with the UID of a `Node` binding, or a maintenance with the
    /// binding `Selected` selects no node.
    Missing,
}

impl NodeBinding {
    pub(super) fn of(maintenance: &NodeMaintenance) -> Self {
        let is_of_rollout = maintenance
            .metadata
            .labels
            .iter()
            .any(|all| all.contains_key(UID_LABEL));
        match bound_uid(maintenance) {
            Some(uid) => Self::Node(uid.clone()),
            None if is_of_rollout => Self::Selected,
            None => Self::Unbound,
        }
    }

    /// Whether the maintenance may change the node with this UID.
    pub(super) fn allows(&self, node_uid: &str) -> bool {
        match self {
            Self::Unbound | Self::Selected => true,
            Self::Node(uid) => uid == node_uid,
            Self::Missing => false,
        }
    }
}

/// Why a maintenance leaves a selected node alone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum SkippedNodeReason {
    /// The maintenance was restored from a backup, and the node's record does not name it.
    Restored,
    /// A user has released the node from the maintenance by force.
    Released,
}

impl Maintenance {
    /// Whether the maintenance keeps its nodes cordoned. It becomes active only once it has its finalizer, because otherwise it
    /// could be deleted without releasing its nodes. If it loses the finalizer after a stage has started, it stays active.
    pub(super) fn is_active(&self) -> bool {
        matches!(self.stage, Stage::Cordon | Stage::Drain)
            && !self.is_deleting
            && (self.has_finalizer || self.has_started())
    }

    /// Whether a stage has started. In the stage Cordon or Drain, that implies that the maintenance once had its finalizer.
    pub(super) fn has_started(&self) -> bool {
        !self.status.stage_statuses.is_empty()
    }

    /// Whether it is to become active as soon as it has its finalizer.
    pub(super) fn is_new(&self) -> bool {
        matches!(self.stage, Stage::Cordon | Stage::Drain) && !self.is_deleting && !self.is_active()
    }

    /// Whether the maintenance is in the stage Complete, or is being deleted and still has its finalizer.
    pub(super) fn is_ending(&self) -> bool {
        self.stage == Stage::Complete || (self.is_deleting && self.has_finalizer)
    }

    /// Whether the maintenance selects the node with this index into [`ClusterState::nodes`].
    pub(super) fn selects(&self, node: usize) -> bool {
        self.nodes.binary_search(&node).is_ok()
    }

    /// Whether the maintenance may change the node, provided that its selector matches the node, or once did.
    pub(super) fn may_change(&self, node: &NodeFacts) -> bool {
        self.binding.allows(&node.uid)
            && !self.skipped_nodes.contains_key(&node.name)
            && !self.left_out_nodes.contains(&node.name)
    }

    /// Whether the stage in the spec has started.
    pub(super) fn has_started_stage(&self) -> bool {
        let stages = &self.status.stage_statuses;
        stages.iter().any(|stage| stage.name == self.stage)
    }

    /// When its stage Drain started.
    pub(super) fn drain_start(&self) -> Option<Timestamp> {
        let stages = self.status.stage_statuses.iter();
        let drains = stages.filter(|stage| stage.name == Stage::Drain);
        drains
            .filter_map(|stage| Some(stage.start_timestamp.as_ref()?.0))
            .min()
    }

    /// The names of the nodes that were already cordoned before their first maintenance.
    pub(super) fn cordoned_before(&self) -> HashSet<&str> {
        self.status.cordoned_before.iter().map(String::as_str).collect()
    }

    /// Whether the maintenance completes when somebody uncordons its node. This needs `spec.completeOnUncordon`, and exactly one
    /// node.
    pub(super) fn completes_on_uncordon(&self) -> bool {
        self.rules.spec.complete_on_uncordon == Some(true) && self.nodes.len() == 1
    }

    /// Whether it drains its nodes.
    pub(super) fn is_draining(&self) -> bool {
        self.is_active() && self.stage == Stage::Drain
    }
}

/// Whether the condition `Drained` is true.
pub(super) fn is_drained(status: &NodeMaintenanceStatus) -> bool {
    let mut conditions = status.conditions.iter();
    conditions.any(|one| one.type_ == DRAINED && one.status == "True")
}

#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct NodeFacts {
    pub name: String,
    pub uid: String,
    /// `spec.unschedulable`.
    pub is_unschedulable: bool,
    /// Whether it has the drain taint.
    pub is_tainted: bool,
    /// The node's record: parsed from its annotation, or rebuilt from the maintenances' status if the annotation was lost.
    pub record: Option<NodeRecord>,
    /// Where `record` comes from.
    pub record_source: RecordSource,
    /// The UIDs or names of the maintenances from which a user has released the node by force.
    pub released_from: Vec<String>,
    /// What is out of date in its metadata.
    pub stale_metadata: OutdatedMetadata,
    /// Whether its condition Ready is not True.
    pub is_unready: bool,
    /// The volumes that are attached to it and that none of its unfinished pods uses.
    pub unused_volumes: Vec<String>,
    /// Its node agent, if the agent's pod is ready.
    pub agent: Option<Agent>,
    /// Why consistent reads have not confirmed the cached state of the node's pods, volumes or maintenances. While this is set,
    /// the node passes no further entry of a drain plan, and does not count as drained.
    pub unconfirmed: Option<String>,
    /// Whether external load balancers may send traffic to it.
    pub load_balancing: LoadBalancing,
}

impl NodeFacts {
    /// Whether the node's record names the maintenance.
    pub(super) fn records(&self, maintenance: &Maintenance) -> bool {
        let mut named = self.record.iter().flat_map(|record| &record.maintenances);
        named.any(|one| one.is(&maintenance.name, &maintenance.uid))
    }
}

/// Whether external load balancers may send traffic to a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum LoadBalancing {
    /// The node is eligible for traffic.
    #[default]
    Target,
    /// The node is unready, is being deleted, or is tainted for removal by Cluster Autoscaler. It has no label that excludes it
    /// from load balancers.
    Ineligible,
    /// A maintenance has set the label that excludes the node from load balancers.
    Excluded,
    /// Another client has set the exclusion label, so maintenances leave the label alone.
    LabeledByOthers,
}

/// Where the record of a node comes from.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum RecordSource {
    /// The record, if there is one, comes from the node's annotation.
    #[default]
    Annotation,
    /// There is no record, because the annotation cannot be read.
    Corrupt,
    /// The annotation was lost or cannot be read, and the record was rebuilt from the status of the node's maintenances.
    Recovered,
}

/// A pod on a node.
#[derive(Debug, Clone, Default)]
pub(crate) struct PodFacts {
    /// Its node: an index into [`ClusterState::nodes`].
    pub node: usize,
    /// The `deletionTimestamp` of its namespace. If set, the pod will be deleted with the namespace, so no request is created for
    /// the pod.
    pub namespace_deleted: Option<Timestamp>,
    /// Its other properties, which are cached between plans.
    pub pod: CowArc<PodProperties>,
}

impl Deref for PodFacts {
    type Target = PodProperties;

    fn deref(&self) -> &PodProperties {
        &self.pod
    }
}

impl DerefMut for PodFacts {
    fn deref_mut(&mut self) -> &mut PodProperties {
        &mut self.pod
    }
}

/// What the planner knows about a pod, apart from its node and the deletion of its namespace.
#[derive(Debug, Clone, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub(crate) struct PodProperties {
    pub uid: String,
    pub namespace: String,
    pub name: String,
    /// The position of its `PodType` in the order of a drain.
    pub pod_type: usize,
    pub priority: i32,
    pub labels: BTreeMap<String, String>,
    /// Whether its phase is Succeeded or Failed.
    pub is_terminal: bool,
    /// When it was created.
    pub created: Option<Timestamp>,
    /// Its controller. For a pod that was detached from its ReplicaSet to start a replacement early, it is that ReplicaSet.
    pub controller: Option<PodController>,
    /// Whether its DaemonSet would recreate it despite the drain taint. Such a pod is evicted only if Drydock's scheduling gate
    /// keeps its replacement off the node.
    pub is_tolerant_daemon_set_pod: bool,
    /// Whether it has opted in to the scheduling gate for DaemonSet pods.
    pub has_opted_in: bool,
    /// Why its controller can recreate it on the same node despite the cordon.
    pub comes_back: Option<CordonBypass>,
    /// The name of its Deployment, if its controller is a Deployment's ReplicaSet.
    pub deployment: Option<String>,
    /// Its `deletionTimestamp`.
    pub deleted: Option<Timestamp>,
    /// Whether its owner has declared that nothing is lost with it.
    pub is_safe_to_evict: bool,
    /// Its emptyDir volumes.
    pub empty_dirs: EmptyDirs,
    /// Whether it uses a PVC, including that of an ephemeral volume.
    pub has_pvcs: bool,
    /// Whether it has a hook or an interceptor that lifts its protection. Looked up only if a maintenance's
    /// `unmanagedPods` or `emptyDirPods` would otherwise forbid the pod's eviction.
    pub lift: ProtectionLift,
    /// Whether it has more interceptors than a request can list. Looked up only if the pod's request was canceled, and is itself
    /// a replacement of an earlier request.
    pub has_too_many_interceptors: bool,
    /// Its `PodGroup`, as `NAMESPACE/NAME`.
    pub group: Option<String>,
    /// Its do-not-evict annotation or label, if the pod is running or starting, and its `restartPolicy` lets it run to
    /// completion.
    ///
    /// Reset to `None` if a lookup finds that an EvictionHook with `spec.wait` applies to the pod. That hook then decides how
    /// long to wait, instead of the maintenance.
    pub busy: Option<DoNotEvict>,
}

/// The controller that owns a pod, in the namespace of the pod.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct PodController {
    pub kind: String,
    pub name: String,
    pub uid: String,
}

impl PodProperties {
    /// The properties of the pod from which a maintenance's drain plan and options decide how to treat it.
    pub(crate) fn profile(&self) -> PodProfile<'_> {
        PodProfile {
            namespace: &self.namespace,
            pod_type: self.pod_type,
            priority: self.priority,
            labels: &self.labels,
            deleted: self.deleted,
            is_terminal: self.is_terminal,
            is_tolerant_daemon_set_pod: self.is_tolerant_daemon_set_pod,
            has_opted_in: self.has_opted_in,
            has_controller: self.controller.is_some(),
            is_safe_to_evict: self.is_safe_to_evict,
            has_empty_dir: self.empty_dirs.has_any,
            undeclared_empty_dirs: (*self.empty_dirs.undeclared).into(),
            is_protection_lifted: self.lift == ProtectionLift::Lifted,
            is_of_job: self.controller.as_ref().is_some_and(|one| one.kind == "Job"),
            busy: self.busy,
        }
    }
}

/// The eviction request of a pod.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct RequestFacts {
    pub uid: String,
    /// When it was created.
    pub created: Timestamp,
    /// Whether node maintenances are among the requesters.
    pub has_maintenance_requester: bool,
    /// Whether its cancellation is forbidden, so that the maintenance requester cannot be removed.
    pub is_cancellation_forbidden: bool,
    /// Whether it is finished, and how.
    pub state: RequestState,
    /// Why the request has not evicted its pod, from the request's condition `Blocked` or `Canceled`.
    pub obstacle: Option<RequestObstacle>,
    /// When it finished.
    pub ended: Option<Timestamp>,
    /// How many earlier requests for the same pod were replaced before this one. The count restarts with a new drain.
    pub replaced: u32,
    /// Set while the request is being deleted, but finalizers still block the deletion. Not set if the request's eviction
    /// continues despite the deletion.
    pub deletion: Option<BlockedDeletion>,
    /// The pod name in the request's `spec.target`, if the pod with the target's UID has a different name.
    pub other_pod: Option<String>,
    /// Whether the node agent will never become the request's active interceptor. Either the request does not list the agent, or
    /// the request has already moved on to the final eviction.
    pub has_missed_agent: bool,
    /// The grace period and deadlines of the maintenance requester, or of the first requester if there is no maintenance
    /// requester.
    pub deadlines: RequesterDeadlines,
}

/// The grace period and the escalation deadlines in one item of a request's `spec.requesters`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct RequesterDeadlines {
    /// Overrides the pod's grace period.
    pub grace_period_seconds: Option<i64>,
    /// From when interceptors are skipped.
    pub deadline: Option<Timestamp>,
    /// From when the pod is deleted instead of evicted.
    pub ignore_budgets_after: Option<Timestamp>,
}

/// A deletion that finalizers block.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct BlockedDeletion {
    /// The request's `deletionTimestamp`.
    pub since: Timestamp,
    /// The request's remaining finalizers.
    pub finalizers: Vec<String>,
}

/// Why writes were rejected when they were last tried.
#[derive(Debug, Clone, Default)]
pub(crate) struct RejectedWrites {
    /// By the name of the node.
    pub nodes: HashMap<String, RequestObstacle>,
    /// By the UID of the request's pod.
    pub requests: HashMap<String, RequestObstacle>,
    /// Changes other than those of the status, by the name of the maintenance.
    pub maintenances: HashMap<String, RequestObstacle>,
}

/// Why a request does not evict its pod, or why a server rejects a write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RequestObstacle {
    /// When the obstacle arose.
    pub since: Timestamp,
    /// The reason, in one word.
    pub reason: String,
    /// The message, for people.
    pub message: String,
}

impl RequestFacts {
    /// Whether it is unfinished and node maintenances are among the requesters.
    pub(crate) fn is_active_for_maintenance(&self) -> bool {
        self.has_maintenance_requester && self.state == RequestState::Active
    }
}

/// Whether a request is finished, and how.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum RequestState {
    /// It is not finished.
    #[default]
    Active,
    /// It was canceled, and will not evict its pod.
    Canceled,
    /// It has the condition `Evicted`, which normally means that its pod is gone, or has succeeded or failed.
    Evicted,
}

/// The input of the planner.
#[derive(Debug, Clone, Default)]
pub(crate) struct ClusterState {
    /// The maintenances to plan, in any order. The other fields have everything that these maintenances depend on.
    pub maintenances: Vec<Maintenance>,
    /// The nodes to plan for.
    pub nodes: Vec<NodeFacts>,
    /// The pods of these nodes, except those of the Jobs that NodeRollouts run there.
    pub pods: Vec<PodFacts>,
    /// Requests by the UID of their pod. The map may include requests for pods that are not in `pods`.
    pub requests: CowArc<HashMap<String, CowArc<RequestFacts>>>,
    /// The past and ongoing evictions of pods that may be recreated on these nodes despite the cordon. They are read from an
    /// annotation on the pods' requests.
    pub evictions: Vec<RecordedEviction>,
    /// The writes of earlier plans that were rejected.
    pub rejected: RejectedWrites,
    /// Whether the static pods that no node agent stops keep a node from counting as drained.
    pub static_pods: StaticPods,
    /// Whether each of Drydock's own pods is evicted, waits or stays.
    pub own_pods: OwnPodDecisions,
    /// The pod groups that the drains affect and that can only be disrupted as a whole, by `NAMESPACE/NAME`.
    ///
    /// A group whose disruption mode is unknown is included too, and its value says why the mode is unknown. The nodes of a
    /// group's members are either all in `nodes`, or all left out of this plan.
    pub atomic_groups: BTreeMap<String, Option<String>>,
    /// Why the attached volumes are unknown; `None` if they are known.
    pub volumes_unknown: Option<String>,
    /// How many nodes of the whole cluster are a [`LoadBalancing::Target`].
    pub load_balancer_targets: usize,
}

impl ClusterState {
    fn agent(&self, pod: &PodFacts) -> Option<&Agent> {
        self.nodes.get(pod.node)?.agent.as_ref()
    }

    /// Whether the pod is its node's agent, and is ready.
    pub(super) fn is_agent(&self, pod: &PodFacts) -> bool {
        pod.is_tolerant_daemon_set_pod
            && self
                .agent(pod)
                .is_some_and(|agent| agent.is(&pod.namespace, &pod.name))
    }

    /// Whether the pod is a static pod that no node agent is going to stop.
    pub(super) fn is_unstoppable_static_pod(&self, pod: &PodFacts) -> bool {
        pod.profile().is(&PodType::Static)
            && (self
                .agent(pod)
                .is_none_or(|agent| !agent.stops(&pod.namespace, &pod.name))
                || self
                    .requests
                    .get(&pod.uid)
                    .is_some_and(|request| request.has_missed_agent))
    }
}

/// What to do with the request of a pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RequestAction {
    Create {
        /// If this is `Some` and the pod has a controller, the request gets an annotation that names the pod's node and
        /// controller.
        ///
        /// `Some(false)` for a pod that was created after its node's drain began. `Some(true)` for an older pod that its
        /// controller may recreate on the node despite the cordon.
        origin: Option<bool>,
    },
    /// Add the maintenance requester to a request that another requester created.
    Join {
        /// As in [`RequestAction::Create`].
        origin: Option<bool>,
    },
    /// Delete the request, which has finished although its pod still exists, so that a new request can be created.
    Replace {
        /// How many requests the new one will have replaced during this drain.
        count: u32,
    },
    /// Change the grace period and deadlines of the maintenance requester, or of the first requester if there is no maintenance
    /// requester.
    Amend,
    /// Remove the maintenance requester.
    Withdraw,
}

/// What to do with a maintenance.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum MaintenanceAction {
    /// Add the completion finalizer. A new maintenance changes no node until it has the finalizer.
    AddFinalizer {
        /// Whether the maintenance had the finalizer before, and has lost it.
        is_restored: bool,
    },
    /// Set the stage to Complete, because the maintenance is being deleted. Also used if the maintenance has
    /// `spec.completeOnUncordon`, and its node was uncordoned.
    SetStageComplete,
    /// Set the stage to Complete, because the node that the maintenance is bound to is gone.
    CompleteWithoutNode,
    /// Annotate the maintenance, its rollout and its unfinished requests as restored. See [`Maintenance::returned_node`].
    MarkRestored,
    /// Remove the completion finalizer.
    RemoveFinalizer,
    /// Delete the completed maintenance, because its `ttlSecondsAfterComplete` has passed.
    Delete,
    WriteStatus(Box<NodeMaintenanceStatus>),
}

/// A plan's assumption that a node has no pods besides the cached ones. A consistent read must confirm it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct EmptyNodeAssumption {
    /// Whether the plan also relies on the volumes of the node's evicted pods being detached.
    pub includes_volumes: bool,
}

/// The output of the planner. Nodes are written first, then requests, then maintenances. Numbers are indexes into the lists of
/// [`ClusterState`].
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Plan {
    /// By node: the assumptions that a consistent read must confirm before the plan is executed.
    pub assumed_empty: BTreeMap<usize, EmptyNodeAssumption>,
    /// Changes of nodes.
    pub nodes: Vec<(usize, NodeAction)>,
    /// Changes of the requests of pods.
    pub requests: Vec<(usize, RequestAction)>,
    /// By pod: the grace period and deadlines that the changes in `requests` write. A pod is left out if none of these values is
    /// set.
    pub deadlines: BTreeMap<usize, RequesterDeadlines>,
    /// For each pod that is evicted only because of its pod group: the node whose drain causes the eviction.
    pub causing_nodes: BTreeMap<usize, usize>,
    /// Changes of maintenances.
    pub maintenances: Vec<(usize, MaintenanceAction)>,
    /// Events to publish.
    pub events: Vec<MaintenanceEvent>,
    /// When to plan again, even if no watched object changes.
    pub next: Option<Timestamp>,
}
