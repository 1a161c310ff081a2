//! Predicts what EvictionHooks (*hooks*) do to the eviction of a pod in a simulated drain.
//!
//! A hook's *group* limits how many of its pods are unavailable at once: each pod needs a *slot* before it is evicted. An
//! *escalation* is a step of the NodeMaintenance's `spec.escalation` that skips interceptors or ignores PDBs after some time.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use drydock_client::evictionhook::{ACCEPTED, AcceptedReason, EvictionHook, EvictionHookSpec, PROTECTED};
use drydock_drain::hooks::{self, EvictionRanking, ExpressionBudget, HookEvaluation, target};
use drydock_drain::pods::PodProfile;
use drydock_drain::pods::busy::can_finish;
use drydock_drain::pods::start::PodStart;
use drydock_machinery::interceptors::hook::Selection;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;

use super::groups::{HookGroupPods, NoSlot, Owners, SimulatedGroup};
use super::interception::InterceptorIndex;
use crate::checks::Check;
use crate::preflight::capacity::ClusterCapacity;
use crate::preflight::finding::Finding;
use crate::preflight::finding::Severity::{self, Blocks, Notes, Warns};
use crate::preflight::input::facts::ClusterFacts;
use crate::preflight::input::index::{SelectorIndex, by_namespace};
use crate::preflight::input::parsed_pod::ParsedPod;
use crate::preflight::input::pod_summary::PodSummary;
use crate::preflight::input::scope::SimulatedDrain;
use crate::readiness::{self, ContainerFailure};

const REPAIR_POD: &str = "Repair the pod, or roll back its workload, before you drain its node.";

/// The failure, if any, of the container that declares a port of this name.
fn failing_server<'a>(pod: &'a Pod, port: &str) -> Option<ContainerFailure<'a>> {
    let spec = pod.spec.as_ref()?;
    let mut containers = spec
        .containers
        .iter()
        .chain(spec.init_containers.iter().flatten());
    let server = containers.find(|one| {
        let mut ports = one.ports.iter().flatten();
        ports.any(|one| one.name.as_deref() == Some(port))
    })?;
    readiness::failures(pod).find(|one| one.container == server.name)
}

/// Whether a hook that is not accepted for this reason may still work for its other pods.
fn is_about_one_pod(reason: &str) -> bool {
    matches!(
        AcceptedReason::from(reason),
        AcceptedReason::PortNotFound | AcceptedReason::AddressRefused
    )
}

struct IndexedHook<'a> {
    hook: &'a EvictionHook,
    selection: Arc<Selection>,
    /// `None` if the hook limits nothing.
    group_pods: Option<HookGroupPods<'a>>,
    /// A message if another hook's eviction order conflicts with this hook's.
    conflict: Option<String>,
}

impl<'a> IndexedHook<'a> {
    fn key(&self) -> (&'a str, &'a str) {
        (hooks::namespace(self.hook), hooks::name(self.hook))
    }

    fn selects(&self, pod: &Pod) -> bool {
        self.selection.selects(PodProfile::of(pod).labels)
    }

    /// Evaluates the hook's CEL expressions for the pod. If the time budget for expressions is used up, the hook is assumed to
    /// apply.
    fn evaluate(&self, found: &ParsedPod, expression_budget: &ExpressionBudget) -> HookEvaluation {
        let spec = &self.hook.spec;
        if hooks::without_action(spec, PodStart::of(&found.pod)).is_some() {
            return HookEvaluation::NotApplicable;
        }
        let evaluation = expression_budget.spend(self.hook, |conditions| {
            HookEvaluation::of(conditions, &found.object())
        });
        evaluation.unwrap_or(HookEvaluation::Applies)
    }

    fn awaits_end(&self, found: &ParsedPod, expression_budget: &ExpressionBudget) -> bool {
        let wait = self.hook.spec.wait.as_ref();
        wait.is_some_and(|wait| wait.until.is_empty())
            && self.evaluate(found, expression_budget) == HookEvaluation::Applies
    }

