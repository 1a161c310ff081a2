//! How long a surge waits for a replacement that does not become available. A *surge* starts a pod's replacement before the
//! eviction.

use jiff::SignedDuration;

/// How long the Deployment interceptor waits for a replacement that cannot start. It then aborts the surge, unless a
/// [`FullTimeoutReason`] applies.
pub const ABORT_AFTER: SignedDuration = SignedDuration::from_secs(30);

/// How long a surge waits if its replacement lacks a node or quota, no capacity is on its way, and the eviction is urgent. The
/// Deployment interceptor uses this wait only for the last serving replica.
///
/// An eviction is urgent, for example, if the program that evicts the pod [may give up
/// soon](crate::node_drain::deadlines::caller_may_time_out).
///
/// The interceptors do not use this shorter wait if a PDB rejects the eviction, or if the workload sets its own timeout.
pub const CAPACITY_WAIT: SignedDuration = SignedDuration::from_secs(60);

/// Why a surge whose replacement cannot start keeps waiting after [`ABORT_AFTER`], up to the surge's timeout. Displays as a
/// clause.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum FullTimeoutReason {
    #[error("it is the last available replica")]
    LastReplica,
    #[error("its PDB allows no disruption")]
    Budget,
    #[error("the workload sets its own timeout")]
    OwnTimeout,
}

impl FullTimeoutReason {
    /// The reason that applies, or `None` if the surge may be aborted early. `others` counts the available replicas that remain
    /// after the eviction. `budget_allows` says whether the pod's PDB allows a disruption.
    pub const fn of(others: usize, budget_allows: bool, has_own_timeout: bool) -> Option<Self> {
        if others == 0 {
            Some(Self::LastReplica)
        } else if !budget_allows {
            Some(Self::Budget)
        } else if has_own_timeout {
            Some(Self::OwnTimeout)
        } else {
            None
        }
    }
}

/// Whether this `state.waiting.reason` counts as a failure to start: a backoff, or a mistake such as an invalid image name.
pub fn is_start_failure(reason: &str) -> bool {
    reason.ends_with("BackOff")
        || [
            "CreateContainerConfigError",
            "ErrImageNeverPull",
            "InvalidImageName",
        ]
        .contains(&reason)
}
