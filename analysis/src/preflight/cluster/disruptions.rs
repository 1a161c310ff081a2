//! Simulates how a drain uses up the allowed disruptions of PDBs. A PDB regains a disruption only if the evicted pod's
//! replacement can run.
//!
//! The eviction API's rules are in
//! <https://github.com/kubernetes/kubernetes/blob/v1.37.2/pkg/registry/core/pod/storage/eviction.go>, and a PDB's status is
//! computed in <https://github.com/kubernetes/kubernetes/blob/v1.37.2/pkg/controller/disruption/disruption.go>.

use std::collections::BTreeMap;

use drydock_client::reason::Reason;
use drydock_drain::budgets::{self, EvictionHealth, PdbVerdict};
use drydock_drain::pods::{self, pod_fields};
use drydock_drain::surge::HONOR_TAINTS;
use drydock_drain::text::names::truncated;
use drydock_drain::text::shell;
use drydock_machinery::selector::Selector;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::admission::ADMIT;
use crate::checks::Check;
use crate::preflight::finding::Finding;
use crate::preflight::finding::Severity::{Blocks, Notes, Warns};
use crate::preflight::input::facts::ClusterFacts;
use crate::preflight::input::index::{SelectorIndex, namespace};
use crate::preflight::input::pod_summary::PodSummary;
use crate::readiness::stuck_after;

/// The advice for a PDB whose status Kubernetes cannot compute. A PDB that [an operator manages](crate::budget_operator::of_budget) may
/// get other advice.
pub(crate) const NOT_COMPUTABLE_REMEDY: &str = "Give it an integer minAvailable, or a selector that matches only pods whose controller has a scale subresource.";

/// Why a PDB blocks a pod's eviction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PdbBlockCause {
    OnlyReplica,
    EveryReplica,
    EveryPod,
    AtMinimum,
    Unready,
    OthersFail,
    OthersStart,
    UsedUp,
    UsedUpOnAnyNode,
    UsedUpBySpread,
    UsedUpByAdmission,
    NotObserved,
    NotComputable,
    Several,
}

impl PdbBlockCause {
    const fn clause(self) -> &'static str {
        match self {
            Self::OnlyReplica => "the PDB does not allow evicting the only replica",
            Self::EveryReplica => "the PDB does not allow evicting any replica",
            Self::EveryPod => "the PDB does not allow evicting any pod, and the pods cannot be scaled",
            Self::AtMinimum => "the PDB requires every current replica, but the HPA allows more replicas",
            Self::Unready => "the PDB does not allow evicting a pod that is failing",
            Self::OthersFail => "the PDB allows no eviction while other pods are missing or failing",
            Self::OthersStart => "the PDB allows no eviction until starting pods are ready",
            Self::UsedUp => "the PDB runs out of allowed disruptions, since replacements cannot run",
            Self::UsedUpOnAnyNode => {
                "the PDB runs out of allowed disruptions, and even a new node could not run replacements"
            }
            Self::UsedUpBySpread => {
                "the PDB runs out of allowed disruptions, since a topology spread constraint counts the cordoned node"
            }
            Self::UsedUpByAdmission => {
                "the PDB runs out of allowed disruptions, since a quota, a LimitRange or Pod Security rejects the replacements"
            }
            Self::NotObserved => "Kubernetes has not computed the PDB's status yet",
            Self::NotComputable => "Kubernetes cannot count the pods of the PDB",
            Self::Several => "several PDBs select the same pod, so Kubernetes rejects its eviction",
        }
    }

    /// What the owner of the workload can do.
    const fn remedy(self) -> Option<&'static str> {
        Some(match self {
            Self::OnlyReplica => {
                "Run two replicas if the application supports that. Otherwise give the PDB maxUnavailable: 1, remove any \
                    minAvailable, and accept downtime."
            }
            Self::EveryReplica => {
                "If the application tolerates one unavailable pod, give the PDB maxUnavailable: 1, and remove any minAvailable."
            }
            Self::EveryPod => {
                "If a pod may be lost, lower minAvailable in the PDB. A pod without a controller is not recreated."
            }
            Self::Unready => "Repair the pod, or set unhealthyPodEvictionPolicy: AlwaysAllow in the PDB.",
            Self::OthersFail => "Repair the missing or failing pods first.",
            Self::UsedUp => {
                "Add a node first. If your upgrade adds one, as on a managed cluster, run check with --spare-nodes 1."
            }
            Self::UsedUpOnAnyNode => {
                "Let the pods run on other nodes, or relax the PDB so that all its pods on one node may be evicted together."
            }
            Self::UsedUpBySpread => HONOR_TAINTS,
            Self::UsedUpByAdmission => ADMIT,
            Self::AtMinimum => {
                "Raise minReplicas of the HorizontalPodAutoscaler, so that the PDB has a pod to spare."
            }
            Self::NotComputable => NOT_COMPUTABLE_REMEDY,
            Self::Several => "Narrow the PDBs' selectors, so that each pod has one PDB.",
            Self::OthersStart | Self::NotObserved => return None,
        })
    }

    /// The cause to report if the pod itself is unready, and is not expected to recover.
    const fn for_unready_pod(self) -> Self {
        match self {
            Self::OnlyReplica | Self::EveryReplica | Self::EveryPod | Self::OthersFail => Self::Unready,
            other => other,
        }
    }

    pub(crate) fn explains(self, finding: Finding) -> Finding {
        finding.because(self.clause()).with_remedy(self.remedy())
    }
}

