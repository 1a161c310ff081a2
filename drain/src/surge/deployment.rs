//! Decides which pods of a Deployment or an Argo Rollout are *surged*: their replacement starts before their eviction.
//!
//! Drydock's Deployment interceptor does that by *detaching* the pod from its ReplicaSet, which then creates the replacement. A
//! workload's *owner*, in the comments on opting in, is the person who runs it.

use std::collections::BTreeSet;
use std::fmt;

use drydock_machinery::selector::Selector;
use k8s_openapi::api::apps::v1 as apps;
use k8s_openapi::api::core::v1::{NodeSelectorTerm, PersistentVolumeClaim, PodSpec, PodTemplateSpec};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use serde::{Deserialize, Serialize};

use super::argo::ArgoRollout;
use super::constraints::HOSTNAME_LABEL;
use super::second_writer::shared_volume;
use super::settings::{self, MaxSurge, SURGE_ANNOTATION};
use super::topology::SchedulingObstacle;
use crate::pods::owner::ReplicaSetOwner;
use crate::text::names::sanitized;

/// The side effects of a surge, as a notice for a user who is about to start one.
pub const SIDE_EFFECTS_NOTICE: &str = "In a surge, a pod and its replacement run at the same time, as in a rolling update. Meanwhile a \
    Deployment with few replicas reports Available=False.";

/// The fields of a Deployment that the surge rules read. An Argo Rollout is converted to the same type.
#[derive(Debug, Clone, Default, PartialEq)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct Deployment {
    /// Whether the workload is a Deployment or an Argo Rollout.
    pub kind: ReplicaSetOwner,
    /// `spec.replicas`.
    pub replicas: usize,
    /// `maxSurge` in pods, or the value of a setting that overrides it, such as the `max-surge` annotation.
    pub max_surge: usize,
    /// `maxUnavailable`, in pods.
    pub max_unavailable: usize,
    /// `spec.minReadySeconds`.
    pub min_ready_seconds: i32,
    /// Whether the strategy is `Recreate`.
    pub is_recreated: bool,
    /// Whether the Deployment controller has seen the current spec. Always true for an Argo Rollout.
    pub is_observed: bool,
    /// Its pod template.
    pub template: TemplateFacts,
    /// A Deployment's `spec.paused`. Always false for an Argo Rollout.
    pub is_paused: bool,
    /// Whether the workload has a valid `surge-timeout` annotation.
    pub has_own_timeout: bool,
    /// Whether the workload's own `max-surge` annotation has set `max_surge`.
    pub has_own_max_surge: bool,
    /// Whether the workload's ReplicaSets get different traffic, so that a pod of one cannot stand in for a pod of another.
    pub splits_traffic: bool,
    /// The template hash of a canary behind a traffic router.
    pub routed_canary: Option<String>,
}

/// The facts about a pod template that the surge rules read.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TemplateFacts {
    /// Whether its pods can only run on one node: the template names that node, or pod affinity keeps all replicas together.
    pub is_pinned: bool,
    /// The PVCs that all pods of the template share.
    pub claims: Vec<String>,
    /// The name of a volume that all its pods [can write to](shared_volume).
    pub shared_volume: Option<String>,
}

impl From<&PodTemplateSpec> for TemplateFacts {
    fn from(template: &PodTemplateSpec) -> Self {
        let pod = template.spec.as_ref();
        let volumes = pod.iter().flat_map(|pod| pod.volumes.iter().flatten());
        Self {
            is_pinned: pod.is_some_and(is_pinned) || is_colocated(template),
            shared_volume: pod.and_then(shared_volume).map(sanitized),
            claims: volumes
                .filter_map(|volume| Some(volume.persistent_volume_claim.as_ref()?.claim_name.clone()))
                .collect(),
        }
    }
}

