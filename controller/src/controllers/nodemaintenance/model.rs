//! Input and output of the planner: the state of all maintenances, nodes, pods and requests, and the plan for them.

mod event;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use drydock_client::nodemaintenance::{DRAINED, NodeMaintenance, NodeMaintenanceStatus, PodType, Stage};
use drydock_client::noderollout::{MEMBER_UID_ANNOTATION, UID_LABEL};
use drydock_drain::agent::{Agent, NODE_UID_ANNOTATION};
use drydock_drain::busy::Busy;
use drydock_drain::plan::Rules;
use drydock_drain::pods::{ComesBack, Profile};
use jiff::Timestamp;

pub use self::event::MaintenanceEvent;
use super::own_pods::fates::Fates;
use super::shared::Shared;
use super::successor::Life;
use crate::cache::node_state::{NodeAction, NodeRecord, Untidy};

/// Whether static pods count against the `Drained` condition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, clap::ValueEnum)]
pub enum StaticPods {
    /// The node counts as drained, and the status reports the static pods.
    #[default]
    Reported,
    /// The node counts as drained only when the static pods are gone.
    Required,
}

/// A maintenance.
#[derive(Debug, Clone, Default)]
pub struct Maintenance {
    /// Its name.
    pub name: String,
    /// Its UID.
    pub uid: String,
    /// When it was created. Older maintenances come first.
    pub created: Timestamp,
    /// Its generation.
    pub generation: Option<i64>,
    /// `spec.stage`.
    pub stage: Stage,
    /// Whether it is being deleted.
    pub is_deleting: bool,
    /// Whether it has the completion finalizer.
    pub has_finalizer: bool,
    /// Its drain plan and its options.
    pub rules: Arc<Rules>,
    /// The nodes it selects: ascending indexes into [`ClusterState::nodes`].
    pub nodes: Vec<usize>,
    /// The stored status.
    pub status: NodeMaintenanceStatus,
    /// Whether it comes from a backup and is not confirmed.
    pub is_restored: bool,
    /// The nodes that its selector matches and that it leaves alone, by name. They are not in `nodes`.
    pub withheld: BTreeMap<String, Withheld>,
    /// The only node that it may select.
    pub binding: Binding,
}

/// Whether a maintenance is bound to one Node object.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub enum Binding {
    /// Its selector alone decides.
    #[default]
    Unbound,
    /// It is bound to the node with this UID.
    Node(String),
    /// It belongs to a rollout that has not recorded the UID, so it is bound to whichever node it selects.
    Selected,
    /// It is bound to a node that the cache does not have.
    Missing,
}

impl Binding {
    pub(super) fn of(maintenance: &NodeMaintenance) -> Self {
        let annotations = maintenance.metadata.annotations.as_ref();
        let uid = |key| annotations?.get(key).filter(|uid| !uid.is_empty());
        let is_of_rollout = maintenance
            .metadata
            .labels
            .iter()
            .any(|all| all.contains_key(UID_LABEL));
        match uid(NODE_UID_ANNOTATION).or(uid(MEMBER_UID_ANNOTATION)) {
            Some(uid) => Self::Node(uid.clone()),
            None if is_of_rollout => Self::Selected,
            None => Self::Unbound,
        }
    }

    /// Whether the maintenance may touch the node with this UID.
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
pub enum Withheld {
    /// The maintenance was restored, and the node does not have its record.
    Restored,
    /// The node was released from it by force.
    Released,
}

impl Maintenance {
    /// Whether it keeps its nodes unschedulable. Without the finalizer it could be deleted without releasing them, so
    /// nodes are not touched before it is set. A maintenance that has lost its finalizer stays active.
    pub(super) fn is_active(&self) -> bool {
        matches!(self.stage, Stage::Cordon | Stage::Drain)
            && !self.is_deleting
            && (self.has_finalizer || self.has_started())
    }

    /// Whether a stage has started. It had its finalizer then.
    pub(super) fn has_started(&self) -> bool {
        !self.status.stage_statuses.is_empty()
    }

