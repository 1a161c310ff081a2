//! Findings for the pods that an upgrade *loses*: they never run again, so the losses add up from drain to drain. A pod is lost if
//! it can run only on a node that is replaced, or if no replacement is admitted or scheduled anywhere.

use std::collections::{BTreeMap, HashMap};

use drydock_drain::budgets;
use drydock_drain::placement::claims;
use drydock_drain::pods::pod_fields;
use drydock_drain::text::names::truncated;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;

use crate::checks::Check;
use crate::preflight::cluster::IndexedCluster;
use crate::preflight::cluster::admission::ADMIT;
use crate::preflight::cluster::disruptions::{allowed, show_command};
use crate::preflight::finding::Finding;
use crate::preflight::finding::Severity::{Blocks, Warns};
use crate::preflight::input::index::namespace;
use crate::preflight::input::parsed_pod::ParsedPod;
use crate::preflight::input::pod_summary::PackedPod;
use crate::preflight::input::serving::{served_by, serving_workload};
use crate::preflight::outcomes::outcome::{FindingOutcome, UpgradeOutcome};
use crate::preflight::simulation::availability::LastingLoss;
use crate::preflight::simulation::budget_advice::operator_that_may_relax;
use crate::preflight::simulation::scheduler::{has_local_claim, is_tied_to_node};
use crate::preflight::simulation::walk::PlanWalk;
use crate::workloads;

const MOVE_FIRST: &str =
    "Upgrade those nodes in place, or move each pod and its data to a new node before the next drain.";

/// A ready replica that is lost.
pub(crate) struct LostPod<'a> {
    pub(crate) packed: &'a PackedPod,
    /// `None` if the pod is lost with its node.
    cause: Option<LastingLoss>,
    /// How many pods each of its EvictionHooks lets be unavailable at once, and the hook's name.
    group_limits: Vec<(usize, String)>,
}

/// How many pods of a workload, a PDB or a hook's group an upgrade evicts.
#[derive(Debug, Clone, Copy, Default)]
struct Counts {
    evicted: usize,
    /// Those that are lost, or may be.
    lost: usize,
    certainly_lost: usize,
}

impl Counts {
    /// The counts by which to judge a lost pod. A loss that is certain is judged without those that are not.
    const fn for_loss(self, is_certain: bool) -> (usize, usize) {
        (
            if is_certain {
                self.certainly_lost
            } else {
                self.lost
            },
            self.evicted,
        )
    }
}

const fn is_certain(cause: Option<&LastingLoss>) -> bool {
    matches!(cause, None | Some(LastingLoss::Refused(_)))
}

