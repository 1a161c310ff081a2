//! Turns the findings of one drain into outcomes for its workloads. In an upgrade, other drains come before and after that drain.
//!
//! A *rollout* is a NodeRollout. A *hook* is an EvictionHook, and its *group* limits how many of its pods are evicted at a time.

use std::collections::{BTreeMap, BTreeSet};

use drydock_drain::node_drain::upgrader_of;
use drydock_drain::placement::anti_affinity::AntiAffinity;
use drydock_drain::pods::pod_fields;
use drydock_drain::surge;
use k8s_openapi::api::core::v1::{Node, Pod};
use serde::Serialize;

use crate::checks::Check;
use crate::preflight::capacity::pools::HOSTNAME;
use crate::preflight::cluster::IndexedCluster;
use crate::preflight::cluster::disruptions::allowed;
use crate::preflight::finding::Finding;
use crate::preflight::finding::Severity::{Blocks, Notes, Warns};
use crate::preflight::input::pod_summary::PackedPod;
use crate::preflight::input::resources::{HOST_PORT, requests};
use crate::preflight::input::serving::{served_by, serving_workload};
use crate::preflight::simulation::availability::SimulatedEviction;
use crate::preflight::simulation::budget_advice::operator_that_may_relax;
use crate::preflight::simulation::endpoints;
use crate::preflight::simulation::losses::WorkOutcome;
use crate::preflight::simulation::walk::PlanWalk;
use crate::surge_advice::objection_of_pod;

/// Explains to the user why the bridge (our eviction webhook) does not help with a node autoscaler if a PDB allows no disruption.
pub const NEVER_BEGUN: &str = "Karpenter and Cluster Autoscaler never begin to drain a node while a PDB of its pods allows no disruption, so Drydock's eviction bridge cannot help there.";

/// What an upgrade does to a workload, from worst to best.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum UpgradeOutcome {
    /// The workload keeps a drain from finishing.
    Blocks,
    /// The workload may keep a drain from finishing, depending for example on the scheduler, an operator, or pods that are
    /// starting.
    MayBlock,
    /// The workload has no ready replica, at least for a while, or an eviction kills its running work.
    Down,
    /// The workload may go down, depending for example on the scheduler, a webhook, or an assumption.
    MayGoDown,
    /// The workload neither blocks a drain nor goes down.
    #[default]
    Unharmed,
}

impl UpgradeOutcome {
    /// Whether the workload goes down, or may.
    pub const fn is_outage(self) -> bool {
        matches!(self, Self::Down | Self::MayGoDown)
    }

    pub(crate) const fn uncertain(self) -> Self {
        match self {
            Self::Blocks | Self::MayBlock => Self::MayBlock,
            Self::Down | Self::MayGoDown => Self::MayGoDown,
            Self::Unharmed => Self::Unharmed,
        }
    }
}

#[derive(Clone)]
pub(crate) struct FindingOutcome<'a> {
    pub(crate) pod: &'a Pod,
    pub(crate) finding: Finding,
    pub(crate) outcome: UpgradeOutcome,
    pub(crate) is_warning: bool,
}

impl<'a> FindingOutcome<'a> {
    pub(crate) fn new(pod: &'a Pod, finding: Finding, outcome: UpgradeOutcome) -> Self {
        Self {
            pod,
            is_warning: finding.severity != Notes && outcome == UpgradeOutcome::Unharmed,
            finding,
            outcome,
        }
    }
}

/// The other drains of an upgrade.
#[derive(Debug, Clone, Copy)]
pub(crate) struct OtherDrains<'a> {
    /// How many nodes a rollout drains at a time, if it is more than one.
    pub(crate) nodes_at_once: Option<usize>,
    pub(crate) topology_key: &'a str,
}

