//! The hooks that cannot work. They belong to tenants, so Drydock itself is healthy.

use drydock_drain::hooks;

use super::{Check, Facts, Finding, Fix};
use crate::output::counted;

const CHECK: Check = Check("Hooks");
/// How many hooks get a finding of their own.
const MOST_HOOKS: usize = 20;

pub(super) fn check(facts: &Facts) -> Vec<Finding> {
    let all = match &facts.hooks {
        Ok(all) => all,
        Err(error) if error.is_forbidden() => return vec![CHECK.skipped("You may not list EvictionHooks.")],
        // A server that is down has been reported.
        Err(_) if facts.maintenances.is_err() => return Vec::new(),
        Err(error) => return vec![CHECK.unread("EvictionHooks", error)],
    };
    let mut faulty = all.iter().filter_map(|hook| {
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
