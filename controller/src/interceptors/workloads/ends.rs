//! How the surge of a pod ended.

use drydock_drain::history::Outcome;
use drydock_drain::surge::NoSurgeReason;

/// How a surge ended, or why there was none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum End {
    Surged,
    Aborted,
    TimedOut,
    /// The workload's strategy allows no extra pod.
    Strategy,
    /// A replacement cannot share a volume.
    Volume,
    /// A replacement has no node.
    Placement,
    /// The pod does not serve.
    NotReady,
    /// A surge would change what the PDB allows.
    Budget,
    Other,
}

impl From<&NoSurgeReason> for End {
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
            | NoSurgeReason::OverwrittenHpa(_)
            | NoSurgeReason::Terminating
            | NoSurgeReason::NoReplicas(_) => Self::Other,
        }
    }
}

impl From<End> for Outcome {
    fn from(end: End) -> Self {
        match end {
            End::Surged => Self::Surged,
            End::Aborted => Self::SurgeAborted,
            End::TimedOut => Self::SurgeTimedOut,
            End::Strategy => Self::Strategy,
            End::Volume => Self::Volume,
            End::Placement => Self::Placement,
            End::NotReady => Self::NotReady,
            End::Budget => Self::Budget,
            End::Other => Self::NotSurged,
        }
    }
}