impl From<&apps::Deployment> for Deployment {
    fn from(deployment: &apps::Deployment) -> Self {
        let spec = &deployment.spec;
        let strategy = spec.strategy.clone().unwrap_or_default();
        let limits = strategy.rolling_update.unwrap_or_default();
        let observed = deployment
            .status
            .as_ref()
            .and_then(|status| status.observed_generation);
        Self {
            min_ready_seconds: spec.min_ready_seconds.unwrap_or_default(),
            is_recreated: strategy.type_.as_deref() == Some("Recreate"),
            is_observed: observed >= deployment.metadata.generation,
            template: TemplateFacts::from(&spec.template),
            is_paused: spec.paused == Some(true),
            ..Self::sized(
                &deployment.metadata,
                spec.replicas,
                limits.max_surge,
                limits.max_unavailable,
            )
        }
    }
}

impl From<&ArgoRollout> for Deployment {
    fn from(rollout: &ArgoRollout) -> Self {
        let template: PodTemplateSpec = rollout.spec("/template").unwrap_or_default();
        Self {
            kind: ReplicaSetOwner::Rollout,
            min_ready_seconds: rollout.spec("/minReadySeconds").unwrap_or_default(),
            // A surge works from the current ReplicaSets, so it need not wait for Argo to observe the Rollout's spec.
            is_observed: true,
            template: TemplateFacts::from(&template),
            splits_traffic: rollout.splits_traffic(),
            routed_canary: rollout.routed_canary().map(str::to_owned),
            ..Self::sized(
                &rollout.metadata,
                rollout.spec("/replicas"),
                rollout.spec("/strategy/canary/maxSurge"),
                rollout
                    .spec("/strategy/canary/maxUnavailable")
                    .or_else(|| rollout.spec("/strategy/blueGreen/maxUnavailable")),
            )
        }
    }
}

impl Deployment {
    /// Computes the replicas, the limits and the annotation overrides, which work alike for Deployments and Rollouts.
    fn sized(
        metadata: &ObjectMeta,
        replicas: Option<i32>,
        max_surge: Option<IntOrString>,
        max_unavailable: Option<IntOrString>,
    ) -> Self {
        let replicas = usize::try_from(replicas.unwrap_or(1)).unwrap_or_default();
        let or_default = |limit: Option<_>| limit.unwrap_or_else(|| IntOrString::String("25%".to_owned()));
        let of_strategy = scaled_up(&or_default(max_surge), replicas);
        let own_max_surge = settings::max_surge(metadata).ok().flatten();
        let max_surge = own_max_surge.map_or(of_strategy, |own| own.of(replicas));
        Self {
            replicas,
            max_surge,
            // As in a rolling update, `maxSurge` and `maxUnavailable` are never both 0. See `ResolveFenceposts` in
            // <https://github.com/kubernetes/kubernetes/blob/v1.37.2/pkg/controller/deployment/util/deployment_util.go>.
            max_unavailable: scaled(&or_default(max_unavailable), replicas).max(usize::from(max_surge == 0)),
            has_own_timeout: matches!(settings::timeout(metadata), Ok(Some(_))),
            has_own_max_surge: own_max_surge.is_some(),
            ..Self::default()
        }
    }

    /// Whether the pod is a canary behind a traffic router. Such a pod is not surged: Argo lowers the canary's weight while its
    /// ReplicaSet lacks an available pod, and a detached pod does not count for the ReplicaSet.
    pub fn is_routed_canary(&self, pod: &ObjectMeta) -> bool {
        let labels = pod.labels.as_ref();
        let hash = labels.and_then(|labels| labels.get(self.kind.hash_label()));
        hash.is_some() && hash == self.routed_canary.as_ref()
    }

