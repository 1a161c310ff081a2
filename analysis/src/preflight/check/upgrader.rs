//! Adjusts a prediction for an *upgrader*: another program that drains nodes, such as a cloud provider's upgrade or Karpenter.
//!
//! An upgrader has rules of its own, and reaches Drydock only through the *bridge* (our eviction webhook). The bridge delays an
//! eviction for the pod's *hooks* (EvictionHooks) and its *surge* (starting the replacement first).

use std::collections::{BTreeSet, HashMap, HashSet};

use drydock_drain::autoscalers::karpenter::{self, DO_NOT_DISRUPT};
use drydock_drain::budgets::{self, PdbVerdict};
use drydock_drain::metadata::annotation;
use drydock_drain::node_drain::drainers::OnBlockingPdb;
use drydock_drain::node_drain::{DeadlineSetting, upgrader_of};
use drydock_drain::nodes::AUTOSCALER_TAINT;
use drydock_drain::pods::{self, pod_fields};
use drydock_drain::role;
use drydock_drain::self_test::BridgeFailure;
use drydock_drain::surge::scaled;
use drydock_drain::text::times;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Node, Pod};

use super::late_surges::{LateSurge, late_surges};
use crate::checks::Check;
use crate::preflight::cluster::IndexedCluster;
use crate::preflight::finding::Finding;
use crate::preflight::finding::Severity::{Blocks, Warns};
use crate::preflight::input::facts::ClusterFacts;
use crate::preflight::input::parsed_pod::ParsedPod;
use crate::preflight::input::pod_summary::can_finish;
use crate::preflight::input::scope::SimulatedDrain;
use crate::preflight::outcomes::outcome::{FindingOutcome, UpgradeOutcome};
use crate::preflight::simulation::budget_advice::operator_that_may_relax;
use crate::preflight::simulation::losses;
use crate::preflight::simulation::pinned::EvictionStep;

const AWAIT_WORK: &str = "An EvictionHook with spec.wait lets the pod finish first, whichever tool drains the node. Or use kubectl drydock drain, which waits for the annotation.";
const TRY_UPGRADE: &str = "Keep the PDB: once AKS evicts the pod, Drydock satisfies the PDB by starting a replacement first. If AKS refuses, add a replica for the upgrade.";
const MORE_TIME: &str = "Shorten the grace period of the pod that is evicted last, or raise your drainer's time limit and bridge.deadline.";

/// The settings of the eviction bridge.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BridgeSettings {
    /// The namespaces that the bridge excludes: their pods are evicted without Drydock.
    pub excluded_namespaces: BTreeSet<String>,
    /// The Helm value `bridge.deadline`: how long an upgrader other than a node autoscaler waits for the drain of a node.
    pub deadline: Option<DeadlineSetting>,
    /// Set while the controller's self-test finds that kube-apiserver does not reach the bridge. The prediction then assumes that
    /// evictions bypass Drydock in every namespace.
    pub failure: Option<BridgeFailure>,
}

/// The findings of one node's drain, without Drydock and with it.
pub(crate) struct FindingComparison<'a> {
    pub(crate) without_drydock: Vec<FindingOutcome<'a>>,
    pub(crate) with_drydock: Vec<FindingOutcome<'a>>,
}

fn id(pod: &Pod) -> *const Pod {
    std::ptr::from_ref(pod)
}

impl BridgeSettings {
    /// Whether the pod's eviction goes through the bridge.
    pub(crate) fn protects(&self, pod: &Pod) -> bool {
        self.failure.is_none() && !self.excluded_namespaces.contains(pod_fields::namespace(pod))
    }

    pub(crate) fn deadline_on(&self, node: &Node) -> Option<SignedDuration> {
        self.deadline?.for_upgrade_of(node)
    }

