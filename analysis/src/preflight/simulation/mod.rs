//! Simulates a drain: evicts pods one after another in a model of the cluster, and returns the findings for each.
//!
//! A *surge* starts a pod's replacement before the eviction, by *detaching* the pod from its ReplicaSet. A *hook* is an
//! EvictionHook. A *plain* drain is one without Drydock.

pub(super) mod availability;
pub(super) mod blocked;
pub(super) mod budget_advice;
pub(super) mod doubts;
pub(super) mod endpoints;
pub(super) mod losses;
pub(super) mod nodes;
pub(super) mod pinned;
pub(super) mod protected;
pub(super) mod scheduler;
mod shared_claims;
mod surge_outcome;
mod termination;
pub(super) mod walk;

use std::collections::BTreeMap;

use drydock_drain::hooks::wait_hooks;
use drydock_drain::interceptors::DeclaredInterceptors;
use drydock_drain::leaves_last::TIED;
use drydock_drain::pods::{self, CordonBypass, operators, pod_fields};
use drydock_drain::role;
use drydock_drain::surge::{self, HONOR_TAINTS, NoSurgeReason};
use drydock_drain::text::{names, shell};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;

use self::availability::{LastingLoss, SimulatedEviction, with_surge_advice};
use self::losses::WorkOutcome;
use self::scheduler::{Destination, ReplacementScheduler, Unschedulable, is_tied_to_node, other_scheduler};
use self::surge_outcome::{
    SimulatedReplicas, SurgeContext, SurgeOutcome, data_store, defeated_opt_in, ignored_raise,
    invalid_annotations,
};
use super::capacity::pools;
use super::cluster::IndexedCluster;
use super::cluster::admission::QuotaAdmission;
use super::cluster::disruptions::{PdbBlockCause, SimulatedDisruptions};
use super::cluster::hooks::SimulatedHooks;
use super::finding::Finding;
use super::finding::Severity::{Blocks, Notes, Warns};
use super::input::parsed_pod::ParsedPod;
use super::input::pod_summary::can_finish;
use super::input::scope::SimulatedDrain;
use super::input::serving::serving_workload;
use crate::checks::Check;

const REMOVE_NODE_NAME: &str = "Remove nodeName from the workload's pod template.";
const ASK_OPERATOR: &str = "The operator's manual says how to take a node out of service.";
const NARROW_TOLERATION: &str = "In the pod template or the chart's values, tolerate only the taints that the pod needs, such as \
    node.kubernetes.io/not-ready. Otherwise the pod also fails upgrades that wait for an empty node, such as \
    those of EKS.";

/// How the eviction of a pod ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum EvictionResult {
    Gone,
    /// The pod stays on the node, and the drain does not wait for it.
    Stays,
    BlockedByBudget,
    Blocked,
}

/// The state of one simulated drain: its changes on top of the shared [`IndexedCluster`].
pub(super) struct Simulation<'a> {
    cluster: &'a IndexedCluster<'a>,
    drain: &'a SimulatedDrain<'a>,
    pub(super) scheduler: ReplacementScheduler<'a>,
    admission: QuotaAdmission<'a>,
    /// For each workload, by namespace and name, how many replicas were evicted, and which got no running replacement.
    replicas: BTreeMap<(&'a str, String), SimulatedReplicas>,
    disruptions: SimulatedDisruptions<'a>,
    pub(super) hooks: SimulatedHooks<'a>,
    /// The pods of the drain.
    by_node: BTreeMap<&'a str, Vec<&'a Pod>>,
    pub(super) evictions: Vec<SimulatedEviction<'a>>,
}

impl<'a> Simulation<'a> {
    pub(super) fn new(cluster: &'a IndexedCluster<'a>, drain: &'a SimulatedDrain<'a>) -> Self {
        let mut by_node = BTreeMap::<_, Vec<_>>::new();
        for pod in drain.pods.iter().map(|found| &found.pod) {
            by_node.entry(pod_fields::node(pod)).or_default().push(pod);
        }
        Self {
            cluster,
            drain,
            scheduler: ReplacementScheduler::new(cluster, drain),
            admission: QuotaAdmission::new(&cluster.limits, drain),
            replicas: BTreeMap::new(),
            disruptions: SimulatedDisruptions::new(&cluster.budgets),
            hooks: SimulatedHooks::new(
                &cluster.hooks,
                &cluster.capacity,
                &cluster.interceptors,
                drain,
                cluster.now,
            ),
            by_node,
            evictions: Vec::new(),
        }
    }