    /// Applies the Namespace's `max-surge` annotation, or else the controller's `--max-surge` (`flag`). Neither overrides the
    /// Deployment's own annotation, or a `maxSurge` of 0, which can mean that an extra pod does harm.
    #[must_use]
    pub fn with_defaults(&self, namespace: Option<&ObjectMeta>, flag: Option<MaxSurge>) -> Self {
        let inherited = namespace.and_then(|namespace| settings::max_surge(namespace).ok()?);
        let max_surge = match inherited.or(flag) {
            Some(limit) if !self.has_own_max_surge && self.max_surge > 0 => limit.of(self.replicas),
            _ => self.max_surge,
        };
        Self {
            max_surge,
            max_unavailable: self.max_unavailable.max(usize::from(max_surge == 0)),
            ..self.clone()
        }
    }
}

/// A number, or a percentage of `total` rounded down.
pub fn scaled(value: &IntOrString, total: usize) -> usize {
    hundredths(value, total) / 100
}

/// A number, or a percentage of `total` rounded up.
pub fn scaled_up(value: &IntOrString, total: usize) -> usize {
    hundredths(value, total).div_ceil(100)
}

fn hundredths(value: &IntOrString, total: usize) -> usize {
    match value {
        IntOrString::Int(count) => usize::try_from(*count).unwrap_or_default().saturating_mul(100),
        IntOrString::String(text) => {
            total.saturating_mul(text.trim_end_matches('%').parse().unwrap_or_default())
        }
    }
}

fn is_pinned(pod: &PodSpec) -> bool {
    pod.node_name.as_ref().is_some_and(|name| !name.is_empty()) || selects_one_node(pod)
}

/// Whether the node selector or the node affinity names a single node.
pub fn selects_one_node(pod: &PodSpec) -> bool {
    let affinity_nodes = || -> Option<BTreeSet<_>> {
        let affinity = pod.affinity.as_ref()?.node_affinity.as_ref()?;
        let required = affinity
            .required_during_scheduling_ignored_during_execution
            .as_ref()?;
        required.node_selector_terms.iter().map(only_node).collect()
    };
    pod.node_selector
        .as_ref()
        .is_some_and(|labels| labels.contains_key(HOSTNAME_LABEL))
        || affinity_nodes().is_some_and(|nodes| nodes.len() == 1)
}

/// Whether pod affinity keeps all replicas on one node, so that none can move while another one runs.
fn is_colocated(template: &PodTemplateSpec) -> bool {
    let label = |key: &str| Some(template.metadata.as_ref()?.labels.as_ref()?.get(key)?.as_str());
    let affinity = template
        .spec
        .as_ref()
        .and_then(|pod| pod.affinity.as_ref()?.pod_affinity.as_ref());
    let terms = affinity.and_then(|rules| rules.required_during_scheduling_ignored_during_execution.as_ref());
    terms
        .into_iter()
        .flatten()
        .filter(|term| term.topology_key == HOSTNAME_LABEL && term.namespaces.is_none())
        .filter_map(|term| Selector::try_from(term.label_selector.as_ref()?).ok())
        .any(|selector| selector.matches(label))
}

fn only_node(term: &NodeSelectorTerm) -> Option<&String> {
    let labels = term.match_expressions.iter().flatten();
    // Any requirement in `matchFields` is about the node's name, the only field that can be selected.
    let mut by_name = labels
        .filter(|label| label.key == HOSTNAME_LABEL)
        .chain(term.match_fields.iter().flatten());
    by_name.find_map(|requirement| match requirement.values.as_deref() {
        Some([node]) if requirement.operator == "In" => Some(node),
        _ => None,
    })
}

/// Whether the PVC's access modes let only one node at a time mount it for writing.
pub fn is_exclusive(claim: &PersistentVolumeClaim) -> bool {
    let modes = claim.spec.as_ref().and_then(|spec| spec.access_modes.as_deref());
    let has = |mode: &str| modes.unwrap_or_default().iter().any(|listed| listed == mode);
    has("ReadWriteOncePod") || (has("ReadWriteOnce") && !has("ReadWriteMany"))
}

