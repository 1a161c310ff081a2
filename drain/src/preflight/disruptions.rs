//! PDBs as the drain uses them up: an evicted pod gives its disruption back only if its replacement can run.

use std::collections::BTreeMap;

use drydock_client::reason::Reason;
use drydock_machinery::selector::Selector;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::facts::Facts;
use super::index::{Selecting, namespace};
use super::report::Finding;
use super::report::Severity::{Blocks, Notes, Warns};
use super::resident::Resident;
use crate::budgets::{self, Health, Verdict};
use crate::checks::Check;
use crate::names::shown;
use crate::readiness::stuck_after;
use crate::{pod_fields, pods, shell};

/// Why a PDB keeps a pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    OnlyReplica,
    EveryReplica,
    EveryPod,
    AtMinimum,
    Unready,
    OthersFail,
    OthersStart,
    UsedUp,
    UsedUpOnAnyNode,
    NotObserved,
    NotComputable,
    Several,
}

impl Cause {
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
            Self::AtMinimum => {
                "Raise minReplicas of the HorizontalPodAutoscaler, so that the PDB has a pod to spare."
            }
            Self::NotComputable => budgets::NOT_COMPUTABLE_REMEDY,
            Self::Several => "Narrow the PDBs' selectors, so that each pod has one PDB.",
            Self::OthersStart | Self::NotObserved => return None,
        })
    }

    pub(super) fn explains(self, finding: Finding) -> Finding {
        finding.because(self.clause()).with_remedy(self.remedy())
    }
}

/// What its PDBs do to a pod's eviction, if Kubernetes alone decides.
pub(super) struct Rejection {
    pub(super) finding: Finding,
    pub(super) cause: Cause,
}

/// The command that shows a PDB, or all of its namespace if its name cannot be printed.
pub(super) fn show_command(budget: Option<&PodDisruptionBudget>, namespace: &str) -> String {
    match budget.map(budgets::name).filter(|name| shell::can_print(name)) {
        Some(name) => format!("kubectl describe {}", shell::object("pdb", name, namespace)),
        None => format!("kubectl get pdb -n {}", shell::quoted(namespace)),
    }
}

fn overlap(selecting: &[&PodDisruptionBudget], namespace: &str) -> Rejection {
    let names: Vec<_> = selecting
        .iter()
        .map(|budget| shown(budgets::name(budget)))
        .collect();
    let message = format!(
        "More than one PDB selects the pod, so the eviction API rejects it: {}.",
        names.join(", ")
    );
    let finding = Cause::Several.explains(Blocks.finding(Check::MultipleBudgets, message));
    Rejection {
        finding: finding.with_command(show_command(None, namespace)),
        cause: Cause::Several,
    }
}

/// How many disruptions the PDB allows now.
pub(super) fn allowed(budget: &PodDisruptionBudget) -> usize {
    let allowed = budget
        .status
        .as_ref()
        .and_then(|status| status.disruptions_allowed);
    usize::try_from(allowed.unwrap_or_default()).unwrap_or_default()
}

/// Whether the pod has no controller with a scale subresource, which `maxUnavailable` in a PDB needs.
fn lacks_scale(pod: &Pod) -> bool {
    pods::workload(&pod.metadata).is_none_or(|(kind, _)| ["DaemonSet", "Job"].contains(&kind))
}

struct Account<'a> {
    budget: &'a PodDisruptionBudget,
    selector: Selector,
    /// Unready pods that may still become ready.
    starting: i32,
}

impl Account<'_> {
    fn selects(&self, pod: &ObjectMeta) -> bool {
        self.selector
            .matches(|key| pod.labels.as_ref()?.get(key).map(String::as_str))
    }

    /// Why the eviction API would reject the eviction if the PDB had `more` additional healthy pods. `more` may be negative.
    fn rejection(&self, health: Health, more: i32) -> Option<Reason> {
        let mut budget = PodDisruptionBudget {
            metadata: ObjectMeta {
                generation: self.budget.metadata.generation,
                ..ObjectMeta::default()
            },
            // Without the selector, which a tenant can make large.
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
pub(super) struct Budgets<'a> {
    accounts: Vec<Account<'a>>,
    index: Selecting<'a>,
    now: Timestamp,
}

impl<'a> Budgets<'a> {
    pub(super) fn new(facts: &'a Facts, all_pods: &[&Resident], now: Timestamp) -> Self {
        let (mut accounts, mut required) = (Vec::new(), Vec::new());
        for budget in &facts.budgets {
            if let Some(selector) = budgets::selector_of(budget) {
                let written = budget.spec.as_ref().and_then(|spec| spec.selector.as_ref());
                required.push((
                    namespace(&budget.metadata),
                    written.and_then(|one| one.match_labels.as_ref()),
                ));
                accounts.push(Account {
                    budget,
                    selector,
                    starting: 0,
                });
            }
        }
        let index = Selecting::new(&required);
        for pod in all_pods {
            // A StatefulSet replaces a terminating pod only once it is gone. Other controllers have already created the
            // replacement.
            let is_replaced = pod.metadata.deletion_timestamp.is_some()
                && pods::controller(&pod.metadata).is_none_or(|owner| owner.kind != "StatefulSet");
            if !(pod.is_ready || pod.is_terminal || is_replaced || pod.is_stuck(now)) {
                for position in index.candidates(&pod.metadata) {
                    if let Some(account) = accounts
                        .get_mut(position)
                        .filter(|one| one.selects(&pod.metadata))
                    {
                        account.starting += 1;
                    }
                }
            }
        }
        Self { accounts, index, now }
    }

    fn selecting(&self, pod: &ObjectMeta) -> Vec<(usize, &Account<'a>)> {
        let positions = self.index.candidates(pod).into_iter();
        let accounts = positions.filter_map(|position| Some((position, self.accounts.get(position)?)));
        accounts.filter(|(_, account)| account.selects(pod)).collect()
    }

    pub(super) fn of(&self, pod: &Pod) -> Vec<&'a PodDisruptionBudget> {
        self.of_metadata(&pod.metadata)
    }

    pub(super) fn of_metadata(&self, pod: &ObjectMeta) -> Vec<&'a PodDisruptionBudget> {
        self.selecting(pod).iter().map(|(_, one)| one.budget).collect()
    }
}

