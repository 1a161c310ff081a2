//! Detects that a pod's wait is about to end by itself. `kubectl drydock explain` then omits risky advice, such as to remove a
//! protection.

use drydock_client::reason::Reason;
use drydock_drain::plan::CompletionWait;
use jiff::{SignedDuration, Timestamp};

use super::replacement::awaited_pod;
use super::{Explanation, Facts, PodEvictionState, budget, limit, order};
use crate::readiness;

/// A wait whose deadline is at most this far away counts as about to end.
const SOON: SignedDuration = SignedDuration::from_mins(1);
/// How long it can take, without any fault, to detach a volume or to start a Job.
const USUAL_DELAY: SignedDuration = SignedDuration::from_mins(2);

pub(super) fn is_about_to_end(facts: &Facts<'_>, explanation: &Explanation) -> bool {
    let is_soon = |end: Timestamp| end > facts.now && end.duration_since(facts.now) <= SOON;
    let step_ends = || {
        explanation.state == PodEvictionState::Intercepted
            && limit::end(facts, explanation).is_some_and(is_soon)
    };
    let Some(blocked) = &explanation.blocked else {
        return step_ends();
    };
    let is_new = blocked
        .since
        .is_some_and(|since| facts.now.duration_since(since) < USUAL_DELAY);
    let awaited = facts
        .pod
        .and_then(|pod| awaited_pod(pod, blocked, &facts.related.neighbours));
    match Reason::parse(&blocked.reason) {
        // A PDB still blocks after the active interceptor's timeout, so that timeout does not count here.
        _ if Reason::is_by_budget(&blocked.reason) => {
            budget::is_recovering(facts) || explanation.ignore_budgets_after.is_some_and(is_soon)
        }
        Some(Reason::Restored | Reason::ComesBack) => false,
        Some(Reason::BusyPod) => order::wait(facts)
            .and_then(CompletionWait::until)
            .is_some_and(is_soon),
        Some(Reason::VolumeAttached | Reason::HookJobPending) if is_new => true,
        // Count a recent wait as about to end if no unready replacement is known. The replacement is presumably yet to be
        // created, or waits for `minReadySeconds`.
        Some(Reason::ReplacementNotReady) if is_new && awaited.is_none() => true,
        _ => awaited.is_some_and(|pod| readiness::is_starting(pod, facts.now)) || step_ends(),
    }
}