/// Whether the PDB is written to forbid every disruption, by `maxUnavailable: 0` or `minAvailable: 100%`.
///
/// A surge's extra pod could still make the PDB allow an eviction, against its author's intent.
pub fn never_allows(budget: &PodDisruptionBudget) -> bool {
    budget.spec.as_ref().is_some_and(|spec| {
        spec.max_unavailable
            .as_ref()
            .is_some_and(|limit| scaled(limit, 100) == 0)
            || matches!(&spec.min_available, Some(IntOrString::String(share)) if share == "100%")
    })
}

/// The name of one of these PDBs that [`never_allows`] a disruption.
pub fn never_allowing_budget<'a>(
    budgets: impl IntoIterator<Item = &'a PodDisruptionBudget>,
) -> Option<&'a str> {
    budgets
        .into_iter()
        .find(|budget| never_allows(budget))
        .map(crate::budgets::name)
}

/// Whether the PDB requires all `replicas` pods to be healthy, so that an eviction needs a surge's extra pod.
///
/// False if the PDB has a healthy pod to spare. Up to `detached` healthy pods do not count as spare: that many pods are being
/// surged already, and the PDB may count both them and their replacements.
pub fn needs_every_replica(budget: &PodDisruptionBudget, replicas: usize, detached: usize) -> bool {
    budget.status.as_ref().is_some_and(|status| {
        let [desired, healthy] = [status.desired_healthy, status.current_healthy]
            .map(|count| usize::try_from(count.unwrap_or_default()).unwrap_or_default());
        desired >= replicas && healthy <= desired + detached
    })
}

/// How the workload has opted in to the Deployment interceptor, which does the surge. All but `Always` have the same effect.
/// Displays as the source of the opt-in. The history of drains stores the serialized names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum SurgeOptIn {
    /// By `--surge=all` alone.
    #[serde(rename = "mode")]
    Implied,
    /// By an entry of the [`WorkloadList`](super::WorkloadList).
    #[serde(rename = "list")]
    Listed,
    /// By the annotation of the Namespace.
    Namespace,
    /// By the annotation of the pod.
    Pod,
    /// By the annotation of the workload.
    #[serde(rename = "workload")]
    Ordinary,
    /// Because the pod names the interceptor.
    #[serde(rename = "interceptor")]
    Named,
    /// By the value `always` on the workload itself. That lifts the *guards*: the rules that prevent a surge because it may do
    /// harm or be in vain, as with shared storage, a coordinator, a topology spread, or a PDB that never allows a disruption.
    Always,
}

impl fmt::Display for SurgeOptIn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Implied => "the chart's surge.mode=all",
            Self::Listed => "the chart's surge.workloads",
            Self::Namespace => "the Namespace's annotation",
            Self::Pod => "the pod's annotation",
            Self::Ordinary => "the workload's annotation",
            Self::Named => "the pod's list of interceptors",
            Self::Always => "the workload's annotation with the value always",
        })
    }
}

impl SurgeOptIn {
    /// Whether the guards apply.
    pub fn is_guarded(self) -> bool {
        self != Self::Always
    }
}

