//! Explains a PDB that rejects the evictions of a *drainer*: another program that drains the node, such as `kubectl drain`.
//!
//! The bridge (our eviction webhook) normally allows an eviction if no interceptor has to run first. If the PDB then rejects the
//! eviction, no EvictionRequest records that. A *surge* starts a pod's replacement before the eviction.

use drydock_client::reason::Reason;
use drydock_drain::budgets::{self, EvictionHealth};
use drydock_drain::node_drain::is_drained_by_other;
use drydock_drain::pods::is_daemon_set_pod;

use super::steps::{Advice, with_command};
use super::{Blocked, Explanation, Facts, PodEvictionState, blocked, no_surge};

/// Why the eviction API would reject the drainer's next attempt. `None` if it would not, or if the pod is not waiting for that
/// attempt.
fn rejection(facts: &Facts<'_>, explanation: &Explanation) -> Option<Reason> {
    let pod = facts.pod?;
    let is_up_to_drainer = match explanation.state {
        PodEvictionState::NotRequested | PodEvictionState::Canceled => {
            facts.node.is_some_and(is_drained_by_other)
                && facts.draining().next().is_none()
                && !is_daemon_set_pod(&pod.metadata)
        }
        PodEvictionState::Evicting => explanation.awaits_caller && explanation.stays_because.is_none(),
        _ => false,
    };
    is_up_to_drainer
        .then(|| budgets::rejection(EvictionHealth::of(pod), &budgets::of_pod(pod, facts.budgets)))?
}

/// Whether a surge may still make the PDB allow the eviction. Such a PDB is not reported as a blocker: the drainer may only have
/// cordoned the node so far, and its first eviction attempt would start the surge.
fn surge_may_satisfy_pdb(facts: &Facts<'_>, explanation: &Explanation, reason: Reason) -> bool {
    reason == Reason::Budget
        && explanation.state != PodEvictionState::Evicting
        && no_surge::allows_surge(facts)
}

pub(super) fn blocked(facts: &Facts<'_>, explanation: &Explanation) -> Option<Blocked> {
    rejection(facts, explanation).filter(|reason| !surge_may_satisfy_pdb(facts, explanation, *reason))?;
    blocked::by_budgets(facts, None)
}

/// Advice for a pod whose PDB rejects evictions now, but may allow one after a surge. Whether the pod gets a surge depends on the
/// installation's settings, so the advice points to `kubectl drydock check`, which reads them.
pub(super) fn advice(facts: &Facts<'_>, explanation: &Explanation) -> Option<Advice> {
    let Explanation { node, namespace, .. } = explanation;
    (explanation.blocked.is_none() && rejection(facts, explanation).is_some()).then(|| {
        with_command(
            "The pod's PDB rejects an eviction until another pod is ready. See whether Drydock would start a \
             replacement first:",
            format!("kubectl drydock check {node} -n {namespace}"),
        )
    })
}