#[derive(Default)]
pub(crate) struct LostPods<'a> {
    pub(crate) pods: Vec<LostPod<'a>>,
    /// These three are keyed by namespace and name.
    of_workloads: BTreeMap<(&'a str, String), Counts>,
    of_budgets: BTreeMap<(&'a str, &'a str), Counts>,
    of_hooks: BTreeMap<(&'a str, String), Counts>,
}

impl<'a> LostPods<'a> {
    /// Counts the ready replicas of one node. `pods` are `packed` in parsed form, and `walks` their drains without Drydock and
    /// with it.
    pub(crate) fn count(
        &mut self,
        cluster: &IndexedCluster<'a>,
        packed: &[&'a PackedPod],
        pods: &[&ParsedPod],
        walks: [&PlanWalk<'_>; 2],
        is_node_replaced: bool,
    ) {
        let [plain, ours] = walks.map(|walk| {
            let evictions = walk.evictions.iter();
            evictions
                .map(|one| (std::ptr::from_ref(one.pod), one))
                .collect::<HashMap<_, _>>()
        });
        for (&packed, pod) in packed.iter().zip(pods.iter().map(|found| &found.pod)) {
            let Some(workload) = served_by(&packed.summary) else {
                continue;
            };
            let id = std::ptr::from_ref(pod);
            let is_tied = is_node_replaced && is_tied_to_node(&cluster.capacity, pod);
            let cause = plain
                .get(&id)
                .and_then(|one| one.lasting_loss.clone())
                .filter(|_| !is_tied);
            let is_lost = is_tied || cause.is_some();
            let add = |counts: &mut Counts| {
                counts.evicted += 1;
                counts.lost += usize::from(is_lost);
                counts.certainly_lost += usize::from(is_lost && is_certain(cause.as_ref()));
            };
            let limits = ours.get(&id).into_iter().flat_map(|one| &one.group_limits);
            let group_limits: Vec<_> = limits.map(|(limit, hook)| (*limit, (*hook).to_owned())).collect();
            for (_, hook) in &group_limits {
                add(self.of_hooks.entry((workload.0, hook.clone())).or_default());
            }
            if let Some(budget) = only_budget(cluster, pod) {
                add(self.of_budgets.entry(budget_key(budget)).or_default());
            }
            if is_lost {
                add(self.of_workloads.entry(workload).or_default());
                self.pods.push(LostPod {
                    packed,
                    cause,
                    group_limits,
                });
            }
        }
    }

    /// The findings for one lost pod, whose parsed form is `pod`.
    pub(crate) fn outcomes<'p>(
        &self,
        cluster: &IndexedCluster<'_>,
        pod: &'p Pod,
        record: &LostPod<'_>,
        runs_hooks: bool,
    ) -> Vec<FindingOutcome<'p>> {
        let (cause, key, budget) = (
            record.cause.as_ref(),
            serving_workload(pod),
            only_budget(cluster, pod),
        );
        let counted =
            |counts: Option<&Counts>| counts.copied().unwrap_or_default().for_loss(is_certain(cause));
        let (lost, _) = counted(key.as_ref().and_then(|key| self.of_workloads.get(key)));
        let is_member = budget.is_some_and(|budget| cluster.applications.ready(pod, budget) > lost);
        let is_down = key.is_some_and(|key| cluster.ready.get(&key) == Some(&lost)) && !is_member;
        let is_limited = budget.is_some_and(|budget| allowed(budget) < lost)
            || (runs_hooks && record.group_limits.iter().any(|(limit, _)| *limit < lost));
        let mut judged = Vec::new();
        if cause.is_none() {
            let outcome = match workloads::custom_ancestor(&pod.metadata, &cluster.facts.workloads) {
                _ if !is_down => UpgradeOutcome::Unharmed,
                // Under an operator, the outage is uncertain in two cases. If several pods are lost, the operator may rebuild each
                // in turn. If the pod has no PVC, it may have no data to lose.
                Some(_) if lost > 1 || claims(pod).next().is_none() => UpgradeOutcome::MayGoDown,
                _ => UpgradeOutcome::Down,
            };
            judged.push(FindingOutcome::new(pod, stranded(cluster, pod), outcome));
        } else if is_down && lost > 1 && !is_limited {
            // The drain of a single replica reports its outage already.
            let finding = Warns.finding(
                Check::AllReplicas,
                "The upgrade evicts one replica after another, until none is left.",
            );
            judged.push(FindingOutcome::new(
                pod,
                finding.because("no replica is left"),
                UpgradeOutcome::Down,
            ));
        }
        for (limit, hook) in record.group_limits.iter().filter(|_| runs_hooks) {
            let counts = counted(self.of_hooks.get(&(pod_fields::namespace(pod), hook.clone())));
            judged.extend(without_slot(pod, *limit, counts, cause.is_none()));
        }
        if let Some(budget) = budget {
            let counts = counted(self.of_budgets.get(&budget_key(budget)));
            judged.extend(used_up(cluster, pod, budget, counts, cause.is_none()));
        }
        if let Some(cause) = cause {
            for one in &mut judged {
                explain(one, cause);
            }
        }
        judged
    }
}

/// Adds why the pods are lost to a finding about pods that are not lost with their nodes.
fn explain(judged: &mut FindingOutcome<'_>, cause: &LastingLoss) {
    let finding = &mut judged.finding;
    match cause {
        LastingLoss::Doubted(doubt) => *finding = doubt.weaken(finding),
        LastingLoss::Refused(why) | LastingLoss::Likely(why) => {
            finding.message = format!("{} No replacement can start: {why}.", finding.message);
            finding.cause = format!("{}, since no replacement can start: {why}", finding.cause);
            finding.remedy = is_certain(Some(cause)).then_some(ADMIT);
        }
    }
    if !is_certain(Some(cause)) {
        judged.outcome = judged.outcome.uncertain();
    }
}

/// The finding if the lost pods keep all slots of a hook's group, which may span several workloads.
fn without_slot(
    pod: &Pod,
    limit: usize,
    (lost, evicted): (usize, usize),
    with_nodes: bool,
) -> Option<FindingOutcome<'_>> {
    if lost < limit || evicted <= limit {
        return None;
    }
    // With exactly as many lost pods as slots, the upgrade finishes if it comes to their nodes last.
    let (severity, outcome) = if lost > limit {
        (Blocks, UpgradeOutcome::Blocks)
    } else {
        (Warns, UpgradeOutcome::MayBlock)
    };
    let (pods, cause) = if with_nodes {
        (
            "Pods whose node was replaced",
            "pods are lost with their replaced nodes, until an EvictionHook allows no further eviction",
        )
    } else {
        ("Evicted pods", "an EvictionHook allows no further eviction")
    };
    let message =
        format!("{pods} never return, so the EvictionHook blocks the eviction of the next pod in its group.");
    let finding = severity
        .finding(Check::HookGroupUsedUp, message)
        .with_remedy(MOVE_FIRST);
    Some(FindingOutcome::new(pod, finding.because(cause), outcome))
}

