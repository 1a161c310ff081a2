//! A partial Pod type: only the fields that controllers read, among them fields that the typed client does not know.

pub(crate) mod affinity;
mod containers;
pub(crate) mod declarations;
pub(crate) mod pod_condition;
pub(crate) mod run_times;
pub(crate) mod scheduling;

use std::collections::BTreeMap;

use drydock_client::noderollout;
use drydock_connect::objects::Api;
use drydock_drain::autoscalers::karpenter;
use drydock_drain::history::other_owner;
use drydock_drain::pods::busy::{self, DoNotEvict};
use drydock_drain::pods::empty_dirs::{DISPOSABLE_VOLUMES, EmptyDirs};
use drydock_drain::pods::scheduling_gate::DRAIN_ANNOTATION;
use drydock_drain::pods::start::{PodStart, has_run};
use drydock_drain::pods::work::{ContainerActivity, is_lost, stuck_reason};
use drydock_drain::pods::{self, CordonBypass, MIRROR_ANNOTATION};
use drydock_drain::requests::taints;
use drydock_drain::rollout::{PodProgress, were_killed};
use drydock_drain::surge::{DETACHED_KEY, WORKLOAD_ANNOTATIONS, balance, deletion_cost, is_start_failure};
use drydock_drain::text::times::plausible;
use drydock_machinery::excerpt;
use drydock_machinery::interceptors::{declares_interceptors, is_misspelled_key};
use k8s_openapi::api::core::v1::{self, ContainerState, PersistentVolumeClaimVolumeSource, Toleration};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference, Time};
use kube::Client;
use kube::api::{ApiResource, DynamicObject};
use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer};

use self::affinity::{Affinity, PackedJson, packed_labels};
use self::containers::Containers;
use self::pod_condition::{Disruptor, PodCondition};
use self::run_times::RunTimes;
use self::scheduling::{Gates, SentFields};

/// The annotation that tells the descheduler that evicting this pod takes time, so that an eviction call only starts the
/// eviction.
pub(crate) const REQUEST_EVICT_ONLY: &str = "descheduler.alpha.kubernetes.io/request-evict-only";
/// The annotation that tells the descheduler that the pod's eviction is in progress.
pub(crate) const EVICTION_IN_PROGRESS: &str = "descheduler.alpha.kubernetes.io/eviction-in-progress";
/// The maximum length of a name for most kinds, such as workloads and PVCs. Kubernetes accepts longer names in references to
/// objects, so `truncate_reference` cuts them.
const MAX_NAME_BYTES: usize = 253;
/// How many bytes of a condition's message are kept. The scheduler quotes names from the pod's spec in its messages, so they can
/// be very long.
const MAX_MESSAGE_BYTES: usize = 4096;

/// A pod, reduced to the fields that controllers read.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(from = "SentPod")]
pub struct Pod {
    /// The object metadata, reduced to what controllers read.
    pub metadata: ObjectMeta,
    pub spec: PodSpec,
    pub status: PodStatus,
    /// Whether the pod's creator set `spec.nodeName`, bypassing the scheduler.
    pub is_placed_by_creator: bool,
    /// Whether the eviction API has accepted the pod's eviction, as its condition `DisruptionTarget` shows.
    pub is_evicted: bool,
    /// When the pod's condition `PodScheduled` last changed, or else when the pod was created. For a pod that has a node, this is
    /// when it was bound.
    pub bound_at: Option<jiff::Timestamp>,
    /// When the pod's condition `Ready` last changed, unless the pod is ready.
    pub unready_since: Option<jiff::Timestamp>,
    /// See [`other_owner`]. The metadata keeps only the pod's controller.
    pub other_owner: Option<Box<str>>,
}

