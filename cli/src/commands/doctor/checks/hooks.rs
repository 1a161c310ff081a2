//! Reports EvictionHooks that are unusable, or that are failing for a pod. Hooks belong to tenants, so these findings are only
//! warnings.

use std::collections::BTreeSet;

use drydock_analysis::explain::HookFailure;
use drydock_drain::hooks;
use jiff::SignedDuration;

use super::{Check, Facts, Finding, Fix};
use crate::output::counted;
use crate::terminal::quoted;

const CHECK: Check = Check("Hooks");
/// How many faults get a finding of their own.
const MOST_HOOKS: usize = 20;
/// How long the controller may take to write a new hook's first status.
const FIRST_STATUS_TIMEOUT: SignedDuration = SignedDuration::from_mins(1);

pub(super) fn check(facts: &Facts) -> Vec<Finding> {
    let all = match &facts.hooks {
        Ok(all) => all,
        Err(error) if error.is_forbidden() => return vec![CHECK.skipped("You may not list EvictionHooks.")],
        // The NodeMaintenances could not be listed either, so say nothing: the check of the nodes reports that failure.
        Err(_) if facts.maintenances.is_err() => return Vec::new(),
        Err(error) => return vec![CHECK.unread("EvictionHooks", error)],
    };
    let unusable = all.iter().filter_map(|hook| {
        let age = hook.metadata.creation_timestamp.as_ref().map(|at| facts.now.duration_since(at.0));
        if hook.status.as_ref().is_none_or(|status| status.conditions.is_empty()) && age > Some(FIRST_STATUS_TIMEOUT) {
            let (namespace, name) = (hooks::namespace(hook), hooks::name(hook));
            let message = format!("EvictionHook {namespace}/{name} has no status: the controller does not run this hook.");
            let fix = Fix::advice("The controller needs the version and the permissions of this release: see docs/install/upgrade.md.");
            return Some(CHECK.warning(message, fix).leaves_unprotected(true));
        }
        let command = hooks::describe_command(hooks::namespace(hook), hooks::name(hook));
        let fix = Fix::new("Ask the hook's owner to fix this before you drain the pods that the hook selects:", command);
        Some(CHECK.warning(hooks::fault(hook)?, fix).leaves_unprotected(true))
    });
    let mut faulty = failing(facts).into_iter().chain(unusable);
    let mut findings: Vec<Finding> = faulty.by_ref().take(MOST_HOOKS).collect();
    let rest: Vec<Finding> = faulty.collect();
    let more = rest.len();
    if more > 0 {
        let fix = Fix::new("See all hooks:", "kubectl get evictionhooks -A".to_owned());
        let message = format!("Not shown: {}.", counted(more, "more fault"));
        findings.push(
            CHECK
                .warning(message, fix)
                .leaves_unprotected(rest.iter().any(|one| one.is_unprotected)),
        );
    } else if findings.is_empty() && !all.is_empty() {
        findings.push(CHECK.ok(format!(
            "No fault is reported for {}.",
            counted(all.len(), "EvictionHook")
        )));
    }
    findings
}

/// One finding for each failing hook. The finding names the pod that has waited longest for that hook.
fn failing(facts: &Facts) -> Vec<Finding> {
    let mut all: Vec<&HookFailure> = match &facts.hook_failures {
        Ok(all) => all.iter().collect(),
        Err(error) if error.is_forbidden() => {
            return vec![
                CHECK.skipped("You may not list EvictionRequests, which show whether a hook fails."),
            ];
        }
        Err(error) => return vec![CHECK.unread("EvictionRequests", error)],
    };
    all.sort_by_key(|one| one.since);
    let mut named = BTreeSet::new();
    all.retain(|&one| named.insert((&one.namespace, &one.hook)));
    let finding = |one: &HookFailure| {
        let command = format!(
            "kubectl drydock explain {} -n {}",
            quoted(&format!("pod/{}", one.pod)),
            quoted(&one.namespace)
        );
        CHECK.warning(
            one.describe(Some(facts.now)),
            Fix::new("See the cause, and what ends the wait:", command),
        )
    };
    all.into_iter().map(finding).collect()
}
