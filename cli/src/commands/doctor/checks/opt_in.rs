//! Says so if Drydock has nothing to do in a drain yet: no workload has opted in to surges, and no EvictionHook exists. Also
//! warns of idle entries in the chart's `surge.workloads`.

use super::{Check, Facts, Finding, Fix, Status};
use crate::output::abridged;

pub(super) const CHECK: Check = Check("Opt-in");

/// The finding is no warning, since every new installation has it.
pub(super) fn check(facts: &Facts) -> Option<Finding> {
    let message = "No workload has opted in to surges, and no EvictionHook exists. So no drain waits for a replacement pod or \
                   a hook yet.";
    let fix = Fix::new(
        "See which workloads would stay up if they opted in, and get the commands for them:",
        "kubectl drydock check".to_owned(),
    );
    (facts.lacks_opt_in && facts.hooks.as_ref().is_ok_and(Vec::is_empty))
        .then(|| CHECK.finding(Status::Ok, message.to_owned(), Some(fix)))
}

pub(super) fn unmatched_entries(facts: &Facts) -> Option<Finding> {
    let entries = match &facts.unmatched_entries {
        Ok(entries) if entries.is_empty() => return None,
        Ok(entries) => abridged(entries),
        Err(error) => return Some(CHECK.unread("the workloads that surge.workloads lists", error)),
    };
    let message =
        format!("These entries of surge.workloads match no workload that Drydock can surge: {entries}.");
    let fix = Fix::advice(
        "Correct or remove them in the values of Drydock's chart. An entry is the NAMESPACE/NAME of a Deployment, or with \
         surge.argoRollouts of an Argo Rollout.",
    );
    Some(CHECK.warning(message, fix))
}