/// The wire form of a pod. Fields that are not listed here are skipped without being decoded.
#[derive(Deserialize)]
struct SentPod {
    #[serde(default)]
    metadata: SentMetadata,
    #[serde(default)]
    spec: PodSpec,
    #[serde(default)]
    status: PodStatus,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct SentMetadata {
    annotations: Option<BTreeMap<String, String>>,
    creation_timestamp: Option<Time>,
    deletion_timestamp: Option<Time>,
    finalizers: Option<Vec<String>>,
    labels: Option<BTreeMap<String, String>>,
    managed_fields: Option<Vec<SentFields>>,
    name: Option<String>,
    namespace: Option<String>,
    owner_references: Option<Vec<OwnerReference>>,
    resource_version: Option<String>,
    uid: Option<String>,
}

impl From<SentPod> for Pod {
    fn from(sent: SentPod) -> Self {
        let SentPod {
            metadata,
            mut spec,
            mut status,
        } = sent;
        let mut managers = metadata.managed_fields.iter().flatten();
        let is_placed_by_creator = managers.any(SentFields::has_node_name);
        let scheduled = status.conditions.iter().find(|one| one.type_ == "PodScheduled");
        let bound_at = scheduled.and_then(|one| one.since.as_ref());
        let bound_at = bound_at
            .or(metadata.creation_timestamp.as_ref())
            .map(|time| time.0);
        let other_owner = metadata.owner_references.as_deref().and_then(other_owner);
        let metadata = metadata.trimmed();
        let readiness = status.conditions.iter().find(|one| one.type_ == "Ready");
        let unready_since = readiness
            .filter(|one| !one.is_ready())
            .and_then(|one| Some(one.since.as_ref()?.0));
        let has_limited = spec.tolerations.iter().any(taints::is_limited);
        spec.tolerations.retain(|toleration| {
            has_limited || pods::tolerates_drain_taint(toleration) || pods::tolerates_cordon(toleration)
        });
        spec.tolerations.shrink_to_fit();
        let (main, init) = (
            std::mem::take(&mut spec.containers),
            std::mem::take(&mut spec.init_containers),
        );
        spec.is_probed = main.is_probed();
        let empty_dirs = spec.volumes.iter().filter_map(|volume| match volume {
            Volume::EmptyDir { name, medium } => Some((&**name, medium.as_deref())),
            _ => None,
        });
        spec.empty_dirs = containers::empty_dirs(&metadata, empty_dirs, main, init);
        spec.volumes
            .retain(|volume| matches!(volume, Volume::Claim(_) | Volume::Ephemeral(_)));
        spec.volumes.shrink_to_fit();
        if spec.node_name.is_some() {
            (
                spec.affinity.pinned_node,
                spec.priority_class_name,
                spec.scheduler_name,
            ) = (None, None, None);
        }
        let is_eviction = |condition: &PodCondition| condition.is_disruption_by(Disruptor::Eviction);
        let is_evicted = status.conditions.iter().any(is_eviction);
        status.conditions.retain(|condition| {
            condition.is_ready()
                || condition.is_set_unready_by_drydock()
                || condition.is_unscheduled()
                || (condition.is_disruption() && !is_eviction(condition))
        });
        status.conditions.shrink_to_fit();
        for message in status
            .conditions
            .iter_mut()
            .filter_map(|one| one.message.as_mut())
        {
            *message = excerpt::cut(message, MAX_MESSAGE_BYTES).into();
        }
        if !metadata
            .labels
            .iter()
            .any(|all| all.contains_key(noderollout::UID_LABEL))
        {
            status.run_times = None;
        }
        if pods::is_daemon_set_pod(&metadata) {
            (spec.affinity.required, spec.node_selector) = Default::default();
        }
        Self {
            metadata,
            spec,
            status,
            is_placed_by_creator,
            is_evicted,
            bound_at,
            unready_since,
            other_owner: other_owner.map(String::into_boxed_str),
        }
    }
}

/// Truncates a reference to another object, so that it can be copied into a status. A truncated reference ends in `...`, so it
/// cannot match the name of a workload or PVC.
fn truncate_reference(text: String) -> String {
    if text.len() <= MAX_NAME_BYTES {
        return text;
    }
    excerpt::cut(&text, MAX_NAME_BYTES).into_owned()
}

impl SentMetadata {
    /// Keeps only the metadata that controllers read, so that all pods of a large cluster fit into memory.
    fn trimmed(self) -> ObjectMeta {
        let annotations: BTreeMap<_, _> = self
            .annotations
            .into_iter()
            .flatten()
            .filter(|(key, _)| is_read(key))
            .collect();
        let owners = self.owner_references.into_iter().flatten();
        let owners = owners.filter(|owner| owner.controller == Some(true));
        let owners: Vec<_> = owners
            .map(|owner| OwnerReference {
                api_version: truncate_reference(owner.api_version),
                kind: truncate_reference(owner.kind),
                name: truncate_reference(owner.name),
                uid: truncate_reference(owner.uid),
                ..owner
            })
            .collect();
        ObjectMeta {
            annotations: Some(annotations).filter(|annotations| !annotations.is_empty()),
            creation_timestamp: self.creation_timestamp,
            deletion_timestamp: self.deletion_timestamp,
            finalizers: self.finalizers,
            labels: self.labels,
            name: self.name,
            namespace: self.namespace,
            owner_references: Some(owners).filter(|owners| !owners.is_empty()),
            resource_version: self.resource_version,
            uid: self.uid,
            ..ObjectMeta::default()
        }
    }
}

/// The fields of `spec` that controllers read.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PodSpec {
    /// The node that the pod is bound to.
    #[serde(default)]
    pub node_name: Option<String>,
    /// The pod's priority, which admission has resolved from its `PriorityClass`. `None` counts as 0.
    #[serde(default)]
    pub priority: Option<i32>,
    /// Usually only the tolerations of Drydock's drain taint and of the cordon taint. If any toleration has `tolerationSeconds`,
    /// all tolerations are kept. The `tolerationSeconds` for `not-ready` and `unreachable`, which nearly every pod has, do not
    /// count for that.
    #[serde(default)]
    pub tolerations: Vec<Toleration>,
    /// The pod's PVC and generic ephemeral volumes. Other volumes are dropped.
    #[serde(default)]
    pub volumes: Vec<Volume>,
    /// Whether its `restartPolicy` lets it run to completion.
    #[serde(rename = "restartPolicy", default, deserialize_with = "can_finish")]
    pub can_finish: bool,
    /// Whether the pod's first container has a readiness probe, which suggests a server rather than a batch task. Later
    /// containers are ignored, because a batch task may have a sidecar with a probe.
    #[serde(skip)]
    pub is_probed: bool,
    /// The pod's emptyDir volumes.
    #[serde(skip)]
    pub empty_dirs: EmptyDirs,
    /// Empty in the cache: it keeps only `is_probed` and `empty_dirs`.
    #[serde(default)]
    containers: Containers,
    #[serde(default)]
    init_containers: Containers,
    #[serde(default)]
    pub termination_grace_period_seconds: Option<i64>,
    /// `spec.evictionInterceptors`: the pod's interceptors in order, in the field that the second revision of KEP-4563 defines.
    #[serde(default)]
    pub eviction_interceptors: Vec<InterceptorReference>,
    /// `spec.evictionResponders`: the pod's interceptors in the field that Kubernetes 1.37 defines, which calls them responders.
    #[serde(default)]
    pub eviction_responders: Vec<InterceptorReference>,
    /// The name of its `PriorityClass`. The cache drops it once the pod is bound to a node.
    #[serde(default)]
    pub priority_class_name: Option<Box<str>>,
    /// The name of its scheduler. The cache drops it once the pod is bound to a node.
    #[serde(default)]
    pub scheduler_name: Option<Box<str>>,
    /// Whether it has `ResourceClaim`s.
    #[serde(default)]
    pub resource_claims: Option<IgnoredAny>,
    /// The parts of its affinity that controllers read.
    #[serde(default)]
    pub affinity: Affinity,
    /// Its node selector. The cache drops it for the pod of a DaemonSet.
    #[serde(default, deserialize_with = "packed_labels")]
    pub node_selector: PackedJson,
    /// Its scheduling gates.
    #[serde(rename = "schedulingGates", default)]
    pub gates: Gates,
    /// Set for pods of a `PodGroup`.
    #[serde(default)]
    pub scheduling_group: Option<serde_json::Value>,
}