/// What the drain changes of the [`Budgets`].
pub(super) struct Disruptions<'a> {
    budgets: &'a Budgets<'a>,
    /// By the position of the PDB, how many healthy pods were evicted without a replacement, and whether another node would
    /// have helped one of them.
    lost: BTreeMap<usize, (i32, bool)>,
}

impl<'a> Disruptions<'a> {
    pub(super) const fn new(budgets: &'a Budgets<'a>) -> Self {
        Self {
            budgets,
            lost: BTreeMap::new(),
        }
    }

    pub(super) fn of(&self, pod: &Pod) -> Vec<&'a PodDisruptionBudget> {
        self.budgets.of(pod)
    }

    /// Records that the pod is evicted and not replaced.
    pub(super) fn lose(&mut self, pod: &Pod, needs_node: bool) {
        if pod_fields::is_ready(pod) {
            for (position, _) in self.budgets.selecting(&pod.metadata) {
                let lost = self.lost.entry(position).or_default();
                *lost = (lost.0 + 1, lost.1 || needs_node);
            }
        }
    }

    /// What the pod's PDBs do to its eviction: block it, delay it (a warning), or make the drain leave a DaemonSet pod on the node
    /// (a note). `None` if they allow the eviction.
    pub(super) fn check(&self, pod: &Pod, is_surged: bool) -> Option<Rejection> {
        let (health, namespace) = (Health::of(pod), pod_fields::namespace(pod));
        let selecting = self.of(pod);
        if selecting.len() > 1 {
            return budgets::rejection(health, &selecting).map(|_| overlap(&selecting, namespace));
        }
        let (position, account) = self.budgets.selecting(&pod.metadata).pop()?;
        let (lost, needs_node) = self.lost.get(&position).copied().unwrap_or_default();
        let more = i32::from(is_surged) - lost;
        account.rejection(health, more)?;
        let later = if self.budgets.now > stuck_after(pod) {
            health
        } else {
            Health::Ready
        };
        let opens = account.rejection(later, account.starting + more).is_none();
        let (name, state) = (
            shown(budgets::name(account.budget)),
            budgets::describe(account.budget),
        );
        let (finding, cause) = match budgets::verdict(account.budget) {
            Verdict::NotObserved => (Warns.finding(Check::BudgetNotObserved, state), Cause::NotObserved),
            Verdict::NotComputable(_) if pods::is_daemon_set_pod(&pod.metadata) => (
                Notes.finding(Check::DaemonSetPod, format!("The pod stays on the node. {state}")),
                Cause::NotComputable,
            ),
            Verdict::NotComputable(_) => (
                Blocks.finding(Check::BudgetNotComputable, state),
                Cause::NotComputable,
            ),
            _ if opens => {
                let message = format!("{state} The drain waits for pods that are starting.");
                (Warns.finding(Check::BudgetExhausted, message), Cause::OthersStart)
            }
            Verdict::Never { expected } => {
                let cause = match expected {
                    0 => Cause::NotComputable,
                    _ if lacks_scale(pod) => Cause::EveryPod,
                    1 => Cause::OnlyReplica,
                    _ => Cause::EveryReplica,
                };
                (Blocks.finding(Check::BudgetNever, state), cause)
            }
            _ if lost > 0 => {
                let message = format!(
                    "The PDB {name} runs out of allowed disruptions: the pods that are evicted first get no running replacement."
                );
                let cause = if needs_node {
                    Cause::UsedUp
                } else {
                    Cause::UsedUpOnAnyNode
                };
                (Blocks.finding(Check::BudgetUsedUp, message), cause)
            }
            _ => {
                let message = format!("{state} The other pods are missing, unschedulable or failing.");
                (Blocks.finding(Check::BudgetExhausted, message), Cause::OthersFail)
            }
        };
        let is_kept_unready = later == Health::Unready
            && [
                Cause::OnlyReplica,
                Cause::EveryReplica,
                Cause::EveryPod,
                Cause::OthersFail,
            ]
            .contains(&cause);
        let cause = if is_kept_unready { Cause::Unready } else { cause };
        let finding = cause
            .explains(finding)
            .with_command(show_command(Some(account.budget), namespace));
        Some(Rejection { finding, cause })
    }
}