/// Why a pod is not surged. Displays as a clause.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NoSurgeReason {
    #[error("the controller runs with --surge=off")]
    Off,
    #[error("the controller runs without --surge-argo-rollouts (Helm: surge.argoRollouts)")]
    RolloutsOff,
    #[error("the {0} has not opted in to surges")]
    NotAnnotated(ReplicaSetOwner),
    #[error("the {0} opts out with the annotation {SURGE_ANNOTATION}")]
    OptedOut(&'static str),
    #[error("the pod has another interceptor with the role controller")]
    OtherController,
    #[error("the pod is terminating")]
    Terminating,
    #[error("the pod's node is unreachable")]
    NodeUnreachable,
    #[error("the pod is not ready")]
    NotReady,
    #[error("the {0} is scaled to 0")]
    NoReplicas(ReplicaSetOwner),
    #[error("the Deployment's strategy is Recreate")]
    Recreate,
    #[error("the {0}'s maxSurge is 0")]
    NoSurge(ReplicaSetOwner),
    #[error("a replacement cannot share the claim {0} (ReadWriteOnce or ReadWriteOncePod)")]
    ExclusiveClaim(String),
    #[error("a second pod would write to the volume {0}")]
    SecondWriter(String),
    #[error("the {0} directly controls other pods or workloads, whose work a second pod could repeat")]
    Coordinator(ReplicaSetOwner),
    #[error("the pod template can only run on one node")]
    Pinned,
    #[error("the PDB {0} never allows a disruption")]
    BudgetNeverAllows(String),
    #[error(
        "during a surge Kubernetes counts the Rollout's replicas twice, so the PDB {0} would reject the eviction \
         (a PDB with a number as minAvailable would not)"
    )]
    DoubleCount(String),
    #[error("the pod is a canary, and a surge would shift the weights of the Rollout's traffic router")]
    RoutedCanary,
    #[error("every node is cordoned, not ready, or ruled out by taints, the node selector or node affinity")]
    NoNode,
    #[error("{0} owns the HPA, and would revert a raised minReplicas")]
    OverwrittenHpa(&'static str),
}

/// The warning for an Argo Rollout that opts in while the controller runs without `--surge-argo-rollouts`.
pub fn ignored_opt_in() -> String {
    format!(
        "The annotation {SURGE_ANNOTATION} is ignored: {}.",
        NoSurgeReason::RolloutsOff
    )
}

/// The facts about a pod and its related objects that the surge rules read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct PodFacts<'a> {
    /// Whether the pod is ready, or was ready until an EvictionHook began to call it or to run a Job for it.
    pub is_ready: bool,
    /// Whether it is being deleted.
    pub is_terminating: bool,
    /// Whether its node is ready.
    pub is_node_ready: bool,
    /// Whether any node is ready, is not cordoned, and suits the node selector, node affinity and tolerations in the
    /// [`Constraints`](super::Constraints).
    pub has_schedulable_node: bool,
    /// Whether its node belongs to a [Karpenter pool](crate::autoscalers::karpenter::node_pool), which can add a node.
    pub is_in_pool: bool,
    /// The template of its ReplicaSet, or that of its workload if the ReplicaSet is not known.
    pub template: &'a TemplateFacts,
    /// Whether it [is a canary behind a traffic router](Deployment::is_routed_canary).
    pub is_routed_canary: bool,
    /// The name of a PDB of the pod that would reject its eviction, because a surge makes the PDB [count an Argo Rollout's
    /// replicas twice](super::DoubleCount).
    pub double_counting_budget: Option<&'a str>,
    /// The name of a PVC of the template that [`is_exclusive`].
    pub exclusive_claim: Option<&'a str>,
    /// Whether its workload [allows a second writer](super::allows_second_writer).
    pub allows_second_writer: bool,
    /// Whether its workload directly controls another workload, or an unfinished pod that is not one of its replicas. Flink's
    /// `JobManager` does, and a second one could run the job twice.
    pub is_coordinator: bool,
    /// One of the pod's PDBs that [`never_allows`] a disruption.
    pub never_allowing_budget: Option<&'a str>,
    /// Whether one of the pod's PDBs [`needs_every_replica`].
    pub is_needed_by_budget: bool,
    /// Why the pod's scheduling constraints favor evicting it before its replacement is created.
    pub obstacle: Option<SchedulingObstacle>,
}

/// How the Deployment interceptor handles a pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SurgeMethod {
    /// Starts a replacement, and waits until it is available.
    Surge,
    /// Lets pods be evicted without a surge, `maxUnavailable` at a time.
    Paced,
    /// Lets pods be evicted without a surge, `maxUnavailable` (at least one) at a time. The last available replica waits until
    /// another one is available, or until a timeout.
    EvictFirst(SchedulingObstacle),
}

