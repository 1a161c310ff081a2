//! How a pod's *surge* ended. A surge starts the pod's replacement before the pod is evicted.

use drydock_drain::history::Outcome;
use drydock_drain::surge::NoSurgeReason;

/// How a surge ended, or why there was none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SurgeResult {
    Surged,
    Aborted,
    TimedOut,
    /// The workload's strategy or a `max-surge` annotation allows no extra pod, or an extra canary pod would shift an Argo
    /// Rollout's traffic weights.
    Strategy,
    /// The pod has a volume that it cannot share with a replacement.
    Volume,
    /// While the pod still runs, a replacement cannot be scheduled, or would violate a topology spread constraint.
    Placement,
    /// The pod is not ready, or its node is unreachable, so it needs no replacement first.
    NotReady,
    /// A surge would get the pod past a PDB that is meant to forbid all evictions, or would make a PDB count an Argo Rollout's
    /// replicas twice.
    Budget,
    Other,
}

impl From<&NoSurgeReason> for SurgeResult {
    fn from(skip: &NoSurgeReason) -> Self {
        match skip {
            NoSurgeReason::Recreate | NoSurgeReason::NoSurge(_) | NoSurgeReason::RoutedCanary => {
                Self::Strategy
            }
            NoSurgeReason::ExclusiveClaim(_) | NoSurgeReason::SecondWriter(..) => Self::Volume,
            NoSurgeReason::Pinned | NoSurgeReason::NoNode => Self::Placement,
            NoSurgeReason::NotReady | NoSurgeReason::NodeUnreachable => Self::NotReady,
            NoSurgeReason::BudgetNeverAllows(_) | NoSurgeReason::DoubleCount(_) => Self::Budget,
            NoSurgeReason::Off
            | NoSurgeReason::RolloutsOff
            | NoSurgeReason::NotAnnotated(_)
            | NoSurgeReason::OptedOut(_)
            | NoSurgeReason::OtherController
            | NoSurgeReason::Coordinator(_)
            | NoSurgeReason::OverwrittenHpa(_)
            | NoSurgeReason::Terminating
            | NoSurgeReason::NoReplicas(_) => Self::Other,
        }
    }
}

impl From<SurgeResult> for Outcome {
    fn from(end: SurgeResult) -> Self {
        match end {
            SurgeResult::Surged => Self::Surged,
            SurgeResult::Aborted => Self::SurgeAborted,
            SurgeResult::TimedOut => Self::SurgeTimedOut,
            SurgeResult::Strategy => Self::Strategy,
            SurgeResult::Volume => Self::Volume,
            SurgeResult::Placement => Self::Placement,
            SurgeResult::NotReady => Self::NotReady,
            SurgeResult::Budget => Self::Budget,
            SurgeResult::Other => Self::NotSurged,
        }
    }
}
