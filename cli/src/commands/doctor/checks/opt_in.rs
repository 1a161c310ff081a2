//! Says so if Drydock has nothing to do in a drain yet: no workload has opted in to surges, and no EvictionHook exists.

use super::{Check, Facts, Finding, Fix, Status};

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