/// How a pod's PDBs block or delay its eviction, before operators that may relax a PDB are taken into account.
pub(crate) struct PdbRejection {
    pub(crate) finding: Finding,
    pub(crate) cause: PdbBlockCause,
}

/// The command that shows a PDB, or all PDBs of the namespace if there is no single PDB with a printable name.
pub(crate) fn show_command(budget: Option<&PodDisruptionBudget>, namespace: &str) -> String {
    match budget.map(budgets::name).filter(|name| shell::can_print(name)) {
        Some(name) => format!("kubectl describe {}", shell::object("pdb", name, namespace)),
        None => format!("kubectl get pdb -n {}", shell::quoted(namespace)),
    }
}

fn overlap(selecting: &[&PodDisruptionBudget], namespace: &str) -> PdbRejection {
    let names: Vec<_> = selecting
        .iter()
        .map(|budget| truncated(budgets::name(budget)))
        .collect();
    let message = format!(
        "More than one PDB selects the pod, so the eviction API rejects it: {}.",
        names.join(", ")
    );
    let finding = PdbBlockCause::Several.explains(Blocks.finding(Check::MultipleBudgets, message));
    PdbRejection {
        finding: finding.with_command(show_command(None, namespace)),
        cause: PdbBlockCause::Several,
    }
}

/// How many disruptions the PDB allows now.
pub(crate) fn allowed(budget: &PodDisruptionBudget) -> usize {
    let allowed = budget
        .status
        .as_ref()
        .and_then(|status| status.disruptions_allowed);
    usize::try_from(allowed.unwrap_or_default()).unwrap_or_default()
}

/// Whether the pod has no controller, or belongs to a DaemonSet or a Job. There is then no scale subresource, which
/// `maxUnavailable` in a PDB needs.
fn lacks_scale(pod: &Pod) -> bool {
    pods::workload(&pod.metadata).is_none_or(|(kind, _)| ["DaemonSet", "Job"].contains(&kind))
}

struct PdbState<'a> {
    budget: &'a PodDisruptionBudget,
    selector: Selector,
    /// How many of the PDB's pods are unready, but may still become ready.
    starting: i32,
}