impl SurgeMethod {
    /// Whether at least one replica keeps serving until a new one is ready. With `Paced`, `maxUnavailable` may allow evicting all
    /// replicas at once.
    pub fn keeps_a_replica(self, deployment: &Deployment) -> bool {
        self != Self::Paced || deployment.replicas > deployment.max_unavailable.max(1)
    }
}

/// Decides how the Deployment interceptor handles a pod that it was [selected](super::select) for.
///
/// # Errors
///
/// The reason why the interceptor neither surges nor paces the pod.
pub fn method(
    consent: SurgeOptIn,
    deployment: &Deployment,
    pod: &PodFacts<'_>,
) -> Result<SurgeMethod, NoSurgeReason> {
    let is_guarded = consent.is_guarded();
    let obstacle = pod.obstacle.filter(|obstacle| match obstacle {
        // Ignore any obstacle for a single replica: only a surge keeps it serving.
        _ if deployment.replicas == 1 => false,
        // Surge in spite of the spread if the guards are lifted and the PDB needs every replica: a skewed spread is better than a
        // blocked drain.
        SchedulingObstacle::Spread => is_guarded || !pod.is_needed_by_budget,
        SchedulingObstacle::SoftSpread => is_guarded && !pod.is_needed_by_budget,
        SchedulingObstacle::Occupied if pod.is_in_pool => false,
        // Surge although no node fits now if the guards are lifted, the owner has set a timeout, or the PDB needs every replica.
        // It is then worth waiting for an autoscaler other than Karpenter to add a node.
        SchedulingObstacle::Occupied => is_guarded && !pod.is_needed_by_budget && !deployment.has_own_timeout,
    });
    let forbids_second_writer = !pod.allows_second_writer && deployment.max_surge > 0;
    match (
        pod.exclusive_claim,
        pod.never_allowing_budget,
        pod.double_counting_budget,
    ) {
        _ if pod.is_terminating => Err(NoSurgeReason::Terminating),
        _ if !pod.is_node_ready => Err(NoSurgeReason::NodeUnreachable),
        _ if !pod.is_ready => Err(NoSurgeReason::NotReady),
        _ if deployment.replicas == 0 => Err(NoSurgeReason::NoReplicas(deployment.kind)),
        _ if deployment.is_recreated => Err(NoSurgeReason::Recreate),
        _ if pod.template.is_pinned => Err(NoSurgeReason::Pinned),
        (Some(claim), ..) => Err(NoSurgeReason::ExclusiveClaim(claim.to_owned())),
        _ if forbids_second_writer && let Some(volume) = &pod.template.shared_volume => {
            Err(NoSurgeReason::SecondWriter(volume.clone()))
        }
        _ if pod.is_coordinator && is_guarded && deployment.max_surge > 0 => {
            Err(NoSurgeReason::Coordinator(deployment.kind))
        }
        (_, Some(budget), _) if is_guarded => Err(NoSurgeReason::BudgetNeverAllows(budget.to_owned())),
        _ if deployment.max_surge == 0 && is_guarded => Err(NoSurgeReason::NoSurge(deployment.kind)),
        _ if deployment.max_surge == 0 => Ok(SurgeMethod::Paced),
        _ if pod.is_routed_canary => Err(NoSurgeReason::RoutedCanary),
        (.., Some(budget)) => Err(NoSurgeReason::DoubleCount(budget.to_owned())),
        // Skip the surge if no node suits the replacement, and Karpenter cannot add one. An owner who has lifted the guards
        // keeps the surge, because that owner may count on another node autoscaler.
        _ if !pod.has_schedulable_node && !pod.is_in_pool && is_guarded => Err(NoSurgeReason::NoNode),
        _ => Ok(obstacle.map_or(SurgeMethod::Surge, SurgeMethod::EvictFirst)),
    }
}
