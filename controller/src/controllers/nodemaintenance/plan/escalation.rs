//! What ends a drain that would wait for ever: the escalation, and the timeout of an entry that only PDBs hold.

use drydock_client::nodemaintenance::PodType;
use drydock_client::reason::Reason;
use drydock_drain::plan::{PlanPosition, after};
use jiff::Timestamp;

use super::progress::{DrainProgress, NodeProgress};
use super::returning::drain_start;
use crate::controllers::nodemaintenance::model::{Maintenance, MaintenanceEvent, Plan, PodFacts, Terms};
use crate::runtime::conditions::whole_seconds;

/// Why a targeted pod does not count against `Drained`. It keeps its request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Excuse {
    /// It has been terminating for longer than its maintenances wait.
    Terminating,
    /// It is a DaemonSet pod under a PDB that cannot be computed, so no eviction of it can succeed.
    BudgetNotComputable,
}

fn terms_of(maintenance: &Maintenance, now: Timestamp) -> Terms {
    // The first plan of a drain records this start.
    let start = drain_start([maintenance].into_iter()).unwrap_or(whole_seconds(now).0);
    let spec = &maintenance.rules.spec;
    let escalation = spec.escalation.clone().unwrap_or_default();
    Terms {
        grace_period_seconds: spec.grace_period_seconds,
        deadline: after(start, escalation.skip_interceptors_after_seconds),
        ignore_budgets_after: after(start, escalation.ignore_budgets_after_seconds),
    }
}

/// The earliest terms among the maintenances that take the pod.
pub(super) fn terms(progress: &DrainProgress<'_>, pod: &PodFacts) -> Terms {
    fn least<T: Ord>(a: Option<T>, b: Option<T>) -> Option<T> {
        a.into_iter().chain(b).min()
    }
    let all = progress.takers(pod).map(|one| terms_of(one, progress.now));
    all.fold(Terms::default(), |a, b| Terms {
        grace_period_seconds: least(a.grace_period_seconds, b.grace_period_seconds),
        deadline: least(a.deadline, b.deadline),
        ignore_budgets_after: least(a.ignore_budgets_after, b.ignore_budgets_after),
    })
}

pub(super) fn excuse(progress: &DrainProgress<'_>, pod: &PodFacts) -> Option<Excuse> {
    if pod.deleted.is_some() {
        // The node is drained for all of its maintenances or for none, so all must have stopped waiting.
        let mut ends = progress
            .takers(pod)
            .map(|one| one.rules.waits_until(&pod.profile()))
            .peekable();
        ends.peek()?;
        return ends
            .all(|end| progress.is_due(end))
            .then_some(Excuse::Terminating);
    }
    let stays = pod.profile().is(&PodType::DaemonSet)
        && progress.state.blocked_reason(pod) == Some(Reason::BudgetNotComputable.as_str())
        && !progress.is_due(terms(progress, pod).ignore_budgets_after);
    stays.then_some(Excuse::BudgetNotComputable)
}

/// Whether only PDBs have held the node at this entry for so long that the maintenance starts its next Default entry.
pub(super) fn has_timed_out(
    progress: &DrainProgress<'_>,
    maintenance: &Maintenance,
    node: &NodeProgress<'_>,
    position: &PlanPosition,
) -> bool {
    let Some(since) = node.stalled_since.filter(|_| node.is_stalled()) else {
        return false;
    };
    let mut entries = maintenance.rules.entries.iter();
    node.level.as_ref() == Some(position)
        && entries.any(|later| later.position > *position && later.wire.pod_type == PodType::Default)
        && progress.is_due(after(since, maintenance.rules.spec.entry_timeout_seconds))
}

/// Since when only PDBs hold the node, for its record; `None` unless a maintenance has a timeout for that.
pub(super) fn stalled_since(progress: &DrainProgress<'_>, index: usize) -> Option<Timestamp> {
    let node = progress.nodes.get(index).filter(|node| node.is_stalled())?;
    progress
        .plans_of(index)
        .find_map(|rules| rules.spec.entry_timeout_seconds)?;
    Some(node.stalled_since.unwrap_or(progress.now))
}

/// Adds a Warning for each step that takes effect on a node of the maintenance.
pub(super) fn announce(progress: &DrainProgress<'_>, maintenance: &Maintenance, plan: &mut Plan) {
    let mut warn = |reason, note: String| {
        let maintenance = maintenance.name.clone();
        plan.events.push(MaintenanceEvent::Escalated {
            maintenance,
            reason,
            note,
        });
    };
    let mut has_pods = false;
    for index in &maintenance.nodes {
        let Some((node, facts)) = progress.nodes.get(*index).zip(progress.state.nodes.get(*index)) else {
            continue;
        };
        has_pods |= node.pending > 0 || node.requested > 0;
        let name = &facts.name;
        let before = facts.record.as_ref().and_then(|record| record.reached.as_ref());
        if node.stalled_since.is_some() && node.level.as_ref() > before && node.has_pods_at(before) {
            warn(
                "EntryTimedOut",
                format!(
                    "The current entry makes no progress on node {name}; later Default entries start too."
                ),
            );
        }
        if node
            .excused
            .iter()
            .any(|(_, excuse)| *excuse == Excuse::Terminating)
        {
            warn(
                "TerminatingPodsIgnored",
                format!("The drain no longer waits for terminating pods on node {name}."),
            );
        }
        if node.detach.as_ref().is_some_and(|detach| detach.has_timed_out) {
            warn(
                "VolumeDetachTimedOut",
                format!("The drain no longer waits for volumes to detach from node {name}."),
            );
        }
    }
    let terms = terms_of(maintenance, progress.now);
    if has_pods && progress.is_due(terms.deadline) {
        warn(
            "InterceptorsSkipped",
            "The remaining pods are evicted without waiting for their interceptors.".to_owned(),
        );
    }
    if has_pods && progress.is_due(terms.ignore_budgets_after) {
        warn(
            "BudgetsIgnored",
            "The remaining pods are deleted regardless of their PDBs.".to_owned(),
        );
    }
}