    /// Why the action would fail for the pod, as a clause.
    fn failure(&self, found: &ParsedPod, evaluation: HookEvaluation) -> Option<String> {
        match evaluation {
            HookEvaluation::NotApplicable => None,
            HookEvaluation::Error(cause) => Some(format!("cannot be evaluated for the pod: {cause}")),
            HookEvaluation::Applies | HookEvaluation::WaitIsOver => {
                let http = self.hook.spec.http.as_ref()?;
                let refusal = target::of(&found.object(), &http.port, |_| false).err()?;
                refusal
                    .reason()
                    .map(|_| format!("cannot call the pod: {refusal}"))
            }
        }
    }

    /// Whether the hook's call or Job is certain to fail for the pod as it is now.
    fn must_fail(&self, found: &ParsedPod, evaluation: HookEvaluation) -> bool {
        let http = self.hook.spec.http.as_ref();
        let server = http.and_then(|http| failing_server(&found.pod, &http.port));
        self.failure(found, evaluation).is_some()
            || server.is_some_and(|one| !one.is_running)
            || hooks::false_condition(self.hook, ACCEPTED)
                .is_some_and(|unmet| !is_about_one_pod(&unmet.reason))
    }

    /// Whether the hook's status reports that a PDB protects its pods. This is the only evidence for a user who may not list PDBs.
    fn is_reported_protected(&self) -> bool {
        let mut conditions = self.hook.status.iter().flat_map(|status| &status.conditions);
        conditions.any(|one| one.type_ == PROTECTED && one.status == "True")
    }
}

/// How long a pod's hooks wait for the pod to finish.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HookWaitLimit {
    No,
    UpToSeconds(u64),
    WithoutLimit,
}

/// The hooks before any drain.
pub(crate) struct HookIndex<'a> {
    hooks: Vec<IndexedHook<'a>>,
    index: SelectorIndex<'a>,
    /// The eviction order of the pods in each namespace that has hooks.
    pub(crate) rankings: BTreeMap<&'a str, EvictionRanking>,
    pub(crate) expression_budget: ExpressionBudget,
}

