//! Evicts pods one after another in a model of the cluster.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Pod;

use super::admission::Admission;
use super::availability::{Move, with_opt_in};
use super::cluster::Cluster;
use super::disruptions::Disruptions;
use super::found_pod::FoundPod;
use super::handover::{Replicas, SurgeContext, SurgeOutcome, ignored_raise, invalid_annotations};
use super::hooks::Hooks;
use super::losses::Work;
use super::report::Finding;
use super::report::Severity::{Blocks, Notes, Warns};
use super::resident::can_finish;
use super::room::{Destination, NoRoom, Room, is_tied_to_node, other_scheduler};
use super::scope::Drain;
use super::serving::serving_workload;
use super::{budget_advice, losses, pinned, pools, termination};
use crate::checks::Check;
use crate::interceptors::Declared;
use crate::leaves_last::TIED;
use crate::pods::{self, ComesBack};
use crate::surge::{self, Skip};
use crate::{names, operators, pod_fields, role, shell, wait_hooks};

const REMOVE_NODE_NAME: &str = "Remove nodeName from the workload's pod template.";
const ASK_OPERATOR: &str = "The operator's manual says how to take a node out of service.";
const NARROW_TOLERATION: &str = "In the pod template or the chart's values, tolerate only the taints that the pod needs, such as \
    node.kubernetes.io/not-ready. Otherwise the pod also fails upgrades that wait for an empty node, such as \
    those of EKS.";

/// How the eviction of a pod ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    Gone,
    /// The pod stays on the node, and the drain does not wait for it.
    Stays,
    BlockedByBudget,
    Blocked,
}

/// What one drain changes of the [`Cluster`].
pub(super) struct Simulation<'a> {
    cluster: &'a Cluster<'a>,
    drain: &'a Drain<'a>,
    pub(super) room: Room<'a>,
    admission: Admission<'a>,
    /// The losses of each workload that has lost a replica, by namespace and workload.
    replicas: BTreeMap<(&'a str, String), Replicas>,
    disruptions: Disruptions<'a>,
    pub(super) hooks: Hooks<'a>,
    pub(super) moves: Vec<Move<'a>>,
}

impl<'a> Simulation<'a> {
    pub(super) fn new(cluster: &'a Cluster<'a>, drain: &'a Drain<'a>) -> Self {
        Self {
            cluster,
            drain,
            room: Room::new(&cluster.capacity, drain),
            admission: Admission::new(&cluster.limits),
            replicas: BTreeMap::new(),
            disruptions: Disruptions::new(&cluster.budgets),
            hooks: Hooks::new(&cluster.hooks, &cluster.capacity, drain, cluster.now),
            moves: Vec::new(),
        }
    }