impl OtherDrains<'_> {
    /// Whether a rollout may evict all `ready` replicas together.
    ///
    /// With a topology key, a rollout drains one zone at a time. That helps only if the replicas are in different zones, which is
    /// assumed only if they have anti-affinity on that key.
    fn may_evict_all_at_once(self, step: &SimulatedEviction<'_>, ready: usize) -> bool {
        let has_own_zone = || {
            let mut zone = Node::default();
            zone.metadata.labels = Some([(self.topology_key.to_owned(), String::new())].into());
            let taken = AntiAffinity::of(step.pod).taken_domains([(&step.pod.metadata, &zone)], |_| None);
            taken.contains(&zone)
        };
        self.nodes_at_once.is_some_and(|nodes| ready <= nodes)
            && step.group_limit().is_none_or(|(limit, _)| ready <= limit)
            && !has_own_zone()
    }
}

pub(crate) struct OutcomePredictor<'a> {
    cluster: &'a IndexedCluster<'a>,
    /// `None` if there is only one drain.
    others: Option<OtherDrains<'a>>,
    /// The workloads, by namespace and name, that are expected to keep a replica. Either a ready replica is on a node that the
    /// upgrade leaves alone, or an operator's PDB protects one, such as a database's leader.
    with_stable_replica: BTreeSet<(&'a str, String)>,
}

impl<'a> OutcomePredictor<'a> {
    pub(crate) fn new(cluster: &'a IndexedCluster<'a>, others: Option<OtherDrains<'a>>) -> Self {
        Self {
            cluster,
            others,
            with_stable_replica: others.map_or_default(|_| Self::with_stable_replica(cluster)),
        }
    }

    fn with_stable_replica(cluster: &'a IndexedCluster<'a>) -> BTreeSet<(&'a str, String)> {
        let drained: BTreeSet<&str> = cluster.facts.nodes.iter().map(String::as_str).collect();
        let others = cluster
            .facts
            .all_pods
            .iter()
            .filter(|pod| !drained.contains(&*pod.node));
        let is_kept = |pod: &&PackedPod| match cluster.budgets.of_metadata(&pod.summary.metadata).as_slice() {
            [budget] => {
                allowed(budget) == 0 && operator_that_may_relax(cluster, &pod.unpack().pod, budget).is_some()
            }
            _ => false,
        };
        let leaders = cluster.facts.pods.iter().filter(is_kept).map(|pod| &pod.summary);
        others.chain(leaders).filter_map(served_by).collect()
    }