impl PdbState<'_> {
    fn selects(&self, pod: &ObjectMeta) -> bool {
        self.selector
            .matches(|key| pod.labels.as_ref()?.get(key).map(String::as_str))
    }

    /// Why the eviction API would reject the eviction if the PDB had `more` additional healthy pods. `more` may be negative.
    fn rejection(&self, health: EvictionHealth, more: i32) -> Option<Reason> {
        let mut budget = PodDisruptionBudget {
            metadata: ObjectMeta {
                generation: self.budget.metadata.generation,
                ..ObjectMeta::default()
            },
            // Do not copy the selector, which is not needed here and which a tenant can make large.
            spec: self.budget.spec.as_ref().map(|spec| PodDisruptionBudgetSpec {
                unhealthy_pod_eviction_policy: spec.unhealthy_pod_eviction_policy.clone(),
                ..PodDisruptionBudgetSpec::default()
            }),
            status: self.budget.status.clone(),
        };
        if let Some(status) = &mut budget.status {
            let healthy = status.current_healthy.unwrap_or_default().saturating_add(more);
            status.current_healthy = Some(healthy);
            if status.expected_pods > Some(0) {
                status.disruptions_allowed =
                    Some(healthy.saturating_sub(status.desired_healthy.unwrap_or_default()));
            }
        }
        budgets::rejection(health, &[&budget])
    }
}

/// The PDBs before any drain.
pub(crate) struct PdbIndex<'a> {
    pdb_states: Vec<PdbState<'a>>,
    index: SelectorIndex<'a>,
    now: Timestamp,
}

impl<'a> PdbIndex<'a> {
    pub(crate) fn new(facts: &'a ClusterFacts, all_pods: &[&PodSummary], now: Timestamp) -> Self {
        let (mut pdb_states, mut required) = (Vec::new(), Vec::new());
        for budget in &facts.budgets {
            if let Some(selector) = budgets::selector_of(budget) {
                let written = budget.spec.as_ref().and_then(|spec| spec.selector.as_ref());
                required.push((namespace(&budget.metadata), written));
                pdb_states.push(PdbState {
                    budget,
                    selector,
                    starting: 0,
                });
            }
        }
        let index = SelectorIndex::of_selectors(required);
        for pod in all_pods {
            // Count a StatefulSet's terminating pod as starting, since its replacement is created only once the pod is gone. Skip
            // other terminating pods: their replacements are assumed to exist already, as with a ReplicaSet, and are counted
            // instead.
            let is_replaced = pod.metadata.deletion_timestamp.is_some()
                && pods::controller(&pod.metadata).is_none_or(|owner| owner.kind != "StatefulSet");
            if !(pod.is_ready || pod.is_terminal || is_replaced || pod.is_stuck(now)) {
                for position in index.candidates(&pod.metadata) {
                    if let Some(pdb_state) = pdb_states
                        .get_mut(position)
                        .filter(|one| one.selects(&pod.metadata))
                    {
                        pdb_state.starting += 1;
                    }
                }
            }
        }
        Self {
            pdb_states,
            index,
            now,
        }
    }

    fn selecting(&self, pod: &ObjectMeta) -> Vec<(usize, &PdbState<'a>)> {
        let positions = self.index.candidates(pod).into_iter();
        let pdb_states = positions.filter_map(|position| Some((position, self.pdb_states.get(position)?)));
        pdb_states
            .filter(|(_, pdb_state)| pdb_state.selects(pod))
            .collect()
    }

    pub(crate) fn of(&self, pod: &Pod) -> Vec<&'a PodDisruptionBudget> {
        self.of_metadata(&pod.metadata)
    }

    pub(crate) fn of_metadata(&self, pod: &ObjectMeta) -> Vec<&'a PodDisruptionBudget> {
        self.selecting(pod).iter().map(|(_, one)| one.budget).collect()
    }
}

/// The disruptions that one simulated drain has used, on top of the [`PdbIndex`].
pub(crate) struct SimulatedDisruptions<'a> {
    budgets: &'a PdbIndex<'a>,
    /// By the PDB's position in the index: how many of its healthy pods were evicted without a replacement, and why.
    lost: BTreeMap<usize, (i32, PdbBlockCause)>,
}

impl<'a> SimulatedDisruptions<'a> {
    pub(crate) const fn new(budgets: &'a PdbIndex<'a>) -> Self {
        Self {
            budgets,
            lost: BTreeMap::new(),
        }
    }