    pub(super) fn evict(&mut self, found: &'a FoundPod, declared: &Declared) -> (End, Vec<Finding>) {
        let (cluster, drain, pod) = (self.cluster, self.drain, &found.pod);
        let (facts, node) = (cluster.facts, cluster.capacity.node_of(pod));
        let mut findings = Vec::from_iter(termination::check(drain, pod, node, cluster.now));
        let unless_blocked = |findings: &[Finding], end| {
            if findings.iter().any(|one| one.severity == Blocks) {
                End::Blocked
            } else {
                end
            }
        };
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
            return (unless_blocked(&findings, End::Gone), findings);
        }
        findings.extend(cluster.requests.left_detached(pod));
        if !drain.is_plain {
            findings.extend(cluster.requests.check(drain, pod, declared));
        }
        if pods::is_static(&pod.metadata) {
            findings.push(Notes.finding(Check::StaticPodStopped,
                "The node agent stops these static pods until the maintenance is complete. No PDB protects them.",
            ));
            return (unless_blocked(&findings, End::Gone), findings);
        }
        let handover = self.handover(found, declared);
        let by_budget = self.budget(pod, declared, &handover);
        let end = match by_budget.as_ref().map(|one| one.severity) {
            Some(Notes) => return (End::Stays, Vec::from_iter(by_budget)),
            Some(Blocks) => End::BlockedByBudget,
            Some(Warns) | None => End::Gone,
        };
        let has_budget = !self.disruptions.of(pod).is_empty();
        let by_hooks = self.hooks.check(found, has_budget, handover.is_surged());
        let is_evicted = unless_blocked(&by_hooks, end) == End::Gone;
        findings.extend(by_hooks);
        let replacement = self.replace(pod, is_evicted, handover.is_surged());
        // The advice for applications does not fit Drydock's own pods, which get a separate finding.
        if drain.is_plain || !facts.is_own(pod) {
            findings.extend(replacement);
            let (costs, work) = self.costs(found, &handover);
            findings.extend(costs);
            if !drain.is_plain && !handover.is_surged() {
                findings.extend(ignored_raise(facts, pod, declared));
            }
            let is_ignored = drain
                .escalation()
                .ignore_budgets_after_seconds
                .is_some_and(|after| after == 0 || by_budget.is_some());
            let budget = self.disruptions.of(pod).pop().filter(|_| !is_ignored);
            let follows_mode = matches!(
                handover,
                SurgeOutcome::Surged(_) | SurgeOutcome::Skipped(Skip::NotAnnotated(_))
            );
            let is_up_to_operator = by_budget.is_some()
                && budget.is_some_and(|budget| budget_advice::relaxing(cluster, pod, budget).is_some());
            self.moves.push(Move {
                pod,
                handover,
                budget,
                is_blocked_by_budget: end == End::BlockedByBudget,
                has_group: self.hooks.has_group(pod),
                group_limit: self.hooks.limit(pod),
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

    fn handover(&self, found: &FoundPod, declared: &Declared) -> SurgeOutcome {
        let handover = self.surge_context(found).handover(found, declared);
        if handover.is_surged() && pinned::is_tied(self.cluster, self.drain, &found.pod) {
            return SurgeOutcome::None(TIED.to_owned());
        }
        handover
    }

    /// Whether the pod is detached and its replacement is ready, so that its PDB counts both already.
    fn is_replaced(&self, pod: &Pod) -> bool {
        let has_surplus = || {
            let deployment = self.cluster.facts.workloads.of(pod)?.deployment.as_ref()?;
            let others = self.cluster.ready.get(&serving_workload(pod)?)?.saturating_sub(1);
            Some(surge::Counts::of_one_set(deployment.replicas, others).is_replaced(0))
        };
        surge::is_marked(&pod.metadata) && has_surplus() == Some(true)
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

    /// What is lost with the pod and what its surge costs, and what becomes of its work.
    fn costs(&self, found: &FoundPod, handover: &SurgeOutcome) -> (Vec<Finding>, Work) {
        let (cluster, pod) = (self.cluster, &found.pod);
        let mut profile = wait_hooks::profile_with(
            pod,
            || found.object(),
            &cluster.facts.hooks,
            &cluster.hooks.allowance,
        );
        if self.drain.is_plain {
            profile.busy = None;
        }
        let subject = losses::Subject {
            found,
            profile,
            awaited: self.hooks.awaited(found),
            is_prepared: self.hooks.prepares(found),
            is_task: self.is_task(pod),
        };
        let (mut findings, work) = losses::check(&subject, self.drain.rules, cluster.now);
        findings.extend(losses::on_node(cluster, pod));
        if !self.drain.is_plain {
            findings.extend(handover.findings(pod, cluster.service_of(pod)));
            findings.extend(losses::shared_claim(cluster, pod).filter(|_| handover.is_surged()));
            findings.extend(invalid_annotations(cluster.facts, pod));
        }
        (findings, work)
    }

    fn budget(&self, pod: &Pod, declared: &Declared, handover: &SurgeOutcome) -> Option<Finding> {
        let adds_healthy_pod = handover.is_surged() && !self.is_replaced(pod);
        let rejection = self.disruptions.check(pod, adds_healthy_pod)?;
        let has_room = || self.admission.rejection(pod, true).is_none() && self.room.find(pod, true).is_ok();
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
        let mut finding = budget_advice::finding(self.cluster, pod, rejection, has_room);
        if self.disruptions.check(pod, true).is_none() {
            finding = with_opt_in(self.cluster, pod, handover, finding);
        }
        let skip = self.drain.escalation().skip_interceptors_after_seconds;
        // A hook with a group waits for the PDB too, so it cannot make the eviction succeed.
        let awaits_budget = |name: &str| {
            let hook = crate::hooks::find(&self.cluster.facts.hooks, pod_fields::namespace(pod), name);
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

    /// Records that the pod is evicted, and that no replacement runs. `needs_node` says whether a further node would change that.
    fn lose(&mut self, pod: &'a Pod, cause: String, needs_node: bool) {
        self.disruptions.lose(pod, needs_node);
        self.hooks.lose(pod);
        self.room.remove(pod);
        if let Some(key) = serving_workload(pod) {
            let replicas = self.replicas.entry(key).or_default();
            replicas.lost += 1;
            replicas.cause = cause;
        }
    }

    /// Looks for room for the replacement, and takes it if the pod is evicted.
    fn replace(&mut self, pod: &'a Pod, is_evicted: bool, is_surged: bool) -> Option<Finding> {
        let Some(workload) = pod_fields::workload(pod).filter(|_| !pods::is_daemon_set_pod(&pod.metadata))
        else {
            if is_evicted {
                self.lose(pod, String::new(), false);
            }
            return None;
        };
        if let Some(cause) = self.admission.rejection(pod, false) {
            let message = format!("A replacement for {workload} cannot be created: {cause}.");
            if is_evicted {
                self.admission.free(pod);
                self.lose(pod, cause, false);
            }
            return Some(
                Warns
                    .finding(Check::NoRoom, message)
                    .because("a quota or LimitRange rejects the replacement pod"),
            );
        }
        let (room, comes_back) = (self.room.find(pod, is_surged), pod_fields::comes_back(pod));
        match &room {
            Ok(destination) if is_evicted => self.room.put(pod, *destination),
            Err(cause) if is_evicted && comes_back.is_none() => {
                self.lose(
                    pod,
                    cause.to_string(),
                    !is_tied_to_node(&self.cluster.capacity, pod),
                );
            }
            _ => {}
        }
        Some(match (comes_back, room) {
            (None, Ok(Destination::NewNode)) => pools::finding(pod, self.cluster.capacity.node_of(pod)?)?,
            (None, Ok(Destination::OtherScheduler)) => {
                let scheduler = names::word(other_scheduler(pod)?);
                let message = format!(
                    "The scheduler {scheduler} is not simulated: a replacement for {workload} is assumed to find room."
                );
                Notes
                    .finding(Check::OtherScheduler, message)
                    .because("another scheduler places the replacement pod, and is assumed to find room")
            }
            (None, Ok(Destination::Node(_) | Destination::Unknown)) => return None,
            (Some(why), room) => coming_back(pod, &workload, why, room.is_ok()),
            (None, Err(cause)) => {
                let message = format!("A replacement for {workload} stays Pending: {cause}.");
                let pending = format!("the replacement pod stays Pending: {}", cause.cause());
                let finding = match cause {
                    NoRoom::Volume(claim) => {
                        Warns.finding(Check::PinnedVolume, message).with_command(format!(
                            "kubectl describe {}",
                            shell::object("pvc", &claim, pod_fields::namespace(pod))
                        ))
                    }
                    _ => Warns.finding(Check::NoRoom, message),
                };
                finding.because(pending)
            }
        })
    }

    pub(super) fn surge_context(&self, found: &FoundPod) -> SurgeContext<'_, 'a> {
        let (cluster, key) = (self.cluster, serving_workload(&found.pod));
        let lost = key.as_ref().and_then(|key| self.replicas.get(key).cloned());
        let ready = key.and_then(|key| cluster.ready.get(&key).copied());
        SurgeContext {
            facts: cluster.facts,
            drain: self.drain,
            room: &self.room,
            admission: &self.admission,
            disruptions: &self.disruptions,
            exclusive: &cluster.exclusive,
            replicas: Replicas {
                ready: ready.unwrap_or_default(),
                ..lost.unwrap_or_default()
            },
            node: cluster.capacity.node_of(&found.pod),
        }
    }
}

/// The finding for a pod whose replacement can land on the cordoned node. `has_room` says whether it fits on another node too.
fn coming_back(pod: &Pod, workload: &str, why: ComesBack, has_room: bool) -> Finding {
    let (finding, remedy) = if has_room && why != ComesBack::NamesNode {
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
            ComesBack::NamesNode => REMOVE_NODE_NAME,
            ComesBack::ToleratesEverything | ComesBack::ToleratesCordon => NARROW_TOLERATION,
        };
        (
            finding.because(format!("the pod is recreated on the cordoned node: {why}")),
            remedy,
        )
    };
    finding.with_remedy(remedy)
}

/// When a step of the escalation applies. The drain may be running already.
fn when(seconds: i32) -> String {
    if seconds == 0 {
        return "at once".to_owned();
    }
    format!("{seconds} s after the drain's start (at once if that has passed)")
}