    /// Corrects the findings with Drydock (`comparison.with_drydock`) for a node that another program drains through the bridge.
    pub(super) fn apply(
        &self,
        cluster: &IndexedCluster<'_>,
        drain: &SimulatedDrain<'_>,
        steps: &[EvictionStep<'_>],
        comparison: &mut FindingComparison<'_>,
    ) {
        let is_left_out = |pod: &Pod| !self.protects(pod);
        let node = drain.nodes.first().and_then(|name| cluster.capacity.node(name));
        let upgrader = node.and_then(upgrader_of);
        if let Some(upgrader) = upgrader {
            comparison.restore_blocking_pdb_findings(cluster, upgrader.on_blocking_pdb);
        }
        if !upgrader.is_some_and(|upgrader| upgrader.awaits_empty_node) {
            comparison.disregard_returning_pods();
        }
        if let Some(deadline) = node.and_then(|node| self.deadline_on(node)) {
            let bridged: Vec<_> = steps.iter().filter(|step| !is_left_out(step.pod)).collect();
            comparison.end_waits(deadline, late_surges(cluster, drain, &bridged, deadline));
        }
        comparison
            .report_annotated_work_as_killed(node.and_then(karpenter::node_pool).is_some(), cluster.now);
        comparison.with_drydock.retain(|judged| !is_left_out(judged.pod));
        comparison.with_drydock.extend(
            comparison
                .without_drydock
                .iter()
                .filter(|judged| is_left_out(judged.pod))
                .cloned(),
        );
    }
}

impl FindingComparison<'_> {
    fn pods_with(&self, has: impl Fn(&FindingOutcome<'_>) -> bool) -> HashSet<*const Pod> {
        self.with_drydock
            .iter()
            .filter(|judged| has(judged))
            .map(|judged| id(judged.pod))
            .collect()
    }

    /// Corrects the findings for a drainer that does not wait for a replacement that lands on the cordoned node. Such a pod blocks
    /// nothing. But it stops with the node, so its surge may be in vain.
    fn disregard_returning_pods(&mut self) {
        let surged = self.pods_with(|judged| judged.finding.check == Check::Surged);
        let outages = self
            .without_drydock
            .iter()
            .filter(|judged| judged.outcome.is_outage());
        let at_risk = &surged & &outages.map(|judged| id(judged.pod)).collect();
        for judged in &mut self.with_drydock {
            if judged.finding.check.is_about_cordon() {
                let outcome = if at_risk.contains(&id(judged.pod)) {
                    UpgradeOutcome::MayGoDown
                } else {
                    UpgradeOutcome::Unharmed
                };
                *judged = FindingOutcome::new(judged.pod, judged.finding.clone(), outcome);
            }
        }
    }

    /// Corrects the findings for the upgrade's deadline. To meet the deadline, the bridge stops delaying evictions. So a pod
    /// whose surge or hook takes longer may have the same outcome as without Drydock. Under `onFailure: Block`, the upgrade fails
    /// instead.
    fn end_waits(&mut self, deadline: SignedDuration, mut surges: HashMap<*const Pod, LateSurge>) {
        let replaced = self.pods_with(|judged| judged.finding.check == Check::Surged);
        surges.retain(|pod, _| replaced.contains(pod));
        let is_late = |judged: &FindingOutcome<'_>| {
            let check = judged.finding.check;
            (check == Check::Surged && surges.contains_key(&id(judged.pod)))
                || (check.is_about_interceptors()
                    && !judged.finding.outlasts_deadline
                    && judged.outcome <= UpgradeOutcome::MayBlock)
        };
        let (late, limit) = (
            self.pods_with(is_late),
            times::seconds(deadline.as_secs().unsigned_abs()),
        );
        for judged in self.with_drydock.iter_mut().filter(|judged| is_late(judged)) {
            let message = format!(
                "{} But the upgrade's deadline of {limit} ends that wait.",
                judged.finding.message
            );
            let finding = Warns.finding(Check::Deadline, message).because(format!(
                "the upgrade's deadline of {limit} ends the wait for the pod"
            ));
            *judged = FindingOutcome::new(judged.pod, finding, UpgradeOutcome::Unharmed);
        }
        for judged in &mut self.with_drydock {
            let finding = &judged.finding;
            // Of the notes on hooks, only that on a `wait` hook is a warning.
            if finding.check == Check::Hook && finding.severity == Warns && finding.outlasts_deadline {
                let cause = format!(
                    "a hook with onFailure: Block may wait for the pod beyond the upgrade's deadline of {limit}"
                );
                *judged = FindingOutcome::new(
                    judged.pod,
                    finding.clone().because(cause),
                    UpgradeOutcome::MayBlock,
                );
            }
        }
        for judged in &self.without_drydock {
            if late.contains(&id(judged.pod)) && judged.outcome != UpgradeOutcome::Unharmed {
                self.with_drydock
                    .push(after_deadline(judged, &limit, surges.get(&id(judged.pod))));
            }
        }
    }

