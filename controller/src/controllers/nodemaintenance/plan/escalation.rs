//! Applies a NodeMaintenance's `spec.escalation`, which says when the drain skips interceptors, when it bypasses PDBs, and when
//! it stops waiting for a terminating pod.

use drydock_client::nodemaintenance::PodType;
use drydock_client::reason::Reason;
use drydock_drain::plan::{after, depends_on_interceptor};
use jiff::Timestamp;

use super::cluster::{Node, Pod};
use super::timer::Timer;
use crate::controllers::nodemaintenance::model::{Maintenance, RequesterDeadlines};
use crate::runtime::conditions::whole_seconds;

/// Why a pod that is to be evicted does not keep its node from being `Drained`. The pod keeps its EvictionRequest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum IgnoredPodReason {
    /// The pod is terminating. For each maintenance that must remove it, `ignoreTerminatingAfterSeconds` has passed since the
    /// pod's `deletionTimestamp`.
    Terminating,
    /// The pod belongs to a DaemonSet, and its eviction is blocked by a PDB whose status Kubernetes cannot compute. This reason
    /// no longer applies once the drain bypasses PDBs.
    BudgetNotComputable,
}

/// When the maintenance's drain began. Until the maintenance's status records that time, this is `now` in whole seconds.
pub(super) fn start_of(maintenance: &Maintenance, now: Timestamp) -> Timestamp {
    maintenance.drain_start().unwrap_or(whole_seconds(now).0)
}

pub(super) fn deadlines_of(maintenance: &Maintenance, now: Timestamp) -> RequesterDeadlines {
    let start = start_of(maintenance, now);
    let spec = &maintenance.rules.spec;
    let escalation = spec.escalation.clone().unwrap_or_default();
    RequesterDeadlines {
        grace_period_seconds: spec.grace_period_seconds,
        deadline: after(start, escalation.skip_interceptors_after_seconds),
        ignore_budgets_after: after(start, escalation.ignore_budgets_after_seconds),
    }
}

/// The shortest grace period and the earliest deadlines among the node's maintenances that must remove the pod. A pod that
/// only its hook or interceptor frees gets no deadline for skipping interceptors.
pub(super) fn pod_deadlines<'a>(node: &Node<'a>, pod: Pod<'a>, now: Timestamp) -> RequesterDeadlines {
    fn least<T: Ord>(a: Option<T>, b: Option<T>) -> Option<T> {
        a.into_iter().chain(b).min()
    }
    let all = node.drains_covering(pod).map(|one| deadlines_of(one, now));
    let may_skip = !depends_on_interceptor(
        &pod.profile(),
        node.drains.iter().map(|drain| &*drain.facts.rules),
    );
    all.fold(RequesterDeadlines::default(), |a, b| RequesterDeadlines {
        grace_period_seconds: least(a.grace_period_seconds, b.grace_period_seconds),
        deadline: least(a.deadline, b.deadline).filter(|_| may_skip),
        ignore_budgets_after: least(a.ignore_budgets_after, b.ignore_budgets_after),
    })
}

pub(super) fn ignored<'a>(node: &Node<'a>, pod: Pod<'a>, timer: &Timer) -> Option<IgnoredPodReason> {
    if pod.deleted.is_some() {
        // Ignore a terminating pod only once every maintenance that must remove it has stopped waiting. A node is drained for all
        // of its maintenances or for none.
        let mut ends = node
            .drains_covering(pod)
            .map(|one| one.rules.waits_until(&pod.profile()))
            .peekable();
        ends.peek()?;
        return ends
            .all(|end| timer.is_due(end))
            .then_some(IgnoredPodReason::Terminating);
    }
    let stays = pod.profile().is(&PodType::DaemonSet)
        && pod.blocked_reason() == Some(Reason::BudgetNotComputable.as_str())
        && !timer.is_due(pod_deadlines(node, pod, timer.now).ignore_budgets_after);
    stays.then_some(IgnoredPodReason::BudgetNotComputable)
}