    pub(crate) fn of(&self, pod: &Pod) -> Vec<&'a PodDisruptionBudget> {
        self.budgets.of(pod)
    }

    /// Records that the pod is evicted and not replaced.
    pub(crate) fn record_unreplaced(&mut self, pod: &Pod, cause: PdbBlockCause) {
        if pod_fields::is_ready(pod) {
            for (position, _) in self.budgets.selecting(&pod.metadata) {
                let (count, known) = self.lost.entry(position).or_insert((0, cause));
                *count += 1;
                // Prefer a cause that has a cure.
                if *known == PdbBlockCause::UsedUpOnAnyNode {
                    *known = cause;
                }
            }
        }
    }

    /// Why the pod's PDBs reject its eviction; `None` if they allow it. The finding is a warning if the PDBs only delay the
    /// eviction, and a note if the drain leaves a DaemonSet pod on the node instead.
    pub(crate) fn check(&self, pod: &Pod, is_surged: bool) -> Option<PdbRejection> {
        let (health, namespace) = (EvictionHealth::of(pod), pod_fields::namespace(pod));
        let mut selecting = self.budgets.selecting(&pod.metadata);
        if selecting.len() > 1 {
            let all: Vec<_> = selecting.iter().map(|(_, one)| one.budget).collect();
            return budgets::rejection(health, &all).map(|_| overlap(&all, namespace));
        }
        let (position, pdb_state) = selecting.pop()?;
        let (lost, why_lost) = self
            .lost
            .get(&position)
            .copied()
            .unwrap_or((0, PdbBlockCause::UsedUp));
        let more = i32::from(is_surged) - lost;
        pdb_state.rejection(health, more)?;
        let later = if self.budgets.now > stuck_after(pod) {
            health
        } else {
            EvictionHealth::Ready
        };
        let opens = pdb_state.rejection(later, pdb_state.starting + more).is_none();
        let (name, state) = (
            truncated(budgets::name(pdb_state.budget)),
            budgets::describe(pdb_state.budget),
        );
        let (finding, cause) = match budgets::verdict(pdb_state.budget) {
            PdbVerdict::NotObserved => (
                Warns.finding(Check::BudgetNotObserved, state),
                PdbBlockCause::NotObserved,
            ),
            PdbVerdict::NotComputable(_) if pods::is_daemon_set_pod(&pod.metadata) => (
                Notes.finding(Check::DaemonSetPod, format!("The pod stays on the node. {state}")),
                PdbBlockCause::NotComputable,
            ),
            PdbVerdict::NotComputable(_) => (
                Blocks.finding(Check::BudgetNotComputable, state),
                PdbBlockCause::NotComputable,
            ),
            _ if opens => {
                let message = format!("{state} The drain waits for pods that are starting.");
                (
                    Warns.finding(Check::BudgetExhausted, message),
                    PdbBlockCause::OthersStart,
                )
            }
            PdbVerdict::Never { expected } => {
                let cause = match expected {
                    0 => PdbBlockCause::NotComputable,
                    _ if lacks_scale(pod) => PdbBlockCause::EveryPod,
                    1 => PdbBlockCause::OnlyReplica,
                    _ => PdbBlockCause::EveryReplica,
                };
                (Blocks.finding(Check::BudgetNever, state), cause)
            }
            _ if lost > 0 => {
                let message = format!(
                    "The PDB {name} runs out of allowed disruptions: the pods that are evicted first get no running replacement."
                );
                (Blocks.finding(Check::BudgetUsedUp, message), why_lost)
            }
            _ => {
                let message = format!("{state} The other pods are missing, unschedulable or failing.");
                (
                    Blocks.finding(Check::BudgetExhausted, message),
                    PdbBlockCause::OthersFail,
                )
            }
        };
        let cause = if later == EvictionHealth::Unready {
            cause.for_unready_pod()
        } else {
            cause
        };
        let finding = cause
            .explains(finding)
            .with_command(show_command(Some(pdb_state.budget), namespace));
        Some(PdbRejection { finding, cause })
    }
}