    /// Reports the work of pods with a do-not-evict annotation as killed: Drydock's own drains can wait for such pods, but
    /// `kubectl drain` and a provider's upgrade do not. Karpenter waits only for its own annotation, and does so without Drydock too.
    fn report_annotated_work_as_killed(&mut self, is_karpenter: bool, now: Timestamp) {
        let is_awaited = |judged: &FindingOutcome<'_>| {
            judged.finding.check == Check::BusyPod
                && !(is_karpenter && karpenter::owners_value(&judged.pod.metadata).is_some())
        };
        // A server that is marked as busy already has the findings about its outage.
        let is_down = |judged: &FindingOutcome<'_>| judged.outcome == UpgradeOutcome::Down;
        let annotated = &self.pods_with(is_awaited) - &self.pods_with(is_down);
        let is_killed = |judged: &FindingOutcome<'_>| {
            is_down(judged)
                && matches!(
                    judged.finding.check,
                    Check::Job | Check::RunningWork | Check::Unmanaged
                )
        };
        self.with_drydock.retain(|judged| !is_awaited(judged));
        let spared =
            &self.pods_with(|judged| judged.finding.check == Check::BusyPod) - &self.pods_with(is_down);
        self.without_drydock
            .retain(|judged| !(spared.contains(&id(judged.pod)) && is_killed(judged)));
        for judged in self
            .without_drydock
            .iter()
            .filter(|judged| annotated.contains(&id(judged.pod)) && is_killed(judged))
        {
            let finding = judged.finding.clone().because(
                "the eviction kills running work, since the drainer ignores the do-not-evict annotation",
            );
            let finding = finding.with_remedy(if losses::seems_endless(judged.pod, now) {
                losses::remedy(judged.pod, now)
            } else {
                AWAIT_WORK
            });
            self.with_drydock
                .push(FindingOutcome::new(judged.pod, finding, UpgradeOutcome::Down));
        }
    }

    /// Copies the findings about PDBs that allow no disruption into `with_drydock`, if such a PDB may keep the upgrader from
    /// beginning the drain. Without an eviction attempt, no surge starts that could satisfy the PDB.
    fn restore_blocking_pdb_findings(&mut self, cluster: &IndexedCluster<'_>, rule: OnBlockingPdb) {
        let known = self.pods_with(|judged| judged.finding.check.is_blocking_budget());
        let is_satisfied_with_drydock = |judged: &&mut FindingOutcome<'_>| {
            judged.finding.check.is_blocking_budget() && !known.contains(&id(judged.pod))
        };
        let has_zero_limit = |pod: &Pod| {
            let budgets = cluster.budgets.of(pod).into_iter();
            let mut limits = budgets.filter_map(|budget| budget.spec.as_ref()?.max_unavailable.as_ref());
            limits.any(|limit| scaled(limit, 100) == 0)
        };
        for judged in self.without_drydock.iter_mut().filter(is_satisfied_with_drydock) {
            match rule {
                OnBlockingPdb::Begins => {}
                OnBlockingPdb::MayRefuse if !has_zero_limit(judged.pod) => {
                    // Drop the usual advice to weaken the PDB, since a surge may yet satisfy the PDB.
                    judged.finding.remedy = None;
                    let cause = format!("{}, so AKS may refuse to upgrade", judged.finding.summary());
                    let finding = judged.finding.clone().because(cause).with_remedy(TRY_UPGRADE);
                    self.with_drydock.push(FindingOutcome::new(
                        judged.pod,
                        finding,
                        judged.outcome.uncertain(),
                    ));
                }
                OnBlockingPdb::MayRefuse | OnBlockingPdb::NeverBegins => {
                    self.with_drydock.push(judged.clone());
                }
            }
        }
    }
}

/// Adapts `plain`, a finding without Drydock, for a pod whose surge or hook the upgrade's deadline cuts short.
fn after_deadline<'a>(
    plain: &FindingOutcome<'a>,
    limit: &str,
    surge: Option<&LateSurge>,
) -> FindingOutcome<'a> {
    let (mut finding, mut outcome) = (plain.finding.clone(), plain.outcome.uncertain());
    let mut why = format!("a replacement or a hook takes longer than the deadline of {limit}");
    if let Some(surge) = surge {
        finding.message = format!("{} {}", finding.message, surge.describe());
        if let Some(other) = &surge.ended_by {
            why = format!(
                "the wait for a replacement ends early, so that {other} can stop within the deadline of {limit}"
            );
            finding.remedy = Some(MORE_TIME);
            // Here another pod's deadline shortens the wait, so even an ordinary startup can be too slow. Therefore trust the
            // measured startup time, if there is one, and report the outage as certain. Outside this branch the outage stays
            // uncertain, because a very long measured time may be wrong: the pod may have become unready later, and recovered.
            if plain.outcome == UpgradeOutcome::Down && surge.needs.is_some() {
                outcome = UpgradeOutcome::Down;
            }
        }
    }
    let cause = format!("{}, and {why}", plain.finding.summary());
    FindingOutcome::new(plain.pod, finding.because(cause), outcome)
}

fn is_active(pod: &Pod) -> bool {
    !pod_fields::is_terminal(pod) && pod.metadata.deletion_timestamp.is_none()
}

/// The findings for the pods that keep Karpenter from beginning to drain the node.
pub(crate) fn karpenter_blockers<'a>(
    cluster: &IndexedCluster<'_>,
    node: &Node,
    pods: &[&'a ParsedPod],
) -> Vec<FindingOutcome<'a>> {
    [never_disrupted(node, pods), never_cordoned(cluster, node, pods)].concat()
}