    /// Whether it is to become active as soon as it has its finalizer.
    pub(super) fn is_new(&self) -> bool {
        matches!(self.stage, Stage::Cordon | Stage::Drain) && !self.is_deleting && !self.is_active()
    }

    /// Whether it returns its nodes to service, or is about to.
    pub(super) fn is_ending(&self) -> bool {
        self.stage == Stage::Complete || (self.is_deleting && self.has_finalizer)
    }

    /// Whether the node, an index into [`ClusterState::nodes`], is selected. `nodes` is in ascending order.
    pub(super) fn selects(&self, node: usize) -> bool {
        self.nodes.binary_search(&node).is_ok()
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

    /// The nodes that were unschedulable before they were touched.
    pub(super) fn cordoned_before(&self) -> HashSet<&str> {
        self.status.cordoned_before.iter().map(String::as_str).collect()
    }

    /// Whether an uncordon of its node completes it.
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

/// A node.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct NodeFacts {
    /// Its name.
    pub name: String,
    /// Its UID.
    pub uid: String,
    /// `spec.unschedulable`.
    pub is_unschedulable: bool,
    /// Whether it has the drain taint.
    pub is_tainted: bool,
    /// The record in its annotation, or recovered from the status of its maintenances.
    pub record: Option<NodeRecord>,
    /// Where `record` comes from.
    pub record_source: RecordSource,
    /// The maintenances that it was released from by force.
    pub released_from: Vec<String>,
    /// What is out of date in its metadata.
    pub untidy: Untidy,
    /// Whether its condition Ready is not True.
    pub is_unready: bool,
    /// The volumes that are attached to it and that none of its pods uses.
    pub unused_volumes: Vec<String>,
    /// Its node agent, if that is live.
    pub agent: Option<Agent>,
    /// Why it may have pods or volumes that the state lacks. It then passes no entry, and is not drained.
    pub unconfirmed: Option<String>,
    /// Whether external load balancers send traffic to it.
    pub load_balancing: LoadBalancing,
}

/// What a node is to external load balancers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum LoadBalancing {
    /// It can serve them.
    #[default]
    Target,
    /// It has no exclusion label, but is not ready or is being deleted.
    Ineligible,
    /// It has the exclusion label of a maintenance.
    Excluded,
    /// Somebody else has set that label, so maintenances leave it alone.
    LabeledByOthers,
}

/// Where the record of a node comes from.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum RecordSource {
    /// Its annotation; without a record, it has none.
    #[default]
    Annotation,
    /// There is no record, because the annotation cannot be read.
    Damaged,
    /// The status of its maintenances, because the annotation was lost.
    Recovered,
}

/// A pod on a node.
#[derive(Debug, Clone, Default)]
pub struct PodFacts {
    /// Its node: an index into [`ClusterState::nodes`].
    pub node: usize,
    /// Since when its namespace is being deleted. Its pods are deleted with it and are not requested to leave.
    pub namespace_deleted: Option<Timestamp>,
    /// What does not depend on other objects.
    pub pod: Shared<PodProperties>,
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

/// What the planner reads of a pod itself.
#[derive(Debug, Clone, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct PodProperties {
    /// Its UID.
    pub uid: String,
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// The rank of its type.
    pub pod_type: usize,
    /// Its priority.
    pub priority: i32,
    /// Its labels.
    pub labels: BTreeMap<String, String>,
    /// Whether its phase is Succeeded or Failed.
    pub is_terminal: bool,
    /// When it was created.
    pub created: Option<Timestamp>,
    /// The controller that owns it.
    pub controller: Option<Controller>,
    /// Whether its DaemonSet creates it again in spite of the drain taint. It is no drain target without the gate.
    pub is_tolerant_daemon_set_pod: bool,
    /// Whether it has opted in to the gate.
    pub has_opted_in: bool,
    /// Why its controller can create it again on its node, although that is unschedulable.
    pub comes_back: Option<ComesBack>,
    /// The Deployment behind its controller.
    pub deployment: Option<String>,
    /// Its `deletionTimestamp`.
    pub deleted: Option<Timestamp>,
    /// Whether it has an emptyDir volume.
    pub has_empty_dir: bool,
    /// Whether it has a persistent volume.
    pub has_claims: bool,
    /// Whether it has an interceptor of its own. Set only for pods that would block otherwise.
    pub has_application_interceptor: bool,
    /// Whether it has more interceptors than a request can have. Set only for pods whose request was canceled again.
    pub has_too_many_interceptors: bool,
    /// Its `PodGroup`, as `NAMESPACE/NAME`.
    pub group: Option<String>,
    /// Its mark, if it can finish, is at work, and no hook decides about it.
    pub busy: Option<Busy>,
}

