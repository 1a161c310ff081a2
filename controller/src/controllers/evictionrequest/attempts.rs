//! Decides when the eviction API may next be called for an EvictionRequest ("request"). Pure functions.
//!
//! A *budget* is a PDB. The *broker* (`PdbBroker`) shares a PDB's allowed disruptions among the requests that wait for that PDB.
//! The time of the next attempt depends on the result of the last one:
//!
//! ```text
//! no attempt yet   ─▶ at once
//! refused          ─▶ after a back-off from 1 s to 15 min, or later if the API asks for a longer delay
//! refused by a PDB ─▶ after the same back-off, or earlier if the pod's PDBs have changed and may allow the eviction
//! accepted         ─▶ if the pod is still not terminating, after 30 s to 15 min: the longer the request was blocked, the later
//! ```
//!
//! After a refusal by a PDB, the broker must also admit the attempt if exactly one PDB protects the pod, unless
//! Kubernetes had not observed that PDB yet.

use std::time::Duration;

use drydock_client::reason::Reason;
use jiff::Timestamp;

use super::blocked::NOT_DELETING_AFTER;
use super::budget::Budget;
use super::refusal::Refusal;
use super::snapshot::{Snapshot, TargetPod};
use crate::runtime::backoff::backoff;

/// The first delay after a refusal.
const FIRST_DELAY: Duration = Duration::from_secs(1);
/// The longest back-off between two attempts. The eviction API may ask for a longer delay.
const LONGEST_DELAY: Duration = Duration::from_mins(15);
/// While the PDB watch is down, how often a request that a PDB has blocked checks whether the watch has recovered. No event
/// reports the recovery, and the check makes no API call.
const WATCH_POLL: Duration = Duration::from_secs(10);

/// Whether and when to call the eviction API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum NextAttempt {
    Now,
    /// Now, if the broker grants the request an attempt against the PDB of this name.
    ByBudget(String),
    /// Not yet. Decide again at the given time, or earlier if the named PDB begins to allow a disruption.
    At {
        /// When the next attempt is due. While the PDB watch is down, this can be the earlier time of the next check of that
        /// watch.
        at: Timestamp,
        /// The name of the PDB to wait for. Set only if a PDB rejected the last attempt, and exactly one PDB protects the pod.
        budget: Option<String>,
    },
}

/// How long to wait before the next attempt, after the eviction API has given this refusal.
pub(crate) fn delay_after(refusal: &Refusal, snapshot: &Snapshot<'_>) -> Duration {
    let failures = snapshot.request.failed_evictions.saturating_add(1);
    let delay = backoff(failures, FIRST_DELAY, LONGEST_DELAY, snapshot.jitter);
    // Wait at least `FIRST_DELAY`, although jitter can shorten the backoff below that.
    delay
        .max(FIRST_DELAY)
        .max(refusal.retry_after.unwrap_or_default())
}

/// When the eviction API may be called.
pub(crate) fn next_attempt(snapshot: &Snapshot<'_>, pod: &TargetPod) -> NextAttempt {
    let (request, now) = (snapshot.request, snapshot.now);
    let Some(last) = snapshot.last_attempt_at() else {
        return NextAttempt::Now;
    };
    // Once `ignoreBudgetsAfter` has passed, the first direct deletion does not wait for the backoff of earlier evictions.
    if request.ignores_budgets(now) && !snapshot.attempt.is_some_and(|attempt| attempt.ignored_budgets) {
        return NextAttempt::Now;
    }
    let Some(next) = request.next_attempt_at else {
        return match after_accepted(snapshot, last) {
            at if at > now => NextAttempt::At { at, budget: None },
            _ => NextAttempt::Now,
        };
    };
    let reason = request.blocked.as_ref().map(|blocked| blocked.reason.as_str());
    if !reason.is_some_and(Reason::is_by_budget) {
        return due(next, now, None);
    }
    if pod.unwatched_budgets.is_some() {
        return due(
            now.checked_add(WATCH_POLL).map_or(next, |at| at.min(next)),
            now,
            None,
        );
    }
    // Retry before the backoff ends only if the pod's PDBs have changed since the last attempt, or may have, as after a restart.
    // Otherwise the new attempt would be rejected too.
    let has_changed = snapshot
        .attempt
        .is_none_or(|attempt| attempt.budgets != pod.budgets);
    match protecting_budgets(&pod.budgets).as_slice() {
        [] if has_changed => NextAttempt::Now,
        [budget] if has_changed && budget.allowed_disruptions() > 0 => {
            NextAttempt::ByBudget(budget.name.clone())
        }
        // This reason holds only for seconds, and only an attempt replaces it. The broker could delay that attempt for minutes.
        [_] if next <= now && reason == Some(Reason::BudgetNotObserved.as_str()) => NextAttempt::Now,
        [budget] => due(next, now, Some(&budget.name)),
        _ => due(next, now, None),
    }
}

fn protecting_budgets(budgets: &[Budget]) -> Vec<&Budget> {
    match budgets {
        // An unhealthy pod is exempt from its PDB only if the pod has no other PDB. The eviction API rejects a pod with several
        // PDBs before it checks the pod's health:
        // <https://github.com/kubernetes/kubernetes/blob/v1.34.3/pkg/registry/core/pod/storage/eviction.go>
        [only] if only.exempts_pod => Vec::new(),
        budgets => budgets.iter().collect(),
    }
}

fn due(at: Timestamp, now: Timestamp, budget: Option<&str>) -> NextAttempt {
    let budget = budget.map(str::to_owned);
    match (at > now, budget) {
        (true, budget) => NextAttempt::At { at, budget },
        (false, Some(budget)) => NextAttempt::ByBudget(budget),
        (false, None) => NextAttempt::Now,
    }
}

/// When to evict again if the attempt at `last` has neither deleted the pod nor left a refusal in the request's status. Either
/// that attempt was accepted, or its result was not stored, as after a restart.
fn after_accepted(snapshot: &Snapshot<'_>, last: Timestamp) -> Timestamp {
    let blocked = snapshot.request.blocked.as_ref();
    let since = blocked
        .filter(|blocked| blocked.reason == Reason::NotDeleting.as_str())
        .map_or(last, |blocked| blocked.since);
    let passed = Duration::try_from(last.duration_since(since)).unwrap_or_default();
    let delay = passed.clamp(NOT_DELETING_AFTER, LONGEST_DELAY);
    last.checked_add(delay).unwrap_or(last)
}