/// Finds a deadlock: the pod's operator relaxes the PDB only after a cordon, but Karpenter normally does not cordon a node while
/// a PDB of its pods allows no disruption.
fn never_cordoned<'a>(
    cluster: &IndexedCluster<'_>,
    node: &Node,
    found: &[&'a ParsedPod],
) -> Vec<FindingOutcome<'a>> {
    let judged = |pod: &'a Pod| {
        let [budget] = cluster.budgets.of(pod)[..] else {
            return None;
        };
        // Skip a pod that might not block Karpenter forever. For example, Karpenter evicts neither a static pod nor a pod that
        // tolerates every taint. And the PDB of a pod that runs to completion stops mattering when the pod ends.
        let blocks_karpenter = matches!(budgets::verdict(budget), PdbVerdict::Never { .. })
            && pod_fields::is_ready(pod)
            && !pods::is_static(&pod.metadata)
            && pod_fields::cordon_bypass(pod).is_none()
            && (!cluster.may_run_to_an_end(pod) || losses::seems_endless(pod, cluster.now));
        let operator = operator_that_may_relax(cluster, pod, budget).filter(|_| blocks_karpenter)?;
        let message = format!(
            "Karpenter never cordons the node of these pods, so {operator} never relaxes their PDBs."
        );
        let finding = Blocks
            .finding(Check::BudgetNever, message)
            .because(format!(
                "the PDB allows no disruption, and Karpenter never cordons the node, so {operator} never relaxes the PDB"
            ))
            .with_remedy(
                "Cordon or drain the node yourself, so that the operator moves the pod. Do not edit the PDB.",
            );
        Some(FindingOutcome::new(pod, finding, UpgradeOutcome::Blocks))
    };
    let all = found.iter().filter(|_| karpenter::node_pool(node).is_some());
    all.filter_map(|found| judged(&found.pod)).collect()
}

/// Findings for the pods that never end, and whose `do-not-disrupt` annotation keeps Karpenter from replacing their node. See
/// `ValidatePodsDisruptable` in Karpenter 1.
fn never_disrupted<'a>(node: &Node, pods: &[&'a ParsedPod]) -> Vec<FindingOutcome<'a>> {
    let is_lasting = |pod: &&Pod| {
        is_active(pod)
            && (!can_finish(pod) || role::is_worker_of_workload(&pod.metadata))
            && karpenter::owners_value(&pod.metadata).as_deref() == Some("true")
    };
    let message = format!(
        "The pod has the annotation {DO_NOT_DISRUPT} and never ends, so Karpenter never replaces its node, unless the NodePool \
         has a terminationGracePeriod."
    );
    let finding = Blocks
        .finding(Check::DoNotDisrupt, message)
        .because(format!(
            "Karpenter never replaces the node, since the pod has {DO_NOT_DISRUPT}"
        ))
        .with_remedy("Remove the annotation from the pod template, and protect the workload with a PDB.");
    let pods = pods
        .iter()
        .map(|found| &found.pod)
        .filter(|_| karpenter::node_pool(node).is_some());
    pods.filter(is_lasting)
        .map(|pod| FindingOutcome::new(pod, finding.clone(), UpgradeOutcome::Blocks))
        .collect()
}

/// Warns if a node that Karpenter manages has the `do-not-disrupt` annotation on the Node itself.
pub(crate) fn node_never_disrupted(node: &Node) -> Option<Finding> {
    let is_annotated =
        karpenter::node_pool(node).is_some() && annotation(&node.metadata, DO_NOT_DISRUPT) == Some("true");
    let message = format!("Karpenter does not replace a node that has the annotation {DO_NOT_DISRUPT}.");
    is_annotated.then(|| Warns.finding(Check::DoNotDisrupt, message))
}

/// Whether Karpenter or Cluster Autoscaler has marked a node, or runs in a pod. A provider can also run them unseen.
pub(crate) fn has_autoscaler(facts: &ClusterFacts) -> bool {
    let is_marked = |node: &Node| {
        let mut taints = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
        karpenter::node_pool(node).is_some()
            || taints.any(|taint| {
                [AUTOSCALER_TAINT, "DeletionCandidateOfClusterAutoscaler"].contains(&taint.key.as_str())
            })
    };
    // OpenShift runs `cluster-autoscaler-operator` in every cluster.
    let is_autoscaler = |name: &str| {
        (name.contains("cluster-autoscaler") || name.contains("karpenter"))
            && !name.contains("autoscaler-operator")
    };
    facts.all_nodes.iter().any(is_marked) || facts.pod_summaries().any(|pod| is_autoscaler(&pod.name))
}