impl PodSpec {
    /// Its node selector and required affinity, if it has any. They are not kept for the pod of a DaemonSet.
    pub fn placement(&self) -> Option<v1::PodSpec> {
        let (node_selector, affinity) = (self.node_selector.unpack(), self.affinity.required.unpack());
        (node_selector.is_some() || affinity.is_some()).then(|| v1::PodSpec {
            affinity,
            node_selector,
            ..v1::PodSpec::default()
        })
    }
}

/// A volume of a pod.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(from = "SentVolume")]
pub enum Volume {
    /// An emptyDir; it is not kept.
    EmptyDir {
        /// The volume's name.
        name: Box<str>,
        /// Its medium, such as `Memory`.
        medium: Option<Box<str>>,
    },
    /// The `PersistentVolumeClaim` of this name.
    Claim(String),
    /// The generic ephemeral volume of this name.
    Ephemeral(String),
    /// Any other; it is not kept.
    Other,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct SentVolume {
    name: String,
    empty_dir: Option<v1::EmptyDirVolumeSource>,
    ephemeral: Option<IgnoredAny>,
    persistent_volume_claim: Option<PersistentVolumeClaimVolumeSource>,
}

impl From<SentVolume> for Volume {
    fn from(sent: SentVolume) -> Self {
        match (sent.persistent_volume_claim, sent.ephemeral, sent.empty_dir) {
            (Some(source), ..) => Self::Claim(truncate_reference(source.claim_name)),
            (_, Some(_), _) => Self::Ephemeral(sent.name),
            (.., Some(source)) => Self::EmptyDir {
                name: sent.name.into(),
                medium: source.medium.map(Into::into),
            },
            _ => Self::Other,
        }
    }
}

/// An interceptor that the pod's spec names.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub struct InterceptorReference {
    /// Its priority, for an entry of `spec.evictionResponders`.
    #[serde(default)]
    pub priority: Option<i32>,
    #[serde(default)]
    pub name: String,
}