    pub(crate) fn outcomes<'w>(&self, walk: &PlanWalk<'w>, is_plain: bool) -> Vec<FindingOutcome<'w>> {
        let id = std::ptr::from_ref::<Pod>;
        let evictions: BTreeMap<_, _> = walk.evictions.iter().map(|one| (id(one.pod), one)).collect();
        let without_capacity = walk
            .findings
            .iter()
            .filter(|(_, one)| matches!(one.check, Check::NoRoom | Check::PinnedVolume));
        let pending: BTreeSet<_> = without_capacity.map(|(pod, _)| id(pod)).collect();
        let mut all = Vec::new();
        for (pod, finding) in &walk.findings {
            let (pod, mut finding) = (*pod, finding.clone());
            let step = evictions.get(&id(pod)).copied();
            let comes_back = finding.check.is_about_cordon();
            let upgrader = self.cluster.capacity.node_of(pod).and_then(upgrader_of);
            let awaits_empty_node = upgrader.is_some_and(|upgrader| upgrader.awaits_empty_node);
            // Skip the findings that do not apply to a drain without Drydock. kubectl drain ignores do-not-evict annotations and
            // hooks' Jobs. A pod that is recreated on the node matters only to a drainer that waits for an empty node. kubectl
            // drain stops waiting for a pod once the pod's UID changes:
            // <https://github.com/kubernetes/kubectl/blob/v0.37.2/pkg/drain/drain.go>.
            if is_plain
                && ((comes_back && !awaits_empty_node)
                    || matches!(finding.check, Check::Annotated | Check::HookJob))
            {
                continue;
            }
            let mut outcome = self.outcome(pod, &finding, step);
            if finding.check == Check::FewerReplicas
                && let Some(others) = self.others
                && let Some(risk) =
                    step.and_then(|step| self.risk_in_later_drain(others, step, pending.contains(&id(pod))))
            {
                (finding, outcome) = (risk, UpgradeOutcome::MayGoDown);
            }
            if finding.check == Check::Surged {
                finding = finding.with_objection(objection_of_pod(pod).map(str::to_owned));
            }
            let probe = (finding.check == Check::Surged && self.others.is_some())
                .then(|| self.missing_probe(pod))
                .flatten();
            all.extend(probe.map(|probe| FindingOutcome::new(pod, probe, UpgradeOutcome::Unharmed)));
            all.push(FindingOutcome::new(pod, finding, outcome));
        }
        all
    }

    #[expect(clippy::too_many_lines, reason = "a line for each check")]
    fn outcome(&self, pod: &Pod, finding: &Finding, step: Option<&SimulatedEviction<'_>>) -> UpgradeOutcome {
        let is_only_replica =
            || serving_workload(pod).is_some_and(|key| self.cluster.ready.get(&key) == Some(&1));
        let (work, budget) = step.map_or((WorkOutcome::None, None), |step| (step.work, step.budget));
        let is_member = || budget.is_some_and(|budget| self.cluster.applications.ready(pod, budget) > 1);
        if finding.severity == Blocks {
            return UpgradeOutcome::Blocks;
        }
        match finding.check {
            Check::DoNotDisrupt
            | Check::BudgetExhausted
            | Check::BudgetNever
            | Check::BudgetNotComputable
            | Check::BudgetNotObserved
            | Check::BudgetUsedUp
            | Check::MultipleBudgets
            | Check::ComesBack
            | Check::ToleratesEverything
            | Check::NodeNotReady
            | Check::InterceptorFailsClosed
            | Check::HookGroupExhausted => UpgradeOutcome::MayBlock,
            Check::HookWouldFail if step.is_some_and(|step| step.may_stay_for_hook) => {
                UpgradeOutcome::MayBlock
            }
            Check::SingleReplica | Check::AllReplicas if step.is_some_and(|step| step.is_assumed) => {
                UpgradeOutcome::MayGoDown
            }
            // The outage is not certain, because a hook decides how many pods of its group are evicted at once.
            Check::AllReplicas if step.is_some_and(|step| step.has_group) => UpgradeOutcome::MayGoDown,
            Check::LastEndpoint if step.is_some_and(|step| !endpoints::is_certain(self.cluster, step)) => {
                UpgradeOutcome::MayGoDown
            }
            Check::Unprotected
            | Check::EvictionWebhook
            | Check::ReplacementUnknown
            | Check::SchedulingGate => UpgradeOutcome::MayGoDown,
            // An outage is possible despite the surge: the replacement starts without the `hostPath` data, and may be useless.
            Check::HostPathData
                if is_only_replica() && step.is_some_and(|step| step.surge_outcome.is_surged()) =>
            {
                UpgradeOutcome::MayGoDown
            }
            Check::Job | Check::RunningWork | Check::Unmanaged if work == WorkOutcome::Killed => {
                UpgradeOutcome::Down
            }
            Check::SingleReplica | Check::AllReplicas | Check::LastEndpoint => UpgradeOutcome::Down,
            Check::Unmanaged if work == WorkOutcome::None && pod_fields::is_ready(pod) && !is_member() => {
                UpgradeOutcome::Down
            }
            Check::OwnServer if is_only_replica() => UpgradeOutcome::Down,
            // These findings block only if their severity says so, which is handled above. Otherwise they may cost time or data,
            // but do not by themselves mean that the workload goes down.
            Check::Unmanaged
            | Check::OwnServer
            | Check::Annotated
            | Check::BudgetIgnored
            | Check::BudgetSelectsNothing
            | Check::BusyPod
            | Check::ClockSkew
            | Check::ControlPlane
            | Check::ControllerDown
            | Check::Cordoned
            | Check::DaemonSetPod
            | Check::DataStore
            | Check::Deadline
            | Check::Detached
            | Check::EmptyDir
            | Check::EmptyDirPod
            | Check::EvictionFailed
            | Check::FewerReplicas
            | Check::Finalizers
            | Check::Finished
            | Check::Hook
            | Check::HookFailed
            | Check::HookGroupUsedUp
            | Check::HookJob
            | Check::HookJobPending
            | Check::HookNotAccepted
            | Check::HookOrderConflict
            | Check::HookSlot
            | Check::HookWithoutBudget
            | Check::HookWouldFail
            | Check::HostPathData
            | Check::InterceptorAnnotation
            | Check::InterceptorRule
            | Check::InterceptorSilent
            | Check::InterceptorSkipped
            | Check::InterceptorUnknown
            | Check::InvalidAnnotation
            | Check::Job
            | Check::KubectlRejects
            | Check::LongGracePeriod
            | Check::NamespaceTerminating
            | Check::NewNode
            | Check::NoPreStop
            | Check::NoReadinessProbe
            | Check::NoRoom
            | Check::NodeDeleting
            | Check::NodeReplaced
            | Check::NodeUnreachable
            | Check::NotDeleting
            | Check::NotReached
            | Check::NotSelected
            | Check::OtherScheduler
            | Check::OwnPod
            | Check::Paced
            | Check::PinnedVolume
            | Check::PodGroup
            | Check::Protected
            | Check::Released
            | Check::ReplacementNotReady
            | Check::ReplacementUnschedulable
            | Check::Restored
            | Check::RunningWork
            | Check::ScratchVolume
            | Check::SharedVolume
            | Check::SpreadAtRisk
            | Check::StaticPod
            | Check::StaticPodStopped
            | Check::StuckTerminating
            | Check::SurgeSkipped
            | Check::Surged
            | Check::Throttled
            | Check::TooManyInterceptors
            | Check::UnderMaintenance
            | Check::UnmanagedPod
            | Check::Webhook => UpgradeOutcome::Unharmed,
        }
    }

    /// The finding for a workload that survives this drain, but can go down in a later or a concurrent one because nothing limits
    /// its evictions. `is_pending` says that the evicted pod's replacement cannot start, or starts without the data of its
    /// volume.
    fn risk_in_later_drain(
        &self,
        others: OtherDrains<'_>,
        step: &SimulatedEviction<'_>,
        is_pending: bool,
    ) -> Option<Finding> {
        let key = serving_workload(step.pod)?;
        let goes_at_once = self
            .cluster
            .ready
            .get(&key)
            .is_some_and(|ready| others.may_evict_all_at_once(step, *ready));
        let workload = self.cluster.facts.workloads.of(step.pod);
        let is_limited = (step.has_group && !goes_at_once) || step.surge_outcome.awaits_replacement(workload);
        if is_limited || self.with_stable_replica.contains(&key) {
            return None;
        }
        let why = if is_pending {
            "the next node may be drained before a replacement runs"
        } else if goes_at_once {
            "the nodes of all replicas may be drained at once"
        } else if self.is_kept_apart(step.pod) {
            return None;
        } else {
            "the scheduler may put all replicas on one node"
        };
        let message = format!(
            "{} may be down: no PDB keeps a replica running, and {why}.",
            key.1
        );
        let finding = Warns.finding(Check::Unprotected, message);
        Some(finding.because(format!("no PDB keeps a replica running, and {why}")))
    }

    /// Whether two pods like this one cannot share a node.
    fn is_kept_apart(&self, pod: &Pod) -> bool {
        let mut unread = Node::default();
        unread.metadata.labels = Some([(HOSTNAME.to_owned(), String::new())].into());
        let node = self.cluster.capacity.node_of(pod).unwrap_or(&unread);
        let taken = AntiAffinity::of(pod).taken_domains([(&pod.metadata, node)], |_| None);
        taken.contains(node) || requests(pod).keys().any(|name| name.starts_with(HOST_PORT))
    }

    fn missing_probe(&self, pod: &Pod) -> Option<Finding> {
        let workload = self.cluster.facts.workloads.of(pod)?;
        if workload.deployment.is_none() || !self.cluster.is_available_once_started(pod) {
            return None;
        }
        let missing = surge::describe_missing_probe(pod);
        let message = format!(
            "{} is behind the Service {} and has {missing}: a replacement pod counts as available before it accepts connections.",
            workload.name,
            self.cluster.service_of(pod)?.metadata.name.as_deref()?
        );
        let finding = Warns.finding(Check::NoReadinessProbe, message);
        Some(finding.because(format!(
            "the pod has {missing}, so a replacement counts as available before it accepts connections"
        )))
    }
}