fn budget_key(budget: &PodDisruptionBudget) -> (&str, &str) {
    (namespace(&budget.metadata), budgets::name(budget))
}

fn only_budget<'a>(cluster: &IndexedCluster<'a>, pod: &Pod) -> Option<&'a PodDisruptionBudget> {
    let mut budgets = cluster.budgets.of(pod);
    budgets.pop().filter(|_| budgets.is_empty())
}

fn stranded(cluster: &IndexedCluster<'_>, pod: &Pod) -> Finding {
    let (message, cause) = if has_local_claim(&cluster.capacity, pod) {
        (
            "If the node is replaced, the data of the pod's volume is lost, and the pod's replacement stays Pending forever.",
            "the pod's data is lost when its node is replaced",
        )
    } else {
        (
            "The pod can only run on this node. If the node is replaced, the pod's replacement stays Pending forever.",
            "the pod can only run on a node that is replaced",
        )
    };
    Warns
        .finding(Check::NodeReplaced, message)
        .because(cause)
        .with_remedy(MOVE_FIRST)
}

/// The finding if the upgrade uses up a PDB: it evicts `drained` of the PDB's pods, and `lost` of them never return. A PDB that
/// already allows no disruption has its own finding.
fn used_up<'a>(
    cluster: &IndexedCluster<'_>,
    pod: &'a Pod,
    budget: &PodDisruptionBudget,
    (lost, drained): (usize, usize),
    with_nodes: bool,
) -> Option<FindingOutcome<'a>> {
    let allowed = allowed(budget);
    if allowed == 0 || lost < allowed || drained <= allowed {
        return None;
    }
    let (outcome, unless) = match operator_that_may_relax(cluster, pod, budget) {
        Some(operator) => (
            UpgradeOutcome::MayBlock,
            format!(", unless {operator} replaces the lost pods"),
        ),
        None if lost == allowed => (
            UpgradeOutcome::MayBlock,
            ", unless the nodes of the lost pods are drained last".to_owned(),
        ),
        None => (UpgradeOutcome::Blocks, String::new()),
    };
    let (and_data, what_is_lost) = if has_local_claim(&cluster.capacity, pod) {
        (", and its data is lost", "data is lost")
    } else {
        ("", "pods are lost")
    };
    let state = format!("runs out of allowed disruptions{unless}");
    let (why, cause) = if with_nodes {
        (
            format!("a pod whose node is replaced never returns{and_data}"),
            format!("{what_is_lost} as nodes are replaced, and the PDB {state}"),
        )
    } else {
        (
            "an evicted pod never returns".to_owned(),
            format!("the PDB {state}"),
        )
    };
    let message = format!(
        "The PDB {} {state}: {why}. A later drain hangs.",
        truncated(budgets::name(budget))
    );
    let finding = Warns
        .finding(Check::BudgetUsedUp, message)
        .because(cause)
        .with_remedy(MOVE_FIRST)
        .with_command(show_command(Some(budget), pod_fields::namespace(pod)));
    Some(FindingOutcome::new(pod, finding, outcome))
}
