//! Decides when the eviction of a DaemonSet pod is tried again. Pure.

use std::time::Duration;

use drydock_client::reason::Reason;
use jiff::Timestamp;

use crate::controllers::evictionrequest::blocked::NOT_DELETING_AFTER;
use crate::controllers::evictionrequest::budget::Budget;
use crate::controllers::evictionrequest::refusal::Refusal;
use crate::runtime::backoff::backoff;

const FIRST_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_mins(15);

/// The last call of the eviction API for a pod. It is kept only in memory, so after a restart the next call is made without a
/// backoff.
#[derive(Debug, Clone)]
pub(super) struct LastEvictionCall {
    /// The number of calls since the backoff was last reset.
    pub(super) count: u32,
    /// When the call ended.
    pub(super) at: Timestamp,
    /// The PDBs of the pod before the call.
    pub(super) budgets: Vec<Budget>,
    /// Whether the `ignoreBudgetsAfter` of the pod's EvictionRequest had passed, so that the call was a direct deletion.
    pub(super) was_escalated: bool,
    pub(super) rejection: Option<Refusal>,
    /// A random number from 0 to 1, which varies the backoff after this call.
    pub(super) jitter: f64,
}

impl LastEvictionCall {
    /// When the next call is due. `budgets` are the pod's current PDBs, and `ignore_budgets_after` is the time from which the
    /// pod's EvictionRequest bypasses them.
    pub(super) fn next(&self, budgets: &[Budget], ignore_budgets_after: Option<Timestamp>) -> Timestamp {
        let least = match &self.rejection {
            Some(rejection)
                if Reason::is_by_budget(rejection.reason.as_str()) && self.is_outdated(budgets) =>
            {
                return self.at;
            }
            Some(rejection) => rejection.retry_after.unwrap_or_default(),
            None => NOT_DELETING_AFTER,
        };
        let delay = backoff(self.count, FIRST_BACKOFF, MAX_BACKOFF, self.jitter).max(least);
        let due = self.at.checked_add(delay).unwrap_or(Timestamp::MAX);
        let escalation = ignore_budgets_after.filter(|_| !self.was_escalated);
        escalation.map_or(due, |after| after.min(due))
    }

    /// Whether the PDBs have changed so that a new call may succeed, or fail for another reason. While a PDB would still reject
    /// the eviction, a mere change in its numbers of healthy and required pods is ignored.
    fn is_outdated(&self, budgets: &[Budget]) -> bool {
        match (self.budgets.as_slice(), budgets) {
            ([before], [now]) => {
                (before != now && (now.allowed_disruptions() > 0 || now.exempts_pod))
                    || before.is_observed != now.is_observed
                    || before.sync_failure.is_some() != now.sync_failure.is_some()
            }
            (before, now) => before.len() != now.len(),
        }
    }
}