/// The controller that owns a pod, in the namespace of the pod.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Controller {
    /// Its kind.
    pub kind: String,
    /// Its name.
    pub name: String,
    /// Its UID.
    pub uid: String,
}

impl PodProperties {
    /// What the rules of a maintenance read.
    #[must_use]
    pub fn profile(&self) -> Profile<'_> {
        Profile {
            pod_type: self.pod_type,
            priority: self.priority,
            labels: &self.labels,
            deleted: self.deleted,
            is_terminal: self.is_terminal,
            is_tolerant_daemon_set_pod: self.is_tolerant_daemon_set_pod,
            has_opted_in: self.has_opted_in,
            has_controller: self.controller.is_some(),
            has_empty_dir: self.has_empty_dir,
            has_application_interceptor: self.has_application_interceptor,
            is_of_job: self.controller.as_ref().is_some_and(|one| one.kind == "Job"),
            busy: self.busy,
        }
    }
}

/// The eviction request of a pod.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RequestFacts {
    /// Its UID.
    pub uid: String,
    /// When it was created.
    pub created: Timestamp,
    /// Whether node maintenances are among the requesters.
    pub has_maintenance_requester: bool,
    /// Whether its cancellation is forbidden, so that the requester cannot be removed.
    pub is_cancellation_forbidden: bool,
    /// Whether it is finished, and how.
    pub state: RequestState,
    /// What keeps it from ending its pod.
    pub obstacle: Option<Obstacle>,
    /// When it finished.
    pub ended: Option<Timestamp>,
    /// How many requests it replaced.
    pub replaced: u32,
    /// Its deletion, while finalizers hold it.
    pub deletion: Option<Deletion>,
    /// The name of another pod that it wrongly targets.
    pub other_pod: Option<String>,
    /// Whether the node agent has no turn to come in it.
    pub has_missed_agent: bool,
    /// What the entry of the maintenance requester says.
    pub terms: Terms,
}

/// The grace period and the escalation in the entry of the maintenance requester.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Terms {
    /// Overrides that of the pod.
    pub grace_period_seconds: Option<i64>,
    /// From when interceptors are skipped.
    pub deadline: Option<Timestamp>,
    /// From when the pod is deleted instead of evicted.
    pub ignore_budgets_after: Option<Timestamp>,
}

/// A deletion that finalizers hold.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Deletion {
    /// Since when.
    pub since: Timestamp,
    /// The finalizers.
    pub finalizers: Vec<String>,
}

/// What keeps a request from ending its pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Obstacle {
    /// Since when.
    pub since: Timestamp,
    /// The reason, in one word.
    pub reason: String,
    /// The message, for people.
    pub message: String,
}

impl RequestFacts {
    /// Whether it is unfinished and node maintenances are among the requesters.
    #[must_use]
    pub fn is_active_for_maintenance(&self) -> bool {
        self.has_maintenance_requester && self.state == RequestState::Active
    }
}

/// Whether a request is finished, and how.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum RequestState {
    /// It is not finished.
    #[default]
    Active,
    /// It was canceled. Its pod stays.
    Canceled,
    /// It found that its pod is gone.
    Evicted,
}

