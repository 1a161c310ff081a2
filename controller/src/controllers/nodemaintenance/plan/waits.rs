//! The pods that a drain lets finish before it requests their eviction.
//!
//! A drain waits for the pods of the Jobs that EvictionHooks run. For `spec.busyPodTimeoutSeconds`, it also waits for pods that
//! run to completion and have a do-not-evict annotation or label.

use drydock_drain::plan::{CompletionWait, wait};

use super::cluster::{Node, Pod};
use super::escalation::start_of;
use super::timer::Timer;

/// Why the node's drains wait for the pod to finish; `None` if they do not, or the wait has timed out.
pub(super) fn of(node: &Node<'_>, pod: Pod<'_>, timer: &Timer) -> Option<CompletionWait> {
    let drains = node
        .drains
        .iter()
        .map(|drain| (&*drain.facts.rules, start_of(drain.facts, timer.now)));
    wait(&pod.profile(), drains).filter(|wait| !timer.is_due(wait.until()))
}