/// The fields of `status` that controllers read.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(from = "SentStatus")]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct PodStatus {
    /// Pending, Running, Succeeded, Failed or Unknown.
    pub phase: Option<String>,
    /// When the kubelet accepted the pod.
    pub start_time: Option<Time>,
    /// Only these conditions: `Ready` if it is True or Drydock has set it to False, `PodScheduled` if it is False, and
    /// `DisruptionTarget` if it is True and the eviction API has not set it.
    pub conditions: Vec<PodCondition>,
    /// `status.nominatedNodeName`: where the scheduler expects to place the pod, for example after it has preempted other pods
    /// there.
    pub nominated_node: Option<Box<str>>,
    /// Whether a container other than an init container waits for a reason that `is_start_failure` accepts: a backoff such as
    /// `CrashLoopBackOff`, or a mistake such as an invalid image name.
    pub has_failing_container: bool,
    /// As `has_failing_container`, but for the init containers.
    pub has_failing_init_container: bool,
    /// Whether a container was terminated without a recorded exit, as happens when the node reboots.
    pub has_lost_container: bool,
    /// Whether the pod is Pending, and whether it has run before.
    pub start: PodStart,
    /// Whether its containers [`were_killed`].
    pub was_killed: bool,
    /// Why a container cannot start, such as `ImagePullBackOff`.
    pub stuck_reason: Option<Box<str>>,
    /// Whether its containers are running, starting or stuck.
    pub work: ContainerActivity,
    /// How far it has come, if it runs to completion.
    pub progress: PodProgress,
    /// When its containers ran. Kept only for the pods of a rollout's Jobs.
    pub run_times: Option<Box<RunTimes>>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct SentStatus {
    phase: Option<String>,
    start_time: Option<Time>,
    conditions: Vec<PodCondition>,
    #[serde(deserialize_with = "non_empty")]
    nominated_node_name: Option<Box<str>>,
    container_statuses: Option<Vec<SentContainer>>,
    init_container_statuses: Option<Vec<SentContainer>>,
    ephemeral_container_statuses: Option<Vec<SentContainer>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct SentContainer {
    state: Option<ContainerState>,
    last_state: Option<ContainerState>,
    restart_count: Option<i32>,
}

impl From<SentStatus> for PodStatus {
    fn from(sent: SentStatus) -> Self {
        let [init, main] = [&sent.init_container_statuses, &sent.container_statuses].map(|statuses| {
            let states = statuses
                .iter()
                .flatten()
                .filter_map(|status| status.state.as_ref());
            states.collect::<Vec<_>>()
        });
        let lists = [&sent.container_statuses, &sent.ephemeral_container_statuses];
        let mut containers = lists.into_iter().flatten().flatten();
        Self {
            start: PodStart::new(
                sent.phase.as_deref() == Some("Pending"),
                containers.any(|one| {
                    has_run(
                        [&one.state, &one.last_state],
                        one.restart_count.unwrap_or_default(),
                    )
                }),
            ),
            has_failing_container: has_start_failure(&main),
            has_failing_init_container: has_start_failure(&init),
            has_lost_container: init.iter().chain(&main).any(|state| is_lost(state)),
            was_killed: were_killed(init.iter().chain(&main).copied()),
            stuck_reason: init
                .iter()
                .chain(&main)
                .find_map(|state| stuck_reason(state))
                .map(|reason| excerpt::cut(reason, MAX_NAME_BYTES).into()),
            work: ContainerActivity::of(sent.phase.as_deref(), &init, &main),
            progress: PodProgress::of(sent.phase.as_deref(), &init, &main),
            run_times: RunTimes::of(init.iter().chain(&main).copied()).map(Box::new),
            phase: sent.phase,
            start_time: sent.start_time,
            conditions: sent.conditions,
            nominated_node: sent.nominated_node_name,
        }
    }
}

fn non_empty<'de, D: Deserializer<'de>>(text: D) -> Result<Option<Box<str>>, D::Error> {
    Ok(Option::<Box<str>>::deserialize(text)?.filter(|text| !text.is_empty()))
}

fn can_finish<'de, D: Deserializer<'de>>(policy: D) -> Result<bool, D::Error> {
    Ok(busy::can_finish(
        Option::<String>::deserialize(policy)?.as_deref(),
    ))
}

fn has_start_failure(states: &[&ContainerState]) -> bool {
    let mut reasons = states
        .iter()
        .filter_map(|state| state.waiting.as_ref()?.reason.as_deref());
    reasons.any(is_start_failure)
}

impl k8s_openapi::Resource for Pod {
    const API_VERSION: &'static str = "v1";
    const GROUP: &'static str = "";
    const KIND: &'static str = "Pod";
    const VERSION: &'static str = "v1";
    const URL_PATH_SEGMENT: &'static str = "pods";
    type Scope = k8s_openapi::NamespaceResourceScope;
}

impl k8s_openapi::Metadata for Pod {
    type Ty = ObjectMeta;

    fn metadata(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn metadata_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}

/// The API of complete pods, in one namespace or in all. [`Pod`] has only some of their fields.
pub(crate) fn complete_pods(host: &Client, namespace: Option<&str>) -> Api<DynamicObject> {
    let resource = ApiResource::erase::<Pod>(&());
    match namespace {
        Some(namespace) => Api::namespaced_with(host.clone(), namespace, &resource),
        None => Api::all_with(host.clone(), &resource),
    }
}

static NO_MAP: BTreeMap<String, String> = BTreeMap::new();

impl Pod {
    pub fn name(&self) -> &str {
        self.metadata.name.as_deref().unwrap_or_default()
    }

    pub fn namespace(&self) -> &str {
        self.metadata.namespace.as_deref().unwrap_or_default()
    }

    pub fn uid(&self) -> &str {
        self.metadata.uid.as_deref().unwrap_or_default()
    }

    pub fn labels(&self) -> &BTreeMap<String, String> {
        self.metadata.labels.as_ref().unwrap_or(&NO_MAP)
    }

    /// The annotations that controllers read. The cache drops the others.
    pub fn annotations(&self) -> &BTreeMap<String, String> {
        self.metadata.annotations.as_ref().unwrap_or(&NO_MAP)
    }

    /// Whether the pod's phase is Succeeded or Failed.
    pub fn is_terminal(&self) -> bool {
        pods::is_terminal(self.status.phase.as_deref())
    }

    /// Whether its phase is Pending. PDBs do not protect such pods.
    /// <https://github.com/kubernetes/kubernetes/blob/v1.37.2/pkg/registry/core/pod/storage/eviction.go>
    pub fn is_pending(&self) -> bool {
        self.status.phase.as_deref() == Some("Pending")
    }

    /// Whether its condition Ready is True.
    pub fn is_ready(&self) -> bool {
        self.status.conditions.iter().any(PodCondition::is_ready)
    }

    /// Whether Drydock has set the pod's condition `Ready` to False, to take it out of its Services just before evicting it.
    pub fn has_left_services(&self) -> bool {
        self.status
            .conditions
            .iter()
            .any(PodCondition::is_set_unready_by_drydock)
    }

    /// Since when it has been ready.
    pub fn ready_since(&self) -> Option<jiff::Timestamp> {
        let ready = self
            .status
            .conditions
            .iter()
            .find(|condition| condition.is_ready())?;
        Some(ready.since.as_ref().map_or_default(|time| time.0))
    }

    /// As [`Self::ready_since`], but also `None` if that time is in the far future, where it says nothing about the order of events.
    pub fn plausible_ready_since(&self, now: jiff::Timestamp) -> Option<jiff::Timestamp> {
        plausible(self.ready_since(), now)
    }

    /// Why the pod cannot be scheduled: the message of its condition `PodScheduled`, if that condition is False.
    pub fn unschedulable(&self) -> Option<&str> {
        let mut conditions = self.status.conditions.iter();
        conditions
            .find(|condition| condition.is_unscheduled())?
            .message
            .as_deref()
    }

    /// Whether it is being deleted.
    pub fn is_terminating(&self) -> bool {
        self.metadata.deletion_timestamp.is_some()
    }

    /// Whether it is a mirror pod. Only the node's kubelet can end the static pod behind it.
    pub fn is_mirror(&self) -> bool {
        pods::is_static(&self.metadata)
    }

    /// Whether a DaemonSet controls it.
    pub fn is_daemon_set_pod(&self) -> bool {
        pods::is_daemon_set_pod(&self.metadata)
    }

    /// Whether it is a DaemonSet pod that tolerates Drydock's drain taint, so that the DaemonSet would recreate it on a drained
    /// node. NodeMaintenances evict such a pod only if Drydock's scheduling gate is enabled and the pod has opted in to the gate.
    pub fn is_tolerant_daemon_set_pod(&self) -> bool {
        pods::is_tolerant_daemon_set_pod(&self.metadata, &self.spec.tolerations)
    }

    /// Why the pod's controller may recreate the pod on the same node despite a cordon. Always `None` for a DaemonSet pod, a
    /// static pod, or a pod without a controller.
    pub fn comes_back(&self) -> Option<CordonBypass> {
        pods::cordon_bypass(&self.metadata, &self.spec.tolerations, self.is_placed_by_creator)
    }

    /// As [`Self::do_not_evict`], but `None` unless the pod's `restartPolicy` lets it run to completion. A pod for which this
    /// returns `Some` is called *busy* until its protection expires. This function does not check the expiry.
    pub fn busy(&self) -> Option<DoNotEvict> {
        if self.spec.can_finish {
            self.do_not_evict()
        } else {
            None
        }
    }

    /// The protection from eviction that the pod has through a do-not-evict annotation or label, such as
    /// `karpenter.sh/do-not-disrupt`. The pod's `restartPolicy` does not matter.
    ///
    /// A pod has no protection if it is terminating or has ended, or if its containers cannot start. While its containers are
    /// starting, the protection lasts only until a timeout.
    pub fn do_not_evict(&self) -> Option<DoNotEvict> {
        self.do_not_evict_by(DoNotEvict::of)
    }

    /// As [`Self::do_not_evict`], but only for the annotations that `read` recognizes.
    pub fn do_not_evict_by(
        &self,
        read: fn(&ObjectMeta, Option<jiff::Timestamp>) -> Option<DoNotEvict>,
    ) -> Option<DoNotEvict> {
        if self.is_terminal() {
            return None;
        }
        let [started, created] = [&self.status.start_time, &self.metadata.creation_timestamp]
            .map(|time| time.as_ref().map(|time| time.0));
        self.status
            .work
            .limit(read(&self.metadata, started)?, started.or(created))
    }

    /// The names of the pod's PVCs, also those of ephemeral volumes.
    pub fn claims(&self) -> impl Iterator<Item = String> {
        self.spec.volumes.iter().filter_map(|volume| match volume {
            Volume::Claim(name) => Some(name.clone()),
            Volume::Ephemeral(name) => Some(format!("{}-{name}", self.name())),
            Volume::EmptyDir { .. } | Volume::Other => None,
        })
    }

    /// Kind and name of the owner that controls it.
    pub fn controller_owner(&self) -> Option<(&str, &str)> {
        self.controller_reference()
            .map(|owner| (owner.kind.as_str(), owner.name.as_str()))
    }

    /// The reference to the owner that controls it.
    pub fn controller_reference(&self) -> Option<&OwnerReference> {
        pods::controller(&self.metadata)
    }

    /// The name of its `PodGroup`.
    pub fn group_name(&self) -> Option<&str> {
        self.spec.scheduling_group.as_ref()?.get("podGroupName")?.as_str()
    }
}

/// Whether controllers read the annotation with this key.
fn is_read(key: &str) -> bool {
    [MIRROR_ANNOTATION, REQUEST_EVICT_ONLY, EVICTION_IN_PROGRESS].contains(&key)
        || [
            DETACHED_KEY,
            deletion_cost::COST,
            deletion_cost::FORMER_COST,
            deletion_cost::SURPLUS_UNTIL,
        ]
        .contains(&key)
        || [
            busy::DO_NOT_DISRUPT,
            busy::SAFE_TO_EVICT,
            DISPOSABLE_VOLUMES,
            karpenter::RECORD_ANNOTATION,
        ]
        .contains(&key)
        || WORKLOAD_ANNOTATIONS.contains(&key)
        || key == balance::OWN_COST
        || [
            drydock_drain::autoscalers::scale_up_delay::DELAY,
            drydock_drain::autoscalers::scale_up_delay::FORMER_DELAY,
        ]
        .contains(&key)
        || key == DRAIN_ANNOTATION
        || declares_interceptors(key)
        || is_misspelled_key(key)
}

#[cfg(test)]
mod tests {
    use super::Pod;
    use crate::fixtures::pod;
    use serde_json::json;

    #[test]
    fn texts_that_kubernetes_does_not_limit_are_cut() {
        let long = "a".repeat(100_000);
        let owner = json!({"apiVersion": long, "kind": long, "name": long, "uid": long, "controller": true});
        let cached = pod(&json!({
            "metadata": {"ownerReferences": [owner]},
            "spec": {"volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": long}}]},
            "status": {"conditions": [{"type": "PodScheduled", "status": "False", "message": long}]},
        }));
        assert!(cached.controller_owner().is_some() && cached.unschedulable().is_some());
        assert!(format!("{cached:?}").len() < 8192);
    }

    #[test]
    fn decoding_keeps_the_fields_that_controllers_read() {
        let trimmed = pod(&json!({
            "metadata": {
                "labels": {"app": "web"},
                "managedFields": [{"manager": "kubelet"}],
                "annotations": {
                    "kubernetes.io/config.mirror": "x",
                    "big.example.com/blob": "y",
                    "interceptor.evictionrequest.coordination.k8s.io/priority_a.example.com": "5",
                },
                "ownerReferences": [
                    {"apiVersion": "v1", "kind": "Thing", "name": "t", "uid": "1"},
                    {"apiVersion": "apps/v1", "kind": "DaemonSet", "name": "d", "uid": "2", "controller": true},
                ],
            },
            "spec": {"evictionResponders": [{"name": "a.example.com"}], "schedulingGroup": {"podGroupName": "g"}},
        }));
        assert!(trimmed.metadata.managed_fields.is_none());
        assert_eq!(trimmed.annotations().len(), 2);
        assert!(trimmed.is_mirror() && trimmed.is_daemon_set_pod() && trimmed.group_name() == Some("g"));
        assert_eq!(trimmed.spec.eviction_responders[0].name, "a.example.com");
        assert_eq!(trimmed.labels()["app"], "web");
    }

    #[test]
    fn an_owner_that_is_no_controller_is_kept_for_the_history() {
        let owners = json!([{"apiVersion": "a.example.com/v1", "kind": "App", "name": "pi", "uid": "1"}]);
        let cached = pod(&json!({"metadata": {"ownerReferences": owners}}));
        assert_eq!(
            (cached.other_owner.as_deref(), cached.controller_owner()),
            (Some("App pi"), None)
        );
    }

    #[test]
    fn a_pod_is_static_by_its_annotation_whatever_its_owner_is() {
        let node = json!([{"apiVersion": "v1", "kind": "Node", "name": "n", "uid": "3", "controller": true}]);
        let annotated = json!({"kubernetes.io/config.mirror": ""});
        for (owners, annotations, expected) in [
            (node.clone(), json!({}), false),
            (node, annotated.clone(), true),
            (json!([]), annotated, true),
        ] {
            let pod = pod(&json!({"metadata": {"ownerReferences": owners, "annotations": annotations}}));
            assert_eq!(pod.is_mirror(), expected, "{pod:?}");
        }
    }

    #[test]
    fn pods_come_back_when_no_scheduler_places_them_or_they_tolerate_cordons() {
        let owner = |kind: &str| json!([{"apiVersion": "apps/v1", "kind": kind, "name": "w", "uid": "2", "controller": true}]);
        let named =
            json!([{"manager": "m", "operation": "Update", "fieldsV1": {"f:spec": {"f:nodeName": {}}}}]);
        let bound =
            json!([{"manager": "m", "operation": "Update", "fieldsV1": {"f:spec": {"f:containers": {}}}}]);
        let cordon = json!([{"key": "node.kubernetes.io/unschedulable", "operator": "Exists"}]);
        for (kind, managed, tolerations, expected) in [
            ("ReplicaSet", &named, json!([]), true),
            ("ReplicaSet", &bound, json!([]), false),
            ("ReplicaSet", &bound, json!([{"operator": "Exists"}]), true),
            ("ReplicaSet", &bound, cordon, true),
            ("DaemonSet", &named, json!([{"operator": "Exists"}]), false),
        ] {
            let pod = pod(&json!({
                "metadata": {"managedFields": managed, "ownerReferences": owner(kind)},
                "spec": {"tolerations": tolerations},
            }));
            assert_eq!(
                pod.comes_back().is_some(),
                expected,
                "{kind} {managed} {tolerations}"
            );
        }
        let alone = pod(&json!({"metadata": {"managedFields": named}}));
        assert!(alone.comes_back().is_none(), "nobody creates it again");
    }

    fn tolerant(toleration: &serde_json::Value) -> Pod {
        let owner = json!({"apiVersion": "apps/v1", "kind": "DaemonSet", "name": "d", "uid": "2", "controller": true});
        pod(&json!({"metadata": {"ownerReferences": [owner]}, "spec": {"tolerations": [toleration]}}))
    }

    #[test]
    fn drain_taint_is_tolerated_by_the_rules_of_the_scheduler() {
        let key = "nodemaintenance.coordination.k8s.io/drain";
        for (toleration, expected) in [
            (json!({"operator": "Exists"}), true),
            (json!({"operator": "Exists", "effect": "NoSchedule"}), true),
            (json!({"operator": "Exists", "effect": "NoExecute"}), false),
            (json!({"operator": "Exists", "key": key}), true),
            (json!({"operator": "Exists", "key": key, "effect": ""}), true),
            (
                json!({"operator": "Exists", "key": "node.kubernetes.io/unschedulable"}),
                false,
            ),
            (json!({"key": key}), true),
            (
                json!({"key": key, "operator": "Equal", "value": "", "effect": "NoSchedule"}),
                true,
            ),
            (json!({"key": key, "operator": "Equal", "value": "yes"}), false),
            (json!({"key": key, "operator": "Gt", "value": "1"}), false),
            (json!({"operator": "Equal"}), false),
            (json!({}), false),
        ] {
            let pod = tolerant(&toleration);
            assert_eq!(pod.is_tolerant_daemon_set_pod(), expected, "{toleration}");
            let is_kept = expected || toleration["key"] == "node.kubernetes.io/unschedulable";
            assert_eq!(pod.spec.tolerations.len(), usize::from(is_kept));
        }
        let mut other = tolerant(&json!({"operator": "Exists"}));
        other.metadata.owner_references = None;
        assert!(!other.is_tolerant_daemon_set_pod());
    }
}