impl<'a> HookIndex<'a> {
    pub(crate) fn new(
        facts: &'a ClusterFacts,
        all_pods: &[&'a PodSummary],
        capacity: &ClusterCapacity<'a>,
        now: Timestamp,
    ) -> Self {
        let compile = |hook: &EvictionHook| Selection::of(hook).ok().map(Arc::new);
        let all = by_namespace(&facts.hooks, |hook| &hook.metadata).into_iter();
        let rankings: BTreeMap<_, _> = all
            .map(|(namespace, hooks)| (namespace, EvictionRanking::new(hooks, compile)))
            .collect();
        let compiled: Vec<_> = facts
            .hooks
            .iter()
            .filter_map(|hook| Some((hook, compile(hook)?)))
            .collect();
        let selectors = compiled
            .iter()
            .map(|&(hook, _)| (hooks::namespace(hook), hook.spec.pod_selector.as_ref()));
        let index = SelectorIndex::of_selectors(selectors);
        let selecting = |pod: &PodSummary| {
            let mut positions = index.candidates(&pod.metadata);
            positions.retain(|hook| {
                compiled
                    .get(*hook)
                    .is_some_and(|(_, one)| one.selects(pod.labels()))
            });
            positions
        };
        // For each hook, its pods, and the hooks with an eviction order that share one of them.
        let mut selected = BTreeMap::<_, (Vec<_>, BTreeSet<_>)>::new();
        let has_order = |hook: &usize| {
            compiled
                .get(*hook)
                .is_some_and(|(hook, _)| EvictionRanking::includes(hook))
        };
        for &pod in all_pods.iter().filter(|pod| !pod.is_terminal) {
            let positions = selecting(pod);
            let ordering: Vec<_> = positions.iter().copied().filter(has_order).collect();
            for position in positions {
                let (members, rivals) = selected.entry(position).or_default();
                members.push(pod);
                rivals.extend(ordering.iter().copied());
            }
        }
        let hooked = all_pods
            .iter()
            .copied()
            .filter(|pod| rankings.contains_key(pod.namespace()));
        let (pods, mut owners) = (by_namespace(hooked, |pod| &pod.metadata), BTreeMap::new());
        let indexed = compiled
            .iter()
            .enumerate()
            .map(|(position, &(hook, ref selection))| {
                let (members, rivals) = selected.remove(&position).unwrap_or_default();
                let labels: Vec<_> = members.iter().map(|pod| pod.labels()).collect();
                let rivals = rivals.into_iter().filter_map(|one| Some(compiled.get(one)?.0));
                let group_pods = hook.spec.effective_group().map(|_| {
                    let namespace = hooks::namespace(hook);
                    let neighbours = pods.get(namespace).map_or_default(Vec::as_slice);
                    let owners = owners
                        .entry(namespace)
                        .or_insert_with(|| Owners::new(facts, neighbours));
                    owners.group_pods(hook, &members, capacity, now)
                });
                IndexedHook {
                    hook,
                    selection: Arc::clone(selection),
                    group_pods,
                    conflict: EvictionRanking::new(rivals, compile).conflict(hooks::name(hook), &labels),
                }
            });
        Self {
            hooks: indexed.collect(),
            index,
            rankings,
            expression_budget: ExpressionBudget::default(),
        }
    }
}

/// The hooks during one simulated drain, with the slots that the drain has used in their groups.
pub(crate) struct SimulatedHooks<'a> {
    all: &'a HookIndex<'a>,
    /// Whether the drain runs no hook.
    is_plain: bool,
    /// By the namespace and name of the hook, the groups that have a pod in the drain.
    groups: BTreeMap<(&'a str, &'a str), SimulatedGroup<'a>>,
    /// The pods whose interceptors the drain skips, each with after how many seconds.
    skipped: HashMap<*const Pod, i32>,
    /// After how many seconds the drain ignores PDBs. That ends the wait for a slot, and retries under `onFailure: Retry`.
    ignore_budgets_after: Option<i32>,
    now: Timestamp,
}

impl<'a> SimulatedHooks<'a> {
    pub(crate) fn new(
        all: &'a HookIndex<'a>,
        capacity: &'a ClusterCapacity<'a>,
        interceptors: &InterceptorIndex<'_>,
        drain: &'a SimulatedDrain<'a>,
        now: Timestamp,
    ) -> Self {
        let escalation = drain.escalation();
        let skipped = drain.pods.iter().filter_map(|found| {
            escalation.skip_interceptors_after_seconds?;
            let seconds = drain.skips_after(&found.pod, &interceptors.of(found))?;
            Some((std::ptr::from_ref(&found.pod), seconds))
        });
        let mut hooks = Self {
            all,
            is_plain: drain.is_plain,
            groups: BTreeMap::new(),
            skipped: skipped.collect(),
            ignore_budgets_after: escalation.ignore_budgets_after_seconds,
            now,
        };
        for found in drain.pods {
            for indexed in hooks.of(&found.pod) {
                let spec = &indexed.hook.spec;
                if let Some(group_pods) = &indexed.group_pods {
                    let count = || SimulatedGroup::new(spec, group_pods, &drain.nodes, capacity, now);
                    hooks.groups.entry(indexed.key()).or_insert_with(count);
                }
            }
        }
        hooks
    }

    fn skip_after(&self, pod: &Pod) -> Option<i32> {
        self.skipped.get(&std::ptr::from_ref(pod)).copied()
    }

    /// Whether an escalation ends the pod's wait for a slot.
    fn is_escalated(&self, pod: &Pod) -> bool {
        self.skip_after(pod).is_some() || self.ignore_budgets_after.is_some()
    }