/// The input of the planner.
#[derive(Debug, Clone, Default)]
pub struct ClusterState {
    /// Maintenances, in any order, with all that they depend on.
    pub maintenances: Vec<Maintenance>,
    /// Nodes.
    pub nodes: Vec<NodeFacts>,
    /// The pods of these nodes.
    pub pods: Vec<PodFacts>,
    /// Requests by the UID of their pod; there may be some of other pods.
    pub requests: Shared<HashMap<String, Shared<RequestFacts>>>,
    /// The lives of successors that ended on nodes under maintenance.
    pub lives: Vec<Life>,
    /// Why requests could not be written, by the UID of their pod.
    pub refused: HashMap<String, Obstacle>,
    /// Whether static pods count against `Drained`.
    pub static_pods: StaticPods,
    /// What may happen to Drydock's own pods.
    pub own_pods: Fates,
    /// The groups of pods on drained nodes that can only be disrupted together, or with the reason why that is not known.
    /// All bound members are in `pods`.
    pub together: BTreeMap<String, Option<String>>,
    /// Why it is not known which volumes are attached.
    pub volumes_unknown: Option<String>,
    /// How many nodes of the whole cluster are a [`LoadBalancing::Target`].
    pub load_balancer_targets: usize,
}

impl ClusterState {
    fn agent(&self, pod: &PodFacts) -> Option<&Agent> {
        self.nodes.get(pod.node)?.agent.as_ref()
    }

    /// Whether it is the pod of a node agent.
    pub(super) fn is_agent(&self, pod: &PodFacts) -> bool {
        pod.is_tolerant_daemon_set_pod
            && self
                .agent(pod)
                .is_some_and(|agent| agent.is(&pod.namespace, &pod.name))
    }

    /// Whether it is a static pod that no node agent is going to stop.
    pub(super) fn is_unstoppable(&self, pod: &PodFacts) -> bool {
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
pub enum RequestAction {
    /// Create it.
    Create {
        /// Set when a successor may follow the pod: whether it was there before the drain of its node began.
        origin: Option<bool>,
    },
    /// Add the maintenance requester to the request of others.
    Join {
        /// As of [`RequestAction::Create`].
        origin: Option<bool>,
    },
    /// Delete the request, which ended without its pod, so that a new one can be created.
    Replace {
        /// How many requests the new one will have replaced.
        count: u32,
    },
    /// Change the terms of the maintenance requester.
    Amend,
    /// Remove the maintenance requester.
    Withdraw,
}

/// What to do with a maintenance.
#[derive(Debug, Clone, PartialEq)]
pub enum MaintenanceAction {
    /// Add the completion finalizer, before anything else.
    AddFinalizer {
        /// Whether it was there before.
        is_restored: bool,
    },
    /// Set the stage to Complete, because it is being deleted or its node was uncordoned.
    SetStageComplete,
    /// Set the stage to Complete, because the node that it is bound to is gone.
    CompleteWithoutNode,
    /// Remove the completion finalizer.
    RemoveFinalizer,
    /// Delete it, because its TTL has passed.
    Delete,
    /// Write this status.
    WriteStatus(Box<NodeMaintenanceStatus>),
}

/// The premise of a plan that a node has no pods besides those in the state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Vacancy {
    /// Whether the plan also relies on the volumes of its evicted pods being detached.
    pub includes_volumes: bool,
}

/// The output of the planner, in the order of execution. Numbers are indexes into the lists of [`ClusterState`].
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Plan {
    /// What has to be confirmed before anything is executed, by node.
    pub vacancies: BTreeMap<usize, Vacancy>,
    /// Changes of nodes.
    pub nodes: Vec<(usize, NodeAction)>,
    /// Changes of the requests of pods.
    pub requests: Vec<(usize, RequestAction)>,
    /// The terms that those changes write, by pod, where there are any.
    pub terms: BTreeMap<usize, Terms>,
    /// By pod that leaves with its group: the node whose drain is the cause.
    pub leaving_for: BTreeMap<usize, usize>,
    /// Changes of maintenances.
    pub maintenances: Vec<(usize, MaintenanceAction)>,
    /// Events to publish.
    pub events: Vec<MaintenanceEvent>,
    /// When to plan again without a change.
    pub next: Option<Timestamp>,
}
