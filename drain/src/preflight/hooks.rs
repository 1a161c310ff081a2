//! The hooks of a pod, and their groups as the drain uses them up: a slot is freed only by a replacement that runs.

use std::cell::OnceCell;
use std::collections::BTreeMap;

use drydock_client::evictionhook::{ACCEPTED, AcceptedReason, EvictionHook, PROTECTED};
use drydock_machinery::interceptors::hook::{Conditions, InvalidHook, Selection};
use drydock_machinery::placement::Placement;
use k8s_openapi::api::core::v1::Pod;

use super::facts::{Facts, FoundPod};
use super::report::Severity::{Blocks, Notes, Warns};
use super::report::{Finding, Severity};
use crate::busy::can_finish;
use crate::hooks::{self, Evaluation, target};
use crate::pod_fields;
use crate::pods::{self, Profile};

struct Account<'a> {
    hook: &'a EvictionHook,
    selection: Selection,
    /// Compiled only if one of its pods is drained.
    conditions: OnceCell<Result<Conditions, InvalidHook>>,
    /// How many pods it selects.
    members: usize,
    /// The members that are not ready before the drain.
    unready: Vec<&'a Pod>,
    /// The members that were evicted, and whose replacement cannot run.
    lost: Vec<&'a Pod>,
}

impl Account<'_> {
    fn selects(&self, pod: &Pod) -> bool {
        self.selection.selects(Profile::of(pod).labels)
    }

    fn evaluate(&self, found: &FoundPod) -> Evaluation {
        let spec = &self.hook.spec;
        let is_pending = found.object.pointer("/status/phase") == Some(&"Pending".into());
        if hooks::without_action(spec, is_pending).is_some() {
            return Evaluation::NotApplicable;
        }
        let conditions = self.conditions.get_or_init(|| Conditions::compile(spec));
        Evaluation::of(conditions, &found.object)
    }

    fn awaits_end(&self, found: &FoundPod) -> bool {
        self.hook
            .spec
            .wait
            .as_ref()
            .is_some_and(|wait| wait.until.is_empty())
            && self.selects(&found.pod)
            && self.evaluate(found) == Evaluation::Applies
    }
}

/// How long its hooks let a pod run to its end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Awaited {
    No,
    UpToSeconds(u64),
    WithoutLimit,
}

/// The hooks, by namespace.
pub(super) struct Hooks<'a> {
    accounts: BTreeMap<&'a str, Vec<Account<'a>>>,
    placement: &'a Placement<'a>,
    /// That of a finding which either step of an escalation ends.
    blocking: Severity,
    /// [`Facts::hook_steps`].
    steps: [Option<i32>; 2],
}

impl<'a> Hooks<'a> {
    pub(super) fn new(facts: &'a Facts, placement: &'a Placement<'a>) -> Self {
        let steps = facts.hook_steps();
        let mut all = Self {
            accounts: BTreeMap::new(),
            placement,
            blocking: if steps == [None; 2] { Blocks } else { Warns },
            steps,
        };
        for hook in facts.hooks.iter().filter(|_| !steps.contains(&Some(0))) {
            let account = Selection::of(hook).ok().map(|selection| Account {
                hook,
                selection,
                conditions: OnceCell::new(),
                members: 0,
                unready: Vec::new(),
                lost: Vec::new(),
            });
            all.accounts
                .entry(hooks::namespace(hook))
                .or_default()
                .extend(account);
        }
        for pod in facts.all_pods.iter().filter(|pod| !pod_fields::is_terminal(pod)) {
            all.update(pod, |account| {
                account.members += 1;
                account
                    .unready
                    .extend((!pod_fields::is_ready(pod)).then_some(pod));
            });
        }
        all
    }

