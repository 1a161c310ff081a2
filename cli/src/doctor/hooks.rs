//! The hooks that cannot work. They belong to tenants, so Drydock itself is healthy.

use drydock_drain::hooks;
use jiff::SignedDuration;

use super::{Check, Facts, Finding, Fix};
use crate::output::counted;

const CHECK: Check = Check("Hooks");
/// How many hooks get a finding of their own.
const MOST_HOOKS: usize = 20;
/// How long the controller may take to report on a new hook.
const FIRST_STATUS: SignedDuration = SignedDuration::from_mins(1);

pub(super) fn check(facts: &Facts) -> Vec<Finding> {
    let all = match &facts.hooks {
        Ok(all) => all,
        Err(error) if error.is_forbidden() => return vec![CHECK.skipped("You may not list EvictionHooks.")],
        // A server that is down has been reported.
        Err(_) if facts.maintenances.is_err() => return Vec::new(),
        Err(error) => return vec![CHECK.unread("EvictionHooks", error)],
    };
    let mut faulty = all.iter().filter_map(|hook| {
        let age = hook.metadata.creation_timestamp.as_ref().map(|at| facts.now.duration_since(at.0));
        if hook.status.as_ref().is_none_or(|status| status.conditions.is_empty()) && age > Some(FIRST_STATUS) {
            let (namespace, name) = (hooks::namespace(hook), hooks::name(hook));
            let message = format!("EvictionHook {namespace}/{name} has no status: the controller does not run it.");
            let fix = Fix::advice("The controller needs the version and the permissions of this release: see docs/install/upgrade.md.");
            return Some(CHECK.warning(message, fix));
        }
        let command = hooks::describe_command(hooks::namespace(hook), hooks::name(hook));
        let fix = Fix::new("Its owner has to fix this before its pods are drained:", command);
        Some(CHECK.warning(hooks::fault(hook)?, fix))
    });
    let mut findings: Vec<Finding> = faulty.by_ref().take(MOST_HOOKS).collect();
    let more = faulty.count();
    if more > 0 {
        let fix = Fix::new("See all hooks:", "kubectl get evictionhooks -A".to_owned());
        findings.push(CHECK.warning(
            format!("Not accepted either: {}.", counted(more, "more hook")),
            fix,
        ));
    } else if findings.is_empty() && !all.is_empty() {
        findings.push(CHECK.ok(format!(
            "No fault is reported for {}.",
            counted(all.len(), "EvictionHook")
        )));
    }
    findings
}