    /// Whether the pod stays for as long as this hook fails.
    fn keeps(&self, spec: &EvictionHookSpec, pod: &Pod) -> bool {
        let is_escalated = self.ignore_budgets_after.is_some();
        self.skip_after(pod).is_none() && hooks::message_if_continuing(spec, is_escalated, "").is_none()
    }

    /// The severity of a hook's failure for the pod.
    fn severity(&self, spec: &EvictionHookSpec, pod: &Pod, is_certain: bool) -> Severity {
        if is_certain && self.keeps(spec, pod) {
            Blocks
        } else {
            Warns
        }
    }

    fn of(&self, pod: &Pod) -> Vec<&'a IndexedHook<'a>> {
        if self.is_plain || self.skip_after(pod) == Some(0) {
            return Vec::new();
        }
        let positions = self.all.index.candidates(&pod.metadata).into_iter();
        positions
            .filter_map(|position| self.all.hooks.get(position))
            .filter(|one| one.selects(pod))
            .collect()
    }

    /// The hooks that select the pod.
    pub(crate) fn specs(&self, pod: &Pod) -> Vec<&'a EvictionHookSpec> {
        self.of(pod).into_iter().map(|one| &one.hook.spec).collect()
    }

    /// Whether a hook limits how many pods like this one are evicted at a time.
    pub(crate) fn has_group(&self, pod: &Pod) -> bool {
        self.of(pod)
            .iter()
            .any(|one| self.groups.contains_key(&one.key()))
    }

    /// The limits on unavailable pods of this pod's hooks, each with the hook's name. Empty if the drain has an escalation, which
    /// ends every limit.
    pub(crate) fn limits(&self, pod: &Pod) -> Vec<(usize, &'a str)> {
        if self.is_escalated(pod) {
            return Vec::new();
        }
        let limits = self.of(pod).into_iter().filter_map(|indexed| {
            let limit = self.groups.get(&indexed.key())?.limit(&indexed.selection, pod)?;
            Some((limit, hooks::name(indexed.hook)))
        });
        limits.collect()
    }

    /// Whether a hook may block the eviction indefinitely, because the pod is broken (see `broken_pod`), or because a CEL
    /// expression of a `wait` hook fails.
    pub(crate) fn may_stay_for_hook(&self, found: &ParsedPod) -> bool {
        self.of(&found.pod).into_iter().any(|indexed| {
            let spec = &indexed.hook.spec;
            let is_broken = self.broken_pod(indexed, &found.pod).is_some();
            if !self.keeps(spec, &found.pod) || (!is_broken && spec.wait.is_none()) {
                return false;
            }
            match indexed.evaluate(found, &self.all.expression_budget) {
                HookEvaluation::Applies => is_broken,
                HookEvaluation::Error(_) => true,
                HookEvaluation::NotApplicable | HookEvaluation::WaitIsOver => false,
            }
        })
    }

    /// The finding for a *broken* pod under a hook that retries: a container is failing, or the pod has long been
    /// unready.
    ///
    /// The hook is certain to fail only if it makes an HTTP call to a container that is not running. Otherwise the finding is a
    /// warning.
    fn broken_pod(&self, indexed: &IndexedHook<'_>, pod: &Pod) -> Option<Finding> {
        let (spec, name) = (&indexed.hook.spec, hooks::name(indexed.hook));
        if !spec.retries_on_failure() {
            return None;
        }
        let server = spec
            .http
            .as_ref()
            .and_then(|http| failing_server(pod, &http.port));
        let failure = server.or_else(|| readiness::failures(pod).next());
        let state = match failure {
            Some(failure) => failure.to_string(),
            // Treat a long-unready pod as broken only for a call or a Job. Under a `wait` hook, the pod may be unready because it
            // is busy.
            None if hooks::calls_or_runs_job(spec) && self.now > readiness::stuck_after(pod) => {
                "the pod has not been ready for a long time".to_owned()
            }
            None => return None,
        };
        let (severity, verdict) = if server.is_some_and(|one| !one.is_running) {
            (self.severity(spec, pod, true), "cannot call")
        } else {
            (Warns, "may fail for")
        };
        let message = format!(
            "EvictionHook {name} {verdict} the pod: {state}. Under onFailure: {}, the pod stays until the hook succeeds.",
            spec.effective_failure_policy()
        );
        let finding = severity.finding(Check::HookWouldFail, message);
        Some(
            finding
                .because(format!("an EvictionHook {verdict} a pod, since {state}"))
                .with_remedy(REPAIR_POD)
                .with_command(failure.map(|one| one.command(pod))),
        )
    }

    /// Records that the pod is evicted, and that no replacement runs.
    pub(crate) fn record_unreplaced(&mut self, pod: &'a Pod) {
        for indexed in self.of(pod) {
            if let Some(groups) = self.groups.get_mut(&indexed.key()) {
                groups.record_unreplaced(pod);
            }
        }
    }

    pub(crate) fn check(&self, found: &'a ParsedPod, has_budget: bool, is_surged: bool) -> Vec<Finding> {
        let mut findings = Vec::new();
        for indexed in self.of(&found.pod) {
            let (hook, name) = (indexed.hook, hooks::name(indexed.hook));
            let command = hooks::describe_command(hooks::namespace(hook), name);
            let sentences = [Some(hooks::describe(hook)), hooks::describe_slot_holders(hook)];
            let message = sentences.into_iter().flatten().collect::<Vec<_>>().join(" ");
            let severity = if hook.spec.wait.is_some() { Warns } else { Notes };
            let log = hooks::failed_jobs(hook).next().map(|(_, command)| command);
            let blocks = hook.spec.blocks_on_failure();
            let is_held = blocks
                && indexed.evaluate(found, &self.all.expression_budget) != HookEvaluation::NotApplicable;
            findings.push(
                severity
                    .finding(Check::Hook, message)
                    .with_command(log)
                    .outlasting_deadline(is_held),
            );
            let faults = [
                self.fault(indexed, found),
                self.without_slot(indexed, &found.pod, is_surged),
            ];
            findings.extend(faults.into_iter().flatten().map(|one| Finding {
                command: one.command.or_else(|| Some(command.clone())),
                outlasts_deadline: blocks,
                ..one
            }));
            let conflict = indexed.conflict.clone();
            findings.extend(conflict.map(|message| Warns.finding(Check::HookOrderConflict, message)));
            if self.groups.contains_key(&indexed.key()) && !has_budget && !indexed.is_reported_protected() {
                let message = format!(
                    "No PDB selects the pods of EvictionHook {name}: evictions that bypass Drydock ignore the hook's limit on unavailable pods."
                );
                findings.push(Warns.finding(Check::HookWithoutBudget, message));
            }
        }
        findings
    }

    /// Whether the pod is evicted only after a hook has called it or has run a Job for it. A hook that only waits does not count.
    /// Nor does a hook that must fail, unless its failure blocks the eviction for good.
    pub(crate) fn prepares(&self, found: &ParsedPod) -> bool {
        let mut acting = self.of(&found.pod);
        acting.retain(|indexed| hooks::calls_or_runs_job(&indexed.hook.spec));
        acting.into_iter().any(|indexed| {
            let evaluation = indexed.evaluate(found, &self.all.expression_budget);
            let failure_keeps_pod = self.keeps(&indexed.hook.spec, &found.pod);
            evaluation != HookEvaluation::NotApplicable
                && (failure_keeps_pod || !indexed.must_fail(found, evaluation))
        })
    }

    /// How long the `wait` hooks without an `until` expression wait for the pod to finish. Hooks run one after another, so their
    /// timeouts add up.
    ///
    /// The escalation that ignores PDBs does not shorten these timeouts, but it ends the block that `onFailure: Retry` imposes
    /// after a timeout.
    pub(crate) fn wait_limit(&self, found: &ParsedPod) -> HookWaitLimit {
        let policy = found
            .pod
            .spec
            .as_ref()
            .and_then(|spec| spec.restart_policy.as_deref());
        if !can_finish(policy) {
            return HookWaitLimit::No;
        }
        let waiting = self
            .of(&found.pod)
            .into_iter()
            .filter(|one| one.awaits_end(found, &self.all.expression_budget));
        let specs: Vec<_> = waiting.map(|one| &one.hook.spec).collect();
        if specs.is_empty() {
            return HookWaitLimit::No;
        }
        let total: i64 = specs
            .iter()
            .filter_map(|spec| spec.timeout_seconds)
            .map(i64::from)
            .sum();
        let end = if specs.iter().any(|spec| spec.blocks_on_failure()) {
            None
        } else if specs.iter().any(|spec| spec.retries_on_failure()) {
            self.ignore_budgets_after.map(|after| total.max(after.into()))
        } else {
            Some(total)
        };
        let limit = end
            .into_iter()
            .chain(self.skip_after(&found.pod).map(i64::from))
            .min();
        limit.map_or(HookWaitLimit::WithoutLimit, |seconds| {
            HookWaitLimit::UpToSeconds(seconds.unsigned_abs())
        })
    }

    /// Why the hook would fail for the pod as it is now.
    fn fault(&self, indexed: &IndexedHook<'_>, found: &ParsedPod) -> Option<Finding> {
        let (hook, spec) = (indexed.hook, &indexed.hook.spec);
        let evaluation = indexed.evaluate(found, &self.all.expression_budget);
        let applies = evaluation != HookEvaluation::NotApplicable;
        let severity = |is_certain: bool| self.severity(spec, &found.pod, is_certain && applies);
        let broken = self
            .broken_pod(indexed, &found.pod)
            .filter(|_| evaluation == HookEvaluation::Applies);
        if let Some(failure) = indexed.failure(found, evaluation) {
            let message = format!("EvictionHook {} {failure}.", hooks::name(hook));
            // For a `wait` hook, report just a warning. Such a hook keeps waiting after its CEL expression fails, and the pod may
            // yet get the label or other field that the expression reads.
            return Some(severity(spec.wait.is_none()).finding(Check::HookWouldFail, message));
        }
        let Some(unmet) = hooks::false_condition(hook, ACCEPTED) else {
            return broken;
        };
        let is_of_another_pod = is_about_one_pod(&unmet.reason);
        if is_of_another_pod && broken.is_some() {
            return broken;
        }
        Some(severity(!is_of_another_pod).finding(Check::HookNotAccepted, hooks::fault(hook)?))
    }

    /// The finding for a pod that gets no slot in the hook's group.
    fn without_slot(&self, indexed: &IndexedHook<'a>, pod: &'a Pod, is_surged: bool) -> Option<Finding> {
        if self.ignore_budgets_after == Some(0) {
            return None;
        }
        let name = hooks::name(indexed.hook);
        let severity = if self.is_escalated(pod) { Warns } else { Blocks };
        Some(match self.groups.get(&indexed.key())?.check(&indexed.selection, pod, is_surged)? {
            NoSlot::Temporarily(cause) | NoSlot::Permanently(cause) if !hooks::waits_for_slot_without_limit(&indexed.hook.spec) => {
                let message = format!("EvictionHook {name} delays the eviction while the pod waits for a slot in the hook's group, and then allows the eviction anyway: {cause}.");
                Warns.finding(Check::HookSlot, message)
            }
            NoSlot::Temporarily(cause) => Warns.finding(Check::HookGroupExhausted,
                format!("EvictionHook {name} blocks the eviction while other pods of the hook's group are unavailable: {cause}."),
            ),
            NoSlot::Permanently(cause) => severity.finding(Check::HookGroupUsedUp,
                format!(
                    "EvictionHook {name} blocks the eviction for the whole drain: {cause}. Repair those pods, or drain their nodes one after \
                        another, as a rollout does."
                ),
            ),
        })
    }
}