    /// Finds the surges that fit into a quota alone, but not together. A drain starts them at about the same time.
    pub(super) fn add_up_surges<'t>(
        &mut self,
        pods: impl Iterator<Item = (&'a ParsedPod, &'t DeclaredInterceptors)>,
    ) {
        let surged = pods.filter(|(found, declared)| {
            !self.drain.is_plain
                && self.cluster.limits.has_quota(&found.pod)
                && self.surge_context(found).would_surge(found, declared)
                && self.admission.rejection(&found.pod, true).is_none()
        });
        let at_once = |found| {
            self.cluster
                .facts
                .surging_deployment(found)
                .map_or(1, |(one, _)| one.max_surge.max(1))
        };
        self.scheduler.competing = self
            .admission
            .competing(surged.map(|(found, _)| (&found.pod, at_once(found))));
    }

    pub(super) fn evict(
        &mut self,
        found: &'a ParsedPod,
        declared: &DeclaredInterceptors,
    ) -> (EvictionResult, Vec<Finding>) {
        let (cluster, drain, pod) = (self.cluster, self.drain, &found.pod);
        let (facts, node) = (cluster.facts, cluster.capacity.node_of(pod));
        let mut findings = Vec::from_iter(termination::check(
            drain,
            pod,
            node,
            cluster.now,
            facts.is_saved_gradually,
        ));
        let is_doomed = facts
            .namespace(pod)
            .is_some_and(|one| one.metadata.deletion_timestamp.is_some());
        if is_doomed {
            findings.push(Notes.finding(
                Check::NamespaceTerminating,
                "The pod is deleted with its namespace, regardless of PDBs and hooks.",
            ));
        }
        if is_doomed || pod.metadata.deletion_timestamp.is_some() {
            return (unless_blocked(&findings, EvictionResult::Gone), findings);
        }
        findings.extend(cluster.requests.left_detached(pod));
        if !drain.is_plain {
            findings.extend(cluster.requests.check(drain, pod, declared));
        }
        if pods::is_static(&pod.metadata) {
            findings.push(Notes.finding(Check::StaticPodStopped,
                "The node agent stops these static pods until the maintenance is complete. No PDB protects them.",
            ));
            return (unless_blocked(&findings, EvictionResult::Gone), findings);
        }
        let surge_outcome = self.surge_outcome(found, declared);
        let by_budget = self.budget(pod, declared, &surge_outcome);
        let end = match by_budget.as_ref().map(|one| one.severity) {
            Some(Notes) => return (EvictionResult::Stays, Vec::from_iter(by_budget)),
            Some(Blocks) => EvictionResult::BlockedByBudget,
            Some(Warns) | None => EvictionResult::Gone,
        };
        let has_budget = !self.disruptions.of(pod).is_empty();
        let by_hooks = self.hooks.check(found, has_budget, surge_outcome.is_surged());
        let is_evicted = unless_blocked(&by_hooks, end) == EvictionResult::Gone;
        findings.extend(by_hooks);
        let lasting_loss = self.lasting_loss(pod);
        let replacement = self.replace(pod, is_evicted, surge_outcome.is_surged());
        // In a drain with Drydock, Drydock's own pods get neither this block's findings nor an entry in `evictions`. The advice
        // in those findings is meant for applications, and Drydock's pods get a separate finding.
        if drain.is_plain || !facts.is_own(pod) {
            findings.extend(replacement);
            let (costs, work) = self.costs(found, &surge_outcome);
            findings.extend(costs);
            if !drain.is_plain && !surge_outcome.is_surged() {
                findings.extend(ignored_raise(facts, pod, declared));
            }
            let (budget, is_up_to_operator) = self.limiting_budget(pod, by_budget.is_some());
            let follows_mode = matches!(
                surge_outcome,
                SurgeOutcome::Surged(_) | SurgeOutcome::Skipped(NoSurgeReason::NotAnnotated(_))
            );
            self.evictions.push(SimulatedEviction {
                pod,
                surge_outcome,
                budget,
                is_blocked_by_budget: end == EvictionResult::BlockedByBudget,
                has_group: self.hooks.has_group(pod),
                group_limits: self.hooks.limits(pod),
                is_prepared: self.hooks.prepares(found),
                lasting_loss,
                may_stay_for_hook: self.hooks.may_stay_for_hook(found),
                work,
                is_up_to_operator,
                is_assumed: follows_mode && facts.assumes_surge_mode(found),
            });
        }
        let end = unless_blocked(&findings, end);
        findings.extend(by_budget);
        (end, findings)
    }

    /// The PDB that limits the pod's eviction, unless the drain ignores it. Also whether it rejects the eviction until an operator
    /// relaxes it.
    fn limiting_budget(&self, pod: &Pod, is_rejected: bool) -> (Option<&'a PodDisruptionBudget>, bool) {
        let ignored_after = self.drain.escalation().ignore_budgets_after_seconds;
        let is_ignored = ignored_after.is_some_and(|after| after == 0 || is_rejected);
        let budget = self.disruptions.of(pod).pop().filter(|_| !is_ignored);
        let has_operator =
            |budget| budget_advice::operator_that_may_relax(self.cluster, pod, budget).is_some();
        (budget, is_rejected && budget.is_some_and(has_operator))
    }

    /// Why the pod may get no replacement even after its node has returned.
    fn lasting_loss(&self, pod: &Pod) -> Option<LastingLoss> {
        if let Some(why) = self.cluster.limits.refusal(self.drain.replacement_size(pod)) {
            return Some(LastingLoss::Refused(why));
        }
        let unschedulable = || {
            let change = if !self.scheduler.can_return(pod) {
                "the pod no longer suits its own node"
            } else if self.scheduler.grows(pod) {
                "the replacement requests more than the running pod"
            } else {
                return None;
            };
            let cause = self.scheduler.find(pod, false).err()?;
            Some(format!("{change}, and {}", cause.cause()))
        };
        let likely = self.admission.rejection(pod, false).or_else(unschedulable);
        likely
            .map(LastingLoss::Likely)
            .or_else(|| doubts::on_any_node(self.cluster, pod).map(LastingLoss::Doubted))
    }

    fn surge_outcome(&self, found: &ParsedPod, declared: &DeclaredInterceptors) -> SurgeOutcome {
        let surge_outcome = self.surge_context(found).surge_outcome(found, declared);
        let is_tried = surge_outcome.is_surged()
            || matches!(
                surge_outcome,
                SurgeOutcome::Aborted(_) | SurgeOutcome::TimesOut(..)
            );
        let beside = self.by_node.get(pod_fields::node(&found.pod)).map(Vec::as_slice);
        if is_tried && pinned::is_tied(self.cluster, self.drain, &found.pod, beside.unwrap_or_default()) {
            return SurgeOutcome::None(TIED.to_owned());
        }
        surge_outcome
    }

    /// Whether the pod is detached and its replacement is ready, so that its PDB counts both already.
    fn is_replaced(&self, pod: &Pod) -> bool {
        let has_surplus = || {
            let deployment = self.cluster.facts.workloads.of(pod)?.deployment.as_ref()?;
            let others = self.cluster.ready.get(&serving_workload(pod)?)?.saturating_sub(1);
            Some(surge::ReplicaCounts::of_one_set(deployment.replicas, others).is_replaced(0))
        };
        surge::has_detachment_metadata(&pod.metadata) && has_surplus() == Some(true)
    }

    fn is_task(&self, pod: &Pod) -> bool {
        let cluster = self.cluster;
        let serves = || {
            cluster.is_behind_service(pod)
                || !self.disruptions.of(pod).is_empty()
                || cluster.webhooks.deciding(pod).is_some()
        };
        role::is_task(&pod.metadata, can_finish(pod), serves)
    }

    /// The findings about what the eviction loses and about the risks of the pod's surge. Also returns what becomes of the pod's
    /// running work.
    fn costs(&self, found: &ParsedPod, surge_outcome: &SurgeOutcome) -> (Vec<Finding>, WorkOutcome) {
        let (cluster, pod) = (self.cluster, &found.pod);
        let mut profile = wait_hooks::profile_with(
            pod,
            || found.object(),
            cluster.interceptors.hooks(pod),
            &cluster.hooks.expression_budget,
        );
        if self.drain.is_plain {
            profile.busy = None;
        }
        let subject = losses::EvictedPod {
            found,
            profile,
            hook_wait: self.hooks.wait_limit(found),
            is_prepared: self.hooks.prepares(found),
            is_task: self.is_task(pod),
        };
        let (mut findings, work) = losses::check(&subject, self.drain.rules, cluster.now);
        findings.extend(losses::on_node(cluster, pod));
        if !self.drain.is_plain {
            findings.extend(surge_outcome.findings(pod, cluster.service_of(pod)));
            findings.extend(defeated_opt_in(cluster.facts, found, surge_outcome));
            if surge_outcome.is_surged() {
                findings.extend(losses::shared_claim(cluster, pod));
                findings.extend(data_store(cluster, pod));
            }
            findings.extend(invalid_annotations(cluster.facts, pod));
        }
        (findings, work)
    }

    fn budget(
        &self,
        pod: &Pod,
        declared: &DeclaredInterceptors,
        surge_outcome: &SurgeOutcome,
    ) -> Option<Finding> {
        let adds_healthy_pod = surge_outcome.is_surged() && !self.is_replaced(pod);
        let rejection = self.disruptions.check(pod, adds_healthy_pod)?;
        let has_capacity =
            || self.admission.rejection(pod, true).is_none() && self.scheduler.find(pod, true).is_ok();
        if let Some(seconds) = self.drain.escalation().ignore_budgets_after_seconds {
            return Some(
                Warns
                    .finding(
                        Check::BudgetIgnored,
                        format!(
                            "A PDB rejects the eviction. The pod is deleted anyway {}.",
                            when(seconds)
                        ),
                    )
                    .with_command(rejection.finding.command),
            );
        }
        let is_about_spread = rejection.cause == PdbBlockCause::UsedUpBySpread;
        let mut finding = budget_advice::finding(self.cluster, pod, rejection, has_capacity);
        if !is_about_spread && self.disruptions.check(pod, true).is_none() {
            finding = with_surge_advice(self.cluster, pod, surge_outcome, finding);
        }
        let skip = self.drain.skips_after(pod, declared);
        // Mention an application's interceptor that may still make the eviction succeed. A hook that limits how many of its pods
        // are unavailable does not count, because its action, if it has one, waits for the PDB too.
        let awaits_budget = |name: &str| {
            let hook = drydock_drain::hooks::find(
                self.cluster.interceptors.hooks(pod),
                pod_fields::namespace(pod),
                name,
            );
            hook.is_some_and(|hook| hook.spec.effective_group().is_some())
        };
        if skip != Some(0)
            && let Some(own) = declared
                .interceptors
                .iter()
                .find(|one| pods::is_application_interceptor(&one.name) && !awaits_budget(&one.name))
        {
            let limit = skip.map(|seconds| format!(", but is skipped {}", when(seconds)));
            finding.message = format!(
                "{} The pod's interceptor {} may still let the eviction succeed{}.",
                finding.message,
                own.name,
                limit.unwrap_or_default()
            );
        }
        Some(finding)
    }

    /// Records that the pod is evicted, and that no replacement runs. `for_pdb` is the cause to report if that uses up the pod's PDB.
    fn record_unreplaced(&mut self, pod: &'a Pod, cause: String, for_pdb: PdbBlockCause) {
        self.disruptions.record_unreplaced(pod, for_pdb);
        self.hooks.record_unreplaced(pod);
        self.scheduler.remove(pod);
        if let Some(key) = serving_workload(pod) {
            let replicas = self.replicas.entry(key).or_default();
            replicas.lost += 1;
            replicas.first_lost.get_or_insert(replicas.evicted);
            replicas.cause = cause;
        }
    }

    /// Like [`Self::place_replacement`], and counts the eviction.
    fn replace(&mut self, pod: &'a Pod, is_evicted: bool, is_surged: bool) -> Option<Finding> {
        let finding = self.place_replacement(pod, is_evicted, is_surged);
        if let Some(key) = serving_workload(pod).filter(|_| is_evicted) {
            self.replicas.entry(key).or_default().evicted += 1;
        }
        finding
    }

    /// Looks for capacity for the pod's replacement, and reserves that capacity if the pod is evicted. Returns the finding about
    /// the replacement, if any.
    fn place_replacement(&mut self, pod: &'a Pod, is_evicted: bool, is_surged: bool) -> Option<Finding> {
        let Some(workload) = pod_fields::workload(pod).filter(|_| !pods::is_daemon_set_pod(&pod.metadata))
        else {
            if is_evicted {
                self.record_unreplaced(pod, String::new(), PdbBlockCause::UsedUpOnAnyNode);
            }
            return None;
        };
        if let Some(cause) = self.admission.rejection(pod, false) {
            let message = format!("A replacement for {workload} cannot be created: {cause}.");
            if is_evicted {
                self.admission.free(pod);
                self.record_unreplaced(pod, cause, PdbBlockCause::UsedUpByAdmission);
            }
            return Some(
                Warns
                    .finding(Check::NoRoom, message)
                    .because("a quota, a LimitRange or Pod Security rejects the replacement pod"),
            );
        }
        let (capacity, comes_back) = (
            self.scheduler.find(pod, is_surged),
            pod_fields::cordon_bypass(pod),
        );
        match &capacity {
            Ok(destination) if is_evicted => self.scheduler.put(pod, *destination),
            Err(cause) if is_evicted && comes_back.is_none() => {
                let for_pdb = match cause {
                    Unschedulable::CountsCordoned(_) => PdbBlockCause::UsedUpBySpread,
                    _ if is_tied_to_node(&self.cluster.capacity, pod) || !self.scheduler.can_return(pod) => {
                        PdbBlockCause::UsedUpOnAnyNode
                    }
                    _ => PdbBlockCause::UsedUp,
                };
                self.record_unreplaced(pod, cause.to_string(), for_pdb);
            }
            _ => {}
        }
        Some(match (comes_back, capacity) {
            (None, Ok(Destination::NewNode)) => pools::finding(pod, self.cluster.capacity.node_of(pod)?)?,
            (None, Ok(Destination::OtherScheduler)) => {
                let scheduler = names::sanitized(other_scheduler(pod)?);
                let message = format!(
                    "The scheduler {scheduler} is not simulated: it is unknown whether a replacement for {workload} finds room."
                );
                Notes
                    .finding(Check::OtherScheduler, message)
                    .because("another scheduler places the replacement pod")
            }
            (None, Ok(Destination::Node(_) | Destination::Unknown)) => return None,
            (Some(why), capacity) => cordon_bypass_finding(pod, &workload, why, capacity.is_ok()),
            (None, Err(cause)) => {
                let message = format!("A replacement for {workload} stays Pending: {cause}.");
                let pending = format!("the replacement pod stays Pending: {}", cause.cause());
                let finding = match cause {
                    Unschedulable::Volume(claim) => {
                        Warns.finding(Check::PinnedVolume, message).with_command(format!(
                            "kubectl describe {}",
                            shell::object("pvc", &claim, pod_fields::namespace(pod))
                        ))
                    }
                    Unschedulable::CountsCordoned(_) => {
                        Warns.finding(Check::NoRoom, message).with_remedy(HONOR_TAINTS)
                    }
                    _ => Warns.finding(Check::NoRoom, message),
                };
                finding.because(pending)
            }
        })
    }

    pub(super) fn surge_context(&self, found: &ParsedPod) -> SurgeContext<'_, 'a> {
        let (cluster, key) = (self.cluster, serving_workload(&found.pod));
        let lost = key.as_ref().and_then(|key| self.replicas.get(key).cloned());
        let ready = key.and_then(|key| cluster.ready.get(&key).copied());
        SurgeContext {
            facts: cluster.facts,
            drain: self.drain,
            scheduler: &self.scheduler,
            admission: &self.admission,
            disruptions: &self.disruptions,
            exclusive_claims: &cluster.exclusive_claims,
            with_workers: &cluster.with_workers,
            replicas: SimulatedReplicas {
                ready: ready.unwrap_or_default(),
                ..lost.unwrap_or_default()
            },
            node: cluster.capacity.node_of(&found.pod),
        }
    }
}