    fn update(&mut self, pod: &Pod, change: impl FnMut(&mut Account<'a>)) {
        let accounts = self
            .accounts
            .get_mut(pod_fields::namespace(pod))
            .into_iter()
            .flatten();
        accounts.filter(|one| one.selects(pod)).for_each(change);
    }

    /// Records that the pod is evicted, and that no replacement runs. A slot is freed if none is due.
    pub(super) fn lose(&mut self, pod: &'a Pod) {
        if pods::workload(&pod.metadata).is_some_and(|(kind, _)| !["Job", "DaemonSet"].contains(&kind)) {
            self.update(pod, |account| account.lost.push(pod));
        }
    }

    pub(super) fn check(&self, found: &FoundPod, has_budget: bool) -> Vec<Finding> {
        let (pod, mut findings) = (&found.pod, Vec::new());
        let accounts = self
            .accounts
            .get(pod_fields::namespace(pod))
            .into_iter()
            .flatten();
        for account in accounts.filter(|one| one.selects(pod)) {
            let (hook, name) = (account.hook, hooks::name(account.hook));
            let command = hooks::describe_command(hooks::namespace(hook), name);
            let sentences = [Some(hooks::describe(hook)), hooks::holders(hook)];
            let message = sentences.into_iter().flatten().collect::<Vec<_>>().join(" ");
            let severity = if hook.spec.wait.is_some() { Warns } else { Notes };
            let log = hooks::failed_jobs(hook).next().map(|(_, command)| command);
            findings.push(severity.finding("Hook", message).with_command(log));
            let faults = self
                .fault(account, found)
                .into_iter()
                .chain(self.without_slot(account, pod));
            findings.extend(faults.map(|one| one.with_command(command.clone())));
            // The controller's condition counts too, for a user who may not list PDBs.
            let mut conditions = hook.status.iter().flat_map(|status| &status.conditions);
            let is_protected =
                has_budget || conditions.any(|one| one.type_ == PROTECTED && one.status == "True");
            if hook.spec.effective_group().is_some() && !is_protected {
                let message = format!(
                    "No PDB selects the pods of EvictionHook {name}: direct evictions ignore its limit."
                );
                findings.push(Warns.finding("HookWithoutBudget", message));
            }
        }
        findings
    }

    /// Hooks take turns, so their timeouts add up. Skipping interceptors ends a wait. Ignoring PDBs ends only the
    /// block that follows a timeout.
    pub(super) fn awaited(&self, found: &FoundPod) -> Awaited {
        let policy = found
            .pod
            .spec
            .as_ref()
            .and_then(|spec| spec.restart_policy.as_deref());
        let accounts = self
            .accounts
            .get(pod_fields::namespace(&found.pod))
            .into_iter()
            .flatten();
        let specs: Vec<_> = accounts
            .filter(|one| can_finish(policy) && one.awaits_end(found))
            .map(|one| &one.hook.spec)
            .collect();
        if specs.is_empty() {
            return Awaited::No;
        }
        let [skip, ignore_budgets] = self.steps.map(|step| step.map(i64::from));
        let total: i64 = specs
            .iter()
            .filter_map(|spec| spec.timeout_seconds)
            .map(i64::from)
            .sum();
        let end = if specs.iter().any(|spec| spec.blocks_on_failure()) {
            ignore_budgets.map(|after| after.max(total))
        } else {
            Some(total)
        };
        let limit = end.into_iter().chain(skip).min();
        limit.map_or(Awaited::WithoutLimit, |seconds| {
            Awaited::UpToSeconds(seconds.unsigned_abs())
        })
    }

    /// Why the hook would fail for the pod as it is now.
    fn fault(&self, account: &Account<'_>, found: &FoundPod) -> Option<Finding> {
        let (hook, spec) = (account.hook, &account.hook.spec);
        let evaluation = account.evaluate(found);
        let is_skipped = evaluation == Evaluation::NotApplicable;
        let severity = |is_certain: bool| {
            let blocks = is_certain && !is_skipped && spec.blocks_on_failure();
            if blocks { self.blocking } else { Warns }
        };
        let refusal = spec.http.as_ref().and_then(|http| {
            let refusal = target::of(&found.object, &http.port, |_| false).err()?;
            refusal
                .reason()
                .map(|_| format!("cannot call the pod: {refusal}"))
        });
        let failure = match evaluation {
            Evaluation::Error(cause) => Some(format!("cannot be evaluated for the pod: {cause}")),
            _ => refusal.filter(|_| !is_skipped),
        };
        if let Some(failure) = failure {
            let message = format!("EvictionHook {} {failure}.", hooks::name(hook));
            // A wait goes on while its expression fails, since the pod may yet get the key that it reads.
            return Some(severity(spec.wait.is_none()).finding("HookWouldFail", message));
        }
        let of_another_pod = [AcceptedReason::PortNotFound, AcceptedReason::AddressRefused];
        let reason = AcceptedReason::from(hooks::unmet(hook, ACCEPTED)?.reason.as_str());
        Some(severity(!of_another_pod.contains(&reason)).finding("HookNotAccepted", hooks::fault(hook)?))
    }

    /// Why the group has no slot for the pod. One that is not ready needs none.
    fn without_slot(&self, account: &Account<'_>, pod: &Pod) -> Option<Finding> {
        let group = account
            .hook
            .spec
            .effective_group()
            .filter(|_| pod_fields::is_ready(pod))?;
        let limit = account.selection.max_unavailable(account.members)?;
        let zone = |pod: &Pod| {
            self.placement
                .node_of(pod)?
                .metadata
                .labels
                .as_ref()?
                .get(&group.topology_key)
                .cloned()
        };
        let name = hooks::name(account.hook);
        let elsewhere = account.lost.iter().find(|other| zone(other) != zone(pod));
        if let Some(lost) = elsewhere.or_else(|| account.lost.first().filter(|_| account.lost.len() >= limit))
        {
            let message = format!(
                "EvictionHook {name} keeps the pod until {} is replaced, which cannot happen during this drain. \
                 Drain their nodes one after another, as a rollout does.",
                pod_fields::name(lost)
            );
            return Some(self.blocking.finding("HookGroupUsedUp", message));
        }
        let unready = account
            .unready
            .first()
            .filter(|_| account.unready.len() >= limit)?;
        let message = format!(
            "EvictionHook {name} keeps the pod while other members are not ready, such as {}.",
            pod_fields::name(unready)
        );
        Some(Warns.finding("HookGroupExhausted", message))
    }
}