fn unless_blocked(findings: &[Finding], end: EvictionResult) -> EvictionResult {
    if findings.iter().any(|one| one.severity == Blocks) {
        EvictionResult::Blocked
    } else {
        end
    }
}

/// The finding for a pod whose replacement can land on the cordoned node. `has_capacity` says whether it fits on another node too.
fn cordon_bypass_finding(pod: &Pod, workload: &str, why: CordonBypass, has_capacity: bool) -> Finding {
    let (finding, remedy) = if has_capacity && why != CordonBypass::NamesNode {
        let message = format!("The scheduler may put {workload} back on the cordoned node: {why}.");
        let finding = Warns.finding(Check::ToleratesEverything, message);
        (
            finding.because(
                "the pod tolerates the cordon, so the scheduler may put it back on the drained node",
            ),
            NARROW_TOLERATION,
        )
    } else if operators::of_pod(&pod.metadata).is_some() {
        let message = format!("The operator of {workload} may recreate the pod on the cordoned node: {why}.");
        let finding = Warns.finding(Check::ComesBack, message);
        (
            finding
                .because("the pod tolerates the cordon, so its operator may put it back on the drained node"),
            ASK_OPERATOR,
        )
    } else {
        let message = format!("{workload} recreates the pod on the cordoned node: {why}.");
        let finding = Blocks.finding(Check::ComesBack, message);
        let remedy = match why {
            CordonBypass::NamesNode => REMOVE_NODE_NAME,
            CordonBypass::ToleratesEverything | CordonBypass::ToleratesCordon => NARROW_TOLERATION,
        };
        (
            finding.because(format!("the pod is recreated on the cordoned node: {why}")),
            remedy,
        )
    };
    finding.with_remedy(remedy)
}

/// Says in words when an escalation step applies, `seconds` after the drain's start. The text allows for a drain that is already
/// running, and so may be past that time.
fn when(seconds: i32) -> String {
    if seconds == 0 {
        return "at once".to_owned();
    }
    format!("{seconds} s after the drain's start (at once if that has passed)")
}
